//! What the score path reads of a campaign, without messages or log writes. Locks are held for an instant only: for the
//! frequency cap, and for the first touch after a tick.
//!
//! | part | written by | read by |
//! |---|---|---|
//! | settings | `apply`, through [`super::shard::Shard`]: a pause holds even while the actor hangs | scores, takes |
//! | who heard it | `apply`, likewise: a new leader's caps need no loading | scores, takes |
//! | weights, block | the campaign's owner: its actor | scores, takes |
//! | traffic | scores, takes | the owner, at its next tick |
//!
//! A take is one atomic operation on the block. No owner, no placement: when an actor dies, its guard seals the cell;
//! when it has owed an answer for two ticks, it hangs, and the cell suspends itself. Where the owner is on
//! another node, the cell reports to it and does what it says ([`holding`]).

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
};

use andante_machine::mutant;
use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;

use super::{block::Block, side::ShardSide, traffic::Traffic};
use andante_campaign::{
    book::CampaignState,
    explain::LostReason,
    guardrails::{FrequencyFilter, Heard},
    markets::served_as,
    merge::chance,
    proto::{Shrink, Spec},
    score::{Verdict, Weights, scattered},
    sharing::Report,
};

mod asked;
pub mod holding;
mod listeners;
mod pace;
mod preload;
mod settings;

use asked::Asked;
pub use settings::{CellSettings, track_key};

/// A score request without its candidates, hashed once.
#[derive(Debug, Clone, Copy)]
pub struct ScoreQuery {
    /// Node time.
    pub now_ms: u64,
    /// Monotonic time.
    pub monotonic_ms: u64,
    /// Hash of the listener.
    pub listener: u64,
    /// Hash of the surface.
    pub surface: u16,
    /// The market.
    pub market: [u8; 2],
    /// Whether placements are requested. Other requests do not count as traffic.
    pub placing: bool,
    /// What is typical for the relevance of the request's source; above 0.
    pub typical_relevance: f64,
    /// Another number in each request: what chance decides follows from it.
    pub seed: u64,
}

/// What a campaign offers for a candidate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Bid {
    /// Promotion score, above 0.
    pub score: f64,
    /// What it pays for a delivery, micros.
    pub price_micros: u64,
}

/// A token taken from a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taken {
    /// The allowance.
    pub number: u32,
    /// Sequence number within it.
    pub sequence: u32,
    /// Longest hold time of the token.
    pub hold_ms: u64,
}

/// Why a take was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeRefused {
    /// Paused, ended, out of its flight, or its actor is dead, hung or quarantined.
    NotServing,
    /// The listener has reached the campaign's frequency cap.
    FrequencyCap,
    /// No token is left in the current allowance.
    NoAllowance,
    /// The campaign's owner, on another node, may have one.
    AtOwner,
}

/// Where a campaign's tracks were candidates, but not for the campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffTarget {
    /// In a market that it does not name; this one, for instance.
    Market([u8; 2]),
    /// On a surface that it does not name.
    Surface,
}

/// The state of a cell's holder: the campaign's actor, or until it is started the shard's supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Life {
    /// There is none, because there is no traffic.
    Dormant = 0,
    /// It is there.
    Live = 1,
    /// It failed; a restart is due.
    Failed = 2,
    /// It failed too often and is not restarted.
    Quarantined = 3,
}

/// Settings and weights, read together.
#[derive(Debug)]
pub struct View {
    /// From the book.
    pub settings: Arc<CellSettings>,
    /// From the actor.
    pub weights: Weights,
}

/// A campaign's pacing, as operators see it. Its actor publishes it.
#[derive(Debug, Clone, Default)]
pub struct PacingStatus {
    /// The multiplier.
    pub mu: f64,
    /// Learned probability that a placement becomes billable.
    pub billable_share: f64,
    /// Escrow not expected to be billed, micros.
    pub stranded_micros: u64,
    /// Why it does not deliver as planned; empty if it does.
    pub explanation: &'static str,
    /// When it was published, node time.
    pub at_ms: u64,
}

/// One campaign's cell.
pub struct Cell {
    /// The campaign's key.
    pub key: u64,
    /// Its incarnation.
    pub incarnation: u32,
    /// This node's side of its shard.
    pub side: Arc<ShardSide>,
    view: ArcSwap<View>,
    life: AtomicU8,
    /// From the first time that it has a frequency cap.
    frequency: OnceLock<Box<Mutex<FrequencyFilter>>>,
    /// From the first request for placements, or the first holder: most of a cell's memory.
    activity: OnceLock<Box<Activity>>,
}

/// What a cell needs once it is in use.
#[derive(Default)]
struct Activity {
    block: ArcSwapOption<Block>,
    /// What its actor still has to do.
    asked: Asked,
    /// It is among the campaigns of the next tick.
    touched: AtomicBool,
    /// Otherwise when its turn comes, monotonic time; 0: with its next traffic.
    turn_ms: AtomicU64,
    /// Counted since the owner's last step.
    traffic: Traffic,
    /// When the owner last took the counts, monotonic time; 0: never.
    stepped_ms: AtomicU64,
    /// Time from then until it does so again.
    pause_ms: AtomicU64,
    /// Opportunities that the owner on this node has learned from.
    seen: AtomicU64,
    /// The first candidate off target of the latest minute that had one: the minute, from 1, and in the two lowest
    /// bytes the market; 0: the market was right.
    off_target: AtomicU64,
    status: Mutex<PacingStatus>,
    /// What gives back the unissued tokens of sealed allowances.
    shrinks: Mutex<Vec<Shrink>>,
    /// What holders on other nodes have told the owner since its last tick, one report each.
    reports: Mutex<Vec<Report>>,
    /// Whether the owner, on another node, had no tokens when it was last heard of.
    owner_lacks_tokens: AtomicBool,
    /// When scores alone are a reason to ask the owner, on another node, for new weights; monotonic time.
    ask_at_ms: AtomicU64,
    /// Epoch of the current or latest holder.
    epoch: Mutex<u64>,
    /// The newest allowance that was installed: its holder's epoch and its number.
    installed: Mutex<(u64, u32)>,
}

impl Cell {
    /// A dormant cell of a campaign in the book.
    pub fn new(side: Arc<ShardSide>, campaign: &CampaignState, weights: Weights) -> Self {
        let settings = Arc::new(CellSettings::new(campaign));
        Self::dormant(side, (campaign.key, campaign.incarnation), View { settings, weights }, campaign.heard.clone())
    }

    /// A dormant cell of a campaign (key, incarnation) that this node has no replica of.
    pub fn listed(side: Arc<ShardSide>, campaign: (u64, u32), view: View) -> Self {
        Self::dormant(side, campaign, view, Heard::default())
    }

    fn dormant(side: Arc<ShardSide>, (key, incarnation): (u64, u32), view: View, heard: Heard) -> Self {
        let limit = view.settings.frequency;
        let filter = limit.is_set().then(|| Box::new(Mutex::new(FrequencyFilter::new(limit, heard))));
        Self {
            key,
            incarnation,
            side,
            view: ArcSwap::from_pointee(view),
            life: AtomicU8::new(Life::Dormant as u8),
            frequency: filter.map(OnceLock::from).unwrap_or_default(),
            activity: OnceLock::new(),
        }
    }

    fn activity(&self) -> &Activity {
        self.activity.get_or_init(Box::default)
    }

    /// Whether it has ever counted traffic or had a holder.
    pub fn was_used(&self) -> bool {
        self.activity.get().is_some()
    }

    /// What it has counted since the owner's last step.
    pub fn traffic(&self) -> &Traffic {
        &self.activity().traffic
    }

    /// Settings and weights now.
    pub fn view(&self) -> arc_swap::Guard<Arc<View>> {
        self.view.load()
    }

    /// The campaign's offer for one candidate. Checks everything again, since the catalog may be stale.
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
                self.passed_by(query, in_market);
            }
            return None;
        }
        if settings.tracks.binary_search(&track).is_err() {
            return None;
        }
        let has_owner = self.side.has_owners();
        let quarantined = self.life() == Life::Quarantined;
        // The owner on another node is asked again even then: it may have been restarted.
        if query.placing && !(quarantined && has_owner) || !has_owner && self.wants_weights(query.monotonic_ms) {
            self.touch();
        }
        if quarantined {
            return None;
        }
        let price_micros = settings.price_micros;
        let random = chance(query.seed ^ track, self.key) as f64 / 2f64.powi(64);
        let value = scattered(relevance / query.typical_relevance, random);
        let verdict = view.weights.evaluate(relevance, value, price_micros);
        if query.placing {
            match verdict {
                Verdict::BelowFloor => self.traffic().lost(LostReason::RelevanceFloor),
                Verdict::Promote(_) | Verdict::NotWorthIt => {
                    if self.traffic().opportunity(value, price_micros) == self.many() {
                        self.touch_now();
                    }
                }
            }
        }
        let Verdict::Promote(score) = verdict else { return None };
        if settings.frequency.cap > 0 && !self.frequency().allows(query.listener, query.now_ms) {
            if query.placing {
                self.traffic().lost(LostReason::FrequencyCap);
            }
            return None;
        }
        if query.placing {
            let served =
                self.serving(query.monotonic_ms) && self.activity().block.load().as_ref().is_some_and(|b| b.has_left());
            if !served && (has_owner || !self.owner_has_tokens()) {
                self.traffic().lost(LostReason::NoAllowance);
                return None;
            }
        }
        Some(Bid { score, price_micros })
    }

    /// Notes a candidate off target, once a minute: seldom enough to cost nothing.
    fn passed_by(&self, query: &ScoreQuery, in_market: bool) {
        let minute = query.now_ms / 60_000 + 1;
        if self.activity().off_target.load(Ordering::Relaxed) >> 16 != minute {
            let market = if in_market { 0 } else { u16::from_be_bytes(query.market) };
            self.activity().off_target.store((minute << 16) | u64::from(market), Ordering::Relaxed);
            if !self.side.has_owners() {
                self.touch();
            }
        }
    }

    /// Where its tracks were candidates in this minute or the last one, but not for this campaign.
    pub fn off_target(&self, now_ms: u64) -> Option<OffTarget> {
        let noted = self.activity.get()?.off_target.load(Ordering::Relaxed);
        if noted == 0 || (noted >> 16) < now_ms / 60_000 {
            return None;
        }
        Some(match noted as u16 {
            0 => OffTarget::Surface,
            market => OffTarget::Market(market.to_be_bytes()),
        })
    }

    /// Takes one token for the listener.
    pub fn take(&self, query: &ScoreQuery) -> Result<Taken, TakeRefused> {
        let view = self.view.load();
        let settings = &*view.settings;
        if !settings.delivers(query.now_ms) {
            return Err(TakeRefused::NotServing);
        }
        if self.side.has_owners() {
            return self.take_here(query, settings);
        }
        let taken = self.is_held_beside_owner(settings).then(|| self.take_here(query, settings));
        match taken {
            Some(decided @ (Ok(_) | Err(TakeRefused::FrequencyCap))) => decided,
            _ if self.owner_has_tokens() => Err(TakeRefused::AtOwner),
            _ => Err(TakeRefused::NoAllowance),
        }
    }

    fn take_here(&self, query: &ScoreQuery, settings: &CellSettings) -> Result<Taken, TakeRefused> {
        if !self.serving(query.monotonic_ms) {
            return Err(TakeRefused::NotServing);
        }
        let block = self.activity().block.load();
        let block = block.as_ref().ok_or(TakeRefused::NoAllowance)?;
        let sequence =
            if settings.frequency.is_set() { self.take_for_listener(query, block)? } else { block.take(query.now_ms) };
        let sequence = sequence.ok_or(TakeRefused::NoAllowance)?;
        let takes = self.traffic().taken(block.price_micros);
        if self.side.has_owners() {
            self.side.note_take(query.monotonic_ms);
        } else if takes == 1 {
            // The owner hears of it soon, and this cell of the owner.
            self.touch_now();
        }
        if self.is_used_up_soon(block, query.monotonic_ms) {
            self.touch_now();
        }
        Ok(Taken { number: block.number, sequence, hold_ms: block.hold_ms })
    }

    /// Whether the cell has a holder, and word from the campaign's owner: its own actor works, or this node has heard of the
    /// owner's.
    fn serving(&self, monotonic_ms: u64) -> bool {
        self.life() == Life::Live && self.side.may_hand_out(monotonic_ms) && !self.is_suspended(monotonic_ms)
    }

    /// Whether its actor hangs, or the actor's supervisor. Without them, tokens are only taken while the owner is heard of.
    fn is_suspended(&self, monotonic_ms: u64) -> bool {
        let hangs = self.side.is_late(self.activity().asked.since_ms(), monotonic_ms)
            || self.side.supervisor_hangs(monotonic_ms);
        hangs && self.side.has_owners() && !mutant!(OrphanServes)
    }

    /// There is traffic: its turn comes with the next tick, unless it has seen some before and waits for its turn.
    pub fn touch(&self) {
        if self.activity().turn_ms.load(Ordering::Relaxed) == 0 {
            self.touch_now();
        }
    }

    /// Its turn comes with the next tick.
    pub fn touch_now(&self) {
        if !self.activity().touched.load(Ordering::Relaxed) && !self.activity().touched.swap(true, Ordering::AcqRel) {
            self.side.touch(self.key);
        }
    }

    /// The state of the cell's holder.
    pub fn life(&self) -> Life {
        match self.life.load(Ordering::Acquire) {
            1 => Life::Live,
            2 => Life::Failed,
            3 => Life::Quarantined,
            _ => Life::Dormant,
        }
    }

    // ---- for the shard and its actors ----

    /// New settings from the book. A change lifts a quarantine: the next score starts the actor again.
    pub fn publish_settings(&self, campaign: &CampaignState) {
        self.follow_listeners(campaign);
        self.set_settings(CellSettings::new(campaign).into());
        // Guardrails don't wait for the owner's next step.
        let Spec { boost_cap, relevance_floor, .. } = *campaign.spec;
        self.publish_weights(Weights { boost_cap, relevance_floor, ..self.view().weights });
    }

    /// New settings, without those who heard it.
    pub fn set_settings(&self, settings: Arc<CellSettings>) {
        self.view.rcu(|view| View { settings: settings.clone(), weights: view.weights });
        if self.life() == Life::Quarantined {
            self.set_life(Life::Failed);
        }
        if !settings.active && self.block().is_some() {
            // Unissued tokens are given back at the next tick, not only at closing.
            self.seal();
            self.touch_now();
        }
    }

    /// New weights from the owner.
    pub fn publish_weights(&self, weights: Weights) {
        if self.view.load().weights != weights {
            self.view.rcu(|view| View { settings: view.settings.clone(), weights });
        }
    }

    /// The actor gets one more message. Returns `false` if it hangs and has enough of them.
    pub fn ask(&self, monotonic_ms: u64) -> bool {
        self.activity().asked.ask(monotonic_ms)
    }

    /// The actor has handled a message. Returns whether the cell had suspended itself.
    pub fn answer(&self, monotonic_ms: u64) -> bool {
        let since_ms = self.activity().asked.answer(monotonic_ms);
        self.side.is_late(since_ms, monotonic_ms)
    }

    /// A new holder takes the cell, with an epoch of its own. What the cell holds for an owner on another node is handed out
    /// until the next allowance is there.
    pub fn begin(&self, epoch: u64) {
        let mut current = self.activity().epoch.lock();
        *current = epoch;
        self.begin_steps();
        self.life.store(Life::Live as u8, Ordering::Release);
    }

    /// The holder of this epoch ended: nothing more is handed out. Has no effect if the cell has another holder by now.
    pub fn end(&self, epoch: u64, life: Life) {
        let current = self.activity().epoch.lock();
        if *current == epoch && !(life == Life::Failed && mutant!(OrphanServes)) {
            // The first report of an end decides.
            if self.life() == Life::Live {
                self.life.store(life as u8, Ordering::Release);
            }
            self.seal();
        }
    }

    /// Whether the cell hands out for the holder of this epoch.
    pub fn is_held_by(&self, epoch: u64) -> bool {
        *self.activity().epoch.lock() == epoch && self.life() == Life::Live
    }

    /// Whether this allowance was not installed before its holder ended, so that none of its tokens is ever handed out.
    /// `false` also if that is not known any more.
    pub fn never_installed(&self, epoch: u64, number: u32) -> bool {
        let current = self.activity().epoch.lock();
        let held = *current == epoch && self.life() == Life::Live;
        !held && *self.activity().installed.lock() < (epoch, number)
    }

    /// Sets the state of a cell without a holder.
    pub fn set_life(&self, life: Life) {
        let _current = self.activity().epoch.lock();
        if self.life() != Life::Live {
            self.life.store(life as u8, Ordering::Release);
        }
    }

    /// The allowance being handed out.
    pub fn block(&self) -> Option<Arc<Block>> {
        self.activity.get()?.block.load_full()
    }

    /// Hands out an applied allowance from now on; the one before is sealed. If the cell has another holder or none,
    /// the new allowance is sealed instead. One that it had before changes nothing: its tokens are not handed out again.
    pub fn install(&self, block: Block) {
        let current = self.activity().epoch.lock();
        let newest = (block.holder.cell_epoch, block.number);
        let mut installed = self.activity().installed.lock();
        if newest <= *installed {
            return;
        }
        *installed = newest;
        drop(installed);
        let block = Arc::new(block);
        if *current == block.holder.cell_epoch && self.life() == Life::Live {
            self.retire(self.activity().block.swap(Some(block)));
        } else {
            self.retire(Some(block));
        }
    }

    /// Stops handing out the current allowance, for good.
    pub fn seal(&self) {
        #[cfg(andante_mutants)]
        if let Some(block) = self.block()
            && mutant!(SealIgnored)
        {
            return self.retire(Some(block).filter(|block| !block.is_sealed()));
        }
        self.retire(self.activity.get().and_then(|activity| activity.block.swap(None)));
    }

    fn retire(&self, block: Option<Arc<Block>>) {
        let Some(block) = block else { return };
        let issued = block.seal();
        if issued < block.n {
            self.activity().shrinks.lock().push(Shrink {
                campaign: self.key,
                incarnation: self.incarnation,
                number: block.number,
                issued,
                holder: Some(block.holder),
            });
        }
    }

    /// What gives back the unissued tokens of sealed allowances, each once.
    pub fn take_shrinks(&self) -> Vec<Shrink> {
        self.activity.get().map(|activity| std::mem::take(&mut *activity.shrinks.lock())).unwrap_or_default()
    }

    /// They did not arrive, or come from a holder on another node: the next tick gives the tokens back.
    pub fn add_shrinks(&self, shrinks: Vec<Shrink>) {
        if !shrinks.is_empty() {
            self.activity().shrinks.lock().extend(shrinks);
            self.touch_now();
        }
    }

    /// Publishes the pacing status.
    pub fn publish_status(&self, status: PacingStatus) {
        *self.activity().status.lock() = status;
    }

    /// The latest pacing status.
    pub fn status(&self) -> PacingStatus {
        self.activity.get().map(|activity| activity.status.lock().clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
