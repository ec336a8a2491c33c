//! Services keep running through a disaster, on a node with TLS and access tokens.

use std::{
    fs,
    io::{BufRead as _, BufReader, Lines, Write as _},
    process::{ChildStdout, Command, Stdio},
};

use andante_cluster::env::{Clock as _, SystemClock};
use andante_testkit::{
    cluster::{Cluster, Setup, until},
    skip::or_skip,
};
use serde_json::Value;

use crate::{
    common::{ANDANTE, Killed, repository, succeed},
    java::Classes,
    python,
};

/// A program that reads `ca.pem` and `token` in the cluster's folder.
fn prepared(cluster: &Cluster, mut program: Command) -> Command {
    program.current_dir(cluster.dir()).env("ANDANTE_ADDR", &cluster.addresses()[0]);
    program.env("ANDANTE_CA", "ca.pem").env("ANDANTE_TOKEN_FILE", "token");
    program
}

fn andante(cluster: &Cluster, words: &str) -> Command {
    let mut command = prepared(cluster, Command::new(ANDANTE));
    command.args(words.split(' '));
    command
}

fn json(cluster: &Cluster, words: &str) -> Option<Value> {
    serde_json::from_str(&succeed(andante(cluster, words).arg("--json")).ok()?).ok()
}

/// Forms a cluster on an empty disk as the manual says, and hands out its credentials.
fn form(cluster: &mut Cluster) {
    cluster.members[0].args.clear();
    cluster.restart(0);
    let ca = cluster.command(0, &["access", "ca"]).stdout;
    let token = cluster.command(0, &["access", "token", "create", "admin", "--role", "operator"]).stdout;
    cluster.kill(0);
    cluster.members[0].args.extend(["--tls", "on", "--auth", "on"].map(str::to_owned));
    cluster.restart(0);
    fs::write(cluster.dir().join("ca.pem"), ca).expect("writes");
    fs::write(cluster.dir().join("token"), token).expect("writes");
}

fn until_archived(cluster: &Cluster) -> Value {
    let now_ms = SystemClock::default().now_ms();
    until("the archive to catch up", || {
        json(cluster, "backup verify saved").filter(|verified| verified["complete_ms"].as_u64() > Some(now_ms))
    })
}

struct Service(Killed, Lines<BufReader<ChildStdout>>);

impl Service {
    fn start(mut program: Command) -> Self {
        let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("starts");
        let lines = BufReader::new(child.stdout.take().expect("is piped")).lines();
        Self(Killed(child), lines)
    }

    #[track_caller]
    fn prints(&mut self, end: &str) {
        let line = self.1.next().expect("the program is running").expect("text");
        assert!(line.ends_with(end), "{line}");
    }
}

#[test]
fn running_clients_bill_their_queues_in_the_restored_cluster_and_its_backups_go_on() {
    let test = "running_clients_bill_their_queues_in_the_restored_cluster_and_its_backups_go_on";
    let (Some(python), Some(java)) = (or_skip(test, python::install()), or_skip(test, Classes::build())) else {
        return;
    };
    let mut cluster = Cluster::stopped(Setup::new(ANDANTE, 1, 2));
    form(&mut cluster);
    let create = "campaign create spring-ep --owner northlight --track nl-01 --end +2h --budget 10000 --price 0.001";
    succeed(&mut andante(&cluster, create)).expect("creates");
    let _backups = Killed(andante(&cluster, "backup run saved").stdout(Stdio::null()).spawn().expect("starts"));
    let mut script = Command::new(python);
    script.arg(repository("tests/python/survivor.py")).env("GRPC_VERBOSITY", "NONE");
    let mut services = [script, java.program("Survivor")].map(|it| Service::start(prepared(&cluster, it)));
    services.iter_mut().for_each(|service| service.prints("placed"));
    let old = until_archived(&cluster);

    cluster.kill(0);
    fs::remove_dir_all(&cluster.members[0].data_dir).expect("the disk is lost");
    for service in &mut services {
        writeln!(service.0.0.stdin.as_ref().expect("is piped")).expect("writes");
        service.prints("queued");
    }
    form(&mut cluster);
    succeed(&mut andante(&cluster, "backup restore saved")).expect("restores");

    services.iter_mut().for_each(|service| service.prints("BILLED"));
    let new = until_archived(&cluster);
    assert_ne!(new["cluster_id"], old["cluster_id"]);
    assert_eq!(new["campaigns"], 1);
}
