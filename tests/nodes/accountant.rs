//! An accountant drives a node through its API for three years, and compares every answer with lists of its own.
//!
//! It shares no arithmetic with the product. `ANDANTE_HISTORIES=300` plays that many histories instead of a few.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, atomic::Ordering},
};

use andante_api::v1::{self, CampaignSpec, OutcomeStatus, OwnerTerms, ReportDimension};
use andante_campaign::{day::DAY_MS, merge::chance};
use andante_client::{Client, ClientConfig};
use andante_server::calendar;
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, spec},
    trio::streamed,
};
use futures::{StreamExt as _, stream};
use prost_types::FieldMask;
use tokio::time::{Duration, Instant, interval};

use crate::reports::Moved;

const OWNERS: [&str; 2] = ["north", "south"];
const HISTORIES: u64 = 3;
const HISTORIES_AT_ONCE: usize = 30;
/// The visits of the accountant, which are about 75 days apart.
const VISITS: u64 = 15;
const PRICE: i64 = 1_000;
const UNIT: i64 = 100_000_000;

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
        let (deadline, mut ticks) = (Instant::now() + TIMEOUT, interval(Duration::from_millis(20)));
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
        let (name, amount) = (OWNERS[owner].to_owned(), self.draw(4) * UNIT + 1);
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
                let (id, amount_micros) = (format!("note-{}", self.draws), amount - 2 * UNIT);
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

    /// Books a campaign of an hour if the credit allows it, and bills some plays.
    async fn run_campaign(&mut self, owner: usize) {
        let (name, budget) = (format!("c-{}", self.draws), (1 + self.draw(3)) * UNIT);
        let spec = CampaignSpec {
            owner: OWNERS[owner].into(),
            budget_micros: budget.cast_unsigned(),
            end_ms: self.served.node.now_ms() + 3_600_000,
            ..spec(&name)
        };
        let created =
            self.client.create_campaign(v1::CreateCampaignRequest { request_id: name.clone(), spec: Some(spec) }).await;
        assert_eq!(
            created.is_ok(),
            self.free(owner).is_none_or(|free| budget <= free),
            "history {}: {created:?}",
            self.seed
        );
        if created.is_err() {
            return;
        }
        self.books[owner].unspent = budget;
        for _ in 0..=self.draw(3) {
            let token = self.served.place(&format!("track-{name}")).await.token;
            let results = self.served.outcome().report(streamed(&token)).await.expect("reports").into_inner().results;
            assert_eq!(results[0].status(), OutcomeStatus::Billed);
            let month = self.month();
            self.statements.entry(month.clone()).or_default();
            self.books[owner].plays.push((month, PRICE));
            self.books[owner].unspent -= PRICE;
        }
        self.campaigns.push(name);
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
        self.clock.ahead_ms.fetch_add(DAY_MS, Ordering::Relaxed);
        for name in &self.campaigns {
            let open = async || {
                let view = self.served.node.campaigns().campaign(name, Instant::now() + TIMEOUT).await.expect("reads");
                view.expect("exists").open_allowances
            };
            self.expect("the open allowances", 0, open).await;
        }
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
                assert!(summary.is_final && (due == 0 || !summary.may_be_incomplete), "{period}: {summary:?}");
            }
        }
    }

    /// Records all payments again, as a job that has lost its position would.
    async fn repeat_payments(&self) {
        for (owner, books) in OWNERS.into_iter().zip(&self.books) {
            for (reference, [_, first]) in &books.payments {
                let (owner, reference) = (owner.to_owned(), reference.clone());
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
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let client = Client::production(ClientConfig::new([served.grpc.to_string()])).expect("a client");
    let (books, campaigns, statements) = Default::default();
    let mut accountant =
        Accountant { seed, draws: 0, served, clock, client, default_limit: None, books, campaigns, statements };
    accountant.wait().await;
    for _ in 0..VISITS {
        accountant.tidy_up().await;
        for owner in 0..OWNERS.len() {
            for _ in 0..accountant.draw(4) {
                accountant.change_account(owner).await;
            }
            accountant.run_campaign(owner).await;
            accountant.check_credit(owner).await;
        }
        accountant.wait().await;
        accountant.audit().await;
    }
    accountant.repeat_payments().await;
    accountant.audit().await;
    accountant.served.stop().await;
    accountant.statements.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn credit_journals_and_final_statements_equal_the_accountants_books_for_three_years() {
    let histories = std::env::var("ANDANTE_HISTORIES").map_or(HISTORIES, |count| count.parse().expect("a number"));
    let months: Vec<usize> =
        stream::iter(1..=histories).map(play_history).buffer_unordered(HISTORIES_AT_ONCE).collect().await;
    assert!(months.iter().sum::<usize>() as u64 > histories * VISITS / 2, "{months:?}");
}
