//! Runs the queries of the guide with DuckDB.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use andante_testkit::skip::or_skip;
use serde_json::{Value, json};

use crate::{
    clients::python_environment,
    common::{
        plays::{CAMPAIGNS, Plays},
        repository, succeed,
    },
};

pub(super) const SCHEMA: &str = include_str!("../../../src/docs/sql/schema.sql");
/// All files of the feed, as queries read them that were written for feature level 4.
pub(super) const FILES: &str =
    "read_parquet('export/feed/v1/*/*.parquet', hive_partitioning = true, union_by_name = true)";

/// The file in `src/docs/sql` that begins with this comment, without its last semicolon.
pub(super) fn guide_query(comment: &str) -> &'static str {
    static QUERIES: LazyLock<Vec<String>> = LazyLock::new(|| {
        let entries = fs::read_dir(repository("src/docs/sql")).expect("lists");
        entries.map(|entry| fs::read_to_string(entry.expect("an entry").path()).expect("reads")).collect()
    });
    let query = QUERIES.iter().find(|query| query.starts_with(&format!("-- {comment}\n")));
    query.expect("the guide has the query").trim_end().trim_end_matches(';')
}

pub(super) struct DuckDb {
    python: PathBuf,
}

impl DuckDb {
    /// Returns `None` if the test must be skipped.
    pub(super) fn install(test: &str) -> Option<Self> {
        let versions = [repository("tests/feed/requirements.txt")];
        let python = python_environment("duckdb", &["--requirement".as_ref(), versions[0].as_ref()], &versions);
        or_skip(test, python).map(|python| Self { python })
    }

    /// The rows of a query, which can use the guide's view of `export` in this folder.
    #[track_caller]
    pub(super) fn query(&self, dir: &Path, sql: &str) -> Vec<Value> {
        self.run(dir, &format!("{};\n{sql}", guide_query("The feed.")))
    }

    /// The rows of the last statement.
    #[track_caller]
    pub(super) fn run(&self, dir: &Path, sql: &str) -> Vec<Value> {
        let mut command = Command::new(&self.python);
        command.arg(repository("tests/feed/query.py")).arg(sql);
        let printed = succeed(command.current_dir(dir)).unwrap_or_else(|why| panic!("{why}"));
        serde_json::from_str(&printed).expect("JSON")
    }

    /// Checks that no row is in the files twice, and that each ledger equals its exported rows plus those in gaps.
    /// Returns the money in the files and that in the gaps, in micros.
    #[track_caller]
    pub(super) fn reconcile(&self, plays: &Plays) -> [u64; 2] {
        self.reconcile_after(plays, "")
    }

    /// Works like [`DuckDb::reconcile`], but with all rows of all files in place of the guide's view.
    #[track_caller]
    pub(super) fn reconcile_files(&self, plays: &Plays) -> [u64; 2] {
        self.reconcile_after(plays, &format!("CREATE OR REPLACE VIEW feed AS FROM {FILES};"))
    }

    #[track_caller]
    fn reconcile_after(&self, plays: &Plays, statement: &str) -> [u64; 2] {
        let (ledgers, _) = plays.exits(0, "campaign list --limit 1000000 --json");
        fs::write(plays.path("ledgers.json"), ledgers).expect("writes");
        // The view would hide repeated rows. A recovery's gap has the position of the first row that was lost.
        let twice = format!("SELECT count(*) - count(DISTINCT (shard, position, kind = 'gap')) FROM {FILES}");
        let reconciled = guide_query("Reconcile with the ledger.");
        let sql = format!("{statement} SELECT *, ({twice}) AS twice FROM ({reconciled})");
        let rows = self.query(plays.cluster.dir(), &sql);
        assert_eq!(rows.len(), CAMPAIGNS, "{rows:?}");
        for row in &rows {
            assert_eq!([&row["twice"], &row["after_last_row_micros"]], [&json!(0); 2], "{rows:#?}");
        }
        ["exported_micros", "in_gaps_micros"]
            .map(|column| rows.iter().map(|row| row[column].as_u64().expect("an amount")).sum())
    }
}
