//! The web console on real nodes. `safety` checks what it refuses, `cluster` how it depends on the cluster, and the
//! tests in `tests/console` drive its pages in Chromium.
//!
//! Without Chromium, Python or a package index the browser tests print that they were skipped, and with `CI=true` they
//! fail.

mod cluster;
mod http;
mod safety;
#[cfg(target_os = "linux")]
mod workbooks;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use andante_server::access::OPERATOR_TOKEN_FILE;
use andante_testkit::cluster::{Cluster, Setup};

use self::http::Visitor;
use crate::clients::{or_skip, python_environment, repository, succeed};

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");

/// One node with TLS and access tokens.
struct Guarded {
    cluster: Cluster,
    authority_pem: String,
    operator: String,
}

impl Guarded {
    /// The node first starts without TLS, so that its certificate authority can be read.
    fn start() -> Self {
        let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 2));
        let authority_pem = String::from_utf8(cluster.command(0, &["access", "ca"]).stdout).expect("text");
        fs::write(cluster.dir().join("ca.pem"), &authority_pem).expect("the folder can be written");
        cluster.kill(0);
        cluster.members[0].args.extend(["--tls", "on", "--auth", "on"].map(str::to_owned));
        cluster.members[0].env.push(("ANDANTE_LOG_FILTER", "info,andante=debug".into()));
        cluster.restart(0);
        let operator = fs::read_to_string(cluster.members[0].data_dir.join(OPERATOR_TOKEN_FILE)).expect("a token");
        Self { cluster, authority_pem, operator: operator.trim().to_owned() }
    }

    /// Runs a command as the operator, and returns what it has printed.
    fn run(&self, line: &str) -> String {
        let mut command = Command::new(ANDANTE);
        command.args(line.split(' ')).env("ANDANTE_ADDR", self.cluster.members[0].grpc.to_string());
        command.env("ANDANTE_CA", self.cluster.dir().join("ca.pem")).env("ANDANTE_TOKEN", &self.operator);
        succeed(&mut command).unwrap_or_else(|why| panic!("{why}"))
    }

    fn stranger(&self) -> Visitor {
        Visitor::trusting(self.cluster.members[0].grpc, &self.authority_pem)
    }

    /// A visitor with the cookie that a login sets.
    fn log_in(&self, token: &str) -> Visitor {
        let reply = self.stranger().post("/login", &format!("token={token}"));
        let (cookie, _) = reply.header("set-cookie").split_once(';').unwrap_or_else(|| panic!("{reply:?}"));
        self.stranger().with("cookie", cookie)
    }
}

/// Every method and path that the console serves. They are read from its sources, so that the tests include a new route
/// without being told.
fn routes() -> BTreeSet<(&'static str, String)> {
    fn collect(folder: &Path, routes: &mut BTreeSet<(&'static str, String)>) {
        for path in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
            if path.is_dir() {
                collect(&path, routes);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                for call in fs::read_to_string(&path).expect("a source").split(".route(").skip(1) {
                    let quoted = call.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
                    let (route, rest) = quoted.unwrap_or_else(|| panic!("{}: a route needs a literal", path.display()));
                    let handlers = rest.split("\n}").next().unwrap_or_default();
                    let methods = [("GET", "get("), ("POST", "post(")].into_iter();
                    let methods: Vec<_> = methods.filter(|(_, call)| handlers.contains(call)).collect();
                    assert!(!methods.is_empty(), "{route} has neither GET nor POST");
                    routes.extend(methods.into_iter().map(|(method, _)| (method, route.to_owned())));
                }
            }
        }
    }
    let mut routes = BTreeSet::new();
    collect(&repository("src/cli/console"), &mut routes);
    assert!(routes.len() > 15, "the routes have moved: {routes:?}");
    routes
}

/// The interpreter of an environment with Playwright and axe, on a machine with Chromium.
fn install() -> Result<PathBuf, String> {
    succeed(Command::new("chromium").arg("--version"))?;
    let versions = repository("tests/console/requirements.txt");
    python_environment("console", &["--requirement".as_ref(), versions.as_ref()], std::slice::from_ref(&versions))
}

/// The command that runs one module of `tests/console`, or `None` if the test with this name has to be skipped.
pub(crate) fn browser_tests(test: &str, module: &str) -> Option<Command> {
    let mut tests = Command::new(or_skip(test, install())?);
    tests.args(["-B", "-m", "unittest", module]).current_dir(repository("tests/console"));
    tests.env("CONSOLE_PROGRAM", ANDANTE);
    Some(tests)
}

#[test]
fn every_page_and_action_works_in_a_browser() {
    let Some(mut tests) = browser_tests("every_page_and_action_works_in_a_browser", "pages") else { return };
    // The pages have deadlines, and the browser needs much processor time.
    let three = Cluster::start(Setup { alone: true, ..Setup::new(ANDANTE, 3, 3) });
    let empty = Guarded::start();
    three.until_healthy();
    let routes: Vec<String> = routes().iter().map(|(method, path)| format!("{method} {path}")).collect();
    tests.envs([
        ("CONSOLE_ROUTES", routes.join(",")),
        ("CONSOLE_EMPTY_NODE", empty.cluster.members[0].grpc.to_string()),
        ("CONSOLE_EMPTY_TOKEN", empty.operator.clone()),
        ("CONSOLE_NODES", three.addresses().join(",")),
        ("CONSOLE_LAST_PID", three.members[2].pid().expect("the node runs").to_string()),
    ]);
    succeed(&mut tests).unwrap_or_else(|problems| panic!("{problems}"));
}
