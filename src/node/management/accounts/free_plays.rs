//! A closed month freezes only money. It does not wait for the late windows of goals and opt-ins, so their plays can come
//! after its lines were stored.

use std::collections::HashMap;

use andante_api::v1::{ReportFigures, ReportRow, ReportRowKind};

/// The stored lines of a month, with the outcomes of goals and opt-ins as the histories have them now. A line whose history
/// has expired stays as it was stored.
pub(super) fn with_later_free_plays(mut stored: Vec<ReportRow>, live: Vec<ReportRow>) -> Vec<ReportRow> {
    let is_campaign = |row: &ReportRow| row.kind() == ReportRowKind::Named;
    let name = |row: &ReportRow| (row.owner.clone(), row.campaign.clone());
    let lines = stored.iter().enumerate().filter(|(_, row)| is_campaign(row));
    let positions: HashMap<_, _> = lines.map(|(position, row)| (name(row), position)).collect();
    for row in live.into_iter().filter(is_campaign) {
        let now = row.figures.unwrap_or_default();
        let Some(position) = positions.get(&name(&row)) else {
            if !has_money(&now) {
                stored.push(row);
            }
            continue;
        };
        let kept = stored[*position].figures.get_or_insert_default();
        // A goal and a paid campaign share a line if they had the same name.
        let has_free_plays = now.goal_plays > 0 || !has_money(kept);
        if has_free_plays && now.goal_plays >= kept.goal_plays && now.billed == kept.billed {
            let ReportFigures { spent_micros, credited_micros, planned_micros, planned_plays, .. } = *kept;
            *kept = ReportFigures { spent_micros, credited_micros, planned_micros, planned_plays, ..now };
        }
    }
    stored
}

fn has_money(figures: &ReportFigures) -> bool {
    figures.spent_micros > 0 || figures.credited_micros > 0 || figures.planned_micros > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A line with these micros and these free plays.
    fn line((spent_micros, goal_plays): (u64, u64)) -> ReportRow {
        let figures = Some(ReportFigures { spent_micros, goal_plays, ..Default::default() });
        ReportRow { kind: ReportRowKind::Named.into(), figures, ..Default::default() }
    }

    #[test]
    fn later_plays_count_but_money_and_expired_lines_stay() {
        for (stored, live, shown) in [
            (Some((0, 3)), Some((0, 10)), Some((0, 10))),
            (None, Some((0, 7)), Some((0, 7))),
            (Some((0, 3)), None, Some((0, 3))),
            (Some((0, 3)), Some((0, 1)), Some((0, 3))),
            (Some((50, 3)), Some((60, 10)), Some((50, 10))),
            (Some((50, 0)), Some((60, 0)), Some((50, 0))),
            (None, Some((60, 0)), None),
        ] {
            let lines = |figures: Option<(u64, u64)>| Vec::from_iter(figures.map(line));
            assert_eq!(with_later_free_plays(lines(stored), lines(live)), lines(shown), "{stored:?} and {live:?}");
        }
    }
}
