//! What a visitor can do to the showcase. The API has no call that causes a crash, so those commands are written to a file.

use std::{convert::Infallible, fs, path::Path, time::Duration};

use anyhow::{Context as _, bail, ensure};
use tokio::time::sleep;

use super::roster::{RELEASES, Twist};
use crate::demo::cluster::LocalCluster;

const FILE: &str = "control";
const READ_EVERY: Duration = Duration::from_millis(200);
const NO_ACTOR: &str = "no actor of that campaign runs on the demo's own nodes. It may run on a node that you have added, \
                        and `andante campaign explain` shows where";

/// A word for a POSIX shell.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

pub(super) fn things_to_try(cluster: &LocalCluster, dir: &Path, program: &str) -> Vec<(&'static str, String)> {
    let [file, data] = [FILE, "added-node"].map(|name| quoted(&dir.join(name).to_string_lossy()));
    let program = quoted(program);
    let addresses = cluster.addresses();
    let last = addresses.len();
    let busy = RELEASES.iter().find(|release| release.twist == Twist::ReleaseDay).unwrap_or(&RELEASES[0]).name();
    let ports = "--grpc 127.0.0.1:0 --http 127.0.0.1:0 --peer 127.0.0.1:0";
    let join = &cluster.peer_addresses()[0];
    vec![
        ("crash an actor", format!("echo crash {busy} >> {file}")),
        ("rebalance", format!("{program} cluster rebalance --addr {}", addresses.join(","))),
        ("stop a node", format!("echo stop {last} >> {file}")),
        ("start it again", format!("echo start {last} >> {file}")),
        (
            "add a node",
            format!("{program} node --insecure --join {join} --zone rack-{} --data-dir {data} {ports}", last + 1),
        ),
    ]
}

/// Runs each line that is added to the file.
pub(super) async fn obey(cluster: &mut LocalCluster, dir: &Path, tell: &(dyn Fn(String) + Sync)) -> Infallible {
    let taken = dir.join("control-taken");
    loop {
        let is_new = fs::rename(dir.join(FILE), &taken).is_ok();
        // A shell that has just opened the file writes its line meanwhile.
        sleep(READ_EVERY).await;
        let lines = if is_new { fs::read(&taken).unwrap_or_default() } else { Vec::new() };
        for line in String::from_utf8_lossy(&lines).lines() {
            tell(run(cluster, line).await.unwrap_or_else(|error| format!("{line:?} has failed: {error:#}")));
        }
    }
}

async fn run(cluster: &mut LocalCluster, line: &str) -> anyhow::Result<String> {
    let nodes = cluster.addresses().len();
    let position = |node: &str| {
        (0..nodes).find(|at| node.parse() == Ok(at + 1)).with_context(|| format!("the node must be from 1 to {nodes}"))
    };
    match Vec::from_iter(line.split_whitespace())[..] {
        ["crash", campaign] => {
            ensure!(cluster.crash_actor(campaign).await, NO_ACTOR);
            Ok(format!("The actor of {campaign} has crashed. The campaign's page shows its restart."))
        }
        ["stop", node] => {
            ensure!(cluster.stopped() == 0, "start the stopped node first");
            cluster.crash(position(node)?).await?;
            let effect = match position(node)? {
                0 => "It served the console, which returns when you start the node again.",
                _ => "The page Cluster shows the effect.",
            };
            Ok(format!("Node {node} has stopped without warning. {effect}"))
        }
        ["start", node] => cluster.run(position(node)?).await.map(|()| format!("Node {node} runs again.")),
        _ => bail!("write `crash CAMPAIGN`, `stop NODE` or `start NODE`"),
    }
}
