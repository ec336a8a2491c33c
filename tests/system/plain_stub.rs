//! The manual's example for Node, with the packaged `.proto` files and against real nodes with TLS.

use std::{fs, path::Path, process::Command};

use andante_testkit::skip::or_skip;

use crate::{
    clients::Nodes,
    common::{repository, succeed},
    own_ranker::example,
};

const PACKAGES: [&str; 2] = ["@grpc/grpc-js@1.14.7", "@grpc/proto-loader@0.8.1"];

/// Puts the libraries and the `.proto` files into a folder.
pub(crate) fn install(folder: &Path) -> Result<(), String> {
    let install = ["install", "--silent", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix"];
    succeed(Command::new("npm").args(install).arg(folder).args(PACKAGES))?;
    succeed(Command::new(repository("deploy/package-clients")).arg(folder).arg("protos")).expect("packages");
    succeed(Command::new("sh").args(["-c", "tar -xzf andante-protos-*.tar.gz"]).current_dir(folder)).expect("unpacks");
    Ok(())
}

#[test]
fn a_plain_stub_in_node_bills_a_promoted_play() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let Some(()) = or_skip("a_plain_stub_in_node_bills_a_promoted_play", install(dir.path())) else { return };
    let nodes = Nodes::start();
    let target = format!("ipv4:{}", nodes.addresses().join(",").replace("localhost", "127.0.0.1"));
    let example = nodes.example("js").replace("dns:///andante.example:7400", &target);
    let program = dir.path().join("ranker.js");
    // On a busy machine, a new process needs more than the usual deadlines.
    fs::write(&program, example.replace("+ 1000", "+ 60000").replace(": 3000", ": 60000")).expect("writes");
    let config = dir.path().join("andante-protos/service-config.json");
    let usual = fs::read_to_string(&config).expect("the package has it");
    fs::write(config, usual.replace(r#""3s""#, r#""60s""#).replace(r#""5s""#, r#""60s""#)).expect("writes");
    assert_eq!(nodes.run_until_it_prints(Command::new("node").arg(program)), "nl-01 OUTCOME_STATUS_BILLED");
}

/// Runs the example's `send` on a fake clock. Reports fail in both ways until the outage is over.
const OUTAGES: &str = r#"
const grpc = { status: { INVALID_ARGUMENT: 3 } };
const headers = {};
let nowMs = 0;
let untilMs = 0;
let calls = 0;
let billed = 0;
console.error = () => {};
globalThis.setTimeout = (resume, pauseMs) => { nowMs += pauseMs; resume(); };
async function report() {
  if (nowMs < untilMs && calls++ % 2) throw Object.assign(new Error("no node answers"), { code: 14 });
  if (nowMs < untilMs) return { results: [{ status: "OUTCOME_STATUS_UNKNOWN" }] };
  billed++;
  return { results: [{ status: "OUTCOME_STATUS_BILLED" }] };
}
(async () => {
  for (const outageMs of [70000, 1800000]) {
    untilMs = nowMs + outageMs;
    console.log(await send({}), billed, nowMs - untilMs <= 10000);
  }
})();
"#;

#[test]
fn a_plain_stub_in_node_bills_a_play_once_after_a_long_outage() {
    let version = succeed(Command::new("node").arg("--version"));
    let Some(_) = or_skip("a_plain_stub_in_node_bills_a_play_once_after_a_long_outage", version) else { return };
    let text = example("src/docs/integrate/clients.md", "js");
    let send =
        &text[text.find("async function send").expect("is there")..text.find("async function main").expect("follows")];
    let printed = succeed(Command::new("node").arg("-e").arg(format!("{send}{OUTAGES}")));
    assert_eq!(printed.as_deref(), Ok("OUTCOME_STATUS_BILLED 1 true\nOUTCOME_STATUS_BILLED 2 true"));
}
