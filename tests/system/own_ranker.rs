//! A team follows `src/docs/integrate/testing.md`. The unit tests of the verdict have each single mistake.

use std::{
    env, fs,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use andante_client::{BatcherConfig, Client, ClientConfig, Deadlines, HoldOut, OutcomeBatcher, RankRequest, event};
use andante_testkit::{cluster::until, skip::or_skip};
use serde_json::Value;

use crate::{
    common::{ANDANTE, Killed, repository, succeed},
    java::Classes,
    plain_stub,
    python::install,
};

/// The first example of a page in this language.
pub(crate) fn example(page: &str, language: &str) -> String {
    let text = fs::read_to_string(repository(page)).expect("the page exists");
    let (_, rest) = text.split_once(&format!("```{language}\n")).expect("an example");
    rest.split_once("```").expect("it ends").0.to_owned()
}

/// Checks a ranker, and returns the kinds of its mistakes with the whole verdict.
fn check(ranker: &Command, seed: u64) -> (Vec<String>, Value) {
    let mut check = Command::new(ANDANTE);
    check.args(format!("demo --json --seed {seed} --track nl-01 --").split(' '));
    let output = check.arg(ranker.get_program()).args(ranker.get_args()).output().expect("runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    let verdict: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{errors}"));
    let mistakes = verdict["mistakes"].as_array().unwrap_or_else(|| panic!("{verdict}"));
    let kinds = Vec::from_iter(mistakes.iter().map(|mistake| mistake["kind"].as_str().expect("a kind").to_owned()));
    assert_eq!(output.status.code(), Some((!kinds.is_empty()).into()));
    let faults = ["node_crashes", "shard_moves"].map(|key| verdict[key].as_u64());
    assert!(faults.iter().all(|count| *count >= Some(4)), "{verdict}\n{errors}");
    assert!(!kinds.is_empty() || verdict["met"]["node_crashes"].as_u64() >= Some(4), "{verdict}\n{errors}");
    (kinds, verdict)
}

fn assert_passes(ranker: &Command, seeds: u64) {
    for seed in 1..=seeds {
        let (mistakes, verdict) = check(ranker, seed);
        assert!(mistakes.is_empty(), "seed {seed}: {verdict}");
    }
}

fn ranker_of_the_guide(python: &Path) -> Command {
    let ranker = example("src/docs/integrate/testing.md", "python");
    let patient = ranker.replace("length=2", "length=2, deadline_s=30").replace("range(200)", "range(20)");
    let mut command = Command::new(python);
    command.args(["-c", &patient]);
    command
}

#[test]
fn the_ranker_of_the_guide_passes() {
    let Some(python) = or_skip("own_ranker", install()) else { return };
    let (mistakes, verdict) = check(&ranker_of_the_guide(&python), 1);
    assert!(mistakes.is_empty() && verdict["warnings"] == Value::Array(Vec::new()), "{verdict}");
}

#[test]
fn a_stopped_check_lets_the_command_and_its_children_end() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let service = "trap 'touch service-ended; exit' TERM; touch started; while :; do sleep 1; done";
    // `timeout` moves the service into another process group.
    let script = format!("timeout 600 sh -c \"{service}\" & trap 'wait; touch script-ended; exit' TERM; wait");
    let mut check = Command::new(ANDANTE);
    check.args(["demo", "--json", "--track", "nl-01", "--", "sh", "-c", &script]).current_dir(&dir);
    let mut check = Killed(check.stdout(Stdio::null()).spawn().expect("starts"));
    until("the service", || dir.path().join("started").exists().then_some(()));
    succeed(Command::new("kill").arg(check.0.id().to_string())).expect("signals");
    assert_eq!(check.0.wait().expect("ends").code(), Some(1));
    assert!(dir.path().join("service-ended").exists() && dir.path().join("script-ended").exists());
}

#[test]
fn the_fixture_of_the_guide_works_in_parallel_tests() {
    let Some(python) = or_skip("own_ranker", install()) else { return };
    let dir = tempfile::tempdir().expect("a temporary folder");
    let guide = fs::read_to_string(repository("src/docs/integrate/testing.md")).expect("the page exists");
    let (_, fixture) = guide.rsplit_once("```python\n").expect("an example");
    let (fixture, _) = fixture.split_once("```").expect("it ends");
    fs::write(dir.path().join("pytest.py"), "from contextlib import contextmanager as fixture").expect("writes");
    let tests = "
from pathlib import Path
with andante_address(Path('one')) as one, andante_address(Path('other')) as other:
    assert one != other
";
    let programs = Path::new(ANDANTE).parent().expect("it is in a folder");
    let mut run = Command::new(python);
    succeed(run.args(["-c", &format!("{fixture}{tests}")]).env("PATH", programs).current_dir(&dir)).expect("passes");
}

#[test]
#[ignore = "repeats the unit tests of the verdict with live rankers"]
fn each_usual_mistake_is_named() {
    let Some(python) = or_skip("own_ranker", install()) else { return };
    for mistake in [
        "no_retry",
        "no_flush",
        "one_address",
        "no_last_report",
        "not_used_before_play",
        "refused_requests",
        "plays_not_billed",
        "nothing_billed",
        "history_never_grows",
    ] {
        let (named, verdict) =
            check(Command::new(&python).arg(repository("tests/python/wrong_ranker.py")).arg(mistake), 1);
        assert_eq!(named, [mistake], "{verdict}");
    }
}

#[test]
#[ignore = "repeats the first test with other seeds"]
fn the_python_client_passes_with_ten_seeds() {
    let Some(python) = or_skip("own_ranker", install()) else { return };
    assert_passes(&ranker_of_the_guide(&python), 10);
}

#[test]
#[ignore = "repeats the first test with another client"]
fn the_java_client_passes_with_ten_seeds() {
    let Some(classes) = or_skip("own_ranker", Classes::build()) else { return };
    assert_passes(&classes.program("CheckedRanker"), 10);
}

#[test]
#[ignore = "repeats the first test with another client"]
fn the_plain_stub_passes_with_ten_seeds() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let Some(()) = or_skip("own_ranker", plain_stub::install(dir.path())) else { return };
    let ranker = example("src/docs/integrate/clients.md", "js")
        .replace(r#""dns:///andante.example:7400""#, r#""ipv4:" + process.env.ANDANTE_ADDR"#)
        .replace(r#"createSsl(fs.readFileSync("ca.pem"))"#, "createInsecure()")
        .replace("+ 1000", "+ 30000")
        .replace("main().finally", "Promise.all(Array.from({ length: 20 }, main)).finally");
    let program = dir.path().join("ranker.js");
    fs::write(&program, ranker).expect("writes");
    assert_passes(Command::new("node").arg(program), 10);
}

/// The check starts this same test as its ranker.
#[tokio::test]
#[ignore = "repeats the first test with another client"]
async fn the_rust_client_passes_with_ten_seeds() {
    if env::var_os("IS_CHECKED_RANKER").is_none() {
        let mut ranker = Command::new("env");
        ranker.arg("IS_CHECKED_RANKER=1").arg(env::current_exe().expect("this program has a path"));
        return assert_passes(ranker.args(["--ignored", "the_rust_client_passes_with_ten_seeds"]), 10);
    }
    let addresses = env::var("ANDANTE_ADDR").expect("the check sets it");
    let client = Client::production(ClientConfig::new(addresses.split(','))).expect("the addresses are valid");
    let client = client.with_deadlines(Deadlines::each(Duration::from_secs(30)));
    let outcomes = OutcomeBatcher::new(client.clone(), BatcherConfig::default());
    let request = RankRequest::new("anna", "radio", "SE", [("other-7", 1.4), ("other-8", 1.0), ("nl-01", 0.9)]);
    for _ in 0..20 {
        let slate = client.build_slate(&request, 2, &HoldOut::default()).await;
        for placement in slate.tracks.iter().flat_map(|track| &track.placement) {
            let played = event::played(&placement.token, Duration::from_secs(187));
            drop(outcomes.send(played).expect("the batcher is open"));
        }
    }
    outcomes.close().await;
}
