//! Some clusters begin with the backup of another one: the first client restores it, while the first faults come. All
//! permanent campaigns come from it.

use std::time::Duration;

use andante_api::v1;
use andante_campaign::{
    backup::LedgersDigest,
    book::{Book, EntryForm},
    day::DAY_MS,
    proto::{self, command::Kind},
    token::campaign_key,
};
use prost::Message as _;
use tonic::Status;

use super::campaigns;
use crate::{
    clock::epoch_ms,
    events::ClientEvent,
    world::{
        client::{Client, Stage},
        rpc::Rpc,
    },
};

const RETRY_MS: u64 = 500;
/// For one step.
const DEADLINE: Duration = Duration::from_secs(5);
/// Campaigns that are sent at once, and the mean pause after them: faults are to come in between.
const AT_ONCE: usize = 2;
const PAUSE_MS: u64 = 500;
/// Calls for one step, at most; then the client starts the restore again.
const TRIES: u32 = 6;
const BACKUP_ID: [u8; 16] = [7; 16];
/// The highest incarnation of a campaign in the cluster that was backed up.
const LAST_INCARNATION: u32 = 40;
/// Deliveries for which money was set aside when the backup was made.
const SET_ASIDE: u64 = 30;
/// The earlier days on which a campaign has billed one play each. Its history then has a past part, and the first
/// outcome of the run moves more rows into it.
const EARLIER_DAYS: u64 = 5;

/// Returns when the cluster has restored the backup that it begins with, if any.
pub(super) async fn restored(client: &Client) {
    if !client.plan.load.restores {
        return;
    }
    client.until(Stage::Faults).await;
    let campaigns: Vec<_> = (0..client.plan.load.campaigns).map(|number| campaign(client, number)).collect();
    let digest: LedgersDigest = campaigns.iter().map(|campaign| LedgersDigest::of(campaign)).sum();
    client.monitor.client_event(&ClientEvent::Restoring { campaigns: campaigns.len() as u64, digest });
    // After a failed step the client starts the restore again.
    while let Err(status) = restore(client, &campaigns, digest).await {
        client.monitor.line(client.true_ms(), &format!("the restore failed: {}", status.message()));
        client.pause(RETRY_MS).await;
    }
    client.monitor.line(client.true_ms(), "the backup is restored");
    client.monitor.client_event(&ClientEvent::Restored);
    while step(client, &v1::ResumeClusterRequest {}).await.is_err() {
        client.pause(RETRY_MS).await;
    }
}

async fn restore(client: &Client, campaigns: &[Vec<u8>], digest: LedgersDigest) -> Result<(), Status> {
    let backup_id = BACKUP_ID.to_vec();
    let count = campaigns.len() as u64;
    let begin = v1::BeginRestoreRequest {
        backup_id: backup_id.clone(),
        incarnation: 1,
        settings: step(client, &v1::DescribeClusterRequest {}).await?.settings,
        next_incarnation: LAST_INCARNATION + 1,
        campaigns: count,
        ..Default::default()
    };
    if step(client, &begin).await?.finished {
        return Ok(());
    }
    for campaigns in campaigns.chunks(AT_ONCE) {
        let request = v1::RestoreCampaignsRequest {
            backup_id: backup_id.clone(),
            campaigns: campaigns.to_vec(),
            final_ledgers: Vec::new(),
        };
        let times = 1 + u32::from(client.dice.chance(client.plan.load.duplicated));
        for _ in 0..times {
            step(client, &request).await?;
        }
        client.pause(PAUSE_MS).await;
    }
    let finish = v1::FinishRestoreRequest { backup_id, campaigns: count, digest: digest.to_bytes().to_vec() };
    step(client, &finish).await.map(drop)
}

/// One step, by any node. Each may be repeated.
async fn step<Q: Rpc>(client: &Client, request: &Q) -> Result<Q::Response, Status> {
    let mut tries = 0;
    loop {
        tries += 1;
        match client.call(DEADLINE, request).await {
            Err(_) if tries < TRIES => client.pause(RETRY_MS).await,
            answer => return answer,
        }
    }
}

/// A campaign that has delivered before, and has set money aside: encoded, as a backup has it.
fn campaign(client: &Client, number: u32) -> Vec<u8> {
    let dice = &client.dice;
    let now_ms = epoch_ms() + client.true_ms();
    let deliveries = campaigns::deliveries(client) + SET_ASIDE + EARLIER_DAYS;
    let v1::CampaignSpec { name, owner, track_ids: tracks, end_ms, budget_micros, price_micros, hold_ms, .. } =
        campaigns::spec(client, &campaigns::name(number), deliveries);
    let (frequency_cap, frequency_window_ms) =
        campaigns::frequency_cap(client.plan.load.recommended, &name).unwrap_or_default();
    let late_window_ms = campaigns::late_window_ms(client, &name);
    let campaign = campaign_key(&name);
    let spec = proto::Spec {
        name,
        owner,
        tracks,
        start_ms: now_ms - EARLIER_DAYS * DAY_MS,
        end_ms,
        budget_micros,
        price_micros,
        billable: proto::Kind::Stream.into(),
        min_stream_ms: 30_000,
        hold_ms,
        late_window_ms,
        frequency_cap,
        frequency_window_ms,
        boost_cap: 1.0,
        expected_billable_share: 0.8,
        ..Default::default()
    };
    let mut book = Book::new();
    let mut apply = |kind| book.apply(&proto::Command { kind: Some(kind) });
    let create =
        proto::Create { request_id: "create".to_owned(), spec: Some(spec), now_ms: now_ms - EARLIER_DAYS * DAY_MS };
    let incarnation = apply(Kind::Create(create)).campaign.expect("was created").incarnation;
    let holder = Some(proto::Holder { node_id: 1, boot_id: 1, cell_epoch: 1 });
    for (number, days_ago) in (1..).zip((0..=EARLIER_DAYS).rev()) {
        let (n, billed) =
            if days_ago == 0 { (SET_ASIDE as u32, dice.within(1..=SET_ASIDE - 1) as u32) } else { (1, 1) };
        let now_ms = now_ms - days_ago * DAY_MS;
        let grant =
            proto::Grant { campaign, incarnation, number, n, holder, issue_until_ms: now_ms + hold_ms, day: None };
        apply(Kind::Tick(proto::Tick { now_ms, grants: vec![grant], ..Default::default() }));
        let kind = proto::Kind::Stream.into();
        let stream = proto::Outcome { campaign, incarnation, number, kind, stream_ms: 60_000, ..Default::default() };
        let outcomes = (0..billed).map(|sequence| proto::Outcome { sequence, ..stream }).collect();
        apply(Kind::Settle(proto::Settle { outcomes, archives: true, by_period: true, ..Default::default() }));
    }
    book.back_up().campaigns(EntryForm::WithoutTokens).next().expect("was created").encode_to_vec()
}
