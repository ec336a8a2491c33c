//! Compares the final months with the books.

use andante_api::v1::{self, ReportDimension};
use andante_campaign::day::DAY_MS;

use super::{
    Accountant,
    books::{Month, OWNERS},
};
use crate::{
    clock::true_now_ms,
    workloads::caller::{Checked, equal},
};

/// The manual promises the records of opt-ins for this time.
const OPT_INS_KEPT_MS: u64 = 490 * DAY_MS;
/// A history is kept for at least this time.
const HISTORY_KEPT_MS: u64 = 365 * DAY_MS;

impl Accountant<'_> {
    pub(super) async fn audit(&mut self) -> Checked {
        if !self.caller.get(&v1::GetServerInfoRequest::default()).await?.currency.is_empty() {
            self.books.accounts.iter_mut().for_each(|account| account.round());
        }
        for (owner, name) in OWNERS.into_iter().enumerate() {
            self.check_credit(owner).await?;
            // The cluster must close the month before anyone asks for its statement.
            let balance =
                async || Ok(self.read_journal(owner).await?.entries.last().map_or(0, |last| last.balance_micros));
            self.caller
                .expect(&format!("the balance of {name}"), self.books.accounts[owner].balance_micros(), balance)
                .await?;
            self.check_sum(owner).await?;
            self.check_groupings(owner).await?;
            for visit in 0..self.earlier.len() {
                self.check_statement(owner, visit).await?;
            }
        }
        for visit in &self.earlier {
            let (rows, warns) = self.export(&visit.month, Some(visit.evening_ms)).await?;
            let is_old = visit.evening_ms + OPT_INS_KEPT_MS < true_now_ms() + 31 * DAY_MS;
            if !(is_old && warns) {
                equal(&format!("the opt-ins of {}", visit.month), &rows, &visit.opt_ins)?;
            }
        }
        Ok(())
    }

    pub(super) async fn read_report(
        &self,
        owner: usize,
        month: &str,
        by: ReportDimension,
    ) -> Checked<v1::GetReportResponse> {
        let request = v1::GetReportRequest {
            period: month.into(),
            owner: OWNERS[owner].into(),
            group_by: vec![by.into()],
            ..Default::default()
        };
        self.caller.get(&request).await
    }

    /// Every grouping of the latest closed month has the same totals.
    async fn check_groupings(&self, owner: usize) -> Checked {
        use ReportDimension::{Artist, Campaign, Day, Owner, Track};
        let Some(visit) = self.earlier.last() else { return Ok(()) };
        let month = &visit.month;
        let is_final = async || Ok(self.read_report(owner, month, Owner).await?.summary.unwrap_or_default().is_final);
        self.caller.expect(&format!("whether {month} is final"), true, is_final).await?;
        let expected = self.books.accounts[owner].months.get(month).copied().unwrap_or_default();
        for by in [Day, Track, Artist, Owner, Campaign] {
            let total = self.read_report(owner, month, by).await?.summary.and_then(|summary| summary.total);
            let what = format!("the totals of {} in {month} by {by:?}", OWNERS[owner]);
            equal(&what, &Month::from(total.unwrap_or_default()), &expected)?;
        }
        Ok(())
    }

    /// A final statement never changes, and warns only if a disaster may have lost a part of it.
    async fn check_statement(&mut self, owner: usize, position: usize) -> Checked {
        let month = self.earlier[position].month.clone();
        let what = format!("the statement of {} for {month}", OWNERS[owner]);
        let report = self.read_report(owner, &month, ReportDimension::Campaign).await?;
        let summary = report.summary.unwrap_or_default();
        let due_micros = Month::from(summary.total.unwrap_or_default()).due_micros;
        equal(&what, &due_micros, &self.books.accounts[owner].month(&month).due_micros)?;
        // A recovery cannot tell since when an idle shard has had no writes.
        let may_warn = due_micros == 0 || self.earlier[position..].iter().any(|visit| visit.had_disaster);
        let visit = &mut self.earlier[position];
        let warns_rightly = if summary.may_be_incomplete { may_warn } else { !visit.had_disaster };
        if !summary.is_final || !warns_rightly {
            return Err(format!("{what} is not final or has the wrong warning: {summary:?}"));
        }
        // Only the histories have the free plays that came after the month was closed.
        let has_history = true_now_ms() < visit.evening_ms + HISTORY_KEPT_MS;
        let has_money =
            |row: &v1::ReportRow| row.figures.is_some_and(|figures| figures.spent_micros + figures.credited_micros > 0);
        let fixed =
            |rows: &[v1::ReportRow]| Vec::from_iter(rows.iter().filter(|row| has_history || has_money(row)).cloned());
        let first = visit.statements[owner].get_or_insert_with(|| report.rows.clone());
        equal(&what, &fixed(&report.rows), &fixed(first))
    }
}
