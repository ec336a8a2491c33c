//! Checks new terms before they are set.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, CampaignPhase};
use andante_base::{
    owners::{self, DEFAULTS},
    records::OwnerRecord,
    words::counted,
    work::checkpoint,
};
use andante_campaign::proto::Spec;
use andante_rules::{
    register::{Allowed, Lookup},
    spec::to_wire,
    terms,
};
use tokio::time::Instant;
use tonic_types::FieldViolation;

use super::{cover, described};
use crate::{
    ListFilter, ListQuery, Management,
    error::ApiError,
    requests::admission::{allowed_to, needs_rights, record},
};

/// The campaigns that a response lists as not fitting. The others are only counted.
const MISFITS_LISTED: usize = 1_000;
/// The same for a warning about the owners without a token.
const UNBOUND_MISFITS_NAMED: usize = 10;
/// The campaigns that are compared with new terms at once.
const PAGE_CAMPAIGNS: usize = 500;
/// The search for misfits ends after this many campaigns or tracks, so that it never makes the change itself time out.
const COMPARED_CAMPAIGNS_MAX: usize = 20_000;
const COMPARED_TRACKS_MAX: usize = 100_000;

/// Checks the new record of an owner or of the default terms, and finds the campaigns that would not fit its terms.
pub(super) async fn review(
    management: &Management,
    changed: OwnerRecord,
    deadline: Instant,
) -> Result<v1::SetTermsResponse, ApiError> {
    let name = &*changed.name;
    let new = changed.own_terms();
    let settings = management.cluster_settings();
    let defaults = if name == DEFAULTS { changed.clone() } else { record(management, DEFAULTS) };
    let mut own: BTreeMap<String, Option<v1::OwnerTerms>> = BTreeMap::new();
    if name == DEFAULTS {
        management.accounts.catch_up_all(deadline).await?;
        management
            .accounts
            .for_each_record(|record| own.extend(record.own_terms().map(|terms| (record.name.clone(), Some(terms)))));
    }
    own.insert(name.to_owned(), new);
    let default_terms = defaults.own_terms();
    let in_force =
        |owner: &str| terms::in_force(own.get(&*owners::normal(owner)).copied().flatten(), default_terms, &settings);
    // New default terms must also suit every owner that inherits a part of them.
    for owner in own.keys() {
        checkpoint().await;
        let mut faults = in_force(owner).as_ref().map(terms::faults).unwrap_or_default();
        if owner != name {
            faults.iter_mut().for_each(|fault| fault.description += &format!(", in the terms of {owner:?}"));
        }
        if !faults.is_empty() {
            return Err(ApiError::Invalid(faults));
        }
    }
    let concerned: BTreeSet<String> = match name {
        DEFAULTS => management.access.bound_owners().iter().map(|owner| owners::normal(owner).into_owned()).collect(),
        name => [name.to_owned()].into(),
    };
    let owner = Some(described(management, changed.clone(), &defaults));
    let mut response = v1::SetTermsResponse { owner, ..Default::default() };
    let now_ms = management.agreed_ms();
    // The term `own_tracks_only` also binds the owners that have no token. The others will once they get one.
    let concerns_all = name == DEFAULTS && new.is_some();
    let mut unbound_misfits = Vec::new();
    let owners = concerned.iter().filter(|_| !concerns_all).cloned().collect();
    let filter = ListFilter { owners, any_spelling: !concerns_all, ..ListFilter::default() };
    let first = ListQuery { filter, limit: PAGE_CAMPAIGNS, ..ListQuery::default() };
    let mut next = (concerns_all || !concerned.is_empty()).then_some(first);
    let allowed = |spec: &Spec| {
        let owner = if owners::normal(&spec.owner) == name { changed.clone() } else { record(management, &spec.owner) };
        allowed_to(management, &owner, &defaults, false)
    };
    let mut compared_campaigns = 0;
    let mut compared_tracks = 0;
    while let Some(query) = next {
        if compared_campaigns >= COMPARED_CAMPAIGNS_MAX || compared_tracks >= COMPARED_TRACKS_MAX {
            let warning = format!("only the first {compared_campaigns} campaigns were compared with the terms");
            response.warnings.push(format!("{warning}, so more campaigns may not fit them"));
            break;
        }
        use CampaignPhase::{Deleting, Ended, Finished};
        let page = management.campaigns.list(&query, deadline).await?;
        let open = page.views.iter().filter(|view| !matches!(view.phase(now_ms), Finished | Ended | Deleting));
        let specs = open.filter_map(|view| view.campaign.spec.as_ref());
        let specs: Vec<_> = specs.filter_map(|spec| Some((spec, in_force(&spec.owner)?))).collect();
        let restricted = specs.iter().filter(|(spec, _)| needs_rights(management, allowed(spec)));
        let ids: Vec<&str> = restricted.flat_map(|(spec, _)| &spec.tracks).map(String::as_str).collect();
        compared_campaigns += page.views.len();
        compared_tracks += ids.len();
        let lookup =
            if ids.is_empty() { Lookup::default() } else { management.register.look_up_ids(&ids, deadline).await? };
        for (spec, terms) in specs {
            checkpoint().await;
            let mut violations = terms::violations(&terms, &to_wire(spec), None);
            if !violations.is_empty() && !concerned.contains(&*owners::normal(&spec.owner)) {
                unbound_misfits.push(spec.name.clone());
                violations.clear();
            }
            if needs_rights(management, allowed(spec)) {
                violations.extend(barred_tracks(allowed(spec), spec, &lookup));
            }
            response.misfit_count += u64::from(!violations.is_empty());
            if !violations.is_empty() && response.misfits.len() < MISFITS_LISTED {
                let field = |one: FieldViolation| v1::InvalidField { field: one.field, description: one.description };
                let name = spec.name.clone();
                let owner = spec.owner.clone();
                let violations = violations.into_iter().map(field);
                response.misfits.push(v1::MisfitCampaign { name, owner, violations: violations.collect() });
            }
        }
        next = page.next.map(|after| ListQuery { after, ..query });
    }
    if !unbound_misfits.is_empty() {
        let campaigns = counted(unbound_misfits.len() as u64, "campaign");
        let names = unbound_misfits[..unbound_misfits.len().min(UNBOUND_MISFITS_NAMED)].join(", ");
        response.warnings.push(format!(
            "the terms will bind further owners once they have an access token, and do not suit {campaigns} of theirs, \
             such as {names}"
        ));
    }
    response.warnings.extend(cover::of_new_limit(management, &changed, deadline).await);
    Ok(response)
}

/// Says how many tracks of a campaign these terms would bar.
fn barred_tracks(allowed: Allowed, spec: &Spec, lookup: &Lookup) -> Option<FieldViolation> {
    let mut restrictions = spec.tracks.iter().filter_map(|id| allowed.forbids(&spec.owner, id, lookup.track(id)));
    let first = restrictions.next()?;
    let count = 1 + restrictions.count();
    let barred = format!("{count} of {}, such as {:?} ({})", spec.tracks.len(), first.track, first.why());
    Some(FieldViolation::new(
        "spec.track_ids",
        format!("must be the owner's own eligible tracks, so the terms bar {barred}"),
    ))
}
