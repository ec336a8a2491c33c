//! A label's work on the command line: plans, exports, reports and blocked tracks.

use std::fs;

use andante_testkit::cluster::until;
use serde_json::{Value, json};

use crate::common::desk::Desk;

impl Desk {
    /// Imports a file with this content, and returns the exit code with all output.
    fn import(&self, content: impl AsRef<[u8]>, options: &[&str]) -> (Option<i32>, String) {
        let path = self.path("import.csv");
        fs::write(&path, content).expect("writes");
        self.attempt(&[&["campaign", "import", &path], options].concat().join(" "))
    }
}

#[test]
fn a_plan_in_another_encoding_books_nothing_for_a_garbled_owner() {
    let desk = Desk::new();
    // This is "Wytwórnia Łąka" in Windows-1250, and "Wytwórnia £¹ka" in Windows-1252.
    let plan = b"name;owner;tracks;end;budget;price\r\na;Wytw\xf3rnia \xa3\xb9ka;t-1;+9d;900,00;0,02\r\n";
    let (code, said) = desk.import(plan, &[]);
    assert!(code == Some(2) && said.contains("line 2: the text is not UTF-8. Save the file as UTF-8"), "{said}");
    assert_eq!(desk.json("campaign list")["campaigns"], json!([]));
}

#[test]
fn an_old_export_applies_only_its_edits_and_the_exit_code_says_whether_anything_changed() {
    let desk = Desk::new();
    let plan = "name;owner;tracks;end;budget;price\na;Sjöbris;t-1;+9d;900,00 €;0,02\nb;o;t-2;+9d;800,00;0,02\n";
    desk.run("cluster settings --set currency=sek");
    let (code, said) = desk.import(plan, &[]);
    assert!(code == Some(2) && said.contains("amounts are in €, but the cluster's currency is SEK"), "{said}");
    desk.run("cluster settings --set currency=EUR");
    assert_eq!(desk.import(plan, &[]).0, Some(0));
    assert_eq!(desk.setting("a", "owner"), "Sjöbris");

    let export = desk.run("campaign export");
    desk.run("campaign update a --budget 100.00");
    let (code, said) = desk.import(&export, &["--update"]);
    assert!(code == Some(0) && said.ends_with("after the export\n  line 2, a: kept its budget\n"), "{said}");
    assert_eq!(desk.setting("a", "budget_micros"), 100_000_000, "the cut stays");
    let conflicting = export.replace("900.00", "950.00");
    let (code, said) = desk.import(&conflicting, &["--update"]);
    assert!(code == Some(4) && said.contains("100.00") && said.contains("950.00"), "{said}");
    assert_eq!(desk.import(conflicting.replace("800.00", "850.00"), &["--update"]).0, Some(8));
    assert_eq!(desk.import(&conflicting, &["--update", "--overwrite"]).0, Some(0));

    let log = desk.json("campaign changes a");
    let entry =
        |change: &Value| json!([change["imported"], change["changes"][0]["before"], change["changes"][0]["after"]]);
    let entries: Vec<Value> = log["changes"].as_array().expect("a list").iter().map(entry).collect();
    let expected = json!([[true, null, null], [false, "900000000", "100000000"], [true, "100000000", "950000000"]]);
    assert_eq!(json!(entries), expected);

    desk.run("campaign delete a");
    let (code, said) = desk.import(&export, &["--update"]);
    assert!(code == Some(4) && said.contains("was deleted after the file was exported"), "{said}");
    desk.run("campaign create a --owner o --track other --end +1d --budget 1.00 --price 0.02");
    assert_eq!((desk.import(&export, &["--update"]).0, desk.setting("a", "owner")), (Some(4), json!("o")));
    assert_eq!(desk.json("campaign changes a")["changes"][3]["changes"][0]["after"], "DELETING");
}

#[test]
fn a_name_that_the_register_lacks_is_blocked_only_by_force() {
    let desk = Desk::new();
    let register = desk.path("register.csv");
    fs::write(&register, "track_id,title\nnl-1,Comets\n").expect("writes");
    desk.run(&format!("track import {register}"));
    let (code, text) = desk.attempt("track block Comets --reason dispute");
    assert!(code == Some(2) && text.contains("nothing was blocked"), "{text}");
    desk.run("track block nl-1 --reason dispute");
    desk.run("track block nl-2 --reason dispute --force");
    let blocked = desk.run("track blocked");
    assert_eq!(blocked.matches("dispute").count(), 2, "{blocked}");
}

#[test]
fn a_block_warns_only_about_a_name_that_is_unknown() {
    let desk = Desk::new();
    let register = desk.path("register.csv");
    fs::write(&register, "track_id,owner\nnl-1,north\n").expect("writes");
    desk.run(&format!("track import {register}"));
    desk.run("owner set-terms south --set min-price=0.02");
    for (block, expected) in [
        ("nl-1", "it is in no campaign"),
        ("nl-1 --owner north", "it is in no campaign"),
        ("nl-1 --owner south", "it is in no campaign"),
        ("nl-1 --owner lee", "warning: the owner \"lee\" is unknown"),
        ("nl-2 --force", "warning: no campaign contains this track. Check its id"),
    ] {
        let (code, text) = desk.attempt(&format!("track block {block} --reason dispute"));
        assert!(code == Some(0) && text.contains(expected), "{block}: {text}");
    }
}

#[test]
fn importing_a_higher_budget_restarts_a_spent_campaign_as_the_help_says() {
    let desk = Desk::new();
    let plan = |budget: &str| format!("name,owner,tracks,end,budget,price\na,o,t-1,+1h,{budget},0.02\n");
    assert_eq!(desk.import(plan("0.02"), &[]).0, Some(0));
    desk.bill("t-1");
    let phase = || desk.json("campaign get a")["campaign"]["phase"].clone();
    until("the budget is spent", || (phase() != "RUNNING").then_some(()));
    let (code, said) = desk.import(plan("5.00"), &["--update"]);
    assert!(code == Some(0) && phase() == "RUNNING", "{said}");
    let help = desk.run("campaign import --help").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains("a higher budget restarts a campaign"), "{help}");
}

#[test]
fn reports_changes_blocks_and_terms_survive_a_backup_and_a_used_up_campaign_is_not_imported_again() {
    let desk = Desk::new();
    desk.run("cluster settings --set currency=EUR");
    // A deleted campaign stays until its late window has ended.
    let flight = "--end +1h --budget 0.02 --price 0.02 --late-window none";
    for name in ["kept", "gone"] {
        desk.run(&format!("campaign create {name} --owner =o --track {name} {flight}"));
        desk.bill(name);
    }
    let export = desk.run("campaign export");
    desk.run("campaign delete gone --yes");
    desk.run("track block kept --reason dispute");
    desk.run("track block kept --owner =o --reason rights");
    desk.run("owner set-terms --default --set min-price=0.03");
    desk.run("owner set-terms =o --set credit-limit=0");
    desk.run("owner pay =o 5.00 --reference first");
    desk.run("owner suspend late-payer --reason overdue");
    let money = |desk: &Desk| {
        let statement = desk.run("report yesterday..today --statement --format csv");
        statement.lines().skip(1).map(|line| line.split(',').take(6).collect::<Vec<_>>().join(",")).collect::<Vec<_>>()
    };
    until("the deleted campaign to be removed", || money(&desk)[0].contains("true").then_some(()));
    assert_eq!(money(&desk), ["'=o,gone,,true,EUR,0.02", "'=o,kept,,false,EUR,0.02"]);
    let backup = desk.path("backup");
    desk.run(&format!("backup create {backup}"));

    let restored = Desk::new();
    restored.run(&format!("backup restore {backup}"));
    assert_eq!(money(&restored), money(&desk));
    restored.run("owner pay =o 5.00 --reference first");
    let (code, said) =
        restored.attempt("campaign create new --owner =o --track t --end +1h --budget 6.00 --price 1.00");
    // The payment has counted once, and two plays are billed.
    assert!(code == Some(4) && said.contains("a free credit of 4.96"), "{said}");
    for line in ["campaign changes gone", "track blocked", "track blocked --with-owners", "owner list"] {
        assert_eq!(restored.json(line), desk.json(line), "{line}");
    }
    let (code, said) = Desk::new().import(export, &[]);
    assert!(code == Some(0) && said.starts_with("0 created, 0 unchanged, 0 failed, 2 skipped"), "{said}");
}

#[test]
fn the_exit_code_of_a_change_of_many_campaigns_says_whether_anything_changed() {
    let desk = Desk::new();
    desk.run("campaign create a --owner o --track a --end +1d --budget 1.00 --price 0.02");
    for change in ["pause a missing", "update a missing --budget 2.00"] {
        let codes = [" --dry-run", "", ""].map(|option| desk.attempt(&format!("campaign {change}{option}")).0);
        assert_eq!(codes, [Some(4), Some(8), Some(4)], "{change}");
    }
    assert!(desk.run("campaign pause a --dry-run").contains("0 would change, 1 would stay the same"));
}

#[test]
fn a_dry_run_of_several_updates_adds_their_budgets_up_against_the_credit() {
    let desk = Desk::new();
    desk.run("owner set-terms north --set credit-limit=100.00");
    for name in ["a", "b"] {
        desk.run(&format!("campaign create {name} --owner north --track {name} --end +9d --budget 10.00 --price 0.02"));
    }
    assert_eq!(desk.attempt("campaign update a b --budget 50.00 --dry-run").0, Some(0));
    // Each of these budgets fits by itself.
    assert_eq!(desk.attempt("campaign update b --budget 60.00 --dry-run").0, Some(0));
    let (code, said) = desk.attempt("campaign update a b --budget 60.00 --dry-run");
    assert!(code == Some(4) && said.matches("failed: ").count() == 1 && said.contains("credit"), "{code:?}: {said}");
    assert_eq!(["a", "b"].map(|name| desk.setting(name, "budget_micros")), [10_000_000; 2]);
    assert_eq!(desk.attempt("campaign update a b --budget 60.00").0, Some(8), "the real change also refuses one");
}
