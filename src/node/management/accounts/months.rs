//! Closes the months of an account when they are final, and answers for them afterwards.
//!
//! Histories expire and campaigns can be renamed, so the lines of a final statement are stored in the account.

use std::{collections::BTreeSet, ops::RangeInclusive};

use andante_api::{
    minor_unit,
    v1::{GetReportResponse, ReportDimension, ReportRow, ReportSummary},
};
use andante_base::{calendar, owners, settings::Currency, work::checkpoint};
use andante_campaign::{
    proto::StatementPart,
    request::admits,
    statement::{self, may_have_expired},
    token::campaign_key,
};
use andante_cluster::ShardId;
use andante_router::peer::v1::{Days, ReadReport, ReadStatements, read_accounts::Query};
use andante_rules::{
    account::{Edit, MONTHS_KEY},
    credit::Credit as _,
};
use prost::Message as _;
use tokio::time::Instant;

use super::{Target, free_plays::with_later_free_plays};
use crate::{
    Management, ReportError,
    counts::{FIRST_DAY, names_of, owed_micros},
    error::ApiError,
    reports::report::Report,
    shard_client::part_of,
};

/// The lines that one command stores.
const PART_LINES: usize = 500;

/// A report that may come from closed months.
pub(crate) struct Statement {
    pub(crate) report: GetReportResponse,
    /// Whether its lines were stored before any history of the month could expire.
    pub(crate) is_preserved: bool,
}

/// The first day of the latest month that is not over everywhere.
pub(super) fn first_open_day(now_ms: u64) -> u32 {
    *calendar::month(statement::last_day_over(now_ms) + 1).start()
}

fn days(days: RangeInclusive<u32>) -> Option<Days> {
    Some(Days { first: *days.start(), last: *days.end() })
}

impl Management {
    /// The time that decides which months are final. It is `None` if this node's clock is not trusted and verified, or
    /// if the cluster has no currency yet. Naming a currency changes a month's rounded amount.
    pub(super) fn closing_ms(&self) -> Option<u64> {
        let clock = &self.topology.clock;
        if !clock.trusted() || !self.has_currency() {
            return None;
        }
        clock.verified_ms()
    }

    pub(crate) fn has_currency(&self) -> bool {
        self.cluster_settings().currency != Currency::UNNAMED
    }

    /// The decimals to which months are rounded. They stay exact while the currency has no name.
    pub(super) fn invoice_decimals(&self) -> Option<u32> {
        let currency = String::from(self.cluster_settings().currency);
        minor_unit::decimals(&currency)
    }

    /// Changes an owner's months, and rounds those that are closed in the same write.
    pub(super) async fn change_months(
        &self,
        owner: &str,
        deadline: Instant,
        change: &(dyn Fn(&mut Edit) + Sync),
    ) -> Result<(), ApiError> {
        let decimals = self.invoice_decimals();
        let change_and_round = |edit: &mut Edit| {
            change(edit);
            decimals.into_iter().for_each(|decimals| edit.round_months(decimals));
            Ok(())
        };
        self.change_account(Target { key: Some(MONTHS_KEY), ..Target::of(owner) }, deadline, &change_and_round).await
    }

    /// Closes an owner's final months. `spellings` are the forms of its name that the caller has seen. Returns when the next
    /// month will be final, if one is over but not final yet.
    pub(super) async fn close_months(
        &self,
        spellings: &[String],
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<u64>, ApiError> {
        let owner = &*owners::normal(&spellings[0]);
        let mut record = self.current_record(owner, deadline).await?;
        spellings.iter().for_each(|spelling| record.add_spelling(spelling));
        let query = ReadReport { owners: names_of(&record), by_owner: true, now_ms, ..ReadReport::default() };
        let first = record.closed_until_day.max(FIRST_DAY);
        let mut until = first_open_day(now_ms);
        let mut next_ms = None;
        let rows = loop {
            if until <= first {
                return Ok(next_ms);
            }
            let by_day =
                ReadReport { days: days(first..=until - 1), detail: ReportDimension::Day.into(), ..query.clone() };
            let report = self.reports.report(by_day, deadline).await?;
            let finality = statement::finality(until - 1, report.summary.unwrap_or_default().final_from_ms, now_ms);
            if finality.is_final {
                break report.rows;
            }
            next_ms = Some(finality.from_ms);
            until = *calendar::month(until - 1).start();
        };
        let days_with_rows = rows.iter().filter_map(|row| calendar::period(&row.key, 0).ok());
        let months: BTreeSet<u32> = days_with_rows.map(|day| *calendar::month(*day.start()).start()).collect();
        for &day in &months {
            Box::pin(self.close_month(owner, day, &query, deadline)).await?;
        }
        // A mistyped name must not get an account.
        if !months.is_empty() || record.closed_until_day > 0 {
            let skip_the_rest = |edit: &mut Edit| {
                edit.record.closed_until_day = edit.record.closed_until_day.max(until);
            };
            self.change_months(owner, deadline, &skip_the_rest).await?;
        }
        Ok(next_ms)
    }

    /// Stores the lines of a final month, and then closes it. Two nodes that do so at once store the same money.
    async fn close_month(&self, owner: &str, day: u32, query: &ReadReport, deadline: Instant) -> Result<(), ApiError> {
        let month = calendar::month(day);
        let by_campaign = ReadReport { days: days(month.clone()), by_campaign: true, ..query.clone() };
        let report = self.reports.report(by_campaign, deadline).await?;
        let mut adjustments = self.accounts.journal(query.owners.clone(), deadline).await?.adjustments;
        adjustments.retain(|adjustment| month.contains(&adjustment.day()));
        adjustments.sort_by(|one, other| (one.at_ms, &one.id).cmp(&(other.at_ms, &other.id)));
        let due_micros = owed_micros(report.summary.and_then(|summary| summary.total).unwrap_or_default());
        let summary =
            ReportSummary { may_be_incomplete: may_have_expired(day, query.now_ms), ..ReportSummary::default() };
        let parts = report.rows.len().div_ceil(PART_LINES);
        for (number, rows) in (0..).zip(report.rows.chunks(PART_LINES)) {
            let lines = GetReportResponse { summary: Some(summary.clone()), rows: rows.to_vec() }.encode_to_vec();
            let store = |edit: &mut Edit| {
                if day >= edit.record.closed_until_day {
                    edit.statement = Some(StatementPart { day, number, lines: lines.clone() });
                    query.owners.iter().for_each(|spelling| edit.record.add_spelling(spelling));
                }
                if number as usize + 1 == parts {
                    edit.close_month(day, due_micros, &adjustments);
                }
            };
            self.change_months(owner, deadline, &store).await?;
        }
        Ok(())
    }

    /// Makes a report. If it is the statement of one month, the owners for whom that month is closed get their stored lines.
    pub(crate) async fn statement(&self, query: ReadReport, deadline: Instant) -> Result<Statement, ReportError> {
        let is_month = |days: &Days| calendar::month(days.first) == (days.first..=days.last);
        let is_plain = query.detail == 0 && query.campaign.is_empty() && query.label.is_empty() && !query.audience;
        let day = query.days.filter(is_month).map(|days| days.first);
        let Some(day) = day.filter(|day| is_plain && *day < first_open_day(query.now_ms)) else {
            return Ok(Statement { report: self.reports.report(query, deadline).await?, is_preserved: false });
        };
        let mut live =
            self.reports.report(ReadReport { by_owner: true, by_campaign: true, ..query.clone() }, deadline).await?;
        let final_from_ms = live.summary.as_ref().map_or(0, |summary| summary.final_from_ms);
        if statement::finality(*calendar::month(day).end(), final_from_ms, query.now_ms).is_final {
            let owners = by_owner(live.rows.iter().map(|row| row.owner.clone()).chain(query.owners.iter().cloned()));
            Box::pin(self.close_now(owners, day, part_of(deadline))).await;
        }
        let parts = Box::pin(self.closed_lines(day, &query.owners, deadline)).await?;
        let mut stored: Vec<ReportRow> = Vec::new();
        let mut is_preserved = true;
        for part in parts {
            checkpoint().await;
            let part = GetReportResponse::decode(&part[..]).unwrap_or_default();
            is_preserved &= part.summary.is_some_and(|summary| !summary.may_be_incomplete);
            stored.extend(part.rows.into_iter().filter(|row| admits(&query.owners, &row.owner)));
        }
        let closed: BTreeSet<&str> = stored.iter().map(|row| &*row.owner).collect();
        let of_closed: Vec<ReportRow> = live.rows.extract_if(.., |row| closed.contains(&*row.owner)).collect();
        is_preserved &= live.rows.is_empty() && !stored.is_empty();
        live.rows.extend(with_later_free_plays(stored, of_closed));
        Ok(Statement { report: Report::regrouped(live, &query).await, is_preserved })
    }

    /// Closes a final month of these owners without waiting for the next round, because whatever a caller has seen as final
    /// must stay. An owner that is not closed by the deadline is answered from the histories.
    async fn close_now(&self, owners: Vec<Vec<String>>, day: u32, deadline: Instant) {
        let Some(now_ms) = self.closing_ms() else { return };
        for spellings in owners.into_iter().take_while(|_| Instant::now() < deadline) {
            checkpoint().await;
            if self.accounts.record(&spellings[0]).closed_until_day <= day
                && let Err(error) = self.close_months(&spellings, now_ms, deadline).await
            {
                tracing::debug!(?error, "a statement is answered from the histories, because it could not be closed");
            }
        }
    }

    /// Reads the stored statement lines of the month that begins on `day`. If `names` is empty, it reads those of all
    /// owners.
    async fn closed_lines(&self, day: u32, names: &[String], deadline: Instant) -> Result<Vec<Vec<u8>>, ReportError> {
        let read = |shards: BTreeSet<ShardId>, keys: RangeInclusive<u64>| {
            let asked = ReadStatements { day, from_owner: *keys.start(), from_number: 0, last_owner: *keys.end() };
            self.accounts.read_shards(shards, Query::Statements(asked), deadline)
        };
        if names.is_empty() {
            return Ok(read((0..self.shards.shard_count()).map(ShardId).collect(), 0..=u64::MAX).await?.statements);
        }
        let mut parts = Vec::new();
        for spellings in by_owner(names.iter().cloned()) {
            let owner = owners::normal(&spellings[0]);
            let key = campaign_key(&owner);
            parts.extend(read([self.accounts.shard_of(&owner)].into(), key..=key).await?.statements);
        }
        Ok(parts)
    }
}

/// Groups names by their normal form.
pub(super) fn by_owner(names: impl Iterator<Item = String>) -> Vec<Vec<String>> {
    let mut names: Vec<(String, String)> = names.map(|name| (owners::normal(&name).into_owned(), name)).collect();
    names.retain(|(owner, _)| owner != owners::DEFAULTS);
    names.sort();
    names.dedup();
    let spellings = |names: &[(String, String)]| names.iter().map(|(_, name)| name.clone()).collect();
    names.chunk_by(|one, other| one.0 == other.0).map(spellings).collect()
}
