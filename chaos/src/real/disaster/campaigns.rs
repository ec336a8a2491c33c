//! The campaigns that live through the disaster. They are numbered, and each one has one track.

use std::ops::Range;

use andante_api::v1;
use andante_client::Client;
use andante_tools::verify::workload;
use anyhow::{bail, ensure};

use crate::{ledger::Books, real::wait::until};

/// No campaign of the ordinary load has such a high number.
const AMPLE: Range<usize> = 10_000..10_004;
const SMALL: usize = AMPLE.end;
const CAPPED: usize = SMALL + 1;
/// It is created after the backup service has died.
const LAST: usize = CAPPED + 1;
/// The campaigns that the ranker asks for.
pub(super) const PLAYED: Range<usize> = AMPLE.start..LAST + 1;
const ENDED: usize = PLAYED.end;
const BLOCKED: usize = ENDED + 1;
const SUSPENDED: usize = BLOCKED + 1;
/// The plays that the small budget and the daily cap pay for.
const FEW_PLAYS: u64 = 20;
/// Slates must lack the stopped campaigns this many times, although they have another one.
const SLATES: u32 = 5;

const OWNER: &str = "survivor";
const SUSPENDED_OWNER: &str = "suspended";

fn spec(campaign: usize) -> v1::CampaignSpec {
    let ample = v1::CampaignSpec { owner: OWNER.into(), ..workload::spec(campaign) };
    let few_micros = FEW_PLAYS * ample.price_micros;
    match campaign {
        SMALL => v1::CampaignSpec { budget_micros: few_micros, ..ample },
        CAPPED => v1::CampaignSpec { daily_cap_micros: few_micros, ..ample },
        SUSPENDED => v1::CampaignSpec { owner: SUSPENDED_OWNER.into(), ..ample },
        _ => ample,
    }
}

pub(super) async fn create(client: &Client) -> anyhow::Result<()> {
    let terms = v1::OwnerTerms { credit_limit_micros: Some(-1), own_tracks_only: Some(false), ..Default::default() };
    for owner in [OWNER, SUSPENDED_OWNER] {
        client.set_terms(v1::SetTermsRequest { owner: owner.into(), terms: Some(terms), ..Default::default() }).await?;
    }
    for campaign in (AMPLE.start..=SUSPENDED).filter(|campaign| *campaign != LAST) {
        create_one(client, campaign).await?;
    }
    Ok(())
}

pub(super) async fn create_last(client: &Client) -> anyhow::Result<()> {
    create_one(client, LAST).await
}

async fn create_one(client: &Client, campaign: usize) -> anyhow::Result<()> {
    let request = v1::CreateCampaignRequest { request_id: workload::name(campaign), spec: Some(spec(campaign)) };
    // The node may not know the owner's terms yet.
    until(async || Ok(client.create_campaign(request.clone()).await?)).await.map(drop)
}

/// Ends a campaign, blocks a track and suspends an owner.
pub(super) async fn stop_some(client: &Client) -> anyhow::Result<()> {
    let reason = "a dispute".to_owned();
    client.end_campaign(v1::EndCampaignRequest { name: workload::name(ENDED), ..Default::default() }).await?;
    let track_id = workload::name(BLOCKED);
    client.block_track(v1::BlockTrackRequest { track_id, reason: reason.clone(), ..Default::default() }).await?;
    client.set_suspension(v1::SetSuspensionRequest { owner: SUSPENDED_OWNER.into(), suspended: true, reason }).await?;
    Ok(())
}

/// Checks that none of these three has come back to life. Nobody plays the placements of this check.
pub(super) async fn check_stopped(client: &Client) -> anyhow::Result<()> {
    let running = workload::name(AMPLE.start);
    for _ in 0..SLATES {
        let promoted_slate = async || {
            let request = workload::request([ENDED, BLOCKED, SUSPENDED, AMPLE.start]);
            let placements = workload::place(client, &request).await.map_err(anyhow::Error::msg)?;
            ensure!(!placements.is_empty(), "{running} got no placement after the resume");
            Ok(placements)
        };
        for placement in until(promoted_slate).await? {
            if placement.campaign != running {
                bail!("{} was stopped before the loss, but has got a placement", placement.campaign);
            }
        }
    }
    Ok(())
}

pub(super) async fn read_books(client: &Client) -> anyhow::Result<Books> {
    let group_by = vec![v1::ReportDimension::Campaign.into()];
    let report =
        client.get_report(v1::GetReportRequest { group_by, owner: OWNER.into(), ..Default::default() }).await?;
    let listed = client.list_campaigns(v1::ListCampaignsRequest { owner: OWNER.into(), ..Default::default() }).await?;
    ensure!(listed.next_page_token.is_empty(), "a few campaigns do not fit on one page");
    Ok(Books { rows: report.rows, campaigns: listed.campaigns, zone_behind_ms: 0 })
}

/// The number of billed plays in these books.
pub(super) fn billed(books: &Books) -> u64 {
    books.rows.iter().map(|row| row.figures.unwrap_or_default().billed).sum()
}
