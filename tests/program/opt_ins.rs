//! Opt-ins on the command line.

use std::fs;

use andante_testkit::cluster::{Cluster, Setup};
use serde_json::json;

use crate::common::{ANDANTE, desk::Desk};

#[test]
fn a_file_is_opted_in_and_its_export_survives_a_restore_into_other_shards() {
    let desk = Desk::new();
    let file = desk.path("catalogue.csv");
    let backup = desk.path("backup");
    let set = format!("opt-in set {file} --owner north");
    fs::write(&file, "Track ID;Title;Artist\n007;One;Sjöbris\nn-2;Two;=Sum\nn-3;Three;\n").expect("writes");
    desk.run("cluster settings --set listener_cost_limit=0");
    let (code, said) = desk.attempt(&set);
    assert!(code == Some(4) && said.contains("listener_cost_limit=0.01"), "{said}");
    desk.run("cluster settings --set listener_cost_limit=0.01");
    let shown = desk.json(&format!("{set} --dry-run"));
    assert_eq!(shown["this_month"]["added"], 3);
    let etag = shown["before"]["etag"].as_str().expect("is a text");
    assert!(desk.run(&format!("{set} --markets se,no --etag {etag}")).contains("the selection of north was changed"));
    let (code, said) = desk.attempt(&format!("opt-in withdraw --all --owner north --etag {etag}"));
    assert!(code == Some(4) && said.contains("Look at the difference again"), "{said}");

    fs::write(&file, "track,artist\nn-2,One, Two\nn-4,Other\n").expect("writes");
    let codes = [0, 1].map(|_| desk.attempt(&format!("{set} --from next-month")));
    assert_eq!((codes[0].0, codes[1].0), (Some(8), Some(4)));
    assert!(
        codes[0].1.contains("line 2: expected 2 fields") && codes[0].1.contains("no track is removed"),
        "{codes:?}"
    );
    desk.run("opt-in withdraw --track n-3 --owner north");
    let show = "opt-in show --owner north --by artist";
    let artists = desk.json(show)["artists"].as_array().expect("a list").clone();
    let artists: Vec<_> =
        artists.iter().map(|one| json!([one["artist"], one["this_month"], one["next_month"]])).collect();
    assert_eq!(json!(artists), json!([["=Sum", 1, 1], ["Other", 0, 1], ["Sjöbris", 1, 1]]));
    assert_eq!(
        (desk.json("campaign list")["campaigns"].clone(), desk.run("campaign export").lines().count()),
        (json!([]), 1)
    );

    // The last column is the time of the export for a track that is still opted in.
    let export = |desk: &Desk| {
        let csv = desk.run("opt-in export yesterday..today");
        csv.lines().skip(1).map(|line| line.rsplit_once(',').expect("has columns").0.to_owned()).collect::<Vec<_>>()
    };
    let rows = export(&desk);
    let starts = ["007,,,Sjöbris,north,,NO SE,all,", "n-2,,,'=Sum,north,", "n-3,,,,north,"];
    assert!(rows.len() == 3 && rows.iter().zip(starts).all(|(row, start)| row.starts_with(start)), "{rows:?}");
    desk.run(&format!("backup create {backup}"));
    let restored = Desk(Cluster::start(Setup::new(ANDANTE, 1, 3)));
    restored.run(&format!("backup restore {backup}"));
    assert_eq!(export(&restored), rows);
    let shown = restored.run("opt-in show --owner north");
    assert!(shown.contains("the whole cluster is paused after a restore or a recovery"), "{shown}");
    restored.run("cluster resume");
    assert_eq!(restored.json(show), desk.json(show));
    assert_eq!(restored.json("opt-in withdraw --all --owner north --yes")["next_month"]["removed"], 3);
}

#[test]
fn a_list_that_may_be_misread_removes_nothing_and_an_import_says_whose_rights_change() {
    let desk = Desk::new();
    let file = desk.path("tracks.csv");
    let with = |text: &str, line: &str| {
        fs::write(&file, text).expect("writes");
        desk.attempt(&line.replace("FILE", &file))
    };
    desk.run("cluster settings --set listener_cost_limit=0.01");
    let register =
        "id,isrc,artist,owner\n007,SEABC2700001,LiSA,north\nn-2,SEABC2700002,LISA,north\nn-3,,LiSA & Bo,north\n";
    assert_eq!(with(register, "track import FILE").0, Some(0));
    desk.run("opt-in set --all --owner north");
    for (text, why) in
        [("id,isrc\nn-2,SEABC2700001\n", "belongs to the track \"007\""), ("id\n7\nn-2\nn-3\n", "removed the zeros")]
    {
        let (code, said) = with(text, "opt-in set FILE --owner north");
        assert!(code == Some(4) && said.contains(why) && said.contains("no track is removed"), "{said}");
    }
    let (code, said) = desk.attempt("opt-in withdraw --artist lisa --owner north");
    assert!(code == Some(4) && said.contains("fits several artists"), "{said}");
    let withdrawn = desk.json("opt-in withdraw --artist LiSA --owner north");
    assert!(
        withdrawn["this_month"]["removed"] == 1 && withdrawn["warnings"].to_string().contains("LiSA & Bo"),
        "{withdrawn}"
    );

    let (_, said) = with("id,label,eligible\nn-2,Imprint,no\nn-3,north,\n", "track import FILE --dry-run");
    let changes =
        ["the owner changes from \"north\" to \"Imprint\": 1 track (n-2)", "no longer eligible: 1 track (n-2)"];
    assert!(changes.iter().all(|change| said.contains(change)), "{said}");
}

#[test]
fn withdrawing_most_of_a_selection_needs_a_yes() {
    let desk = Desk::new();
    let file = desk.path("tracks.csv");
    desk.run("cluster settings --set listener_cost_limit=0.01");
    desk.run("opt-in set --track a,b,c,d,e,f,g,h --owner north");
    fs::write(&file, "<html>\n<h1>502 Bad Gateway</h1>\n</html>\n").expect("writes");
    for (change, code, left) in [
        (&*format!("set {file}"), 4, 8),
        ("set --track a,b,c", 4, 8),
        ("set --track a --from next-month", 4, 8),
        ("withdraw --all", 4, 8),
        ("withdraw --all --dry-run", 0, 8),
        ("set --track a,b,c,d", 0, 4),
        ("set --track a --yes", 0, 1),
        ("withdraw --track a", 0, 0),
    ] {
        let (exit, said) = desk.attempt(&format!("opt-in {change} --owner north"));
        assert!(exit == Some(code) && said.contains("add --yes") == (code == 4), "{change}: {said}");
        let shown = desk.json("opt-in withdraw --all --dry-run --owner north");
        assert_eq!(shown["next_month"]["removed"], left, "{change}");
    }
}
