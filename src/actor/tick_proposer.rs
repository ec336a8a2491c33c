//! Proposes what a shard's supervisor writes to the log: one entry per tick with all requests of its actors, and
//! closings.
//!
//! An entry in flight belongs to a *session*, the time between two changes of leadership. The result of an earlier
//! session's entry does not allow the next proposal; what it says about grants and shrinks still counts.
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
    env::Backoff,
    host::{Host, ProposeError},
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

/// Grants per entry; the rest waits for the next one. This and the limits below keep an entry far under its size limit.
const GRANTS_PER_ENTRY: usize = 4_096;
/// Shrinks per entry.
const SHRINKS_PER_ENTRY: usize = 16_384;
/// Checkpoints per entry, of some 1.5 KB each.
const CHECKPOINTS_PER_ENTRY: usize = 1_024;
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a follower sends an entry of shrinks to the leader. After that, the closing returns their money.
const FORWARD_TRIES: u32 = 3;
/// After an entry that was not applied.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Removes the first `count` from a map.
fn take_first<K: Ord + Copy, V>(map: &mut BTreeMap<K, V>, count: usize) -> BTreeMap<K, V> {
    let rest = map.keys().nth(count).copied().map(|later| map.split_off(&later)).unwrap_or_default();
    std::mem::replace(map, rest)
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
    /// The node is stopping and no longer tries to return tokens.
    given_up: bool,
    /// The grants of one campaign have consecutive numbers.
    grants: BTreeMap<u64, Vec<proto::Grant>>,
    interim_grants: BTreeMap<u64, proto::Grant>,
    shrinks: BTreeMap<(u64, u32, u32), proto::Shrink>,
    checkpoints: BTreeMap<u64, proto::Checkpoint>,
    /// An entry of this session is in flight, with grants for these campaigns' actors.
    in_flight: Option<Vec<u64>>,
    /// Entries in flight, of all sessions.
    unanswered: u32,
    closing_in_flight: bool,
    /// Entries in a row that were not applied.
    failures: u32,
    /// No proposal before this moment of the monotonic clock.
    retry_at_ms: u64,
    close_due_ms: u64,
    /// When this node became leader, by the monotonic clock; the grace of closings begins here.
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

    /// This node became leader in a new term: begins a session, and the grace of closings. Returns the campaigns whose
    /// actors wait for an entry of the session before.
    pub(super) fn lead(&mut self) -> Vec<u64> {
        self.leads_since_ms = self.clock.monotonic_ms();
        self.begin(Role::Leading)
    }

    /// The quorum is lost: nothing is proposed until it is back.
    pub(super) fn isolate(&mut self) {
        self.role = Role::Isolated;
    }

    /// The quorum is back, in the same term.
    pub(super) fn resume(&mut self) {
        self.role = Role::Leading;
        (self.failures, self.retry_at_ms) = (0, 0);
    }

    /// Another node leads.
    pub(super) fn follow(&mut self) {
        self.begin(Role::Following);
        self.shard.set_time_ahead(false);
        self.grants.clear();
        self.checkpoints.clear();
    }

    fn begin(&mut self, role: Role) -> Vec<u64> {
        self.role = role;
        self.session += 1;
        self.closing_in_flight = false;
        (self.failures, self.retry_at_ms) = (0, 0);
        self.interim_grants.clear();
        self.in_flight.take().unwrap_or_default()
    }

    /// Drops the pending shrinks, because the node is stopping and no leader took them in time. Closings return the
    /// money later.
    pub(super) fn give_up(&mut self) {
        self.given_up = true;
        self.shrinks.clear();
        self.checkpoints.clear();
    }

    /// Adds grants for interim holders.
    pub(super) fn add_interim_grants(&mut self, grants: Vec<proto::Grant>) {
        self.interim_grants.extend(grants.into_iter().map(|grant| (grant.campaign, grant)));
    }

    pub(super) fn add_grants(&mut self, key: u64, grants: Vec<proto::Grant>) {
        if self.role.hosts_actors() && !grants.is_empty() {
            self.grants.insert(key, grants);
        }
    }

    /// Drops the grants of an actor that has ended, because no other holder may use them.
    pub(super) fn drop_grant(&mut self, key: u64) {
        self.grants.remove(&key);
    }

    pub(super) fn add_shrinks(&mut self, shrinks: Vec<proto::Shrink>) {
        if !self.given_up {
            self.shrinks.extend(shrinks.into_iter().map(|s| ((s.campaign, s.incarnation, s.number), s)));
        }
    }

    pub(super) fn add_checkpoint(&mut self, key: u64, checkpoint: proto::Checkpoint) {
        if self.role.hosts_actors() && !self.given_up {
            self.checkpoints.insert(key, checkpoint);
        }
    }

    /// Whether all shrinks and checkpoints are applied.
    pub(super) fn is_settled(&self) -> bool {
        self.given_up || self.unanswered == 0 && self.shrinks.is_empty() && self.checkpoints.is_empty()
    }

    /// When the next tick is due even without traffic.
    pub(super) fn due_ms(&self) -> u64 {
        let pending = !(self.grants.is_empty() && self.interim_grants.is_empty() && self.shrinks.is_empty());
        let pending = if pending && self.role == Role::Leading { 0 } else { u64::MAX };
        self.close_due_ms.min(pending)
    }

    /// Proposes all pending requests as one entry, in id order, unless one is in flight.
    pub(super) fn maybe_propose(&mut self, supervisor: &ActorRef<ShardMessage>) {
        // A full disk stops grants, because each one causes further entries. So does a clock that could date placements
        // into a final statement. Shrinks and deletions still go through.
        let grants_per_entry = if self.host.disk_full() || self.clock.is_far_behind() { 0 } else { GRANTS_PER_ENTRY };
        let no_grants = grants_per_entry == 0 || self.grants.is_empty() && self.interim_grants.is_empty();
        let nothing = no_grants && self.shrinks.is_empty() && self.checkpoints.is_empty();
        let pause = self.clock.monotonic_ms() < self.retry_at_ms;
        if self.in_flight.is_some() || nothing || pause || self.role == Role::Isolated {
            return;
        }
        let mut grants = take_first(&mut self.grants, grants_per_entry);
        let interim_grants = take_first(&mut self.interim_grants, grants_per_entry);
        let requested: Vec<_> = grants.values().flatten().copied().collect();
        self.in_flight = Some(grants.keys().copied().collect());
        self.unanswered += 1;
        grants.extend(interim_grants.iter().map(|(key, grant)| (*key, vec![*grant])));
        let shrinks: Vec<_> = take_first(&mut self.shrinks, SHRINKS_PER_ENTRY).into_values().collect();
        let level = feature::level(&self.host.directory().borrow());
        let checkpoints = take_first(&mut self.checkpoints, CHECKPOINTS_PER_ENTRY).into_values();
        let tick = proto::Tick {
            now_ms: self.clock.now_ms(),
            shrinks: shrinks.clone(),
            grants: grants.into_values().flatten().collect(),
            checkpoints: checkpoints.collect(),
            freezes_terms: true,
            keeps_terms: true,
            follows_late_reports: true,
            allows_many_holders: true,
            ends_late_reserves: true,
            caps_claims: level >= feature::CAPPED_CLAIMS,
            ahead_ms: GRANT_AHEAD_MS,
            life_max_ms: self.settings.allowance_life_max_ms,
        };
        let host = self.host.clone();
        let shard = self.shard.id;
        let metrics = self.metrics.clone();
        let supervisor = supervisor.clone();
        let session = self.session;
        let leading = self.role == Role::Leading;
        let command = proto::Command { kind: Some(proto::command::Kind::Tick(tick)) }.encode_to_vec();
        self.host.tasks().finite("propose_tick", async move {
            let deadline = Instant::now() + ENTRY_TIMEOUT;
            let result = if leading {
                host.propose(shard, command.into(), deadline).await
            } else {
                host.submit(shard, command.into(), deadline).await
            };
            let outcome = match result {
                Ok(applied) => {
                    let reply = proto::Reply::decode(applied.reply).expect("the book's own reply decodes");
                    reply.grants.iter().for_each(|grant| metrics.grant(grant.status()));
                    metrics.shrinks.inc_by(shrinks.len() as u64);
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
            };
            let interim_grants = interim_grants.into_values().collect();
            let result = EntryResult { session, outcome, grants: requested, interim_grants, shrinks };
            // An error means that the supervisor ended.
            drop(supervisor.send_message(ShardMessage::EntryDone(result)));
        });
    }

    /// An entry is done. Returns whether it belongs to this session. Shrinks are idempotent: they are proposed again
    /// unless they were surely applied.
    pub(super) fn entry_done(
        &mut self,
        supervisor: &ActorRef<ShardMessage>,
        session: u64,
        outcome: EntryOutcome,
        shrinks: Vec<proto::Shrink>,
    ) -> bool {
        let current = session == self.session;
        self.unanswered -= 1;
        if current {
            self.in_flight = None;
        }
        if outcome == EntryOutcome::Applied {
            if current {
                (self.failures, self.retry_at_ms) = (0, 0);
            }
            return current;
        }
        self.add_shrinks(shrinks);
        if outcome == EntryOutcome::Stopping {
            self.give_up();
        } else if current {
            let pause = RETRY.after(self.failures);
            self.failures = self.failures.saturating_add(1);
            self.retry_at_ms = self.clock.monotonic_ms() + pause.as_millis() as u64;
            if self.role == Role::Following && self.failures >= FORWARD_TRIES {
                self.shrinks.clear();
            }
            // A follower gets no ticks, and neither does a node that is stopping.
            supervisor.send_after(pause, || ShardMessage::Retry);
        }
        current
    }

    /// Proposes a closing if one is due, the grace is over, the clock is trusted and the cluster's settings are
    /// confirmed. The command carries the settings: all replicas close by the same ones.
    ///
    /// The leader closes each allowance later by the longest time that a node holds a patient report. A report that
    /// arrives just before its token expires therefore still bills.
    pub(super) fn maybe_close(&mut self, supervisor: &ActorRef<ShardMessage>, now_ms: u64) {
        let purge_after_ms = self.settings.purge_after_ms.saturating_add(self.clock.unverified_ms());
        // Read before the settings, because a change of settings is marked after it.
        let dirty = self.shard.take_due_dirty();
        let settings = self.cluster_settings.get();
        let ClusterSettings { skew_margin_ms, close_grace_ms, retry_window_ms, .. } = settings;
        if dirty {
            let book = self.shard.book();
            let due_ms = book.next_maintenance_due_ms(skew_margin_ms, retry_window_ms, purge_after_ms);
            // Only closings move shard time, which the digests follow. A shard that delivers gets one in each period.
            let digest_ms =
                (book.totals().open_micros > 0).then(|| self.shard.digests.next_period_ms(book.shard_time_ms()));
            self.close_due_ms =
                due_ms.into_iter().chain(digest_ms).min().unwrap_or(u64::MAX).saturating_add(WAIT_MAX_MS);
        }
        let leads_for_ms = self.clock.monotonic_ms().saturating_sub(self.leads_since_ms);
        let quiet = self.role != Role::Leading || leads_for_ms < close_grace_ms && !mutant!(GraceSkipped);
        let trusted = self.clock_trusted(now_ms, skew_margin_ms) && self.cluster_settings.confirmed();
        if self.closing_in_flight || quiet || now_ms < self.close_due_ms || !trusted {
            return;
        }
        self.closing_in_flight = true;
        let now_ms = now_ms.saturating_sub(WAIT_MAX_MS);
        let close = proto::CloseExpired { now_ms, skew_margin_ms, retry_window_ms, purge_after_ms };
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

    /// A closing is done.
    pub(super) fn closed(&mut self, session: u64) {
        self.closing_in_flight &= session != self.session;
    }

    /// Whether the node's clock is trusted and shard time is not ahead of it.
    fn clock_trusted(&self, now_ms: u64, skew_margin_ms: u64) -> bool {
        let ahead = self.shard.book().shard_time_ms() > now_ms + skew_margin_ms;
        self.shard.set_time_ahead(ahead);
        !ahead && self.clock.trusted()
    }
}
