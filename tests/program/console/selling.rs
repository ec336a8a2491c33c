//! What a seller does in the console, with forms that are stale or sent twice.

use andante_testkit::cluster::until;
use serde_json::Value;

use super::{Guarded, booking::hidden, http::Visitor, results::unfolded};
use crate::common::slate;

/// Sends a form, and returns the confirmation of its review.
fn review(visitor: &Visitor, path: &str, form: &str) -> String {
    let page = visitor.post(path, form);
    assert!(page.body.contains("Not saved yet"), "{form}: {page:?}");
    hidden(&page) + "step=apply"
}

fn text(visitor: &Visitor, target: &str) -> String {
    // On a slow machine, a part of a page can miss its time limit.
    until(target, || Some(unfolded(visitor, target)).filter(|text| !text.contains("not be read")))
}

#[test]
fn each_form_needs_its_review_counts_once_and_undoes_no_later_change() {
    let node = Guarded::start();
    node.run("cluster setup --currency EUR");
    let seller = node.log_in(&node.run("access token create sales --role seller"));
    let json = |line: &str| serde_json::from_str::<Value>(&node.run(&format!("{line} --json"))).expect("JSON");
    let owner = || json("owner get fjord")["owner"].clone();

    let add = review(&seller, "/owners/new", "name=fjord&credit-limit=100&min-price=0.02&step=review");
    assert!(owner()["own_terms"].is_null());
    let [first, second] = [(); 2].map(|()| seller.post("/owners/new", &add).body);
    assert!(second.contains("already done") && !second.contains("andante_"), "{second}");
    let token = first.split_once("<code>").and_then(|(_, rest)| rest.split('<').next()).expect("a token");
    let label = node.log_in(token);
    assert!(seller.post("/owners/new", "name=fjrod&step=review").body.contains("nearly matches the known owner"));

    let account = "/owner/account";
    let refused = seller.post(account, "name=Fjord&do=token").body;
    assert!(refused.contains("The token could not be checked"), "{refused}");
    let pay = |amount: &str| review(&seller, account, &format!("name=fjord&do=payment&reference=i-1&amount={amount}"));
    let wrong = pay("1200");
    assert_eq!(owner()["paid_micros"], 0);
    assert_eq!([(); 2].map(|()| seller.post(account, &wrong).status), [303; 2]);
    assert_eq!(seller.post(account, &pay("120")).status, 303);
    assert!(seller.post(account, &wrong).body.contains("Nothing was saved"));
    assert_eq!(owner()["paid_micros"], 120_000_000);
    let note = "name=fjord&do=adjustment&adjustment-id=n-1&adjustment-amount=7.34&adjustment-reason=fraud";
    let credit = review(&seller, account, note);
    assert_eq!([(); 2].map(|()| seller.post(account, &credit).status), [303; 2]);
    for visitor in [&seller, &label] {
        let shown = text(visitor, "/owner/account?name=fjord");
        assert!(shown.contains("Balance -127.34 EUR") && shown.contains("Free credit 227.34 EUR"), "{shown}");
    }
    for (path, form) in [(account, &credit), ("/owners/new", &add), ("/terms", &add)] {
        assert_eq!(label.post(path, form).status, 403, "{path}");
    }

    let opened = hidden(&seller.get("/terms?name=fjord"));
    node.run("owner set-terms fjord --set min-price=0.05 --set own-tracks-only=true");
    let stale = format!("{opened}own-tracks-only=&step=save");
    assert!(seller.post("/terms", &format!("{stale}&min-price=0.03")).body.contains("meanwhile"));
    let quota = review(&seller, "/terms", &format!("{stale}&min-price=0.02&max-campaigns=7"));
    node.run("owner set-terms fjord --set max-opt-in-tracks=9");
    let quota = review(&seller, "/terms", &quota);
    assert_eq!([(); 2].map(|()| seller.post("/terms", &quota).status), [303; 2]);
    let terms = &owner()["terms"];
    assert_eq!([&terms["min_price_micros"], &terms["max_campaigns"], &terms["max_opt_in_tracks"]], [50_000, 7, 9]);
    assert_eq!(terms["own_tracks_only"], true);

    // A colleague takes a change back, so the terms are again those that its review has shown.
    let form = hidden(&seller.get("/terms?name=fjord")) + "credit-limit=9000&min-price=0.05&max-campaigns=7&step=save";
    assert!(seller.post("/terms", &form).body.contains("9,127.34"), "the review shows the free credit");
    let raise = review(&seller, "/terms", &form);
    assert_eq!(seller.post("/terms", &raise).status, 303);
    node.run("owner set-terms fjord --set credit-limit=100 --set max-opt-in-tracks=9 --set own-tracks-only=true");
    assert!(seller.post("/terms", &raise).body.contains("Nothing was saved"));
    assert_eq!(owner()["terms"]["credit_limit_micros"], 100_000_000);

    node.run("owner set-terms --default --set min-price=0.03");
    let removal = review(&seller, "/terms", "name=&step=remove");
    assert!(!json("owner get other")["owner"]["terms"].is_null());
    assert_eq!(seller.post("/terms", &removal).status, 303);
    assert!(json("owner get other")["owner"]["terms"].is_null());
}

#[test]
fn the_owners_table_a_labels_page_and_the_statement_have_the_same_figures() {
    let node = Guarded::start();
    let json = |line: &str| serde_json::from_str::<Value>(&node.run(&format!("{line} --json"))).expect("JSON");
    node.run("cluster setup --currency EUR");
    node.run("campaign create paid --owner fjord --track a --budget 500 --price 0.375 --end +2h");
    node.run("campaign create free --owner fjord --track b --goal-plays 5000 --end +2h");
    node.run("campaign create later --owner only-booked --track c --budget 5 --price 1 --start +90d --end +99d");
    node.run("owner set-terms just-signed --set credit-limit=5000.00");
    let mut tokens = Vec::new();
    for track in ["a", "a", "a", "b", "b"] {
        tokens.push(until("a placement", || slate::token(&json(&slate::command_for("l", track)))));
    }
    node.run(&format!("outcome --kind stream --length 187s --last -- {}", tokens.join(" ")));
    node.run(&format!("reverse --reason fraud -- {}", tokens[0]));
    node.run("adjust n-1 --owner fjord --charge 2.00 --reason lost");
    node.run("adjust n-2 --owner only-adjusted --credit 0.50 --reason gift");

    // A week may end while the test runs.
    let operator = node.log_in(&node.operator);
    let weeks = "last-week..this-week";
    let statement = json(&format!("report {weeks} --statement --owner fjord --time-zone UTC"));
    assert_eq!(statement["owners"][0]["amount_due"], "2.75");
    let table = node.run(&format!("report {weeks} --by owner --owner fjord --time-zone UTC"));
    let table = table.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        table.contains("spent charged credited due") && table.contains("fjord 1.1250 2.0000 0.3750 2.7500"),
        "{table}"
    );
    let account = "2.75 EUR Not final yet";
    let lines = "Billed plays 1.13 EUR Credits for reversed plays -0.38 EUR Charges by the service 2.00 EUR Amount due 2.75 EUR";
    for (page, expected) in [
        (
            "/owner?name=fjord&",
            vec!["Streams 5 and 0 skips before: 0", "Amount due 2.75 EUR before: 0.00 EUR", account, lines],
        ),
        ("/owner?name=fjord&", vec!["Plays 3 0 2 5 Streams 3 0 2 5", "Billed 1.13 EUR 0.00 EUR 0.00 EUR 1.13 EUR"]),
        ("/owner?name=fjord&", vec!["Cost of a stream 0.375 EUR No fee", "paid 3 0 0 1.13 EUR free 2 0 0 0.00 EUR"]),
        ("/owner/statements?name=fjord&", vec![account, lines, "All months", "Total 3 3.13 EUR 0.38 EUR 2.75 EUR"]),
        ("/owners?", vec!["Amount due 2.25 EUR", "fjord No terms 5 2.75 EUR Not final yet 2.00 EUR No limit"]),
        (
            "/owners?",
            vec![
                "just-signed 0 0.00 EUR 0.00 EUR 5,000.00 EUR",
                "only-adjusted No terms 0 -0.50 EUR Not final yet -0.50 EUR",
                "only-booked",
            ],
        ),
    ] {
        let shown = text(&operator, &format!("{page}period={weeks}"));
        expected.iter().for_each(|part| assert!(shown.contains(part), "{page} lacks {part:?}: {shown}"));
    }
    let found = text(&operator, "/owners?search=SIGN");
    assert!(found.contains("just-signed") && !found.contains("fjord"), "{found}");
    let by_due = text(&operator, &format!("/owners?order=due&period={weeks}"));
    let rows = "fjord No terms 5 2.75 EUR Not final yet 2.00 EUR No limit only-adjusted No terms 0 -0.50 EUR";
    assert!(by_due.contains(rows) && !by_due.contains("just-signed"), "{by_due}");
    let file = operator.get(&format!("/owners/export?period={weeks}")).body;
    assert!(file.lines().count() == 4 && file.contains(",2.75\n") && file.contains(",-0.50\n"), "{file}");
}
