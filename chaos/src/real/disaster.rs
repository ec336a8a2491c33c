//! Loses the whole cluster, and brings it back with the program's own commands. A ranker with a batcher runs all the time.
//! The [ledger](crate::ledger) judges the plays of both clusters together.
//!
//! With an odd seed, the backup service has died some seconds earlier, and its last file is cut off.

mod campaigns;
mod commands;
mod player;

use std::{sync::atomic::Ordering, time::Duration};

use andante_base::settings::Settings;
use andante_client::{Client, ClientConfig, Deadlines};
use andante_cluster::env::{Clock as _, SystemClock};
use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep, sleep_until};

use self::{commands::Commands, player::Player};
use super::{
    nodes::Nodes,
    operator::Operator,
    setup::{SHARDS, Setup},
    wait::{WAIT_MAX, until},
};
use crate::{
    dice::Dice,
    ledger::{Fate, Loss},
};

/// How long before the loss the backup service dies, if it does.
const SERVICE_DEAD: Duration = Duration::from_secs(4);
/// A batcher may pass on an answer this long after it has arrived, because it still waits for the rest of the batch.
const ANSWERS_DELAYED: Duration = Duration::from_secs(11);

/// The time on this machine's clock, which the nodes share.
fn now_ms() -> u64 {
    SystemClock::default().now_ms()
}

/// A client that waits for a slow machine.
fn waiting_client(operator: &Operator) -> anyhow::Result<Client> {
    Ok(Client::production(ClientConfig { deadlines: Deadlines::each(WAIT_MAX), ..operator.config.clone() })?)
}

/// Plays the disaster, and returns a sentence about its result.
///
/// # Errors
/// A promise is broken.
pub(super) async fn play(setup: &Setup, nodes: &mut Nodes<'_>, operator: &Operator) -> anyhow::Result<String> {
    let dice = Dice::new(setup.seed, "real disaster");
    let service_dies = setup.seed % 2 == 1;
    operator.until_healthy().await?;
    // The balancer would undo the transfers of this run.
    until(async || operator.balance_towards(None).await).await?;
    let client = waiting_client(operator)?;
    let commands = Commands::new(setup, &operator.config)?;
    campaigns::create(&client).await.context("the campaigns were not created")?;
    let mut service = commands.start_backup_service()?;
    until(async || commands.verify().await).await.context("the backup service made no backup")?;

    let player = Player::start(commands.client_config(), commands.play_log(), setup.seed)?;
    campaigns::stop_some(&client).await.context("the campaigns were not stopped")?;
    let stopped = Instant::now();
    player.until_billed().await?;
    commands.ingest().await?;
    rearrange(setup, operator).await?;
    // The archive must have the stops by then.
    sleep_until(stopped + setup.settle).await;
    sleep(Duration::from_millis(dice.within(0..=3_000))).await;

    ensure!(service.try_wait()?.is_none(), "the backup service has ended by itself");
    let archived_until_ms = now_ms();
    if service_dies {
        service.kill().await?;
        // This campaign and its allowances are from the lost seconds.
        campaigns::create_last(&client).await?;
        sleep(SERVICE_DEAD).await;
    }
    let lost_ms = now_ms();
    let lost = Instant::now();
    nodes.lose_all(*dice.pick(&[SHARDS - 1, SHARDS + 2])).await?;
    if service_dies {
        commands.tear_last_file()?;
    } else {
        service.kill().await?;
    }

    let operator = Operator::form(nodes, setup.layout).await.context("the new cluster did not form")?;
    let client = waiting_client(&operator)?;
    // The ranker now reaches an empty cluster, which must not take its queue.
    commands.store_credentials(&operator.config)?;
    commands.verify().await?;
    sleep_until(lost + ANSWERS_DELAYED).await;
    player.judge_answers()?;
    let queued = player.queued();
    ensure!(queued > 0, "the batcher has kept no play during the outage");
    let complete_ms = commands.restore().await?;
    ensure!(complete_ms <= lost_ms + 1_000, "the restore names {complete_ms}, but the cluster was lost at {lost_ms}");
    let behind = Duration::from_millis(archived_until_ms.saturating_sub(complete_ms));
    ensure!(behind <= setup.settle, "the archive was {behind:?} behind while the backup service ran");
    let retry_window_ms = Settings::default().retry_window_ms;
    player.lose(Loss { complete_ms, lost_ms, retry_window_ms, is_older_level: false });

    commands.resume().await?;
    player.until_billed().await.context("the running client did not go on")?;
    campaigns::check_stopped(&client).await?;
    player.stop().await?;
    let before = campaigns::read_books(&client).await?;
    player.audit(&before)?;

    commands.ingest().await?;
    let recovered = campaigns::billed(&campaigns::read_books(&client).await?) - campaigns::billed(&before);
    ensure!(recovered > 0 || !service_dies, "`ingest` has brought back no play of the lost seconds");
    let tally = player.check_nothing_is_left(&client).await?;
    player.audit(&campaigns::read_books(&client).await?)?;
    let missing = tally.of(Fate::LostAllowance) + tally.of(Fate::LostCampaign);
    ensure!(missing > 0 || !service_dies, "no play was lost, although a campaign was");
    let rejected = commands.rejected_rows()?;
    ensure!(rejected == missing, "{missing} plays are lost, but `ingest` has named {rejected} rows");
    Ok(format!(
        "The restore lacked {} ms. The batcher kept {queued} plays, `ingest` brought back {recovered}, and {missing} were \
         named as lost.",
        lost_ms.saturating_sub(complete_ms)
    ))
}

/// Transfers a leadership, and also moves a replica if some node lacks one.
async fn rearrange(setup: &Setup, operator: &Operator) -> anyhow::Result<()> {
    let moves = operator.moves.load(Ordering::Relaxed);
    let transfers = operator.transfers.load(Ordering::Relaxed);
    let can_move = setup.layout.nodes > setup.layout.replicas;
    let have_succeeded = async || {
        ensure!(operator.transfers.load(Ordering::Relaxed) > transfers, "no transfer succeeded while archiving");
        ensure!(!can_move || operator.moves.load(Ordering::Relaxed) > moves, "no move succeeded while archiving");
        Ok(())
    };
    tokio::select! {
        result = until(have_succeeded) => result,
        () = operator.keep_moving(setup.seed) => Ok(()),
    }
}
