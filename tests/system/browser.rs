//! The tests in `tests/console` drive the pages of the web console in Chromium.

use std::{path::PathBuf, process::Command};

use andante_testkit::{
    cluster::{Cluster, Setup},
    skip::or_skip,
};

use crate::{
    clients::python_environment,
    common::{
        ANDANTE,
        console::{Guarded, routes},
        repository, succeed,
    },
};

/// The interpreter of an environment with Playwright and axe, on a machine with Chromium.
fn install() -> Result<PathBuf, String> {
    let version = |program: &str| succeed(Command::new(program).arg("--version"));
    version("chromium-headless-shell").or_else(|_| version("chromium"))?;
    let versions = repository("tests/console/requirements.txt");
    python_environment("console", &["--requirement".as_ref(), versions.as_ref()], std::slice::from_ref(&versions))
}

/// The command that runs one module of `tests/console`, or `None` if the test with this name has to be skipped.
pub(crate) fn browser_tests(test: &str, module: &str) -> Option<Command> {
    let mut tests = Command::new(or_skip(test, install())?);
    tests.args(["-B", "-m", "unittest", module]).current_dir(repository("tests/console"));
    let routes: Vec<String> = routes().iter().map(|(method, path)| format!("{method} {path}")).collect();
    tests.env("CONSOLE_PROGRAM", ANDANTE).env("CONSOLE_ROUTES", routes.join(","));
    Some(tests)
}

#[test]
fn every_page_and_action_works_in_a_browser() {
    let Some(mut tests) = browser_tests("every_page_and_action_works_in_a_browser", "pages") else { return };
    // The pages have deadlines, and the browser needs much processor time.
    let three = Cluster::start(Setup { alone: true, ..Setup::new(ANDANTE, 3, 3) });
    let empty = Guarded::start();
    empty.run("cluster setup --currency EUR");
    three.until_healthy();
    tests.envs([
        ("CONSOLE_EMPTY_NODE", empty.cluster.members[0].grpc.to_string()),
        ("CONSOLE_EMPTY_TOKEN", empty.operator.clone()),
        ("CONSOLE_EMPTY_SELLER", empty.run("access token create sales --role seller")),
        ("CONSOLE_NODES", three.addresses().join(",")),
        ("CONSOLE_LAST_PID", three.members[2].pid().expect("the node runs").to_string()),
    ]);
    succeed(&mut tests).unwrap_or_else(|problems| panic!("{problems}"));
}

#[test]
fn a_label_books_and_opts_in_with_only_its_token() {
    let Some(mut tests) = browser_tests("a_label_books_and_opts_in_with_only_its_token", "booking") else { return };
    let node = Guarded::start();
    tests.env("CONSOLE_NODES", node.cluster.members[0].grpc.to_string());
    tests.env("ANDANTE_CA", node.cluster.dir().join("ca.pem")).env("ANDANTE_TOKEN", &node.operator);
    succeed(&mut tests).unwrap_or_else(|problems| panic!("{problems}"));
}

#[test]
fn the_console_works_behind_nginx() {
    let test = "the_console_works_behind_nginx";
    // Debian has nginx on the PATH only for root.
    let nginx =
        succeed(Command::new("nginx").arg("-v")).or_else(|_| succeed(Command::new("/usr/sbin/nginx").arg("-v")));
    let Some(_) = or_skip(test, nginx.and_then(|_| succeed(Command::new("openssl").arg("version")))) else { return };
    let Some(mut tests) = browser_tests(test, "proxy") else { return };
    succeed(&mut tests).unwrap_or_else(|problems| panic!("{problems}"));
}
