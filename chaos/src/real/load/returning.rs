//! Listeners who return until they have used up a campaign, and the listener cost that a node measures for them.

use std::time::Duration;

use andante_api::v1;
use andante_client::Client;
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::verify::{Findings, workload};
use anyhow::{Context as _, ensure};
use tokio::time::Instant;

use super::{
    label::{AMPLE, FREQUENCY_CAP},
    ranker::{self, Ranker},
};
use crate::real::wait::{until, within};

/// A listener comes back this often.
pub(super) const VISITS: u32 = 2 * FREQUENCY_CAP;
const COST_TOLERANCE: f64 = 0.05;
/// A meter weighs recent slates more. Within this time, the weights differ by less than 2 %.
const PLAYED_WITHIN: Duration = Duration::from_secs(5);
/// The status has the slates this soon. They have then kept more than `WEIGHT_MIN` of their weight.
const SHOWN_WITHIN: Duration = Duration::from_secs(10);
const WEIGHT_MIN: f64 = 0.94;

/// A listener whose candidates always have the track of one campaign.
pub(super) struct Listener {
    request: v1::BuildSlateRequest,
    placements: u32,
    /// The summed listener cost of their slates.
    cost: f64,
}

impl Listener {
    pub(super) fn new(ranker: &Ranker, surface: &str, has_history: bool) -> Self {
        let request = ranker.request([workload::name(AMPLE.end - 1)]);
        let request = v1::BuildSlateRequest {
            surface: surface.to_owned(),
            history: has_history.then(v1::PromotionHistory::default),
            ..ranker::message(&request)
        };
        Self { request, placements: 0, cost: 0.0 }
    }

    pub(super) fn is_capped(&self) -> bool {
        self.placements >= FREQUENCY_CAP
    }

    /// Plays one slate, and notes what was wrong with it. The caller must not cancel the call.
    pub(super) async fn visit(
        &mut self,
        ranker: &Ranker,
        client: &Client,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let reply = client.request_slate(&self.request).await?;
        self.record(&reply, SystemClock::default().now_ms(), findings);
        ranker.billings.bill(client, reply.placements().cloned().collect(), &mut 0).await.map_err(anyhow::Error::msg)
    }

    fn record(&mut self, reply: &v1::BuildSlateResponse, now_ms: u64, findings: &mut Findings) {
        let kind = if self.request.history.is_some() { "with" } else { "without" };
        if reply.used_history != self.request.history.is_some() {
            findings.wrong_answer(format!("a slate {kind} a history says `used_history: {}`", reply.used_history));
        }
        for placement in reply.placements() {
            if self.is_capped() {
                let campaign = &placement.campaign;
                findings
                    .wrong_answer(format!("{campaign}: a listener {kind} a history got more than the frequency cap"));
            }
            self.placements += 1;
            if let Some(history) = &mut self.request.history {
                history.campaigns.push(placement.campaign.clone());
                history.times_ms.push(now_ms);
            }
        }
        // Each track of the slate without promotion has a relevance of 1.
        let lost: f64 = reply.tracks.iter().map(|track| 1.0 - track.relevance).sum();
        self.cost += lost / f64::from(self.request.slate_length);
    }
}

/// Lets a listener with a history and one without use up a campaign on the serve-only node, which has no replica. Then
/// compares the cost of their slates with the status.
pub(super) async fn audit(ranker: &Ranker, serve_only: &Client, operator: &Client) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let mut attempt = 0;
    until(async || {
        // Each attempt has its own surface, because the node also measures the slates whose answers were lost.
        attempt += 1;
        let surface = format!("returning-{attempt}");
        let returned = play(ranker, serve_only, &surface, &mut findings).await?;
        let measured = measured_cost(operator, &surface).await?;
        check_cost(measured, returned, &mut findings);
        Ok(())
    })
    .await?;
    Ok(findings)
}

/// Returns the mean cost of the two listeners' slates.
async fn play(ranker: &Ranker, client: &Client, surface: &str, findings: &mut Findings) -> anyhow::Result<f64> {
    let begun = Instant::now();
    let mut cost = 0.0;
    for has_history in [false, true] {
        let mut listener = Listener::new(ranker, surface, has_history);
        for _ in 0..VISITS {
            listener.visit(ranker, client, findings).await?;
        }
        ensure!(listener.is_capped(), "a returning listener got only {} placements", listener.placements);
        cost += listener.cost;
    }
    ensure!(begun.elapsed() < PLAYED_WITHIN, "the slates of two returning listeners took {:?}", begun.elapsed());
    Ok(cost / f64::from(2 * VISITS))
}

/// The cost that the status shows, once it has exactly the slates of the two listeners.
async fn measured_cost(operator: &Client, surface: &str) -> anyhow::Result<f64> {
    let slates = f64::from(2 * VISITS);
    let shown = within(SHOWN_WITHIN, async || {
        let costs = operator.cluster_status().await?.listener_costs;
        let shown = costs.into_iter().find(|cost| cost.surface == surface && cost.slates > WEIGHT_MIN * slates);
        shown.context("the status lacks slates of the returning listeners")
    })
    .await?;
    ensure!(shown.slates <= slates, "the status has {} slates instead of {slates}", shown.slates);
    Ok(shown.cost)
}

fn check_cost(measured: f64, returned: f64, findings: &mut Findings) {
    if (measured - returned).abs() > COST_TOLERANCE * returned {
        findings.wrong_answer(format!(
            "the serve-only node measures a listener cost of {measured:.6}, but its slates cost {returned:.6}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_returning_listener_gets_at_most_the_cap_and_the_history_has_each_placement() {
        let mut listener = Listener::new(&Ranker::new(Vec::new()), "radio", true);
        let track = v1::SlateTrack { placement: Some(v1::Placement::default()), ..Default::default() };
        let reply = v1::BuildSlateResponse { tracks: vec![track], used_history: true, ..Default::default() };
        let mut findings = Findings::default();
        for _ in 0..FREQUENCY_CAP {
            listener.record(&reply, 7, &mut findings);
        }
        assert!(findings.clean() && listener.is_capped());
        assert_eq!(listener.request.history.as_ref().unwrap().times_ms, [7; FREQUENCY_CAP as usize]);
        listener.record(&reply, 7, &mut findings);
        assert!(!findings.clean());
    }

    #[test]
    fn the_measured_cost_must_be_within_five_percent_of_the_returned_one() {
        for (measured, holds) in [(0.0094, false), (0.0096, true), (0.0104, true), (0.0106, false)] {
            let mut findings = Findings::default();
            check_cost(measured, 0.01, &mut findings);
            assert_eq!(findings.clean(), holds, "{measured}");
        }
    }
}
