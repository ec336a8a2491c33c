//! The API, the console and `invoices.sql` agree with an accountant's own books, also after a restore.

use std::{collections::BTreeMap, fs, process::Command, time::UNIX_EPOCH};

use andante_api::v1;
use andante_testkit::{
    cluster::{Cluster, until},
    inject::show,
    skip::or_skip,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};

use super::duckdb::{DuckDb, guide_query};
use crate::common::{Mode, plays::Plays, succeed};

const OWNERS: [&str; 3] = ["0042", "label", "other"];
const LIMIT_MICROS: i64 = 500_000_000_000_000;
/// Noon on 10 March 2027.
const MARCH_10_S: i64 = 1_804_680_000;
const CENT_MICROS: i64 = 10_000;

/// One owner in the accountant's books. All amounts are micros.
#[derive(Debug, Default)]
struct Account {
    invoices: Vec<i64>,
    payments: BTreeMap<String, i64>,
    /// These two belong to the open month.
    plays: i64,
    adjusted: i64,
}

impl Account {
    fn close_month(&mut self) {
        let due = std::mem::take(&mut self.plays) + std::mem::take(&mut self.adjusted);
        self.invoices.push(due.signum() * ((due.abs() + CENT_MICROS / 2) / CENT_MICROS) * CENT_MICROS);
    }

    fn balance(&self) -> i64 {
        self.invoices.iter().sum::<i64>() + self.adjusted - self.payments.values().sum::<i64>()
    }
}

fn amount(micros: i64) -> String {
    format!("{}", micros as f64 / 1e6)
}

/// Returns the path of libfaketime, which shifts a node's clock. If it is missing, the test is skipped.
fn find_faketime(test: &str) -> Option<String> {
    let found = succeed(Command::new("sh").args(["-c", "ls /usr/lib/*/faketime/libfaketimeMT.so.1"]));
    or_skip(test, found).map(|path| path.trim().to_owned())
}

fn stopped_node() -> Plays {
    let setup = Mode { shards: 2, ..Mode::counted() }.setup(1).with_args(&["--set", "settings.close_grace_ms=0"]);
    Plays::without_campaigns(Cluster::stopped(setup))
}

fn restart_after_march_10(plays: &mut Plays, days: i64, faketime: &str) {
    let now_s = UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs() as i64;
    let shift = format!("{:+}", MARCH_10_S + days * 86_400 - now_s);
    let cluster = &mut plays.cluster;
    if cluster.members[0].pid().is_some() {
        cluster.terminate(0);
    }
    cluster.members[0].env = vec![
        ("LD_PRELOAD", faketime.into()),
        ("FAKETIME", shift.into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("FAKETIME_FORCE_MONOTONIC_FIX", "0".into()),
    ];
    cluster.restart(0);
    plays.exits(0, "server confirm-clock");
}

struct InvoiceHistory {
    plays: Plays,
    books: [Account; 3],
    rng: StdRng,
}

impl InvoiceHistory {
    /// Restarts the node in the second week of a month of 2027.
    fn go_to(&mut self, month: u32, faketime: &str) {
        restart_after_march_10(&mut self.plays, i64::from(month - 3) * 31, faketime);
    }

    fn run_campaigns(&mut self, month: u32) {
        for (owner, account) in OWNERS.iter().zip(&mut self.books) {
            let price = self.rng.random_range(1..900_000);
            let terms = format!("--budget 100000000 --price {} --end +2d --late-window 7d", amount(price));
            self.plays.exits(0, &format!("campaign create c-{owner}-{month} --owner {owner} --track load-0 {terms}"));
            let tokens = self.plays.bill(self.rng.random_range(2..12));
            let reversed = self.rng.random_range(1..tokens.len());
            self.plays.reverse(&tokens[..reversed]);
            account.plays += price * (tokens.len() - reversed) as i64;
            self.plays.exits(0, &format!("campaign end c-{owner}-{month}"));
        }
    }

    /// Books each kind of entry twice, for random owners. Returns the owners that got an entry.
    fn book_entries(&mut self) -> Vec<&'static str> {
        let mut booked = Vec::new();
        for kind in ["pay", "correct", "pay", "cancel", "charge", "credit"].repeat(2) {
            let at = self.rng.random_range(0..OWNERS.len());
            let owner = OWNERS[at];
            let account = &mut self.books[at];
            let micros = if kind == "cancel" { 0 } else { self.rng.random_range(1..500) * CENT_MICROS };
            let id = format!("entry-{}", self.rng.random::<u64>());
            let earlier = account.payments.keys().nth(self.rng.random_range(0..=account.payments.len())).cloned();
            let command = match (kind, earlier) {
                ("pay", _) => {
                    account.payments.insert(id.clone(), micros);
                    format!("owner pay {owner} {} --reference {id}", amount(micros))
                }
                ("charge" | "credit", _) => {
                    account.adjusted += if kind == "charge" { micros } else { -micros };
                    format!("adjust {id} --owner {owner} --{kind} {} --reason agreed", amount(micros))
                }
                (_, Some(id)) => {
                    account.payments.insert(id.clone(), micros);
                    format!("owner pay {owner} {} --reference {id} --correct", amount(micros))
                }
                (_, None) => continue,
            };
            self.plays.exits(0, &command);
            booked.push(owner);
        }
        booked
    }

    fn audit(&self, duckdb: &DuckDb) {
        let Plays { cluster, client, runtime, .. } = &self.plays;
        for (owner, account) in OWNERS.iter().zip(&self.books) {
            let request = v1::GetOwnerRequest { owner: (*owner).into(), with_usage: true };
            let usage = until("the months to close and the ended campaigns to return their credit", || {
                let reply = runtime.block_on(client.get_owner(request.clone())).expect("reads");
                let is_closed = reply.owner?.last_closed_day == "2027-04-30";
                reply.usage.filter(|usage| is_closed && usage.open_budgets_micros == 0)
            });
            let expected = [account.balance(), account.plays, LIMIT_MICROS - account.balance() - account.plays];
            assert_eq!([usage.balance_micros(), usage.uninvoiced_micros, usage.free_credit_micros()], expected);
            let balance = format!("{:.2}\u{a0}EUR", account.balance() as f64 / 1e6);
            for (path, before) in [("/owner/account?name", "Balance</dt><dd>"), ("/owners?search", "\"Balance\">")] {
                let page = cluster.members[0].page(&format!("{path}={owner}")).expect("a page");
                assert!(page.contains(&format!("{before}{balance}")), "{balance} is not in {page}");
            }
        }
        fs::write(self.plays.path("owners.json"), self.plays.exits(0, "owner list --json").0).expect("writes");
        self.plays.exits(0, "feed run export --once");
        let invoices = "SELECT owner, list(invoiced_micros ORDER BY month) AS invoices FROM months WHERE month < '2027-05' GROUP BY ALL";
        let (views, balances) = guide_query("Invoices, payments and balances.").rsplit_once(';').expect("has views");
        let sql = format!(
            "{views}; SELECT invoices, paid_micros, balance_micros, warning FROM ({balances}) JOIN ({invoices}) USING (owner) ORDER BY owner"
        );
        let row = |it: &Account| json!({"invoices": it.invoices, "paid_micros": it.payments.values().sum::<i64>(), "balance_micros": it.balance(), "warning": null});
        assert_eq!(duckdb.query(cluster.dir(), &sql), self.books.each_ref().map(row));
    }

    /// Removes the export's first day, which has the first entries of all accounts, and then the cluster's balances.
    /// The query must warn after each removal. After the second one, it only has to list the owners in `booked_later`,
    /// because the remaining files may not name the others.
    fn audit_too_few_files(&self, duckdb: &DuckDb, booked_later: &[&str]) {
        fs::write(self.plays.path("owners.json"), self.plays.exits(0, "owner list --json").0).expect("writes");
        self.plays.exits(0, "feed run export --once");
        let sql = guide_query("Invoices, payments and balances.");
        let assert_warnings = |expected: &str, owners: &[&str]| {
            let rows = duckdb.query(self.plays.cluster.dir(), sql);
            let warns = |row: &Value| row["warning"].as_str().is_some_and(|warning| warning.starts_with(expected));
            assert!(rows.iter().all(warns), "{rows:?}");
            for owner in owners {
                assert_eq!(rows.iter().filter(|row| row["owner"] == *owner).count(), 1, "{owner}: {rows:?}");
            }
        };
        let days = fs::read_dir(self.plays.path("export/feed/v1")).expect("lists");
        let first = days.map(|day| day.expect("a folder").path()).min().expect("the export has a day");
        fs::remove_dir_all(first).expect("removes");
        assert_warnings("incomplete files", &OWNERS);
        fs::remove_file(self.plays.path("owners.json")).expect("removes");
        assert_warnings("unchecked", booked_later);
    }
}

fn play(seed: u64) {
    let test = "invoices";
    show(format!("the history of invoices has the seed {seed}"));
    let Some(duckdb) = DuckDb::install(test) else { return };
    let Some(faketime) = find_faketime(test) else { return };
    let mut history =
        InvoiceHistory { plays: stopped_node(), books: Default::default(), rng: StdRng::seed_from_u64(seed) };
    let first_exported = history.rng.random_range(3..=5);
    for month in 3..=5 {
        history.go_to(month, &faketime);
        if month == 3 {
            history.plays.exits(0, "cluster settings --set currency=EUR");
            history.plays.exits(0, &format!("owner set-terms --default --set credit-limit={}", amount(LIMIT_MICROS)));
        } else {
            history.books.iter_mut().for_each(Account::close_month);
        }
        if month >= first_exported {
            history.plays.exits(0, "feed run export --once");
        }
        history.run_campaigns(month);
        history.book_entries();
    }
    history.audit(&duckdb);
    let mut service = history.plays.spawn("backup run saved");
    service.until_it_prints("verified", 1);
    history.book_entries();
    history.plays.exits(0, "feed run export --once");
    let lost_ms = history.plays.cluster.until_healthy().collected_ms;
    until("the archive to have all entries", || {
        history.plays.lines("backup verify saved --json")[0]["complete_ms"].as_u64().filter(|ms| *ms > lost_ms)
    });
    service.terminate();

    let lost = std::mem::replace(&mut history.plays, stopped_node());
    history.plays.cluster.members[0].env.clone_from(&lost.cluster.members[0].env);
    history.plays.cluster.restart(0);
    if history.rng.random() {
        history.plays.exits(0, "feed run export --once");
    }
    history.plays.exits(0, &format!("backup restore {}", lost.path("saved").display()));
    history.plays.exits(0, "cluster resume");
    history.audit(&duckdb);
    history.go_to(6, &faketime);
    let booked_later = history.book_entries();
    history.audit_too_few_files(&duckdb, &booked_later);
}

#[test]
fn a_history_with_a_restore_equals_the_books() {
    play(0);
}

#[test]
#[ignore = "repeats the test above with other seeds"]
fn a_hundred_histories_equal_the_books() {
    std::thread::scope(|scope| {
        for first in 1..=4 {
            scope.spawn(move || (first..=100).step_by(4).for_each(play));
        }
    });
}

#[test]
fn the_list_of_months_has_an_earlier_month_that_late_plays_keep_open() {
    let Some(faketime) = find_faketime("open months") else { return };
    let mut plays = stopped_node();
    restart_after_march_10(&mut plays, 21, &faketime);
    plays.exits(0, "cluster settings --set currency=EUR");
    plays.exits(
        0,
        "campaign create c --owner label --track load-0 --budget 100000000 --price 1 --end +2d --late-window 7d",
    );
    let billed = plays.bill(3).len();
    plays.exits(0, "adjust setup --owner label --charge 0.50 --reason agreed");

    restart_after_march_10(&mut plays, 23, &faketime);
    let page = until("the list of months", || {
        plays.cluster.members[0].page("/owner/statements?name=label").filter(|page| page.contains("All months"))
    });
    let (_, months) = page.split_once("All months").expect("the page has the list");
    let row = |month: &str| months.split("<tr>").find(|row| row.contains(month)).unwrap_or_default();
    for (month, due) in [("March 2027", format!(">{billed}.50\u{a0}EUR")), ("April 2027", ">0.00\u{a0}EUR".to_owned())]
    {
        assert!(row(month).contains(&due) && row(month).contains("Not final yet"), "{month}: {months}");
    }
    assert_eq!(row("February 2027"), "");
}
