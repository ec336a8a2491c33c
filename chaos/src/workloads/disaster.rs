//! The people who prepare for the loss of the whole cluster, and who bring it back.
//!
//! While faults come, a backup service archives the logs. An operator stops campaigns, moves a shard, and records the
//! payments of a label that books all its credit at once. After the loss the operator restores the newest state, reports
//! the play log again and resumes the cluster. The [ledger](crate::ledger) judges the plays.

pub(super) mod archive;
mod credit;
mod rearranging;
pub(super) mod restore;
mod stops;

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, OwnerTerms};
use andante_campaign::day::DAY_MS;

use self::{archive::Target, credit::Credit, stops::Stops};
use super::{
    caller::{Caller, Checked},
    campaigns, play_log, scarce, scores, setup,
};
use crate::{
    clock::true_now_ms,
    ledger::Loss,
    plan::Disaster,
    world::client::{Client, Stage},
};

/// The flights of this workload's campaigns outlast every outage.
const FLIGHT_MS: u64 = 30 * DAY_MS;
/// The plays that their budgets pay for. Pacing never holds such a campaign back.
const AMPLE_PLAYS: u64 = 100_000_000;
/// The rounds of slates after the resume, and the pause between two of them.
const ROUNDS: u32 = 20;
const ROUND_PAUSE: Duration = Duration::from_millis(150);
/// The campaigns that one slate asks for.
const CAMPAIGNS_PER_SLATE: usize = 4;

/// The task of the first client, in plans with a disaster.
pub(super) async fn work(first: Arc<Client>) {
    let Some(disaster) = first.plan.disaster.filter(|_| first.position == 0) else { return };
    let client = first.survivor();
    client.judge("disaster", Box::pin(live_through(&client, disaster)).await);
    first.count("disaster");
}

async fn live_through(client: &Client, disaster: Disaster) -> Checked {
    let caller = Caller::new(client);
    let mut target = Target::default();
    let mut stops = Stops::default();
    let mut credit = Credit::new(client);
    let operate = async {
        setup::wait_until_prepared(client).await;
        stops.set_up(&caller).await?;
        credit.set_up(&caller).await?;
        client.desk.disaster.lock().is_prepared = true;
        client.until(Stage::Faults).await;
        tokio::try_join!(stops.decide(client), credit.keep_booking(client), rearranging::rearrange(client, disaster))
    };
    tokio::select! {
        result = async { tokio::try_join!(operate, target.keep_archiving(client, disaster)) } => drop(result?),
        () = client.stage.until_disaster() => {}
    }

    while !client.desk.disaster.lock().has_new_cluster {
        tokio::time::sleep(ROUND_PAUSE).await;
    }
    let backup = target.newest.ok_or("there is no backup")?;
    let complete_ms = restore::restore(&caller, backup, disaster.tears_file).await?;
    begin_lost_seconds(client, complete_ms)?;
    play_log::audit(&caller).await?;
    stops.check_restored(&caller).await?;
    credit.check_restored(&caller).await?;

    if !disaster.resumes_first {
        play_log::report_again(client).await?;
        play_log::audit(&caller).await?;
    }
    let resumed = caller.get(&v1::ResumeClusterRequest {}).await?;
    credit.check_resumed(&caller, &resumed).await?;
    stops.check_resumed(&caller).await?;
    credit.check_placements_and_pay(&caller).await?;
    play_new_slates(client).await?;
    // New allowances exist by now, and no old token may match one of them.
    play_log::report_again(client).await?;
    play_log::report_again(client).await?;
    play_log::audit(&caller).await?;
    play_log::mark_fates(client);
    Ok(())
}

/// Checks the moment that the restore has named, and tells the ledger about it.
fn begin_lost_seconds(client: &Client, named_ms: u64) -> Checked {
    let mut known = client.desk.disaster.lock();
    // The moment is read from the clock of a node, which may be wrong by the plan's skew.
    let skew_ms = client.plan.skews_ms.iter().map(|skew_ms| skew_ms.unsigned_abs()).max().unwrap_or(0);
    let lacking_ms = known.lost_ms.saturating_sub(named_ms);
    client.monitor.line(client.true_ms(), &format!("the restore lacks the last {lacking_ms} ms"));
    if named_ms > known.lost_ms + skew_ms {
        return Err(format!("the restore names {named_ms}, but the cluster was lost at {}", known.lost_ms));
    }
    if named_ms < known.owed_ms {
        let too_early_ms = known.owed_ms - named_ms;
        return Err(format!("the restore ends {too_early_ms} ms before a time that the archive could have had"));
    }
    known.complete_ms = named_ms - skew_ms;
    let retry_window_ms = client.plan.settings.retry_window_ms;
    client.monitor.ledger.lock().lose(Loss {
        complete_ms: known.complete_ms,
        lost_ms: known.lost_ms,
        is_older_level: false,
        retry_window_ms,
    });
    Ok(())
}

/// Whether the restored cluster must have a write that was acknowledged at this time.
fn must_be_restored(client: &Client, acknowledged_ms: u64) -> bool {
    acknowledged_ms < client.desk.disaster.lock().complete_ms
}

/// Plays the campaigns of the other workloads, so that small budgets and daily caps are spent to their end.
async fn play_new_slates(client: &Client) -> Checked {
    let mut names: Vec<String> = (0..client.plan.load.campaigns).map(campaigns::name).collect();
    names.extend(scarce::names());
    for _ in 0..ROUNDS {
        let mut tokens = Vec::new();
        for placement in place(client, &client.dice.several(&names, CAMPAIGNS_PER_SLATE)).await {
            tokens.push(placement.token);
        }
        play_log::report(client, tokens).await?;
        tokio::time::sleep(ROUND_PAUSE).await;
    }
    Ok(())
}

/// Asks for a slate that one track of each of these campaigns just misses. A failed call places nothing.
async fn place(client: &Client, names: &[String]) -> Vec<v1::Placement> {
    let tracks = names.iter().map(|name| campaigns::track(name, 0)).collect();
    scores::place(client, &scores::near_misses(client, tracks)).await.unwrap_or_default()
}

/// Waits until a campaign gets a placement. No slate may meanwhile have one of the `stopped` campaigns.
async fn expect_placement(caller: &Caller<'_>, running: &str, stopped: &[String]) -> Checked {
    let mut names = stopped.to_vec();
    names.push(running.to_owned());
    let is_placed = async || {
        let placements = place(caller.client, &names).await;
        match placements.iter().find(|placement| stopped.contains(&placement.campaign)) {
            Some(placement) => Err(format!("{} must not run, but has got a placement", placement.campaign)),
            None => Ok(!placements.is_empty()),
        }
    };
    caller.expect(&format!("whether {running} gets a placement"), true, is_placed).await
}

/// Gives a new owner a credit limit, which is negative for none, and lets it promote any track.
async fn add_owner(caller: &Caller<'_>, owner: &str, credit_limit_micros: i64) -> Checked {
    let terms = Some(OwnerTerms {
        credit_limit_micros: Some(credit_limit_micros),
        own_tracks_only: Some(false),
        ..Default::default()
    });
    caller.get(&v1::SetTermsRequest { owner: owner.to_owned(), terms, ..Default::default() }).await.map(drop)
}

/// Creates a campaign with ample money.
async fn create(client: &Client, name: &str, owner: &str) {
    let spec = v1::CampaignSpec {
        owner: owner.to_owned(),
        end_ms: true_now_ms() + FLIGHT_MS,
        ..campaigns::spec(client, name, AMPLE_PLAYS)
    };
    campaigns::create_one(client, spec).await;
}
