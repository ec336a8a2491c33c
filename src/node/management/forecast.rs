//! Makes a forecast. It collects the counts of all nodes, finds the campaigns that compete, and runs the model.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_actor::cell::Cell;
use andante_base::{blocked::Blocked, owners, settings::SettingsInForce, work::checkpoint};
use andante_campaign::{
    forecast::{Answer, Bidder, Bystander, Campaign, Evidence, Market, Outlook, Question, market_code, predict},
    goal::GoalKind,
    pacing::uses_of_credit,
    proto::{self, CountedRows, Spec, State},
    request::admits,
    score::Throttle,
    token::{surface_hash, track_key},
    traffic::Shape,
};
use andante_cluster::NodeId;
use andante_router::{
    ListenerCosts,
    forecast_counts::Counters,
    peer::v1::ReadCounts,
    topology::{Entry, Topology},
};
use futures::{StreamExt as _, stream};
use prost::Message as _;
use tokio::{
    sync::Semaphore,
    time::{Duration, Instant, timeout_at},
};

use super::{
    Campaigns, Read, ReadError,
    shard_client::{part_of, unavailable},
};

/// The candidates of the sampled slates that a booking replays, from all nodes together. Other forecasts need half.
const SAMPLED_CANDIDATES: usize = 120_000;
/// The tracks of one call to another node, and the nodes that are asked at once.
const TRACKS_PER_CALL: usize = 20_000;
const NODES_AT_ONCE: usize = 8;
/// A node that takes longer for one call counts as silent. It answers from its memory.
const CALL_WAIT: Duration = Duration::from_secs(5);
/// The longest wait for the ledgers of the rivals.
const RIVALS_WAIT: Duration = Duration::from_secs(2);
/// The booked campaigns whose goals the model paces, and their tracks. Further ones keep their present boosts.
const RIVALS_MAX: usize = 256;
const RIVAL_TRACKS_MAX: usize = 30_000;
/// The campaigns of one track that are looked at.
const CAMPAIGNS_PER_TRACK_MAX: usize = 64;
/// The tracks and the rows between two checkpoints.
const AT_ONCE: usize = 128;
/// A forecast with more tracks is a large one.
const SMALL_TRACKS_MAX: usize = 5_000;

/// The places of the models that run at once. A model keeps its place even if its caller has left.
pub(super) struct Models {
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

impl Default for Models {
    fn default() -> Self {
        Self { small: Arc::new(Semaphore::new(4)), large: Arc::new(Semaphore::new(1)) }
    }
}

/// What to forecast.
pub struct Inquiry<'a> {
    /// What the caller wants to know.
    pub question: Question,
    /// The campaigns. There must be at least one.
    pub asked: Vec<Campaign>,
    /// Those of them that exist, as they are booked now.
    pub booked: &'a [Arc<proto::Campaign>],
    /// The owners that the caller is bound to. The goals of other owners' campaigns are rounded, so that no series of
    /// forecasts reveals them.
    pub owners: &'a [String],
}

/// The result of a forecast.
pub struct Forecast {
    /// The model's predictions.
    pub answer: Answer,
    /// The campaigns that were asked for.
    pub asked: Vec<Campaign>,
    /// The campaigns to which the answer's losses belong.
    pub rivals: Vec<Arc<proto::Campaign>>,
    /// The counts on which they rest.
    pub basis: Basis,
}

/// The traffic that a forecast rests on.
pub struct Basis {
    /// For how long the nodes have counted.
    pub observed_ms: u64,
    /// The number of counted samples.
    pub samples: u64,
    /// Whether the share of placements that bill was measured.
    pub knows_billable_share: bool,
    /// The nodes whose counts are missing.
    pub missing_nodes: BTreeSet<NodeId>,
    /// The surfaces of the counted requests, and the codes of their markets.
    pub surfaces: BTreeSet<String>,
    /// The packed codes of the markets that requests came from.
    pub markets: BTreeSet<u16>,
}

/// How an owner promotes a track, now or later.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Promotion {
    /// A campaign with a budget or a goal has the track.
    pub(crate) is_booked: bool,
    pub(crate) is_opted_in: bool,
}

impl Campaigns {
    /// How an owner's active campaigns and opt-ins promote the track with this hash.
    pub(crate) fn promotion_of(&self, owner: &str, track: u64) -> Promotion {
        let catalog = self.topology.catalog.pin();
        let now_ms = self.topology.clock.agreed_ms();
        let entries: &[Entry] = catalog.entries(track).map_or(&[], AsRef::as_ref);
        Promotion {
            is_booked: entries.iter().any(|entry| promotes(&entry.cell, owner, false, now_ms)),
            is_opted_in: entries.iter().any(|entry| promotes(&entry.cell, owner, true, now_ms)),
        }
    }
}

/// Whether a cell belongs to an active opt-in, or else to an active campaign, of this owner.
fn promotes(cell: &Cell, owner: &str, as_opt_in: bool, now_ms: u64) -> bool {
    let settings = &*cell.view().settings;
    if (settings.goal == GoalKind::OptIn) != as_opt_in || !settings.active || settings.end_ms <= now_ms {
        return false;
    }
    *settings.owner == *owner || owners::normal(&settings.owner) == owners::normal(owner)
}

/// Collects the counts of all nodes, and runs the model of forecasts.
pub struct Forecasts {
    pub(super) topology: Arc<Topology>,
    pub(super) cluster_settings: SettingsInForce,
    pub(super) blocked: Arc<Blocked>,
    pub(super) counters: Arc<Counters>,
    pub(super) listener_costs: Arc<ListenerCosts>,
    pub(super) campaigns: Arc<Campaigns>,
    pub(super) models: Models,
}

impl Forecasts {
    /// The further plays that each of these campaigns could get if its budget had no end. An entry is `None` with too
    /// little traffic. All are if more than a tenth of the nodes do not answer.
    pub(super) async fn outlooks(&self, campaigns: &[Arc<proto::Campaign>], deadline: Instant) -> Vec<Option<Outlook>> {
        let mut asked = Vec::new();
        for campaign in campaigns {
            // The projection applies the daily cap itself, because it knows the campaign's days.
            asked.push(Campaign { capped_plays: f64::INFINITY, ..self.as_booked(campaign).await });
        }
        let owners: BTreeSet<String> =
            campaigns.iter().flat_map(|one| &one.spec).map(|spec| spec.owner.clone()).collect();
        let owners = Vec::from_iter(owners);
        let inquiry = Inquiry { question: Question::Outlook, asked, booked: campaigns, owners: &owners };
        let forecast = Box::pin(self.forecast(inquiry, part_of(deadline))).await.ok();
        let members = self.topology.host.directory().borrow().members().count();
        match forecast.filter(|forecast| forecast.basis.missing_nodes.len() * 10 <= members) {
            Some(forecast) => forecast.answer.predictions.iter().map(|prediction| prediction.outlook()).collect(),
            None => vec![None; campaigns.len()],
        }
    }

    /// A campaign with these settings, which replace those of `booked` if it exists. It may promote the tracks that are
    /// neither blocked nor `excluded`.
    pub async fn planned(
        &self,
        spec: &Spec,
        booked: Option<&proto::Campaign>,
        excluded: &BTreeSet<String>,
    ) -> Campaign {
        let blocked = &self.blocked;
        let now_ms = self.topology.clock.agreed_ms();
        let for_all = blocked.hashes();
        let of_owners = blocked.of_owners();
        let allowed = |id: &str| {
            let track = track_key(id);
            !excluded.contains(id)
                && !for_all.contains(&track)
                && !of_owners
                    .as_deref()
                    .is_some_and(|blocks| blocks.concern(track) && blocks.excludes(&spec.owner, track))
        };
        let ledger = booked.map(|booked| (booked.settled_micros, booked.counters.unwrap_or_default()));
        let mut campaign = Campaign::new(spec, ledger.unwrap_or_default(), allowed, self.week(&spec.markets), now_ms);
        if !campaign.bidder.is_opt_in {
            for tracks in campaign.bidder.tracks.chunks(AT_ONCE) {
                checkpoint().await;
                let catalog = self.topology.catalog.pin();
                for &track in tracks {
                    let entries: &[Entry] = catalog.entries(track).map_or(&[], AsRef::as_ref);
                    if entries.iter().any(|entry| promotes(&entry.cell, &spec.owner, true, now_ms)) {
                        campaign.opted_in.push(track);
                    }
                }
            }
            campaign.opted_in.sort_unstable();
        }
        if let Some(booked) = booked
            && let Some(old) = &booked.spec
        {
            let left_micros = old.budget_micros.saturating_sub(booked.settled_micros);
            campaign.booked_plays = (left_micros / old.price_micros.max(1)) as f64;
        }
        if booked.is_some_and(|booked| booked.state() != State::Active) {
            campaign.bidder.end_ms = campaign.bidder.start_ms;
        }
        campaign
    }

    async fn as_booked(&self, campaign: &proto::Campaign) -> Campaign {
        checkpoint().await;
        let barred = campaign.restrictions.iter().map(|restriction| restriction.track.clone()).collect();
        self.planned(campaign.spec.as_ref().unwrap_or(&Spec::default()), Some(campaign), &barred).await
    }

    fn week(&self, markets: &[String]) -> Arc<Shape> {
        self.topology.shards.iter().next().expect("a cluster has a shard").week(markets)
    }

    /// Makes a forecast from the nodes that answer.
    ///
    /// # Errors
    /// The node is too busy with other forecasts.
    pub async fn forecast(&self, inquiry: Inquiry<'_>, deadline: Instant) -> Result<Forecast, ReadError> {
        let Inquiry { question, asked, booked, owners } = inquiry;
        let members: Vec<NodeId> = self.topology.host.directory().borrow().members().map(|(node, _)| *node).collect();
        let candidates = SAMPLED_CANDIDATES / if question == Question::Booking { 1 } else { 2 } / members.len().max(1);
        let mut evidence = Evidence::default();
        let answering = self.collect_counts(&members, (&[], candidates), &mut evidence, deadline).await;

        let asked_count = asked.len();
        let mut campaigns = asked;
        let (mut bystanders, names) = self.competitors(&evidence, &campaigns, booked, question).await;
        let mut rivals = if question == Question::Booking { booked.to_vec() } else { Vec::new() };
        for old in &rivals {
            campaigns.push(Campaign { is_replaced: true, ..self.as_booked(old).await });
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let found =
            Box::pin(self.campaigns.find_all(&names, part_of(deadline).min(Instant::now() + RIVALS_WAIT))).await;
        for view in found.into_iter().filter_map(|named| named.ok()?.campaign) {
            let mut rival = self.as_booked(&view.campaign).await;
            if !view.campaign.spec.as_ref().is_some_and(|spec| admits(owners, &spec.owner)) {
                rival.goal_plays = rival.goal_plays.log2().round().exp2();
                rival.capped_plays = rival.capped_plays.log2().round().exp2();
            }
            bystanders.remove(&view.campaign.key);
            campaigns.push(rival);
            rivals.push(view.campaign);
        }

        let mut tracks = Vec::new();
        for campaign in &campaigns {
            tracks.extend(campaign.bidder.tracks.iter().chain(&campaign.excluded).chain(&campaign.like).copied());
        }
        tracks.sort_unstable();
        tracks.dedup();
        let answering = self.collect_counts(&answering, (&tracks, 0), &mut evidence, deadline).await;
        let settings = self.cluster_settings.get();
        let limit = |surface: &str| Some((surface_hash(surface), settings.limits(surface)?));
        let opt_in_ceiling = |surface: u64| Some((surface, self.listener_costs.opt_in_ceiling(surface)?));
        let mut market = Market {
            now_ms: self.topology.clock.agreed_ms(),
            question,
            asked: asked_count,
            campaigns,
            bystanders: bystanders.into_values().collect(),
            cost_limits: evidence.surfaces().filter_map(limit).collect(),
            opt_in_ceilings: evidence.surfaces().map(surface_hash).filter_map(opt_in_ceiling).collect(),
            protects_rivals: settings.protect_rivals,
            week: self.week(&[]),
        };
        let directory = self.topology.host.directory().borrow().clone();
        let has_own_counts = |node: &NodeId| directory.nodes.contains_key(node);
        let basis = Basis {
            observed_ms: evidence.observed_ms(),
            samples: evidence.samples(),
            knows_billable_share: evidence.knows_billable_share(),
            missing_nodes: members
                .into_iter()
                .filter(|node| has_own_counts(node) && !answering.contains(node))
                .collect(),
            surfaces: evidence.surfaces().map(str::to_owned).collect(),
            markets: evidence.markets().collect(),
        };

        let busy = || unavailable("the node is busy with other forecasts".into());
        let places = if tracks.len() > SMALL_TRACKS_MAX { &self.models.large } else { &self.models.small };
        let place = timeout_at(deadline, places.clone().acquire_owned()).await.map_err(|_| busy())?;
        let model = self.counters.blocking.call_in_background(move || {
            let answer = predict(&evidence, &market);
            drop(place);
            market.campaigns.truncate(asked_count);
            (answer, market.campaigns)
        });
        let (answer, asked) = timeout_at(deadline, model).await.ok().flatten().ok_or_else(busy)?;
        Ok(Forecast { answer, asked, rivals, basis })
    }

    /// Adds to the evidence the sampled slates of these nodes if `candidates` is above 0, and else their rows of `tracks`.
    /// Returns the nodes that have answered.
    async fn collect_counts(
        &self,
        nodes: &[NodeId],
        (tracks, candidates): (&[u64], usize),
        evidence: &mut Evidence,
        deadline: Instant,
    ) -> Vec<NodeId> {
        let mut answering = Vec::new();
        let deadline = part_of(deadline);
        let reads: Vec<_> = nodes.iter().map(|node| self.counts_of(*node, tracks, candidates, deadline)).collect();
        let mut answers = stream::iter(reads).buffered(NODES_AT_ONCE);
        while let Some(answer) = answers.next().await {
            let Some((node, mut parts)) = answer else { continue };
            answering.push(node);
            let traffic = parts.first_mut().and_then(|part| part.traffic.take()).unwrap_or_default();
            match candidates {
                0 => evidence.add_windows(traffic),
                _ => evidence.add_sources(traffic),
            }
            for part in &parts {
                for first in (0..part.tracks.len()).step_by(AT_ONCE) {
                    checkpoint().await;
                    evidence.add_rows(part, first, AT_ONCE);
                }
            }
        }
        answering
    }

    /// The counts of one node, in at least one part.
    async fn counts_of(
        &self,
        node: NodeId,
        tracks: &[u64],
        candidates: usize,
        deadline: Instant,
    ) -> Option<(NodeId, Vec<CountedRows>)> {
        if node == self.topology.me {
            return Some((node, vec![self.counters.read(tracks, candidates).await?]));
        }
        let mut parts = Vec::<CountedRows>::new();
        let mut may_repeat = true;
        while parts.is_empty() || parts.len() * TRACKS_PER_CALL < tracks.len() {
            if self.topology.host.away(node).is_some() {
                return None;
            }
            let tracks = tracks.iter().skip(parts.len() * TRACKS_PER_CALL).take(TRACKS_PER_CALL).copied().collect();
            let read = Read::Counts(ReadCounts { tracks, candidates: candidates as u32 }).to_wire();
            let until = deadline.min(Instant::now() + CALL_WAIT);
            let bytes = Box::pin(self.topology.links.read(node, read, until)).await.ok()?.counts?;
            parts.push(CountedRows::decode(bytes.as_slice()).ok()?);
            // The rows of all parts must count the same windows.
            let epoch = |part: &CountedRows| part.traffic.as_ref().map(|traffic| traffic.epoch);
            if parts.first().map(epoch) != parts.last().map(epoch) && std::mem::take(&mut may_repeat) {
                parts.clear();
            }
        }
        Some((node, parts))
    }

    /// The campaigns with tracks in the sampled slates, by their key, and the names of the campaigns that the model must
    /// pace itself. Those share a track with an asked one, or they have no boost or no throttle.
    async fn competitors(
        &self,
        evidence: &Evidence,
        asked: &[Campaign],
        booked: &[Arc<proto::Campaign>],
        question: Question,
    ) -> (BTreeMap<u64, Bystander>, Vec<String>) {
        let booked: BTreeSet<u64> = booked.iter().map(|one| one.key).collect();
        let now_ms = self.topology.clock.agreed_ms();
        let mut from_ms = u64::MAX;
        let mut until_ms = 0;
        let mut for_opt_in = false;
        for Campaign { bidder, .. } in asked {
            (from_ms, until_ms, for_opt_in) =
                (from_ms.min(bidder.start_ms), until_ms.max(bidder.end_ms), bidder.is_opt_in);
        }
        let has_rivals = !for_opt_in && question != Question::Suggestion;
        let mut rivals = BTreeMap::<u64, String>::new();
        let mut rival_tracks = 0;
        let mut add_rival = |cell: &Cell| {
            let settings = &*cell.view().settings;
            let has_room = has_rivals && rivals.len() < RIVALS_MAX && rival_tracks < RIVAL_TRACKS_MAX;
            let competes =
                settings.goal != GoalKind::OptIn && settings.end_ms > from_ms && !cell.funds().is_exhausted();
            if has_room && competes && !rivals.contains_key(&cell.key) {
                rivals.insert(cell.key, String::from(&*settings.name));
                rival_tracks += settings.tracks.len();
            }
        };
        let takes_part = |cell: &Cell| {
            let settings = &*cell.view().settings;
            let is_in_time = settings.end_ms > now_ms && settings.start_ms < until_ms;
            settings.active
                && is_in_time
                && (for_opt_in || settings.goal != GoalKind::OptIn)
                && !booked.contains(&cell.key)
        };
        for campaign in asked.iter().filter(|_| has_rivals) {
            for tracks in campaign.bidder.tracks.chunks(AT_ONCE) {
                checkpoint().await;
                self.for_cells(tracks, takes_part, |_, cell| add_rival(cell));
            }
        }
        let mut bystanders: BTreeMap<u64, Bystander> = BTreeMap::new();
        let sampled = evidence.sampled_tracks();
        let nodes = self.topology.host.directory().borrow().nodes.len();
        for tracks in sampled.chunks(AT_ONCE) {
            checkpoint().await;
            self.for_cells(tracks, takes_part, |track, cell| {
                let weights = cell.view().weights;
                if weights.offer_mu == 0.0 || weights.throttle == Throttle::OPEN {
                    add_rival(cell);
                }
                bystanders.entry(cell.key).or_insert_with(|| bystander(cell, nodes)).bidder.tracks.push(track);
            });
        }
        (bystanders, rivals.into_values().collect())
    }

    /// Visits the cells that pass a filter and may promote each of these tracks.
    fn for_cells(&self, tracks: &[u64], passes: impl Fn(&Cell) -> bool, mut visit: impl FnMut(u64, &Cell)) {
        let catalog = self.topology.catalog.pin();
        let blocked = &self.blocked;
        let for_all = blocked.hashes();
        for &track in tracks.iter().filter(|track| !for_all.contains(*track)) {
            let entries: &[Entry] = catalog.entries(track).map_or(&[], AsRef::as_ref);
            let cells = entries.iter().map(|entry| &*entry.cell).filter(|cell| passes(cell));
            for cell in cells.take(CAMPAIGNS_PER_TRACK_MAX) {
                if !blocked.stops(&cell.view().settings.owner, track) {
                    visit(track, cell);
                }
            }
        }
    }
}

/// A campaign as it bids now, without its tracks.
fn bystander(cell: &Cell, nodes: usize) -> Bystander {
    let view = cell.view();
    let settings = &*view.settings;
    let weights = &view.weights;
    let boost = match settings.goal {
        GoalKind::OptIn => f64::INFINITY,
        _ if cell.funds().is_exhausted() => 0.0,
        GoalKind::Money | GoalKind::Plays => weights.boost(settings.price_micros),
    };
    let bidder = Bidder {
        tracks: Vec::new(),
        surfaces: settings.surfaces.to_vec(),
        markets: settings.markets.iter().copied().map(market_code).collect(),
        start_ms: settings.start_ms,
        end_ms: settings.end_ms,
        price_micros: settings.money(settings.price_micros),
        boost_cap: weights.boost_cap,
        relevance_floor: weights.relevance_floor,
        relative_floor: settings.relative_floor,
        is_opt_in: settings.goal == GoalKind::OptIn,
    };
    let Throttle { at_ms, credit, credit_per_ms } = weights.throttle;
    let of_credit = credit.max(0.0) / settings.end_ms.saturating_sub(at_ms).max(1) as f32;
    // Rounding keeps a label from computing the budget of a rival.
    let wins_per_ms = f64::from((credit_per_ms + of_credit) * uses_of_credit(nodes)).log2().ceil().exp2();
    Bystander {
        bidder,
        boost,
        wins_per_ms,
        protects: settings.goal == GoalKind::OptIn || weights.protection_credit > 0.0,
    }
}
