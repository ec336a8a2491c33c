//! The estimated audience of a report as cells and sentences.

use andante_api::v1::{Audience, ReportDimension, ReportRow, ReportRowKind, ReportSummary};

use super::{campaign::sheet::cell::Dialect, look::percent};

/// The titles of a table's columns.
pub const COLUMNS: [&str; 4] = ["listeners", "new", "savers", "saved"];
pub(crate) const CSV_COLUMNS: [&str; 5] = [
    "estimated_listeners",
    "estimated_new_listeners",
    "estimated_savers",
    "estimated_save_share",
    "audience_is_partial",
];

/// The cells under [`COLUMNS`].
pub fn cells(audience: &Audience) -> [String; COLUMNS.len()] {
    let [listeners, new, savers] = counts(audience).map(|count| format!("~{count}"));
    [format!("{listeners}{}", if audience.is_partial { "+" } else { "" }), new, savers, format!("~{}", share(audience))]
}

/// The cells under [`CSV_COLUMNS`].
pub(crate) fn csv_cells(audience: &Audience, dialect: Dialect) -> [String; CSV_COLUMNS.len()] {
    let [listeners, new, savers] = counts(audience).map(|count| count.to_string());
    let share = format!("{:.4}", audience.estimated_save_share).replace('.', &dialect.decimal.to_string());
    [listeners, new, savers, share, audience.is_partial.to_string()]
}

/// The share of listeners who saved, such as `4.2 %`.
pub fn share(audience: &Audience) -> String {
    percent::<1>(audience.estimated_save_share)
}

fn counts(audience: &Audience) -> [u64; 3] {
    [audience.estimated_listeners, audience.estimated_new_listeners, audience.estimated_savers]
}

/// What a reader must know about the audience of a report, if it has one.
pub fn remarks(group_by: &[ReportDimension], summary: &ReportSummary, rows: &[ReportRow]) -> Vec<String> {
    let Some(total) = &summary.audience else { return Vec::new() };
    let is_by_artist = group_by.contains(&ReportDimension::Artist);
    let lacks = |row: &ReportRow| row.kind() == ReportRowKind::Named && row.audience.is_none();
    let remarks = [
        (true, "The audience figures are estimates. A listener who is in several rows counts once in the total."),
        (
            total.is_partial,
            "The audience is partial, because some plays are from before the cluster began to count listeners, or their \
             month is no longer kept.",
        ),
        (
            is_by_artist && rows.iter().any(lacks),
            "An artist has no audience figures if a campaign counted its listeners together with those of another artist \
             or owner. To see the opt-in by itself, use --by campaign,artist.",
        ),
        (
            !is_by_artist && rows.iter().any(lacks),
            "Listeners are counted for owners, campaigns and artists, so only the total has them here.",
        ),
    ];
    remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, remark)| remark.to_owned()).collect()
}
