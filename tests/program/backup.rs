//! Backups of a cluster that does not answer, and restores into one that is not empty.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use andante_testkit::cluster::{Cluster, Setup};

use crate::common::{ANDANTE, Killed, andante, desk::Desk};

#[test]
fn a_backup_says_what_it_waits_for() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 2));
    cluster.until_healthy();
    cluster.kill(1);
    cluster.kill(2);
    let folder = cluster.dir().join("backup");
    let mut create = andante(&cluster, &["backup", "create", folder.to_str().expect("a name")]);
    let mut creating = Killed(create.stderr(Stdio::piped()).spawn().expect("starts"));
    let said = BufReader::new(creating.0.stderr.take().expect("is piped")).lines().next();
    let said = said.expect("it says something").expect("text");
    assert!(said.starts_with("waiting   the cluster status is: "), "{said}");
}

#[test]
fn a_restore_is_refused_if_the_cluster_has_an_owner_with_terms_or_credit() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let backup = folder.path().join("backup").display().to_string();
    let source = Desk::new();
    source.run("owner set-terms north --set credit-limit=100.00");
    source.run("campaign create a --owner north --track t --end +1d --budget 5.00 --price 0.02");
    source.run(&format!("backup create {backup}"));
    drop(source);
    for term in ["min-price=0.02", "credit-limit=1.00"] {
        let target = Desk::new();
        target.run(&format!("owner set-terms north --set {term}"));
        let before = target.json("owner get north");
        let (code, said) = target.attempt(&format!("backup restore {backup}"));
        assert!(code == Some(4) && said.contains("already has the owner \"north\""), "{term}: {said}");
        assert_eq!(target.json("owner get north"), before);
        assert_eq!(target.json("campaign list")["campaigns"], serde_json::json!([]));
    }
}
