//! Brings a target back in line with a shard that a forced recovery has taken back to an earlier state.
//!
//! The recovered shard skips [`SKIPPED_POSITIONS`], so its readers get one long gap. The target may already have rows
//! with positions in that gap. The ledgers have lost those rows, and their plays bill again if somebody reports them
//! again. Files never change, so the exporter adds a row that cancels each lost one. Plain sums then equal the ledgers.
//! Both rows lie inside the gap, which is how the guide's view leaves them out.
//!
//! The cancelling rows take the last positions of the skip, in reverse order. The one with the highest position
//! therefore has the running totals from which the recovered campaign continues.

use std::{collections::BTreeMap, ops::Range};

use andante_api::v1::{FeedRow, FeedRowKind};
use jiff::civil::Date;

use crate::{
    ExportError, Exporter,
    day::visit_feed_files,
    files::{blocking, read_whole},
    layout::feed_path,
    stored_rows::{self, StoredRow},
};

/// The positions that a forced recovery skips, as the description of `FeedRow.until_position` promises.
const SKIPPED_POSITIONS: u64 = 1 << 40;
/// The lost positions that are cancelled by one file. A row takes up to 2 KB of memory.
const POSITIONS_AT_ONCE: u64 = 20_000;

/// Whether a gap comes from a forced recovery.
pub(crate) fn is_recovery(positions: &Range<u64>) -> bool {
    positions.end.saturating_sub(positions.start) >= SKIPPED_POSITIONS
}

impl Exporter {
    /// Explains why the target has rows up to `stored_until`, although the cluster has neither an acknowledgement nor a
    /// reserved batch for them. Returns the first position of the recovery's gap, or `None` if another process has
    /// acknowledged rows meanwhile.
    ///
    /// # Errors
    /// No recovery lies ahead.
    pub(crate) async fn find_recovery(
        &self,
        shard: u32,
        acknowledged: u64,
        stored_until: u64,
    ) -> Result<Option<u64>, ExportError> {
        // The target is past the gap of an earlier recovery if it has reached the second half of the skip.
        let is_ahead = |row: &&FeedRow| {
            row.kind() == FeedRowKind::Gap
                && is_recovery(&(row.position..row.until_position))
                && stored_until < row.position + SKIPPED_POSITIONS / 2
        };
        let mut stream = self.stream(shard);
        let mut position = acknowledged;
        while let Some(message) = stream.next().await? {
            if message.from_position != position {
                return Ok(None);
            }
            if let Some(gap) = message.rows.iter().find(is_ahead) {
                return Ok(Some(gap.position));
            }
            position = message.cursor.map_or(position, |cursor| cursor.position);
        }
        Err(self.ahead_of_cluster(shard))
    }

    pub(crate) fn ahead_of_cluster(&self, shard: u32) -> ExportError {
        ExportError::Mismatch(format!(
            "{} has rows of shard {shard} that the cluster does not know, so its nodes were probably started from old \
             copies of their data. The export cannot be continued. Choose a new --reader and an empty target",
            self.target
        ))
    }

    /// Cancels the target's rows inside the gap of a recovery, in files of this date. A repeated call writes the same
    /// files, even if the lost rows have been compacted meanwhile.
    pub(crate) async fn cancel_lost_rows(
        &self,
        gap: &FeedRow,
        stored_until: u64,
        date: Date,
    ) -> Result<(), ExportError> {
        let shard = gap.shard;
        let lost = gap.position..stored_until;
        let mut files = Vec::new();
        if lost.is_empty() {
            return Ok(());
        }
        visit_feed_files(&self.target, &self.reader.id, |of, positions, path| {
            if of == shard && overlap(&positions, &lost) {
                files.push((positions, path.to_owned()));
            }
        })
        .await?;
        let mirrored = |position: u64| gap.position + SKIPPED_POSITIONS - 1 - (position - gap.position);
        for start in lost.clone().step_by(POSITIONS_AT_ONCE as usize) {
            let part = start..lost.end.min(start + POSITIONS_AT_ONCE);
            let mut paths: Vec<&String> =
                files.iter().filter(|file| overlap(&file.0, &part)).map(|file| &file.1).collect();
            paths.sort_unstable();
            paths.dedup();
            let mut cancelling = BTreeMap::new();
            for path in paths {
                let file = read_whole(&self.target, path).await?;
                let part = part.clone();
                let rows = blocking(move || stored_rows::decode(file, shard, &part)).await;
                for row in rows.map_err(ExportError::damaged(path))? {
                    let position = mirrored(row.position());
                    cancelling.extend(cancel(row, position, gap.at_ms).map(|row| (position, row)));
                }
            }
            if !cancelling.is_empty() {
                let rows = Vec::from_iter(cancelling.into_values());
                let metadata = self.metadata();
                let path = feed_path(date, &self.reader.id, shard, &(mirrored(part.end - 1)..mirrored(start) + 1));
                let count = rows.len();
                let file = blocking(move || stored_rows::encode(&rows, &metadata)).await?;
                self.store(&path, count, file, &self.record_path(shard, stored_until)).await?;
            }
        }
        Ok(())
    }
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

/// The row that cancels a lost one. It keeps the kind, so that sums by kind stay right. Rows without an amount need none.
fn cancel(mut row: StoredRow, position: u64, at_ms: u64) -> Option<StoredRow> {
    let amount_micros = row.integer("amount_micros")?;
    let total = if amount_micros < 0 { "credited_micros" } else { "settled_micros" };
    row.change(total, |micros| micros.saturating_sub(amount_micros.saturating_abs()));
    for column in ["amount", "amount_micros", "plays"] {
        row.change(column, i64::saturating_neg);
    }
    row.change("position", |_| position.cast_signed());
    row.change("recorded_at", |_| at_ms.cast_signed());
    row.set_text("event", "cancelled");
    Some(row)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::FEED;

    #[test]
    fn a_cancelling_row_has_the_opposite_amount_and_the_totals_from_before_the_lost_row() {
        let row = |shard, position, kind: FeedRowKind, plays: i64, credited_micros| FeedRow {
            shard,
            position,
            kind: kind.into(),
            amount_micros: 7 * plays,
            plays,
            settled_micros: 70,
            credited_micros,
            track_id: "nl-01".into(),
            day: "2027-03-14".into(),
            ..FeedRow::default()
        };
        let file = [
            row(1, 4, FeedRowKind::Billing, 1, 0),
            row(1, 5, FeedRowKind::Billing, 1, 0),
            row(1, 6, FeedRowKind::Reversal, -1, 7),
            row(1, 7, FeedRowKind::Outcome, 0, 7),
            row(2, 5, FeedRowKind::Billing, 1, 0),
        ];
        let decode = |rows: &[FeedRow], positions| {
            stored_rows::decode(FEED.encode(rows, &[]).expect("encodes"), 1, &positions).expect("decodes")
        };
        let cancelling: Vec<_> = decode(&file, 5..9).into_iter().filter_map(|row| cancel(row, 99, 1_000)).collect();
        let written = stored_rows::encode(&cancelling, &[]).expect("encodes");
        let expected = [
            FeedRow { settled_micros: 63, ..row(1, 99, FeedRowKind::Billing, -1, 0) },
            row(1, 99, FeedRowKind::Reversal, 1, 0),
        ];
        let expected = expected.map(|row| FeedRow { at_ms: 1_000, event: "cancelled".into(), ..row });
        assert_eq!(written, FEED.encode(&expected, &[]).expect("encodes"));
    }
}
