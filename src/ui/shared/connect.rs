//! How commands reach a node.

use std::{
    convert::Infallible,
    env::var_os,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use andante_base::config::Secret;
use andante_client::{ADDRESSES_MAX, Authority, Client, ClientConfig, ConfigError, Deadlines, Reread};
use andante_cluster::env::{Rng as _, SystemRng};
use andante_formats::{FileError, text, value};

use super::{
    failure::{Failure, UNAVAILABLE},
    typed,
};

/// Largest file with a token or certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where a node listens that is not configured otherwise.
const ADDRESS: &str = "127.0.0.1:7400";

/// The heading of these options in the help.
const HEADING: &str = "Connection options";

/// Addresses and credentials.
#[derive(Debug, Clone, clap::Args)]
pub struct Reach {
    /// The addresses of one or more nodes, as host:port or URL. Any node can answer for the whole cluster.
    #[arg(long, env = "ANDANTE_ADDR", default_value = ADDRESS, value_name = "ADDR,...", help_heading = HEADING)]
    addr: Vec<String>,
    /// The access token. Other users of this machine can see command lines, so prefer --token-file or the environment
    /// variable ANDANTE_TOKEN.
    #[arg(long, value_parser = secret, help_heading = HEADING)]
    token: Option<Secret>,
    /// Read the access token from this file. You can also set the environment variable ANDANTE_TOKEN_FILE.
    #[arg(long, value_name = "FILE", conflicts_with = "token", help_heading = HEADING)]
    token_file: Option<PathBuf>,
    /// Connect with TLS and trust the certificate authority in this PEM file. `andante access ca` fetches it.
    #[arg(long, env = "ANDANTE_CA", value_name = "FILE", value_parser = typed::path(), help_heading = HEADING)]
    ca: Option<PathBuf>,
}

fn secret(text: &str) -> Result<Secret, Infallible> {
    Ok(Secret::from(text.to_owned()))
}

fn read_pem(file: &Path) -> Result<String, Failure> {
    text::read(file, FILE_BYTES_MAX).map_err(|error| match error {
        FileError::NoText { path, .. } => {
            let path = path.display();
            Failure::usage(format!(
                "--ca: {path} is not a PEM file. If it is in DER format, convert it with `openssl x509 -inform der -in \
                 {path}`"
            ))
        }
        error => Failure::other(error.to_string()),
    })
}

/// Lets a running command read a file again. A pipe, such as standard input, can be read only once.
fn reread(file: &Path) -> Option<Reread> {
    let file = file.is_file().then(|| file.to_owned())?;
    Some(Arc::new(move || text::read(&file, FILE_BYTES_MAX).ok()))
}

/// Where the access token is.
#[derive(Debug, Clone, Default)]
struct TokenSource {
    text: Option<Secret>,
    file: Option<PathBuf>,
}

impl TokenSource {
    /// That of the variables ANDANTE_TOKEN and ANDANTE_TOKEN_FILE. They are not clap's: there a flag would contradict
    /// the other flag's variable.
    fn of_variables(text: Option<OsString>, file: Option<OsString>) -> Result<Self, Failure> {
        let [text, file] = [text, file].map(|variable| variable.filter(|value| !value.is_empty()));
        if text.is_some() && file.is_some() {
            let both = "ANDANTE_TOKEN and ANDANTE_TOKEN_FILE are both set. Unset one of them, or use --token-file";
            return Err(Failure::usage(both));
        }
        let text = text.map(|text| Secret::from(text.to_string_lossy().into_owned()));
        Ok(Self { text, file: file.map(PathBuf::from) })
    }

    fn read(&self) -> anyhow::Result<Option<String>> {
        Ok(match (&self.text, &self.file) {
            (Some(token), _) => Some(token.reveal().to_owned()),
            (None, Some(file)) => Some(text::read(file, FILE_BYTES_MAX)?.trim().to_owned()),
            (None, None) => None,
        })
    }
}

impl Reach {
    /// An empty variable counts as unset.
    fn addresses(&self) -> Vec<String> {
        match self.addr.as_slice() {
            [empty] if empty.trim().is_empty() => vec![ADDRESS.to_owned()],
            addresses => addresses.iter().flat_map(|typed| value::list(typed)).collect(),
        }
    }

    fn ca(&self) -> Option<&Path> {
        self.ca.as_deref().filter(|file| !file.as_os_str().is_empty())
    }

    fn token_source(&self) -> Result<TokenSource, Failure> {
        match (&self.token, &self.token_file) {
            (None, None) => TokenSource::of_variables(var_os("ANDANTE_TOKEN"), var_os("ANDANTE_TOKEN_FILE")),
            (text, file) => Ok(TokenSource { text: text.clone(), file: file.clone() }),
        }
    }

    /// The client's configuration.
    pub fn config(&self) -> anyhow::Result<ClientConfig> {
        let source = self.token_source()?;
        let token = source.read()?;
        let ca_pem = self.ca().map(read_pem).transpose()?;
        let ca_pem = ca_pem.map(String::into_bytes);
        let [reread_token, reread_ca] = [source.file.as_deref(), self.ca()].map(|file| reread(file?));
        Ok(ClientConfig {
            token,
            ca_pem,
            reread_token,
            reread_ca,
            fail_fast: true,
            ..ClientConfig::new(self.addresses())
        })
    }

    /// The authority of the first node that answers with TLS, unless --ca says whom to trust. Whether it is the right
    /// one, nobody has checked. `None`: the nodes do not use TLS.
    async fn presented_authority(&self) -> Result<Option<Authority>, Failure> {
        let mut unreached = Vec::new();
        for address in self.addresses().iter().filter(|_| self.ca().is_none()) {
            match Authority::presented(address).await {
                Ok(authority) => return Ok(Some(authority)),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(None),
                Err(error) => unreached.push(format!("{address} ({error})")),
            }
        }
        match unreached.join(", ") {
            none if none.is_empty() => Ok(None),
            all => {
                let text = format!("no node answers at {all}; is `andante node` running there?");
                Err(Failure::new(UNAVAILABLE, text))
            }
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        let flag = match error {
            ConfigError::AddressCount(_) | ConfigError::Address { .. } => "--addr",
            ConfigError::NoCa(_) | ConfigError::Ca(_) => "--ca",
            ConfigError::Token | ConfigError::TokenInClear(_) => "--token",
            ConfigError::Deadline => "--timeout",
        };
        Failure::usage(format!("{flag}: {error}"))
    }
}

/// Options of all commands that call a node.
#[derive(Debug, Clone, clap::Args)]
pub struct Common {
    #[command(flatten)]
    reach: Reach,
    /// Print JSON instead of text.
    #[arg(long)]
    pub json: bool,
    /// How long to wait for each call to the cluster, such as 5s. The default is in milliseconds.
    #[arg(long = "timeout", value_name = "TIME")]
    #[arg(default_value_t = 10_000, value_parser = typed::milliseconds_within::<1, 600_000>)]
    #[arg(help_heading = HEADING)]
    timeout_ms: u64,
}

impl Common {
    /// A client of the nodes; it connects at its first call.
    pub fn client(&self) -> anyhow::Result<Client> {
        self.connect(self.reach.config()?)
    }

    /// The addresses, in the order of [`Common::clients`].
    pub fn addresses(&self) -> Vec<String> {
        self.reach.addresses()
    }

    /// One client for each address.
    pub fn clients(&self) -> anyhow::Result<Vec<Client>> {
        let config = self.reach.config()?;
        if !(2..=ADDRESSES_MAX).contains(&config.addresses.len()) {
            return Ok(vec![self.connect(config)?]);
        }
        config
            .addresses
            .iter()
            .map(|address| self.connect(ClientConfig { addresses: vec![address.clone()], ..config.clone() }))
            .collect()
    }

    fn connect(&self, config: ClientConfig) -> anyhow::Result<Client> {
        let deadlines = Deadlines::each(Duration::from_millis(self.timeout_ms));
        Ok(Client::production(ClientConfig { deadlines, ..config }).map_err(Failure::from)?)
    }

    /// The authorities in the file that --ca names, or none if it is a pipe.
    pub fn trusted_authorities(&self) -> Result<Vec<Authority>, Failure> {
        let pem = self.reach.ca().filter(|file| file.is_file()).map(read_pem).transpose()?;
        Ok(Authority::all_from_pem(pem.unwrap_or_default().as_bytes())?)
    }

    /// See [`Reach::presented_authority`].
    pub async fn presented_authority(&self) -> Result<Option<Authority>, Failure> {
        self.reach.presented_authority().await
    }
}

/// An id for a write without one.
pub fn new_request_id() -> String {
    format!("cli-{:016x}", SystemRng.u64())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(flatten)]
        common: Common,
    }

    fn parse(args: &[&str]) -> Common {
        Cli::try_parse_from(std::iter::once("cli").chain(args.iter().copied())).unwrap().common
    }

    #[test]
    fn several_addresses_are_separated() {
        for typed in [&["--addr", "a:1,http://b:2", "--addr", "c:3"][..], &["--addr", " a:1, http://b:2 ;c:3,"]] {
            assert_eq!(parse(typed).reach.addresses(), ["a:1", "http://b:2", "c:3"], "{typed:?}");
        }
    }

    #[test]
    fn empty_variables_count_as_unset() {
        let reach = parse(&["--addr", "", "--ca", ""]).reach;
        assert_eq!(reach.addresses(), [ADDRESS]);
        assert!(reach.config().unwrap().ca_pem.is_none());
    }

    #[tokio::test]
    async fn an_error_names_its_flag_and_never_shows_the_token() {
        let missing = ["--ca", "/no/such/file"];
        let table: [(&[&str], &str); 5] = [
            (&["--addr", "nowhere"], "--addr: invalid address \"nowhere\""),
            (&["--addr", "https://a:1"], "--ca: https://a:1 uses TLS"),
            (&["--addr", "a:1", "--token", "s3cret"], "--token: an access token requires TLS, but http://a:1 has none"),
            (&["--token", "s3 cret"], "--token: the access token is invalid"),
            (&missing, "/no/such/file"),
        ];
        for (args, expected) in table {
            let common = parse(args);
            let error = common.client().unwrap_err().to_string();
            assert!(error.contains(expected), "{args:?}: {error}");
            assert!(!error.contains("s3") && !format!("{common:?}").contains("s3"), "{error} {common:?}");
        }
    }

    #[test]
    fn an_authority_is_a_pem_or_none() {
        assert_eq!(parse(&["--ca", ""]).reach.config().unwrap().ca_pem, None);
        let der = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&der, b"\x30\x82\x01\xbe\x30\x82").unwrap();
        let error = parse(&["--ca", der.path().to_str().unwrap()]).reach.config().unwrap_err().to_string();
        assert!(error.contains("openssl x509 -inform der"), "{error}");
    }

    #[test]
    fn a_token_may_be_in_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16 = "\u{feff}s3cret\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [b"s3cret\n".to_vec(), utf16] {
            std::fs::write(&file, bytes).unwrap();
            let config = parse(&["--token-file", file.path().to_str().unwrap()]).reach.config().unwrap();
            assert_eq!(config.token.as_deref(), Some("s3cret"));
        }
    }

    #[test]
    fn the_environment_has_a_token_or_its_file_but_not_both() {
        let of = |text: &str, file: &str| TokenSource::of_variables(Some(text.into()), Some(file.into()));
        assert_eq!(of("s3cret", "").unwrap().read().unwrap().as_deref(), Some("s3cret"));
        assert_eq!(of("", "a.token").unwrap().file, Some(PathBuf::from("a.token")));
        assert!(of("", "").unwrap().read().unwrap().is_none());
        let both = of("s3cret", "a.token").unwrap_err().to_string();
        assert!(both.contains("both set") && !both.contains("s3cret"), "{both}");
    }
}
