//! How often a campaign's tracks stay in a slate although a promoted track would have displaced them.
//!
//! Protection is earned, because it takes plays from everybody else. If it were free, one cent for the most played tracks
//! would stop the market. A minimum budget would not help, because a budget need not be spent.

/// Each paid play earns this many protection credits. One credit keeps a track in one slate.
/// With three, ordinary campaigns lost up to a quarter of their net gain.
pub const CREDITS_PER_PLAY: f64 = 10.0;

/// The share of the spared tracks that cost a credit while other campaigns can make up for them with higher boosts. If all did, a
/// small budget for a popular track would lose a third of its gain. If none did, protection would be free again.
pub const HARMLESS_SHARE_COUNTED: f64 = 0.1;

/// The credits that each node gives an owner in a day for its campaigns without any. They protect a new campaign until its
/// first placement. They belong to the owner, so that splitting or rebooking a campaign gains none.
pub const FREE_CREDITS_PER_DAY: u64 = 10;

/// What a campaign has earned and used.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Protection {
    /// Its plays that were billed and not reversed.
    pub(crate) paid_plays: u64,
    /// The tracks that its protection has spared on all nodes.
    pub(crate) spared: u64,
    /// Its placements on all nodes. The count is not stored, so it begins at 0 when the campaign's actor starts.
    pub(crate) placements: u64,
}

impl Protection {
    /// The credits that are left if this many open and this many silent tokens are expected to bill. Credits for a placement
    /// that does not bill after all are taken from later earnings.
    pub(crate) fn protection_credit(self, open_plays: f64, late_plays: f64) -> f32 {
        // A whole allowance counts as issued until its holder has returned it. That must not earn an idle campaign any credit.
        let plays = self.paid_plays as f64 + open_plays.min(self.placements as f64) + late_plays;
        (CREDITS_PER_PLAY * plays - self.spared as f64).max(0.0) as f32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paid_plays_and_real_placements_earn_credit() {
        assert_eq!(Protection::default().protection_credit(50.0, 0.0), 0.0);
        let protection = Protection { paid_plays: 3, spared: 5, placements: 2 };
        assert_eq!([0.5, 50.0].map(|open_plays| protection.protection_credit(open_plays, 1.0)), [40.0, 55.0]);
    }
}
