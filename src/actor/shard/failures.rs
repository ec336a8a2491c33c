//! The failures of a shard's actors and of their supervisor on this node, for operators.

use std::collections::VecDeque;

use andante_cluster::streak::Streak;
use parking_lot::Mutex;

/// The campaigns whose failures a shard remembers.
const CAMPAIGNS_MAX: usize = 1_024;

/// The failures of one campaign's actor.
#[derive(Debug, Clone, Default)]
pub struct ActorFailures {
    /// Their number.
    pub count: u64,
    /// The time of the latest one.
    pub at_ms: u64,
    /// Its cause.
    pub cause: String,
}

/// What has failed in one shard.
#[derive(Default)]
pub struct FailureLog {
    /// With each campaign's key and incarnation. The latest failure comes first.
    actors: Mutex<VecDeque<((u64, u32), ActorFailures)>>,
    /// The recent ends of the shard's supervisor.
    pub supervisor: Mutex<Streak>,
}

impl FailureLog {
    pub(crate) fn add(&self, campaign: (u64, u32), at_ms: u64, cause: String) {
        let count = self.of(campaign).count + 1;
        let mut actors = self.actors.lock();
        actors.retain(|(other, _)| *other != campaign);
        actors.push_front((campaign, ActorFailures { count, at_ms, cause }));
        actors.truncate(CAMPAIGNS_MAX);
    }

    /// The failures of the campaign with this key and incarnation.
    pub fn of(&self, campaign: (u64, u32)) -> ActorFailures {
        self.actors
            .lock()
            .iter()
            .find(|(other, _)| *other == campaign)
            .map(|(_, known)| known.clone())
            .unwrap_or_default()
    }
}
