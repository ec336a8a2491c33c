//! The state of one campaign.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    book::{
        allowance::{Allowance, TokenState},
        cap_plays::groups::CapPlays,
        history::Tally,
        late::LateReserve,
        ledger::Ledger,
        limits::{RECALL_MS, REQUESTS_REMEMBERED, TIME_MAX_MS},
        request::{Asked, Known},
    },
    proto::{
        self, Author, Control, Counters, CutReserve, Operation, Request, Restriction, Spec, State, TokenTerms,
        TrackPlays,
    },
};

/// A campaign with its ledger and allowances. Only the book changes it.
#[derive(Debug, Clone)]
pub struct CampaignState {
    /// The settings that the owner chose.
    pub spec: Arc<Spec>,
    /// Hash of the name.
    pub key: u64,
    /// Distinguishes campaigns that had the same name at different times. It is never reused within a shard.
    pub incarnation: u32,
    /// Grows with each change of settings or state.
    pub revision: u64,
    /// The state that the owner set.
    pub state: State,
    /// When the campaign was created.
    pub created_ms: u64,
    /// Who created it, if that is known.
    pub(super) creator: Option<Arc<Author>>,
    /// When its settings or state last changed, or its deletion was last requested.
    pub updated_ms: u64,
    /// When it was ended, or 0 if it has not been ended.
    pub ended_ms: u64,
    /// The time from which the spending plan runs, which is the latest change that restarted it. 0 means the start of
    /// the flight.
    pub plan_from_ms: u64,
    /// The money that was settled at `plan_from_ms`.
    pub plan_from_micros: u64,
    /// The time at which the plan of a campaign that is not active has stopped. 0 means `updated_ms`.
    pub plan_stopped_ms: u64,
    /// Whether the operator has paused it, so that an owner under terms can neither resume nor delete it.
    pub pause_locked: bool,
    /// The budget, and the money that is settled and reserved.
    pub ledger: Ledger,
    /// The longest late window that it has ever had.
    pub longest_late_window_ms: u64,
    /// The money that grants leave for late plays, as of the latest grant or update.
    pub late_reserve: LateReserve,
    /// Number the next allowance gets, from 1.
    pub next_allowance: u32,
    /// The first number of each range of allowances that a restore or a recovery has skipped, oldest first.
    pub(super) skipped_from: Vec<u32>,
    /// Holders must return the unissued tokens of all allowances with a lower number.
    pub recalled_below: u32,
    /// The time of the recall that a budget cut waits for, or 0.
    pub(super) recall_ms: u64,
    /// The numbers of tokens and outcomes.
    pub counters: Counters,
    /// The pacing state of the latest checkpoint.
    pub control: Option<Arc<Control>>,
    /// Open allowances by number.
    pub open: BTreeMap<u32, Arc<Allowance>>,
    /// Closed allowances that are still kept, by number.
    pub closed: BTreeMap<u32, Arc<Allowance>>,
    /// The recent plays of each listener, if the campaign has a frequency cap.
    pub cap_plays: CapPlays,
    /// The recent plays of its tracks, sorted by track and surface.
    pub tracks: Vec<TrackPlays>,
    /// Its tracks that it must not promote, sorted by track. See [`CampaignState::promotable_tracks`].
    pub restrictions: Arc<[Restriction]>,
    /// What the directory keeps an opt-in part from promoting, as far as its log knows. It is `None` if that is nothing.
    pub stops: Option<Arc<proto::Stops>>,
    /// The owner and the daily cap of its allowances, oldest first.
    pub(super) token_terms: Vec<TokenTerms>,
    /// The day that it had reached when its time zone last changed.
    pub(super) earliest_day: u32,
    /// The money that grants leave because of cuts.
    pub(super) cut_reserves: Vec<CutReserve>,
    /// Whether its deletion leaves no final ledger, to spare that of another owner.
    pub(super) spares_ledger: bool,
    /// Whether it is deleted, and its removal waits for the end of its late windows.
    pub awaits_late_plays: bool,
    /// Whether its requests are remembered after its removal.
    pub(super) deleted_once: bool,
    /// Whether its final ledger is kept after its removal.
    pub(super) leaves_ledger: bool,
    /// The latest write requests, oldest first.
    pub(super) requests: Arc<Vec<Request>>,
}

impl CampaignState {
    pub(super) fn id(&self) -> (u64, u32) {
        (self.key, self.incarnation)
    }

    /// Its ledger, as far as that is money.
    pub(super) fn money(&self) -> Ledger {
        if self.spec.counts_plays { Ledger::new(0) } else { self.ledger }
    }

    /// All its billings and outcomes.
    pub(super) fn tally(&self) -> Tally {
        Tally::of(self.ledger.settled_micros(), &self.counters)
    }

    /// The money that is reserved for tokens that may belong to this day.
    pub fn open_micros_on(&self, day: u32) -> u64 {
        self.open.values().filter(|allowance| allowance.touches(day)).map(|open| open.outstanding_micros()).sum()
    }

    /// The money that a cap leaves for late plays of a day on which `settled_micros` have been billed.
    pub(super) fn left_micros_on(&self, day: u32, cap_micros: u64, settled_micros: u64) -> u64 {
        cap_micros.saturating_sub(settled_micros).saturating_sub(self.open_micros_on(day))
    }

    /// The money that the daily cap leaves for grants on a day on which `settled_micros` have been billed.
    pub fn free_micros_on(&self, day: u32, settled_micros: u64) -> u64 {
        let left_micros = match self.spec.daily_cap_micros {
            0 => u64::MAX,
            cap_micros => self.left_micros_on(day, cap_micros, settled_micros),
        };
        left_micros.saturating_sub(self.late_reserve.day_micros.max(self.cut_reserve_micros(Some(day))))
    }

    /// The money that the budget leaves for grants.
    pub fn free_micros(&self) -> u64 {
        self.ledger.free_micros().saturating_sub(self.late_reserve.flight_micros.max(self.cut_reserve_micros(None)))
    }

    /// Whether the moment is within its flight.
    pub fn is_in_flight(&self, now_ms: u64) -> bool {
        (self.spec.start_ms..self.spec.end_ms).contains(&now_ms)
    }

    /// Whether it may get allowances.
    pub fn is_eligible(&self, now_ms: u64) -> bool {
        // The distance counts in both directions, so that a clock that was far ahead does not stop the campaign.
        let awaits_recall = self.recall_ms > 0 && now_ms.abs_diff(self.recall_ms) < RECALL_MS;
        self.state == State::Active && self.is_in_flight(now_ms) && !awaits_recall
    }

    /// Whether it may get allowances now, or will within `ahead_ms`, when its flight begins.
    pub fn is_eligible_within(&self, now_ms: u64, ahead_ms: u64) -> bool {
        self.is_eligible(self.spec.start_ms.clamp(now_ms, now_ms.saturating_add(ahead_ms)))
    }

    /// Returns whether it has neither allowances nor recorded plays.
    pub(super) fn can_be_packed(&self) -> bool {
        self.open.is_empty() && self.closed.is_empty() && self.cap_plays.is_empty()
    }

    /// Whether no token can be granted any more: less than one delivery is free, and no allowance is open.
    pub fn is_exhausted(&self) -> bool {
        self.open.is_empty() && self.ledger.free_micros() < self.spec.price_micros
    }

    /// Returns whether an issued token has no outcome yet and may still get one. This is also true for a token whose
    /// allowance has not been applied on this replica yet.
    pub fn awaits_outcome(&self, number: u32, sequence: u32) -> bool {
        let Some(allowance) = self.open.get(&number) else { return number >= self.next_allowance };
        let marks = allowance.marks(sequence);
        !marks.is_played() && marks.state == TokenState::Outstanding && !allowance.has_capped_claim(sequence)
    }

    /// Returns the time from which the purge age counts. It is when the campaign was ended, or else the end of its
    /// flight, plus its longest late window. It is never before the end of a token's window, and never comes for a
    /// opt-in part that awaits its next month.
    pub fn over_since_ms(&self) -> u64 {
        if self.spec.next_month().is_some() {
            return TIME_MAX_MS;
        }
        let ended_ms = if self.ended_ms > 0 { self.ended_ms } else { self.spec.end_ms };
        (ended_ms + self.longest_late_window_ms).max(self.late_until_ms())
    }

    /// Its entry in the index of deleted campaigns that await late plays.
    pub(super) fn removal(&self) -> Option<(u64, u64)> {
        self.awaits_late_plays.then(|| (self.late_until_ms(), self.key))
    }

    /// Returns when recorded plays are forgotten next, or `None` if there are none.
    pub(super) fn forgets_listeners_ms(&self) -> Option<u64> {
        self.cap_plays.forgets_ms(self.spec.frequency_window_ms)
    }

    /// Restarts the spending plan from the current time and the money settled so far.
    pub(super) fn replan(&mut self, now_ms: u64) {
        (self.plan_from_ms, self.plan_from_micros) = (now_ms, self.ledger.settled_micros());
    }

    /// Keeps a stopped plan where it is during a change. The caller must call it before the change moves `updated_ms`.
    pub(super) fn keep_plan(&mut self) {
        if self.state != State::Active && self.plan_stopped_ms == 0 {
            self.plan_stopped_ms = self.updated_ms;
        }
    }

    /// Whether this write request was applied before.
    pub(super) fn knows(&self, asked: Asked<'_>, operation: Operation) -> Known<'_> {
        asked.among(self.requests.iter(), |applied| applied == operation)
    }

    /// Counts a change of settings or state, and remembers the request that made it.
    pub(super) fn changed(&mut self, asked: Asked<'_>, operation: Operation, now_ms: u64) {
        self.revision += 1;
        self.updated_ms = now_ms;
        self.remember(asked, operation);
    }

    /// Remembers a request that was applied, unless it has no id.
    pub(super) fn remember(&mut self, asked: Asked<'_>, operation: Operation) {
        if !asked.id.is_empty() {
            let requests = Arc::make_mut(&mut self.requests);
            if requests.len() >= REQUESTS_REMEMBERED {
                requests.remove(0);
            }
            // Most campaigns have one or two.
            requests.reserve_exact(1);
            let Asked { id, content, .. } = asked;
            requests.push(Request { id: id.into(), revision: self.revision, operation: operation as i32, content });
        }
    }

    /// Returns the campaign as replies contain it, without allowances, pacing state and the plays of its tracks.
    pub fn to_proto(&self) -> proto::Campaign {
        proto::Campaign { spec: Some((*self.spec).clone()), ..self.common_fields() }
    }

    pub(super) fn to_proto_without_tracks(&self) -> proto::Campaign {
        proto::Campaign { spec: Some(self.spec.without_tracks()), ..self.common_fields() }
    }

    /// Returns its ledger record. The settings and the pacing state have records of their own.
    pub(super) fn to_record(&self) -> proto::Campaign {
        proto::Campaign {
            tracks: self.tracks.clone(),
            token_terms: self.token_terms.clone(),
            skipped_from: self.skipped_from.clone(),
            ..self.common_fields()
        }
    }

    fn common_fields(&self) -> proto::Campaign {
        proto::Campaign {
            spec: None,
            key: self.key,
            incarnation: self.incarnation,
            revision: self.revision,
            state: self.state as i32,
            created_ms: self.created_ms,
            updated_ms: self.updated_ms,
            ended_ms: self.ended_ms,
            settled_micros: self.ledger.settled_micros(),
            open_micros: self.ledger.open_micros(),
            next_allowance: self.next_allowance,
            counters: Some(self.counters),
            control: None,
            requests: self.requests.to_vec(),
            deleted_once: self.deleted_once,
            plan_from_ms: self.plan_from_ms,
            plan_from_micros: self.plan_from_micros,
            plan_stopped_ms: self.plan_stopped_ms,
            pause_locked: self.pause_locked,
            leaves_ledger: self.leaves_ledger,
            deleted_ms: 0,
            recalled_below: self.recalled_below,
            recall_ms: self.recall_ms,
            tracks: Vec::new(),
            creator: self.creator.as_deref().cloned(),
            archive: Vec::new(),
            periods: Vec::new(),
            longest_late_window_ms: self.longest_late_window_ms,
            late_reserve_micros: self.late_reserve.flight_micros,
            daily_late_reserve_micros: self.late_reserve.day_micros,
            token_terms: Vec::new(),
            skipped_from: Vec::new(),
            earliest_day: self.earliest_day,
            awaits_late_plays: self.awaits_late_plays,
            journal: None,
            cut_reserves: self.cut_reserves.clone(),
            spares_ledger: self.spares_ledger,
            restrictions: self.restrictions.to_vec(),
            stops: self.stops.as_deref().cloned(),
        }
    }
}

impl proto::Campaign {
    /// Whether an allowance was ever granted to it. The next number does not show that, because a restore skips some.
    pub fn has_had_tokens(&self) -> bool {
        self.counters.is_some_and(|counters| counters.granted > 0)
    }
}
