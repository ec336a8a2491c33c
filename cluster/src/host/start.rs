//! The steps of a start. After a failed step nothing runs and nothing more is changed.

pub(super) mod fence;
mod form;
mod join;
pub(super) mod stores;
mod take_over;

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, OnceLock, atomic::AtomicU64},
};

use bytes::Bytes;
use futures::future::try_join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::service::Routes;

use self::{
    fence::Fence,
    form::{await_membership, form},
    stores::{OpenStores, Restored, boot, open_overflow, open_stores, restore_records},
};
use super::{
    Host,
    address::{find_peers, follow_addresses, keep_record_current, take_addresses},
    auto_balance::auto_balance,
    balance::balance,
    config::{HostConfig, Identity, MachineFactory},
    coordinator::coordinate,
    data_dir::{DataDir, format_of},
    disk::DiskGuard,
    error::StartError,
    gate::Gate,
    group::{Group, Leadership, leaders::LeaderTable},
    handler::Handler,
    load::measure,
    meter::Meter,
    open::Pristine,
    operations::follow_throttle,
    overflow::keep_overflow,
    reconcile::reconcile,
    replicas::follow_directory,
    shared::Shared,
    size::Sizes,
    standing::StandingCell,
    table::GroupTable,
    upgrade::{follow_finalized, level_at_start, obey_hold, record_hold},
    vitals,
    vitals_table::VitalsTable,
};
use crate::{
    GroupId, Machine, ShardId,
    directory::{Directory, DirectoryMachine},
    env::{Env, Incoming},
    fatal::Fatal,
    peer::Peers,
    proto::{NodeIdentity, PutSetting, directory_command, directory_reply},
    raft::{Flusher, types::Member},
    security::{Authority, PeerSecurity, keep_fresh},
    tasks::Tasks,
};

/// What a start has made before anything runs.
struct Prepared {
    restored: Vec<Restored>,
    fence: Fence,
    security: PeerSecurity,
    incoming: Box<dyn Incoming>,
    services: Routes,
}

impl Host {
    /// See [`Host::start`]. Refuses old copies.
    async fn launch(
        env: Env,
        config: HostConfig,
        factory: MachineFactory,
        services: Routes,
    ) -> Result<Self, StartError> {
        // First of all: an address that is in use fails the start before anything is changed.
        let listened = env.network.listen(config.peer_addr).await;
        let incoming = listened.map_err(|source| StartError::Listen { address: config.peer_addr, source })?;
        let address = config.advertise.clone().unwrap_or_else(|| incoming.local_addr().to_string());
        let mut random_id = [0; 16];
        env.rng.fill(&mut random_id);
        let (data, mut identity) = boot(&config, random_id)?;
        let data = Arc::new(data);

        let mut known_peers = Vec::new();
        let mut admission = None;
        if identity.joined && !identity.formed {
            let mut admitted = join::join(&env, &config, &data, &mut identity, &address).await?;
            known_peers = std::mem::take(&mut admitted.peers);
            admission = Some(admitted);
        }
        let cluster_id = identity.cluster_id.as_ref().try_into();
        let cluster_id: [u8; 16] = cluster_id.map_err(|_| StartError::Io {
            what: "identity file",
            source: io::Error::new(io::ErrorKind::InvalidData, "the cluster id must have 16 bytes"),
        })?;
        let security = join::security(&env, &config, cluster_id, identity.node_id, admission).await?;
        let fatal = Fatal::default();
        let tasks = Tasks::new(fatal.clone());
        let peers = Peers::new(&env, cluster_id, identity.node_id, security.clone(), tasks.clone());
        peers.set_addresses(known_peers.into_iter().collect(), 0);

        let (directory_machine, directory) = DirectoryMachine::new();
        let sizes: Arc<Sizes> = Arc::default();
        let directory_machine = sizes.measure(GroupId::DIRECTORY, Box::new(directory_machine));
        let factory: MachineFactory = Arc::new({
            let sizes = sizes.clone();
            move |shard| sizes.measure(shard.group(), factory(shard))
        });
        let (mut stores, restored) =
            restore(&env, &data, &identity, &factory, directory_machine, &directory, &fatal).await?;
        let marks = stores.found.remove(&GroupId::MARKS).unwrap_or_default();
        let disk = DiskGuard::new(config.min_free_bytes);
        let continued =
            restored.iter().filter(|replica| !replica.log.is_pristine()).map(|replica| replica.group).collect();
        let overflow = open_overflow(&env, &data, continued, disk.reserve_bytes()).await?;
        let flusher = Flusher::new(stores.state.clone(), overflow, env.blocking.clone(), fatal.clone());
        let running = vec![tasks.vital("flush_records", flusher.clone().run())];
        let shared = Arc::new(Shared {
            node_id: identity.node_id,
            cluster_id,
            feature_level: config.feature_level,
            working_level: config.working_level,
            announced_level: watch::Sender::new(level_at_start(
                config.feature_level,
                config.hold_upgrade,
                identity.format_version,
            )),
            heal_after_ms: AtomicU64::new(0),
            balancing: watch::Sender::default(),
            zone: config.zone.clone(),
            is_secure: !config.plaintext_peers,
            member: Member { address },
            serve_only: identity.serve_only,
            snapshot_every: config.snapshot_every,
            factory,
            transport: peers.transport(),
            peers,
            stores: stores.group_stores(&env, flusher),
            log: stores.log.clone(),
            gate: Arc::new(Gate::new(fatal, tasks)),
            groups: GroupTable::default(),
            starting_logs: Mutex::new(restored.iter().map(|restored| restored.log.clone()).collect()),
            standing: StandingCell::default(),
            leaders: Arc::new(LeaderTable::new(identity.node_id, identity.shard_count)),
            meter: Meter::default(),
            sizes,
            lost_rows: Mutex::default(),
            disk,
            vitals: VitalsTable::default(),
            balancer_waits: Mutex::default(),
            answerer: OnceLock::new(),
            directory,
            env,
        });
        // From here on, dropping the host ends its tasks.
        let mut host = Self {
            identity: Identity {
                cluster_id,
                incarnation: 0,
                node_id: identity.node_id,
                boot_id: identity.boot_id,
                shards: identity.shard_count,
            },
            buckets: Arc::default(),
            peer_addr: incoming.local_addr(),
            log: stores.log,
            state: stores.state,
            running,
            closed: tokio::sync::Mutex::new(false),
            data: Mutex::new(Some(data.clone())),
            shared: crate::env::Opaque::new(shared),
        };
        let fatal = host.shared.gate.fatal.clone();
        let fence = Fence::open(host.shared.clone(), identity.boot_id, marks)?;
        let ran = host.run(&config, identity, Prepared { restored, fence, security, incoming, services });
        fatal.unless_set(ran).await.map_err(StartError::Fatal)??;
        Ok(host)
    }

    async fn run(
        &mut self,
        config: &HostConfig,
        mut identity: NodeIdentity,
        prepared: Prepared,
    ) -> Result<(), StartError> {
        let Prepared { restored, mut fence, security, incoming, services } = prepared;
        let shared = self.shared.clone();
        let tasks = shared.gate.tasks.clone();
        let forms = !identity.formed && !identity.joined;
        let pristine = if forms { Pristine::Form } else { Pristine::Wait };
        let mut restored = restored.into_iter().map(|restored| restored.into_replica(&shared.stores));
        let Some((replica, log)) = restored.next() else { return Err(StartError::NotJoined) };
        let known = shared.directory.borrow().clone();
        take_addresses(&shared, &known);
        let handler = Arc::new(Handler(Arc::downgrade(&shared)));
        shared.peers.serve(incoming, handler.clone(), services);
        // Before consensus starts: a copy must neither vote nor acknowledge anything.
        fence.admit(config.has_moved).await?;
        let directory = shared.start_group(replica, log, pristine).await?;
        shared.groups.insert(directory.clone());
        shared.peers.link(handler);
        self.running.push(tasks.vital("start_markers", fence.run()));
        self.running.push(tasks.vital("peer_addresses", follow_addresses(shared.clone())));
        self.running.push(tasks.vital("announce_leaders", announce_leaderships(shared.clone())));
        let cluster = if identity.joined && !identity.formed {
            await_membership(&shared).await?
        } else {
            form(&shared, &directory, &identity).await?
        };
        if cluster.shards != identity.shard_count {
            return Err(StartError::ShardCountDiffers { stored: cluster.shards, asked: identity.shard_count });
        }
        self.identity.incarnation = cluster.incarnation;
        self.buckets = shared.directory.borrow().buckets.clone();
        secure(&shared, &directory).await?;
        if let PeerSecurity::Mutual(mutual) = security {
            let clock = shared.env.clock.clone();
            let blocking = shared.env.blocking.clone();
            let dir = config.data_dir.clone();
            let directory = shared.directory.clone();
            self.running.push(
                tasks.vital("peer_certificate", keep_fresh(mutual, dir, directory, shared.node_id, clock, blocking)),
            );
        }
        // All shards at once: their first writes share fsyncs.
        let groups = restored.map(|(replica, log)| shared.start_group(replica, log, pristine));
        for group in try_join_all(groups).await? {
            shared.groups.insert(group);
        }
        shared.starting_logs.lock().clear();
        obey_hold(&shared, &mut identity);
        // Before this node announces its feature level to the directory: from then on the log may contain commands that
        // older programs misread.
        let format = format_of(*shared.announced_level.borrow());
        if !identity.formed || identity.format_version < format {
            identity.formed = true;
            identity.format_version = identity.format_version.max(format);
            if let Some(data) = self.data.lock().as_ref() {
                data.write_identity(&identity)?;
            }
        }
        let stores = shared.env.stores.clone();
        let blocking = shared.env.blocking.clone();
        self.running
            .push(tasks.vital("disk_space", shared.disk.clone().run(stores, blocking, config.data_dir.clone())));
        self.running.push(tasks.vital("replicas", follow_directory(shared.clone())));
        let hints = config.join.as_ref().map(|join| join.addresses.clone()).unwrap_or_default();
        self.running.push(tasks.vital("find_peers", find_peers(shared.clone(), hints)));
        self.running.push(tasks.vital("node_record", keep_record_current(shared.clone())));
        self.running.push(
            tasks.finite("finalize_upgrade", follow_finalized(shared.clone(), config.data_dir.clone(), identity)),
        );
        if config.hold_upgrade {
            self.running.push(tasks.finite("hold_upgrade", record_hold(shared.clone())));
        }
        self.running.push(tasks.vital("standing", follow_standing(shared.clone())));
        self.running.push(tasks.vital("vitals", vitals::measure(shared.clone())));
        self.running.push(tasks.vital("operations", coordinate(shared.clone())));
        self.running.push(tasks.vital("memberships", reconcile(shared.clone())));
        self.running.push(tasks.vital("transfer_leaders", balance(shared.clone())));
        self.running.push(tasks.advisory("auto_balance", shared.clone(), auto_balance));
        self.running.push(tasks.vital("snapshot_throttle", follow_throttle(shared.clone())));
        self.running.push(tasks.advisory("shard_load", shared.clone(), measure));
        self.running.push(tasks.advisory("keep_overflow", shared.clone(), keep_overflow));
        self.running.push(tasks.vital("deferred_snapshots", build_deferred_snapshots(shared)));
        Ok(())
    }
}

/// Opens the stores and restores the machines, off the async threads. A node that has lost the log of a group is
/// refused.
async fn restore(
    env: &Env,
    data: &Arc<DataDir>,
    identity: &NodeIdentity,
    factory: &MachineFactory,
    machine: Box<dyn Machine>,
    directory: &watch::Receiver<Arc<Directory>>,
    fatal: &Fatal,
) -> Result<(OpenStores, Vec<Restored>), StartError> {
    let panicked =
        || StartError::Io { what: "restoring", source: io::Error::other("a replica's state machine panicked") };
    let mut stores = open_stores(env, data, identity.boot_id).await?;
    let machines = vec![(GroupId::DIRECTORY, machine)];
    let mut restored = restore_records(env, &stores.state, machines).await.ok_or_else(panicked)?;
    // The directory is known now.
    let here = shards_here(&stores, &directory.borrow(), identity);
    let machines = here.into_iter().map(|shard| (shard.group(), factory(shard))).collect();
    restored.extend(restore_records(env, &stores.state, machines).await.ok_or_else(panicked)?);
    let on_thread = env.clone();
    let fatal = fatal.clone();
    let data = data.clone();
    let boot_id = identity.boot_id;
    let checked = env.blocking.call(move || {
        let restored = stores.check(&on_thread, &data, boot_id, restored, &fatal)?;
        Ok((stores, restored))
    });
    let (stores, restored) = checked.await.ok_or_else(panicked)??;
    if identity.formed
        && let Some(lost) = restored.iter().find(|restored| restored.log.is_pristine())
    {
        return Err(StartError::LostGroup { group: lost.group });
    }
    Ok((stores, restored))
}

/// The shards with a replica on this node. A new cluster has all of them; later those with a log, and those in which
/// this node is a voter according to the directory (if such a shard has no log, it was lost).
fn shards_here(stores: &OpenStores, directory: &Directory, identity: &NodeIdentity) -> BTreeSet<ShardId> {
    let all = (0..identity.shard_count).map(ShardId);
    if !identity.formed && !identity.joined {
        return all.collect();
    }
    let here = |shard: &ShardId| {
        let is_voter = directory.replicas.get(shard).is_some_and(|replicas| replicas.nodes.contains(&identity.node_id));
        is_voter || stores.found.contains_key(&shard.group())
    };
    all.filter(here).collect()
}

/// Creates the cluster's certificate authority if there is none. Fails if this node and the cluster differ in using
/// TLS.
async fn secure(shared: &Shared, directory: &Group) -> Result<(), StartError> {
    let refused = |why: &dyn ToString| StartError::Security(why.to_string());
    let has_authority = shared.directory.borrow().settings.contains_key(Authority::SETTING);
    let alone = shared.directory.borrow().nodes.len() <= 1;
    match (shared.is_secure, has_authority) {
        (true, true) | (false, false) => return Ok(()),
        (false, true) if alone => return Ok(()),
        (false, true) => {
            return Err(refused(&"the nodes of this cluster use TLS, but this node is configured without it"));
        }
        (true, false) if !alone => {
            return Err(refused(&"the nodes of this cluster do not use TLS, but this node is configured with it"));
        }
        (true, false) => {}
    }
    if !matches!(*directory.leadership.borrow(), Leadership::Leader { .. }) {
        return Err(refused(
            &"the cluster has no certificate authority yet, and only the node that leads the directory can create one",
        ));
    }
    let authority = Authority::generate(shared.cluster_id, shared.env.clock.now_ms()).map_err(|e| refused(&e))?;
    let name = Authority::SETTING.to_owned();
    let value = Some(Bytes::from(authority.encode()));
    let put = directory_command::Command::PutSetting(PutSetting { name, value, expected_revision: Some(0) });
    match shared.tell_directory(put, form::deadline()).await.map_err(|e| refused(&e))? {
        directory_reply::Reply::Done(_) | directory_reply::Reply::Mismatch(_) => Ok(()),
        directory_reply::Reply::Refused(why) => Err(StartError::Security(why)),
    }
}

async fn follow_standing(shared: Arc<Shared>) {
    shared.standing.follow(|| shared.standing_now()).await;
}

/// Sends the list of groups that this node leads to the peers, whenever it changes.
async fn announce_leaderships(shared: Arc<Shared>) {
    let mut led = shared.leaders.led_changes();
    loop {
        shared.peers.notify_leads();
        if led.changed().await.is_err() {
            return;
        }
    }
}

/// Builds the snapshots of logs with many bytes, and purges these logs up to the snapshot before.
async fn build_deferred_snapshots(shared: Arc<Shared>) {
    loop {
        let due = shared.stores.permits.next_deferred().await;
        if let Some(group) = shared.groups.get(due) {
            // Both fail only for a group that has stopped.
            let snapshot = group.raft.metrics().borrow_watched().snapshot;
            if let Some(last) = snapshot {
                // openraft keeps thousands of entries before a snapshot, whatever their size.
                let _ = group.raft.trigger().purge_log(last.index).await;
            }
            let _ = group.raft.trigger().snapshot().await;
        }
    }
}
