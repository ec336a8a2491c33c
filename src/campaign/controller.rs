//! The rules of a campaign's actor, as one pure function: [`Controller::step`].
//!
//! A step takes the time, the campaign and what its cells observed. It returns the weights to score with, the grants to
//! propose, a checkpoint and the time of the next wake-up. A node's actors and `andante simulate` both run it.
//!
//! | question | answered by |
//! |---|---|
//! | Which candidates does the campaign bid for? | the [`Pacer`] |
//! | How far does an opt-in raise its boost, and how many takes does it expect? | [`crate::opt_in`] |
//! | How often may its tracks be spared? | [`crate::protection`] |
//! | When does the leader request an allowance? When is the actor idle? When is a checkpoint due? | this file |
//! | How large is the leader's allowance, and how long does it last? | [`grants`] |
//! | Which other nodes get allowances, and how large are they? | [`sharing`] |
//! | When does traffic make the next step due? How long may other nodes be quiet? | [`schedule`] |
//!
//! The caller has these duties:
//! 1. Call [`Controller::step`] when [`schedule`] says that a step is due, and at [`Decision::wake_ms`].
//! 2. Publish the weights and the guidance, and propose the grants and the checkpoint.
//! 3. Call [`Controller::entry_done`] when the entry with the grants was applied or has failed.
//! 4. Issue tokens only from allowances that the book contains, never from a proposed grant.

pub mod grants;
pub mod schedule;
pub mod sharing;

use std::sync::Arc;

use crate::{
    book::{Book, CampaignState},
    day::{DAY_MS, Today},
    explain::{Diagnosis, Hindrances, LostReason},
    pacing::{Pacer, Settings, Silence, StepInput},
    proto::{Checkpoint, Control, Counters, Grant, Holder, TrackPlays},
    quality::{Qualities, refresh::Refresh, usual::UsualSkips},
    score::{Throttle, Weights},
    traffic::{IDLE_MS, Shape},
};
use grants::{Current, Grantable, grant, presumed_currents, with_money};
use schedule::FIRST_STEP_THRESHOLD;
use sharing::{Sharing, TrafficUpdate};

/// A campaign may get an allowance this long before its flight, so that its first request finds tokens. The time is
/// long enough for a full shard whose flights all begin at once.
pub const GRANT_AHEAD_MS: u64 = 60_000;

/// The value of [`Decision::capped_until_ms`] while expected late plays take the rest of the budget.
pub const AWAITS_LATE_PLAYS: u64 = u64::MAX;

/// Shortest time between two checkpoints of the pacing state.
const CHECKPOINT_EVERY_MS: u64 = 30_000;
/// A campaign's first checkpoint comes this soon, because a new leader would otherwise have nothing to start from.
const FIRST_CHECKPOINT_MS: u64 = 1_000;
/// With fewer new opportunities than this, a checkpoint waits for [`CHECKPOINT_MAX_MS`].
const CHECKPOINT_OPPORTUNITIES: u64 = 100;
/// With fewer opportunities than this, a campaign's first checkpoint waits for [`CHECKPOINT_MAX_MS`].
const FIRST_CHECKPOINT_OPPORTUNITIES: u64 = FIRST_STEP_THRESHOLD;
/// Both limits are multiplied by the days of the flight, up to this many. A long flight loses little by relearning, and
/// the checkpoints of many quiet campaigns are a large part of a node's work.
const CHECKPOINT_DAYS_MAX: u64 = 16;
/// Longest time between two checkpoints of a campaign that has traffic.
const CHECKPOINT_MAX_MS: u64 = 900_000;
/// After an opportunity, the next one is expected for this many times the usual gap between two. During that time a
/// campaign with rare traffic keeps its actor and a standby allowance.
const EXPECTED_GAPS: f64 = 10.0;
/// The longest time for which the next opportunity is expected.
const EXPECTED_MAX_MS: u64 = DAY_MS;
/// Size limit of a standby allowance, so that a large budget is not reserved for a few candidates.
const STANDBY_TOKENS: u32 = 20;
/// The allowances of all capped campaigns of a time zone end at midnight. The actors without traffic wake up within
/// this time afterwards, so that they do not delay those with traffic.
const MIDNIGHT_SPREAD_MS: u64 = 120_000;
/// Shortest time between two updates of the [`PacingStatus`].
const STATUS_EVERY_MS: u64 = 1_000;

/// The time of a step in UTC milliseconds, and what else may change between two steps.
#[derive(Clone, Copy, Debug)]
pub struct StepTime {
    /// The leader's clock.
    pub now_ms: u64,
    /// The book's time. The book checks a grant against the later of this time and `now_ms`.
    pub shard_time_ms: u64,
    /// The day that contains the later of `now_ms` and `shard_time_ms`, or the first day of a flight that has not begun.
    /// It is `None` for a campaign that has neither a daily cap nor a time zone.
    pub today: Option<Today>,
}

/// The allowance in the leader's cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnAllowance {
    /// Its number, and how many of its tokens were issued.
    pub current: Current,
    /// Its tokens may be issued until this time.
    pub issue_until_ms: u64,
    /// Whether the cell has stopped issuing from it.
    pub is_sealed: bool,
}

/// What the campaign's cells observed since the previous step.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The traffic that the leader's cell counted.
    pub traffic: StepInput,
    /// The allowance in the leader's cell.
    pub allowance: Option<OwnAllowance>,
    /// Whether that allowance will soon be used up or expire. See [`schedule::Outlook::runs_out`].
    pub runs_out: bool,
    /// Whether a claim waits for the leader's next allowance.
    pub claim_waits: bool,
    /// The reports of cells on other nodes, at most one for each node.
    pub reports: Vec<TrafficUpdate>,
    /// When the cell's [`PacingStatus`] was last updated, in UTC milliseconds.
    pub status_at_ms: u64,
    /// The result of [`Controller::watch_silence`].
    pub silence: Silence,
    /// The result of [`Controller::compare_plays`].
    pub plays: Option<Vec<TrackPlays>>,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The weights that all cells score with until the next step.
    pub weights: Weights,
    /// The qualities of the campaign's tracks, if they may have changed.
    pub qualities: Option<Qualities>,
    /// How the leader's cell answers other nodes until the next step.
    pub guidance: Guidance,
    /// Whether the leader's cell must stop issuing from its allowance, and give back the unissued tokens.
    pub seal: bool,
    /// The grants to propose in one entry. Their numbers are consecutive, and the leader's own grant comes first.
    pub grants: Vec<Grant>,
    /// Until when no grant can come although the ledger may have free money. It has one of three values:
    ///
    /// - The end of the day in UTC milliseconds, if the daily cap leaves nothing for another token.
    /// - [`AWAITS_LATE_PLAYS`], if the rest of the budget is kept for expected late plays.
    /// - 0, if neither limit applies.
    pub capped_until_ms: u64,
    /// The pacing state to store in the book.
    pub checkpoint: Option<Checkpoint>,
    /// When to step again even without traffic, in UTC milliseconds.
    pub wake_ms: u64,
    /// Whether the actor can end, because the campaign holds no allowance, and expects neither traffic nor reports.
    pub idle: bool,
    /// A new status for operators, if one is due.
    pub status: Option<PacingStatus>,
    /// The traffic of all nodes that this step learned from.
    pub traffic: StepInput,
}

/// The leader's instructions for the campaign's cells on other nodes. The default applies before the actor's first step.
#[derive(Clone, Debug, PartialEq)]
pub struct Guidance {
    /// How long those cells may put off their reports. See [`schedule::Quiet`].
    pub quiet_ms: u64,
    /// The nodes that get no allowance for now.
    pub refused: Vec<u64>,
    /// Other nodes get no more of the leader's tokens once the tokens issued since the step exceed this limit.
    pub token_throttle: Throttle,
}

impl Default for Guidance {
    fn default() -> Self {
        Self { quiet_ms: 0, refused: Vec::new(), token_throttle: Throttle::OPEN }
    }
}

/// A campaign's pacing, as operators see it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PacingStatus {
    /// The multiplier.
    pub mu: f64,
    /// The learned probability that a placement is billed.
    pub billable_share: f64,
    /// The learned ratio of placements to winning bids.
    pub claimed_share: f64,
    /// Reserved money that is not expected to be billed.
    pub stranded_micros: u64,
    /// The money that is kept for late plays.
    pub late_micros: u64,
    /// What blocks the campaign.
    pub diagnosis: Diagnosis,
    /// What has blocked it so far.
    pub hindrances: Hindrances,
    /// The time of the step that computed this status.
    pub at_ms: u64,
}

/// The state that a campaign's actor keeps between steps.
#[derive(Clone, Debug)]
pub struct Controller {
    campaign: u64,
    incarnation: u32,
    /// The leader's cell, as grants name it.
    holder: Holder,
    life_max_ms: u64,
    pacer: Pacer,
    sharing: Sharing,
    /// The revision of the campaign that the pacer's settings come from.
    revision: u64,
    /// Since when the actor has paced that revision.
    revision_since_ms: u64,
    /// The outcomes that the pacer has learned from.
    counters: Counters,
    refresh: Refresh,
    /// The pacer has learned from the allowances that closed up to this shard time.
    closed_until_ms: u64,
    /// The skipped tokens that the pacer has counted as unbilled, and that were not released or closed since.
    skips_counted: u64,
    /// Grants were returned, and their entry is not done yet.
    grants_in_flight: bool,
    last_traffic_ms: u64,
    last_checkpoint_ms: u64,
    /// Opportunities since the last checkpoint, and the lost candidates of steps that had none.
    unsaved: u64,
    /// How often paid campaigns have displaced the tracks of this opt-in.
    displaced: u64,
}

impl Controller {
    /// Starts to control a campaign for the leader's cell `holder`. No allowance will last longer than `life_max_ms`.
    pub fn new(time: StepTime, campaign: &CampaignState, pacer: Pacer, holder: Holder, life_max_ms: u64) -> Self {
        let control = campaign.control.as_deref();
        Self {
            campaign: campaign.key,
            incarnation: campaign.incarnation,
            holder,
            life_max_ms,
            pacer,
            sharing: Sharing::default(),
            revision: campaign.revision,
            revision_since_ms: time.now_ms,
            // The first step learns from the outcomes since the checkpoint.
            counters: control.and_then(|control| control.learned).unwrap_or(campaign.counters),
            refresh: Refresh::default(),
            closed_until_ms: time.shard_time_ms,
            skips_counted: skipped(campaign),
            grants_in_flight: false,
            last_traffic_ms: time.now_ms,
            // Without a checkpoint, the time is set back so that the first one is due soon.
            last_checkpoint_ms: match control {
                Some(_) => time.now_ms,
                None => (time.now_ms + FIRST_CHECKPOINT_MS).saturating_sub(CHECKPOINT_EVERY_MS),
            },
            unsaved: 0,
            displaced: campaign.counters.displaced,
        }
    }

    /// The leader's cell, as grants name it.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// Reads what has become of the campaign's tokens, for the next step's [`Observation`].
    pub fn watch_silence(&mut self, time: StepTime, book: &Book, campaign: &CampaignState) -> Silence {
        self.pacer.watch_silence(book, campaign, time.today.map(|today| today.day.number), time.now_ms)
    }

    /// Learns from what the cells observed and from the campaign's ledger, and decides what happens next.
    pub fn step(&mut self, time: StepTime, campaign: &CampaignState, seen: &Observation) -> Decision {
        let now_ms = time.now_ms;
        let traffic = self.learn_traffic(time, campaign, seen);
        let qualities = seen.plays.as_ref().map(|plays| Qualities::of(plays, now_ms));
        let weights = self.pace(time, campaign, seen, traffic);
        let mut status = None;
        if now_ms >= seen.status_at_ms + STATUS_EVERY_MS {
            status = Some(self.status(now_ms, campaign));
        }

        let usable = seen.allowance.filter(|allowance| now_ms <= allowance.issue_until_ms && !allowance.is_sealed);
        let rest = self.plan_rest(time, campaign, seen, usable);
        if rest.awaits_holds && self.unsaved == 0 {
            // The actor stays to learn whether the tokens on hold will bill. Mark the state as unsaved, so that
            // `final_checkpoint` stores what it learns even if no further traffic comes.
            self.unsaved = 1;
        }

        let has_demand = traffic.has_demand() || seen.claim_waits;
        let need = Need { has_demand, has_allowance: usable.is_some(), runs_out: seen.runs_out };
        let grants = self.plan_grants(time, campaign, need);
        assert!(grants.iter().all(|grant| grant.n > 0), "a grant asks for at least one token");

        let mut checkpoint = None;
        if candidates_to_save(&traffic) > 0 && self.is_checkpoint_due(now_ms, campaign) {
            checkpoint = Some(self.checkpoint(now_ms));
        }
        Decision {
            weights,
            qualities,
            guidance: Guidance {
                quiet_ms: self.quiet_ms(now_ms, campaign),
                refused: self.sharing.refused(),
                token_throttle: self.pacer.token_throttle(),
            },
            seal: seen.allowance.is_some() && usable.is_none(),
            grants,
            capped_until_ms: self.capped_until_ms(time, campaign),
            checkpoint,
            wake_ms: rest.wake_ms,
            idle: rest.is_idle,
            status,
            traffic,
        }
    }

    /// Decides when the actor wakes up without further traffic, and whether it can end. It stays while it has an allowance,
    /// expects traffic, or has yet to learn from tokens on hold. `usable` is the leader's allowance, if that can still
    /// issue tokens.
    fn plan_rest(
        &self,
        time: StepTime,
        campaign: &CampaignState,
        seen: &Observation,
        usable: Option<OwnAllowance>,
    ) -> Rest {
        let now_ms = time.now_ms;
        let next_reading_ms = seen.silence.due_ms.unwrap_or(u64::MAX);
        if let Some(allowance) = usable {
            let expired_ms = wake_ms(campaign, time.today, allowance.issue_until_ms + 1);
            return Rest { wake_ms: expired_ms.min(next_reading_ms), is_idle: false, awaits_holds: false };
        }
        let idle_at_ms = self.expected_until_ms(now_ms, campaign).max(self.last_traffic_ms + IDLE_MS);
        let is_quiet = now_ms >= idle_at_ms;
        if is_quiet && seen.silence.due_ms.is_some() && self.has_unread_tokens(now_ms, campaign, seen) {
            return Rest { wake_ms: next_reading_ms, is_idle: false, awaits_holds: true };
        }
        Rest { wake_ms: idle_at_ms.min(next_reading_ms), is_idle: is_quiet, awaits_holds: false }
    }

    /// Whether a running campaign has issued tokens whose hold time ends after the pacer's latest reading of the book. The
    /// pacer has yet to learn whether those tokens bill.
    fn has_unread_tokens(&self, now_ms: u64, campaign: &CampaignState, seen: &Observation) -> bool {
        if !campaign.is_eligible(now_ms) {
            return false;
        }
        for allowance in campaign.open.values().chain(campaign.closed.values()) {
            let unused = Current { number: allowance.number, issued: 0 };
            let has_issued = allowance.n > 0 && !seen.allowance.is_some_and(|own| own.current == unused);
            if has_issued && allowance.bills_until_ms() > Some(self.pacer.read_until_ms()) {
                return true;
            }
        }
        false
    }

    /// Records that the entry with the latest grants was applied or has failed. Until then steps return no grants.
    pub fn entry_done(&mut self) {
        self.grants_in_flight = false;
    }

    /// The checkpoint to store when the actor ends, if the pacer has seen traffic since the previous one.
    pub fn final_checkpoint(&mut self, now_ms: u64) -> Option<Checkpoint> {
        if self.unsaved > 0 { Some(self.checkpoint(now_ms)) } else { None }
    }

    /// Returns until when no grant can come although money may be free, so that the cells do not wait for one. The result
    /// is the end of the day if the daily cap is reached, [`AWAITS_LATE_PLAYS`] if the free money is kept for late plays,
    /// and otherwise 0.
    fn capped_until_ms(&self, time: StepTime, campaign: &CampaignState) -> u64 {
        let price_micros = campaign.spec.price_micros;
        let grantable = Grantable::new(&self.pacer, campaign, time.today);
        if let Some(today) = time.today
            && grantable.day_micros < price_micros
        {
            return today.day.ends_ms;
        }
        let is_kept_for_late_plays = grantable.budget_micros < price_micros && campaign.free_micros() >= price_micros;
        if is_kept_for_late_plays { AWAITS_LATE_PLAYS } else { 0 }
    }

    /// Adds up the traffic of all nodes, and updates each node's share of it and the counts for the next checkpoint.
    fn learn_traffic(&mut self, time: StepTime, campaign: &CampaignState, seen: &Observation) -> StepInput {
        let now_ms = time.now_ms;
        let mut traffic = self.sharing.learn(seen.traffic, &seen.reports);
        self.sharing.forget_lost(campaign);
        self.unsaved += candidates_to_save(&traffic);
        // The next checkpoint stores this total of displaced tracks, so it must not be lower than the stored total.
        self.displaced = self.displaced.saturating_add(traffic.displaced).max(campaign.counters.displaced);
        if traffic.opportunities > 0 {
            self.last_traffic_ms = now_ms;
        }
        if Grantable::new(&self.pacer, campaign, time.today).micros() < campaign.spec.price_micros {
            // Attribute the losses for lack of a token to the lack of money. A cell cannot tell the two causes apart, so it
            // never counts `NothingFree` itself.
            traffic.lost[LostReason::NothingFree] = std::mem::take(&mut traffic.lost[LostReason::NoAllowance]);
        }
        traffic
    }

    /// Compares the skips of the campaign's tracks with the usual ones, for the next step's [`Observation`]. The result is
    /// `None` if the previous comparison still holds, because neither the plays nor the usual skips have changed much.
    pub fn compare_plays(
        &mut self,
        now_ms: u64,
        campaign: &CampaignState,
        usual: &UsualSkips,
    ) -> Option<Vec<TrackPlays>> {
        self.refresh.compare(now_ms, campaign, usual)
    }

    /// Gives the pacer the traffic, the new outcomes and the ledger, and returns its weights.
    fn pace(&mut self, time: StepTime, campaign: &CampaignState, seen: &Observation, traffic: StepInput) -> Weights {
        let now_ms = time.now_ms;
        if campaign.revision != self.revision {
            self.revision = campaign.revision;
            self.revision_since_ms = now_ms;
            self.pacer.set(Settings::from(campaign));
            self.pacer.was_changed(campaign.updated_ms.min(now_ms));
        }
        self.pacer.set_paid_plays(paid_plays(campaign));
        self.pacer.set_nodes(self.sharing.nodes());

        let before = std::mem::replace(&mut self.counters, campaign.counters);
        let after = campaign.counters;
        let has_expired = after.ever_expired() > before.ever_expired();
        let expired = if has_expired { self.expired(campaign) } else { Expired::default() };
        self.closed_until_ms = time.shard_time_ms;
        if now_ms < campaign.spec.start_ms {
            // Do not step the pacer before the flight. It would mistake the time without requests for low traffic.
            return self.pacer.weights();
        }

        let released = after.released.saturating_sub(before.released);
        let unbilled = self.count_unbilled(released + expired.skipped + expired.silent, skipped(campaign));
        // Leave out late plays. When their tokens expired, the pacer already counted each with its chance to bill late.
        let billed = after.billed_in_time().saturating_sub(before.billed_in_time());
        let awaited = expired.silent.min(unbilled) as f64 * seen.silence.late_chance;
        let input = StepInput { now_ms, billed, unbilled, awaited, ..traffic };

        let mut currents = Vec::from_iter(seen.allowance.map(|own| own.current));
        currents.extend(self.sharing.currents());
        currents.extend(presumed_currents(campaign, now_ms, |holder| self.runs(holder)));
        self.pacer.count_pause(now_ms, &before, campaign.updated_ms);
        self.pacer.step(&with_money(input, campaign, time.today, &currents, seen.silence))
    }

    /// Returns how many further tokens the pacer should count as unbilled. Since the previous step, `ended` tokens were
    /// released or have expired. `skipped` tokens were reported as skipped, and still hold their money.
    ///
    /// A skipped token counts at once, so it must not count again when it ends. If it bills after all, the next unbilled
    /// token is not counted instead.
    fn count_unbilled(&mut self, ended: u64, skipped: u64) -> u64 {
        let not_billing = ended + skipped;
        let unbilled = not_billing.saturating_sub(self.skips_counted);
        let billed_after_all = self.skips_counted.saturating_sub(not_billing);
        self.skips_counted = skipped + billed_after_all;
        unbilled
    }

    /// Counts the issued tokens that have expired since the previous step.
    ///
    /// Unreported tokens count only if their holder still runs, because such a holder has given back its unissued tokens
    /// before the closing. For a lost holder the book cannot tell issued tokens from unissued ones, so only its skipped
    /// tokens count.
    fn expired(&self, campaign: &CampaignState) -> Expired {
        let mut expired = Expired::default();
        for allowance in campaign.closed.values() {
            if allowance.closed_ms <= self.closed_until_ms {
                continue;
            }
            expired.skipped += u64::from(allowance.skipped());
            if self.runs(&allowance.holder) {
                expired.silent += u64::from(allowance.outstanding().saturating_sub(allowance.skipped()));
            }
        }
        expired
    }

    /// Whether the holder's process is known to run.
    fn runs(&self, holder: &Holder) -> bool {
        is_same_process(holder, &self.holder) || self.sharing.knows(holder)
    }

    /// The grants for the leader and for other nodes. There are none while an earlier entry with grants is undecided,
    /// because their numbers depend on its result.
    fn plan_grants(&mut self, time: StepTime, campaign: &CampaignState, need: Need) -> Vec<Grant> {
        if self.grants_in_flight {
            return Vec::new();
        }
        let book_now_ms = time.now_ms.max(time.shard_time_ms);
        let own = self.own_grant(time, book_now_ms, campaign, need);
        let of_others =
            self.sharing.grants(&self.pacer, campaign, time.today, own.as_ref(), book_now_ms, self.life_max_ms);
        let grants: Vec<Grant> = own.into_iter().chain(of_others).collect();
        for (number, grant) in (campaign.next_allowance..=u32::MAX).zip(&grants) {
            assert_eq!(grant.number, number, "the book accepts only consecutive numbers");
        }
        self.grants_in_flight = !grants.is_empty();
        grants
    }

    /// Returns the grant that the leader's own cell needs now, if any. The cell needs one for current traffic or for the
    /// start of the flight. While rare traffic is still expected, it gets a small *standby* allowance.
    fn own_grant(&self, time: StepTime, book_now_ms: u64, campaign: &CampaignState, need: Need) -> Option<Grant> {
        let start_ms = campaign.spec.start_ms;
        let starts_soon = book_now_ms < start_ms && campaign.is_eligible_within(book_now_ms, GRANT_AHEAD_MS);
        let wanted = if need.has_allowance {
            need.has_demand && need.runs_out
        } else {
            need.has_demand || starts_soon || time.now_ms < self.expected_until_ms(time.now_ms, campaign)
        };
        if !wanted {
            return None;
        }
        let from_ms = if starts_soon { start_ms } else { book_now_ms };
        let grant =
            grant(&self.pacer, self.holder, self.sharing.own_share(), campaign, time.today, from_ms, self.life_max_ms)?;
        let is_standby = !need.has_demand && !starts_soon;
        Some(if is_standby { Grant { n: grant.n.min(STANDBY_TOKENS), ..grant } } else { grant })
    }

    /// The time until which the actor still expects another opportunity. After the latest traffic, it allows for several
    /// usual gaps between opportunities, and for the time by which followers may delay their reports.
    fn expected_until_ms(&self, now_ms: u64, campaign: &CampaignState) -> u64 {
        let gap_ms = self.pacer.usual_ms_between_opportunities().unwrap_or(0.0);
        let unreported_ms = if self.sharing.nodes() > 1 { self.quiet_ms(now_ms, campaign) } else { 0 };
        self.last_traffic_ms + unreported_ms + ((EXPECTED_GAPS * gap_ms) as u64).min(EXPECTED_MAX_MS)
    }

    /// How long followers may put off their reports.
    fn quiet_ms(&self, now_ms: u64, campaign: &CampaignState) -> u64 {
        let start_ms = campaign.spec.start_ms;
        let end_ms = campaign.spec.end_ms;
        let steady_ms = now_ms.saturating_sub(self.revision_since_ms.max(start_ms));
        schedule::quiet_ms(end_ms.saturating_sub(start_ms), self.sharing.nodes(), steady_ms)
    }

    /// Whether enough time has passed since the latest checkpoint. The interval is short once many opportunities are
    /// unsaved, and long otherwise, so that quiet campaigns write few log entries.
    fn is_checkpoint_due(&self, now_ms: u64, campaign: &CampaignState) -> bool {
        let enough = if campaign.control.is_some() { CHECKPOINT_OPPORTUNITIES } else { FIRST_CHECKPOINT_OPPORTUNITIES };
        let days = (campaign.spec.end_ms.saturating_sub(campaign.spec.start_ms) / DAY_MS).clamp(1, CHECKPOINT_DAYS_MAX);
        let interval_ms = if self.unsaved >= enough * days { CHECKPOINT_EVERY_MS } else { CHECKPOINT_MAX_MS };
        now_ms >= self.last_checkpoint_ms + interval_ms
    }

    /// Returns the pacing state to store in the book, and marks it as saved.
    fn checkpoint(&mut self, now_ms: u64) -> Checkpoint {
        self.last_checkpoint_ms = now_ms;
        self.unsaved = 0;
        let control = Control { learned: Some(self.counters), ..self.pacer.checkpoint() };
        Checkpoint {
            campaign: self.campaign,
            incarnation: self.incarnation,
            control: Some(control),
            displaced: self.displaced,
        }
    }

    /// Returns the pacing figures for operators. It also adds the time since the previous status to the campaign's
    /// hindrances.
    fn status(&mut self, now_ms: u64, campaign: &CampaignState) -> PacingStatus {
        let diagnosis = self.pacer.diagnose(&self.counters);
        PacingStatus {
            mu: self.pacer.mu(),
            billable_share: self.pacer.billable_share(),
            claimed_share: self.pacer.claimed_share(),
            stranded_micros: self.pacer.stranded_micros(),
            late_micros: self.pacer.late_micros().min(campaign.ledger.free_micros()),
            diagnosis,
            hindrances: self.pacer.count_hindrance(&diagnosis, campaign.updated_ms),
            at_ms: now_ms,
        }
    }
}

/// When an actor without traffic must step to give back the unissued tokens of an allowance that ends at `ends_ms`.
///
/// That is normally `ends_ms`. The allowances of campaigns with a daily cap all end at midnight, so their steps are spread
/// out. The delay is at most half of the hold time, so the step still comes before the allowance closes.
fn wake_ms(campaign: &CampaignState, today: Option<Today>, ends_ms: u64) -> u64 {
    let is_midnight = campaign.spec.daily_cap_micros > 0 && today.is_some_and(|today| today.day.ends_ms == ends_ms);
    if !is_midnight {
        return ends_ms;
    }
    // The key is a hash, so it spreads the campaigns evenly.
    let spread_ms = MIDNIGHT_SPREAD_MS.min(campaign.spec.hold_ms / 2);
    ends_ms + (campaign.key >> 32) % spread_ms
}

/// Counts the candidates from which a step has learned something that a checkpoint should save. These are usually the step's
/// opportunities. A step without opportunities counts the candidates that could not be promoted, that were protected or that
/// were displaced, because a checkpoint also saves why a campaign cannot bid and how much protection it has earned.
fn candidates_to_save(traffic: &StepInput) -> u64 {
    if traffic.opportunities > 0 {
        return traffic.opportunities;
    }
    traffic.lost[LostReason::RelevanceFloor] + traffic.lost[LostReason::Organic] + traffic.spared + traffic.displaced
}

fn is_same_process(one: &Holder, other: &Holder) -> bool {
    (one.node_id, one.boot_id) == (other.node_id, other.boot_id)
}

/// The plays that were billed and not reversed.
fn paid_plays(campaign: &CampaignState) -> u64 {
    campaign.counters.billed.saturating_sub(campaign.counters.reversed)
}

/// The skipped tokens whose money is still reserved.
fn skipped(campaign: &CampaignState) -> u64 {
    campaign.open.values().map(|allowance| u64::from(allowance.skipped())).sum()
}

/// What an actor does if no further traffic comes.
struct Rest {
    /// When it steps again, in UTC milliseconds.
    wake_ms: u64,
    /// Whether it can end now.
    is_idle: bool,
    /// Whether it stays only to learn what becomes of tokens that are still on hold.
    awaits_holds: bool,
}

/// Issued tokens that have expired without billing.
#[derive(Default)]
struct Expired {
    /// Those that were reported as skipped.
    skipped: u64,
    /// Those without any report.
    silent: u64,
}

/// The facts that decide whether the leader's cell needs a grant.
#[derive(Clone, Copy)]
struct Need {
    has_demand: bool,
    has_allowance: bool,
    runs_out: bool,
}

/// Restores a campaign's pacer from its latest checkpoint. `week` is the expected shape of its traffic.
pub fn restore_pacer(campaign: &CampaignState, week: Arc<Shape>) -> Pacer {
    let settings = Settings::from(campaign);
    let mut pacer = match &campaign.control {
        Some(control) => Pacer::restore(settings, week, control),
        None => Pacer::new(settings, week),
    };
    pacer.set_paid_plays(paid_plays(campaign));
    pacer.was_changed(campaign.updated_ms);
    pacer
}

/// The weights and the grant with which a new leader serves a campaign until it has started the campaign's actor.
pub fn take_over(
    now_ms: u64,
    campaign: &CampaignState,
    today: Option<Today>,
    mut pacer: Pacer,
    holder: Holder,
    life_max_ms: u64,
) -> (Weights, Option<Grant>) {
    let traffic = StepInput { now_ms, ..StepInput::default() };
    let currents = presumed_currents(campaign, now_ms, |other| is_same_process(other, &holder));
    let weights = pacer.step(&with_money(traffic, campaign, today, &currents, Silence::default()));
    (weights, grant(&pacer, holder, 1.0, campaign, today, now_ms, life_max_ms))
}

#[cfg(test)]
mod tests;
