//! `andante backup create` against a cluster that does not answer.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use andante_testkit::cluster::{Cluster, Setup};

use crate::common::{ANDANTE, Killed, andante};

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
