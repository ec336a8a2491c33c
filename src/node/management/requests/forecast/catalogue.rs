//! `ForecastOptIn` and `SuggestTracks`, which are about many tracks of one owner.

use std::collections::BTreeSet;

use andante_api::v1;
use andante_base::{owners, work::checkpoint};
use andante_campaign::{
    day::DAY_MS,
    forecast::{Limit, Question},
    limits::{FLIGHT_MAX_MS, MARKETS_MAX, SURFACES_MAX},
    proto::{Caller, Spec, Track},
    spec::{wrong_market, wrong_surface, wrong_track},
    token::track_key,
};
use andante_macros::boxed;
use andante_rules::{register::Lookup, validate::Violations};
use tokio::time::Instant;

use super::{Asker, TRACKS_MAX, reply};
use crate::{
    Forecast, Inquiry, ListFilter, ListQuery, Management,
    artists::ArtistSearch,
    error::ApiError,
    requests::{
        checks::{check_owner, owner_name},
        opt_in::follow::opt_in_part_terms,
    },
};

const PERIOD_DEFAULT_MS: u64 = 30 * DAY_MS;
const ARTISTS_MAX: usize = 1_000;
/// The tracks that a request for suggestions can name.
const CHOICES_MAX: usize = 10_000;
/// The suggestions of a reply by default, and at most.
const SUGGESTIONS: (usize, usize) = (20, 1_000);
/// The campaigns of one page while an owner's tracks are collected.
const PAGE_CAMPAIGNS: usize = 1_000;

/// Forecasts the plays that an opt-in would add.
#[boxed]
pub async fn opt_in(
    management: &Management,
    mut requests: Vec<v1::ForecastOptInRequest>,
    caller: &Caller,
    deadline: Instant,
) -> Result<v1::ForecastOptInResponse, ApiError> {
    let asker = Asker { management, caller, deadline };
    let asked = requests[0].opt_in.take().filter(|_| requests.iter().all(|later| later.opt_in.is_none()));
    let misplaced = || ApiError::invalid("opt_in", "is required in the first message, and not allowed in later ones");
    let v1::PlannedOptIn { owner, markets, surfaces, period_ms, artists, all_tracks, like_track_id } =
        asked.ok_or_else(misplaced)?;
    let mut names: Vec<String> = requests.into_iter().flat_map(|request| request.track_ids).collect();
    check_tracks(&names).await?;
    let is_one_artist = artists.len() == 1 && !all_tracks && names.is_empty();
    let uses_register = all_tracks || !artists.is_empty();
    let spec = settings(asker, "opt_in.", (&owner, uses_register), (markets, surfaces), period_ms)?;
    if artists.len() > ARTISTS_MAX {
        return Err(ApiError::invalid("opt_in.artists", format!("must have at most {ARTISTS_MAX} entries")));
    }
    let mut known = Vec::new();
    if all_tracks {
        known = registered(asker, &spec.owner, TRACKS_MAX + 1).await?;
    }
    let named = names.len();
    if uses_register && !all_tracks {
        names.extend(of_artists(asker, &spec.owner, &artists).await?);
    }
    if uses_register && known.is_empty() && names.len() == named {
        let field = if all_tracks { "opt_in.all_tracks" } else { "opt_in.artists" };
        return Err(ApiError::invalid(field, format!("the track register has no such track of {:?}", spec.owner)));
    }
    if names.is_empty() && known.is_empty() {
        return Err(ApiError::invalid("track_ids", "must not be empty"));
    }
    let mut spec = spec.into_opt_in();
    // Each artist has a frequency cap of its own. One cap for a whole catalogue would leave far too few plays.
    if !is_one_artist {
        spec.frequency_cap = 0;
    }
    let like = ("opt_in.like_track_id", like_track_id.as_str());
    let (lookup, forecast) = Box::pin(forecast(asker, Question::Outlook, &mut spec, &names, known, like)).await?;
    let campaign = &forecast.asked[0];
    let prediction = &forecast.answer.predictions[0];
    let tracks = reply::Tracks::of(asker, &spec, campaign, prediction).await;
    let plays = prediction.supply.unwrap_or_default();
    let organic_plays: f64 = prediction.tracks.iter().map(|track| track.organic_plays).sum();
    let period_ms = spec.end_ms - spec.start_ms;
    let mut gaps = tracks.gaps(&forecast.basis, &lookup);
    let mut booked = 0;
    for &track in &campaign.bidder.tracks {
        checkpoint().await;
        booked += usize::from(management.campaigns.promotion_of(&spec.owner, track).is_booked);
    }
    if booked > 0 {
        gaps.warnings.push(format!(
            "The owner's campaigns also promote {booked} of these tracks. A campaign never pays for plays that the \
             opt-in gives its tracks, so it may deliver far less."
        ));
    }
    Ok(v1::ForecastOptInResponse {
        limit: reply::limit(prediction.limit).into(),
        explanation: reply::explanation(prediction, campaign, false).to_owned(),
        expected_plays: plays.expected.round() as u64,
        low_plays: plays.low as u64,
        high_plays: plays.high.ceil() as u64,
        organic_plays: organic_plays.round() as u64,
        lift: reply::lift(plays.expected, organic_plays),
        period_ms,
        track_count: spec.tracks.len() as u64,
        gaps: Some(gaps),
        tracks: tracks.best(&lookup, reply::TRACKS_LISTED),
        basis: Some(reply::basis(asker, &forecast.basis, period_ms)),
    })
}

/// Finds the owner's tracks that would gain most from promotion.
#[boxed]
pub async fn suggest(
    management: &Management,
    asked: &v1::SuggestTracksRequest,
    caller: &Caller,
    deadline: Instant,
) -> Result<v1::SuggestTracksResponse, ApiError> {
    let asker = Asker { management, caller, deadline };
    for (field, count, max) in
        [("track_ids", asked.track_ids.len(), CHOICES_MAX), ("max_tracks", asked.max_tracks as usize, SUGGESTIONS.1)]
    {
        if count > max {
            return Err(ApiError::invalid(field, format!("must be for at most {max} tracks, but is for {count}")));
        }
    }
    check_tracks(&asked.track_ids).await?;
    let targets = (asked.markets.clone(), asked.surfaces.clone());
    let mut spec = settings(asker, "", (&asked.owner, asked.track_ids.is_empty()), targets, asked.period_ms)?;
    let mut names = asked.track_ids.clone();
    let mut known = Vec::new();
    if names.is_empty() {
        known = registered(asker, &spec.owner, TRACKS_MAX).await?;
    }
    if names.is_empty() && known.is_empty() {
        names = Box::pin(promoted(asker, &spec.owner)).await?;
        names.truncate(TRACKS_MAX);
    }
    let (lookup, forecast) =
        Box::pin(forecast(asker, Question::Suggestion, &mut spec, &names, known, ("", ""))).await?;
    let campaign = &forecast.asked[0];
    let prediction = &forecast.answer.predictions[0];
    let is_promoted = |id: &str| {
        let promotion = management.campaigns.promotion_of(&spec.owner, track_key(id));
        promotion.is_booked || promotion.is_opted_in
    };
    let mut tracks = reply::Tracks::of(asker, &spec, campaign, prediction).await;
    let mut kept = Vec::new();
    for (id, track) in std::mem::take(&mut tracks.predicted) {
        checkpoint().await;
        if track.is_known && !(asked.skip_promoted && is_promoted(id)) {
            kept.push((id, track));
        }
    }
    tracks.predicted = kept;
    let mut best = tracks.best(&lookup, if asked.max_tracks == 0 { SUGGESTIONS.0 } else { asked.max_tracks as usize });
    best.iter_mut().for_each(|track| track.is_promoted = is_promoted(&track.track_id));
    let explanation = match prediction.limit {
        _ if best.iter().any(|track| track.is_promoted) => {
            "Each figure is for a new campaign with only that track and an unlimited budget. A track that is already \
             promoted shares these plays with its present promotion."
        }
        _ if !best.is_empty() => "Each figure is for a new campaign with only that track and an unlimited budget.",
        _ if spec.tracks.is_empty() => "The owner has no tracks in the track register, in campaigns or in opt-ins.",
        Limit::TooLittleTraffic | Limit::Blocked => reply::explanation(prediction, campaign, false),
        _ => "No further track is close enough to being played for promotion to help it.",
    };
    let explanation = explanation.to_owned();
    let period_ms = spec.end_ms - spec.start_ms;
    let mut basis = reply::basis(asker, &forecast.basis, period_ms);
    basis.warnings.extend(reply::unseen_targets(&spec, &forecast.basis).warnings);
    let compared_tracks = campaign.bidder.tracks.len() as u64;
    Ok(v1::SuggestTracksResponse { tracks: best, compared_tracks, period_ms, explanation, basis: Some(basis) })
}

async fn check_tracks(names: &[String]) -> Result<(), ApiError> {
    for (at, name) in names.iter().enumerate() {
        checkpoint().await;
        if let Some(why) = wrong_track(name) {
            return Err(ApiError::invalid(format!("track_ids[{at}]"), why));
        }
    }
    Ok(())
}

/// The settings that the owner's terms give a campaign without tracks and without a goal. The names of the request's fields
/// have this `prefix`.
fn settings(
    asker: Asker<'_>,
    prefix: &str,
    (given, needs_owner): (&str, bool),
    (markets, surfaces): (Vec<String>, Vec<String>),
    period_ms: u64,
) -> Result<Spec, ApiError> {
    let mut bound = asker.caller.owners.iter().map(|owner| owners::normal(owner));
    let only = bound.next().filter(|only| bound.all(|other| other == *only));
    let owner = if given.is_empty() { only.unwrap_or_default().into_owned() } else { owner_name(given)? };
    let mut bad = Violations::default();
    let mut check = |field: &str, why: Option<String>| {
        bad.check(why.is_none(), || format!("{prefix}{field}"), || why.clone().unwrap_or_default());
    };
    let lacks_owner = owner.is_empty() && (needs_owner || asker.is_bound());
    check("owner", lacks_owner.then(|| "is required. Name whose tracks are meant".to_owned()));
    check("period_ms", (period_ms > FLIGHT_MAX_MS).then(|| "must be at most 366 days".to_owned()));
    let too_many = |list: &[String], max: usize| (list.len() > max).then(|| format!("must have at most {max} entries"));
    check("markets", too_many(&markets, MARKETS_MAX).or_else(|| markets.iter().find_map(|one| wrong_market(one))));
    check("surfaces", too_many(&surfaces, SURFACES_MAX).or_else(|| surfaces.iter().find_map(|one| wrong_surface(one))));
    bad.finish().map_err(ApiError::Invalid)?;
    check_owner(&format!("{prefix}owner"), &owner, asker.caller)?;
    let start_ms = asker.management.agreed_ms();
    let end_ms = start_ms + if period_ms == 0 { PERIOD_DEFAULT_MS } else { period_ms };
    let terms = opt_in_part_terms(asker.management, &owner);
    Ok(Spec { owner, markets, surfaces, start_ms, end_ms, ..terms })
}

/// Gives the settings the tracks with these ids or ISRCs and the `known` ones from the register, and forecasts them.
async fn forecast(
    asker: Asker<'_>,
    question: Question,
    spec: &mut Spec,
    names: &[String],
    known: Vec<Track>,
    like: (&str, &str),
) -> Result<(Lookup, Forecast), ApiError> {
    let mut looked_up: Vec<&str> = names.iter().map(String::as_str).collect();
    looked_up.push(like.1);
    let mut lookup = asker.look_up(&looked_up).await?;
    let owner = spec.owner.clone();
    let mut ids = asker.rights(&lookup, &owner).resolve(names).await;
    for track in known {
        checkpoint().await;
        ids.push(track.id.clone());
        lookup.add(track);
    }
    // Both parts are sorted already, so this only merges them.
    ids.sort();
    ids.dedup();
    spec.tracks = ids;
    if spec.tracks.len() > TRACKS_MAX {
        return Err(ApiError::TooMany(format!(
            "one forecast can have at most {TRACKS_MAX} tracks. Choose fewer artists"
        )));
    }
    let asked = vec![asker.rights(&lookup, &owner).planned(spec, None, like).await?];
    let inquiry = Inquiry { question, asked, booked: &[], owners: &asker.caller.owners };
    let forecast = Box::pin(asker.management.forecasts.forecast(inquiry, asker.deadline)).await?;
    Ok((lookup, forecast))
}

/// The first `limit` of the owner's eligible tracks in the register.
async fn registered(asker: Asker<'_>, owner: &str, limit: usize) -> Result<Vec<Track>, ApiError> {
    Ok(asker.management.register.tracks_of(owner, Some(true), limit, asker.deadline).await?)
}

/// The ids of the owner's eligible tracks by these artists.
async fn of_artists(asker: Asker<'_>, owner: &str, artists: &[String]) -> Result<Vec<String>, ApiError> {
    let mut search = ArtistSearch::new(artists);
    search.read(&asker.management.register, owner, Some(true), asker.deadline).await?;
    let chosen = search.choose().map_err(|why| ApiError::invalid("artists", why))?;
    Ok(chosen.artists.into_values().flatten().collect())
}

/// The tracks of the owner's campaigns and opt-ins. It stops soon after [`TRACKS_MAX`].
async fn promoted(asker: Asker<'_>, owner: &str) -> Result<Vec<String>, ApiError> {
    let filter = ListFilter { owner: Some(owner.to_owned()), with_opt_ins: true, ..ListFilter::default() };
    let mut query = ListQuery { filter, limit: PAGE_CAMPAIGNS, ..ListQuery::default() };
    let mut ids = BTreeSet::new();
    loop {
        let page = asker.management.campaigns.list(&query, asker.deadline).await?;
        for view in &page.views {
            checkpoint().await;
            ids.extend(view.campaign.spec.iter().flat_map(|spec| &spec.tracks).cloned());
        }
        match page.next.filter(|_| ids.len() < TRACKS_MAX) {
            Some(next) => query.after = next,
            None => return Ok(Vec::from_iter(ids)),
        }
    }
}
