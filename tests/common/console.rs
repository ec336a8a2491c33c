//! A node whose web console asks for a login, and the console's routes.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use andante_base::access::OPERATOR_TOKEN_FILE;
use andante_testkit::cluster::{Cluster, Setup};

use super::{ANDANTE, repository, succeed};

/// One node with TLS and access tokens.
pub(crate) struct Guarded {
    pub(crate) cluster: Cluster,
    pub(crate) authority_pem: String,
    pub(crate) operator: String,
}

impl Guarded {
    /// The node first starts without TLS, so that its certificate authority can be read.
    pub(crate) fn start() -> Self {
        // An overloaded node refuses console pages. With a long score deadline, a busy machine is not taken for overload.
        let patient = ["--set", "settings.score_deadline_ms=60000"];
        let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 2).with_args(&patient));
        let authority_pem = String::from_utf8(cluster.command(0, &["access", "ca"]).stdout).expect("text");
        fs::write(cluster.dir().join("ca.pem"), &authority_pem).expect("the folder can be written");
        cluster.kill(0);
        cluster.members[0].args.extend(["--tls", "on", "--auth", "on"].map(str::to_owned));
        cluster.members[0].env.push(("ANDANTE_LOG_FILTER", "info,andante=debug".into()));
        cluster.restart(0);
        let operator = fs::read_to_string(cluster.members[0].data_dir.join(OPERATOR_TOKEN_FILE)).expect("a token");
        Self { cluster, authority_pem, operator: operator.trim().to_owned() }
    }

    /// A command that uses this access token.
    pub(crate) fn command(&self, token: &str, line: &str) -> Command {
        let mut command = Command::new(ANDANTE);
        command.args(line.split(' ')).env("ANDANTE_ADDR", self.cluster.members[0].grpc.to_string());
        command.env("ANDANTE_CA", self.cluster.dir().join("ca.pem")).env("ANDANTE_TOKEN", token);
        command
    }

    /// Runs a command as the operator, and returns what it has printed.
    pub(crate) fn run(&self, line: &str) -> String {
        succeed(&mut self.command(&self.operator, line)).unwrap_or_else(|why| panic!("{why}"))
    }
}

/// Every method and path that the console serves. They are read from its sources, so that the tests include a new route
/// without being told. `lib.rs` adds only the static files.
pub(crate) fn routes() -> BTreeSet<(&'static str, String)> {
    fn collect(folder: &Path, routes: &mut BTreeSet<(&'static str, String)>) {
        for path in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
            if path.is_dir() {
                collect(&path, routes);
            } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("lib.rs") {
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
    collect(&repository("src/ui/console"), &mut routes);
    assert!(routes.len() > 15, "the routes have moved: {routes:?}");
    routes
}
