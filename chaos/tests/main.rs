//! Tests of the simulation's driver and of its linearizability checker.

mod driver;
mod linearizability;
