//! The second step of the tests, for Linux: `cargo test --workspace --profile checked --test system`.
//!
//! It has the tests that need other programs, root, released programs or outside data, the long scenarios with faults,
//! the large markets and the timed tests. A test that lacks something calls [`andante_testkit::skip`].

mod browser;
mod clients;
#[path = "../common/common.rs"]
mod common;
mod dangers;
mod demo;
mod disaster;
mod durability;
mod failover;
mod feed;
mod funnel;
mod ingest;
mod java;
mod joining;
mod large_markets;
mod own_ranker;
mod plain_stub;
mod python;
mod sandbox;
mod shocked_markets;
mod small_markets;
mod stops;
mod storage;
mod terminal;
mod traces;
mod upgrade;
mod verdict;
mod zones;
