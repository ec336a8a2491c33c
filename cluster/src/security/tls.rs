//! Mutual TLS 1.3 between nodes.

use std::{
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier},
    pki_types::{CertificateDer, ServerName},
    server::WebPkiClientVerifier,
    version::TLS13,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{
    NodeCertificate, SecurityError,
    authority::fingerprint,
    crypto::provider,
    explain::{explain, explain_connecting, refusal},
    join::{ANY_NODE, Pinned},
    name::{Contents, node_name},
    time::ClockTime,
};
use crate::{
    NodeId,
    env::{Clock, Io},
};

/// Protection of connections between nodes.
#[derive(Clone, Debug)]
pub enum PeerSecurity {
    /// None: loopback, trusted networks, the simulation.
    Plaintext,
    /// Both ends present a certificate of the cluster.
    Mutual(Arc<MutualTls>),
}

impl PeerSecurity {
    /// The server's side of a connection. `Some`: the verified node at the other end. `None`: it has presented no
    /// certificate (it may only join), or there is no TLS. Has no timeout.
    pub async fn accept(&self, io: Box<dyn Io>) -> io::Result<(Box<dyn Io>, Option<NodeId>)> {
        match self {
            Self::Plaintext => Ok((io, None)),
            Self::Mutual(mutual) => mutual.accept(io).await,
        }
    }

    /// The client's side of a connection; the other end must be exactly this node of this cluster. If the other end
    /// refuses this node, only the first read fails (TLS 1.3). Has no timeout.
    pub async fn connect(&self, io: Box<dyn Io>, node: NodeId) -> io::Result<Box<dyn Io>> {
        match self {
            Self::Plaintext => Ok(io),
            Self::Mutual(mutual) => mutual.connect(io, node).await,
        }
    }

    /// Like [`connect`](Self::connect), but the other end may be any node of this cluster. Returns the verified node,
    /// or `None` if there is no TLS.
    pub async fn connect_any(&self, io: Box<dyn Io>) -> io::Result<(Box<dyn Io>, Option<NodeId>)> {
        match self {
            Self::Plaintext => Ok((io, None)),
            Self::Mutual(mutual) => mutual.connect_any(io).await.map(|(io, node)| (io, Some(node))),
        }
    }
}

/// The certificate that a node uses for its peers. Without one, every connection is refused.
pub struct MutualTls {
    cluster_id: [u8; 16],
    time: Arc<ClockTime>,
    in_use: ArcSwapOption<InUse>,
    saved_revision: AtomicU64,
}

struct InUse {
    certificate: Arc<NodeCertificate>,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// Like `client`, but it accepts any node of the cluster.
    client_of_any: Arc<ClientConfig>,
}

impl MutualTls {
    /// Without a certificate.
    pub fn new(cluster_id: [u8; 16], clock: Arc<dyn Clock>) -> Arc<Self> {
        let time = Arc::new(ClockTime(clock));
        Arc::new(Self { cluster_id, time, in_use: ArcSwapOption::empty(), saved_revision: AtomicU64::new(0) })
    }

    /// Uses this certificate for new connections; open ones continue. `Unusable`: it is for another cluster.
    pub fn install(&self, certificate: NodeCertificate) -> Result<(), SecurityError> {
        if certificate.cluster_id() != self.cluster_id {
            return Err(SecurityError::unusable("node certificate", "it is for another cluster"));
        }
        let unusable = |why: &dyn ToString| SecurityError::unusable("node certificate", why.to_string());
        let mut roots = RootCertStore::empty();
        for authority in certificate.trusted() {
            roots.add(authority.clone()).map_err(|e| unusable(&e))?;
        }
        let roots = Arc::new(roots);
        let provider = provider();
        let chain = certificate.chain();
        let key = || certificate.key().private_key();

        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .allow_unauthenticated()
            .build()
            .map_err(|e| unusable(&e))?;
        let mut server = ServerConfig::builder_with_details(provider.clone(), self.time.clone())
            .with_protocol_versions(&[&TLS13])
            .and_then(|builder| builder.with_client_cert_verifier(clients).with_single_cert(chain.clone(), key()))
            .map_err(|e| unusable(&e))?;
        // A resumed session would skip the certificates, and nodes open too few connections to gain from it.
        server.send_tls13_tickets = 0;

        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build();
        let servers = servers.map_err(|e| unusable(&e))?;
        let mut client = ClientConfig::builder_with_details(provider.clone(), self.time.clone())
            .with_protocol_versions(&[&TLS13])
            .and_then(|builder| builder.with_webpki_verifier(servers).with_client_auth_cert(chain, key()))
            .map_err(|e| unusable(&e))?;
        client.resumption = Resumption::disabled();
        // The name would be sent in plain text, and the server has only one certificate.
        client.enable_sni = false;

        let mut client_of_any = client.clone();
        let fingerprints = certificate.trusted().iter().map(|authority| fingerprint(authority)).collect();
        let pinned = Pinned { fingerprints, provider };
        client_of_any.dangerous().set_certificate_verifier(Arc::new(pinned));

        let server = Arc::new(server);
        let client = Arc::new(client);
        let client_of_any = Arc::new(client_of_any);
        self.in_use.store(Some(Arc::new(InUse { certificate: Arc::new(certificate), server, client, client_of_any })));
        Ok(())
    }

    /// Like [`Self::install`], for a certificate that is in the node's certificate file.
    pub fn install_saved(&self, certificate: NodeCertificate) -> Result<(), SecurityError> {
        let revision = certificate.authorities().map_or(0, |setting| setting.revision);
        self.install(certificate)?;
        self.saved_revision.store(revision, Ordering::Release);
        Ok(())
    }

    /// The revision of the authorities that the node uses and would still use after a restart.
    pub fn saved_revision(&self) -> u64 {
        self.saved_revision.load(Ordering::Acquire)
    }

    /// The certificate in use.
    pub fn certificate(&self) -> Option<Arc<NodeCertificate>> {
        self.in_use.load().as_ref().map(|in_use| in_use.certificate.clone())
    }

    fn in_use(&self) -> io::Result<Arc<InUse>> {
        let none = || io::Error::new(io::ErrorKind::NotConnected, "this node has no certificate of its cluster yet");
        self.in_use.load_full().ok_or_else(none)
    }

    async fn accept(&self, io: Box<dyn Io>) -> io::Result<(Box<dyn Io>, Option<NodeId>)> {
        let whose = "the connecting node";
        let accepted = TlsAcceptor::from(self.in_use()?.server.clone()).accept(io).await;
        let stream = accepted.map_err(|e| explain(e, whose))?;
        let Some(certificate) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first) else {
            return Ok((Box::new(stream), None));
        };
        let node = self.node_of(certificate, whose)?;
        Ok((Box::new(stream), Some(node)))
    }

    /// The node that a verified certificate names. It must belong to this cluster.
    fn node_of(&self, certificate: &CertificateDer<'_>, whose: &str) -> io::Result<NodeId> {
        let node = Contents::read(certificate).and_then(|contents| contents.node());
        match node.map_err(|e| refusal(format_args!("{whose}: {e}")))? {
            (cluster_id, node_id) if cluster_id == self.cluster_id => Ok(node_id),
            _ => Err(refusal(format_args!("{whose} belongs to another cluster"))),
        }
    }

    async fn connect(&self, io: Box<dyn Io>, node: NodeId) -> io::Result<Box<dyn Io>> {
        let name = ServerName::try_from(node_name(self.cluster_id, node)).map_err(io::Error::other)?;
        let connected = TlsConnector::from(self.in_use()?.client.clone()).connect(name, io).await;
        Ok(Box::new(connected.map_err(|e| explain_connecting(e, &format!("node {node}")))?))
    }

    async fn connect_any(&self, io: Box<dyn Io>) -> io::Result<(Box<dyn Io>, NodeId)> {
        let whose = "the node at this address";
        let name = ServerName::try_from(ANY_NODE).map_err(io::Error::other)?;
        let connected = TlsConnector::from(self.in_use()?.client_of_any.clone()).connect(name, io).await;
        let stream = connected.map_err(|e| explain_connecting(e, whose))?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let certificate = certificate.ok_or_else(|| refusal(format_args!("{whose} has no certificate")))?;
        let node = self.node_of(certificate, whose)?;
        Ok((Box::new(stream), node))
    }
}

impl fmt::Debug for MutualTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MutualTls").field("certificate", &self.certificate()).finish_non_exhaustive()
    }
}
