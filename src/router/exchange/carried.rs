//! Reports that travel with a call for the leader's tokens.
//!
//! A cell that relies on the leader is quiet between its takes. A take changes what a small campaign may spend, so the
//! leader needs the cell's traffic at that moment, and the cell needs new weights. Neither costs a further call.

use std::sync::Arc;

use andante_actor::cell::Cell;
use andante_campaign::{controller::sharing::TrafficUpdate, proto::Holder};

use super::{answer::answer, this_node, wire};
use crate::{peer::v1, topology::Topology};

/// The reports that a call carries, each with its cell.
pub(crate) struct Carried(Vec<(Arc<Cell>, TrafficUpdate)>);

impl Carried {
    /// Adds the reports of those `cells` that have one to the request.
    pub(crate) fn add(
        topology: &Topology,
        cells: impl Iterator<Item = Arc<Cell>>,
        request: &mut v1::TakeRequest,
    ) -> Self {
        let node = this_node(topology);
        let at = topology.clock.moment();
        let reports: Vec<_> =
            cells.filter_map(|cell| cell.follower().carried_report(node, at).map(|report| (cell, report))).collect();
        if !reports.is_empty() {
            (request.node_id, request.boot_id) = (node.node_id, node.boot_id);
            request.reports =
                reports.iter().map(|(cell, report)| wire::cell_to_wire(cell, report, &[], at.now_ms)).collect();
            topology.metrics.reports_sent.inc_by(reports.len() as u64);
        }
        Self(reports)
    }

    /// Applies the answers in the leader's response, if there is one.
    pub(crate) fn apply(self, response: Option<&mut v1::TakeResponse>) {
        let mut answers = response.into_iter().flat_map(|response| std::mem::take(&mut response.answers));
        for (cell, report) in self.0 {
            let answer = answers.next().and_then(|answer| wire::answer_from_wire(answer, &cell.view().qualities));
            cell.follower().apply_carried(&report, answer);
        }
    }

    /// Answers the reports in another node's request. Issue that request's tokens first, so that the answers count them.
    pub(crate) fn answer(topology: &Topology, request: &v1::TakeRequest) -> Vec<v1::CellAnswer> {
        let node = Holder { node_id: request.node_id, boot_id: request.boot_id, cell_epoch: 0 };
        request.reports.iter().map(|report| answer(topology, node, report.clone())).collect()
    }
}
