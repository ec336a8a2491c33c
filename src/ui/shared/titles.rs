//! Shows tracks with their titles and artists, and finds the tracks of an ISRC.
//!
//! The track register is optional. If a cluster has none, is too old for one or does not answer soon, ids stay as they are.

use std::{collections::BTreeMap, time::Duration};

use andante_api::v1::{Campaign, CampaignSpec, GetTracksRequest, GetTracksResponse, Track};
use andante_client::Client;
use andante_formats::value;
use andante_rules::register::READ_MAX;

/// The longest wait for one answer of the register.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The tracks that the caller may read, by id.
#[derive(Debug, Default)]
pub struct Titles(BTreeMap<String, Track>);

async fn get(client: &Client, names: Vec<String>) -> Option<GetTracksResponse> {
    let client = client.with_fail_fast(true);
    let answer = tokio::time::timeout(WAIT_MAX, client.get_tracks(GetTracksRequest { names })).await;
    answer.ok()?.ok().filter(|answer| answer.has_register)
}

/// Whether the cluster has a track register.
pub async fn has_register(client: &Client) -> bool {
    get(client, Vec::new()).await.is_some()
}

/// The ids of the tracks that have this name as their ISRC. There are none if a track has it as its id.
pub async fn ids_of_isrc(client: &Client, name: &str) -> Vec<String> {
    if value::isrc(name).is_none() {
        return Vec::new();
    }
    let tracks = get(client, vec![name.to_owned()]).await.unwrap_or_default().tracks;
    tracks.into_iter().map(|track| track.track_id).filter(|id| id != name).collect()
}

impl Titles {
    /// Reads the titles of these tracks from the register.
    pub async fn read(client: &Client, ids: Vec<String>) -> Self {
        let mut titles = Self::default();
        for ids in ids.chunks(READ_MAX) {
            let Some(answer) = get(client, ids.to_vec()).await else { break };
            titles.0.extend(answer.tracks.into_iter().map(|track| (track.track_id.clone(), track)));
        }
        titles
    }

    /// Reads the titles of a campaign's tracks.
    pub async fn of_campaign(client: &Client, campaign: &Campaign) -> Self {
        Self::read(client, campaign.spec.as_ref().map(|spec| spec.track_ids.clone()).unwrap_or_default()).await
    }

    /// Whether the register has this track.
    pub fn has(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }

    /// The title and the artist of a track. Each is empty if it is not known.
    pub fn names(&self, id: &str) -> (&str, &str) {
        self.0.get(id).map(|track| (&*track.title, &*track.artist)).unwrap_or_default()
    }

    /// The track as `nl-01 (Midnight Sun by Asta Lind)`, or only its id.
    pub fn show(&self, id: &str) -> String {
        match self.0.get(id).map(|track| (&*track.title, &*track.artist)) {
            None | Some(("", "")) => id.to_owned(),
            Some((title, "")) => format!("{id} ({title})"),
            Some(("", artist)) => format!("{id} (by {artist})"),
            Some((title, artist)) => format!("{id} ({title} by {artist})"),
        }
    }

    /// Settings that are only fit for showing, because their tracks have titles.
    pub(crate) fn in_spec(&self, spec: &CampaignSpec) -> CampaignSpec {
        CampaignSpec { track_ids: spec.track_ids.iter().map(|id| self.show(id)).collect(), ..spec.clone() }
    }

    /// Like [`Titles::in_spec`], for a campaign with its barred tracks.
    pub fn in_campaign(&self, campaign: &Campaign) -> Campaign {
        let mut shown = Campaign { spec: campaign.spec.as_ref().map(|spec| self.in_spec(spec)), ..campaign.clone() };
        shown.barred_tracks.iter_mut().for_each(|barred| barred.track_id = self.show(&barred.track_id));
        shown
    }
}
