//! Compares a step with its usual share of the step before it.
//!
//! The latest window shows a change on an ordinary surface. The sum of all low windows in a row shows one on a quiet surface.
//! That sum also keeps a finding about a daily log until the next log has come.

use std::{ops::RangeInclusive, sync::LazyLock};

use andante_base::{
    funnel::{Step, StepCounts, WINDOW_MS},
    records::{FunnelHistory, StepEvidence, StepHistory, SurfaceHistory},
    words,
};

use super::{Collapse, Observed, Traffic, Weight, has_collapsed, is_low, name, requests};

/// Each step that has a usual share, with the step before it and the share that is assumed for a new surface. A new surface
/// is low only while it has no result at all.
const COMPARED: [(Step, Step, f64); 6] = [
    (Step::Valid, Step::Requests, 1.0),
    (Step::Candidates, Step::Valid, 0.1),
    (Step::Placements, Step::Candidates, 0.1),
    (Step::Played, Step::Reports, 0.2),
    (Step::Billed, Step::Played, 0.2),
    (Step::Unbilled, Step::Heard, 0.0),
];
/// The campaigns must have lost this many plays. A smaller loss may only show that some campaigns have ended.
const DUE_PLAYS_MIN: f64 = 6.0;
/// On one surface among others that place, the campaigns that have stopped placing must explain this share of the loss.
const STARVED_SHARE_MIN: f64 = 0.1;
/// Unused placements come in bursts, or at once while the plays wait for a daily log. A lack of full plays must therefore last
/// twice as long as the longest earlier one. On a new surface, it must last until any first log has come.
const FIRST_LOG_MS: f64 = 60.0 * 3_600_000.0;
/// No plays are left for a later log if skips are reported for this share of the placements.
const ALL_SKIPPED_SHARE: f64 = 0.8;
/// The usual shares of unbilled plays that can show overbilling. Below them it would cost little. Above them, skips are
/// reported at once while the full plays wait for a log.
const UNBILLED_SHARES: RangeInclusive<f64> = 0.15..=0.8;
/// The longest earlier lack keeps this share at each window, which halves it in five days.
const GAP_KEEP: f64 = 0.999;
/// The usual counts keep this share at each window with traffic, so they follow the last few hours.
const KEEP: f64 = 0.95;
/// A shortfall is forgotten after this time without traffic, which is longer than the time between two daily logs.
const KEPT_MS: u64 = 48 * 3_600_000;
/// A lower share becomes the usual one after this time, unless nothing passes or the requests are invalid.
const ACCEPTED_AFTER_MS: u64 = 24 * 3_600_000;
/// The stored part of a cause.
const CAUSE_BYTES_MAX: usize = 200;

/// One step of one surface, or of all surfaces together.
struct Judged<'a> {
    step: Step,
    before: Step,
    assumed_share: f64,
    /// It is `None` for a new surface.
    usual_share: Option<f64>,
    /// The placements that one count of this step usually leads to.
    placements_for_each: f64,
    traffic: &'a Traffic,
    observed: &'a Observed,
    history: &'a FunnelHistory,
}

impl<'a> Judged<'a> {
    fn new(
        position: usize,
        past: &[StepHistory],
        traffic: &'a Traffic,
        observed: &'a Observed,
        history: &'a FunnelHistory,
    ) -> Self {
        let (step, before, assumed_share) = COMPARED[position];
        let usual_share = |position: usize| {
            let known = past.get(position).filter(|past| past.usual_output >= 1.0 && past.usual_input > 0.0);
            known.map(|past| past.usual_output / past.usual_input)
        };
        let placements_for_each = if step == Step::Candidates { usual_share(position + 1).unwrap_or(1.0) } else { 1.0 };
        let usual_share = usual_share(position);
        Self { step, before, assumed_share, usual_share, placements_for_each, traffic, observed, history }
    }

    /// The evidence of the latest window.
    fn of_window(&self) -> StepEvidence {
        let counts = &self.traffic.window;
        let input = counts[self.before] as f64;
        let output = counts[self.step] as f64;
        let expected = match self.usual_share {
            _ if self.step == Step::Valid => input,
            Some(share) => share * input,
            None if output == 0.0 => self.assumed_share * input,
            None => output,
        };
        let (due, due_everywhere) = match self.step {
            Step::Valid if self.observed.due.campaigns == 0 => (0.0, 0.0),
            Step::Placements if self.traffic.is_loss_intended => (0.0, 0.0),
            Step::Candidates | Step::Placements => self.lacking_plays(expected - output),
            Step::Unbilled if !self.could_overbill(counts) => (0.0, 0.0),
            _ => (expected, expected),
        };
        StepEvidence { input, output, expected, due, due_everywhere }
    }

    /// The plays that the campaigns have missed in a window in which this step `lacks` some counts. The second number is the
    /// same if the whole service has placed far too little, and otherwise 0.
    ///
    /// The shares of candidates and placements also fall when a large campaign ends or reaches its daily cap. The campaigns
    /// that remain then still get what they are used to.
    fn lacking_plays(&self, lacks: f64) -> (f64, f64) {
        let Observed { due, now_ms, .. } = self.observed;
        let service = &self.observed.service.window;
        let usual_requests = self.history.service.as_ref().and_then(|past| requests::mean_of_last_day(past, *now_ms));
        // A night may be quieter than the campaigns expect.
        let served = usual_requests.map_or(1.0, |usual| (service[Step::Requests] as f64 / usual).min(1.0));
        let plays = served * if self.usual_share.is_some() { due.usual } else { due.planned };
        if is_low(service[Step::Placements] as f64, plays) {
            return (plays, plays);
        }
        let starved = served * due.starved;
        let explains_loss =
            self.usual_share.is_some() && starved >= STARVED_SHARE_MIN * lacks * self.placements_for_each;
        (if explains_loss { starved } else { 0.0 }, 0.0)
    }

    /// Whether a lack of unbilled plays in these counts would show overbilling. A log that brings the full plays of earlier
    /// placements also lowers their share, but skips then still arrive.
    fn could_overbill(&self, counts: &StepCounts) -> bool {
        let is_log = counts[Step::Heard] > 2 * counts[Step::Placements];
        self.usual_share.is_some_and(|share| UNBILLED_SHARES.contains(&share))
            && (!is_log || counts[Step::Unbilled] == 0)
    }

    /// Whether the player has reported nearly all of the window's placements as skips.
    fn is_all_skipped(&self) -> bool {
        let counts = &self.traffic.window;
        let skips = counts[Step::Heard].saturating_sub(counts[Step::Played]);
        counts[Step::Placements] > 0 && skips as f64 >= ALL_SKIPPED_SHARE * counts[Step::Placements] as f64
    }

    fn cause(&self) -> &'a str {
        &self.traffic.causes[self.step as usize].1
    }

    /// The evidence of a collapse, with the span that it covers in words.
    fn collapse(&self, past: Option<&StepHistory>) -> Option<(StepEvidence, String)> {
        let now_ms = self.observed.now_ms;
        let window = self.of_window();
        if shows_collapse(&window) && (self.step != Step::Played || self.is_all_skipped()) {
            return Some((window, "in the last ten minutes".to_owned()));
        }
        let past = past.filter(|past| now_ms < past.until_ms.saturating_add(KEPT_MS))?;
        let shortfall = past.shortfall.filter(shows_collapse)?;
        let usual_gap_ms = if self.usual_share.is_some() { 2.0 * past.longest_gap_ms } else { FIRST_LOG_MS };
        let is_usual_gap = self.step == Step::Played && length_ms(past) <= usual_gap_ms.max(WINDOW_MS as f64);
        let awaits_next_log = self.step >= Step::Played && window.input == 0.0;
        let since = format!("since {}", words::moment(past.since_ms.saturating_sub(WINDOW_MS)));
        (!is_usual_gap && (is_short(&window) || awaits_next_log)).then_some((shortfall, since))
    }
}

/// The time between the ends of a shortfall's first and last window.
fn length_ms(past: &StepHistory) -> f64 {
    past.until_ms.saturating_sub(past.since_ms) as f64
}

fn is_short(evidence: &StepEvidence) -> bool {
    evidence.due > 0.0 && is_low(evidence.output, evidence.expected)
}

fn shows_collapse(evidence: &StepEvidence) -> bool {
    evidence.due >= DUE_PLAYS_MIN && has_collapsed(evidence.output, evidence.expected)
}

/// The steps that have collapsed on each surface, and then on all surfaces together.
pub(super) fn collapses<'a>(observed: &'a Observed, history: &'a FunnelHistory) -> Vec<Collapse<'a>> {
    static SILENCE: LazyLock<Traffic> = LazyLock::new(Traffic::default);
    let silent = history.surfaces.keys().filter(|name| !observed.surfaces.contains_key(*name));
    let surfaces = observed.surfaces.iter().chain(silent.map(|name| (name, &*SILENCE)));
    let funnels = surfaces.map(|(name, traffic)| (Some(name.as_str()), traffic, history.surfaces.get(name)));
    let mut collapses = Vec::new();
    for (surface, traffic, past) in funnels.chain([(None, &observed.service, history.service.as_ref())]) {
        let steps = past.map_or(&[][..], |past| &past.steps);
        for position in 0..COMPARED.len() {
            let past = steps.get(position);
            let judged = Judged::new(position, steps, traffic, observed, history);
            let Some((evidence, span)) = judged.collapse(past) else { continue };
            let step = judged.step;
            // A new surface may be a trial, a new campaign may have the wrong tracks, and listeners may really skip.
            let is_whole_service = surface.is_none() && matches!(step, Step::Valid | Step::Billed);
            let is_certain = (judged.usual_share.is_some() || is_whole_service)
                && evidence.due_everywhere >= DUE_PLAYS_MIN
                && !matches!(step, Step::Played | Step::Unbilled);
            let weight = if is_certain { Weight::Certain } else { Weight::Doubtful };
            let StepEvidence { input, output, expected, .. } = evidence;
            let mut figures = format!("there were {output:.0} for {input:.0} {} {span}", name(judged.before));
            if judged.usual_share.is_some() && step != Step::Valid {
                figures += &format!(", but about {expected:.0} are usual");
            }
            let cause = match (judged.cause(), past.map_or("", |past| &past.cause)) {
                ("", "") => "No cause was recorded".to_owned(),
                ("", cause) | (cause, _) => format!("The commonest cause is that {cause}"),
            };
            collapses.push(Collapse { surface, step, weight, figures, cause });
        }
    }
    collapses
}

/// Adds the window that has just ended to the past of a surface. A low window does not change what is usual.
pub(super) fn record(past: &mut SurfaceHistory, traffic: &Traffic, observed: &Observed, history: &FunnelHistory) {
    let now_ms = observed.now_ms;
    past.steps.resize(COMPARED.len(), StepHistory::default());
    let mut billing_has_stopped = false;
    for position in 0..COMPARED.len() {
        let judged = Judged::new(position, &past.steps, traffic, observed, history);
        let past = &mut past.steps[position];
        past.longest_gap_ms *= GAP_KEEP;
        if now_ms >= past.until_ms.saturating_add(KEPT_MS) {
            end_shortfall(past);
        }
        let window = judged.of_window();
        if judged.step == Step::Billed {
            billing_has_stopped = past.shortfall.is_some() || is_short(&window);
        }
        // The unbilled plays of such a fault must not become the usual ones.
        if window.input == 0.0 || (judged.step == Step::Unbilled && billing_has_stopped) {
            continue;
        }
        let is_accepted = past.shortfall.is_some()
            && now_ms >= past.since_ms.saturating_add(ACCEPTED_AFTER_MS)
            && window.output > 0.0
            && judged.step != Step::Valid;
        if is_short(&window) && !is_accepted {
            // Only reports pause for so long that the nodes forget their cause.
            add_to_shortfall(past, window, if judged.step >= Step::Played { judged.cause() } else { "" }, now_ms);
            continue;
        }
        end_shortfall(past);
        // A collapse that costs the campaigns nothing, or that has been accepted, shows a new usual share.
        let keep = if has_collapsed(window.output, window.expected) { 0.0 } else { KEEP };
        past.usual_input = keep * past.usual_input + window.input;
        past.usual_output = keep * past.usual_output + window.output;
    }
}

fn add_to_shortfall(past: &mut StepHistory, window: StepEvidence, cause: &str, now_ms: u64) {
    if past.shortfall.is_none() {
        past.since_ms = now_ms;
    }
    let shortfall = past.shortfall.get_or_insert_default();
    shortfall.input += window.input;
    shortfall.output += window.output;
    shortfall.expected += window.expected;
    shortfall.due += window.due;
    shortfall.due_everywhere += window.due_everywhere;
    past.until_ms = now_ms;
    cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].clone_into(&mut past.cause);
}

fn end_shortfall(past: &mut StepHistory) {
    let StepHistory { usual_input, usual_output, .. } = *past;
    let longest_gap_ms = past.longest_gap_ms.max(length_ms(past));
    *past = StepHistory { usual_input, usual_output, longest_gap_ms, ..StepHistory::default() };
}
