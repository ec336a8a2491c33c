//! A node of the program that answers the cases, and that program's commands.

use std::{
    env, fs,
    path::{self, PathBuf},
    process::Command,
};

use andante_testkit::cluster::{Cluster, Setup};
use serde_json::{Deserializer, Value};

use crate::common::ANDANTE;

/// Names a released program whose answers are to be recorded.
const RECORD_VARIABLE: &str = "ANDANTE_RECORD_ANSWERS";

pub(super) fn program_to_record() -> Option<PathBuf> {
    env::var_os(RECORD_VARIABLE).map(|program| path::absolute(program).expect("a path"))
}

pub(super) struct Node(Cluster);

/// What a command has answered.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) code: i32,
    /// The JSON values on standard output.
    pub(super) values: Vec<Value>,
    pub(super) stderr: String,
}

impl Reply {
    /// The last value, or null if the command has printed none.
    pub(super) fn result(&self) -> &Value {
        self.values.last().unwrap_or(&Value::Null)
    }
}

impl Node {
    pub(super) fn start() -> Self {
        let program = program_to_record().unwrap_or_else(|| ANDANTE.into());
        let setup = Setup::new(program, 1, 1).with_args(&["--set", "settings.score_deadline_ms=60000"]);
        let cluster = Cluster::start(setup);
        cluster.until_healthy();
        let node = Self(cluster);
        if program_to_record().is_none() {
            // The answers are compared under the settings with which the previous release gave them.
            node.run("cluster settings --set late_window_ms=0 --set listener_cost_limit=0 --set frequency_cap=0");
        }
        node
    }

    /// Writes a file below the folder in which the commands run.
    pub(super) fn write(&self, name: &str, content: &[u8]) {
        let path = self.0.dir().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("creates");
        fs::write(path, content).expect("writes");
    }

    /// Runs a command with `--json`. The line is split into its arguments at spaces.
    pub(super) fn attempt(&self, line: &str) -> Reply {
        let member = &self.0.members[0];
        let mut command = Command::new(&member.binary);
        command.args(line.split_whitespace()).arg("--json").current_dir(self.0.dir());
        command.env("ANDANTE_ADDR", member.grpc.to_string()).env_remove(RECORD_VARIABLE);
        let output = command.output().expect("runs");
        let values: Result<_, _> = Deserializer::from_slice(&output.stdout).into_iter().collect();
        Reply {
            code: output.status.code().unwrap_or_else(|| panic!("{line}: {output:?}")),
            values: values.unwrap_or_else(|error| panic!("{line}: {error}: {output:?}")),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Like [`Node::attempt`], for a command that must succeed.
    #[track_caller]
    pub(super) fn run(&self, line: &str) -> Reply {
        let reply = self.attempt(line);
        assert_eq!(reply.code, 0, "{line}: {reply:?}");
        reply
    }

    pub(super) fn stop(&mut self) {
        self.0.terminate(0);
    }
}

/// The items of a list. A missing list has none.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[track_caller]
pub(super) fn string(value: &Value) -> &str {
    value.as_str().expect("a string")
}
