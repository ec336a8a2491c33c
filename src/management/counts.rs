//! Reads what an owner has booked from all shards. [`credit`](andante_base::owners::credit) explains the steps.

use andante_api::v1::{ReportDimension, ReportRow};
use andante_base::{
    calendar, owners,
    records::{OwnerCount, OwnerRecord},
};
use andante_campaign::{
    day::DAY_MS,
    proto::{Fence, command::Kind},
};
use andante_cluster::ShardId;
use andante_router::peer::v1::{Days, ReadReport};
use futures::future::try_join_all;
use tokio::time::Instant;

use super::{
    CampaignView, ListFilter, ListQuery, Management, ReadError, ReportError, WriteError, shard_client::unavailable,
};

/// The campaigns that are read at once.
const PAGE_CAMPAIGNS: usize = 1_000;
/// A campaign's date can be one day ahead of UTC, and another node's clock may be ahead too.
const DAYS_AHEAD: u32 = 2;

impl Management {
    /// Raises the fence of every shard. Returns the highest fence that a shard has afterwards.
    pub async fn raise_fences(&self, stamp: u64, deadline: Instant) -> Result<u64, WriteError> {
        let shards = (0..self.topology.shards.count() as u32).map(ShardId);
        // A fence is idempotent, and a write with an id is retried while its result is unknown.
        let raise = |shard| self.shards.write(shard, Kind::Fence(Fence { stamp }), "fence", deadline);
        Ok(try_join_all(shards.map(raise)).await?.iter().map(|reply| reply.fence).fold(stamp, u64::max))
    }

    /// Visits all campaigns of these owners in the order of their names, in whatever form an earlier release has stored
    /// the owner's name.
    pub(crate) async fn for_each_of(
        &self,
        owners: Vec<String>,
        deadline: Instant,
        mut visit: impl FnMut(&CampaignView) + Send,
    ) -> Result<(), ReadError> {
        if owners.is_empty() {
            return Ok(());
        }
        let owners = owners.iter().map(|owner| owners::normal(owner).into_owned()).collect();
        let filter = ListFilter { owners, any_spelling: true, ..ListFilter::default() };
        let mut query = ListQuery { filter, limit: PAGE_CAMPAIGNS, ..ListQuery::default() };
        loop {
            let page = self.campaigns.list(&query, deadline).await?;
            page.views.iter().for_each(&mut visit);
            let Some(last) = page.next else { return Ok(()) };
            query.after = last;
        }
    }

    /// Adds an owner's campaigns to an empty count, and its spend if it has a credit limit. Also returns the other forms
    /// of its name.
    pub async fn count(
        &self,
        record: &OwnerRecord,
        mut count: OwnerCount,
        deadline: Instant,
    ) -> Result<(OwnerCount, Vec<String>), ReadError> {
        let mut record = record.clone();
        self.for_each_of(vec![record.name.clone()], deadline, |view| {
            count.add(&view.campaign);
            view.campaign.spec.iter().for_each(|spec| record.add_spelling(&spec.owner));
        })
        .await?;
        if record.credit_limit_micros.is_none() {
            return Ok((count, record.spellings));
        }
        let owners = record.spellings.iter().chain([&record.name]).cloned().collect();
        let (now_ms, today) = (self.topology.clock.now_ms(), (count.at_ms / DAY_MS) as u32);
        let first = record.first_recent_day(today);
        let last = first.max((now_ms / DAY_MS) as u32) + DAYS_AHEAD;
        let (days, detail) = (Some(Days { first, last }), ReportDimension::Day.into());
        let report =
            self.reports.report(ReadReport { owners, days, detail, now_ms, ..ReadReport::default() }, deadline).await;
        let report = report.map_err(|error| match error {
            ReportError::Read(error) => error,
            other => unavailable(other.to_string()),
        })?;
        let owed = |row: &ReportRow| {
            let (day, figures) = (calendar::period(&row.key, today).ok()?, row.figures?);
            Some((*day.start(), figures.spent_micros.wrapping_sub(figures.credited_micros).cast_signed()))
        };
        let owed: Vec<(u32, i64)> = report.rows.iter().filter_map(owed).collect();
        Ok((OwnerCount { spend: Some(record.spend(&owed, today)), ..count }, record.spellings))
    }
}
