//! The feed and its exporter on real nodes. DuckDB reads the files, with the queries of `src/docs/data.md`.
//!
//! Without Python or a package index, tests that need DuckDB are skipped with a note. With `CI=true` they fail.

mod commands;
mod duckdb;
mod export;
mod faults;
mod plays;
mod storage;
