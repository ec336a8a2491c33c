//! What a label's forms do with repeated and concurrent requests, and with terms that forbid a change.

use serde_json::Value;

use super::{Guarded, http::Reply};

const FORM: &str = "display-name=Catalogue+1&owner=fjord&track=fj-1&end=%2B3d&budget=5.00";

/// The hidden inputs of a page, as a browser would send them. Their values need no more escaping than this.
pub(super) fn hidden(page: &Reply) -> String {
    let inputs = page.body.split(r#"<input type="hidden" name=""#).skip(1);
    let pairs = inputs.filter_map(|input| input.split_once(r#"">"#)?.0.split_once(r#"" value=""#));
    pairs.map(|(name, value)| format!("{name}={}&", value.replace('+', "%2B").replace(' ', "+"))).collect()
}

#[test]
fn a_label_books_ends_and_opts_in_once_however_often_a_form_is_sent() {
    let node = Guarded::start();
    let json = |line: &str| serde_json::from_str::<Value>(&node.run(&format!("{line} --json"))).expect("JSON");
    let register = node.cluster.dir().join("register.csv");
    let tracks =
        "track_id,title,artist,owner\nfj-1,Vinter,Mörk Älv,fjord\nfj-2,Is,Mörk Älv,fjord\not-1,Mörk,Älvan,other\n";
    std::fs::write(&register, tracks).expect("the folder can be written");
    node.run(&format!("track import {}", register.display()));
    node.run("campaign create catalogue-1 --owner other --track ot-1 --budget 5.00 --price 0.02 --end +2h");
    let label = node.log_in(&node.run("owner add fjord --set credit-limit=1000.00"));

    let found = label.get("/campaigns/new?find=mork+alv").body;
    assert!(found.contains("Add Vinter") && !found.contains("ot-1"), "{found}");

    // Another owner has the id that the name would give.
    let confirmation = hidden(&label.post("/campaigns/new", FORM)) + "step=apply";
    for _ in 0..2 {
        let created = label.post("/campaigns/new", &confirmation);
        assert_eq!(created.header("location"), "/campaign?name=catalogue-1-fjord", "{created:?}");
    }
    assert!(label.post("/campaigns/new", FORM).body.contains("already a campaign with this name"));
    assert!(label.get("/campaign/copy?name=catalogue-1-fjord").body.contains(r#"value="Catalogue 1 (2)""#));

    let state = || json("campaign get catalogue-1-fjord")["campaign"]["state"].clone();
    let stale = hidden(&label.get("/campaign/end?name=catalogue-1-fjord"));
    node.run("campaign update catalogue-1-fjord --budget 7.00");
    let asked_again = label.post("/campaign/end", &stale);
    assert!(asked_again.body.contains("was not ended") && asked_again.body.contains("7.00"), "{asked_again:?}");
    assert_eq!(state(), "ACTIVE");
    assert_eq!([(); 2].map(|()| label.post("/campaign/end", &hidden(&asked_again)).status), [303; 2]);
    assert_eq!(state(), "ENDED");
    assert_eq!(label.get("/campaign/end?name=catalogue-1").status, 404);

    let preview = "/catalogue/change?do=add&by=mork+alv";
    node.run("cluster settings --set listener_cost_limit=0");
    for (reason, remedy) in [
        ("terms do not allow opt-ins", "owner set-terms fjord --set max-opt-in-tracks=10"),
        ("need a limit on listener cost", "cluster settings --set listener_cost_limit=0.01"),
    ] {
        for page in ["/catalogue", preview].map(|target| label.get(target).body) {
            assert!(
                page.contains(reason) && !page.contains("andante ") && !page.contains("Opt in the artist"),
                "{page}"
            );
        }
        node.run(remedy);
    }
    let selected = || json("opt-in show --owner fjord")["selection"]["this_month"]["tracks"].clone();
    let stale = hidden(&label.get(preview));
    node.run("opt-in add --track fj-2 --owner fjord");
    let asked_again = label.post("/catalogue/change", &stale);
    assert!(asked_again.body.contains("Here is the new difference"), "{asked_again:?}");
    assert_eq!(selected(), 1);
    assert_eq!([(); 2].map(|()| label.post("/catalogue/change", &hidden(&asked_again)).status), [303; 2]);
    assert_eq!(selected(), 2);

    let later = hidden(&label.get("/catalogue/change?do=withdraw&all=yes&from=next-month"));
    let done = label.get(label.post("/catalogue/change", &later).header("location")).body;
    assert!(done.contains("will be withdrawn when this month ends"), "{done}");
}
