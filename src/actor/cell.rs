//! A cell is what a node's score path reads about one campaign, without a message or a log write.
//!
//! [`Cell`] holds the campaign's settings and weights. Its other jobs are types of their own:
//!
//! | type | job | used by |
//! |---|---|---|
//! | [`Cell::bid_for_slate`], [`Cell::conclude`] | Bid one boost, and learn the boost that was needed. | the router |
//! | [`Cell::is_out_of_reach`] | Pass a candidate that needs more than the boost cap. | the router |
//! | [`Cell::conclude_opt_in`] | Count an opt-in's bid towards its artist's floor. | the router |
//! | [`Cell::protects`], [`Cell::spare`] | Keep a track in its slate, and pay for that. | the router |
//! | [`Cell::claim`] | Issue a token for a quote. | the router |
//! | [`Funds`] | Know whether the campaign has money left. | `apply`, the exchange |
//! | [`Tokens`] | Track the holder and its allowance, and return unissued tokens. | the actor, its supervisor |
//! | [`Schedule`] | Decide at which tick the cell steps. | the supervisor, the exchange |
//! | [`Inbox`] | On the leader, queue reports for the actor and detect that it hangs. | the actor, the exchange |
//! | [`Follower`] | On other nodes, report to the leader and apply its answer. | the exchange |
//! | [`FrequencyCap`] | Count what each listener has received. | `apply`, the exchange |
//!
//! `apply` writes the settings, so a pause takes effect even while the actor hangs. A cell issues no token without a
//! working actor. When the actor dies, its guard seals the cell. When it leaves a message unanswered for two ticks, the
//! cell suspends itself. The score path takes a lock only for the frequency cap and for the first request after a step.

mod auction;
mod bid;
mod block;
mod cap_memory;
mod claiming;
mod follower;
mod frequency_cap;
mod funds;
mod inbox;
mod local_shard;
mod node_memory;
mod opt_in;
mod pending_messages;
mod preload;
mod protection;
mod reach;
mod schedule;
mod scoring;
mod settings;
mod tokens;
mod traffic;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU8, AtomicU64, Ordering},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

pub use self::bid::{BidContext, SteadyBid};
pub(crate) use self::scoring::Refusal;
pub use andante_campaign::token::track_key;

pub use self::{
    auction::{SlateBid, Standing},
    block::{Block, Granted},
    cap_memory::CapMemory,
    claiming::{ClaimRefused, WaitingClaim},
    follower::Follower,
    frequency_cap::FrequencyCap,
    funds::Funds,
    inbox::{Inbox, LeaderAnswer},
    local_shard::{IssuedToken, LEADER_SILENCE_MS, LocalShard, WakeReason},
    node_memory::NodeMemory,
    opt_in::OptInAccess,
    schedule::Schedule,
    scoring::{Candidate, OffTarget, PricedScore, ScoreQuery, TakeRefused, Taken},
    settings::CellSettings,
    tokens::{HolderState, Tokens},
    traffic::Traffic,
};
use andante_campaign::{
    book::CampaignState,
    controller::{Guidance, PacingStatus},
    guardrails::FrequencyFilter,
    proto::{Spec, TrackPlays},
    quality::Qualities,
    score::Weights,
    traffic::HOUR_MS,
};

/// A campaign's settings and weights, which the score path reads together.
#[derive(Debug, Clone)]
pub struct View {
    /// Written by `apply`.
    pub settings: Arc<CellSettings>,
    /// Written after each step of the controller.
    pub weights: Weights,
    /// Written after a step that has found new plays.
    pub qualities: Qualities,
}

/// One campaign's cell on one node.
pub struct Cell {
    /// The campaign's key.
    pub key: u64,
    /// The campaign's incarnation.
    pub incarnation: u32,
    /// The state that this cell shares with the other cells of its shard.
    pub shard: Arc<LocalShard>,
    view: ArcSwap<View>,
    /// A [`HolderState`]. Only [`Tokens`] changes it.
    state: AtomicU8,
    funds: Funds,
    reach: reach::Reach,
    /// Allocated when the campaign first has a frequency cap, on a node with a replica.
    frequency: OnceLock<Box<Mutex<FrequencyFilter>>>,
    /// Allocated with the first traffic or the first holder, because it is most of a cell's memory.
    activity: OnceLock<Box<Activity>>,
}

/// The state of a cell that is in use.
#[derive(Default)]
struct Activity {
    tokens: tokens::State,
    schedule: schedule::State,
    inbox: inbox::State,
    follower: follower::State,
    claims: claiming::State,
    traffic: Traffic,
    /// The latest [`OffTarget`] sample, in the encoding of [`scoring`].
    off_target: AtomicU64,
    status: Mutex<PacingStatus>,
}

impl Cell {
    /// Creates a dormant cell for a campaign in this node's book.
    pub fn new(shard: Arc<LocalShard>, campaign: &CampaignState, weights: Weights) -> Self {
        let settings = Arc::new(CellSettings::new(campaign));
        let plays = shard.usual_skips().compare(&campaign.tracks);
        let own = Qualities::of(&plays, 0);
        let played_ms = campaign.tracks.iter().map(|plays| u64::from(plays.hour) * HOUR_MS).max().unwrap_or(0);
        let booking = settings.booking(campaign.key, campaign.incarnation);
        let mut known = shard.memory.skips.lock();
        known.observe(booking, &Qualities::default(), &own, played_ms);
        known.pool(booking, &plays, played_ms);
        let now_ms = played_ms.max(campaign.updated_ms);
        let qualities = known.inherit(booking, own, &settings.tracks, &plays, now_ms);
        drop(known);
        let view = View { settings, weights, qualities };
        let cell = Self::listed(shard, (campaign.key, campaign.incarnation), view);
        cell.frequency_cap().follow_book(campaign);
        cell.funds.follow_book(campaign);
        cell
    }

    /// Creates a dormant cell for a campaign (key, incarnation) whose shard has no replica on this node.
    pub fn listed(shard: Arc<LocalShard>, (key, incarnation): (u64, u32), view: View) -> Self {
        Self {
            key,
            incarnation,
            shard,
            reach: reach::Reach::new(view.weights.boost_cap),
            view: ArcSwap::from_pointee(view),
            state: AtomicU8::new(HolderState::Dormant as u8),
            funds: Funds::default(),
            frequency: OnceLock::new(),
            activity: OnceLock::new(),
        }
    }

    fn activity(&self) -> &Activity {
        self.activity.get_or_init(Box::default)
    }

    /// Whether the cell has ever counted traffic or had a holder.
    pub(crate) fn was_used(&self) -> bool {
        self.activity.get().is_some()
    }

    /// The current settings and weights.
    pub fn view(&self) -> arc_swap::Guard<Arc<View>> {
        self.view.load()
    }

    /// The state of the cell's holder.
    pub fn state(&self) -> HolderState {
        HolderState::from_u8(self.state.load(Ordering::Acquire))
    }

    /// What the cell knows about the campaign's money.
    pub fn funds(&self) -> &Funds {
        &self.funds
    }

    /// The counts since the previous step.
    pub fn traffic(&self) -> &Traffic {
        &self.activity().traffic
    }

    /// The holder and its allowance.
    pub fn tokens(&self) -> Tokens<'_> {
        Tokens(self)
    }

    /// The timing of the cell's steps.
    pub fn schedule(&self) -> Schedule<'_> {
        Schedule(self)
    }

    /// The cell's work on the shard's leader.
    pub fn inbox(&self) -> Inbox<'_> {
        Inbox(self)
    }

    /// The cell's work on a node that does not lead the shard.
    pub fn follower(&self) -> Follower<'_> {
        Follower(self)
    }

    /// The counts of the frequency cap.
    pub fn frequency_cap(&self) -> FrequencyCap<'_> {
        FrequencyCap(self)
    }

    /// Takes over the campaign's settings and frequency-cap counts from the book.
    pub fn publish_settings(&self, campaign: &CampaignState) {
        self.frequency_cap().follow_book(campaign);
        self.funds.follow_book(campaign);
        self.set_settings(CellSettings::new(campaign).into());
        // New guardrails apply at once, without waiting for the controller's next step.
        let Spec { boost_cap, relevance_floor, .. } = *campaign.spec;
        self.publish_weights(Weights { boost_cap, relevance_floor, ..self.view().weights });
    }

    /// Replaces the settings and keeps the frequency-cap counts. Any change lifts a quarantine, so the next score
    /// starts the actor again.
    pub fn set_settings(&self, settings: Arc<CellSettings>) {
        // The daily cap may have been raised.
        self.set_capped_until(0);
        let before = self.view.rcu(|view| View { settings: settings.clone(), ..View::clone(view) });
        if self.state() == HolderState::Quarantined {
            self.tokens().set_state(HolderState::Failed);
        }
        if self.tokens().block().is_some_and(|block| !settings.active || block.number < settings.recalled_below) {
            self.tokens().give_back();
        }
        if settings.revision != before.settings.revision && self.was_used() {
            // The weights and the refusals date from the old settings.
            self.inbox().publish_guidance(&Guidance::default());
            self.schedule().outdate_answer();
        }
        let is_recall = settings.recalled_below > before.settings.recalled_below;
        if is_recall && self.state() == HolderState::Running && !self.shard.hosts_actors() {
            // The cell must also return an allowance that was granted to it and that it has not fetched yet.
            self.schedule().request_step();
        }
    }

    /// Replaces the weights.
    pub(crate) fn publish_weights(&self, weights: Weights) {
        if self.view.load().weights != weights {
            let before = self.view.rcu(|view| View { weights, ..View::clone(view) });
            self.reach.set(self.view.load().weights.boost_cap);
            if before.weights.throttle != weights.throttle && self.was_used() {
                self.traffic().reset_wins();
            }
        }
    }

    /// Replaces the qualities of the tracks.
    pub(crate) fn publish_qualities(&self, qualities: Qualities, now_ms: u64) {
        if self.view.load().qualities != qualities {
            let before = self.view.rcu(|view| View { qualities: qualities.clone(), ..View::clone(view) });
            let booking = before.settings.booking(self.key, self.incarnation);
            self.shard.memory.skips.lock().observe(booking, &before.qualities, &qualities, now_ms);
            if self.shard.hosts_actors() {
                self.inbox().record_qualities(&before.qualities, &qualities);
            }
        }
    }

    /// Publishes the qualities that the campaign's `own` plays show, completed by what the node knows of its tracks.
    pub(crate) fn publish_own_qualities(&self, own: Qualities, plays: &[TrackPlays], now_ms: u64) {
        let settings = self.view.load().settings.clone();
        let booking = settings.booking(self.key, self.incarnation);
        let mut known = self.shard.memory.skips.lock();
        known.pool(booking, plays, now_ms);
        let qualities = known.inherit(booking, own, &settings.tracks, plays, now_ms);
        drop(known);
        self.publish_qualities(qualities, now_ms);
    }

    pub(crate) fn publish_status(&self, status: PacingStatus) {
        *self.activity().status.lock() = status;
    }

    /// The status that the campaign's actor published last.
    pub fn status(&self) -> PacingStatus {
        self.activity.get().map(|activity| activity.status.lock().clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
