//! An owner's paid, opted-in and free plays side by side.

use andante_api::v1::{ReportFigures, ReportRow, ReportRowKind};
use askama::Template;

use crate::{
    amounts::Amounts,
    text::{count, money},
};

/// The cost of a stream is rounded to this many micros, or to four decimals.
const COST_STEP_MICROS: u64 = 100;

#[derive(Template)]
#[template(path = "campaigns/sources.html")]
pub(super) struct Sources {
    titles: Vec<&'static str>,
    rows: Vec<(&'static str, Vec<String>)>,
    /// What the plays that cost nothing are called together.
    pub(super) free_title: &'static str,
}

/// The figures of one column.
#[derive(Clone, Copy, Default)]
struct Sum {
    plays: u64,
    streams: u64,
    saves: u64,
    skips: u64,
    spent_micros: u64,
}

impl Sum {
    fn add(&mut self, figures: &ReportFigures) {
        self.plays += figures.billed + figures.goal_plays;
        self.streams += figures.streams;
        self.saves += figures.saves;
        self.skips += figures.skips;
        self.spent_micros = self.spent_micros.saturating_add(figures.spent_micros);
    }
}

impl Sources {
    /// `rows` are those of a report by campaign. It is `None` if nothing was promoted.
    pub(super) fn new(rows: &[ReportRow], amounts: Amounts, currency: &str) -> Option<Self> {
        let [mut paid, mut opted_in, mut free, mut all] = [Sum::default(); 4];
        for row in rows.iter().filter(|row| row.kind() != ReportRowKind::Adjustment) {
            let figures = row.figures.unwrap_or_default();
            let is_free = figures.billed == 0 && figures.goal_plays + figures.planned_plays > 0;
            let own = if row.opt_in {
                &mut opted_in
            } else if is_free {
                &mut free
            } else {
                &mut paid
            };
            own.add(&figures);
            all.add(&figures);
        }
        if all.plays + all.streams + all.skips + all.saves == 0 {
            return None;
        }
        let has_free = free.plays + free.streams + free.skips + free.saves > 0;
        let mut columns = vec![("Paid", paid), ("Opted in", opted_in)];
        columns.extend(has_free.then_some(("Free campaigns", free)));
        columns.push(("Together", all));
        let line = |cell: &dyn Fn(&Sum) -> String| columns.iter().map(|(_, sum)| cell(sum)).collect::<Vec<_>>();
        // Dividing the money by the free streams too would give a price that no campaign can get.
        let mut costs = vec!["No fee".to_owned(); columns.len()];
        costs[0] = paid.spent_micros.checked_div(paid.streams).map_or("–".to_owned(), |micros| {
            money((micros + COST_STEP_MICROS / 2) / COST_STEP_MICROS * COST_STEP_MICROS, currency)
        });
        costs[columns.len() - 1] = "–".to_owned();
        Some(Self {
            rows: vec![
                ("Plays", line(&|sum| count(sum.plays))),
                ("Streams", line(&|sum| count(sum.streams))),
                ("Saves", line(&|sum| count(sum.saves))),
                ("Skips", line(&|sum| count(sum.skips))),
                ("Billed", line(&|sum| amounts.show(sum.spent_micros))),
                ("Cost of a stream", costs),
            ],
            titles: columns.iter().map(|(title, _)| *title).collect(),
            free_title: if has_free { "Opted in or free" } else { "Opted in" },
        })
    }
}
