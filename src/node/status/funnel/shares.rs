//! Compares a step with its usual share of the step before it.
//!
//! Three spans of time are evidence. The latest seconds show a change on a busy surface, and the window shows one on an
//! ordinary surface. The sum of all low windows in a row shows one on a quiet surface. That sum also keeps a finding about a
//! daily log until the next log has come.

use std::sync::LazyLock;

use andante_base::{
    funnel::{Counts, LATEST_MS, Step, WINDOW_MS},
    records::{FunnelHistory, StepEvidence, StepHistory, SurfaceHistory},
};

use super::{Collapse, Observed, Traffic, Weight, has_collapsed, is_low, name, requests};

/// Each step that has a usual share, with the step before it and the share that is assumed for a new surface. A new surface
/// is low only while it has no result at all.
const COMPARED: [(Step, Step, f64); 4] = [
    (Step::Valid, Step::Requests, 1.0),
    (Step::Candidates, Step::Valid, 0.1),
    (Step::Placements, Step::Candidates, 0.1),
    (Step::Billed, Step::Reports, 0.2),
];
/// The campaigns must have lost this many plays. A smaller loss may only show that some campaigns have ended.
const DUE_PLAYS_MIN: f64 = 6.0;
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
    traffic: &'a Traffic,
    observed: &'a Observed,
    history: &'a FunnelHistory,
}

impl<'a> Judged<'a> {
    fn new(
        (step, before, assumed_share): (Step, Step, f64),
        past: Option<&StepHistory>,
        traffic: &'a Traffic,
        observed: &'a Observed,
        history: &'a FunnelHistory,
    ) -> Self {
        let known = past.filter(|past| past.usual_output >= 1.0 && past.usual_input > 0.0);
        let usual_share = known.map(|past| past.usual_output / past.usual_input);
        Self { step, before, assumed_share, usual_share, traffic, observed, history }
    }

    fn of_window(&self) -> StepEvidence {
        self.evidence(&self.traffic.window, &self.observed.service.window, WINDOW_MS)
    }

    fn of_latest(&self) -> StepEvidence {
        self.evidence(&self.traffic.latest, &self.observed.service.latest, LATEST_MS)
    }

    /// The evidence of a span in which the surface had these `counts`, and all surfaces together had those of the `service`.
    fn evidence(&self, counts: &Counts, service: &Counts, span_ms: u64) -> StepEvidence {
        let input = counts[self.before] as f64;
        let output = counts[self.step] as f64;
        let expected = match self.usual_share {
            _ if self.step == Step::Valid => input,
            Some(share) => share * input,
            None if output == 0.0 => self.assumed_share * input,
            None => output,
        };
        let due = match self.step {
            Step::Valid if self.observed.due.campaigns == 0 => 0.0,
            Step::Candidates | Step::Placements => self.lacking_plays(service, span_ms),
            _ => expected,
        };
        StepEvidence { input, output, expected, due }
    }

    /// The plays that the campaigns should have got in a span, if the service has placed far fewer.
    ///
    /// The shares of candidates and placements also fall when a large campaign ends or reaches its daily cap. The campaigns
    /// that remain then still get what they are used to.
    fn lacking_plays(&self, service: &Counts, span_ms: u64) -> f64 {
        let Observed { due, now_ms, .. } = self.observed;
        let windows = span_ms as f64 / WINDOW_MS as f64;
        let usual_requests = self.history.service.as_ref().and_then(|past| requests::mean_of_last_day(past, *now_ms));
        // A night may be quieter than the campaigns expect.
        let served = usual_requests.map_or(windows, |usual| windows.min(service[Step::Requests] as f64 / usual));
        let plays = served * if self.usual_share.is_some() { due.usual } else { due.planned };
        if is_low(service[Step::Placements] as f64, plays) { plays } else { 0.0 }
    }

    fn cause(&self) -> &'a str {
        &self.traffic.causes[self.step as usize].1
    }

    /// The evidence and the cause of a collapse.
    fn collapse(&self, past: Option<&'a StepHistory>) -> Option<(StepEvidence, &'a str)> {
        let window = self.of_window();
        if let Some(evidence) = [window, self.of_latest()].into_iter().find(shows_collapse) {
            return Some((evidence, self.cause()));
        }
        let past = past.filter(|past| self.observed.now_ms < past.until_ms.saturating_add(KEPT_MS))?;
        let shortfall = past.shortfall.filter(shows_collapse)?;
        let awaits_next_log = self.step == Step::Billed && window.input == 0.0;
        (is_short(&window) || awaits_next_log).then_some((shortfall, &past.cause))
    }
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
        for (at, compared) in COMPARED.into_iter().enumerate() {
            let past = past.and_then(|past| past.steps.get(at));
            let judged = Judged::new(compared, past, traffic, observed, history);
            let Some((evidence, cause)) = judged.collapse(past) else { continue };
            let step = judged.step;
            // A new surface may be a trial, and a new campaign may have the wrong tracks.
            let is_whole_service = surface.is_none() && matches!(step, Step::Valid | Step::Billed);
            let weight =
                if judged.usual_share.is_some() || is_whole_service { Weight::Certain } else { Weight::Doubtful };
            let mut figures =
                format!("there were {:.0} for {:.0} {}", evidence.output, evidence.input, name(judged.before));
            if judged.usual_share.is_some() && step != Step::Valid {
                figures += &format!(", but about {:.0} are usual", evidence.expected);
            }
            let cause = match cause {
                "" => "No cause was recorded".to_owned(),
                cause => format!("The commonest cause is that {cause}"),
            };
            collapses.push(Collapse { surface, step, weight, figures, cause });
        }
    }
    collapses
}

/// Adds the window that has just ended to the past of a surface. A low window teaches nothing until a later one ends the
/// shortfall.
pub(super) fn record(past: &mut SurfaceHistory, traffic: &Traffic, observed: &Observed, history: &FunnelHistory) {
    let now_ms = observed.now_ms;
    past.steps.resize(COMPARED.len(), StepHistory::default());
    for (past, compared) in past.steps.iter_mut().zip(COMPARED) {
        if now_ms >= past.until_ms.saturating_add(KEPT_MS) {
            end_shortfall(past);
        }
        let judged = Judged::new(compared, Some(past), traffic, observed, history);
        let window = judged.of_window();
        if window.input == 0.0 {
            continue;
        }
        let is_accepted = past.shortfall.is_some()
            && now_ms >= past.since_ms.saturating_add(ACCEPTED_AFTER_MS)
            && window.output > 0.0
            && judged.step != Step::Valid;
        if is_short(&window) && !is_accepted {
            add_to_shortfall(past, window, judged.cause(), now_ms);
            continue;
        }
        let by_chance = end_shortfall(past).filter(|shortfall| !shows_collapse(shortfall)).unwrap_or_default();
        // A collapse that costs the campaigns nothing, or that has been accepted, shows a new usual share.
        let keep = if has_collapsed(window.output, window.expected) { 0.0 } else { KEEP };
        past.usual_input = keep * (past.usual_input + by_chance.input) + window.input;
        past.usual_output = keep * (past.usual_output + by_chance.output) + window.output;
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
    past.until_ms = now_ms;
    cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].clone_into(&mut past.cause);
}

fn end_shortfall(past: &mut StepHistory) -> Option<StepEvidence> {
    let StepHistory { usual_input, usual_output, shortfall, .. } = *past;
    *past = StepHistory { usual_input, usual_output, ..StepHistory::default() };
    shortfall
}
