//! Plays a market in simulated time. The campaigns run on a node's own book, cells and controller.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use andante_actor::{
    auction::{Auction, AuctionRequest, Awarded},
    cell::{BidContext, Cell, ClaimRefused, OptInAccess, PricedScore, ScoreQuery, Taken, WaitingClaim},
};
use andante_campaign::{
    explain::LostReason,
    guardrails::max_placements,
    listener_cost::{CostMeter, Limits, Usage},
    markets::typical_shape,
    merge::{Bid, Selection, chance},
    relevance::SourceScale,
    score::Intent,
    slate::{Contest, Organic},
    token::surface_hash,
    traffic::HOUR_MS,
};

use super::{
    OptIns, Options, Report, SLOTS, START_MS, Situation,
    cluster::{Cluster, Placed},
    history,
    record::{Placement, Record},
    visit::{Candidate, Request, Slate, Visit},
    world::{Fate, Milestone, World},
};
use crate::{backtest::KnownWeek, slate::listener_cost};

/// The time after the flights in which the last outcomes arrive and the last allowances close.
const AFTER_FLIGHT_MS: u64 = 4 * HOUR_MS;

/// A claim waits this long for an allowance, and is repeated at this interval.
const CLAIM_DEADLINE_MS: u64 = 1_000;
const CLAIM_RETRY_MS: u64 = 20;

/// The salt of the chance that picks a request's node.
const NODE: u64 = 0x0de;
/// The salt of a listener's hash.
const LISTENER: u64 = 0x115;

/// Plays a market. The same options always give the same report.
///
/// # Errors
/// The traffic is too thin for any campaign.
pub fn run(options: &Options) -> anyhow::Result<Report> {
    let world = World::new(options, START_MS)?;
    Ok(Market::new(options, &world)?.run())
}

struct Market<'a> {
    options: &'a Options,
    world: &'a World,
    cluster: Cluster,
    /// By node, surface and ranking model.
    sources: BTreeMap<[usize; 3], Source>,
    record: Record<'a>,
    /// The slates whose claims are not all decided, and the time of the next attempt.
    waiting: Vec<Draft>,
    retry_ms: u64,
    /// The listener cost of the opt-ins, summed over all slates.
    opt_in_costs: f64,
    /// The slates that the nodes have measured, and their summed cost.
    measured: (u64, f64),
}

/// What a node knows of one ranking model on one surface.
#[derive(Default)]
struct Source {
    scale: SourceScale,
    meter: CostMeter,
    /// What the ranker will report with its next request.
    usage: Usage,
}

/// A slate that a caller is building.
struct Draft {
    visit: Visit,
    node: usize,
    source: [usize; 3],
    query: ScoreQuery,
    /// The relevance that has the value 1 in the record.
    unit: f64,
    /// The offers that are still to be claimed, and their places in the lines of their cells. An offer names its campaign
    /// by position.
    claims: Vec<(Bid, Option<WaitingClaim>)>,
    /// The offers of the reply and the cost that the node has computed for them, if the ranker reports its usage.
    offered: Option<(usize, f64)>,
    /// The placements so far, each with its token and its time.
    placed: Vec<(Bid, Taken, u64)>,
    /// The contest, if the request had a slate length.
    contest: Option<Contest>,
}

impl<'a> Market<'a> {
    fn new(options: &'a Options, world: &'a World) -> anyhow::Result<Self> {
        let known_week = Arc::new(match options.known_week {
            KnownWeek::Typical => typical_shape(&["GB"]),
            KnownWeek::Learned => world.week.clone(),
        });
        let specs = world.campaigns.iter().map(|plan| &plan.spec).chain(&world.carriers).chain(&world.thrifty).cloned();
        let earlier = history::campaign(world);
        let from_ms = earlier.as_ref().map_or(world.start_ms, |spec| spec.start_ms);
        let mut cluster = Cluster::new(options.nodes, specs.clone().chain(earlier.clone()), known_week, from_ms)?;
        if earlier.is_some() {
            history::play(world, &mut cluster, specs.count());
        }
        Ok(Market {
            options,
            world,
            cluster,
            sources: BTreeMap::new(),
            record: Record::new(world),
            waiting: Vec::new(),
            retry_ms: 0,
            opt_in_costs: 0.0,
            measured: (0, 0.0),
        })
    }

    fn run(mut self) -> Report {
        let mut milestones = self.world.milestones().into_iter().peekable();
        for mut visit in (0..self.world.visits).map(|number| self.world.visit(number)) {
            let now_ms = visit.request.now_ms;
            while let Some((at_ms, milestone)) = milestones.next_if(|(at_ms, _)| *at_ms <= now_ms) {
                self.reach(at_ms, milestone);
            }
            self.advance(now_ms);
            self.record.hearing.resume(&mut visit);
            let draft = self.serve(visit);
            self.proceed(draft, now_ms);
        }
        // The last batch may come long before the end.
        milestones.for_each(|(at_ms, milestone)| self.reach(at_ms, milestone));
        self.advance(self.world.end_ms + AFTER_FLIGHT_MS);
        self.cluster.finish(self.world.end_ms + AFTER_FLIGHT_MS);
        let campaigns = 0..self.world.campaigns.len();
        let balances: Vec<_> = campaigns.map(|campaign| self.cluster.balance(campaign)).collect();
        let report = Report::new(&self.record, &balances, self.cluster.lost());
        let artists = self.world.carriers.len();
        let opt_ins = (artists > 0).then(|| OptIns {
            artists,
            plays: (0..artists).map(|at| self.cluster.balance(balances.len() + at).billed).sum(),
            listener_cost: self.opt_in_costs / report.requests as f64,
        });
        let (slates, cost) = self.measured;
        let measured_cost = (slates > 0).then(|| cost / slates as f64);
        Report { exchange: Some(self.cluster.exchanged()), measured_cost, opt_ins, ..report }
    }

    fn reach(&mut self, at_ms: u64, milestone: Milestone) {
        self.advance(at_ms);
        match milestone {
            Milestone::Sample => {
                let campaigns = 0..self.world.campaigns.len();
                self.record.sample(at_ms, campaigns.map(|campaign| self.cluster.balance(campaign)).collect());
            }
            Milestone::LongerWindow => {
                for campaign in 0..self.world.campaigns.len() {
                    self.cluster.edit(campaign, |spec| spec.late_window_ms *= 2);
                }
            }
            Milestone::Crash => self.cluster.crash_leader(),
            Milestone::Projection => {
                let campaigns = 0..self.world.campaigns.len();
                self.record.projections = campaigns.map(|campaign| self.cluster.projection(campaign)).collect();
            }
            Milestone::Edit => {
                for (campaign, price_micros) in self.world.edits() {
                    self.cluster.edit(campaign, |spec| spec.price_micros = price_micros);
                    self.record.edit(campaign, at_ms);
                }
            }
        }
    }

    /// Runs the cluster until this time, and repeats the waiting claims meanwhile.
    fn advance(&mut self, until_ms: u64) {
        while !self.waiting.is_empty() && self.retry_ms <= until_ms {
            let now_ms = self.retry_ms;
            self.cluster.advance(now_ms);
            std::mem::take(&mut self.waiting).into_iter().for_each(|draft| self.proceed(draft, now_ms));
        }
        self.cluster.advance(until_ms);
    }

    /// Makes one attempt at each open claim of a slate. Once all are decided, the listener hears the slate, and the visit's
    /// next one is scored at once.
    fn proceed(&mut self, mut draft: Draft, now_ms: u64) {
        loop {
            for (offer, _in_line) in std::mem::take(&mut draft.claims) {
                self.claim(&mut draft, offer, now_ms);
            }
            if !draft.claims.is_empty() {
                if self.waiting.is_empty() {
                    self.retry_ms = now_ms + CLAIM_RETRY_MS;
                }
                return self.waiting.push(draft);
            }
            let slate = self.finish(&draft);
            let Draft { visit, source, offered, .. } = draft;
            if let Some((offers, offered_cost)) = offered {
                let request = &visit.request;
                let usage = &mut self.sources.entry(source).or_default().usage;
                let organic = request.slate(self.world.slate_length(), []);
                usage.offers += offers as f64;
                usage.offered_cost += offered_cost;
                usage.used += slate.tracks.iter().filter(|at| !organic.contains(at)).count() as f64;
                usage.used_cost +=
                    listener_cost(&organic, &slate.tracks, |at| request.candidates[at as usize].relevance);
            }
            let Some(mut visit) = self.record.hearing.slate(visit, &slate) else { return };
            visit.request.now_ms = now_ms;
            draft = self.serve(visit);
        }
    }

    /// Scores the next request of a visit on a random node.
    fn serve(&mut self, visit: Visit) -> Draft {
        let request = &visit.request;
        self.record.request(request.now_ms);
        self.options.played.fetch_add(1, Ordering::Relaxed);
        let seed = chance(request.number ^ ((visit.slates_before + visit.slates_done) as u64) << 48, self.options.seed);
        let node = (chance(seed, NODE) % self.options.nodes as u64) as usize;
        let source = [node, request.surface, self.world.model(request)];
        let scale = &mut self.sources.entry(source).or_default().scale;
        let query = ScoreQuery {
            now_ms: request.now_ms,
            monotonic_ms: request.now_ms,
            listener: chance(request.listener as u64, LISTENER),
            surface: surface_hash(&self.world.surfaces[request.surface]),
            market: request.market,
            intent: if self.options.slots { Intent::Slots } else { Intent::Offers },
            typical_relevance: scale.learn(request.relevances()),
            skip_margin: self.cluster.skip_margin(),
            opt_ins: OptInAccess::NoSlate,
            seed,
        };
        let unit = self.record.unit(request, query.typical_relevance);
        let withholds_length = self.options.situation.is_some_and(|of| of.withholds_length(self.options.seed, request));
        let (claims, placed) = Default::default();
        let mut draft = Draft { visit, node, source, query, unit, claims, offered: None, placed, contest: None };
        if self.world.slate_rule().length > 0 && !withholds_length {
            self.score_with_length(&mut draft);
        } else {
            self.score_without_length(&mut draft);
        }
        draft
    }

    fn limits(&self) -> Option<Limits> {
        self.options.cost_limit.map(|cost| Limits { cost, displaced_share: self.options.displaced_share_limit })
    }

    fn score_with_length(&mut self, draft: &mut Draft) {
        let request = &draft.visit.request;
        let node = draft.node;
        let relevances: Vec<f64> = request.relevances().collect();
        let organic = Organic::new(self.world.slate_rule(), &relevances);
        self.record.opportunities(request, draft.unit);
        let limits = self.limits();
        let meter = &mut self.sources.entry(draft.source).or_default().meter;
        let mut auction = Auction::new(&organic, meter.ceiling(limits), self.options.protects_rivals);
        auction.passes_out_of_reach = true;
        draft.query.opt_ins = meter.opt_in_terms().into();
        let awarded = self.hold(&mut auction, draft, &organic, &relevances);
        let by_position = |offer: &Bid| Bid { campaign: self.cluster.position(offer.campaign) as u64, ..*offer };
        let mut played: Vec<Bid> = awarded.contest.winners.iter().map(by_position).collect();
        if self.options.slots {
            played.retain(|offer| self.take(draft, offer));
        } else {
            played.iter().for_each(|offer| self.cluster.cell(node, offer.campaign as usize).traffic().offered());
            let is_used =
                |offer: &&Bid| !self.options.situation.is_some_and(|of| of.rejects(draft.query.seed, offer.candidate));
            draft.claims.extend(played.iter().filter(is_used).map(|offer| (*offer, None)));
        }
        let mut cost = auction.cost(&awarded, &relevances, &played);
        let source = self.sources.entry(draft.source).or_default();
        if self.options.situation == Some(Situation::SelectiveRankers) && !self.options.slots {
            cost.usage = Some(std::mem::take(&mut source.usage));
            draft.offered = Some((played.len(), cost.cost));
        }
        self.opt_in_costs += cost.opt_ins.cost;
        self.measured = (self.measured.0 + 1, self.measured.1 + source.meter.observe(cost, draft.query.monotonic_ms));
        draft.contest = Some(awarded.contest);
    }

    /// Holds an auction among the cells of the draft's node. The result's offers name their campaigns by key.
    fn hold(&self, auction: &mut Auction, draft: &Draft, organic: &Organic, relevances: &[f64]) -> Awarded {
        let query = &draft.query;
        let mut tracks = Vec::new();
        let mut cells: Vec<Vec<&Arc<Cell>>> = Vec::new();
        let mut offers = Vec::new();
        for (position, candidate) in (0..).zip(&draft.visit.request.candidates) {
            let track = self.world.track_keys[candidate.track as usize];
            let relevance = relevances[position as usize];
            tracks.push(track);
            cells.push(self.world.bidders(candidate.track).map(|at| self.cluster.cell(draft.node, at)).collect());
            for (entry, cell) in (0..).zip(&cells[position as usize]) {
                if organic.contains(position, relevance) {
                    cell.pass_organic(query, track, false);
                } else if let Ok(offer) = auction.bid(query, cell, (position, entry), (track, relevance), false) {
                    offers.extend(offer);
                }
            }
        }
        let room = if self.options.slots { organic.length().min(SLOTS as usize) } else { organic.length() };
        let request = AuctionRequest {
            query,
            organic,
            tracks: &tracks,
            relevances,
            is_barred: &|_, _| false,
            is_dry_run: false,
            explains: false,
        };
        auction.award(&request, |candidate| &cells[candidate as usize], &offers, room)
    }

    fn score_without_length(&mut self, draft: &mut Draft) {
        let request = &draft.visit.request;
        let node = draft.node;
        let limits = self.limits();
        let ceiling = self.sources.entry(draft.source).or_default().meter.ceiling(limits);
        let cutoff = limits.map_or(0.0, |_| request.cutoff(self.world.slate_length()));
        let context = BidContext { cutoff, ceiling, ..BidContext::OPEN };
        let offers = self.offers(node, request, &draft.query, context);
        let candidates = request.candidates.len();
        let mut selection;
        if self.options.slots {
            let slots = SLOTS.min(self.world.slate_length() as u32);
            selection = Selection::new(candidates, offers, max_placements(slots, candidates, 1.0));
            self.fill_slots(&mut selection, draft);
        } else {
            selection = Selection::for_ranker(candidates, offers, candidates);
            let mut offers = selection.winners();
            for offer in &mut offers {
                let cell = self.cluster.cell(node, offer.campaign as usize);
                cell.traffic().offered();
                offer.score = offer.score.min(cell.view().ceiling(context));
            }
            let wanted = request.to_claim(self.world.claiming(), offers, |offer| (offer.candidate, offer.score));
            draft.claims.extend(wanted.into_iter().map(|offer| (offer, None)));
        }
        for offer in selection.losers() {
            let reason = if selection.is_shared(offer) { LostReason::SharedTrack } else { LostReason::NoSlot };
            self.cluster.cell(node, offer.campaign as usize).traffic().lost(reason);
        }
    }

    /// Takes a token for each winner. If a winner has none, the next best offer wins.
    fn fill_slots(&mut self, selection: &mut Selection, draft: &mut Draft) {
        loop {
            let offers = selection.winners();
            if offers.is_empty() {
                return;
            }
            offers.iter().filter(|offer| !self.take(draft, offer)).for_each(|offer| selection.refuse(offer));
        }
    }

    /// Fills a slot. Returns whether the campaign had a token.
    fn take(&mut self, draft: &mut Draft, offer: &Bid) -> bool {
        let token = self.cluster.take(draft.node, offer.campaign as usize, &draft.query);
        draft.placed.extend(token.map(|token| (*offer, token, draft.query.now_ms)));
        token.is_some()
    }

    /// Makes one attempt to claim an offer.
    fn claim(&mut self, draft: &mut Draft, offer: Bid, now_ms: u64) {
        let query = ScoreQuery { now_ms, monotonic_ms: now_ms, ..draft.query };
        let campaign = offer.campaign as usize;
        match self.cluster.claim(draft.node, campaign, &query) {
            Ok(token) => draft.placed.push((offer, token, now_ms)),
            Err(ClaimRefused::Final(_)) => {}
            Err(ClaimRefused::NotYet) if now_ms >= draft.query.now_ms + CLAIM_DEADLINE_MS => {
                self.cluster.cell(draft.node, campaign).claim_timed_out(now_ms);
            }
            Err(ClaimRefused::NotYet) => {
                draft.claims.push((offer, Some(WaitingClaim::new(self.cluster.cell(draft.node, campaign).clone()))));
            }
        }
    }

    /// Builds the slate whose claims are all decided, counts its placements and schedules their outcomes.
    fn finish(&mut self, draft: &Draft) -> Slate {
        let request = &draft.visit.request;
        let played: Vec<Bid> = draft.placed.iter().map(|(offer, ..)| *offer).collect();
        // The caller plays a slot's track whatever its score.
        let boost = |offer: &Bid| (offer.candidate, if self.options.slots { f64::INFINITY } else { offer.score });
        let tracks = match &draft.contest {
            Some(contest) => contest.slate(&request.relevances().collect::<Vec<f64>>(), &played),
            None => request.slate(self.world.slate_length(), played.iter().map(boost)),
        };
        let mut paid = Vec::new();
        for &(offer, token, at_ms) in &draft.placed {
            let campaign = offer.campaign as usize;
            let candidate = request.candidates[offer.candidate as usize];
            let is_unheard = tracks.iter().skip(draft.visit.patience).any(|at| *at == offer.candidate);
            let mut fate = if is_unheard { Some(Fate::UNHEARD) } else { self.world.fate(request.number, candidate) };
            if let Some(shocks) = &self.options.shocks {
                let placed_ms = at_ms - self.world.start_ms;
                fate = fate.map(|fate| shocks.disturb(self.options.seed, placed_ms, request.surface, fate));
            }
            if campaign < self.world.campaigns.len() {
                let value = candidate.relevance / draft.unit;
                self.record.placement(campaign, Placement { at_ms, value, price_micros: token.price_micros, fate });
                paid.push((offer.candidate, campaign));
            }
            if let Some(fate) = fate.filter(|fate| fate.delay_ms != Fate::LOST_MS) {
                let track = self.world.track_keys[candidate.track as usize];
                let surface = request.surface as u32;
                let placed =
                    Placed { campaign, token, track, surface, issued_ms: at_ms, listener: draft.query.listener };
                self.cluster.report_at(at_ms + fate.delay_ms, placed, fate);
            }
        }
        Slate { tracks, paid }
    }

    /// The bids of one node's cells for a request without a slate length.
    fn offers(&mut self, node: usize, request: &Request, query: &ScoreQuery, context: BidContext) -> Vec<Bid> {
        let mut offers = Vec::new();
        for (candidate, &Candidate { track, relevance, .. }) in (0..).zip(&request.candidates) {
            for &campaign in &self.world.promoted[track as usize] {
                let cell = self.cluster.cell(node, campaign);
                let track = self.world.track_keys[track as usize];
                self.record.opportunity(campaign, query.value(cell.key, track, relevance));
                if let Ok(PricedScore { score, price_micros }) =
                    cell.bid_without_slate(query, context, (track, relevance), false)
                {
                    let campaign = campaign as u64;
                    let chance = chance(query.seed, cell.key);
                    offers.push(Bid { candidate, entry: 0, campaign, score, price_micros, chance });
                }
            }
        }
        offers
    }
}
