//! `andante node`.

mod args;
mod check;
mod limits;
mod membership;
mod signals;

use std::{
    collections::HashMap,
    future::{pending, ready},
    mem,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use andante_base::{
    access::{CertificateSource, ServerTls, SignOn},
    config::{self, Config, Explained, Loaded, LogFormat},
    telemetry,
};
use andante_cluster::{
    env::{Env, enable_crash_points},
    host::offline,
    storage::keep_new_files_private,
};
use andante_console::{self as console, Protection, Root};
use andante_server::{
    handlers::{self, Listeners, ServeConfig},
    node::{Node, NodeConfig},
};
use andante_ui_shared::{failure::Failure, output::Output, threads::Threads};
use anyhow::Context as _;
use sd_notify::NotifyState;
use serde::Serialize;
use tokio::{sync::oneshot, time::sleep};

pub(super) use self::signals::{signal, stop_signal};
pub(crate) use self::{args::Args, signals::end_first_process_on_sigterm};
use self::{
    check::{Checked, check_files, describe},
    membership::{forms, is_alone, peer_config, start},
    signals::{tell_systemd, tell_when_ready},
};

/// Signals within this time count as one, because some programs signal both a process and its group.
const ONE_SIGNAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(args: Args, commit: &'static str) -> anyhow::Result<ExitCode> {
    andante_machine::mutants::choose_for_node(std::env::var("ANDANTE_MUTANT").ok().as_deref())
        .map_err(anyhow::Error::msg)?;
    let output = Output::new(args.json);
    let environment: HashMap<String, String> =
        std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?))).collect();
    let file = args.config.as_deref().filter(|file| !file.as_os_str().is_empty());
    let loaded = config::load(file, environment, &args.flags())?;
    let logs_json = logs_json(&loaded.config, output) && !args.check;
    for warning in loaded.warnings.iter().filter(|_| !logs_json) {
        output.note(format_args!("warning: {warning}"));
    }
    if args.check {
        let (checked, verdict) = Checked::new(&loaded);
        output.result(&checked, describe)?;
        return Ok(verdict.map(|()| ExitCode::SUCCESS)?);
    }
    loaded.validate()?;
    check_files(&loaded.config)?;
    if let Some(folder) = args.crash_points.clone() {
        enable_crash_points(folder);
    }
    keep_new_files_private();
    telemetry::start(&loaded.config)?;
    for warning in loaded.warnings.iter().filter(|_| logs_json) {
        tracing::warn!("{warning}");
    }
    let ended = match serve(Env::production(), loaded, &args, commit, output).await {
        Err(error) if logs_json && tracing::enabled!(tracing::Level::ERROR) => {
            let failure = Failure::from(error);
            tracing::error!("{failure}");
            Ok(ExitCode::from(failure.exit))
        }
        ended => ended,
    };
    telemetry::flush();
    ended
}

/// Whether the node writes only JSON log lines. Log collectors often read standard output as well, so messages that
/// would be printed for people go to the log instead.
fn logs_json(config: &Config, output: Output) -> bool {
    config.log_format == LogFormat::Json && !output.is_json()
}

fn certificate_source(config: &Config) -> CertificateSource {
    match (config.tls_cert.clone(), config.tls_key.clone()) {
        (Some(certificate), Some(key)) => CertificateSource::Files { certificate, key },
        _ => CertificateSource::Authority { names: config.certificate_names() },
    }
}

/// TLS for clients, if it is on.
async fn server_tls(config: &Config, node: &Node, env: &Env) -> anyhow::Result<Option<ServerTls>> {
    if !config.tls_on() {
        return Ok(None);
    }
    node.server_tls(certificate_source(config), env)
        .await
        .map(Some)
        .context("cannot get a TLS certificate for client connections")
}

/// Addresses and identity of a running node.
#[derive(Debug, Serialize)]
struct Running {
    grpc: String,
    console: Option<String>,
    http: String,
    peer: String,
    data_dir: PathBuf,
    node_id: u64,
    boot_id: u64,
    shards: u32,
}

impl Running {
    fn sentence(&self) -> String {
        let Self { grpc, console, http, peer, data_dir, node_id, boot_id, shards } = self;
        let node = format!("node {node_id} (boot {boot_id}, {shards} shards, data in {})", data_dir.display());
        let console = console.as_ref().map(|url| format!(", the console on {url}")).unwrap_or_default();
        format!("{node} serves gRPC on {grpc}, metrics and probes on {http}, peers on {peer}{console}")
    }
}

/// The first part of the error message of a failed start. The reason follows it.
fn why_it_cant_start(data_dir: &Path) -> String {
    let dir = data_dir.display();
    if offline::is_interrupted(data_dir) {
        return format!("the recovery of the node in {dir} was interrupted. Run `andante cluster recover` again");
    }
    format!("the node in {dir} can't start")
}

async fn serve(
    env: Env,
    loaded: Loaded,
    args: &Args,
    commit: &'static str,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let set_keys = loaded.set_keys();
    let described = loaded
        .explain()
        .into_iter()
        .map(|Explained { key, value, origin, .. }| (key.to_owned(), format!("{value} ({origin})")));
    let described = described.collect();
    let config = loaded.config;
    let logs_json = logs_json(&config, output);
    let max_connections = limits::connections_max(config.max_connections);
    let forms = forms(&config, args.take_over)? || is_alone(&env, &config).await;
    // An address in use is an error before anything is recovered.
    let listeners = Listeners::bind(&env, config.grpc, config.http).await?;
    let grpc = listeners.grpc_addr();
    let http = listeners.http_addr();
    let actors = Threads::for_actors().context("cannot start the threads for the campaign actors")?;
    let slates = Threads::for_slates().context("cannot start the threads for the slates")?;
    let node_config = NodeConfig {
        data_dir: config.data_dir.clone(),
        shards: config.shards,
        settings: config.settings.clone(),
        set_keys,
        described,
        peers: peer_config(&config, forms)?,
        feature_level: args.feature_level,
        commit,
        serve_only: config.serve_only,
        take_over: args.take_over,
        has_moved: args.moved,
        hold_upgrade: config.hold_upgrade,
        client_port: grpc.port(),
        observer: None,
        actors: Some(actors.handle.clone()),
        slates: Some(slates.handle.clone()),
    };
    let node = start(&env, node_config, grpc.port()).await.with_context(|| why_it_cant_start(&config.data_dir))?;
    let node = Arc::new(node);
    // Never dropped: to give back the memory of a million campaigns takes ten seconds, and the process ends with the node.
    mem::forget(Arc::clone(&node));
    let info = node.info();
    let instance = format!("{:032x}-{}", u128::from_be_bytes(info.cluster_id), info.node_id);
    let _traces = telemetry::export_traces(config.otlp_endpoint.as_deref(), instance);
    let tls = server_tls(&config, &node, &env).await?;
    let auth = config.auth_on();
    let scheme = if tls.is_some() { "https" } else { "http" };
    let sign_on = config.sign_on().map(SignOn::open).transpose()?.map(Arc::new);
    sign_on.iter().for_each(|sign_on| node.access().add_sign_on(sign_on.clone()));
    let protection = Protection {
        needs_token: auth,
        has_tls: tls.is_some(),
        host_names: config.certificate_names(),
        root: config.console_url.as_deref().map(Root::new).unwrap_or_default(),
        sign_on,
    };
    // A browser cannot open an address such as 0.0.0.0.
    let host = if grpc.ip().is_unspecified() { format!("localhost:{}", grpc.port()) } else { grpc.to_string() };
    let running = Running {
        grpc: format!("{scheme}://{grpc}"),
        console: config.console.then(|| format!("{scheme}://{host}/")),
        http: format!("http://{http}"),
        peer: node.peer_addr().to_string(),
        data_dir: config.data_dir,
        node_id: info.node_id,
        boot_id: info.boot_id,
        shards: info.shards,
    };
    // Signals are caught before anybody hears that the node runs: the first one may follow at once.
    let mut told_to_stop = Box::pin(stop_signal());
    let at_once = tokio::select! {
        biased;
        signal = &mut told_to_stop => Some(signal),
        () = ready(()) => None,
    };
    let told_to_stop = async {
        match at_once {
            Some(signal) => signal,
            None => told_to_stop.await,
        }
    };
    if logs_json {
        tracing::info!("{}", running.sentence());
    } else {
        // In a terminal, this sentence should follow the log of the start.
        telemetry::flush();
        output.result(&running, Running::sentence)?;
    }

    let drain = Duration::from_millis(config.drain_ms);
    let serve_config = ServeConfig {
        max_connections,
        drain,
        tls,
        auth,
        connection_age: Duration::from_millis(config.max_connection_age_ms),
        pages: config.console.then(|| console::pages(protection, &env)).transpose()?,
        observer: None,
    };
    // The reason why the node must stop at once, if there is one.
    let (fatal, mut was_fatal) = oneshot::channel();
    let (told, was_told) = oneshot::channel();
    let stop = async {
        tokio::select! {
            reason = node.fatal() => drop(fatal.send(reason)),
            signal = told_to_stop => {
                tracing::info!(signal, "stopping once the running requests have finished. Send a second signal to \
                                        stop immediately");
                let _ = told.send(());
            }
            () = tell_when_ready(&node) => {}
        }
        limits::end_in_time(drain);
        tell_systemd(NotifyState::Stopping);
    };
    let in_order = async {
        let served = handlers::serve(Arc::clone(&node), &env, listeners, serve_config, Box::pin(stop)).await;
        if let Ok(reason) = was_fatal.try_recv() {
            tracing::error!(%reason, "the node must stop");
            // No orderly shutdown: acknowledged writes are durable, the outcome of others is unknown.
            return Err(anyhow::Error::new(reason).context("the node had to stop"));
        }
        let closed = node.shutdown().await;
        served.and(closed)?;
        tracing::info!("stopped");
        Ok(ExitCode::SUCCESS)
    };
    let second_signal = async {
        match was_told.await {
            Ok(()) => {
                sleep(ONE_SIGNAL).await;
                stop_signal().await
            }
            // It stops for another reason.
            Err(_) => pending().await,
        }
    };
    tokio::select! {
        stopped = in_order => stopped,
        signal = second_signal => {
            // As after a crash: acknowledged writes are durable, unused money returns when its allowances close.
            tracing::warn!(signal, "stopped at once, without waiting for running requests");
            Ok(ExitCode::SUCCESS)
        }
    }
}
