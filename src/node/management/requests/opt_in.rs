//! Changes, lists and exports the selections of owners.

pub mod change;
pub mod export;
pub(crate) mod follow;
pub mod lists;
pub mod paged;
mod request;

use std::sync::Arc;

use andante_base::owners;
use andante_campaign::proto::Caller;
use andante_macros::boxed;
use tokio::time::Instant;

use self::paged::Listing;
use super::checks::{check_owner, owner_name, read_directory};
use crate::{Management, error::ApiError, selection::Selection};

/// The owner that a call concerns, in its normal form.
fn owner_of(given: &str, caller: &Caller) -> Result<String, ApiError> {
    let mut bound = caller.owners.iter().map(|owner| owners::normal(owner));
    let only = bound.next().filter(|only| bound.all(|other| other == *only));
    let name = match only {
        _ if !given.is_empty() => owner_name(given)?,
        Some(only) => owner_name(&only)?,
        None => return Err(ApiError::invalid("owner", "is required. Name whose tracks are opted in")),
    };
    check_owner("owner", &name, caller).map(|()| name)
}

/// Reads an owner's opt-in.
#[boxed]
pub async fn read(
    management: &Management,
    owner: &str,
    caller: &Caller,
    deadline: Instant,
) -> Result<Selection, ApiError> {
    let owner = owner_of(owner, caller)?;
    read_directory(management, deadline).await?;
    Ok(management.opt_in_parts.selection(&owner, management.agreed_ms(), deadline).await?)
}

/// Reads an owner's opt-in for a page of a list. The later pages of a large one may come from an earlier read.
#[boxed]
pub async fn read_for_page(
    management: &Management,
    owner: &str,
    page_token: &str,
    caller: &Caller,
    deadline: Instant,
) -> Result<Arc<Listing>, ApiError> {
    if !page_token.is_empty()
        && let Some(listing) = management.paged.get(&owner_of(owner, caller)?)
    {
        return Ok(listing);
    }
    let listing = Arc::new(Listing::new(read(management, owner, caller, deadline).await?));
    management.paged.keep(&listing);
    Ok(listing)
}
