//! The track register, as the service and a label use it.

use std::fs;

use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::{Value, json};

use crate::common::{ANDANTE, desk::Desk};

const TRACKS: &str = "Track ID;Title;Artist;ISRC;Label;Eligible
nl-01;Midnight Sun;Åsa Lind;SE-ABC-27-00001;north;yes
nl-01-album;Midnight Sun;Åsa Lind;seabc2700001;north;yes
nl-02;=1+1;Åsa Lind;SEABC2700002;north;yes
bad;Bad;Nobody;;north;maybe
so-01;Rival;Bo;SEABC2700001;south;yes
";
const BOOKED: &str = "--end +9d --budget 5.00 --price 0.02";

fn import(desk: &Desk, kind: &str, text: &str, options: &str) -> (Option<i32>, String) {
    fs::write(desk.path("file.csv"), text).expect("the folder can be written");
    desk.attempt(&format!("{kind} import {}{options}", desk.path("file.csv")))
}

#[track_caller]
fn says((code, said): (Option<i32>, String), expected: i32, part: &str) {
    assert!(code == Some(expected) && said.contains(part), "{code:?}: {said}");
}

fn until_barred(desk: &Desk, expected: &[&str]) {
    until("the bars are set", || {
        let bars = desk.json("campaign get ep")["campaign"]["barred_tracks"].as_array().cloned().unwrap_or_default();
        bars.iter().filter_map(|bar| bar["track_id"].as_str()).eq(expected.iter().copied()).then_some(())
    });
}

#[test]
fn the_ids_of_a_campaign_sheet_must_fit_their_isrcs() {
    let desk = Desk::new();
    says(import(&desk, "track", TRACKS, ""), 8, "4 created");
    let with = |tracks: &str| {
        let first = "name,Track ID,ISRC,Title,owner,end,budget,price\nep,nl-01,SE-ABC-27-00001,Sun,north,+9d,5.00,0.02";
        import(&desk, "campaign", &format!("{first}\nep,{tracks},Other,,,,"), " --update")
    };
    says(
        with("so-01,SEABC2700002"),
        2,
        "line 3: in the register, the ISRC SEABC2700002 belongs to the track \"nl-02\"",
    );
    says(with("nl-02;so-01,SEABC2700002;SEABC2700009"), 2, "the track \"so-01\" has the ISRC SEABC2700001");
    says(with(",soon"), 2, "line 3, isrc: \"soon\" is not an ISRC");
    says(with(",SEABC2700002"), 0, "1 created");
    says(with(","), 4, "line 3 has a title, but the track is missing");
    assert_eq!(desk.setting("ep", "track_ids"), json!(["nl-01", "nl-02"]));
    says(with("nl-02,soon"), 0, "the ids were not checked");
}

#[test]
fn a_register_names_tracks_restricts_an_owner_and_survives_a_restore() {
    let desk = Desk::new();
    let (code, said) = desk.attempt(&format!("campaign create old --owner east --track anything {BOOKED}"));
    assert!(code == Some(0) && !said.contains("register") && !desk.run("campaign export").contains("titles"), "{said}");
    says(import(&desk, "track", TRACKS, " --dry-run"), 4, "dry run: 4 created, 0 updated, 0 unchanged, 1 failed");
    says(desk.attempt("track get nl-01"), 3, "no track register");
    says(import(&desk, "track", TRACKS, ""), 8, "line 5, eligible: \"maybe\"");
    let ids = |line: &str| -> Value {
        desk.json(line)["tracks"].as_array().expect("a list").iter().map(|track| track["track_id"].clone()).collect()
    };
    assert_eq!(ids("track get isrc:se-abc-27-00001"), json!(["nl-01", "nl-01-album", "so-01"]));
    assert_eq!(ids("track list --search ASA --owner north --limit 2"), json!(["nl-01", "nl-01-album"]));
    for format in ["csv", "csv-semicolon", "json"] {
        let exported = desk.run(&format!("track export --format {format}"));
        says(import(&desk, "track", &exported, ""), 0, "0 created, 0 updated, 4 unchanged");
    }

    let sheet = "name,owner,ISRC,end,budget,price\nep,north,ISRC SE ABC 27 00001; nl-02; typo,+9d,5.00,0.02";
    says(import(&desk, "campaign", sheet, ""), 0, "line 2, ep: the track register has no track with the id \"typo\"");
    assert_eq!(desk.setting("ep", "track_ids"), json!(["nl-01", "nl-01-album", "nl-02", "typo"]));
    says(desk.attempt("campaign get ep"), 0, "nl-01 (Midnight Sun by Åsa Lind)");
    let exported = desk.run("campaign export");
    assert!(exported.contains("nl-02 (=1+1 by Åsa Lind)"), "{exported}");
    says(import(&desk, "campaign", &exported, ""), 0, "0 created, 2 unchanged");

    says(desk.attempt("owner set-terms north --set own-tracks-only=true"), 0, "the terms bar 1 of 4");
    let foreign = format!("campaign create other --owner north --track so-01 {BOOKED}");
    says(desk.attempt(&foreign), 4, "\"so-01\" (the owner does not hold its rights)");
    says(import(&desk, "track", "id,reason\nnl-02,sample not cleared", ""), 0, "1 updated");
    until_barred(&desk, &["nl-02", "typo"]);
    for command in ["get", "explain", "changes"] {
        says(desk.attempt(&format!("campaign {command} ep")), 0, "not eligible: sample not cleared");
    }
    says(desk.attempt("campaign update old --owner north"), 4, "\"anything\" (not in the track register)");
    desk.run("campaign update ep --budget 6.00 --remove-track SE-ABC-27-00001 --add-track nl-01");
    assert_eq!(desk.setting("ep", "track_ids"), json!(["nl-01", "nl-02", "typo"]));

    desk.run(&format!("backup create {}", desk.path("backup")));
    let restored = Desk(Cluster::start(Setup::new(ANDANTE, 1, 3)));
    restored.run(&format!("backup restore {}", desk.path("backup")));
    assert_eq!(restored.run("track export"), desk.run("track export"));
    until_barred(&restored, &["nl-02", "typo"]);
    says(import(&restored, "track", "id,owner,eligible\nnl-01,south,\nnl-02,north,yes", ""), 0, "2 updated");
    until_barred(&restored, &["nl-01", "typo"]);
    restored.run("cluster resume");
    restored.bill("nl-02");
}
