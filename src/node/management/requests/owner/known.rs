//! The owners that the cluster knows, and the warnings for somebody who gives one of them an access token.

use std::collections::BTreeSet;

use andante_api::v1;
use andante_base::{
    access::{Role, Roles},
    owners::{self, DEFAULTS},
    work::checkpoint,
};
use andante_cluster::ShardId;
use andante_files::name::may_be_confused;
use andante_macros::boxed;
use tokio::time::Instant;

use super::shown;
use crate::{Management, register::OPTIONAL_WAIT, requests::admission::record, shard_client::part_of};

/// The similar names that a warning lists.
const SIMILAR_MAX: usize = 3;
/// The owners of one token that are compared with all known names.
const COMPARED_MAX: usize = 10;

/// The names of the owners that have terms, credit or a suspension. With `all`, also those that only have a campaign, a
/// closed month, an access token or a group of the sign-on.
pub(super) async fn names(management: &Management, all: bool) -> BTreeSet<String> {
    let mut found = management.blocked.suspended_owners(|_| true);
    management.accounts.for_each_record(|record| {
        if record.is_set_up() || all && record.closed_until_day > 0 {
            found.push(record.name.clone());
        }
    });
    let mut names = BTreeSet::new();
    let mut add = |name: &str| {
        let name = owners::normal(name);
        if name != DEFAULTS && !names.contains(&*name) {
            names.insert(name.into_owned());
        }
    };
    if all {
        found.extend(management.access.bound_owners());
        for shard in (0..management.shards.shard_count()).map(ShardId) {
            for settings in management.topology.catalog.settings(shard) {
                checkpoint().await;
                add(&settings.owner);
            }
        }
    }
    for name in found {
        checkpoint().await;
        add(&name);
    }
    names
}

/// What somebody should know who creates an access token with these roles and owners. Call it before the token exists.
#[boxed]
pub async fn token_warnings(
    management: &Management,
    roles: Roles,
    bound_to: &[String],
    deadline: Instant,
) -> Vec<String> {
    if bound_to.is_empty() {
        let is_for_a_label = roles.has(Role::Campaign) && !roles.allow(Role::Seller);
        let warning = "this token can read and change the campaigns of all owners, and no terms apply to it. If it is \
                       for a label, revoke it, and use `andante owner add`";
        return Vec::from_iter(is_for_a_label.then(|| warning.to_owned()));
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
    let known = if new.is_empty() { BTreeSet::new() } else { names(management, true).await };
    let patience = Instant::now() + OPTIONAL_WAIT;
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
        let tracks = || management.register.tracks_of(name, 1, patience);
        if management.register.may_have_register() && tracks().await.is_ok_and(|tracks| tracks.is_empty()) {
            warnings
                .push(format!("the track register gives no track to {name:?}. Spell the name as the register does"));
        }
    }
    let first = |is_so: fn(&v1::Owner) -> bool| owners.iter().find(|owner| can_book && is_so(owner)).map(|it| &it.name);
    warnings.extend(first(|owner| owner.terms.is_none()).map(|name| {
        format!(
            "the owner {name:?} has no terms, so this token can choose any price and promote for free. To set terms \
             for all owners, run `andante owner set-terms --default`"
        )
    }));
    warnings.extend(first(|owner| owner.credit_limit_micros.is_none()).map(|name| {
        format!("the owner {name:?} has no credit limit, so it can book any budget. The term credit-limit sets one")
    }));
    warnings.extend(first(|owner| owner.credit_limit_micros == Some(0)).map(|name| {
        format!("the owner {name:?} has a credit limit of 0, so it can book a budget only after a payment")
    }));
    warnings
}
