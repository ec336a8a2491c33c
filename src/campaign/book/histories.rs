//! Enters outcomes, changes and removals in the histories of campaigns, and reads those histories.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use andante_machine::mutant;
use prost::Message as _;

use crate::{
    book::{
        Book, CampaignState, StoredCampaign,
        archive::{Records, Section},
        day::DAY_MS,
        history::{
            Dimension, SpendHistory, Tally,
            buckets::{Buckets, Count},
            period,
            recent::{Entry, Recent, add_to_past, fold_days},
            rows::{OTHER, RowKey, Rows},
        },
        keys::{TRACK_MASK, campaign_key, track_key},
        limits::{CHANGE_LOG_BYTES_MAX, OPT_IN_PART_KEPT_MS, PERIOD_TRACK_IDS_MAX, TIME_MAX_MS, TRACKS_REMEMBERED},
        record_keys::{CHECKED, CampaignId},
    },
    proto::{
        Caller, Campaign, Change, ChangeLog, FieldChange, OptInLog, Outcome, PastHistory, Plan, RecentHistory, Spec,
        State,
    },
};

/// The rows of a [`PastHistory`], without its other fields.
#[derive(prost::Message)]
struct PastRows {
    #[prost(uint64, repeated, tag = "1")]
    rows: Vec<u64>,
}

/// The history of a campaign at one moment, not yet decoded. Cloning it copies only references.
#[derive(Debug, Clone)]
pub struct StoredHistory {
    /// The name of the campaign.
    pub name: Arc<str>,
    /// The campaign, unless it was removed.
    campaign: Option<StoredCampaign>,
    records: Records,
}

impl StoredHistory {
    /// Decodes the history. The second result is the campaign's complete state, unless it was removed.
    pub fn read(&self) -> (SpendHistory, Option<Arc<CampaignState>>) {
        let state = self.state();
        (read(state.as_deref(), &self.records).expect(CHECKED), state)
    }

    /// Like [`Self::read`], but the history's `campaign` may lack its tracks. Copying their ids would be much of the work
    /// of a report. [`SpendHistory::tracks`] still has them.
    pub fn read_without_tracks(&self) -> (SpendHistory, Option<Arc<CampaignState>>) {
        let state = self.state();
        let present = state.as_deref().map(CampaignState::to_proto_without_tracks);
        let mut history = read_with(present, &self.records).expect(CHECKED);
        history.whole_spec = state.as_ref().map(|state| state.spec.clone());
        (history, state)
    }

    /// The present or the last state of the campaign, without its history.
    pub fn campaign(&self) -> Campaign {
        self.state().map_or_else(|| removed(&self.records).expect(CHECKED), |state| state.to_proto())
    }

    /// The log of an opt-in part as of this time.
    pub fn opt_in_log(&self, now_ms: u64) -> OptInLog {
        let mut log = OptInLog::of(&self.records).expect(CHECKED);
        if let Some(state) = self.state() {
            log.enter_next_month(&state, now_ms);
        }
        log
    }

    /// The size of an opt-in part's log.
    pub fn opt_in_log_bytes(&self) -> usize {
        self.records.decode::<ChangeLog>(Section::Changes).expect(CHECKED).opt_ins.len()
    }

    /// How many former tracks it remembers.
    pub fn former_tracks(&self) -> usize {
        self.records.decode::<PastHistory>(Section::Past).expect(CHECKED).former_tracks.len()
    }

    /// The campaign's complete state, unless it was removed. This does not decode the history.
    pub fn state(&self) -> Option<Arc<CampaignState>> {
        self.campaign.as_ref().map(StoredCampaign::state)
    }
}

/// Decodes the history of a campaign. Without a `state`, the records must belong to a removed campaign.
pub(super) fn read(state: Option<&CampaignState>, records: &Records) -> Result<SpendHistory, String> {
    read_with(state.map(CampaignState::to_proto), records)
}

fn read_with(present: Option<Campaign>, records: &Records) -> Result<SpendHistory, String> {
    let mut past: PastHistory = records.decode(Section::Past)?;
    let campaign = match (present, past.removed.take()) {
        (Some(present), None) => present,
        (None, Some(removed)) => removed,
        _ => return Err("its history must have its final state exactly if it was removed".into()),
    };
    let ChangeLog { changes, .. } = records.decode(Section::Changes)?;
    SpendHistory::new(campaign, past, records.recent()?, changes, records.periods.clone())
}

/// The last state of a removed campaign.
pub(super) fn removed(records: &Records) -> Result<Campaign, String> {
    records.decode::<PastHistory>(Section::Past)?.removed.ok_or_else(|| "its history lacks its final state".into())
}

impl Book {
    /// The histories of all campaigns that have or had this name, oldest first.
    pub fn histories_of(&self, name: &str) -> Vec<StoredHistory> {
        self.histories_within(Bound::Included(name), Some(name))
    }

    /// The history of one incarnation of the campaign with this name.
    pub fn history_of(&self, name: &str, incarnation: u32) -> Option<StoredHistory> {
        let key = campaign_key(name);
        let campaign = self.stored(key).filter(|campaign| campaign.incarnation() == incarnation);
        let records = self.archive.records((key, incarnation));
        (campaign.is_some() || !records.is_empty()).then(|| StoredHistory { name: name.into(), campaign, records })
    }

    /// The histories of the next names after `after` in order, for at most `limit` existing and about as many removed
    /// campaigns. The second result is the last of these names, if more may follow. With `owners`, only the names that
    /// one of them has or had are read.
    pub fn histories_after(
        &self,
        owners: &[String],
        after: &str,
        limit: usize,
    ) -> (Vec<StoredHistory>, Option<Arc<str>>) {
        if !owners.is_empty() {
            let names = self.campaigns_of(owners, after, limit);
            let until = names.last().filter(|_| names.len() == limit).map(|(name, _)| name.clone());
            return (names.iter().flat_map(|(name, _)| self.histories_of(name)).collect(), until);
        }
        let from = Bound::Excluded(after);
        let existing = self.by_name.range::<str, _>((from, Bound::Unbounded)).map(|(name, _)| name);
        let removed = self.removed.within(from, None).map(|(name, _)| name);
        let last = limit.max(1) - 1;
        let until = existing.skip(last).take(1).chain(removed.skip(last).take(1)).min().cloned();
        (self.histories_within(from, until.as_deref()), until)
    }

    fn histories_within(&self, from: Bound<&str>, until: Option<&str>) -> Vec<StoredHistory> {
        let removed = self.removed.within(from, until);
        let removed = removed.map(|(name, id)| StoredHistory {
            name: name.clone(),
            campaign: None,
            records: self.archive.records(id),
        });
        let existing = self.by_name.range::<str, _>((from, until.map_or(Bound::Unbounded, Bound::Included)));
        let existing = existing.map(|(name, at)| {
            let campaign = self.slot(*at).stored();
            let records = self.archive.records((campaign.key(), campaign.incarnation()));
            StoredHistory { name: name.clone(), campaign: Some(campaign), records }
        });
        let mut histories: Vec<StoredHistory> = removed.chain(existing).collect();
        histories.sort_by(|one, other| one.name.cmp(&other.name));
        histories
    }

    /// The money that was billed for a campaign's tokens of this day.
    pub fn settled_on(&self, campaign: &CampaignState, day: u32) -> u64 {
        let Some((recent, past)) = self.rows_with(campaign, day).filter(|_| !mutant!(CapForgetsBillings)) else {
            return 0;
        };
        recent.rows.micros_on(day).saturating_add(past.micros_on(day))
    }

    /// The latest owner whose billings of this day, less their credits, reach this amount.
    pub(super) fn owner_billed_on(&self, campaign: &CampaignState, day: u32, micros: u64) -> Option<String> {
        let (recent, mut rows) = self.rows_with(campaign, day)?;
        rows.merge(&recent.rows);
        let covers = |tally: &Tally| tally.micros.saturating_sub(tally.credited_micros) >= micros.cast_signed();
        let (key, _) = rows.of(Dimension::Day).filter(|(key, tally)| key.period() == day && covers(tally)).last()?;
        Some(recent.owners.get(key.owner()).cloned().unwrap_or_default())
    }

    /// A campaign's recent history, and its past rows if they can contain this day. The change log is not read.
    fn rows_with(&self, campaign: &CampaignState, day: u32) -> Option<(Arc<Recent>, Rows)> {
        let records = self.archive.records(campaign.id());
        let recent = records.recent().expect(CHECKED)?;
        let past = (day <= recent.past_until_day).then(|| {
            let past: PastRows = records.decode(Section::Past).expect(CHECKED);
            Rows::decode(&past.rows).expect(CHECKED)
        });
        Some((recent, past.unwrap_or_default()))
    }

    /// Enters an outcome that the campaign's ledger and counters already contain, for its owner or for `other_owner`. A
    /// campaign without a history begins one at `begins_ms`. If that is `None`, the outcome becomes part of a later
    /// opening row.
    pub(super) fn record_outcome(
        &mut self,
        at: u32,
        other_owner: Option<&str>,
        entry: &Entry<'_>,
        begins_ms: Option<u64>,
    ) {
        let state = self.slots[at as usize].as_ref().expect("indexes point at campaigns").unpacked();
        let id = state.id();
        let owner = other_owner.unwrap_or(&state.spec.owner);
        let added = self.archive.recent_mut(id).map(|recent| (recent.add(owner, entry), recent.pending.is_full()));
        match (added, begins_ms) {
            (Some((Some(older), _)), _) => {
                // An opt-in part has no last day, so its oldest days are folded into one row.
                let horizon_ms =
                    state.spec.opt_in.as_ref().map(|_| self.shard_time_ms.saturating_sub(OPT_IN_PART_KEPT_MS));
                self.change_past(id, |past| {
                    add_to_past(past, &older, entry.hour).expect(CHECKED);
                    if let Some(horizon_ms) = horizon_ms {
                        fold_days(past, (horizon_ms / DAY_MS) as u32).expect(CHECKED);
                    }
                });
                self.enter_pending(id);
            }
            (Some((None, true)), _) => self.enter_pending(id),
            (None, Some(now_ms)) => {
                let state = state.clone();
                self.begin_history(&state, state.tally() - entry.tally, now_ms);
                self.record_outcome(at, other_owner, entry, None);
            }
            (Some((None, false)), _) | (None, None) => {}
        }
    }

    /// Raises one of the counts for lift. The history must have every outcome that the campaign's counters contain.
    pub(super) fn record_lift(&mut self, at: u32, outcome: &Outcome, count: Count, amount: u64, now_ms: u64) {
        self.buckets_mut(at, now_ms).add(outcome, count, amount);
    }

    /// A campaign's counts for lift. Its history begins if it has none.
    pub(super) fn buckets_mut(&mut self, at: u32, now_ms: u64) -> &mut Buckets {
        let id = self.state(at).id();
        if self.archive.recent_mut(id).is_none() {
            let state = self.state(at).clone();
            self.begin_history(&state, state.tally(), now_ms);
        }
        &mut self.archive.recent_mut(id).expect("the history has begun").buckets
    }

    /// Begins a campaign's history with this opening row, unless it has one.
    pub(super) fn begin_history(&mut self, state: &CampaignState, opening: Tally, now_ms: u64) {
        if self.archive.records(state.id()).has(Section::Recent) {
            return;
        }
        self.archive.put(state.id(), Section::Recent, &RecentHistory::default());
        if !opening.is_empty() {
            let mut rows = Rows::default();
            rows.add(RowKey::new(Dimension::Opening, 0), &opening);
            self.change_past(state.id(), |past| {
                (past.opening_owner, past.opening, past.opening_ms) = (state.spec.owner.clone(), rows.encode(), now_ms);
            });
        }
    }

    fn change_past(&mut self, id: CampaignId, change: impl FnOnce(&mut PastHistory)) {
        let mut past = self.archive.records(id).decode(Section::Past).expect(CHECKED);
        change(&mut past);
        self.archive.put(id, Section::Past, &past);
    }

    /// Enters a change of settings or state in the change log. `before` is the campaign without the change.
    pub(super) fn record_change(&mut self, at: u32, before: &CampaignState, caller: &Caller) {
        let after = self.state(at).clone();
        let id = after.id();
        let at_ms = after.updated_ms;
        if !before.tally().is_empty() {
            // The opening row must name the owner before the change.
            self.begin_history(before, before.tally(), at_ms);
        }
        if before.next_allowance > 1 && !Arc::ptr_eq(&before.spec, &after.spec) {
            self.remember_dropped_tracks(id, &before.spec, &after.spec);
        }
        let fields = changed_fields(before, &after, Some(caller));
        let plan = Plan::of(&before.to_proto());
        let mut log: ChangeLog = self.archive.records(id).decode(Section::Changes).expect(CHECKED);
        log.changes.push(Change { at_ms, revision: after.revision, author: caller.author.clone(), fields, plan });
        let mut bytes = 0;
        let fits = |change: &&Change| {
            bytes += change.encoded_len();
            bytes <= CHANGE_LOG_BYTES_MAX
        };
        let kept = log.changes.iter().rev().take_while(fits).count();
        log.changes.drain(..log.changes.len() - kept);
        self.archive.put(id, Section::Changes, &log);
    }

    /// Keeps the ids of the tracks that an update removes, because rows have only their hashes. Tokens of these tracks
    /// may still be reported, so a track needs no row yet.
    fn remember_dropped_tracks(&mut self, id: CampaignId, before: &Spec, after: &Spec) {
        let is_dropped = |track: &String| after.tracks.binary_search(track).is_err();
        if !before.tracks.iter().any(is_dropped) {
            return;
        }
        let records = self.archive.records(id);
        let recent = records.recent().expect(CHECKED).unwrap_or_default();
        self.change_past(id, |past| {
            let former = &mut past.former_tracks;
            former.retain(is_dropped);
            former.extend(before.tracks.iter().filter(|track| is_dropped(track)).cloned());
            if former.len() <= 2 * TRACKS_REMEMBERED {
                return;
            }
            let in_periods = only_in_periods(&records, &recent, former.iter());
            // There are at most this many rows, so only names without a row are given up.
            let mut surplus = former.len().saturating_sub(2 * TRACKS_REMEMBERED + in_periods.len());
            former.retain(|track| {
                let is_kept = surplus == 0 || has_row(&recent, track) || in_periods.contains(&row_id(track));
                surplus -= usize::from(!is_kept);
                is_kept
            });
        });
    }

    /// Forgets the former tracks that are not kept and that no month or week names. Their totals go to the row of all other
    /// tracks.
    pub(super) fn forget_former_tracks(&mut self, id: CampaignId, is_kept: impl Fn(&str) -> bool) {
        let records = self.archive.records(id);
        let past: PastHistory = records.decode(Section::Past).expect(CHECKED);
        let in_periods =
            period::track_ids(&records.periods, &records.recent().expect(CHECKED).unwrap_or_default().pending);
        let is_kept = |track: &str| is_kept(track) || in_periods.contains(&row_id(track));
        let forgotten = past.former_tracks.iter().filter(|track| !is_kept(track));
        let keys: Vec<RowKey> = forgotten.map(|track| RowKey::new(Dimension::Track, row_id(track))).collect();
        if keys.is_empty() {
            return;
        }
        self.change_past(id, |past| past.former_tracks.retain(|track| is_kept(track)));
        if let Some(recent) = self.archive.recent_mut(id) {
            let tally = recent.rows.extract(|key| keys.contains(&key)).sum(Dimension::Track);
            if !tally.is_empty() {
                recent.rows.add(RowKey::new(Dimension::Track, OTHER), &tally);
            }
        }
    }

    /// Keeps the history of a campaign that is being removed, if it has one.
    pub(super) fn record_removal(&mut self, state: &CampaignState) {
        let records = self.archive.records(state.id());
        if records.is_empty() {
            return;
        }
        let recent = records.recent().expect(CHECKED).unwrap_or_default();
        let former = records.decode::<PastHistory>(Section::Past).expect(CHECKED).former_tracks;
        let in_periods = only_in_periods(&records, &recent, former.iter().chain(&state.spec.tracks));
        let is_needed = |track: &String| has_row(&recent, track) || in_periods.contains(&row_id(track));
        let mut spec = (*state.spec).clone();
        spec.tracks.retain(is_needed);
        // A restored book does not know the feature level yet, but such a history shows it.
        if !self.keeps_labels && records.periods.is_empty() && recent.pending.is_empty() {
            spec.labels.clear();
        }
        if !recent.pending.is_empty() {
            self.enter_pending(state.id());
        }
        // Shard time does not advance while nothing is due, so the delete request may be later.
        let deleted_ms = state.updated_ms.max(self.shard_time_ms).clamp(1, TIME_MAX_MS);
        let removed = Campaign {
            spec: Some(spec),
            deleted_ms,
            requests: Vec::new(),
            restrictions: Vec::new(),
            stops: None,
            ..state.to_proto()
        };
        let forgotten = self.removed.add(&removed, &mut self.archive);
        self.unlist_unused(forgotten);
        self.change_past(state.id(), |past| {
            past.former_tracks.retain(is_needed);
            past.removed = Some(removed);
        });
    }

    /// Lets the campaigns that are removed from now on keep their labels, so that reports can filter by them.
    #[inline]
    pub(super) fn keep_labels(&mut self) {
        self.changes.meta |= !std::mem::replace(&mut self.keeps_labels, true);
    }
}

/// What a change of settings or state has changed.
pub(super) fn changed_fields(
    before: &CampaignState,
    after: &CampaignState,
    caller: Option<&Caller>,
) -> Vec<FieldChange> {
    if before.state == after.state {
        return caller.map(|caller| caller.changes.clone()).unwrap_or_default();
    }
    let name = |state: State| state.as_str_name().trim_start_matches("STATE_").to_owned();
    vec![FieldChange { field: "state".into(), before: name(before.state), after: name(after.state), before_hash: 0 }]
}

fn has_row(recent: &Recent, track: &str) -> bool {
    recent.rows.contains(RowKey::new(Dimension::Track, row_id(track)))
}

fn row_id(track: &str) -> u64 {
    track_key(track) & TRACK_MASK
}

/// The row ids of the last of these tracks that have a row in a month or a week, but none among the totals.
fn only_in_periods<'a>(
    records: &Records,
    recent: &Recent,
    tracks: impl DoubleEndedIterator<Item = &'a String>,
) -> BTreeSet<u64> {
    let with_rows = period::track_ids(&records.periods, &recent.pending);
    let ids = tracks.rev().filter(|track| !has_row(recent, track)).map(|track| row_id(track));
    ids.filter(|id| with_rows.contains(id)).take(PERIOD_TRACK_IDS_MAX).collect()
}
