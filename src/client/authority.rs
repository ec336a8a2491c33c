//! The authority that signs the nodes' certificates, and how to get its certificate before any node is trusted.

use std::{io, sync::Arc};

use andante_env::CallerEnv;
use andante_macros::boxed;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use parking_lot::Mutex;
use rustls::{
    DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{
    channel::{CONNECT_TIMEOUT, explain},
    config::{Address, ConfigError, tls_builder},
};

/// Characters in a line of PEM.
const PEM_LINE_CHARS: usize = 64;
/// What precedes a fingerprint.
const SHA256: &str = "SHA256:";

/// The certificate of an authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority(CertificateDer<'static>);

impl Authority {
    /// Reads the first certificate of a PEM text.
    ///
    /// # Errors
    /// It has none.
    pub fn from_pem(pem: &[u8]) -> Result<Self, ConfigError> {
        CertificateDer::from_pem_slice(pem).map(Self).map_err(|e| ConfigError::Ca(e.to_string()))
    }

    /// Reads all certificates of a PEM text. While a cluster's authority is being replaced, there are two.
    ///
    /// # Errors
    /// One of them is malformed.
    pub fn all_from_pem(pem: &[u8]) -> Result<Vec<Self>, ConfigError> {
        let all = CertificateDer::pem_slice_iter(pem).map(|certificate| certificate.map(Self));
        all.collect::<Result<_, _>>().map_err(|e| ConfigError::Ca(e.to_string()))
    }

    /// The authority that the node at an address presents. **Anybody can present any**: trust it only if its
    /// fingerprint is right. The node gets no call.
    ///
    /// # Errors
    /// Nobody answers there, or not with TLS ([`io::ErrorKind::InvalidData`]).
    #[boxed]
    pub async fn presented(address: &str) -> io::Result<Self> {
        let address = Address::parse(address.trim(), true).map_err(io::Error::other)?;
        if !address.tls {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the address does not use TLS"));
        }
        let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
        let onlooker = Arc::new(Onlooker::default());
        let builder = tls_builder().map_err(io::Error::other)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(onlooker.clone());
        let connector = TlsConnector::from(Arc::new(builder.with_no_client_auth()));
        let shaken = async {
            let io = CallerEnv::production().network.connect(&address.authority()).await?;
            let shaken = connector.connect(name, io).await.map(drop);
            shaken.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, explain(error)))
        };
        let ended = timeout(CONNECT_TIMEOUT, shaken).await?;
        let authority = onlooker.0.lock().take();
        authority
            .map(Self)
            .ok_or_else(|| ended.err().unwrap_or_else(|| io::Error::other("the node sent no certificate")))
    }

    /// The SHA-256 of the certificate, as ssh writes fingerprints and nodes log them at their start.
    pub fn fingerprint(&self) -> String {
        format!("{SHA256}{}", STANDARD_NO_PAD.encode(Sha256::digest(&self.0)))
    }

    /// Whether a text is the certificate's fingerprint, written like [`Self::fingerprint`] or in hexadecimal, with or
    /// without colons.
    pub fn has_fingerprint(&self, text: &str) -> bool {
        let digest = Sha256::digest(&self.0);
        let text = text.trim();
        let text = match text.split_at_checked(SHA256.len()) {
            Some((prefix, rest)) if prefix.eq_ignore_ascii_case(SHA256) => rest,
            _ => text,
        };
        let hex: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        text == STANDARD_NO_PAD.encode(digest) || text.replace(':', "").eq_ignore_ascii_case(&hex)
    }

    /// The certificate as PEM, for [`ClientConfig::ca_pem`](super::ClientConfig::ca_pem).
    pub fn pem(&self) -> String {
        let mut pem = "-----BEGIN CERTIFICATE-----\n".to_owned();
        for line in STANDARD.encode(&self.0).as_bytes().chunks(PEM_LINE_CHARS) {
            pem.extend(line.iter().copied().map(char::from));
            pem.push('\n');
        }
        pem + "-----END CERTIFICATE-----\n"
    }
}

/// Notes the authority that a server presents, and refuses every server: this is no check, so that there must be no
/// connection, over which a secret could be sent.
#[derive(Debug, Default)]
struct Onlooker(Mutex<Option<CertificateDer<'static>>>);

fn refused() -> Error {
    Error::General("the handshake was stopped after the certificate was read".to_owned())
}

impl ServerCertVerifier for Onlooker {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        *self.0.lock() = Some(others.last().unwrap_or(own).clone().into_owned());
        Err(refused())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(refused())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(refused())
    }

    #[allow(deprecated, reason = "Cargo.toml says why Andante uses ring")]
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_known_however_it_is_written() {
        // The SHA-256 of "abc".
        let authority = Authority(CertificateDer::from(b"abc".to_vec()));
        let shown = authority.fingerprint();
        assert_eq!(shown, "SHA256:ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0");
        let hex = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let pairs = hex.as_bytes().chunks(2).map(String::from_utf8_lossy);
        let colons = pairs.collect::<Vec<_>>().join(":").to_uppercase();
        for right in [shown.as_str(), &shown[7..], &format!(" sha256:{}\n", &shown[7..]), hex, &colons] {
            assert!(authority.has_fingerprint(right), "{right}");
        }
        for wrong in ["", "SHA256:", &shown[..40], &shown.to_lowercase(), &hex[1..], "é"] {
            assert!(!authority.has_fingerprint(wrong), "{wrong}");
        }
    }

    #[test]
    fn a_certificate_reads_back_from_its_pem() {
        for bytes in [1, 48, 49, 500] {
            let authority = Authority(CertificateDer::from(vec![7; bytes]));
            let pem = authority.pem();
            assert_eq!(Authority::from_pem(pem.as_bytes()), Ok(authority));
            assert!(pem.lines().all(|line| line.len() <= PEM_LINE_CHARS), "{pem}");
        }
        assert!(matches!(Authority::from_pem(b"none"), Err(ConfigError::Ca(_))));
    }
}
