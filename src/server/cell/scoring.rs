//! The score path of a cell: bid for a candidate, and issue a token for a winner.

use std::sync::atomic::Ordering;

use super::{Cell, CellSettings, HolderState};
use andante_campaign::{
    explain::LostReason,
    markets::served_as,
    merge::chance,
    score::{Verdict, scattered},
};

/// The parts of a score request that are the same for all its candidates.
#[derive(Debug, Clone, Copy)]
pub struct ScoreQuery {
    /// The node's time in UTC milliseconds.
    pub now_ms: u64,
    /// The node's monotonic time.
    pub monotonic_ms: u64,
    /// Hash of the listener.
    pub listener: u64,
    /// Hash of the surface.
    pub surface: u16,
    /// The two letters of the market.
    pub market: [u8; 2],
    /// Whether the request asks for placements. Other requests do not count as traffic.
    pub placing: bool,
    /// The typical relevance of the request's source. It is above 0.
    pub typical_relevance: f64,
    /// The seed of the request's random choices. Each request has another one.
    pub seed: u64,
}

impl ScoreQuery {
    /// The value of a candidate to a campaign: its relevance on the scale of its source, with a little random scatter.
    #[inline]
    pub fn value(&self, campaign: u64, track: u64, relevance: f64) -> f64 {
        let random = chance(self.seed ^ track, campaign) as f64 / 2f64.powi(64);
        scattered(relevance / self.typical_relevance, random)
    }
}

/// A campaign's bid for a candidate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Bid {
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
    /// This cell has no token, but the leader may have one. The caller should ask it.
    AtLeader,
}

/// Why a request with one of the campaign's tracks did not match its targeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffTarget {
    /// The request came from this market, which the campaign does not target.
    Market([u8; 2]),
    /// The request came from a surface that the campaign does not target.
    Surface,
}

impl Cell {
    /// The campaign's bid for one candidate. The cell checks all targeting again, because the catalog may be stale.
    pub fn offer(&self, query: &ScoreQuery, track: u64, relevance: f64) -> Option<Bid> {
        let view = self.view.load();
        let settings = &*view.settings;
        if !settings.delivers(query.now_ms) {
            return None;
        }
        let in_market = settings.markets.is_empty() || settings.markets.binary_search(&served_as(query.market)).is_ok();
        let on_surface = settings.surfaces.is_empty() || settings.surfaces.binary_search(&query.surface).is_ok();
        if !in_market || !on_surface {
            if query.placing {
                self.sample_off_target(query, in_market);
            }
            return None;
        }
        if settings.tracks.binary_search(&track).is_err() {
            return None;
        }
        let is_leader = self.shard.hosts_actors();
        let quarantined = self.state() == HolderState::Quarantined;
        // A follower keeps reporting during a quarantine, because the leader may have restarted the actor.
        if query.placing && !(quarantined && is_leader)
            || !is_leader && self.follower().wants_weights(query.monotonic_ms)
        {
            self.schedule().wake();
        }
        if quarantined {
            return None;
        }
        let price_micros = settings.price_micros;
        let value = query.value(self.key, track, relevance);
        let verdict = view.weights.evaluate(relevance, value, price_micros);
        if query.placing {
            match verdict {
                Verdict::BelowFloor => self.traffic().lost(LostReason::RelevanceFloor),
                Verdict::Promote(_) | Verdict::NotWorthIt => {
                    if self.traffic().opportunity(value, price_micros) == self.schedule().step_threshold() {
                        self.schedule().wake_now();
                    }
                }
            }
        }
        let Verdict::Promote(score) = verdict else { return None };
        if settings.frequency.cap > 0 && !self.frequency_cap().allows(query) {
            if query.placing {
                self.traffic().lost(LostReason::FrequencyCap);
            }
            return None;
        }
        if query.placing
            && !self.tokens().can_issue(query.monotonic_ms)
            && (is_leader || !self.follower().leader_has_tokens())
        {
            self.traffic().lost(LostReason::NoAllowance);
            return None;
        }
        Some(Bid { score, price_micros })
    }

    /// Issues one token for the query's listener. A refusal counts as a lost placement, unless the leader is to be
    /// asked.
    pub fn take(&self, query: &ScoreQuery) -> Result<Taken, TakeRefused> {
        let taken = self.try_take(query);
        if taken.is_err_and(|refused| refused != TakeRefused::AtLeader) {
            self.traffic().lost(LostReason::NoAllowance);
        }
        taken
    }

    fn try_take(&self, query: &ScoreQuery) -> Result<Taken, TakeRefused> {
        let view = self.view.load();
        let settings = &*view.settings;
        if !settings.delivers(query.now_ms) {
            return Err(TakeRefused::NotServing);
        }
        if self.shard.hosts_actors() {
            return self.take_here(query, settings);
        }
        match self.follower().may_hold(settings).then(|| self.take_here(query, settings)) {
            Some(decided @ (Ok(_) | Err(TakeRefused::FrequencyCap))) => decided,
            _ if self.follower().leader_has_tokens() => Err(TakeRefused::AtLeader),
            _ => Err(TakeRefused::NoAllowance),
        }
    }

    fn take_here(&self, query: &ScoreQuery, settings: &CellSettings) -> Result<Taken, TakeRefused> {
        if !self.tokens().is_serving(query.monotonic_ms) {
            return Err(TakeRefused::NotServing);
        }
        let block = self.tokens().borrow_block();
        let block = block.as_ref().ok_or(TakeRefused::NoAllowance)?;
        let sequence = if settings.frequency.is_set() {
            self.frequency_cap().take(query, block)?
        } else {
            block.take(query.now_ms)
        };
        let sequence = sequence.ok_or(TakeRefused::NoAllowance)?;
        let takes = self.traffic().taken(block.price_micros);
        if self.shard.hosts_actors() {
            self.shard.note_take(query.monotonic_ms);
        } else if takes == 1 {
            // The report tells the leader about the take, and the answer shows whether the actor still works.
            self.schedule().wake_now();
        }
        if self.schedule().outlook(Some(block)).is_used_up_soon(query.monotonic_ms) {
            self.schedule().wake_now();
        }
        Ok(Taken { number: block.number, sequence, hold_ms: block.hold_ms })
    }

    /// Records the first off-target request of each minute. The two lowest bytes of the sample hold the market, or 0 if
    /// the market matched. The higher bytes hold the minute, counted from 1.
    fn sample_off_target(&self, query: &ScoreQuery, in_market: bool) {
        let minute = query.now_ms / 60_000 + 1;
        if self.activity().off_target.load(Ordering::Relaxed) >> 16 != minute {
            let market = if in_market { 0 } else { u16::from_be_bytes(query.market) };
            self.activity().off_target.store((minute << 16) | u64::from(market), Ordering::Relaxed);
            if !self.shard.hosts_actors() {
                self.schedule().wake();
            }
        }
    }

    /// The off-target sample of this minute or the previous one.
    pub(crate) fn off_target(&self, now_ms: u64) -> Option<OffTarget> {
        let sample = self.activity.get()?.off_target.load(Ordering::Relaxed);
        if sample == 0 || (sample >> 16) < now_ms / 60_000 {
            return None;
        }
        Some(match sample as u16 {
            0 => OffTarget::Surface,
            market => OffTarget::Market(market.to_be_bytes()),
        })
    }
}
