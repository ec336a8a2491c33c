//! Compares the acknowledged events with the ledgers, and makes the verdict.

use crate::{
    demo::{
        DEFAULT_REQUESTS_PER_S, Options, Plan,
        faults::Faults,
        load::Played,
        plan::{self, Reading},
        verdict::{self, Delivery, ON_PLAN_SHARE, Verdict},
    },
    verify::{self, MeteredClient, Tally},
};

/// Makes the verdict.
pub(super) async fn judge(
    client: &mut MeteredClient,
    options: &Options,
    plan: &Plan,
    played: &Played,
    faults: &Faults,
    readings: &[Reading],
) -> anyhow::Result<Verdict> {
    let mut findings = played.findings.clone();
    let audit = verify::repeat_tokens(client, &played.billed_tokens).await?;
    findings.add(audit.findings);
    findings.add(verify::stream_released_tokens(client, &played.released_tokens).await?.findings);
    let mut deliveries = Vec::new();
    let mut billed_after_crash = 0;
    let mut stranded_micros = 0;
    for (planned, tally) in plan.day.campaigns.iter().zip(&played.tallies) {
        let campaign = client.campaign(&tally.name).await?;
        findings.add(tally.compare(&campaign));
        let ledger = campaign.ledger.unwrap_or_default();
        if tally.name == faults.campaign {
            billed_after_crash = ledger.billed.saturating_sub(faults.billed_before);
        }
        stranded_micros += ledger.open_micros;
        deliveries.push(Delivery {
            campaign: tally.name.clone(),
            planned_micros: planned.spec.budget_micros,
            delivered_micros: ledger.settled_micros,
        });
    }
    let planned_micros: u64 = deliveries.iter().map(|d| d.planned_micros).sum();
    let delivered_micros: u64 = deliveries.iter().map(|d| d.delivered_micros).sum();
    let delivered_share = delivered_micros as f64 / planned_micros.max(1) as f64;
    let possible_share = delivered_micros as f64 / planned_micros.saturating_sub(stranded_micros).max(1) as f64;
    let mut shares: Vec<f64> = deliveries.iter().map(Delivery::share).collect();
    shares.sort_by(f64::total_cmp);
    let sum = |f: fn(&Tally) -> u64| played.tallies.iter().map(f).sum::<u64>();
    let slates = &played.slates;
    let billed = sum(|t| t.billed.acked);
    let net_gain = played.plays_gained as i64 - played.plays_lost as i64;
    let verdict = Verdict {
        ok: false,
        requests: slates.sent(),
        dropped_requests: plan.day.requests.len() as u64 - slates.sent(),
        requests_per_s: (slates.sent() as f64 / plan.flight.length.as_secs_f64()).round() as u64,
        planned_requests_per_s: plan.requests_per_s,
        target_requests_per_s: options.requests_per_s.unwrap_or(DEFAULT_REQUESTS_PER_S),
        errors: slates.failed,
        waited: played.retried,
        incomplete: slates.incomplete,
        incomplete_by_reason: slates.incomplete_by_reason.clone(),
        refused: slates.refused_by_status.values().sum(),
        refused_by_status: slates.refused_by_status.clone(),
        requests_placed: slates.placed,
        placements: slates.placements,
        proposed_placements: played.proposed_placements,
        billed,
        listener_cost: played.listener_cost / slates.answered.max(1) as f64,
        listener_cost_limit: plan.listener_cost_limit,
        net_gain,
        net_gain_share: net_gain as f64 / billed.max(1) as f64,
        released: sum(|t| t.released.acked),
        events: played.events,
        event_retries: played.event_retries,
        repeated: played.repeated + audit.checked,
        too_late: sum(|t| t.too_late),
        score_p50_us: slates.latency_micros.value_at_quantile(0.5),
        score_p99_us: slates.latency_micros.value_at_quantile(0.99),
        campaigns: deliveries.len() as u64,
        planned_micros,
        delivered_micros,
        delivered_share,
        stranded_micros,
        on_plan: (1.0 - possible_share).abs() <= ON_PLAN_SHARE,
        plan_readings: readings.iter().filter(|reading| reading.at > 0.0).count(),
        plan_distance_share: plan::distance(readings, &played.spend_micros, planned_micros),
        delivered_share_min: verdict::quantile(&shares, 0.0),
        delivered_share_p10: verdict::quantile(&shares, 0.1),
        delivered_share_p50: verdict::quantile(&shares, 0.5),
        nodes: options.nodes as u64,
        shards_left: faults.shards as u64,
        restart_ms: faults.recovery.as_millis() as u64,
        crashed_campaign: faults.campaign.clone(),
        billed_after_crash,
        findings,
        deliveries,
    };
    Ok(verdict.judged())
}
