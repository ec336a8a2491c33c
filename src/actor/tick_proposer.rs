//! Writes the requests of a shard's actors to the log, in one entry for each tick. It also proposes the *closings*, which
//! free the money of expired allowances.
//!
//! A *session* is the time between two changes of leadership. Only one entry of the present session is in flight at a time.
//! An entry of an earlier session holds up no proposal, but its grants and shrinks are still handled when its result arrives.
//!
//! | role | pending requests |
//! |---|---|
//! | leading | are proposed here |
//! | isolated | wait |
//! | following | shrinks are sent to the leader, a few times at most; grants and checkpoints are dropped |

use std::{collections::BTreeMap, sync::Arc};

use andante_base::{
    clock::NodeClock,
    feature,
    metrics::Metrics,
    settings::{ClusterSettings, Settings, SettingsInForce},
};
use andante_campaign::{controller::GRANT_AHEAD_MS, proto};
use andante_cluster::{
    ShardId,
    env::Backoff,
    host::{Applied, Host, ProposeError},
};
use andante_machine::mutant;
use prost::Message;
use ractor::ActorRef;
use tokio::time::{Duration, Instant};

use super::{
    messages::{EntryOutcome, EntryResult, ShardMessage},
    shard_args::ShardArgs,
};
use crate::shard::{Role, Shard, batching::WAIT_MAX_MS};

/// The most campaigns with grants in one entry. The others wait for the next one. This and the limits below keep an entry
/// far under its size limit.
const GRANTS_PER_ENTRY: usize = 4_096;
const SHRINKS_PER_ENTRY: usize = 16_384;
/// A checkpoint has about 1.5 KB.
const CHECKPOINTS_PER_ENTRY: usize = 1_024;
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How much later than its due time an allowance is closed. This is the longest time that a node holds a patient report, so
/// a report that arrives just before its token expires still bills.
const CLOSING_DELAY_MS: u64 = WAIT_MAX_MS;

/// How often a follower sends an entry of shrinks to the leader. After that, the closing frees their money.
const FORWARD_TRIES: u32 = 3;
/// The pause after an entry that was not applied.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Removes the `count` entries with the lowest keys from a map, and returns them.
fn take_first<K: Ord + Copy, V>(map: &mut BTreeMap<K, V>, count: usize) -> BTreeMap<K, V> {
    let rest = match map.keys().nth(count) {
        Some(&first_left) => map.split_off(&first_left),
        None => BTreeMap::new(),
    };
    std::mem::replace(map, rest)
}

/// Records the metrics of a tick's entry, and says what became of it.
fn entry_outcome(
    result: Result<Applied, ProposeError>,
    shard: ShardId,
    shrinks: usize,
    metrics: &Metrics,
) -> EntryOutcome {
    match result {
        Ok(applied) => {
            let reply = proto::Reply::decode(applied.reply).expect("the book's own reply decodes");
            for grant in &reply.grants {
                metrics.grant(grant.status());
            }
            metrics.shrinks.inc_by(shrinks as u64);
            EntryOutcome::Applied
        }
        Err(error) => {
            tracing::warn!(%shard, %error, "a log entry with grants of allowances was not applied; retrying");
            match error {
                ProposeError::Unknown(_) => EntryOutcome::Unknown,
                ProposeError::Stopping => EntryOutcome::Stopping,
                _ => EntryOutcome::NotApplied,
            }
        }
    }
}

/// The requests that wait for the next entry, and what is known of the entries in flight.
pub(super) struct TickProposer {
    shard: Arc<Shard>,
    host: Arc<Host>,
    clock: Arc<NodeClock>,
    settings: Arc<Settings>,
    cluster_settings: SettingsInForce,
    metrics: Arc<Metrics>,
    role: Role,
    session: u64,
    /// The node is stopping and no longer tries to give back tokens.
    given_up: bool,
    /// The grants that actors have requested, by campaign. Those of one campaign have consecutive numbers.
    grants: BTreeMap<u64, Vec<proto::Grant>>,
    /// The grants of a [`takeover`](super::takeover), by campaign.
    interim_grants: BTreeMap<u64, proto::Grant>,
    /// The key has the campaign, its incarnation and the number of the allowance.
    shrinks: BTreeMap<(u64, u32, u32), proto::Shrink>,
    checkpoints: BTreeMap<u64, proto::Checkpoint>,
    /// While an entry of this session is in flight, this lists the campaigns whose actors have grants in it.
    in_flight: Option<Vec<u64>>,
    /// The number of entries in flight, including those of earlier sessions.
    unanswered: u32,
    closing_in_flight: bool,
    /// The number of entries in a row that were not applied.
    failures: u32,
    /// After a failure, nothing is proposed before this time of the monotonic clock.
    retry_at_ms: u64,
    /// When the next closing is due, in UTC milliseconds.
    close_due_ms: u64,
    /// When this node became leader, by the monotonic clock. A new leader closes nothing during a grace period, so that the
    /// outcomes which the election has delayed can still bill.
    leads_since_ms: u64,
}

impl TickProposer {
    pub(super) fn new(args: &ShardArgs) -> Self {
        Self {
            shard: args.shard.clone(),
            host: args.host.clone(),
            clock: args.clock.clone(),
            settings: args.settings.clone(),
            cluster_settings: args.cluster_settings.clone(),
            metrics: args.metrics.clone(),
            role: Role::Following,
            session: 0,
            given_up: false,
            grants: BTreeMap::new(),
            interim_grants: BTreeMap::new(),
            shrinks: BTreeMap::new(),
            checkpoints: BTreeMap::new(),
            in_flight: None,
            unanswered: 0,
            closing_in_flight: false,
            failures: 0,
            retry_at_ms: 0,
            close_due_ms: 0,
            leads_since_ms: 0,
        }
    }

    /// Begins a session because this node has become leader in a new term. Returns the campaigns whose actors still wait for
    /// an entry of the previous session.
    pub(super) fn lead(&mut self) -> Vec<u64> {
        self.leads_since_ms = self.clock.monotonic_ms();
        self.begin(Role::Leading)
    }

    /// Stops proposing until [`Self::resume`], because this leader has lost its quorum.
    pub(super) fn isolate(&mut self) {
        self.role = Role::Isolated;
    }

    /// Proposes again, because the quorum is back in the same term.
    pub(super) fn resume(&mut self) {
        self.role = Role::Leading;
        self.forget_failures();
    }

    /// Begins a session in which another node leads. Only the shrinks are kept, because the new leader needs them too.
    pub(super) fn follow(&mut self) {
        self.begin(Role::Following);
        self.shard.set_time_ahead(false);
        self.grants.clear();
        self.checkpoints.clear();
    }

    fn forget_failures(&mut self) {
        self.failures = 0;
        self.retry_at_ms = 0;
    }

    /// Begins a session. Returns the campaigns with grants in the previous session's entry, if that is still in flight.
    fn begin(&mut self, role: Role) -> Vec<u64> {
        self.role = role;
        self.session += 1;
        self.closing_in_flight = false;
        self.forget_failures();
        self.interim_grants.clear();
        self.in_flight.take().unwrap_or_default()
    }

    /// Drops the pending shrinks and checkpoints, and all later ones, because the node is stopping and no leader took them in
    /// time. The money of the shrinks becomes free when their allowances close.
    pub(super) fn give_up(&mut self) {
        self.given_up = true;
        self.shrinks.clear();
        self.checkpoints.clear();
    }

    pub(super) fn add_interim_grants(&mut self, grants: Vec<proto::Grant>) {
        self.interim_grants.extend(grants.into_iter().map(|grant| (grant.campaign, grant)));
    }

    /// Queues the grants that a campaign's actor has requested, in place of any that still wait. A follower drops them.
    pub(super) fn add_grants(&mut self, key: u64, grants: Vec<proto::Grant>) {
        if self.role.hosts_actors() && !grants.is_empty() {
            self.grants.insert(key, grants);
        }
    }

    /// Drops the grants of an actor that has ended, because no other holder may use them.
    pub(super) fn drop_grant(&mut self, key: u64) {
        self.grants.remove(&key);
    }

    /// Queues shrinks for the next entry, at most one for each allowance. After [`Self::give_up`], they are dropped.
    pub(super) fn add_shrinks(&mut self, shrinks: Vec<proto::Shrink>) {
        if self.given_up {
            return;
        }
        for shrink in shrinks {
            self.shrinks.insert((shrink.campaign, shrink.incarnation, shrink.number), shrink);
        }
    }

    /// Queues a campaign's checkpoint, in place of one that still waits. It is dropped on a follower and after
    /// [`Self::give_up`].
    pub(super) fn add_checkpoint(&mut self, key: u64, checkpoint: proto::Checkpoint) {
        if self.role.hosts_actors() && !self.given_up {
            self.checkpoints.insert(key, checkpoint);
        }
    }

    /// Whether all shrinks and checkpoints were applied or given up, so that the node can stop.
    pub(super) fn is_settled(&self) -> bool {
        self.given_up || (self.unanswered == 0 && self.shrinks.is_empty() && self.checkpoints.is_empty())
    }

    fn has_grants(&self) -> bool {
        !self.grants.is_empty() || !self.interim_grants.is_empty()
    }

    /// When the next tick is due even without traffic. It is 0 if a leader has grants or shrinks to propose.
    pub(super) fn due_ms(&self) -> u64 {
        let has_requests = self.has_grants() || !self.shrinks.is_empty();
        if has_requests && self.role == Role::Leading { 0 } else { self.close_due_ms }
    }

    /// Proposes the pending requests as one entry, unless an entry is in flight. The supervisor gets the result as a message.
    pub(super) fn maybe_propose(&mut self, supervisor: &ActorRef<ShardMessage>) {
        // A full disk stops grants, because each one causes further entries. So does a clock that is far behind, because
        // its placements could fall into a month whose statement is final. Shrinks and checkpoints still go through.
        let may_grant = !self.host.disk_full() && !self.clock.is_far_behind();
        let has_requests = (may_grant && self.has_grants()) || !self.shrinks.is_empty() || !self.checkpoints.is_empty();
        let is_pausing = self.clock.monotonic_ms() < self.retry_at_ms;
        if self.in_flight.is_some() || !has_requests || is_pausing || self.role == Role::Isolated {
            return;
        }

        let grants_max = if may_grant { GRANTS_PER_ENTRY } else { 0 };
        let mut by_campaign = take_first(&mut self.grants, grants_max);
        let grants: Vec<_> = by_campaign.values().flatten().copied().collect();
        let interim_grants: Vec<_> = take_first(&mut self.interim_grants, grants_max).into_values().collect();
        let shrinks: Vec<_> = take_first(&mut self.shrinks, SHRINKS_PER_ENTRY).into_values().collect();
        let checkpoints = take_first(&mut self.checkpoints, CHECKPOINTS_PER_ENTRY).into_values().collect();
        self.in_flight = Some(by_campaign.keys().copied().collect());
        self.unanswered += 1;
        // The entry lists both kinds of grants together, in the order of the campaigns' keys.
        for grant in &interim_grants {
            by_campaign.insert(grant.campaign, vec![*grant]);
        }
        let command = self.tick_command(by_campaign.into_values().flatten().collect(), shrinks.clone(), checkpoints);

        let host = self.host.clone();
        let shard = self.shard.id;
        let metrics = self.metrics.clone();
        let supervisor = supervisor.clone();
        let session = self.session;
        let leading = self.role == Role::Leading;
        self.host.tasks().finite("propose_tick", async move {
            let deadline = Instant::now() + ENTRY_TIMEOUT;
            // A leader's entry must fail if it no longer leads. Only a follower's shrinks are forwarded to another node.
            let proposed = if leading {
                host.propose(shard, command.into(), deadline).await
            } else {
                host.submit(shard, command.into(), deadline).await
            };
            let outcome = entry_outcome(proposed, shard, shrinks.len(), &metrics);
            let result = EntryResult { session, outcome, grants, interim_grants, shrinks };
            // An error means that the supervisor has ended.
            drop(supervisor.send_message(ShardMessage::EntryDone(result)));
        });
    }

    /// Encodes the command of an entry. Its flags turn on the rules that the commands of older releases did not have.
    fn tick_command(
        &self,
        grants: Vec<proto::Grant>,
        shrinks: Vec<proto::Shrink>,
        checkpoints: Vec<proto::Checkpoint>,
    ) -> Vec<u8> {
        let level = feature::level(&self.host.directory().borrow());
        let tick = proto::Tick {
            now_ms: self.clock.now_ms(),
            shrinks,
            grants,
            checkpoints,
            freezes_terms: true,
            keeps_terms: true,
            follows_late_reports: true,
            allows_many_holders: true,
            ends_late_reserves: true,
            caps_claims: level >= feature::CAPPED_CLAIMS,
            ahead_ms: GRANT_AHEAD_MS,
            life_max_ms: self.settings.allowance_life_max_ms,
        };
        proto::Command { kind: Some(proto::command::Kind::Tick(tick)) }.encode_to_vec()
    }

    /// Handles the result of an entry, and returns whether the entry belongs to this session. A repeated shrink changes
    /// nothing, so the shrinks are proposed again unless they were certainly applied.
    pub(super) fn entry_done(
        &mut self,
        supervisor: &ActorRef<ShardMessage>,
        session: u64,
        outcome: EntryOutcome,
        shrinks: Vec<proto::Shrink>,
    ) -> bool {
        let is_of_this_session = session == self.session;
        self.unanswered -= 1;
        if is_of_this_session {
            self.in_flight = None;
        }
        if outcome == EntryOutcome::Applied {
            if is_of_this_session {
                self.forget_failures();
            }
            return is_of_this_session;
        }
        self.add_shrinks(shrinks);
        if outcome == EntryOutcome::Stopping {
            self.give_up();
        } else if is_of_this_session {
            let pause = RETRY.after(self.failures);
            self.failures = self.failures.saturating_add(1);
            self.retry_at_ms = self.clock.monotonic_ms() + pause.as_millis() as u64;
            if self.role == Role::Following && self.failures >= FORWARD_TRIES {
                self.shrinks.clear();
            }
            // Set a timer for the retry, because a follower or a stopping node gets no tick that would cause one.
            supervisor.send_after(pause, || ShardMessage::Retry);
        }
        is_of_this_session
    }

    /// Proposes a closing if one is due and this node may propose it.
    pub(super) fn maybe_close(&mut self, supervisor: &ActorRef<ShardMessage>, now_ms: u64) {
        // A closing also deletes the campaigns that ended `purge_after_ms` ago. If the clock has jumped ahead and nobody has
        // confirmed the jump, wait that much longer, so that a wrong clock deletes no data.
        let purge_after_ms = self.settings.purge_after_ms.saturating_add(self.clock.unverified_ms());
        // Take the flag before reading the settings. A change of the settings sets it afterwards, so none is missed.
        let is_due_outdated = self.shard.take_due_dirty();
        let ClusterSettings { skew_margin_ms, close_grace_ms, retry_window_ms, .. } = self.cluster_settings.get();
        if is_due_outdated {
            let due_ms = self.next_closing_ms(skew_margin_ms, retry_window_ms, purge_after_ms);
            self.close_due_ms = due_ms.saturating_add(CLOSING_DELAY_MS);
        }
        if self.may_close(now_ms, skew_margin_ms, close_grace_ms) && now_ms >= self.close_due_ms {
            // Date the closing back by the delay, so that it closes only what has been due for that long.
            let now_ms = now_ms.saturating_sub(CLOSING_DELAY_MS);
            let close = proto::CloseExpired { now_ms, skew_margin_ms, retry_window_ms, purge_after_ms };
            self.propose_close(supervisor, close);
        }
    }

    /// The shard time at which the book next needs a closing under these settings, or `u64::MAX` if it needs none.
    fn next_closing_ms(&self, skew_margin_ms: u64, retry_window_ms: u64, purge_after_ms: u64) -> u64 {
        let book = self.shard.book();
        let mut due_ms =
            book.next_maintenance_due_ms(skew_margin_ms, retry_window_ms, purge_after_ms).unwrap_or(u64::MAX);
        // Give a shard with reserved money a closing in every period of shard time. Replicas compare their digests once in
        // each period, and only a closing advances that time.
        if book.totals().open_micros > 0 {
            due_ms = due_ms.min(self.shard.digests.next_period_ms(book.shard_time_ms()));
        }
        due_ms
    }

    /// Whether this node may propose a closing now. It must have led for the grace period, trust its clock and its settings,
    /// and have no other closing in flight.
    fn may_close(&self, now_ms: u64, skew_margin_ms: u64, close_grace_ms: u64) -> bool {
        let leads_for_ms = self.clock.monotonic_ms().saturating_sub(self.leads_since_ms);
        let is_in_grace = leads_for_ms < close_grace_ms && !mutant!(GraceSkipped);
        // A wrong clock or an outdated margin could close an allowance whose tokens have not expired yet.
        let is_safe = self.clock_trusted(now_ms, skew_margin_ms) && self.cluster_settings.confirmed();
        self.role == Role::Leading && !is_in_grace && is_safe && !self.closing_in_flight
    }

    /// Proposes a closing in a task of its own, which tells the supervisor when it is done. The command carries the
    /// settings, so that all replicas close by the same ones.
    fn propose_close(&mut self, supervisor: &ActorRef<ShardMessage>, close: proto::CloseExpired) {
        self.closing_in_flight = true;
        let command = proto::Command { kind: Some(proto::command::Kind::CloseExpired(close)) }.encode_to_vec();
        let host = self.host.clone();
        let shard = self.shard.id;
        let metrics = self.metrics.clone();
        let supervisor = supervisor.clone();
        let session = self.session;
        self.host.tasks().finite("propose_closing", async move {
            match host.propose(shard, command.into(), Instant::now() + ENTRY_TIMEOUT).await {
                Ok(applied) => {
                    let reply = proto::Reply::decode(applied.reply).expect("the book's own reply decodes");
                    metrics.allowances_closed.inc_by(reply.closed);
                }
                Err(error) => {
                    tracing::warn!(%shard, %error, "a log entry that closes allowances was not applied; retrying")
                }
            }
            drop(supervisor.send_message(ShardMessage::Closed { session }));
        });
    }

    /// Allows the next closing, unless the one that has ended belongs to an earlier session.
    pub(super) fn closed(&mut self, session: u64) {
        if session == self.session {
            self.closing_in_flight = false;
        }
    }

    /// Whether the node's clock is trusted, and the shard's time is not ahead of it by more than the skew margin. As a side
    /// effect, it records in the shard whether the shard's time is that far ahead.
    fn clock_trusted(&self, now_ms: u64, skew_margin_ms: u64) -> bool {
        let ahead = self.shard.book().shard_time_ms() > now_ms + skew_margin_ms;
        self.shard.set_time_ahead(ahead);
        !ahead && self.clock.trusted()
    }
}
