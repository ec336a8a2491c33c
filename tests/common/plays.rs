//! A cluster with campaigns, and the plays and commands that a test runs against it.

use std::{
    cell::Cell,
    fs::{self, File},
    path::PathBuf,
    process::{Command, ExitStatus},
};

use andante_api::v1;
use andante_client::Client;
use andante_testkit::{
    cluster::{Cluster, until},
    inject::signal,
};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::{
    Killed, Mode, andante,
    workload::{import, place, request, spec, stream},
};

/// Campaign `i` is called `load-i`, and promotes a track of the same name.
pub(crate) const CAMPAIGNS: usize = 8;
pub(crate) const PRICE_MICROS: u64 = 1_234;

pub(crate) struct Plays {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    pub(crate) runtime: Runtime,
    /// Numbers the listeners and the logs.
    counter: Cell<u32>,
}

impl Plays {
    pub(crate) fn start(nodes: usize, shards: u32) -> Self {
        let plays = Self::without_campaigns(Mode { shards, ..Mode::counted() }.start(nodes));
        let spec = |i| v1::CampaignSpec { price_micros: PRICE_MICROS, late_window_ms: Some(3_600_000), ..spec(i) };
        plays.runtime.block_on(import(&plays.client, (0..CAMPAIGNS).map(spec)));
        plays
    }

    pub(crate) fn without_campaigns(cluster: Cluster) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let client = Mode::counted().client(&runtime, cluster.addresses());
        Self { cluster, client, runtime, counter: Cell::new(0) }
    }

    fn next_number(&self) -> u32 {
        self.counter.replace(self.counter.get() + 1)
    }

    /// Bills at least this many plays, and returns their tokens.
    pub(crate) fn bill(&self, count: usize) -> Vec<Vec<u8>> {
        let tokens = self.place(count);
        self.report(&tokens);
        tokens
    }

    /// Returns the tokens of at least this many placements.
    pub(crate) fn place(&self, count: usize) -> Vec<Vec<u8>> {
        let mut tokens = Vec::new();
        while tokens.len() < count {
            tokens.extend(until("placements", || {
                let listener_id = format!("listener-{}", self.next_number());
                let request = v1::BuildSlateRequest { listener_id, ..request(0..CAMPAIGNS) };
                let placements = self.runtime.block_on(place(&self.client, &request)).ok()?;
                Some(placements.into_iter().map(|placement| placement.token)).filter(|tokens| tokens.len() > 0)
            }));
        }
        tokens
    }

    /// Reports a stream for each token, which must bill.
    pub(crate) fn report(&self, tokens: &[Vec<u8>]) {
        let reported = self.runtime.block_on(self.client.report(tokens.iter().map(stream).collect()));
        let is_billed = |status| matches!(status, v1::OutcomeStatus::Billed | v1::OutcomeStatus::Duplicate);
        assert!(reported.as_ref().is_ok_and(|all| all.iter().all(|one| is_billed(one.status))), "{reported:?}");
    }

    pub(crate) fn reverse(&self, tokens: &[Vec<u8>]) {
        let reversed = self.runtime.block_on(self.client.reverse(tokens.to_vec(), "fraud"));
        assert!(reversed.as_ref().is_ok_and(|all| all.iter().all(|one| one.credited())), "{reversed:?}");
    }

    pub(crate) fn reader(&self, name: &str) -> v1::FeedReader {
        let status = self.runtime.block_on(self.client.feed_status()).expect("the status is answered");
        status.readers.into_iter().find(|reader| reader.name == name).expect("the reader exists")
    }

    /// Bills until the backlog of a single node has dropped all present rows and some more, and deletes their files.
    /// Returns the number of new plays. The backlog's limit must be 16 KiB.
    pub(crate) fn lose_rows(&mut self) -> u64 {
        let shards = self.reader("parquet").cursors.len();
        let billed = self.bill(600 * shards).len() as u64;
        assert!(self.cluster.terminate(0).success());
        fs::remove_dir_all(self.cluster.members[0].data_dir.join("overflow")).expect("there are files");
        self.cluster.restart(0);
        billed
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }

    /// `andante` with these words, in the cluster's folder and with the addresses of all its nodes.
    pub(crate) fn command(&self, words: &str) -> Command {
        let is_offline =
            ["backup verify", "feed compact", "feed gaps"].iter().any(|command| words.starts_with(command));
        let words: Vec<&str> =
            words.split(' ').chain(["--timeout", "60s"].into_iter().filter(|_| !is_offline)).collect();
        let mut command = andante(&self.cluster, &words);
        command.current_dir(self.cluster.dir()).env("ANDANTE_ADDR", self.cluster.addresses().join(","));
        // A command shares the shifted clock of its node.
        command.envs(self.cluster.members[0].env.iter().cloned());
        command
    }

    /// Runs a command that must end with this exit code. Returns its standard output and its standard error.
    #[track_caller]
    pub(crate) fn exits(&self, code: i32, words: &str) -> (String, String) {
        let output = self.command(words).output().expect("runs");
        let [printed, noted] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
        assert_eq!(output.status.code(), Some(code), "{words}: {noted}");
        (printed, noted)
    }

    /// Runs a command that must fail with this exit code and this text in its message.
    #[track_caller]
    pub(crate) fn fails(&self, code: i32, words: &str, why: &str) {
        let (_, noted) = self.exits(code, words);
        assert!(noted.contains(why), "{words}: {noted}");
    }

    /// Runs a command that must succeed, and returns its lines of JSON.
    #[track_caller]
    pub(crate) fn lines(&self, words: &str) -> Vec<Value> {
        self.exits(0, words).0.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    pub(crate) fn spawn(&self, words: &str) -> Running {
        let log = self.path(&format!("command-{}.log", self.next_number()));
        let file = File::create(&log).expect("creates");
        let child = self.command(words).stdout(file.try_clone().expect("a second handle")).stderr(file).spawn();
        Running { process: Killed(child.expect("starts")), log }
    }
}

/// A command in the background. Dropping it is `kill -9`.
pub(crate) struct Running {
    process: Killed,
    log: PathBuf,
}

impl Running {
    /// Its standard output and its standard error so far.
    pub(crate) fn printed(&self) -> String {
        fs::read_to_string(&self.log).expect("reads")
    }

    #[track_caller]
    pub(crate) fn until_it_prints(&mut self, text: &str, times: usize) {
        until(text, || {
            let ended = self.process.0.try_wait().expect("it is our child");
            let printed = self.printed();
            let is_there = printed.matches(text).count() >= times;
            assert!(is_there || ended.is_none(), "the command ended with {ended:?}: {printed}");
            is_there.then_some(())
        });
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.process.0.try_wait().expect("it is our child").is_some()
    }

    pub(crate) fn signal(&self, name: &str) {
        signal(self.process.0.id(), name);
    }

    pub(crate) fn until_ended(&mut self) -> ExitStatus {
        until("the command to end", || self.process.0.try_wait().expect("it is our child"))
    }

    /// Sends SIGTERM, after which the command must succeed.
    #[track_caller]
    pub(crate) fn terminate(&mut self) {
        self.signal("TERM");
        assert!(self.until_ended().success(), "{}", self.printed());
    }
}
