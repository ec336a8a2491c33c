//! What is wrong with a cluster, in sentences, each with the command that comes next.

use std::collections::BTreeSet;

use andante_base::{
    blocked,
    feature::{self, PREVIOUS_RELEASE},
    finding::Kind,
};
use andante_cluster::{NodeId, ShardId, host::withheld_level};

use super::{Difference, Seen, count_of, differences, is_in_step, network, node_finding::NodeFinding, why_unfit};
use andante_api::v1::{NodeStatus, Remark, ReplicaStatus, ShardStatus};

/// The first step of adding a node, which can then take the replicas of another one.
const JOIN: &str = "andante access join-token";
/// Goes on with a restore that was interrupted.
const RESTORE: &str = "andante backup restore DIR";
/// The command of the remark that suggests a recovery.
pub const RECOVER: &str = "andante cluster recover --help";
/// Shows whether a problem resolves itself.
const WATCH: &str = "andante cluster status --watch";

/// The cluster as its status shows it.
pub(super) struct Shown<'a> {
    pub(super) seen: &'a Seen<'a>,
    pub(super) nodes: &'a [NodeStatus],
    pub(super) shards: &'a [ShardStatus],
    pub(super) directory: &'a ShardStatus,
}

/// A shard's number; `None`: the directory.
type Group = Option<u32>;

fn called(group: Group) -> String {
    group.map_or_else(|| "the directory".to_owned(), |shard| format!("shard {shard}"))
}

fn explain(group: Group) -> String {
    let name = group.map_or_else(|| "directory".to_owned(), |shard| shard.to_string());
    format!("andante cluster explain shard {name}")
}

/// The first remark, with the number of similar ones. The operator fixes one problem at a time.
fn first(mut remarks: impl Iterator<Item = Remark>) -> Option<Remark> {
    let first = remarks.next()?;
    Some(match remarks.count() {
        0 => first,
        more => Remark { text: format!("{} (and {more} more with the same problem)", first.text), ..first },
    })
}

/// Who did something, for a sentence. Feature level 2 stored another name for a caller without authentication.
pub fn by(owner: &str) -> String {
    if owner == "anybody: authentication is off" { "somebody (authentication is off)" } else { owner }.to_owned()
}

impl Shown<'_> {
    /// What is wrong, the worst first.
    pub(super) fn findings(&self) -> Vec<Remark> {
        let mut findings =
            Vec::from_iter(first(differences(self.seen.conditions).iter().map(|found| self.diverged(found))));
        findings.extend(self.awaited_upgrade());
        findings.extend(self.silent_nodes());
        findings.extend(first(
            network::broken_links(self.seen.reports, |_| true)
                .into_iter()
                .map(|text| Kind::LinkBroken.remark(text, "")),
        ));
        findings.extend(self.unavailable());
        findings.extend(
            self.nodes
                .iter()
                .filter(|node| !self.is_disk_slow(node.node_id))
                .filter_map(|node| self.stuck(node.node_id)),
        );
        findings.extend(self.node_findings());
        findings.extend(self.copies());
        findings.extend(self.missing_replicas());
        findings.extend(self.moving());
        findings.extend(self.old_catalogs());
        if !self.seen.is_current {
            findings.push(Kind::StatusOutdated.remark(
                "this status may be out of date, because the node that answered cannot reach the directory's leader",
                WATCH,
            ));
        }
        if self.seen.is_restoring() {
            let text = "the campaigns are being restored from a backup. Until the restore is complete, no campaign \
                        delivers and changes are refused. If the restore command was interrupted, run it again";
            findings.push(Kind::Restoring.remark(text, RESTORE));
        }
        findings.extend(self.seen.overdue_backups.iter().cloned());
        findings
    }

    /// Facts that an operator should know although they are not problems.
    pub(super) fn notes(&self) -> Vec<Remark> {
        let cordoned = self.nodes.iter().filter_map(|node| {
            let cordon = node.cordon.as_ref().filter(|cordon| cordon.until_ms == 0)?;
            // An open operation has its own note, and its cordon cannot be removed.
            if self.seen.directory.open_operations().any(|operation| operation.operation_id == cordon.operation_id) {
                return None;
            }
            let why = if cordon.reason.is_empty() { String::new() } else { format!(": {}", cordon.reason) };
            let name = self.name(node.node_id);
            let by = by(&cordon.owner);
            let text = match cordon.maintenance {
                true => format!("{name} leads nothing because it was put into maintenance by {by}{why}"),
                false => format!("{name} receives no new replicas because it was cordoned by {by}{why}"),
            };
            let verb = if cordon.maintenance { "end-maintenance" } else { "uncordon" };
            Some(Kind::NodeCordoned.remark(text, format!("andante cluster {verb} {}", node.node_id)))
        });
        self.pair().into_iter().chain(self.held_upgrade()).chain(cordoned).chain(self.full_ports()).collect()
    }

    /// What threatens promotion or billing although the cluster itself may be healthy.
    pub(super) fn warnings(&self) -> Vec<Remark> {
        let mut warnings = Vec::from_iter(self.pause().into_iter().chain(self.unverified_time()));
        for finding in self.seen.conditions.values().flat_map(|condition| &condition.findings) {
            if warnings.iter().all(|known| known.text != finding.text) {
                warnings.push(finding.clone().into());
            }
        }
        warnings
    }

    fn pause(&self) -> Option<Remark> {
        // An unfinished restore has its own finding.
        if self.seen.is_restoring() {
            return None;
        }
        let pause = blocked::pause_of(self.seen.directory);
        let text = match &pause.owners[..] {
            _ if pause.all => {
                "nothing is promoted, because the cluster may lack writes after a restore or a recovery. \
                               Repeat the lost changes, and then resume it"
                    .to_owned()
            }
            [] => return None,
            [first, others @ ..] => format!(
                "the owner {first:?}{} had booked more than its credit after a restore or a recovery, and stays paused. \
                 Record the missing payments, and then resume the cluster again",
                if others.is_empty() { String::new() } else { format!(", like {} more,", others.len()) }
            ),
        };
        Some(Kind::ClusterPaused.remark(text, "andante cluster resume"))
    }

    fn full_ports(&self) -> impl Iterator<Item = Remark> {
        self.seen.conditions.iter().filter(|(_, condition)| condition.connections_full).map(|(node, _)| {
            let name = self.name(*node);
            Kind::ConnectionsFull
                .remark(format!("{name} has no free connection, so new clients take turns. Raise max_connections"), "")
        })
    }

    fn unverified_time(&self) -> Option<Remark> {
        (self.seen.unverified_hours > 0).then(|| {
            let hours = count_of(self.seen.unverified_hours as usize, "hour", "hours");
            let text = format!(
                "the whole cluster was down for {hours}, or its clocks have jumped. Until you confirm the time, it closes \
                 months and frees credit that much later"
            );
            Kind::ClockUnconfirmed.remark(text, "andante server confirm-clock")
        })
    }

    /// What a cluster waits for while its level is too low for this program.
    fn awaited_upgrade(&self) -> Option<Remark> {
        let level = feature::level(self.seen.directory);
        if level >= PREVIOUS_RELEASE {
            return None;
        }
        let mut awaited = Vec::new();
        for (id, node) in self.seen.directory.members() {
            // During a held upgrade, the directory has the held level even for a node that runs this program.
            let supported = self.seen.conditions.get(id).map_or(0, |own| own.supported_level);
            if node.feature_level.max(supported) < PREVIOUS_RELEASE {
                awaited.push(self.name(*id));
            }
        }
        let state = format!("the cluster has feature level {level}, and serves nothing until");
        if awaited.is_empty() {
            return Some(
                Kind::UpgradeWaits.remark(format!("{state} its upgrade is final"), "andante cluster finalize"),
            );
        }
        let text = format!(
            "{state} every node runs this program. It waits for {}. Replace a node that will not return with `andante \
             cluster replace`",
            awaited.join(", ")
        );
        Some(Kind::UpgradeWaits.remark(text, ""))
    }

    fn held_upgrade(&self) -> Option<Remark> {
        let supported =
            |node: &NodeStatus| self.seen.conditions.get(&node.node_id).map_or(0, |own| own.supported_level);
        let held =
            self.nodes.iter().filter(|node| supported(node) > node.feature_level).map(|node| node.feature_level).min();
        let Some(held) = held else {
            let text = format!("the upgrade to feature level {} is held", withheld_level(self.seen.directory)?);
            return Some(Kind::UpgradeHeld.remark(text, "andante cluster finalize"));
        };
        let text =
            format!("the upgrade is held at feature level {held}, so you can still go back to the previous program");
        Some(Kind::UpgradeHeld.remark(
            text,
            if self.nodes.iter().all(|node| supported(node) > held) { "andante cluster finalize" } else { "" },
        ))
    }

    fn groups(&self) -> impl Iterator<Item = (Group, &ShardStatus)> {
        self.shards.iter().map(|shard| (Some(shard.shard), shard)).chain([(None, self.directory)])
    }

    /// A node by its number and address: numbers follow the order in which nodes joined, not their names.
    fn name(&self, node: NodeId) -> String {
        let known = self.nodes.iter().find(|known| known.node_id == node);
        known.map_or_else(|| format!("node {node}"), |known| format!("node {node} ({})", known.address))
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|known| known.node_id == node && !known.error.is_empty())
    }

    /// Whether other nodes can take the replicas of this one.
    fn is_replaceable(&self, node: NodeId) -> bool {
        let takes = |other: &&NodeStatus| {
            other.node_id != node && other.error.is_empty() && other.cordon.is_none() && self.has_room(other.node_id)
        };
        self.nodes.iter().filter(takes).count() >= self.seen.directory.replication()
    }

    /// Whether shards or the directory count on a node. The newer one of two only copies: without it nothing is worse.
    fn votes(&self, node: NodeId) -> bool {
        let is_its = |replica: &ReplicaStatus| replica.node_id == node && replica.voter;
        self.groups().any(|(_, status)| status.replicas.iter().any(is_its))
    }

    /// Such a node also falls behind and answers late, but its disk is the cause to name.
    fn is_disk_slow(&self, node: NodeId) -> bool {
        [NodeFinding::DiskSlow, NodeFinding::StoreHangs].iter().any(|slow| slow.is_of(self.seen, node))
    }

    fn has_room(&self, node: NodeId) -> bool {
        ![NodeFinding::DiskFull, NodeFinding::DiskLow].iter().any(|full| full.is_of(self.seen, node))
    }

    fn diverged(&self, Difference { shard, index, majority, others }: &Difference) -> Remark {
        let names = |nodes: &[NodeId]| nodes.iter().map(|node| self.name(*node)).collect::<Vec<_>>().join(" and ");
        let odd = names(others);
        let usual = names(majority);
        if majority.is_empty() {
            let text = format!(
                "shard {shard} has different data on {odd} after log entry {index}, and no majority shows which is right. \
                 Keep a copy of each data directory, and report the fault"
            );
            return Kind::ReplicasDiffer.remark(text, explain(Some(*shard)));
        }
        let what = format!("shard {shard} has other data on {odd} than on {usual} after log entry {index}");
        self.damaged(&what, others[0])
    }

    /// Says how to get rid of a node's damaged replicas. Neither way starts the node on that data again.
    fn damaged(&self, what: &str, node: NodeId) -> Remark {
        let what = format!("{what}. A node with other data leads nothing");
        if self.is_replaceable(node) {
            return Kind::ReplicasDiffer.remark(
                format!("{what}. Rebuild its replicas on the other nodes"),
                format!("andante cluster drain {node}"),
            );
        }
        let steps = "Stop it, move its data directory away for a fault report, and let it join again with an empty one";
        Kind::ReplicasDiffer.remark(format!("{what}. {steps}"), JOIN)
    }

    fn silent_nodes(&self) -> Vec<Remark> {
        let silent: Vec<NodeId> =
            self.nodes.iter().filter(|node| !node.error.is_empty()).map(|node| node.node_id).collect();
        let lacks_majority = 2 * silent.len() >= self.nodes.len() && self.groups().any(|(_, group)| group.leader == 0);
        let stops_shards = self.shards.iter().any(|shard| shard.leader == 0);
        let needs = if stops_shards { "shards need" } else { "the directory needs" };
        let silent_node = |node: &NodeId| {
            let check =
                format!("{} does not answer. Check its process, its disk space and its network", self.name(*node));
            if lacks_majority {
                Kind::NodeSilent.remark(format!("{check}, because {needs} it for a majority"), "")
            } else if self.is_replaceable(*node) || !self.votes(*node) {
                Kind::NodeSilent.remark(
                    format!("{check}. Only if it is permanently lost, replace it"),
                    format!("andante cluster replace {node}"),
                )
            } else {
                Kind::NodeSilent.remark(
                    format!("{check}. Only if it is permanently lost, add a new node"),
                    format!("andante cluster explain node {node}"),
                )
            }
        };
        let mut remarks: Vec<Remark> = silent.iter().map(silent_node).collect();
        if lacks_majority && !silent.is_empty() {
            let text = "these nodes may be working, and only the node that answered may be cut off, so ask them directly with \
                        --addr. Only if their disks are permanently lost, recover the cluster from a remaining node";
            remarks.push(Kind::MajorityLost.remark(text, RECOVER));
        }
        remarks
    }

    /// Groups that do not answer although most nodes do.
    fn unavailable(&self) -> Option<Remark> {
        if 2 * self.nodes.iter().filter(|node| !node.error.is_empty()).count() >= self.nodes.len() {
            return None;
        }
        let unavailable = self.groups().filter(|(_, group)| !group.probe_error.is_empty());
        first(unavailable.map(|(group, status)| {
            Kind::ShardUnavailable
                .remark(format!("{} does not answer: {}", called(group), status.probe_error), explain(group))
        }))
    }

    /// The replicas of a node that don't get what they lack. Another leader sends it from where they are.
    fn stuck(&self, node: NodeId) -> Option<Remark> {
        let stuck = self.groups().filter_map(|(group, status)| {
            let replica = status.replicas.iter().find(|replica| replica.node_id == node && replica.stuck)?;
            let lacks =
                format!("{} is {} log entries behind on {}", self.name(node), replica.lag_entries, called(group));
            let can_lead = |other: &&ReplicaStatus| other.voter && other.node_id != status.leader && is_in_step(other);
            Some(match (group, status.replicas.iter().find(can_lead)) {
                (Some(shard), Some(other)) => Kind::ReplicaStuck.remark(
                    format!("{lacks} and is not catching up. Choose another leader for the shard"),
                    format!("andante cluster transfer {shard} --to {}", other.node_id),
                ),
                _ => Kind::ReplicaStuck.remark(
                    format!("{lacks} and is not catching up. Restart the leader, {}", self.name(status.leader)),
                    "",
                ),
            })
        });
        first(stuck)
    }

    fn node_findings(&self) -> impl Iterator<Item = Remark> {
        let node_findings = NodeFinding::ALL
            .into_iter()
            .flat_map(|node_finding| self.nodes.iter().map(move |node| (node_finding, node)));
        node_findings.filter(|(node_finding, node)| node_finding.is_of(self.seen, node.node_id)).filter_map(|(node_finding, node)| {
            let condition = self.seen.conditions.get(&node.node_id).cloned().unwrap_or_default();
            let what = node_finding.of_nodes(&self.name(node.node_id));
            let kind = node_finding.kind();
            let drain = || format!("andante cluster drain {}", node.node_id);
            Some(match node_finding {
                // Its shard has a remark.
                NodeFinding::OtherData if !differences(self.seen.conditions).is_empty() => return None,
                NodeFinding::OtherData => self.damaged(&format!("{what}, and no later comparison has cleared it"), node.node_id),
                NodeFinding::FailingLink => {
                    let check = "Check its network, and whether its process or its machine freezes";
                    kind.remark(format!("{what}, so it gets no clients until the link has been up for a while. {check}"), "")
                }
                NodeFinding::Overloaded => kind.remark(
                    format!(
                        "{what}, so it refuses {} a second, and clients play more slates without promotion. Add CPUs or \
                         serve-only nodes",
                        count_of(condition.refused_slates_per_second as usize, "slate", "slates")
                    ),
                    "",
                ),
                NodeFinding::MemoryShort => kind.remark(
                    format!("{what}, so new campaigns are refused. Give it more memory. Deleting campaigns frees no memory soon"), "",
                ),
                NodeFinding::DiskFull | NodeFinding::DiskLow => {
                    let effect = match node_finding {
                        NodeFinding::DiskFull => {
                            "It gives up its leaderships if it can. The campaigns that it still leads deliver nothing, \
                             and it will stop when no space is left"
                        }
                        _ => "It accepts no new campaigns or replicas",
                    };
                    if self.is_replaceable(node.node_id) {
                        kind.remark(format!("{what}. {effect}. Add disk space, or drain the node"), drain())
                    } else {
                        kind.remark(format!("{what}. {effect}. Add disk space"), "")
                    }
                }
                NodeFinding::DiskSlow => {
                    let takes = format!("{what}: a sync takes {} ms", condition.sync_micros / 1_000);
                    if why_unfit(self.seen.reports, node.node_id).is_none() {
                        return Some(kind.remark(format!("{takes}. Writes and elections are slow until the disks are quicker"), ""));
                    }
                    let text = format!("{takes}. It leads nothing while other disks are quicker. Repair the disk, or");
                    match self.is_replaceable(node.node_id) {
                        true => kind.remark(format!("{text} drain the node"), drain()),
                        false => kind.remark(format!("{text} add a node and drain this one"), JOIN),
                    }
                }
                NodeFinding::Tentative => kind.remark(
                    format!(
                        "{what}, so it does not vote. It may be a copy of a node that still runs elsewhere. If it is not, start \
                         the other nodes, or restart it with --moved"
                    ),
                    "",
                ),
                NodeFinding::StoreHangs => {
                    let waited_s = condition.records_wait_ms / 1_000;
                    kind.remark(format!("{what}: changes have waited {waited_s} s to be written. Restart the node"), "")
                }
                NodeFinding::ClockUntrusted => {
                    let host = node.address.rsplit_once(':').map_or(node.address.as_str(), |(host, _)| host);
                    let address = match condition.client_port {
                        0 => String::new(),
                        port => format!(" --addr {host}:{port}"),
                    };
                    let text = format!(
                        "{what}, so unused money stays reserved. Correct the clock, or confirm that it is right"
                    );
                    kind.remark(text, format!("andante server confirm-clock{address}"))
                }
            })
        })
    }

    fn copies(&self) -> impl Iterator<Item = Remark> {
        let copies: BTreeSet<&String> = self.seen.conditions.values().flat_map(|c| &c.refused_copies).collect();
        // Each says what to do. Tokens need a leader: without one the silent nodes come first.
        let command = if self.directory.leader == 0 { "" } else { JOIN };
        copies.into_iter().map(move |copy| Kind::NodeCopied.remark(copy, command))
    }

    /// Groups with too few replicas, unless silent or stuck ones are the reason.
    fn missing_replicas(&self) -> Option<Remark> {
        let lacking = self.groups().filter(|(_, status)| {
            let is_named = |replica: &ReplicaStatus| {
                replica.stuck || self.is_silent(replica.node_id) || self.is_disk_slow(replica.node_id)
            };
            status.under_replicated && status.leader != 0 && !status.replicas.iter().any(is_named)
        });
        first(lacking.filter_map(|(group, status)| {
            let what = called(group);
            let late = status.replicas.iter().find(|replica| replica.voter && !is_in_step(replica));
            Some(match (late, group) {
                (Some(late), _) if late.follows => {
                    let name = self.name(late.node_id);
                    let text =
                        format!("{name} is catching up and is still {} log entries behind on {what}", late.lag_entries);
                    Kind::UnderReplicated.remark(text, explain(group))
                }
                (Some(late), _) => {
                    let [name, leader] = [late.node_id, status.leader].map(|node| self.name(node));
                    let text =
                        format!("{name} does not answer {leader}, which leads {what}. Check the network between them");
                    Kind::UnderReplicated.remark(text, explain(group))
                }
                (None, Some(shard)) if self.is_moving(shard) => return None,
                (None, Some(_)) => {
                    Kind::UnderReplicated.remark(format!("{what} has too few replicas"), "andante cluster rebalance")
                }
                (None, None) => Kind::UnderReplicated
                    .remark(format!("{what} has too few replicas. The cluster adds them automatically"), WATCH),
            })
        }))
    }

    fn is_moving(&self, shard: u32) -> bool {
        self.seen.directory.replicas.get(&ShardId(shard)).is_some_and(|here| !here.settled())
    }

    fn moving(&self) -> Option<Remark> {
        let moving = self.shards.iter().filter(|status| self.is_moving(status.shard));
        first(moving.map(|status| {
            let text = format!("shard {} is moving to nodes {:?}", status.shard, status.target);
            Kind::ShardMoving.remark(text, explain(Some(status.shard)))
        }))
    }

    fn old_catalogs(&self) -> impl Iterator<Item = Remark> {
        self.nodes.iter().filter(|node| node.catalog_shards_behind > 0).map(|node| {
            let name = self.name(node.node_id);
            let shards = count_of(node.catalog_shards_behind as usize, "shard", "shards");
            let text = format!("{name} is scoring with an outdated list of campaigns for {shards}");
            Kind::CatalogBehind.remark(text, format!("andante cluster explain node {}", node.node_id))
        })
    }

    /// A note that explains which failures a cluster of two nodes does not survive.
    fn pair(&self) -> Option<Remark> {
        let [one, other] = self.nodes else { return None };
        if self.is_silent(one.node_id) || self.is_silent(other.node_id) {
            return None;
        }
        let text = match (self.votes(one.node_id), self.votes(other.node_id)) {
            (true, false) => format!(
                "{} is a standby that copies all data but cannot run the cluster alone",
                self.name(other.node_id)
            ),
            (false, true) => {
                format!("{} is a standby that copies all data but cannot run the cluster alone", self.name(one.node_id))
            }
            _ => "with only two nodes, the shards stop if either node stops".to_owned(),
        };
        Some(
            Kind::TwoNodes
                .remark(format!("{text}. Add a third node so that the cluster survives the failure of any node"), JOIN),
        )
    }
}
