//! How often a campaign's tracks stay in a slate although a promoted track would have displaced them.
//!
//! Protection is earned, because it takes plays from everybody else. If it were free, one cent for the most played tracks
//! would stop the market. A minimum budget would not help, because a budget need not be spent.

/// Each paid play earns this many spares. With three, ordinary campaigns lost up to a quarter of their net gain.
pub const SPARES_PER_PLAY: f64 = 10.0;

/// The spares that each node gives an owner in a day for its campaigns without any. They protect a new campaign until its
/// first placement. They belong to the owner, so that splitting or rebooking a campaign gains none.
pub const FREE_SPARES_PER_DAY: u64 = 10;

/// What a campaign has earned and used.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Protection {
    /// Its plays that were billed and not reversed.
    pub(crate) paid_plays: u64,
    /// The spares that all nodes have reported.
    pub(crate) spared: u64,
}

impl Protection {
    /// The spares that are left if this many further plays are expected to bill. Spares for a placement that does not bill
    /// after all are taken from later earnings.
    pub(crate) fn spares_left(self, expected_plays: f64) -> f32 {
        (SPARES_PER_PLAY * (self.paid_plays as f64 + expected_plays) - self.spared as f64).max(0.0) as f32
    }
}
