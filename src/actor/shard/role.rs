//! What this node does for a shard, as a pure function of what it knows about the shard's leader.

use andante_cluster::host::Leadership;

/// What this node does for a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Role {
    /// Another node leads, or no leader is known and this node was not the last one. Its cells follow the log and issue
    /// the tokens that the leader grants them.
    Following = 0,
    /// This node leads. It runs the actors, proposes grants and closes allowances.
    Leading = 1,
    /// This node was the last leader, has lost its quorum, and knows of no newer leader. It proposes nothing. Its cells
    /// issue their remaining tokens for as long as those of any node without a leader.
    Isolated = 2,
}

impl Role {
    /// The role after a change of leadership.
    pub fn after(self, leadership: &Leadership) -> Self {
        match (leadership, self) {
            (Leadership::Leader { .. }, _) => Self::Leading,
            (Leadership::Follower { leader: None }, Self::Leading | Self::Isolated) => Self::Isolated,
            (Leadership::Follower { .. }, _) => Self::Following,
        }
    }

    /// Whether the campaigns' actors are on this node.
    pub fn hosts_actors(self) -> bool {
        self != Self::Following
    }

    /// Converts the byte that an atomic holds.
    pub(super) fn from_u8(byte: u8) -> Self {
        match byte {
            1 => Self::Leading,
            2 => Self::Isolated,
            _ => Self::Following,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_newer_leader_ends_the_scoring_of_one_that_led() {
        use Role::{Following, Isolated, Leading};
        let leader = Leadership::Leader { term: 3 };
        let nobody = Leadership::Follower { leader: None };
        let other = Leadership::Follower { leader: Some(2) };
        for (before, news, after) in [
            (Following, leader, Leading),
            (Following, nobody, Following),
            (Following, other, Following),
            (Leading, leader, Leading),
            (Leading, nobody, Isolated),
            (Leading, other, Following),
            (Isolated, leader, Leading),
            (Isolated, nobody, Isolated),
            (Isolated, other, Following),
        ] {
            assert_eq!(before.after(&news), after, "{before:?}, {news:?}");
            assert_eq!(Role::from_u8(before as u8), before);
        }
    }
}
