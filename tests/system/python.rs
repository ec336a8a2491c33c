//! The Python client, installed as users install it, and the gRPC service configuration for other languages, against
//! real nodes with TLS.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use andante_testkit::{ports::Ports, skip::or_skip};

use crate::{
    clients::{Nodes, python_environment},
    common::{ANDANTE, desk::Desk, files, repository, succeed},
};

const SERVICE_CONFIG: &str = "src/client/service-config.json";

/// The interpreter of an environment in which the client is installed.
pub(crate) fn install() -> Result<PathBuf, String> {
    let versions = repository("tests/python/requirements.txt");
    let client = repository("src/client/python");
    let folders = ["src/api/proto/andante/v1", "src/client/python", "src/client/python/andante"];
    let sources = folders.iter().flat_map(|folder| files(&repository(folder)));
    let inputs: Vec<PathBuf> = sources.chain([versions.clone()]).collect();
    let client = format!("{}[kafka]", client.display());
    python_environment("python", &["--requirement".as_ref(), versions.as_ref(), client.as_ref()], &inputs)
}

/// The command that runs the tests in these modules of `tests/python`.
fn unittest(python: &Path, modules: &[&str]) -> Command {
    let mut command = Command::new(python);
    command.args(["-B", "-m", "unittest"]).args(modules).current_dir(repository("tests/python"));
    // gRPC logs every connection to a mock node, which would bury a failure.
    command.env("GRPC_VERBOSITY", "NONE");
    command
}

#[test]
fn the_python_clients_work_against_mock_nodes() {
    let Some(python) = or_skip("the_python_clients_work_against_mock_nodes", install()) else { return };
    let modules = [
        "accounting",
        "affinities",
        "batches",
        "built_slates",
        "callers",
        "campaigns",
        "histories",
        "opt_ins",
        "own_slates",
        "owners",
        "retries",
        "scored_slates",
        "tracks",
    ];
    let ran = succeed(&mut unittest(&python, &modules));
    ran.unwrap_or_else(|problems| panic!("{problems}"));
}

#[test]
fn python_programs_work_on_real_nodes_and_while_one_dies_and_comes_back() {
    let test = "python_programs_work_on_real_nodes_and_while_one_dies_and_comes_back";
    let Some(python) = or_skip(test, install()) else { return };
    let mut nodes = Nodes::start();
    // On a busy machine, a new process needs more than the default deadline to connect.
    let patient = nodes.example("python").replace("length=", "deadline_s=60, length=");
    nodes.run_until_it_prints(Command::new(&python).args(["-c", &patient]));
    let mut plain = Command::new(&python);
    plain.arg(repository("tests/python/plain.py")).arg(repository(SERVICE_CONFIG));
    assert_eq!(nodes.run_until_it_prints(&mut plain), "spring-ep 1\nspring-ep 1");
    // These tests must pass at the first attempt. They find the nodes through the same variables as `plain`.
    let variables = plain.get_envs().filter_map(|(name, value)| Some((name, value?)));
    succeed(unittest(&python, &["live"]).envs(variables)).unwrap_or_else(|problems| panic!("{problems}"));
    nodes.fail_over(Command::new(&python).arg(repository("tests/python/load.py")));
}

#[test]
fn a_program_for_the_released_python_client_still_works() {
    let Some(python) = or_skip("a_program_for_the_released_python_client_still_works", install()) else { return };
    let desk = Desk::for_released_clients();
    let program = repository("tests/released_clients/version_0_8.py");
    assert_eq!(succeed(Command::new(&python).arg(program).args(desk.0.addresses())).as_deref(), Ok("passed"));
}

#[test]
fn the_kafka_consumer_bills_each_play_once_through_rebalances_and_kills() {
    let test = "the_kafka_consumer_bills_each_play_once_through_rebalances_and_kills";
    let Some(python) = or_skip(test, install()) else { return };
    let ports = Ports::reserve();
    let first_port = ports.address(0).port().to_string();
    let ran = succeed(unittest(&python, &["kafka_consumer"]).env("PROGRAM", ANDANTE).env("PORT", first_port));
    ran.unwrap_or_else(|problems| panic!("{problems}"));
}

#[test]
fn the_python_client_bills_every_play_in_application_servers_and_behind_proxies() {
    let test = "the_python_client_bills_every_play_in_application_servers_and_behind_proxies";
    let proxies = ["haproxy", "tinyproxy"].iter().try_for_each(|name| succeed(Command::new(name).arg("-v")).map(drop));
    let Some(python) = or_skip(test, proxies.and_then(|()| install())) else { return };
    let ports = Ports::reserve();
    let first_port = ports.address(0).port().to_string();
    let ran = succeed(unittest(&python, &["servers"]).env("PROGRAM", ANDANTE).env("PORT", first_port));
    ran.unwrap_or_else(|problems| panic!("{problems}"));
}
