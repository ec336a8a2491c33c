//! Handles a report of outcomes. It authenticates each token, groups the events by shard, settles the groups in
//! parallel, and replies in the order of the request.

use std::collections::BTreeMap;

use andante_actor::shard::{
    SettleResult, Settled,
    batching::{self, Urgency},
};
use andante_api::{
    STREAM_MAX_MS, placement_id,
    v1::{self, OutcomeKind, OutcomeResult, OutcomeStatus},
};
use andante_campaign::{
    proto::{self, Kind},
    token::{Origin, TRACK_MASK, TokenDetails, TokenError, TokenFields, TokenKeys, seal_of},
};
use andante_cluster::ShardId;
use andante_machine::mutant;
use futures::{
    FutureExt as _,
    future::{Either, join_all},
};
use tokio::time::Instant;

use crate::router::Router;

/// The events of one request that go to the same shard, with their positions in the request.
#[derive(Default)]
pub(super) struct Group {
    pub(super) positions: Vec<usize>,
    pub(super) outcomes: Vec<proto::Outcome>,
}

/// Why an event is not sent to its shard.
struct Rejected {
    status: OutcomeStatus,
    detail: String,
}

impl Router {
    /// Applies outcome events, and returns one result for each, in order. The call never fails as a whole.
    pub async fn report(&self, request: &v1::ReportRequest, deadline: Instant) -> Vec<OutcomeResult> {
        let mut results = vec![OutcomeResult::default(); request.events.len()];
        let mut groups: BTreeMap<ShardId, Group> = BTreeMap::new();
        // The surface of each event that promoted a track. It is `None` for a hold-out and for a rejected event.
        let mut surfaces: Vec<Option<u16>> = vec![None; request.events.len()];
        let keys = self.keys.load();
        for (position, event) in request.events.iter().enumerate() {
            match authenticate(event, &keys) {
                Ok(outcome) => {
                    if !outcome.hold_out {
                        surfaces[position] = Some(outcome.surface as u16);
                    }
                    let group = groups.entry(self.topology.host.shard_of(outcome.campaign)).or_default();
                    group.positions.push(position);
                    group.outcomes.push(outcome);
                }
                Err(Rejected { status, detail }) => results[position] = result(status, detail),
            }
        }
        drop(keys);

        if request.flush {
            self.collector.flush();
        }
        // The collector holds the outcomes of a patient report, so that they share log entries with other outcomes.
        let waits = request.patient && !request.flush && batching::can_wait(deadline);
        let mut settling = Vec::with_capacity(groups.len());
        for (shard, Group { positions, outcomes }) in groups {
            let settled = if waits {
                Either::Left(self.collector.hold(shard, self.topology.shards.leader(shard), outcomes, deadline))
            } else {
                Either::Right(self.settler.settle(shard, outcomes, Urgency::Immediate, deadline))
            };
            settling.push(settled.map(|settled| (positions, settled)));
        }
        for (positions, settled) in join_all(settling).await {
            enter_results(settled, positions, &surfaces, &mut results);
        }

        // Count each result in the statistics, and add the placement id unless the token is invalid.
        for (position, event) in request.events.iter().enumerate() {
            let result = &mut results[position];
            if let Some(surface) = surfaces[position] {
                self.count_outcome(surface, event, result);
                self.count_report_in_funnel(surface, event, result);
            } else if matches!(result.status(), OutcomeStatus::InvalidToken | OutcomeStatus::InvalidEvent) {
                // The surface of an invalid event is not known, so the funnel counts it under the number 0.
                self.count_report_in_funnel(0, event, result);
            }
            if result.status() != OutcomeStatus::InvalidToken {
                result.placement_id = placement_id::of_token(&event.token).unwrap_or_default();
            }
            self.topology.metrics.outcome(result);
        }
        results
    }

    /// Frees the money of a token that was issued but never reached a caller. It does not wait for the result.
    pub(crate) fn release(&self, token: &[u8]) {
        let Ok(fields) = self.keys.load().open(token) else { return };
        // The claim of a hold-out has freed its money already.
        if !fields.is_hold_out() {
            let outcome = proto::Outcome { kind: Kind::NotUsed.into(), ..outcome_of(&fields, seal_of(token)) };
            let shard = self.topology.host.shard_of(fields.campaign);
            let leader = self.topology.shards.leader(shard);
            self.collector.post(shard, leader, outcome);
        }
    }
}

/// Turns the answer of one shard into the results of its events, which have these positions in the request. `surfaces` has
/// one element for each event of the request, which is `None` for a hold-out.
fn enter_results(answer: SettleResult, positions: Vec<usize>, surfaces: &[Option<u16>], results: &mut [OutcomeResult]) {
    let failure = match answer {
        SettleResult::Applied { settled, retried } => {
            for (position, Settled { mut status, billed_micros }) in positions.into_iter().zip(settled) {
                // Report a hold-out that the book no longer knows as released. It never bills, so nothing is lost.
                let is_hold_out = surfaces[position].is_none();
                if is_hold_out && matches!(status, proto::OutcomeStatus::ClosedUnknown | proto::OutcomeStatus::Lost) {
                    status = proto::OutcomeStatus::Released;
                }
                results[position] = OutcomeResult { retried, billed_micros, ..applied(status) };
            }
            return;
        }
        SettleResult::NotApplied(reason) => result(OutcomeStatus::Unavailable, reason),
        SettleResult::Unknown if mutant!(UnknownSaidFailed) => {
            result(OutcomeStatus::Unavailable, "the event was not applied")
        }
        SettleResult::Unknown => {
            let detail = "the event may or may not have been applied; report it again with the same token";
            result(OutcomeStatus::Unknown, detail)
        }
    };
    for position in positions {
        results[position] = failure.clone();
    }
}

/// Checks an event and its token, and returns the outcome for the book.
fn authenticate(event: &v1::OutcomeEvent, keys: &TokenKeys) -> Result<proto::Outcome, Rejected> {
    let &v1::OutcomeEvent { stream_ms, last, new_listener, .. } = event;
    let Some(kind) = billing_kind(event.kind()) else {
        let detail = "kind: must be a known kind of outcome".to_owned();
        return Err(Rejected { status: OutcomeStatus::InvalidEvent, detail });
    };
    let has_length = kind == Kind::Stream || (last && kind != Kind::NotUsed);
    if has_length && stream_ms > STREAM_MAX_MS {
        let detail = format!("stream_ms: must be at most {STREAM_MAX_MS} (one day), but is {stream_ms}");
        return Err(Rejected { status: OutcomeStatus::InvalidEvent, detail });
    }
    let token = keys.open(&event.token).map_err(|error| match error {
        // Answer UNAVAILABLE, so that the caller retries. Most likely this node has not received a rotated key yet.
        TokenError::KeyAhead => Rejected { status: OutcomeStatus::Unavailable, detail: error.to_string() },
        _ => Rejected { status: OutcomeStatus::InvalidToken, detail: error.to_string() },
    })?;
    Ok(proto::Outcome { kind: kind.into(), stream_ms, last, new_listener, ..outcome_of(&token, seal_of(&event.token)) })
}

/// Builds an outcome from the fields of a token or a placement id. The caller adds what happened to the placement.
#[inline]
pub(super) fn outcome_of(token: &TokenFields, seal: u64) -> proto::Outcome {
    let origin = match token.details {
        // A token of version 1 does not say whether its request set its own hold time. It is treated as if it did, so it
        // cannot bill late.
        TokenDetails::V1 { .. } => Origin { own_hold: true, ..Origin::default() },
        TokenDetails::V2(origin) | TokenDetails::V3(origin) => origin,
    };
    proto::Outcome {
        campaign: token.campaign,
        incarnation: token.incarnation,
        number: token.number,
        sequence: token.sequence,
        listener: token.listener,
        hold_out: origin.hold_out,
        track: origin.track & TRACK_MASK,
        surface: origin.surface.into(),
        market: u16::from_be_bytes(origin.market).into(),
        arm: origin.arm.into(),
        issued_s: origin.issued_s,
        on_time_only: origin.own_hold,
        measured: origin.measured,
        has_history: origin.has_history,
        measures_late: origin.method.measures_late(),
        hold_out_ppm: origin.method.hold_out_ppm(),
        seal,
        ..proto::Outcome::default()
    }
}

fn result(status: OutcomeStatus, detail: impl Into<String>) -> OutcomeResult {
    OutcomeResult { status: status.into(), detail: detail.into(), ..OutcomeResult::default() }
}

/// Translates the API's kind into the book's. The book itself finds short streams, because only it knows a token's minimum.
fn billing_kind(kind: OutcomeKind) -> Option<Kind> {
    match kind {
        OutcomeKind::Unspecified => None,
        OutcomeKind::Impression => Some(Kind::Impression),
        OutcomeKind::Stream => Some(Kind::Stream),
        OutcomeKind::Skip => Some(Kind::Skip),
        OutcomeKind::Save => Some(Kind::Save),
        OutcomeKind::NotUsed => Some(Kind::NotUsed),
    }
}

/// Translates the book's status into the result that the caller gets.
fn applied(status: proto::OutcomeStatus) -> OutcomeResult {
    use proto::OutcomeStatus as Book;
    match status {
        Book::Billed => result(OutcomeStatus::Billed, ""),
        Book::BilledLate => OutcomeResult { late: true, ..result(OutcomeStatus::Billed, "") },
        Book::Unfunded => {
            let detail = "the event came in the late window, but the budget or the daily cap had no money left";
            OutcomeResult { late: true, ..result(OutcomeStatus::RefusedClosed, detail) }
        }
        Book::Lost => {
            let detail = "a restore or a recovery has lost the token's reservation, so no label pays for the play";
            OutcomeResult { lost: true, ..result(OutcomeStatus::RefusedClosed, detail) }
        }
        Book::Recorded => result(OutcomeStatus::Recorded, ""),
        Book::Duplicate => result(OutcomeStatus::Duplicate, ""),
        Book::Released => result(OutcomeStatus::Released, ""),
        Book::RefusedClosed => {
            result(OutcomeStatus::RefusedClosed, "the event came too late, because the token's allowance has closed")
        }
        Book::ClosedUnknown => result(
            OutcomeStatus::ClosedUnknown,
            "the token's allowance closed so long ago that it is no longer remembered",
        ),
        Book::InvalidToken => result(
            OutcomeStatus::InvalidToken,
            "the token is unknown, because its campaign was deleted, was lost in a restore or a recovery, or never issued it",
        ),
        Book::UnknownCampaign => result(OutcomeStatus::UnknownCampaign, "no such campaign"),
        Book::InvalidEvent => result(OutcomeStatus::InvalidEvent, "the event is malformed"),
        Book::Unspecified | Book::Reversed => unreachable!("the book never gives these statuses to an outcome"),
    }
}
