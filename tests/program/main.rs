//! Tests of the program `andante` with real processes, and of the repository as a whole: its manual and its layers.
//!
//! They need no other program than a shell and its basic tools, and none is ever skipped. `tests/system` has the others.

mod access;
mod accounting;
#[cfg(target_os = "linux")]
mod activity;
mod api_reference;
mod backup;
mod backup_schedule;
mod bucket;
mod cli;
mod clients;
mod cluster_settings;
#[path = "../common/common.rs"]
mod common;
mod console;
mod copies;
mod corpus;
mod credentials;
mod export;
mod failover;
mod feed;
mod files;
mod formats;
mod ingest;
mod labels;
mod maintenance;
mod manual;
mod operations;
mod opt_ins;
mod pages;
mod recover;
mod released;
mod runbook;
#[cfg(target_os = "linux")]
mod service;
mod setup;
mod sheets;
mod tidy;
#[cfg(unix)]
mod tour;
mod tracks;
