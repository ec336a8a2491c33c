//! The server's certificate for clients: issued by the cluster's authority or read from files, and replaced before it
//! expires, while the server runs.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use andante_cluster::{
    directory::Directory,
    env::{Blocking, Clock, Env},
    security::{Authorities, Authority, NodeCertificate, Validity, client_port_certificate, provider},
};
use anyhow::Context as _;
use arc_swap::{ArcSwap, ArcSwapOption};
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use rustls::{
    ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use sha2::{Digest as _, Sha256};
use tokio::{sync::watch, task::AbortHandle, time::Duration};
use tokio_rustls::TlsAcceptor;

use super::Access;

/// A name in the certificates of all nodes, beside their own ones. Clients that connect to several addresses, or to one
/// that is in no certificate, check this name instead.
const SHARED_NAME: &str = "andante";
/// Interval of checks for a new certificate: replaced files are in use after this time at the latest.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Most certificates in a file: chains are short.
const CHAIN_MAX: usize = 16;
/// Most bytes of a certificate or key file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where the certificate comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateSource {
    /// PEM files, read again whenever they change.
    Files {
        /// The chain, the server's own certificate first.
        certificate: PathBuf,
        /// Its private key.
        key: PathBuf,
    },
    /// The cluster's own authority issues it. Clients trust it with the certificate that `andante access ca` prints.
    Authority {
        /// Host names and IP addresses of the node, besides those of the loopback and `andante`, which all nodes have.
        names: Vec<String>,
    },
}

impl CertificateSource {
    /// Reads the certificate if it is in files, so that a wrong one is found before anything is started.
    ///
    /// # Errors
    /// The files can't be read, have something else, or do not belong together.
    pub fn check(&self) -> anyhow::Result<()> {
        let Self::Files { certificate, key } = self else { return Ok(()) };
        let read = || certified(&read_file(certificate)?, &read_file(key)?, &provider());
        read().map(drop).with_context(|| format!("tls_cert {}, tls_key {}", certificate.display(), key.display()))
    }
}

/// What the node shows to clients.
#[derive(Debug, Clone, Copy)]
pub struct ShownCertificate {
    /// The validity of the node's certificate. Of a chain in a file, it is that of the certificate that expires first.
    pub validity: Option<Validity>,
    /// The revision of the authorities that issued it, or `None` if it comes from a file.
    pub authority_revision: Option<u64>,
}

/// TLS of a listening socket.
pub struct ServerTls {
    config: Arc<ServerConfig>,
    current: Arc<Current>,
    renewer: AbortHandle,
}

impl Drop for ServerTls {
    fn drop(&mut self) {
        self.renewer.abort();
    }
}

impl ServerTls {
    /// Gets the first certificate and renews it from now on.
    ///
    /// # Errors
    /// A file can't be read, certificate and key do not match, or the cluster has no certificate authority.
    pub async fn start(source: CertificateSource, access: &Access, env: &Env) -> anyhow::Result<Self> {
        let host = &access.host;
        let shown = Arc::clone(&access.shown);
        let provider = provider();
        let mut renewal = match source {
            CertificateSource::Files { certificate, key } => Renewal::Files(Files {
                certificate,
                key,
                seen: None,
                blocking: Arc::clone(&env.blocking),
                provider: Arc::clone(&provider),
            }),
            CertificateSource::Authority { names } => Renewal::Issued(Issued {
                names,
                directory: host.directory(),
                at_start: host.mutual_tls().and_then(|mutual| mutual.certificate()),
                seen: None,
                clock: Arc::clone(&env.clock),
            }),
        };
        let first = renewal.check().await?.context("there is no certificate")?;
        let current = Arc::new(Current { certified: ArcSwap::from_pointee(first) });
        renewal.publish(&current, &shown);
        tracing::info!(
            fingerprint = current.fingerprint(),
            "clients should trust the certificate authority with this fingerprint"
        );
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&current) as Arc<dyn ResolvesServerCert>);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let renewed = Arc::clone(&current);
        let renewer = host.tasks().vital("client_certificate", async move {
            loop {
                renewal.wait().await;
                match renewal.check().await {
                    Ok(Some(new)) => {
                        renewed.certified.store(Arc::new(new));
                        renewal.publish(&renewed, &shown);
                        tracing::info!(fingerprint = renewed.fingerprint(), "started to use a new server certificate");
                    }
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!(
                            error = format!("{error:#}"),
                            "could not renew the server certificate. The old one stays in use"
                        );
                    }
                }
            }
        });
        Ok(Self { config: Arc::new(config), current, renewer: renewer.abort_handle() })
    }

    /// Makes TLS handshakes.
    pub fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.config).into()
    }

    /// The fingerprint of the authority that clients have to trust, as `andante access ca` shows it.
    pub fn fingerprint(&self) -> String {
        self.current.fingerprint()
    }
}

/// Presents the current certificate in each handshake.
#[derive(Debug)]
struct Current {
    certified: ArcSwap<CertifiedKey>,
}

impl Current {
    fn fingerprint(&self) -> String {
        // The authority's certificate is the last one, or the only one.
        let digest = self.certified.load().cert.last().map(Sha256::digest).unwrap_or_default();
        format!("SHA256:{}", STANDARD_NO_PAD.encode(digest))
    }
}

impl ResolvesServerCert for Current {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified.load_full())
    }
}

/// Finds new certificates.
enum Renewal {
    Files(Files),
    Issued(Issued),
}

impl Renewal {
    async fn check(&mut self) -> anyhow::Result<Option<CertifiedKey>> {
        match self {
            Self::Files(files) => files.check().await,
            Self::Issued(issued) => issued.check(),
        }
    }

    /// Waits until the next check. A change of the directory may bring another authority.
    async fn wait(&mut self) {
        if let Self::Issued(issued) = self
            && !matches!(tokio::time::timeout(CHECK_EVERY, issued.directory.changed()).await, Ok(Err(_)))
        {
            return;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }

    /// Tells the rest of the node about the certificate that the latest check has found.
    fn publish(&self, current: &Current, shown: &ArcSwapOption<ShownCertificate>) {
        // The cluster's authority is watched on its own.
        let (watched, authority_revision) = match self {
            Self::Files(_) => (CHAIN_MAX, None),
            Self::Issued(issued) => (1, issued.seen.map(|(revision, _)| revision)),
        };
        let certified = current.certified.load();
        let validities = certified.cert.iter().take(watched).filter_map(|certificate| Validity::of(certificate).ok());
        let validity = validities.min_by_key(|validity| validity.not_after_ms);
        shown.store(Some(Arc::new(ShownCertificate { validity, authority_revision })));
    }
}

/// Reads the certificate from files, again when they change.
struct Files {
    certificate: PathBuf,
    key: PathBuf,
    /// SHA-256 of both, as last read.
    seen: Option<[[u8; 32]; 2]>,
    blocking: Arc<dyn Blocking>,
    provider: Arc<CryptoProvider>,
}

impl Files {
    async fn check(&mut self) -> anyhow::Result<Option<CertifiedKey>> {
        let certificate = self.certificate.clone();
        let key = self.key.clone();
        let read = move || anyhow::Ok((read_file(&certificate)?, read_file(&key)?));
        let (chain, secret) = self.blocking.call(read).await.context("reading the files was aborted")??;
        let hashes = [Sha256::digest(&chain).into(), Sha256::digest(&secret).into()];
        if self.seen == Some(hashes) {
            return Ok(None);
        }
        let certified = certified(&chain, &secret, &self.provider);
        let certified = certified
            .with_context(|| format!("tls_cert {}, tls_key {}", self.certificate.display(), self.key.display()))?;
        self.seen = Some(hashes);
        Ok(Some(certified))
    }
}

/// Gets certificates from the cluster's authority: a new one when the old one is due or the authority has changed.
struct Issued {
    names: Vec<String>,
    directory: watch::Receiver<Arc<Directory>>,
    /// The node's certificate for other nodes at the start, whose authorities may be newer than the directory's.
    at_start: Option<Arc<NodeCertificate>>,
    /// The authority's revision in the directory, and when the next certificate is due.
    seen: Option<(u64, u64)>,
    clock: Arc<dyn Clock>,
}

impl Issued {
    fn check(&mut self) -> anyhow::Result<Option<CertifiedKey>> {
        let now_ms = self.clock.now_ms();
        let directory = self.directory.borrow_and_update().clone();
        let setting = Authorities::newest(&directory, self.at_start.as_deref());
        let setting = setting.context("the cluster has no certificate authority")?;
        if self.seen.is_some_and(|(revision, renew_at_ms)| revision == setting.revision && now_ms < renew_at_ms) {
            return Ok(None);
        }
        let authority = Authority::decode(&setting.value)?;
        let names: Vec<String> = self.names.iter().cloned().chain([SHARED_NAME.to_owned()]).collect();
        let issued = client_port_certificate(&authority, &names, now_ms)?;
        self.seen = Some((setting.revision, issued.renew_at_ms()));
        let mut certified = issued.certified_key()?;
        // Whoever does not know the authority yet gets its certificate from here, and compares the fingerprint.
        certified.cert.push(authority.certificate_der().to_vec().into());
        Ok(Some(certified))
    }
}

fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let read = || {
        let file = fs::File::open(path)?;
        if file.metadata()?.len() > FILE_BYTES_MAX {
            return Err(io::Error::other(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
        }
        fs::read(path)
    };
    read().with_context(|| format!("{} can't be read", path.display()))
}

/// Reads a chain and its key, and checks that they match.
fn certified(chain: &[u8], key: &[u8], provider: &CryptoProvider) -> anyhow::Result<CertifiedKey> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain).take(CHAIN_MAX + 1).collect::<Result<_, _>>()?;
    anyhow::ensure!(!chain.is_empty(), "the certificate file contains no certificate in PEM format");
    anyhow::ensure!(chain.len() <= CHAIN_MAX, "the certificate file has more than {CHAIN_MAX} certificates");
    let key = PrivateKeyDer::from_pem_slice(key).context("the key file contains no private key in PEM format")?;
    Ok(CertifiedKey::from_der(chain, key, provider)?)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use andante_cluster::{directory::Setting, env::OsThreads};
    use x509_parser::parse_x509_certificate;

    use super::*;

    #[derive(Default)]
    struct Hand(AtomicU64);

    impl Clock for Hand {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::SeqCst)
        }

        fn monotonic_micros(&self) -> u64 {
            self.now_ms() * 1_000
        }
    }

    #[test]
    fn an_issued_certificate_is_replaced_before_it_ends_and_when_the_authority_is_another() {
        let day_ms = 24 * 3_600_000;
        let clock = Arc::new(Hand::default());
        clock.0.store(1_800_000_000_000, Ordering::SeqCst);
        let with = |revision| {
            let value = Authority::generate([7; 16], clock.now_ms()).unwrap().encode().into();
            let mut directory = Directory::default();
            directory.settings.insert(Authority::SETTING.to_owned(), Setting { value, revision });
            Arc::new(directory)
        };
        let (published, directory) = watch::channel(Arc::default());
        let names = vec!["scores.example".to_owned()];
        let mut issued = Issued { names, directory, at_start: None, seen: None, clock: clock.clone() };
        assert!(issued.check().expect_err("there is no authority").to_string().contains("no certificate authority"));

        published.send_replace(with(1));
        let first = issued.check().unwrap().expect("is new").cert;
        let (_, own) = parse_x509_certificate(&first[0]).unwrap();
        let (_, authority) = parse_x509_certificate(&first[1]).unwrap();
        assert!(authority.is_ca() && own.issuer() == authority.subject(), "the authority's certificate is there, too");
        let names = format!("{:?}", own.subject_alternative_name().unwrap().expect("has names").value);
        assert!(["scores.example", "andante", "localhost"].iter().all(|name| names.contains(name)), "{names}");
        clock.0.fetch_add(day_ms, Ordering::SeqCst);
        assert!(issued.check().unwrap().is_none(), "still valid");
        clock.0.fetch_add(25 * day_ms, Ordering::SeqCst);
        let second = issued.check().unwrap().expect("is due").cert;
        assert_ne!(first, second);
        assert!(issued.check().unwrap().is_none());
        published.send_replace(with(2));
        assert!(issued.check().unwrap().is_some(), "another authority");
    }

    fn write(dir: &Path, of: &rcgen::CertifiedKey<rcgen::KeyPair>, with: &rcgen::CertifiedKey<rcgen::KeyPair>) {
        fs::write(dir.join("cert.pem"), of.cert.pem()).unwrap();
        fs::write(dir.join("key.pem"), with.signing_key.serialize_pem()).unwrap();
    }

    #[tokio::test]
    async fn files_are_taken_over_when_they_change_and_fit_and_stay_otherwise() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files {
            certificate: dir.path().join("cert.pem"),
            key: dir.path().join("key.pem"),
            seen: None,
            blocking: Arc::new(OsThreads),
            provider: provider(),
        };
        let error = format!("{:#}", files.check().await.expect_err("there is none"));
        assert!(error.contains("cert.pem can't be read"), "{error}");

        let make = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let first = make();
        let second = make();
        write(dir.path(), &first, &first);
        let found = files.check().await.unwrap().expect("is new");
        assert_eq!(found.cert, [first.cert.der().clone()]);
        assert!(files.check().await.unwrap().is_none(), "nothing changed");

        write(dir.path(), &second, &first);
        let error = format!("{:#}", files.check().await.expect_err("they do not fit"));
        assert!(error.contains("tls_cert") && error.contains("key.pem"), "{error}");
        write(dir.path(), &second, &second);
        assert_eq!(files.check().await.unwrap().expect("is new").cert, [second.cert.der().clone()]);
    }

    #[test]
    fn files_without_what_they_should_hold_are_told() {
        let provider = provider();
        let certified_key = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let chain = certified_key.cert.pem();
        let key = certified_key.signing_key.serialize_pem();
        let error = |chain: &str, key: &str| {
            certified(chain.as_bytes(), key.as_bytes(), &provider).expect_err("is refused").to_string()
        };
        assert!(error("", &key).contains("no certificate"));
        assert!(error(&chain.repeat(17), &key).contains("more than 16"));
        assert!(error(&chain, &chain).contains("no private key"));
    }
}
