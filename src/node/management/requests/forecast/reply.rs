//! The parts that all replies with forecasts share, and their sentences. A label reads these, so they name no field.

use andante_api::v1::{self, ForecastLimit};
use andante_base::work::checkpoint;
use andante_campaign::{
    day::DAY_MS,
    forecast::{Campaign, Limit, Prediction, REQUESTS_MIN, TrackPrediction, market_code},
    proto::{Spec, Track},
    token::track_key,
};
use andante_rules::register::{self, Lookup};

use super::{Asker, without_traffic};
use crate::Basis;

/// The tracks that a forecast lists with their figures, and in each of its gaps.
pub(super) const TRACKS_LISTED: usize = 50;
const GAPS_LISTED: usize = 100;
/// The names that a sentence lists.
const NAMED_MAX: usize = 5;
/// A flight that is this many times as long as the observed time gets a warning, unless a day has been observed.
const LONG_FLIGHT: u64 = 10;

pub(super) fn limit(limit: Limit) -> ForecastLimit {
    match limit {
        Limit::Budget => ForecastLimit::Budget,
        Limit::TooLittleTraffic => ForecastLimit::TooLittleTraffic,
        Limit::Traffic => ForecastLimit::Traffic,
        Limit::Markets => ForecastLimit::Markets,
        Limit::Surfaces => ForecastLimit::Surfaces,
        Limit::BoostCap => ForecastLimit::BoostCap,
        Limit::RelevanceFloor => ForecastLimit::RelevanceFloor,
        Limit::FrequencyCap => ForecastLimit::FrequencyCap,
        Limit::DailyCap => ForecastLimit::DailyCap,
        Limit::Rivals | Limit::OwnOptIn => ForecastLimit::Rivals,
        Limit::ListenerCost => ForecastLimit::ListenerCost,
        Limit::Blocked => ForecastLimit::Blocked,
        Limit::NotRunning => ForecastLimit::NotRunning,
    }
}

/// What limits a campaign. It `is_safe` if even the lower end of its interval meets its goal.
pub(super) fn explanation(prediction: &Prediction, campaign: &Campaign, is_safe: bool) -> &'static str {
    let gets_none = prediction.supply.is_none_or(|plays| plays.expected <= 0.0);
    match prediction.limit {
        Limit::Budget if is_safe => "These tracks are recommended often enough to deliver everything that is booked.",
        Limit::Budget => "Everything that is booked will probably be delivered, but there is little to spare.",
        Limit::TooLittleTraffic if campaign.like.is_some() => {
            "There is too little traffic to tell, both for these tracks and for the older track."
        }
        Limit::TooLittleTraffic => {
            "There is too little traffic to tell. A new release can be forecast like an older track instead."
        }
        Limit::Traffic => {
            "Promotion adds plays only where a track comes close to being played. More tracks or time would bring more."
        }
        Limit::Markets if gets_none => "These tracks are not recommended in the chosen markets.",
        Limit::Markets => "These tracks are mostly recommended in other markets. More markets would bring more plays.",
        Limit::Surfaces if gets_none => "These tracks are not recommended on the chosen surfaces.",
        Limit::Surfaces => {
            "These tracks are mostly recommended on other surfaces. More surfaces would bring more plays."
        }
        Limit::BoostCap => "These tracks mostly need a stronger boost than the boost cap allows.",
        Limit::RelevanceFloor => "These tracks mostly fit their listeners less well than the relevance floor demands.",
        Limit::FrequencyCap => "The same listeners would get these tracks more often than the frequency cap allows.",
        Limit::DailyCap => "The daily cap allows no more within these dates.",
        Limit::Rivals => "Other promotion competes for the same tracks, or for the same places in listeners' queues.",
        Limit::OwnOptIn => "The owner's opt-in already gives these tracks many of the plays that promotion can add.",
        Limit::ListenerCost if campaign.bidder.is_opt_in && gets_none => {
            "The service leaves no room for opt-ins where these tracks are recommended."
        }
        Limit::ListenerCost if campaign.bidder.is_opt_in => {
            "The service limits how much promotion its listeners get, and opt-ins share what paid campaigns leave."
        }
        Limit::ListenerCost => "The service limits how much promotion its listeners get, and all campaigns share that.",
        Limit::Blocked if campaign.bidder.tracks.is_empty() => {
            "These tracks are blocked, or the track register does not list them as eligible tracks of this owner."
        }
        Limit::Blocked => "The tracks that are recommended most may not be promoted by this owner.",
        Limit::NotRunning => "The campaign is paused or over, so it gets no more plays.",
    }
}

/// What a label should know of other promotion before it books.
pub(super) fn booking_warnings(campaign: &Campaign, prediction: &Prediction) -> Vec<String> {
    let mut warnings = Vec::new();
    if !prediction.sold_out.is_empty() {
        let surfaces = quoted(&prediction.sold_out, prediction.sold_out.len());
        warnings.push(format!(
            "Promotion on {surfaces} is sold out for these dates, so no further budget is safe. You can still book \
             one, but it competes with the campaigns that are booked already."
        ));
    }
    if !campaign.opted_in.is_empty() {
        warnings.push(format!(
            "The owner has also opted in {} of these tracks. A campaign never pays for plays that the opt-in gives its \
             tracks, so it gets only the rest.",
            campaign.opted_in.len()
        ));
    }
    warnings
}

/// The added plays as a share of those without promotion.
pub(super) fn lift(plays: f64, organic_plays: f64) -> Option<f64> {
    (organic_plays >= 0.5).then(|| plays / organic_plays)
}

/// Quotes the first few of `count` names, such as `"a", "b" and 3 more`.
fn quoted<'a>(names: impl IntoIterator<Item = &'a String>, count: usize) -> String {
    let named: Vec<String> = names.into_iter().take(NAMED_MAX).map(|name| format!("{name:?}")).collect();
    if count > named.len() {
        format!("{} and {} more", named.join(", "), count - named.len())
    } else {
        named.join(", ")
    }
}

/// The basis of a forecast whose longest flight has this length.
pub(super) fn basis(asker: Asker<'_>, basis: &Basis, flight_ms: u64) -> v1::ForecastBasis {
    let mut warnings = Vec::new();
    let missing_nodes = Vec::from_iter(basis.missing_nodes.iter().copied());
    let numbers: Vec<String> = missing_nodes.iter().map(u64::to_string).collect();
    match &numbers[..] {
        [] => {}
        [one] => {
            warnings.push(format!("Node {one} did not answer, so its traffic is missing and the figures are too low."))
        }
        all => warnings.push(format!(
            "The nodes {} did not answer, so their traffic is missing and the figures are too low.",
            all.join(", ")
        )),
    }
    if basis.samples >= REQUESTS_MIN && basis.observed_ms < DAY_MS && flight_ms > LONG_FLIGHT * basis.observed_ms {
        warnings
            .push("Less than a day of traffic has been counted, so the figures for a longer time are rough.".into());
    }
    if basis.samples >= REQUESTS_MIN && !basis.knows_billable_share {
        warnings
            .push("Few promoted plays have been reported so far, so the share that counts as plays is assumed.".into());
    }
    let sampled_requests = if asker.is_bound() { 0 } else { basis.samples };
    v1::ForecastBasis { observed_ms: basis.observed_ms, sampled_requests, missing_nodes, warnings }
}

/// The surfaces and the markets of a campaign from which no request has come. Without traffic, that says nothing.
pub(super) fn unseen_targets(spec: &Spec, basis: &Basis) -> v1::ForecastGaps {
    let mut gaps = v1::ForecastGaps::default();
    if basis.samples < REQUESTS_MIN {
        return gaps;
    }
    let is_seen = |market: &str| {
        <[u8; 2]>::try_from(market.as_bytes()).is_ok_and(|code| basis.markets.contains(&market_code(code)))
    };
    gaps.unseen_surfaces = spec.surfaces.iter().filter(|name| !basis.surfaces.contains(*name)).cloned().collect();
    gaps.unseen_markets = spec.markets.iter().filter(|market| !is_seen(market)).cloned().collect();
    if !gaps.unseen_surfaces.is_empty() {
        let unseen = quoted(&gaps.unseen_surfaces, gaps.unseen_surfaces.len());
        let seen = quoted(&basis.surfaces, basis.surfaces.len());
        gaps.warnings.push(format!("No recent request came from the surface {unseen}. Requests came from {seen}."));
    }
    if !gaps.unseen_markets.is_empty() {
        let unseen = quoted(&gaps.unseen_markets, gaps.unseen_markets.len());
        gaps.warnings.push(format!("No recent request came from the market {unseen}."));
    }
    gaps
}

/// The tracks of one forecast.
pub(super) struct Tracks<'a> {
    owners: &'a [String],
    spec: &'a Spec,
    pub(super) predicted: Vec<(&'a String, &'a TrackPrediction)>,
    excluded: Vec<&'a String>,
}

impl<'a> Tracks<'a> {
    /// Pairs the tracks of the settings with their predictions. The campaign has those that it may promote, in their order.
    pub(super) async fn of(asker: Asker<'a>, spec: &'a Spec, campaign: &Campaign, prediction: &'a Prediction) -> Self {
        let mut tracks = Self { owners: &asker.caller.owners, spec, predicted: Vec::new(), excluded: Vec::new() };
        for id in &spec.tracks {
            checkpoint().await;
            let next = tracks.predicted.len();
            let keys = [track_key(id), without_traffic(track_key(id))];
            match prediction.tracks.get(next) {
                Some(track) if keys.contains(&campaign.bidder.tracks[next]) => tracks.predicted.push((id, track)),
                _ => tracks.excluded.push(id),
            }
        }
        tracks
    }

    pub(super) fn gaps(&self, basis: &Basis, lookup: &Lookup) -> v1::ForecastGaps {
        let is_unseen = |track: &TrackPrediction| basis.samples >= REQUESTS_MIN && !track.is_seen;
        let unseen: Vec<&String> = self.predicted.iter().filter(|(_, it)| is_unseen(it)).map(|(id, _)| *id).collect();
        let like = self.predicted.iter().filter(|(_, track)| track.is_like).count();
        let mut gaps = unseen_targets(self.spec, basis);
        let name = |id: &&String| match self.known(lookup, id).filter(|known| !known.title.is_empty()) {
            Some(known) => format!("{} ({id})", known.title),
            None => (*id).clone(),
        };
        let named = |ids: &[&String]| quoted(&Vec::from_iter(ids.iter().take(NAMED_MAX).map(name)), ids.len());
        if !unseen.is_empty() {
            let advice = if like > 0 { "The older track stands in" } else { "That is normal only for a new release" };
            gaps.warnings
                .push(format!("No recent request had {} within reach of promotion. {advice}.", named(&unseen)));
        }
        let new: Vec<&String> = self.predicted.iter().filter(|(_, track)| track.is_new).map(|(id, _)| *id).collect();
        if !new.is_empty() {
            let why = "New tracks rise and fall quickly, so the result may lie far outside the range";
            gaps.warnings.push(format!("The traffic of {} is too new to judge. {why}.", named(&new)));
        }
        if !self.excluded.is_empty() {
            let why = "A blocked track or one that is not the owner's counts for nothing";
            gaps.warnings.push(format!("The forecast leaves out {}. {why}.", named(&self.excluded)));
        }
        let listed =
            |ids: &[&String]| -> Vec<String> { ids.iter().take(GAPS_LISTED).map(|id| (*id).clone()).collect() };
        v1::ForecastGaps {
            unseen_tracks: listed(&unseen),
            unseen_track_count: unseen.len() as u64,
            excluded_tracks: listed(&self.excluded),
            excluded_track_count: self.excluded.len() as u64,
            like_track_count: like as u64,
            ..gaps
        }
    }

    /// The register's record of a track, if the caller may see it.
    fn known<'b>(&self, lookup: &'b Lookup, id: &str) -> Option<&'b Track> {
        lookup.track(id).filter(|known| register::is_visible(self.owners, known.borrowed()))
    }

    /// The tracks that get the most plays.
    pub(super) fn best(&self, lookup: &Lookup, count: usize) -> Vec<v1::TrackForecast> {
        let mut best: Vec<_> = self.predicted.iter().copied().filter(|(_, track)| track.plays >= 0.5).collect();
        best.sort_by(|one, other| other.1.plays.total_cmp(&one.1.plays));
        let shown = |(id, track): (&String, &TrackPrediction)| {
            let known = self.known(lookup, id);
            v1::TrackForecast {
                track_id: id.clone(),
                title: known.map(|known| known.title.clone()).unwrap_or_default(),
                artist: known.map(|known| known.artist.clone()).unwrap_or_default(),
                expected_plays: track.plays.round() as u64,
                organic_plays: track.organic_plays.round() as u64,
                lift: lift(track.plays, track.organic_plays),
                is_promoted: false,
            }
        };
        best.into_iter().take(count).map(shown).collect()
    }
}
