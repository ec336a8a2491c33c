//! The public contract of Andante: the gRPC package `andante.v1`, its limits, the reasons of its errors, and the table
//! of a campaign's [`settings`].
//!
//! The `.proto` files in `proto/` are the source. The code generated from them is checked in, so that no caller
//! compiles a generator; `tests/generated.rs` keeps it up to date.
//!
//! Features, both off by default: `serde` for JSON as the program `andante` prints and reads it, `clap` for enums as
//! values of flags.

pub mod hold_out;
#[cfg(feature = "serde")]
pub mod json;
pub mod minor_unit;
pub mod placement_id;
pub mod reason;
pub mod settings;
mod slate;
mod unary;
pub mod v1;

/// Domain of every ErrorInfo.
pub const DOMAIN: &str = "andante";

/// Largest request message, ten times 500 candidates or 1,000 events with the longest ids.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Largest message with campaigns of a backup, twice the largest campaign with its maximum of open allowances.
pub const BACKUP_MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Candidates per slate.
pub const CANDIDATES_MAX: usize = 500;

/// The highest number of an experiment's arm.
pub const ARM_MAX: u32 = u16::MAX as u32;
/// The longest play that an event can report. No track lasts a day.
pub const STREAM_MAX_MS: u64 = 86_400_000;
/// Events per Report.
pub const EVENTS_MAX: usize = 1_000;
/// The bytes of a reversal's reason.
pub const REVERSAL_REASON_BYTES_MAX: usize = 200;
/// Listeners per LookUpListeners.
pub const LOOK_UP_LISTENERS_MAX: usize = 1_000;
/// Campaigns per page of a list.
pub const PAGE_SIZE_MAX: u32 = 1_000;
/// Campaigns per page without a request for a number.
pub const PAGE_SIZE_DEFAULT: u32 = 100;

/// The user agent of Andante's own clients begins with this. A node that is cut off tells them that it is not serving.
pub const CLIENT_AGENT: &str = "andante-client";
