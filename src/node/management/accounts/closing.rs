//! The leader of the first shard closes the final months of all owners, and says when that is overdue.

use std::{collections::BTreeMap, ops::Range, pin::pin, sync::Arc};

use andante_api::v1::Remark;
use andante_base::{
    calendar,
    finding::Kind,
    records::OwnerRecord,
    work::{Job, checkpoint},
};
use andante_campaign::{
    day::{DAY_MS, HOUR_MS},
    statement,
};
use andante_cluster::ShardId;
use andante_router::peer::v1::{Days, ReadReport};
use andante_rules::account::Edit;
use tokio::time::{Duration, Instant};

use super::{
    months::{by_owner, first_open_day},
    upkeep::WAIT_MAX,
};
use crate::{
    Management,
    chores::{Chore, cause_of},
    counts::FIRST_DAY,
    error::ApiError,
};

/// The longest wait for a report about all owners.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(300);
/// The first wait before closing is tried again, after a failure or while a shard has not ended a late window yet.
const RETRY_MS: u64 = 200;
/// Finding the owners to close reads every history, so that happens at most this often.
const SEARCH_EVERY_MS: u64 = HOUR_MS;
/// A round ends when its failures have taken this long, because a shard is probably down.
const FAILING_MAX: Duration = Duration::from_secs(30);
/// A month is overdue this long after it should have become final.
const OVERDUE_AFTER_MS: u64 = 6 * HOUR_MS;

pub(crate) struct Closing {
    management: Arc<Management>,
    /// The times between which nothing is to do. A clock that is corrected can fall below them.
    idle_ms: Range<u64>,
    /// The decimals of invoices and the number of restores that those times rest on.
    basis: (Option<u32>, usize),
    retry_ms: u64,
    owners: Owners,
    /// The result of the latest search.
    result: Result<(), String>,
    /// A day of the oldest month that is not closed for all owners, and when it should be.
    next_month: Option<(u32, u64)>,
}

impl Chore for Closing {
    const NAME: &str = "month_closing";
    const WHAT: &str = "closing months";

    fn new(management: Arc<Management>) -> Self {
        Self {
            management,
            idle_ms: 0..0,
            basis: (None, 0),
            retry_ms: RETRY_MS,
            owners: Owners::default(),
            result: Ok(()),
            next_month: None,
        }
    }

    async fn round(&mut self, job: &Arc<Job>) -> Result<(), String> {
        let management = self.management.clone();
        if !management.does_upkeep() {
            *self = Self::new(management);
            return Ok(());
        }
        if self.next_month.is_none() {
            self.next_month = management.topology.clock.verified_ms().map(|now_ms| self.open_month(now_ms));
        }
        let Some(now_ms) = management.closing_ms() else { return Ok(()) };
        let losses =
            management.topology.shards.get(ShardId(0)).map_or(0, |first| first.book().journal_of(&[]).lost.len());
        let basis = (management.invoice_decimals(), losses);
        if std::mem::replace(&mut self.basis, basis) != basis || !self.idle_ms.contains(&now_ms) {
            let searched = job.run(pin!(self.search(now_ms))).await;
            let next_ms = *searched.as_ref().unwrap_or(&now_ms);
            self.retry_ms = if next_ms > now_ms { RETRY_MS } else { (2 * self.retry_ms).min(SEARCH_EVERY_MS / 6) };
            self.idle_ms = now_ms.saturating_sub(DAY_MS)..next_ms.max(now_ms + self.retry_ms);
            self.result = searched.map(drop);
        }
        self.result.clone()
    }

    fn finding(&self) -> Option<Remark> {
        let management = &self.management;
        let (day, due_ms) = self.next_month?;
        let is_used = management.accounts.are_used() || management.topology.catalog.campaigns() > 0;
        if !is_used || management.topology.clock.wall_ms() < due_ms + OVERDUE_AFTER_MS {
            return None;
        }
        let month = calendar::date(day).strftime("%Y-%m");
        if !management.has_currency() {
            let text = format!("closing the month {month} is overdue: the cluster has no currency");
            return Some(Kind::MonthOverdue.remark(text, "andante cluster setup"));
        }
        let cause = match &self.result {
            _ if management.closing_ms().is_none_or(|now_ms| now_ms < due_ms) => "the clock is not confirmed",
            Err(cause) => cause,
            Ok(()) => "a shard still accepts its late plays, as it does for some minutes after an outage",
        };
        Some(Kind::MonthOverdue.remark(format!("closing the month {month} is overdue: {cause}"), ""))
    }
}

impl Closing {
    /// The first month that is not over at this time, and when the cluster's late window lets it close.
    fn open_month(&self, now_ms: u64) -> (u32, u64) {
        let last = *calendar::month(first_open_day(now_ms)).end();
        (last, statement::finality(last, 0, now_ms).from_ms + self.management.cluster_settings().late_window_ms)
    }

    /// Closes the final months of all owners. Returns when the next search is due.
    async fn search(&mut self, now_ms: u64) -> Result<u64, String> {
        let management = &self.management.clone();
        management.accounts.catch_up_all(Instant::now() + WAIT_MAX).await.map_err(|error| error.to_string())?;
        let corrected = Box::pin(correct_closed_months(management)).await.map_err(cause_of);
        let until = first_open_day(now_ms);
        let mut next_ms = statement::finality(*calendar::month(until).end(), 0, now_ms).from_ms;
        let Some(last) = until.checked_sub(1).filter(|last| *last >= FIRST_DAY) else { return Ok(next_ms) };
        let query =
            ReadReport { days: Some(Days { first: FIRST_DAY, last }), by_owner: true, now_ms, ..ReadReport::default() };
        let report = management.reports.report(query, Instant::now() + REPORT_WAIT_MAX).await;
        let report = report.map_err(|error| error.to_string())?;
        let finality = statement::finality(last, report.summary.unwrap_or_default().final_from_ms, now_ms);
        self.next_month = Some((last, finality.from_ms));

        let mut owners = by_owner(report.rows.into_iter().map(|row| row.owner));
        owners.retain(|spellings| management.accounts.record(&spellings[0]).closed_until_day < until);
        let close = |spellings: Vec<String>| async move {
            Box::pin(management.close_months(&spellings, now_ms, Instant::now() + WAIT_MAX)).await.map_err(cause_of)
        };
        self.owners.close_each(owners, now_ms, close).await?;
        match finality.is_final {
            true => self.next_month = Some(self.open_month(now_ms)),
            false => next_ms = next_ms.min(finality.from_ms),
        }
        let first_due_ms =
            self.owners.waiting.values().min().map_or(u64::MAX, |due_ms| (*due_ms).max(now_ms + SEARCH_EVERY_MS));
        corrected.map(|()| next_ms.min(first_due_ms))
    }
}

/// What earlier searches have learned about single owners.
#[derive(Default)]
struct Owners {
    /// When the owners whose last month is not final yet are due.
    waiting: BTreeMap<String, u64>,
    /// When each owner has last failed. Such owners come last, so that they stop no other.
    failed: BTreeMap<String, u64>,
}

impl Owners {
    /// `close` gets the spellings of an owner, and returns when its next month is due.
    async fn close_each<F: Future<Output = Result<Option<u64>, String>>>(
        &mut self,
        mut owners: Vec<Vec<String>>,
        now_ms: u64,
        close: impl Fn(Vec<String>) -> F,
    ) -> Result<(), String> {
        self.waiting.retain(|_, due_ms| *due_ms > now_ms);
        owners.retain(|spellings| !self.waiting.contains_key(&spellings[0]));
        owners.sort_by_key(|spellings| self.failed.get(&spellings[0]).copied());
        let mut result = Ok(());
        let mut failing = Duration::ZERO;
        for spellings in owners {
            checkpoint().await;
            let owner = &spellings[0];
            let began = Instant::now();
            match close(spellings.clone()).await {
                Ok(due_ms) => {
                    self.failed.remove(owner);
                    self.waiting.extend(due_ms.map(|due_ms| (owner.clone(), due_ms)));
                }
                Err(cause) => {
                    self.failed.insert(owner.clone(), now_ms);
                    result = Err(format!("for the owner {owner:?}, {cause}"));
                    failing += began.elapsed();
                }
            }
            if failing >= FAILING_MAX {
                break;
            }
        }
        result
    }
}

/// Rounds the months that were closed exactly, and reopens those that were closed by a clock which an operator has since
/// set back.
async fn correct_closed_months(management: &Management) -> Result<(), ApiError> {
    // A clock that is merely behind does not lower the measured time.
    let clock = &management.topology.clock;
    let latest_ms = clock.agreed_ms().max(clock.measured_ms().unwrap_or(0));
    let from_day = first_open_day(latest_ms + DAY_MS);
    let is_ahead = |record: &OwnerRecord| record.closed_until_day > from_day;
    let rounds = management.invoice_decimals().is_some();
    let is_due =
        |record: &OwnerRecord| is_ahead(record) || rounds && record.rounded_until_day < record.closed_until_day;
    let mut result = Ok(());
    for record in management.accounts.page("", usize::MAX, is_due) {
        checkpoint().await;
        let reopen = |edit: &mut Edit| edit.reopen_months(from_day);
        match management.change_months(&record.name, Instant::now() + WAIT_MAX, &reopen).await {
            Ok(()) if is_ahead(&record) => {
                tracing::warn!(owner = record.name, "months that lie in the future were reopened")
            }
            Ok(()) => {}
            // One full account must not hold up the others.
            Err(error @ ApiError::Write(crate::WriteError::Full { .. })) => result = Err(error),
            Err(error) => return Err(error),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_owner_that_fails_quickly_or_slowly_is_named_and_stops_no_other() {
        for (fails_after, searches) in [(Duration::ZERO, 1), (FAILING_MAX, 2)] {
            let closed = &RefCell::new(Vec::new());
            let close = |spellings: Vec<String>| async move {
                if spellings[0] == "a" {
                    tokio::time::sleep(fails_after).await;
                    return Err("it is full".to_owned());
                }
                closed.borrow_mut().extend(spellings);
                Ok(None)
            };
            let mut owners = Owners::default();
            for now_ms in 0..searches {
                let result =
                    owners.close_each(by_owner(["a", "b", "c"].map(String::from).into_iter()), now_ms, close).await;
                assert_eq!(result, Err("for the owner \"a\", it is full".to_owned()));
            }
            assert_eq!(*closed.borrow(), ["b", "c"]);
        }
    }
}
