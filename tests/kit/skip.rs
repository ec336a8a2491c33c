//! The only way to skip a test. Only tests in the targets called `system` may use it.
//!
//! `.ci/run` collects the lines that begin with `SKIPPED`, and decides whether they fail the run.

use std::io::Write as _;

/// Reports that a test is skipped because the machine lacks something.
pub fn skip(test: &str, why: &str) {
    let line = format!("SKIPPED {test}: {}\n", why.trim().replace('\n', " "));
    // The harness would hide `eprintln!` in a passing test. A single write keeps the lines of parallel tests apart.
    std::io::stderr().write_all(line.as_bytes()).expect("a skip must be visible");
}

/// Returns what a test needs from the machine, or [skips](skip) the test.
pub fn or_skip<T>(test: &str, found: Result<T, String>) -> Option<T> {
    found.inspect_err(|why| skip(test, why)).ok()
}
