//! What a node has seen of its callers' access tokens: those that will soon expire, and the calls that it has refused.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::Remark;
use andante_campaign::day::DAY_MS;
use parking_lot::{Mutex, RwLock};
use tokio::time::{Duration, Instant};

use super::{Access, AccessToken, Denied, Role, TokenInfo, show_id};
use crate::{finding::Kind, words};

/// A token is named if it is used in this time before its end.
const WARNING_MS: u64 = 14 * DAY_MS;
/// A refusal is named for this long. The alert waits longer, so a single mistyped command fires none.
const REFUSAL_SHOWN: Duration = Duration::from_secs(120);
/// The most findings of each kind on one node.
const NAMED_MAX: usize = 16;
const LIST: &str = "andante access token list";

#[derive(Default)]
pub(super) struct Callers {
    /// The end and the id of each token that was used shortly before that end.
    expiring: RwLock<BTreeSet<(u64, u64)>>,
    /// The refusals of callers that have proved their token.
    known: Refusals,
    /// Anybody can cause these refusals, so they have a limit of their own.
    unknown: Refusals,
    /// The refusals of expired tokens in other calls, which stop neither promotion nor billing.
    expired: Refusals,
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

impl Callers {
    #[inline]
    pub(super) fn note_use(&self, token: &TokenInfo, now_ms: u64) {
        let key = (token.expires_ms, token.id);
        if (1..now_ms + WARNING_MS).contains(&token.expires_ms) && !self.expiring.read().contains(&key) {
            self.expiring.write().insert(key);
        }
    }
}

impl Access {
    /// Notes the refusal of a call that needs this role, if services make such calls or the token has expired. People see
    /// their other mistakes themselves.
    pub fn note_refusal(&self, role: Role, authorization: Option<&[u8]>, denied: Denied) {
        let is_service = matches!(role, Role::Score | Role::Outcome | Role::Feed);
        if !is_service && !matches!(denied, Denied::Expired) {
            return;
        }
        let secret = authorization.and_then(|header| std::str::from_utf8(header).ok()?.split_whitespace().nth(1));
        let id = secret.and_then(|secret| AccessToken::parse(secret).ok()).map(|token| token.id());
        // A caller with a wrong secret has not proved that it is the token's user.
        let token = id.filter(|_| !matches!(denied, Denied::Unknown)).and_then(|id| self.find(id));
        let refusals = match token {
            _ if !is_service => &self.callers.expired,
            Some(_) => &self.callers.known,
            None => &self.callers.unknown,
        };
        let caller = match (token, id) {
            (Some(token), _) => format!("the caller with the token {:?}", token.name),
            (None, Some(id)) => format!("a caller with the token id {}", show_id(id)),
            (None, None) => "a caller".to_owned(),
        };
        refusals.note(format!("{caller} is being refused calls of the role {role}: {denied}"));
    }

    /// The findings about callers. Their texts are the same on every node.
    pub fn findings(&self, now_ms: u64) -> Vec<Remark> {
        let mut findings = self.callers.known.findings(Kind::CallersRefused);
        findings.extend(self.callers.unknown.findings(Kind::CallersRefused));
        findings.extend(self.callers.expired.findings(Kind::TokenExpires));
        let mut expiring = self.callers.expiring.write();
        expiring.retain(|(end_ms, id)| (now_ms..now_ms + WARNING_MS).contains(end_ms) && self.find(*id).is_some());
        for token in expiring.iter().take(NAMED_MAX).filter_map(|(_, id)| self.find(*id)) {
            let text = format!(
                "the access token {:?} is in use, and expires at {}. Give its users a new one, and then revoke {}",
                token.name,
                words::moment(token.expires_ms),
                show_id(token.id)
            );
            findings.push(Kind::TokenExpires.remark(text, LIST));
        }
        findings
    }
}
