//! Finds the commit from which the program is built, and passes it to `main.rs` as `SOURCE_COMMIT`.
//!
//! Only this package knows the commit, so a new commit compiles none of the large crates again.

use std::{env, path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-env-changed=ANDANTE_COMMIT");
    let given = env::var("ANDANTE_COMMIT").ok().filter(|commit| !commit.is_empty());
    if let Some(commit) = given.as_ref().filter(|commit| !is_commit(commit)) {
        return println!("cargo::error=ANDANTE_COMMIT must have 7 to 64 hexadecimal digits, but is {commit:?}");
    }
    // Debug builds do not ask Git, because every commit would then compile this package's tests again.
    let asks_git =
        env::var_os("CARGO_FEATURE_PROGRAM").is_some() && env::var("PROFILE").is_ok_and(|is| is == "release");
    let commit = given.or_else(|| asks_git.then(checked_out).flatten());
    println!("cargo::rustc-env=SOURCE_COMMIT={}", commit.unwrap_or_default());
}

fn is_commit(text: &str) -> bool {
    (7..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The commit that is checked out, if the package's folder is the root of a repository and Git is installed.
fn checked_out() -> Option<String> {
    let commit = git(&["rev-parse", "--verify", "HEAD"]).filter(|commit| is_commit(commit))?;
    // Cargo would run this script at every build if it had to watch a missing file.
    for name in ["HEAD", "refs/heads", "packed-refs", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    Some(commit)
}

/// Runs Git in the package's folder. Without `--git-dir`, a crate or a tarball that was unpacked inside another
/// repository would get that repository's commit.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=.git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
