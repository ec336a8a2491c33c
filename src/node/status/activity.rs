//! The cluster's last hour and its recent events. These are pure functions.
//!
//! Each node records only what it does and sees itself, so recording sends no message and needs no majority. The node
//! that answers an operator collects the records of all nodes and merges them.
//!
//! - `recording` keeps one node's periods and events within their bounds.
//! - `events` finds the events between two samples.
//! - `merge` turns the records of all nodes into the API's answer.

mod events;
mod merge;
mod recording;

use andante_api::v1::ClusterEventKind as Kind;
use andante_base::records::Event;

pub use andante_base::records::ReadActivityResponse as Activity;
pub use events::View;
pub use merge::merge;
pub use recording::{Recording, Sample};

/// The length of a period. Periods begin at multiples of it, so that those of all nodes line up.
pub const PERIOD_MS: u64 = 30_000;
/// The periods of one hour.
const PERIODS: u64 = 120;
/// The most events that a node keeps, and that an answer has.
const EVENTS_MAX: usize = 200;
/// Older events are dropped.
const EVENTS_KEPT_MS: u64 = 86_400_000;
/// Clocks that differ by less count as equal. Otherwise the time that a call takes would move every event a little.
const SAME_TIME_MS: u64 = 1_000;

fn period_start_ms(at_ms: u64) -> u64 {
    at_ms - at_ms % PERIOD_MS
}

/// The start of the oldest period that is kept at this time.
fn hour_start_ms(now_ms: u64) -> u64 {
    period_start_ms(now_ms).saturating_sub((PERIODS - 1) * PERIOD_MS)
}

fn event(at_ms: u64, kind: Kind, node_id: u64, text: String) -> Event {
    Event { at_ms, kind: kind.into(), node_id, text, ..Event::default() }
}

/// The same record on another clock, which read `now_ms` when the record was made. Periods move by whole periods, so they
/// are off by at most half of one.
pub fn on_clock(mut record: Activity, now_ms: u64) -> Activity {
    if now_ms.abs_diff(record.now_ms) < SAME_TIME_MS {
        return record;
    }
    let own_ms = record.now_ms;
    let moved = |at_ms: u64| at_ms.saturating_add(now_ms).saturating_sub(own_ms);
    for period in &mut record.periods {
        period.start_ms = period_start_ms(moved(period.start_ms).saturating_add(PERIOD_MS / 2));
    }
    for event in &mut record.events {
        event.at_ms = moved(event.at_ms);
    }
    Activity { started_ms: moved(record.started_ms), now_ms, ..record }
}

#[cfg(test)]
mod tests;
