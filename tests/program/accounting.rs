//! Late plays, reversals, dropped keys and lift on the command line.

use std::fs;

use andante_testkit::cluster::until;
use serde_json::{Value, json};

use crate::common::{desk::Desk, slate};

/// A campaign whose plan never holds back a placement.
fn create(desk: &Desk, name: &str, options: &str) {
    let settings = format!("--owner o --track {name} --end +1h --budget 1000.00 --price 0.02 {options}");
    desk.run(&format!("campaign create {name} {}", settings.trim_end()));
}

fn ledger(desk: &Desk, name: &str) -> Value {
    desk.json(&format!("campaign get {name}"))["campaign"]["ledger"].take()
}

#[track_caller]
fn assert_says((code, said): (Option<i32>, String), expected_code: i32, parts: &[&str]) {
    let words = said.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(code == Some(expected_code) && parts.iter().all(|part| words.contains(part)), "{code:?}: {said}");
}

#[test]
fn a_late_play_bills_while_money_is_left_and_is_unfunded_afterwards() {
    let short =
        ["allowance_life_max_ms=5000", "skew_margin_ms=100", "close_grace_ms=0"].map(|s| format!("--set=settings.{s}"));
    let desk = Desk::with_args(&short.each_ref().map(String::as_str));
    create(&desk, "c", "--hold 10s --late-window 1d");
    let [first, second] = ["c"; 2].map(|track| desk.place(track));
    desk.run("campaign pause c");
    until("the tokens to expire", || (ledger(&desk, "c")["open_allowances"] == 0).then_some(()));
    for option in [" --dry-run", ""] {
        assert_says(desk.attempt(&format!("campaign update c --budget 0.02{option}")), 4, &["may still come late"]);
    }
    assert_says(desk.attempt("campaign update c --budget 0.02 --force"), 4, &["gives up late plays", "add --yes"]);
    assert_says(desk.attempt("campaign update c --budget 0.02 --force --yes"), 0, &["gives up late plays"]);
    assert_says(desk.attempt("campaign resume c"), 0, &["0.02 of the budget is kept", "late plays from before a cut"]);
    assert_says(desk.attempt("campaign explain c"), 0, &["pays for 0 plays, because 0.02 is kept for late plays"]);

    assert_says(desk.stream(&first), 0, &["BILLED", "billed 0.02", "1 play billed late"]);
    assert_says(desk.stream(&first), 0, &["DUPLICATE"]);
    assert_says(desk.stream(&second), 4, &["REFUSED_CLOSED", "1 late play counted as unfunded"]);
    assert_says(desk.attempt(&format!("reverse {first} --reason fraud")), 0, &["Reversed 1 play and credited 0.02."]);
    let rows = ["billed late 1 of", "unfunded 1 late play", "reversed 1 play, so 0.02 is credited and 0.00 is due"];
    assert_says(desk.attempt("campaign get c"), 0, &rows);
    let statement = ["billed reversed unfunded amount credited due", "total 1 1 1 0.02 0.02 0.00"];
    assert_says(desk.attempt("report yesterday..today --statement"), 0, &statement);
}

#[test]
fn an_adjustment_is_booked_once_and_a_statement_rounds_the_owners_sum() {
    let desk = Desk::new();
    desk.run("cluster settings --set currency=ERN");
    create(&desk, "c", "");
    desk.bill("c");
    assert_says(
        desk.attempt("cluster settings --set currency=EUR"),
        4,
        &["billed or paid in ERN", "--correct-currency"],
    );
    desk.run("cluster settings --set currency=EUR --correct-currency");
    let adjust = |amount: &str| desk.attempt(&format!("adjust note-1 --owner o {amount} --reason fraud"));
    assert_says(adjust("--credit 0"), 4, &["must not be 0"]);
    assert_says(adjust("--credit 0.055"), 0, &["A credit of 0.055 for o was booked"]);
    assert_says(adjust("--credit 0.055"), 0, &["had already been booked"]);
    assert_says(adjust("--charge 0.055"), 4, &["another owner or amount"]);

    let lines = ["adjustment note-1 (fraud)", "Amount due: -0.04 EUR (exactly -0.035)."];
    assert_says(desk.attempt("report yesterday..today --statement --time-zone UTC"), 0, &lines);
    let statement = desk.json("report yesterday..today --statement --time-zone UTC");
    let due = json!({"owner": "o", "due_micros": -35_000, "due_minor_units": -4, "amount_due": "-0.04"});
    assert_eq!((&statement["owners"], &statement["due_minor_units"]), (&json!([due]), &json!(-4)));
    let file = desk.run("report yesterday..today --statement --time-zone UTC --format csv");
    assert!(file.trim_end().ends_with(",false,note-1,-0.04"), "{file}");
    assert_eq!(desk.json("report 2020 --statement")["owners"], json!([]));
    let feed = desk.run("feed read books");
    let row = |line: &str| serde_json::from_str::<Value>(line).map(|row| json!([row["kind"], row["amount_micros"]]));
    let mut rows: Vec<Value> = feed.lines().filter_map(|line| row(line).ok()).collect();
    rows.sort_by_key(Value::to_string);
    assert_eq!(rows, [json!(["adjustment", -55_000]), json!(["opening", 20_000])]);
}

#[test]
fn an_adjustment_warns_only_about_an_owner_that_nothing_names() {
    let desk = Desk::new();
    create(&desk, "c", "--start +30m");
    desk.run("owner set-terms prepaid --set credit-limit=0");
    let warns =
        |owner| desk.attempt(&format!("adjust {owner} --owner {owner} --credit 1 --reason r")).1.contains("spelling");
    assert_eq!(["o", "prepaid", "misspelt"].map(warns), [false, false, true]);
}

#[test]
fn clearing_an_offset_changes_no_terms() {
    let desk = Desk::new();
    desk.run("owner set-terms north --set min-price=0.02 --set credit-limit=10.00");
    for owner in ["north", "without-terms"] {
        let own_terms = || desk.json(&format!("owner get {owner}"))["owner"]["own_terms"].take();
        let before = own_terms();
        desk.run(&format!("owner set-terms {owner} --clear-offset"));
        assert_eq!(own_terms(), before, "{owner}");
    }
    assert_says(desk.attempt("owner set-terms --default --clear-offset"), 2, &["--clear-offset"]);
}

#[test]
fn a_reversal_credits_once_and_its_exit_code_says_what_changed() {
    let desk = Desk::new();
    create(&desk, "c", "--late-window 1d");
    let [first, second, _] = ["c"; 3].map(|track| desk.bill(track));
    let unplayed = desk.place("c");
    let forged = "A".repeat(86);
    let file = desk.path("fraud.csv");
    let reverse = |content: String, options: &str| {
        fs::write(&file, content).expect("writes");
        desk.attempt(&format!("reverse --file {file} --reason fraud{options}"))
    };
    assert_says(desk.attempt(&format!("reverse {first}")), 2, &["--reason"]);
    assert_says(reverse(format!("{first}\nnonsense\n"), ""), 2, &["line 2: \"nonsense\" is not a token"]);
    assert_eq!(ledger(&desk, "c")["reversed"], 0);

    let table = format!("listener;token\nanna;{first}\nben;{forged}\n");
    assert_says(reverse(table.clone(), ""), 8, &["REVERSED 1 credited now 2", "INVALID_TOKEN 1"]);
    assert_says(reverse(table, ""), 4, &["DUPLICATE 1", "No play was reversed."]);
    let (code, said) = reverse(format!("{first}\n{second}\n{unplayed}\n"), " --json");
    let answer: Value = serde_json::from_str(&said).expect("JSON");
    let statuses = [0, 1, 2].map(|at| answer["results"][at]["status"].clone());
    assert_eq!(
        json!([code, answer["credited_micros"], statuses]),
        json!([0, 20_000, ["DUPLICATE", "REVERSED", "NOT_BILLED"]])
    );
    desk.stream(&unplayed);
    assert_eq!(ledger(&desk, "c")["billed"], 3, "a reversed token never bills");

    for options in ["", " --statement"] {
        let report = desk.json(&format!("report yesterday..today{options}"));
        let money = |figures: &Value| json!([figures["spent_micros"], figures["credited_micros"], figures["reversed"]]);
        assert_eq!([money(&report["total"]), money(&report["rows"][0])], [(); 2].map(|()| json!([60_000, 40_000, 2])));
        assert_eq!([&report["due_micros"], &report["rows"][0]["due_micros"]], [20_000; 2]);
        let csv = desk.run(&format!("report yesterday..today{options} --format csv"));
        assert!(csv.contains(",spent,credited,due,") && csv.contains(",0.06,0.04,0.02,"), "{csv}");
    }
}

#[test]
fn the_default_window_applies_to_new_campaigns_and_survives_exports_and_backups() {
    let desk = Desk::new();
    create(&desk, "old", "");
    desk.run("cluster settings --set late_window_ms=14d");
    create(&desk, "new", "");
    create(&desk, "none", "--late-window none");
    let days = |desk: &Desk| {
        ["old", "new", "none"].map(|name| desk.setting(name, "late_window_ms").as_u64().unwrap_or(0) / 86_400_000)
    };
    assert_eq!(days(&desk), [7, 14, 0]);
    assert_says(desk.attempt("campaign update old --late-window 36d"), 4, &["--late-window: must be", "35 days"]);
    assert_says(desk.attempt("campaign update old --late-window 2d"), 0, &["late window 7 days -> 2 days"]);

    let [export, backup] = ["export.csv", "backup"].map(|name| desk.path(name));
    desk.run(&format!("campaign export --output {export}"));
    desk.run(&format!("backup create {backup}"));
    let other = Desk::new();
    other.run(&format!("backup restore {backup}"));
    assert_eq!(days(&other), [2, 14, 0]);
    assert_eq!(other.json("cluster settings")["late_window_ms"], 14 * 86_400_000);
    fs::write(&export, fs::read_to_string(&export).expect("reads").replace(",14 days,", ",3 days,")).expect("writes");
    desk.run(&format!("campaign import {export} --update"));
    assert_eq!(days(&desk), [2, 3, 0]);
}

#[test]
fn leaked_keys_are_dropped_only_after_a_confirmation() {
    let desk = Desk::new();
    create(&desk, "c", "");
    let [first, second] = ["c"; 2].map(|track| desk.place(track));
    assert_says(desk.attempt("access rotate-keys --drop-old"), 4, &["will never bill", "add --yes"]);
    assert_says(desk.stream(&first), 0, &["BILLED"]);
    assert_says(desk.attempt("access rotate-keys --drop-old --yes"), 0, &["dropped 1 earlier key"]);
    assert_says(desk.stream(&second), 4, &["INVALID_TOKEN"]);
    desk.bill("c");
}

#[test]
fn lift_says_how_to_start_and_then_how_much_data_it_needs() {
    let desk = Desk::new();
    create(&desk, "c", "");
    assert_says(desk.attempt("lift c"), 0, &["The lift of c is unknown", "hold out a share of the listeners"]);
    for (listener, is_held_out) in [false, true].repeat(4).into_iter().enumerate() {
        let file = desk.0.dir().join("group.json");
        fs::write(&file, json!({"hold_out_share": 0.5, "hold_out": is_held_out}).to_string()).expect("writes");
        let command = format!("{} --file {}", slate::command_for(&format!("l{listener}"), "c"), file.display());
        until("a placement", || {
            let reply = desk.json(&command);
            (slate::token(&reply).is_some() || reply["held_out"][0].is_object()).then_some(())
        });
    }
    let lift = until("the placements to be counted", || {
        Some(desk.json("lift --owner o"))
            .filter(|lift| lift["promoted"]["placements"] == 4 && lift["held_out"]["placements"] == 4)
    });
    assert_eq!((&lift["estimate"], &lift["promoted_needed"]), (&Value::Null, &json!(96)), "{lift}");
    assert_says(desk.attempt("lift c"), 0, &["not enough data yet", "96 more promoted placements", "held out 4 0"]);
}
