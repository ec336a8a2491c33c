//! Reads the recent plays of a track, which the book counts.

use crate::{
    book::plays::{PLAY, faded, hour},
    proto::TrackPlays,
};

/// A track's faded counts, in plays.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Recent {
    /// Plays that were streamed or skipped.
    pub plays: f64,
    /// The skipped ones.
    pub skips: f64,
    /// Saves.
    pub saves: f64,
    /// The share of skips that would have been usual for these plays, if it is known.
    pub usual_skip_share: Option<f64>,
}

impl Recent {
    /// The counts at `now_ms`.
    pub fn of(counts: &TrackPlays, now_ms: u64) -> Self {
        let now = faded(*counts, hour(now_ms));
        let [plays, skips, saves] = [now.plays, now.skips, now.saves].map(|count| f64::from(count) / f64::from(PLAY));
        // Rounding makes the share meaningless once less than a tenth of a compared play is left.
        let is_known = now.compared >= PLAY / 10;
        let usual_skip_share = is_known.then(|| (f64::from(counts.usual_skips) / f64::from(counts.compared)).min(1.0));
        Self { plays, skips: skips.min(plays), saves, usual_skip_share }
    }

    /// The counts of several campaigns together. It leaves out those whose usual share of skips is not known.
    pub(super) fn sum(parts: impl Iterator<Item = Self>) -> Self {
        let mut sum = Self::default();
        let mut usual_skips = 0.0;
        for part in parts {
            let Some(usual) = part.usual_skip_share else { continue };
            (sum.plays, sum.skips, sum.saves) =
                (sum.plays + part.plays, sum.skips + part.skips, sum.saves + part.saves);
            usual_skips += usual * part.plays;
        }
        Self { usual_skip_share: (sum.plays > 0.0).then(|| usual_skips / sum.plays), ..sum }
    }
}
