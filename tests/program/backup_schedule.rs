//! Scheduled backups in a directory.

use std::fs;

use andante_testkit::cluster::{Cluster, Setup, until};

use crate::common::{
    ANDANTE, Killed, andante,
    backups::{kept, listed, names, path, results, run},
};

#[test]
fn the_newest_backups_stay_in_a_directory_and_the_cluster_knows_their_age() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 2));
    let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
    cluster.command(0, &[&campaign[..], &["--budget-micros", "5000000", "--price-micros", "2000"]].concat());
    let folder = cluster.dir().join("backups");
    let target = path(&folder);
    let once = ["backup", "run", target, "--every", "1h", "--keep", "2", "--once"];
    let made: Vec<String> = (0..4).flat_map(|_| names(&results(&cluster, &once))).collect();
    assert_eq!(made.len(), 4);
    assert_eq!(listed(&cluster, &[target]), kept(&made, 2));

    // Simulate an interruption after the backup was finished but before it was stored.
    fs::rename(folder.join(&made[3]), folder.join("making")).expect("renames");
    let finished = names(&results(&cluster, &once));
    assert_eq!((finished.len(), &finished[0]), (2, &made[3]));
    assert_eq!(listed(&cluster, &[target]), kept(&[&made[..3], &finished].concat(), 2));
    // Simulate an interruption while the backup was being written.
    fs::create_dir(folder.join("making")).expect("creates");
    fs::write(folder.join("making/shard-000.part"), "half").expect("writes");
    let made = names(&results(&cluster, &once));
    assert_eq!(made.len(), 1);
    results(&cluster, &["backup", "verify", path(&folder.join(&made[0]))]);

    let node = &cluster.members[0];
    let interval = |seconds: f64| {
        let known = || node.metric("andante_backup_interval_seconds").filter(|known| *known == seconds);
        until("the metrics", known);
    };
    interval(3_600.0);
    let age = node.metric("andante_backup_age_seconds").expect("a metric");
    assert!(age < 3_600.0, "{age}");
    let mistyped = run(&cluster, &["backup", "unschedule", "/backps"]);
    let told = String::from_utf8_lossy(&mistyped.stderr);
    assert!(
        mistyped.status.code() == Some(3) && told.contains(&format!("Backups are scheduled for {target}")),
        "{told}"
    );
    assert!(run(&cluster, &["backup", "unschedule", target]).status.success());
    interval(0.0);
}

#[test]
fn one_process_makes_the_backups_of_a_directory() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let folder = cluster.dir().join("backups");
    let forever = andante(&cluster, &["backup", "run", path(&folder), "--every", "1h"]).spawn();
    let _forever = Killed(forever.expect("starts"));
    until("its first backup", || {
        let output = run(&cluster, &["backup", "list", path(&folder), "--json"]);
        String::from_utf8_lossy(&output.stdout).contains("\"complete\":true").then_some(())
    });
    let second = run(&cluster, &["backup", "run", path(&folder), "--once"]);
    let said = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(second.status.code() == Some(4) && said.contains("another process is already making backups in"), "{said}");
}
