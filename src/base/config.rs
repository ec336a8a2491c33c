//! How a node is configured: defaults, a TOML file, environment variables and flags, later ones winning.
//!
//! Every value is typed and checked before anything starts; [`Loaded::explain`] lists each value with its source and
//! meaning (`andante node --check`). The docs of the fields are also the help texts for operators.

mod console;
mod explain;
mod load;

use std::{fmt, net::SocketAddr, path::PathBuf};

use serde::{Deserialize, Serialize};

pub use explain::{Explained, markdown};
pub use load::{Flag, Loaded, load};

use andante_cluster::directory::MAX_SHARDS;
use andante_formats::value;
use tracing::level_filters::LevelFilter;

use crate::{documented::documented, settings::Settings};

/// Longest wait for requests under way when a node stops.
const MAX_DRAIN_MS: u64 = 600_000;
/// Most connections one node accepts at once; each costs some 20 KB and up to 1 MiB while a message is read.
const MAX_CONNECTIONS: u32 = 100_000;
/// Shortest age of connections: each new one costs a TLS handshake, and clients may wait for it.
const MIN_CONNECTION_AGE_MS: u64 = 10_000;
/// Longest age of connections.
const MAX_CONNECTION_AGE_MS: u64 = 24 * 3_600_000;

/// Most addresses of a cluster to join: one that answers is enough.
const JOIN_ADDRESSES_MAX: usize = 64;
/// Most names in a certificate: it travels in every handshake.
const TLS_NAMES_MAX: usize = 32;

/// Longest name of a zone.
const ZONE_BYTES_MAX: usize = 63;

/// The crates whose lines `log_filter` may ask for by name alone.
const CRATES_THAT_LOG: [&str; 10] =
    ["andante", "h2", "hyper_util", "openraft", "ractor", "raft_engine", "rustls", "sled", "tonic", "tower"];

documented! {
    /// A node's configuration.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct Config {
        /// The directory in which the node stores all its data. Only one process can use it at a time.
        pub data_dir: PathBuf,
        /// The address on which the node listens for clients.
        pub grpc: SocketAddr,
        /// Serve the web console on the `grpc` address.
        pub console: bool,
        /// The address under which a proxy offers the console, such as `https://tools.example/andante`.
        pub console_url: Option<String>,
        /// Turns sign-on through a proxy on. Each line of this file is a secret with which the proxy can prove its
        /// identity.
        pub sign_on_secret_file: Option<PathBuf>,
        /// A TOML file with the roles and owners of the groups that the sign-on proxy names.
        pub sign_on_groups_file: Option<PathBuf>,
        /// The header in which the sign-on proxy names the person.
        pub sign_on_user_header: String,
        /// The header in which the sign-on proxy lists the person's groups.
        pub sign_on_groups_header: String,
        /// The character between the groups in that header. No group's name may contain it.
        pub sign_on_groups_separator: String,
        /// The address on which the node serves metrics and health checks.
        pub http: SocketAddr,
        /// The address on which the node listens for the other nodes of its cluster.
        pub peer: SocketAddr,
        /// The host:port that other nodes use to reach this one. If unset, they use the address in `peer`.
        pub advertise: Option<String>,
        /// The node's availability zone or rack. The replicas of a shard are kept in different zones where possible.
        pub zone: Option<String>,
        /// The peer addresses of the cluster to join at the first start, separated by commas. If unset, the node forms
        /// a new cluster (see `form`).
        pub join: Option<String>,
        /// Form a new cluster at the first start, even if `join` is set. A node that other machines can reach forms a
        /// cluster only if this is true or its data directory is a mount point.
        pub form: bool,
        /// With an empty data directory, form a new cluster if no node in `join` answers within five seconds. This is for
        /// trials, and needs `insecure`.
        pub form_if_alone: bool,
        /// The data directories of other nodes on this machine, separated by commas. `form_if_alone` forms no cluster if
        /// one of them holds a node, even if that node is not running.
        pub other_data_dirs: Option<String>,
        /// Join only to serve requests. The node holds no shards and does not vote. It joins as a new node at each start,
        /// and leaves when it stops.
        pub serve_only: bool,
        /// After an upgrade, keep the data readable for the previous program until you run `andante cluster finalize`.
        pub hold_upgrade: bool,
        /// The join token that `andante access join-token` prints.
        pub join_token: Option<Secret>,
        /// A file that contains the join token.
        pub join_token_file: Option<PathBuf>,
        /// Whether clients must use TLS: on, off or auto. Auto means on, unless `grpc` is a loopback address or
        /// `insecure` is set.
        pub tls: Switch,
        /// A PEM file with the certificate that the node shows to clients. The node reloads it when it changes. If
        /// unset, the cluster issues a certificate itself.
        pub tls_cert: Option<PathBuf>,
        /// A PEM file with the private key for `tls_cert`.
        pub tls_key: Option<PathBuf>,
        /// Additional host names and IP addresses to put in the certificate that the cluster issues, separated by
        /// commas. The console of a node without access tokens also answers under these names.
        pub tls_names: Option<String>,
        /// Whether clients must send an access token: on, off or auto. Auto works as it does for `tls`, and `console_url`
        /// also turns it on.
        pub auth: Switch,
        /// Let other machines use all three ports without TLS or authentication. Use it only in a trusted network.
        pub insecure: bool,
        /// Allow `http` to be an address that other machines can reach. That port has no TLS or authentication.
        pub insecure_http: bool,
        /// The number of shards of a new cluster, from 1 to 256. It cannot be changed later. If unset, a new cluster
        /// gets 16.
        pub shards: Option<u32>,
        /// The maximum number of lasting client connections. Further clients take turns on a few spare ones.
        pub max_connections: u32,
        /// The node gracefully closes a client's connection after about this time. The client reconnects, which spreads
        /// the load again after a restart. 0 means never.
        pub max_connection_age_ms: u64,
        /// How long a stopping node waits for running requests to finish.
        pub drain_ms: u64,
        /// The format of log lines: text or json.
        pub log_format: LogFormat,
        /// Which log lines to write, such as `info,andante=debug`.
        pub log_filter: String,
        /// The OpenTelemetry collector that receives traces by OTLP over gRPC, such as `http://127.0.0.1:4317`. If
        /// unset, the node uses `OTEL_EXPORTER_OTLP_ENDPOINT`. Without either, it sends no traces.
        pub otlp_endpoint: Option<String>,
        /// Pacing, allowances and limits.
        pub settings: Settings,
    }
}

/// On, off, or as the rest of the configuration suggests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Switch {
    /// On, unless the node listens for clients on a loopback address or `insecure` is set.
    Auto,
    /// Always on.
    #[value(aliases = ["true", "yes", "1"])]
    On,
    /// Always off.
    #[value(aliases = ["false", "no", "0"])]
    Off,
}

impl Switch {
    /// Its name in configurations.
    pub fn name(self) -> &'static str {
        match self {
            Switch::Auto => "auto",
            Switch::On => "on",
            Switch::Off => "off",
        }
    }
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text for people.
    Text,
    /// One JSON object per line.
    Json,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("./andante-data"),
            grpc: SocketAddr::from(([127, 0, 0, 1], 7400)),
            console: true,
            console_url: None,
            sign_on_secret_file: None,
            sign_on_groups_file: None,
            sign_on_user_header: "X-Forwarded-Email".to_owned(),
            sign_on_groups_header: "X-Forwarded-Groups".to_owned(),
            sign_on_groups_separator: ",".to_owned(),
            http: SocketAddr::from(([127, 0, 0, 1], 7401)),
            peer: SocketAddr::from(([127, 0, 0, 1], 7402)),
            advertise: None,
            zone: None,
            join: None,
            form: false,
            form_if_alone: false,
            other_data_dirs: None,
            serve_only: false,
            hold_upgrade: false,
            join_token: None,
            join_token_file: None,
            tls: Switch::Auto,
            tls_cert: None,
            tls_key: None,
            tls_names: None,
            auth: Switch::Auto,
            insecure: false,
            insecure_http: false,
            shards: None,
            max_connections: 16_384,
            max_connection_age_ms: 300_000,
            drain_ms: 10_000,
            log_format: LogFormat::Text,
            // Most warnings of openraft are about ordinary elections.
            log_filter: "info,openraft=error,ractor=warn".to_owned(),
            otlp_endpoint: None,
            settings: Settings::default(),
        }
    }
}

/// Why a configuration can't be used. Nothing was started.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ConfigError {
    /// A file or a value could not be read.
    #[error("{0}")]
    Unreadable(String),
    /// A value is out of its limits or contradicts another one.
    #[error("{field}: {reason}")]
    Invalid {
        /// The value's key.
        field: String,
        /// What is wrong and what would be right.
        reason: String,
    },
}

impl Config {
    /// Checks each value and how they fit together.
    ///
    /// # Errors
    /// The first problem.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.data_dir.as_os_str().is_empty() {
            return invalid("data_dir", "must not be empty");
        }
        self.validate_security()?;
        self.validate_console()?;
        if self.grpc == self.http && self.grpc.port() != 0 {
            return invalid("http", format!("must differ from grpc, but both are {}", self.grpc));
        }
        for (field, addr) in [("grpc", self.grpc), ("http", self.http)] {
            if self.peer == addr && addr.port() != 0 {
                return invalid("peer", format!("must differ from {field}, but both are {addr}"));
            }
        }
        match &self.advertise {
            Some(address) if !is_host_and_port(address) => {
                return invalid("advertise", format!("{address:?} is not an address. Write it as host:port"));
            }
            None if self.peer.ip().is_unspecified() => {
                return invalid(
                    "advertise",
                    format!(
                        "must be set, because other nodes cannot connect to the wildcard address {} in `peer`",
                        self.peer
                    ),
                );
            }
            _ => {}
        }
        if self.zone.as_ref().is_some_and(|zone| zone.len() > ZONE_BYTES_MAX) {
            return invalid("zone", format!("must be at most {ZONE_BYTES_MAX} bytes long"));
        }
        let joins = self.join_addresses();
        if joins.len() > JOIN_ADDRESSES_MAX {
            return invalid(
                "join",
                format!("must name at most {JOIN_ADDRESSES_MAX} addresses, but names {}", joins.len()),
            );
        }
        if let Some(bad) = joins.iter().find(|address| !is_host_and_port(address)) {
            return invalid(
                "join",
                format!("{bad:?} is not an address. Write each address as host:port, and separate them with commas"),
            );
        }
        if self.form_if_alone && (self.form || joins.is_empty() || !self.insecure) {
            return invalid("form_if_alone", "needs `join` and `insecure`, and must not be set together with `form`");
        }
        if self.serve_only && (self.form || self.form_if_alone || joins.is_empty()) {
            return invalid(
                "serve_only",
                "needs `join`, and cannot be used with `form` or `form_if_alone`, because such a node holds no shards",
            );
        }
        if self.join_token.is_some() && self.join_token_file.is_some() {
            return invalid("join_token_file", "must not be set together with join_token");
        }
        if let Some(shards) = self.shards
            && !(1..=MAX_SHARDS).contains(&shards)
        {
            return invalid("shards", format!("must be from 1 to {MAX_SHARDS}, but is {shards}"));
        }
        if !(1..=MAX_CONNECTIONS).contains(&self.max_connections) {
            return invalid(
                "max_connections",
                format!("must be from 1 to {MAX_CONNECTIONS}, but is {}", self.max_connections),
            );
        }
        if self.max_connection_age_ms != 0
            && !(MIN_CONNECTION_AGE_MS..=MAX_CONNECTION_AGE_MS).contains(&self.max_connection_age_ms)
        {
            let limits = format!("{MIN_CONNECTION_AGE_MS} to {MAX_CONNECTION_AGE_MS}");
            let age_ms = self.max_connection_age_ms;
            return invalid("max_connection_age_ms", format!("must be 0 or from {limits}, but is {age_ms}"));
        }
        if self.drain_ms > MAX_DRAIN_MS {
            return invalid("drain_ms", format!("must be at most {MAX_DRAIN_MS}, but is {}", self.drain_ms));
        }
        self.validate_log_filter()?;
        if let Some(endpoint) = &self.otlp_endpoint {
            match endpoint.parse::<http::Uri>() {
                Ok(uri) if matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some() => {}
                _ => {
                    return invalid(
                        "otlp_endpoint",
                        format!("{:?} is not a URL such as http://127.0.0.1:4317", without_secrets(endpoint)),
                    );
                }
            }
        }
        self.settings
            .validate()
            .map_err(|e| ConfigError::Invalid { field: format!("settings.{}", e.field), reason: e.reason })
    }
}

impl Config {
    /// The filter of log lines, for `EnvFilter`.
    pub fn log_directives(&self) -> String {
        // Spaces around a directive would belong to its name.
        self.log_filter.split(',').map(str::trim).collect::<Vec<_>>().join(",")
    }

    fn validate_log_filter(&self) -> Result<(), ConfigError> {
        let directives = self.log_directives();
        let levels = "The levels are off, error, warn, info, debug and trace. An example is info,andante=debug";
        if let Err(e) = tracing_subscriber::EnvFilter::try_new(&directives) {
            return invalid("log_filter", format!("{:?} is not a valid filter: {e}. {levels}", self.log_filter));
        }
        // A misspelt level would be the name of a crate that logs nothing.
        let is_known = |directive: &&str| {
            let name = directive.split("::").next().unwrap_or_default();
            directive.contains(['=', '['])
                || directive.parse::<LevelFilter>().is_ok()
                || CRATES_THAT_LOG.iter().any(|known| name.starts_with(known))
        };
        match directives.split(',').find(|directive| !directive.is_empty() && !is_known(directive)) {
            Some(unknown) => {
                invalid("log_filter", format!("{unknown:?} is neither a log level nor a known module. {levels}"))
            }
            None => Ok(()),
        }
    }
}

/// A value that can't be used.
fn invalid(field: &str, reason: impl Into<String>) -> Result<(), ConfigError> {
    Err(ConfigError::Invalid { field: field.to_owned(), reason: reason.into() })
}

/// Transport security and authentication.
impl Config {
    /// Whether gRPC is behind TLS.
    pub fn tls_on(&self) -> bool {
        self.resolve(self.tls)
    }

    /// Whether every call needs an access token.
    pub fn auth_on(&self) -> bool {
        // A proxy lets other machines reach a loopback address.
        let is_proxied = self.auth == Switch::Auto && self.console_url.is_some() && !self.insecure;
        is_proxied || self.resolve(self.auth)
    }

    fn resolve(&self, switch: Switch) -> bool {
        match switch {
            Switch::On => true,
            Switch::Off => false,
            Switch::Auto => !self.grpc.ip().is_loopback() && !self.insecure,
        }
    }

    /// Names and addresses by which clients reach this node, for its certificate.
    pub fn certificate_names(&self) -> Vec<String> {
        let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
        if !self.grpc.ip().is_unspecified() {
            names.push(self.grpc.ip().to_string());
        }
        let advertised = self.advertise.iter().filter_map(|address| address.rsplit_once(':'));
        names.extend(advertised.map(|(host, _)| host.trim_matches(['[', ']']).to_owned()));
        names.extend(self.tls_names());
        let mut seen = std::collections::HashSet::new();
        names.retain(|name| seen.insert(name.clone()));
        names
    }

    fn tls_names(&self) -> impl Iterator<Item = String> + '_ {
        self.tls_names.iter().flat_map(|names| value::list(names))
    }

    fn validate_security(&self) -> Result<(), ConfigError> {
        if !self.insecure {
            let grpc = self.grpc;
            let exposed = !grpc.ip().is_loopback();
            for (field, what, on) in [("tls", "TLS", self.tls_on()), ("auth", "authentication", self.auth_on())] {
                if exposed && !on {
                    return invalid(
                        field,
                        format!(
                            "must not be off, because other machines can reach the grpc address {grpc}. Listen on \
                             127.0.0.1, or set `insecure` (--insecure) to run without {what} in a trusted network"
                        ),
                    );
                }
            }
            if !self.http.ip().is_loopback() && !self.insecure_http {
                return invalid(
                    "http",
                    format!(
                        "other machines can reach {}, and this port has no TLS or authentication. Listen on \
                         127.0.0.1, or set `insecure_http` (--insecure-http) to let them read metrics and health \
                         checks",
                        self.http
                    ),
                );
            }
        }
        match (&self.tls_cert, &self.tls_key) {
            (Some(_), None) => return invalid("tls_key", "must be set together with tls_cert"),
            (None, Some(_)) => return invalid("tls_cert", "must be set together with tls_key"),
            (Some(_), Some(_)) if !self.tls_on() => {
                return invalid("tls_cert", "has no effect while TLS is off. Set `tls = \"on\"` (--tls on)");
            }
            (None, None) if self.insecure && self.tls_on() => {
                return invalid(
                    "tls_cert",
                    "must be set together with tls_key, because a cluster that runs with `insecure` cannot issue \
                     certificates",
                );
            }
            _ => {}
        }
        let names: Vec<String> = self.tls_names().collect();
        if names.len() > TLS_NAMES_MAX {
            return invalid("tls_names", format!("must list at most {TLS_NAMES_MAX} names, but lists {}", names.len()));
        }
        let is_name = |name: &String| rustls::pki_types::ServerName::try_from(name.as_str()).is_ok();
        match names.iter().find(|name| !is_name(name)) {
            Some(bad) => invalid("tls_names", format!("{bad:?} is neither a host name nor an IP address")),
            None => Ok(()),
        }
    }
}

impl Config {
    /// Whether clients and other nodes reach this one only on its own machine.
    pub fn is_private(&self) -> bool {
        self.grpc.ip().is_loopback() && self.peer.ip().is_loopback()
    }

    /// The addresses in `join`.
    pub fn join_addresses(&self) -> Vec<String> {
        self.join.iter().flat_map(|join| value::list(join)).collect()
    }
}

/// A value that is never shown.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// The value itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(value: String) -> Self {
        Secret(value)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("(secret)")
    }
}

/// Whether a text is one `host:port`, with any host. URLs and lists of addresses are rejected.
fn is_host_and_port(text: &str) -> bool {
    let is_foreign = |c: char| c.is_whitespace() || matches!(c, '/' | ',' | ';');
    let is_host = |host: &str| !host.is_empty() && !host.contains(is_foreign);
    text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|p| p > 0))
}

/// Returns a URL without the user name, the password and the query that it may contain, for logs and messages.
pub(crate) fn without_secrets(url: &str) -> String {
    hide_secrets(url, url)
}

/// Removes the secret parts of `url` from a text, such as an error that repeats the URL.
pub(crate) fn hide_secrets(text: &str, url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (user, address) = rest.rsplit_once('@').unwrap_or(("", rest));
    // An @ after a question mark belongs either to the password or to the query, so both sides of it are hidden.
    let query =
        if user.contains('?') { address } else { address.split_once(['?', '#']).map_or("", |(_, query)| query) };
    let text = if user.is_empty() { text.to_owned() } else { text.replace(&format!("{user}@"), "***@") };
    if query.is_empty() {
        text
    } else {
        ["?", "#", "@"].iter().fold(text, |text, mark| text.replace(&format!("{mark}{query}"), &format!("{mark}***")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_shown_without_its_secrets() {
        assert_eq!(without_secrets("https://anna:p@ss/w@collector:4317"), "https://***@collector:4317");
        assert_eq!(without_secrets("anna:secret@collector"), "***@collector");
        assert_eq!(without_secrets("http://collector:4317"), "http://collector:4317");
        assert_eq!(without_secrets("https://anna:pw@collector/v1?key=secret"), "https://***@collector/v1?***");
        assert_eq!(without_secrets("https://collector/v1?user=a@b&key=secret"), "https://***@***");
        let error = hide_secrets("cannot reach http://c/?key=secret/v1/traces", "http://c/?key=secret");
        assert_eq!(error, "cannot reach http://c/?***/v1/traces");
    }

    #[test]
    fn the_default_configuration_is_valid() {
        assert_eq!(Config::default().validate(), Ok(()));
    }

    #[test]
    fn every_value_out_of_its_limits_is_named() {
        type Change = fn(&mut Config);
        let cases: [(&str, Change); 32] = [
            ("tls_cert", |c| (c.tls, c.insecure) = (Switch::On, true)),
            ("data_dir", |c| c.data_dir = PathBuf::new()),
            ("tls", |c| (c.grpc, c.tls) = ("0.0.0.0:7400".parse().unwrap(), Switch::Off)),
            ("auth", |c| (c.grpc, c.auth) = ("0.0.0.0:7400".parse().unwrap(), Switch::Off)),
            ("tls_key", |c| (c.tls, c.tls_cert) = (Switch::On, Some("c".into()))),
            ("tls_cert", |c| (c.tls, c.tls_key) = (Switch::On, Some("k".into()))),
            ("tls_cert", |c| (c.tls_cert, c.tls_key) = (Some("c".into()), Some("k".into()))),
            ("tls_names", |c| c.tls_names = Some("a.example, b c".to_owned())),
            ("tls_names", |c| c.tls_names = Some("a,".repeat(33))),
            ("http", |c| c.http = "[::]:7401".parse().unwrap()),
            ("http", |c| c.http = c.grpc),
            ("peer", |c| c.peer = c.grpc),
            ("advertise", |c| c.advertise = Some("here".to_owned())),
            ("zone", |c| c.zone = Some("z".repeat(64))),
            ("advertise", |c| (c.peer, c.insecure) = ("0.0.0.0:7402".parse().unwrap(), true)),
            ("advertise", |c| c.advertise = Some("http://here:1".to_owned())),
            ("join", |c| c.join = Some("a:1,b".to_owned())),
            ("join", |c| c.join = Some("a:1 b:1".to_owned())),
            ("join", |c| c.join = Some("a:1,".repeat(65))),
            ("join_token_file", |c| {
                c.join_token = Some(Secret("x".to_owned()));
                c.join_token_file = Some("token".into());
            }),
            ("form_if_alone", |c| (c.form_if_alone, c.insecure) = (true, true)),
            ("form_if_alone", |c| (c.form_if_alone, c.join) = (true, Some("a:1".to_owned()))),
            ("shards", |c| c.shards = Some(0)),
            ("shards", |c| c.shards = Some(1_025)),
            ("max_connections", |c| c.max_connections = 0),
            ("drain_ms", |c| c.drain_ms = 600_001),
            ("max_connection_age_ms", |c| c.max_connection_age_ms = 300),
            ("log_filter", |c| c.log_filter = "andante=loud".to_owned()),
            ("log_filter", |c| c.log_filter = "inf0".to_owned()),
            ("log_filter", |c| c.log_filter = "warning,andante=debug".to_owned()),
            ("log_filter", |c| c.log_filter = "info, verbose".to_owned()),
            ("otlp_endpoint", |c| c.otlp_endpoint = Some("127.0.0.1:4317".to_owned())),
        ];
        for (expected, change) in cases {
            let mut config = Config::default();
            change(&mut config);
            match config.validate() {
                Err(ConfigError::Invalid { field, .. }) => assert_eq!(field, expected),
                other => panic!("{expected}: {other:?}"),
            }
        }
    }

    #[test]
    fn filters_name_levels_and_crates_in_any_way_that_works() {
        for filter in [
            "info",
            "INFO",
            "3",
            "",
            "info,",
            "info, andante=debug",
            "warn,andante_router=trace",
            "andante",
            "openraft::core",
            "[rpc{method=\"Score\"}]=debug",
        ] {
            let config = Config { log_filter: filter.to_owned(), ..Config::default() };
            assert_eq!(config.validate(), Ok(()), "{filter}");
        }
    }

    #[test]
    fn a_setting_out_of_its_limits_is_named_with_its_path() {
        let mut config = Config::default();
        config.settings.tick_ms = 1;
        assert_eq!(
            config.validate().unwrap_err().to_string(),
            "settings.tick_ms: must be from 10 ms to 1000 ms, but is 1 ms"
        );
    }

    #[test]
    fn beyond_loopback_clients_need_tls_and_a_token_unless_somebody_insists() {
        let of = |grpc: &str, insecure| {
            let config = Config { grpc: grpc.parse().unwrap(), insecure, ..Config::default() };
            assert_eq!(config.validate(), Ok(()));
            (config.tls_on(), config.auth_on())
        };
        assert_eq!(of("127.0.0.1:7400", false), (false, false));
        assert_eq!(of("[::1]:7400", false), (false, false));
        assert_eq!(of("0.0.0.0:7400", false), (true, true));
        assert_eq!(of("192.0.2.1:7400", false), (true, true));
        assert_eq!(of("192.0.2.1:7400", true), (false, false));
        let asked = Config { tls: Switch::On, auth: Switch::On, ..Config::default() };
        assert_eq!((asked.validate(), asked.tls_on(), asked.auth_on()), (Ok(()), true, true));
    }

    #[test]
    fn a_console_behind_a_proxy_needs_a_login_even_on_a_loopback_address() {
        let proxied = Config { console_url: Some("https://tools.example/andante".into()), ..Config::default() };
        assert_eq!((proxied.validate(), proxied.tls_on(), proxied.auth_on()), (Ok(()), false, true));
        assert!(!Config { auth: Switch::Off, ..proxied }.auth_on());
    }

    #[test]
    fn metrics_beyond_loopback_need_a_word_of_their_own() {
        let config = Config { http: "0.0.0.0:7401".parse().unwrap(), ..Config::default() };
        assert!(config.validate().unwrap_err().to_string().contains("--insecure-http"));
        assert_eq!(Config { insecure_http: true, ..config }.validate(), Ok(()));
    }

    #[test]
    fn the_refusal_of_an_open_address_says_why_and_what_to_do() {
        let config = Config { grpc: "192.0.2.1:7400".parse().unwrap(), tls: Switch::Off, ..Config::default() };
        let error = config.validate().unwrap_err().to_string();
        assert!(error.contains("other machines") && error.contains("--insecure"), "{error}");
    }

    #[test]
    fn a_certificate_names_whatever_clients_may_call_the_node() {
        let config = Config {
            grpc: "192.0.2.1:7400".parse().unwrap(),
            advertise: Some("[2001:db8::1]:7402".to_owned()),
            tls_names: Some("andante.example.org, 127.0.0.1".to_owned()),
            ..Config::default()
        };
        let names = ["localhost", "127.0.0.1", "::1", "192.0.2.1", "2001:db8::1", "andante.example.org"];
        assert_eq!(config.certificate_names(), names);
        let all = Config { grpc: "0.0.0.0:7400".parse().unwrap(), ..Config::default() };
        assert!(!all.certificate_names().contains(&"0.0.0.0".to_owned()));
    }
}
