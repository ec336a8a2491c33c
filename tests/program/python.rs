//! The Python client, installed as users do, and the service configuration for other languages, against real nodes with
//! TLS.
//!
//! Without Python or a package index this is skipped with a note; with `CI=true` that is a failure.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use andante_api::v1;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use serde_json::Value;

use crate::clients::{Nodes, files, or_skip, repository, succeed};

const SERVICE_CONFIG: &str = "src/client/service-config.json";

/// The interpreter of an environment in the target folder, with the client; or why there is none.
static PYTHON: LazyLock<Result<PathBuf, String>> = LazyLock::new(install);

fn install() -> Result<PathBuf, String> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python");
    let (python, installed) = (folder.join("bin/python"), folder.join("sources"));
    let versions = repository("tests/python/requirements.txt");
    let folders = ["src/api/proto/andante/v1", "src/client/python", "src/client/python/andante"];
    let mut sources: Vec<PathBuf> = folders.iter().flat_map(|folder| files(&repository(folder))).collect();
    sources.push(versions.clone());
    let sources: Vec<u8> = sources.iter().flat_map(|file| fs::read(file).expect("readable")).collect();
    if fs::read(&installed).ok().as_ref() != Some(&sources) {
        succeed(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&folder))?;
        let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--constraint"];
        succeed(Command::new(&python).args(pip).arg(&versions).arg(repository("src/client/python")))?;
        fs::write(&installed, sources).expect("writable");
    }
    Ok(python)
}

#[test]
fn the_python_client_repeats_what_is_safe() {
    let Some(python) = or_skip("the_python_client_repeats_what_is_safe", PYTHON.clone()) else { return };
    let ran = succeed(Command::new(python).arg(repository("tests/python/retries.py")));
    ran.unwrap_or_else(|problems| panic!("{problems}"));
}

#[test]
fn no_call_from_python_fails_while_a_node_dies_and_comes_back() {
    let test = "no_call_from_python_fails_while_a_node_dies_and_comes_back";
    let Some(python) = or_skip(test, PYTHON.clone()) else { return };
    let mut nodes = Nodes::start();
    nodes.run_until_it_speaks(Command::new(&python).args(["-c", &nodes.example("python")]));
    let mut plain = Command::new(&python);
    plain.arg(repository("tests/python/plain.py")).arg(repository(SERVICE_CONFIG));
    assert_eq!(nodes.run(&mut plain).as_deref(), Ok("spring-ep 1\nspring-ep 1"));
    nodes.fail_over(Command::new(&python).arg(repository("tests/python/load.py")));
}

#[test]
fn the_service_configuration_repeats_all_calls_but_those_that_count_each_time() {
    let text = fs::read_to_string(repository(SERVICE_CONFIG)).expect("readable");
    let config: Value = serde_json::from_str(&text).expect("JSON");
    let entries = config["methodConfig"].as_array().expect("a list");
    let entry_of = |service: &str, method: Option<&str>| {
        let is_it = |name: &Value| name["service"] == service && name["method"].as_str() == method;
        entries.iter().find(|entry| entry["name"].as_array().is_some_and(|names| names.iter().any(is_it)))
    };
    let (mut once, mut endless) = (Vec::new(), Vec::new());
    let protos = FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("descriptors");
    for file in protos.file.iter().filter(|file| file.package() == "andante.v1") {
        for service in &file.service {
            let name = format!("andante.v1.{}", service.name());
            for method in service.method.iter().map(|method| method.name()) {
                let entry = entry_of(&name, Some(method)).or_else(|| entry_of(&name, None));
                let entry = entry.unwrap_or_else(|| panic!("{name}/{method} is missing"));
                if entry["retryPolicy"].is_null() {
                    once.push(method.to_owned());
                }
                if entry["timeout"].is_null() {
                    endless.push(method.to_owned());
                }
            }
        }
    }
    once.sort();
    assert_eq!(once, ["CreateJoinToken", "CreateToken", "RotateTokenKeys", "Score"]);
    assert_eq!(endless, ["WatchPacing"]);
}
