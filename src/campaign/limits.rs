//! Every bound of the core, with its reason.
//!
//! The bounds in this file apply before a command is proposed, so they may change. Those of the book may not.

pub use crate::book::limits::*;

/// Bytes of an owner.
pub const OWNER_BYTES_MAX: usize = 63;
/// Bytes of a display name: a long title of 100 letters in a script with three bytes each.
pub const DISPLAY_NAME_BYTES_MAX: usize = 300;
/// Labels of a campaign.
pub const LABELS_MAX: usize = 16;
/// Bytes of a label's key and of its value.
pub const LABEL_BYTES_MAX: usize = 63;
/// Tracks of a campaign: the catalog holds one entry for each.
pub const TRACKS_MAX: usize = 500;
/// Tracks that one owner can opt in. Each change reads all of them.
pub const OPT_IN_TRACKS_MAX: u64 = 1_000_000;
/// Bytes of a track id.
pub const TRACK_BYTES_MAX: usize = 64;
/// Surfaces a campaign may name.
pub const SURFACES_MAX: usize = 32;
/// Characters of a surface.
pub const SURFACE_BYTES_MAX: usize = 32;
/// Markets a campaign may name: there are fewer countries.
pub const MARKETS_MAX: usize = 250;
/// Longest flight: a leap year.
pub const FLIGHT_MAX_MS: u64 = 366 * 24 * 3_600_000;
/// Hold time where the owner names none: a slate of half an hour whose last track is reported at its end.
pub const HOLD_DEFAULT_MS: u64 = 2_700_000;
/// What a hold time leaves for the report of an outcome: clients collect events, and networks falter.
pub const REPORTING_MS: u64 = 5_000;
/// Length of a usual track: clients that report streams at their end need a hold time beyond it.
pub const USUAL_TRACK_MS: u64 = 240_000;
/// Minimum length of a stream where the owner names none: the industry counts from 30 s on.
pub const MIN_STREAM_DEFAULT_MS: u64 = 30_000;
/// Highest relevance, of a candidate and hence of a floor.
pub const RELEVANCE_MAX: f64 = 1_000_000.0;
/// Highest relative floor. Hardly any candidate is this many times as relevant as a typical one.
pub const RELATIVE_FLOOR_MAX: f64 = 100.0;
/// Highest promotion score.
pub const BOOST_CAP_MAX: f64 = 10.0;
/// Highest promotion score where the owner names none.
pub const BOOST_CAP_DEFAULT: f64 = 1.0;
/// Highest frequency cap: counters saturate far above.
pub const FREQUENCY_CAP_MAX: u32 = 1_000;
/// Shortest frequency window.
pub const FREQUENCY_WINDOW_MIN_MS: u64 = 60_000;
/// Longest frequency window, a week: counters are kept in memory for as long.
pub const FREQUENCY_WINDOW_MAX_MS: u64 = 604_800_000;
/// Frequency window where the owner names a cap alone: a day.
pub const FREQUENCY_WINDOW_DEFAULT_MS: u64 = 86_400_000;
/// Expected billable share where the owner names none.
pub const BILLABLE_SHARE_DEFAULT: f64 = 0.5;
/// Shortest life of an allowance: grants travel in ticks of the shard.
pub const ALLOWANCE_LIFE_MIN_MS: u64 = 5_000;
/// Longest skew margin. Unused money stays reserved for as long, and statements wait as long after a late window.
pub const SKEW_MARGIN_MAX_MS: u64 = 60_000;
