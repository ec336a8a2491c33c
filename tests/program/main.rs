//! Tests of the program `andante` with real processes, and of the repository as a whole: its manual and its layers.
//!
//! They need no other program than a shell and its basic tools, and none is ever skipped. `tests/system` has the others.

mod access;
mod accounting;
#[cfg(target_os = "linux")]
mod activity;
mod api_reference;
mod backup;
#[cfg(target_os = "linux")]
mod backup_schedule;
#[cfg(target_os = "linux")]
mod bucket;
mod cli;
#[cfg(target_os = "linux")]
mod clients;
mod cluster_settings;
#[path = "../common/mod.rs"]
mod common;
#[cfg(target_os = "linux")]
mod console;
#[cfg(target_os = "linux")]
mod copies;
#[cfg(target_os = "linux")]
mod credentials;
#[cfg(target_os = "linux")]
mod export;
#[cfg(target_os = "linux")]
mod failover;
#[cfg(target_os = "linux")]
mod feed;
mod files;
mod formats;
#[cfg(target_os = "linux")]
mod ingest;
mod labels;
#[cfg(target_os = "linux")]
mod maintenance;
mod manual;
mod operations;
mod opt_ins;
mod pages;
#[cfg(target_os = "linux")]
mod recover;
mod released;
#[cfg(target_os = "linux")]
mod runbook;
#[cfg(target_os = "linux")]
mod service;
mod sheets;
mod tidy;
#[cfg(unix)]
mod tour;
mod tracks;
