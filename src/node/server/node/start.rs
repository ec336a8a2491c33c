//! Starts a node: first the cluster host, then what the directory holds, then the actors and the parts that serve
//! requests.

use std::sync::{Arc, OnceLock, atomic::AtomicBool};

use andante_actor::{
    ShardArgs,
    node::{NodeMessage, NodeSupervisor, send_ticks},
    shard::{Role, ShardTable},
    weeks::MarketWeeks,
};
use andante_base::{
    access::Access,
    clock::NodeClock,
    feature::{PREVIOUS_RELEASE, SAFE_DEFAULTS},
    metrics::Metrics,
    settings::{Settings, SettingsInForce},
    work::Workload,
};
use andante_campaign::token::TokenKeys;
use andante_cluster::{
    Machine, ShardId,
    env::{Blocking, Env},
    host::withheld_level,
    host::{Host, StartError},
};
use andante_macros::boxed;
use andante_management::Management;
use andante_router::{
    Router,
    exchange::Exchange,
    forecast_counts::Counters,
    topology::{self, Catalog, Topology},
};
use anyhow::Context;
use ractor::{Actor, ActorRef};
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Duration, Instant, sleep, timeout_at},
};
use tonic::service::Routes;

use super::{
    Node, NodeConfig, NodeInfo,
    activity::Recorder,
    cluster_settings::{self, Configured},
    condition::OwnCondition,
    keys::{self, KeyLives},
    market_weeks::{self, WeekRecorder},
    peer_service::{self, Parts},
    sampled::Sampled,
    sampler, verified_time,
};

/// The timeout of a start. A single node leads all its shards within moments, unless its disk is slow.
const START_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const CATCH_UP_PAUSE: Duration = Duration::from_millis(5);

impl Node {
    /// Recovers or creates the node's state, joins a cluster if it is configured to, and starts the shards. A single
    /// node leads all of them when this returns; in a larger cluster [`Node::ready`] says what is missing.
    ///
    /// # Errors
    /// The configuration is invalid, the disk or the cluster can't be used, or the start takes too long.
    #[boxed]
    pub async fn start(env: Env, config: NodeConfig) -> anyhow::Result<Node> {
        config.settings.validate()?;
        let settings = Arc::new(config.settings.clone());
        let metrics = Arc::new(Metrics::new());
        let workload = Workload::new(&settings, metrics.clone());
        let catalog = Arc::new(Catalog::default());
        let weeks = Arc::new(MarketWeeks::default());
        let table =
            Arc::new(ShardTable::new(settings.tick_ms, weeks.clone(), catalog.clone(), config.observer.clone()));
        let peer_parts = Arc::new(OnceLock::new());
        let condition = OwnCondition::new(env.clock.clone(), metrics.clone(), config.feature_level);
        let services = peer_service::routes(peer_parts.clone(), workload.clone()).add_service(condition.service());
        let recorder = Recorder::new(&env, &config, metrics.clone());
        let services = services.add_service(recorder.service());
        let host = Arc::new(start_host(&env, &config, table.clone(), services).await?);
        // The actors read the markets' weeks when they start.
        let week_follower = market_weeks::follow(&host, weeks);
        let identity = host.identity();
        let cluster_id = identity.cluster_id;
        let node_id = identity.node_id;
        let boot_id = identity.boot_id;
        let info = NodeInfo { cluster_id, node_id, boot_id, shards: identity.shards, commit: config.commit };
        let shards = (0..info.shards).map(|id| table.get(ShardId(id))).collect();

        let deadline = Instant::now() + START_TIMEOUT;
        let loaded = host.unless_fatal(load_from_directory(&env, &config, &host, deadline)).await;
        let (cluster_settings, clock, keys, access) = loaded.map_err(StartError::Fatal)??;
        metrics.set_cluster_settings(&cluster_settings.get());
        host.set_heal_after(cluster_settings.get().heal_after());
        host.set_balancing(cluster_settings.get().balancing());

        let rows_max = settings.forecast_rows as usize;
        let counters = Counters::load(&config.data_dir, rows_max, clock.clone(), env.blocking.clone()).await;
        let topology = Topology::new(host.clone(), shards, catalog, clock.clone(), env.clock.clone(), metrics.clone());
        let time_file = verified_time::TimeFile::new(clock.clone(), env.blocking.clone(), &config.data_dir);
        verified_time::load(&topology, &time_file).await;
        condition.attach(&topology);
        recorder.begin(&info).await;
        let runtime = config.actors.clone().unwrap_or_else(Handle::current);
        let (supervisor, ticker) = start_actors(&runtime, &topology, &settings, &cluster_settings).await?;
        let router = Router::start(topology.clone(), counters, keys, cluster_settings.clone(), workload.clone());
        let management = Management::new(
            topology.clone(),
            &router,
            access.clone(),
            settings.clone(),
            cluster_settings.clone(),
            workload.clone(),
            env.rng.clone(),
        );
        let exchange = Exchange::new(topology.clone(), settings.tick_ms);
        // From now on the node answers other nodes.
        peer_parts.get_or_init(|| Parts {
            topology: Arc::downgrade(&topology),
            router: Arc::downgrade(&router),
            exchange: Arc::downgrade(&exchange),
            management: Arc::downgrade(&management),
        });
        let mut tasks = start_peer_tasks(&topology, &exchange);
        if host.is_serve_only() {
            tasks.push(host.tasks().vital("forward_counts", router.counters.clone().keep_forwarding(host.clone())));
        } else {
            tasks.push(
                host.tasks().vital("hand_over_counts", router.counters.clone().hand_over_when_leaving(host.clone())),
            );
        }
        let slate_runtime = config.slates.clone().unwrap_or_else(Handle::current);
        let probe = {
            let _entered = slate_runtime.enter();
            host.tasks().vital("probe_load", workload.clone().probe())
        };
        tasks.extend([week_follower, host.tasks().vital("store_time", time_file.clone().keep_stored()), probe]);
        let mut node = Node {
            week_recorder: WeekRecorder::new(host.clone(), router.clone(), clock.clone()),
            info,
            host,
            topology,
            router,
            exchange,
            management,
            clock,
            metrics,
            workload,
            slate_runtime,
            settings,
            cluster_settings,
            supervisor,
            ticker,
            tasks,
            condition,
            time_file,
            recorder,
            access,
            rng: env.rng,
            shared_status: Default::default(),
            leaving: AtomicBool::new(false),
        };
        // A node that was killed just after it joined may have an old directory that lists only the first node.
        let is_only_voter =
            !config.serve_only && node.host.directory().borrow().nodes.keys().all(|voter| *voter == node_id);
        node.start_tasks(config, env.blocking);
        if is_only_voter {
            node.host.unless_fatal(node.wait_until_leading(deadline)).await.map_err(StartError::Fatal)??;
        }
        Ok(node)
    }

    /// Starts the tasks that record requests by market, follow the directory and sample metrics.
    fn start_tasks(&mut self, config: NodeConfig, blocking: Arc<dyn Blocking>) {
        let settings = self.settings.clone();
        let in_force = self.cluster_settings.clone();
        let clock = self.clock.clone();
        let lives = move || KeyLives::of(&settings, &in_force, &clock);
        let tasks = self.host.tasks();
        self.tasks.extend([
            tasks.advisory("record_weeks", self.week_recorder.clone(), WeekRecorder::keep_written),
            tasks.advisory("store_counts", self.router.counters.clone(), Counters::keep_saved),
            tasks.advisory("forget_placements", self.topology.clone(), super::caps::keep_forgetting),
            keys::start(self.topology.clone(), self.router.clone(), self.rng.clone(), lives),
        ]);
        self.tasks.extend(self.management.start_tasks());
        self.tasks.extend(sampler::start(Sampled {
            host: self.host.clone(),
            topology: self.topology.clone(),
            router: self.router.clone(),
            management: self.management.clone(),
            clock: self.clock.clone(),
            metrics: self.metrics.clone(),
            condition: self.condition.clone(),
            recorder: self.recorder.clone(),
            cluster_settings: self.cluster_settings.clone(),
            blocking,
            access: self.access.clone(),
            max_campaigns: self.settings.max_campaigns,
            full_tables: Default::default(),
            client_port: config.client_port.into(),
        }));
        let host = self.host.clone();
        let topology = self.topology.clone();
        let metrics = self.metrics.clone();
        let configured = Configured { settings: self.settings.cluster(), set_keys: config.set_keys };
        self.tasks.push(cluster_settings::start(host, topology, metrics, self.cluster_settings.clone(), configured));
    }

    /// Whether the cluster's level is too low, and no other node keeps it from rising.
    fn is_upgrading_alone(&self) -> bool {
        let directory = self.host.directory().borrow().clone();
        self.router.feature_level() < PREVIOUS_RELEASE.min(self.host.supported_level())
            && directory.members().count() == 1
            && withheld_level(&directory).is_none()
    }

    async fn wait_until_leading(&self, deadline: Instant) -> anyhow::Result<()> {
        for shard in self.shards() {
            let mut roles = shard.roles();
            let leads = timeout_at(deadline, roles.wait_for(|role| *role == Role::Leading)).await;
            leads.with_context(|| format!("shard {} found no leader", shard.id))??;
        }
        timeout_at(deadline, self.topology.until_ready()).await.context("the catalog did not get in sync")?;
        // A single node can then tell a wrong access token at its first call, and has upgraded older data.
        let caught_up = async {
            while !self.has_caught_up() || self.is_upgrading_alone() {
                sleep(CATCH_UP_PAUSE).await;
            }
        };
        timeout_at(deadline, caught_up).await.context("the directory found no leader")?;
        Ok(())
    }
}

async fn start_host(
    env: &Env,
    config: &NodeConfig,
    table: Arc<ShardTable>,
    services: Routes,
) -> Result<Host, StartError> {
    #[cfg(andante_mutants)]
    let clock = env.clock.clone();
    let factory = Arc::new(move |id| {
        #[cfg(andante_mutants)]
        table.get(id).own_clock.get_or_init(|| clock.clone());
        Box::new(table.machine(id)) as Box<dyn Machine>
    });
    Host::start(env.clone(), config.host_config(), factory, services).await
}

/// Loads the cluster's settings, token keys and access tokens from the directory. A new cluster gets them here.
async fn load_from_directory(
    env: &Env,
    config: &NodeConfig,
    host: &Arc<Host>,
    deadline: Instant,
) -> anyhow::Result<(SettingsInForce, Arc<NodeClock>, TokenKeys, Arc<Access>)> {
    // A cluster of feature level 1 has no settings either, but it has token keys.
    let is_new = !keys::exist(&host.directory().borrow());
    let mut configured = config.settings.cluster();
    if is_new && config.feature_level >= SAFE_DEFAULTS {
        configured = configured.with_safe_defaults();
    }
    let cluster_settings = SettingsInForce::new(cluster_settings::load_or_create(host, configured, deadline).await?);
    let keys = keys::load_or_create(host, &*env.rng, env.clock.now_ms(), deadline).await?;
    let clock = Arc::new(NodeClock::new(env.clock.clone(), cluster_settings.clone()));
    let access = Arc::new(Access::start(host.clone(), clock.clone(), env.rng.clone()));
    access.ensure_operator(&config.data_dir, &*env.rng, &env.blocking, env.clock.now_ms(), deadline).await?;
    Ok((cluster_settings, clock, keys, access))
}

/// Starts the node's supervisor and its ticker on `runtime`. All actors below the supervisor then run there too.
async fn start_actors(
    runtime: &Handle,
    topology: &Topology,
    settings: &Arc<Settings>,
    cluster_settings: &SettingsInForce,
) -> anyhow::Result<(ActorRef<NodeMessage>, JoinHandle<()>)> {
    let Topology { host, shards, clock, metrics, .. } = topology;
    let args = shards.iter().map(|shard| ShardArgs {
        shard: shard.clone(),
        host: host.clone(),
        leadership: host.leadership(shard.id),
        clock: clock.clone(),
        settings: settings.clone(),
        cluster_settings: cluster_settings.clone(),
        metrics: metrics.clone(),
    });
    let spawned = Actor::spawn(None, NodeSupervisor, args.collect());
    let (supervisor, _) = runtime.spawn(spawned).await??;
    let _entered = runtime.enter();
    // The ticks end if the supervisor fails, which then stops the node.
    let ticker = host.tasks().vital("ticks", send_ticks(supervisor.clone(), settings.tick_ms, metrics.clone()));
    Ok((supervisor, ticker))
}

fn start_peer_tasks(topology: &Arc<Topology>, exchange: &Arc<Exchange>) -> Vec<JoinHandle<()>> {
    let on_replica = {
        let exchange = exchange.clone();
        move |shard, in_sync| exchange.set_knows_listeners(shard, in_sync)
    };
    let mut tasks = topology::follow(topology, on_replica);
    tasks.push(topology.host.tasks().vital("exchange", exchange.clone().run()));
    tasks
}
