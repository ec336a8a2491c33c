//! What a seed draws: the cluster, its load and its faults. A plan determines its run: it can be written
//! to a file, edited and played again.

use std::path::Path;

use andante_base::settings::Settings;
use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::dice::Dice;

/// The name of the fault that gives a plan's nodes zones.
pub const ZONE_OUTAGE: &str = "zone-outage";
/// The name of the fault that gives a node another program.
pub const UPGRADE: &str = "upgrade";
/// The name for which `--fault` draws a short plan with a disaster.
pub const DISASTER: &str = "disaster";
/// The number of zones in a run that has any.
pub const ZONES: u32 = 3;

/// One run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Draws everything that is not written here: latencies, what clients do, what nodes draw.
    pub seed: u64,
    /// Nodes, 1 to 40. A seed draws up to 7.
    pub nodes: u32,
    /// Whether there is also a serve-only node. Its position among the hosts follows those of the clients.
    #[serde(default)]
    pub serve_only: bool,
    /// If this is set, the nodes begin at the previous feature level.
    #[serde(default)]
    pub upgrade: Option<Upgrade>,
    /// Shards, 1 to 64. A seed draws up to 16.
    pub shards: u32,
    /// Of all nodes.
    pub settings: Settings,
    /// Shortest and longest time of a message on its way, milliseconds.
    pub latency_ms: (u64, u64),
    /// Shortest and longest time of a log's sync, microseconds.
    pub sync_micros: (u64, u64),
    /// Shortest and longest time of other work that blocks, microseconds.
    pub blocking_micros: (u64, u64),
    /// Limit for the capacity of queues between tasks; 0: the product's own capacities.
    #[serde(default)]
    pub queue_capacity: u32,
    /// How far each host's clock is off from the start, milliseconds: the nodes', then the clients'.
    pub skews_ms: Vec<i64>,
    /// What clients do.
    pub load: Load,
    /// How long faults come, milliseconds.
    pub faults_ms: u64,
    /// More may be destroyed than the shards can survive: refusals are fine, wrong answers are not.
    pub beyond: bool,
    /// The faults, by the time they begin.
    pub schedule: Vec<Injection>,
    /// The accountant's months, which follow the audit.
    #[serde(default)]
    pub accounting: Accounting,
    /// If this is set, the whole cluster is lost at the end of `faults_ms`, and is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disaster: Option<Disaster>,
    /// The marked situations that the plan is built to produce. A sweep fails if the run misses one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expects: Vec<String>,
}

/// When the feature level of an upgraded cluster rises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Upgrade {
    /// It rises once all nodes run the new program.
    Rolling,
    /// It rises when the operator finalizes the upgrade. Until then, nodes can go back.
    Held,
}

/// The loss of the whole cluster, and its circumstances.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Disaster {
    /// The shards of the new cluster, 1 to 64.
    pub shards: u32,
    /// The time that is skipped before the new cluster forms, in milliseconds.
    pub outage_ms: u64,
    /// How long before the loss the backup service dies, in milliseconds. With 0, it lives until the loss.
    pub service_dead_ms: u64,
    /// How long before the loss the service hangs for a while, in milliseconds. It may then miss entries. With 0, it does not.
    pub service_hangs_ms: u64,
    /// Whether the archive's last file is cut off.
    pub tears_file: bool,
    /// The service reads the last shard this many milliseconds after the first one.
    pub read_spread_ms: u64,
    /// Whether the operator moves a shard and its leadership. That needs more than three nodes.
    pub rearranges: bool,
    /// Whether the operator resumes the cluster before the play log is reported again.
    pub resumes_first: bool,
}

/// The work of the accountant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Accounting {
    /// The number of its visits, which are one to four months apart. With 0, there is no accountant.
    pub visits: u64,
    /// The kinds of faults that come meanwhile, one at a time.
    pub faults: Vec<String>,
}

/// What clients do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// Client processes.
    pub clients: u32,
    /// The cluster has the default limits, a register, and labels with terms.
    #[serde(default)]
    pub recommended: bool,
    /// Permanent campaigns, which exist during the whole run.
    pub campaigns: u32,
    /// Hold time of their tokens, milliseconds.
    pub hold_ms: u64,
    /// Mean pause between two score requests of a client, milliseconds.
    pub pause_ms: u64,
    /// Mean pause between two visits of a client's returning listeners, milliseconds. With 0, there are none.
    #[serde(default)]
    pub returning_pause_ms: u64,
    /// Clients shorten `pause_ms` while the run has billed too little to count.
    #[serde(default)]
    pub catches_up: bool,
    /// Slates are long enough for this many placements, and for at least two.
    pub placements_per_slate: u32,
    /// Share of the slates for which a ranker gets scores and makes a proposal. The others come from BuildSlate.
    #[serde(default)]
    pub proposals: f64,
    /// Deliveries that a campaign's budget pays for; few exhaust it.
    pub deliveries: u64,
    /// Share of all requests that include the same campaign.
    pub hot: f64,
    /// Share of calls that are sent twice.
    pub duplicated: f64,
    /// Share of tokens reported as not used.
    pub not_used: f64,
    /// Share of tokens whose outcome comes late: around or after their expiry.
    pub late: f64,
    /// Share of tokens that never come back.
    pub lost: f64,
    /// The late window of about half of the campaigns, in milliseconds. With 0, no campaign has one.
    #[serde(default)]
    pub late_window_ms: u64,
    /// Share of those campaigns' tokens whose device goes offline, for up to a little more than the window.
    #[serde(default)]
    pub offline: f64,
    /// Share of tokens that are reversed.
    #[serde(default)]
    pub reversed: f64,
    /// The limit of each shard's feed backlog, in bytes. With 0, nobody reads the feed.
    #[serde(default)]
    pub feed_limit_bytes: u64,
    /// Mean pause between two changes of campaigns by a client, milliseconds.
    pub edit_pause_ms: u64,
    /// Whether one of them moves shards and drains nodes.
    #[serde(default)]
    pub operations: bool,
    /// Operations take nodes out of the cluster, too.
    #[serde(default)]
    pub forgets_nodes: bool,
    /// The cluster balances itself.
    #[serde(default)]
    pub balances: bool,
    /// The cluster begins with the backup of another one, which is restored while faults come.
    #[serde(default)]
    pub restores: bool,
    /// Clients change opt-ins, and the run crosses the end of a month. No clock of such a plan may be off by more than
    /// the skew margin.
    #[serde(default)]
    pub opt_ins: bool,
}

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Injection {
    /// Its name; see `faults`.
    pub fault: String,
    /// When it begins: after the first fault may come, milliseconds.
    pub at_ms: u64,
    /// How long it lasts, milliseconds.
    pub for_ms: u64,
    /// The hosts that it affects, by position, nodes first.
    pub on: Vec<u32>,
    /// Its strength; each fault defines the unit.
    pub amount: i64,
}

impl Plan {
    /// The zone of the node at a position. Nodes have one in half of the plans, and in all with a zone outage.
    pub fn zone(&self, position: usize) -> String {
        let has_zones = Dice::new(self.seed, "zones").one_in(2) || self.has(ZONE_OUTAGE);
        if has_zones { format!("zone-{}", position as u32 % ZONES) } else { String::new() }
    }

    /// Whether the schedule has a fault of this name.
    pub fn has(&self, fault: &str) -> bool {
        self.schedule.iter().any(|injection| injection.fault == fault)
    }

    /// Whether a fault changes a clock.
    pub fn has_wrong_clocks(&self) -> bool {
        self.schedule.iter().any(|injection| injection.fault.starts_with("clock-"))
    }

    /// Whether acknowledged changes may be lost.
    pub fn may_lose_data(&self) -> bool {
        self.beyond || self.has("majority-lost") || self.disaster.is_some()
    }

    /// The number of hosts at the start: the nodes, the clients and the serve-only node.
    pub fn hosts(&self) -> u32 {
        self.nodes + self.load.clients + u32::from(self.serve_only)
    }

    /// Reads a plan from a file.
    ///
    /// # Errors
    /// The file can't be read or is not a valid plan.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("{} can't be read", path.display()))?;
        // Editors on Windows may add a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        serde_json::from_str(text).with_context(|| format!("{} is not a valid plan", path.display()))
    }
}
