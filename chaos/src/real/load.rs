//! The load of a run. Listeners play slates with paid and opted-in tracks, while their label keeps paying.

mod account;
mod cap;
mod label;
mod played;
mod ranker;
mod returning;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use andante_client::{CancellationToken, Client, ClientConfig};
use andante_tools::verify::{
    Findings, MeteredClient,
    workload::{self, Play},
};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::sleep};

pub use self::played::Played;
use self::{
    cap::CappedListener,
    label::{AMPLE, Label, OPT_IN_TRACK, SMALL, SMALL_PLAYS},
    ranker::{Call, Ranker},
    returning::{Listener, VISITS},
};

/// Each worker has one request in flight.
const WORKERS: usize = 3;
/// The pauses before the requests of each task.
const WORKER_PAUSE: Duration = Duration::from_millis(250);
const SMALL_PAUSE: Duration = Duration::from_millis(200);
const SERVE_ONLY_PAUSE: Duration = Duration::from_millis(500);
const CAPPED_PAUSE: Duration = Duration::from_secs(1);
const RETURNING_PAUSE: Duration = Duration::from_millis(500);
const PAYMENT_PAUSE: Duration = Duration::from_secs(3);
/// After this many requests a small budget is left unspent, because a killed node may hold its last tokens.
const SMALL_REQUESTS_MAX: usize = 50;

/// The load and its record.
pub(super) struct Load {
    /// It has the addresses of all nodes.
    client: Client,
    /// It has only the address of the serve-only node.
    serve_only: Client,
    label: Label,
    ranker: Ranker,
    capped: CappedListener,
    /// The opt-in's plays during the set-up.
    early_opt_in_plays: u64,
    /// Whether the first worker makes proposals.
    proposes: AtomicBool,
    played: Mutex<Played>,
    plays: Mutex<Vec<Play>>,
    serve_only_plays: Mutex<Vec<Play>>,
    findings: Mutex<Findings>,
    tasks: Mutex<JoinSet<()>>,
    stop: CancellationToken,
}

impl Load {
    /// Sets up the cluster and starts the load. `serve_only` is the position of that node's address in `config`.
    pub(super) async fn start(config: ClientConfig, serve_only: usize, settle: Duration) -> anyhow::Result<Arc<Self>> {
        let label = Label::set_up(&config).await?;
        let ranker = Ranker::new(label.specs.iter().chain([&label.opt_in]).cloned().collect());
        let addresses = vec![config.addresses[serve_only].clone()];
        let serve_only = Client::production(ClientConfig { addresses, ..config.clone() })?;
        // This also waits until the serve-only node serves.
        let capped = CappedListener::new(&ranker, &serve_only).await?;
        let load = Arc::new(Self {
            client: Client::production(config)?,
            serve_only,
            early_opt_in_plays: ranker.billings.of(&label.opt_in.name).acked,
            label,
            ranker,
            capped,
            proposes: AtomicBool::new(false),
            played: Mutex::default(),
            plays: Mutex::default(),
            serve_only_plays: Mutex::default(),
            findings: Mutex::default(),
            tasks: Mutex::default(),
            stop: CancellationToken::new(),
        });
        let mut tasks = JoinSet::new();
        for worker in 0..WORKERS {
            tasks.spawn(load.clone().work(worker));
        }
        tasks.spawn(load.clone().use_serve_only());
        tasks.spawn(load.clone().spend_small_budgets());
        tasks.spawn(load.clone().ask_beyond_caps(settle));
        tasks.spawn(load.clone().keep_paying());
        *load.tasks.lock() = tasks;
        Ok(load)
    }

    /// Adds proposals, and the listeners who return with a history. Every node must support both.
    pub(super) fn use_newest_level(self: &Arc<Self>) {
        self.proposes.store(true, Ordering::Relaxed);
        self.tasks.lock().spawn(self.clone().return_with_histories());
    }

    pub(super) fn played(&self) -> Played {
        let opt_in_plays = self.ranker.billings.of(&self.label.opt_in.name).acked - self.early_opt_in_plays;
        let spent_budgets = SMALL.filter(|small| self.is_spent(*small)).count() as u64;
        Played { opt_in_plays, spent_budgets, ..*self.played.lock() }
    }

    pub(super) fn billed(&self) -> u64 {
        self.ranker.billings.total()
    }

    pub(super) fn take_plays(&self) -> Vec<Play> {
        std::mem::take(&mut *self.plays.lock())
    }

    pub(super) fn take_serve_only_plays(&self) -> Vec<Play> {
        std::mem::take(&mut *self.serve_only_plays.lock())
    }

    /// Waits for the requests in flight, and sends one last request for a campaign whose money is gone.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.join_all().await;
        if let Some(spent) = SMALL.clone().find(|small| self.is_spent(*small)) {
            self.play_small(spent).await;
        }
    }

    /// Checks the ledgers, the label's account, the frequency caps and the listener cost. Fails if the cluster does not answer.
    pub(super) async fn audit(&self, auditor: &mut MeteredClient) -> anyhow::Result<Findings> {
        let (mut findings, _) = self.ranker.billings.audit(auditor).await?;
        findings.add(self.findings.lock().clone());
        let operator = auditor.inner();
        findings.add(self.capped.audit(&self.ranker, operator).await?);
        findings.add(returning::audit(&self.ranker, &self.serve_only, operator).await?);
        // The load may have sent this payment without getting an answer.
        let last_payment = self.played().payments + 1;
        operator.record_payment(label::payment(last_payment)).await?;
        findings.add(account::audit(operator, &self.label, &self.ranker.billings, last_payment).await?);
        Ok(findings)
    }

    /// Pauses, and returns whether the load goes on.
    async fn goes_on_after(&self, pause: Duration) -> bool {
        self.stop.run_until_cancelled(sleep(pause)).await.is_some()
    }

    async fn work(self: Arc<Self>, worker: usize) {
        let mut turn = worker;
        while self.goes_on_after(WORKER_PAUSE).await {
            let proposes = worker == 0 && self.proposes.load(Ordering::Relaxed);
            let call = if proposes { Call::Proposal } else { Call::Slate };
            let play = self.play_ample(&self.client, turn, call).await;
            self.plays.lock().push(play);
            turn += WORKERS;
        }
    }

    /// The client with all addresses may avoid the serve-only node, so this one has no other address.
    async fn use_serve_only(self: Arc<Self>) {
        let mut turn = 0;
        while self.goes_on_after(SERVE_ONLY_PAUSE).await {
            let mut play = self.play_ample(&self.serve_only, turn, Call::Slate).await;
            play.failure = play.failure.map(|why| format!("the serve-only node: {why}"));
            self.played.lock().serve_only_slates += u64::from(play.billed > 0);
            self.serve_only_plays.lock().push(play);
            turn += 1;
        }
    }

    /// Plays a slate with the opted-in track and the tracks of three campaigns with ample money.
    async fn play_ample(&self, client: &Client, turn: usize, call: Call) -> Play {
        let paid = (turn..turn + 3).map(|campaign| workload::name(campaign % AMPLE.end));
        let request = self.ranker.request(paid.chain([OPT_IN_TRACK.into()]));
        let play = self.ranker.play(client, &request, call).await;
        if play.billed > 0 {
            match call {
                Call::Slate => self.played.lock().slates += 1,
                Call::Proposal => self.played.lock().proposals += 1,
            }
        }
        play
    }

    /// Spends one budget after the other, so that a budget is about to run out whenever a fault happens.
    async fn spend_small_budgets(self: Arc<Self>) {
        for newest in SMALL {
            for _ in (0..SMALL_REQUESTS_MAX).take_while(|_| !self.is_spent(newest)) {
                if !self.goes_on_after(SMALL_PAUSE).await {
                    return;
                }
                self.play_small(newest).await;
            }
        }
    }

    /// Also asks for the two campaigns before this one, although their money is gone.
    async fn play_small(&self, newest: usize) {
        let request = self.ranker.request(((newest - 2).max(SMALL.start)..=newest).map(workload::name));
        let play = self.ranker.play(&self.client, &request, Call::Slate).await;
        self.plays.lock().push(Play { empty: false, ..play });
    }

    fn is_spent(&self, small: usize) -> bool {
        self.ranker.billings.of(&workload::name(small)).acked >= SMALL_PLAYS
    }

    async fn ask_beyond_caps(self: Arc<Self>, settle: Duration) {
        // The nodes first need time to learn of each other's placements.
        let mut pause = settle;
        while self.goes_on_after(pause).await {
            if self.capped.ask(&self.client).await.is_ok() {
                self.played.lock().capped_slates += 1;
            }
            pause = CAPPED_PAUSE;
        }
    }

    /// One listener after the other returns with a history, in turns to any node and to the serve-only node.
    async fn return_with_histories(self: Arc<Self>) {
        loop {
            let mut listener = Listener::new(&self.ranker, "radio", true);
            for client in [&self.client, &self.serve_only].into_iter().cycle().take(VISITS as usize) {
                if !self.goes_on_after(RETURNING_PAUSE).await {
                    return;
                }
                let was_capped = listener.is_capped();
                let mut findings = Findings::default();
                let is_answered = listener.visit(&self.ranker, client, &mut findings).await.is_ok();
                self.findings.lock().add(findings);
                self.played.lock().history_slates += u64::from(was_capped && is_answered);
            }
        }
    }

    /// Sends each payment until it has been acknowledged twice in a row.
    async fn keep_paying(self: Arc<Self>) {
        while self.goes_on_after(PAYMENT_PAUSE).await {
            let payment = label::payment(self.played.lock().payments + 1);
            if self.client.record_payment(payment.clone()).await.is_err() {
                continue;
            }
            let Ok(again) = self.client.record_payment(payment.clone()).await else { continue };
            if !again.repeated {
                self.findings.lock().wrong_answer(format!("the payment {} was taken as new twice", payment.reference));
            }
            self.played.lock().payments += 1;
        }
    }
}
