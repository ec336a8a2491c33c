//! Reads the campaigns of several shards in the order of their names. A narrow filter may have to visit a million
//! campaigns, so the scan locks each book only briefly and yields to other tasks.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    sync::Arc,
};

use andante_actor::shard::Shard;
use andante_api::v1::{CampaignOrder, CampaignPhase, ListTotals};
use andante_base::work::checkpoint;
use andante_campaign::{
    book::{CampaignState, StoredCampaign},
    opt_in_part_names::is_opt_in_part_name,
    pacing::Settings,
};
use andante_formats::value::fold;

use super::ListFilter;
use crate::reports::explanation::phase_of;

/// Campaigns read from a book at once.
const READ_AT_ONCE: usize = 32;

pub(super) struct Scan<'a> {
    shards: Vec<&'a Shard>,
    filter: &'a ListFilter,
    /// The owners whose campaigns are read. If it is empty, all are.
    owners: Vec<String>,
    /// The filter's search without case and accents.
    search: Option<String>,
    /// What was read of each shard and not looked at yet. An owner's name may have only a history left.
    read: Vec<VecDeque<(Arc<str>, Option<StoredCampaign>)>>,
    /// The first of these names, with the shard's position.
    firsts: BinaryHeap<Reverse<(Arc<str>, usize)>>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(shards: Vec<&'a Shard>, filter: &'a ListFilter, after: &str) -> Self {
        let mut owners = filter.owner.clone().map_or_else(|| filter.owners.clone(), |owner| vec![owner]);
        for shard in shards.iter().filter(|_| filter.any_spelling) {
            let is_spelling =
                |owner: &&str| filter.owners.iter().any(|normal| *normal == andante_base::owners::normal(owner));
            owners.extend(shard.book().unusual_owners().filter(is_spelling).map(str::to_owned));
        }
        let search = filter.search.as_deref().map(fold);
        let read = vec![VecDeque::new(); shards.len()];
        let mut scan = Self { read, shards, filter, owners, search, firsts: BinaryHeap::new() };
        (0..scan.shards.len()).for_each(|at| scan.advance(at, after));
        scan
    }

    /// The next campaign that passes the filter at this time.
    pub(super) async fn next(&mut self, now_ms: u64) -> Option<Arc<CampaignState>> {
        loop {
            let Reverse((name, at)) = self.firsts.pop()?;
            let (_, campaign) = self.read[at].pop_front()?;
            self.advance(at, &name);
            checkpoint().await;
            let is_hidden = |campaign: &StoredCampaign| {
                !self.filter.with_opt_ins && is_opt_in_part_name(&name) && campaign.is_opt_in_part()
            };
            if let Some(campaign) =
                campaign.filter(|campaign| !is_hidden(campaign) && passes_head(self.filter, campaign))
            {
                let campaign = campaign.state();
                if passes_rest(self.filter, self.search.as_deref(), &campaign, now_ms) {
                    return Some(campaign);
                }
            }
        }
    }

    fn advance(&mut self, at: usize, after: &str) {
        let read = &mut self.read[at];
        if read.is_empty() {
            read.extend(self.shards[at].book().campaigns_of(&self.owners, after, READ_AT_ONCE));
        }
        self.firsts.extend(read.front().map(|(name, _)| Reverse((name.clone(), at))));
    }
}

/// Checks what can be checked without unpacking the campaign.
fn passes_head(filter: &ListFilter, campaign: &StoredCampaign) -> bool {
    let admits_all =
        filter.label.is_none() && filter.owner.is_none() && filter.owners.is_empty() && filter.state.is_none();
    let passes_head = admits_all
        || campaign.passes(|state, owner, labels| {
            let has_label = filter.label.as_ref().is_none_or(|(key, value)| {
                labels.get(key).is_some_and(|have| value.as_ref().is_none_or(|want| want == have))
            });
            let compared = if filter.any_spelling { andante_base::owners::normal(owner) } else { owner.into() };
            has_label
                && filter.owner.as_ref().is_none_or(|want| want == owner)
                && andante_campaign::request::admits(&filter.owners, &compared)
                && filter.state.is_none_or(|want| want == state)
        });
    passes_head && filter.track.as_ref().is_none_or(|track| campaign.has_track(track))
}

fn passes_rest(filter: &ListFilter, search: Option<&str>, campaign: &CampaignState, now_ms: u64) -> bool {
    let spec = &campaign.spec;
    let is_found = |search: &str| {
        // A name has no capital letters and no accents.
        spec.name.contains(search) || [&spec.display_name, &spec.owner].iter().any(|text| fold(text).contains(search))
    };
    filter.phase.is_none_or(|want| want == phase(campaign, now_ms)) && search.is_none_or(is_found)
}

pub(super) fn phase(campaign: &CampaignState, now_ms: u64) -> CampaignPhase {
    let ledger = campaign.ledger;
    phase_of(&campaign.spec, campaign.state, ledger.settled_micros(), ledger.open_micros(), now_ms)
}

/// The place of a campaign in an order. In the order by plan, a campaign that does not run, or whose first delivery is not
/// due yet, comes last in both directions.
pub(super) fn rank(
    campaign: &CampaignState,
    shard: &Shard,
    order: CampaignOrder,
    descending: bool,
    now_ms: u64,
) -> u64 {
    let spec = &campaign.spec;
    let settled_micros = campaign.ledger.settled_micros();
    let value = match order {
        CampaignOrder::Name => return 0,
        CampaignOrder::Start => spec.start_ms,
        CampaignOrder::End => spec.end_ms,
        CampaignOrder::Budget => spec.goal().amount(),
        CampaignOrder::Spent => settled_micros,
        CampaignOrder::Streams => campaign.counters.streams,
        CampaignOrder::Behind | CampaignOrder::Unspecified => {
            let is_running = phase(campaign, now_ms) == CampaignPhase::Running;
            let planned_micros = if is_running { planned_micros(campaign, shard, now_ms) } else { 0 };
            if planned_micros < spec.price_micros.max(1) {
                return u64::MAX;
            }
            // The bits of floats without a sign have the same order as their values.
            (settled_micros as f64 / planned_micros as f64).to_bits()
        }
    };
    if descending { (u64::MAX - 1).saturating_sub(value) } else { value }
}

fn planned_micros(campaign: &CampaignState, shard: &Shard, now_ms: u64) -> u64 {
    Settings::from(campaign).planned_micros(&shard.week(&campaign.spec.markets), campaign.plan_time_ms(now_ms))
}

/// What one campaign adds to the totals of a list.
pub(super) fn totals(campaign: &CampaignState, shard: &Shard, needs_attention: bool, now_ms: u64) -> ListTotals {
    let spec = &campaign.spec;
    let counters = &campaign.counters;
    ListTotals {
        needing_attention: needs_attention.into(),
        budget_micros: spec.money(spec.budget_micros),
        settled_micros: spec.money(campaign.ledger.settled_micros()),
        planned_micros: spec.money(planned_micros(campaign, shard, now_ms)),
        goal_plays: spec.goal().plays(),
        billed: counters.billed,
        streams: counters.streams,
        saves: counters.saves,
    }
}

pub(super) fn sum(one: ListTotals, other: ListTotals) -> ListTotals {
    let add = |field: fn(&ListTotals) -> u64| field(&one).saturating_add(field(&other));
    ListTotals {
        needing_attention: add(|totals| totals.needing_attention),
        budget_micros: add(|totals| totals.budget_micros),
        settled_micros: add(|totals| totals.settled_micros),
        planned_micros: add(|totals| totals.planned_micros),
        goal_plays: add(|totals| totals.goal_plays),
        billed: add(|totals| totals.billed),
        streams: add(|totals| totals.streams),
        saves: add(|totals| totals.saves),
    }
}
