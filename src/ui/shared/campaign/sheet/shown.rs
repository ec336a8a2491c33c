//! Reads a workbook's cell as it is shown, as far as that matters in its column.

use std::borrow::Cow;

use andante_api::settings::Kind;
use andante_files::sheet::Trait;

use super::{Findings, column::Column};

/// An amount is not taken as it is shown if that changes it by more than this share. A price of 0.016667 is shown as
/// 0.02, for example.
const ROUNDING_MAX: f64 = 0.01;
/// Money has this many decimals.
const DECIMALS: usize = 6;

/// The text that a cell with these traits stands for in its column.
pub(super) fn text<'a>(
    cell: &'a str,
    traits: impl Iterator<Item = &'a Trait>,
    column: Column,
    line: u64,
    findings: &mut Findings,
) -> Result<Cow<'a, str>, String> {
    let Some(kind) = column.setting().map(|setting| setting.kind) else { return Ok(cell.into()) };
    let is_text = matches!(kind, Kind::Text(_) | Kind::Tracks(_) | Kind::Targets(_) | Kind::Labels(_));
    let is_time = kind.is_moment() || matches!(kind, Kind::Duration(_) | Kind::Window(_));
    let mut text = Cow::from(cell);
    for one in traits {
        match one {
            Trait::Uncalculated => {
                return Err(format!(
                    "the file has no result for the formula {cell}. Open the workbook in a spreadsheet program, have it \
                     recalculate all formulas, and save it again"
                ));
            }
            Trait::MergedLeft => {
                return Err(
                    "the cell is merged with the one to its left, so it has no value of its own. Unmerge them".into()
                );
            }
            Trait::Time if !is_time => {
                let format = if is_text { "text" } else { "a number" };
                return Err(format!(
                    "the cell holds a date or a time. Format the column as {format} and enter the value again"
                ));
            }
            Trait::Shown(shown) if is_text => {
                findings.note("format", line, || format!("{cell} was read as {shown:?}, as its cell shows it"));
                text = shown.into();
            }
            Trait::Rounded(shown) if column.is_amount() => text = amount(cell, shown, line, findings),
            Trait::Rounded(shown) if is_whole(column) && !shown.contains('.') && shown != "0" => {
                findings.note("rounded", line, || format!("{cell} was rounded to {shown}"));
                text = shown.into();
            }
            Trait::Unit(unit) if matches!(kind, Kind::Duration(_) | Kind::Window(_)) => {
                text = format!("{cell} {unit}").into()
            }
            Trait::MergedUp if !column.holds("name") => {
                findings.note("merged", line, || format!("the merged cell {cell:?} applies to each of its rows"));
            }
            Trait::Struck if column.holds("name") || column.holds("track_ids") => {
                findings
                    .note("struck", line, || format!("{cell:?} is struck through, but was read like any other cell"));
            }
            _ => {}
        }
    }
    Ok(text)
}

fn is_whole(column: Column) -> bool {
    let kind = column.setting().map(|setting| setting.kind);
    matches!(column, Column::Micros(_)) || matches!(kind, Some(Kind::Plays(_) | Kind::Count(_) | Kind::Duration(_)))
}

/// An amount that a cell shows with fewer decimals. It is rounded only if it has more decimals than money has.
fn amount<'a>(exact: &'a str, shown: &'a str, line: u64, findings: &mut Findings) -> Cow<'a, str> {
    let [number, shown_number] = [exact, shown].map(|text| text.parse::<f64>().unwrap_or(0.0));
    if exact.split_once('.').is_none_or(|(_, decimals)| decimals.len() <= DECIMALS) {
        findings.note("exact", line, || format!("a cell shows {shown}, but its exact value {exact} was read"));
        return exact.into();
    }
    let rounded: Cow<'_, str> = match format!("{number:.DECIMALS$}") {
        _ if (shown_number - number).abs() <= ROUNDING_MAX * number => shown.into(),
        // An amount of 0 would remove a cap, so the exact one is left to be refused.
        zero if zero.parse::<f64>() == Ok(0.0) => return exact.into(),
        rounded => rounded.into(),
    };
    findings.note("rounded", line, || format!("{exact} was rounded to {rounded}"));
    rounded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_follows_the_column_and_never_changes_an_amount_much() {
        for (header, cell, shown, expected) in [
            ("daily_cap", "48.3870967741936", "48.39", "48.39"),
            ("price", "0.0035", "0", "0.0035"),
            ("price", "0.0166666666666667", "0.02", "0.016667"),
            ("daily_cap", "0.0000001", "0", "0.0000001"),
            ("daily_cap_plays", "32.258064516129", "32", "32"),
            ("daily_cap_plays", "0.4", "0", "0.4"),
            ("relevance_floor", "0.333333333333333", "0.33", "0.333333333333333"),
        ] {
            let column = Column::of(header).expect("a column");
            let traits = [Trait::Rounded(shown.into())];
            assert_eq!(text(cell, traits.iter(), column, 2, &mut Findings::default()).as_deref(), Ok(expected));
        }
    }
}
