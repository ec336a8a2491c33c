//! A shard with a real log and simulated changes of leadership.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use andante_base::{
    clock::NodeClock,
    metrics::Metrics,
    settings::{ClusterSettings, Settings, SettingsInForce, VersionedSettings},
};
use andante_campaign::{
    controller::schedule::Moment,
    proto::{Command, Create, Grant, Holder, Kind, Outcome, Reply, SetShardTime, Settle, Shrink, Spec, command},
    token::campaign_key,
};
use andante_cluster::{
    Machine, ShardId,
    env::{Clock, Env},
    host::HostConfig,
    storage::memory::MemoryStores,
};
use andante_virtual_time::{Inline, Pipes, SeededRng, VirtualClock};
use prost::Message;
use tokio::time::Instant;
use tonic::service::Routes;

use super::*;
use crate::{
    cell::{Cell, OptInAccess, ScoreQuery, TakeRefused, Taken, track_key},
    shard::{BookMachine, CellObserver, Shard},
};

const SHARD: ShardId = ShardId(0);
const HOUR_MS: u64 = 3_600_000;
const PRICE_MICROS: u64 = 1_000;
/// A node that led before.
const OTHER: Holder = Holder { node_id: 9, boot_id: 1, cell_epoch: 1 };
const LEADER: fn(u64) -> Leadership = |term| Leadership::Leader { term };
const ANOTHER: Leadership = Leadership::Follower { leader: Some(9) };
const NO_LEADER: Leadership = Leadership::Follower { leader: None };

struct NoCatalog;

impl CellObserver for NoCatalog {
    fn published(&self, _: &Arc<Cell>) {}
    fn removed(&self, _: &Arc<Cell>) {}
    fn stamped(&self, _: ShardId) {}
    fn applied(&self, _: ShardId, _: u64) {}
    fn leaving(&self, _: ShardId) {}
    fn restored(&self, _: ShardId) {}
}

struct Stage {
    host: Arc<Host>,
    stores: Arc<MemoryStores>,
    shard: Arc<Shard>,
    clock: Arc<NodeClock>,
    metrics: Arc<Metrics>,
    leadership: watch::Sender<Leadership>,
    supervisor: ActorRef<ShardMessage>,
    _dir: tempfile::TempDir,
}

impl Stage {
    async fn start() -> Self {
        Self::start_with(SettingsInForce::fixed(ClusterSettings::default())).await
    }

    async fn start_with(cluster_settings: SettingsInForce) -> Self {
        Self::start_with_settings(Settings::default(), cluster_settings).await
    }

    async fn start_with_settings(settings: Settings, cluster_settings: SettingsInForce) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let clock: Arc<dyn Clock> = Arc::new(VirtualClock::default());
        let stores = Arc::new(MemoryStores::default());
        let env = Env {
            clock: clock.clone(),
            network: Arc::new(Pipes),
            rng: Arc::new(SeededRng),
            blocking: Arc::new(Inline),
            stores: stores.clone(),
        };
        let shard = Shard::new(SHARD, 100, Arc::new(NoCatalog));
        let machine = shard.clone();
        let factory = Arc::new(move |_| Box::new(BookMachine::new(machine.clone(), None)) as Box<dyn Machine>);
        let config = HostConfig { shards: Some(1), ..HostConfig::new(dir.path()) };
        let host = Arc::new(Host::start(env, config, factory, Routes::default()).await.expect("starts"));
        let leads = |now: &Leadership| matches!(now, Leadership::Leader { .. });
        host.leadership(SHARD).wait_for(leads).await.expect("leads");
        let clock = Arc::new(NodeClock::new(clock, cluster_settings.clone()));
        clock.verify(clock.now_ms());
        let metrics = Arc::new(Metrics::new());
        let (leadership, news) = watch::channel(NO_LEADER);
        let args = ShardArgs {
            shard: shard.clone(),
            host: host.clone(),
            leadership: news,
            clock: clock.clone(),
            settings: Arc::new(Settings { max_restarts: 1, ..settings }),
            cluster_settings,
            metrics: metrics.clone(),
        };
        let (supervisor, _) = Actor::spawn(None, ShardSupervisor, args).await.expect("starts");
        Self { host, stores, shard, clock, metrics, leadership, supervisor, _dir: dir }
    }

    async fn apply(&self, kind: command::Kind) -> Reply {
        let command = Command { kind: Some(kind) }.encode_to_vec();
        let deadline = Instant::now() + Duration::from_secs(10);
        let applied = self.host.propose(SHARD, command.into(), deadline).await.expect("is applied");
        Reply::decode(applied.reply).expect("decodes")
    }

    /// A campaign; `active`: another node has handed out its tokens until now. With a name that begins with "long" its
    /// allowances last for minutes.
    async fn campaign(&self, name: &str, active: bool) -> u64 {
        self.campaign_from(name, active, self.clock.now_ms() - HOUR_MS).await
    }

    async fn campaign_from(&self, name: &str, active: bool, start_ms: u64) -> u64 {
        let now_ms = self.clock.now_ms();
        let spec = Spec {
            name: name.into(),
            owner: "label".into(),
            tracks: vec!["track".into()],
            start_ms,
            end_ms: now_ms + HOUR_MS,
            budget_micros: 1_000_000 * PRICE_MICROS,
            price_micros: PRICE_MICROS,
            billable: Kind::Stream.into(),
            min_stream_ms: 30_000,
            hold_ms: if name.starts_with("long") { HOUR_MS } else { 10_000 },
            boost_cap: 1.0,
            expected_billable_share: 0.5,
            ..Default::default()
        };
        let reply =
            self.apply(command::Kind::Create(Create { request_id: "r".into(), spec: Some(spec), now_ms })).await;
        let incarnation = reply.campaign.expect("was created").incarnation;
        let key = campaign_key(name);
        if active {
            let grants = vec![Grant {
                campaign: key,
                incarnation,
                number: 1,
                n: 10,
                holder: Some(OTHER),
                issue_until_ms: now_ms + 5_000,
                day: None,
            }];
            self.apply(command::Kind::Tick(andante_campaign::proto::Tick { now_ms, grants, ..Default::default() }))
                .await;
        }
        key
    }

    fn cell(&self, key: u64) -> Arc<Cell> {
        self.shard.cell(key).expect("it is there")
    }

    fn take(&self, key: u64) -> Result<Taken, TakeRefused> {
        self.take_at(key, self.clock.now_ms())
    }

    fn take_at(&self, key: u64, now_ms: u64) -> Result<Taken, TakeRefused> {
        self.cell(key).take(&self.query_at(now_ms))
    }

    fn query_at(&self, now_ms: u64) -> ScoreQuery<'static> {
        ScoreQuery {
            now_ms,
            monotonic_ms: self.clock.monotonic_ms(),
            listener: 1,
            surface: 0,
            market: *b"DE",
            is_dry_run: false,
            typical_relevance: 1.0,
            history: None,
            skip_margin: 0.3,
            opt_ins: OptInAccess::NoLimit,
            seed: 0,
        }
    }

    fn open_micros(&self, key: u64) -> u64 {
        self.shard.book().campaign(key).expect("it is there").ledger.open_micros()
    }

    fn tick(&self) {
        self.supervisor.send_message(ShardMessage::Tick).expect("it runs");
    }

    async fn until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let waited = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), waited).await.expect(what);
    }

    async fn until_taken_over(&self) {
        let have_tokens = || self.shard.cells().iter().all(|cell| cell.tokens().block().is_some());
        self.until("all cells have tokens", have_tokens).await;
    }

    async fn until_parked(&self, actors: i64) {
        let are_parked = || {
            self.tick();
            (self.metrics.actors_alive.get(), self.metrics.actor_tasks.get()) == (actors, 0)
        };
        self.until("actors are parked", are_parked).await;
    }

    /// Returns when the supervisor has handled all messages that were sent to it before.
    async fn until_handled(&self) {
        let no_campaign = 0;
        let reply = self.supervisor.call(|reply| ShardMessage::Crash(no_campaign, reply), None).await;
        assert!(reply.expect("it runs").is_success());
    }

    /// Its cells give back what they have left, as if the node stopped.
    async fn give_back(&self) {
        let shrink = |cell: Arc<Cell>| cell.follower().final_report(OTHER, Moment { now_ms: 0, monotonic_ms: 0 }).1;
        let shrinks = self.shard.cells().into_iter().flat_map(shrink).collect();
        self.apply(command::Kind::Tick(andante_campaign::proto::Tick { shrinks, ..Default::default() })).await;
    }

    async fn lead(&self, term: u64) {
        self.leadership.send_replace(LEADER(term));
        self.until("it leads", || self.shard.role() == Role::Leading).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_hands_out_for_active_campaigns_before_their_actors_start() {
    let stage = Stage::start().await;
    let active = [stage.campaign("a1", true).await, stage.campaign("a2", true).await];
    let dormant = stage.campaign("d1", false).await;
    assert_eq!(stage.take(active[0]), Err(TakeRefused::NoAllowance), "a follower has nothing to hand out");

    stage.lead(1).await;
    stage.until("cells hand out", || active.iter().all(|key| stage.cell(*key).tokens().block().is_some())).await;
    let first = stage.take(active[0]).expect("hands out");
    assert_eq!(stage.metrics.actors_alive.get(), 0);

    stage.tick();
    stage.until("actors are started", || stage.metrics.actors_alive.get() == 2).await;
    let second = stage.take(active[0]).expect("hands out");
    assert_eq!((second.number, second.sequence), (first.number, first.sequence + 1), "the actor continues");
    assert_eq!(stage.take(dormant), Err(TakeRefused::NotServing), "it has no traffic");
}

#[tokio::test(start_paused = true)]
async fn a_tick_before_the_takeover_is_applied_leaves_no_campaign_without_an_actor() {
    let stage = Stage::start().await;
    let key = stage.campaign("a1", true).await;
    let sync_time = Duration::from_millis(150);
    stage.stores.set_sync_time(sync_time, sync_time, Arc::new(SeededRng));
    stage.lead(1).await;
    stage.tick();
    stage.until_handled().await;
    assert!(stage.cell(key).tokens().block().is_none(), "the tick came first");
    stage.until_parked(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_closes_by_the_current_cluster_settings_once_they_are_confirmed() {
    let versioned = |revision, skew_margin_ms, close_grace_ms| VersionedSettings {
        settings: ClusterSettings { skew_margin_ms, close_grace_ms, ..ClusterSettings::default() },
        revision,
    };
    let in_force = SettingsInForce::new(versioned(1, 100, 0));
    let stage = Stage::start_with(in_force.clone()).await;
    let key = stage.campaign("c1", false).await;
    let incarnation = stage.shard.book().campaign(key).expect("it is there").incarnation;
    // Its last token has expired 25 s ago.
    let now_ms = stage.clock.now_ms() - 40_000;
    let holder = Some(OTHER);
    let issue_until_ms = now_ms + 5_000;
    let grants = vec![Grant { campaign: key, incarnation, number: 1, n: 10, holder, issue_until_ms, day: None }];
    stage.apply(command::Kind::Tick(andante_campaign::proto::Tick { now_ms, grants, ..Default::default() })).await;
    assert_eq!(stage.open_micros(key), 10 * PRICE_MICROS);
    stage.lead(1).await;

    let closes_nothing = async |why: &str| {
        stage.shard.mark_due_dirty();
        for _ in 0..20 {
            stage.tick();
        }
        stage.until_handled().await;
        // A closing would stand in the log before this.
        stage.apply(command::Kind::Tick(andante_campaign::proto::Tick::default())).await;
        assert!(stage.shard.book().campaign(key).expect("it is there").open.contains_key(&1), "{why}");
    };
    closes_nothing("there may be newer settings").await;
    in_force.advance(versioned(2, 60_000, 0));
    in_force.confirm();
    closes_nothing("a longer margin").await;
    in_force.advance(versioned(3, 100, 600_000));
    closes_nothing("a longer grace").await;
    in_force.advance(versioned(4, 100, 0));
    stage.shard.mark_due_dirty();
    stage.tick();
    stage.until("it closes", || stage.metrics.allowances_closed.get() == 1).await;
    let lag_ms = stage.clock.now_ms() - stage.shard.book().shard_time_ms();
    assert!(lag_ms >= crate::shard::batching::WAIT_MAX_MS, "a waiting report must not become late: {lag_ms} ms");
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_races_with_a_correction_of_shard_time_lives_no_longer_than_the_setting() {
    const LIFE_MAX_MS: u64 = 5_000;
    const AHEAD_MS: u64 = 20_000;
    let settings = Settings { allowance_life_max_ms: LIFE_MAX_MS, ..Settings::default() };
    let stage = Stage::start_with_settings(settings, SettingsInForce::fixed(ClusterSettings::default())).await;
    let key = stage.campaign("a1", true).await;
    let now_ms = stage.clock.now_ms();
    stage.apply(command::Kind::SetShardTime(SetShardTime { now_ms: now_ms + AHEAD_MS })).await;
    let sync_time = Duration::from_millis(150);
    stage.stores.set_sync_time(sync_time, sync_time, Arc::new(SeededRng));

    // The new leader dates its grant while the correction waits for the disk.
    tokio::join!(biased; stage.apply(command::Kind::SetShardTime(SetShardTime { now_ms })), stage.lead(1));
    let life_ms = || {
        let book = stage.shard.book();
        let allowance = book.campaign(key)?.open.get(&2)?;
        Some(allowance.issue_until_ms - allowance.granted_ms)
    };
    stage.until("the grant is applied", || life_ms().is_some()).await;
    assert_eq!(life_ms(), Some(LIFE_MAX_MS));
}

#[tokio::test(start_paused = true)]
async fn a_supervisor_that_ends_seals_the_cells_it_holds() {
    let stage = Stage::start().await;
    let key = stage.campaign("a1", true).await;
    stage.lead(1).await;
    stage.until("it hands out", || stage.take(key).is_ok()).await;
    stage.supervisor.kill();
    stage.until("it hands out nothing", || stage.take(key).is_err()).await;
    assert_eq!(stage.cell(key).tokens().take_shrinks().len(), 1, "for its successor to give back");
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leaders_cells_go_on_with_what_they_have() {
    let stage = Stage::start().await;
    let with_actor = stage.campaign("a1", true).await;
    let without = stage.campaign("a2", true).await;
    let others = stage.open_micros(with_actor);
    stage.lead(1).await;
    stage.until_taken_over().await;
    stage.tick();
    stage.until("actors are started", || stage.metrics.actors_alive.get() == 2).await;
    // One more that was granted an allowance in the next term, and has no actor yet.
    assert!(stage.cell(without).tokens().block().is_some());
    for key in [with_actor, without] {
        stage.take(key).expect("hands out");
        assert!(stage.open_micros(key) > others + PRICE_MICROS);
    }

    stage.leadership.send_replace(ANOTHER);
    stage.until("actors end", || stage.metrics.actors_alive.get() == 0).await;
    assert!(!stage.shard.hosts_actors());
    for key in [with_actor, without] {
        assert_eq!(stage.take(key).expect("hands out").sequence, 1, "the same allowance");
    }
    stage.give_back().await;
    for key in [with_actor, without] {
        assert_eq!(stage.open_micros(key), others + 2 * PRICE_MICROS, "only what was handed out is reserved");
        assert_eq!(stage.take(key), Err(TakeRefused::NoAllowance));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_hands_out_what_it_has_and_proposes_nothing() {
    let stage = Stage::start().await;
    let key = stage.campaign("a1", true).await;
    stage.lead(1).await;
    stage.until_taken_over().await;
    stage.tick();
    stage.until("an actor is started", || stage.metrics.actors_alive.get() == 1).await;

    stage.leadership.send_replace(NO_LEADER);
    stage.until("it is isolated", || stage.shard.role() == Role::Isolated).await;
    assert!(stage.shard.hosts_actors());
    let applied = stage.host.status(SHARD).applied;
    let before = stage.take(key).expect("hands out");
    for _ in 0..20 {
        stage.tick();
    }
    stage.until_handled().await;
    assert_eq!(stage.host.status(SHARD).applied, applied);

    for term in [1, 2] {
        stage.lead(term).await;
        stage.leadership.send_replace(NO_LEADER);
        stage.until("it is isolated", || stage.shard.role() == Role::Isolated).await;
    }
    stage.lead(2).await;
    let after = stage.take(key).expect("hands out");
    assert_eq!((after.number, after.sequence), (before.number, before.sequence + 1), "its allowance is still its own");
}

#[tokio::test(start_paused = true)]
async fn leading_again_and_again_leaves_nothing_behind_and_repeats_no_token() {
    let stage = Stage::start().await;
    let keys = [stage.campaign("a1", true).await, stage.campaign("a2", true).await];
    let others = stage.open_micros(keys[0]);
    let mut taken = BTreeSet::new();
    for term in 1..60 {
        stage.leadership.send_replace(LEADER(term));
        if term % 3 > 0 {
            stage.until("it hands out", || stage.cell(keys[0]).tokens().block().is_some()).await;
        }
        for key in keys {
            if let Ok(token) = stage.take(key) {
                assert!(taken.insert((key, token.number, token.sequence)), "a token was handed out twice");
            }
        }
        if term % 2 > 0 {
            stage.tick();
        }
        stage.leadership.send_replace(if term % 5 == 0 { NO_LEADER } else { ANOTHER });
        if term % 7 > 0 {
            tokio::task::yield_now().await;
        }
    }
    stage.leadership.send_replace(ANOTHER);
    stage.until("it follows", || stage.shard.role() == Role::Following).await;
    stage.until("actors end", || stage.metrics.actors_alive.get() == 0).await;
    stage.give_back().await;
    for key in keys {
        let handed_out = taken.iter().filter(|(campaign, ..)| *campaign == key).count() as u64;
        let left = others + handed_out * PRICE_MICROS;
        stage.until("only what was handed out is reserved", || stage.open_micros(key) == left).await;
    }
    assert!(taken.len() > 20, "{}", taken.len());
}

#[tokio::test(start_paused = true)]
async fn a_drained_follower_has_nothing_to_give_back() {
    let stage = Stage::start().await;
    let key = stage.campaign("a1", true).await;
    stage.lead(1).await;
    stage.until("it hands out", || stage.take(key).is_ok()).await;
    stage.leadership.send_replace(ANOTHER);
    stage.supervisor.call(ShardMessage::Drain, None).await.expect("drains");
    stage.leadership.send_replace(LEADER(2));
    stage.until("it leads, and starts nothing any more", || stage.shard.role() == Role::Leading).await;
    assert!(stage.cell(key).tokens().block().is_none());
}

#[tokio::test(start_paused = true)]
async fn outcomes_that_share_a_command_are_as_many_writes() {
    let stage = Stage::start().await;
    let before = stage.shard.writes();
    stage.apply(command::Kind::Settle(Settle { outcomes: vec![Outcome::default(); 3], ..Settle::default() })).await;
    assert_eq!(stage.shard.writes(), before + 3);
    stage.campaign("a1", false).await;
    assert_eq!(stage.shard.writes(), before + 4);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_grants_nothing_to_a_campaign_in_quarantine() {
    let stage = Stage::start().await;
    let good = stage.campaign("a1", true).await;
    let bad = stage.campaign("a2", true).await;
    stage.lead(1).await;
    stage.until("it hands out", || stage.take(bad).is_ok()).await;
    stage.tick();
    stage.until("actors are started", || stage.metrics.actors_alive.get() == 2).await;
    stage.supervisor.call(|reply| ShardMessage::Crash(bad, reply), None).await.expect("crashes");
    stage.until("it is quarantined", || stage.metrics.actors_quarantined.get() == 1).await;
    // No quorum for a while, then a term of its own: what it knows of its actors stays.
    stage.leadership.send_replace(NO_LEADER);
    stage.lead(2).await;
    stage.tick();
    stage.take(good).expect("hands out");
    assert_eq!(stage.take(bad), Err(TakeRefused::NotServing));
    assert_eq!(stage.cell(bad).state(), HolderState::Quarantined);

    stage.leadership.send_replace(ANOTHER);
    stage.until("its quarantine is forgotten", || stage.metrics.actors_quarantined.get() == 0).await;
    stage.lead(3).await;
    stage.until("it is restarted", || stage.take(bad).is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn an_allowance_that_comes_when_its_actor_has_ended_is_given_back() {
    let stage = Stage::start().await;
    let key = stage.campaign("a1", false).await;
    for round in 0..30 {
        stage.lead(round + 1).await;
        let now_ms = stage.clock.now_ms();
        let monotonic_ms = stage.clock.monotonic_ms();
        let query = ScoreQuery {
            now_ms,
            monotonic_ms,
            listener: 1,
            surface: 0,
            market: *b"DE",
            is_dry_run: false,
            typical_relevance: 1.0,
            history: None,
            skip_margin: 0.3,
            opt_ins: OptInAccess::NoLimit,
            seed: 0,
        };
        let _ = stage.cell(key).bid(&query, track_key("track"), 1.0);
        stage.tick();
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        stage.leadership.send_replace(ANOTHER);
        stage.until("it follows", || stage.shard.role() == Role::Following).await;
    }
    stage.until("actors end", || stage.metrics.actors_alive.get() == 0).await;
    stage.give_back().await;
    stage.until("nothing is reserved", || stage.open_micros(key) == 0).await;
    assert!(stage.shard.book().campaign(key).expect("it is there").next_allowance > 1, "some were granted");
}

#[tokio::test(start_paused = true)]
async fn a_campaign_has_tokens_when_its_flight_begins_and_not_before() {
    let stage = Stage::start().await;
    let start_ms = stage.clock.now_ms() + 50_000;
    let soon = stage.campaign_from("soon", false, start_ms).await;
    let later = stage.campaign_from("later", false, start_ms + HOUR_MS / 2).await;
    stage.lead(1).await;
    stage.tick();
    stage.until("it has an allowance", || stage.cell(soon).tokens().block().is_some()).await;
    assert_eq!(stage.take_at(soon, start_ms - 1), Err(TakeRefused::NotServing));
    assert_eq!(stage.take_at(soon, start_ms).expect("hands out").sequence, 0);
    assert!(!stage.cell(later).was_used());
}

#[tokio::test(start_paused = true)]
async fn a_campaign_that_is_asked_for_now_wakes_before_a_crowd_that_waits() {
    let stage = Stage::start().await;
    let mut keys = BTreeSet::new();
    for number in 0..1_000 {
        keys.insert(stage.campaign(&format!("c{number}"), false).await);
    }
    let last = keys.pop_last().expect("there are some");
    stage.lead(1).await;
    keys.iter().for_each(|key| stage.cell(*key).schedule().wake());
    stage.tick();
    stage.until("some wake", || stage.metrics.actors_alive.get() > 0).await;
    stage.cell(last).schedule().wake();
    stage.tick();
    stage.until("it has an actor", || stage.cell(last).state() == HolderState::Running).await;
    assert!(stage.metrics.actors_alive.get() < 500);
    stage.until_parked(1_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_campaign_whose_claim_waits_wakes_before_a_crowd_that_has_traffic_at_the_same_tick() {
    let stage = Stage::start().await;
    let mut keys = BTreeSet::new();
    for number in 0..1_000 {
        keys.insert(stage.campaign(&format!("c{number}"), false).await);
    }
    let winner = stage.cell(keys.pop_last().expect("there are some"));
    stage.lead(1).await;
    stage.until("the node leads", || winner.shard.hosts_actors()).await;
    keys.iter().for_each(|key| stage.cell(*key).schedule().wake());
    let claimed = winner.claim(&stage.query_at(stage.clock.now_ms()), winner.view().settings.revision as u32, || true);
    assert_eq!(claimed.err(), Some(crate::cell::ClaimRefused::NotYet));
    stage.tick();
    stage.until("it has an actor", || winner.state() == HolderState::Running).await;
    assert!(stage.metrics.actors_alive.get() < 500);
    stage.until_parked(1_000).await;
}

#[tokio::test(start_paused = true)]
async fn actors_that_are_due_at_once_take_turns_while_all_cells_hand_out() {
    let stage = Stage::start().await;
    let mut keys = Vec::new();
    for number in 0..1_000 {
        keys.push(stage.campaign(&format!("long{number}"), true).await);
    }
    stage.lead(1).await;
    stage.until_parked(1_000).await;
    // A slow supervisor may still have ticks in its mailbox, and each of them would step more actors.
    stage.until_handled().await;
    let shrink = Shrink { holder: Some(OTHER), ..Shrink::default() };
    for key in &keys {
        stage.cell(*key).traffic().taken(PRICE_MICROS);
        // With something to pass on it is due now.
        stage.cell(*key).tokens().add_shrinks(vec![shrink]);
    }
    let waiting = || keys.iter().filter(|key| stage.cell(**key).traffic().takes() > 0).copied().collect::<Vec<_>>();
    stage.tick();
    stage.until_handled().await;
    // A cell hangs after a minute only if its actor has a pending tick. Once none would, all ticked actors have
    // stepped.
    let long_after_ms = stage.clock.monotonic_ms() + 60_000;
    let none_hangs = || waiting().iter().all(|key| stage.cell(*key).tokens().can_issue(long_after_ms));
    stage.until("the cells of waiting actors issue tokens", none_hangs).await;
    // The quota is at least 32. However fast the machine is, starting 1,000 actors raises it from 128 to less than 300.
    assert!((700..=968).contains(&waiting().len()), "{} wait after one tick", waiting().len());
    let all_step = || {
        stage.tick();
        waiting().is_empty()
    };
    stage.until("all step", all_step).await;
}

#[tokio::test(start_paused = true)]
async fn a_parked_actor_stays_the_holder_and_fails_and_retires_as_any_other() {
    let stage = Stage::start().await;
    let good = stage.campaign("long1", true).await;
    let bad = stage.campaign("long2", true).await;
    let others = stage.open_micros(good);
    stage.lead(1).await;
    stage.until_parked(2).await;
    let first = stage.take(good).expect("hands out");
    stage.cell(good).schedule().wake_now();
    let has_stepped = || {
        stage.tick();
        stage.cell(good).traffic().takes() == 0
    };
    stage.until("it steps", has_stepped).await;
    stage.until_parked(2).await;
    assert_eq!(stage.take(good), Ok(Taken { sequence: first.sequence + 1, ..first }));
    assert!(stage.shard.stranded.total_micros() > 0);

    stage.supervisor.call(|reply| ShardMessage::Crash(bad, reply), None).await.expect("crashes");
    stage.until("it is quarantined", || stage.metrics.actors_quarantined.get() == 1).await;
    assert!(stage.cell(bad).tokens().block().is_none());
    stage.supervisor.call(ShardMessage::Drain, None).await.expect("drains");
    assert_eq!((stage.open_micros(good), stage.shard.stranded.total_micros()), (others + 2 * PRICE_MICROS, 0));
}

#[tokio::test(start_paused = true)]
async fn a_supervisor_that_ends_seals_the_cells_of_parked_actors() {
    let stage = Stage::start().await;
    let key = stage.campaign("long", true).await;
    stage.lead(1).await;
    stage.until_parked(1).await;
    assert!(stage.cell(key).tokens().block().is_some());
    stage.supervisor.kill();
    stage.until("it is sealed", || stage.cell(key).tokens().block().is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn new_guardrails_hold_at_once_with_and_without_an_actor() {
    let stage = Stage::start().await;
    let keys = [stage.campaign("a1", true).await, stage.campaign("d1", false).await];
    stage.lead(1).await;
    stage.until("one hands out", || stage.cell(keys[0]).tokens().block().is_some()).await;
    for key in keys {
        let before = stage.shard.book().campaign(key).expect("it is there").spec.clone();
        let spec = Some(Spec { boost_cap: 0.25, relevance_floor: 0.5, ..(*before).clone() });
        stage.apply(command::Kind::Update(andante_campaign::proto::Update { spec, ..Default::default() })).await;
        let weights = stage.cell(key).view().weights;
        assert_eq!((weights.boost_cap, weights.relevance_floor), (0.25, 0.5));
    }
}
