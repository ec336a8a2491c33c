//! Answers the reports of another node's cells, whichever call has brought them.

use andante_actor::shard::Role;
use andante_campaign::proto::Holder;

use super::wire;
use crate::{peer::v1, topology::Topology};

/// Queues a report of this `node` for the campaign's actor and answers it. The answer is empty if that actor is not on
/// this node.
pub(super) fn answer(topology: &Topology, node: Holder, mut report: v1::CellReport) -> v1::CellAnswer {
    let shard = topology.shards.get(topology.host.shard_of(report.campaign));
    let Some(shard) = shard.filter(|shard| shard.role() == Role::Leading) else { return v1::CellAnswer::default() };
    let Some(cell) = shard.cell(report.campaign).filter(|cell| cell.incarnation == report.incarnation) else {
        return v1::CellAnswer::default();
    };
    let at = topology.clock.moment();
    if let Some(off_target) = wire::off_target_from_wire(&report) {
        cell.sample_off_target(off_target, at.now_ms);
    }
    let shrinks = std::mem::take(&mut report.shrinks);
    let qualities_digest = report.qualities_digest;
    let accepts_changes = report.accepts_changed_qualities;
    let report = wire::report_from_wire(node, report);
    let answer = cell.inbox().receive(report, shrinks, shard.book().campaign(cell.key), at);
    let changes = || cell.inbox().qualities_since(qualities_digest).filter(|_| accepts_changes);
    wire::answer_to_wire(answer, qualities_digest, changes)
}
