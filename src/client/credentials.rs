//! The access token and the trusted authorities of a client, which can change while it runs.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::{Mutex, RwLock};
use tonic::metadata::{Ascii, MetadataValue};

use super::config::{self, ConfigError, Reread};

/// The access token that goes with each call.
#[derive(Default)]
pub(super) struct Token {
    header: RwLock<Option<MetadataValue<Ascii>>>,
    /// The number of times that the token has changed.
    changes: AtomicU64,
    reread: Option<Reread>,
}

impl Token {
    pub(super) fn new(header: Option<MetadataValue<Ascii>>, reread: Option<Reread>) -> Self {
        Self { header: RwLock::new(header), changes: AtomicU64::new(0), reread }
    }

    pub(super) fn header(&self) -> Option<MetadataValue<Ascii>> {
        self.header.read().clone()
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub(super) fn set(&self, token: &str) -> Result<(), ConfigError> {
        let new = config::authorization(token)?;
        let mut header = self.header.write();
        // Only a client that was created with a token is known to keep it off unencrypted networks.
        let header = header.as_mut().ok_or(ConfigError::Token)?;
        if *header != new {
            *header = new;
            self.changes.fetch_add(1, Ordering::Release);
        }
        Ok(())
    }

    /// Rereads the token after a refusal. Returns whether it has changed since [`Token::changes`] returned `changes`.
    pub(super) fn has_successor(&self, changes: u64) -> bool {
        if let Some(token) = self.reread.as_ref().and_then(|reread| reread()) {
            let _malformed = self.set(&token).is_err();
        }
        self.changes() != changes
    }
}

/// The authorities that the client trusts.
pub(super) struct Trust {
    config: Mutex<Arc<rustls::ClientConfig>>,
    reread: Option<Reread>,
}

impl Trust {
    pub(super) fn new(config: Arc<rustls::ClientConfig>, reread: Option<Reread>) -> Self {
        Self { config: Mutex::new(config), reread }
    }

    /// The configuration for a new connection.
    pub(super) fn current(&self) -> Arc<rustls::ClientConfig> {
        let mut config = self.config.lock();
        if let Some(new) = self.reread.as_ref().and_then(|reread| config::tls(reread()?.as_bytes()).ok()) {
            *config = new;
        }
        Arc::clone(&config)
    }
}
