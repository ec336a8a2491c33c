//! Compares what listeners heard with what they would have heard without promotion.

use std::collections::{HashMap, HashSet};

use serde::Serialize;

use super::{
    optimum::Sample,
    record::Balance,
    survey::Popularity,
    visit::{Candidate, PlayedTracks, Request, Slate, Visit},
    world::{World, is_scaled},
};

/// What promotion cost the listeners, and what it gained the campaigns.
#[derive(Clone, Debug, Serialize)]
pub struct Allocation {
    /// The share of a slate's summed relevance that promotion gave up, as the mean of all slates.
    pub listener_cost: f64,
    /// The lowest listener cost that gives each campaign the same net gain, in hindsight. It is `None` if that costs
    /// nothing, or if no slate was sampled.
    pub optimum_cost: Option<f64>,
    /// The listener cost divided by the optimum's.
    pub cost_ratio: Option<f64>,
    /// The listener cost of each surface.
    pub surfaces: Vec<SurfaceResult>,
    /// The listener cost of each ranking model, on its own scale.
    pub models: Vec<f64>,
    /// The share of their streams that the tracks without a campaign or an opt-in have lost.
    pub outsiders_loss: f64,
    /// The plays that the campaigns' tracks had, less those that they would have had without promotion.
    pub net_gain: i64,
    /// The net gain divided by the billed plays, or 0.
    pub net_gain_share: f64,
    /// The streams that each campaign has gained against not booking while the others do, as a share of the paid ones. It
    /// is `None` unless the market is offline, and its sampled visits have one slate that no ranker changes.
    pub booking_gain_share: Option<f64>,
    /// The share of the paid plays that their visit would have had without promotion.
    pub anyway_share: f64,
    /// The number of campaigns with a net gain below 0.
    pub losing_campaigns: usize,
    /// Delivery by popularity. A class without campaigns is left out.
    pub popularity: Vec<PopularityClass>,
    /// The ten listeners with the most placements.
    pub most_promoted: ListenerShare,
    /// The tenth of the listeners with the most requests.
    pub heaviest: ListenerShare,
    /// The tenth of the listeners whose relevances `listener_scale` multiplies.
    pub scaled: ListenerShare,
    /// Each campaign's result.
    pub campaigns: Vec<CampaignResult>,
}

/// The slates of one surface.
#[derive(Clone, Debug, Serialize)]
pub struct SurfaceResult {
    /// Its name.
    pub surface: String,
    /// The number of its slates.
    pub requests: u64,
    /// Their mean listener cost.
    pub listener_cost: f64,
}

/// The campaigns whose most popular tracks are in the same class.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct PopularityClass {
    /// The class.
    pub popularity: Popularity,
    /// The number of campaigns.
    pub campaigns: usize,
    /// The billed share of the plays that their budgets pay for.
    pub delivered: f64,
    /// Their summed net gain, in plays.
    pub net_gain: i64,
}

/// What a group of listeners had of all placements and requests.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ListenerShare {
    /// Its share of the placements.
    pub placements: f64,
    /// Its share of the requests.
    pub requests: f64,
}

/// How one campaign did.
#[derive(Clone, Debug, Serialize)]
pub struct CampaignResult {
    /// Its name.
    pub name: String,
    /// The class of its most popular track.
    pub popularity: Popularity,
    /// Its first price.
    pub price_micros: u64,
    /// The plays that its budget pays for at that price.
    pub plays: u64,
    /// The billed share of its budget.
    pub delivered: f64,
    /// Its billed plays.
    pub billed: u64,
    /// What it has paid for them. A goal in plays pays nothing.
    pub revenue_micros: u64,
    /// Those of them that were reported in the late window. A live market has none.
    pub billed_late: u64,
    /// The late plays for which no money was left.
    pub unfunded: u64,
    /// The plays that its placements added, less those that its tracks lost to any placement.
    pub net_gain: i64,
}

/// The finished parts of a recorded visit that goes on.
#[derive(Default)]
struct OpenVisit {
    history: PlayedTracks,
    /// The tracks that the listener has heard earlier than the recording has them.
    ahead: HashSet<u32>,
    /// The parts that have begun, and those that have ended.
    begun: usize,
    ended: u32,
}

/// The counts from which an [`Allocation`] is made.
pub(super) struct Hearing<'a> {
    world: &'a World,
    /// The slates and their summed cost, for each surface.
    surfaces: Vec<(u64, f64)>,
    /// The same for each ranking model.
    models: Vec<(u64, f64)>,
    open: HashMap<u64, OpenVisit>,
    /// The streams of the tracks without a campaign or an opt-in, without promotion and with it.
    outsiders: [u64; 2],
    /// The requests and the placements of each listener.
    listeners: Vec<[u64; 2]>,
    gains: Vec<i64>,
    /// The paid plays that were gained, those that would have come anyway, and the plays that campaigns' tracks lost
    /// on balance without a payment.
    gained: u64,
    anyway: u64,
    lost: i64,
    sample: Sample,
}

impl<'a> Hearing<'a> {
    pub(super) fn new(world: &'a World) -> Self {
        Self {
            world,
            surfaces: vec![(0, 0.0); world.surfaces.len()],
            models: Vec::new(),
            open: HashMap::new(),
            outsiders: [0; 2],
            listeners: vec![[0; 2]; world.listeners],
            gains: vec![0; world.campaigns.len()],
            gained: 0,
            anyway: 0,
            lost: 0,
            sample: Sample::new(world.campaigns.len()),
        }
    }

    /// Begins the next part of a visit. Its ranker leaves out the tracks that promotion has brought forward.
    pub(super) fn resume(&mut self, visit: &mut Visit) {
        if self.world.parts(visit.request.number) > 1 {
            let open = self.open.entry(visit.request.number).or_default();
            visit.request.candidates.retain(|candidate| !open.ahead.contains(&candidate.track));
            visit.slates_before = open.begun;
            open.begun += 1;
        }
    }

    /// Counts the next slate of a visit. Returns the visit if it goes on.
    pub(super) fn slate(&mut self, mut visit: Visit, slate: &Slate) -> Option<Visit> {
        let request = &visit.request;
        let organic = request.slate(self.world.slate_length(), []);
        let cost = request.cost(&organic, &slate.tracks);
        let (slates, costs) = &mut self.surfaces[request.surface];
        (*slates, *costs) = (*slates + 1, *costs + cost);
        let model = self.world.model(request);
        self.models.resize(self.models.len().max(model + 1), (0, 0.0));
        self.models[model] = (self.models[model].0 + 1, self.models[model].1 + cost);
        let [requests, placements] = &mut self.listeners[request.listener];
        (*requests, *placements) = (*requests + 1, *placements + slate.paid.len() as u64);
        if self.world.is_sampled(request) {
            self.sample.add(self.world, request, &organic, slate, cost);
        }
        if visit.hear(slate) {
            return Some(visit);
        }
        let Visit { request, history: mut part, .. } = visit;
        if let Some(open) = self.open.get_mut(&request.number) {
            open.ahead.extend(part.heard.iter().map(|(heard, _)| heard.track));
            part.organic.iter().for_each(|organic| _ = open.ahead.remove(&organic.track));
            open.history.organic.append(&mut part.organic);
            open.history.heard.append(&mut part.heard);
            open.ended += 1;
            if open.ended < self.world.parts(request.number) {
                return None;
            }
            part = self.open.remove(&request.number)?.history;
        }
        self.end(&request, part);
        None
    }

    /// Counts the plays that a visit has gained and lost. A track that only came later in the visit has lost nothing.
    fn end(&mut self, request: &Request, PlayedTracks { mut organic, mut heard }: PlayedTracks) {
        let world = self.world;
        let is_streamed = |candidate: &Candidate| world.is_streamed(request.number, *candidate);
        let is_outsider = |track: u32| world.owners(request, track).next().is_none() && !world.is_carried(track);
        organic.retain(is_streamed);
        heard.retain(|(candidate, _)| is_streamed(candidate));
        self.outsiders[0] += organic.iter().filter(|candidate| is_outsider(candidate.track)).count() as u64;
        self.outsiders[1] += heard.iter().filter(|(candidate, _)| is_outsider(candidate.track)).count() as u64;

        // The streams that each track lacks, compared with the visit without promotion.
        let mut lacking: HashMap<u32, i64> = HashMap::with_capacity(organic.len());
        organic.iter().for_each(|candidate| *lacking.entry(candidate.track).or_default() += 1);
        heard.sort_by_key(|(_, payer)| payer.is_some());
        for (candidate, payer) in heard {
            let lacks = lacking.entry(candidate.track).or_default();
            match payer {
                Some(_) if *lacks > 0 => (self.anyway, *lacks) = (self.anyway + 1, *lacks - 1),
                Some(payer) => (self.gained, self.gains[payer]) = (self.gained + 1, self.gains[payer] + 1),
                // What an opt-in adds is no gain of a campaign.
                None => *lacks -= i64::from(*lacks > 0 || !world.is_carried(candidate.track)),
            }
        }
        for (track, lacks) in lacking.into_iter().filter(|(_, lacks)| *lacks != 0) {
            self.lost += lacks * i64::from(world.owners(request, track).next().is_some());
            world.owners(request, track).for_each(|campaign| self.gains[campaign] -= lacks);
        }
    }

    /// `balances` are those of all campaigns after the last outcome.
    pub(super) fn allocation(&self, balances: &[Balance]) -> Allocation {
        let world = self.world;
        let result = |(at, balance): (usize, &Balance)| {
            let plan = &world.campaigns[at];
            CampaignResult {
                name: plan.spec.name.clone(),
                popularity: plan.popularity,
                price_micros: plan.spec.price_micros,
                plays: plan.plays(),
                delivered: balance.billed_share(),
                billed: balance.billed,
                revenue_micros: plan.spec.money(balance.settled_micros),
                billed_late: balance.billed_late,
                unfunded: balance.unfunded,
                net_gain: self.gains[at],
            }
        };
        let campaigns: Vec<_> = balances.iter().enumerate().map(result).collect();
        let class = |popularity| {
            let members = || campaigns.iter().filter(move |campaign| campaign.popularity == popularity);
            let delivered = members().map(|campaign| campaign.delivered * campaign.plays as f64).sum();
            let delivered = share(delivered, members().map(|campaign| campaign.plays as f64).sum());
            let net_gain = members().map(|campaign| campaign.net_gain).sum();
            PopularityClass { popularity, campaigns: members().count(), delivered, net_gain }
        };
        let surface = |(name, &(requests, cost)): (&String, &(u64, f64))| SurfaceResult {
            surface: name.clone(),
            requests,
            listener_cost: share(cost, requests as f64),
        };
        let (slates, cost) = self.surfaces.iter().fold((0, 0.0), |sum, of| (sum.0 + of.0, sum.1 + of.1));
        let listener_cost = share(cost, slates as f64);
        let cost_ratio = self.sample.cost_ratio();
        let net_gain = self.gained as i64 - self.lost;
        let present: Vec<[u64; 2]> = self.listeners.iter().copied().filter(|[requests, _]| *requests > 0).collect();
        let scaled = self.listeners.iter().enumerate().filter(|(listener, _)| is_scaled(*listener));
        Allocation {
            listener_cost,
            optimum_cost: cost_ratio.map(|ratio| share(listener_cost, ratio)),
            cost_ratio,
            surfaces: world.surfaces.iter().zip(&self.surfaces).map(surface).collect(),
            models: self.models.iter().map(|(slates, cost)| share(*cost, *slates as f64)).collect(),
            outsiders_loss: share(self.outsiders[0] as f64 - self.outsiders[1] as f64, self.outsiders[0] as f64),
            net_gain,
            net_gain_share: share(net_gain as f64, balances.iter().map(|balance| balance.billed as f64).sum()),
            booking_gain_share: None,
            anyway_share: share(self.anyway as f64, (self.anyway + self.gained) as f64),
            losing_campaigns: self.gains.iter().filter(|gain| **gain < 0).count(),
            popularity: Popularity::ALL.map(class).into_iter().filter(|class| class.campaigns > 0).collect(),
            most_promoted: self.share_of(highest(present.clone(), 10, |[_, placements]| placements)),
            heaviest: self.share_of(highest(present.clone(), present.len().div_ceil(10), |[requests, _]| requests)),
            scaled: self.share_of(scaled.map(|(_, counts)| *counts)),
            campaigns,
        }
    }

    fn share_of(&self, group: impl Iterator<Item = [u64; 2]>) -> ListenerShare {
        let add = |[a, b]: [f64; 2], [requests, placements]: [u64; 2]| [a + requests as f64, b + placements as f64];
        let group = group.fold([0.0; 2], add);
        let all = self.listeners.iter().copied().fold([0.0; 2], add);
        ListenerShare { requests: share(group[0], all[0]), placements: share(group[1], all[1]) }
    }
}

fn highest(mut listeners: Vec<[u64; 2]>, count: usize, by: fn([u64; 2]) -> u64) -> impl Iterator<Item = [u64; 2]> {
    listeners.sort_by_key(|counts| std::cmp::Reverse(by(*counts)));
    listeners.into_iter().take(count)
}

fn share(part: f64, whole: f64) -> f64 {
    // The addition turns the -0 of an empty sum into 0.
    if whole > 0.0 { part / whole + 0.0 } else { 0.0 }
}
