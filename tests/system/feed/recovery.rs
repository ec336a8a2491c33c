//! After a forced recovery, the files still add up to the ledgers, and the guide's view has each play once.

use andante_testkit::cluster::copy_dir;
use serde_json::json;

use super::duckdb::{DuckDb, FILES};
use crate::common::plays::{CAMPAIGNS, PRICE_MICROS, Plays};

const EXPORT: &str = "feed run export --once";

#[test]
fn plays_count_once_after_a_recovery_whether_or_not_they_are_reported_again() {
    let test = "plays_count_once_after_a_recovery_whether_or_not_they_are_reported_again";
    let Some(duckdb) = DuckDb::install(test) else { return };
    let mut plays = Plays::start(1, 2);
    plays.exits(0, &format!("{EXPORT} --all-outcomes"));
    let mut kept = plays.bill(CAMPAIGNS);
    plays.exits(0, EXPORT);
    // The old copy has these rows, but not their acknowledgement.
    kept.extend(plays.bill(2 * CAMPAIGNS));
    let lost = plays.place(4 * CAMPAIGNS);
    let data = plays.cluster.members[0].data_dir.clone();
    let old_copy = plays.path("old-copy");
    plays.cluster.terminate(0);
    copy_dir(&data, &old_copy);
    plays.cluster.restart(0);

    // The lost rows are in files that begin with kept rows, in merged files and in later ones.
    for (number, part) in lost.chunks(2 * CAMPAIGNS).enumerate() {
        plays.report(part);
        plays.reverse(&[kept[number].clone(), part[0].clone()]);
        plays.exits(0, EXPORT);
        if number == 0 {
            plays.exits(0, "feed compact export --before 9999-01-01");
        }
    }
    // The recovered shards know neither these tokens nor this change.
    plays.bill(CAMPAIGNS);
    plays.exits(0, "campaign pause load-0");
    plays.exits(0, EXPORT);

    // A node that is simply started from the copy gives the same positions to other rows.
    plays.cluster.kill(0);
    copy_dir(&old_copy, &data);
    plays.cluster.restart(0);
    plays.fails(4, EXPORT, "that the cluster does not know");

    plays.cluster.kill(0);
    copy_dir(&old_copy, &data);
    let recover = ["cluster", "recover", "--yes", "--paused", "--data-dir"];
    plays.cluster.command(0, &[&recover[..], &[data.to_str().expect("text")]].concat());
    plays.cluster.restart(0);
    // The first check finds campaigns whose latest rows are cancelling ones.
    for replayed in [&[], &lost[..CAMPAIGNS + 3]] {
        if !replayed.is_empty() {
            plays.report(replayed);
        }
        plays.fails(9, EXPORT, "forced recovery");
        let billed = kept.len() + replayed.len();
        let micros = (kept.len() + replayed.len()) as u64 * PRICE_MICROS;
        assert_eq!(duckdb.reconcile(&plays), [micros, 0]);
        assert_eq!(duckdb.reconcile_files(&plays), [micros, 0]);
        let sql = format!(
            "SELECT count(*) FILTER (kind = 'billing') AS billings, count(*) FILTER (kind = 'gap') AS gaps,
                count(DISTINCT (campaign, allowance, sequence)) FILTER (kind = 'billing') AS tokens,
                count(*) FILTER (kind IN ('reversal', 'change')) AS others,
                (SELECT sum(plays)::INT FROM {FILES} WHERE kind = 'billing' AND track_id = campaign) AS in_files
             FROM feed"
        );
        let expected = json!({"billings": billed, "gaps": 2, "tokens": billed, "others": 0, "in_files": billed});
        assert_eq!(duckdb.query(plays.cluster.dir(), &sql), [expected]);
    }
}
