//! Tests of clusters with up to five nodes, which use in-memory stores and loopback. They check that nodes can join,
//! that the cluster survives a leader's crash and changes of address, and that any node can answer any call.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::atomic::Ordering,
    time::Duration,
};

use crate::trio;
use andante_cluster::{
    Host, HostConfig, NodeId, ProposeError, ShardId,
    env::Env,
    host::{FatalReason, Join, Leadership, SettingError, StartError, Superseded},
    peer::{self, JoinRequest, Peers},
    raft::{
        SnapshotData,
        codec::{Applied, encode_applied},
        network::Peer,
        types::{LeaderId, LogId, Member, Snapshot, SnapshotMeta, StoredMembership, Vote},
    },
    report::{GroupReport, NodeReport},
    security::PeerSecurity,
    storage::{SnapshotStore, memory::MemoryStores},
};
use bytes::Bytes;
use futures::future::join_all;
use openraft::network::RPCOption;
use tempfile::TempDir;
use tokio::time::Instant;
use tonic::service::Routes;

use crate::logged::Logged;
use crate::toy::{add, env, factory, propose, shards, soon, until, value};
use crate::trio::{Trio, counter, token};

const S0: ShardId = ShardId(0);

#[tokio::test(start_paused = true)]
async fn one_node_grows_to_three_and_every_shard_gets_three_confirmed_replicas() {
    let mut trio = Trio::start_one(true).await;
    for shard in shards(trio.host(0)) {
        propose(trio.host(0), shard, add(7, u64::from(shard.0))).await.expect("applied");
    }
    trio.join().await;
    trio.join().await;
    trio.settled().await;
    let directory = trio.host(2).directory().borrow().clone();
    assert_eq!(directory.nodes.keys().copied().collect::<Vec<NodeId>>(), [1, 2, 3]);
    for shard in shards(trio.host(0)) {
        assert_eq!(counter(trio.host(2), shard, 7).await, u64::from(shard.0), "written before there were three");
    }
    trio.equal_digests().await;
}

#[tokio::test(start_paused = true)]
async fn any_node_takes_commands_reads_and_settings_for_all() {
    let trio = Trio::start(false).await;
    for (sum, node) in (1..).zip([0, 1, 2, 1, 0, 2]) {
        let applied = trio.host(node).submit(S0, add(3, 1), soon()).await.expect("applied");
        assert_eq!(value(&applied.reply), sum);
        for reader in 0..3 {
            trio.host(reader).read_index(S0, soon()).await.expect("read");
            let seen = trio.host(reader).status(S0).applied;
            assert!(seen >= Some(applied.index), "{seen:?}: everything acknowledged is applied here");
        }
    }
    let put = |node: usize, value: &'static [u8], expected| {
        let host = trio.host(node);
        let value = Some(Bytes::from_static(value));
        async move { host.put_setting("name", value, expected, soon()).await }
    };
    let revision = put(2, b"a", Some(0)).await.expect("written");
    assert_eq!(put(1, b"b", Some(0)).await, Err(SettingError::Mismatch { revision }));
    let mut seen = trio.host(0).directory();
    seen.wait_for(|directory| directory.settings.contains_key("name")).await.expect("runs");
}

#[tokio::test(start_paused = true)]
async fn when_a_node_dies_the_others_lead_its_shards_and_it_comes_back_with_another_address() {
    let mut trio = Trio::start(true).await;
    for round in 1..=3 {
        let shards: Vec<_> = shards(trio.host(0)).collect();
        for &shard in &shards {
            assert_eq!(counter(trio.host(1), shard, 1).await, 2 * (round - 1), "round {round}");
            trio.host(1).submit(shard, add(1, 1), soon()).await.expect("applied");
        }
        trio.crash(0);
        for &shard in &shards {
            // A call to the dead node might end as unknown.
            led_by_another(trio.host(2), shard, 1).await;
            trio.host(2).submit(shard, add(1, 1), soon()).await.expect("the others go on");
        }
        trio.start_again(0).await;
        assert_eq!(trio.host(0).identity().node_id, 1, "it is who it was");
        trio.addresses_known(&[0, 1, 2]).await;
        trio.equal_digests().await;
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_may_stop_and_start_again_with_other_addresses() {
    let mut trio = Trio::start(true).await;
    trio.host(1).submit(S0, add(1, 5), soon()).await.expect("applied");
    trio.stop_all().await;
    // No process listens at the addresses in the directory.
    trio.start_all_again().await;
    assert_eq!(counter(trio.host(2), S0, 1).await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_moved_node_that_is_given_only_a_followers_address_finds_the_leader() {
    for secure in [true, false] {
        let mut trio = Trio::start(secure).await;
        trio.host(1).submit(S0, add(1, 5), soon()).await.expect("applied");
        trio.stop_all().await;
        trio.start_again(0).await;
        trio.start_again_at(1, vec![trio.host(0).peer_addr().to_string()]).await;
        trio.addresses_known(&[0, 1]).await;
        // The directory can't tell the last node where the leader is, because only the leader sends the directory.
        let leads = matches!(*trio.host(0).directory_leadership().borrow(), Leadership::Leader { .. });
        let follower = usize::from(leads);
        trio.start_again_at(2, vec![trio.host(follower).peer_addr().to_string()]).await;
        trio.addresses_known(&[0, 1, 2]).await;
        assert_eq!(counter(trio.host(2), S0, 1).await, 5);
    }
}

#[tokio::test(start_paused = true)]
async fn a_majority_keeps_looking_for_a_moved_node_that_was_given_no_address() {
    let mut trio = Trio::start(true).await;
    trio.host(1).submit(S0, add(1, 5), soon()).await.expect("applied");
    trio.stop_all().await;
    trio.wires.isolate(0, [1, 2]);
    let mut addresses = Vec::new();
    for node in 0..3 {
        trio.start_again_at(node, addresses.clone()).await;
        addresses.push(trio.host(node).peer_addr().to_string());
    }
    trio.addresses_known(&[1, 2]).await;
    trio.wires.heal();
    trio.addresses_known(&[0, 1, 2]).await;
    assert_eq!(counter(trio.host(0), S0, 1).await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_moved_node_finds_a_peer_at_the_address_that_a_third_node_reports() {
    let mut five = Trio::start(true).await;
    five.join().await;
    five.join().await;
    until("all nodes vote in the directory", || (0..5).all(|node| five.host(node).directory_voters().len() == 5)).await;
    five.stop_all().await;
    five.start_again(0).await;
    five.start_again_at(1, vec![five.host(0).peer_addr().to_string()]).await;
    let first = five.host(0).identity().node_id;
    let reaches_first = async {
        while !five.host(1).reports(soon()).await.get(&first).is_some_and(Result::is_ok) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout_at(soon(), reaches_first).await.expect("node 1 learns the address of node 0");
    // Only two of the five nodes run, so the directory has no majority and still lists the old addresses. After this
    // cut, node 1 cannot relay connections to node 0. Node 2 can then find node 0 only at the address that node 1 reports.
    five.wires.isolate(0, [1]);
    five.start_again_at(2, vec![five.host(1).peer_addr().to_string()]).await;
    five.addresses_known(&[0, 1, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_in_an_orderly_way_hands_over_first() {
    let mut trio = Trio::start(false).await;
    trio.host(0).submit(S0, add(1, 1), soon()).await.expect("applied");
    for node in 0..3 {
        assert_eq!(trio.host(node).hand_over().await, 0, "all given away");
        let led = shards(trio.host(node)).filter(|shard| leads(trio.host(node), *shard)).count();
        assert_eq!(led, 0);
        trio.host(node).shutdown().await.expect("stops");
        trio.crash(node);
        let other = (node + 1) % 3;
        trio.host(other).submit(S0, add(1, 1), soon()).await.expect("applied");
        trio.start_again(node).await;
    }
    assert_eq!(counter(trio.host(0), S0, 1).await, 4);
}

async fn led_by_another(host: &Host, shard: ShardId, lost: NodeId) {
    let mut leadership = host.leadership(shard);
    let leads = |now: &Leadership| match now {
        Leadership::Leader { .. } => host.identity().node_id != lost,
        Leadership::Follower { leader } => leader.is_some_and(|leader| leader != lost),
    };
    leadership.wait_for(leads).await.expect("runs");
}

fn leads(host: &Host, shard: ShardId) -> bool {
    matches!(*host.leadership(shard).borrow(), Leadership::Leader { .. })
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_its_followers_says_so_within_about_the_lease() {
    let mut trio = Trio::start(false).await;
    let leader = trio.leader_of(S0).await;
    for node in (0..3).filter(|node| *node != leader) {
        trio.crash(node);
    }
    let mut leadership = trio.host(leader).leadership(S0);
    leadership.wait_for(|now| *now == Leadership::Follower { leader: None }).await.expect("runs");
    let refused = trio.host(leader).propose(S0, add(1, 1), soon()).await;
    assert!(matches!(refused, Err(ProposeError::Unavailable(_) | ProposeError::NotLeader { .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_when_the_consensus_of_one_of_its_groups_panics() {
    let trio = Trio::start_one(false).await;
    let host = trio.host(0);
    let group = S0.group();
    // No leader has entries of a later term than its own: consensus asserts that.
    let leader = |term| LeaderId { term, node_id: 2 };
    let last = Some(LogId { leader_id: leader(200), index: 1_000 });
    let applied = Applied { last, membership: StoredMembership::default() };
    let snapshots = MemoryStores::default().snapshots.open();
    snapshots.publish(group, &encode_applied(&applied), &mut std::iter::empty()).expect("published");
    let reader = snapshots.open_reader(group).expect("works").expect("there");
    let meta = SnapshotMeta { last_log_id: last, last_membership: applied.membership };
    let snapshot = Snapshot { meta, snapshot: SnapshotData::Published(reader.into()) };

    let env = env(MemoryStores::default());
    let leading = Peers::new(&env, host.identity().cluster_id, 2, PeerSecurity::Plaintext, Default::default());
    leading.set_addresses(BTreeMap::from([(1, host.peer_addr().to_string())]), 2);
    let to = Peer { group, node: 1, member: Member::default() };
    let vote = Vote { leader_id: leader(100), committed: true };
    let option = RPCOption::new(Duration::from_secs(60));
    leading.transport().snapshot(&to, vote, snapshot, option).await.expect_err("not installed");

    until("the node can't go on", || host.fatal().borrow().is_some()).await;
    let why = host.fatal().borrow().clone().expect("some").to_string();
    assert!(why.contains(&format!("consensus of {group} has stopped")), "{why}");
    assert_eq!(propose(host, ShardId(1), add(1, 1)).await, Err(ProposeError::Stopping), "no other group goes on");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_request_to_join_gets_the_same_node() {
    let trio = Trio::start_one(false).await;
    let host = trio.host(0);
    let join = Join { addresses: vec![host.peer_addr().to_string()], token: String::new() };
    let request = |nonce: u8| JoinRequest {
        address: "127.0.0.1:1".into(),
        feature_level: 1,
        nonce: vec![nonce; 16].into(),
        ..Default::default()
    };
    let mut ids = Vec::new();
    for nonce in [7, 7, 8] {
        let env = env(MemoryStores::default());
        ids.push(peer::join(&env, &join, None, request(nonce), soon()).await.expect("taken up").node_id);
    }
    assert_eq!(ids[0], ids[1]);
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn only_a_good_token_of_this_cluster_lets_a_node_join() {
    let trio = Trio::start_one(true).await;
    let other = Trio::start_one(true).await;
    let foreign = token(other.host(0)).await;
    let address = trio.host(0).peer_addr().to_string();
    let mut forged = token(trio.host(0)).await;
    forged.secret[0] ^= 1;
    for (token, what) in [(forged.encode(), "a wrong secret"), ("andante".into(), "no token"), (foreign.encode(), "")] {
        let dir = tempfile::tempdir().expect("dir");
        let join = Some(Join { addresses: vec![address.clone()], token });
        let config = HostConfig { join, join_timeout: Duration::from_secs(2), ..HostConfig::new(dir.path()) };
        let refused = trio::launch(MemoryStores::default(), config).await.err();
        assert!(matches!(refused, Some(StartError::Join(_))), "{what}: {refused:?}");
    }
    assert_eq!(trio.host(0).directory().borrow().nodes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_address_that_is_taken_is_found_out_before_anything_is_changed() {
    let trio = Trio::start_one(false).await;
    let dir = tempfile::tempdir().expect("dir");
    let config = HostConfig { peer_addr: trio.host(0).peer_addr(), ..HostConfig::new(dir.path()) };
    let refused = trio::launch(MemoryStores::default(), config).await.err();
    assert!(matches!(refused, Some(StartError::Listen { .. })), "{refused:?}");
    assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_report_tells_how_the_replicas_are_and_that_a_write_is_possible() {
    let trio = Trio::start(false).await;
    let mut led = BTreeSet::new();
    for (node, report) in trio.host(1).reports(soon()).await {
        let report = report.expect("answers");
        assert_eq!(report.node_id, node);
        for group in report.groups.iter().filter(|group| group.leader.is_some()) {
            let leader = group.leader.as_ref().expect("some");
            assert!(leader.probe_micros > 0 && leader.probe_error.is_empty(), "{leader:?}");
            assert_eq!(leader.voters, [1, 2, 3]);
            led.insert(group.group);
        }
    }
    assert_eq!(led.len(), 1 + trio.host(0).identity().shards as usize, "each is led by somebody");
}

/// The reports of the leaders of all groups, by group.
fn led(reports: BTreeMap<NodeId, Result<NodeReport, String>>) -> BTreeMap<u32, GroupReport> {
    let groups = reports.into_values().flatten().flat_map(|report| report.groups);
    groups.filter(|group| group.leader.is_some()).map(|group| (group.group, group)).collect()
}

/// The error that the probe of a group found.
fn probe_error(group: &GroupReport) -> &str {
    group.leader.as_ref().map_or("it has no leader", |leader| &leader.probe_error)
}

#[tokio::test(start_paused = true)]
async fn however_many_ask_for_a_report_a_group_is_probed_once_a_second() {
    let trio = Trio::start(false).await;
    let begun = Instant::now();
    let before = led(trio.host(0).reports(soon()).await);
    assert_eq!(before.len(), 1 + trio.host(0).identity().shards as usize, "each is led by somebody");
    let mut after = BTreeMap::new();
    while begun.elapsed() < Duration::from_millis(1_500) {
        for reports in join_all((0..30).map(|i| trio.host(i % 3).reports(soon()))).await {
            after = led(reports);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // A second has passed since the first round.
    after.extend(led(trio.host(0).reports(soon()).await));
    let seconds = begun.elapsed().as_secs();
    for (group, before) in before {
        let after = &after[&group];
        assert_eq!(probe_error(after), "", "group {group}");
        let written = after.last_log - before.last_log;
        let terms = after.term - before.term;
        // Besides the probes, only a new leader writes, once. The directory may still receive changes of nodes.
        assert!(written <= seconds + terms + u64::from(group == 0), "group {group}: {written} in {seconds} s");
        assert!(written > 0, "group {group}: it was probed again");
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_no_time_to_wait_for_a_probe_spoils_it_for_nobody() {
    let trio = Trio::start(false).await;
    let leader = trio.leader_of(S0).await;
    let group = |report: NodeReport| {
        let group = report.groups.into_iter().find(|group| group.group == S0.group().0);
        group.expect("it is reported")
    };
    // The followers answer, so that the leader stays leader, but they flush nothing.
    let followers = [1, 2].map(|step| (leader + step) % 3);
    followers.iter().for_each(|node| trio.log(*node).hold_flushes());
    let hurried = group(trio.host(leader).report(Instant::now() + Duration::from_millis(50)).await);
    assert!(probe_error(&hurried).contains("has not finished yet"), "{hurried:?}");
    // The test continues immediately, while the result of the hurried probe would still count.
    followers.iter().for_each(|node| trio.log(*node).release_flushes());
    let patient = group(trio.host(leader).report(soon()).await);
    assert_eq!(probe_error(&patient), "", "{patient:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_to_voters_that_have_fallen_silent_ends_as_soon_as_a_majority_is_back() {
    for silent in [1, 2] {
        let trio = Trio::start(false).await;
        let leader = trio.leader_of(S0).await;
        trio.host(leader).submit(S0, add(1, 1), soon()).await.expect("applied");
        // The order in which the leader offers this shard to the others.
        let others = [2, 1].map(|step| (leader + step) % 3);
        let mut offered = others;
        offered.sort_unstable();
        offered.rotate_left(S0.group().0 as usize % 2);
        for node in &offered[..silent] {
            trio.wires.isolate(*node, (0..3).filter(|other| other != node));
        }
        // The leader heard from them just now, so it tries. It does not stand again, because it is leaving.
        let left = trio.host(leader).hand_over().await;
        assert!(silent == 1 || left > 0, "nobody is there to take over");
        if silent == 1 {
            let third = trio.host(offered[1]);
            until("the one that is not silent leads", || leads(third, S0)).await;
            third.submit(S0, add(1, 1), soon()).await.expect("two of three are a majority");
        }
        trio.wires.heal();
        let answers = join_all((0..3).map(|node| counter(trio.host(node), S0, 1))).await;
        assert_eq!(answers, [if silent == 1 { 2 } else { 1 }; 3]);
        trio.equal_digests().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_of_another_cluster_is_refused_in_words_and_changes_nothing() {
    let logged = Logged::start();
    let refused = "a connection was refused";
    for (secure, other_secure, here, there) in [
        // The other node detects this by itself, and closes the connection.
        (true, true, None, "the node at this address belongs to another cluster"),
        (true, false, Some("does not speak TLS"), "does one of the two use TLS"),
        (false, true, Some("does one of the two use TLS"), "does it use TLS"),
        (false, false, Some("belongs to another cluster"), "belongs to another cluster"),
    ] {
        let ours = Trio::start_one(secure).await;
        let mut theirs = Trio::start_one(other_secure).await;
        theirs.join().await;
        theirs.settled().await;
        let before = ours.host(0).directory().borrow().clone();
        theirs.crash(0);
        theirs.crash(1);
        // The other node looks for its own node 1 at the address of node 1 of this cluster, and sends its own address.
        logged.take();
        theirs.start_again_at(1, vec![ours.host(0).peer_addr().to_string()]).await;
        let mut lines = Vec::new();
        until(&format!("TLS here: {secure}, there: {other_secure}: {here:?} and {there:?} are said"), || {
            lines.extend(logged.take());
            let said = |what: &str, why: &str| lines.iter().any(|line| line.contains(what) && line.contains(why));
            here.is_none_or(|why| said(refused, why)) && said("did not accept this node's address", there)
        })
        .await;
        let stats = ours.host(0).peer_stats();
        until("it is counted", || stats.connections_refused.load(Ordering::Relaxed) > 0).await;
        assert_eq!(*ours.host(0).directory().borrow().clone(), *before);
        ours.host(0).submit(S0, add(1, 1), soon()).await.expect("goes on");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_crashes_and_restarts_again_and_again_is_never_taken_for_a_copy() {
    let mut trio = Trio::start(false).await;
    for round in 1..=20 {
        let node = round as usize % 3;
        trio.host((node + 1) % 3).submit(S0, add(1, 1), soon()).await.expect("applied");
        trio.crash(node);
        trio.start_again(node).await;
        assert_eq!(counter(trio.host(node), S0, 1).await, round);
        // It has a new address, and the next one to restart has to know it.
        let address = trio.host(node).peer_addr().to_string();
        for other in 0..3 {
            let mut directory = trio.host(other).directory();
            let knows = directory.wait_for(|known| known.nodes.values().any(|node| node.address == address));
            tokio::time::timeout(Duration::from_secs(60), knows).await.expect("it hears of it").expect("runs");
        }
    }
    assert!((0..3).all(|node| trio.host(node).refused_copies().is_empty()));
}

/// Three nodes on real disks, whose directories can be copied. Each start takes a new port.
struct OnDisk {
    dirs: Vec<TempDir>,
    hosts: Vec<Option<Host>>,
}

impl OnDisk {
    async fn start() -> Self {
        let mut nodes = Self { dirs: Vec::new(), hosts: Vec::new() };
        for node in 0..3 {
            nodes.dirs.push(tempfile::tempdir().expect("dir"));
            nodes.hosts.push(None);
            nodes.run(node).await;
        }
        nodes.settled([1, 2, 3]).await;
        nodes
    }

    async fn launch(&self, dir: &Path, take_over: bool) -> Result<Host, StartError> {
        let seed = self.hosts.iter().flatten().next().map(|host| host.peer_addr().to_string());
        let config = HostConfig {
            shards: Some(2),
            plaintext_peers: true,
            join: seed.map(|address| Join { addresses: vec![address], token: String::new() }),
            take_over,
            min_free_bytes: 0,
            ..HostConfig::new(dir)
        };
        Host::start(Env::production(), config, factory(), Routes::default()).await
    }

    /// Why a start from this directory is refused.
    async fn refused(&self, dir: &TempDir, take_over: bool) -> Superseded {
        match self.launch(dir.path(), take_over).await {
            Err(StartError::Fatal(FatalReason::Superseded(by))) => by,
            Err(other) => panic!("{other}"),
            Ok(_) => panic!("it starts"),
        }
    }

    async fn run(&mut self, node: usize) {
        self.hosts[node] = Some(self.launch(self.dirs[node].path(), false).await.expect("starts"));
    }

    async fn stop(&mut self, node: usize) {
        self.hosts[node].take().expect("it runs").shutdown().await.expect("stops");
    }

    fn host(&self, node: usize) -> &Host {
        self.hosts[node].as_ref().expect("it runs")
    }

    /// A copy of the data directory of a node that does not run.
    fn copy(&self, node: usize) -> TempDir {
        let copy = tempfile::tempdir().expect("dir");
        copy_dir(self.dirs[node].path(), copy.path());
        copy
    }

    /// Waits until the cluster has exactly these nodes, and each of them holds every shard.
    async fn settled(&self, ids: [NodeId; 3]) {
        let mut directory = self.host(0).directory();
        let settled = directory.wait_for(|directory| {
            let all_here = |nodes: &[NodeId]| BTreeSet::from_iter(nodes.iter().copied()) == BTreeSet::from(ids);
            directory.nodes.keys().copied().eq(ids)
                && directory.replicas.values().all(|shard| shard.settled() && all_here(&shard.nodes))
        });
        tokio::time::timeout(Duration::from_secs(60), settled).await.expect("settles").expect("runs");
    }
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("made");
    for entry in fs::read_dir(from).expect("readable") {
        let (path, to) = entry.map(|entry| (entry.path(), to.join(entry.file_name()))).expect("an entry");
        if path.is_dir() {
            copy_dir(&path, &to);
        } else {
            fs::copy(path, to).expect("copied");
        }
    }
}

/// This test runs on real time, because it copies the directories of real stores.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_copies_of_two_of_three_nodes_are_refused_and_their_latest_data_goes_on() {
    let mut nodes = OnDisk::start().await;
    let mut copies = Vec::new();
    for node in [1, 2] {
        nodes.stop(node).await;
        copies.push(nodes.copy(node));
        nodes.run(node).await;
    }
    nodes.host(0).submit(S0, add(1, 7), soon()).await.expect("applied");
    for (node, copy) in [1, 2].into_iter().zip(&copies) {
        let by = nodes.refused(copy, false).await;
        assert!(by.runs && by.is_ahead && by.address == nodes.host(node).peer_addr().to_string(), "{by:?}");
    }
    nodes.stop(1).await;
    nodes.stop(2).await;
    for (id, copy) in (2..).zip(&copies) {
        let by = nodes.refused(copy, false).await;
        assert!(by.node_id == id && by.is_ahead && !by.runs, "{by:?}");
    }
    assert_eq!(nodes.host(0).refused_copies().len(), 2);
    nodes.run(1).await;
    nodes.run(2).await;
    assert_eq!(counter(nodes.host(2), S0, 1).await, 7, "nothing acknowledged is lost");
}

/// This test runs on real time, because it copies the directories of real stores.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_processes_that_start_with_the_data_of_one_node_only_one_goes_on() {
    let mut nodes = OnDisk::start().await;
    nodes.stop(2).await;
    let copy = nodes.copy(2);
    let started = tokio::join!(nodes.launch(nodes.dirs[2].path(), false), nodes.launch(copy.path(), false));
    let (host, refused) = match started {
        (Ok(host), Err(refused)) | (Err(refused), Ok(host)) => (host, refused),
        (Ok(_), Ok(_)) => panic!("both run"),
        (Err(one), Err(other)) => panic!("none runs: {one}; {other}"),
    };
    assert!(matches!(&refused, StartError::Fatal(FatalReason::Superseded(by)) if by.runs), "{refused}");
    nodes.hosts[2] = Some(host);
    nodes.host(2).submit(S0, add(1, 1), soon()).await.expect("the others take it for node 3");
}

/// This test runs on real time, because it copies the directories of real stores.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_joins_in_place_of_its_former_self_on_request_once_that_has_ended() {
    let mut nodes = OnDisk::start().await;
    nodes.stop(2).await;
    let copy = nodes.copy(2);
    nodes.run(2).await;
    nodes.host(0).submit(S0, add(1, 7), soon()).await.expect("applied");
    assert!(nodes.refused(&copy, true).await.runs, "not while the node itself runs");
    nodes.stop(2).await;
    let host = nodes.launch(copy.path(), true).await.expect("joins");
    assert_eq!(host.identity().node_id, 4);
    nodes.hosts[2] = Some(host);
    nodes.settled([1, 2, 4]).await;
    assert_eq!(counter(nodes.host(2), S0, 1).await, 7);

    // The latest data is found after all: the start ends before the node can lead anything.
    let late = nodes.launch(nodes.dirs[2].path(), false).await;
    assert!(matches!(late, Err(StartError::Fatal(FatalReason::TakenOut))));
}
