//! Admits the campaigns of one call to their owners' terms, credit and quota. Every path that creates or updates a
//! campaign goes through [`Admission`].

mod booking;
mod edit;
mod tracks;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1::{CampaignSpec, OwnerTerms};
use andante_base::{
    owners::{self, DEFAULTS},
    records::{OwnerCount, OwnerRecord},
};
use andante_campaign::proto::{Caller, Spec};
use andante_cluster::ShardId;
use andante_rules::{register::Allowed, spec::to_wire, terms};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) use self::{
    booking::{count, recount},
    edit::{Draft, Edit, Verdict, check_editable},
};
use crate::{Management, WriteError, batch::Batch, error::ApiError, owner_names::Spelling};

pub(super) struct Admission<'a> {
    management: &'a Management,
    caller: &'a Caller,
    /// The shards whose accounts this call has brought up to date.
    caught_up: Mutex<BTreeSet<ShardId>>,
    batch: Arc<Batch>,
    spelling: Spelling,
    /// What each owner would have booked after the campaigns that a dry run has seen.
    foreseen: tokio::sync::Mutex<BTreeMap<String, OwnerCount>>,
}

impl<'a> Admission<'a> {
    pub(super) fn new(management: &'a Management, caller: &'a Caller) -> Self {
        Self::in_batch(management, caller, "")
    }

    /// An admission that shares its reservations and counts with the other calls of a batch. An empty id shares nothing.
    pub(super) fn in_batch(management: &'a Management, caller: &'a Caller, batch_id: &str) -> Self {
        Self {
            management,
            caller,
            caught_up: Mutex::default(),
            batch: management.batches.get(batch_id),
            spelling: Spelling::default(),
            foreseen: Default::default(),
        }
    }

    /// Brings this node's copy of an owner's terms and credit up to date. The other methods use that copy.
    pub(super) async fn catch_up(&self, owner: &str, deadline: Instant) -> Result<(), ApiError> {
        let accounts = &self.management.accounts;
        let shard = accounts.shard_of(owner);
        if accounts.are_used() && !self.caught_up.lock().contains(&shard) {
            Box::pin(accounts.catch_up(shard, deadline)).await?;
            self.caught_up.lock().insert(shard);
        }
        // A person from the sign-on has no token whose creation could have done this.
        if !self.caller.owners.is_empty() && self.caller.covers(owner) {
            self.management.begin_as_label(owner, deadline).await?;
        }
        Ok(())
    }

    /// The terms that bind the caller for this owner.
    pub(super) fn terms(&self, owner: &str) -> Option<OwnerTerms> {
        if self.caller.owners.is_empty() { None } else { terms_of(self.management, &record(self.management, owner)) }
    }

    /// Brings the owner's name into its normal form, and fills in the defaults of the token and of the terms.
    pub(super) async fn complete(
        &self,
        given: &CampaignSpec,
        old: Option<&Spec>,
        deadline: Instant,
    ) -> Result<CampaignSpec, ApiError> {
        let name = owners::normal(&given.owner);
        let mut bound = self.caller.owners.iter().map(|owner| owners::normal(owner));
        let owner = match old {
            // A name that an earlier release has stored in another form stays, or the campaign would change its owner.
            Some(old) if owners::normal(&old.owner) == name => old.owner.clone(),
            _ if name.is_empty() => {
                bound.next().filter(|only| bound.all(|other| other == *only)).unwrap_or(name).into()
            }
            _ => name.into(),
        };
        let given = CampaignSpec { owner, ..given.clone() };
        let owner = old.map_or(&given.owner, |old| &old.owner);
        self.catch_up(owner, deadline).await?;
        self.catch_up(&given.owner, deadline).await?;
        Ok(match self.caller.covers(owner).then(|| self.terms(owner)).flatten() {
            Some(terms) => terms::complete(&terms, &given, old.map(to_wire).as_ref()),
            None => given,
        })
    }

    /// Refuses to resume the campaign of a suspended owner for a bound token.
    pub(super) async fn check_resume(&self, name: &str, deadline: Instant) -> Result<(), ApiError> {
        if self.caller.owners.iter().all(|owner| self.check_not_suspended(owner).is_ok()) {
            return Ok(());
        }
        let found = self.management.campaigns.find(name, deadline).await?.seen_by(self.caller).campaign;
        let spec = found.as_ref().and_then(|view| view.campaign.spec.as_ref());
        spec.map_or(Ok(()), |spec| self.check_not_suspended(&spec.owner))
    }

    fn check_not_suspended(&self, owner: &str) -> Result<(), ApiError> {
        if !self.management.blocked.is_suspended(owner) {
            return Ok(());
        }
        Err(WriteError::Limited { reason: format!("the owner {owner:?} is suspended. Ask the operator") }.into())
    }

    /// Checks valid settings against the suspensions and the terms of their owners.
    fn check_terms(&self, old: Option<&Spec>, new: &Spec) -> Result<(), ApiError> {
        if self.caller.owners.is_empty() {
            return Ok(());
        }
        let former = old.map(|old| &old.owner).filter(|former| **former != new.owner);
        for owner in former.into_iter().chain([&new.owner]) {
            self.check_not_suspended(owner)?;
            let Some(terms) = self.terms(owner) else { continue };
            let violations = terms::violations(&terms, &to_wire(new), old.map(to_wire).as_ref());
            if !violations.is_empty() {
                return Err(ApiError::Invalid(violations));
            }
        }
        Ok(())
    }
}

/// An owner's record as this node knows it.
pub fn record(management: &Management, owner: &str) -> OwnerRecord {
    management.accounts.record(owner)
}

/// The terms in force for an owner.
pub fn terms_of(management: &Management, owner: &OwnerRecord) -> Option<OwnerTerms> {
    terms::in_force(owner.own_terms(), record(management, DEFAULTS).own_terms(), &management.cluster_settings())
}

/// The tracks that an owner's campaigns or opt-ins may promote. Unlike the other terms, this binds every caller.
pub(super) fn allowed_tracks(management: &Management, owner: &str, is_opt_in: bool) -> Allowed {
    allowed_to(management, &record(management, owner), &record(management, DEFAULTS), is_opt_in)
}

/// The same for an owner with this record, under the default terms in `defaults`.
pub(super) fn allowed_to(
    management: &Management,
    owner: &OwnerRecord,
    defaults: &OwnerRecord,
    is_opt_in: bool,
) -> Allowed {
    let settings = management.cluster_settings();
    let terms = terms::in_force(owner.own_terms(), defaults.own_terms(), &settings);
    let own_tracks_only = terms.is_some_and(|terms| terms.own_tracks_only());
    let is_label = settings.restrict_labels && owner.terms.is_some();
    Allowed::of(own_tracks_only, is_opt_in || is_label)
}

/// Whether the register must say who holds the rights before such tracks can be admitted.
pub(super) fn needs_rights(management: &Management, allowed: Allowed) -> bool {
    match allowed {
        Allowed::Own => true,
        Allowed::NotOfOthers => management.register.may_have_register(),
        Allowed::Any | Allowed::Eligible => false,
    }
}
