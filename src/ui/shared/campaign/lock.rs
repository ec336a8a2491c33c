//! Pauses that an owner under terms cannot undo.

use andante_api::v1::{Campaign, GetOwnerRequest};
use andante_client::{CallError, Client};

/// Why the caller can neither resume nor delete a campaign.
pub const LOCKED: &str = "the operator has paused this campaign, so only the operator can resume or delete it";

/// Whether a pause by the caller is locked.
pub async fn locks_pauses(client: &Client) -> Result<bool, CallError> {
    Ok(client.server_info().await?.owners.is_empty())
}

/// Whether a locked pause keeps the caller from resuming or deleting this campaign.
pub async fn is_locked_for_caller(client: &Client, campaign: &Campaign) -> Result<bool, CallError> {
    let Some(spec) = campaign.spec.as_ref().filter(|_| campaign.pause_locked) else { return Ok(false) };
    if client.server_info().await?.owners.is_empty() {
        return Ok(false);
    }
    let owner = client.get_owner(GetOwnerRequest { owner: spec.owner.clone(), with_usage: false }).await?.owner;
    Ok(owner.is_some_and(|owner| owner.terms.is_some()))
}
