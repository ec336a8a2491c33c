//! Compares the requests of a surface with those that it usually gets at this time.
//!
//! The learned week cannot say that. It is kept by market, and its smoothing expects some traffic in every hour. Here a time
//! counts only with its *quietest* ten minutes, so nights and the pauses between batches expect nothing.

use andante_base::{
    funnel::{Step, UNKNOWN_SURFACE, WINDOW_MS},
    records::{FunnelHistory, SurfaceHistory},
};

use super::{Collapse, Observed, Weight, has_collapsed};

const HOUR_MS: u64 = 3_600_000;
const DAY_HOURS: u64 = 24;
const WEEK_DAYS: u64 = 7;
/// A daily batch may be this many hours late.
const GRACE_HOURS: u64 = 2;
/// The hours that reach back to the same day of the last week.
const KEPT_HOURS: u64 = (WEEK_DAYS + 1) * DAY_HOURS + 2 * GRACE_HOURS;
/// A window with fewer requests could not show a collapse.
const BUSY_REQUESTS: u64 = 25;

/// Adds the requests of the window that has just ended.
pub(super) fn record(past: &mut SurfaceHistory, requests: u64, now_ms: u64) {
    let hour = now_ms.saturating_sub(WINDOW_MS / 2) / HOUR_MS;
    let end_hour = past.first_hour.saturating_add(past.requests.len() as u64);
    let continues = past.requests.len() == past.lowest_requests.len()
        && !past.requests.is_empty()
        && (end_hour - 1..end_hour.saturating_add(KEPT_HOURS)).contains(&hour);
    if !continues {
        let steps = std::mem::take(&mut past.steps);
        *past = SurfaceHistory { first_ms: now_ms, first_hour: hour, steps, ..SurfaceHistory::default() };
    }
    let at = (hour - past.first_hour) as usize;
    if at >= past.requests.len() {
        past.requests.resize(at + 1, 0);
        past.lowest_requests.resize(at, 0);
        past.lowest_requests.push(requests);
    }
    past.requests[at] = past.requests[at].saturating_add(requests);
    past.lowest_requests[at] = past.lowest_requests[at].min(requests);

    let outdated = past.requests.len().saturating_sub(KEPT_HOURS as usize);
    past.requests.drain(..outdated);
    past.lowest_requests.drain(..outdated);
    past.first_hour += outdated as u64;
    if requests >= BUSY_REQUESTS {
        past.busy_requests = past.busy_requests.last().copied().into_iter().chain([requests]).collect();
        past.busy_ms = now_ms;
    }
}

/// One hour's entry of a list. An hour that nobody has recorded had no requests.
fn at_hour(past: &SurfaceHistory, list: &[u64], hour: u64) -> u64 {
    hour.checked_sub(past.first_hour).and_then(|at| list.get(at as usize)).copied().unwrap_or(0)
}

/// The requests of the hours from `first` on.
fn sum(past: &SurfaceHistory, first: u64, hours: u64) -> u64 {
    (first..first + hours).map(|hour| at_hour(past, &past.requests, hour)).fold(0, u64::saturating_add)
}

/// The mean requests of a window in the last day, if that is known.
pub(super) fn mean_of_last_day(past: &SurfaceHistory, now_ms: u64) -> Option<f64> {
    let recorded_ms = now_ms.saturating_sub(past.first_ms) + WINDOW_MS;
    let requests = sum(past, (now_ms / HOUR_MS).saturating_sub(DAY_HOURS), DAY_HOURS + 1);
    (requests > 0).then(|| requests as f64 * WINDOW_MS as f64 / recorded_ms.min(DAY_HOURS * HOUR_MS) as f64)
}

/// The requests that some time usually has.
#[derive(Debug, Clone, Copy, Default)]
struct Usual {
    /// What most earlier days have had, including yesterday.
    certain: f64,
    /// What most earlier days or yesterday have had.
    likely: f64,
}

impl Usual {
    /// `days` has the figure of each known day, yesterday's first. The same day of the last week limits the result, so that
    /// a weekly pattern raises no alarm.
    fn of_days(days: &[u64]) -> Self {
        let Some(&yesterday) = days.first() else { return Self::default() };
        let last_week = days.get(WEEK_DAYS as usize - 1).copied().unwrap_or(u64::MAX);
        let mut sorted = days.to_vec();
        sorted.sort_unstable();
        let median = sorted[(sorted.len() - 1) / 2];
        let certain = if days.len() > 1 { yesterday.min(median).min(last_week) } else { 0 };
        Self { certain: certain as f64, likely: yesterday.max(median).min(last_week) as f64 }
    }

    fn times(self, share: f64) -> Self {
        Self { certain: share * self.certain, likely: share * self.likely }
    }

    /// The requests of a window at this time of the day.
    fn of_window(past: &SurfaceHistory, now_ms: u64) -> Self {
        let same_hours = (1..=WEEK_DAYS).filter_map(|day| (now_ms / HOUR_MS).checked_sub(day * DAY_HOURS));
        // The hours on both sides count too, because traffic does not begin and end on time.
        let around = |hour: u64| hour.saturating_sub(1).max(past.first_hour)..=hour + 1;
        let lowest = |hour: u64| around(hour).map(|hour| at_hour(past, &past.lowest_requests, hour)).min();
        let days: Vec<u64> = same_hours.filter(|hour| *hour >= past.first_hour).filter_map(lowest).collect();
        if !days.is_empty() {
            return Self::of_days(&days);
        }
        // On the first day, the latest traffic stands in. A short trial is forgotten after an hour.
        let remembered_ms = (2 * past.busy_ms.saturating_sub(past.first_ms)).max(HOUR_MS);
        let latest = past.busy_requests.iter().max().filter(|_| now_ms < past.busy_ms.saturating_add(remembered_ms));
        Self { certain: 0.0, likely: latest.map_or(0.0, |requests| *requests as f64) }
    }

    /// The requests of the day that ends now.
    fn of_day(past: &SurfaceHistory, now_ms: u64) -> Self {
        let first_of = |day: u64| (now_ms / HOUR_MS + 1).checked_sub((day + 1) * DAY_HOURS + GRACE_HOURS);
        let firsts = (1..=WEEK_DAYS).filter_map(first_of).filter(|first| *first >= past.first_hour);
        Self::of_days(&Vec::from_iter(firsts.map(|first| sum(past, first, DAY_HOURS))))
    }
}

/// The surfaces whose requests have collapsed.
pub(super) fn collapses<'a>(observed: &Observed, history: &'a FunnelHistory) -> Vec<Collapse<'a>> {
    if observed.due.campaigns == 0 {
        return Vec::new();
    }
    let now_ms = observed.now_ms;
    // A node loses its counts in a restart. The usual counts are reduced by the same share, so that a lack of requests
    // is still noticed.
    let expected = |past: &SurfaceHistory| Usual::of_window(past, now_ms).times(observed.counted_share);
    let of_service = history.service.as_ref().map(expected).unwrap_or_default();
    let service_lacks = of_service.likely - observed.service.window[Step::Requests] as f64;
    let mut collapses = Vec::new();
    for (surface, past) in &history.surfaces {
        let requests = observed.surfaces.get(surface).map_or(0, |traffic| traffic.window[Step::Requests]);
        let usual = expected(past);
        let is_unusual = has_collapsed(requests as f64, usual.certain);
        // Otherwise the requests have only moved to another surface.
        let is_lost = service_lacks >= usual.likely / 2.0;
        let mut add = |weight: Weight, figures: String| {
            let cause = why_silent(observed, history, usual);
            collapses.push(Collapse { surface: Some(surface), step: Step::Requests, weight, figures, cause });
        };
        if has_collapsed(requests as f64, usual.likely) {
            let figures = format!("there were {requests} in ten minutes, but about {:.0} are usual", usual.likely);
            let weight = match (is_unusual, is_lost) {
                (true, true) => Weight::Certain,
                (true, false) | (false, true) => Weight::Doubtful,
                (false, false) => Weight::Hint,
            };
            add(weight, figures);
        } else if requests == 0 {
            let hours = DAY_HOURS + GRACE_HOURS;
            let of_day = sum(past, (now_ms / HOUR_MS + 1).saturating_sub(hours), hours);
            let usual = Usual::of_day(past, now_ms).certain;
            if has_collapsed(of_day as f64, usual) {
                add(Weight::Doubtful, format!("there were {of_day} in the last day, but about {usual:.0} are usual"));
            }
        }
    }
    collapses
}

fn why_silent(observed: &Observed, history: &FunnelHistory, usual: Usual) -> String {
    let is_new = |name: &str| {
        let past = history.surfaces.get(name);
        name != UNKNOWN_SURFACE && past.is_none_or(|past| observed.now_ms < past.first_ms + DAY_HOURS * HOUR_MS)
    };
    // Only an established surface can have been renamed.
    if usual.certain > 0.0 {
        for (name, traffic) in &observed.surfaces {
            if traffic.window[Step::Requests] > 0 && is_new(name) {
                return format!("The new surface {name:?} has requests, so this one may have been renamed");
            }
        }
    }
    "Little or no traffic arrives. Check that the rankers are running, and that their calls reach the cluster".into()
}
