//! The demo's result: its figures, the promises that it checks, and the sentences that both reports use.

use std::{collections::BTreeMap, fmt};

use andante_api::v1::{ClaimStatus, MissingReason};
use andante_base::words::counted;
use andante_formats::value::{money_text, percent, rounded_micros};
use serde::Serialize;

use crate::{demo::plan::READINGS, verify::Findings};

/// Every profile with debug assertions leaves at least a part of a score's code unoptimised.
pub(super) const IS_UNOPTIMISED: bool = cfg!(debug_assertions);

/// The largest deviation from the plan that still counts as on plan.
pub const ON_PLAN_SHARE: f64 = 0.05;

/// The delivery of one campaign.
#[derive(Debug, Clone, Serialize)]
pub struct Delivery {
    /// The name of the campaign.
    pub campaign: String,
    /// The budget of the campaign.
    pub planned_micros: u64,
    /// Money billed.
    pub delivered_micros: u64,
}

impl Delivery {
    /// The share of the budget that was billed.
    pub fn share(&self) -> f64 {
        self.delivered_micros as f64 / self.planned_micros.max(1) as f64
    }
}

/// The figures of a demo.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Verdict {
    /// Whether every one of the promises that the report lists was kept.
    pub ok: bool,
    /// Requests for slates that were sent.
    pub requests: u64,
    /// Requests of the day that were not sent, because the machine fell behind.
    pub dropped_requests: u64,
    /// Requests sent per second, averaged over the day.
    pub requests_per_s: u64,
    /// Requests planned per second. This is below the target if the demo chose a lower rate for this machine.
    pub planned_requests_per_s: u64,
    /// The rate that the user asked for, or else the highest rate that the demo would choose.
    pub target_requests_per_s: u64,
    /// Requests that ended with an error.
    pub errors: u64,
    /// Requests that were retried during an outage.
    pub waited: u64,
    /// Replies that lacked shards.
    pub incomplete: u64,
    /// The number of those replies that gave each reason.
    pub incomplete_by_reason: BTreeMap<&'static str, u64>,
    /// Promotions that won a position but got no token.
    pub refused: u64,
    /// The number of those promotions that got each status.
    pub refused_by_status: BTreeMap<&'static str, u64>,
    /// Requests with at least one placement.
    pub requests_placed: u64,
    /// Placements in all slates.
    pub placements: u64,
    /// Those of them whose slates the ranker has proposed with the scores.
    pub proposed_placements: u64,
    /// Billed placements.
    pub billed: u64,
    /// The share of a slate's summed relevance that promotion gave up, as the mean of the ranker's slates.
    pub listener_cost: f64,
    /// The cluster's limit on that cost.
    pub listener_cost_limit: f64,
    /// The billed plays that the campaigns' tracks would not have had without promotion, less the plays that they lost by
    /// being displaced.
    pub net_gain: i64,
    /// The net gain divided by the billed placements.
    pub net_gain_share: f64,
    /// Placements that were not used, or whose play was too short to bill.
    pub released: u64,
    /// Acknowledged events.
    pub events: u64,
    /// Retries of events without a conclusive answer.
    pub event_retries: u64,
    /// Acknowledged billings reported again as a check, during the day and after it.
    pub repeated: u64,
    /// Events refused because their allowance had closed.
    pub too_late: u64,
    /// Median latency of a slate, including both calls if it takes two.
    pub score_p50_us: u64,
    /// 99th percentile of that latency.
    pub score_p99_us: u64,
    /// Number of campaigns.
    pub campaigns: u64,
    /// Sum of the budgets.
    pub planned_micros: u64,
    /// Sum of the money billed.
    pub delivered_micros: u64,
    /// The share of all budgets that was billed.
    pub delivered_share: f64,
    /// Money that is still reserved at the end, mostly for unissued tokens of the crashed node. It is released later.
    pub stranded_micros: u64,
    /// Whether the delivery is within 5 % of the budgets minus the stranded money.
    pub on_plan: bool,
    /// The largest difference between all campaigns' spend and their plan during the day, as a share of the budgets.
    pub plan_distance_share: f64,
    /// The hours of the day at whose end the plan could be read in time. The distance covers only these.
    pub plan_readings: usize,
    /// The lowest share of its budget that a campaign delivered.
    pub delivered_share_min: f64,
    /// The 10th percentile of those shares.
    pub delivered_share_p10: f64,
    /// The median of those shares.
    pub delivered_share_p50: f64,
    /// Number of nodes.
    pub nodes: u64,
    /// Shards whose leader crashed.
    pub shards_left: u64,
    /// The downtime of a single node. With several nodes, the time from the restart until the cluster was healthy.
    pub restart_ms: u64,
    /// The campaign whose actor crashed.
    pub crashed_campaign: String,
    /// Billed deliveries of that campaign after the crash.
    pub billed_after_crash: u64,
    /// Broken promises.
    #[serde(flatten)]
    pub findings: Findings,
    /// Deliveries of all campaigns.
    #[serde(skip)]
    pub deliveries: Vec<Delivery>,
}

/// Value at a quantile of sorted shares.
pub(super) fn quantile(sorted: &[f64], at: f64) -> f64 {
    let last = sorted.len().saturating_sub(1);
    sorted.get((last as f64 * at).round() as usize).copied().unwrap_or(0.0)
}

pub(super) fn ms(micros: u64) -> String {
    format!("{:.1} ms", micros as f64 / 1e3)
}

pub(super) fn money(micros: u64) -> String {
    money_text(rounded_micros(micros))
}

/// A promise that the demo checks.
pub(super) struct Promise {
    pub(super) text: &'static str,
    pub(super) is_kept: bool,
    /// The figure that decides.
    pub(super) evidence: String,
}

impl Promise {
    pub(super) fn result(&self) -> &'static str {
        if self.is_kept { "kept" } else { "BROKEN" }
    }
}

impl Verdict {
    /// Sets `ok` from the promises, so that the two cannot disagree.
    pub(super) fn judged(self) -> Self {
        Self { ok: self.promises().iter().all(|promise| promise.is_kept), ..self }
    }

    pub(super) fn promises(&self) -> [Promise; 6] {
        let Findings { overspend_micros, lost_outcomes, double_billed, wrong_answers, .. } = self.findings;
        let Self { events, repeated, errors, requests, billed, .. } = *self;
        [
            ("No budget is overspent", overspend_micros == 0, format!("{overspend_micros} micros over budget")),
            ("No acknowledged outcome is lost", lost_outcomes == 0, format!("{lost_outcomes} of {events} lost")),
            (
                "No outcome counts twice",
                double_billed == 0,
                format!("{double_billed} counted twice, after {repeated} repeated reports"),
            ),
            ("Every answer follows the API contract", wrong_answers == 0, format!("{wrong_answers} wrong answers")),
            ("Every request that is sent gets a reply", errors == 0, format!("{errors} of the {requests} sent failed")),
            ("At least one placement is billed", billed > 0, format!("{billed} were billed")),
        ]
        .map(|(text, is_kept, evidence)| Promise { text, is_kept, evidence })
    }

    pub(super) fn planned_requests(&self) -> u64 {
        self.requests + self.dropped_requests
    }

    pub(super) fn answered(&self) -> u64 {
        self.requests - self.errors
    }

    /// What happened during the day, as labelled sentences.
    pub(super) fn summary(&self) -> Vec<(&'static str, String)> {
        let Self { placements, billed, released, campaigns, crashed_campaign, billed_after_crash, .. } = self;
        let Self { restart_ms, shards_left, waited, event_retries, .. } = self;
        let median = ms(self.score_p50_us);
        let p99 = ms(self.score_p99_us);
        let mut latency = format!("The median slate took {median}, and 99 % took at most {p99}.");
        if IS_UNOPTIMISED {
            latency += " This build is unoptimised. One made with --release is several times faster.";
        }
        let placed = percent::<1>(self.requests_placed as f64 / self.answered().max(1) as f64);
        let mut settled = format!("Of {placements} placements, {billed} were billed and {released} were released.");
        if let open @ 1.. = placements.saturating_sub(billed + released) {
            settled += &format!(" The outcomes of the other {open} came too late or were not acknowledged.");
        }
        let delivered = money(self.delivered_micros);
        let share = percent::<1>(self.delivered_share);
        let mut budgets = format!("The campaigns spent {delivered} of {} ({share}).", money(self.planned_micros));
        if self.stranded_micros > 0 {
            budgets += &format!(" Another {} is still reserved for unused tokens.", money(self.stranded_micros));
            if self.nodes > 1 {
                budgets += " Those of the crashed node expire only after this short day.";
            }
        }
        let [lowest, middle] = [self.delivered_share_min, self.delivered_share_p50].map(percent::<1>);
        let node = match self.nodes {
            1 => format!("The node was restarted and was down for {restart_ms} ms."),
            _ => {
                let shards = counted(*shards_left, "shard");
                format!("A node that led {shards} crashed. It caught up {restart_ms} ms after its restart.")
            }
        };
        let [cost, limit] = [self.listener_cost, self.listener_cost_limit].map(percent::<2>);
        let gain = self.net_gain;
        let gain_share = percent::<1>(self.net_gain_share);
        vec![
            ("load", self.load()),
            ("requests", self.requests()),
            ("replies", format!("{placed} of the replies led to a placement. {}", self.coverage())),
            ("latency", latency),
            ("promotions", self.promotions()),
            ("placements", settled),
            ("listeners", format!("The listener cost was {cost} of the slates' relevance, with a limit of {limit}.")),
            (
                "net gain",
                format!("The campaigns gained {gain} plays, which is {gain_share} of those that were billed."),
            ),
            ("budgets", budgets),
            ("plan", self.plan()),
            ("campaigns", format!("Of {campaigns} campaigns, the median delivered {middle} and the lowest {lowest}.")),
            (
                "actor",
                format!(
                    "The actor of {crashed_campaign} crashed. The campaign billed {billed_after_crash} more placements."
                ),
            ),
            ("node", node),
            ("retries", format!("The client retried {waited} requests. Outcomes needed {event_retries} retries.")),
        ]
    }

    fn plan(&self) -> String {
        if self.plan_readings < READINGS as usize / 2 {
            return "The machine was too busy to compare their spend with their plan.".to_owned();
        }
        let distance = percent::<1>(self.plan_distance_share);
        format!("Their spend differed from their plan by at most {distance} of the budgets.")
    }

    fn load(&self) -> String {
        let Self { requests_per_s: sent, planned_requests_per_s: planned, target_requests_per_s: target, .. } = self;
        if self.dropped_requests > 0 && sent < planned {
            format!("The demo sent {sent} requests per second instead of {planned} planned.")
        } else if planned < target {
            format!("The demo sent {sent} requests per second, a rate that it chose for this machine.")
        } else {
            format!("The demo sent {sent} requests per second.")
        }
    }

    fn requests(&self) -> String {
        let planned = self.planned_requests();
        let answered = self.answered();
        match (self.errors, self.dropped_requests) {
            (0, 0) => format!("All {planned} requests were answered."),
            (failed, 0) => format!("Of {planned} requests, {answered} were answered and {failed} failed."),
            (0, dropped) => format!("Of {planned} requests, {answered} were answered and {dropped} {NOT_SENT}"),
            (failed, dropped) => {
                format!("Of {planned} requests, {answered} were answered, {failed} failed and {dropped} {NOT_SENT}")
            }
        }
    }

    fn promotions(&self) -> String {
        let Self { proposed_placements, refused, .. } = self;
        let all = format!("The ranker's own proposals led to {proposed_placements} of the placements.");
        match refused {
            0 => format!("{all} No promotion was refused."),
            _ => format!("{all} Andante refused {refused} promotions ({}).", causes(&self.refused_by_status)),
        }
    }

    fn coverage(&self) -> String {
        if self.incomplete == 0 {
            return "No reply lacked a shard.".into();
        }
        let count = self.incomplete;
        let reasons = causes(&self.incomplete_by_reason);
        format!("{count} replies lacked shards ({reasons}), so some campaigns did not compete in them.")
    }
}

/// Puts counts by the names of the API's statuses and reasons into words.
fn causes(counts: &BTreeMap<&'static str, u64>) -> String {
    let mut by_cause = BTreeMap::<&str, u64>::new();
    for (name, count) in counts {
        let cause = match (ClaimStatus::from_str_name(name), MissingReason::from_str_name(name)) {
            (Some(ClaimStatus::NoBudget), _) => "because the campaign had no money free",
            (Some(ClaimStatus::Expired), _) => "because the request came too late",
            (Some(ClaimStatus::Unavailable), _) | (_, Some(MissingReason::NoLeader | MissingReason::Unreachable)) => {
                "because a shard's leader was out of reach"
            }
            (Some(_), _) => "because a rule of the campaign forbade the placement",
            (_, Some(MissingReason::Catalog)) => "because the node was still catching up",
            (None, _) => "because the node was too busy",
        };
        *by_cause.entry(cause).or_default() += count;
    }
    by_cause.iter().map(|(cause, count)| format!("{count} {cause}")).collect::<Vec<_>>().join(", ")
}

const NOT_SENT: &str = "were not sent because the demo fell behind.";

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (label, sentence) in self.summary() {
            writeln!(f, "{label:<11} {sentence}")?;
        }
        writeln!(f)?;
        let promises = self.promises();
        for promise in &promises {
            writeln!(f, "{:<11} {}: {}.", promise.result(), promise.text, promise.evidence)?;
        }
        for note in &self.findings.notes {
            writeln!(f, "WRONG       {note}")?;
        }
        let kept = promises.iter().filter(|promise| promise.is_kept).count();
        let result = if self.ok { "ok" } else { "BROKEN" };
        write!(f, "\nverdict     {result}: {kept} of {} promises were kept", promises.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_that_could_not_be_read_is_not_reported_as_met() {
        assert!(Verdict::default().plan().contains("too busy"));
        let read = Verdict { plan_readings: 20, plan_distance_share: 0.04, ..Verdict::default() };
        assert!(read.plan().contains("at most 4.0"), "{}", read.plan());
    }

    #[test]
    fn the_verdict_says_why_the_load_was_lower_than_the_target() {
        for (requests_per_s, planned_requests_per_s, expected) in [
            (2_000, 2_000, "The demo sent 2000 requests per second."),
            (500, 500, "The demo sent 500 requests per second, a rate that it chose for this machine."),
            (420, 2_000, "The demo sent 420 requests per second instead of 2000 planned."),
        ] {
            let dropped_requests = 20 * (planned_requests_per_s - requests_per_s);
            let target = Verdict { target_requests_per_s: 2_000, ..Verdict::default() };
            assert_eq!(Verdict { requests_per_s, planned_requests_per_s, dropped_requests, ..target }.load(), expected);
        }
    }
}
