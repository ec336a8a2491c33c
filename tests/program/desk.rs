//! A single node with the commands of a campaign manager. A line is split into its arguments at spaces.

use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::Value;

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");

pub(crate) struct Desk(Cluster);

impl Desk {
    pub(crate) fn new() -> Self {
        Self::with_args(&[])
    }

    pub(crate) fn with_args(args: &[&str]) -> Self {
        Self(Cluster::start(Setup::new(ANDANTE, 1, 2).with_args(args)))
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

    /// Runs a command on a terminal and types one answer. Returns `None` if the program `script` is missing.
    #[cfg(target_os = "linux")]
    pub(crate) fn on_terminal(&self, line: &str, answer: &str) -> Option<(Option<i32>, String)> {
        use std::process::Command;

        use crate::clients::{or_skip, succeed};

        or_skip("a question on a terminal", succeed(Command::new("script").arg("--version")))?;
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"echo "$0" | script -qec "'$1' $2" /dev/null"#, answer, ANDANTE, line]);
        let output = shell.env("ANDANTE_ADDR", self.0.members[0].grpc.to_string()).output().expect("a shell");
        Some((output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned()))
    }

    pub(crate) fn setting(&self, campaign: &str, field: &str) -> Value {
        self.json(&format!("campaign get {campaign}"))["campaign"]["spec"][field].clone()
    }

    /// Returns the token of a new placement.
    pub(crate) fn place(&self, track: &str) -> String {
        let score = format!("score --listener anna --market SE --candidate {track}:1 --slots 1");
        until("a placement", || Some(self.json(&score)["placements"][0]["token"].as_str()?.to_owned()))
    }

    /// Reports a stream, and returns the exit code with all output.
    pub(crate) fn stream(&self, token: &str) -> (Option<i32>, String) {
        self.attempt(&format!("outcome --kind stream --stream-ms 60000 -- {token}"))
    }

    /// Bills one stream, and returns its token.
    pub(crate) fn bill(&self, track: &str) -> String {
        let token = self.place(track);
        let (_, said) = self.stream(&token);
        assert!(said.starts_with("BILLED"), "{said}");
        token
    }
}
