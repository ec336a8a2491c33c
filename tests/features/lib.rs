//! This crate has no code. Its manifest selects features of third-party crates.
//!
//! Cargo compiles a dependency with the features that the selected packages ask for. Without this crate, `cargo test -p A`
//! and `cargo test -p B` would each compile tokio, tonic and everything above them again. Every crate has this one as a
//! dev-dependency, so all tests share one set of compiled dependencies. Programs and users of the client are not affected.
//!
//! `tests/features/check` names the dependencies that are missing from the manifest, and `.ci/run` calls it.
