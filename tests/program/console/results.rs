//! What a label reads about its campaigns, and what it does with many of them at once.

use andante_testkit::cluster::until;
use serde_json::Value;

use super::{Guarded, http::Visitor};
use crate::common::slate;

/// The text of a page without its folded sections.
pub(super) fn unfolded(visitor: &Visitor, target: &str) -> String {
    let page = visitor.get(target);
    assert_eq!(page.status, 200, "{page:?}");
    let open: String = page.body.split("</details>").filter_map(|part| part.split("<details").next()).collect();
    let text: Vec<&str> = open.split('<').filter_map(|tag| Some(tag.split_once('>')?.1)).collect();
    text.join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn a_label_reads_its_results_in_plain_words_and_changes_only_its_own_campaigns() {
    let node = Guarded::start();
    let json = |line: &str| serde_json::from_str::<Value>(&node.run(&format!("{line} --json"))).expect("JSON");
    let register = node.cluster.dir().join("register.csv");
    let sheet = node.cluster.dir().join("sheet.csv");
    let tracks = "track_id,title,artist,owner\nfj-1,Vinter,Mörk Älv,fjord\nfj-2,=Is,Mörk Älv,fjord\nfj-3,Sol,Ö,fjord\n";
    let campaigns = "name,display name,owner,tracks,start,end,budget,price,time zone\n\
                     now,Mörk Älv,fjord,\"fj-1,fj-2,fj-3\",now,+2h,500.00,0.02,UTC\n\
                     later,=Later,fjord,fj-9,+30d,+60d,5.00,0.02,UTC\n\
                     stuck,Stuck,fjord,fj-3,now,+2h,5.00,0.02,UTC\n\
                     theirs,Theirs,other,ot-1,now,+2h,5.00,0.02,UTC\n";
    std::fs::write(&register, tracks).and(std::fs::write(&sheet, campaigns)).expect("the folder can be written");
    node.run(&format!("track import {}", register.display()));
    node.run(&format!("campaign import {}", sheet.display()));
    node.run("track block fj-3 --reason disputed");
    node.run("owner set-terms fjord --set min-price=0.02");
    let token = until("a placement", || slate::token(&json(&slate::command("fj-2"))));
    node.run(&format!("outcome --kind stream --length 187s --last -- {token}"));
    let label = node.log_in(&node.run("access token create label --role campaign --owner fjord"));

    // A week may end while the test runs.
    let weeks = "period=last-week..this-week";
    assert_eq!(label.get("/").header("location"), "/overview");
    for (target, expected) in [
        (format!("/overview?{weeks}"), "Overview Campaigns Catalogue Statements Account Terms label"),
        (format!("/overview?{weeks}"), "Needs attention Stuck It cannot deliver"),
        (
            format!("/overview?{weeks}"),
            "Best tracks All tracks Track Streams Saves Skips Spent =Is Mörk Älv 1 0 0 0.02",
        ),
        ("/overview?from=2026-03-03".into(), "They are counted for whole months"),
        (format!("/owner/results?by=artist&{weeks}"), "Mörk Älv 1 1 0 0.02"),
        (format!("/owner/statements?{weeks}"), "0.02 Not final yet"),
        ("/owner/account".into(), "Balance 0.00"),
        ("/owner/terms".into(), "At least 0.02 for each billed play."),
        ("/campaigns?order=-streams".into(), "Campaigns 3 1 needs attention Streams 1 Saves 0 Spent 0.02 of 510.00"),
        ("/campaigns?search=mork+alv".into(), "Campaigns 1 Streams 1"),
        ("/campaign?name=now".into(), "1 of 3 tracks is blocked."),
        ("/campaign?name=now".into(), "Streams 1 and 0 skips Listeners 1 estimated"),
        ("/campaign?name=now".into(), "=Is Mörk Älv 1 0 0 0.02 Vinter Mörk Älv 0"),
        ("/campaign?name=later".into(), "It is not known yet how much the campaign will deliver."),
    ] {
        // On a slow machine, a part of a page can miss its time limit.
        let text = until(&target, || Some(unfolded(&label, &target)).filter(|text| !text.contains("not be read")));
        assert!(text.contains(expected), "{target} lacks {expected:?}: {text}");
        for word in ["andante ", "_", "JSON", "token", "ranker", "cluster", "shard", "disputed", "Theirs"] {
            assert!(!text.contains(word), "{target} has {word:?}: {text}");
        }
    }

    let export = label.get("/campaigns/export").body;
    assert!(export.lines().count() == 4 && !export.contains(",=Later"), "{export}");
    std::fs::write(&sheet, export).expect("the folder can be written");
    assert_eq!(json(&format!("campaign import {}", sheet.display()))["unchanged"], 3);

    node.run("campaign end stuck");
    let ended = unfolded(&label, "/campaign?name=stuck");
    assert!(ended.contains("The campaign is over. It delivered 0 % of its budget."), "{ended}");
    assert!(["Pause", "Projection", "will deliver"].iter().all(|word| !ended.contains(word)), "{ended}");

    let states =
        || ["now", "later", "theirs"].map(|name| json(&format!("campaign get {name}"))["campaign"]["state"].clone());
    for form in ["which=all", "name=now&name=later&name=stuck&name=theirs"] {
        let asked = label.post("/campaigns/pause", form).body;
        assert!(asked.contains("Pause 2 campaigns?") && asked.contains(r#"value="later now""#), "{asked}");
    }
    assert_eq!(states(), ["ACTIVE"; 3]);
    for _ in 0..2 {
        let done = label.post("/campaigns/pause", "step=apply&name=later+now+theirs").body;
        assert!(done.contains("2 campaigns were paused") && done.contains("The change failed"), "{done}");
        assert_eq!(states(), ["PAUSED", "PAUSED", "ACTIVE"]);
    }
    node.run("campaign pause now");
    let done = label.post("/campaigns/resume", "step=apply&name=later+now").body;
    assert!(done.contains("1 campaign was resumed") && done.contains("only the operator can resume"), "{done}");
    assert_eq!(states(), ["PAUSED", "ACTIVE", "ACTIVE"]);

    assert!(label.post("/campaigns/delete", "which=all").body.contains("Delete 1 campaign?"));
    let done = label.post("/campaigns/delete", "step=apply&name=later+stuck").body;
    assert!(done.contains("1 campaign was deleted") && done.contains("It is not over."), "{done}");
    assert!(done.contains("stays in the list and keeps its name"), "{done}");
    assert_eq!(states(), ["PAUSED", "ACTIVE", "ACTIVE"]);

    assert_eq!(label.post("/owner/blocks?name=other", "track=ot-1&reason=mine").status, 404);
    for unknown in ["Vinter", "fj-l", "SEFJ12600009"] {
        assert_eq!(label.post("/owner/blocks", &format!("track={unknown}&reason=withdrawn")).status, 400);
    }
    assert!(label.get("/owner/blocks?find=vinter").body.contains(r#"<option value="fj-1">Vinter by"#));
    assert_eq!(label.post("/owner/blocks", "track=fj-1&reason=withdrawn").status, 303);
    let catalogue = unfolded(&label, "/catalogue");
    assert!(catalogue.contains("Blocked tracks") && catalogue.contains("Blocked: 1 track"), "{catalogue}");
    let row = label.get("/catalogue?search=vinter").body;
    assert!(row.contains("Blocked, so") && !row.contains("Book a campaign: Vinter"), "{row}");
    assert!(label.get("/campaigns/new?owner=fjord&find=vinter").body.contains("Blocked, so"));
    let blocks = unfolded(&label, "/owner/blocks");
    assert!(blocks.contains("Vinter by Mörk Älv") && !blocks.contains("disputed"), "{blocks}");
    assert!(unfolded(&label, "/campaign?name=now").contains("2 of 3 tracks are blocked"));
    assert_eq!([(); 2].map(|()| label.post("/owner/blocks", "unblock=fj-1").status), [303; 2]);
    let blocks = unfolded(&label, "/owner/blocks");
    assert!(blocks.contains("Sol by Ö") && !blocks.contains("Vinter") && !blocks.contains("Unblock"), "{blocks}");
    node.run("track unblock fj-3");
    assert!(unfolded(&label, "/owner/blocks").contains("No track is blocked."));
    // The register lacks this track, but a campaign has it.
    assert_eq!(label.post("/owner/blocks", "track=fj-9&reason=withdrawn").status, 303);

    node.run("adjust fee --owner fjord --charge 900.00 --reason iTunes");
    let overview = format!("/overview?{weeks}");
    let text = until("the overview", || Some(unfolded(&label, &overview)).filter(|text| !text.contains("not be read")));
    let (_, chart) = text.split_once("Spent by day").expect("has the chart");
    assert!(text.contains("900.02") && !chart.contains("900.02"), "{text}");
    assert!(!unfolded(&label, "/owner/account?done=suspend").contains("is suspended"));

    let token = node.run("access token create second --role campaign --owner fjord");
    let seller = node.log_in(&node.run("access token create seller --role seller"));
    let id = token.split('_').nth(1).expect("an id");
    let account =
        until("the account", || Some(unfolded(&seller, "/owner/account?name=fjord")).filter(|it| it.contains("fee")));
    assert!(account.contains(&format!("It has the id {id}")) && account.contains("iTunes"), "{account}");
    assert!(seller.get("/owners?order=debt").body.contains("/owners?order=debt&"));
}

#[test]
fn every_list_shows_a_labels_blocked_tracks_and_no_other_labels() {
    let node = Guarded::start();
    let json = |line: &str| serde_json::from_str::<Value>(&node.run(&format!("{line} --json"))).expect("JSON");
    let register = node.cluster.dir().join("register.csv");
    let tracks = "track_id,title,artist,owner\nfj-1,Vinter,Alv,fjord\nfj-2,Is,Alv,fjord\nfj-3,Sol,Alv,fjord\not-1,Regn,Bo,other\n";
    std::fs::write(&register, tracks).expect("the folder can be written");
    node.run(&format!("track import {}", register.display()));
    node.run("campaign create now --owner fjord --track fj-3,fj-1,fj-2,unlisted --budget 500 --price 0.02 --end +2h");
    let token = until("a placement", || slate::token(&json(&slate::command("fj-1"))));
    node.run(&format!("outcome --kind stream --length 187s --last -- {token}"));
    node.run("opt-in add --owner fjord --track fj-1");
    for block in ["fj-1", "fj-2 --owner fjord", "fj-3 --owner other", "unlisted", "ot-1", "nobodys --force"] {
        node.run(&format!("track block {block} --reason disputed"));
    }
    let token = node.run("access token create label --role campaign --owner fjord");
    let label = node.log_in(&token);

    for token in [&token, &node.operator] {
        for (line, marks) in [
            ("track list --owner fjord", 2),
            ("track get fj-1 fj-3", 1),
            ("campaign get now", 3),
            ("report --by track", 1),
            ("opt-in show --owner fjord --by track", 1),
        ] {
            let text = node.run(&format!("{line} --token {}", token.trim()));
            assert!(text.matches("(blocked)").count() == marks && !text.contains("disputed"), "{line}: {text}");
        }
        // An explanation gives the operator the reasons for the blocks.
        let explained = node.run(&format!("campaign explain now --token {}", token.trim()));
        assert_eq!(explained.matches("(blocked)").count(), 1, "{explained}");
        assert_eq!(explained.contains("disputed"), *token == node.operator, "{explained}");
    }
    let listed = json(&format!("track blocked --token {}", token.trim()));
    let ids = Vec::from_iter(listed["tracks"].as_array().expect("a list").iter().map(|block| &block["track_id"]));
    assert_eq!(ids, ["fj-1", "fj-2", "unlisted"]);
    assert!(!listed.to_string().contains("disputed"), "{listed}");

    for (target, expected) in [
        ("/campaign?name=now", "Vinter Blocked Alv"),
        ("/campaign?name=now", "Is Blocked Alv"),
        ("/campaign?name=now", "Sol Alv"),
        ("/overview?period=last-week..this-week", "Vinter Blocked Alv"),
        ("/owner/results?period=last-week..this-week", "Vinter Blocked Alv"),
        ("/catalogue", "Blocked: 2 tracks"),
        ("/catalogue?search=vinter", "Blocked, so"),
        ("/owner/blocks", "Only the service can lift this block."),
    ] {
        let text = until(target, || Some(unfolded(&label, target)).filter(|text| !text.contains("not be read")));
        assert!(text.contains(expected), "{target} lacks {expected:?}: {text}");
        assert!(["disputed", "Regn", "ot-1", "Unblock"].iter().all(|word| !text.contains(word)), "{target}: {text}");
    }
    assert!(!label.get("/catalogue?search=vinter").body.contains("Book a campaign: Vinter"));
    assert!(node.log_in(&node.operator).get("/owner/blocks?name=fjord").body.contains("Unblock Is by Alv"));
}

#[test]
fn an_export_has_the_campaigns_of_every_page() {
    let node = Guarded::start();
    let sheet = node.cluster.dir().join("sheet.csv");
    let mut campaigns = "name,owner,tracks,end,budget,price\n".to_owned();
    campaigns.extend((0..1_001).map(|number| format!("c{number},fjord,t{number},+2h,5.00,0.02\n")));
    std::fs::write(&sheet, campaigns).expect("the folder can be written");
    node.run(&format!("campaign import {}", sheet.display()));
    let export = node.log_in(&node.operator).get("/campaigns/export").body;
    assert_eq!(export.lines().filter(|line| line.contains(",fjord,")).count(), 1_001);
}

#[test]
fn a_payment_whose_reference_another_owner_has_gets_a_warning() {
    let node = Guarded::start();
    for (payment, warns) in [
        ("other 5.00 --reference bank-1", false),
        ("fjord 5.00 --reference bank-1", true),
        ("fjord 5.00 --reference bank-2", false),
    ] {
        let paid = node.run(&format!("owner pay {payment} --json"));
        assert_eq!(paid.contains("other already has a payment with this reference"), warns, "{paid}");
    }
}
