//! Rules for the sources that the compiler does not check. Test code is exempt from the following ones.
//!
//! - Time, threads, sockets and randomness come only from `cluster/env/`. A simulated run must depend on nothing but its
//!   seed; one forgotten call would make runs differ, which is found weeks later.
//! - A node starts its tasks through `cluster/src/tasks.rs`, which supervises them.
//! - The modules of a crate import only those of lower layers, so that there are no circles between folders.
//! - The client and the exporter build without the server.
//! - The modules of a crate do not import each other in a circle, at any depth. `circles` has the exceptions.

mod bindings;
mod circles;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Something that only `cluster/env/` may do.
struct Ban {
    name: &'static str,
    /// Paths that may not be imported, with all below them.
    imports: &'static [&'static str],
    /// Text that may not occur in code.
    code: &'static [&'static str],
    instead: &'static str,
}

const BANS: &[Ban] = &[
    Ban {
        name: "monotonic time",
        imports: &["std::time::Instant"],
        code: &["std::time::Instant"],
        instead: "measure with `Env::clock.monotonic_micros()`, wait and set deadlines with `tokio::time` \
                  (`tokio::time::Instant` is the simulation's own)",
    },
    Ban {
        name: "wall clock",
        imports: &["std::time::SystemTime", "jiff::Zoned", "tokio::time::SystemTime"],
        code: &["SystemTime::now", "Timestamp::now", "Zoned::now"],
        instead: "ask `Env::clock.now_ms()`",
    },
    Ban {
        name: "the machine's time zones",
        imports: &["jiff::tz::db"],
        code: &["tz::db(", "TimeZone::get(", "in_tz(", "to_time_zone()", "parse_zoned_datetime(", "parse_time_zone("],
        instead: "use `calendar::zone` or `calendar::zones`",
    },
    Ban {
        name: "threads",
        imports: &["std::thread::spawn", "std::thread::Builder", "std::thread::scope", "tokio::task::spawn_blocking"],
        code: &["thread::spawn(", "thread::Builder", "thread::scope(", "thread::sleep(", "spawn_blocking("],
        instead: "use `Env::blocking`",
    },
    Ban {
        name: "sockets",
        imports: &["std::net::TcpStream", "std::net::TcpListener", "std::net::UdpSocket", "tokio::net"],
        code: &["TcpStream::", "TcpListener::", "UdpSocket::", "tokio::net::"],
        instead: "use `Env::network`",
    },
    Ban {
        name: "randomness",
        imports: &["rand", "getrandom"],
        code: &["rand::", "getrandom::", "SysRng", "RandomState::new("],
        instead: "ask `Env::rng`",
    },
];

/// Exceptions, with the reason.
const ALLOWED: &[(&str, &str, &str)] = &[
    ("cluster/env/", "wall clock", "the seam"),
    ("cluster/env/", "threads", "the seam"),
    ("cluster/env/", "sockets", "the seam"),
    ("cluster/env/", "randomness", "the seam"),
    (
        "cluster/storage/state_sled",
        "threads",
        "waits for sled's own threads to release a file, on a blocking thread and never in the simulation",
    ),
    ("cluster/storage/file_lock.rs", "threads", "waits at a node's start for a lock that was just released"),
    ("src/client/leftovers.rs", "threads", "only a client on the machine's own network starts it"),
    ("src/data/backup/", "threads", "a client"),
    ("src/base/telemetry/writer.rs", "threads", "the process's log writer, which the simulation never starts"),
    ("src/ui/cli/", "threads", "the command line is not a node"),
    ("src/ui/cli/commands/feed/read.rs", "sockets", "the pipe of a client's standard output"),
    ("src/ui/cli/commands/ingest/metrics.rs", "sockets", "the metrics of a client"),
    ("src/ui/console/", "threads", "it has threads of its own, and the simulation does not run it"),
    ("src/ui/shared/", "threads", "a client"),
    ("src/data/feed/", "threads", "a client"),
    (
        "src/data/files/sheet/child.rs",
        "monotonic time",
        "the deadline of a real process, which the simulation never starts",
    ),
    ("src/data/ingest/", "threads", "a client"),
    ("src/data/file_store/", "threads", "a client"),
    ("src/tools/load", "threads", "a client"),
    ("src/tools/bench", "randomness", "a client with synthetic traffic from a seeded generator"),
    ("src/tools/demo", "threads", "a client"),
    ("src/tools/demo", "randomness", "a client with synthetic traffic from a seeded generator"),
    ("src/tools/market/shocks.rs", "randomness", "an offline tool with a seeded generator"),
];

/// Folders with sources.
const FOLDERS: &[&str] = &["cluster/env", "cluster/machine", "cluster/src", "cluster/storage", "src"];

/// Crates with the order of their modules: each imports only those before it. (Between crates the compiler checks it.)
/// `*` stands for the crate's root and all modules that are not named.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "cluster/src",
        &[
            "fatal",
            "streak",
            "tasks",
            "proto",
            "report",
            "env",
            "directory",
            "raft",
            "security",
            "placement",
            "peer",
            "host",
        ],
    ),
    ("src/ui/cli", &["commands", "help", "units", "examples", "suggestions"]),
    (
        "src/data/ingest",
        &[
            "error", "monitor", "metrics", "mapping", "entry", "read", "whole", "listing", "state", "reject", "batch",
            "send", "commit", "scan", "run",
        ],
    ),
    (
        "src/base",
        &[
            "wire_spec",
            "words",
            "records",
            "finding",
            "funnel",
            "directory_setting",
            "listener_keys",
            "token_keys",
            "surface_list",
            "commands",
            "feature",
            "calendar",
            "owners",
            "blocked",
            "documented",
            "settings",
            "backup_records",
            "clock",
            "access",
            "rpc",
            "metrics",
            "work",
            "pages",
            "config",
            "telemetry",
        ],
    ),
    ("src/actor", &["weeks", "cell", "shard", "*"]),
    (
        "src/router",
        &[
            "learned",
            "peer",
            "forecast_counts",
            "funnel",
            "decision_log",
            "surfaces",
            "topology",
            "exchange",
            "settle",
            "router",
            "outcome",
            "tokens",
            "score",
        ],
    ),
    ("src/node/management", &["selection", "reports", "*"]),
    ("src/node/status", &["*", "operation", "preview", "activity"]),
    ("src/node/server", &["node", "handlers"]),
];

#[test]
fn only_the_environment_touches_time_threads_sockets_and_randomness() {
    let root = root();
    let mut files = Vec::new();
    for folder in FOLDERS {
        sources(&root.join(folder), &mut files);
    }
    assert!(files.len() > 20, "the sources moved: {files:?}");
    let mut found = Vec::new();
    let mut used = vec![false; ALLOWED.len()];
    for file in files {
        let name = file.strip_prefix(root).expect("below the root").to_string_lossy().into_owned();
        let code = without_tests_and_comments(&fs::read_to_string(&file).expect("a source is readable"));
        for (ban, what) in offences(&code) {
            match ALLOWED.iter().position(|(place, name_of_ban, _)| name.starts_with(place) && *name_of_ban == ban.name)
            {
                Some(allowed) => used[allowed] = true,
                None => found.push(format!("{name}: `{what}` ({}): {}", ban.name, ban.instead)),
            }
        }
    }
    for ((place, ban, _), used) in ALLOWED.iter().zip(used) {
        if !used {
            found.push(format!("{place} no longer needs its exception for {ban}: remove it from the list"));
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn modules_import_only_lower_layers() {
    let mut found = Vec::new();
    for (folder, order) in LAYERS {
        let folder = root().join(folder);
        let mut paths = Vec::new();
        imports(&fs::read_to_string(folder.join("lib.rs")).expect("a crate has a lib.rs"), &mut paths);
        // Names that lib.rs re-exports belong to their modules.
        let exports: BTreeMap<&str, &str> =
            paths.iter().filter_map(|path| Some((path.rsplit("::").next()?, path.split("::").next()?))).collect();
        let layer = |name: &str| {
            let module = exports.get(name).copied().unwrap_or(name);
            [module, "*"].iter().find_map(|name| order.iter().position(|known| known == name))
        };
        let mut files = Vec::new();
        sources(&folder, &mut files);
        for file in files {
            let name = file.strip_prefix(&folder).expect("below the folder").with_extension("");
            let module: Vec<&str> = name.iter().filter_map(|part| part.to_str()).collect();
            if matches!(module[0], "lib" | "generated") {
                continue;
            }
            let Some(own) = layer(module[0]) else {
                found.push(format!("{}: add its module to the table of layers", file.display()));
                continue;
            };
            let code = without_tests_and_comments(&fs::read_to_string(&file).expect("a source is readable"));
            for used in used_modules(&module, &code) {
                if layer(&used).is_some_and(|used| used > own) {
                    found.push(format!("{} imports `{used}`, which is in a higher layer", file.display()));
                }
            }
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn crates_that_use_only_the_public_api_do_not_depend_on_the_server() {
    for name in ["andante-client", "andante-feed", "andante-ingest", "andante-file-store"] {
        let mut inner = dependencies(name);
        inner.retain(|used| ["andante-server", "andante-cluster"].contains(&used.as_str()));
        assert!(inner.is_empty(), "{name} depends on {inner:?}");
    }
    assert!(dependencies("andante-feed").contains("andante-formats"), "indirect dependencies are found");
}

#[test]
fn the_crates_of_a_node_do_not_depend_on_those_for_files_and_people() {
    let mut above = dependencies("andante-server");
    above.retain(|used| ["andante-files", "andante-ingest", "andante-ui-shared"].contains(&used.as_str()));
    assert!(above.is_empty(), "the server depends on {above:?}");
}

/// The crates of a chain are compiled one after the other, however many cores a machine has.
#[test]
fn no_chain_of_crates_is_longer_than_ten() {
    fn longest_chain(name: &str) -> Vec<String> {
        let below = direct_dependencies(name).iter().map(|used| longest_chain(used)).max_by_key(Vec::len);
        let mut chain = below.unwrap_or_default();
        chain.push(name.to_owned());
        chain
    }
    let chain = longest_chain("andante-cli");
    assert!((2..=10).contains(&chain.len()), "{chain:?}");
    assert!(!dependencies("andante-console").contains("andante-server"));
}

/// The project's crates that a crate needs, directly or through others. Those of its tests do not count.
fn dependencies(name: &str) -> BTreeSet<String> {
    direct_dependencies(name).into_iter().flat_map(|used| dependencies(&used).into_iter().chain([used])).collect()
}

fn direct_dependencies(name: &str) -> Vec<String> {
    let manifest = |folder: &str| fs::read_to_string(root().join(folder).join("Cargo.toml")).expect("a manifest");
    let workspace = manifest(".");
    let entry = format!("{name} = {{ path = \"");
    let folder = workspace.lines().find_map(|line| line.strip_prefix(&entry)?.split('"').next());
    let own = manifest(folder.expect("the workspace lists the crate"));
    let section = own.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let names = section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split([' ', '.']).next());
    names.filter(|name| name.starts_with("andante-")).map(str::to_owned).collect()
}

/// Cargo compiles only the test files that a `mod` line names. A file without one would silently never run.
#[test]
fn every_file_of_tests_is_a_module_of_its_binary() {
    let crates = ["chaos", "cluster", "cluster/storage", "src/data/backup", "src/campaign", "src/client", "src/tools"];
    let of_the_program = ["tests/common", "tests/nodes", "tests/program", "tests/system"].map(|name| root().join(name));
    let folders = crates.iter().map(|name| root().join(name).join("tests")).chain(of_the_program);
    for folder in folders {
        let manifest = folder.ancestors().find_map(|above| fs::read_to_string(above.join("Cargo.toml")).ok()).unwrap();
        let mut files = Vec::new();
        sources(&folder, &mut files);
        for file in files.iter().filter(|file| !file.ends_with("main.rs") && !file.ends_with("common/common.rs")) {
            let module = file.with_extension("");
            let name = module.file_name().unwrap().display();
            let parent = module.parent().unwrap();
            let declaring = [parent.join("main.rs"), parent.join("common.rs"), parent.with_extension("rs")];
            let mut texts = declaring.iter().filter_map(|path| fs::read_to_string(path).ok());
            let is_module = texts.any(|text| text.contains(&format!("mod {name};")));
            let is_binary = manifest.contains(&format!("{name}.rs\""));
            assert!(is_module || is_binary, "{} has no `mod` line", file.display());
        }
    }
}

/// The places that start a task without the supervisor, with the number of such tasks and the reason.
const UNSUPERVISED: &[(&str, usize, &str)] = &[
    ("cluster/src/host/failover.rs", 1, "one early election, without which the ordinary timeout applies"),
    ("cluster/src/host/group/probe.rs", 1, "its caller awaits it"),
    ("cluster/src/peer/relay.rs", 1, "one connection"),
    ("cluster/src/peer/server.rs", 2, "one connection each"),
    ("cluster/src/peer/service.rs", 1, "one connection"),
    ("cluster/src/tasks.rs", 2, "the supervisor"),
    ("src/base/telemetry/writer.rs", 1, "the log writer, which outlives the node"),
    ("src/node/server/handlers/batching.rs", 1, "it only yields once"),
    ("src/node/server/handlers/connections.rs", 1, "one connection"),
    ("src/node/server/handlers/dispatch.rs", 2, "one call each"),
    ("src/node/server/handlers/feed.rs", 1, "one call"),
    ("src/node/server/handlers/jobs.rs", 1, "one call"),
    ("src/node/server/handlers/serve.rs", 1, "the gRPC port, whose end stops the node"),
    ("src/node/server/node/start.rs", 2, "the root of the actors, whose failure ends the ticks"),
];

#[test]
fn a_node_starts_its_tasks_through_the_supervisor() {
    let mut files = Vec::new();
    for folder in [
        "cluster/src",
        "src/actor",
        "src/base",
        "src/node/management",
        "src/node/rules",
        "src/router",
        "src/node/server",
        "src/node/status",
    ] {
        sources(&root().join(folder), &mut files);
    }
    let mut found = BTreeMap::new();
    for file in &files {
        let code = without_tests_and_comments(&fs::read_to_string(file).unwrap()).replace("self.spawn(", "");
        let count = code.matches("::spawn(").count() + code.matches(".spawn(").count();
        if count > 0 {
            found.insert(file.strip_prefix(root()).unwrap().to_str().unwrap(), count);
        }
    }
    let allowed = UNSUPERVISED.iter().map(|(place, count, _)| (*place, *count)).collect();
    assert_eq!(found, allowed, "start tasks with `Host::tasks`");
}

/// `cargo test --workspace` runs every test that it compiles. The others belong in a target called `system`.
#[test]
fn only_the_second_step_skips_or_ignores_tests() {
    let is_exempt = |path: &Path| ["tests/system", "tests/kit/skip.rs", file!()].iter().any(|end| path.ends_with(end));
    for file in all_rust_files().iter().filter(|file| !file.ancestors().any(is_exempt)) {
        let text = fs::read_to_string(file).unwrap();
        for banned in ["#[ignore", "skip::", "\"SKIPPED ", "\"SKIPPED:"] {
            assert!(!text.contains(banned), "{} contains {banned}", file.display());
        }
    }
}

/// The sources and the tests.
fn all_rust_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut paths = ["chaos", "cluster", "src", "tests"].map(|name| root().join(name)).to_vec();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    assert!(files.len() > 500, "the sources moved");
    files
}

#[test]
fn modules_are_found_in_every_form_of_a_path() {
    let code = "use super::{super::peer::Join, log};\nuse crate::{\n    fatal::Fatal,\n    host,\n};\nuse std::io;\n\
                fn f() { crate::raft::g(); $crate::env; self::h(); }";
    assert_eq!(used_modules(&["raft", "replica"], code), ["peer", "raft", "fatal", "host", "raft"]);
    assert_eq!(used_modules(&["env"], "use super::storage::Stores;"), ["storage"]);
}

#[test]
fn imports_are_found_however_they_are_written() {
    let code = "use std::{\n    io,\n    time::{Duration, Instant as Now},\n};\nuse tokio::time::Instant;\n";
    let mut paths = Vec::new();
    imports(code, &mut paths);
    assert_eq!(paths, ["std::io", "std::time::Duration", "std::time::Instant as Now", "tokio::time::Instant"]);
    assert_eq!(offences(code).iter().map(|(ban, _)| ban.name).collect::<Vec<_>>(), ["monotonic time"]);
    assert!(offences("// thread::spawn(\n").len() == 1, "comments are taken out before");
    let code = "fn f() {} // thread::spawn(\n/// rand::\n#[cfg(test)]\nmod tests { use rand; }";
    assert!(offences(&without_tests_and_comments(code)).is_empty());
    assert_eq!(offences("use operand::x; let y = std::thread::spawn(f);").len(), 1);
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The top-level names of its crate that the code of a module uses.
fn used_modules(module: &[&str], code: &str) -> Vec<String> {
    used_paths(module, code).into_iter().filter_map(|path| path.into_iter().next()).collect()
}

/// The paths within its crate that the code of a module uses, each from the crate's root.
fn used_paths(module: &[&str], code: &str) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    imports(code, &mut paths);
    let in_code = code.lines().filter(|line| !line.trim_start().starts_with("use ")).flat_map(|line| {
        let uses = line.match_indices("crate::").filter(|(at, _)| !line[..*at].ends_with('$'));
        uses.map(|(at, _)| line[at..].split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).next())
    });
    paths.extend(in_code.flatten().map(str::to_owned));
    let from_root = |path: &String| {
        let mut parts = path.split("::").peekable();
        let mut base = module.len();
        if parts.next_if_eq(&"crate").is_some() {
            base = 0;
        } else if *parts.peek()? != "super" {
            return None;
        }
        while parts.next_if_eq(&"super").is_some() {
            base = base.checked_sub(1)?;
        }
        Some(module[..base].iter().map(|part| (*part).to_owned()).chain(parts.map(str::to_owned)).collect())
    };
    paths.iter().filter_map(from_root).collect()
}

fn sources(folder: &Path, to: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder of sources") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        if path.is_dir() {
            if name != "tests" {
                sources(&path, to);
            }
        } else if path.extension().is_some_and(|ext| ext == "rs")
            && !matches!(name, "tests" | "build")
            && !name.ends_with("_tests")
        {
            to.push(path);
        }
    }
}

/// Inline test modules are at the end of their files. A line such as `mod tests;` can be anywhere.
fn without_tests_and_comments(code: &str) -> String {
    let is_inline = |at: &usize| code[*at..].lines().nth(1).is_some_and(|line| line.ends_with('{'));
    let end = code.match_indices("#[cfg(test)]\nmod ").map(|(at, _)| at).find(is_inline).unwrap_or(code.len());
    code[..end].lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

fn offences(code: &str) -> Vec<(&'static Ban, String)> {
    let mut paths = Vec::new();
    imports(code, &mut paths);
    let mut found = Vec::new();
    for ban in BANS {
        let import = paths.iter().find(|path| ban.imports.iter().any(|banned| below(path, banned)));
        let text = ban.code.iter().find(|banned| occurs_in(code, banned));
        if let Some(what) = import.cloned().or(text.map(|text| (*text).to_owned())) {
            found.push((ban, what));
        }
    }
    found
}

fn below(path: &str, banned: &str) -> bool {
    path.strip_prefix(banned).is_some_and(|rest| rest.is_empty() || rest.starts_with("::") || rest.starts_with(" as "))
}

/// Whether `what` occurs in the code, not as the end of a longer word.
fn occurs_in(code: &str, what: &str) -> bool {
    code.match_indices(what).any(|(at, _)| !code[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_'))
}

/// The full paths of all imports.
fn imports(code: &str, to: &mut Vec<String>) {
    let mut statement: Option<String> = None;
    for line in code.lines() {
        let line = line.trim();
        let begun =
            ["use ", "pub use ", "pub(crate) use ", "pub(super) use "].iter().find_map(|u| line.strip_prefix(u));
        match (&mut statement, begun) {
            (None, Some(rest)) => statement = Some(rest.to_owned()),
            (Some(so_far), _) => {
                so_far.push(' ');
                so_far.push_str(line);
            }
            (None, None) => continue,
        }
        if let Some((tree, _)) = statement.as_deref().and_then(|s| s.split_once(';')) {
            expand("", tree.trim(), to);
            statement = None;
        }
    }
}

fn expand(prefix: &str, tree: &str, to: &mut Vec<String>) {
    let Some((head, rest)) = tree.split_once('{') else {
        to.push(format!("{prefix}{tree}"));
        return;
    };
    let prefix = format!("{prefix}{}", head.trim());
    let mut depth = 0;
    let mut start = 0;
    let inner = rest.strip_suffix('}').unwrap_or(rest);
    for (at, c) in inner.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                expand(&prefix, inner[start..at].trim(), to);
                start = at + 1;
            }
            _ => {}
        }
    }
    if !inner[start..].trim().is_empty() {
        expand(&prefix, inner[start..].trim(), to);
    }
}
