//! Turns settled markets into predictions, with their intervals and their limits.

use std::collections::BTreeSet;

use super::{
    campaign::{Campaign, Market, Question},
    evidence::Evidence,
    grid::TOP,
    solve::{Scenario, Solution, Solver, Standing},
    supply::{Lot, SAMPLES_MIN},
};

/// With fewer counted requests, the cluster has too little traffic to tell anything.
pub const REQUESTS_MIN: u64 = 20;
/// The requests must also cover this time to have a rate.
const OBSERVED_MIN_MS: u64 = 10;
/// The standard deviations on each side of an 80 % interval.
const INTERVAL_DEVIATIONS: f64 = 1.2816;
/// The highest standard deviation of a logarithm of plays.
const DEVIATION_MAX: f64 = 1.2;
/// The relative errors of the model for any campaign, and of one track's billable share. `tests/bench/forecast.py` shows
/// whether the intervals hold with them.
const MODEL_ERROR: f64 = 0.06;
const TRACK_ERROR: f64 = 0.10;
/// A campaign's own placements halve the variance of its billable share when they are this many.
const OWN_PLACEMENTS: f64 = 80.0;
/// The more plays competition or a guardrail takes away, the less certain the rest is. If a share of the plays is left,
/// the relative error is one of these factors times the logarithm of that share.
const COMPETITION_ERROR: f64 = 0.12;
const GUARDRAIL_ERROR: f64 = 0.25;
/// The relative error of a track that is forecast like another.
const LIKE_ERROR: f64 = 0.5;
/// The part of their drift that the tracks of one campaign share.
const SHARED_DRIFT: f64 = 0.2;
/// A restriction is named as the limit if it leaves less than this share.
const LIMITING_SHARE: f64 = 0.6;
/// Many candidates are far from their slates, so the boost cap must leave even less.
const LIMITING_REACH: f64 = 0.25;
/// The ceilings are below the boost cap if they leave less than this share of what the cap allows.
const BINDING_SHARE: f64 = 0.95;
/// The model finds the bystanders' placements only to within this share, so a smaller loss counts as none.
const RESPONSE_ERROR: f64 = 0.02;
/// A surface is sold out when the booked campaigns use this part of its limits. The rest is not worth a booking.
const SOLD_OUT_LOAD: f64 = 0.97;
/// A suggested track that is played in more than this share of the requests could meet the limits on listener cost by
/// itself. The most played of them therefore get a market of their own.
const HIT_SHARE: f64 = 0.005;
const HITS_MAX: usize = 10;

/// An expected amount with its 80 % interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Interval {
    /// One result in ten is lower.
    pub low: f64,
    /// The expected amount.
    pub expected: f64,
    /// One result in ten is higher.
    pub high: f64,
}

impl Interval {
    /// The same if no result can exceed an amount.
    pub fn up_to(self, most: f64) -> Self {
        Self { low: self.low.min(most), expected: self.expected.min(most), high: self.high.min(most) }
    }
}

/// The further plays that the traffic offers a booked campaign.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Outlook {
    /// Their number.
    pub plays: Interval,
    /// Whether the frequency cap takes away much of what the campaign could get otherwise.
    pub is_capped: bool,
    /// What limits it.
    pub limit: Limit,
}

/// What keeps a campaign from getting more plays. `andante.v1.ForecastLimit` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Limit {
    Budget,
    TooLittleTraffic,
    Traffic,
    Markets,
    Surfaces,
    BoostCap,
    RelevanceFloor,
    FrequencyCap,
    DailyCap,
    Rivals,
    /// The owner's opt-in moves the tracks into their slates anyway.
    OwnOptIn,
    ListenerCost,
    Blocked,
    NotRunning,
}

/// What one track gets in the rest of the flight.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrackPrediction {
    /// The plays from promotion.
    pub plays: f64,
    /// The plays that it gets from the same requests without promotion.
    pub organic_plays: f64,
    /// Whether any counted request has had it.
    pub is_seen: bool,
    /// Whether enough of them have had it to tell.
    pub is_known: bool,
    /// Whether it was forecast like another track.
    pub is_like: bool,
    /// Whether its traffic has begun or risen too recently to tell how it goes on.
    pub is_new: bool,
}

/// What one campaign gets in the rest of its flight.
#[derive(Clone, Debug, PartialEq)]
pub struct Prediction {
    /// What limits it.
    pub limit: Limit,
    /// The plays that it could get without a goal. It is `None` with too little traffic.
    pub supply: Option<Interval>,
    /// The largest goal that it is likely to deliver. For a booking, that goal also takes nothing that booked campaigns
    /// were promised, and holds if others book theirs later.
    pub deliverable_plays: f64,
    /// For a booking, the surfaces with its tracks that have no room for a further promise.
    pub sold_out: Vec<String>,
    /// One entry for each of the tracks that it may promote.
    pub tracks: Vec<TrackPrediction>,
    is_capped: bool,
}

impl Prediction {
    /// Its supply, as a projection needs it.
    pub fn outlook(&self) -> Option<Outlook> {
        Some(Outlook { plays: self.supply?, is_capped: self.is_capped, limit: self.limit })
    }

    /// Replaces the supply of a `campaign` with a better estimate, and adapts all that follows from it.
    pub fn correct(&mut self, supply: Interval, campaign: &Campaign) {
        let Some(before) = self.supply.filter(|before| before.expected > 0.0) else { return };
        let supply = supply.up_to(campaign.capped_plays);
        let factor = supply.expected.min(campaign.goal_plays) / before.expected.min(campaign.goal_plays).max(1.0);
        self.tracks.iter_mut().for_each(|track| track.plays *= factor);
        let mut deliverable_plays = self.deliverable_plays * supply.low / before.low.max(1.0);
        if !self.sold_out.is_empty() {
            deliverable_plays = supply.low.min(campaign.booked_plays);
        }
        self.deliverable_plays = deliverable_plays.floor();
        self.limit = match self.limit {
            _ if supply.expected >= campaign.goal_plays => Limit::Budget,
            Limit::Budget => Limit::Traffic,
            other => other,
        };
        self.supply = Some(supply);
    }
}

/// The result of a forecast.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// One prediction for each campaign that was asked for.
    pub predictions: Vec<Prediction>,
    /// For a booking, the plays that each further campaign loses.
    pub losses: Vec<f64>,
    /// For a booking, the plays that the bystanders lose together.
    pub bystander_loss: f64,
    /// For a booking, the supply of each replaced campaign as it is booked now.
    pub unedited: Vec<Option<Outlook>>,
}

/// Predicts what the asked campaigns of a market get. The evidence must have the rows of all campaigns' tracks.
pub fn predict(evidence: &Evidence, market: &Market) -> Answer {
    if market.asked == 0 {
        return Answer::default();
    }
    let solver = Solver::new(evidence, market);
    let asked = &market.campaigns[..market.asked];
    let is_booking = market.question == Question::Booking;
    let has_others = market.campaigns.len() > market.asked || !market.bystanders.is_empty();
    let without = (is_booking && has_others).then(|| solver.solve(Scenario::Without, None, None));
    let with = solver.solve(Scenario::With, without.as_ref(), without.as_ref());

    let has_traffic = evidence.samples() >= REQUESTS_MIN && evidence.observed_ms() >= OBSERVED_MIN_MS;
    let mut answer = Answer::default();
    for number in 0..market.asked {
        answer.predictions.push(predict_one(&solver, &with, number, has_traffic));
    }
    if market.question == Question::Suggestion {
        predict_hits(evidence, &solver, &mut answer.predictions[0].tracks);
    }
    // A campaign that has the market to itself, and takes all that it can, already shows the most that it can be promised.
    let is_paced = |(campaign, standing): (&Campaign, &Standing)| campaign.goal_plays < standing.plays;
    let is_unhindered =
        !has_others && market.cost_limits.is_empty() && !asked.iter().zip(&with.standings).any(is_paced);
    if is_booking && has_traffic && !is_unhindered {
        suggest_goals(&solver, &with, without.as_ref(), &mut answer.predictions);
    }
    if let Some(without) = &without {
        let replaced = (market.asked..market.campaigns.len()).filter(|number| market.campaigns[*number].is_replaced);
        answer.unedited = replaced.map(|number| predict_one(&solver, without, number, has_traffic).outlook()).collect();
    }
    // The losses of others rest on the same samples as the plays of the new campaigns.
    let is_known = has_traffic && answer.predictions.iter().any(|prediction| prediction.supply.is_some());
    if let Some(without) = without.filter(|_| is_known) {
        let plays = |solution: &Solution, number: usize| {
            let campaign = &market.campaigns[number];
            solution.standings[number].plays.min(campaign.goal_plays).min(campaign.capped_plays)
        };
        let loss = |number: usize| match market.campaigns[number].is_replaced {
            true => 0.0,
            false => (plays(&without, number) - plays(&with, number)).max(0.0),
        };
        answer.losses = (market.asked..market.campaigns.len()).map(loss).collect();
        let gained: f64 = (0..market.asked).map(|number| plays(&with, number)).sum();
        answer.bystander_loss = bystander_loss(&solver, &without, &with).min(gained);
    }
    answer
}

/// Corrects the plays of the suggested tracks that would move the ceilings. No other track changes the market.
fn predict_hits(evidence: &Evidence, solver: &Solver, tracks: &mut [TrackPrediction]) {
    let plays_min = HIT_SHARE * solver.history.requests(&solver.supplies[0].period);
    let mut hits: Vec<usize> = (0..tracks.len()).filter(|at| tracks[*at].plays > plays_min).collect();
    hits.sort_by(|one, other| tracks[*other].plays.total_cmp(&tracks[*one].plays));
    for at in hits.into_iter().take(HITS_MAX) {
        let mut alone = Market { question: Question::Outlook, ..solver.market.clone() };
        alone.campaigns[0].bidder.tracks = vec![solver.market.campaigns[0].bidder.tracks[at]];
        tracks[at].plays = predict(evidence, &alone).predictions[0].tracks[0].plays;
    }
}

/// Sets the goals that stay sold. Such a goal is what a campaign gets under the ceilings of full surfaces, as far as the
/// limits have room for it. While all labels keep to these goals, no real ceiling falls below those ceilings.
fn suggest_goals(solver: &Solver, with: &Solution, without: Option<&Solution>, predictions: &mut [Prediction]) {
    let after = solver.solve(Scenario::FullWith, Some(with), without);
    let mut booked_loads = vec![0.0; after.loads.len()];
    if without.is_some() && after.loads.iter().any(|load| *load >= SOLD_OUT_LOAD) {
        booked_loads = solver.solve(Scenario::FullWithout, without, without).loads;
    }
    for (number, prediction) in predictions.iter_mut().enumerate() {
        if prediction.supply.is_none_or(|supply| supply.expected <= 0.0) {
            continue;
        }
        // A campaign has one boost for all its surfaces, so the fullest of them decides.
        let mut room = 1.0f64;
        let mut sold_out = BTreeSet::new();
        for &Lot { source, .. } in &solver.supplies[number].lots {
            let booked_load = booked_loads[source];
            if booked_load >= SOLD_OUT_LOAD {
                room = 0.0;
                sold_out.insert(&solver.sources[source].counted.surface);
            } else if after.loads[source] > 1.0 {
                room = room.min((1.0 - booked_load) / (after.loads[source] - booked_load));
            }
        }
        assert!((0.0..=1.0).contains(&room), "the room is a share of the plays");
        // An edit keeps what it has booked, because the booked load includes that.
        let kept = prediction.deliverable_plays.min(solver.market.campaigns[number].booked_plays);
        let when_full = predict_one(solver, &after, number, true).supply.unwrap_or_default();
        let fitting = kept + room * (when_full.expected - kept);
        // The campaigns that are expected later may leave less than a full surface does.
        let likely = when_full.low.min(prediction.deliverable_plays);
        prediction.deliverable_plays = fitting.min(likely).max(kept).floor();
        prediction.sold_out = sold_out.into_iter().cloned().collect();
    }
}

fn bystander_loss(solver: &Solver, without: &Solution, with: &Solution) -> f64 {
    let market = solver.market;
    let yields = &solver.supplies[0].yields;
    let flights = market.campaigns[..market.asked].iter().map(|campaign| &campaign.bidder);
    let (start_ms, end_ms) =
        flights.fold((u64::MAX, 0), |(from, to), one| (from.min(one.start_ms), to.max(one.end_ms)));
    let requests = solver.history.requests(&solver.history.period(&market.week, start_ms, end_ms));
    let paced = (without.bystanders[0] * (1.0 - RESPONSE_ERROR) - with.bystanders[0]).max(0.0);
    let billed: f64 = solver.sources.iter().zip(yields).map(|(all, one)| all.share * one.claimed * one.billable).sum();
    (paced + (without.bystanders[1] - with.bystanders[1]).max(0.0)) * requests * billed
}

/// Sums over a campaign's tracks, from which its interval and its limit are computed.
#[derive(Default)]
struct Sums {
    /// Without competition: at any boost, within the boost cap, and also under the ceilings.
    all: f64,
    within_cap: f64,
    under_ceilings: f64,
    /// The placements at the campaign's boost, before its frequency cap.
    placements: f64,
    /// The plays that the owner's opt-in gives for free.
    opted_in: f64,
    /// The samples behind the plays under the ceilings, and behind all candidates.
    samples: f64,
    all_samples: f64,
    /// Weighted with the plays under the ceilings.
    lag_ms: f64,
    yield_variance: f64,
    like: f64,
}

fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { (part / whole).min(1.0) } else { 1.0 }
}

fn predict_one(solver: &Solver, solution: &Solution, number: usize, has_traffic: bool) -> Prediction {
    let campaign = &solver.market.campaigns[number];
    let supply = &solver.supplies[number];
    let standing = &solution.standings[number];
    let above_floor = solver.replay.above_floor[number];
    let new = |(&(samples, is_like), &is_new): (&(f64, bool), &bool)| TrackPrediction {
        is_new: is_new && !is_like,
        is_seen: samples > 0.0,
        is_known: has_traffic && (is_like || samples >= SAMPLES_MIN),
        is_like,
        ..TrackPrediction::default()
    };
    let mut tracks: Vec<TrackPrediction> = supply.samples.iter().zip(&supply.is_new).map(new).collect();
    let is_known = tracks.iter().any(|track| track.is_known)
        || has_traffic && supply.samples.iter().map(|(samples, _)| samples).sum::<f64>() >= SAMPLES_MIN;
    let stopped = match campaign.bidder.end_ms <= campaign.bidder.start_ms {
        true => Some(Limit::NotRunning),
        false => tracks.is_empty().then_some(Limit::Blocked),
    };
    if stopped.is_some() || !is_known {
        let limit = stopped.unwrap_or(Limit::TooLittleTraffic);
        let supply = stopped.map(|_| Interval::default());
        return Prediction { limit, supply, deliverable_plays: 0.0, sold_out: Vec::new(), tracks, is_capped: false };
    }

    let mut sums = Sums::default();
    for one in &supply.tracks {
        let yielded = supply.yields[one.source];
        let highest = standing.highest[one.source];
        let cap = campaign.bidder.boost_cap as f32;
        let [all, within_cap, reached] = [TOP, cap, highest].map(|boost| f64::from(solver.alone.of(&one.bands, boost)));
        let billed = yielded.claimed * yielded.billable;
        sums.all += all * billed;
        sums.opted_in += f64::from(one.opted_in) * billed;
        sums.within_cap += within_cap * billed;
        sums.under_ceilings += reached * billed;
        sums.samples += reached * f64::from(one.samples_each);
        sums.all_samples += all * f64::from(one.samples_each);
        sums.lag_ms += reached * billed * f64::from(one.lag_ms);
        sums.yield_variance += reached * billed * yielded.variance;
        sums.like += if tracks[one.track].is_like { reached * billed } else { 0.0 };
        let won = solution.reaches[one.source].of(&one.bands, highest.min(standing.boost));
        sums.placements += f64::from(won) * yielded.claimed;
        tracks[one.track].plays += f64::from(won) * billed;
        tracks[one.track].organic_plays += f64::from(one.organic) * yielded.billable;
    }
    let all_tracks = tracks.iter().map(|track| track.plays).sum::<f64>().max(f64::MIN_POSITIVE);
    let concentration: f64 = tracks.iter().map(|track| (track.plays / all_tracks).powi(2)).sum();
    let expected = standing.plays.min(campaign.goal_plays).min(campaign.capped_plays);
    tracks.iter_mut().for_each(|track| track.plays = track.plays / all_tracks * expected);
    if solver.market.question == Question::Suggestion {
        let requests = solver.history.requests(&supply.period);
        for track in tracks.iter_mut().filter(|track| track.is_known) {
            track.plays *= solver.within_frequency(campaign, track.plays * sums.placements / all_tracks, requests);
        }
    }

    let guarded = above_floor * standing.within_frequency;
    let left_by_others = ratio(standing.plays, sums.under_ceilings * guarded);
    let under_ceilings = ratio(sums.under_ceilings, sums.within_cap);
    let mean = |sum: f64| sum / sums.under_ceilings.max(f64::MIN_POSITIVE);
    let (common_drift, track_drift) = solver.history.drift(&supply.period, mean(sums.lag_ms));
    let error = |relative: f64, share: f64| (relative * share.max(0.05).ln()).powi(2);
    let variance = 1.0 / (sums.samples + 1.0)
        + 1.0 / (standing.plays + 1.0)
        + common_drift
        + track_drift * (SHARED_DRIFT + (1.0 - SHARED_DRIFT) * concentration)
        + mean(sums.yield_variance)
        + TRACK_ERROR.powi(2) * concentration * OWN_PLACEMENTS / (OWN_PLACEMENTS + campaign.billed + campaign.unbilled)
        + MODEL_ERROR.powi(2)
        + error(COMPETITION_ERROR, left_by_others)
        + error(COMPETITION_ERROR / 3.0, under_ceilings)
        + error(GUARDRAIL_ERROR, guarded)
        + (LIKE_ERROR * mean(sums.like)).powi(2);
    let factor = (INTERVAL_DEVIATIONS * variance.sqrt().min(DEVIATION_MAX)).exp();
    // The next sample could have been the first one within reach.
    let unseen = if sums.samples < 1.0 { guarded * sums.all / (sums.all_samples + 1.0) } else { 0.0 };
    let high = standing.plays * factor + if under_ceilings > 0.0 { unseen } else { 0.0 };
    let plays = Interval { low: standing.plays / factor, expected: standing.plays, high }.up_to(campaign.capped_plays);

    let [all, allowed, on_surfaces, in_markets] = supply.funnel;
    let within_cap = ratio(sums.within_cap, sums.all) * LIMITING_SHARE / LIMITING_REACH;
    // A higher cap is of no use under a lower ceiling.
    let reach = match under_ceilings < BINDING_SHARE {
        true => (Limit::ListenerCost, under_ceilings.min(within_cap)),
        false => (Limit::BoostCap, within_cap),
    };
    let shares = [
        (Limit::Blocked, ratio(allowed, all)),
        (Limit::Surfaces, ratio(on_surfaces, allowed)),
        (Limit::Markets, ratio(in_markets, on_surfaces)),
        (Limit::RelevanceFloor, above_floor),
        reach,
        (Limit::Rivals, left_by_others),
        (Limit::FrequencyCap, standing.within_frequency),
    ];
    let limit = match shares.into_iter().min_by(|one, other| one.1.total_cmp(&other.1)) {
        _ if plays.expected >= campaign.goal_plays => Limit::Budget,
        _ if standing.plays > campaign.capped_plays => Limit::DailyCap,
        // The opt-in takes the candidates that need the least boost, which makes the others look out of reach.
        _ if ratio(sums.under_ceilings, sums.under_ceilings + sums.opted_in) < LIMITING_SHARE => Limit::OwnOptIn,
        Some((limit, share)) if share < LIMITING_SHARE => limit,
        _ => Limit::Traffic,
    };
    let is_capped = standing.within_frequency < LIMITING_SHARE;
    Prediction {
        limit,
        supply: Some(plays),
        deliverable_plays: plays.low.floor(),
        sold_out: Vec::new(),
        tracks,
        is_capped,
    }
}
