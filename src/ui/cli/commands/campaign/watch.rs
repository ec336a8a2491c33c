//! `andante campaign watch`.

use std::time::Duration;

use andante_api::v1;
use andante_campaign::explain::Pace;
use andante_client::Client;
use andante_ui_shared::{
    campaign::list::{counts_plays, explanation},
    connect::Common,
    look::{self, in_line},
    output::Output,
    time, typed,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Streaming};

use super::standing;

/// Time before another node is asked for the lines that one does not send any more.
const REOPEN_AFTER: Duration = Duration::from_millis(500);
/// The watch ends if no node sends a line for this long: elections and restarts take less.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The name of the campaign.
    #[arg(value_parser = typed::text)]
    name: String,
    /// The time between two lines, from 100ms to 1m. A number without a unit means milliseconds.
    #[arg(long = "every", value_name = "TIME")]
    #[arg(default_value_t = 1_000, value_parser = typed::milliseconds_within::<100, 60_000>)]
    interval_ms: u64,
    /// Stop after this many lines. Default: no limit.
    #[arg(long)]
    count: Option<u64>,
    #[command(flatten)]
    pub(super) common: Common,
}

/// Runs it until the campaign ends, somebody interrupts it, or nobody reads it.
pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let request = v1::WatchPacingRequest { name: args.name, interval_ms: args.interval_ms };
    let client = args.common.client()?;
    let mut stream = client.watch_pacing(request.clone()).await?;
    // Billed and reserved money are sums of prices, so the price's decimals show them exactly.
    let campaign = client.get_campaign(&request.name).await?;
    let counts_plays = counts_plays(&campaign);
    let spec = campaign.spec.unwrap_or_default();
    let decimals = look::decimals([spec.budget_micros, spec.price_micros]);
    let money = |amount: u64| {
        if counts_plays { look::counted(amount, "play") } else { look::money_in_column(amount, decimals) }
    };
    output.note(format_args!(
        "{:<24} {:>14} {:>14} {:>14} {:>14} {:>9} {:>7}  {:<9} explanation",
        "time", "settled", "planned", "reserved", "budget", "threshold", "placed", "state"
    ));
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let message = tokio::select! {
            message = next(&client, &request, &mut stream) => message?,
            _ = tokio::signal::ctrl_c() => None,
        };
        let Some(pacing) = message else { break };
        left -= 1;
        let is_read = output.next(&pacing, |p| {
            let has_plan = p.phase() == v1::CampaignPhase::Running && campaign.opt_in_artist.is_none();
            let pace =
                has_plan.then(|| Pace::of(p.settled_micros, p.planned_micros, spec.price_micros, p.budget_micros));
            format!(
                "{:<24} {:>14} {:>14} {:>14} {:>14} {:>9.4} {:>7}  {:<9} {}",
                time::show(p.now_ms),
                money(p.settled_micros),
                money(p.planned_micros),
                money(p.open_micros),
                money(p.budget_micros),
                p.mu,
                placed(p.claimed_share),
                standing(p.phase(), p.state()),
                in_line(&explanation(&p.explanation, pace))
            )
            .trim_end()
            .to_owned()
        })?;
        if !is_read {
            break;
        }
    }
    Ok(())
}

/// The real placements in percent of the predicted ones. An older node does not measure it and sends 0.
fn placed(share: f64) -> String {
    if share > 0.0 { format!("{:.1}%", share * 100.0) } else { "-".to_owned() }
}

/// The next line; `None`: the campaign has ended. A stream breaks when its node stops, or while the campaign's shard
/// has no leader: then another one goes on. It also breaks when its token is revoked, and the token file may hold
/// a new one by then.
async fn next(
    client: &Client,
    request: &v1::WatchPacingRequest,
    stream: &mut Streaming<v1::WatchPacingResponse>,
) -> anyhow::Result<Option<v1::WatchPacingResponse>> {
    let begun = Instant::now();
    loop {
        match stream.message().await {
            Err(broken)
                if matches!(
                    broken.code(),
                    Code::Unavailable | Code::Unknown | Code::Internal | Code::Unauthenticated
                ) && begun.elapsed() < SILENCE_MAX => {}
            message => return Ok(message?),
        }
        sleep(REOPEN_AFTER).await;
        *stream = client.watch_pacing(request.clone()).await?;
    }
}
