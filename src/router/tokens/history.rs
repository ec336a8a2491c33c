//! Reads a listener's history from a request, and passes it on to a leader.

use std::collections::BTreeSet;

use andante_campaign::{guardrails::ListenerHistory, token::campaign_key};

use crate::peer::v1 as peer;

/// The history in which a valid request's frequency caps are counted.
pub(crate) fn history_of<'a>(
    campaigns: impl Iterator<Item = &'a str>,
    times_ms: &[u64],
    keeps_measured: bool,
) -> ListenerHistory {
    ListenerHistory::new(campaigns.map(campaign_key).zip(times_ms.iter().copied()), keeps_measured)
}

/// The part of a history that concerns these campaigns.
pub(crate) fn history_for_peer(history: &ListenerHistory, campaigns: impl Iterator<Item = u64>) -> peer::History {
    let promotions = BTreeSet::from_iter(campaigns).into_iter().flat_map(|campaign| history.of(campaign));
    let (campaigns, times_ms) = promotions.copied().unzip();
    peer::History { campaigns, times_ms, keeps_measured: history.keeps_measured }
}

/// The history in another node's request.
pub(super) fn history_from_peer(request: &peer::TakeRequest) -> Option<ListenerHistory> {
    let peer::History { campaigns, times_ms, keeps_measured } = request.history.as_ref()?;
    Some(ListenerHistory::new(campaigns.iter().copied().zip(times_ms.iter().copied()), *keeps_measured))
}
