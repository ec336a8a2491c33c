//! Works out from the rows how many candidates each campaign can expect, and with whom it must share them.

use std::collections::BTreeMap;

use super::{
    campaign::{Bidder, Campaign, Market},
    evidence::{Evidence, Period, TrackCounts, TrafficHistory},
    grid::{Bands, Reach, at, position},
    row::{ORGANIC, WINDOWS},
};
use crate::{proto::CountedSource, token::surface_hash};

/// With fewer samples of its tracks, a campaign has too little traffic to tell. A track is then forecast like another.
pub(super) const SAMPLES_MIN: f64 = 10.0;
/// A campaign's own billable share counts as much as that of its surface after this many placements.
const OWN_SHARE_PRIOR: f64 = 80.0;
/// The rivals for one track that are told apart. They stand for any further ones.
const RIVALS_MAX: usize = 32;

/// A kind of request, with what all campaigns share in it.
pub(super) struct Source<'a> {
    pub(super) key: u64,
    pub(super) counted: &'a CountedSource,
    pub(super) surface: u64,
    /// Its share of all requests.
    pub(super) share: f64,
}

impl<'a> Source<'a> {
    /// All sources, sorted by key.
    pub(super) fn all(evidence: &'a Evidence) -> Vec<Self> {
        let all = evidence.sources.values().map(CountedSource::weight).sum::<f64>().max(f64::MIN_POSITIVE);
        let source = |(&key, counted): (&u64, &'a CountedSource)| Self {
            key,
            counted,
            surface: surface_hash(&counted.surface),
            share: counted.weight() / all,
        };
        evidence.sources.iter().map(source).collect()
    }

    /// The share of all requests that each of its sampled slates stands for.
    pub(super) fn slate_weight(&self) -> f64 {
        self.share / self.counted.slates.len() as f64
    }

    /// The weight of the requests from the markets that all these bidders have.
    fn weight_for(&self, bidders: &[&Bidder]) -> f64 {
        let is_shared = |market: u32| bidders.iter().all(|bidder| bidder.has_market(market as u16));
        self.counted.markets.iter().filter(|(market, _)| is_shared(**market)).map(|(_, weight)| weight).sum()
    }
}

/// What becomes of a campaign's winning bids in one source.
#[derive(Clone, Copy, Default)]
pub(super) struct Yield {
    pub(super) claimed: f64,
    pub(super) billable: f64,
    /// The relative variance of their product.
    pub(super) variance: f64,
}

/// The candidates of one track in one source during the flight.
pub(super) struct TrackSupply {
    /// The track's position in its campaign.
    pub(super) track: usize,
    pub(super) source: usize,
    pub(super) bands: Bands,
    pub(super) organic: f32,
    /// Those of the organic candidates that only the owner's opt-in moves into their slates.
    pub(super) opted_in: f32,
    /// The samples behind each expected candidate.
    pub(super) samples_each: f32,
    pub(super) lag_ms: f32,
}

/// The candidates of a campaign in one source for which it has the same rivals.
pub(super) struct Lot {
    pub(super) source: usize,
    pub(super) bands: Bands,
    /// Each rival, with the share of these candidates that falls into its flight and its markets.
    pub(super) rivals: Vec<(usize, f32)>,
}

/// What the rows say about one campaign.
pub(super) struct Supply {
    pub(super) period: Period,
    pub(super) tracks: Vec<TrackSupply>,
    pub(super) lots: Vec<Lot>,
    /// One entry for each source.
    pub(super) yields: Vec<Yield>,
    /// For each track, its own samples, and whether another track stands in for it.
    pub(super) samples: Vec<(f64, bool)>,
    /// For each track, whether it is too new to judge.
    pub(super) is_new: Vec<bool>,
    /// The expected candidates of all its tracks, of the allowed ones, on its surfaces, and also in its markets.
    pub(super) funnel: [f64; 4],
}

impl Supply {
    /// The supply of each campaign of a market.
    pub(super) fn of_all(
        evidence: &Evidence,
        history: &TrafficHistory,
        sources: &[Source],
        market: &Market,
    ) -> Vec<Self> {
        let mut holders: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for (number, campaign) in market.campaigns.iter().enumerate() {
            campaign.bidder.tracks.iter().for_each(|track| holders.entry(*track).or_default().push(number));
        }
        let alone = Reach::alone();
        let supply = |(number, campaign): (usize, &Campaign)| {
            let mut supply = Self::of(evidence, history, sources, campaign);
            supply.leave_to_opt_ins(campaign, sources, market, &alone);
            let mut lots: BTreeMap<(usize, &[usize]), Bands> = BTreeMap::new();
            for TrackSupply { track, source, bands, .. } in &supply.tracks {
                let sums = lots.entry((*source, &holders[&campaign.bidder.tracks[*track]][..])).or_default();
                sums.iter_mut().zip(bands).for_each(|(sum, count)| *sum += count);
            }
            let lot = |((source, holders), bands): ((usize, &[usize]), Bands)| Lot {
                source,
                bands,
                rivals: rivals(market, number, holders, &sources[source]),
            };
            supply.lots = lots.into_iter().map(lot).collect();
            supply
        };
        market.campaigns.iter().enumerate().map(supply).collect()
    }

    /// Counts the candidates that the owner's opt-in moves anyway as organic.
    fn leave_to_opt_ins(&mut self, campaign: &Campaign, sources: &[Source], market: &Market, alone: &Reach) {
        for one in &mut self.tracks {
            let source = &sources[one.source];
            let is_opted_in = campaign.opted_in.binary_search(&campaign.bidder.tracks[one.track]).is_ok();
            let ceiling = market.opt_in_ceilings.get(&source.surface).filter(|_| is_opted_in);
            let Some(ceiling) = ceiling else { continue };
            for (candidates, curve) in one.bands.iter_mut().zip(&alone.0) {
                let moved = *candidates * at(curve, position(*ceiling as f32));
                *candidates -= moved;
                one.organic += moved;
                one.opted_in += moved;
            }
        }
    }

    fn of(evidence: &Evidence, history: &TrafficHistory, sources: &[Source], campaign: &Campaign) -> Self {
        let bidder = &campaign.bidder;
        let period = history.period(&campaign.week, bidder.start_ms, bidder.end_ms);
        let rows = |track: u64| evidence.tracks.get(&track).map_or(&[][..], Vec::as_slice);
        let samples_of = |track: u64| rows(track).iter().map(|row| history.samples(row.windows)).sum::<f64>();
        let in_markets: Vec<f64> = sources.iter().map(|all| all.weight_for(&[bidder]) / all.weight_for(&[])).collect();
        let excluded = campaign.excluded.iter().flat_map(|track| rows(*track));
        let mut funnel: [f64; 4] = [excluded.map(|row| history.level(row.windows, &period).count).sum(), 0.0, 0.0, 0.0];
        let mut tracks = Vec::new();
        let mut samples = Vec::with_capacity(bidder.tracks.len());
        for (track, &key) in bidder.tracks.iter().enumerate() {
            let own = samples_of(key);
            let like = campaign.like.filter(|like| own < SAMPLES_MIN && samples_of(*like) >= SAMPLES_MIN);
            samples.push((own, like.is_some()));
            for row in rows(like.unwrap_or(key)) {
                let Ok(source) = sources.binary_search_by_key(&row.source, |source| source.key) else { continue };
                let level = history.level(row.windows, &period);
                let all = row.bands.iter().sum::<f32>();
                let on_surface = f64::from(bidder.has_surface(sources[source].surface));
                let share = on_surface * market_share(row, bidder, in_markets[source]);
                for (sum, share) in funnel.iter_mut().zip([1.0, 1.0, on_surface, share]) {
                    *sum += level.count * share;
                }
                if level.count * share > 0.0 && all > 0.0 {
                    let count = |band: usize| (level.count * share) as f32 * (row.bands[band] / all);
                    tracks.push(TrackSupply {
                        track,
                        source,
                        bands: std::array::from_fn(count),
                        organic: count(ORGANIC),
                        opted_in: 0.0,
                        samples_each: (level.samples / level.count) as f32,
                        lag_ms: level.lag_ms as f32,
                    });
                }
            }
        }
        let yields = sources.iter().map(|source| yield_of(evidence, source, campaign)).collect();
        let counts = |track: u64| -> [f32; WINDOWS] {
            std::array::from_fn(|window| rows(track).iter().map(|row| row.windows[window]).sum())
        };
        let is_new = bidder.tracks.iter().map(|track| history.is_new(counts(*track))).collect();
        Self { period, tracks, lots: Vec::new(), yields, samples, is_new, funnel }
    }
}

/// The share of a row that lies in a bidder's markets. `usual` is that share of all requests of its source.
fn market_share(row: &TrackCounts, bidder: &Bidder, usual: f64) -> f64 {
    if bidder.markets.is_empty() {
        return 1.0;
    }
    let mut inside = f64::from(row.anywhere) * usual;
    let mut all = f64::from(row.anywhere);
    for &(market, weight) in &row.markets {
        all += f64::from(weight);
        inside += if bidder.has_market(market) { f64::from(weight) } else { 0.0 };
    }
    if all > 0.0 { inside / all } else { usual }
}

fn yield_of(evidence: &Evidence, source: &Source, campaign: &Campaign) -> Yield {
    /// The relative variance of a billable share that is only the owner's guess, and the placements that halve it.
    const GUESS: (f64, f64) = (0.2 * 0.2, 30.0);
    let claimed = evidence.claimed_share(source.counted);
    let (usual, placements) =
        evidence.billable_share(source.counted, campaign.bills_impressions, campaign.expected_billable_share);
    let own = campaign.billed + campaign.unbilled;
    // Without any skip, the campaign's caller reports only what bills, and the others are not known yet.
    let (billed, own) = if campaign.unbilled > 0.0 { (campaign.billed, own) } else { (0.0, 0.0) };
    Yield {
        claimed,
        billable: (billed + OWN_SHARE_PRIOR * usual) / (own + OWN_SHARE_PRIOR),
        variance: GUESS.0 * GUESS.1 / (GUESS.1 + placements + own),
    }
}

/// The rivals of a campaign among the holders of a track.
fn rivals(market: &Market, number: usize, holders: &[usize], source: &Source) -> Vec<(usize, f32)> {
    let own = &market.campaigns[number].bidder;
    let stride = holders.len().div_ceil(RIVALS_MAX).max(1);
    let rival = |&other: &usize| {
        let rival = &market.campaigns[other].bidder;
        let shared_ms = own.end_ms.min(rival.end_ms).saturating_sub(own.start_ms.max(rival.start_ms));
        if other == number || shared_ms == 0 || !rival.has_surface(source.surface) {
            return None;
        }
        let mut share = shared_ms as f64 / (own.end_ms - own.start_ms) as f64;
        if !rival.markets.is_empty() {
            share *= source.weight_for(&[own, rival]) / source.weight_for(&[own]).max(f64::MIN_POSITIVE);
        }
        Some((other, share as f32 * stride as f32))
    };
    holders.iter().step_by(stride).filter_map(rival).collect()
}
