//! What the first page says about the service: any trouble of the cluster, its open operations and its funnel.

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse, Remark};
use andante_base::finding::{Kind, is_warning};
use andante_ui_shared::status::{self, FUNNEL_HEADERS};
use askama::Template;

use super::{Badge, recent_status};
use crate::{
    layout::is_label,
    problem::Problem,
    text::{capitalised, count, sentence},
    visit::Visit,
};

/// The status for the first page. A label may not read it.
pub(crate) async fn status(visit: &Visit) -> Result<Option<GetClusterStatusResponse>, Problem> {
    if is_label(&visit.info) { Ok(None) } else { recent_status(visit).await.map(Some) }
}

/// The health of a cluster in a word.
pub(super) fn health(status: &GetClusterStatusResponse) -> Badge {
    match status.health() {
        ClusterHealth::Healthy => Badge::new("ok", "Healthy"),
        ClusterHealth::Degraded => Badge::new("warn", "Degraded"),
        ClusterHealth::Unavailable | ClusterHealth::Unspecified => Badge::new("bad", "Unavailable"),
    }
}

/// The notices above everything else. There are none while all is well.
#[derive(Template)]
#[template(path = "cluster/notices.html")]
pub(crate) struct Notices {
    /// The health and the verdict of a cluster that is not healthy.
    trouble: Option<(Badge, String)>,
    /// The tone and the text of each warning, open operation and cordon.
    findings: Vec<(&'static str, String)>,
}

impl Notices {
    pub(crate) fn new(status: &GetClusterStatusResponse) -> Self {
        let finding = |note: &Remark| {
            let is_operation = [Kind::OperationOpen, Kind::NodeCordoned].map(Kind::name).contains(&&*note.kind);
            (is_operation || is_warning(note))
                .then(|| (if is_operation { "info" } else { "warn" }, sentence(&note.text)))
        };
        Self {
            trouble: (status.health() != ClusterHealth::Healthy).then(|| (health(status), sentence(&status.verdict))),
            findings: status.notes.iter().filter_map(finding).collect(),
        }
    }
}

/// The table of the funnel.
#[derive(Template)]
#[template(path = "cluster/funnels.html")]
pub(crate) struct Funnels {
    steps: Vec<String>,
    rows: Vec<(String, [String; 6])>,
    /// Which nodes' counts are missing, if any are.
    gaps: Option<String>,
    surplus_reports: Option<String>,
}

impl Funnels {
    pub(crate) fn new(status: &GetClusterStatusResponse) -> Self {
        let rows = status.funnels.iter().map(status::funnel);
        let gaps = status.notes.iter().find(|note| note.kind == Kind::FunnelIncomplete.name());
        Self {
            gaps: gaps.map(|note| sentence(&note.text)),
            surplus_reports: status::surplus_reports(status).map(sentence),
            steps: FUNNEL_HEADERS[1..].iter().map(|step| capitalised(step)).collect(),
            rows: rows.map(|(surface, counts)| (surface.to_owned(), counts.map(count))).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::Funnel;

    use super::*;

    #[test]
    fn the_first_page_names_troubles_warnings_and_open_operations_but_no_other_notes() {
        let mut status = GetClusterStatusResponse {
            health: ClusterHealth::Healthy.into(),
            verdict: "node 3 does not answer".into(),
            notes: vec![Kind::TwoNodes.remark("there are two nodes", "")],
            ..Default::default()
        };
        assert_eq!(Notices::new(&status).to_string().trim(), "");
        status.set_health(ClusterHealth::Degraded);
        status.notes.push(Kind::FunnelStopped.remark("billing stops on <radio>", ""));
        status.notes.push(Kind::OperationOpen.remark("operation 7 is paused", ""));
        let shown = Notices::new(&status).to_string();
        for part in ["Degraded", "Node 3 does not answer.", "Billing stops on", "Operation 7 is paused."] {
            assert!(shown.contains(part), "{part} is not in {shown}");
        }
        assert!(!shown.contains("two nodes") && !shown.contains("<radio>"), "{shown}");
    }

    #[test]
    fn the_funnel_says_what_it_lacks_and_why_reports_exceed_placements() {
        let funnel = Funnel { placements: 5, reports: 5, ..Default::default() };
        let mut status = GetClusterStatusResponse { funnels: vec![funnel], ..Default::default() };
        assert!(!Funnels::new(&status).to_string().contains("<p"));
        status.funnels[0].reports = 6;
        status.notes.push(Kind::FunnelIncomplete.remark("it lacks `node 3`", ""));
        let shown = Funnels::new(&status).to_string();
        assert!(shown.contains("It lacks") && shown.contains("Reports exceed") && !shown.contains('`'), "{shown}");
    }
}
