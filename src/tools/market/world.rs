//! Generates a market's campaigns, requests and outcomes from its seed, or takes them from a recording.

use andante_campaign::{
    limits::{
        BILLABLE_SHARE_DEFAULT, BOOST_CAP_DEFAULT, HOLD_DEFAULT_MS, HOLD_MIN_MS, LATE_WINDOW_MAX_MS, MICROS_MAX,
        MIN_STREAM_DEFAULT_MS, TRACKS_MAX,
    },
    markets::served_as,
    proto::{Kind, Spec},
    slate::SlateRule,
    token::track_key,
    traffic::Shape,
};
use anyhow::ensure;

use super::{
    DAY_MS, Options, Reports,
    final_stage::FinalStage,
    survey::{self, Popularity},
    visit::{Candidate, Request, Visit},
};
use crate::{
    chance::{bits, uniform},
    week::{self, Calendar},
};

/// Tracks of all callers' catalogues. The most popular ones come up most often, with the slope of real listening.
const TRACKS: usize = 6_000;
const POPULARITY_SLOPE: f64 = 0.55;

/// Candidates of a request.
const CANDIDATES: usize = 100;

/// Listeners, and by how much their tastes differ: deviations of the logarithm of relevance.
const LISTENERS: u64 = 20_000;
const TASTE: f64 = 0.8;
const MOOD: f64 = 0.3;

/// Popular tracks are more relevant, as they are to a real recommender. Relevance falls
/// with this power of a track's rank, and tastes explain less of it.
const FAME_SLOPE: f64 = 0.25;
const TASTE_BESIDE_FAME: f64 = 0.35;

/// The scales of the surfaces' relevance: probabilities, points, a score to 1.
const SCALES: [f64; 3] = [0.01, 50.0, 1.0];

/// Plays of the smallest campaign, and of the largest for each request.
const FEWEST_PLAYS: f64 = 3.0;
const MOST_PLAYS: f64 = 2.0 / 3.0;

/// Most plays of all campaigns together for each request: callers use ten placements, and two of three are billed.
const ALL_PLAYS: f64 = 5.5;

/// Candidates for each play that a campaign's budget pays for. The boost cap can move a third of them into a slate of 30.
const TRAFFIC: f64 = 36.0;

/// Pairs of campaigns that have the same tracks, price and budget.
const PAIRS: usize = 20;

/// The most slates of a visit.
const SLATES_MAX: usize = 5;
/// Budgets are drawn from the reach in about this many requests.
const SURVEYED_REQUESTS: u64 = 20_000;
/// The mean delay of a late report.
const LATE_MEAN_MS: f64 = 2.0 * DAY_MS as f64;

/// The shares of placements that the caller does not use, and that it plays but may never report.
const NOT_USED: f64 = 0.1;
const FORGOTTEN: f64 = 0.05;
/// The share of the plays that are skipped in a market without disliked tracks.
const SKIPPED: f64 = 0.2 / (1.0 - NOT_USED - FORGOTTEN);
/// The same for the liked and the disliked tracks of a market that has both.
const SKIPPED_IF_LIKED: f64 = 0.1;
const SKIPPED_IF_DISLIKED: f64 = 0.9;

/// The parts of the flight after which the spend is sampled.
const SAMPLED_AT: [f64; 4] = [0.125, 0.25, 0.5, 0.75];
/// The part of the flight after which a market with shocks projects the final spend.
const PROJECTED_AT: f64 = 0.9;
/// The odd requests after the first third. The first half is far too weak, and the second half far too strong.
const ODD_REQUESTS: u64 = 100;
const ODD_FACTORS: [f64; 2] = [1e-4, 1e3];

/// Salts of chance.
const SIZE: u64 = 1;
const PRICE: u64 = 2;
const TRACK: u64 = 3;
const LISTENER: u64 = 4;
const CANDIDATE: u64 = 5;
const TASTES: u64 = 6;
const MOODS: u64 = 7;
const DISLIKE: u64 = 8;
const SLATES: u64 = 9;
const LATE: u64 = 10;
const FATE: u64 = 0xfa7e;
const DELAY: u64 = 0xde1a;

pub(super) struct World {
    pub(super) campaigns: Vec<Plan>,
    /// The campaigns of each track.
    pub(super) promoted: Vec<Vec<usize>>,
    /// The opt-in parts of the opt-ins. In a cluster, their positions follow those of the campaigns.
    pub(super) opt_in_parts: Vec<Spec>,
    /// The position of each track's opt-in part.
    carried: Vec<Option<usize>>,
    /// The campaigns of a thrifty label, which follow the opt-in parts, and the position of each track's one.
    pub(super) thrifty: Vec<Spec>,
    hoarded: Vec<Option<usize>>,
    /// The id of each track, and its key as cells know it.
    pub(super) track_ids: Vec<String>,
    pub(super) track_keys: Vec<u64>,
    pub(super) surfaces: Vec<String>,
    pub(super) listeners: usize,
    pub(super) visits: u64,
    /// The time of each visit, if the market has shocks.
    pub(super) visits_ms: Vec<u64>,
    /// The number of pairs of equal campaigns. They come first.
    pub(super) pairs: usize,
    /// Popularity of the generated tracks up to each one, of 1.
    popularity: Vec<f64>,
    pub(super) options: Options,
    /// The flight of all campaigns, and the shape of its traffic.
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
    pub(super) week: Shape,
    calendar: Calendar,
}

/// Something that happens at a fixed time of the flight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Milestone {
    /// The spend of all campaigns is recorded.
    Sample,
    /// The [`World::edits`] are made.
    Edit,
    /// The late windows of all campaigns are doubled.
    LongerWindow,
    /// The leader crashes.
    Crash,
    /// The final spend of all campaigns is projected.
    Projection,
}

/// The one report that a caller sends for a placement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fate {
    pub(super) kind: Kind,
    pub(super) stream_ms: u64,
    pub(super) last: bool,
    /// The time from the placement to the report.
    pub(super) delay_ms: u64,
}

impl Fate {
    /// The delay of a report that never arrives.
    pub(super) const LOST_MS: u64 = u64::MAX / 2;
    /// The report for a placement that the listener has not reached.
    pub(super) const UNHEARD: Self = Self { kind: Kind::NotUsed, stream_ms: 0, last: true, delay_ms: 1_000 };
}

/// A campaign to create.
pub(super) struct Plan {
    pub(super) spec: Spec,
    /// The class of its most popular track.
    pub(super) popularity: Popularity,
    /// Whether most of its candidates are of disliked tracks.
    pub(super) is_disliked: bool,
}

impl Plan {
    /// The plays that its budget pays for.
    pub(super) fn plays(&self) -> u64 {
        self.spec.budget_micros / self.spec.price_micros
    }
}

impl World {
    /// A generated flight begins at `start_ms`.
    ///
    /// # Errors
    /// The traffic is too thin for any campaign.
    pub(super) fn new(options: &Options, start_ms: u64) -> anyhow::Result<Self> {
        let weights = (0..TRACKS).map(|rank| (rank as f64 + 10.0).powf(-POPULARITY_SLOPE));
        let sum: f64 = weights.clone().sum();
        let mut until = 0.0;
        let popularity: Vec<f64> = weights
            .map(|weight| {
                until += weight / sum;
                until
            })
            .collect();
        let recording = options.recording.as_deref();
        let [start_ms, end_ms] = recording.map_or([start_ms, start_ms + options.flight_ms], |of| of.span_ms());
        let generated_week = || if options.flight_ms < DAY_MS { Shape::flat() } else { week::real() };
        let week = recording.map_or_else(generated_week, |of| of.week());
        let numbered = |prefix: &str, count: usize| (0..count).map(|at| format!("{prefix}{at}")).collect();
        let track_ids: Vec<String> = recording.map_or_else(|| numbered("", TRACKS), |of| of.tracks.list.clone());
        let generated_visits = (options.requests as f64 / mean_slates(options)).round() as u64;
        let mut world = World {
            campaigns: Vec::new(),
            opt_in_parts: Vec::new(),
            carried: vec![None; track_ids.len()],
            thrifty: Vec::new(),
            hoarded: vec![None; track_ids.len()],
            promoted: vec![Vec::new(); track_ids.len()],
            track_keys: track_ids.iter().map(track_key).collect(),
            track_ids,
            surfaces: recording.map_or_else(|| numbered("market-", SCALES.len()), |of| of.surfaces.list.clone()),
            listeners: recording.map_or(LISTENERS as usize, |of| of.listeners.list.len()),
            visits: recording.map_or(generated_visits, |of| of.requests.len() as u64),
            visits_ms: Vec::new(),
            pairs: 0,
            popularity,
            options: options.clone(),
            start_ms,
            end_ms,
            calendar: Calendar::new(week.clone(), start_ms, end_ms),
            week,
        };
        if let Some(shocks) = &options.shocks {
            world.visits_ms = shocks.visits_ms(options.seed, world.visits, &world.calendar, start_ms..end_ms);
        }
        let generated_classes = || (0..TRACKS).map(|rank| Popularity::of(rank, TRACKS)).collect();
        let classes: Vec<Popularity> = recording.map_or_else(generated_classes, |of| of.classes());
        if let Some(recording) = recording.filter(|recording| !recording.campaigns.is_empty()) {
            for spec in &recording.campaigns {
                let tracks: Vec<_> =
                    spec.tracks.iter().filter_map(|id| recording.tracks.numbers.get(id)).copied().collect();
                world.add(spec.clone(), &tracks, &classes);
            }
        } else if recording.is_some() || !options.all_sizes {
            world.draw_by_reach(&classes);
        } else {
            world.draw_all_sizes(&classes);
        }
        ensure!(
            !world.campaigns.is_empty(),
            "no track comes near a slate often enough for a campaign. Play more requests, or give a shorter slate length"
        );
        world.draw_opt_ins();
        world.add_thrifty_label();
        Ok(world)
    }

    fn add_thrifty_label(&mut self) {
        let Some(situation) = self.options.situation else { return };
        let by_plays = self.options.recording.as_ref().map_or_else(|| (0..TRACKS).collect(), |of| of.by_frequency());
        for (spec, tracks) in
            situation.thrifty_campaigns(&by_plays, |tracks, plays| self.default_spec(tracks, plays, 0))
        {
            let position = self.campaigns.len() + self.opt_in_parts.len() + self.thrifty.len();
            tracks.into_iter().for_each(|track| self.hoarded[track] = Some(position));
            self.thrifty.push(spec);
        }
    }

    /// Groups the tracks into artists, and gives some of them an opt-in part.
    fn draw_opt_ins(&mut self) {
        const ARTIST_TRACKS: usize = 5;
        const OPT_IN: u64 = 0x0b7;
        let all: Vec<usize> = (0..self.track_ids.len()).collect();
        for (artist, tracks) in (0..).zip(all.chunks(ARTIST_TRACKS)) {
            if uniform(self.options.seed, artist, OPT_IN) >= self.options.opt_ins {
                continue;
            }
            for track in tracks {
                self.carried[*track] = Some(self.campaigns.len() + self.opt_in_parts.len());
            }
            let hold_ms = (HOLD_DEFAULT_MS / self.options.speed).max(HOLD_MIN_MS);
            let name = format!("market-artist-{artist}");
            let spec = Spec { owner: name.clone(), name, hold_ms, ..self.default_spec(tracks, 0, 0) };
            self.opt_in_parts.push(spec.into_opt_in());
        }
    }

    /// The positions of a track's campaigns, of its opt-in part and of the thrifty label's campaign.
    pub(super) fn bidders(&self, track: u32) -> impl Iterator<Item = usize> {
        self.promoted[track as usize]
            .iter()
            .copied()
            .chain(self.carried[track as usize])
            .chain(self.hoarded[track as usize])
    }

    /// Whether a track is opted in.
    pub(super) fn is_carried(&self, track: u32) -> bool {
        self.carried[track as usize].is_some()
    }

    /// The number of a request's ranking model.
    pub(super) fn model(&self, request: &Request) -> usize {
        self.options.situation.map_or(0, |situation| situation.model(request.listener))
    }

    /// Adds small campaigns with tracks of their own.
    fn draw_by_reach(&mut self, classes: &[Popularity]) {
        let stride = self.visits.div_ceil(SURVEYED_REQUESTS);
        let requests = (0..self.visits).step_by(stride as usize).map(|number| self.request(number));
        let weight = stride as f64 * mean_slates(&self.options);
        for (at, (tracks, plays)) in
            (0..).zip(survey::draw(&self.options, self.slate_length(), classes, (requests, weight)))
        {
            self.add(self.default_spec(&tracks, plays as u64, at), &tracks, classes);
        }
    }

    /// Adds campaigns with budgets of all sizes. Each has as many tracks as its budget needs, and some share tracks.
    fn draw_all_sizes(&mut self, classes: &[Popularity]) {
        let Options { seed, campaigns, requests, .. } = self.options;
        let candidates = (requests * CANDIDATES as u64) as f64;
        // The second of a pair is like the first.
        self.pairs = PAIRS;
        let like = |at: usize| if at < 2 * PAIRS { at / 2 * 2 } else { at } as u64;
        let requests = requests as f64;
        let ratio = (requests * MOST_PLAYS / FEWEST_PLAYS).max(1.0);
        // Most are small.
        let mut plays: Vec<f64> =
            (0..campaigns).map(|at| FEWEST_PLAYS * ratio.powf(uniform(seed, like(at), SIZE).powi(3))).collect();
        let too_many = (plays.iter().sum::<f64>() / (requests * ALL_PLAYS)).max(1.0);
        plays.iter_mut().for_each(|plays| *plays = (*plays / too_many).max(FEWEST_PLAYS));
        if let Some([fewest, most]) = self.options.plays.map(|plays| plays.map(|plays| plays as f64)) {
            let size = |at| (fewest * (most / fewest).powf(uniform(seed, like(at), SIZE))).round();
            plays = (0..campaigns).map(size).collect();
        }
        for (at, plays) in plays.into_iter().enumerate() {
            let like = like(at);
            let mut tracks = Vec::new();
            let mut expected = 0.0;
            let mut disliked = 0.0;
            for i in 0..TRACKS as u64 {
                let track = bits(seed, like << 32 | i, TRACK) as usize % TRACKS;
                if expected >= TRAFFIC * plays || tracks.len() >= TRACKS_MAX {
                    break;
                }
                let before = if track == 0 { 0.0 } else { self.popularity[track - 1] };
                if !tracks.contains(&track) {
                    let more = candidates * (self.popularity[track] - before);
                    expected += more;
                    disliked += if is_disliked(&self.options, track) { more } else { 0.0 };
                    tracks.push(track);
                }
            }
            self.add(self.default_spec(&tracks, plays as u64, like), &tracks, classes);
            self.campaigns[at].is_disliked = disliked > expected / 2.0;
        }
    }

    /// The default settings for the next campaign. `like` decides its price.
    fn default_spec(&self, tracks: &[usize], plays: u64, like: u64) -> Spec {
        let price_micros = 1_000 + bits(self.options.seed, like, PRICE) % 4 * 1_000;
        Spec {
            name: format!("c{:04}", self.campaigns.len()),
            owner: format!("market-label-{}", self.campaigns.len()),
            tracks: tracks.iter().map(|track| self.track_ids[*track].clone()).collect(),
            start_ms: self.start_ms,
            end_ms: self.end_ms,
            budget_micros: plays * price_micros,
            price_micros,
            billable: Kind::Stream.into(),
            min_stream_ms: MIN_STREAM_DEFAULT_MS,
            hold_ms: HOLD_DEFAULT_MS,
            boost_cap: BOOST_CAP_DEFAULT,
            expected_billable_share: BILLABLE_SHARE_DEFAULT,
            ..Spec::default()
        }
    }

    /// Adds a campaign, with the changes that the options make to all campaigns.
    fn add(&mut self, mut spec: Spec, tracks: &[usize], classes: &[Popularity]) {
        let Options { speed, demand, daily_cap, late, report_after_ms, .. } = self.options;
        let price_micros = spec.price_micros;
        let times =
            |micros: u64, factor: f64| ((micros as f64 * factor).round() as u64).clamp(price_micros, MICROS_MAX);
        spec.hold_ms = (spec.hold_ms / speed).max(HOLD_MIN_MS);
        if spec.frequency_cap == 0 && self.options.frequency_cap > 0 {
            spec.frequency_cap = self.options.frequency_cap;
            spec.frequency_window_ms = DAY_MS;
        }
        if demand != 1.0 {
            spec.budget_micros = times(spec.budget_micros, demand) / price_micros * price_micros;
        }
        if let Some(factor) = daily_cap {
            let days = (spec.end_ms - spec.start_ms).div_ceil(DAY_MS);
            spec.daily_cap_micros = times(spec.budget_micros, factor / days as f64).min(spec.budget_micros);
        } else if spec.daily_cap_micros > 0 {
            spec.daily_cap_micros = times(spec.daily_cap_micros, demand).min(spec.budget_micros);
        }
        if let Some(shocks) = &self.options.shocks {
            spec.hold_ms = shocks.hold_ms.unwrap_or(spec.hold_ms);
            spec.late_window_ms = shocks.late_window_ms;
        }
        if late > 0.0 || report_after_ms.is_some_and(|delay_ms| delay_ms >= spec.hold_ms) {
            spec.late_window_ms = LATE_WINDOW_MAX_MS;
        }
        tracks.iter().for_each(|track| self.promoted[*track].push(self.campaigns.len()));
        let popularity = tracks.iter().map(|track| classes[*track]).min().unwrap_or(Popularity::Tail);
        let is_disliked = 2 * tracks.iter().filter(|track| is_disliked(&self.options, **track)).count() > tracks.len();
        self.campaigns.push(Plan { spec, popularity, is_disliked });
    }

    /// The length of the callers' slates.
    pub(super) fn slate_length(&self) -> usize {
        self.options.slate_length as usize
    }

    /// What callers tell the cluster about their slates.
    pub(super) fn slate_rule(&self) -> SlateRule {
        let Options { organic_depth, own_slates, .. } = self.options;
        let is_own = own_slates || self.final_stage().is_some();
        SlateRule { length: self.slate_length(), organic_depth: organic_depth as usize, is_own }
    }

    pub(super) fn final_stage(&self) -> Option<FinalStage> {
        self.options.situation?.final_stage()
    }

    /// The campaigns that contain a track, are in their flight and target the request.
    pub(super) fn owners(&self, request: &Request, track: u32) -> impl Iterator<Item = usize> {
        let now_ms = request.now_ms;
        let surface = &self.surfaces[request.surface];
        let market = served_as(request.market);
        self.promoted[track as usize].iter().copied().filter(move |campaign| {
            let Spec { start_ms, end_ms, surfaces, markets, .. } = &self.campaigns[*campaign].spec;
            let is_market = |code: &String| code.as_bytes().try_into().is_ok_and(|code| served_as(code) == market);
            (*start_ms..*end_ms).contains(&now_ms)
                && (surfaces.is_empty() || surfaces.contains(surface))
                && (markets.is_empty() || markets.iter().any(is_market))
        })
    }

    /// Whether the optimum uses this request.
    pub(super) fn is_sampled(&self, request: &Request) -> bool {
        // The optimum knows only campaigns with a budget, and only sorted slates.
        if !self.opt_in_parts.is_empty() || self.options.own_slates {
            return false;
        }
        let slates = (self.visits as f64 * mean_slates(&self.options)) as u64;
        let most = self.options.optimum_slates;
        most > 0 && request.number.is_multiple_of(slates.div_ceil(most))
    }

    /// What happens at fixed times, in order.
    pub(super) fn milestones(&self) -> Vec<(u64, Milestone)> {
        let at = |share: f64| self.start_ms + (share * (self.end_ms - self.start_ms) as f64) as u64;
        let mut milestones = Vec::from(SAMPLED_AT.map(|share| (at(share), Milestone::Sample)));
        milestones.extend(self.options.edits.then(|| (at(0.5), Milestone::Edit)));
        if let Some(shocks) = &self.options.shocks {
            milestones.extend(shocks.window_grows_ms.map(|ms| (self.start_ms + ms, Milestone::LongerWindow)));
            milestones.extend(shocks.crashes_ms.iter().map(|ms| (self.start_ms + ms, Milestone::Crash)));
            milestones.push((at(PROJECTED_AT), Milestone::Projection));
        }
        milestones.sort_unstable();
        milestones
    }

    /// The campaigns that are edited, each with its new price.
    pub(super) fn edits(&self) -> impl Iterator<Item = (usize, u64)> {
        // Both campaigns of a pair are edited or neither.
        let edited = self.campaigns.iter().enumerate().filter(|(campaign, _)| campaign / 2 % 2 == 0);
        edited.map(|(campaign, plan)| (campaign, plan.spec.price_micros / 2))
    }

    /// What the caller reports if it places this candidate in a visit. It is `None` if the caller reports nothing.
    pub(super) fn fate(&self, visit: u64, candidate: Candidate) -> Option<Fate> {
        if let Some(shocks) = &self.options.shocks {
            let placed_ms = self.visit_ms(visit) - self.start_ms;
            if shocks.is_no_longer_played(self.options.seed, row(visit, candidate), placed_ms) {
                return None;
            }
        }
        self.usual_fate(visit, candidate)
    }

    /// The same before any drop in plays.
    pub(super) fn usual_fate(&self, visit: u64, candidate: Candidate) -> Option<Fate> {
        let Options { seed, reports, speed, late, report_after_ms, .. } = self.options;
        let row = row(visit, candidate);
        if self.options.shocks.as_ref().is_some_and(|shocks| !shocks.is_played(seed, row)) {
            return None;
        }
        let fate = uniform(seed, row, FATE);
        let delay = uniform(seed, row, DELAY);
        let is_recorded = self.options.recording.is_some();
        let reached = self.options.reached;
        let (reports, unplayed, not_skipped) = match is_recorded {
            true => (Reports::Complete, 1.0 - reached, 1.0 - reached * (1.0 - f64::from(candidate.stream_chance))),
            false => (reports, NOT_USED + FORGOTTEN, 1.0 - self.skipped(candidate.track as usize)),
        };
        let (kind, stream_ms, delay_ms) = match reports {
            Reports::NeverReleased if fate < unplayed => return None,
            Reports::Mixed if (NOT_USED..unplayed).contains(&fate) => return None,
            _ if fate < unplayed => (Kind::NotUsed, 0, 1_000),
            _ if fate >= not_skipped => (Kind::Skip, 10_000, 20_000),
            Reports::Complete => (Kind::Stream, 60_000, 30_000 + (delay * 210_000.0) as u64),
            // Some clients wait for the end of the whole playlist.
            _ if delay < 0.2 => (Kind::Stream, 60_000, 1_800_000),
            _ => (Kind::Stream, 60_000, 60_000 + (delay * 240_000.0) as u64),
        };
        let is_late = kind != Kind::NotUsed && uniform(seed, row, LATE) < late;
        let delay_ms = match is_late {
            true => (-LATE_MEAN_MS * (1.0 - delay).ln()) as u64 / speed,
            false => report_after_ms.unwrap_or(delay_ms / speed),
        };
        let last = reports != Reports::NeverReleased;
        Some(Fate { kind, stream_ms, last, delay_ms })
    }

    /// Whether the listener streams this candidate if it comes in a visit, with or without a placement.
    pub(super) fn is_streamed(&self, visit: u64, candidate: Candidate) -> bool {
        self.fate(visit, candidate).is_some_and(|fate| fate.kind == Kind::Stream)
    }

    /// The share of a generated track's placements that end in a skip.
    fn skipped(&self, track: usize) -> f64 {
        let of_plays = match self.options.disliked > 0.0 {
            true if is_disliked(&self.options, track) => SKIPPED_IF_DISLIKED,
            true => SKIPPED_IF_LIKED,
            false => SKIPPED,
        };
        of_plays * (1.0 - NOT_USED - FORGOTTEN)
    }

    /// The time of a generated visit, or of a recorded request.
    pub(super) fn visit_ms(&self, number: u64) -> u64 {
        match &self.options.recording {
            Some(recording) => recording.requests[number as usize].now_ms,
            None if self.options.shocks.is_some() => self.visits_ms[number as usize],
            None => self.calendar.at_ms((number as f64 + 0.5) / self.visits as f64),
        }
    }

    /// A generated visit, or the part of a visit that begins with a recorded request.
    pub(super) fn visit(&self, number: u64) -> Visit {
        let goes_on =
            |slate: &u64| uniform(self.options.seed, number << 8 | slate, SLATES) * self.options.slates >= 1.0;
        let slates = 1 + (1..SLATES_MAX as u64).take_while(goes_on).count();
        let depth = self.options.situation.map_or(usize::MAX, |of| of.depth(self.options.seed, number));
        Visit::new(self.request(number), slates, self.slate_length(), depth)
    }

    /// The parts of the visit with this number.
    pub(super) fn parts(&self, visit: u64) -> u32 {
        self.options.recording.as_ref().map_or(1, |recording| recording.visit_lengths[visit as usize])
    }

    /// The first request of a visit's part.
    fn request(&self, number: u64) -> Request {
        let mut request = match &self.options.recording {
            Some(recording) => {
                let mut request = recording.requests[number as usize].clone();
                request.is_own = self.options.own_slates;
                request.set_aside_pins(self.slate_length());
                request
            }
            None => self.generate(number),
        };
        if is_scaled(request.listener) {
            request.candidates.iter_mut().for_each(|candidate| candidate.relevance *= self.options.listener_scale);
        }
        self.options.situation.inspect(|situation| situation.rescale(&mut request));
        if let Some(stage) = self.final_stage() {
            let length = self.slate_length() - request.pinned;
            stage.apply(&mut request, length, self.options.seed);
        }
        request
    }

    fn generate(&self, number: u64) -> Request {
        let Options { seed, rescale, flight_ms, odd_input, all_sizes, .. } = self.options;
        let now_ms = self.visit_ms(number);
        let listener = bits(seed, number, LISTENER) % LISTENERS;
        let surface = (listener % SCALES.len() as u64) as usize;
        let odd = number.checked_sub(self.visits / 3).filter(|_| odd_input);
        let odd_factor = odd.and_then(|odd| ODD_FACTORS.get((2 * odd / ODD_REQUESTS) as usize)).unwrap_or(&1.0);
        let scale = SCALES[surface] * odd_factor * if now_ms >= self.start_ms + flight_ms / 2 { rescale } else { 1.0 };
        let mood = scale * (MOOD * normal(bits(seed, number, MOODS))).exp();
        let mut candidates: Vec<Candidate> = (0..CANDIDATES as u64)
            .map(|i| {
                let place = uniform(seed, number << 8 | i, CANDIDATE);
                let track = self.popularity.partition_point(|until| *until < place).min(TRACKS - 1);
                let taste = normal(bits(seed, listener << 16 | track as u64, TASTES));
                let exponent = match all_sizes {
                    false => TASTE_BESIDE_FAME * taste - FAME_SLOPE * (track as f64 / 10.0).ln_1p(),
                    true => TASTE * taste,
                };
                let is_irrelevant = odd_input && number == 0 && !self.promoted[track].is_empty();
                Candidate {
                    track: track as u32,
                    stream_chance: (1.0 - NOT_USED - FORGOTTEN - self.skipped(track)) as f32,
                    relevance: if is_irrelevant { 0.0 } else { mood * exponent.exp() },
                }
            })
            .collect();
        candidates.sort_unstable_by_key(|candidate| candidate.track);
        candidates.dedup_by_key(|candidate| candidate.track);
        Request {
            number,
            now_ms,
            listener: listener as usize,
            surface,
            market: *b"GB",
            candidates,
            ..Request::default()
        }
    }
}

/// The number from which the fate of a candidate in a visit is drawn.
fn row(visit: u64, candidate: Candidate) -> u64 {
    visit ^ u64::from(candidate.track) << 40
}

/// Whether a listener is in the tenth whose relevances are on another scale.
pub(super) fn is_scaled(listener: usize) -> bool {
    listener % 10 == 9
}

/// The mean number of slates in a visit.
fn mean_slates(options: &Options) -> f64 {
    (0..SLATES_MAX as i32).map(|slate| (1.0 - 1.0 / options.slates).powi(slate)).sum()
}

fn is_disliked(options: &Options, track: usize) -> bool {
    uniform(options.seed, track as u64, DISLIKE) < options.disliked
}

/// About a normal distribution's random number: the sum of four uniform ones.
fn normal(bits: u64) -> f64 {
    let sum: u64 = (0..4).map(|i| bits >> (16 * i) & 0xffff).sum();
    (sum as f64 / 65_536.0 - 2.0) * 3f64.sqrt()
}
