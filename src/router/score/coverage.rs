//! Which shards a score request needs, where they are scored, and which of them are missing from the reply.

use andante_api::v1::{self, MissingReason};
use andante_base::metrics::Metrics;
use andante_cluster::ShardId;
use andante_machine::mutant;

use crate::topology::{Route, ShardSet};

/// The shards with campaigns for a request, each routed once.
#[derive(Debug, Clone, Default)]
pub(super) struct ShardCoverage {
    /// All shards that have campaigns for the request.
    asked: ShardSet,
    /// The shards that other nodes score.
    remote: ShardSet,
    /// The shards that no node scores.
    missing: ShardSet,
    reasons: Vec<(ShardId, MissingReason)>,
}

impl ShardCoverage {
    /// Returns whether this node scores a shard. The first call for a shard calls `route`, and records where the shard is
    /// scored or why it is missing.
    #[inline]
    pub(super) fn is_local(&mut self, shard: ShardId, route: impl FnOnce() -> Result<Route, MissingReason>) -> bool {
        if !self.asked.has(shard) {
            self.asked.put(shard);
            match route() {
                Ok(Route::Local) => {}
                Ok(Route::Remote(_)) => self.remote.put(shard),
                Ok(Route::NoLeader) => self.set_missing(shard, MissingReason::NoLeader),
                Err(reason) => self.set_missing(shard, reason),
            }
        }
        !self.missing.has(shard) && !self.remote.has(shard)
    }

    /// Records that no node scores a shard, although its campaigns could compete. The first reason for a shard is kept.
    pub(super) fn set_missing(&mut self, shard: ShardId, reason: MissingReason) {
        self.asked.put(shard);
        if !self.missing.has(shard) {
            self.missing.put(shard);
            self.reasons.push((shard, reason));
        }
    }

    /// The shards that other nodes score.
    pub(super) fn remote(&self) -> &ShardSet {
        &self.remote
    }

    /// Returns the coverage for the reply, and counts each missing shard in the metrics.
    pub(super) fn report(&self, metrics: &Metrics) -> v1::Coverage {
        let mut missing: Vec<_> = self
            .reasons
            .iter()
            .inspect(|(_, reason)| metrics.missing_shard(*reason))
            .map(|(shard, reason)| v1::MissingShard { shard: shard.0, reason: (*reason).into() })
            .collect();
        missing.sort_unstable_by_key(|missing| missing.shard);
        if !missing.is_empty() && mutant!(CoverageSaysAll) {
            missing.clear();
        }
        let asked = self.asked.len();
        v1::Coverage { shards_asked: asked, shards_answered: asked - missing.len() as u32, missing }
    }
}
