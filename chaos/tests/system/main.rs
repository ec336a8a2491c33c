//! The linearizability checker against real histories with known verdicts. These tests need the folder `../shared`.

mod archive;
mod histories;
mod key_value;
mod mutated;
mod register;
