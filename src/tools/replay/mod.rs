//! Plays a recorded trace against a running cluster. It then checks from the outside that nothing was lost, billed
//! twice or overspent, even if nodes crashed in the meantime.
//!
//! Each row becomes a score request for one slot. A placement gets an impression and a billable stream, and a click
//! adds a save. Each event is reported in a call of its own.

mod campaigns;
mod player;
mod record;
mod summary;

use andante_macros::boxed;
use std::{
    fmt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::ensure;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use record::Record;
pub use summary::Summary;

use crate::{
    replay::player::{Player, Results},
    trace::Row,
    verify::{self, Event, Findings, MeteredClient, Timeouts},
};
use andante_api::v1::OutcomeKind;
use andante_client::ClientConfig;

/// The longest wait for all campaigns to get tokens. If it passes, the first rows may get no placement.
const WARM_UP_MAX: Duration = Duration::from_secs(10);
/// Time between two checks of the campaigns during the warm-up.
const WARM_UP_POLL: Duration = Duration::from_millis(25);
/// Checks between two scores of a campaign. They last several ticks, which is enough for a grant.
const POLLS_PER_SCORE: u32 = 20;

/// What to replay, and how.
#[derive(Debug, Clone)]
pub struct Options {
    /// Addresses and credentials. The timeouts replace the deadlines.
    pub client: ClientConfig,
    /// The prefix of the campaigns' names. It must differ from run to run.
    pub prefix: String,
    /// Connections, each with its own thread.
    pub connections: usize,
    /// Rows in flight over all connections.
    pub in_flight: usize,
    /// Campaigns to create. Their names spread them over the shards.
    pub campaigns: usize,
    /// Candidates per request. Each belongs to a different campaign.
    pub candidates: usize,
    /// Price of a delivery.
    pub price_micros: u64,
    /// Deliveries that each campaign's budget pays for. With `None` the budget is more than the replay can use.
    pub deliveries: Option<u64>,
    /// Length of the flights, which start at once.
    pub flight: Duration,
    /// Timeouts of the calls.
    pub timeouts: Timeouts,
    /// File for the record of sent and acknowledged events.
    pub record: Option<PathBuf>,
    /// Ends the replay early. The rows in flight are finished, and the verdict covers the rows that were played.
    pub stop: CancellationToken,
}

/// The state of a running replay.
#[derive(Debug, Default)]
pub struct Progress {
    /// Rows played.
    pub rows: AtomicU64,
    /// Rows of the trace.
    pub rows_total: AtomicU64,
    /// Rows billed.
    pub billed: AtomicU64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [rows, total, billed] = [&self.rows, &self.rows_total, &self.billed].map(|n| n.load(Ordering::Relaxed));
        write!(f, "{rows} of {total} rows played, {billed} billed")
    }
}

/// One row to play.
#[derive(Debug, Clone, Copy)]
struct Play {
    relevance: f64,
    click: bool,
}

/// A row's relevance is its predicted click probability divided by the average so far, which a ranker would know.
fn plays(rows: &[Row]) -> Vec<Play> {
    let mut sum = 0.0;
    rows.iter()
        .enumerate()
        .map(|(i, row)| {
            sum += row.pctr;
            let mean = sum / (i + 1) as f64;
            Play { relevance: if mean > 0.0 { row.pctr / mean } else { 1.0 }, click: row.click }
        })
        .collect()
}

/// Plays the rows and verifies the ledgers.
///
/// # Errors
/// The cluster refuses the campaigns, or does not answer within the timeouts.
#[boxed]
pub async fn run(rows: &[Row], options: &Options, progress: Arc<Progress>) -> anyhow::Result<Summary> {
    ensure!(!rows.is_empty(), "there is nothing to replay: the trace is empty, or --rows is 0");
    progress.rows_total.store(rows.len() as u64, Ordering::Relaxed);
    let Options { candidates, campaigns, .. } = *options;
    ensure!(
        (1..=campaigns).contains(&candidates),
        "--candidates {candidates} must be between 1 and --campaigns ({campaigns}), because each candidate belongs to a \
         different campaign"
    );
    let mut client = MeteredClient::new(options.client.clone(), options.timeouts)?;
    let campaigns = campaigns::create(&mut client, options).await?;
    let writer = options.record.as_deref().map(|path| record::Writer::create(path, &campaigns)).transpose()?;
    let results = Mutex::new(Results::new(&campaigns));
    let player =
        Arc::new(Player { options: options.clone(), campaigns, plays: plays(rows), progress, writer, results });
    wake(&player, &mut client).await?;
    let started = Instant::now();
    player.play_all().await?;
    let took = started.elapsed();

    let mut result = std::mem::replace(&mut *player.results.lock(), Results::new(&[]));
    let mut findings = std::mem::take(&mut result.findings);
    findings.add(verify::compare_ledgers(&mut client, &result.tallies).await?);
    let audit = verify::repeat_tokens(&mut client, &result.billed_tokens).await?;
    findings.add(audit.findings);
    // The repeated reports must not change the ledgers.
    let mut after = verify::compare_ledgers(&mut client, &result.tallies).await?;
    if !after.clean() && findings.clean() {
        after.note("the ledgers changed when acknowledged events were repeated".into());
        findings.add(after);
    }
    let played = player.progress.rows.load(Ordering::Relaxed);
    Ok(Summary::new(played, took, result, audit.checked, audit.forgotten, findings))
}

/// Scores each campaign until it has an allowance, because an actor asks for one only after its campaign has seen
/// traffic. The placements of these scores are released.
async fn wake(player: &Player, client: &mut MeteredClient) -> anyhow::Result<()> {
    let started = Instant::now();
    let mut asleep: Vec<_> = player.campaigns.iter().enumerate().collect();
    for round in 0.. {
        if asleep.is_empty() || started.elapsed() > WARM_UP_MAX {
            break;
        }
        for &(index, campaign) in asleep.iter().filter(|_| round % POLLS_PER_SCORE == 0) {
            // If an error persists, the replay itself reports it.
            let reply = client.score(campaigns::request("warm-up".into(), [campaign], 1.0)).await.unwrap_or_default();
            for placement in reply.placements {
                player.report(client, index, &placement, Event::of(OutcomeKind::NotUsed)).await?;
            }
        }
        sleep(WARM_UP_POLL).await;
        for (index, campaign) in std::mem::take(&mut asleep) {
            if client.campaign(&campaign.name).await?.ledger.is_none_or(|ledger| ledger.open_allowances == 0) {
                asleep.push((index, campaign));
            }
        }
    }
    Ok(())
}

/// Compares the record of an earlier replay with the ledgers, and reports every acknowledged billing again. Returns the
/// findings and the number of billings that were reported.
///
/// # Errors
/// The cluster does not answer.
#[boxed]
pub async fn verify(record: &Record, client: &mut MeteredClient) -> anyhow::Result<(Findings, u64)> {
    let mut findings = verify::compare_ledgers(client, &record.tallies).await?;
    let audit = verify::repeat_tokens(client, &record.counted).await?;
    findings.add(audit.findings);
    Ok((findings, audit.checked))
}

impl Progress {
    fn row_done(&self, billed: bool) {
        self.rows.fetch_add(1, Ordering::Relaxed);
        self.billed.fetch_add(u64::from(billed), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relevance_is_the_click_probability_over_its_average_so_far() {
        let row = |pctr, click| Row { index: 0, click, price_micros: 1, pctr, hour: None };
        let plays = plays(&[row(0.2, false), row(0.4, true), row(0.0, false)]);
        let relevance: Vec<f64> = plays.iter().map(|p| (p.relevance * 1000.0).round() / 1000.0).collect();
        assert_eq!(relevance, [1.0, 1.333, 0.0]);
        assert!(plays[1].click && !plays[0].click);
        assert_eq!(super::plays(&[row(0.0, false)])[0].relevance, 1.0);
    }
}
