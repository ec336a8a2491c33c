//! Gives a cluster with the default settings a currency, and a label that pays in advance, books campaigns and opts in a track.

use std::ops::Range;

use andante_api::v1;
use andante_base::settings::ClusterSettings;
use andante_client::{Client, ClientConfig, Deadlines};
use andante_tools::verify::workload;
use anyhow::{Context as _, ensure};

use crate::real::{
    operator::{LARGE_OWNER, large_tracks},
    wait::{WAIT_MAX, until},
};

const DAY_MS: u64 = 86_400_000;

pub(super) const OWNER: &str = "prepaid";
pub(super) const CURRENCY: &str = "EUR";
pub(super) const OPT_IN_TRACK: &str = "opted-in";
/// The lowest price, the highest frequency cap and the late window that a label has by default.
pub(super) const PRICE_MICROS: u64 = 10_000;
pub(super) const FREQUENCY_CAP: u32 = 3;
pub(super) const LATE_WINDOW_MS: u64 = 7 * DAY_MS;
/// The campaigns with more money than a run can spend. The probes ask for them too.
pub(super) const AMPLE: Range<usize> = 0..16;
/// The campaigns with small budgets, and the plays that each one pays for.
pub(super) const SMALL: Range<usize> = 16..48;
pub(super) const SMALL_PLAYS: u64 = 6;

/// A campaign that fits the terms. Its flight is nearly over, so its plan allows it to spend a small budget at once.
pub(super) fn spec(campaign: usize) -> v1::CampaignSpec {
    let ample = workload::spec(campaign);
    v1::CampaignSpec {
        owner: OWNER.into(),
        budget_micros: if SMALL.contains(&campaign) { SMALL_PLAYS * PRICE_MICROS } else { ample.budget_micros },
        price_micros: PRICE_MICROS,
        frequency_cap: Some(FREQUENCY_CAP),
        late_window_ms: Some(LATE_WINDOW_MS),
        start_ms: ample.end_ms - 2 * DAY_MS,
        // The terms decide the hold time.
        hold_ms: 0,
        ..ample
    }
}

/// The sum of the budgets of the label's campaigns.
pub(super) fn budgets_micros() -> u64 {
    AMPLE.chain(SMALL).map(|campaign| spec(campaign).budget_micros).sum()
}

/// One of the label's payments. The first one pays for exactly its budgets.
pub(super) fn payment(number: u64) -> v1::RecordPaymentRequest {
    let amount_micros = if number == 0 { budgets_micros() } else { number * 1_000_000 };
    v1::RecordPaymentRequest {
        owner: OWNER.into(),
        amount_micros,
        reference: format!("transfer-{number}"),
        corrects: false,
    }
}

/// What the label has after the set-up.
pub(super) struct Label {
    /// A patient client with the label's own access token, which the terms bind.
    pub(super) client: Client,
    /// Its paid campaigns.
    pub(super) specs: Vec<v1::CampaignSpec>,
    /// The campaign that carries its opt-in.
    pub(super) opt_in: v1::CampaignSpec,
}

impl Label {
    /// Makes all calls to the first node, because another one may not know the previous change yet.
    pub(super) async fn set_up(config: &ClientConfig) -> anyhow::Result<Self> {
        let addresses = vec![config.addresses[0].clone()];
        let config = ClientConfig { addresses, deadlines: Deadlines::each(WAIT_MAX), ..config.clone() };
        let operator = Client::production(config.clone())?;
        register_tracks(&operator).await.context("the tracks were not registered")?;
        until(async || set_up_cluster(&operator).await).await.context("the currency was not set")?;
        let token = add_owner(&operator).await.context("the label was not added")?;
        operator.record_payment(payment(0)).await.context("the first payment failed")?;

        let client = Client::production(ClientConfig { token: Some(token), ..config })?;
        let opt_in = until(async || opt_in(&client).await).await.context("the track was not opted in")?;
        let specs: Vec<_> = AMPLE.chain(SMALL).map(spec).collect();
        until(async || {
            let imported = client.import_campaigns(specs.clone().into(), |_| {}).await?;
            ensure!(imported.failed == 0, "campaigns could not be created: {:?}", imported.failures);
            Ok(())
        })
        .await?;
        Ok(Self { client, specs, opt_in })
    }
}

async fn register_tracks(operator: &Client) -> anyhow::Result<()> {
    let track = |track_id, owner: &str| v1::TrackUpdate { track_id, owner: Some(owner.into()), ..Default::default() };
    let mut tracks = vec![track(OPT_IN_TRACK.into(), OWNER)];
    tracks.extend(AMPLE.chain(SMALL).map(|campaign| track(workload::name(campaign), OWNER)));
    tracks.extend(large_tracks().into_iter().map(|track_id| track(track_id, LARGE_OWNER)));
    let stored = operator.put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await?;
    ensure!(stored.failures.is_empty(), "{:?}", stored.failures);
    Ok(())
}

/// Names the currency. If the run begins with the previous release, it also sets what a new cluster has by default.
async fn set_up_cluster(operator: &Client) -> anyhow::Result<()> {
    let is_older = !operator.cluster_settings().await?.settings.unwrap_or_default().restrict_labels;
    let safe = ClusterSettings::default().with_safe_defaults();
    let settings = Some(v1::ClusterSettings { currency: CURRENCY.into(), ..safe.into() });
    let mut request = v1::UpdateClusterSettingsRequest { settings, ..Default::default() };
    let paths = &mut request.update_mask.get_or_insert_default().paths;
    paths.push("currency".into());
    if is_older {
        paths.extend(["listener_cost_limit".into(), "late_window_ms".into()]);
        let strict = v1::OwnerTerms {
            credit_limit_micros: Some(0),
            own_tracks_only: Some(true),
            max_frequency_cap: Some(FREQUENCY_CAP),
            ..Default::default()
        };
        let unlimited = v1::OwnerTerms { credit_limit_micros: Some(-1), ..Default::default() };
        for (owner, terms) in [("", strict), (LARGE_OWNER, unlimited)] {
            operator
                .set_terms(v1::SetTermsRequest { owner: owner.into(), terms: Some(terms), ..Default::default() })
                .await?;
        }
    }
    operator.update_cluster_settings(request).await?;
    Ok(())
}

/// Returns the label's access token.
async fn add_owner(operator: &Client) -> anyhow::Result<String> {
    let terms = Some(v1::OwnerTerms { max_opt_in_tracks: Some(1), ..Default::default() });
    let mut attempt = 0;
    until(async || {
        // Only the first answer for a request id has the secret.
        attempt += 1;
        let request_id = format!("attempt-{attempt}");
        let added = operator
            .add_owner(v1::AddOwnerRequest { owner: OWNER.into(), terms, request_id, ..Default::default() })
            .await?;
        ensure!(!added.token.is_empty(), "the answer has no access token");
        Ok(added.token)
    })
    .await
}

async fn opt_in(label: &Client) -> anyhow::Result<v1::CampaignSpec> {
    let change = v1::SelectionChange { action: v1::SelectionAction::Add.into(), ..Default::default() };
    let track = v1::OptInTrack { track: OPT_IN_TRACK.into(), artist: "artist".into() };
    let difference = label.change_selection(change, [track].into()).await?;
    ensure!(difference.refused.is_empty(), "{:?}", difference.refused);
    let selected = label.list_selected_tracks(v1::ListSelectedTracksRequest::default()).await?;
    let track = selected.tracks.first().context("the selection is empty")?;
    label.get_campaign(&track.campaign).await?.spec.context("the opt-in's campaign has no settings")
}
