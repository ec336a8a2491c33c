//! Deletes a campaign in such a way that retries still get the right answer. The campaign's write requests and the
//! outcomes of its tokens are remembered for the retry window, even if a new campaign has taken its name.
//!
//! Feature level 1 deletes with `SetState` to DELETING, which forgets both together with the campaign.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    book::{
        Book, CampaignState,
        allowance::Allowance,
        expiring::{Expiring, ExpiringMap},
        limits::*,
        record_keys::CampaignId,
        refusals::{PAUSE_LOCKED, Refused},
        request::{Asked, Known},
        unsaved::{Changes, Part},
        version::Version,
    },
    proto::{Delete, Deletion, Operation, Refusal, Reply, State},
};

/// A late window may still be open this long after its end. It is the largest skew margin.
const WINDOW_MARGIN_MS: u64 = 60_000;

/// What is remembered of a deleted campaign. It never changes, except for its time.
#[derive(Debug, Clone)]
pub(super) struct DeletedCampaign {
    pub(super) deletion: Deletion,
    /// The closed allowances that the campaign still had when it was removed, by number.
    pub(super) closed: BTreeMap<u32, Arc<Allowance>>,
}

/// The deletions that are remembered. The retry window of each counts from its time.
pub(super) type Deletions = ExpiringMap<DeletedCampaign>;

impl Book {
    /// With `leaves_ledger`, the final ledger is kept after the campaign is removed.
    pub(super) fn delete(&mut self, delete: &Delete, asked: Asked<'_>, leaves_ledger: bool) -> Reply {
        let Delete { request_id, name, expected_revision, expected_incarnation, now_ms, keeps_terms } = delete;
        let asked = Asked { id: request_id, ..asked };
        let spares_ledger = leaves_ledger && self.would_displace_ledger(name, asked);
        let leaves_ledger = leaves_ledger && !spares_ledger;
        // The request may first have been applied as a SetState, before the feature level was raised.
        let is_retry = |state: &CampaignState| state.knows(asked, Operation::Delete) == Known::Applied;
        let is_retry = self.campaign_by_name(name).is_some_and(is_retry);
        let expected = Version { incarnation: *expected_incarnation, revision: *expected_revision };
        let expected = if is_retry { Version::ANY } else { expected };
        self.owner_command(name, asked, Operation::DeleteOnce, expected, |book, at| {
            if book.state(at).is_locked_for(asked) {
                return Err(Refused::new(Refusal::WrongState, PAUSE_LOCKED));
            }
            let now_ms = book.time(*now_ms);
            let shard_time_ms = book.shard_time_ms;
            let accepted_loss_micros = asked.accepted_loss_micros();
            if let Some(accepted_micros) = accepted_loss_micros {
                Refused::unless_accepted(book.loss_by_removal(book.state(at)), accepted_micros)?;
                book.change_indexed(at, |state| state.awaits_late_plays = false);
            }
            if *keeps_terms {
                book.keep_labels();
            }
            if book.state(at).state != State::Deleting {
                book.change_indexed(at, |state| {
                    if *keeps_terms && accepted_loss_micros.is_none() && !state.spec.counts_plays {
                        state.record_missing_terms(now_ms);
                        state.awaits_late_plays =
                            state.late_until_ms() > shard_time_ms.saturating_sub(WINDOW_MARGIN_MS);
                    }
                    state.state = State::Deleting;
                    state.deleted_once = true;
                    state.leaves_ledger |= leaves_ledger;
                    (state.spares_ledger, state.pause_locked) = (spares_ledger, false);
                    state.changed(asked, Operation::DeleteOnce, now_ms);
                });
            } else {
                let state = book.state_mut(at);
                state.deleted_once = true;
                state.leaves_ledger |= leaves_ledger;
                state.updated_ms = now_ms;
                state.remember(asked, Operation::DeleteOnce);
                book.mark_unsaved(at, Part::Ledger);
            }
            Ok(())
        })
    }

    /// The most money that is lost by removing the campaign now, because its late plays could then no longer bill.
    fn loss_by_removal(&self, state: &CampaignState) -> u64 {
        let open = state.open.values().filter(|allowance| allowance.late_window_ms > 0 && !state.spec.counts_plays);
        self.awaited_micros(state) + open.map(|allowance| allowance.outstanding_micros()).sum::<u64>()
    }
}

impl Deletions {
    /// Whether this request was applied to a deleted campaign of this key that the caller may see. `owner` is that of
    /// the final ledger with this key.
    pub(super) fn knows(&self, campaign: u64, owner: &str, asked: Asked<'_>, operation: Operation) -> Known<'_> {
        let incarnations = self.range((campaign, 0)..=(campaign, u32::MAX));
        let is_visible =
            |deleted: &&Deletion| asked.covers(if deleted.owner.is_empty() { owner } else { &deleted.owner });
        let visible = incarnations.map(|deleted| &deleted.deletion).filter(is_visible);
        let applied = visible.flat_map(|deleted| &deleted.requests);
        // A delete that was first applied as a SetState is the same request.
        let is_delete = operation == Operation::DeleteOnce;
        asked.among(applied, |applied| applied == operation || is_delete && applied == Operation::Delete)
    }

    /// Remembers the requests of a campaign that is being removed, and the outcomes of its tokens.
    pub(super) fn campaign_removed(&mut self, state: &CampaignState, shard_time_ms: u64, changes: &mut Changes) {
        if !state.deleted_once || state.requests.is_empty() && state.closed.is_empty() {
            return;
        }
        // Shard time does not advance while nothing is due. The retry window therefore counts from the latest of three
        // times: shard time, the delete request, and the expiry of the campaign's last token.
        let promised_ms = state.closed.values().map(|allowance| allowance.kept_until_ms()).max();
        let at_ms = state.updated_ms.max(shard_time_ms).max(promised_ms.unwrap_or(0)).min(TIME_MAX_MS);
        let deletion = Deletion {
            campaign: state.key,
            incarnation: state.incarnation,
            requests: state.requests.to_vec(),
            at_ms,
            next_allowance: state.next_allowance,
            billable: state.spec.billable,
            min_stream_ms: state.spec.min_stream_ms,
            owner: if state.spares_ledger { state.spec.owner.clone() } else { String::new() },
        };
        self.add(DeletedCampaign { deletion, closed: state.closed.clone() }, changes);
    }
}

impl Expiring for DeletedCampaign {
    type Key = CampaignId;

    const NAME: &str = "deletion";
    const ENTRIES_MAX: usize = DELETIONS_REMEMBERED;
    const WEIGHT_MAX: usize = DELETED_ALLOWANCES_REMEMBERED;

    fn key(&self) -> CampaignId {
        (self.deletion.campaign, self.deletion.incarnation)
    }

    fn time_ms(&self) -> u64 {
        self.deletion.at_ms
    }

    fn set_time_ms(&mut self, time_ms: u64) {
        self.deletion.at_ms = time_ms;
    }

    fn weight(&self) -> usize {
        self.closed.len()
    }

    fn remove_records(&self, changes: &mut Changes) {
        changes.remove_deletion(self.key(), self.closed.keys().copied());
    }

    fn is_valid(&self) -> bool {
        let Deletion { requests, at_ms, next_allowance, .. } = &self.deletion;
        requests.len() <= REQUESTS_REMEMBERED
            && requests.iter().all(|request| (1..=REQUEST_ID_BYTES_MAX).contains(&request.id.len()))
            && *at_ms <= TIME_MAX_MS
            && self.closed.len() <= CLOSED_ALLOWANCES_MAX + OPEN_ALLOWANCES_OF_MANY_MAX
            && self.closed.iter().all(|(number, allowance)| {
                *number == allowance.number
                    && number < next_allowance
                    && !allowance.is_open()
                    && allowance.check().is_ok()
            })
    }
}
