//! `ForecastOptIn` and `SuggestTracks`, which are about many tracks of one owner.

use std::collections::BTreeSet;

use andante_api::v1;
use andante_base::{owners, work::checkpoint};
use andante_campaign::{
    day::DAY_MS,
    forecast::{Limit, Question},
    limits::{BILLABLE_SHARE_DEFAULT, BOOST_CAP_DEFAULT, FLIGHT_MAX_MS, MARKETS_MAX, MICROS_MAX, SURFACES_MAX},
    proto::{Caller, Spec},
    spec::{wrong_market, wrong_surface, wrong_track},
    token::track_key,
};
use andante_macros::boxed;
use andante_rules::{
    register::{Lookup, READ_MAX, TrackFilter},
    validate::Violations,
};
use tokio::time::Instant;

use super::{Asker, TRACKS_MAX, reply};
use crate::{
    Forecast, Inquiry, ListFilter, ListQuery, Management,
    artists::ArtistSearch,
    requests::{campaign::check_owner, error::ApiError, opt_in::follow::carrier_terms, owner},
};

const PERIOD_DEFAULT_MS: u64 = 30 * DAY_MS;
const ARTISTS_MAX: usize = 1_000;
/// The tracks that a request for suggestions can name.
const CHOICES_MAX: usize = 10_000;
/// The suggestions of a reply by default, and at most.
const SUGGESTIONS: (usize, usize) = (20, 1_000);
/// Suggestions compare tracks at this boost. It favours those that listeners almost get anyway.
const SUGGESTED_BOOST: f64 = 0.25;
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
    if uses_register {
        let found = registered(asker, &spec.owner, if all_tracks { &[] } else { &artists[..] }).await?;
        if found.is_empty() {
            let field = if all_tracks { "opt_in.all_tracks" } else { "opt_in.artists" };
            return Err(ApiError::invalid(field, format!("the track register has no such track of {:?}", spec.owner)));
        }
        names.extend(found);
    }
    if names.is_empty() {
        return Err(ApiError::invalid("track_ids", "must not be empty"));
    }
    let Spec { owner, markets, surfaces, start_ms, end_ms, .. } = spec;
    let terms = carrier_terms(management, &owner);
    let mut spec = Spec { owner, markets, surfaces, start_ms, end_ms, ..terms }.into_opt_in();
    // Each artist has a frequency cap of its own. One cap for a whole catalogue would leave far too few plays.
    if !is_one_artist {
        spec.frequency_cap = 0;
    }
    let like = ("opt_in.like_track_id", like_track_id.as_str());
    let (lookup, forecast) = Box::pin(forecast(asker, Question::Outlook, &mut spec, &names, like)).await?;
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
    spec.boost_cap = SUGGESTED_BOOST;
    let mut names = asked.track_ids.clone();
    if names.is_empty() {
        names = registered(asker, &spec.owner, &[]).await?;
    }
    if names.is_empty() {
        names = Box::pin(promoted(asker, &spec.owner)).await?;
    }
    names.truncate(TRACKS_MAX);
    let (lookup, forecast) = Box::pin(forecast(asker, Question::Suggestion, &mut spec, &names, ("", ""))).await?;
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
        _ if !best.is_empty() => format!(
            "The figures show what each track would gain if it alone were boosted by up to {} %.",
            100.0 * SUGGESTED_BOOST
        ),
        _ if names.is_empty() => {
            "The owner has no tracks in the track register, in campaigns or in opt-ins.".to_owned()
        }
        Limit::TooLittleTraffic | Limit::Blocked => reply::explanation(prediction, campaign, false).to_owned(),
        _ => "No further track is close enough to being played for promotion to help it.".to_owned(),
    };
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

/// The settings of a campaign without tracks and without a goal. The names of the request's fields have this `prefix`.
fn settings(
    asker: Asker<'_>,
    prefix: &str,
    (given, needs_owner): (&str, bool),
    (markets, surfaces): (Vec<String>, Vec<String>),
    period_ms: u64,
) -> Result<Spec, ApiError> {
    let mut bound = asker.caller.owners.iter().map(|owner| owners::normal(owner));
    let only = bound.next().filter(|only| bound.all(|other| other == *only));
    let owner = if given.is_empty() { only.unwrap_or_default().into_owned() } else { owner::name(given)? };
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
    Ok(Spec {
        owner,
        markets,
        surfaces,
        start_ms,
        end_ms: start_ms + if period_ms == 0 { PERIOD_DEFAULT_MS } else { period_ms },
        budget_micros: MICROS_MAX,
        price_micros: 1,
        counts_plays: true,
        boost_cap: BOOST_CAP_DEFAULT,
        expected_billable_share: BILLABLE_SHARE_DEFAULT,
        ..Spec::default()
    })
}

/// Gives the settings the tracks with these ids or ISRCs, and forecasts them.
async fn forecast(
    asker: Asker<'_>,
    question: Question,
    spec: &mut Spec,
    names: &[String],
    like: (&str, &str),
) -> Result<(Lookup, Forecast), ApiError> {
    let mut looked_up: Vec<&str> = names.iter().map(String::as_str).collect();
    looked_up.push(like.1);
    let lookup = asker.look_up(&looked_up).await?;
    let owner = spec.owner.clone();
    let rights = asker.rights(&lookup, &owner);
    spec.tracks = rights.resolve(names).await;
    if spec.tracks.len() > TRACKS_MAX {
        return Err(ApiError::TooMany(format!(
            "one forecast can have at most {TRACKS_MAX} tracks. Choose fewer artists"
        )));
    }
    let asked = vec![rights.planned(spec, None, like).await?];
    let inquiry = Inquiry { question, asked, booked: &[], owners: &asker.caller.owners };
    let forecast = Box::pin(asker.management.forecasts.forecast(inquiry, asker.deadline)).await?;
    Ok((lookup, forecast))
}

/// The owner's eligible tracks in the register, by these artists or else by all. It stops soon after [`TRACKS_MAX`].
async fn registered(asker: Asker<'_>, owner: &str, artists: &[String]) -> Result<Vec<String>, ApiError> {
    if !artists.is_empty() {
        let mut search = ArtistSearch::new(artists);
        search.read(&asker.management.register, owner, Some(true), asker.deadline).await?;
        let chosen = search.choose().map_err(|why| ApiError::invalid("artists", why))?;
        return Ok(chosen.artists.into_values().flatten().collect());
    }
    let filter = TrackFilter { owners: vec![owner.to_owned()], eligible: Some(true), ..TrackFilter::default() };
    let mut ids = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next.filter(|_| ids.len() <= TRACKS_MAX) {
        let page =
            Box::pin(asker.management.register.list_tracks(&filter, &after, 8 * READ_MAX, asker.deadline)).await?;
        ids.extend(page.tracks.into_iter().map(|track| track.id));
        next = page.next;
    }
    Ok(ids)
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
