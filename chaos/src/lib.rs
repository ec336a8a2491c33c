//! The whole cluster in a deterministic simulation: one process per seed plays real nodes and clients over a simulated
//! network, clocks and disks, under faults, and holds them to their promises at every step.
//!
//! Imports run one way: [`plan`], [`events`], [`ledger`], [`monitor`], [`world`], [`workloads`], then [`faults`] and [`oracles`], and
//! last [`simulation`].
//!
//! [`real`] plays the real program instead, on a network with real faults.

// This crate only selects features, and Cargo would report it as unused.
use andante_features as _;

pub mod clock;
mod coverage;
pub mod dice;
mod draw;
pub mod driver;
pub mod events;
pub mod faults;
pub mod ledger;
pub mod linearizability;
pub mod logs;
pub mod markers;
pub mod monitor;
pub mod mutants;
pub mod oracles;
pub mod plan;
pub mod real;
pub mod report;
pub mod simulation;
pub mod trace;
pub mod validate;
pub mod workloads;
pub mod world;
