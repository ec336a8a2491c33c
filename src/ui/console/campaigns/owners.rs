//! The table for a month's close, which has every owner with its amount due, its balance and its free credit.

use std::{cmp::Reverse, collections::BTreeMap};

use andante_api::v1::{
    GetOwnerRequest, GetReportRequest, ListOwnersRequest, ListOwnersResponse, Owner, ReportDimension, Role,
};
use andante_client::CallError;
use andante_formats::value::{clean, fold};
use andante_ui_shared::{
    failure::Failure,
    report::{self, Report, due_micros},
    terms,
};
use askama::Template;
use axum::http::StatusCode;
use serde::Serialize;

use super::{
    PART_MAX, aside, csv_file, dates, dialect,
    figures::Figure,
    period::{self, PeriodForm},
    read_report,
};
use crate::{
    amounts::Amounts,
    fields::link,
    layout::is_label,
    missing::{Missing, shard_outage, unless_down, within},
    problem::Problem,
    text::{self, count},
    visit::{Answer, Section, Visit},
};

/// A page has few owners, because computing each one's free credit asks every shard.
const PAGE_OWNERS: usize = 50;

/// The JSON of `andante report`, and the page of `ListOwners` that a seller gets.
#[derive(Serialize)]
struct Data {
    #[serde(flatten)]
    report: Option<Report>,
    accounts: Option<ListOwnersResponse>,
}

#[derive(Template)]
#[template(path = "campaigns/owners.html")]
struct Page {
    is_seller: bool,
    may_upload: bool,
    form: PeriodForm,
    missing: Vec<String>,
    period: String,
    search: String,
    is_by_due: bool,
    is_by_debt: bool,
    /// The days in words. It is empty if the report could not be read.
    days: String,
    figures: Vec<Figure>,
    rows: Vec<Row>,
    /// The file with commas, and the one with semicolons.
    files: [String; 2],
    first_page: Option<String>,
    next_page: Option<String>,
    command: String,
}

struct Row {
    name: String,
    link: String,
    /// What the seller should notice about the owner.
    flags: Vec<&'static str>,
    streams: String,
    due: String,
    statement_link: String,
    /// It is `None` if nothing was billed or credited.
    is_final: Option<bool>,
    balance: String,
    free_credit: String,
}

/// What an owner has in the period.
#[derive(Clone, Copy, Default)]
struct Sum {
    streams: u64,
    due_micros: i64,
    has_money: bool,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let request = GetReportRequest { period: period::chosen(&visit.query), ..Default::default() };
    let (report, accounts) = tokio::join!(
        Box::pin(read_report(&visit, vec![ReportDimension::Owner], request)),
        Box::pin(read_accounts(&visit))
    );
    let accounts = match &report {
        Ok(report) if is_by_due(&visit) => Box::pin(read_by_due(&visit, report)).await,
        _ => accounts,
    };
    let mut missing = Missing::of(&visit);
    let (report, refusal) = match report {
        Err(problem) if visit.query.wants_json() => return Err(problem),
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => (None, Some(problem)),
        report => (missing.note_unless_refused("the spend by owner", report)?, None),
    };
    // Without the report, the same outage has already been named.
    let accounts =
        if report.is_some() { missing.note("the accounts", accounts).flatten() } else { accounts.ok().flatten() };
    aside(move || {
        let data = Data { report, accounts };
        let page = page(&visit, &data, missing.into_messages(), refusal.as_ref());
        page.form.finish(visit.show(Section::Owners, "Owners", &page, &data))
    })
    .await
}

async fn read_accounts(visit: &Visit) -> Result<Option<ListOwnersResponse>, Problem> {
    if !visit.may(Role::Seller) || is_by_due(visit) {
        return Ok(None);
    }
    if is_by_debt(visit) {
        return within(PART_MAX, Box::pin(read_debtors(visit))).await.map(Some);
    }
    let request = ListOwnersRequest {
        page_size: PAGE_OWNERS as u32,
        page_token: visit.query.get("after").to_owned(),
        search: visit.query.get("search").to_owned(),
        all_known: true,
        with_usage: true,
        ..Default::default()
    };
    within(PART_MAX, unless_down(visit.client.list_owners(request), shard_outage(visit))).await.map(Some)
}

/// Whether the table has only the owners with a statement, with the largest amount first.
fn is_by_due(visit: &Visit) -> bool {
    visit.query.get("order") == "due"
}

/// The owners of such a page, and the value of `after` for the next one.
fn by_due<'a>(visit: &Visit, sums: &'a BTreeMap<String, Sum>) -> (Vec<&'a str>, Option<String>) {
    let skipped = visit.query.get("after").parse().unwrap_or(0);
    let search = fold(visit.query.get("search"));
    let mut all: Vec<_> = sums.iter().filter(|(name, sum)| sum.has_money && fold(name).contains(&search)).collect();
    all.sort_by_key(|(_, sum)| Reverse(sum.due_micros));
    let names = all.iter().skip(skipped).take(PAGE_OWNERS).map(|(name, _)| name.as_str()).collect();
    let next = skipped.saturating_add(PAGE_OWNERS);
    (names, (next < all.len()).then(|| next.to_string()))
}

async fn read_by_due(visit: &Visit, report: &Report) -> Result<Option<ListOwnersResponse>, Problem> {
    if !visit.may(Role::Seller) {
        return Ok(None);
    }
    let sums = sums(Some(report));
    within(PART_MAX, unless_down(read_each(visit, by_due(visit, &sums).0), shard_outage(visit))).await.map(Some)
}

/// Whether the table has only the owners with a positive balance, with the largest one first.
fn is_by_debt(visit: &Visit) -> bool {
    visit.query.get("order") == "debt" && visit.may(Role::Seller)
}

async fn read_debtors(visit: &Visit) -> Result<ListOwnersResponse, Failure> {
    let all = terms::debtors(&visit.client, visit.query.get("search")).await?.owners;
    let skipped: usize = visit.query.get("after").parse().unwrap_or(0);
    let names = all.iter().skip(skipped).take(PAGE_OWNERS).map(|owner| &*owner.name).collect();
    let mut accounts = read_each(visit, names).await?;
    if skipped.saturating_add(PAGE_OWNERS) < all.len() {
        accounts.next_page_token = (skipped + PAGE_OWNERS).to_string();
    }
    Ok(accounts)
}

async fn read_each(visit: &Visit, names: Vec<&str>) -> Result<ListOwnersResponse, CallError> {
    let mut accounts = ListOwnersResponse::default();
    for name in names {
        let got = visit.client.get_owner(GetOwnerRequest { owner: name.to_owned(), with_usage: true }).await?;
        let usage = got.usage.unwrap_or_default();
        accounts.balances_micros.insert(name.to_owned(), usage.balance_micros());
        accounts.usages.insert(name.to_owned(), usage);
        accounts.owners.extend(got.owner);
    }
    Ok(accounts)
}

/// An earlier release may have stored several forms of one name.
fn sums(report: Option<&Report>) -> BTreeMap<String, Sum> {
    let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
    for row in report.iter().flat_map(|report| &report.rows) {
        let sum = sums.entry(clean(&row.owner)).or_default();
        let figures = row.figures.unwrap_or_default();
        sum.streams = sum.streams.saturating_add(figures.streams);
        sum.due_micros = sum.due_micros.saturating_add(due_micros(&figures));
        sum.has_money |= figures.spent_micros > 0 || figures.credited_micros > 0;
    }
    sums
}

/// The owners of the page, and the value of `after` for the next one. The report also has owners whose campaigns are all gone.
fn on_page<'a>(
    visit: &'a Visit,
    data: &'a Data,
    sums: &'a BTreeMap<String, Sum>,
) -> (Vec<(&'a str, Option<&'a Owner>)>, Option<String>) {
    if is_by_debt(visit) {
        let Some(accounts) = &data.accounts else { return (Vec::new(), None) };
        let next = Some(accounts.next_page_token.clone()).filter(|next| !next.is_empty());
        return (accounts.owners.iter().map(|owner| (&*owner.name, Some(owner))).collect(), next);
    }
    if is_by_due(visit) {
        let (names, next) = by_due(visit, sums);
        let account = |name: &str| data.accounts.as_ref()?.owners.iter().find(|owner| owner.name == name);
        return (names.into_iter().map(|name| (name, account(name))).collect(), next);
    }
    let after = visit.query.get("after");
    let search = fold(visit.query.get("search"));
    let until = data.accounts.as_ref().map_or("", |accounts| &accounts.next_page_token);
    let is_asked =
        |name: &&String| ***name > *after && (until.is_empty() || ***name <= *until) && fold(name).contains(&search);
    let others = sums.keys().filter(is_asked).take(PAGE_OWNERS + 1).chain(visit.info.owners.iter().filter(is_asked));
    let mut owners: BTreeMap<&str, Option<&Owner>> = others.map(|name| (&**name, None)).collect();
    owners.extend(data.accounts.iter().flat_map(|accounts| &accounts.owners).map(|owner| (&*owner.name, Some(owner))));
    let has_more = !until.is_empty() || owners.len() > PAGE_OWNERS;
    let owners: Vec<_> = owners.into_iter().take(PAGE_OWNERS).collect();
    let next = owners.last().filter(|_| has_more).map(|(name, _)| (*name).to_owned());
    (owners, next)
}

fn page(visit: &Visit, data: &Data, missing: Vec<String>, refusal: Option<&Problem>) -> Page {
    let period = period::chosen(&visit.query);
    let is_seller = visit.may(Role::Seller);
    let summary = data.report.as_ref().map(|report| &report.summary);
    let sums = sums(data.report.as_ref());
    let balances = data.accounts.as_ref().map(|accounts| &accounts.balances_micros);
    let shown = sums.values().map(|sum| &sum.due_micros).chain(balances.into_iter().flat_map(BTreeMap::values));
    let amounts = Amounts::new(&visit.info.currency, shown.map(|micros| micros.unsigned_abs()));
    let (owners, next) = on_page(visit, data, &sums);
    let unknown = || "–".to_owned();
    let row = |&(name, owner): &(&str, Option<&Owner>)| {
        let sum = summary.map(|_| sums.get(name).copied().unwrap_or_default());
        let usage = data.accounts.as_ref().and_then(|accounts| accounts.usages.get(name));
        let is_closed = |last_day: &str| owner.is_some_and(|owner| *last_day <= *owner.last_closed_day);
        let flags = owner.map(|owner| [(owner.suspended, "Suspended"), (owner.terms.is_none(), "No terms")]);
        let fields = [("name", name), ("period", &period)];
        Row {
            name: name.to_owned(),
            link: link(if is_seller { "/owner/account" } else { "/owner" }, &fields),
            flags: flags.into_iter().flatten().filter(|(applies, _)| *applies).map(|(_, flag)| flag).collect(),
            streams: sum.map_or_else(unknown, |sum| count(sum.streams)),
            due: sum.map_or_else(unknown, |sum| amounts.show(sum.due_micros)),
            statement_link: link("/owner/statements", &fields),
            is_final: summary
                .filter(|_| sum.is_some_and(|sum| sum.has_money))
                .map(|it| it.is_final || is_closed(&it.last_day)),
            balance: balances.and_then(|all| all.get(name)).map_or_else(unknown, |micros| amounts.show(*micros)),
            free_credit: match usage.and_then(|usage| usage.free_credit_micros) {
                Some(micros) => amounts.show_at_most(micros),
                None => owner.map_or_else(unknown, |_| "No limit".to_owned()),
            },
        }
    };
    let file = |dialect| link("/owners/export", &[("period", &period), ("dialect", dialect)]);
    let page_after = |name: &str| visit.query.with("after", name).link("/owners");
    Page {
        is_seller,
        may_upload: visit.may(Role::Campaign) && !is_label(&visit.info),
        form: PeriodForm::new("/owners", visit, refusal),
        missing,
        search: visit.query.get("search").to_owned(),
        days: summary.map(dates::of_report).unwrap_or_default(),
        figures: data
            .report
            .as_ref()
            .map(|report| figures(report, &sums, amounts, visit.info.now_ms))
            .unwrap_or_default(),
        rows: owners.iter().map(row).collect(),
        files: ["", "semicolon"].map(file),
        first_page: (!visit.query.get("after").is_empty()).then(|| page_after("")),
        next_page: next.as_deref().map(page_after),
        is_by_due: is_by_due(visit),
        is_by_debt: is_by_debt(visit),
        command: text::command(["report", &period, "--statement", "--time-zone", "UTC", "--format", "csv"]),
        period,
    }
}

/// The total is the sum of the rounded amounts, because those are invoiced.
fn figures(
    Report { summary, .. }: &Report,
    sums: &BTreeMap<String, Sum>,
    amounts: Amounts,
    now_ms: u64,
) -> Vec<Figure> {
    let total_units = sums.values().fold(0, |total: i64, sum| total.saturating_add(amounts.units(sum.due_micros)));
    let (state, remark) = match (summary.is_final, summary.may_be_incomplete) {
        (true, false) => ("Final", "the amounts can no longer change".to_owned()),
        (true, true) => ("Final", "some billed plays may be lost or expired".to_owned()),
        (false, _) if summary.currency.is_empty() => {
            ("Not final yet", "no month is final until the service sets the currency".to_owned())
        }
        (false, _) if summary.final_from_ms < now_ms => (
            "Not final yet",
            "late plays are still accepted after an outage, or the clock awaits its confirmation".to_owned(),
        ),
        (false, _) => (
            "Not final yet",
            format!("all are final on {} at the earliest", dates::start(summary.final_from_ms, "UTC")),
        ),
    };
    vec![
        ("Amount due", amounts.show_units(total_units), "from all owners".to_owned()),
        (
            "Statements",
            count(sums.values().filter(|sum| sum.has_money).count() as u64),
            "one for each owner with money".into(),
        ),
        ("State", state.to_owned(), remark),
    ]
}

/// The statements of all owners in one file.
pub(super) async fn download(visit: Visit) -> Answer {
    let request = GetReportRequest { period: period::chosen(&visit.query), ..Default::default() };
    let report = Box::pin(read_report(&visit, report::STATEMENT.into(), request)).await?;
    aside(move || {
        let statements = report.into_statement();
        let text = report::csv(&statements, dialect(&visit), true);
        csv_file(&["statements", &statements.summary.first_day, &statements.summary.last_day], text)
    })
    .await
}
