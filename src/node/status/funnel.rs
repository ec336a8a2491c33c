//! Watches the result: whether requests still lead to billed plays.
//!
//! Each node counts the [steps](Step) of each surface for the last ten minutes. The directory's leader adds these counts to a
//! [`history`] every ten minutes. A step has collapsed if it gets less than a third of what is usual, and chance cannot
//! explain that.
//!
//! | step | what is usual |
//! |---|---|
//! | requests | The surface's requests at this time on earlier days ([`requests`]) |
//! | valid requests, candidates, placements, full and billed plays | The step's usual share of the step before it ([`shares`]) |
//! | plays that do not bill | Their usual share of the plays and skips. If they vanish, labels probably pay for skips. |
//!
//! Reports may come days after their placements, so no count shows that they have stopped. The leaders of the campaigns
//! see that in their tokens, and report it as a finding of its own.

pub mod history;
mod requests;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, Remark};
use andante_base::{
    finding::Kind,
    funnel::{STEPS, Step, StepCounts, WINDOW_MS},
    records::{DuePlays, FunnelHistory, SurfaceFunnel},
};
use andante_cluster::{NodeId, directory::Directory};

use crate::{Condition, listener_cost};

/// A step is low if it gets less than this share of what is usual.
const LOW_SHARE: f64 = 1.0 / 3.0;
/// It has collapsed if it also lacks this many standard deviations of a random count. That takes 25 expected events.
const DEVIATIONS: f64 = 5.0;

/// The finding lists this many further surfaces.
const OTHERS_NAMED: usize = 8;

fn is_low(count: f64, usual: f64) -> bool {
    count < LOW_SHARE * usual
}

fn has_collapsed(count: f64, usual: f64) -> bool {
    is_low(count, usual) && usual - count >= DEVIATIONS * usual.sqrt()
}

/// The recent traffic of one surface, or of all, on all nodes together.
#[derive(Debug, Clone, Default)]
struct Traffic {
    window: StepCounts,
    /// For each step, the cause from the node and the surface that have lost most, with the weight of that loss.
    causes: [(u64, String); STEPS],
    /// Whether few placements are expected, because the campaigns want none or the surface has reached a limit on promotion.
    is_loss_intended: bool,
}

impl Traffic {
    /// `is_at_limit` says that promotion on the funnel's surface has reached a limit on listener cost or displaced share.
    fn add(&mut self, funnel: &SurfaceFunnel, is_at_limit: bool) {
        let counts = StepCounts::from_list(&funnel.counts);
        self.window += counts;
        for (step, cause) in funnel.causes.iter().enumerate().take(STEPS).skip(1) {
            let loss = counts.0[step - 1] / counts.0[step].saturating_add(1);
            if !cause.is_empty() && loss >= self.causes[step].0 {
                self.causes[step] = (loss, cause.clone());
                if step == Step::Placements as usize {
                    // A limit only lowers the placements. Its measurement also lasts for a while after they have stopped.
                    let is_limited = is_at_limit && counts[Step::Placements] > 0;
                    self.is_loss_intended = funnel.campaigns_rest || is_limited;
                }
            }
        }
    }
}

/// What the nodes have said about their traffic and their campaigns.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    now_ms: u64,
    surfaces: BTreeMap<String, Traffic>,
    service: Traffic,
    due: DuePlays,
    /// The nodes that did not answer, or have lost counts by a restart.
    lacking: Vec<NodeId>,
    /// The share of the window's traffic that these counts probably cover.
    counted_share: f64,
}

/// What a collapse shows, the weightiest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// Promotion or billing is being lost, so somebody should be woken.
    Certain,
    /// The surface is new, or its traffic may only have paused or moved.
    Doubtful,
    /// It is worth a mention only beside another collapse.
    Hint,
}

/// A step that has collapsed.
struct Collapse<'a> {
    /// It is `None` for all surfaces together.
    surface: Option<&'a str>,
    step: Step,
    weight: Weight,
    /// The counts, and then the cause as one or more sentences without the last full stop.
    figures: String,
    cause: String,
}

impl Observed {
    /// Adds up the conditions of the nodes.
    pub fn new(directory: &Directory, conditions: &BTreeMap<NodeId, Condition>, now_ms: u64) -> Self {
        let mut observed = Self { now_ms, ..Self::default() };
        let nodes =
            BTreeSet::from_iter(directory.nodes.keys().chain(directory.serve_only.keys()).chain(conditions.keys()));
        let mut counted_ms = 0;
        for &node in &nodes {
            let uncounted_ms = conditions.get(node).map_or(WINDOW_MS, |condition| condition.uncounted_ms);
            if uncounted_ms > 0 {
                observed.lacking.push(*node);
            }
            counted_ms += WINDOW_MS.saturating_sub(uncounted_ms);
        }
        observed.counted_share = counted_ms as f64 / (nodes.len().max(1) as u64 * WINDOW_MS) as f64;
        let costs = listener_cost::of_surfaces(conditions.values());
        for condition in conditions.values() {
            let due = condition.due.unwrap_or_default();
            observed.due.campaigns += due.campaigns;
            observed.due.planned += due.planned;
            observed.due.usual += due.usual;
            observed.due.starved += due.starved;
            for funnel in &condition.funnels {
                let is_at_limit =
                    costs.iter().any(|cost| cost.surface == funnel.surface && !cost.binding_limit.is_empty());
                observed.surfaces.entry(funnel.surface.clone()).or_default().add(funnel, is_at_limit);
                observed.service.add(funnel, is_at_limit);
            }
        }
        observed
    }

    /// The table of the status.
    pub(crate) fn funnels(&self) -> Vec<v1::Funnel> {
        let funnel = |(surface, traffic): (&String, &Traffic)| {
            let [requests, valid_requests, candidates, placements, reports, _, billed_plays, ..] = traffic.window.0;
            let surface = surface.clone();
            v1::Funnel { surface, requests, valid_requests, candidates, placements, reports, billed_plays }
        };
        self.surfaces.iter().map(funnel).collect()
    }

    /// The note that the table lacks the counts of some nodes.
    pub(crate) fn gaps(&self) -> Option<Remark> {
        if self.lacking.is_empty() || self.surfaces.is_empty() {
            return None;
        }
        let nodes = Vec::from_iter(self.lacking.iter().map(|node| format!("node {node}"))).join(", ");
        let text =
            format!("the funnel lacks counts of {nodes}, which did not answer or restarted in the last ten minutes");
        Some(Kind::FunnelIncomplete.remark(text, ""))
    }

    /// The one finding about the funnel, if a step has collapsed.
    pub(crate) fn finding(&self, history: &FunnelHistory) -> Option<Remark> {
        let losses = shares::collapses(self, history);
        let silences = requests::collapses(self, history);
        let kind = match losses.iter().chain(&silences).map(|collapse| collapse.weight).min()? {
            Weight::Certain => Kind::FunnelStopped,
            Weight::Doubtful => Kind::FunnelDoubtful,
            Weight::Hint => return None,
        };
        // A mistake in a surface's name silences one surface, but its cause shows on another one.
        let named = worst_loss(&losses).or_else(|| silences.iter().min_by_key(|silence| silence.weight))?;
        let mut text = named.describe();
        let others = losses.iter().filter_map(|loss| loss.surface).filter(|surface| Some(*surface) != named.surface);
        let others: BTreeSet<String> = others.take(OTHERS_NAMED).map(|surface| format!("{surface:?}")).collect();
        if !others.is_empty() {
            text += &format!(". A step has also collapsed on {}", Vec::from_iter(others).join(", "));
        }
        let mut silent_surfaces = silences.iter().filter_map(|silence| silence.surface);
        if let Some(other) = silent_surfaces.find(|surface| Some(*surface) != named.surface) {
            text += &format!(". The surface {other:?} has lost its requests meanwhile");
        }
        Some(kind.remark(text, ""))
    }
}

/// The weightiest and earliest of these collapses. If it is one of all surfaces, a surface with the same one says more.
fn worst_loss<'a, 'b>(losses: &'a [Collapse<'b>]) -> Option<&'a Collapse<'b>> {
    let worst = losses.iter().min_by_key(|loss| (loss.weight, loss.step))?;
    let same_on_a_surface = losses.iter().find(|loss| loss.step == worst.step && loss.surface.is_some());
    Some(same_on_a_surface.filter(|_| worst.surface.is_none()).unwrap_or(worst))
}

impl Collapse<'_> {
    fn describe(&self) -> String {
        let Self { surface, step, figures, cause, .. } = self;
        let place = surface.map(|surface| format!(" on the surface {surface:?}")).unwrap_or_default();
        if *step == Step::Unbilled {
            return format!(
                "far more plays than usual bill{place}. Few were too short or skipped: {figures}. Check that the player \
                 reports the time played, and not the track's length"
            );
        }
        let what = if *step >= Step::Played { "billing" } else { "promotion" };
        format!("{what} stops at the step \"{}\"{place}: {figures}. {cause}", name(*step))
    }
}

/// What a step counts.
fn name(step: Step) -> &'static str {
    match step {
        Step::Requests => "requests",
        Step::Valid => "valid requests",
        Step::Candidates => "candidates with a campaign",
        Step::Placements => "placements",
        Step::Reports => "reports",
        Step::Played => "full plays",
        Step::Billed => "billed plays",
        Step::Heard => "plays and skips",
        Step::Unbilled => "plays that did not bill",
    }
}
