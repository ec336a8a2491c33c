//! Notices that the reports of placements have stopped. A broken pipeline concerns many campaigns, and reading a campaign's
//! tokens is costly, so a node examines only a few with many silent ones.

use std::collections::BTreeSet;

use andante_api::v1::Remark;
use andante_base::{finding::Kind, words, work::checkpoint};
use andante_campaign::{book::CampaignState, pacing::Stall};
use andante_router::topology::Topology;
use tokio::time::{Duration, Instant};

const EXAMINED_MAX: usize = 8;
/// The rest after each allowance that was read, which keeps this work below a thousandth of a core.
const REST_PER_ALLOWANCE: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(crate) struct Stalls {
    /// The day of its latest tokens, its expired tokens and the key of each campaign to examine.
    chosen: BTreeSet<(u32, u64, u64)>,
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
        self.finding = None;
        for (.., key) in chosen.into_iter().rev() {
            checkpoint().await;
            let Some(shard) = topology.shards.get(topology.host.shard_of(key)) else { continue };
            let book = shard.book();
            let Some(campaign) = book.stored(key).map(|stored| stored.state()) else { continue };
            let (stall, read) = shard.pacer(&campaign).stall(&book, &campaign, topology.clock.now_ms());
            rests_until += REST_PER_ALLOWANCE * read as u32;
            if let Some(Stall { since_ms, placements }) = stall {
                let text = format!(
                    "reports have stopped: {placements} placements of the campaign {:?} since {} have had none, so their \
                     plays do not bill. Check the service or the job that reports outcomes",
                    campaign.spec.name,
                    words::moment(since_ms)
                );
                self.finding = Some(Kind::ReportsStopped.remark(text, ""));
                break;
            }
        }
        self.rests_until = Some(rests_until);
    }
}
