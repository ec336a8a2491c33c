//! Notices that the reports of placements have stopped. A broken pipeline concerns many campaigns, and reading a campaign's
//! tokens is costly, so a node examines only a few with many silent ones.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::Remark;
use andante_base::{finding::Kind, words, work::checkpoint};
use andante_campaign::{
    book::CampaignState,
    pacing::{Orphans, Stall},
    proto::Holder,
};
use andante_cluster::NodeId;
use andante_router::topology::Topology;
use tokio::time::{Duration, Instant};

const EXAMINED_MAX: usize = 8;
/// The most allowances with orphans that a node remembers.
const ORPHANS_MAX: usize = 1_024;
/// The rest after each allowance that was read, which keeps this work below a thousandth of a core.
const REST_PER_ALLOWANCE: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(crate) struct Stalls {
    /// The day of its latest tokens, its expired tokens and the key of each campaign to examine.
    chosen: BTreeSet<(u32, u64, u64)>,
    /// The numbers of [`Orphans`], by the end of their allowance's life, its campaign and its number.
    orphans: BTreeMap<(u64, u64, u32), u64>,
    rests_until: Option<Instant>,
    pub(crate) finding: Option<Remark>,
}

impl Stalls {
    /// Takes note of a campaign that this node leads.
    pub(crate) fn consider(&mut self, campaign: &CampaignState, now_ms: u64) {
        if campaign.counters.expired > 0 && campaign.is_eligible(now_ms) {
            let last_day = campaign.terms_so_far().last().map_or(0, |terms| terms.last_day);
            self.chosen.insert((last_day, campaign.counters.expired, campaign.key));
        }
        if self.chosen.len() > EXAMINED_MAX {
            self.chosen.pop_first();
        }
    }

    /// Examines the chosen campaigns, unless the latest examination was too recent for its cost.
    pub(crate) async fn examine(&mut self, topology: &Topology) {
        let chosen = std::mem::take(&mut self.chosen);
        if self.rests_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        let mut rests_until = Instant::now();
        let boot_ids = topology.host.boot_ids();
        let mut stalled = Vec::new();
        for (.., key) in chosen.into_iter().rev() {
            checkpoint().await;
            let Some(shard) = topology.shards.get(topology.host.shard_of(key)) else { continue };
            let book = shard.book();
            let Some(campaign) = book.stored(key).map(|stored| stored.state()) else { continue };
            let orphans = self.orphans_of(&campaign, &boot_ids);
            let (stall, read) = shard.pacer(&campaign).stall(&book, &campaign, &orphans, topology.clock.now_ms());
            rests_until += REST_PER_ALLOWANCE * read as u32;
            stalled.extend(stall.map(|stall| (campaign.spec.name.clone(), stall)));
        }
        self.finding = describe(&stalled);
        self.rests_until = Some(rests_until);
    }

    /// Forgets what concerns the shards that this node has led so far.
    pub(crate) fn change_shards(&mut self) {
        *self = Self { orphans: std::mem::take(&mut self.orphans), ..Self::default() };
    }

    /// A book names the holder of an allowance only until shortly after its closing, so this remembers the orphans.
    fn orphans_of(&mut self, campaign: &CampaignState, boot_ids: &BTreeMap<NodeId, u64>) -> Vec<Orphans> {
        for allowance in campaign.closed.values() {
            let Holder { node_id, boot_id, .. } = allowance.holder;
            let tokens = u64::from(allowance.silent());
            if tokens > 0 && boot_ids.get(&node_id).is_none_or(|latest| boot_id < *latest) {
                self.orphans.insert((allowance.issue_until_ms, campaign.key, allowance.number), tokens);
            }
        }
        while self.orphans.len() > ORPHANS_MAX {
            self.orphans.pop_first();
        }
        let own = self.orphans.iter().filter(|((_, key, _), _)| *key == campaign.key);
        own.map(|((issued_ms, ..), tokens)| Orphans { issued_ms: *issued_ms, tokens: *tokens }).collect()
    }
}

fn describe(stalled: &[(String, Stall)]) -> Option<Remark> {
    let ((name, Stall { since_ms, placements }), others) = stalled.split_first()?;
    let others = match others.len() as u64 {
        0 => String::new(),
        count => format!(" The same is true of at least {}.", words::counted(count, "other campaign")),
    };
    let text = format!(
        "reports have stopped: {placements} placements of the campaign {name:?} since about {} have had none in time, so their \
         plays do not bill.{others} Check the service or the job that reports outcomes",
        words::moment(*since_ms)
    );
    Some(Kind::ReportsStopped.remark(text, ""))
}
