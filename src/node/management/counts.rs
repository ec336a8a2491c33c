//! Reads what an owner has booked from all shards. [`credit`](andante_rules::credit) explains the steps.

use std::{collections::BTreeMap, sync::Arc};

use andante_api::v1::{ReportDimension, ReportFigures, ReportRow};
use andante_base::{
    calendar, owners,
    records::{OwnerCount, OwnerRecord, OwnerSpend},
};
use andante_campaign::{
    day::DAY_MS,
    history::FOLDED_DAY,
    proto::{Adjustment, Campaign, Exposure, Fence, Spec, command::Kind},
};
use andante_cluster::ShardId;
use andante_router::peer::v1::{Days, ReadReport};
use andante_rules::{credit::Credit as _, level_5::Level5Credit as _, open_budget::open_budget_micros};
use futures::future::try_join_all;
use tokio::time::{Instant, timeout_at};

use super::{ListFilter, ListQuery, Management, ReadError, ReportError, WriteError, shard_client::unavailable};

/// The campaigns that are read at once.
const PAGE_CAMPAIGNS: usize = 1_000;
/// The owners whose adjustments are read at once.
const BALANCES_AT_ONCE: usize = 1_000;
/// A campaign's date can be one day ahead of UTC, and another node's clock may be ahead too.
const DAYS_AHEAD: u32 = 2;
/// The first real day. The one before it stands for the days that an opt-in part has added up.
pub(crate) const FIRST_DAY: u32 = FOLDED_DAY + 1;

impl Management {
    /// Raises the fence of every shard. Returns the highest fence that a shard has afterwards.
    pub async fn raise_fences(&self, stamp: u64, deadline: Instant) -> Result<u64, WriteError> {
        let shards = (0..self.topology.shards.count() as u32).map(ShardId);
        // A fence is idempotent, and a write with an id is retried while its result is unknown.
        let raise = |shard| self.shards.write(shard, Kind::Fence(Fence { stamp }), "fence", deadline);
        Ok(try_join_all(shards.map(raise)).await?.iter().map(|reply| reply.fence).fold(stamp, u64::max))
    }

    /// Reads the ledgers of an owner's campaigns, in whatever form an earlier release has stored the owner's name.
    async fn ledgers_of(&self, owner: &str, deadline: Instant) -> Result<Vec<Arc<Campaign>>, ReadError> {
        let owners = vec![owners::normal(owner).into_owned()];
        let filter = ListFilter { owners, any_spelling: true, ..ListFilter::default() };
        let mut query = ListQuery { filter, limit: PAGE_CAMPAIGNS, ledgers_only: true, ..ListQuery::default() };
        let mut ledgers = Vec::new();
        loop {
            let page = self.campaigns.list(&query, deadline).await?;
            ledgers.extend(page.views.into_iter().map(|view| view.campaign));
            let Some(last) = page.next else { return Ok(ledgers) };
            query.after = last;
        }
    }

    /// Adds an owner's campaigns to an empty count, and `with_money` also their open budgets and its debts. Also returns the
    /// other forms of its name.
    pub async fn count(
        &self,
        record: &OwnerRecord,
        mut count: OwnerCount,
        with_money: bool,
        deadline: Instant,
    ) -> Result<(OwnerCount, Vec<String>), ReadError> {
        let mut record = record.clone();
        let campaigns = self.ledgers_of(&record.name, deadline).await?;
        for campaign in &campaigns {
            count.campaigns += 1;
            if let Some(spec) = &campaign.spec {
                record.add_spelling(&spec.owner);
            }
        }
        if !with_money {
            return Ok((count, record.spellings));
        }
        let today = (count.at_ms / DAY_MS) as u32;
        // Such a record is still in the directory, until the migration gives its owner an account.
        let is_at_level_5 = record.credit_limit_micros.is_some();
        let first = if is_at_level_5 { record.first_recent_day(today) } else { record.closed_until_day };
        let owed = self.owed(&record, first, count.at_ms, deadline).await?;
        count.unspent_micros = owed.former_open_micros;
        for campaign in &campaigns {
            let Some(spec) = &campaign.spec else { continue };
            let exposure = owed.exposures.get(&spec.name).copied().unwrap_or_default();
            let open_micros = open_budget_micros(campaign, spec, exposure, count.at_ms);
            count.unspent_micros = count.unspent_micros.saturating_add(open_micros);
        }
        let mut spend = match is_at_level_5 {
            true => record.spend(&owed.days, today),
            false => OwnerSpend { micros: record.closed_micros.saturating_add(owed.sum()), ..OwnerSpend::default() },
        };
        spend.uninvoiced_micros = spend.micros;
        if !is_at_level_5 {
            let balance_micros = self.balances(std::slice::from_ref(&record), deadline).await?[0];
            spend.uninvoiced_micros = spend.micros.saturating_sub(balance_micros).saturating_sub(record.paid_micros);
        }
        Ok((OwnerCount { spend: Some(spend), ..count }, record.spellings))
    }

    /// The balance of each owner's journal. The adjustments of open months are not in its record.
    pub(crate) async fn balances(&self, records: &[OwnerRecord], deadline: Instant) -> Result<Vec<i64>, ReadError> {
        let mut balances = Vec::new();
        for records in records.chunks(BALANCES_AT_ONCE) {
            let journal = self.accounts.journal(records.iter().flat_map(names_of).collect(), deadline).await?;
            let mut by_owner: BTreeMap<_, Vec<&Adjustment>> = BTreeMap::new();
            for adjustment in &journal.adjustments {
                by_owner.entry(owners::normal(&adjustment.owner)).or_default().push(adjustment);
            }
            for record in records {
                let own = by_owner.get(&*record.name).into_iter().flatten();
                let open = own.filter(|one| one.day() >= record.closed_until_day).map(|one| one.amount_micros);
                balances.push(open.fold(record.closed_micros.saturating_sub(record.paid_micros), i64::saturating_add));
            }
        }
        Ok(balances)
    }

    /// Reads the exposure of the campaign that is to get these settings.
    pub(crate) async fn exposure(&self, new: &Spec, now_ms: u64, deadline: Instant) -> Result<Exposure, ReportError> {
        let campaign = new.name.clone();
        let owners = vec![new.owner.clone()];
        let query = ReadReport { campaign, owners, now_ms, exposures: true, ..ReadReport::default() };
        Ok(self.reports.collect(&query, deadline).await?.exposures.remove(&new.name).unwrap_or_default())
    }

    /// Reads what an owner owes for each day from `first` on. `verified_ms` decides which late windows are over.
    pub(crate) async fn owed(
        &self,
        record: &OwnerRecord,
        first: u32,
        verified_ms: u64,
        deadline: Instant,
    ) -> Result<Owed, ReadError> {
        let first = first.max(FIRST_DAY);
        let last = first.max((self.topology.clock.now_ms() / DAY_MS) as u32) + DAYS_AHEAD;
        let days = Some(Days { first, last });
        let detail = ReportDimension::Day.into();
        let query = ReadReport {
            owners: names_of(record),
            days,
            detail,
            exposures: true,
            now_ms: verified_ms,
            ..ReadReport::default()
        };
        let mut report = self.reports.collect(&query, deadline).await.map_err(|error| match error {
            ReportError::Read(error) => error,
            other => unavailable(other.to_string()),
        })?;
        let former_open_micros = report.former_open_micros;
        let exposures = std::mem::take(&mut report.exposures);
        let owed = |row: &ReportRow| Some((*calendar::period(&row.key, 0).ok()?.start(), owed_micros(row.figures?)));
        Ok(Owed {
            days: report.finish(&query).await.rows.iter().filter_map(owed).collect(),
            former_open_micros,
            exposures,
        })
    }

    /// The credit limit in the default terms.
    pub(crate) fn default_limit_micros(&self) -> Option<i64> {
        self.accounts.record(owners::DEFAULTS).limit_micros
    }

    /// The time by which credit returns.
    pub(crate) async fn verified_ms(&self, deadline: Instant) -> Result<u64, ReadError> {
        let verified = timeout_at(deadline, self.topology.clock.until_verified()).await;
        verified.map_err(|_| unavailable("this node is new, and no other node has told it the time yet".into()))
    }
}

/// What an owner owes for the days that are not closed.
pub(crate) struct Owed {
    /// The money of each day, in order.
    pub(crate) days: Vec<(u32, i64)>,
    /// What its placements can still bill in campaigns that now belong to others.
    former_open_micros: u64,
    /// The exposures of its present campaigns by name.
    exposures: BTreeMap<String, Exposure>,
}

impl Owed {
    pub(crate) fn sum(&self) -> i64 {
        self.days.iter().fold(0, |sum, (_, micros)| sum.saturating_add(*micros))
    }
}

/// All forms of an owner's name.
pub(crate) fn names_of(record: &OwnerRecord) -> Vec<String> {
    record.spellings.iter().chain([&record.name]).cloned().collect()
}

pub(crate) fn owed_micros(figures: ReportFigures) -> i64 {
    figures.spent_micros.wrapping_sub(figures.credited_micros).cast_signed()
}
