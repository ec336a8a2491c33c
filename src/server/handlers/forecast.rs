//! `ForecastService`. `campaigns` forecasts campaigns, `catalogue` forecasts opt-ins and suggests tracks, and `reply` has
//! what their replies share.

mod campaigns;
mod catalogue;
mod reply;

use std::{collections::BTreeSet, sync::Arc};

use andante_api::v1::{self, OwnerTerms};
use andante_base::{
    register::{self, Lookup},
    rpc::Method,
    work::{Job, checkpoint},
};
use andante_campaign::{
    forecast::Campaign,
    proto::{self, Caller, Spec},
    spec::wrong_track,
    token::track_key,
};
use futures::StreamExt as _;
use prost::Message;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::{
    access::book_caller,
    admission::{record, terms_of},
    auth::Credential,
    call::{Api, work_for},
    error::ApiError,
};

/// The campaigns and the tracks of one call.
const CAMPAIGNS_MAX: usize = 1_000;
const TRACKS_MAX: usize = 100_000;
/// The messages of one call, which the node holds in memory.
const CALL_BYTES_MAX: usize = 32 << 20;

pub(crate) struct ForecastHandler(pub(crate) Arc<Api>);

#[tonic::async_trait]
impl v1::forecast_service_server::ForecastService for ForecastHandler {
    async fn forecast_campaigns(
        &self,
        request: Request<Streaming<v1::ForecastCampaignsRequest>>,
    ) -> Result<Response<v1::ForecastCampaignsResponse>, Status> {
        let (api, (metadata, extensions, requests)) = (&*self.0, request.into_parts());
        let (credential, caller) = (Credential::of(&api.node, &metadata, &extensions), book_caller(&extensions));
        api.answer(Method::ForecastCampaigns, &metadata, "", |deadline| async move {
            let tracks =
                |request: &v1::ForecastCampaignsRequest| request.spec.as_ref().map_or(0, |it| it.track_ids.len());
            let requests = Box::pin(receive(requests, "spec", tracks)).await?;
            // The token may have been revoked while the messages arrived.
            credential.check()?;
            Box::pin(campaigns::forecast(Asker { api, caller: &caller, deadline }, &requests)).await
        })
        .await
    }

    async fn forecast_opt_in(
        &self,
        request: Request<Streaming<v1::ForecastOptInRequest>>,
    ) -> Result<Response<v1::ForecastOptInResponse>, Status> {
        let (api, (metadata, extensions, requests)) = (&*self.0, request.into_parts());
        let (credential, caller) = (Credential::of(&api.node, &metadata, &extensions), book_caller(&extensions));
        api.answer(Method::ForecastOptIn, &metadata, "", |deadline| async move {
            let tracks = |request: &v1::ForecastOptInRequest| request.track_ids.len();
            let requests = Box::pin(receive(requests, "opt_in", tracks)).await?;
            credential.check()?;
            Box::pin(catalogue::opt_in(Asker { api, caller: &caller, deadline }, requests)).await
        })
        .await
    }

    async fn suggest_tracks(
        &self,
        request: Request<v1::SuggestTracksRequest>,
    ) -> Result<Response<v1::SuggestTracksResponse>, Status> {
        let (api, asked, caller) = (&*self.0, request.get_ref(), &book_caller(request.extensions()));
        work_for(&asked.owner, caller);
        api.answer(Method::SuggestTracks, request.metadata(), "", |deadline| {
            Box::pin(catalogue::suggest(Asker { api, caller, deadline }, asked))
        })
        .await
    }
}

/// Reads all messages of a call. There must be one, which has this `field`.
async fn receive<M: Message + 'static>(
    mut requests: Streaming<M>,
    field: &str,
    tracks_of: impl Fn(&M) -> usize,
) -> Result<Vec<M>, ApiError> {
    let (job, mut all, mut tracks, mut bytes) = (Job::current().ok_or(ApiError::Internal)?, Vec::new(), 0, 0);
    while let Some(request) =
        job.unless_stalled(requests.next()).await.map_err(|_| ApiError::Stalled { writes: false })?
    {
        let request =
            request.map_err(|status| ApiError::invalid(field, format!("can't be read: {}", status.message())))?;
        tracks += tracks_of(&request);
        bytes += request.encoded_len();
        all.push(request);
        if all.len() > CAMPAIGNS_MAX || tracks > TRACKS_MAX || bytes > CALL_BYTES_MAX {
            let most = format!("{CAMPAIGNS_MAX} messages, {TRACKS_MAX} tracks and {} MiB", CALL_BYTES_MAX >> 20);
            return Err(ApiError::invalid(field, format!("one forecast can have at most {most}")));
        }
    }
    if all.is_empty() { Err(ApiError::invalid(field, "is required")) } else { Ok(all) }
}

/// One call.
#[derive(Clone, Copy)]
struct Asker<'a> {
    api: &'a Api,
    caller: &'a Caller,
    deadline: Instant,
}

/// The register as the caller may use it for the tracks of one owner.
struct Rights<'a> {
    asker: Asker<'a>,
    lookup: &'a Lookup,
    owner: &'a str,
    terms: Option<OwnerTerms>,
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
        Ok(Box::pin(self.api.node.campaigns().look_up_tracks(&valid, self.deadline)).await?)
    }

    fn rights(self, lookup: &'a Lookup, owner: &'a str) -> Rights<'a> {
        Rights { asker: self, lookup, owner, terms: terms_of(self.api, &record(self.api, owner)) }
    }
}

impl Rights<'_> {
    /// The ids that these ids and ISRCs stand for, sorted.
    async fn resolve(&self, names: &[String]) -> Vec<String> {
        let mut ids = BTreeSet::new();
        for name in names {
            checkpoint().await;
            ids.extend(self.lookup.resolve(name, self.owner, self.terms.as_ref(), self.asker.is_bound()));
        }
        Vec::from_iter(ids)
    }

    /// Whether the caller may learn about a track's traffic. An unknown track looks like that of another owner.
    fn may_see(&self, id: &str) -> bool {
        let is_own = |track: &proto::Track| register::is_visible(&self.asker.caller.owners, track.borrowed());
        !self.asker.is_bound() || !self.lookup.has_register || self.lookup.track(id).is_some_and(is_own)
    }

    /// The campaign that the model forecasts for these settings. `like` is the value of the field with that name.
    async fn planned(
        &self,
        spec: &Spec,
        booked: Option<&proto::Campaign>,
        (field, like): (&str, &str),
    ) -> Result<Campaign, ApiError> {
        let mut excluded = BTreeSet::new();
        for id in &spec.tracks {
            checkpoint().await;
            if !self.may_see(id) || self.lookup.forbids(self.terms.as_ref(), self.owner, id).is_some() {
                excluded.insert(id.clone());
            }
        }
        let mut campaign = self.asker.api.node.campaigns().planned(spec, booked, &excluded);
        // The limit would otherwise tell how popular these tracks are.
        let hidden: BTreeSet<u64> = excluded.iter().filter(|id| !self.may_see(id)).map(track_key).collect();
        campaign.excluded.retain(|track| !hidden.contains(track));
        if !like.is_empty() {
            wrong_track(like).map_or(Ok(()), |why| Err(ApiError::invalid(field, why)))?;
            let ids = self.lookup.resolve(like, self.owner, None, self.asker.is_bound());
            let foreign = || ApiError::invalid(field, "must be one of your own tracks in the track register");
            campaign.like = Some(track_key(ids.iter().find(|id| self.may_see(id)).ok_or_else(foreign)?));
        }
        Ok(campaign)
    }
}
