//! [`campaigns`] forecasts campaigns, [`catalogue`] forecasts opt-ins and suggests tracks, and `reply` has what their
//! replies share.

pub mod campaigns;
pub mod catalogue;
mod reply;

use std::collections::BTreeSet;

use andante_base::work::checkpoint;
use andante_campaign::{
    forecast::Campaign,
    proto::{self, Caller, Spec},
    spec::wrong_track,
    token::track_key,
};
use andante_rules::register::{Allowed, Lookup};
use tokio::time::Instant;

use super::admission::allowed_tracks;
use crate::{Management, error::ApiError};

/// The tracks of one call.
pub const TRACKS_MAX: usize = 100_000;

/// The key under which the model sees a track whose traffic the caller may not learn about. No request has it, so the
/// track is forecast like a new release.
fn without_traffic(track: u64) -> u64 {
    !track
}

/// One call.
#[derive(Clone, Copy)]
struct Asker<'a> {
    management: &'a Management,
    caller: &'a Caller,
    deadline: Instant,
}

/// The register as the caller may use it for the tracks of one owner.
struct Rights<'a> {
    asker: Asker<'a>,
    lookup: &'a Lookup,
    owner: &'a str,
    allowed: Allowed,
}

impl<'a> Asker<'a> {
    fn is_bound(self) -> bool {
        !self.caller.owners.is_empty()
    }

    /// What the register has for these ids and ISRCs. Invalid ones are left out.
    async fn look_up(self, names: &[&str]) -> Result<Lookup, ApiError> {
        let mut valid = Vec::with_capacity(names.len());
        for name in names {
            checkpoint().await;
            valid.extend(wrong_track(name).is_none().then_some(*name));
        }
        Ok(Box::pin(self.management.register.look_up_tracks(&valid, self.deadline)).await?)
    }

    fn rights(self, lookup: &'a Lookup, owner: &'a str) -> Rights<'a> {
        Rights { asker: self, lookup, owner, allowed: allowed_tracks(self.management, owner, false) }
    }
}

impl Rights<'_> {
    /// The ids that these ids and ISRCs stand for, sorted.
    async fn resolve(&self, names: &[String]) -> Vec<String> {
        let mut ids = BTreeSet::new();
        for name in names {
            checkpoint().await;
            ids.extend(self.lookup.resolve(name, self.owner, self.allowed, self.asker.is_bound()));
        }
        Vec::from_iter(ids)
    }

    fn may_see(&self, id: &str) -> bool {
        self.lookup.shows_traffic(&self.asker.caller.owners, id)
    }

    /// The campaign that the model forecasts for these settings. `like` is the value of the field with that name.
    async fn planned(
        &self,
        spec: &Spec,
        booked: Option<&proto::Campaign>,
        (field, like): (&str, &str),
    ) -> Result<Campaign, ApiError> {
        let mut excluded = BTreeSet::new();
        let mut hidden = BTreeSet::new();
        for id in &spec.tracks {
            checkpoint().await;
            let is_hidden = !self.may_see(id);
            hidden.extend(is_hidden.then(|| track_key(id)));
            if is_hidden && like.is_empty() || self.lookup.forbids(self.allowed, self.owner, id).is_some() {
                excluded.insert(id.clone());
            }
        }
        let mut campaign = self.asker.management.forecasts.planned(spec, booked, &excluded).await;
        // The limit would otherwise tell how popular these tracks are.
        campaign.excluded.retain(|track| !hidden.contains(track));
        for track in campaign.bidder.tracks.iter_mut().filter(|track| hidden.contains(track)) {
            *track = without_traffic(*track);
        }
        if !like.is_empty() {
            wrong_track(like).map_or(Ok(()), |why| Err(ApiError::invalid(field, why)))?;
            let ids = self.lookup.resolve(like, self.owner, Allowed::Any, self.asker.is_bound());
            let foreign = || ApiError::invalid(field, "must be one of your own tracks in the track register");
            campaign.like = Some(track_key(ids.iter().find(|id| self.may_see(id)).ok_or_else(foreign)?));
        }
        Ok(campaign)
    }
}
