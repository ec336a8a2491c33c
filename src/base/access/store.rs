//! The access tokens in the directory. Every node follows them, and any node can change them.

use std::sync::Arc;

use andante_api::v1;
use andante_campaign::{limits::OWNER_BYTES_MAX, spec::is_text};
use andante_cluster::{
    directory::Directory,
    env::Rng,
    host::{Host, SettingError},
    security::SecurityError,
};
use arc_swap::{ArcSwap, ArcSwapOption};
use prost::Message as _;
use tokio::{sync::watch, task::AbortHandle, time::Instant};

use super::{
    AccessTable, AccessToken, Denied, Grant, Role, Roles, TokenInfo,
    callers::Callers,
    certificate::ShownCertificate,
    parts::{self, FIRST, TOKENS_PER_PART_MAX},
    proto,
};
use crate::{clock::NodeClock, directory_setting};

/// Most bytes of a token's name.
pub const TOKEN_NAME_BYTES_MAX: usize = 40;
/// Most owners of one token, which is enough for a group of labels with all its imprints.
pub(super) const OWNERS_MAX: usize = 200;
/// Shortest life of a token: with less, small differences between clocks would matter.
const TTL_MIN_MS: u64 = 60_000;
/// Longest life of a token that expires: ten years.
const TTL_MAX_MS: u64 = 10 * 366 * 24 * 3_600_000;
/// Expired tokens stay in the list for a month, so that operators can see why a caller is refused. They go earlier
/// if a new token needs their room.
const EXPIRED_KEPT_MS: u64 = 30 * 24 * 3_600_000;

/// Parameters of a new token.
#[derive(Debug, Clone)]
pub struct NewToken {
    /// Its purpose: 1 to [`TOKEN_NAME_BYTES_MAX`] lower case letters, digits, `-`, `_`, `.`.
    pub name: String,
    /// At least one.
    pub roles: Roles,
    /// The owners whose campaigns it is limited to. Empty means all owners.
    pub owners: Vec<String>,
    /// Its life; 0: until revoked.
    pub ttl_ms: u64,
}

impl NewToken {
    /// Checks it without creating it.
    ///
    /// # Errors
    /// [`AccessError::Invalid`].
    pub fn check(&self) -> Result<(), AccessError> {
        check(self.clone(), 0, 0).map(drop)
    }
}

impl From<&TokenInfo> for v1::AccessToken {
    fn from(info: &TokenInfo) -> Self {
        Self {
            id: super::show_id(info.id),
            name: info.name.clone(),
            roles: info.roles.iter().map(Role::number).collect(),
            owners: info.owners.clone(),
            created_ms: info.created_ms,
            expires_ms: info.expires_ms,
        }
    }
}

/// Why tokens were not changed.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The request is invalid; nothing changed.
    #[error("{field}: {reason}")]
    Invalid {
        /// The field.
        field: &'static str,
        /// What is wrong.
        reason: String,
    },
    /// Valid tokens take all the room; nothing changed. Revoke some.
    #[error(
        "the cluster has no room for another access token. It holds 23,500 valid tokens, or fewer if they have many \
         owners. Revoke one first"
    )]
    Full,
    /// Valid tokens take all the room of the first part; nothing changed. Revoke some.
    #[error(
        "the cluster has no room for another such access token. It holds {TOKENS_PER_PART_MAX} valid tokens, or 64 KiB, \
         that have the role operator or were created before feature level 5. Revoke one of them first"
    )]
    FirstPartFull,
    /// A token with the requested id exists; nothing changed.
    #[error("an access token with this id exists")]
    Exists,
    /// There is no such token.
    #[error("there is no access token with this id")]
    NotFound,
    /// This is the last valid token of an operator; nothing changed. Create another one first.
    #[error("this is the last valid token with the role operator. Create another one before you revoke it")]
    LastOperator,
    /// The directory's record can't be read; nothing changed.
    #[error("cannot decode the access tokens stored in the directory: {0}")]
    Undecodable(#[from] prost::DecodeError),
    /// The cluster has no authority: its nodes connect without TLS.
    #[error("the cluster has no certificate authority, because its nodes run with `insecure`")]
    NoAuthority,
    /// The step does not follow the stage of the authority's replacement. Nothing was changed.
    #[error("{0}")]
    WrongStep(String),
    /// The authority or the join secrets can't be used, or there are too many join secrets.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// The directory's answer.
    #[error(transparent)]
    Setting(#[from] SettingError),
}

/// The access tokens on one node.
pub struct Access {
    pub(super) host: Arc<Host>,
    pub(super) rng: Arc<dyn Rng>,
    pub(super) shown: Arc<ArcSwapOption<ShownCertificate>>,
    pub(super) callers: Arc<Callers>,
    clock: Arc<NodeClock>,
    table: Arc<ArcSwap<AccessTable>>,
    follower: AbortHandle,
    sign_on: ArcSwapOption<super::SignOn>,
}

impl Drop for Access {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

impl Access {
    /// Lets [`Access::bound_owners`] include the groups of this node's sign-on.
    pub fn add_sign_on(&self, sign_on: Arc<super::SignOn>) {
        self.sign_on.store(Some(sign_on));
    }

    /// The owners to which an access token or a group of the sign-on is bound. A name can come several times.
    pub fn bound_owners(&self) -> Vec<String> {
        let mut owners = self.sign_on.load().as_ref().map(|sign_on| sign_on.owners()).unwrap_or_default();
        owners.extend(self.list().iter().flat_map(|token| token.owners.clone()));
        owners
    }

    /// Reads the tokens and follows the directory from now on.
    pub fn start(host: Arc<Host>, clock: Arc<NodeClock>, rng: Arc<dyn Rng>) -> Self {
        let directory = host.directory();
        let table = Arc::new(ArcSwap::<AccessTable>::default());
        let callers = Arc::<Callers>::default();
        refresh(&table, &callers, &directory.borrow());
        let follower = host
            .tasks()
            .vital("access_tokens", follow(Arc::clone(&table), Arc::clone(&callers), directory))
            .abort_handle();
        Self { host, rng, shown: Arc::default(), callers, clock, table, follower, sign_on: ArcSwapOption::empty() }
    }

    /// The certificate that the node shows to clients, if they connect with TLS.
    pub fn shown_certificate(&self) -> Option<ShownCertificate> {
        self.shown.load().as_deref().copied()
    }

    /// Authenticates the caller by its `authorization` header, with one load and one hash.
    ///
    /// # Errors
    /// The header has no valid token.
    pub fn authenticate(&self, authorization: Option<&[u8]>, now_ms: u64) -> Result<Grant, Denied> {
        let mut result = self.table.load().authenticate(authorization, now_ms);
        if matches!(result, Err(Denied::Unknown)) {
            self.refresh();
            result = self.table.load().authenticate(authorization, now_ms);
        }
        result.inspect(|grant| self.callers.note_use(&grant.0, now_ms))
    }

    /// All tokens, by name.
    pub fn list(&self) -> Vec<Arc<TokenInfo>> {
        self.table.load().list()
    }

    /// The shares of the room that valid tokens take: for operators, and for all others.
    pub fn fill(&self, now_ms: u64) -> [f64; 2] {
        self.table.load().fill(now_ms)
    }

    /// Whether there was ever a token in the part that has those of operators.
    pub(super) fn exists(&self) -> bool {
        self.host.directory().borrow().settings.contains_key(&parts::setting(FIRST))
    }

    /// Creates a token. This node accepts it when this returns, others as soon as the directory's change reaches them.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn create(
        &self,
        new: NewToken,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<(AccessToken, TokenInfo), AccessError> {
        self.store(new, AccessToken::generate(&*self.rng), now_ms, deadline).await
    }

    /// Creates a token with this id, so that a repeated call cannot create a second one.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn create_once(
        &self,
        new: NewToken,
        id: u64,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<(AccessToken, TokenInfo), AccessError> {
        if self.find(id).is_some() {
            return Err(AccessError::Exists);
        }
        self.store(new, AccessToken::generate(&*self.rng).with_id(id), now_ms, deadline).await
    }

    /// The token with this id, as far as this node's copy of the directory knows.
    pub fn find(&self, id: u64) -> Option<Arc<TokenInfo>> {
        self.refresh();
        self.list().into_iter().find(|token| token.id == id)
    }

    async fn store(
        &self,
        new: NewToken,
        token: AccessToken,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<(AccessToken, TokenInfo), AccessError> {
        let info = check(new, token.id(), now_ms)?;
        let is_further = !info.roles.has(Role::Operator);
        let candidates = if is_further { parts::further(info.id).collect() } else { vec![FIRST] };
        // A clock that has jumped ahead must not delete tokens as expired.
        let verified_ms = now_ms.saturating_sub(self.clock.unverified_ms());
        for part in candidates {
            match self.change(part, deadline, |tokens| add(tokens, &token, &info, verified_ms)).await {
                Err(AccessError::Full) => {}
                added => return added.map(|()| (token, info)),
            }
        }
        Err(if is_further { AccessError::Full } else { AccessError::FirstPartFull })
    }

    /// Writes the cluster's first token, an operator's. `false`: there are tokens already.
    pub(super) async fn create_first(
        &self,
        token: &AccessToken,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<bool, AccessError> {
        let new = NewToken {
            name: "first-operator".into(),
            roles: Roles::from_iter([Role::Operator]),
            owners: Vec::new(),
            ttl_ms: 0,
        };
        let info = check(new, token.id(), now_ms)?;
        let mut tokens = proto::AccessTokens::default();
        add(&mut tokens, token, &info, now_ms)?;
        let setting = parts::setting(FIRST);
        let value = tokens.encode_to_vec().into();
        match self.host.put_setting(&setting, Some(value), Some(0), deadline).await {
            Ok(revision) => {
                directory_setting::catch_up(&self.host, &setting, revision, deadline).await;
                self.refresh();
                Ok(true)
            }
            Err(SettingError::Mismatch { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Revokes a token. The last valid token of an operator can't be revoked.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn revoke(&self, id: u64, now_ms: u64, deadline: Instant) -> Result<TokenInfo, AccessError> {
        self.refresh();
        let part = self.table.load().part_of(id).ok_or(AccessError::NotFound)?;
        self.change(part, deadline, |tokens| remove(tokens, id, now_ms)).await
    }

    async fn change<T>(
        &self,
        part: usize,
        deadline: Instant,
        change: impl Fn(&mut proto::AccessTokens) -> Result<T, AccessError>,
    ) -> Result<T, AccessError> {
        let name = parts::setting(part);
        let changed = directory_setting::change(&self.host, &name, deadline, |directory| {
            let mut tokens = match directory.settings.get(&name) {
                Some(setting) => proto::AccessTokens::decode(setting.value.clone())?,
                None => proto::AccessTokens::default(),
            };
            let changed = change(&mut tokens)?;
            Ok::<_, AccessError>((tokens.encode_to_vec(), changed))
        });
        let (changed, _) = changed.await?;
        self.refresh();
        Ok(changed)
    }

    /// Applies the directory's tokens at once; the task that follows the directory may be later.
    pub fn refresh(&self) {
        refresh(&self.table, &self.callers, &self.host.directory().borrow());
    }
}

async fn follow(
    table: Arc<ArcSwap<AccessTable>>,
    callers: Arc<Callers>,
    mut directory: watch::Receiver<Arc<Directory>>,
) {
    while directory.changed().await.is_ok() {
        refresh(&table, &callers, &directory.borrow_and_update());
    }
}

/// The caller keeps the directory borrowed, so that older tokens never replace newer ones.
fn refresh(table: &ArcSwap<AccessTable>, callers: &Callers, directory: &Directory) {
    let old = table.load();
    if let Some(new) = old.refreshed(directory) {
        callers.note_revoked(old.missing_from(&new));
        table.store(Arc::new(new));
    }
}

fn check(new: NewToken, id: u64, now_ms: u64) -> Result<TokenInfo, AccessError> {
    let invalid = |field, reason: String| Err(AccessError::Invalid { field, reason });
    let allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, b'-' | b'_' | b'.');
    let NewToken { name, roles, mut owners, ttl_ms } = new;
    if !(1..=TOKEN_NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(allowed) {
        let rule = "lower case letters, digits, `-`, `_` or `.`";
        return invalid("name", format!("must consist of 1 to {TOKEN_NAME_BYTES_MAX} {rule}"));
    }
    check_scope(roles, &owners)?;
    if ttl_ms != 0 && !(TTL_MIN_MS..=TTL_MAX_MS).contains(&ttl_ms) {
        return invalid("ttl_ms", crate::words::outside(ttl_ms, TTL_MIN_MS, TTL_MAX_MS));
    }
    owners.sort_unstable();
    owners.dedup();
    let expires_ms = if ttl_ms == 0 { 0 } else { now_ms + ttl_ms };
    Ok(TokenInfo { id, name, roles, owners, created_ms: now_ms, expires_ms })
}

/// Checks the roles and owners of a token, or of a group of people.
pub(super) fn check_scope(roles: Roles, owners: &[String]) -> Result<(), AccessError> {
    let invalid = |field, reason: String| Err(AccessError::Invalid { field, reason });
    if roles.is_empty() {
        return invalid("roles", "must name at least one role".into());
    }
    if owners.len() > OWNERS_MAX || !owners.iter().all(|owner| is_text(owner, OWNER_BYTES_MAX)) {
        let rule = format!("must have at most {OWNERS_MAX} entries, each of 1 to {OWNER_BYTES_MAX} bytes");
        return invalid("owners", rule);
    }
    match roles.iter().find(|role| !owners.is_empty() && !matches!(role, Role::Campaign | Role::Reader)) {
        Some(role) => invalid("owners", format!("can only limit the roles campaign and reader, but not {role}")),
        None => Ok(()),
    }
}

fn add(
    tokens: &mut proto::AccessTokens,
    token: &AccessToken,
    info: &TokenInfo,
    now_ms: u64,
) -> Result<(), AccessError> {
    tokens.tokens.retain(|token| token.expires_ms == 0 || now_ms < token.expires_ms.saturating_add(EXPIRED_KEPT_MS));
    if tokens.tokens.iter().any(|token| token.id == info.id) {
        return Err(AccessError::Exists);
    }
    tokens.tokens.push(proto::AccessToken {
        id: info.id,
        name: info.name.clone(),
        secret_sha256: token.secret_sha256().to_vec(),
        roles: info.roles.to_record(),
        owners: info.owners.clone(),
        created_ms: info.created_ms,
        expires_ms: info.expires_ms,
    });
    while parts::fill(tokens.tokens.len(), tokens.encoded_len()) > 1.0 {
        let expired = tokens.tokens.iter().enumerate().filter(|(_, token)| (1..=now_ms).contains(&token.expires_ms));
        let (oldest, _) = expired.min_by_key(|(_, token)| token.expires_ms).ok_or(AccessError::Full)?;
        tokens.tokens.remove(oldest);
    }
    Ok(())
}

fn remove(tokens: &mut proto::AccessTokens, id: u64, now_ms: u64) -> Result<TokenInfo, AccessError> {
    let at = tokens.tokens.iter().position(|token| token.id == id).ok_or(AccessError::NotFound)?;
    let removed = tokens.tokens.remove(at);
    let operates = |info: &TokenInfo| info.roles.has(Role::Operator) && info.is_valid(now_ms);
    let removed = TokenInfo::from(&removed);
    if operates(&removed) && !tokens.tokens.iter().map(TokenInfo::from).any(|other| operates(&other)) {
        return Err(AccessError::LastOperator);
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use andante_cluster::{directory::MAX_SETTING_BYTES, env::SystemRng};

    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    fn new(name: &str, role: Role, ttl_ms: u64) -> NewToken {
        NewToken { name: name.into(), roles: Roles::from_iter([role]), ttl_ms, owners: Vec::new() }
    }

    fn put(tokens: &mut proto::AccessTokens, new: NewToken, now_ms: u64) -> Result<u64, AccessError> {
        let token = AccessToken::generate(&SystemRng);
        let info = check(new, token.id(), now_ms)?;
        add(tokens, &token, &info, now_ms).map(|()| token.id())
    }

    #[test]
    fn as_many_tokens_as_there_may_be_fit_into_the_directory() {
        let mut tokens = proto::AccessTokens::default();
        let name = "n".repeat(TOKEN_NAME_BYTES_MAX);
        for _ in 0..TOKENS_PER_PART_MAX {
            let longest = NewToken {
                name: name.clone(),
                roles: Role::ALL.into_iter().collect(),
                ttl_ms: TTL_MAX_MS,
                owners: Vec::new(),
            };
            put(&mut tokens, longest, NOW).unwrap();
        }
        assert!(tokens.encoded_len() <= MAX_SETTING_BYTES, "{}", tokens.encoded_len());
        assert!(matches!(put(&mut tokens, new("more", Role::Score, 0), NOW), Err(AccessError::Full)));
    }

    #[test]
    fn bad_tokens_are_refused_by_field() {
        let mut tokens = proto::AccessTokens::default();
        let no_roles = NewToken { roles: Roles::default(), ..new("a", Role::Score, 0) };
        let cases = [
            ("name", new("", Role::Score, 0)),
            ("name", new("A", Role::Score, 0)),
            ("name", new(&"a".repeat(41), Role::Score, 0)),
            ("roles", no_roles),
            ("ttl_ms", new("a", Role::Score, 59_999)),
            ("ttl_ms", new("a", Role::Score, u64::MAX)),
        ];
        for (expected, bad) in cases {
            match put(&mut tokens, bad, NOW) {
                Err(AccessError::Invalid { field, .. }) => assert_eq!(field, expected),
                other => panic!("{expected}: {other:?}"),
            }
        }
        assert!(tokens.tokens.is_empty());
    }

    #[test]
    fn long_expired_tokens_make_room() {
        let mut tokens = proto::AccessTokens::default();
        put(&mut tokens, new("old", Role::Score, TTL_MIN_MS), NOW).unwrap();
        put(&mut tokens, new("b", Role::Score, 0), NOW + TTL_MIN_MS + EXPIRED_KEPT_MS - 1).unwrap();
        assert_eq!(tokens.tokens.len(), 2);
        put(&mut tokens, new("c", Role::Score, 0), NOW + TTL_MIN_MS + EXPIRED_KEPT_MS).unwrap();
        let names: Vec<_> = tokens.tokens.iter().map(|t| t.name.as_str()).collect();
        assert_eq!(names, ["b", "c"]);
    }

    #[test]
    fn a_full_part_drops_the_token_that_expired_first() {
        let mut tokens = proto::AccessTokens::default();
        for (name, ttl_ms) in [("valid", 3 * TTL_MIN_MS), ("second", 2 * TTL_MIN_MS), ("first", TTL_MIN_MS)] {
            put(&mut tokens, new(name, Role::Score, ttl_ms), NOW).unwrap();
        }
        let mut put_later = || {
            put(&mut tokens, new("new", Role::Score, 0), NOW + 2 * TTL_MIN_MS)?;
            Ok(tokens.tokens[1].name.clone())
        };
        (3..TOKENS_PER_PART_MAX).for_each(|_| assert_eq!(put_later().unwrap(), "second"));
        assert_eq!([put_later().unwrap(), put_later().unwrap()], ["second", "new"]);
        assert!(matches!(put_later(), Err(AccessError::Full)));
    }

    #[test]
    fn the_parts_hold_10_000_tokens_with_the_longest_name_and_two_long_owners_and_their_list_fits_into_a_message() {
        let owners = ["a", "b"].map(|letter| letter.repeat(OWNER_BYTES_MAX)).to_vec();
        let long = NewToken { owners, ..new(&"n".repeat(TOKEN_NAME_BYTES_MAX), Role::Campaign, TTL_MAX_MS) };
        let mut tokens = proto::AccessTokens::default();
        let per_part = (0..).take_while(|_| put(&mut tokens, long.clone(), NOW).is_ok()).count();
        assert!(per_part * parts::further(0).count() >= 10_000, "{per_part}");
        const { assert!(parts::PARTS * MAX_SETTING_BYTES < 4 << 20) };
    }

    #[test]
    fn the_last_operator_can_not_be_revoked() {
        let mut tokens = proto::AccessTokens::default();
        let expiring = put(&mut tokens, new("a", Role::Operator, TTL_MIN_MS), NOW).unwrap();
        let lasting = put(&mut tokens, new("b", Role::Operator, 0), NOW).unwrap();
        let score = put(&mut tokens, new("c", Role::Score, 0), NOW).unwrap();
        let later = NOW + TTL_MIN_MS;
        let revoke = |id, now_ms| remove(&mut tokens.clone(), id, now_ms).map(|info| info.id);
        assert!(matches!(revoke(lasting, NOW), Ok(id) if id == lasting));
        assert!(matches!(revoke(lasting, later), Err(AccessError::LastOperator)), "the other one has expired");
        assert!(matches!(revoke(expiring, later), Ok(id) if id == expiring));
        assert!(matches!(revoke(score, later), Ok(id) if id == score));
        assert!(matches!(revoke(7, later), Err(AccessError::NotFound)));
    }
}
