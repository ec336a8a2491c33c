//! Counts the recent plays of a campaign's tracks, in integers that fade with time.

use crate::{
    book::{day::HOUR_MS, limits::TRACKS_REMEMBERED},
    proto::TrackPlays,
};

/// The counts are in thousandths of a play.
pub(crate) const PLAY: u32 = 1_000;
/// Without a surface, older plays fade beyond this count.
pub(crate) const MEMORY: u32 = 200 * PLAY;
/// With a surface, they do so only when the counts would overflow.
const COUNT_MAX: u32 = 4_000_000 * PLAY;
/// The most pairs of track and surface. A campaign with the most tracks has room for four surfaces of each.
const ENTRIES_MAX: usize = 2_048;
/// Counts lose a 64th each hour, which is half in 44 hours. After this many hours nothing is left of them.
const FORGOTTEN_HOURS: u32 = 800;

/// What an outcome says about a play.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A play was streamed.
    Streamed,
    /// A play was skipped or short.
    Skipped,
    /// A play that counted as skipped was streamed after all.
    StreamedAfterSkip,
    /// The listener saved the track.
    Saved,
}

/// Counts an outcome of a track on a surface. `usual_permille` is the usual share of skips there, or 0 if that is unknown.
pub(crate) fn record_on(
    tracks: &mut Vec<TrackPlays>,
    (track, surface): (u64, Option<u32>),
    change: Change,
    usual_permille: u32,
    now_ms: u64,
) {
    let hour = hour(now_ms);
    let memory = if surface.is_some() { COUNT_MAX } else { MEMORY };
    let entries_max = if surface.is_some() { ENTRIES_MAX } else { TRACKS_REMEMBERED };
    let find =
        |tracks: &[TrackPlays]| tracks.binary_search_by_key(&(track, surface), |plays| (plays.track, plays.surface));
    if tracks.len() >= entries_max && find(tracks).is_err() {
        let oldest = (0..tracks.len()).min_by_key(|at| (tracks[*at].hour, tracks[*at].plays));
        tracks.remove(oldest.expect("the list is full"));
    }
    let at = find(tracks).unwrap_or_else(|at| {
        // Most campaigns have a few tracks.
        tracks.reserve_exact(1);
        tracks.insert(at, TrackPlays { track, surface, hour, ..TrackPlays::default() });
        at
    });
    let mut counts = faded(tracks[at], hour);
    match change {
        Change::Streamed | Change::Skipped => {
            counts.plays = counts.plays.saturating_add(PLAY);
            counts.skips = counts.skips.saturating_add(if change == Change::Skipped { PLAY } else { 0 });
            if usual_permille > 0 {
                counts.compared = counts.compared.saturating_add(PLAY);
                counts.usual_skips = counts.usual_skips.saturating_add(usual_permille.min(PLAY));
            }
        }
        Change::StreamedAfterSkip => counts.skips = counts.skips.saturating_sub(PLAY),
        Change::Saved => counts.saves = counts.saves.saturating_add(PLAY).min(memory),
    }
    tracks[at] = if counts.plays > memory { scaled(counts, memory.into(), counts.plays.into()) } else { counts };
}

pub(crate) fn hour(now_ms: u64) -> u32 {
    u32::try_from(now_ms / HOUR_MS).unwrap_or(u32::MAX)
}

/// The counts at this hour. They do not fade if the clock has stepped back.
pub(crate) fn faded(counts: TrackPlays, hour: u32) -> TrackPlays {
    const WHOLE: u64 = 1 << 32;
    let hours = hour.saturating_sub(counts.hour);
    let kept = if hours < FORGOTTEN_HOURS { (0..hours).fold(WHOLE, |kept, _| kept * 63 / 64) } else { 0 };
    TrackPlays { hour, ..scaled(counts, kept, WHOLE) }
}

fn scaled(mut counts: TrackPlays, numerator: u64, denominator: u64) -> TrackPlays {
    let TrackPlays { plays, skips, saves, compared, usual_skips, .. } = &mut counts;
    for count in [plays, skips, saves, compared, usual_skips] {
        *count = (u64::from(*count) * numerator / denominator) as u32;
    }
    counts
}

/// Counts an outcome of a track, as logs from before feature level 7 do.
#[cfg(test)]
pub(crate) fn record(tracks: &mut Vec<TrackPlays>, track: u64, change: Change, usual_permille: u32, now_ms: u64) {
    record_on(tracks, (track, None), change, usual_permille, now_ms);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quality::plays::Recent;

    #[test]
    fn counts_halve_in_two_days_and_survive_a_clock_that_steps_back() {
        let mut tracks = Vec::new();
        (0..100).for_each(|_| record(&mut tracks, 1, Change::Skipped, 250, 100 * HOUR_MS));
        let later = Recent::of(&tracks[0], 144 * HOUR_MS);
        assert!((later.plays - 50.0).abs() < 0.1 && later.skips == later.plays, "{later:?}");
        assert_eq!(later.usual_skip_share, Some(0.25));
        record(&mut tracks, 1, Change::StreamedAfterSkip, 250, 0);
        assert_eq!((tracks[0].hour, tracks[0].plays, tracks[0].skips), (0, 100_000, 99_000));
    }

    #[test]
    fn a_full_list_forgets_the_track_that_was_played_longest_ago() {
        let mut tracks = Vec::new();
        for track in (1..=TRACKS_REMEMBERED as u64 + 1).rev() {
            record(&mut tracks, track, Change::Streamed, 0, if track == 7 { 0 } else { HOUR_MS });
        }
        assert_eq!(tracks.len(), TRACKS_REMEMBERED);
        assert!(tracks.is_sorted_by_key(|plays| plays.track) && tracks.iter().all(|plays| plays.track != 7));
    }
}
