//! A single node with the commands of a campaign manager. A line is split into its arguments at spaces.

use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::Value;

use super::{ANDANTE, slate};

pub(crate) struct Desk(pub(crate) Cluster);

impl Desk {
    pub(crate) fn new() -> Self {
        Self::with_args(&[])
    }

    pub(crate) fn with_args(args: &[&str]) -> Self {
        Self(Cluster::start(Setup::new(ANDANTE, 1, 2).with_args(args)))
    }

    /// A node with the campaign that the programs in `tests/released_clients` expect.
    pub(crate) fn for_released_clients() -> Self {
        let desk = Self::with_args(&["--set", "settings.score_deadline_ms=60000"]);
        desk.run("campaign create spring --owner label --track promoted --end +2h --budget 100000.00 --price 0.02");
        desk
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.dir().join(name).display().to_string()
    }

    /// Returns the standard output of a command that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        String::from_utf8(self.0.command(0, &line.split(' ').collect::<Vec<_>>()).stdout).expect("text")
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        self.0.json(0, &line.split(' ').collect::<Vec<_>>())
    }

    /// Returns the exit code of a command with all its output.
    pub(crate) fn attempt(&self, line: &str) -> (Option<i32>, String) {
        let output = self.0.try_command(0, &line.split(' ').collect::<Vec<_>>());
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
    }

    pub(crate) fn setting(&self, campaign: &str, field: &str) -> Value {
        self.json(&format!("campaign get {campaign}"))["campaign"]["spec"][field].clone()
    }

    /// Returns the token of a new placement.
    pub(crate) fn place(&self, track: &str) -> String {
        until("a placement", || slate::token(&self.json(&slate::command(track))))
    }

    /// Reports a stream, and returns the exit code with all output.
    pub(crate) fn stream(&self, token: &str) -> (Option<i32>, String) {
        self.attempt(&format!("outcome --kind stream --length 60s -- {token}"))
    }

    /// Bills one stream, and returns its token.
    pub(crate) fn bill(&self, track: &str) -> String {
        let token = self.place(track);
        let (_, said) = self.stream(&token);
        assert!(said.starts_with("BILLED"), "{said}");
        token
    }
}
