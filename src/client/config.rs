//! The configuration: addresses, credentials, deadlines, retries.

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use rustls::{
    ConfigBuilder, WantsVerifier,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use tonic::metadata::{Ascii, MetadataValue};

/// Most addresses of one client. Each costs a connection.
pub const ADDRESSES_MAX: usize = 64;

/// Returns the current text of a credential, for example from its file. The client calls it on its own tasks, so it
/// must be quick. After `None` or an invalid text, the client keeps the credential that it has.
pub type Reread = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// The configuration of a [`Client`](super::Client).
#[derive(Clone, Default)]
pub struct ClientConfig {
    /// The nodes' addresses: `host:port` (with TLS if `ca_pem` is set) or a URL with `http` or `https`. 1 to 64; any
    /// node answers any call, so a few nodes are enough. The client uses every IP address of a name, and looks the
    /// name up again every ten seconds.
    pub addresses: Vec<String>,
    /// The access token, sent with every call. Requires TLS, except to this machine.
    pub token: Option<String>,
    /// The authorities that sign the nodes' certificates, as PEM. Required for TLS. [`Authority`](super::Authority)
    /// fetches a cluster's.
    pub ca_pem: Option<Vec<u8>>,
    /// Called when a node refuses `token`. If it returns another token, the client repeats the call with that one.
    pub reread_token: Option<Reread>,
    /// Called before each new connection, for the authorities that replace `ca_pem`.
    pub reread_ca: Option<Reread>,
    /// Deadlines of the calls.
    pub deadlines: Deadlines,
    /// If no address accepts a connection: fail after one attempt at each, instead of retrying until the deadline. For
    /// interactive use.
    pub fail_fast: bool,
}

impl ClientConfig {
    /// These addresses, and defaults for the rest.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Self { addresses: addresses.into_iter().map(Into::into).collect(), ..Self::default() }
    }
}

/// Never shows the token.
impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientConfig")
            .field("addresses", &self.addresses)
            .field("token", &self.token.as_ref().map(|_| "hidden"))
            .field("ca_pem_bytes", &self.ca_pem.as_ref().map(Vec::len))
            .field("deadlines", &self.deadlines)
            .field("fail_fast", &self.fail_fast)
            .finish_non_exhaustive()
    }
}

/// Deadlines of the calls, each for all attempts together. Both the client and the server enforce them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadlines {
    /// A slate, including both calls of [`Client::build_scored_slate`](super::Client::build_scored_slate). A node may use
    /// most of it to wait for a campaign's next allowance.
    pub slate: Duration,
    /// Report.
    pub report: Duration,
    /// Calls about campaigns, the server and the cluster.
    pub campaigns: Duration,
    /// An import as a whole.
    pub import: Duration,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self {
            slate: Duration::from_secs(1),
            report: Duration::from_secs(5),
            campaigns: Duration::from_secs(10),
            // Enough for a million campaigns.
            import: Duration::from_secs(600),
        }
    }
}

impl Deadlines {
    /// One deadline for all calls except an import, which keeps its default.
    pub fn each(deadline: Duration) -> Self {
        Self { slate: deadline, report: deadline, campaigns: deadline, ..Self::default() }
    }
}

/// Why a configuration is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// No address, or too many.
    #[error("1 to {ADDRESSES_MAX} addresses are required, not {0}")]
    AddressCount(usize),
    /// An address is malformed.
    #[error("invalid address {address:?}: {why}. Write it like 127.0.0.1:7400 or https://node-1.example:7400")]
    Address {
        /// The address as configured.
        address: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// TLS without an authority.
    #[error("{0} uses TLS, so the certificate of the cluster's authority is required. `andante access ca` fetches it")]
    NoCa(String),
    /// The PEM has no valid certificate.
    #[error("the authority's certificate is invalid: {0}")]
    Ca(String),
    /// The token is malformed.
    #[error("the access token is invalid: it must be printable ASCII without spaces")]
    Token,
    /// The token would cross the network unencrypted.
    #[error(
        "an access token requires TLS, but {0} has none. Use https with the certificate of the cluster's authority, \
         which `andante access ca` fetches"
    )]
    TokenInClear(String),
    /// A deadline is zero.
    #[error("deadlines must be greater than zero")]
    Deadline,
}

/// One node's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    /// Without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) tls: bool,
}

impl Address {
    pub(super) fn parse(text: &str, has_ca: bool) -> Result<Self, ConfigError> {
        let invalid = |why| ConfigError::Address { address: text.to_owned(), why };
        let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
        let (tls, default_port) = match scheme {
            None => (has_ca, None),
            Some("http") => (false, Some(80)),
            Some("https") => (true, Some(443)),
            Some(_) => return Err(invalid("the scheme must be http or https")),
        };
        let authority = if scheme.is_some() { rest.strip_suffix('/').unwrap_or(rest) } else { rest };
        let authority: http::uri::Authority = authority.parse().map_err(|_| invalid("the host or port is invalid"))?;
        if authority.as_str().contains('@') {
            return Err(invalid("a user name is not allowed"));
        }
        let port = authority.port_u16().or(default_port).ok_or_else(|| invalid("the port is missing"))?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        if host.is_empty() || port == 0 {
            return Err(invalid("the host or port is invalid"));
        }
        Ok(Self { host, port, tls })
    }

    /// `host:port`, with brackets around an IPv6 address.
    pub(super) fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// With the scheme, for messages.
    pub(super) fn url(&self) -> String {
        format!("{}://{}", if self.tls { "https" } else { "http" }, self.authority())
    }

    /// Whether the host is a name that may stand for several nodes.
    pub(super) fn is_name(&self) -> bool {
        self.host != "localhost" && self.host.parse::<IpAddr>().is_err()
    }

    /// Whether the connection never leaves this machine.
    fn is_this_machine(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

/// A valid configuration.
pub(super) struct Checked {
    pub(super) addresses: Vec<Address>,
    /// Only if an address uses TLS.
    pub(super) tls: Option<Arc<rustls::ClientConfig>>,
    /// The header, marked as sensitive.
    pub(super) authorization: Option<MetadataValue<Ascii>>,
}

pub(super) fn check(config: &ClientConfig) -> Result<Checked, ConfigError> {
    let count = config.addresses.len();
    if count == 0 || count > ADDRESSES_MAX {
        return Err(ConfigError::AddressCount(count));
    }
    let parse = |text: &String| Address::parse(text.trim(), config.ca_pem.is_some());
    let addresses = config.addresses.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let Deadlines { slate, report, campaigns, import } = config.deadlines;
    if [slate, report, campaigns, import].iter().any(Duration::is_zero) {
        return Err(ConfigError::Deadline);
    }
    let tls = match (addresses.iter().find(|a| a.tls), &config.ca_pem) {
        (Some(first), None) => return Err(ConfigError::NoCa(first.url())),
        (Some(_), Some(pem)) => Some(tls(pem)?),
        (None, _) => None,
    };
    for address in addresses.iter().filter(|a| a.tls) {
        if ServerName::try_from(address.host.as_str()).is_err() {
            return Err(ConfigError::Address {
                address: address.url(),
                why: "the host is not a valid name in a certificate",
            });
        }
    }
    let authorization = match &config.token {
        None => None,
        Some(token) => {
            if let Some(clear) = addresses.iter().find(|a| !a.tls && !a.is_this_machine()) {
                return Err(ConfigError::TokenInClear(clear.url()));
            }
            Some(authorization(token)?)
        }
    };
    Ok(Checked { addresses, tls, authorization })
}

/// The header for a token, marked as sensitive.
pub(super) fn authorization(token: &str) -> Result<MetadataValue<Ascii>, ConfigError> {
    // Files end with a line end.
    let token = token.trim();
    if token.is_empty() || !token.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(ConfigError::Token);
    }
    let mut value: MetadataValue<Ascii> = format!("Bearer {token}").parse().map_err(|_| ConfigError::Token)?;
    value.set_sensitive(true);
    Ok(value)
}

pub(super) fn tls(pem: &[u8]) -> Result<Arc<rustls::ClientConfig>, ConfigError> {
    let invalid = |why: &dyn fmt::Display| ConfigError::Ca(why.to_string());
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        let certificate = certificate.map_err(|e| invalid(&e))?;
        roots.add(certificate).map_err(|e| invalid(&e))?;
    }
    if roots.is_empty() {
        return Err(ConfigError::Ca("the PEM data contains no certificate".into()));
    }
    let builder = tls_builder().map_err(|e| invalid(&e))?;
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// TLS without a decision whom to trust.
#[allow(deprecated, reason = "Cargo.toml says why Andante uses ring")]
pub(super) fn tls_builder() -> Result<ConfigBuilder<rustls::ClientConfig, WantsVerifier>, rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(config: &ClientConfig) -> ConfigError {
        check(config).err().expect("the configuration is invalid")
    }

    #[test]
    fn addresses_are_read_with_and_without_a_scheme() {
        let of = |host: &str, port, tls| Ok(Address { host: host.into(), port, tls });
        let table = [
            ("127.0.0.1:7400", false, of("127.0.0.1", 7400, false)),
            ("node-1:7400", true, of("node-1", 7400, true)),
            ("http://node-1:7400", true, of("node-1", 7400, false)),
            ("https://node-1/", true, of("node-1", 443, true)),
            ("[::1]:7400", false, of("::1", 7400, false)),
        ];
        for (text, has_ca, expected) in table {
            assert_eq!(Address::parse(text, has_ca), expected, "{text}");
        }
        assert_eq!(Address::parse("[::1]:7400", false).unwrap().url(), "http://[::1]:7400");
        for text in ["", "node-1", "node-1:port", "ftp://node-1:1", "http://a:1/path", "user@node:1", "http://", "a:0"]
        {
            assert!(matches!(Address::parse(text, false), Err(ConfigError::Address { .. })), "{text}");
        }
    }

    #[test]
    fn a_token_requires_tls_except_to_this_machine() {
        let with = |address: &str| ClientConfig { token: Some("s3cret".into()), ..ClientConfig::new([address]) };
        assert!(check(&with("127.0.0.1:1")).is_ok() && check(&with("[::1]:1")).is_ok());
        assert_eq!(refused(&with("node-1:1")), ConfigError::TokenInClear("http://node-1:1".into()));
        let blank = ClientConfig { token: Some("a b".into()), ..ClientConfig::new(["127.0.0.1:1"]) };
        assert_eq!(refused(&blank), ConfigError::Token);
        let line = ClientConfig { token: Some("s3cret\n".into()), ..ClientConfig::new(["127.0.0.1:1"]) };
        assert_eq!(check(&line).ok().unwrap().authorization.unwrap(), "Bearer s3cret");
    }

    #[test]
    fn debug_output_hides_the_token() {
        let config = ClientConfig { token: Some("s3cret".into()), ..ClientConfig::new(["127.0.0.1:1"]) };
        assert!(!format!("{config:?}").contains("s3cret"));
        let header = check(&config).ok().unwrap().authorization.unwrap();
        assert!(!format!("{header:?}").contains("s3cret"));
    }

    #[test]
    fn an_invalid_configuration_is_refused() {
        assert_eq!(refused(&ClientConfig::default()), ConfigError::AddressCount(0));
        assert_eq!(refused(&ClientConfig::new(vec!["a:1"; 65])), ConfigError::AddressCount(65));
        assert_eq!(refused(&ClientConfig::new(["https://a:1"])), ConfigError::NoCa("https://a:1".into()));
        let empty = ClientConfig { ca_pem: Some(b"nothing".to_vec()), ..ClientConfig::new(["a:1"]) };
        assert!(matches!(refused(&empty), ConfigError::Ca(_)));
        let hasty = ClientConfig { deadlines: Deadlines::each(Duration::ZERO), ..ClientConfig::new(["a:1"]) };
        assert_eq!(refused(&hasty), ConfigError::Deadline);
    }
}
