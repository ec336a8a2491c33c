//! The preview of a rebalance, a drain or a maintenance. It changes nothing.

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse, OperationKind, OperationSpec};
use andante_status::operation::title;
use andante_ui_shared::{
    operation::{
        self,
        plan::{PlannedStep, status_after},
        risk::Risk,
        shard_name,
    },
    typed,
};
use askama::Template;
use axum::http::StatusCode;

use super::{
    directory_outage, node_list,
    picture::{self, NodeShards},
};
use crate::{
    fields::Fields,
    missing::{Missing, unless_down},
    problem::Problem,
    text::{self, sentence},
    visit::{Answer, Section, Visit},
};

/// Each operation with its name in the query, which is also its subcommand of `andante cluster`.
const KINDS: [(OperationKind, &str); 3] =
    [(OperationKind::Rebalance, "rebalance"), (OperationKind::Drain, "drain"), (OperationKind::Maintain, "maintain")];

/// The operation that a visitor asks about.
struct Wanted {
    spec: OperationSpec,
    command: String,
    /// The command that lets the node work normally again. It is empty for a rebalance.
    ending: String,
}

impl Wanted {
    fn of(query: &Fields) -> Result<Self, &'static str> {
        let named = KINDS.into_iter().find(|(_, name)| *name == query.get("kind"));
        let (kind, verb) = named.ok_or("The field kind must be rebalance, drain or maintain.")?;
        if kind == OperationKind::Rebalance {
            let command = text::command(["cluster", verb, "--wait"]);
            return Ok(Self { spec: operation::spec(kind, 0), command, ending: String::new() });
        }
        let node_id = typed::id::<u64>(query.get("node")).ok().filter(|node| *node > 0);
        let node_id = node_id.ok_or("The field node must be the number of a node.")?;
        let node = node_id.to_string();
        let ending = if kind == OperationKind::Maintain { "end-maintenance" } else { "uncordon" };
        Ok(Self {
            spec: operation::spec(kind, node_id),
            command: text::command(["cluster", verb, node.as_str(), "--wait"]),
            ending: text::command(["cluster", ending, node.as_str()]),
        })
    }
}

#[derive(Template)]
#[template(path = "cluster/preview.html")]
struct Page<'a> {
    title: &'a str,
    missing: &'a [String],
    /// Why the cluster would refuse the operation.
    refusal: Option<String>,
    warning: Option<String>,
    plan: Option<Plan<'a>>,
    wanted: &'a Wanted,
}

struct Plan<'a> {
    /// The effect on the node and the cost of the steps. It is empty if there is nothing to do.
    summary: Vec<String>,
    /// The tone and the text of what the cluster survives before and after it.
    safety: Option<(&'static str, String)>,
    is_maintenance: bool,
    picture: Vec<[NodeShards; 2]>,
    steps: Vec<StepRow<'a>>,
}

struct StepRow<'a> {
    shard: String,
    from: String,
    to: String,
    copies: String,
    why: &'a str,
}

impl<'a> StepRow<'a> {
    fn new(step: &'a PlannedStep) -> Self {
        let from = node_list(&step.from);
        let to = node_list(&step.to);
        Self { shard: shard_name(step.shard), from, to, copies: step.copied(), why: &step.why }
    }
}

pub(super) async fn page(visit: Visit) -> Answer {
    let wanted = Wanted::of(&visit.query).map_err(|why| Problem::new(StatusCode::BAD_REQUEST, why))?;
    // The plan is made for the cluster as it is now, so an older status would not fit it.
    let plan = unless_down(operation::make_plan(&visit.client, wanted.spec.clone(), None), directory_outage(&visit));
    let (plan, status) = tokio::join!(plan, visit.client.cluster_status());
    let mut missing = Missing::default();
    let (mut plan, refusal) = match plan {
        Err(problem) if visit.query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, Some(problem.text())),
        other => (missing.note_unless_refused("the plan", other)?, None),
    };
    let status = missing.note_unless_refused("the current placement of the shards", status.map_err(Problem::from))?;
    let missing = missing.into_messages();
    if let Some((plan, status)) = plan.as_mut().zip(status.as_ref()) {
        plan.safety = Some(Risk::between(status, &status_after(status, &wanted.spec, &plan.steps)));
    }
    let resting = (wanted.spec.kind() == OperationKind::Maintain).then_some(wanted.spec.node_id);
    let title = format!("Preview: {}", title(&wanted.spec));
    let page = Page {
        title: &title,
        missing: &missing,
        refusal,
        warning: status.as_ref().and_then(warning),
        plan: plan.as_ref().map(|plan| {
            let cost = if plan.steps.is_empty() { String::new() } else { plan.summary() };
            let picture = status.as_ref().map(|status| picture::before_and_after(status, &plan.steps, resting));
            Plan {
                summary: [&plan.result, &cost]
                    .into_iter()
                    .filter(|text| !text.is_empty())
                    .map(|text| sentence(text))
                    .collect(),
                safety: plan
                    .safety
                    .as_ref()
                    .map(|it| (if it.is_lower { "warn" } else { "ok" }, sentence(&it.describe()))),
                is_maintenance: resting.is_some(),
                picture: picture.unwrap_or_default(),
                steps: plan.steps.iter().map(StepRow::new).collect(),
            }
        }),
        wanted: &wanted,
    };
    Ok(visit.show(Section::Operations, &title, &page, &plan))
}

fn warning(status: &GetClusterStatusResponse) -> Option<String> {
    (status.health() != ClusterHealth::Healthy).then(|| sentence(&status.verdict))
}

#[cfg(test)]
mod tests {
    use super::{super::assert_parses, *};

    fn wanted(query: &str) -> Result<Wanted, &'static str> {
        Wanted::of(&Fields::parse(query.as_bytes()))
    }

    #[test]
    fn each_preview_has_a_command_that_parses_and_starts_the_same_operation() {
        for (query, operation, command) in [
            ("kind=rebalance&node=x", "rebalance", "andante cluster rebalance --wait"),
            ("kind=drain&node=4", "drain node 4", "andante cluster drain 4 --wait"),
            ("kind=maintain&node=2", "put node 2 into maintenance", "andante cluster maintain 2 --wait"),
        ] {
            let wanted = wanted(query).expect("is valid");
            assert_eq!([title(&wanted.spec).as_str(), wanted.command.as_str()], [operation, command]);
            [wanted.command, wanted.ending].iter().filter(|line| !line.is_empty()).for_each(|line| assert_parses(line));
        }
    }

    #[test]
    fn a_wrong_query_names_its_field() {
        for (query, field) in [
            ("", "kind"),
            ("kind=decommission&node=1", "kind"),
            ("kind=drain", "node"),
            ("kind=drain&node=0", "node"),
            ("kind=maintain&node=99999999999999999999", "node"),
        ] {
            assert!(wanted(query).err().is_some_and(|why| why.starts_with(&format!("The field {field} "))), "{query}");
        }
    }
}
