//! `andante debug bundle`.
//!
//! The command makes no call that returns a secret, a listener or a campaign's settings. People can still paste a secret
//! into a text such as the reason of an operation, so every text also passes [`redact`].

use std::{
    collections::BTreeSet,
    env::consts::{ARCH, OS},
    fs::OpenOptions,
    io::Write as _,
    path::{Path, PathBuf},
    process::ExitCode,
};

use andante_api::v1::{GetActivityResponse, GetClusterStatusResponse, GetServerInfoResponse, Role};
use andante_base::{feature::FEATURE_LEVEL, settings::ClusterSettings};
use andante_client::Client;
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED},
    look::counted,
    operation,
    output::Output,
    time, version,
};
use anyhow::Context as _;
use futures::{
    StreamExt as _,
    future::{join_all, select_ok},
    stream,
};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::redact::redact;

/// How many nodes are read at the same time.
const NODES_AT_ONCE: usize = 8;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The file to write, or - for standard output.
    #[arg(long, value_name = "FILE", default_value = "andante-bundle.json")]
    out: PathBuf,
    #[command(flatten)]
    pub(super) common: Common,
}

/// The result of the command.
#[derive(Debug, Serialize)]
struct Written {
    file: PathBuf,
    bytes: u64,
    missing: Vec<String>,
}

/// A node that answers at one of the addresses that the user gave.
struct Reached {
    address: String,
    client: Client,
    info: GetServerInfoResponse,
}

/// The parts that could not be read, each with the reason.
#[derive(Default)]
struct Missing(Vec<String>);

impl Missing {
    fn note<T>(&mut self, part: &str, read: Result<T, impl Into<Failure>>) -> Option<T> {
        read.map_err(|error| self.0.push(format!("{part}: {}", error.into()))).ok()
    }
}

pub(super) async fn run(Args { out, common }: Args) -> anyhow::Result<ExitCode> {
    let mut missing = Missing::default();
    let reached = reach(&common, &mut missing).await?;
    let mut bundle = collect(&reached, missing).await;
    redact(&mut bundle);
    let text = serde_json::to_string_pretty(&bundle)?;
    if out == Path::new("-") {
        Output::line(&text)?;
        return Ok(ExitCode::SUCCESS);
    }
    write_private(&out, &text).with_context(|| format!("cannot write {}", out.display()))?;
    let missing = serde_json::from_value(bundle["missing"].take())?;
    Output::new(common.json).result(&Written { file: out, bytes: text.len() as u64 + 1, missing }, describe)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns at least one node.
async fn reach(common: &Common, missing: &mut Missing) -> anyhow::Result<Vec<Reached>> {
    let clients = common.clients()?;
    let infos = join_all(clients.iter().map(Client::server_info)).await;
    let mut reached = Vec::new();
    let mut first_failure = None;
    for ((address, client), info) in common.addresses().into_iter().zip(clients).zip(infos) {
        let info = info.map_err(Failure::from);
        first_failure = first_failure.or_else(|| info.as_ref().err().cloned());
        let info = missing.note(&format!("the node at {address}"), info);
        reached.extend(info.map(|info| Reached { address, client, info }));
    }
    let lacks_role = |node: &Reached| !node.info.roles.contains(&Role::Operator.into());
    match first_failure {
        Some(failure) if reached.is_empty() => Err(failure.into()),
        _ if reached.iter().any(lacks_role) => {
            Err(Failure::new(REFUSED, "a bundle needs an access token with the role `operator`").into())
        }
        _ => Ok(reached),
    }
}

/// Every node gives its own status, because the nodes of a divided cluster disagree.
async fn collect(reached: &[Reached], mut missing: Missing) -> Value {
    let clients = || reached.iter().map(|node| &node.client);
    let (statuses, activities, settings, operations, feed) = tokio::join!(
        join_all(clients().map(Client::cluster_status)),
        join_all(clients().map(Client::activity)),
        select_ok(clients().map(|client| Box::pin(client.cluster_settings()))),
        select_ok(clients().map(|client| Box::pin(operation::list(client, false)))),
        select_ok(clients().map(|client| Box::pin(client.feed_status()))),
    );
    let statuses = reached.iter().zip(statuses);
    let statuses: Vec<Option<GetClusterStatusResponse>> =
        statuses.map(|(node, status)| missing.note(&format!("the status at {}", node.address), status)).collect();
    let answering = |activity: &GetActivityResponse| activity.nodes.iter().filter(|node| node.error.is_empty()).count();
    let activity = activities.into_iter().max_by_key(|activity| activity.as_ref().ok().map(answering));
    let activity = activity.and_then(|activity| missing.note("the last hour", activity));
    let settings = missing.note("the cluster settings", settings).and_then(|(answer, _)| answer.settings);
    let operations = missing.note("the operations", operations).map(|(operations, _)| operations);
    let feed = missing.note("the status of the feed", feed).map(|(feed, _)| feed);

    let mut members: BTreeSet<u64> = reached.iter().map(|node| node.info.node_id).collect();
    members.extend(statuses.iter().flatten().flat_map(|status| &status.nodes).map(|node| node.node_id));
    members.extend(activity.iter().flat_map(|activity| &activity.nodes).map(|node| node.node_id));
    let reads = members.into_iter().map(|node| async move { (node, diagnostics(reached, node).await) });
    let mut nodes = Map::new();
    for (node, read) in stream::iter(reads).buffered(NODES_AT_ONCE).collect::<Vec<_>>().await {
        let read = missing.note(&format!("the configuration, log and metrics of node {node}"), read);
        nodes.extend(read.map(|read| (node.to_string(), read)));
    }

    let settings = settings.map(|settings| {
        let values = ClusterSettings::TABLE.iter().map(|row| (row.name.to_owned(), json!(row.in_api(&settings).ok())));
        values.collect::<Map<_, _>>()
    });
    let seen = |(node, status): (&Reached, _)| json!({"address": node.address, "server": node.info, "status": status});
    json!({
        "collected": time::show(time::now_ms()),
        "collected_by": format!("andante {} on {OS} {ARCH}", version::describe(env!("CARGO_PKG_VERSION"), FEATURE_LEVEL, "")),
        "missing": missing.0,
        "addresses": reached.iter().zip(statuses).map(seen).collect::<Vec<_>>(),
        "settings": settings,
        "operations": operations,
        "feed": feed,
        "activity": activity,
        "nodes": nodes,
    })
}

/// Asks the node itself if its address was given, and then the others, any of which may reach it.
async fn diagnostics(reached: &[Reached], node: u64) -> Result<Value, Failure> {
    let (own, others): (Vec<_>, Vec<_>) = reached.iter().partition(|asked| asked.info.node_id == node);
    let mut first_failure = None;
    // Each try can take seconds, and a few different views are enough.
    for asked in own.into_iter().chain(others).take(3) {
        let failure = match asked.client.diagnostics(node).await {
            Ok(read) if read.error.is_empty() => {
                return Ok(json!({"configuration": read.configuration, "log": read.log, "metrics": read.metrics}));
            }
            Ok(read) => Failure::other(read.error),
            Err(error) => error.into(),
        };
        first_failure.get_or_insert(failure);
    }
    Err(first_failure.expect("at least one node was reached"))
}

/// A new file can be read only by its owner, because it names hosts, campaigns and owners.
fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    writeln!(options.write(true).create(true).truncate(true).open(path)?, "{text}")
}

fn describe(Written { file, bytes, missing }: &Written) -> String {
    let missing = missing.iter().map(|part| format!("missing: {part}"));
    let written = format!(
        "wrote {} ({}). It has no secrets, but it names hosts, campaigns and owners, so read it before you share it",
        file.display(),
        counted(*bytes, "byte")
    );
    missing.chain([written]).collect::<Vec<_>>().join("\n")
}
