//! The exit codes of all commands. `andante --help` and the table in `src/docs/reference/configuration.md` are printed from here.

use std::fmt::Write as _;

/// One constant per code, and the list of them.
macro_rules! exit_codes {
    ($($name:ident = $code:literal, $meaning:literal;)+) => {
        $(
            #[doc = $meaning]
            pub const $name: u8 = $code;
        )+

        /// Every code with its meaning, in ascending order.
        pub const ALL: &[(u8, &str)] = &[$(($code, $meaning)),+];
    };
}

exit_codes! {
    DONE = 0, "The command succeeded. For `cluster status`, the cluster is healthy.";
    FAILED = 1, "The command failed, or a check found a fault such as an overspent budget.";
    USAGE = 2, "The command line or the configuration is invalid.";
    NOT_FOUND = 3, "The campaign, node or other item was not found.";
    REFUSED = 4, "The request was invalid or was refused, so it was not applied.";
    UNAVAILABLE = 5, "The cluster was unreachable, overloaded or too slow. Nothing was changed.";
    UNKNOWN_FATE = 6, "The change may or may not have been made. Repeat the command with the same --request-id.";
    STANDING_BY = 7, "`backup run --once` made no backup, because another scheduler is active for the target.";
    PARTLY_DONE = 8, "Some campaigns or plays were changed, and others failed. It is safe to repeat the command.";
    ROWS_LOST = 9, "The export has a gap that nobody has accepted. `feed gaps` shows what was lost.";
    DEGRADED = 10, "`cluster status` found the cluster degraded, or `cluster can-stop` found that the stop is not safe.";
    SHARDS_UNAVAILABLE = 11, "`cluster status` found that a shard or the directory does not answer.";
    CANCELLED = 12, "The operation was cancelled.";
    OPERATION_FAILED = 13, "The operation failed.";
    NOBODY_SAYS = 14, "No node answered for five minutes. The operation continues, so watch it again.";
    FATAL = 70, "The node's disk failed, stalled or is full, a task failed, its data is a copy, or it was forgotten.";
    FORGOTTEN = 71, "The node was removed from its cluster. Do not start it again.";
    HAS_LOST_WRITES = 72, "The cluster was recovered without the node, which has writes that it lacks. Keep the node's data.";
    INTERRUPTED = 130, "You interrupted the wait. The operation continues.";
}

/// The code of a command with many items, from the highest code of an item. The codes for a refusal and for an
/// unavailable cluster promise that nothing was changed, so they cannot stand for a command that has changed something.
pub fn of_many(highest: u8, has_changed: bool) -> u8 {
    if has_changed && matches!(highest, REFUSED | UNAVAILABLE) { PARTLY_DONE } else { highest }
}

/// The list at the end of `andante --help`.
pub fn help() -> String {
    ALL.iter().fold("Exit codes:".to_owned(), |mut text, (code, meaning)| {
        write!(text, "\n  {code:>3}  {meaning}").expect("writing to a string failed");
        text
    })
}

/// The table for the manual.
pub fn markdown() -> String {
    ALL.iter().fold("| code | meaning |\n|---|---|\n".to_owned(), |mut text, (code, meaning)| {
        writeln!(text, "| {code} | {meaning} |").expect("writing to a string failed");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_ascending_and_unique() {
        assert!(ALL.is_sorted_by(|(one, _), (next, _)| one < next));
    }

    #[test]
    fn a_command_that_changed_something_never_says_that_it_did_not() {
        let highest = [DONE, REFUSED, UNAVAILABLE, UNKNOWN_FATE];
        assert_eq!(highest.map(|code| of_many(code, false)), highest);
        assert_eq!(highest.map(|code| of_many(code, true)), [DONE, PARTLY_DONE, PARTLY_DONE, UNKNOWN_FATE]);
    }
}
