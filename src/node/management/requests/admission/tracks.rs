//! Admits the tracks of a campaign. The register replaces ISRCs by ids, and refuses the tracks that may not be promoted.

use std::{collections::BTreeSet, sync::Arc};

use andante_api::v1::CampaignSpec;
use andante_base::work::checkpoint;
use andante_campaign::{proto::Spec, spec::wrong_track};
use andante_formats::value;
use andante_rules::register::{Allowed, Lookup, READ_MAX};
use tokio::time::Instant;
use tonic_types::FieldViolation;

use super::{Admission, allowed_tracks, needs_rights};
use crate::{OPTIONAL_WAIT, ReadError, error::ApiError};

/// The forbidden tracks that a refusal names.
const NAMED_MAX: usize = 10;

/// What the register and the terms say about the tracks of one campaign.
pub(in crate::requests) struct Tracks {
    lookup: Arc<Lookup>,
    owner: String,
    allowed: Allowed,
    is_bound: bool,
    /// The tracks that the campaign already has under this owner. They stay as they are, and restrictions govern them.
    kept: BTreeSet<String>,
}

impl Admission<'_> {
    /// Looks up the tracks of settings that [`Admission::complete`] has returned, unless `lookup` already has them.
    pub(super) async fn tracks_of(
        &self,
        given: &CampaignSpec,
        old: Option<&Spec>,
        lookup: Option<&Arc<Lookup>>,
        deadline: Instant,
    ) -> Result<Tracks, ApiError> {
        if let Some(lookup) = lookup {
            let kept =
                old.filter(|old| old.owner == given.owner).into_iter().flat_map(|old| &old.tracks).cloned().collect();
            return Ok(Tracks { lookup: lookup.clone(), kept, ..self.without_lookup(&given.owner) });
        }
        match old {
            Some(old) if old.owner == given.owner => {
                self.tracks(&given.owner, &given.track_ids, &old.tracks, deadline).await
            }
            // A newer list of tracks may replace the given one.
            Some(old) => self.tracks(&given.owner, &[&given.track_ids[..], &old.tracks].concat(), &[], deadline).await,
            None => self.tracks(&given.owner, &given.track_ids, &[], deadline).await,
        }
    }

    /// Looks up the names that are not among the `kept` tracks.
    pub(in crate::requests) async fn tracks(
        &self,
        owner: &str,
        names: &[String],
        kept: &[String],
        deadline: Instant,
    ) -> Result<Tracks, ApiError> {
        self.catch_up(owner, deadline).await?;
        let mut tracks = Tracks { kept: kept.iter().cloned().collect(), ..self.without_lookup(owner) };
        // A longer list is refused anyway.
        let new: Vec<&str> = tracks.new_ones(names).take(READ_MAX).map(String::as_str).collect();
        tracks.lookup = self.look_up(&new, needs_rights(self.management, tracks.allowed), deadline).await?;
        Ok(tracks)
    }

    /// Looks up the tracks of many new campaigns together.
    pub(in crate::requests) async fn look_up_many(
        &self,
        given: &[&CampaignSpec],
        deadline: Instant,
    ) -> Result<Arc<Lookup>, ApiError> {
        let mut names = Vec::new();
        let mut is_restricted = false;
        for given in given {
            checkpoint().await;
            let owner = self.complete(given, None, deadline).await?.owner;
            is_restricted |= needs_rights(self.management, allowed_tracks(self.management, &owner, false));
            // A longer list and an invalid name are refused anyway.
            names.extend(
                given.track_ids.iter().take(READ_MAX).map(String::as_str).filter(|name| wrong_track(name).is_none()),
            );
        }
        Ok(self.look_up(&names, is_restricted, deadline).await?)
    }

    fn without_lookup(&self, owner: &str) -> Tracks {
        let allowed = allowed_tracks(self.management, owner, false);
        let is_bound = !self.caller.owners.is_empty();
        Tracks { lookup: Arc::default(), owner: owner.to_owned(), allowed, is_bound, kept: BTreeSet::new() }
    }

    /// Unless the owner is restricted or a name is an ISRC, the write goes ahead if the register does not answer.
    /// The shard's leader bars any ineligible track afterwards.
    async fn look_up(&self, names: &[&str], is_restricted: bool, deadline: Instant) -> Result<Arc<Lookup>, ReadError> {
        let management = self.management;
        if names.is_empty() || !is_restricted && !management.register.may_have_register() {
            return Ok(Arc::default());
        }
        if is_restricted || names.iter().any(|name| value::isrc(name).is_some()) {
            return Box::pin(management.register.look_up_tracks(names, deadline)).await.map(Arc::new);
        }
        let wait = OPTIONAL_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 4);
        Ok(Arc::new(Box::pin(management.register.look_up_ids(names, Instant::now() + wait)).await.unwrap_or_default()))
    }
}

impl Tracks {
    fn new_ones<'a>(&self, names: &'a [String]) -> impl Iterator<Item = &'a String> {
        names.iter().filter(|name| !self.kept.contains(*name))
    }

    /// The list with ids in place of ISRCs. An ISRC adds no track that the list already has.
    pub(in crate::requests) fn resolve(&self, names: &[String]) -> Vec<String> {
        if !self.lookup.has_register {
            return names.to_vec();
        }
        let mut ids = Vec::new();
        let mut seen = BTreeSet::from_iter(names.iter().cloned());
        for name in names {
            let found = self.lookup.resolve(name, &self.owner, self.allowed, self.is_bound);
            if self.kept.contains(name) || found.contains(name) {
                ids.push(name.clone());
            } else {
                ids.extend(found.into_iter().filter(|id| seen.insert(id.clone())));
            }
        }
        ids
    }

    /// The same settings with ids in place of ISRCs.
    pub(in crate::requests) fn resolved(&self, given: CampaignSpec) -> CampaignSpec {
        CampaignSpec { track_ids: self.resolve(&given.track_ids), ..given }
    }

    /// The new tracks among these ids that the owner may not promote.
    pub(in crate::requests) fn violations(&self, ids: &[String]) -> Vec<FieldViolation> {
        let restrictions = self.new_ones(ids).filter_map(|id| self.lookup.forbids(self.allowed, &self.owner, id));
        let mut named: Vec<String> =
            restrictions.map(|restriction| format!("{:?} ({})", restriction.track, restriction.why())).collect();
        let more = named.split_off(named.len().min(NAMED_MAX)).len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let rule = match self.allowed {
            Allowed::Own => "must be the owner's own eligible tracks under its terms. Remove",
            Allowed::NotOfOthers => "must be eligible in the track register, and belong to no other owner. Remove",
            Allowed::Any | Allowed::Eligible => "must be eligible in the track register. Remove",
        };
        let violation = || FieldViolation::new("spec.track_ids", format!("{rule} {}{more}", named.join(", ")));
        Vec::from_iter((!named.is_empty()).then(violation))
    }

    /// Refuses settings with a new track that the owner may not promote.
    pub(in crate::requests) fn check(&self, new: &Spec) -> Result<(), ApiError> {
        let violations = self.violations(&new.tracks);
        if violations.is_empty() { Ok(()) } else { Err(ApiError::Invalid(violations)) }
    }

    /// The warning about the new tracks among these ids that the register lacks.
    pub(in crate::requests) fn warning(&self, ids: &[String]) -> Option<String> {
        self.lookup.warning(self.new_ones(ids))
    }
}
