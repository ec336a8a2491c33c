//! The flags of `andante node`.

use std::path::PathBuf;

use andante_base::{
    config::{Flag, LogFormat, Switch},
    feature::FEATURE_LEVEL,
};
use andante_ui_shared::typed;

/// Options of `andante node`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante node
  andante node --config /etc/andante/andante.toml --check
  andante node --data-dir trial --grpc 127.0.0.1:7410 --http 127.0.0.1:7411 --peer 127.0.0.1:7412
  andante node --config node-2.toml --join node-1.example:7402 --join-token-file join-token")]
pub(crate) struct Args {
    /// Read the configuration from this TOML file. By default no file is read.
    #[arg(long, env = "ANDANTE_CONFIG", value_name = "FILE", value_parser = typed::path())]
    pub(super) config: Option<PathBuf>,
    /// The directory in which the node stores its data. Default: ./andante-data.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The address on which the node listens for clients. Default: 127.0.0.1:7400.
    #[arg(long, value_name = "IP:PORT")]
    grpc: Option<String>,
    /// The address on which the node serves metrics and health checks. Default: 127.0.0.1:7401.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<String>,
    /// The address on which the node listens for other nodes. Default: 127.0.0.1:7402.
    #[arg(long, value_name = "IP:PORT")]
    peer: Option<String>,
    /// The address that other nodes use to reach this one. Default: the address of --peer.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// The node's availability zone or rack. The replicas of a shard are kept in different zones where possible.
    /// Default: no zone.
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// Join an existing cluster at the first start. Give the peer addresses of its nodes, separated by commas.
    #[arg(long, value_name = "HOST:PORT,...")]
    join: Option<String>,
    /// Form a new cluster at the first start. A node that other machines can reach needs this option, so that it never
    /// forms a second cluster just because its volume is not mounted.
    #[arg(long)]
    form: bool,
    /// Join only to serve requests, as under an autoscaler. The node holds no shards and does not vote. It joins as a new
    /// node at each start, and leaves when it stops.
    #[arg(long)]
    serve_only: bool,
    /// After an upgrade, keep the data readable for the previous program until you run `andante cluster finalize`.
    #[arg(long)]
    hold_upgrade: bool,
    /// Confirm that this node no longer runs at its former address. A node with a new address needs this only if it
    /// cannot reach that address or most of the other nodes.
    #[arg(long)]
    pub(super) moved: bool,
    /// The join token from `andante access join-token`. Other users of this machine can see command lines, so prefer
    /// --join-token-file or ANDANTE_JOIN_TOKEN.
    #[arg(long, value_name = "TOKEN")]
    join_token: Option<String>,
    /// Read the join token from this file.
    #[arg(long, value_name = "FILE")]
    join_token_file: Option<String>,
    /// Rejoin the cluster as a new node that replaces this one. Use it when the node's latest data is lost and the data
    /// directory holds only an old copy. It needs --join and a join token.
    #[arg(long)]
    pub(super) take_over: bool,
    /// The number of shards of a new cluster, from 1 to 256. It cannot be changed later. Default: 16.
    #[arg(long, value_name = "N")]
    shards: Option<u32>,
    /// Whether clients must use TLS. Default: auto.
    #[arg(long, value_enum)]
    tls: Option<Switch>,
    /// A PEM file with the certificate that the node shows to clients. By default the cluster issues a certificate
    /// itself.
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// A PEM file with the private key for --tls-cert.
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// Additional host names and IP addresses to put in the certificate that the cluster issues.
    #[arg(long, value_name = "NAME,...")]
    tls_names: Option<String>,
    /// Whether clients must send an access token. Default: auto.
    #[arg(long, value_enum)]
    auth: Option<Switch>,
    /// Accept clients and nodes from other machines without TLS or authentication. Use it only in a trusted network.
    #[arg(long)]
    insecure: bool,
    /// Allow --http to be an address that other machines can reach. That port has no TLS or authentication.
    #[arg(long)]
    insecure_http: bool,
    /// The format of log lines. Default: text.
    #[arg(long, value_enum)]
    log_format: Option<LogFormat>,
    /// Which log lines to write, such as `info,andante=debug`. Default: info,openraft=error,ractor=warn.
    #[arg(long, value_name = "FILTER")]
    log_filter: Option<String>,
    /// Send traces to this OpenTelemetry collector, using OTLP over gRPC. Default: the variable
    /// OTEL_EXPORTER_OTLP_ENDPOINT, or no traces if it is not set.
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// Set any configuration key, such as `settings.tick_ms=50`. You can repeat this option.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Behave like a program of this feature level. For tests of upgrades.
    #[arg(
        long, hide = true, env = "ANDANTE_FEATURE_LEVEL", value_name = "N", default_value_t = FEATURE_LEVEL,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(FEATURE_LEVEL))
    )]
    pub(super) feature_level: u32,
    /// Abort at each crash point that has a file in this folder. For tests.
    #[arg(long, hide = true, value_name = "DIR")]
    pub(super) crash_points: Option<PathBuf>,
    /// Check the configuration and print every value with its source, without starting the node.
    #[arg(long)]
    pub(super) check: bool,
    /// Print JSON for scripts instead of text.
    #[arg(long)]
    pub(crate) json: bool,
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE, such as settings.tick_ms=50".to_owned()),
    }
}

impl Args {
    /// What the flags set in the configuration.
    pub(super) fn flags(&self) -> Vec<Flag> {
        let log_format = self.log_format.map(|format| match format {
            LogFormat::Text => "text".to_owned(),
            LogFormat::Json => "json".to_owned(),
        });
        let named = [
            ("data_dir", "--data-dir", self.data_dir.clone()),
            ("grpc", "--grpc", self.grpc.clone()),
            ("http", "--http", self.http.clone()),
            ("peer", "--peer", self.peer.clone()),
            ("advertise", "--advertise", self.advertise.clone()),
            ("zone", "--zone", self.zone.clone()),
            ("join", "--join", self.join.clone()),
            ("form", "--form", self.form.then(|| "true".to_owned())),
            ("serve_only", "--serve-only", self.serve_only.then(|| "true".to_owned())),
            ("hold_upgrade", "--hold-upgrade", self.hold_upgrade.then(|| "true".to_owned())),
            ("join_token", "--join-token", self.join_token.clone()),
            ("join_token_file", "--join-token-file", self.join_token_file.clone()),
            ("shards", "--shards", self.shards.map(|n| n.to_string())),
            ("tls", "--tls", self.tls.map(|switch| switch.name().to_owned())),
            ("tls_cert", "--tls-cert", self.tls_cert.clone()),
            ("tls_key", "--tls-key", self.tls_key.clone()),
            ("tls_names", "--tls-names", self.tls_names.clone()),
            ("auth", "--auth", self.auth.map(|switch| switch.name().to_owned())),
            ("insecure", "--insecure", self.insecure.then(|| "true".to_owned())),
            ("insecure_http", "--insecure-http", self.insecure_http.then(|| "true".to_owned())),
            ("log_format", "--log-format", log_format),
            ("log_filter", "--log-filter", self.log_filter.clone()),
            ("otlp_endpoint", "--otlp-endpoint", self.otlp_endpoint.clone()),
        ];
        let named = named.into_iter().filter_map(|(key, flag, value)| {
            value.map(|value| Flag { key: key.to_owned(), value, flag: flag.to_owned() })
        });
        let set = self.set.iter().map(|(key, value)| Flag {
            key: key.clone(),
            value: value.clone(),
            flag: format!("--set {}", key.trim()),
        });
        named.chain(set).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use andante_base::config;
    use clap::Parser as _;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Node {
        #[command(flatten)]
        args: Args,
    }

    fn flags(args: &[&str]) -> Vec<Flag> {
        Node::try_parse_from(std::iter::once("node").chain(args.iter().copied())).unwrap().args.flags()
    }

    #[test]
    fn flags_become_values_of_the_configuration() {
        let flags = flags(&["--shards", "4", "--insecure", "--log-format", "json", "--set", "settings.tick_ms = 50"]);
        let loaded = config::load(None, HashMap::new(), &flags).unwrap();
        assert_eq!(loaded.config.shards, Some(4));
        assert!(loaded.config.insecure);
        assert_eq!(loaded.config.log_format, LogFormat::Json);
        assert_eq!(loaded.config.settings.tick_ms, 50);
    }

    #[test]
    fn without_flags_nothing_is_overridden() {
        assert!(flags(&[]).is_empty());
    }

    #[test]
    fn a_pair_needs_a_key() {
        assert_eq!(pair("a.b=c=d"), Ok(("a.b".into(), "c=d".into())));
        assert!(pair("a").is_err() && pair("=x").is_err());
    }
}
