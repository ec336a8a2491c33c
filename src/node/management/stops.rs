//! Gives opt-in parts their *stops*, which say what the cluster's pause, a suspension, a block or the lack of a limit on
//! listener cost keeps them from promoting. The export of opt-ins follows them.
//!
//! A leader compares an opt-in part with the directory when either has changed, and when it begins to lead.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use andante_base::{
    blocked::{OwnerBlocks, TrackSet},
    settings::ClusterSettings,
    work::checkpoint,
};
use andante_campaign::{
    book::{CampaignState, StoredCampaign},
    opt_in_part_names::opt_in_part_prefix,
    proto::{OptInPartStops, SetRestrictions, Spec, Stops, command::Kind},
    token::{campaign_key, track_key},
};
use andante_cluster::ShardId;
use prost::Message as _;
use tokio::time::{Duration, Instant, sleep};

use crate::{Management, reports::explanation::why_unlimited};

/// The longest wait for the directory or for a shard.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The time that the node's copies of the blocks and the settings get to follow the directory.
const FOLLOW_WAIT: Duration = Duration::from_millis(50);
/// The opt-in parts that are read under one lock of a book.
const READ_AT_ONCE: usize = 64;
/// One command has stops with about this many bytes at most.
const COMMAND_BYTES: usize = 64 << 10;

/// What stops opt-in parts at one moment.
struct Causes {
    for_all: Arc<TrackSet>,
    of_owners: Option<Arc<OwnerBlocks>>,
    settings: ClusterSettings,
}

impl Causes {
    fn now(management: &Management) -> Self {
        let for_all = management.blocked.hashes().clone();
        let of_owners = management.blocked.of_owners().clone();
        Self { for_all, of_owners, settings: management.cluster_settings() }
    }

    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.for_all, &other.for_all)
            && self.of_owners.as_ref().map(Arc::as_ptr) == other.of_owners.as_ref().map(Arc::as_ptr)
            && self.settings == other.settings
    }

    fn stops_of(&self, spec: &Spec) -> Stops {
        let of_owners = self.of_owners.as_deref();
        if of_owners.is_some_and(|blocks| blocks.pauses(&spec.owner) || blocks.is_suspended(&spec.owner))
            || why_unlimited(spec, &self.settings).is_some()
        {
            return Stops { all: true, tracks: Vec::new() };
        }
        let is_blocked = |track: &&String| {
            let key = track_key(track);
            self.for_all.contains(&key) || of_owners.is_some_and(|blocks| blocks.has_blocked(&spec.owner, key))
        };
        let mut tracks: Vec<String> = spec.present_and_coming_tracks().filter(is_blocked).cloned().collect();
        tracks.sort();
        Stops { all: false, tracks }
    }
}

/// Tells the opt-in parts in the shards that this node leads which of their tracks are blocked, or that all are stopped.
pub(super) struct StopKeeper {
    management: Arc<Management>,
    /// The causes with which all opt-in parts agree, apart from the pending ones.
    known: Causes,
    /// The shards whose opt-in parts must all be compared.
    gained: BTreeSet<ShardId>,
    /// The keys of the campaigns to compare.
    pending: BTreeSet<u64>,
    /// Whether a round has run. The first one compares all opt-in parts.
    has_run: bool,
}

impl StopKeeper {
    pub(super) fn new(management: Arc<Management>) -> Self {
        let known = Causes::now(&management);
        let gained = BTreeSet::new();
        let pending = BTreeSet::new();
        Self { management, known, gained, pending, has_run: false }
    }

    /// Notes the changed campaigns of a shard that this node leads, and whether it has just begun to lead it.
    pub(super) fn note(&mut self, shard: ShardId, is_gained: bool, changed: impl Iterator<Item = u64>) {
        if self.has_run {
            self.gained.extend(is_gained.then_some(shard));
            self.pending.extend(changed);
        }
    }

    /// Whether a round would do anything.
    pub(super) fn has_work(&self) -> bool {
        let is_current = self.has_run && self.known.is_same(&Causes::now(&self.management));
        !(is_current && self.gained.is_empty() && self.pending.is_empty())
    }

    /// Corrects the stops in the shards that are `led`. An opt-in part stays pending if its shard does not answer.
    pub(super) async fn round(&mut self, led: &BTreeSet<ShardId>) -> Result<(), String> {
        if !mem::replace(&mut self.has_run, true) {
            self.gained.clone_from(led);
        }
        let causes = Causes::now(&self.management);
        let gained = mem::take(&mut self.gained);
        let is_same = causes.is_same(&self.known);
        for shard in led.iter().filter(|shard| !is_same || gained.contains(shard)) {
            self.note_opt_in_parts(*shard).await;
        }
        self.known = causes;
        let differing = self.differing(led).await;
        if differing.is_empty() {
            return Ok(());
        }
        // A node that is behind would bring back old stops, so they come from the causes after this read.
        let is_read = Box::pin(self.management.host().read_directory(Instant::now() + WAIT_MAX)).await.is_ok();
        sleep(FOLLOW_WAIT).await;
        let mut result = Ok(());
        for (shard, opt_in_parts) in differing {
            if !(is_read && self.write(shard, &opt_in_parts).await) {
                self.pending.extend(opt_in_parts.iter().map(|opt_in_part| opt_in_part.key));
                result = Err(if is_read {
                    format!("shard {} takes no write", shard.0)
                } else {
                    "the directory does not answer".into()
                });
            }
        }
        result
    }

    async fn note_opt_in_parts(&mut self, shard: ShardId) {
        let Some(shard) = self.management.topology.shards.get(shard) else { return };
        let prefix = opt_in_part_prefix("");
        let mut after: Arc<str> = prefix.as_str().into();
        loop {
            checkpoint().await;
            let mut read = shard.book().campaigns_of(&[], &after, READ_AT_ONCE);
            read.retain(|(name, _)| name.starts_with(&prefix));
            let Some((last, _)) = read.last() else { return };
            after = last.clone();
            self.pending.extend(read.iter().map(|(name, _)| campaign_key(name)));
        }
    }

    /// The pending opt-in parts whose stops differ from the right ones.
    async fn differing(&mut self, led: &BTreeSet<ShardId>) -> BTreeMap<ShardId, Vec<Arc<CampaignState>>> {
        let topology = &self.management.topology;
        let mut differing = BTreeMap::<_, Vec<_>>::new();
        for key in mem::take(&mut self.pending) {
            checkpoint().await;
            let id = topology.host.shard_of(key);
            let Some(shard) = topology.shards.get(id).filter(|_| led.contains(&id)) else { continue };
            let stored = shard.book().stored(key).filter(StoredCampaign::is_opt_in_part);
            let Some(opt_in_part) = stored.map(|stored| stored.state()) else { continue };
            if self.known.stops_of(&opt_in_part.spec) != *opt_in_part.stops() {
                differing.entry(id).or_default().push(opt_in_part);
            }
        }
        differing
    }

    /// Gives opt-in parts their present stops. Returns whether the shard has taken all of them.
    async fn write(&self, shard: ShardId, states: &[Arc<CampaignState>]) -> bool {
        let Management { shards, topology, .. } = &*self.management;
        let causes = Causes::now(&self.management);
        let mut opt_in_parts = Vec::new();
        for state in states {
            checkpoint().await;
            let stops = Some(causes.stops_of(&state.spec));
            opt_in_parts.push(OptInPartStops { campaign: state.key, incarnation: state.incarnation, stops });
        }
        let largest = opt_in_parts.iter().map(OptInPartStops::encoded_len).max().unwrap_or(1);
        for opt_in_parts in opt_in_parts.chunks(COMMAND_BYTES.div_ceil(largest)) {
            let set = SetRestrictions {
                opt_in_parts: opt_in_parts.to_vec(),
                now_ms: topology.clock.now_ms(),
                ..SetRestrictions::default()
            };
            if Box::pin(shards.write(shard, Kind::SetRestrictions(set), "", Instant::now() + WAIT_MAX)).await.is_err() {
                return false;
            }
        }
        true
    }
}
