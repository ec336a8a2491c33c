//! The warnings for somebody who gives an owner an access token.

use std::collections::BTreeSet;

use andante_api::v1;
use andante_base::{
    access::{Role, Roles},
    work::checkpoint,
};
use andante_formats::name::may_be_confused;
use andante_macros::boxed;
use tokio::time::Instant;

use super::shown;
use crate::{Management, register::OPTIONAL_WAIT, requests::admission::record, shard_client::part_of};

/// The similar names that a warning lists.
const SIMILAR_MAX: usize = 3;
/// The owners of one token that are compared with all known names.
const COMPARED_MAX: usize = 10;

/// What somebody should know who creates an access token with these roles and owners. Call it before the token exists.
#[boxed]
pub async fn token_warnings(
    management: &Management,
    roles: Roles,
    bound_to: &[String],
    deadline: Instant,
) -> Vec<String> {
    if bound_to.is_empty() {
        return Vec::new();
    }
    // A warning from an earlier copy of the accounts is better than no token.
    let _ = management.accounts.catch_up_all(part_of(deadline).min(Instant::now() + OPTIONAL_WAIT)).await;
    let owners: Vec<v1::Owner> = bound_to.iter().map(|name| shown(management, name)).collect();
    warnings(management, &owners, roles.has(Role::Campaign)).await
}

/// The warnings for a token that is bound to these owners.
pub(super) async fn warnings(management: &Management, owners: &[v1::Owner], can_book: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut new: Vec<&str> = owners.iter().map(|owner| &*owner.name).collect();
    new.retain(|name| !record(management, name).is_set_up());
    let known = if new.is_empty() { BTreeSet::new() } else { management.owner_names(true).await };
    let optional_deadline = Instant::now() + OPTIONAL_WAIT;
    for name in new.into_iter().take(COMPARED_MAX) {
        let mut similar = Vec::new();
        for other in known.iter().filter(|other| owners.iter().all(|owner| owner.name != **other)) {
            checkpoint().await;
            if similar.len() < SIMILAR_MAX && may_be_confused(name, other) {
                similar.push(format!("{other:?}"));
            }
        }
        if !similar.is_empty() {
            warnings.push(format!(
                "the name {name:?} nearly matches the known owner {}. They are separate owners, each with its own \
                 campaigns, terms and credit, so check the spelling",
                similar.join(" and ")
            ));
        }
        let tracks = || management.register.tracks_of(name, None, 1, optional_deadline);
        if management.register.may_have_register() && tracks().await.is_ok_and(|tracks| tracks.is_empty()) {
            warnings
                .push(format!("the track register gives no track to {name:?}. Spell the name as the register does"));
        }
    }
    let restricts_labels = management.cluster_settings().restrict_labels;
    let has_no_credit = |owner: &&v1::Owner| {
        let record = record(management, &owner.name);
        // The terms of a trial are not stored yet.
        let own_limit_micros = owner.own_terms.and_then(|terms| terms.credit_limit_micros).or(record.limit_micros);
        let gets_none = restricts_labels && own_limit_micros.or(management.default_limit_micros()).is_none();
        owner.credit_limit_micros == Some(0)
            || (gets_none && owner.credit_limit_micros.is_none() && record.paid_micros == 0)
    };
    if can_book && let Some(v1::Owner { name, .. }) = owners.iter().find(has_no_credit) {
        warnings
            .push(format!("the owner {name:?} has a credit limit of 0, so it can book a budget only after a payment"));
    }
    if can_book && !restricts_labels {
        warnings.extend(owners.iter().find_map(|owner| unrestricted(management, owner)));
    }
    warnings
}

/// What a label may do because its cluster is older than the safe defaults and has not got them yet.
fn unrestricted(management: &Management, owner: &v1::Owner) -> Option<String> {
    // An operator who has chosen "none" needs no warning.
    let own_limit_micros = owner.own_terms.and_then(|terms| terms.credit_limit_micros);
    let has_chosen_limit =
        owner.credit_limit_micros.is_some() || own_limit_micros.or(management.default_limit_micros()).is_some();
    let risk = match (owner.terms.is_some(), has_chosen_limit) {
        (true, true) => return None,
        (true, false) => "has no credit limit, so it can book any budget",
        (false, true) => "has no terms, so it can choose any price",
        (false, false) => "has no terms and no credit limit, so it can book any budget at any price",
    };
    Some(format!("the owner {:?} {risk}. An operator restricts all labels with `andante cluster setup`", owner.name))
}
