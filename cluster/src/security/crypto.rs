//! The choice of the cryptographic library.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The cryptography of all TLS connections.
#[allow(deprecated, reason = "Cargo.toml says why Andante uses ring")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
