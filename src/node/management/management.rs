//! Joins the subjects of this crate, and gives the [`requests`](crate::requests) what they need of their node.

use std::sync::Arc;

use andante_base::{
    access::Access,
    blocked::Blocked,
    listener_keys, owners,
    settings::{ClusterSettings, Settings, SettingsInForce},
    work::Workload,
};
use andante_cluster::{
    env::Rng,
    host::{Host, SettingError},
};
use andante_router::{Router, topology::Topology};
use tokio::{sync::Mutex, task::JoinHandle, time::Instant};

use super::{
    Backups, Campaigns, Diagnoses, Feed, Forecasts, OptInParts, Register, Reports, accounts::Accounts,
    requests::opt_in::follow, shard_client::ShardClient,
};
use crate::{
    accounts::{Closing, follow_shards},
    attention::Flagger,
    batch::Batches,
    chores::Findings,
    migration::Migration,
    owner_names::OwnerNames,
    requests::opt_in::paged::Paged,
    restrictions::Enforcer,
};

/// One node's access to the campaigns of the whole cluster.
pub struct Management {
    /// Single campaigns and lists.
    pub campaigns: Arc<Campaigns>,
    /// The track register.
    pub register: Arc<Register>,
    /// The model of forecasts.
    pub forecasts: Arc<Forecasts>,
    /// Checklists and projections.
    pub diagnoses: Arc<Diagnoses>,
    /// The opt-in parts of opt-ins.
    pub opt_in_parts: Arc<OptInParts>,
    /// Change logs, reports and lift.
    pub reports: Arc<Reports>,
    /// The feed and the decision log.
    pub feed: Arc<Feed>,
    /// Whole shards.
    pub backups: Arc<Backups>,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) access: Arc<Access>,
    pub(crate) blocked: Arc<Blocked>,
    pub(crate) shards: ShardClient,
    pub(crate) topology: Arc<Topology>,
    pub(crate) settings: Arc<Settings>,
    cluster_settings: SettingsInForce,
    rng: Arc<dyn Rng>,
    /// The locks of owners, by the hashes of their names. Bookings take turns, so that those of one node neither conflict
    /// nor fence each other.
    pub(crate) bookings: [Mutex<()>; owners::PARTS],
    pub(crate) batches: Batches,
    pub(crate) owner_names: OwnerNames,
    pub(crate) findings: Findings,
    pub(crate) paged: Paged,
}

impl Management {
    /// Gives each subject the parts of the node that it needs.
    pub fn new(
        topology: Arc<Topology>,
        router: &Router,
        access: Arc<Access>,
        settings: Arc<Settings>,
        cluster_settings: SettingsInForce,
        workload: Arc<Workload>,
        rng: Arc<dyn Rng>,
    ) -> Arc<Self> {
        let Router { blocked, decision_log, counters, listener_costs, .. } = router;
        let shards = ShardClient { topology: topology.clone() };
        let accounts = Arc::new(Accounts::new(topology.clone(), shards.clone()));
        let campaigns = Arc::new(Campaigns {
            topology: topology.clone(),
            shards: shards.clone(),
            settings: settings.clone(),
            cluster_settings: cluster_settings.clone(),
            blocked: blocked.clone(),
            accounts: accounts.clone(),
            flags: Default::default(),
        });
        let register =
            Arc::new(Register { topology: topology.clone(), shards: shards.clone(), workload: workload.clone() });
        let forecasts = Arc::new(Forecasts {
            topology: topology.clone(),
            cluster_settings: cluster_settings.clone(),
            blocked: blocked.clone(),
            counters: counters.clone(),
            listener_costs: listener_costs.clone(),
            campaigns: campaigns.clone(),
            models: Default::default(),
        });
        let diagnoses = Arc::new(Diagnoses {
            topology: topology.clone(),
            shards: shards.clone(),
            cluster_settings: cluster_settings.clone(),
            blocked: blocked.clone(),
            campaigns: campaigns.clone(),
            register: register.clone(),
            forecasts: forecasts.clone(),
        });
        let opt_in_parts = Arc::new(OptInParts { topology: topology.clone(), shards: shards.clone() });
        let reports = Arc::new(Reports {
            topology: topology.clone(),
            shards: shards.clone(),
            register: register.clone(),
            cluster_settings: cluster_settings.clone(),
        });
        let feed =
            Arc::new(Feed { topology: topology.clone(), shards: shards.clone(), decision_log: decision_log.clone() });
        let backups =
            Arc::new(Backups { topology: topology.clone(), shards: shards.clone(), workload: workload.clone() });
        Arc::new(Self {
            campaigns,
            register,
            forecasts,
            diagnoses,
            opt_in_parts,
            reports,
            feed,
            backups,
            paged: Paged::default(),
            accounts,
            blocked: blocked.clone(),
            shards,
            topology,
            settings,
            cluster_settings,
            access,
            rng,
            bookings: std::array::from_fn(|_| Mutex::new(())),
            batches: Batches::default(),
            owner_names: OwnerNames::default(),
            findings: Findings::default(),
        })
    }

    /// Starts the tasks that keep the restrictions, the terms of opt-ins, the flags of the campaigns and the accounts up to date.
    pub fn start_tasks(self: &Arc<Self>) -> Vec<JoinHandle<()>> {
        vec![
            self.host().tasks().vital("account_copies", follow_shards(self.accounts.clone())),
            self.start_chore::<Enforcer>(),
            self.start_chore::<follow::TermsKeeper>(),
            self.start_chore::<Flagger>(),
            self.start_chore::<Migration>(),
            self.start_chore::<Closing>(),
        ]
    }

    /// The key that hashes listeners for the feed and the decision log. It is created if there is none.
    ///
    /// # Errors
    /// The directory did not store a new key.
    pub async fn listener_key(&self, deadline: Instant) -> Result<[u8; 32], SettingError> {
        listener_keys::current(self.host(), &*self.rng, deadline).await
    }

    /// A random number for an id that must not repeat.
    pub fn random_id(&self) -> u64 {
        self.rng.u64()
    }

    /// A unique id for a write that this node makes on behalf of a caller.
    pub fn new_request_id(&self) -> String {
        format!("{:016x}{:016x}", self.random_id(), self.random_id())
    }

    pub(crate) fn host(&self) -> &Host {
        &self.topology.host
    }

    /// The time for what callers request, in UTC milliseconds.
    pub(crate) fn agreed_ms(&self) -> u64 {
        self.topology.clock.agreed_ms()
    }

    pub(crate) fn cluster_settings(&self) -> ClusterSettings {
        self.cluster_settings.get()
    }
}
