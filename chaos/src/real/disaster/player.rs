//! A ranker that is never restarted. It writes each play to the play log, and reports it through a batcher.

use std::{fs::File, io::Write as _, path::PathBuf, sync::Arc, time::Duration};

use andante_api::{
    EVENTS_MAX,
    v1::{self, OutcomeStatus},
};
use andante_client::{BatcherConfig, CancellationToken, Client, ClientConfig, OutcomeBatcher, Reported};
use andante_tools::verify::workload;
use anyhow::{Context as _, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use parking_lot::Mutex;
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};

use super::{campaigns::PLAYED, now_ms};
use crate::{
    dice::Dice,
    ledger::{Answer, Books, Ledger, Loss, Tally, Terms},
    real::wait::{WAIT_MAX, until},
};

const SLATE_PAUSE: Duration = Duration::from_millis(150);
const CAMPAIGNS_PER_SLATE: usize = 3;
/// A play ends up to this long after its placement, so some plays end during the outage.
const PLAY_MS_MAX: u64 = 2_000;
/// [`Player::until_billed`] waits for this many plays.
const BILLED_MIN: u64 = 10;

/// Something that the ranker has sent or received, with its time.
enum Told {
    Placed(v1::Placement, u64),
    Reporting(Vec<u8>),
    Answered(Vec<u8>, Answer, u64),
}

pub(super) struct Player {
    client: Client,
    batcher: OutcomeBatcher,
    dice: Dice,
    log: Mutex<File>,
    /// What the ledger has not judged yet. It can judge the successor's answers only once the restore has named its moment.
    told: Mutex<Vec<Told>>,
    /// When each play was placed that the batcher has billed.
    billed_placed_ms: Mutex<Vec<u64>>,
    ledger: Mutex<Ledger>,
    stop: CancellationToken,
    task: Mutex<Option<JoinHandle<anyhow::Result<()>>>>,
}

fn answer_of(reported: &Reported) -> Answer {
    Answer { status: reported.status, is_late: reported.late, is_lost: reported.lost }
}

impl Player {
    pub(super) fn start(config: ClientConfig, log: PathBuf, seed: u64) -> anyhow::Result<Arc<Self>> {
        let client = Client::production(config)?;
        let player = Arc::new(Self {
            batcher: OutcomeBatcher::new(client.clone(), BatcherConfig::default()),
            client,
            dice: Dice::new(seed, "real plays"),
            log: Mutex::new(File::create(log)?),
            told: Mutex::default(),
            billed_placed_ms: Mutex::default(),
            ledger: Mutex::default(),
            stop: CancellationToken::new(),
            task: Mutex::default(),
        });
        *player.task.lock() = Some(tokio::spawn(player.clone().keep_playing()));
        Ok(player)
    }

    async fn keep_playing(self: Arc<Self>) -> anyhow::Result<()> {
        let campaigns: Vec<usize> = PLAYED.collect();
        let mut plays = JoinSet::new();
        while self.stop.run_until_cancelled(sleep(SLATE_PAUSE)).await.is_some() {
            let request = workload::request(self.dice.several(&campaigns, CAMPAIGNS_PER_SLATE));
            // A ranker plays its own slate during an outage.
            let Ok(slate) = self.client.request_slate(&request).await else { continue };
            for placement in slate.placements() {
                self.told.lock().push(Told::Placed(placement.clone(), now_ms()));
                plays.spawn(self.clone().play(placement.token.clone()));
            }
        }
        plays.join_all().await.into_iter().collect()
    }

    async fn play(self: Arc<Self>, token: Vec<u8>) -> anyhow::Result<()> {
        let placed_ms = now_ms();
        sleep(Duration::from_millis(self.dice.within(0..=PLAY_MS_MAX))).await;
        let event = workload::stream(&token);
        let text = BASE64_STANDARD.encode(&token);
        let row = serde_json::json!({ "token": text, "kind": "stream", "stream_ms": event.stream_ms });
        // The row is written at once, so that `ingest` never meets half of it.
        self.log.lock().write_all(format!("{row}\n").as_bytes())?;
        self.told.lock().push(Told::Reporting(token.clone()));
        let reported = self.batcher.send(event)?.await?;
        if reported.maybe_applied {
            // An earlier attempt has got no answer.
            self.told.lock().push(Told::Reporting(token.clone()));
        }
        self.told.lock().push(Told::Answered(token, answer_of(&reported), now_ms()));
        if reported.status == OutcomeStatus::Billed {
            self.billed_placed_ms.lock().push(placed_ms);
        }
        Ok(())
    }

    /// Waits until some plays that are placed from now on have billed.
    pub(super) async fn until_billed(&self) -> anyhow::Result<()> {
        let since_ms = now_ms();
        until(async || {
            let billed = self.billed_placed_ms.lock().iter().filter(|placed_ms| **placed_ms >= since_ms).count() as u64;
            ensure!(billed >= BILLED_MIN, "only {billed} new plays have billed");
            Ok(())
        })
        .await
    }

    /// The number of plays in the batcher's queue.
    pub(super) fn queued(&self) -> usize {
        self.batcher.pending_events()
    }

    /// Asks for no more slates, and waits until every play has its answer.
    pub(super) async fn stop(&self) -> anyhow::Result<()> {
        self.stop.cancel();
        let task = self.task.lock().take().context("the ranker was stopped before")?;
        timeout(WAIT_MAX, task).await.context("the batcher has not delivered its queue")???;
        self.judge_answers()
    }

    /// Lets the ledger judge what the ranker has been told so far.
    pub(super) fn judge_answers(&self) -> anyhow::Result<()> {
        let mut ledger = self.ledger.lock();
        for told in std::mem::take(&mut *self.told.lock()) {
            let verdict = match told {
                Told::Placed(placement, at_ms) => ledger.placed(&placement, Terms::default(), at_ms),
                Told::Reporting(token) => {
                    ledger.reporting(&token);
                    Ok(())
                }
                Told::Answered(token, answer, at_ms) => {
                    // The ledger judges only the restored cluster. Before that, an empty one must not refuse a play.
                    let has_billed = matches!(answer.status, OutcomeStatus::Billed | OutcomeStatus::Duplicate);
                    ensure!(
                        has_billed || ledger.has_loss(),
                        "the batcher gave up a play before the restore: {answer:?}"
                    );
                    ledger.answered(&token, answer, at_ms)
                }
            };
            verdict.map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }

    /// All answers that the ledger has not judged yet are those of the successor.
    pub(super) fn lose(&self, loss: Loss) {
        self.ledger.lock().lose(loss);
    }

    pub(super) fn audit(&self, books: &Books) -> anyhow::Result<()> {
        self.ledger.lock().audit(books).map_err(anyhow::Error::msg)
    }

    /// Reports every play once more, after `ingest` has read the log. None of them may bill any more.
    pub(super) async fn check_nothing_is_left(&self, client: &Client) -> anyhow::Result<Tally> {
        let tokens = self.ledger.lock().play_log();
        for batch in tokens.chunks(EVENTS_MAX) {
            let events = batch.iter().map(|token| workload::stream(token)).collect();
            for (token, reported) in batch.iter().zip(client.report(events).await?) {
                let is_open = matches!(reported.status, OutcomeStatus::Unknown | OutcomeStatus::Unavailable);
                ensure!(!is_open, "a play got no final answer: {reported:?}");
                ensure!(reported.status != OutcomeStatus::Billed, "`ingest` has left out a play: {reported:?}");
                self.told.lock().push(Told::Reporting(token.clone()));
                self.told.lock().push(Told::Answered(token.clone(), answer_of(&reported), now_ms()));
            }
        }
        self.judge_answers()?;
        Ok(self.ledger.lock().tally())
    }
}
