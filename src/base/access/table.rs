//! The cluster's access tokens, parsed for lookups.

use std::{collections::HashMap, fmt, iter, sync::Arc};

use andante_cluster::directory::{Directory, Setting};
use constant_time_eq::constant_time_eq_32;
use prost::Message as _;

use super::{
    AccessToken, Role, Roles,
    parts::{self, FIRST, PARTS},
    proto,
    token::show_id,
};

/// An access token without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenInfo {
    /// Its id. It is 0 for a [`Person`](super::Person).
    pub id: u64,
    /// Its purpose.
    pub name: String,
    /// What it allows.
    pub roles: Roles,
    /// The owners whose campaigns it is limited to. Empty means all owners.
    pub owners: Vec<String>,
    /// Creation, UTC milliseconds.
    pub created_ms: u64,
    /// Expiry, UTC milliseconds; 0: never.
    pub expires_ms: u64,
}

impl TokenInfo {
    /// Whether it is valid at this time.
    pub fn is_valid(&self, now_ms: u64) -> bool {
        self.expires_ms == 0 || now_ms < self.expires_ms
    }
}

impl From<&proto::AccessToken> for TokenInfo {
    fn from(token: &proto::AccessToken) -> Self {
        Self {
            id: token.id,
            name: token.name.clone(),
            roles: Roles::from_record(&token.roles),
            owners: token.owners.clone(),
            created_ms: token.created_ms,
            expires_ms: token.expires_ms,
        }
    }
}

/// The authenticated caller's token. It is attached to the request.
#[derive(Debug, Clone)]
pub struct Grant(pub Arc<TokenInfo>);

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.id {
            0 => f.write_str(&self.0.name),
            id => write!(f, "{} ({})", self.0.name, show_id(id)),
        }
    }
}

/// Why a call is refused. An unknown id, a revoked token and a wrong secret are not told apart, which would help
/// guessing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The call carries no token.
    #[error(
        "this call needs an access token. Send the header `authorization: Bearer TOKEN`, or use --token-file or \
         ANDANTE_TOKEN on the command line"
    )]
    Missing,
    /// The header is not `Bearer` and an access token.
    #[error("the `authorization` header must be `Bearer` followed by a complete access token")]
    Malformed,
    /// No valid token: unknown, revoked, or with another secret.
    #[error("this cluster does not know the access token. It may be mistyped, revoked, or from another cluster")]
    Unknown,
    /// The token has expired.
    #[error("the access token has expired")]
    Expired,
    /// The token is valid, but lacks this role.
    #[error("this call needs an access token with the role {0}")]
    Role(Role),
    /// The caller is a person, and none of that person's groups has this role.
    #[error("this needs the role {0}, which none of your groups has")]
    Groups(Role),
    /// The token is bound to owners, and the call concerns the whole cluster.
    #[error("this call concerns the whole cluster, so it needs an access token that is not bound to owners")]
    Bound,
}

/// All tokens. Immutable: a change makes a new table, which shares the unchanged parts.
#[derive(Debug)]
pub struct AccessTable {
    parts: Vec<Arc<Part>>,
}

/// The tokens of one setting.
#[derive(Debug, Default)]
struct Part {
    revision: u64,
    tokens: HashMap<u64, Entry>,
}

#[derive(Clone)]
struct Entry {
    secret_sha256: [u8; 32],
    info: Arc<TokenInfo>,
    /// What it takes of its setting.
    bytes: usize,
}

/// Without the hash.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.info.fmt(f)
    }
}

impl Part {
    /// Skips invalid records: one of them must not lock out all callers, and a skipped token allows nothing.
    fn decode(setting: &Setting) -> Result<Self, prost::DecodeError> {
        let record = proto::AccessTokens::decode(&*setting.value)?;
        let tokens = record.tokens.iter().filter_map(|token| {
            let secret_sha256 = token.secret_sha256.as_slice().try_into().ok()?;
            Some((token.id, Entry { secret_sha256, info: Arc::new(token.into()), bytes: token.encoded_len() }))
        });
        Ok(Self { revision: setting.revision, tokens: tokens.collect() })
    }

    /// The share of the part that its valid tokens take.
    fn fill(&self, now_ms: u64) -> f64 {
        let valid = || self.tokens.values().filter(|entry| entry.info.is_valid(now_ms));
        parts::fill(valid().count(), valid().map(|entry| entry.bytes).sum())
    }
}

impl Default for AccessTable {
    fn default() -> Self {
        Self { parts: (0..PARTS).map(|_| Arc::default()).collect() }
    }
}

impl AccessTable {
    /// The table with the directory's tokens, unless this one has them already.
    pub(super) fn refreshed(&self, directory: &Directory) -> Option<Self> {
        let mut table = None;
        for (number, old) in self.parts.iter().enumerate() {
            let setting = directory.settings.get(&parts::setting(number));
            let Some(setting) = setting.filter(|setting| setting.revision != old.revision) else { continue };
            let part = Part::decode(setting).unwrap_or_else(|error| {
                tracing::error!(%error, "cannot decode access tokens in the directory. The previous ones stay in use");
                Part { revision: setting.revision, tokens: old.tokens.clone() }
            });
            table.get_or_insert_with(|| Self { parts: self.parts.clone() }).parts[number] = Arc::new(part);
        }
        table
    }

    /// The tokens that a later table no longer has.
    pub(super) fn missing_from(&self, later: &Self) -> impl Iterator<Item = Arc<TokenInfo>> {
        let changed = self.parts.iter().zip(&later.parts).filter(|(old, new)| !Arc::ptr_eq(old, new));
        let gone = changed.flat_map(|(old, new)| old.tokens.iter().filter(|(id, _)| !new.tokens.contains_key(id)));
        gone.map(|(_, entry)| Arc::clone(&entry.info))
    }

    /// The part that has the token with this id, and the token. It usually takes one or two lookups.
    fn find(&self, id: u64) -> Option<(usize, &Entry)> {
        iter::once(FIRST).chain(parts::further(id)).find_map(|part| Some((part, self.parts[part].tokens.get(&id)?)))
    }

    pub(super) fn part_of(&self, id: u64) -> Option<usize> {
        self.find(id).map(|(part, _)| part)
    }

    /// The shares that valid tokens take of the first part, and of all others together.
    pub(super) fn fill(&self, now_ms: u64) -> [f64; 2] {
        let further: f64 = self.parts[FIRST + 1..].iter().map(|part| part.fill(now_ms)).sum();
        [self.parts[FIRST].fill(now_ms), further / (PARTS - 1) as f64]
    }

    /// Authenticates the caller by its `authorization` header.
    ///
    /// # Errors
    /// The header has no valid token.
    pub fn authenticate(&self, authorization: Option<&[u8]>, now_ms: u64) -> Result<Grant, Denied> {
        let header = authorization.ok_or(Denied::Missing)?;
        let (scheme, token) = header.split_at_checked("Bearer ".len()).ok_or(Denied::Malformed)?;
        if !scheme.eq_ignore_ascii_case(b"Bearer ") {
            return Err(Denied::Malformed);
        }
        let token = std::str::from_utf8(token).map_err(|_| Denied::Malformed)?;
        let token = AccessToken::parse(token.trim()).map_err(|_| Denied::Malformed)?;
        let (_, entry) = self.find(token.id()).ok_or(Denied::Unknown)?;
        if !constant_time_eq_32(&token.secret_sha256(), &entry.secret_sha256) {
            return Err(Denied::Unknown);
        }
        if !entry.info.is_valid(now_ms) {
            return Err(Denied::Expired);
        }
        Ok(Grant(Arc::clone(&entry.info)))
    }

    /// All tokens, by name and id.
    pub fn list(&self) -> Vec<Arc<TokenInfo>> {
        let entries = self.parts.iter().flat_map(|part| part.tokens.values());
        let mut list: Vec<_> = entries.map(|entry| Arc::clone(&entry.info)).collect();
        list.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        list
    }
}

#[cfg(test)]
mod tests {
    use andante_cluster::env::SystemRng;

    use super::*;

    fn table(token: &AccessToken, expires_ms: u64) -> AccessTable {
        let record = proto::AccessToken {
            id: token.id(),
            name: "n".into(),
            secret_sha256: token.secret_sha256().to_vec(),
            roles: Roles::from_iter([Role::Score]).to_record(),
            created_ms: 1,
            expires_ms,
            owners: Vec::new(),
        };
        let broken = proto::AccessToken { id: 5, secret_sha256: vec![1], ..Default::default() };
        let value = proto::AccessTokens { tokens: vec![record, broken] }.encode_to_vec().into();
        // This is the last part in which the token is looked for.
        let settings = [(parts::setting(parts::further(token.id()).last().unwrap()), Setting { value, revision: 1 })];
        AccessTable::default().refreshed(&Directory { settings: settings.into(), ..Directory::default() }).unwrap()
    }

    #[test]
    fn a_caller_is_known_by_the_whole_token_alone() {
        let token = AccessToken::generate(&SystemRng);
        let table = table(&token, 100);
        let text = token.reveal();
        let ask = |header: &str, now_ms| table.authenticate(Some(header.as_bytes()), now_ms).map(|g| g.0.id);
        assert_eq!(ask(&format!("Bearer {text}"), 99), Ok(token.id()));
        assert_eq!(ask(&format!("bearer {text}"), 0), Ok(token.id()), "schemes have no case");
        assert_eq!(ask(&format!("Bearer {text}"), 100), Err(Denied::Expired));
        let last = if text.ends_with('A') { "E" } else { "A" };
        let other = format!("Bearer {}{last}", &text[..text.len() - 1]);
        assert_eq!(ask(&other, 0), Err(Denied::Unknown));
        assert_eq!(ask(&format!("Bearer {}", AccessToken::generate(&SystemRng).reveal()), 0), Err(Denied::Unknown));
        for header in ["", "Bearer", "Bearer ", "Basic YWJj", &text, "Bearer \u{e9}\u{e9}"] {
            assert_eq!(ask(header, 0), Err(Denied::Malformed), "{header:?}");
        }
        assert_eq!(table.authenticate(None, 0).map(drop), Err(Denied::Missing));
    }

    #[test]
    fn a_token_without_an_end_stays_valid_and_a_broken_record_is_left_out() {
        let token = AccessToken::generate(&SystemRng);
        let table = table(&token, 0);
        assert_eq!(table.list().len(), 1);
        let header = format!("Bearer {}", token.reveal());
        assert!(table.authenticate(Some(header.as_bytes()), u64::MAX).is_ok());
    }
}
