//! Finds events by comparing what a node sees with what it saw a second earlier.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_base::{
    records::Event,
    settings::{ClusterSetting, ClusterSettings, VersionedSettings},
};
use andante_cluster::{NodeId, directory::Directory};

use super::{Kind, event};

/// A shorter absence is no event, because links are replaced now and then.
const UNREACHABLE_AFTER_MS: u64 = 2_000;
/// The most characters of a setting's value in an event. Some settings are long lists.
const VALUE_CHARS_MAX: usize = 60;

/// What a node sees of itself and of its cluster.
#[derive(Clone)]
pub struct View {
    /// This node's copy of the directory.
    pub directory: Arc<Directory>,
    /// The cluster's settings that are in force here.
    pub settings: VersionedSettings,
    /// The nodes that this node does not reach, each with the time since it last did.
    pub away_ms: BTreeMap<NodeId, u64>,
    /// The shards that this node leads, each with its term. The highest number stands for the directory.
    pub terms: BTreeMap<u32, u64>,
    /// Whether the disk is nearly full.
    pub disk_low: bool,
    /// Whether the node doubts its clock.
    pub clock_untrusted: bool,
    /// How often a campaign's actor has failed on this node since its start.
    pub actor_failures: u64,
}

/// Remembers the previous view. It ignores other serve-only nodes, whose coming and going would displace all other events.
#[derive(Default)]
pub(super) struct Watcher {
    before: Option<View>,
    /// The nodes that have been reached since this node's start. Contact with any other node cannot be lost.
    reached: BTreeSet<NodeId>,
    /// Those of them whose absence has been reported.
    lost: BTreeSet<NodeId>,
}

impl Watcher {
    /// The events that the node `own` has seen since its previous look.
    pub(super) fn look(&mut self, own: NodeId, now_ms: u64, now: View) -> Vec<Event> {
        let at_start = || View { terms: BTreeMap::new(), disk_low: false, clock_untrusted: false, ..now.clone() };
        let before = self.before.take().unwrap_or_else(at_start);
        let mut events = self.contacts(now_ms, &now);
        events.extend(directory_changes(now_ms, &before, &now));
        events.extend(own_changes(own, now_ms, &before, &now));
        self.before = Some(now);
        events
    }

    fn contacts(&mut self, now_ms: u64, now: &View) -> Vec<Event> {
        let members = &now.directory.nodes;
        let mut events = Vec::new();
        self.reached.retain(|node| members.contains_key(node));
        self.lost.retain(|node| members.contains_key(node));
        for &node in members.keys() {
            if let Some(&away_ms) = now.away_ms.get(&node) {
                if away_ms >= UNREACHABLE_AFTER_MS && self.reached.contains(&node) && self.lost.insert(node) {
                    events.push(event(now_ms.saturating_sub(away_ms), Kind::Unreachable, node, String::new()));
                }
            } else {
                self.reached.insert(node);
                if self.lost.remove(&node) {
                    events.push(event(now_ms, Kind::Reachable, node, String::new()));
                }
            }
        }
        events
    }
}

fn directory_changes(now_ms: u64, before: &View, now: &View) -> Vec<Event> {
    let mut events = Vec::new();
    let mut add = |kind, node, change, text| events.push(Event { change, ..event(now_ms, kind, node, text) });
    let former = &before.directory.nodes;
    let members = &now.directory.nodes;
    for (&node, info) in members.iter().filter(|(node, _)| !former.contains_key(node)) {
        add(Kind::Joined, node, node, format!("node {node} joined the cluster at {}", info.address));
    }
    for &node in former.keys().filter(|node| !members.contains_key(node)) {
        add(Kind::Removed, node, node, format!("node {node} was removed from the cluster"));
    }
    if let (Some(former), Some(cluster)) = (&before.directory.cluster, &now.directory.cluster) {
        let from = former.feature_level;
        let to = cluster.feature_level;
        if to > from {
            add(Kind::Upgraded, 0, to.into(), format!("the cluster's feature level rose from {from} to {to}"));
        }
        if cluster.incarnation > former.incarnation {
            add(Kind::Restore, 0, cluster.incarnation, "the restore of a backup began".to_owned());
        }
    }
    if now.settings.revision > before.settings.revision {
        let change = |setting: &ClusterSetting| {
            let [from, to] = [before, now].map(|view| setting.get(&view.settings.settings));
            let shown = |value| shortened(format!("{value}"));
            (from != to).then(|| format!("{} changed from {} to {}", setting.name, shown(from), shown(to)))
        };
        let changes: Vec<String> = ClusterSettings::TABLE.iter().filter_map(change).collect();
        if !changes.is_empty() {
            add(Kind::Settings, 0, now.settings.revision, format!("the setting {}", changes.join(", and ")));
        }
    }
    events
}

fn shortened(value: String) -> String {
    if value.chars().count() > VALUE_CHARS_MAX { format!("{value:.VALUE_CHARS_MAX$}…") } else { value }
}

fn own_changes(own: NodeId, now_ms: u64, before: &View, now: &View) -> Vec<Event> {
    let mut events = Vec::new();
    let taken = now.terms.iter().filter(|(shard, term)| before.terms.get(shard) != Some(term));
    let shards: Vec<u32> = taken.map(|(shard, _)| *shard).collect();
    if !shards.is_empty() {
        events.push(Event { shards, ..event(now_ms, Kind::Leader, own, String::new()) });
    }
    if let failures @ 1.. = now.actor_failures.saturating_sub(before.actor_failures) {
        let actors =
            if failures == 1 { "the actor of a campaign".to_owned() } else { format!("{failures} campaign actors") };
        events.push(event(now_ms, Kind::Trouble, own, format!("{actors} crashed on node {own}")));
    }
    for (was, is, began, ended) in [
        (before.disk_low, now.disk_low, "has a nearly full disk", "has enough disk space again"),
        (before.clock_untrusted, now.clock_untrusted, "stopped trusting its clock", "trusts its clock again"),
    ] {
        if was != is {
            let (kind, what) = if is { (Kind::Trouble, began) } else { (Kind::TroubleEnded, ended) };
            events.push(event(now_ms, kind, own, format!("node {own} {what}")));
        }
    }
    events
}
