//! The contracts that real and simulated stores must both keep, and their behaviour on failing disks.

#[path = "common/common.rs"]
mod common;
mod disk_faults;
mod log_engine_damage;
mod log_store;
mod log_store_contract;
mod overflow_contract;
mod sim_disk;
mod snapshot_store_contract;
mod state_store;
mod state_store_contract;
