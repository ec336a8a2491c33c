//! An accountant drives the cluster through its API for months, and compares every answer with books of its own.
//!
//! Each visit begins in the morning. The accountant changes rights and accounts, and each of two owners books a campaign
//! of an hour. Some plays are reported two days later. At the next visit the month is final, and is audited.

mod accounts;
mod audit;
mod bookings;
mod books;
mod disasters;
mod labels;
mod plays;
mod rights;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use andante_api::v1;
use andante_base::calendar;
use andante_campaign::day::{DAY_MS, HOUR_MS};

use self::{
    bookings::Booking,
    books::{Books, OWNERS, Row},
    plays::Play,
};
use super::{
    advice::Advice,
    caller::{Caller, Checked, equal},
    operator,
};
use crate::{
    clock::{self, true_now_ms},
    dice::Dice,
    world::client::{Client, Stage},
};

/// The default late window.
const LATE_WINDOW_MS: u64 = 7 * DAY_MS;
const PRICE_MICROS: i64 = 10_000;
/// The operator confirms a clock within this time, even if a fault is in the way.
const CONFIRMED_WITHIN_MS: u64 = 30_000;
/// A node that has started learns within this time what the others have measured. It asks them every two seconds.
const LEARNED_WITHIN_MS: u64 = 5_000;

/// What a visit is sure to contain. The visits take turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    /// It is the last day of a month. Both owners have late plays, but only those of the second cost money.
    MonthEnd,
    /// The second owner's campaign goes to the first.
    Sale,
    /// The cluster is lost. Owners may be suspended.
    Disaster,
}

/// What must stay true about the month of a visit.
#[derive(Default)]
struct Visit {
    month: String,
    /// A time after the visit's changes, and the opt-ins of that time.
    evening_ms: u64,
    opt_ins: BTreeSet<Row>,
    had_disaster: bool,
    /// Whether the disaster has made the earlier tokens invalid.
    lost_tokens: bool,
    /// Each owner's statement as the first audit saw it.
    statements: [Option<Vec<v1::ReportRow>>; 2],
}

struct Accountant<'a> {
    client: &'a Client,
    /// It has the rights of an operator.
    caller: Caller<'a>,
    /// Retries do not use it, so the faults do not change what the accountant does.
    dice: Dice,
    books: Books,
    visit: Visit,
    earlier: Vec<Visit>,
    /// The campaigns of the latest visit, by owner.
    campaigns: Vec<String>,
    late_plays: Vec<Play>,
}

/// The task of the first client.
pub(super) async fn work(client: Arc<Client>) {
    if client.position > 0 {
        return;
    }
    client.until(Stage::Accounting).await;
    let mut accountant = Accountant {
        client: &client,
        caller: Caller::new(&client),
        dice: Dice::new(client.plan.seed, "visits"),
        books: Books::default(),
        visit: Visit::default(),
        earlier: Vec::new(),
        campaigns: Vec::new(),
        late_plays: Vec::new(),
    };
    let found = tokio::select! {
        found = accountant.make_all_visits() => found,
        () = keep_clocks_confirmed(&client) => Ok(()),
    };
    client.judge("accountant", found.map_err(|what| format!("on {}, {what}", today())));
    client.count("accountant");
}

/// A node saves its time only every few minutes. If all nodes restart soon after time was skipped, they believe that they
/// were down for months, and the status asks for a confirmation.
async fn keep_clocks_confirmed(client: &Client) {
    loop {
        client.pause(4_000).await;
        operator::follow_status(client, |advice| matches!(advice, Advice::ConfirmClock(_))).await;
    }
}

fn today() -> String {
    calendar::date((true_now_ms() / DAY_MS) as u32).to_string()
}

impl Accountant<'_> {
    async fn make_all_visits(&mut self) -> Checked {
        self.delete_readers().await?;
        self.open_accounts().await?;
        self.open_register().await?;
        let themes = [Theme::MonthEnd, Theme::Sale, Theme::Disaster].into_iter().cycle();
        for theme in themes.skip(self.dice.below(3)).take(self.client.plan.accounting.visits as usize) {
            self.skip_months(theme == Theme::MonthEnd).await;
            self.audit().await?;
            self.client.monitor.line(self.client.true_ms(), &format!("the accountant's visit: {theme:?}"));
            Box::pin(self.make_visit(theme)).await?;
        }
        self.skip_months(false).await;
        self.repeat_payments().await?;
        self.audit().await
    }

    async fn make_visit(&mut self, theme: Theme) -> Checked {
        self.visit.month = today()[..7].to_owned();
        self.visit.evening_ms = true_now_ms() + DAY_MS / 2;
        self.tidy_up().await?;
        self.change_rights(theme == Theme::Disaster).await?;
        for owner in 0..OWNERS.len() {
            for _ in 0..self.dice.within(1..=3) {
                self.change_account(owner).await?;
            }
            let booking = match (theme, owner) {
                (Theme::MonthEnd, 0) => Booking::Goal,
                (Theme::MonthEnd | Theme::Sale, 1) => Booking::Paid,
                _ => *self.dice.pick(&[Booking::Goal, Booking::Paid, Booking::WithoutLateWindow]),
            };
            let rival = self.account_with(1 - owner, Some(self.books.free_micros(1 - owner))).await?;
            self.run_campaign(owner, booking).await?;
            self.check_unchanged(1 - owner, &rival).await?;
            self.check_credit(owner).await?;
        }
        if theme == Theme::Sale || theme == Theme::Disaster && self.dice.one_in(2) {
            self.sell_campaign().await?;
        }
        if theme == Theme::Disaster {
            Box::pin(self.suffer_disaster()).await?;
        }
        self.play_opt_ins().await?;

        self.skip(2 * DAY_MS).await;
        // A restore without token keys holds money back for longer. Any other loss keeps allowances open for one day.
        if !self.visit.lost_tokens {
            self.wait_until_closed().await?;
            let mut free_micros = Vec::new();
            for owner in 0..OWNERS.len() {
                free_micros.push(self.check_open_tokens(owner, self.silent_micros(owner)).await?);
            }
            if theme == Theme::Sale {
                self.let_buyer_raise_budget(&free_micros).await?;
            }
        }
        self.report_late_plays().await?;

        // A shard remembers tokens for some time after it has closed their allowance, so that must happen first.
        self.skip(LATE_WINDOW_MS + HOUR_MS).await;
        self.wait_until_closed().await?;
        self.books.accounts.iter_mut().for_each(|account| account.unspent_micros = 0);
        self.earlier.push(std::mem::take(&mut self.visit));
        Ok(())
    }

    /// Goes to a morning one to four months later. It is so late in its month that all earlier months are final.
    async fn skip_months(&self, to_last_day: bool) {
        let mut first = (true_now_ms() / DAY_MS) as u32;
        for _ in 0..self.dice.within(1..=4) {
            first = calendar::month(first).end() + 1;
        }
        let day = if to_last_day { *calendar::month(first).end() } else { first + self.dice.within(11..=26) as u32 };
        self.skip(u64::from(day) * DAY_MS + DAY_MS / 4 - true_now_ms()).await;
    }

    async fn skip(&self, ms: u64) {
        clock::skip(ms);
        self.client.monitor.line(self.client.true_ms(), &format!("time passes until {}", today()));
        self.client.pause(500).await;
    }

    /// A node returns no credit for time that it has not measured, until another node tells it that time or the operator
    /// confirms its clock. A failed check of credit is therefore repeated, but only if a node has just started, or if the
    /// status has asked for such a confirmation.
    async fn with_confirmed_clocks<T>(&self, check: impl AsyncFn() -> Checked<T>) -> Checked<T> {
        loop {
            let confirmations = operator::clock_confirmations(self.client);
            let problem = match check().await {
                Ok(value) => return Ok(value),
                Err(problem) => problem,
            };
            let now_ms = self.client.true_ms();
            let is_learning = now_ms < self.client.monitor.latest_start_ms.load(Ordering::Relaxed) + LEARNED_WITHIN_MS;
            self.client.monitor.line(now_ms, &format!("the accountant waits for the clock: {problem}"));
            self.client.pause(CONFIRMED_WITHIN_MS).await;
            if !is_learning && operator::clock_confirmations(self.client) == confirmations {
                return Err(problem);
            }
        }
    }

    /// Nobody reads the feed any more.
    async fn delete_readers(&self) -> Checked {
        for reader in self.caller.get(&v1::GetFeedStatusRequest {}).await?.readers {
            self.caller.find(&v1::DeleteFeedReaderRequest { name: reader.name }).await?;
        }
        equal("the remaining readers", &self.caller.get(&v1::GetFeedStatusRequest {}).await?.readers.len(), &0)
    }

    /// A name or an id that nothing has had before.
    fn new_name(&self, kind: &str) -> String {
        format!("{kind}-{}", self.client.next_call())
    }
}
