//! How nodes find each other after their addresses have changed.
//!
//! A node takes the address of a peer from only two sources: the directory, and the peer itself. Any other address may
//! be out of date, whether it comes from the `join` setting or from a third node. Such an address is used only after the
//! peer has answered there, so a wrong guess never replaces a correct address.
//!
//! While a link is missing, a node repeats these steps:
//! 1. It announces its address to all peers, and to whichever node answers at an address where a peer may be.
//! 2. Each answer lists the addresses that the other node knows. The node tries those of the missing peers.
//! 3. It announces itself to each peer that it has found, because the one with the lower id must open the link.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, transport::Channel};

use super::{removal, shared::Shared};
use crate::{
    NodeId,
    directory::Directory,
    env::Backoff,
    fatal::FatalReason,
    mutant,
    proto::{AnnounceRequest, PeerAddress, UpdateNode, directory_command, peer_service_client::PeerServiceClient},
};

/// Timeout of one announcement.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pauses between rounds of announcements. They are short after a start, when the peers may be starting too.
const ROUNDS: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));
/// Timeout of one attempt to write this node's record into the directory.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two such attempts.
const UPDATE_PAUSE: Duration = Duration::from_millis(250);
/// The most reported addresses that one round tries. Peers usually agree on one address for each missing node.
const REPORTED_MAX: usize = 128;
/// The most distinct errors of peers that are logged. Each is logged once, because the rounds never end.
const ERRORS_LOGGED_MAX: usize = 32;

/// Keeps links to exactly the nodes that the directory lists, for ever.
pub(super) async fn follow_addresses(shared: Arc<Shared>) {
    let mut directory = shared.directory.clone();
    loop {
        let now = directory.borrow_and_update().clone();
        take_addresses(&shared, &now);
        if directory.changed().await.is_err() {
            return;
        }
    }
}

/// Knows exactly the nodes that this copy of the directory lists.
pub(super) fn take_addresses(shared: &Shared, directory: &Directory) {
    shared.leaders.set_listed(directory.members().map(|(node, _)| *node));
    shared.leaders.forget(|node| node != shared.node_id && directory.has_forgotten(node));
    // A copy without this node is older than the addresses that the node received when it joined, because the
    // directory's log is replicated from its beginning.
    let newest = directory.cluster.as_ref().map_or(0, |cluster| cluster.last_node_id);
    if directory.member(shared.node_id).is_some() {
        let addresses = directory.members().map(|(id, node)| (*id, node.address.clone())).collect();
        shared.peers.set_addresses(addresses, newest);
        shared.peers.set_serve_only(|node| directory.serve_only.contains_key(&node));
    } else if directory.has_forgotten(shared.node_id) && shared.serve_only {
        shared.stop_forgotten();
    } else if directory.has_forgotten(shared.node_id) {
        // After a restart the peers may not answer this node any more.
        shared.gate.fatal.stop(FatalReason::TakenOut);
    }
}

/// Whether the directory lists this node with another address, feature level or zone than it has now.
fn is_outdated(shared: &Shared, directory: &Directory) -> bool {
    directory.member(shared.node_id).is_some_and(|node| {
        let level = *shared.announced_level.borrow();
        node.address != shared.member.address || node.feature_level != level || node.zone != shared.zone
    })
}

/// Keeps this node's record in the directory current, until the node stops. One check at the start is not enough,
/// because the local copy of the directory may not yet contain what an earlier start of this node wrote.
pub(super) async fn keep_record_current(shared: Arc<Shared>) {
    let mut directory = shared.directory.clone();
    let mut level = shared.announced_level.subscribe();
    while !shared.gate.is_stopping() {
        let node_id = shared.node_id;
        let feature_level = *level.borrow_and_update();
        if !is_outdated(&shared, &directory.borrow_and_update()) {
            tokio::select! {
                Ok(()) = level.changed() => continue,
                changed = directory.changed() => if changed.is_ok() { continue } else { return },
            }
        }
        // A copy must not take the address of its original.
        if shared.peers.is_tentative() {
            sleep(UPDATE_PAUSE).await;
            continue;
        }
        let address = shared.member.address.clone();
        let zone = shared.zone.clone();
        let command = directory_command::Command::UpdateNode(UpdateNode { node_id, address, feature_level, zone });
        match shared.tell_directory(command, Instant::now() + UPDATE_TIMEOUT).await {
            Ok(reply) => tracing::info!(?reply, "updated this node's address, feature level and zone in the directory"),
            Err(error) => tracing::warn!(%error, "this node's address could not be updated in the directory"),
        }
        sleep(UPDATE_PAUSE).await;
    }
}

/// Announces this node whenever a link is missing or its record in the directory is outdated, until the node stops.
/// `hints` are the addresses of the `join` setting.
///
/// The search must not end once a majority is linked. A missing peer may know no current address at all, and it gets no
/// newer directory until the directory's leader has found it.
pub(super) async fn find_peers(shared: Arc<Shared>, hints: Vec<String>) {
    let mut logged: BTreeSet<Failure> = BTreeSet::new();
    let mut pause = ROUNDS;
    while !shared.gate.is_stopping() {
        let outdated = is_outdated(&shared, &shared.directory.borrow());
        if outdated || !shared.peers.unlinked().is_empty() {
            let (reported, failures) = announce_everywhere(&shared, &hints).await;
            // After a crash, the local copy of the directory may not list this node until a leader is found.
            let is_listed = shared.directory.borrow().member(shared.node_id).is_some();
            // Otherwise the failures only repeat that a link is missing, which is reported elsewhere.
            for failure in failures.into_iter().filter(|_| outdated || !is_listed) {
                if logged.len() < ERRORS_LOGGED_MAX && logged.insert(failure.clone()) {
                    tracing::warn!(peer = failure.peer, why = failure.why, "a peer did not accept this node's address");
                }
            }
            try_reported(&shared, reported).await;
        }
        pause.sleep().await;
    }
}

/// An announcement that failed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    /// The id of the peer, or the address from the `join` setting.
    peer: String,
    why: String,
}

/// Announces this node to every peer, and at every address where a peer without a link may be. Returns the addresses
/// in all answers, and the failures.
async fn announce_everywhere(shared: &Shared, hints: &[String]) -> (Vec<PeerAddress>, Vec<Failure>) {
    let peers = shared.peers.addresses().into_keys().filter(|node| *node != shared.node_id);
    let to_peers = join_all(peers.map(|node| async move { (node.to_string(), announce_to(shared, node).await) }));
    let at_guesses = join_all(guesses(shared, hints).into_iter().map(|address| async move {
        let answer = announce_at(shared, &address).await;
        (address, answer)
    }));
    let (of_peers, mut of_guesses) = join(to_peers, at_guesses).await;
    // The other guesses are known addresses of peers, whose failures are listed already.
    of_guesses.retain(|(address, answer)| answer.is_ok() || hints.contains(address));

    let mut reported = Vec::new();
    let mut failures = Vec::new();
    for (peer, answer) in of_peers.into_iter().chain(of_guesses) {
        match answer {
            Ok(addresses) => reported.extend(addresses),
            Err(why) => failures.push(Failure { peer, why }),
        }
    }
    (reported, failures)
}

/// The addresses where a peer without a link may be. The known addresses of these peers are among them, because nodes
/// may have swapped addresses.
fn guesses(shared: &Shared, hints: &[String]) -> BTreeSet<String> {
    let unlinked = shared.peers.unlinked();
    if unlinked.is_empty() {
        return BTreeSet::new();
    }
    let known = unlinked.iter().flat_map(|node| shared.peers.possible_addresses(*node));
    let hints = hints.iter().filter(|_| !mutant!(JoinSettingIgnored));
    let mut guesses: BTreeSet<String> = known.chain(hints.cloned()).collect();
    guesses.remove(&shared.member.address);
    for (_, address) in shared.peers.addresses().iter().filter(|(node, _)| !unlinked.contains(node)) {
        guesses.remove(address);
    }
    guesses
}

/// Connects to unreachable peers at the new addresses that other nodes have reported for them.
///
/// Asking the reporting node to relay the connection does not always work. That node may be unable to reach the peer
/// itself, or it may run a release of feature level 3, which cannot relay.
async fn try_reported(shared: &Shared, reported: Vec<PeerAddress>) {
    let known = shared.peers.addresses();
    let unlinked = shared.peers.unlinked();
    let is_new =
        |peer: &PeerAddress| unlinked.contains(&peer.node_id) && known.get(&peer.node_id) != Some(&peer.address);
    let new: BTreeSet<_> = reported.into_iter().filter(is_new).map(|peer| (peer.node_id, peer.address)).collect();
    join_all(new.into_iter().take(REPORTED_MAX).map(|(node, address)| async move {
        if shared.peers.try_address(node, address).await {
            // If this fails, the next round repeats it.
            let _ = announce_to(shared, node).await;
        }
    }))
    .await;
}

/// Announces this node's address to one peer. Returns the addresses that the peer knows.
pub(super) async fn announce_to(shared: &Shared, node: NodeId) -> Result<Vec<PeerAddress>, String> {
    announce(shared, shared.peers.channel(node).ok_or("the node has no known address")?).await
}

/// Announces this node's address to whichever node of the cluster answers at an address.
async fn announce_at(shared: &Shared, address: &str) -> Result<Vec<PeerAddress>, String> {
    announce(shared, shared.peers.channel_at(address).await.map_err(|e| e.to_string())?).await
}

/// A node that was removed from the cluster learns it from the answer, and stops.
async fn announce(shared: &Shared, channel: Channel) -> Result<Vec<PeerAddress>, String> {
    let from = PeerAddress { node_id: shared.node_id, address: shared.member.address.clone() };
    let feature_level = *shared.announced_level.borrow();
    let cluster_id = shared.cluster_id.to_vec().into();
    let mut request = Request::new(AnnounceRequest { cluster_id, from: Some(from), feature_level });
    request.set_timeout(ANNOUNCE_TIMEOUT);
    let answer = timeout(ANNOUNCE_TIMEOUT, PeerServiceClient::new(channel).announce(request)).await;
    match answer.map_err(|_| "no answer before the timeout")? {
        Ok(answer) => Ok(answer.into_inner().peers),
        Err(status) => {
            // Node ids are never reused.
            if status.code() == Code::NotFound && shared.serve_only {
                shared.stop_forgotten();
            } else if status.code() == Code::NotFound {
                shared.gate.fatal.stop(removal::reason(shared, status.details()).await);
            }
            Err(status.message().to_owned())
        }
    }
}
