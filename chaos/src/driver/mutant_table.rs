//! The table in `chaos/mutants.md`. It records, for each mutant, a run that catches it.

use std::{collections::BTreeMap, fmt::Write as _};

use serde::Serialize;

use super::player::Source;
use crate::mutants::Mutant;

/// The table stands between these lines.
const BEGIN: &str = "<!-- mutants: begin -->";
const END: &str = "<!-- mutants: end -->";

/// A run that caught a mutant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Catch {
    pub(super) run: Source,
    /// The oracle that found a promise broken.
    pub(super) oracle: String,
}

/// A page with the table.
#[derive(Debug)]
pub(super) struct Page {
    before: String,
    /// By the id of the mutant.
    pub(super) catches: BTreeMap<String, Catch>,
    after: String,
}

impl Page {
    /// # Errors
    /// The page has no table, or a row has no seed or plan.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let missing = || format!("there is no \"{BEGIN}\" with a \"{END}\" after it");
        let (before, rest) = text.split_once(BEGIN).ok_or_else(missing)?;
        let (table, after) = rest.split_once(END).ok_or_else(missing)?;
        let rows = table.lines().filter(|line| line.starts_with("| `"));
        let catches = rows.map(|row| parse_row(row).ok_or_else(|| format!("this row has no seed or plan: {row}")));
        Ok(Self { before: before.to_owned(), catches: catches.collect::<Result<_, _>>()?, after: after.to_owned() })
    }

    /// The page, with one row for each of these mutants that has a catch.
    pub(super) fn text(&self, all: &[Mutant]) -> String {
        let mut text = format!("{}{BEGIN}\n| mutant | the bug | oracle | run |\n|---|---|---|---|\n", self.before);
        for Mutant { id, what } in all {
            if let Some(Catch { run, oracle }) = self.catches.get(id) {
                let _ = writeln!(text, "| `{id}` | {} | {oracle} | {run} |", what.replace('|', r"\|"));
            }
        }
        text + END + &self.after
    }
}

fn parse_row(row: &str) -> Option<(String, Catch)> {
    let (id, _) = row.strip_prefix("| `")?.split_once('`')?;
    // From the right, because the description may contain a bar.
    let mut cells = row.trim_end().strip_suffix('|')?.rsplit('|').map(str::trim);
    let run = cells.next()?;
    let oracle = cells.next()?.to_owned();
    let run = if run.ends_with(".json") { Source::Plan(run.into()) } else { Source::Seed(run.parse().ok()?) };
    Some((id.to_owned(), Catch { run, oracle }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_follow_the_order_of_the_mutants_and_those_of_removed_mutants_are_dropped() {
        let all = ["a", "b", "c"].map(|id| Mutant { id: id.to_owned(), what: "breaks | it".to_owned() });
        let old = format!("# Head\n{BEGIN}\n| `c` | old | raft | 7 |\n| `gone` | old | raft | 8 |\n{END}\ntail\n");
        let mut page = Page::parse(&old).unwrap();
        page.catches
            .insert("b".to_owned(), Catch { run: Source::Plan("plans/x.json".into()), oracle: "ledger".to_owned() });
        let new = page.text(&all);
        let rows = "| `b` | breaks \\| it | ledger | plans/x.json |\n| `c` | breaks \\| it | raft | 7 |\n";
        let header = "| mutant | the bug | oracle | run |\n|---|---|---|---|\n";
        assert_eq!(new, format!("# Head\n{BEGIN}\n{header}{rows}{END}\ntail\n"));
        assert_eq!(Page::parse(&new).unwrap().text(&all), new);
    }

    #[test]
    fn a_page_without_a_table_or_with_a_damaged_row_is_refused() {
        assert!(Page::parse("no table").unwrap_err().contains("there is no"));
        assert!(Page::parse(&format!("{BEGIN}\n| `a` | x | raft | soon |\n{END}")).unwrap_err().contains("no seed"));
    }
}
