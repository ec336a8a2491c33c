//! Plays a market in simulated time. The campaigns run on a node's own book, cells and controller.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use andante_actor::{
    auction::{Auction, Refused},
    cell::{ClaimRefused, OptInAccess, ScoreQuery, Taken, WaitingClaim},
};
use andante_api::v1::ClaimStatus;
use andante_campaign::{
    guardrails::ListenerHistory,
    listener_cost::{CostMeter, Limits},
    markets::typical_shape,
    merge::{Bid, chance},
    proto::Kind,
    relevance::SourceScale,
    slate::Organic,
    token::surface_hash,
    traffic::HOUR_MS,
};

use super::{
    KnownWeek, OptIns, Options, Report, START_MS,
    auction::{Field, SlateAuction},
    cluster::{Cluster, Placed},
    final_stage::FinalStage,
    history,
    record::{Placement, Record},
    visit::{Candidate, Slate, Visit},
    world::{Fate, Milestone, World},
};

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
    /// The promotions that the rankers have stored, by listener.
    histories: BTreeMap<usize, ListenerHistory>,
    /// The slates whose claims are not all decided, and the time of the next attempt.
    waiting: Vec<Draft>,
    retry_ms: u64,
    /// The listener cost of the opt-ins, summed over all slates.
    opt_in_costs: f64,
    /// The slates that the nodes have measured, and their summed cost.
    measured: (u64, f64),
    /// In the sampled slates, the expected streams of the paid placements, and those that the campaigns have gained against
    /// not booking.
    paid_streams: f64,
    gained_streams: f64,
}

/// What a node knows of one ranking model on one surface.
#[derive(Default)]
struct Source {
    scale: SourceScale,
    meter: CostMeter,
}

/// A slate that a caller is building.
struct Draft {
    visit: Visit,
    node: usize,
    source: [usize; 3],
    query: ScoreQuery<'static>,
    /// The listener's history with the placements so far, if the request carries it.
    history: Option<ListenerHistory>,
    /// The relevance that has the value 1 in the record.
    unit: f64,
    /// The winners that still need a token, and their places in the lines of their cells. A winner names its campaign by
    /// position.
    claims: Vec<(Bid, Option<WaitingClaim>)>,

    /// The placements so far, each with its token and its time.
    placed: Vec<(Bid, Taken, u64)>,
    /// The auction, once the request is scored.
    auction: Option<SlateAuction>,
}

impl Draft {
    fn query_at(&self, now_ms: u64) -> ScoreQuery<'_> {
        ScoreQuery { now_ms, monotonic_ms: now_ms, history: self.history.as_ref(), ..self.query }
    }
}

impl<'a> Market<'a> {
    fn new(options: &'a Options, world: &'a World) -> anyhow::Result<Self> {
        let known_week = Arc::new(match options.known_week {
            KnownWeek::Typical => typical_shape(&["GB"]),
            KnownWeek::Learned => world.week.clone(),
        });
        let specs =
            world.campaigns.iter().map(|plan| &plan.spec).chain(&world.opt_in_parts).chain(&world.thrifty).cloned();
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
            histories: BTreeMap::new(),
            waiting: Vec::new(),
            retry_ms: 0,
            opt_in_costs: 0.0,
            measured: (0, 0.0),
            paid_streams: 0.0,
            gained_streams: 0.0,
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
        let mut report = Report::new(&self.record, &balances, self.cluster.lost());
        if self.paid_streams > 0.0 {
            report.allocation.booking_gain_share = Some(self.gained_streams / self.paid_streams);
        }
        let artists = self.world.opt_in_parts.len();
        let opt_ins = (artists > 0).then(|| OptIns {
            artists,
            plays: (0..artists).map(|at| self.cluster.balance(balances.len() + at).billed).sum(),
            listener_cost: self.opt_in_costs / report.requests as f64,
        });
        let (slates, cost) = self.measured;
        let measured_cost = (slates > 0).then(|| cost / slates as f64);
        Report { exchange: self.cluster.exchanged(), measured_cost, opt_ins, ..report }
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
            for (winner, _in_line) in std::mem::take(&mut draft.claims) {
                self.claim(&mut draft, winner, now_ms);
            }
            if !draft.claims.is_empty() {
                if self.waiting.is_empty() {
                    self.retry_ms = now_ms + CLAIM_RETRY_MS;
                }
                return self.waiting.push(draft);
            }
            if self.contest_again(&mut draft) {
                continue;
            }
            self.compare_with_not_booking(&draft);
            self.measure(&mut draft);
            self.release_surplus(&mut draft, now_ms);
            let slate = self.finish(&draft);
            let Some(mut visit) = self.record.hearing.slate(draft.visit, &slate) else { return };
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
            history: None,
            surface: surface_hash(&self.world.surfaces[request.surface]),
            market: request.market,
            is_dry_run: false,
            typical_relevance: scale.learn(request.relevances()),
            skip_margin: self.cluster.skip_margin(),
            opt_ins: OptInAccess::NoLimit,
            seed,
        };
        let unit = self.record.unit(request);
        let (claims, placed) = Default::default();
        let stored = || self.histories.get(&request.listener).cloned().unwrap_or_default();
        let history = self.options.sends_history.then(stored);
        let mut draft = Draft { visit, node, source, query, history, unit, claims, placed, auction: None };
        self.score(&mut draft);
        draft
    }

    fn limits(&self) -> Option<Limits> {
        self.options.cost_limit.map(|cost| Limits { cost, displaced_share: self.options.displaced_share_limit })
    }

    fn score(&mut self, draft: &mut Draft) {
        let request = &draft.visit.request;
        let node = draft.node;
        let relevances: Vec<f64> = request.relevances().collect();
        let mut rule = self.world.slate_rule();
        rule.length -= request.pinned;
        rule.organic_depth = rule.organic_depth.saturating_sub(request.pinned);
        let organic = Organic::new(rule, &relevances);
        self.record.opportunities(request, draft.unit);
        let limits = self.limits();
        let meter = &mut self.sources.entry(draft.source).or_default().meter;
        let mut auction = Auction::new(&organic, meter.ceiling(limits), self.options.protects_rivals);
        auction.passes_out_of_reach = true;
        draft.query.opt_ins = meter.opt_in_terms().into();
        let cells = |candidate: &Candidate| {
            self.world.bidders(candidate.track).map(|campaign| self.cluster.cell(node, campaign).clone()).collect()
        };
        let field = Field {
            tracks: request
                .candidates
                .iter()
                .map(|candidate| self.world.track_keys[candidate.track as usize])
                .collect(),
            cells: request.candidates.iter().map(cells).collect(),
            room: organic.length(),
            organic,
            relevances,
        };
        let query = draft.query_at(draft.query.now_ms);
        let proposal = self.proposing_stage().map(|stage| {
            let (scores, protected) = field.scores(&auction, &query);
            stage.slate(request, field.organic.length(), &scores, &protected)
        });
        // A recorded request can have too few candidates for a proposal.
        let proposal = proposal.filter(|proposal| proposal.len() == field.organic.length());
        let auction = SlateAuction::open(auction, field, proposal, &query);
        let winners = auction.winners().to_vec();
        draft.auction = Some(auction);
        self.ask_for_tokens(draft, &winners);
    }

    /// The rankers' model, if it gets the scores and makes proposals.
    fn proposing_stage(&self) -> Option<FinalStage> {
        if self.options.calls_last { None } else { self.world.final_stage() }
    }

    /// The same bid, with the position of its campaign instead of its key.
    fn by_position(&self, bid: &Bid) -> Bid {
        Bid { campaign: self.cluster.position(bid.campaign) as u64, ..*bid }
    }

    /// Begins the claims of a slate.
    fn ask_for_tokens(&mut self, draft: &mut Draft, winners: &[Bid]) {
        for winner in winners {
            draft.auction.iter_mut().for_each(|auction| auction.count_waiting(&draft.query, winner));
            let bid = self.by_position(winner);
            self.cluster.cell(draft.node, bid.campaign as usize).traffic().won();
            draft.claims.push((bid, None));
        }
    }

    /// Gives the next best bids their turn if a winner was refused. Returns whether there are any.
    fn contest_again(&mut self, draft: &mut Draft) -> bool {
        let Some(mut auction) = draft.auction.take() else { return false };
        let has_token = |bid: &Bid| draft.placed.iter().any(|(placed, ..)| placed.is_for_same(&self.by_position(bid)));
        let winners = auction.next_winners(&draft.query, has_token);
        draft.auction = Some(auction);
        self.ask_for_tokens(draft, &winners);
        !winners.is_empty()
    }

    /// Counts what a sampled slate gains its campaigns. One slate cannot show what a longer visit or a ranker's own model
    /// would have played.
    fn compare_with_not_booking(&mut self, draft: &Draft) {
        let request = &draft.visit.request;
        let is_whole_visit = self.options.slates <= 1.0 && self.options.recording.is_none();
        if !is_whole_visit || self.world.final_stage().is_some() || !self.world.is_sampled(request) {
            return;
        }
        let Some(auction) = &draft.auction else { return };
        let streams: Vec<f64> = request.candidates.iter().map(|candidate| candidate.stream_chance.into()).collect();
        self.gained_streams += auction.gain_against_not_booking(&draft.query, self.options.protects_rivals, &streams);
        for winner in auction.winners() {
            self.paid_streams += streams[winner.candidate as usize];
        }
    }

    /// Concludes the auction, and gives its slate to the node's meter.
    fn measure(&mut self, draft: &mut Draft) {
        let Some(auction) = &mut draft.auction else { return };
        let cost = auction.conclude(&draft.query);
        self.sources.entry(draft.source).or_default().meter.observe(cost, draft.query.monotonic_ms);
        self.opt_in_costs += cost.opt_ins.cost;
        self.measured = (self.measured.0 + 1, self.measured.1 + cost.cost);
    }

    /// Releases the tokens of winners that have lost a later contest.
    fn release_surplus(&mut self, draft: &mut Draft, now_ms: u64) {
        let Some(auction) = &draft.auction else { return };
        let has_lost = |bid: &Bid| !auction.winners().iter().any(|winner| self.by_position(winner).is_for_same(bid));
        let surplus: Vec<_> = draft.placed.extract_if(.., |(bid, ..)| has_lost(bid)).collect();
        for placed in surplus {
            self.cluster.report_at(now_ms, self.token_of(draft, placed), Fate::UNHEARD);
        }
    }

    fn token_of(&self, draft: &Draft, (bid, token, issued_ms): (Bid, Taken, u64)) -> Placed {
        let request = &draft.visit.request;
        Placed {
            campaign: bid.campaign as usize,
            token,
            track: self.world.track_keys[request.candidates[bid.candidate as usize].track as usize],
            surface: request.surface as u32,
            issued_ms,
            listener: draft.query.listener,
            has_history: draft.history.is_some(),
        }
    }

    fn place(&self, draft: &mut Draft, placed @ (bid, _, at_ms): (Bid, Taken, u64)) {
        let key = self.cluster.cell(draft.node, bid.campaign as usize).key;
        draft.history.iter_mut().for_each(|history| history.add(key, at_ms));
        draft.placed.push(placed);
    }

    /// Makes one attempt to get a winner's token.
    fn claim(&mut self, draft: &mut Draft, winner: Bid, now_ms: u64) {
        let cell = self.cluster.cell(draft.node, winner.campaign as usize).clone();
        let refusal = match self.cluster.claim(draft.node, winner.campaign as usize, &draft.query_at(now_ms)) {
            Ok(token) => {
                self.place(draft, (winner, token, now_ms));
                None
            }
            Err(ClaimRefused::Final(status)) => Some(status),
            Err(ClaimRefused::NotYet) if now_ms >= draft.query.now_ms + CLAIM_DEADLINE_MS => {
                cell.claim_timed_out(now_ms);
                Some(ClaimStatus::Unavailable)
            }
            Err(ClaimRefused::NotYet) => return draft.claims.push((winner, Some(WaitingClaim::new(cell)))),
        };
        if let Some(auction) = &mut draft.auction {
            let is_capped = refusal == Some(ClaimStatus::FrequencyCap);
            auction.refused.extend(refusal.map(|_| Refused { campaign: cell.key, is_capped }));
            if !is_capped && self.proposing_stage().is_none() {
                cell.traffic().expect_placement();
            }
        }
    }

    /// Builds the slate whose claims are all decided, counts its placements and schedules their outcomes.
    fn finish(&mut self, draft: &Draft) -> Slate {
        let request = &draft.visit.request;
        let played: Vec<Bid> = draft.placed.iter().map(|(winner, ..)| *winner).collect();
        let tracks = draft.auction.as_ref().expect("the request is scored").slate(&played);
        let mut paid = Vec::new();
        for &(winner, token, at_ms) in &draft.placed {
            let campaign = winner.campaign as usize;
            let candidate = request.candidates[winner.candidate as usize];
            let is_unheard = tracks.iter().skip(draft.visit.depth).any(|at| *at == winner.candidate);
            let mut fate = if is_unheard { Some(Fate::UNHEARD) } else { self.world.fate(request.number, candidate) };
            if let Some(shocks) = &self.options.shocks {
                let placed_ms = at_ms - self.world.start_ms;
                fate = fate.map(|fate| shocks.disturb(self.options.seed, placed_ms, request.surface, fate));
            }
            if campaign < self.world.campaigns.len() {
                let value = candidate.relevance / draft.unit;
                self.record.placement(campaign, Placement { at_ms, value, price_micros: token.price_micros, fate });
                paid.push((winner.candidate, campaign));
            }
            if draft.history.is_some() && fate.is_none_or(|fate| fate.kind != Kind::NotUsed) {
                let key = self.cluster.cell(draft.node, campaign).key;
                self.histories.entry(request.listener).or_default().add(key, at_ms);
            }
            if let Some(fate) = fate.filter(|fate| fate.delay_ms != Fate::LOST_MS) {
                self.cluster.report_at(at_ms + fate.delay_ms, self.token_of(draft, (winner, token, at_ms)), fate);
            }
        }
        Slate { tracks, paid }
    }
}
