//! From a formed cluster to a first label, with two commands.

use std::{
    fs::{self, File},
    os::unix::fs::PermissionsExt as _,
};

use andante_testkit::cluster::until;
use serde_json::{Value, json};

use crate::common::console::Guarded;

impl Guarded {
    /// The exit code and the notes of a command whose output goes to a file that everybody can read.
    fn to_file(&self, token: &str, line: &str, name: &str) -> (i32, String) {
        let file = File::create(self.cluster.dir().join(name)).expect("the folder can be written");
        file.set_permissions(fs::Permissions::from_mode(0o644)).expect("the file is ours");
        let output = self.command(token, line).stdout(file).output().expect("the program starts");
        (output.status.code().expect("an exit code"), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"))).expect("JSON")
    }
}

#[test]
fn two_commands_lead_to_a_label_that_a_mistyped_name_cannot_imitate() {
    let node = Guarded::start();
    let read = |name: &str| fs::read_to_string(node.cluster.dir().join(name)).expect("a file").trim().to_owned();
    let status = node.run("cluster status");
    assert!(!status.contains("cluster setup"), "{status}");

    let (code, notes) = node.to_file(&node.operator, "cluster setup --currency eru --yes", "out");
    assert!(code == 4 && notes.contains("no currency ERU"), "{code}: {notes}");
    let named = json!({"currency": "EUR", "missing_defaults": [], "applied": false});
    assert_eq!(node.json("cluster setup --currency eur"), named);
    assert_eq!(node.to_file(&node.operator, "cluster setup --currency USD --yes", "out").0, 4);
    let seller = node.run("access token create sales --role seller");
    let add = "owner add lowtide --set credit-limit=5000.00";
    let (code, notes) = node.to_file(&seller, add, "label");
    assert!(code == 0 && !notes.contains("warning"), "{notes}");
    assert_eq!(fs::metadata(node.cluster.dir().join("label")).expect("a file").permissions().mode() & 0o777, 0o600);
    let book = |token: &str, name: &str, budget: &str| {
        node.to_file(token, &format!("campaign create {name} --track song --budget {budget} --end +30d"), "out").0
    };
    assert_eq!([book(&read("label"), "a", "5000.01"), book(&read("label"), "a", "5000.00")], [4, 0]);
    let spec = &node.json("campaign get a")["campaign"]["spec"];
    assert_eq!([&spec["late_window_ms"], &spec["frequency_cap"], &spec["price_micros"]], [604_800_000, 3, 10_000]);

    let (code, notes) = node.to_file(&seller, add, "again");
    assert!(code == 4 && notes.contains("already added") && read("again").is_empty(), "{notes}");
    assert_eq!(node.to_file(&seller, "owner add lowtide --set credit-limit=9.00", "again").0, 4);
    for line in [
        "owner add Lowtide",
        "owner set-terms LOWTIDE --set credit-limit=5.00",
        "access token create typo --role campaign --owner Lowtide",
        "campaign create c --owner Lowtide --track song --budget 5.00 --price 0.01 --end +30d",
    ] {
        let (code, notes) = node.to_file(&node.operator, line, "typo");
        assert!(code == 4 && notes.contains("\"lowtide\"") && read("typo").is_empty(), "{line}: {notes}");
    }
    let (code, notes) =
        node.to_file(&node.operator, "access token create typo --role campaign --owner lowtdie", "typo");
    assert!(code == 0 && notes.contains("nearly matches the known owner") && notes.contains("\"lowtide\""), "{notes}");
    assert_eq!(book(&read("typo"), "b", "0.01"), 4, "a label begins without credit");
    let (code, notes) = node.to_file(&node.operator, "access token create all --role campaign", "all");
    assert!(code == 2 && notes.contains("--owner OWNER or --all-owners"), "{notes}");
    for line in ["access token create all --role campaign --all-owners", "access join-token", "feed read audit"] {
        assert_eq!(node.to_file(&node.operator, line, "secret").0, 0, "{line}");
        let mode = fs::metadata(node.cluster.dir().join("secret")).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{line}");
    }
    let (code, notes) = node.to_file(&seller, "owner add free --set credit-limit=none", "free");
    assert!(code == 0 && !notes.contains("warning"), "{notes}");
    assert_eq!(book(&read("free"), "unlimited", "1000000.00"), 0);
    assert!(node.to_file(&seller, "owner add prepaid", "out").1.contains("only after a payment"));

    for line in ["owner pay lowtied 5.00 --reference a", "adjust a --owner lotwide --credit 5.00 --reason gift"] {
        assert!(node.to_file(&seller, line, "out").1.contains("Check the spelling"), "{line}");
    }

    // A seller manages the tokens of labels, and no others.
    assert_eq!(node.to_file(&seller, "access token list --json", "listed").0, 0);
    let tokens = node.json("access token list");
    for token in tokens["access_tokens"].as_array().expect("tokens") {
        let id = token["id"].as_str().expect("an id");
        let is_bound = token["owners"] != Value::Array(Vec::new());
        assert_eq!(read("listed").contains(id), is_bound, "{token}");
        assert_eq!(node.to_file(&seller, &format!("access token revoke {id}"), "out").0, if is_bound { 0 } else { 3 });
    }
    assert_eq!(node.to_file(&seller, add, "label").0, 0, "a label whose token is revoked gets a new one");

    let register = node.cluster.dir().join("tracks.csv");
    fs::write(&register, "track_id,owner\nsong,northlight\n").expect("the folder can be written");
    node.run(&format!("track import {}", register.display()));
    let warns =
        |name| node.to_file(&seller, &format!("owner add {name} --dry-run"), "out").1.contains("gives no track");
    // The node leaves the warning out if the register does not answer in time.
    until("the warning", || warns("northlihgt").then_some(()));
    assert!(!warns("northlight"));
}

#[test]
fn the_preview_of_the_defaults_names_the_labels_that_would_lose_their_credit() {
    let mut node = Guarded::start();
    node.cluster.kill(0);
    let secret = ("ANDANTE_SIGN_ON_SECRET_FILE", "secret", "0123456789abcdef-secret-of-the-proxy");
    let groups = ("ANDANTE_SIGN_ON_GROUPS_FILE", "groups", "[label]\nroles = ['campaign']\nowners = ['signed-on']");
    for (key, file, text) in [secret, groups] {
        let path = node.cluster.dir().join(file);
        fs::write(&path, text).expect("the folder can be written");
        node.cluster.members[0].env.push((key, path.into()));
    }
    node.cluster.restart(0);
    node.run("cluster settings --set restrict_labels=false");
    node.run("owner set-terms without-access --set min-price=0.02");
    node.run("owner set-terms limited --set credit-limit=5.00");
    node.run("owner set-terms trusted --set credit-limit=none");
    node.run("owner set-terms priced --set min-price=0.02");
    node.run("access token create all --role campaign --owner bare --owner limited --owner priced --owner trusted");
    let preview = node.run("cluster setup");
    assert!(preview.contains("no credit limit yet: bare, priced, signed-on\n"), "{preview}");

    node.run("owner set-terms --default --set credit-limit=9.00");
    let preview = node.run("cluster setup");
    assert!(preview.contains("restrict_labels") && !preview.contains("no credit limit yet"), "{preview}");
}
