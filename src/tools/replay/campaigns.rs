//! The campaigns of a replay.

use anyhow::{bail, ensure};

use crate::{replay::Options, verify::MeteredClient};
use andante_api::v1::{BillableKind, CampaignSpec, Candidate, ScoreRequest};

/// No replay plays this many rows per second. A budget for this rate keeps pacing from skipping rows.
const AMPLE_ROWS_PER_S: u64 = 50_000;
/// Outcomes follow their placements at once. Tokens lost on a broken connection expire after this time.
const HOLD_MS: u64 = 300_000;
/// Largest budget of a campaign.
const MAX_BUDGET_MICROS: u64 = (1 << 53) - 1;

/// A campaign of the replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) name: String,
    pub(super) track: String,
    pub(super) price_micros: u64,
}

/// Creates the campaigns.
pub(super) async fn create(client: &mut MeteredClient, options: &Options) -> anyhow::Result<Vec<Planned>> {
    let now_ms = client.server_info().await?.now_ms;
    let flight_ms = options.flight.as_millis() as u64;
    let deliveries = options.deliveries.unwrap_or((flight_ms / 1000).max(1).saturating_mul(AMPLE_ROWS_PER_S));
    let budget_micros = deliveries.saturating_mul(options.price_micros).min(MAX_BUDGET_MICROS);
    let planned: Vec<Planned> = (0..options.campaigns)
        .map(|i| {
            let name = format!("{}-{i:04}", options.prefix);
            Planned { track: format!("track-{name}"), name, price_micros: options.price_micros }
        })
        .collect();
    let specs: Vec<CampaignSpec> = planned
        .iter()
        .map(|campaign| CampaignSpec {
            name: campaign.name.clone(),
            owner: "replay".into(),
            track_ids: vec![campaign.track.clone()],
            start_ms: now_ms,
            end_ms: now_ms + flight_ms,
            budget_micros,
            price_micros: campaign.price_micros,
            billable: BillableKind::Stream as i32,
            hold_ms: HOLD_MS,
            // Every placement gets a billable stream.
            expected_billable_share: 1.0,
            ..CampaignSpec::default()
        })
        .collect();
    let import = client.import(&specs).await?;
    if let Some(failure) = import.failures.first() {
        bail!("the cluster refused the campaign {}: {}", failure.name, failure.reason);
    }
    let created = import.created + import.unchanged;
    let wanted = planned.len() as u64;
    ensure!(created == wanted, "the cluster created only {created} of {wanted} campaigns");
    Ok(planned)
}

/// A request for one placement, with the track of each of these campaigns as a candidate.
pub(super) fn request<'a>(
    listener_id: String,
    campaigns: impl IntoIterator<Item = &'a Planned>,
    relevance: f64,
) -> ScoreRequest {
    let candidates = campaigns.into_iter().map(|campaign| Candidate { track_id: campaign.track.clone(), relevance });
    let surface = "radio".into();
    let market = "US".into();
    ScoreRequest { listener_id, surface, market, candidates: candidates.collect(), slots: 1, ..ScoreRequest::default() }
}
