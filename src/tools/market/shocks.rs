//! Disturbances of a market's requests and reports, which a music service meets in an ordinary year.

use std::ops::Range;

use andante_campaign::{proto::Kind, traffic::HOUR_MS};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde::Serialize;

use super::{DAY_MS, world::Fate};
use crate::{chance::uniform, week::Calendar};

const MINUTE_MS: u64 = 60_000;
const WEEK_MS: u64 = 7 * DAY_MS;
/// A log or a backlog takes this long to read.
const READING_MS: u64 = HOUR_MS;
/// A day's log is read this long after midnight.
const LOG_DELAY_MS: u64 = 6 * HOUR_MS;
/// A drawn flight has at least this many batches.
const BATCHES_MIN: u64 = 4;

/// Salts of chance.
const PLAYED: u64 = 0x91a;
const PLAY_TIME: u64 = 0x91b;
const POSITION: u64 = 0x91c;
const STILL_PLAYED: u64 = 0x91d;

/// What disturbs a market. All times count from the start of the flight.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Shocks {
    /// Whether these are the cluster's first campaigns. Otherwise an earlier one has shown it how the service reports.
    pub is_new_cluster: bool,
    /// The ranker works in batches. Actors become idle between them.
    pub batches: Option<Batches>,
    /// No request comes in this time.
    pub outage_ms: Option<Range<u64>>,
    /// Listeners play a slate at any time up to this long after its request.
    pub played_within_ms: u64,
    /// The share of the placements that are neither played nor reported.
    pub unplayed: f64,
    /// From some time on, listeners play fewer of the placements.
    pub fewer_plays: Option<FewerPlays>,
    /// Whether all reports come from a log on the next morning.
    pub has_daily_log: bool,
    /// Reports stop for a while.
    pub stall: Option<Stall>,
    /// The order of the reports within a log or a backlog.
    pub order: ReportOrder,
    /// The hold time of all campaigns, if it is not the default.
    pub hold_ms: Option<u64>,
    /// The late window of all campaigns.
    pub late_window_ms: u64,
    /// At this time, that window is doubled.
    pub window_grows_ms: Option<u64>,
    /// At these times, the leader crashes and loses its actors and its tokens.
    pub crashes_ms: Vec<u64>,
}

/// When a ranker works.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Batches {
    /// When the first batch begins.
    pub first_ms: u64,
    /// The time from the beginning of one batch to that of the next.
    pub every_ms: u64,
    /// Every second batch begins this much earlier. With 84 hours between batches, 12 give Mondays and Thursdays.
    pub second_earlier_ms: u64,
    /// The length of a batch.
    pub lasts_ms: u64,
    /// A batch is smaller by up to this share, and begins later by up to a fifth of that share of its period.
    pub variation: f64,
    /// The share of the requests that come at any time instead.
    pub steady_share: f64,
}

impl Batches {
    /// The same batches after three and four days in turn, as those of a job that runs on Mondays and Thursdays.
    pub fn on_mondays_and_thursdays(self) -> Self {
        Self { every_ms: WEEK_MS / 2, second_earlier_ms: DAY_MS / 2, ..self }
    }
}

/// A lasting drop in the share of the placements that listeners reach.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct FewerPlays {
    /// When it begins.
    pub from_ms: u64,
    /// The share of the usual plays that no longer happen. Their placements get no report.
    pub share: f64,
}

/// A time without reports.
#[derive(Clone, Debug, Serialize)]
pub struct Stall {
    /// The reports that are due in this time do not come.
    pub during_ms: Range<u64>,
    /// Whether that concerns only one of the surfaces.
    pub is_partial: bool,
    /// How long after that time the backlog is read. Without a backlog, the reports never come.
    pub backlog_after_ms: Option<u64>,
}

/// The order of reports that are read together.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReportOrder {
    /// The oldest report comes first.
    #[default]
    OldestFirst,
    /// The newest report comes first.
    NewestFirst,
    /// All streams come after the other reports.
    StreamsLast,
    /// All streams come before the other reports.
    StreamsFirst,
    /// The order is random.
    Shuffled,
}

impl Shocks {
    /// Draws the shocks of a flight. Reports stop and requests fail only in its first three quarters, because no pacing
    /// could make up for a later loss.
    pub fn draw(seed: u64, flight_ms: u64) -> Self {
        use ReportOrder::{NewestFirst, OldestFirst, Shuffled, StreamsFirst, StreamsLast};

        let mut rng = StdRng::seed_from_u64(seed);
        let span = |rng: &mut StdRng| {
            let length_ms = rng.random_range(flight_ms / 50..=flight_ms / 5).min(2 * DAY_MS);
            let from_ms = rng.random_range(0..flight_ms * 3 / 4 - length_ms);
            from_ms..from_ms + length_ms
        };
        let mut shocks = Self {
            is_new_cluster: rng.random_bool(0.25),
            order: pick(&mut rng, &[OldestFirst, NewestFirst, StreamsLast, StreamsFirst, Shuffled]),
            late_window_ms: pick(&mut rng, &[0, 3, 7]) * DAY_MS,
            unplayed: pick(&mut rng, &[0.0, 0.0, 0.2, 0.5]),
            crashes_ms: (0..rng.random_range(0..3)).map(|_| rng.random_range(0..flight_ms)).collect(),
            ..Self::default()
        };
        if rng.random_bool(0.5) {
            let every_ms = (pick(&mut rng, &[1, 6, 12, 24, 24, 168]) * HOUR_MS).min(flight_ms / BATCHES_MIN);
            let lasts_ms = every_ms / pick(&mut rng, &[2, 4, 12, 24, 100]);
            shocks.batches = Some(Batches {
                first_ms: rng.random_range(0..every_ms - lasts_ms),
                every_ms,
                second_earlier_ms: 0,
                lasts_ms,
                variation: pick(&mut rng, &[0.0, 0.3]),
                steady_share: pick(&mut rng, &[0.0, 0.0, 0.02, 0.2]),
            });
        }
        if rng.random_bool(0.25) {
            shocks.outage_ms = Some(span(&mut rng));
        }
        if rng.random_bool(0.6) {
            let backlog_after_ms = pick(&mut rng, &[None, Some(0), Some(flight_ms / 30)]);
            shocks.stall =
                Some(Stall { during_ms: span(&mut rng), is_partial: rng.random_bool(0.3), backlog_after_ms });
        }
        if shocks.late_window_ms > 0 {
            shocks.has_daily_log = rng.random_bool(0.3);
            shocks.window_grows_ms = rng.random_bool(0.3).then(|| rng.random_range(0..flight_ms));
            if shocks.batches.is_some() {
                shocks.played_within_ms = pick(&mut rng, &[0, 20 * HOUR_MS]);
            }
        }
        if shocks.batches.is_none() && shocks.outage_ms.is_none() && rng.random_bool(0.3) {
            // In a flight of a week, these are a weekend, an outage on the first day, and a launch after a trial.
            let (from, until) = pick(&mut rng, &[(24, 72), (2, 14), (2, 74)]);
            shocks.outage_ms = Some(flight_ms * from / 168..flight_ms * until / 168);
        }
        if rng.random_bool(0.15) {
            let from_ms = rng.random_range(0..flight_ms / 2);
            shocks.fewer_plays = Some(FewerPlays { from_ms, share: pick(&mut rng, &[0.2, 0.4]) });
        }
        if let Some(batches) = &mut shocks.batches
            && batches.every_ms == WEEK_MS
            && rng.random_bool(0.5)
        {
            let first_ms = batches.first_ms / 2;
            *batches = Batches { first_ms, lasts_ms: batches.lasts_ms / 2, ..*batches }.on_mondays_and_thursdays();
        }
        shocks
    }

    /// One sentence for each shock.
    pub fn describe(&self) -> Vec<String> {
        let hours = |ms: u64| format!("{:.1}", ms as f64 / HOUR_MS as f64);
        let span = |ms: &Range<u64>| format!("from hour {} to hour {}", hours(ms.start), hours(ms.end));
        let mut lines = Vec::new();
        if self.is_new_cluster {
            lines.push("the cluster has no earlier campaigns".into());
        }
        if let Some(Batches { every_ms, second_earlier_ms, lasts_ms, .. }) = self.batches {
            let minutes = lasts_ms.div_ceil(MINUTE_MS);
            lines.push(format!("the ranker works for {minutes} min every {} hours", hours(every_ms)));
            if second_earlier_ms > 0 {
                lines.push(format!("every second batch begins {} hours earlier", hours(second_earlier_ms)));
            }
        }
        lines.extend(self.outage_ms.iter().map(|ms| format!("no request comes {}", span(ms))));
        if self.played_within_ms > 0 {
            lines.push(format!("slates are played up to {} hours after their requests", hours(self.played_within_ms)));
        }
        if self.unplayed > 0.0 {
            lines.push(format!("{:.0} % of the placements are neither played nor reported", 100.0 * self.unplayed));
        }
        if let Some(FewerPlays { from_ms, share }) = self.fewer_plays {
            lines.push(format!("listeners play {:.0} % fewer placements from hour {}", 100.0 * share, hours(from_ms)));
        }
        if self.has_daily_log {
            lines.push("reports come from a log on the next morning".into());
        }
        if let Some(Stall { during_ms, is_partial, backlog_after_ms }) = &self.stall {
            let which = if *is_partial { "the reports of one surface" } else { "all reports" };
            let fate = if backlog_after_ms.is_some() { "come later" } else { "are lost" };
            lines.push(format!("{which} {} {fate}", span(during_ms)));
        }
        lines.push(format!("the late window is {} days", self.late_window_ms / DAY_MS));
        lines.extend(self.window_grows_ms.map(|ms| format!("the late window doubles at hour {}", hours(ms))));
        lines.extend(self.crashes_ms.iter().map(|ms| format!("the leader crashes at hour {}", hours(*ms))));
        lines
    }

    /// The times of these many visits within a flight, in order. Steady traffic follows the calendar.
    pub(super) fn visits_ms(&self, seed: u64, visits: u64, calendar: &Calendar, flight: Range<u64>) -> Vec<u64> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut times = Vec::new();
        while (times.len() as u64) < visits {
            let since_start_ms = match self.batches.filter(|batches| !rng.random_bool(batches.steady_share)) {
                None => calendar.at_ms(rng.random()) - flight.start,
                Some(Batches { first_ms, every_ms, second_earlier_ms, lasts_ms, variation, .. }) => {
                    let batch = rng.random_range(0..(flight.end - flight.start).div_ceil(every_ms));
                    if rng.random_bool(variation * uniform(seed, batch, PLAYED)) {
                        continue;
                    }
                    let delay_ms = (variation / 5.0 * uniform(seed, batch, PLAY_TIME) * every_ms as f64) as u64;
                    first_ms + batch * every_ms - batch % 2 * second_earlier_ms
                        + delay_ms
                        + rng.random_range(0..=lasts_ms)
                }
            };
            let has_failed = self.outage_ms.as_ref().is_some_and(|outage| outage.contains(&since_start_ms));
            if !has_failed && flight.start + since_start_ms < flight.end {
                times.push(flight.start + since_start_ms);
            }
        }
        times.sort_unstable();
        times
    }

    /// Whether the listener reaches the placement with this number.
    pub(super) fn is_played(&self, seed: u64, row: u64) -> bool {
        uniform(seed, row, PLAYED) >= self.unplayed
    }

    /// Whether the listener no longer reaches the placement with this number, which was made at this time.
    pub(super) fn is_no_longer_played(&self, seed: u64, row: u64, placed_ms: u64) -> bool {
        self.fewer_plays
            .is_some_and(|fewer| placed_ms >= fewer.from_ms && uniform(seed, row, STILL_PLAYED) < fewer.share)
    }

    /// Delays or loses the report of a placement that was made at this time on this surface.
    pub(super) fn disturb(&self, seed: u64, placed_ms: u64, surface: usize, fate: Fate) -> Fate {
        let row = placed_ms ^ fate.delay_ms << 32;
        let position_ms = |due_ms: u64, among: &Range<u64>| {
            let by_time = (due_ms - among.start) as f64 / (among.end - among.start) as f64;
            let position = match self.order {
                ReportOrder::OldestFirst => by_time,
                ReportOrder::NewestFirst => 1.0 - by_time,
                ReportOrder::StreamsLast => by_time.midpoint(f64::from(fate.kind == Kind::Stream)),
                ReportOrder::StreamsFirst => by_time.midpoint(f64::from(fate.kind != Kind::Stream)),
                ReportOrder::Shuffled => uniform(seed, row, POSITION),
            };
            (position * READING_MS as f64) as u64
        };
        let waited_ms = (uniform(seed, placed_ms, PLAY_TIME) * self.played_within_ms as f64) as u64;
        let mut due_ms = placed_ms + waited_ms + fate.delay_ms;
        if self.has_daily_log {
            let midnight_ms = (due_ms / DAY_MS + 1) * DAY_MS;
            due_ms = midnight_ms + LOG_DELAY_MS + position_ms(due_ms, &(midnight_ms - DAY_MS..midnight_ms));
        }
        if let Some(Stall { during_ms, is_partial, backlog_after_ms }) = &self.stall
            && during_ms.contains(&due_ms)
            && (!is_partial || surface == 0)
        {
            let Some(after_ms) = backlog_after_ms else { return Fate { delay_ms: Fate::LOST_MS, ..fate } };
            due_ms = during_ms.end + after_ms + position_ms(due_ms, during_ms);
        }
        Fate { delay_ms: due_ms - placed_ms, ..fate }
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}
