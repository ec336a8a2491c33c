//! The feed's exporter on real nodes. DuckDB reads the files, with the queries of `src/docs/sql`.

mod compaction;
mod duckdb;
mod export;
mod faults;
mod invoices;
mod outage;
mod plays;
mod recovery;
mod replay;
mod storage;
