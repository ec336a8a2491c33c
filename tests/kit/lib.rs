//! Fixtures that the tests of several crates share.
#![allow(missing_docs, reason = "test code")]

pub mod campaign;
pub mod cluster;
pub mod findings;
pub mod inject;
mod machine;
pub mod ports;
pub mod served;
pub mod skip;
pub mod slates;
pub mod texts;
pub mod trio;
pub mod until;
// The tests of andante-cluster use this file directly, so that they need not wait for the server to compile.
#[path = "../../cluster/tests/wires.rs"]
pub mod wires;

use std::path::{Path, PathBuf};

/// A file in the folder `shared` beside the repository, which holds outside data and the released programs.
///
/// # Errors
/// The file is missing.
pub fn shared_file(name: &str) -> Result<PathBuf, String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared").join(name);
    path.is_file().then_some(path).ok_or_else(|| format!("../shared/{name} is missing"))
}

/// The program that benchmarks and timed tests measure, from the variable `ANDANTE_PROGRAM`.
///
/// # Panics
/// If the variable is not set or does not name a file. A relative path starts at the root of the repository.
pub fn optimised_program() -> PathBuf {
    let hint = "run `cargo build --release` and set ANDANTE_PROGRAM=target/release/andante";
    let given = std::env::var_os("ANDANTE_PROGRAM").unwrap_or_else(|| panic!("no program to measure: {hint}"));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(given);
    assert!(path.is_file(), "{} does not exist: {hint}", path.display());
    path
}
