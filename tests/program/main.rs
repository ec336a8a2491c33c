//! Tests of the program `andante` with real processes, and of the repository as a whole: its manual and its layers.

mod access;
mod accounting;
mod api_reference;
mod backup;
#[cfg(target_os = "linux")]
mod backup_schedule;
mod cli;
#[cfg(target_os = "linux")]
mod clients;
mod cluster_settings;
#[cfg(target_os = "linux")]
mod console;
#[cfg(target_os = "linux")]
mod copies;
#[cfg(target_os = "linux")]
mod dangers;
mod desk;
#[cfg(target_os = "linux")]
mod durability;
#[cfg(target_os = "linux")]
mod failover;
#[cfg(target_os = "linux")]
mod feed;
mod files;
mod formats;
#[cfg(target_os = "linux")]
mod java;
mod labels;
#[cfg(target_os = "linux")]
mod maintenance;
mod manual;
mod market;
mod operations;
mod pages;
#[cfg(target_os = "linux")]
mod python;
#[cfg(target_os = "linux")]
mod recover;
mod released;
#[cfg(target_os = "linux")]
mod runbook;
#[cfg(target_os = "linux")]
mod service;
mod tidy;
#[cfg(unix)]
mod tour;
#[cfg(target_os = "linux")]
mod traces;
mod upgrade;
#[cfg(target_os = "linux")]
mod verdict;
