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

/// The events of one request for one shard: their positions, and the outcomes to settle.
#[derive(Default)]
pub(super) struct Group {
    pub(super) positions: Vec<usize>,
    pub(super) outcomes: Vec<proto::Outcome>,
}

impl Router {
    /// Applies outcome events, and returns one result for each, in order. The call never fails as a whole.
    pub async fn report(&self, request: &v1::ReportRequest, deadline: Instant) -> Vec<OutcomeResult> {
        let mut results = vec![OutcomeResult::default(); request.events.len()];
        let mut groups: BTreeMap<ShardId, Group> = BTreeMap::new();
        // The surface of each valid token that is no hold-out.
        let mut surfaces: Vec<Option<u16>> = vec![None; request.events.len()];
        let keys = self.keys.load();
        for (i, event) in request.events.iter().enumerate() {
            match authenticate(event, &keys) {
                Ok(outcome) => {
                    surfaces[i] = (!outcome.hold_out).then_some(outcome.surface as u16);
                    let group = groups.entry(self.topology.host.shard_of(outcome.campaign)).or_default();
                    group.positions.push(i);
                    group.outcomes.push(outcome);
                }
                Err((status, detail)) => results[i] = result(status, detail),
            }
        }
        drop(keys);
        if request.flush {
            self.collector.flush();
        }
        let waits = request.patient && !request.flush && batching::can_wait(deadline);
        let settled = join_all(groups.into_iter().map(|(shard, Group { positions, outcomes })| {
            let settled = match waits {
                true => {
                    Either::Left(self.collector.hold(shard, self.topology.shards.leader(shard), outcomes, deadline))
                }
                false => Either::Right(self.settler.settle(shard, outcomes, Urgency::Immediate, deadline)),
            };
            settled.map(|settled| (positions, settled))
        }));
        for (positions, settled) in settled.await {
            match settled {
                SettleResult::Applied { settled, retried } => {
                    for (i, Settled { status, billed_micros }) in positions.into_iter().zip(settled) {
                        // A hold-out never bills, so its report cannot be too late for that.
                        let is_gone =
                            matches!(status, proto::OutcomeStatus::ClosedUnknown | proto::OutcomeStatus::Lost);
                        let is_released = is_gone && surfaces[i].is_none();
                        let status = if is_released { proto::OutcomeStatus::Released } else { status };
                        results[i] = OutcomeResult { retried, billed_micros, ..applied(status) };
                    }
                }
                SettleResult::NotApplied(reason) => {
                    positions.iter().for_each(|i| results[*i] = result(OutcomeStatus::Unavailable, reason.as_str()));
                }
                SettleResult::Unknown if mutant!(UnknownSaidFailed) => {
                    positions
                        .iter()
                        .for_each(|i| results[*i] = result(OutcomeStatus::Unavailable, "the event was not applied"));
                }
                SettleResult::Unknown => {
                    let detail = "the event may or may not have been applied; report it again with the same token";
                    positions.iter().for_each(|i| results[*i] = result(OutcomeStatus::Unknown, detail));
                }
            }
        }
        for ((result, event), surface) in results.iter_mut().zip(&request.events).zip(surfaces) {
            if let Some(surface) = surface {
                self.count_outcome(surface, event, result);
                self.count_report_in_funnel(surface, event, result);
            } else if matches!(result.status(), OutcomeStatus::InvalidToken | OutcomeStatus::InvalidEvent) {
                self.count_report_in_funnel(0, event, result);
            }
            if result.status() != OutcomeStatus::InvalidToken {
                result.placement_id = placement_id::of_token(&event.token).unwrap_or_default();
            }
            self.topology.metrics.outcome(result);
        }
        results
    }

    /// Frees the money of a token that no caller has got, in the background.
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

/// Checks an event and its token, and returns the outcome for the book. The error has the event's status and the
/// reason.
fn authenticate(event: &v1::OutcomeEvent, keys: &TokenKeys) -> Result<proto::Outcome, (OutcomeStatus, String)> {
    let &v1::OutcomeEvent { stream_ms, last, new_listener, .. } = event;
    let Some(kind) = billing_kind(event.kind()) else {
        return Err((OutcomeStatus::InvalidEvent, "kind: must be a known kind of outcome".to_owned()));
    };
    let has_length = kind == Kind::Stream || (last && kind != Kind::NotUsed);
    if has_length && stream_ms > STREAM_MAX_MS {
        let detail = format!("stream_ms: must be at most {STREAM_MAX_MS} (one day), but is {stream_ms}");
        return Err((OutcomeStatus::InvalidEvent, detail));
    }
    let token = keys.open(&event.token).map_err(|error| match error {
        // Most likely the keys were rotated and this node has not received the new one yet.
        TokenError::KeyAhead => (OutcomeStatus::Unavailable, error.to_string()),
        _ => (OutcomeStatus::InvalidToken, error.to_string()),
    })?;
    Ok(proto::Outcome { kind: kind.into(), stream_ms, last, new_listener, ..outcome_of(&token, seal_of(&event.token)) })
}

/// The fields of an outcome that come from its token, or from its placement id.
#[inline]
pub(super) fn outcome_of(token: &TokenFields, seal: u64) -> proto::Outcome {
    let origin = match token.details {
        // Version 1 does not say whether its request has set a hold time.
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

/// `apply` decides whether a stream is a short one: only the book knows the minimum length for its token.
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
        Book::Unspecified | Book::Reversed => unreachable!("the book answers an outcome with the status of one"),
    }
}
