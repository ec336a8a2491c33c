//! An accountant drives a node through its API for three years, and compares every answer with lists of its own.
//!
//! It shares no arithmetic with the product. `ANDANTE_HISTORIES=300` plays that many histories instead of a few. This file
//! follows the money, `rights` the opt-ins, and `disasters` restores and recovers the node.

mod disasters;
mod rights;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, atomic::Ordering},
};

use andante_api::v1::{self, CampaignSpec, OutcomeStatus, OwnerTerms, ReportDimension};
use andante_base::calendar;
use andante_campaign::{day::DAY_MS, merge::chance};
use andante_client::Client;
use andante_testkit::{
    served::{Served, TIMEOUT, spec},
    trio::streamed,
};
use futures::{StreamExt as _, stream};
use prost_types::FieldMask;
use tokio::time::{Duration, Instant, interval};

use self::{disasters::Disaster, rights::Rights};
use crate::reports::Moved;

const OWNERS: [&str; 2] = ["north", "south"];
const HISTORIES: u64 = 3;
const HISTORIES_AT_ONCE: usize = 30;
/// The visits of the accountant, which are about 75 days apart.
const VISITS: u64 = 15;
const PRICE: i64 = 1_000;
const UNIT: i64 = 100_000_000;
const LATE_WINDOW_MS: u64 = 2 * DAY_MS;

/// What the accountant has written down about one owner.
#[derive(Default)]
struct Books {
    own_limit: Option<i64>,
    /// The present amount of each payment, and the one with which it was first recorded.
    payments: BTreeMap<String, [i64; 2]>,
    /// Each play and each adjustment, with its month.
    plays: Vec<(String, i64)>,
    adjustments: Vec<(String, i64)>,
    /// The budget of the campaign that runs now, less its plays.
    unspent: i64,
}

/// A play that is reported a day late.
struct LatePlay {
    token: Vec<u8>,
    owner: usize,
    micros: i64,
}

impl Books {
    fn paid(&self) -> i64 {
        self.payments.values().map(|[present, _]| present).sum()
    }

    fn owed(&self, in_month: impl Fn(&str) -> bool) -> i64 {
        self.plays.iter().chain(&self.adjustments).filter(|(month, _)| in_month(month)).map(|(_, micros)| micros).sum()
    }
}

struct Accountant {
    seed: u64,
    draws: u64,
    served: Served,
    clock: Arc<Moved>,
    client: Client,
    /// It holds the data directories and the backups.
    folder: tempfile::TempDir,
    /// The month of each restore and recovery so far.
    disasters: Vec<String>,
    rights: Rights,
    late_plays: Vec<LatePlay>,
    default_limit: Option<i64>,
    books: [Books; 2],
    campaigns: Vec<String>,
    /// The lines of every month with plays, once they have been seen as final.
    statements: BTreeMap<String, Option<Vec<v1::ReportRow>>>,
}

impl Accountant {
    fn draw(&mut self, below: u64) -> i64 {
        self.draws += 1;
        (chance(self.seed, self.draws) % below).cast_signed()
    }

    fn month(&self) -> String {
        calendar::date((self.served.node.now_ms() / DAY_MS) as u32).to_string()[..7].to_owned()
    }

    fn free(&self, owner: usize) -> Option<i64> {
        let books = &self.books[owner];
        Some(books.own_limit.or(self.default_limit)? + books.paid() - books.owed(|_| true) - books.unspent)
    }

    /// A node closes allowances and months by itself, so an answer may need a moment.
    async fn expect<T: PartialEq + Debug>(&self, what: &str, expected: T, ask: impl AsyncFn() -> T) {
        let deadline = Instant::now() + TIMEOUT;
        let mut ticks = interval(Duration::from_millis(20));
        loop {
            ticks.tick().await;
            let answer = ask().await;
            if answer == expected || Instant::now() > deadline {
                return assert_eq!(answer, expected, "{what} in {} of history {}", self.month(), self.seed);
            }
        }
    }

    async fn check_credit(&self, owner: usize) {
        let request = v1::GetOwnerRequest { owner: OWNERS[owner].into(), with_usage: true };
        let free = async || {
            self.client
                .get_owner(request.clone())
                .await
                .expect("reads")
                .usage
                .and_then(|usage| usage.free_credit_micros)
        };
        self.expect("the free credit", self.free(owner), free).await;
    }

    async fn change_account(&mut self, owner: usize) {
        let name = OWNERS[owner].to_owned();
        let amount = self.draw(4) * UNIT + 1;
        let reference = format!("transfer-{}", self.draw(30));
        let known = self.books[owner].payments.get(&reference).copied();
        match self.draw(6) {
            kind @ 0..2 => {
                let terms = Some(OwnerTerms { credit_limit_micros: Some(amount), ..OwnerTerms::default() });
                let (owner, limit) = if kind == 0 {
                    (name, &mut self.books[owner].own_limit)
                } else {
                    (String::new(), &mut self.default_limit)
                };
                self.client.set_terms(v1::SetTermsRequest { owner, terms, ..Default::default() }).await.expect("sets");
                *limit = Some(amount);
            }
            2 => {
                let id = format!("note-{}", self.draws);
                let amount_micros = amount - 2 * UNIT;
                let request = v1::BookAdjustmentRequest { id, owner: name, amount_micros, reason: "agreed".into() };
                self.client.book_adjustment(request).await.expect("books");
                let month = self.month();
                self.books[owner].adjustments.push((month, amount_micros));
            }
            _ => {
                let request = v1::RecordPaymentRequest {
                    owner: name,
                    amount_micros: amount.cast_unsigned(),
                    reference: reference.clone(),
                    corrects: known.is_some(),
                };
                self.client.record_payment(request).await.expect("pays");
                self.books[owner].payments.insert(reference, [amount, known.map_or(amount, |[_, first]| first)]);
            }
        }
    }

    /// Books a campaign of an hour if the credit allows it, and bills some plays. Returns its name if it spends money.
    async fn run_campaign(&mut self, owner: usize) -> Option<String> {
        let name = format!("c-{}", self.draws);
        let is_free = self.draw(5) == 0;
        let is_late = self.draw(2) == 0;
        let (budget, price) = if is_free { (0, 0) } else { ((1 + self.draw(3)) * UNIT, PRICE) };
        let spec = CampaignSpec {
            owner: OWNERS[owner].into(),
            budget_micros: budget.cast_unsigned(),
            price_micros: price.cast_unsigned(),
            goal_plays: if is_free { 100_000 } else { 0 },
            end_ms: self.served.node.now_ms() + 3_600_000,
            late_window_ms: is_late.then_some(LATE_WINDOW_MS),
            ..spec(&name)
        };
        let created =
            self.client.create_campaign(v1::CreateCampaignRequest { request_id: name.clone(), spec: Some(spec) }).await;
        let fits = is_free || self.free(owner).is_none_or(|free| budget <= free);
        assert_eq!(created.is_ok(), fits, "history {}: {created:?}", self.seed);
        created.ok()?;
        self.books[owner].unspent = budget;
        self.campaigns.push(name.clone());
        if !self.rights.is_suspended(owner) {
            for _ in 0..=self.draw(3) {
                let token = self.served.place(&format!("track-{name}")).await.token;
                assert_eq!(self.report(&token).await, OutcomeStatus::Billed);
                self.write_down_play(owner, price);
                self.books[owner].unspent -= price;
            }
            if is_late {
                let token = self.served.place(&format!("track-{name}")).await.token;
                self.late_plays.push(LatePlay { token, owner, micros: price });
            }
        }
        (!is_free).then_some(name)
    }

    async fn report(&self, token: &[u8]) -> OutcomeStatus {
        self.served.outcome().report(streamed(token)).await.expect("reports").into_inner().results[0].status()
    }

    fn write_down_play(&mut self, owner: usize, micros: i64) {
        let month = self.month();
        self.statements.entry(month.clone()).or_default();
        self.books[owner].plays.push((month, micros));
    }

    /// Gives a campaign to the other owner if that has the credit for it. Its late play stays with the former owner.
    async fn hand_over(&self, name: &str, from: usize) {
        let to = 1 - from;
        if self.free(to).is_none_or(|free| free >= self.books[from].unspent) {
            let spec = Some(CampaignSpec { owner: OWNERS[to].into(), ..spec(name) });
            let update_mask = Some(FieldMask { paths: vec!["owner".into()] });
            let request = v1::UpdateCampaignRequest { spec, update_mask, ..Default::default() };
            self.served.campaign().update_campaign(request).await.expect("changes the owner");
        }
    }

    /// Lets a day pass, and reports the late plays. A restored cluster knows no old token, and a recovered one keeps their
    /// allowances open.
    async fn report_late_plays(&mut self, disaster: Option<Disaster>) {
        self.clock.ahead_ms.fetch_add(DAY_MS, Ordering::Relaxed);
        if disaster.is_none() {
            self.wait_until_closed().await;
        }
        for LatePlay { token, owner, micros } in std::mem::take(&mut self.late_plays) {
            let status = self.report(&token).await;
            match (disaster, status) {
                (Some(Disaster::Restore(_)), OutcomeStatus::InvalidToken) => {}
                (None | Some(Disaster::Recovery), OutcomeStatus::Billed) => self.write_down_play(owner, micros),
                _ => panic!("a late play is {status:?} after {disaster:?} in history {}", self.seed),
            }
        }
    }

    async fn wait_until_closed(&self) {
        for name in &self.campaigns {
            let open = async || {
                let view = self.served.node.campaigns().campaign(name, Instant::now() + TIMEOUT).await.expect("reads");
                view.expect("exists").open_allowances
            };
            self.expect(&format!("the open allowances of {name}"), 0, open).await;
        }
    }

    /// Renames or deletes the latest campaigns, which must not show in any final statement.
    async fn tidy_up(&mut self) {
        for name in std::mem::take(&mut self.campaigns) {
            let done = if self.draw(2) == 0 {
                let spec = Some(CampaignSpec { display_name: "renamed".into(), ..spec(&name) });
                let update_mask = Some(FieldMask { paths: vec!["display_name".into()] });
                let request = v1::UpdateCampaignRequest { spec, update_mask, ..Default::default() };
                self.served.campaign().update_campaign(request).await.map(drop)
            } else {
                self.served
                    .campaign()
                    .delete_campaign(v1::DeleteCampaignRequest { name, ..Default::default() })
                    .await
                    .map(drop)
            };
            // The node removes a campaign by itself three months after its end.
            assert!(done.as_ref().err().is_none_or(|status| status.code() == tonic::Code::NotFound), "{done:?}");
        }
    }

    /// Goes to the morning of a day from the 5th to the 24th, one to four months later. All earlier months are final then.
    async fn wait(&mut self) {
        // A node remembers tokens for some time after it has closed their allowance, so that must happen first.
        self.clock.ahead_ms.fetch_add(LATE_WINDOW_MS + DAY_MS, Ordering::Relaxed);
        self.wait_until_closed().await;
        let now_ms = self.served.node.now_ms();
        let mut day = (now_ms / DAY_MS) as u32;
        for _ in 0..=self.draw(4) {
            day = calendar::month(day).end() + 1;
        }
        let then_ms = (u64::from(day) + 4 + self.draw(20).cast_unsigned()) * DAY_MS + DAY_MS / 4;
        self.clock.ahead_ms.fetch_add(then_ms - now_ms, Ordering::Relaxed);
        self.books.iter_mut().for_each(|books| books.unspent = 0);
    }

    async fn audit(&mut self) {
        for (owner, books) in self.books.iter().enumerate() {
            self.check_credit(owner).await;
            let request = v1::ListJournalRequest { owner: OWNERS[owner].into(), ..Default::default() };
            let balance = async || {
                let entries = self.client.list_journal(request.clone()).await.expect("lists").entries;
                entries.last().map_or(0, |last| last.balance_micros)
            };
            self.expect("the balance", books.owed(|_| true) - books.paid(), balance).await;
        }
        for (period, seen) in &mut self.statements {
            let group_by = vec![ReportDimension::Owner.into(), ReportDimension::Campaign.into()];
            let request = v1::GetReportRequest { period: period.clone(), group_by, ..Default::default() };
            let report = self.client.get_report(request).await.expect("reports");
            assert_eq!(
                *seen.get_or_insert_with(|| report.rows.clone()),
                report.rows,
                "{period} of history {}",
                self.seed
            );
            for (owner, books) in OWNERS.into_iter().zip(&self.books) {
                let request =
                    v1::GetReportRequest { period: period.clone(), owner: owner.into(), ..Default::default() };
                let summary = self.client.get_report(request).await.expect("reports").summary.expect("has one");
                let total = summary.total.unwrap_or_default();
                let due = total.spent_micros.cast_signed() - total.credited_micros.cast_signed();
                assert_eq!(due, books.owed(|month| month == period), "{owner} in {period} of history {}", self.seed);
                // A recovery cannot tell since when an idle shard has had no writes.
                let may_warn = due == 0 || self.disasters.last().is_some_and(|latest| latest >= period);
                let warns_rightly = if summary.may_be_incomplete { may_warn } else { !self.disasters.contains(period) };
                assert!(summary.is_final && warns_rightly, "{period} of history {}: {summary:?}", self.seed);
            }
        }
    }

    /// Records all payments again, as a job that has lost its position would.
    async fn repeat_payments(&self) {
        for (owner, books) in OWNERS.into_iter().zip(&self.books) {
            for (reference, [_, first]) in &books.payments {
                let owner = owner.to_owned();
                let reference = reference.clone();
                let request = v1::RecordPaymentRequest {
                    owner,
                    amount_micros: first.cast_unsigned(),
                    reference,
                    corrects: false,
                };
                assert!(self.client.record_payment(request).await.expect("pays").repeated);
            }
        }
    }
}

/// Returns the number of months with plays.
async fn play_history(seed: u64) -> usize {
    let clock = Arc::new(Moved::default());
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (served, client) = disasters::start(&clock, folder.path().join("0")).await;
    let (disasters, rights, late_plays, default_limit, books, campaigns, statements) = Default::default();
    let mut accountant = Accountant {
        seed,
        draws: 0,
        served,
        clock,
        client,
        folder,
        disasters,
        rights,
        late_plays,
        default_limit,
        books,
        campaigns,
        statements,
    };
    accountant.wait().await;
    accountant.allow_opt_ins().await;
    for visit in 0..VISITS {
        accountant.tidy_up().await;
        accountant.change_rights().await;
        let mut paid = None;
        for owner in 0..OWNERS.len() {
            for _ in 0..accountant.draw(4) {
                accountant.change_account(owner).await;
            }
            paid = accountant.run_campaign(owner).await.map(|name| (name, owner)).or(paid);
            accountant.check_credit(owner).await;
        }
        if let Some((name, owner)) = paid.filter(|_| accountant.draw(3) == 0) {
            accountant.hand_over(&name, owner).await;
        }
        let disaster = (visit % 3 == 2).then(|| Disaster::ALL[(seed + visit / 3) as usize % Disaster::ALL.len()]);
        if let Some(disaster) = disaster {
            accountant = accountant.suffer(disaster).await;
        }
        accountant.place_opt_ins().await;
        accountant.report_late_plays(disaster).await;
        accountant.wait().await;
        accountant.audit().await;
        accountant.audit_opt_ins().await;
    }
    accountant.repeat_payments().await;
    accountant.audit().await;
    accountant.served.stop().await;
    accountant.statements.len()
}

/// This test runs on real time, because it recovers from copies of real stores.
#[tokio::test]
async fn credit_journals_statements_and_opt_ins_equal_the_accountants_books_for_three_years() {
    let histories = std::env::var("ANDANTE_HISTORIES").map_or(HISTORIES, |count| count.parse().expect("a number"));
    let months: Vec<usize> =
        stream::iter(1..=histories).map(play_history).buffer_unordered(HISTORIES_AT_ONCE).collect().await;
    assert!(months.iter().sum::<usize>() as u64 > histories * VISITS / 2, "{months:?}");
}
