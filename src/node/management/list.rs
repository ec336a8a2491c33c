//! Collects one page of campaigns from all shards. Each leader sends its first campaigns, and this node merges them.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use andante_actor::shard::Shard;
use andante_api::v1::{CampaignOrder, CampaignPhase, ListTotals};
use andante_base::work::checkpoint;
use andante_campaign::{book::CampaignState, proto};
use andante_cluster::{NodeId, ShardId, host::Confirmed};
use andante_router::peer::v1;
use futures::future::join_all;
use prost::Message as _;
use tokio::time::{Duration, Instant};

use super::{
    CampaignView, Campaigns, ListFilter, Read, ReadError,
    peer_read::view_from_wire,
    scan::{self, Scan, rank},
    shard_client::{RETRY, part_of, pause, unavailable},
};

/// Bytes of the campaigns in one page of a list: gRPC clients refuse answers above 4 MiB by default.
const PAGE_BYTES: usize = 3 << 20;
/// How long a list that may miss shards waits for a leader or a quorum. An election takes about as long.
const MISSING_AFTER: Duration = Duration::from_secs(1);

/// Which page of which list to read.
#[derive(Debug, Clone, Default)]
pub struct ListQuery {
    /// Which campaigns to list.
    pub filter: ListFilter,
    /// The page begins after this position.
    pub after: Position,
    /// The most campaigns of the page.
    pub limit: usize,
    /// If set, all campaigns are read and ranked as of this time.
    pub ranked_at_ms: Option<u64>,
    /// The order of a ranked list. The default is that by plan.
    pub order: CampaignOrder,
    /// Whether a ranked list begins with the highest values.
    pub descending: bool,
    /// Whether a ranked list adds up its campaigns.
    pub with_totals: bool,
    /// Whether shards that do not answer are left out. Otherwise they fail the list.
    pub may_miss_shards: bool,
    /// Whether each campaign needs only its key, its state, its billed money and its settings without the tracks.
    pub ledgers_only: bool,
}

/// The place of a campaign in a list. The default comes before every campaign.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The campaign's place in the order. It is 0 in a list by name.
    pub rank: u64,
    /// The campaign's name. In a descending list by name, it is mirrored so that it sorts the other way.
    pub name: String,
}

/// One page of a list.
#[derive(Debug)]
pub struct ListPage {
    /// The campaigns, in their order.
    pub views: Vec<CampaignView>,
    /// The position of the last one, if more may follow.
    pub next: Option<Position>,
    /// How many campaigns pass the filter. Only a ranked list counts them.
    pub total: u64,
    /// Their sums, if the query asked for them.
    pub totals: ListTotals,
    /// The shards that did not answer.
    pub missing: Vec<ShardId>,
}

/// What one node is asked for.
#[derive(Debug, Clone)]
struct List {
    shards: Vec<ShardId>,
    query: ListQuery,
}

/// What one node has answered.
#[derive(Default)]
pub(super) struct Part {
    pub(super) shards: Vec<ShardId>,
    pub(super) entries: Vec<Entry>,
    pub(super) total: u64,
    pub(super) totals: ListTotals,
}

pub(super) struct Entry {
    pub(super) position: Position,
    pub(super) view: CampaignView,
    bytes: usize,
}

/// The campaigns of a list so far.
#[derive(Default)]
struct Listed {
    entries: Vec<Entry>,
    total: u64,
    totals: ListTotals,
    /// Campaigns after this position may be missing, because a part of the list was cut off.
    complete_until: Option<Position>,
}

impl Campaigns {
    /// One page of a list. It has fewer campaigns than the limit if they are large. Each shard's part is linearizable.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn list(&self, query: &ListQuery, deadline: Instant) -> Result<ListPage, ReadError> {
        let mut open: Vec<ShardId> = (0..self.topology.shards.count() as u32).map(ShardId).collect();
        let mut listed = Listed::default();
        let mut backoff = RETRY;
        let limit = query.limit;
        let waits_until =
            |until: Instant| if query.may_miss_shards { until.min(Instant::now() + MISSING_AFTER) } else { until };
        let retries_until = waits_until(deadline);
        // The first `limit` campaigns of all shards are among the first `limit + 1` of each part.
        let list = |shards| List { shards, query: ListQuery { limit: limit + 1, ..query.clone() } };
        loop {
            let mut groups: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
            for shard in &open {
                if let Some(leader) = self.topology.shards.leader(*shard) {
                    groups.entry(leader).or_default().push(*shard);
                }
            }
            let until = part_of(deadline);
            let parts = groups.into_iter().map(|(node, shards)| async move {
                if node == self.topology.me {
                    self.list_where_confirmed(list(shards), waits_until(until)).await
                } else {
                    self.list_at(node, list(shards), until).await
                }
            });
            self.collect(join_all(parts).await, limit, &mut open, &mut listed);
            // Shards whose leaders did not answer are read from local replicas.
            let local: Vec<_> = open.iter().copied().filter(|shard| self.topology.host.has_replica(*shard)).collect();
            if !local.is_empty() {
                let part = self.list_where_confirmed(list(local), waits_until(part_of(deadline))).await;
                self.collect(vec![part], limit, &mut open, &mut listed);
            }
            if open.is_empty() || !pause(&mut backoff, retries_until).await {
                break;
            }
        }
        if let Some(shard) = open.first().filter(|_| !query.may_miss_shards) {
            return Err(unavailable(format!("shard {} (and {} more) did not answer", shard.0, open.len() - 1)));
        }
        Ok(listed.page(limit, open))
    }

    /// Adds parts of a list, each of at most `limit + 1` campaigns.
    fn collect(&self, parts: Vec<Part>, limit: usize, open: &mut Vec<ShardId>, listed: &mut Listed) {
        for Part { shards, entries, total, totals } in parts {
            let was_cut = entries.len() > limit || entries.iter().map(Entry::bytes).sum::<usize>() >= PAGE_BYTES;
            let until = entries.last().filter(|_| was_cut).map(|last| last.position.clone());
            listed.complete_until = listed.complete_until.take().into_iter().chain(until).min();
            // A shard that moved meanwhile may be in two replies.
            let is_new = |entry: &Entry| open.contains(&self.topology.host.shard_of(entry.view.campaign.key));
            listed.entries.extend(entries.into_iter().filter(is_new));
            (listed.total, listed.totals) = (listed.total + total, scan::sum(listed.totals, totals));
            open.retain(|shard| !shards.contains(shard));
        }
    }

    /// A part of a list from another node.
    async fn list_at(&self, node: NodeId, list: List, until: Instant) -> Part {
        let List { shards, query } = list.clone();
        let Ok(response) = self.topology.links.read(node, Read::List(list.to_wire()).to_wire(), until).await else {
            return Part::default();
        };
        let v1::ReadCampaignsResponse { campaigns, ranks, total, totals, silent, .. } = response;
        // A list by name has no ranks.
        let ranked = campaigns.into_iter().zip(ranks.into_iter().chain(std::iter::repeat(0)));
        Part {
            shards: shards.into_iter().filter(|shard| !silent.iter().any(|silent| silent.shard == shard.0)).collect(),
            entries: ranked.filter_map(|(view, rank)| Some(Entry::new(rank, view_from_wire(view)?, &query))).collect(),
            total,
            totals: ListTotals::decode(totals.as_slice()).unwrap_or_default(),
        }
    }

    /// A part of a list from the local replicas that pass a ReadIndex.
    async fn list_where_confirmed(&self, list: List, until: Instant) -> Part {
        let confirmed = join_all(list.shards.iter().map(|shard| self.shards.confirmed(*shard, until))).await;
        let confirmed = Vec::from_iter(confirmed.into_iter().flatten());
        self.list_here(&confirmed, &list.query).await
    }

    /// A part of a list from these local replicas.
    pub(super) async fn list_here(&self, confirmed: &[Confirmed], query: &ListQuery) -> Part {
        let shards = Vec::from_iter(confirmed.iter().map(|replica| replica.shard));
        let replicas: Vec<_> = shards.iter().filter_map(|shard| self.topology.shards.get(*shard)).collect();
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut total = 0;
        let mut totals = ListTotals::default();
        // Returns whether the part has room for another campaign.
        let mut add = |rank, campaign: &CampaignState| {
            let view = if query.ledgers_only {
                CampaignView::plain(Arc::new(ledger_of(campaign)), "")
            } else {
                // Lists leave out a campaign's remembered requests.
                self.view_of(proto::Campaign { requests: Vec::new(), ..campaign.to_proto() }, Some(campaign))
            };
            let entry = Entry::new(rank, view, query);
            bytes += entry.bytes();
            entries.push(entry);
            entries.len() < query.limit && bytes < PAGE_BYTES
        };
        let now_ms = self.topology.clock.now_ms();
        let has_finding = |campaign: &CampaignState, shard: &Shard| self.finding(campaign, shard, now_ms).is_some();
        if let Some(at_ms) = query.ranked_at_ms {
            let mut firsts = BTreeMap::<Position, _>::new();
            for shard in replicas {
                let mut scan = Scan::new(vec![&**shard], &query.filter, "");
                while let Some(campaign) = scan.next(at_ms).await {
                    let is_asked = query.filter.needs_attention || query.with_totals;
                    let needs_attention = is_asked && has_finding(&campaign, shard);
                    if query.filter.needs_attention && !needs_attention {
                        continue;
                    }
                    total += 1;
                    if query.with_totals {
                        totals = scan::sum(totals, scan::totals(&campaign, shard, needs_attention, now_ms));
                    }
                    let name = query.sorted_name(&campaign.spec.name);
                    let place = (rank(&campaign, shard, query.order, query.descending, at_ms), &*name);
                    let last = firsts.last_key_value().filter(|_| firsts.len() >= query.limit);
                    if place > query.after.borrowed() && last.is_none_or(|(last, _)| place < last.borrowed()) {
                        firsts.insert(Position { rank: place.0, name: place.1.to_owned() }, campaign.clone());
                        if firsts.len() > query.limit {
                            firsts.pop_last();
                        }
                    }
                }
            }
            for (position, campaign) in firsts {
                checkpoint().await;
                if !add(position.rank, &campaign) {
                    break;
                }
            }
        } else {
            let mut scan =
                Scan::new(replicas.into_iter().map(|shard| &**shard).collect(), &query.filter, &query.after.name);
            while let Some(campaign) = scan.next(now_ms).await {
                let shard = || self.topology.shards.get(self.topology.host.shard_of(campaign.key));
                let is_wanted = !query.filter.needs_attention || shard().is_some_and(|it| has_finding(&campaign, it));
                if is_wanted && !add(0, &campaign) {
                    break;
                }
            }
        }
        // A replica that was removed during the scan looks empty, so the result would be incomplete.
        let is_whole = confirmed.iter().all(|replica| self.topology.host.still_has(replica));
        if is_whole { Part { shards, entries, total, totals } } else { Part::default() }
    }
}

/// What [`ListQuery::ledgers_only`] asks for.
fn ledger_of(campaign: &CampaignState) -> proto::Campaign {
    proto::Campaign {
        key: campaign.key,
        spec: Some(campaign.spec.without_tracks()),
        state: campaign.state.into(),
        settled_micros: campaign.ledger.settled_micros(),
        ..proto::Campaign::default()
    }
}

impl ListQuery {
    /// A name as its [`Position`] has it.
    fn sorted_name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        if self.order != CampaignOrder::Name || !self.descending {
            return name.into();
        }
        // Names are printable ASCII. The last character puts a name after all those that begin with it.
        let mirrored = name.bytes().map(|byte| char::from((b'!' + b'~').wrapping_sub(byte)));
        mirrored.chain([Position::MIRRORED_END]).collect::<String>().into()
    }
}

impl Position {
    /// The last character of a mirrored name.
    pub const MIRRORED_END: char = '\x7f';

    fn borrowed(&self) -> (u64, &str) {
        (self.rank, &self.name)
    }
}

impl Entry {
    fn new(rank: u64, view: CampaignView, query: &ListQuery) -> Self {
        let name = query.sorted_name(view.campaign.spec.as_ref().map_or("", |spec| &spec.name)).into_owned();
        Self { position: Position { rank, name }, bytes: view.campaign.encoded_len(), view }
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Listed {
    /// The first page of these campaigns.
    fn page(self, limit: usize, missing: Vec<ShardId>) -> ListPage {
        let Self { mut entries, total, totals, complete_until } = self;
        let found = entries.len();
        entries.sort_by(|one, other| one.position.cmp(&other.position));
        if let Some(until) = &complete_until {
            entries.retain(|entry| entry.position <= *until);
        }
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.bytes();
            bytes <= PAGE_BYTES
        };
        let fitting = entries.iter().take(limit).take_while(fits).count();
        entries.truncate(fitting);
        let has_more = complete_until.is_some() || fitting < found;
        let next = entries.last().filter(|_| has_more).map(|last| last.position.clone());
        ListPage { views: entries.into_iter().map(|entry| entry.view).collect(), next, total, totals, missing }
    }
}

impl ListQuery {
    pub(super) fn from_wire(list: v1::ListCampaigns) -> Self {
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let filter = ListFilter {
            state: Some(list.state()).filter(|state| *state != proto::State::Unspecified),
            phase: CampaignPhase::try_from(list.phase).ok().filter(|phase| *phase != CampaignPhase::Unspecified),
            owner: given(list.owner),
            label: given(list.label).map(|label| (label, list.label_value)),
            owners: list.owners,
            any_spelling: list.any_spelling,
            with_opt_ins: list.with_opt_ins,
            needs_attention: list.needs_attention,
            track: given(list.track),
            search: given(list.search),
        };
        let after = Position { rank: list.after_rank, name: list.after };
        let limit = list.limit as usize;
        Self {
            filter,
            after,
            limit,
            ranked_at_ms: list.behind_at_ms,
            order: CampaignOrder::try_from(list.order).unwrap_or_default(),
            descending: list.descending,
            with_totals: list.with_totals,
            may_miss_shards: false,
            ledgers_only: list.ledgers_only,
        }
    }
}

impl List {
    fn to_wire(&self) -> v1::ListCampaigns {
        let ListQuery { filter, after, limit, ranked_at_ms, order, descending, with_totals, ledgers_only, .. } =
            self.query.clone();
        let (label, label_value) = filter.label.unwrap_or_default();
        v1::ListCampaigns {
            shards: self.shards.iter().map(|shard| shard.0).collect(),
            after: after.name,
            after_rank: after.rank,
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
            owner: filter.owner.unwrap_or_default(),
            label,
            label_value,
            state: filter.state.unwrap_or_default().into(),
            owners: filter.owners,
            any_spelling: filter.any_spelling,
            with_opt_ins: filter.with_opt_ins,
            track: filter.track.unwrap_or_default(),
            search: filter.search.unwrap_or_default(),
            phase: filter.phase.unwrap_or_default().into(),
            behind_at_ms: ranked_at_ms,
            needs_attention: filter.needs_attention,
            order: if ranked_at_ms.is_none() || order == CampaignOrder::Behind { 0 } else { order.into() },
            descending,
            with_totals,
            ledgers_only,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// A campaign with tracks of some bytes.
    fn entry(name: &str, bytes: usize) -> Entry {
        let spec = proto::Spec { name: name.into(), tracks: vec!["t".repeat(bytes)], ..Default::default() };
        let campaign = Arc::new(proto::Campaign { spec: Some(spec), ..Default::default() });
        Entry::new(
            0,
            CampaignView {
                campaign,
                open_allowances: 0,
                explanation: String::new(),
                planned_micros: None,
                attention: None,
            },
            &ListQuery::default(),
        )
    }

    fn page(campaigns: &[(&str, usize)], complete_until: Option<&str>, limit: usize) -> (String, bool) {
        let entries = campaigns.iter().map(|(name, bytes)| entry(name, *bytes)).collect();
        let complete_until = complete_until.map(|name| Position { rank: 0, name: name.into() });
        let page = Listed { entries, complete_until, ..Listed::default() }.page(limit, Vec::new());
        (
            page.views.into_iter().map(|view| Entry::new(0, view, &ListQuery::default()).position.name).collect(),
            page.next.is_some(),
        )
    }

    #[test]
    fn mirrored_names_sort_the_other_way() {
        let query = ListQuery { order: CampaignOrder::Name, descending: true, ..ListQuery::default() };
        assert!(["z", "b", "a_1", "a1", "a-1", "a", "9"].map(|name| query.sorted_name(name)).is_sorted());
    }

    #[test]
    fn a_page_ends_at_its_number_at_its_size_or_where_a_part_was_cut() {
        let small = [("c", 9), ("a", 9), ("b", 9)];
        let large = [("c", PAGE_BYTES / 2 - 99), ("a", PAGE_BYTES / 2 - 99), ("b", PAGE_BYTES / 2 - 99)];
        for (campaigns, complete_until, limit, expected) in [
            (&small, None, 3, ("abc", false)),
            (&small, None, 2, ("ab", true)),
            (&small, Some("b"), 3, ("ab", true)),
            (&small, Some("c"), 3, ("abc", true)),
            (&large, None, 3, ("ab", true)),
            (&large, Some("a"), 3, ("a", true)),
        ] {
            let (names, more) = page(campaigns, complete_until, limit);
            assert_eq!((names.as_str(), more), expected, "{complete_until:?} {limit}");
        }
        assert_eq!(page(&[], None, 3), (String::new(), false));
    }
}
