//! Sends batches until each of their rows has a final status.
//!
//! The cluster takes a token's reports in any order, except that some of them end the token. A short last report ends
//! it, and so do NOT_USED and a reversal. Such a row must not overtake a play that the log has before it, although
//! several batches are under way and each may be repeated. A batch is therefore sent in three stages: the ongoing
//! reports, the last reports, and then NOT_USED and the reversals. A stage begins when the stage before it has ended
//! in this batch and in all earlier ones.

use std::{future::pending, mem::take, sync::Arc, time::Duration};

use andante_api::v1::{OutcomeEvent, OutcomeKind, OutcomeStatus, ReversalStatus};
use andante_client::{CallError, Client, Reported, Reversed};
use andante_env::{Clock as _, SystemClock};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::{
    IngestError, Monitor, Tally,
    batch::{Batch, Rows},
    entry::{Play, needs_length},
    monitor::Outage,
    reject::Reject,
};

/// A restored cluster keeps the old cluster's keys for at least this long.
const RECENT_MS: u64 = 86_400_000;

pub(crate) struct Sender {
    pub(crate) client: Client,
    pub(crate) monitor: Monitor,
    pub(crate) outage_timeout: Option<Duration>,
    pub(crate) reason: String,
}

/// Lets a batch wait until the batches before it have ended a stage.
struct Gate {
    earlier: Option<oneshot::Receiver<()>>,
    own: oneshot::Sender<()>,
}

impl Gate {
    async fn pass(self) {
        if let Some(earlier) = self.earlier
            && earlier.await.is_err()
        {
            // An earlier batch has failed, and its error ends the run.
            pending::<()>().await;
        }
        let _is_last = self.own.send(()).is_err();
    }
}

/// The gates of the latest batch.
#[derive(Default)]
pub(crate) struct Order([Option<oneshot::Receiver<()>>; 2]);

impl Sender {
    /// Call it in the order of the batches. The future returns the batch with all its rows counted. Its reports are patient
    /// until `hurry` is cancelled.
    pub(crate) fn send(
        self: &Arc<Self>,
        mut batch: Batch,
        order: &mut Order,
        hurry: CancellationToken,
    ) -> impl Future<Output = Result<Batch, IngestError>> + use<> {
        let [after_ongoing, after_last] = order.0.each_mut().map(|latest| {
            let (own, next) = oneshot::channel();
            Gate { earlier: latest.replace(next), own }
        });
        let sender = Arc::clone(self);
        async move {
            sender.report(take(&mut batch.ongoing), &mut batch, &hurry).await?;
            after_ongoing.pass().await;
            sender.report(take(&mut batch.last), &mut batch, &hurry).await?;
            after_last.pass().await;
            sender.report(take(&mut batch.not_used), &mut batch, &hurry).await?;
            sender.reverse(take(&mut batch.reversals), &mut batch).await?;
            batch.rejects.sort_by_key(|reject| reject.line.unwrap_or(u64::MAX));
            Ok(batch)
        }
    }

    async fn report(
        &self,
        rows: Rows<OutcomeEvent>,
        batch: &mut Batch,
        hurry: &CancellationToken,
    ) -> Result<(), IngestError> {
        let now_ms = SystemClock::default().now_ms();
        let settle = |line, event: OutcomeEvent, result: Reported| {
            let tally = tally(&event, &result, line <= batch.repeated_lines, now_ms);
            batch.counts.count(tally);
            batch.counts.billed_micros = batch.counts.billed_micros.saturating_add(result.billed_micros);
            if matches!(tally, Tally::Refused | Tally::TooLate | Tally::Unfunded | Tally::Lost | Tally::Unknown) {
                batch.rejects.push(Reject::of_outcome(line, &event, result.status, result.detail));
            }
        };
        let why_open = |result: &Reported| result.open().then(|| result.detail.clone());
        self.until_final(rows, |events| self.client.report_patiently(events, hurry), why_open, settle).await
    }

    async fn reverse(&self, rows: Rows<Play>, batch: &mut Batch) -> Result<(), IngestError> {
        let mut settle = |line, play: Play, result: Reversed| {
            let tally = match result.status {
                ReversalStatus::Reversed => Tally::Reversed,
                ReversalStatus::Duplicate => Tally::Duplicate,
                ReversalStatus::NotBilled => Tally::Released,
                _ => Tally::Refused,
            };
            batch.counts.count(tally);
            batch.counts.credited_micros = batch.counts.credited_micros.saturating_add(result.credited_micros);
            if tally == Tally::Refused {
                batch.rejects.push(Reject::of_reversal(line, play, result.status, result.detail));
            }
        };
        let mut tokens = Vec::new();
        let mut ids = Vec::new();
        for (line, play) in rows {
            match play {
                Play::Token(token) => tokens.push((line, token)),
                Play::Id(id) => ids.push((line, id)),
            }
        }
        let why_open = |result: &Reversed| result.open().then(|| result.detail.clone());
        let by_token = |tokens| self.client.reverse(tokens, &self.reason);
        self.until_final(tokens, by_token, why_open, |line, token, result| settle(line, Play::Token(token), result))
            .await?;
        let by_id = |ids| self.client.reverse_by_id(ids, &self.reason);
        self.until_final(ids, by_id, why_open, |line, id, result| settle(line, Play::Id(id), result)).await
    }

    /// The client retries within its deadline. This repeats its calls for as long as an outage lasts.
    async fn until_final<Item: Clone, Answer, Call: Future<Output = Result<Vec<Answer>, CallError>>>(
        &self,
        mut rows: Rows<Item>,
        call: impl Fn(Vec<Item>) -> Call,
        why_open: impl Fn(&Answer) -> Option<String>,
        mut settle: impl FnMut(u64, Item, Answer),
    ) -> Result<(), IngestError> {
        let mut outage = Outage::new(&self.monitor, self.outage_timeout);
        while !rows.is_empty() {
            let answers = call(rows.iter().map(|(_, item)| item.clone()).collect()).await?;
            let mut cause = None;
            for ((line, item), answer) in take(&mut rows).into_iter().zip(answers) {
                match why_open(&answer) {
                    Some(why) => {
                        cause = Some(why);
                        rows.push((line, item));
                    }
                    None => settle(line, item, answer),
                }
            }
            if let Some(cause) = cause {
                outage.wait(format!("the cluster does not answer: {cause}")).await?;
            }
        }
        Ok(())
    }
}

/// Whether a token is so new that no cluster can have forgotten its key. `src/campaign/token.rs` has the layout.
fn is_recent(token: &[u8], now_ms: u64) -> bool {
    if token.len() != 64 {
        return false;
    }
    let issued_s = u32::from_be_bytes([token[43], token[44], token[45], token[46]]);
    u64::from(issued_s) * 1_000 + RECENT_MS > now_ms
}

fn tally(event: &OutcomeEvent, result: &Reported, is_repeated: bool, now_ms: u64) -> Tally {
    let is_play = needs_length(event.kind(), event.last);
    let may_bill = is_play || event.kind() == OutcomeKind::Impression;
    match result.status {
        OutcomeStatus::Billed => Tally::Billed,
        OutcomeStatus::Recorded => Tally::Recorded,
        OutcomeStatus::Duplicate => Tally::Duplicate,
        OutcomeStatus::Released => Tally::Released,
        OutcomeStatus::RefusedClosed if result.late => Tally::Unfunded,
        OutcomeStatus::RefusedClosed | OutcomeStatus::ClosedUnknown if !may_bill => Tally::Expired,
        OutcomeStatus::RefusedClosed if result.lost => Tally::Lost,
        // In a late window, every impression of a campaign that pays for streams gets this status.
        OutcomeStatus::ClosedUnknown if !is_play => Tally::Expired,
        // A restore has lost its key or its campaign, so an earlier billing may be lost too.
        OutcomeStatus::InvalidToken if is_recent(&event.token, now_ms) => Tally::Refused,
        OutcomeStatus::ClosedUnknown | OutcomeStatus::InvalidToken if is_repeated => Tally::Repeated,
        OutcomeStatus::ClosedUnknown => Tally::Unknown,
        OutcomeStatus::RefusedClosed => Tally::TooLate,
        _ => Tally::Refused,
    }
}

#[cfg(test)]
mod tests {
    use andante_client::event;
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn only_a_report_that_could_have_billed_and_surely_has_not_is_too_late() {
        use OutcomeStatus::{ClosedUnknown, InvalidToken, RefusedClosed};
        let length = Duration::from_secs(40);
        for (event, status, late, expected) in [
            (event::playing(&[], length), RefusedClosed, false, Tally::TooLate),
            (event::playing(&[], length), RefusedClosed, true, Tally::Unfunded),
            (event::skipped(&[], length), ClosedUnknown, false, Tally::Unknown),
            (event::impression(&[]), RefusedClosed, false, Tally::TooLate),
            (event::impression(&[]), ClosedUnknown, false, Tally::Expired),
            (event::saved(&[]), RefusedClosed, false, Tally::Expired),
            (event::not_used(&[]), ClosedUnknown, false, Tally::Expired),
            (event::saved(&[]), InvalidToken, false, Tally::Refused),
        ] {
            let detail = String::new();
            let placement_id = String::new();
            let result = Reported {
                status,
                late,
                lost: false,
                detail,
                placement_id,
                maybe_applied: false,
                billed_micros: 0,
                tries: 1,
            };
            assert_eq!(tally(&event, &result, false, 0), expected, "{event:?} {status:?}");
            let again = if [Tally::Unknown, Tally::Refused].contains(&expected) { Tally::Repeated } else { expected };
            assert_eq!(tally(&event, &result, true, 0), again, "{event:?} {status:?}");
        }
    }

    #[test]
    fn a_repeated_row_is_rejected_if_its_token_is_recent_but_unknown_or_its_reservation_is_lost() {
        let mut token = [3; 64];
        token[43..47].copy_from_slice(&1_800_000_000_u32.to_be_bytes());
        let event = event::playing(&token, Duration::from_secs(40));
        let answer = |status, lost| Reported {
            status,
            late: false,
            lost,
            detail: String::new(),
            placement_id: String::new(),
            maybe_applied: false,
            billed_micros: 0,
            tries: 1,
        };
        let after = |result, age_ms: u64| tally(&event, &result, true, 1_800_000_000_000 + age_ms);
        assert_eq!(after(answer(OutcomeStatus::InvalidToken, false), RECENT_MS - 1), Tally::Refused);
        assert_eq!(after(answer(OutcomeStatus::InvalidToken, false), RECENT_MS), Tally::Repeated);
        assert_eq!(after(answer(OutcomeStatus::RefusedClosed, true), 0), Tally::Lost);
    }

    #[test]
    fn a_gate_opens_only_after_all_earlier_ones() {
        let mut latest = None;
        let [mut first, mut second, mut third] = [(); 3].map(|()| {
            let (own, next) = oneshot::channel();
            Box::pin(Gate { earlier: latest.replace(next), own }.pass())
        });
        assert!((&mut third).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        assert!((&mut first).now_or_never().is_some() && (&mut third).now_or_never().is_none());
        assert!(second.now_or_never().is_some() && third.now_or_never().is_some());
    }
}
