//! Finds the boosts and the ceilings at which a market settles.
//!
//! Each pass replays the sampled requests. Every campaign then moves its boost towards the one that delivers its goal, as
//! its pacer would, and every ceiling moves towards its limit on listener cost.

use std::cmp::Ordering;

use super::{
    campaign::{Bidder, Campaign, Market, Question},
    evidence::{Evidence, TrafficHistory},
    grid::{Curve, Reach, STEPS, TOP, at, boost_for, position},
    repeats::Listeners,
    replay::{Bid, Needs, Played, Replay},
    supply::{Lot, Source, Supply},
};
use crate::{day::HOUR_MS, listener_cost::Limits, protection::CREDITS_PER_PLAY};

/// The most passes, and the fewer ones of a market with very many lots.
const PASSES_MAX: usize = 16;
const LARGE: (usize, usize) = (20_000, 10);
/// The market has settled when no logarithm of a boost or a ceiling moves by more.
const SETTLED: f32 = 0.015;
/// The lowest boost or ceiling. It lets nothing pass.
const LOWEST: f32 = 1e-5;
/// A ceiling that lowers no boost, even at a hundredth of the usual price.
const OPEN: f32 = 100.0 * TOP;
/// A boost must exceed the one that its candidate needs.
const NEED_MARGIN: f32 = 1.02;
/// The first ceiling of opt-ins.
const OPT_IN_START: f32 = 0.1;
/// The competition for all tracks weighs as much as this many wins of a campaign's own bids.
const OWN_WINS_PRIOR: f32 = 15.0;
/// About this share of a slate's tracks is in the way of promotion, and needs a spare to stay.
const CONTESTED_SHARE: f64 = 0.1;
/// Without a limit on listener cost, few campaigns are at their highest boosts, so far fewer spares count.
const CONTESTED_SHARE_WITHOUT_LIMIT: f64 = 0.02;
/// A campaign's wins in the replay may exceed those that its goal needs by this many standard deviations.
const CHANCE_DEVIATIONS: f32 = 3.0;
/// The ceiling of a full surface is the one at which campaigns for this share of its candidates use up its limits. Labels
/// book only about half of what they could get at that ceiling, so the surface has room for about twice as many
/// campaigns. With a higher share, a market with few labels stays partly unsold. With a lower one, the first labels use up
/// the limits on plays that cost listeners much.
const FULL_SHARE: f32 = 0.15;
/// A pacer does not know the coming requests, so it needs up to this multiple of the limits that the replay needs.
const PACING_MARGIN: f64 = 1.25;
/// This many bisections find the boost of a full surface to within 2 %.
const FULL_BISECTIONS: usize = 10;

/// Who takes part.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scenario {
    /// The campaigns that are booked today.
    Without,
    /// The asked campaigns too, in place of their old versions.
    With,
    /// The campaigns that are booked today, under the ceilings of full surfaces.
    FullWithout,
    /// The asked campaigns too, without their goals. The booked campaigns go first for any track that they share.
    FullWith,
}

impl Scenario {
    fn is_full(self) -> bool {
        matches!(self, Self::FullWithout | Self::FullWith)
    }
}

/// What one campaign gets in a settled market.
#[derive(Clone, Default)]
pub(super) struct Standing {
    /// The plays that it would get at its highest boost, before its daily cap.
    pub(super) plays: f64,
    /// The share of them that its frequency cap has left.
    pub(super) within_frequency: f64,
    /// Its boost, and its highest possible boost in each source.
    pub(super) boost: f32,
    pub(super) highest: Vec<f32>,
}

/// A settled market.
pub(super) struct Solution {
    pub(super) standings: Vec<Standing>,
    /// The reach in each source.
    pub(super) reaches: Vec<Reach>,
    /// The placements for each request of the bystanders that can raise their boosts, and of those that cannot.
    pub(super) bystanders: [f64; 2],
    /// For each source, the part of its surface's limits that paced campaigns would use. It is 0 without limits.
    pub(super) loads: Vec<f64>,
    state: State,
}

/// A number that is steered towards a target. Its steps shrink each time that it overshoots.
#[derive(Clone, Copy)]
struct Dial {
    value: f32,
    gain: f32,
    error: f32,
}

impl Dial {
    fn at(value: f32) -> Self {
        // The cost grows with about the square of a ceiling.
        Self { value, gain: 0.5, error: 0.0 }
    }

    /// Moves the value, and returns by how much its logarithm has changed.
    fn turn(&mut self, target: f64, measured: f64, (lowest, highest): (f32, f32)) -> f32 {
        let error = ((target.max(1e-12) / measured.max(1e-12)).ln() as f32).clamp(-3.0, 1.5);
        let before = self.value;
        if error * self.error < 0.0 {
            self.gain /= 2.0;
        } else if self.error != 0.0 && error.abs() > self.error.abs() / 2.0 {
            self.gain = (self.gain * 1.25).min(1.0);
        }
        (self.value, self.error) = ((before * (self.gain * error).exp()).clamp(lowest, highest), error);
        (self.value / before).ln().abs()
    }
}

/// The boosts and ceilings of one pass.
struct State {
    scenario: Scenario,
    /// For each bidder, whether it takes part, its boost, and the share of its bids that its frequency cap and its
    /// goal allow.
    is_present: Vec<bool>,
    boosts: Vec<f32>,
    allowed: Vec<f32>,
    /// For each surface, the ceilings of paid campaigns and of opt-ins.
    ceilings: Vec<[Dial; 2]>,
    /// The factor by which the bystanders raise their boosts to keep their placements.
    response: Dial,
}

/// What promotion has taken on one surface in a pass. All amounts are weighted by the slates' share of all requests.
#[derive(Clone, Copy, Default)]
struct Taken {
    slates: f64,
    exposed: f64,
    /// The cost and the displaced tracks of each round.
    costs: [f64; 2],
    displaced: [f64; 2],
    /// The lowest ceiling that lets all winners pass.
    highest: f32,
}

impl Taken {
    fn add(&mut self, played: &Played, weight: f64) {
        self.slates += weight;
        self.exposed += weight * f64::from(played.exposed);
        for round in 0..2 {
            self.costs[round] += weight * f64::from(played.costs[round]);
            self.displaced[round] += weight * f64::from(played.displaced[round]);
        }
    }

    /// The part of the tighter limit that paid campaigns have used.
    fn paid_load(&self, limits: Option<Limits>) -> f64 {
        let Some(limits) = limits.filter(|_| self.slates > 0.0) else { return 0.0 };
        let [of_cost, of_share] = self.loads(limits);
        of_cost[0].max(of_share[0])
    }

    /// For each of the two limits, the part of it that each round has used.
    fn loads(&self, limits: Limits) -> [[f64; 2]; 2] {
        let displaceable = limits.displaced_share * self.exposed;
        let has_limit = limits.displaced_share < 1.0 && displaceable > 0.0;
        let of_share = self.displaced.map(|tracks| if has_limit { tracks / displaceable } else { 0.0 });
        [self.costs.map(|cost| cost / (limits.cost * self.slates)), of_share]
    }
}

/// What one pass has measured.
struct Pass {
    reaches: Vec<Reach>,
    surfaces: Vec<Taken>,
    /// For each campaign, the bids that its highest boost would have won.
    wins: Vec<f32>,
    /// For each bidder, the bids that its present boost would have won, and their number for each request.
    paced_wins: Vec<f32>,
    wins_per_request: Vec<f64>,
    bystanders: [f64; 2],
}

/// The share of its wins that a campaign takes. If many requests need the same boost, no boost wins only a few of them.
/// The pacer then lets a part of them pass.
fn throttle(wins: f32, due_wins: f32) -> f32 {
    if wins > due_wins + CHANCE_DEVIATIONS * (due_wins + 1.0).sqrt() { due_wins / wins } else { 1.0 }
}

/// Computes the boosts and the plays of competing campaigns in repeated passes. It holds the inputs that all passes
/// share, such as the expected candidates and the sampled requests.
pub(super) struct Solver<'a> {
    pub(super) market: &'a Market,
    pub(super) history: TrafficHistory,
    pub(super) sources: Vec<Source<'a>>,
    pub(super) supplies: Vec<Supply>,
    pub(super) replay: Replay,
    pub(super) alone: Reach,
    bidders: Vec<&'a Bidder>,
    /// Each bidder's price as a multiple of the usual one.
    prices: Vec<f32>,
    /// For each source, the first source of its surface, and its limits.
    surfaces: Vec<(usize, Option<Limits>)>,
    /// For each bidder, whether it earns the protection of its tracks.
    is_protected: Vec<bool>,
    listeners: Listeners,
}

impl<'a> Solver<'a> {
    pub(super) fn new(evidence: &'a Evidence, market: &'a Market) -> Self {
        let history = evidence.history(market.now_ms, &market.week);
        let sources = Source::all(evidence);
        let supplies = Supply::of_all(evidence, &history, &sources, market);
        let replay = Replay::new(market, &sources, &supplies);
        let bidders = market.bidders();
        let paid = replay.slates.iter().flat_map(|slate| &slate.bids).map(|bid| bidders[bid.bidder].price_micros);
        let (sum, count) =
            paid.filter(|price| *price > 0).fold((0.0f64, 0.0f64), |(sum, n), price| (sum + price as f64, n + 1.0));
        let price = |bidder: &&Bidder| match bidder.price_micros {
            price if price > 0 && count > 0.0 => (price as f64 * count / sum) as f32,
            _ => 1.0,
        };
        let surface = |source: &Source| {
            let first = sources.iter().position(|other| other.surface == source.surface).unwrap_or_default();
            (first, market.cost_limits.get(&source.surface).copied())
        };
        let prices = bidders.iter().map(price).collect();
        let surfaces = sources.iter().map(surface).collect();
        let contested = if market.cost_limits.is_empty() { CONTESTED_SHARE_WITHOUT_LIMIT } else { CONTESTED_SHARE };
        let mut is_protected = Vec::new();
        for (campaign, supply) in market.campaigns.iter().zip(&supplies) {
            let organic: f64 = supply.tracks.iter().map(|track| f64::from(track.organic)).sum();
            is_protected.push(CREDITS_PER_PLAY * (campaign.billed + campaign.goal_plays) >= contested * organic);
        }
        is_protected.extend(market.bystanders.iter().map(|bystander| bystander.protects));
        let alone = Reach::alone();
        let listeners = Listeners::fit(&evidence.sketches());
        Self { market, history, sources, supplies, replay, alone, bidders, prices, surfaces, is_protected, listeners }
    }

    /// Settles the market, beginning with the boosts of a `similar` one. The bystanders try to keep the placements that they
    /// have in an `earlier` one.
    pub(super) fn solve(&self, scenario: Scenario, similar: Option<&Solution>, earlier: Option<&Solution>) -> Solution {
        let Market { asked, campaigns, bystanders, .. } = self.market;
        let is_present = |number: usize| match scenario {
            Scenario::Without | Scenario::FullWithout => number >= *asked,
            _ => !campaigns.get(number).is_some_and(|campaign| campaign.is_replaced),
        };
        let boosts = bystanders.iter().map(|bystander| (bystander.boost as f32).min(TOP));
        let mut state = State {
            scenario,
            is_present: (0..self.bidders.len()).map(is_present).collect(),
            boosts: campaigns.iter().map(|_| 0.0).chain(boosts).collect(),
            allowed: vec![1.0; self.bidders.len()],
            ceilings: vec![[Dial::at(OPEN), Dial::at(OPT_IN_START)]; self.sources.len()],
            response: Dial::at(1.0),
        };
        if let Some(Solution { state: similar, .. }) = similar {
            state.boosts.clone_from(&similar.boosts);
            state.allowed.clone_from(&similar.allowed);
            state.ceilings = similar.ceilings.iter().map(|dials| dials.map(|dial| Dial::at(dial.value))).collect();
        }
        let is_full = scenario.is_full();
        if is_full {
            for (surface, [of_paid, _]) in state.ceilings.iter_mut().enumerate() {
                *of_paid = Dial::at(self.full_ceiling(surface));
            }
        }
        let is_large = self.supplies.iter().map(|supply| supply.lots.len()).sum::<usize>() > LARGE.0;
        let mut passes = 0;
        let passes_max = if is_large { LARGE.1 } else { PASSES_MAX };
        loop {
            let pass = self.pass(&state);
            let (standings, mut moved) = self.pace(&pass, &mut state);
            moved = moved.max(self.throttle_bystanders(&pass, &mut state));
            if passes > 0 {
                if !is_full {
                    moved = moved.max(self.steer(&pass, &mut state));
                }
                if let Some(earlier) = earlier.filter(|earlier| earlier.bystanders[0] > 0.0) {
                    moved = moved.max(state.response.turn(earlier.bystanders[0], pass.bystanders[0], (1.0, 10.0)));
                }
            }
            passes += 1;
            if passes > 2 && moved < SETTLED || passes == passes_max {
                let mut loads = Vec::new();
                for &(surface, limits) in &self.surfaces {
                    loads.push(PACING_MARGIN * pass.surfaces[surface].paid_load(limits));
                }
                return Solution { standings, reaches: pass.reaches, bystanders: pass.bystanders, loads, state };
            }
        }
    }

    /// The ceiling at which a surface meets its limits when it is full. It depends only on the requests, so every label
    /// gets the same one, whenever it asks.
    fn full_ceiling(&self, surface: usize) -> f32 {
        let limits = self.surfaces[surface].1;
        let mut slates = Vec::new();
        for (seed, slate) in (0..).zip(&self.replay.slates) {
            if limits.is_some() && self.surfaces[slate.source].0 == surface {
                slates.push(slate.with_campaigns_for(FULL_SHARE, seed));
            }
        }
        let mut played = Played::default();
        let mut low = LOWEST;
        let mut high = OPEN;
        for _ in 0..FULL_BISECTIONS {
            let ceiling = (low * high).sqrt();
            let mut taken = Taken::default();
            for slate in &slates {
                slate.play(1, |_| 1, |_| (1, ceiling), &mut played);
                taken.add(&played, self.sources[slate.source].slate_weight());
            }
            if taken.paid_load(limits) > 1.0 {
                high = ceiling;
            } else {
                low = ceiling;
            }
        }
        high
    }

    /// What a bidder's ceiling and cap leave of a boost in a source. The `spread` applies between the two.
    fn limited(&self, state: &State, (bidder, source): (usize, usize), boost: f32, spread: f32) -> f32 {
        let Bidder { boost_cap, is_opt_in, .. } = self.bidders[bidder];
        let (surface, limit) = self.surfaces[source];
        let [paid, opt_ins] = state.ceilings[surface];
        match is_opt_in {
            false => (boost.min(paid.value * self.prices[bidder]) * spread).min(*boost_cap as f32),
            true if limit.is_some() => (boost.min(opt_ins.value) * spread).min(*boost_cap as f32),
            true => 0.0,
        }
    }

    fn pass(&self, state: &State) -> Pass {
        let Market { asked, question, protects_rivals, .. } = *self.market;
        let campaigns = self.market.campaigns.len();
        let rounds = 1 + u8::from(self.bidders[0].is_opt_in);
        // Suggested tracks are promoted one at a time, so they change nothing.
        let acts = |bidder: usize| state.is_present[bidder] && (question != Question::Suggestion || bidder >= asked);
        let round = |bidder: usize| 1 + u8::from(self.bidders[bidder].is_opt_in);
        // Without the protection of rivals, a campaign protects its tracks only in the slates that it bids for.
        let protects = |bidder: usize, bids: &[Bid]| match acts(bidder) && self.is_protected[bidder] {
            true if protects_rivals || bids.iter().any(|bid| bid.bidder == bidder) => round(bidder),
            true => 2,
            false => u8::MAX,
        };
        let boost = |bidder: usize| state.boosts[bidder] * if bidder < campaigns { 1.0 } else { state.response.value };
        // The ceilings of full surfaces already allow for later bookings, and only real ones can sell a surface out.
        let is_full = state.scenario.is_full();
        let wanted = |bid: &Bid| match bid.bidder {
            _ if is_full && bid.is_assumed => 0.0,
            bidder if !acts(bidder) || bid.draw >= state.allowed[bidder] => 0.0,
            bidder => boost(bidder),
        };
        let mut pass = Pass {
            reaches: Vec::new(),
            surfaces: vec![Taken { highest: LOWEST, ..Taken::default() }; self.sources.len()],
            wins: vec![0.0; campaigns],
            paced_wins: vec![0.0; self.bidders.len()],
            wins_per_request: vec![0.0; self.bidders.len()],
            bystanders: [0.0; 2],
        };
        let mut needs = vec![Needs::NONE; self.sources.len()];
        let mut played = Played::default();
        for slate in &self.replay.slates {
            let limited = |bid: &Bid, boost: f32| self.limited(state, (bid.bidder, slate.source), boost, bid.spread);
            let protects = |bidder: usize| protects(bidder, &slate.bids);
            slate.play(rounds, protects, |bid| (round(bid.bidder), limited(bid, wanted(bid))), &mut played);
            slate.probe(&played, &mut needs[slate.source]);
            let weight = self.sources[slate.source].slate_weight();
            for bid in &slate.bids {
                let needed = slate.needed_by(bid, &played);
                if bid.bidder < campaigns {
                    pass.wins[bid.bidder] += f32::from(needed < limited(bid, TOP));
                }
                if needed < limited(bid, boost(bid.bidder)) {
                    pass.paced_wins[bid.bidder] += 1.0;
                    pass.wins_per_request[bid.bidder] += weight;
                }
            }
            for bid in played.winners.iter().map(|(_, at)| &slate.bids[*at]) {
                if bid.bidder >= campaigns && !bid.is_assumed && round(bid.bidder) == 1 {
                    let is_at_cap = f64::from(state.boosts[bid.bidder]) >= self.bidders[bid.bidder].boost_cap;
                    pass.bystanders[usize::from(is_at_cap)] += weight;
                }
            }
            let taken = &mut pass.surfaces[self.surfaces[slate.source].0];
            taken.add(&played, weight);
            for bid in played.winners.iter().map(|(_, at)| &slate.bids[*at]) {
                let boost = (NEED_MARGIN * slate.needed_by(bid, &played) / bid.spread).min(wanted(bid));
                taken.highest = taken.highest.max(boost / self.prices[bid.bidder]);
            }
        }
        Pass { reaches: needs.iter().map(|needs| needs.reach(&self.alone)).collect(), ..pass }
    }

    /// Moves the ceilings, and returns the largest change.
    fn steer(&self, pass: &Pass, state: &mut State) -> f32 {
        let mut moved = 0.0f32;
        for (surface, taken) in pass.surfaces.iter().enumerate() {
            let Some(limits) = self.surfaces[surface].1.filter(|_| taken.slates > 0.0) else { continue };
            let [of_cost, of_share] = taken.loads(limits);
            let [of_paid, of_opt_ins] = &mut state.ceilings[surface];
            let paid = taken.paid_load(Some(limits));
            if paid > 1.0 {
                of_paid.value = of_paid.value.min(taken.highest);
            }
            moved = moved.max(of_paid.turn(1.0, paid, (LOWEST, OPEN)));
            if self.bidders[0].is_opt_in {
                let [paid, opt_ins] =
                    if of_share[0] + of_share[1] > of_cost[0] + of_cost[1] { of_share } else { of_cost };
                let bounds = (LOWEST, self.bidders[0].boost_cap as f32);
                moved = moved.max(of_opt_ins.turn(1.0 - paid, opt_ins, bounds));
            }
        }
        moved
    }

    /// Moves the campaigns' boosts. Returns what each campaign gets in this pass, and the largest change.
    fn pace(&self, pass: &Pass, state: &mut State) -> (Vec<Standing>, f32) {
        let mut standings = Vec::new();
        let mut moved = 0.0f32;
        for (number, campaign) in self.market.campaigns.iter().enumerate() {
            if !state.is_present[number] {
                standings.push(Standing::default());
                continue;
            }
            let (mut standing, curve) = self.standing(number, pass, state);
            let has_goal = state.scenario != Scenario::FullWith || number >= self.market.asked;
            let goal = campaign.capped_plays.min(if has_goal { campaign.goal_plays } else { f64::INFINITY });
            let top = (2.0 * campaign.bidder.boost_cap as f32).min(TOP);
            let wanted = boost_for(&curve, goal as f32).unwrap_or(top).clamp(LOWEST, top);
            let before = state.boosts[number];
            // Half a step keeps rivals from overtaking each other in turns. A campaign that lacks plays takes a whole one.
            standing.boost =
                if before > 0.0 && goal < 2.0 * standing.plays { (before * wanted).sqrt() } else { wanted };
            let due_wins = pass.wins[number] * (goal / standing.plays).min(1.0) as f32;
            let allowed = (standing.within_frequency as f32 * throttle(pass.paced_wins[number], due_wins)).max(LOWEST);
            moved = moved.max((standing.boost / before).ln().abs()).max((allowed / state.allowed[number]).ln().abs());
            (state.boosts[number], state.allowed[number]) = (standing.boost, allowed);
            standings.push(standing);
        }
        (standings, moved)
    }

    /// Lets each bystander win no more often than its throttle allows. Returns the largest change.
    fn throttle_bystanders(&self, pass: &Pass, state: &mut State) -> f32 {
        let Market { campaigns, bystanders, week, now_ms, .. } = self.market;
        let requests = self.history.requests(&self.history.period(week, *now_ms, now_ms + HOUR_MS));
        let mut moved = 0.0f32;
        for (number, bystander) in (campaigns.len()..).zip(bystanders) {
            let share = bystander.wins_per_ms * HOUR_MS as f64 / (pass.wins_per_request[number] * requests);
            let wins = pass.paced_wins[number];
            let allowed = if share < 1.0 { throttle(wins, wins * share as f32).max(LOWEST) } else { 1.0 };
            moved = moved.max((allowed / state.allowed[number]).ln().abs());
            state.allowed[number] = allowed;
        }
        moved
    }

    /// What a campaign gets while the others keep their boosts, with its plays by its own boost.
    fn standing(&self, number: usize, pass: &Pass, state: &State) -> (Standing, Curve) {
        let campaign = &self.market.campaigns[number];
        let supply = &self.supplies[number];
        let highest: Vec<f32> =
            (0..self.sources.len()).map(|source| self.limited(state, (number, source), TOP, 1.0)).collect();
        // The tracks of a campaign can meet more competition than others, above all from each other.
        let bids = self.replay.bids[number].iter();
        let usual: f32 = bids.map(|(source, bands)| pass.reaches[*source].of(bands, highest[*source])).sum();
        let own = (pass.wins[number] + OWN_WINS_PRIOR) / (usual + OWN_WINS_PRIOR);
        let mut curve = [0.0f32; STEPS + 1];
        let mut placements = 0.0f64;
        for lot in &supply.lots {
            let reached = pass.reaches[lot.source].curve(&lot.bands);
            let left = self.left_by_rivals(number, lot, state);
            let end = position(highest[lot.source]);
            let yielded = supply.yields[lot.source];
            let mut won = 0.0f32;
            // No luck can win more than all candidates.
            let own = own.min(lot.bands.iter().sum::<f32>() / at(&reached, end).max(f32::MIN_POSITIVE));
            let placed = own * (self.replay.above_floor[number] * yielded.claimed) as f32;
            for (step, left) in left.into_iter().enumerate() {
                won += (reached[step + 1] - reached[step]) * left * (end - step as f32).clamp(0.0, 1.0);
                curve[step + 1] += won * placed * yielded.billable as f32;
            }
            placements += f64::from(won * placed);
        }
        let mut within_frequency = 1.0f64;
        // Each suggested track would have a campaign and a cap of its own, which its prediction applies.
        if self.market.question != Question::Suggestion {
            within_frequency = self.within_frequency(campaign, placements, self.history.requests(&supply.period));
            curve.iter_mut().for_each(|plays| *plays *= within_frequency as f32);
        }
        (Standing { plays: curve[STEPS].into(), within_frequency, boost: 0.0, highest }, curve)
    }

    /// The share that a campaign's frequency cap leaves of the `placements` in the `requests` of the rest of its flight.
    pub(super) fn within_frequency(&self, campaign: &Campaign, placements: f64, requests: f64) -> f64 {
        if campaign.frequency.cap == 0 || placements <= 0.0 {
            return 1.0;
        }
        let rest_ms = campaign.bidder.end_ms.saturating_sub(campaign.bidder.start_ms).max(1);
        let allowed_in = |length_ms: u64| {
            let scale = length_ms as f64 / rest_ms as f64;
            let windows = (length_ms as f64 / campaign.frequency.window_ms.max(1) as f64).max(1.0);
            let per_window = scale / windows;
            let share =
                self.listeners.within_cap(campaign.frequency.cap, placements * per_window, requests * per_window);
            placements * scale * share
        };
        let mut allowed = allowed_in(rest_ms);
        if campaign.window_placements > 0.0 {
            // Listeners have used a part of the cap already. More placements than the model allows only show that it
            // expects too few, so they take no further room.
            let used = campaign.window_placements.min(allowed_in(campaign.window_used_ms));
            allowed = allowed.min(allowed_in(campaign.window_used_ms + rest_ms) - used).max(0.0);
        }
        allowed / placements
    }

    /// Whether a rival goes before a campaign for a track that both have.
    fn precedence(&self, rival: usize, number: usize, scenario: Scenario) -> Ordering {
        let is_booked = |number: usize| number >= self.market.asked;
        if scenario == Scenario::FullWith && is_booked(rival) != is_booked(number) {
            return is_booked(rival).cmp(&is_booked(number));
        }
        self.bidders[rival].price_micros.cmp(&self.bidders[number].price_micros)
    }

    /// For each step, the share of a lot's candidates that its rivals leave. A higher price wins wherever its boost is
    /// enough, and equal prices share.
    fn left_by_rivals(&self, number: usize, lot: &Lot, state: &State) -> [f32; STEPS] {
        let mut left = [1.0f32; STEPS];
        let mut equals = [0.0f32; STEPS];
        for &(rival, share) in lot.rivals.iter().filter(|(rival, _)| state.is_present[*rival]) {
            let precedence = self.precedence(rival, number, state.scenario);
            if precedence == Ordering::Less {
                continue;
            }
            let end = position(self.limited(state, (rival, lot.source), state.boosts[rival], 1.0));
            let share = share * state.allowed[rival] * self.replay.above_floor[rival] as f32;
            for (step, (left, equals)) in left.iter_mut().zip(&mut equals).enumerate().take(end.ceil() as usize) {
                let bids = share * (end - step as f32).min(1.0);
                if precedence == Ordering::Equal {
                    *equals += bids;
                } else {
                    *left *= 1.0 - bids.min(1.0);
                }
            }
        }
        let shared = |equals: f32| if equals < 1.0 { 1.0 - equals / 2.0 } else { 1.0 / (1.0 + equals) };
        std::array::from_fn(|step| left[step] * shared(equals[step]))
    }
}
