//! The linearizability checker: against a brute-force checker and a table of anomalies.

mod anomalies;
mod book;
mod brute_force;
mod online;
mod properties;
