//! What a node has seen of its callers' access tokens: those that will soon expire, and the calls that it has refused.
//!
//! A token that is bound to owners belongs to a label. Its mistakes stop nothing, so it never causes a finding.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use andante_api::v1::Remark;
use andante_campaign::day::DAY_MS;
use parking_lot::{Mutex, RwLock};
use tokio::time::{Duration, Instant};

use super::{Access, AccessToken, Denied, Role, TokenInfo, show_id};
use crate::{finding::Kind, words};

/// A token is named if it is used in this last part of its life, but not earlier than this long before its end.
const WARNING_PART: u64 = 5;
const WARNING_MAX_MS: u64 = 90 * DAY_MS;
/// A refusal is named for this long. The alerts wait longer, so a single mistyped command fires none.
const REFUSAL_SHOWN: Duration = Duration::from_secs(120);
/// The most findings of each kind on one node.
const NAMED_MAX: usize = 16;
/// The revoked tokens that a node remembers, so that it can tell their callers from strangers.
const REVOKED_MAX: usize = 1_024;
const LIST: &str = "andante access token list";

#[derive(Default)]
pub(super) struct Callers {
    /// The time of the latest use of each token that was used shortly before its end, by that end and its id.
    expiring: RwLock<BTreeMap<(u64, u64), AtomicU64>>,
    /// The tokens that were revoked since the node's start, the latest one last.
    revoked: Mutex<VecDeque<Arc<TokenInfo>>>,
    /// The refusals of callers whose token the node knows.
    known: Refusals,
    /// Anybody can cause these refusals, so they have a limit of their own.
    unknown: Refusals,
    /// The services whose slates or reports are refused, because their token was revoked or has expired.
    locked_out: Refusals,
}

/// The time of the latest refusal, by its description.
#[derive(Default)]
struct Refusals(Mutex<BTreeMap<String, Instant>>);

impl Refusals {
    fn note(&self, text: String) {
        let mut refusals = self.0.lock();
        if refusals.len() < NAMED_MAX || refusals.contains_key(&text) {
            refusals.insert(text, Instant::now());
        }
    }

    fn findings(&self, kind: Kind) -> Vec<Remark> {
        let mut refusals = self.0.lock();
        refusals.retain(|_, at| at.elapsed() < REFUSAL_SHOWN);
        refusals.keys().map(|text| kind.remark(text, LIST)).collect()
    }
}

/// Whether a token is in the last part of its life, or has expired.
fn is_old(token: &TokenInfo, now_ms: u64) -> bool {
    let warning_ms = (token.expires_ms.saturating_sub(token.created_ms) / WARNING_PART).min(WARNING_MAX_MS);
    token.expires_ms > 0 && now_ms + warning_ms >= token.expires_ms
}

impl Callers {
    #[inline]
    pub(super) fn note_use(&self, token: &TokenInfo, now_ms: u64) {
        if !is_old(token, now_ms) || !token.owners.is_empty() {
            return;
        }
        let key = (token.expires_ms, token.id);
        let is_known = self.expiring.read().get(&key).map(|used_ms| used_ms.store(now_ms, Ordering::Relaxed)).is_some();
        if !is_known {
            self.expiring.write().insert(key, now_ms.into());
        }
    }

    /// Remembers tokens that have left the directory.
    pub(super) fn note_revoked(&self, tokens: impl Iterator<Item = Arc<TokenInfo>>) {
        let mut revoked = self.revoked.lock();
        revoked.extend(tokens);
        let surplus = revoked.len().saturating_sub(REVOKED_MAX);
        revoked.drain(..surplus);
    }
}

impl Access {
    /// Notes the refusal of a call that needs this role, if services make such calls or the token has expired. People see
    /// their other mistakes themselves.
    pub fn note_refusal(&self, role: Role, authorization: Option<&[u8]>, denied: Denied, now_ms: u64) {
        let is_of_services = matches!(role, Role::Score | Role::Outcome | Role::Feed);
        if !is_of_services && denied != Denied::Expired {
            return;
        }
        let secret = authorization.and_then(|header| std::str::from_utf8(header).ok()?.split_whitespace().nth(1));
        let id = secret.and_then(|secret| AccessToken::parse(secret).ok()).map(|token| token.id());
        // A caller with a wrong secret has not proved that it is the user of a valid token.
        let token = id.and_then(|id| match denied {
            Denied::Unknown => self.callers.revoked.lock().iter().find(|token| token.id == id).cloned(),
            _ => self.find(id),
        });
        if token.as_ref().is_some_and(|token| !token.owners.is_empty()) {
            return;
        }
        if let Some(token) = token.as_ref().filter(|_| denied == Denied::Expired) {
            self.callers.note_use(token, now_ms);
        }
        if !is_of_services {
            return;
        }
        let refusal = format!("is being refused calls of the role {role}: {denied}");
        let Some(token) = token else {
            let caller =
                id.map_or_else(|| "a caller".to_owned(), |id| format!("a caller with the token id {}", show_id(id)));
            return self.callers.unknown.note(format!("{caller} {refusal}"));
        };
        self.callers.known.note(format!("the caller with the token {:?} {refusal}", token.name));
        if role != Role::Feed && token.roles.has(role) && matches!(denied, Denied::Unknown | Denied::Expired) {
            let what = if role == Role::Score { "promotion" } else { "billing" };
            let why = if denied == Denied::Expired { "has expired" } else { "was revoked" };
            let text = format!("{what} stops for the service whose token {:?} {why}. Give it a new token", token.name);
            self.callers.locked_out.note(text);
        }
    }

    /// The findings about callers. Their texts are the same on every node.
    pub fn findings(&self, now_ms: u64) -> Vec<Remark> {
        let mut findings = self.callers.locked_out.findings(Kind::CallsFail);
        findings.extend(self.callers.known.findings(Kind::CallersRefused));
        findings.extend(self.callers.unknown.findings(Kind::CallersRefused));
        findings.extend(self.old_tokens(now_ms).iter().take(NAMED_MAX).map(|token| {
            let state = if token.is_valid(now_ms) { "is in use, and expires" } else { "was in use until it expired" };
            let text = format!(
                "the access token {:?} {state} at {}. Give its users a new one, and then revoke {}",
                token.name,
                words::moment(token.expires_ms),
                show_id(token.id)
            );
            Kind::TokenExpires.remark(text, LIST)
        }));
        findings
    }

    /// The tokens that were used in the last part of their lives, and that have been neither revoked nor replaced. A token
    /// is replaced if a later one has its name, and it has not been used since that one was created or since its own end.
    fn old_tokens(&self, now_ms: u64) -> Vec<Arc<TokenInfo>> {
        if self.callers.expiring.read().is_empty() {
            return Vec::new();
        }
        let tokens = self.list();
        let mut old = Vec::new();
        self.callers.expiring.write().retain(|(_, id), used_ms| {
            let Some(token) = tokens.iter().find(|token| token.id == *id) else { return false };
            let used_ms = *used_ms.get_mut();
            let has_gone_quiet = !token.is_valid(now_ms) && token.is_valid(used_ms);
            let replaces = |other: &TokenInfo| {
                other.created_ms > used_ms
                    || has_gone_quiet && other.created_ms > token.created_ms && other.is_valid(now_ms)
            };
            let is_replaced = tokens.iter().any(|other| other.name == token.name && replaces(other));
            old.extend((!is_replaced).then(|| Arc::clone(token)));
            !is_replaced
        });
        old
    }
}
