//! The score path of a cell: bid for a candidate, and issue a token for a winner.

use std::sync::atomic::Ordering;

use andante_api::v1::DecisionReason;
use andante_campaign::{
    controller::{AWAITS_LATE_PLAYS, schedule::Moment},
    explain::LostReason,
    goal::GoalKind,
    guardrails::{Capped, ListenerHistory},
    merge::chance,
};

use super::{Cell, CellSettings, HolderState, OptInAccess, View, bid::TrackQuality};

/// The parts of a score request that are the same for all its candidates.
#[derive(Debug, Clone, Copy)]
pub struct ScoreQuery<'a> {
    /// The node's time in UTC milliseconds.
    pub now_ms: u64,
    /// The node's monotonic time.
    pub monotonic_ms: u64,
    /// Hash of the listener.
    pub listener: u64,
    /// The listener's recent promotions, if the frequency caps are counted in them.
    pub history: Option<&'a ListenerHistory>,
    /// Hash of the surface.
    pub surface: u64,
    /// The two letters of the market.
    pub market: [u8; 2],
    /// Whether the request must change nothing that the cells have counted.
    pub is_dry_run: bool,
    /// The typical relevance of the request's source. It is above 0.
    pub typical_relevance: f64,
    /// The cluster's margin of skips, above which a track is held back.
    pub skip_margin: f64,
    /// Whether opt-ins may bid, and on which terms.
    pub opt_ins: OptInAccess,
    /// The seed of the request's random choices. Each request has another one.
    pub seed: u64,
}

impl ScoreQuery<'_> {
    #[inline]
    pub(super) fn moment(&self) -> Moment {
        Moment { now_ms: self.now_ms, monotonic_ms: self.monotonic_ms }
    }

    /// A random number from 0 to 1 that depends on the request and on both arguments.
    #[inline]
    pub(super) fn random(&self, salt: u64, track: u64) -> f64 {
        chance(self.seed ^ track, salt) as f64 / 2f64.powi(64)
    }
}

/// A candidate of a request.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    /// The hash of its track.
    pub track: u64,
    /// Its relevance, or NaN if the caller's value is invalid.
    pub relevance: f64,
}

/// What a campaign bids for a candidate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PricedScore {
    /// The promotion score. It is above 0.
    pub score: f64,
    /// What the campaign pays for a delivery.
    pub price_micros: u64,
}

/// A token that a cell has issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taken {
    /// The number of its allowance.
    pub number: u32,
    /// Its sequence number within the allowance.
    pub sequence: u32,
    /// Its longest hold time.
    pub hold_ms: u64,
    /// Its price.
    pub price_micros: u64,
}

/// Why a cell issued no token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeRefused {
    /// The campaign is paused, ended or outside its flight, or its actor is dead, hung or quarantined.
    NotServing,
    /// The listener has reached the campaign's frequency cap.
    FrequencyCap,
    /// The current allowance has no token left.
    NoAllowance,
}

/// Why a request with one of the campaign's tracks did not match its targeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffTarget {
    /// The request came from this market, which the campaign does not target.
    Market([u8; 2]),
    /// The request came from a surface that the campaign does not target.
    Surface,
    /// The campaign carries an opt-in, and the surface has no limit on listener cost.
    NoLimit,
}

impl OffTarget {
    /// The two letters of a market, or a number below 3 for any other cause.
    pub fn code(self) -> u16 {
        match self {
            Self::Market(market) => u16::from_be_bytes(market),
            Self::Surface => 0,
            Self::NoLimit => 2,
        }
    }

    /// The inverse of [`OffTarget::code`]. Only nodes of 0.8.0 send code 1 during an upgrade, for a request without a slate.
    pub fn from_code(code: u16) -> Self {
        match code {
            0 => Self::Surface,
            1 | 2 => Self::NoLimit,
            market => Self::Market(market.to_be_bytes()),
        }
    }
}

/// What a campaign knows about the track of an opportunity.
#[derive(Debug, Clone, Copy)]
pub(super) struct Admitted {
    pub(super) track_quality: TrackQuality,
    /// Whether it must stay out of this request, because listeners skip it too often.
    pub(super) is_held_back: bool,
}

/// Why a campaign does not promote a candidate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Refusal {
    /// The loss that the campaign's cell counts. It counts none if the campaign did not want the candidate.
    lost: Option<LostReason>,
    /// The decision that callers see.
    reason: DecisionReason,
}

impl Refusal {
    /// The listener has reached the campaign's frequency cap.
    pub(crate) const CAPPED: Self = Self::loss(LostReason::FrequencyCap, DecisionReason::FrequencyCap);

    pub(crate) const fn loss(lost: LostReason, reason: DecisionReason) -> Self {
        Self { lost: Some(lost), reason }
    }

    pub(crate) const fn uncounted(reason: DecisionReason) -> Self {
        Self { lost: None, reason }
    }
}

impl View {
    /// The higher of the campaign's two relevance floors, on the scale of this request.
    #[inline]
    pub(super) fn floor(&self, query: &ScoreQuery) -> f64 {
        self.weights.relevance_floor.max(self.settings.relative_floor * query.typical_relevance)
    }

    /// Checks that a candidate's relevance is valid and reaches the floor. Returns the track's quality, and whether the
    /// track is held back in this request. A disliked track is held back, except in a random share of requests
    /// (`probe_chance`).
    #[inline]
    pub(super) fn admit(&self, query: &ScoreQuery, candidate: Candidate) -> Result<Admitted, DecisionReason> {
        let Candidate { track, relevance } = candidate;
        if relevance.is_nan() {
            return Err(DecisionReason::InvalidRelevance);
        }
        if relevance < self.floor(query) {
            return Err(DecisionReason::RelevanceFloor);
        }
        let track_quality = self.track_quality(query, track);
        // Use the same draw for all campaigns of a track, so that more campaigns do not give a disliked track more tries.
        let is_held_back = track_quality.is_disliked && query.random(0, track) >= self.weights.probe_chance;
        Ok(Admitted { track_quality, is_held_back })
    }
}

impl Cell {
    /// The first reason, apart from its boost, for which the campaign cannot promote a candidate. This counts nothing.
    pub fn obstacle(&self, query: &ScoreQuery, candidate: Candidate) -> Option<DecisionReason> {
        let view = self.view.load();
        let trial = &ScoreQuery { is_dry_run: true, ..*query };
        match self.admit(trial, &view, candidate) {
            Err(reason) => Some(reason),
            Ok(admitted) if admitted.is_held_back => Some(DecisionReason::HeldBack),
            Ok(_) if self.frequency_cap().room(trial, view.settings.frequency).is_err() => {
                Some(DecisionReason::FrequencyCap)
            }
            Ok(_) => self.why_capped(trial),
        }
    }

    /// Checks that a candidate is an opportunity, which needs matching targeting and enough relevance. It wakes the cell,
    /// and counts a candidate with too little relevance as a loss.
    #[inline]
    pub(super) fn admit(
        &self,
        query: &ScoreQuery,
        view: &View,
        candidate: Candidate,
    ) -> Result<Admitted, DecisionReason> {
        self.wake_for(query, view, candidate.track)?;
        match view.admit(query, candidate) {
            Ok(admitted) => Ok(admitted),
            Err(reason) => Err(self.refuse(query, Refusal::loss(LostReason::RelevanceFloor, reason))),
        }
    }

    /// Checks that the campaign targets this request and track, and that its actor is not quarantined. A request that
    /// matches also wakes the cell, so that the next tick passes the cell's counts on to the actor.
    #[inline]
    pub(super) fn wake_for(&self, query: &ScoreQuery, view: &View, track: u64) -> Result<(), DecisionReason> {
        self.check_targeting(query, track, &view.settings)?;
        if query.history.is_some() && view.settings.frequency.is_set() && !query.is_dry_run {
            self.shard.note_history(query.monotonic_ms);
        }
        let quarantined = self.state() == HolderState::Quarantined;
        // A follower keeps reporting during a quarantine, because the leader may have restarted the actor.
        let has_nobody_to_wake = quarantined && self.shard.hosts_actors();
        if !query.is_dry_run && !has_nobody_to_wake {
            self.schedule().wake();
        }
        if quarantined { Err(DecisionReason::NoAllowance) } else { Ok(()) }
    }

    /// Counts an opportunity of this value, and makes a step due once enough have been counted. `is_closed` says that no
    /// boost could win the opportunity, so that the pacer does not plan to buy it.
    #[inline]
    pub(super) fn count_opportunity(&self, query: &ScoreQuery, value: f64, is_closed: bool, price_micros: u64) {
        if query.is_dry_run {
            return;
        }
        // Compare with `==`, so that only the opportunity that reaches the threshold wakes the cell ahead of its timer.
        let counted = self.traffic().opportunity(value, is_closed, price_micros);
        let threshold = self.schedule().step_threshold();
        if counted.all == threshold || counted.within_reach == threshold {
            self.schedule().wake_now();
        }
    }

    /// Counts the loss, unless the request is a dry run, and returns the decision.
    #[inline]
    pub(super) fn refuse(&self, query: &ScoreQuery, refusal: Refusal) -> DecisionReason {
        if let Some(lost) = refusal.lost
            && !query.is_dry_run
        {
            self.traffic().lost(lost);
        }
        refusal.reason
    }

    /// The reason to report for a candidate that the campaign's pacing has declined. It is `Pacing`, unless the daily cap
    /// or money kept for late plays is the cause.
    #[inline]
    pub(super) fn why_paced(&self, query: &ScoreQuery) -> DecisionReason {
        self.why_capped(query).unwrap_or(DecisionReason::Pacing)
    }

    /// Returns why the actor requests no allowance although the ledger has free money: the money is kept for late plays, or
    /// the daily cap is reached. It is `None` if neither applies.
    #[inline]
    fn why_capped(&self, query: &ScoreQuery) -> Option<DecisionReason> {
        match self.capped_until_ms() {
            AWAITS_LATE_PLAYS => Some(DecisionReason::BudgetReserved),
            until_ms if query.now_ms < until_ms => Some(DecisionReason::DailyCap),
            _ => None,
        }
    }

    /// Checks that a winning bid could become a placement: the throttle, the frequency cap and the tokens. Returns how
    /// many placements the cap has room for.
    #[inline]
    pub(super) fn check_delivery(&self, query: &ScoreQuery, view: &View) -> Result<u32, Refusal> {
        let wins = self.traffic().wins();
        if !view.weights.throttle.allows(wins, query.now_ms) {
            if wins > 0 {
                // Ask the leader for new weights, because this cell's wins have used up the throttle's credit.
                self.needs_answer(query);
            }
            return Err(Refusal::uncounted(self.why_paced(query)));
        }
        let cap_room = match self.frequency_cap().room(query, view.settings.frequency) {
            Ok(room) => room,
            Err(Capped::Listener) => return Err(Refusal::CAPPED),
            Err(Capped::Full) => return Err(Refusal::loss(LostReason::ListenerLimit, DecisionReason::ListenerLimit)),
        };
        if self.tokens().can_issue(query.monotonic_ms) || self.can_get_token_soon(query) {
            return Ok(cap_room);
        }
        // Ask the leader again, because it may have got tokens since its latest answer.
        self.needs_answer(query);
        let reason = if self.funds.is_nothing_free() {
            DecisionReason::BudgetReserved
        } else {
            self.why_capped(query).unwrap_or(DecisionReason::NoAllowance)
        };
        Err(Refusal::loss(LostReason::NoAllowance, reason))
    }

    /// Whether a winner could get a token from the leader or from a new allowance, although this cell has none.
    #[inline]
    fn can_get_token_soon(&self, query: &ScoreQuery) -> bool {
        if self.has_claims_in_line() {
            return false;
        }
        let is_follower = !self.shard.hosts_actors();
        (is_follower && self.follower().leader_has_tokens()) || self.can_get_allowance(query.moment())
    }

    /// Makes a follower's cell report to the leader soon, because outdated weights may have cost it a placement.
    fn needs_answer(&self, query: &ScoreQuery) {
        if !query.is_dry_run {
            self.schedule().end_quiet();
            self.follower().note_missing_token();
        }
    }

    /// Checks that the campaign is running, targets the request's market and surface, has the track, and has budget left. It
    /// records a sample of the requests that are off target, for explanations.
    #[inline]
    fn check_targeting(&self, query: &ScoreQuery, track: u64, settings: &CellSettings) -> Result<(), DecisionReason> {
        if !settings.delivers(query.now_ms) {
            return Err(if settings.active { DecisionReason::OutsideFlight } else { DecisionReason::NotActive });
        }
        let mut off_target = settings.off_target(query.market, query.surface);
        if off_target.is_none() && settings.goal == GoalKind::OptIn {
            off_target = query.opt_ins.terms().err();
        }
        if let Some(off_target) = off_target {
            if !query.is_dry_run {
                self.sample_off_target(off_target, query.now_ms);
            }
            return Err(match off_target {
                OffTarget::Market(_) => DecisionReason::OtherMarket,
                OffTarget::Surface => DecisionReason::OtherSurface,
                OffTarget::NoLimit => DecisionReason::NoCostLimit,
            });
        }
        // The catalog may still list the campaign under a track that an edit has just removed.
        if settings.tracks.binary_search(&track).is_err() {
            return Err(DecisionReason::Unspecified);
        }
        if self.funds.is_exhausted() { Err(DecisionReason::BudgetExhausted) } else { Ok(()) }
    }

    /// Issues a token from this cell's own allowance, on the leader or on a follower. A follower without a token refuses
    /// with `NoAllowance`, so that the claim goes on to the leader.
    pub(super) fn try_take(&self, query: &ScoreQuery, settings: &CellSettings) -> Result<Taken, TakeRefused> {
        if !settings.delivers(query.now_ms) {
            return Err(TakeRefused::NotServing);
        }
        if self.shard.hosts_actors() {
            return self.take_here(query, settings);
        }
        // A follower issues a token only if it can check the campaign's frequency cap by itself.
        if self.follower().can_count(query, settings) {
            let taken = self.take_here(query, settings);
            if matches!(taken, Ok(_) | Err(TakeRefused::FrequencyCap)) {
                return taken;
            }
        }
        if self.follower().expects_token(query, settings) {
            self.follower().note_missing_token();
        }
        Err(TakeRefused::NoAllowance)
    }

    /// Takes the next token of the cell's allowance within the listener's frequency cap, and counts the take. It makes a
    /// step due if the allowance is about to run out.
    fn take_here(&self, query: &ScoreQuery, settings: &CellSettings) -> Result<Taken, TakeRefused> {
        if !self.tokens().is_serving(query.monotonic_ms) {
            return Err(TakeRefused::NotServing);
        }
        let block = self.tokens().borrow_block();
        let block = block.as_ref().ok_or(TakeRefused::NoAllowance)?;
        // Give back an allowance that was recalled, or whose price differs from the current one that the bid has named.
        let has_other_price = block.price_micros != settings.price_micros;
        if has_other_price || block.number < settings.recalled_below {
            self.tokens().give_back();
            return Err(TakeRefused::NoAllowance);
        }
        let sequence = if settings.frequency.is_set() {
            self.frequency_cap().take(query, settings.frequency, block)?
        } else {
            block.take(query.now_ms)
        };
        let sequence = sequence.ok_or(TakeRefused::NoAllowance)?;
        let takes = self.traffic().taken(block.price_micros);
        if self.shard.hosts_actors() {
            self.shard.note_take(query.monotonic_ms);
        } else if takes == 1 {
            // Report a follower's first take at once, because the leader's answer shows whether the actor still works.
            self.schedule().wake_now();
        }
        if self.schedule().outlook(Some(block)).is_used_up_soon(query.monotonic_ms) {
            self.schedule().wake_now();
        }
        Ok(Taken { number: block.number, sequence, hold_ms: block.hold_ms, price_micros: block.price_micros })
    }

    /// Records the first off-target request of each minute. The two lowest bytes of the sample hold its
    /// [code](OffTarget::code). The higher bytes hold the minute, counted from 1.
    pub fn sample_off_target(&self, off_target: OffTarget, now_ms: u64) {
        let minute = now_ms / 60_000 + 1;
        if self.activity().off_target.load(Ordering::Relaxed) >> 16 != minute {
            self.activity().off_target.store((minute << 16) | u64::from(off_target.code()), Ordering::Relaxed);
            if !self.shard.hosts_actors() {
                self.schedule().wake();
            }
        }
    }

    /// The off-target sample of this minute or the previous one.
    pub fn off_target(&self, now_ms: u64) -> Option<OffTarget> {
        let sample = self.activity.get()?.off_target.load(Ordering::Relaxed);
        if sample == 0 || (sample >> 16) < now_ms / 60_000 {
            return None;
        }
        Some(OffTarget::from_code(sample as u16))
    }
}
