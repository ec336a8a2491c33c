//! Converts reports and answers to and from the messages of `andante.peer.v1`.

use andante_actor::cell::{Cell, Granted, HolderState, LeaderAnswer, OffTarget};
use andante_campaign::{
    controller::{grants::Current, sharing::TrafficUpdate},
    explain::{Losses, LostReason},
    pacing::{SAMPLES, StepInput},
    proto::{Holder, Shrink},
    quality::{Qualities, Quality},
};

use crate::{
    peer::v1::{self, Owner},
    topology::listing,
};

/// Lost placements that cells count, with their fields.
fn losses(seen: &mut v1::Seen) -> [(LostReason, &mut u64); 12] {
    [
        (LostReason::SharedTrack, &mut seen.lost_tracks),
        (LostReason::PromotedShare, &mut seen.lost_shares),
        (LostReason::FrequencyCap, &mut seen.lost_listeners),
        (LostReason::NoAllowance, &mut seen.lost_allowances),
        (LostReason::RelevanceFloor, &mut seen.lost_relevances),
        (LostReason::HeldBack, &mut seen.lost_held_back),
        (LostReason::ListenerLimit, &mut seen.lost_listener_limit),
        (LostReason::SlateFull, &mut seen.lost_slates),
        (LostReason::Organic, &mut seen.lost_organic),
        (LostReason::BoostCap, &mut seen.lost_boost_cap),
        (LostReason::ListenerCost, &mut seen.lost_listener_cost),
        (LostReason::PaidFirst, &mut seen.lost_paid_first),
    ]
}

/// A cell's report, with the facts that only the leader's cell reads.
pub(super) fn cell_to_wire(cell: &Cell, report: &TrafficUpdate, shrinks: &[Shrink], now_ms: u64) -> v1::CellReport {
    let wire = report_to_wire((cell.key, cell.incarnation), report, shrinks, cell.off_target(now_ms));
    v1::CellReport { qualities_digest: cell.view().qualities.digest(), ..wire }
}

fn report_to_wire(
    (campaign, incarnation): (u64, u32),
    report: &TrafficUpdate,
    shrinks: &[Shrink],
    off_target: Option<OffTarget>,
) -> v1::CellReport {
    let TrafficUpdate { holder, current, newest, runs_out, seen } = report;
    let mut counts = v1::Seen {
        opportunities: seen.opportunities,
        value_sum: seen.value_sum,
        price_sum_micros: seen.price_sum_micros,
        ratios: seen.samples().to_vec(),
        offered: seen.offered,
        claimed: seen.claimed,
        takes: seen.takes,
        taken_micros: seen.taken_micros,
        floor_due: seen.floor_due as f32,
        spared: seen.spared,
        displaced: seen.displaced,
        out_of_reach: seen.out_of_reach,
        ..Default::default()
    };
    losses(&mut counts).into_iter().for_each(|(reason, count)| *count = seen.lost[reason]);
    v1::CellReport {
        campaign,
        incarnation,
        cell_epoch: holder.cell_epoch,
        number: current.map_or(0, |current| current.number),
        issued: current.map_or(0, |current| current.issued),
        newest_epoch: newest.0,
        newest_number: newest.1,
        seen: (counts != v1::Seen::default()).then_some(counts),
        shrinks: shrinks.to_vec(),
        runs_out: *runs_out,
        off_target: off_target.map(|off_target| match off_target {
            OffTarget::Market(market) => market.into(),
            OffTarget::Surface => Vec::new(),
            OffTarget::NoLimit => vec![off_target.code() as u8],
        }),
        qualities_digest: 0,
        accepts_changed_qualities: true,
    }
}

/// The off-target sample of a report.
pub(super) fn off_target_from_wire(report: &v1::CellReport) -> Option<OffTarget> {
    Some(match *report.off_target.as_deref()? {
        [first, second] => OffTarget::Market([first, second]),
        [code @ ..3] => OffTarget::from_code(code.into()),
        _ => OffTarget::Surface,
    })
}

/// The report of a cell on this `node`.
pub(super) fn report_from_wire(node: Holder, report: v1::CellReport) -> TrafficUpdate {
    let v1::CellReport { cell_epoch, number, issued, newest_epoch, newest_number, .. } = report;
    let mut counts = report.seen.unwrap_or_default();
    let mut ratios = [0.0; SAMPLES];
    ratios.iter_mut().zip(&counts.ratios).for_each(|(to, from)| *to = *from);
    let mut lost = Losses::default();
    losses(&mut counts).into_iter().for_each(|(reason, count)| lost[reason] = *count);
    let number_or = |value: f64| if value.is_finite() { value.max(0.0) } else { 0.0 };
    TrafficUpdate {
        holder: Holder { cell_epoch, ..node },
        current: (number > 0).then_some(Current { number, issued }),
        newest: (newest_epoch, newest_number),
        runs_out: report.runs_out,
        seen: StepInput {
            opportunities: counts.opportunities,
            value_sum: number_or(counts.value_sum),
            price_sum_micros: number_or(counts.price_sum_micros),
            ratios,
            offered: counts.offered,
            claimed: counts.claimed,
            takes: counts.takes,
            taken_micros: counts.taken_micros,
            floor_due: number_or(counts.floor_due.into()),
            spared: counts.spared,
            displaced: counts.displaced,
            out_of_reach: counts.out_of_reach.min(counts.opportunities),
            lost,
            ..StepInput::default()
        },
    }
}

/// The answer for a cell whose qualities have this digest. `changes` returns the tracks that have changed since then, if the
/// answer may have only those.
pub(super) fn answer_to_wire(
    answer: LeaderAnswer,
    qualities_digest: u64,
    changes: impl FnOnce() -> Option<Vec<(u64, Quality)>>,
) -> v1::CellAnswer {
    // The protocol calls the campaign's actor its owner.
    let owner = match answer.actor {
        HolderState::Running | HolderState::Dormant => Owner::Alive,
        HolderState::Failed => Owner::Failed,
        HolderState::Quarantined => Owner::Quarantined,
    };
    let granted = answer.granted.into_iter().map(|Granted { number, n, price_micros, hold_ms, issue_until_ms }| {
        v1::GrantedAllowance { number, n, price_micros, hold_ms, issue_until_ms }
    });
    let weights = Some(listing::to_wire(&answer.weights));
    let has_tokens = answer.has_tokens;
    let nothing_free = answer.nothing_free;
    let capped_until_ms = answer.capped_until_ms;
    let qualities = answer.qualities.filter(|qualities| qualities.digest() != qualities_digest);
    let changes = qualities.as_ref().and_then(|_| changes());
    let tracks = changes.as_deref().or(qualities.as_ref().map(Qualities::tracks));
    v1::CellAnswer {
        owner: owner.into(),
        weights,
        same_qualities: qualities.is_none(),
        only_changed_qualities: changes.is_some(),
        qualities: tracks.map(listing::qualities_to_wire).unwrap_or_default(),
        quiet_ms: answer.quiet_ms,
        refused: answer.is_refused,
        has_tokens,
        nothing_free,
        capped_until_ms,
        granted: granted.collect(),
    }
}

/// The answer for a cell that has the `known` qualities. Returns `None` if the called node no longer leads the campaign's
/// shard, or the campaign was removed.
pub(super) fn answer_from_wire(answer: v1::CellAnswer, known: &Qualities) -> Option<LeaderAnswer> {
    let actor = match answer.owner() {
        Owner::Unspecified => return None,
        Owner::Alive => HolderState::Running,
        Owner::Failed => HolderState::Failed,
        Owner::Quarantined => HolderState::Quarantined,
    };
    let granted = answer.granted.into_iter().map(|granted| {
        let v1::GrantedAllowance { number, n, price_micros, hold_ms, issue_until_ms } = granted;
        Granted { number, n, price_micros, hold_ms, issue_until_ms }
    });
    let weights = listing::from_wire(answer.weights.unwrap_or_default());
    let has_tokens = answer.has_tokens;
    let nothing_free = answer.nothing_free;
    let capped_until_ms = answer.capped_until_ms;
    let tracks = listing::qualities_from_wire(answer.qualities);
    let qualities = match (answer.same_qualities, answer.only_changed_qualities) {
        (true, _) => None,
        (false, true) => Some(known.changed(tracks)),
        (false, false) => Some(tracks.collect()),
    };
    Some(LeaderAnswer {
        actor,
        weights,
        qualities,
        quiet_ms: answer.quiet_ms,
        is_refused: answer.refused,
        has_tokens,
        nothing_free,
        capped_until_ms,
        granted: granted.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(qualities: &Qualities) -> LeaderAnswer {
        LeaderAnswer {
            actor: HolderState::Running,
            weights: listing::from_wire(v1::Weights::default()),
            qualities: Some(qualities.clone()),
            quiet_ms: 9,
            is_refused: true,
            has_tokens: true,
            nothing_free: false,
            capped_until_ms: 0,
            granted: Vec::new(),
        }
    }

    #[test]
    fn changed_tracks_travel_alone_even_if_they_have_become_neutral() {
        let poor = Quality { factor: 0.5, ..Quality::NEUTRAL };
        let cell: Qualities = (0..300).map(|track| (track, poor)).collect();
        let changes = vec![(7, Quality::NEUTRAL), (300, poor)];
        let leader = cell.changed(changes.iter().copied());
        let wire = answer_to_wire(answer(&leader), cell.digest(), || Some(changes));
        assert_eq!(wire.qualities.len(), 2);
        assert_eq!(answer_from_wire(wire, &cell).expect("the actor runs").qualities, Some(leader));
    }

    #[test]
    fn qualities_travel_only_to_a_cell_that_has_other_ones() {
        let of = |factor| Qualities::from_iter([(7, Quality { factor, excess_skips: 0.25, is_inherited: false })]);
        let neutral = Qualities::default();
        for (leader, cell, travels) in [
            (of(0.5), of(0.5), false),
            (of(0.5), of(0.6), true),
            (of(0.5), neutral.clone(), true),
            (neutral, of(0.5), true),
        ] {
            let wire = answer_to_wire(answer(&leader), cell.digest(), || None);
            assert!(travels || wire.qualities.is_empty());
            let arrived = answer_from_wire(wire, &cell).expect("the actor runs");
            assert_eq!((arrived.quiet_ms, arrived.is_refused), (9, true));
            assert_eq!(arrived.qualities.as_ref().map(Qualities::digest), travels.then(|| leader.digest()));
            assert_eq!(arrived.qualities.unwrap_or(cell), leader);
        }
    }

    #[test]
    fn a_leader_of_level_4_refuses_no_cell_and_always_sends_the_qualities() {
        let wire = v1::CellAnswer { owner: Owner::Alive.into(), ..v1::CellAnswer::default() };
        let answer = answer_from_wire(wire, &Qualities::default()).expect("the actor runs");
        assert_eq!((answer.quiet_ms, answer.is_refused, answer.qualities), (0, false, Some(Qualities::default())));
    }

    #[test]
    fn a_report_arrives_as_it_was_sent() {
        let mut lost = Losses::default();
        // Only the leader tells from its ledger that nothing is free.
        for (reason, _) in lost.each().filter(|(reason, _)| *reason != LostReason::NothingFree) {
            lost[reason] = reason as u64 + 1;
        }
        let mut ratios = [0.0; SAMPLES];
        ratios[..2].copy_from_slice(&[0.5, 0.25]);
        let report = TrafficUpdate {
            holder: Holder { node_id: 2, boot_id: 3, cell_epoch: 4 },
            current: Some(Current { number: 7, issued: 9 }),
            newest: (4, 7),
            runs_out: true,
            seen: StepInput {
                opportunities: 9,
                out_of_reach: 7,
                value_sum: 1.5,
                price_sum_micros: 8.0,
                ratios,
                offered: 2,
                claimed: 1,
                takes: 1,
                taken_micros: 4,
                floor_due: 0.25,
                lost,
                ..StepInput::default()
            },
        };
        for off_target in [OffTarget::Market(*b"SE"), OffTarget::Surface, OffTarget::NoLimit] {
            assert_eq!(off_target_from_wire(&report_to_wire((5, 1), &report, &[], Some(off_target))), Some(off_target));
        }
        let wire = report_to_wire((5, 1), &report, &[], None);
        assert_eq!((wire.campaign, wire.incarnation), (5, 1));
        assert_eq!(report_from_wire(Holder { cell_epoch: 0, ..report.holder }, wire), report);
    }
}
