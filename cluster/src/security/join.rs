//! The connection of a node that has a join token and no certificate yet.

use std::{io, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        Resumption, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    version::TLS13,
};
use tokio_rustls::TlsConnector;

use super::{
    JoinToken,
    authority::fingerprint,
    crypto::provider,
    explain::{explain, refusal},
    name::{Contents, node_name},
    time::ClockTime,
};
use crate::env::{Clock, Io};

/// The name to connect to with a [`Pinned`] verifier. rustls needs one, but the certificate shows which node answers.
pub(super) const ANY_NODE: &str = "any-node.andante";

/// Connects to any node of the cluster whose authority the token pins, and verifies it. Has no timeout.
pub async fn connect_for_join(io: Box<dyn Io>, token: &JoinToken, clock: &Arc<dyn Clock>) -> io::Result<Box<dyn Io>> {
    let provider = provider();
    let time = Arc::new(ClockTime(clock.clone()));
    let pinned = Pinned { fingerprints: vec![token.authority_fingerprint], provider: provider.clone() };
    let builder = ClientConfig::builder_with_details(provider, time).with_protocol_versions(&[&TLS13]);
    let builder = builder.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(Arc::new(pinned));
    let mut config = builder.with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    let name = ServerName::try_from(ANY_NODE).map_err(io::Error::other)?;
    match TlsConnector::from(Arc::new(config)).connect(name, io).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(e) if is_unknown_issuer(&e) => Err(refusal(
            "the node at this address belongs to another cluster than the join token, or the token is older than the \
             cluster's certificate authority. Create a new join token",
        )),
        Err(e) => Err(explain(e, "the node at this address")),
    }
}

fn is_unknown_issuer(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    matches!(cause, Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)))
}

/// Accepts any node of some authorities, which it knows by their fingerprints. The server sends its authority's
/// certificate.
#[derive(Debug)]
pub(super) struct Pinned {
    pub(super) fingerprints: Vec<[u8; 32]>,
    pub(super) provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authority = intermediates.iter().find(|sent| self.fingerprints.contains(&fingerprint(sent)));
        let authority = authority.ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone()).build();
        let verifier = verifier.map_err(|e| Error::General(e.to_string()))?;
        // Only a node's certificate counts, not others that the authority has signed.
        let node = Contents::read(end_entity).and_then(|contents| contents.node());
        let (cluster_id, node_id) = node.map_err(|e| Error::General(e.to_string()))?;
        let name = ServerName::try_from(node_name(cluster_id, node_id)).map_err(|e| Error::General(e.to_string()))?;
        verifier.verify_server_cert(end_entity, intermediates, &name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
