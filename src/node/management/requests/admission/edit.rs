//! Prepares the creation or the update of a campaign. Writes, imports, dry runs and forecasts all begin with
//! [`Admission::prepare`], so they give the same verdict.

use std::sync::Arc;

use andante_api::v1::{BaseVersion, CampaignSpec};
use andante_base::blocked;
use andante_campaign::{
    book::opt_in_parts::NOT_ONE_BY_ONE,
    goal::Goal,
    proto::{Campaign, Spec},
    token::{campaign_key, track_key},
};
use andante_router::topology::Entry;
use andante_rules::{register::Lookup, review, spec};
use tokio::time::Instant;

use super::{Admission, tracks::Tracks};
use crate::{
    error::ApiError,
    requests::{changes, checks::check_owner},
};

/// Every campaign on a track bids in each request that has the track. With this many, they take about 2 ms.
const CAMPAIGNS_ON_A_TRACK_MAX: usize = 1_000;

/// What a caller asks for.
#[derive(Clone, Copy)]
pub(in crate::requests) struct Draft<'a> {
    /// All settings. For an update, they include those that stay.
    pub given: &'a CampaignSpec,
    /// The campaign that is updated.
    pub current: Option<&'a Campaign>,
    /// The version that the caller has edited. Settings that have changed since then keep their newer values.
    pub base: Option<&'a BaseVersion>,
    /// The tracks, if the caller has looked them up together with those of other campaigns.
    pub lookup: Option<&'a Arc<Lookup>>,
}

impl<'a> Draft<'a> {
    pub(in crate::requests) fn new(given: &'a CampaignSpec) -> Self {
        Self { given, current: None, base: None, lookup: None }
    }
}

/// A prepared edit.
pub(in crate::requests) struct Edit {
    /// The given settings with their defaults, and with ids in place of ISRCs.
    pub given: CampaignSpec,
    /// The same, with the values that are newer than the draft's base.
    pub merged: CampaignSpec,
    /// It is an error if the merged settings are invalid. An import that changes nothing does not look at it.
    pub verdict: Result<Verdict, ApiError>,
}

/// The verdict on valid settings. The owner's credit is checked later, when the edit is booked.
pub(in crate::requests) struct Verdict {
    /// The settings for the book.
    pub spec: Spec,
    /// It is an error if the owner's terms or a suspension forbid the edit. The retry of an applied request still succeeds.
    pub admitted: Result<(), ApiError>,
    /// The warnings that follow from the settings alone.
    pub warnings: Vec<String>,
    /// The warnings about tracks that are blocked, or that the register lacks.
    pub track_warnings: Vec<String>,
}

/// Refuses the opt-in part of an opt-in, which changes only with its selection.
pub(in crate::requests) fn check_editable(spec: &Spec) -> Result<(), ApiError> {
    match spec.goal() {
        Goal::OptIn => Err(ApiError::invalid("spec.name", NOT_ONE_BY_ONE)),
        Goal::Money(_) | Goal::Plays(_) => Ok(()),
    }
}

impl Admission<'_> {
    /// Completes, resolves, merges and checks a draft. It changes nothing.
    pub(in crate::requests) async fn prepare(&self, draft: Draft<'_>, deadline: Instant) -> Result<Edit, ApiError> {
        let management = self.management;
        let now_ms = self.management.agreed_ms();
        let old = draft.current.and_then(|campaign| campaign.spec.as_ref());
        let given = self.complete(draft.given, old, deadline).await?;
        match old {
            // A wrong owner is named first, because it supplies no defaults.
            None => check_owner("spec.owner", &given.owner, self.caller)?,
            Some(old) => check_editable(old)?,
        }
        // A bound token can name only its own owners.
        if self.caller.owners.is_empty() && old.is_none_or(|old| old.owner != given.owner) {
            Box::pin(self.spelling.check(management, "spec.owner", &given.owner, deadline)).await?;
        }
        let tracks = self.tracks_of(&given, old, draft.lookup, deadline).await?;
        let mut given = tracks.resolved(given);
        let settings = management.cluster_settings();
        given.late_window_ms.get_or_insert(settings.late_window_ms);
        if old.is_none() {
            given.frequency_cap.get_or_insert(settings.default_frequency_cap());
        }
        let mut new = spec::from_wire(&given, now_ms).map_err(ApiError::Invalid)?;
        let given = spec::to_wire(&new);
        let merged = match draft.current {
            Some(current) => changes::rebase(management, draft.base, current, &given, deadline).await?,
            None => given.clone(),
        };
        if draft.current.is_some() {
            new = spec::from_wire(&merged, now_ms).map_err(ApiError::Invalid)?;
        }
        Ok(Edit { given, merged, verdict: self.judge(draft.current, new, &tracks, now_ms) })
    }

    fn judge(&self, current: Option<&Campaign>, new: Spec, tracks: &Tracks, now_ms: u64) -> Result<Verdict, ApiError> {
        let old = current.and_then(|campaign| campaign.spec.as_ref());
        let has_run = current.is_some_and(Campaign::has_had_tokens);
        let warnings = review::check(old, &new, has_run, now_ms).map_err(ApiError::Invalid)?;
        check_owner("spec.owner", &new.owner, self.caller)?;
        let block = new.tracks.iter().find_map(|track| self.management.blocked.get(&new.owner, track));
        let block = block.map(|block| blocked::describe(&block, self.caller.owners.is_empty()));
        let track_warnings = block.into_iter().chain(tracks.warning(&new.tracks)).collect();
        let admitted =
            self.check_terms(old, &new).and_then(|()| tracks.check(&new)).and_then(|()| self.check_crowding(&new));
        Ok(Verdict { spec: new, admitted, warnings, track_warnings })
    }

    /// Refuses a further campaign on a track that has too many. A campaign keeps the tracks that it already has. Campaigns
    /// that are created at the same time do not count each other.
    fn check_crowding(&self, new: &Spec) -> Result<(), ApiError> {
        let key = campaign_key(&new.name);
        let catalog = self.management.topology.catalog.pin();
        for (position, track) in new.tracks.iter().enumerate() {
            let Some(entries) = catalog.entries(track_key(track)) else { continue };
            let entries: &[Entry] = entries.as_ref();
            if entries.len() >= CAMPAIGNS_ON_A_TRACK_MAX && entries.iter().all(|entry| entry.key() != key) {
                let why = format!(
                    "the track {track:?} has reached the limit of {CAMPAIGNS_ON_A_TRACK_MAX} campaigns. Delete some that have ended"
                );
                return Err(ApiError::invalid(format!("spec.track_ids[{position}]"), why));
            }
        }
        Ok(())
    }
}
