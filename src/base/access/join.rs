//! Join tokens, and the certificate of the cluster's authority.

use andante_cluster::security::{Authorities, Authority, JoinSecrets, JoinToken};
use tokio::time::{Duration, Instant};

use super::{Access, AccessError};
use crate::directory_setting;

/// Shortest life of a join token: an operator has to copy it to the new node.
const TTL_MIN_MS: u64 = 60_000;
/// Longest life of a join token: a leaked one admits foreign nodes.
const TTL_MAX_MS: u64 = 7 * 24 * 3_600_000;

impl Access {
    /// Creates a join token. Returns it with its expiry, UTC milliseconds. `ttl_ms` 0: the default life.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn create_join_token(
        &self,
        ttl_ms: u64,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<(JoinToken, u64), AccessError> {
        if ttl_ms != 0 && !(TTL_MIN_MS..=TTL_MAX_MS).contains(&ttl_ms) {
            let reason = crate::words::outside(ttl_ms, TTL_MIN_MS, TTL_MAX_MS);
            return Err(AccessError::Invalid { field: "ttl_ms", reason });
        }
        let life = if ttl_ms == 0 { JoinSecrets::LIFE } else { Duration::from_millis(ttl_ms) };
        let (token, _) = directory_setting::change(&self.host, JoinSecrets::SETTING, deadline, |directory| {
            let authority = Authority::of(directory)?.ok_or(AccessError::NoAuthority)?;
            let (mut secrets, _) = JoinSecrets::of(directory)?;
            let token = secrets.issue(&authority, &*self.rng, now_ms, life)?;
            Ok::<_, AccessError>((secrets.encode(), token))
        })
        .await?;
        Ok((token, now_ms + life.as_millis() as u64))
    }

    /// Withdraws the join tokens that do not pin this authority.
    pub async fn keep_join_tokens_of(&self, authority: &Authority, deadline: Instant) -> Result<(), AccessError> {
        let changed = directory_setting::change(&self.host, JoinSecrets::SETTING, deadline, |directory| {
            let (mut secrets, _) = JoinSecrets::of(directory)?;
            secrets.keep_only(authority);
            Ok::<_, AccessError>((secrets.encode(), ()))
        });
        changed.await.map(drop)
    }

    /// The certificates of the cluster's authorities as PEM, the one that signs first.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub fn authority_pem(&self) -> Result<String, AccessError> {
        let directory = self.host.directory().borrow().clone();
        let own = self.host.mutual_tls().and_then(|mutual| mutual.certificate());
        let setting = Authorities::newest(&directory, own.as_deref()).ok_or(AccessError::NoAuthority)?;
        Ok(Authorities::decode(&setting.value)?.trusted().map(Authority::certificate_pem).collect())
    }
}
