//! What the holder of a campaign's allowances derives from the book: money in its tokens, and the next grant to request.

use crate::{
    allowance::{allowance_life_ms, grant_size},
    book::CampaignState,
    limits::{CLOSED_ALLOWANCES_MAX, OPEN_ALLOWANCES_MAX},
    pacing::{Holds, Pacer},
    proto::{Grant, Holder},
};

/// The allowance that a holder hands out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Current {
    /// Its number.
    pub number: u32,
    /// Tokens handed out so far.
    pub issued: u32,
}

/// Money of tokens handed out from open allowances. `currents`: those that are being handed out; of all others every token
/// counts.
pub fn holds(campaign: &CampaignState, currents: impl Iterator<Item = Current> + Clone) -> Holds {
    let mut holds = Holds::default();
    for (number, allowance) in &campaign.open {
        let current = currents.clone().find(|current| current.number == *number);
        let issued = current.map_or(allowance.n, |current| current.issued);
        holds.issued_micros += u64::from(issued) * allowance.price_micros;
        holds.settled_micros += u64::from(allowance.settled_count) * allowance.price_micros;
        holds.released_micros += u64::from(allowance.released_count) * allowance.price_micros;
    }
    holds
}

/// The grant to request for the campaign's owner, as the pacer plans it for a `share` of the traffic; `None` if the book
/// would refuse any.
pub fn grant(
    pacer: &Pacer,
    holder: Holder,
    share: f64,
    campaign: &CampaignState,
    now_ms: u64,
    life_max_ms: u64,
) -> Option<Grant> {
    let spec = &campaign.spec;
    let full = campaign.open.len() >= OPEN_ALLOWANCES_MAX || campaign.closed.len() >= CLOSED_ALLOWANCES_MAX;
    if !campaign.is_eligible(now_ms) || full {
        return None;
    }
    let (between_takes_ms, left_ms) = (pacer.mean_ms_between_takes() as u64, spec.end_ms - now_ms);
    let life_ms = allowance_life_ms(spec.hold_ms, between_takes_ms, left_ms).min(life_max_ms);
    let tokens = (pacer.pace_share_tokens(life_ms) as f64 * share).ceil() as u64;
    let n = grant_size(campaign.ledger.free_micros(), spec.price_micros, tokens);
    (n > 0).then(|| Grant {
        campaign: campaign.key,
        incarnation: campaign.incarnation,
        number: campaign.next_allowance,
        n,
        holder: Some(holder),
        issue_until_ms: now_ms + life_ms,
    })
}
