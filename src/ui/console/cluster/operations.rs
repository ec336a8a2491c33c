//! The list of operations, and the page that follows one of them.

use andante_api::v1::{NodeStatus, OperationState, OperationStep, StepState};
use andante_ui_shared::{
    json,
    look::mb,
    operation::{
        self, shard_name,
        view::{OperationView, is_under_way, remark},
    },
    time::roughly,
};
use askama::Template;
use axum::http::StatusCode;
use futures::future::join_all;

use super::{
    Badge, QUICK_CALL_MAX, directory_outage, node_list,
    picture::{self, NodeShards},
    recent_status,
};
use crate::{
    missing::{Missing, unless_down, within},
    problem::Problem,
    text::{self, sentence},
    visit::{Answer, Section, Visit},
};

/// The most open operations for which the list asks the nodes how much they have copied.
const FOLLOWED_MAX: usize = 4;
/// The most ended operations that the page lists. Its JSON has all of them.
const ENDED_MAX: usize = 50;

#[derive(Template)]
#[template(path = "cluster/operations.html")]
struct ListPage<'a> {
    missing: &'a [String],
    is_listed: bool,
    open: Vec<Shown<'a>>,
    ended: Vec<Shown<'a>>,
    not_shown: usize,
    nodes: &'a [NodeStatus],
}

pub(super) async fn list(visit: Visit) -> Answer {
    let (operations, status) = tokio::join!(listed(&visit), recent_status(&visit));
    if let (Err(problem), true) = (&operations, visit.query.wants_json()) {
        return Err(problem.clone());
    }
    let mut missing = Missing::default();
    let operations = missing.note_unless_refused("the operations", operations)?;
    let mut nodes = missing.note_unless_refused("the nodes", status)?.unwrap_or_default().nodes;
    nodes.retain(|node| !node.serve_only);
    let missing = missing.into_messages();
    let (open, ended): (Vec<_>, Vec<_>) = operations.iter().flatten().partition(|operation| operation.is_open());
    let page = ListPage {
        missing: &missing,
        is_listed: operations.is_some(),
        open: open.into_iter().map(Shown::new).collect(),
        not_shown: ended.len().saturating_sub(ENDED_MAX),
        ended: ended.into_iter().take(ENDED_MAX).map(Shown::new).collect(),
        nodes: &nodes,
    };
    Ok(visit.show_live(Section::Operations, "Operations", &page, &operations))
}

/// All operations. The API's list lacks the progress within steps, so the open ones are read again.
async fn listed(visit: &Visit) -> Result<Vec<OperationView>, Problem> {
    let mut operations = within(QUICK_CALL_MAX, operation::list(&visit.client, false)).await?;
    let open = operations.iter_mut().filter(|operation| operation.is_open()).take(FOLLOWED_MAX);
    join_all(open.map(|listed| async move {
        if let Ok(detailed) = operation::get(&visit.client, listed.operation).await {
            *listed = detailed;
        }
    }))
    .await;
    Ok(operations)
}

#[derive(Template)]
#[template(path = "cluster/operation.html")]
struct OnePage<'a> {
    /// It is empty if the status could not be read in time.
    picture: Vec<NodeShards>,
    shown: Shown<'a>,
    steps: Vec<StepRow<'a>>,
    /// When each change was made, and what it was.
    changes: Vec<(String, String)>,
    commands: Vec<(&'static str, String)>,
}

pub(super) async fn one(visit: Visit) -> Answer {
    let no_number = |_| Problem::new(StatusCode::BAD_REQUEST, "The field id must be the number of an operation.");
    let id = visit.query.get("id").parse().map_err(no_number)?;
    let operation = unless_down(operation::get(&visit.client, id), directory_outage(&visit)).await?;
    let changes = operation.changes.iter();
    let status = within(QUICK_CALL_MAX, recent_status(&visit)).await;
    let page = OnePage {
        picture: status.as_ref().map(picture::present).unwrap_or_default(),
        shown: Shown::new(&operation),
        steps: operation.steps.iter().map(StepRow::new).collect(),
        changes: changes
            .map(|change| (text::time(change.changed_ms, ""), sentence(&format!("{} {}", change.what, change.by()))))
            .collect(),
        commands: commands(id, operation.state),
    };
    let title = format!("Operation {id}");
    Ok(match operation.is_open() {
        true => visit.show_live(Section::Operations, &title, &page, &operation),
        false => visit.show(Section::Operations, &title, &page, &operation),
    })
}

/// What an operator can do in this state, each with its command.
fn commands(id: u64, state: OperationState) -> Vec<(&'static str, String)> {
    const WATCH: (&str, &str) = ("Follow it in a terminal.", "watch");
    const CANCEL: (&str, &str) = ("Cancel it. Steps in progress are undone, and finished steps are kept.", "cancel");
    let actions: &[_] = match state {
        OperationState::Running => &[WATCH, ("Pause it. Steps in progress continue.", "pause"), CANCEL],
        OperationState::Paused => &[("Resume it.", "resume"), CANCEL],
        OperationState::Cancelling => &[WATCH],
        _ => &[("Show it in a terminal.", "show")],
    };
    actions
        .iter()
        .map(|(what, verb)| (*what, text::command(["cluster", "ops", verb, id.to_string().as_str()])))
        .collect()
}

/// An operation in words.
struct Shown<'a> {
    view: &'a OperationView,
    title: String,
    state: Badge,
    percent: u64,
    begun: String,
    /// The time that it will still take, or that it took.
    duration: String,
    /// How many megabytes have been copied. It is empty if the total is zero or not known.
    copied: String,
    /// The result, or what the operation waits for.
    news: String,
}

impl<'a> Shown<'a> {
    fn new(view: &'a OperationView) -> Self {
        let tone = match view.state {
            OperationState::Running => "info",
            OperationState::Paused | OperationState::Cancelling => "warn",
            OperationState::Done => "ok",
            OperationState::Failed => "bad",
            OperationState::Cancelled | OperationState::Unspecified => "",
        };
        let whole_seconds = |ms: u64| roughly(ms.div_ceil(1_000).max(1).saturating_mul(1_000));
        let duration = match view.left_ms {
            _ if !view.is_open() => whole_seconds(view.ended_ms.saturating_sub(view.begun_ms)),
            _ if view.state == OperationState::Paused => "unknown while paused".to_owned(),
            0 => "not known yet".to_owned(),
            left_ms => format!("about {}", whole_seconds(left_ms)),
        };
        let copied = match view.bytes_total {
            0 => String::new(),
            total => format!("{} of {} MB", mb(view.bytes_done), mb(total)),
        };
        let is_explained = view.steps.iter().any(|step| !step.waits_for.is_empty());
        Self {
            view,
            title: sentence(&view.title).trim_end_matches('.').to_owned(),
            state: Badge::new(tone, json::name(view.state)),
            percent: percent(view),
            begun: text::time(view.begun_ms, ""),
            duration,
            copied,
            news: sentence(&if view.result.is_empty() && is_explained {
                view.current_step()
            } else {
                view.result.clone()
            }),
        }
    }
}

/// The share of the steps that has ended. A step that is under way counts with the share that it has copied.
fn percent(view: &OperationView) -> u64 {
    let under_way = view.steps.iter().filter(|step| is_under_way(step));
    let copied = under_way.filter_map(|step| step.bytes_done.saturating_mul(100).checked_div(step.bytes_total));
    let done = 100 * u64::from(view.steps_ended) + copied.map(|percent| percent.min(100)).sum::<u64>();
    // An open operation still verifies its result after the last step.
    done.checked_div(view.steps.len() as u64).unwrap_or(0).min(99)
}

struct StepRow<'a> {
    shard: String,
    from: String,
    to: String,
    state: Badge,
    why: &'a str,
    remark: String,
}

impl<'a> StepRow<'a> {
    fn new(step: &'a OperationStep) -> Self {
        let tone = match step.state() {
            StepState::Moving => "info",
            StepState::Cancelling | StepState::Failing => "warn",
            StepState::Done => "ok",
            StepState::Failed => "bad",
            StepState::Waiting | StepState::Cancelled | StepState::Unspecified => "",
        };
        Self {
            shard: shard_name(step.shard),
            from: node_list(&step.from_node_ids),
            to: node_list(&step.to_node_ids),
            state: Badge::new(tone, json::name(step.state())),
            why: &step.reason,
            remark: sentence(&remark(step)),
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::Operation;

    use super::{super::assert_parses, *};

    #[test]
    fn the_commands_for_each_state_parse() {
        use OperationState::{Cancelling, Done, Paused, Running};
        for (state, offered) in [(Running, 3), (Paused, 2), (Cancelling, 1), (Done, 1)] {
            let commands = commands(7, state);
            assert_eq!(commands.len(), offered);
            commands.iter().for_each(|(_, command)| assert_parses(command));
        }
    }

    #[test]
    fn progress_counts_a_partial_copy_and_only_a_running_operation_has_a_remaining_time() {
        let step = |state: StepState, bytes_done| OperationStep {
            state: state.into(),
            bytes_done,
            bytes_total: 1_000,
            ..Default::default()
        };
        for (state, bytes_done, left_ms, expected) in [
            (OperationState::Running, 500, 3_100, (75, "about 4 s")),
            (OperationState::Running, 5_000, 0, (99, "not known yet")),
            (OperationState::Paused, 0, 3_100, (50, "unknown while paused")),
        ] {
            let steps = vec![step(StepState::Done, 1_000), step(StepState::Moving, bytes_done)];
            let view = Operation { state: state.into(), steps, steps_ended: 1, left_ms, ..Default::default() }.into();
            let shown = Shown::new(&view);
            assert_eq!((shown.percent, shown.duration.as_str()), expected);
        }
    }
}
