//! The feed and its exporter on real nodes. DuckDB reads the files, with the queries of `src/docs/data.md`.
//!
//! Without Python or a package index, the tests that need DuckDB print that they were skipped. With `CI=true` they fail.

mod commands;
mod duckdb;
mod export;
mod faults;
mod plays;
mod storage;
