//! The secrets of join tokens, kept as hashes with an expiry in a directory setting.

use std::time::Duration;

use bytes::Bytes;
use constant_time_eq::constant_time_eq_32;
use prost::Message;
use sha2::{Digest, Sha256};

use super::{Authority, JoinToken, SecurityError};
use crate::{
    directory::Directory,
    env::Rng,
    proto::{JoinSecretRecord, JoinSecretsRecord},
};

/// Most valid secrets: tokens are made by hand and expire after a day.
const MAX_SECRETS: usize = 64;
/// Longest validity of a token, so that forgotten ones expire.
const MAX_LIFE: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The join secrets of a cluster.
#[derive(Debug, Clone, Default)]
pub struct JoinSecrets {
    secrets: Vec<Secret>,
}

#[derive(Debug, Clone)]
struct Secret {
    /// Of 32 random bytes, which can't be derived from it.
    sha256: [u8; 32],
    created_ms: u64,
    expires_ms: u64,
    /// The fingerprint of the authority that its token pins. It is empty if an older program wrote the secret.
    authority_sha256: Bytes,
}

/// Why a secret is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefused {
    /// It is unknown, or expired so long ago that it was removed.
    #[error("the join token belongs to another cluster or expired long ago: create a new one")]
    Unknown,
    /// It has expired.
    #[error("the join token has expired: create a new one")]
    Expired,
}

impl JoinSecrets {
    /// The directory setting that contains them.
    pub const SETTING: &'static str = "join_secrets";
    /// Default validity of a token.
    pub const LIFE: Duration = Duration::from_secs(24 * 60 * 60);

    /// The secrets of a directory, and the setting's revision to expect when they are written back (0: none yet).
    pub fn of(directory: &Directory) -> Result<(Self, u64), SecurityError> {
        match directory.settings.get(Self::SETTING) {
            Some(setting) => Ok((Self::decode(&setting.value)?, setting.revision)),
            None => Ok((Self::default(), 0)),
        }
    }

    /// Encodes them as the value of the directory setting.
    pub fn encode(&self) -> Vec<u8> {
        let secrets = self.secrets.iter().map(|secret| JoinSecretRecord {
            sha256: secret.sha256.to_vec().into(),
            created_ms: secret.created_ms,
            expires_ms: secret.expires_ms,
            authority_sha256: secret.authority_sha256.clone(),
        });
        JoinSecretsRecord { secrets: secrets.collect() }.encode_to_vec()
    }

    fn decode(value: &[u8]) -> Result<Self, SecurityError> {
        let unusable = |why: &dyn ToString| SecurityError::unusable("join secrets", why.to_string());
        let record = JoinSecretsRecord::decode(value).map_err(|e| unusable(&e))?;
        let secrets = record.secrets.into_iter().map(|secret| {
            let sha256 = secret.sha256.as_ref().try_into().map_err(|_| unusable(&"a hash does not have 32 bytes"))?;
            let JoinSecretRecord { created_ms, expires_ms, authority_sha256, .. } = secret;
            Ok(Secret { sha256, created_ms, expires_ms, authority_sha256 })
        });
        Ok(Self { secrets: secrets.collect::<Result<_, _>>()? })
    }

    /// Adds a new secret and returns its token; removes expired ones. Write them back before you hand out the token.
    /// `Refused`: the validity is zero or too long, or too many tokens are valid.
    pub fn issue(
        &mut self,
        authority: &Authority,
        rng: &dyn Rng,
        now_ms: u64,
        life: Duration,
    ) -> Result<JoinToken, SecurityError> {
        if life.is_zero() || life > MAX_LIFE {
            let days = MAX_LIFE.as_secs() / (24 * 60 * 60);
            return Err(SecurityError::Refused(format!(
                "a join token's lifetime must be above 0 and at most {days} days"
            )));
        }
        self.secrets.retain(|secret| secret.expires_ms > now_ms);
        if self.secrets.len() >= MAX_SECRETS {
            let why =
                format!("{MAX_SECRETS} join tokens are valid already: use one of them, or wait until they expire");
            return Err(SecurityError::Refused(why));
        }
        let mut secret = [0; 32];
        rng.fill(&mut secret);
        let sha256 = Sha256::digest(secret).into();
        let expires_ms = now_ms.saturating_add(life.as_millis() as u64);
        let authority_sha256 = authority.fingerprint().to_vec().into();
        self.secrets.push(Secret { sha256, created_ms: now_ms, expires_ms, authority_sha256 });
        Ok(JoinToken { authority_fingerprint: authority.fingerprint(), secret })
    }

    /// Removes the secrets of tokens that pin another authority. Whoever has that authority's key could get such a
    /// secret from a joining node.
    pub fn keep_only(&mut self, authority: &Authority) {
        self.secrets.retain(|secret| secret.authority_sha256 == authority.fingerprint()[..]);
    }

    /// Checks a secret. A token can be used repeatedly until it expires.
    pub fn check(&self, secret: &[u8], now_ms: u64) -> Result<(), JoinRefused> {
        let sha256 = Sha256::digest(secret).into();
        // Compares all secrets, so that the time reveals nothing.
        let known = self.secrets.iter().fold(None, |known, secret| {
            if constant_time_eq_32(&secret.sha256, &sha256) { Some(secret.expires_ms) } else { known }
        });
        match known {
            None => Err(JoinRefused::Unknown),
            Some(expires_ms) if now_ms >= expires_ms => Err(JoinRefused::Expired),
            Some(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::SystemRng;

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

    fn reread(secrets: &JoinSecrets) -> JoinSecrets {
        JoinSecrets::decode(&secrets.encode()).expect("decodes")
    }

    #[test]
    fn a_secret_can_be_used_repeatedly_until_it_expires() {
        let authority = Authority::generate([5; 16], NOW_MS).expect("authority");
        let mut secrets = JoinSecrets::default();
        let issued = secrets.issue(&authority, &SystemRng, NOW_MS, JoinSecrets::LIFE);
        let token = issued.expect("token");
        assert!(token.pins(authority.certificate_der()) && !token.pins(b"another"));
        let secrets = reread(&secrets);
        for _ in 0..2 {
            assert_eq!(secrets.check(&token.secret, NOW_MS + DAY_MS - 1), Ok(()));
        }
        assert_eq!(secrets.check(&token.secret, NOW_MS + DAY_MS), Err(JoinRefused::Expired));
        let mut wrong = token.secret;
        wrong[31] ^= 1;
        for secret in [&wrong[..], &token.secret[..31], &[]] {
            assert_eq!(secrets.check(secret, NOW_MS), Err(JoinRefused::Unknown));
        }
        let sha256: [u8; 32] = Sha256::digest(token.secret).into();
        assert_eq!(secrets.check(&sha256, NOW_MS), Err(JoinRefused::Unknown), "the hash is not the secret");
    }

    #[test]
    fn the_secrets_of_a_retired_authority_are_withdrawn() {
        let old = Authority::generate([5; 16], NOW_MS).expect("authority");
        let new = old.successor(NOW_MS).expect("authority");
        let mut secrets = JoinSecrets::default();
        let tokens = [&old, &new].map(|authority| secrets.issue(authority, &SystemRng, NOW_MS, JoinSecrets::LIFE));
        let mut secrets = reread(&secrets);
        secrets.keep_only(&new);
        let answers = tokens.map(|token| secrets.check(&token.expect("token").secret, NOW_MS));
        assert_eq!(answers, [Err(JoinRefused::Unknown), Ok(())]);
    }

    #[test]
    fn the_number_of_valid_tokens_is_bounded() {
        let authority = Authority::generate([5; 16], NOW_MS).expect("authority");
        let mut secrets = JoinSecrets::default();
        let issue = |secrets: &mut JoinSecrets, now_ms| {
            secrets.issue(&authority, &SystemRng, now_ms, JoinSecrets::LIFE).map(|token| token.secret)
        };
        let first = issue(&mut secrets, NOW_MS).expect("token");
        for _ in 1..MAX_SECRETS {
            issue(&mut secrets, NOW_MS).expect("token");
        }
        assert!(matches!(issue(&mut secrets, NOW_MS), Err(SecurityError::Refused(_))));
        issue(&mut secrets, NOW_MS + DAY_MS).expect("token");
        assert_eq!(secrets.secrets.len(), 1);
        assert_eq!(secrets.check(&first, NOW_MS), Err(JoinRefused::Unknown));
        for life in [Duration::ZERO, MAX_LIFE + Duration::from_secs(1)] {
            let refused = secrets.issue(&authority, &SystemRng, NOW_MS, life);
            assert!(matches!(refused, Err(SecurityError::Refused(_))));
        }
    }
}
