//! Tells schedulers how far the export is complete, with one marker for the latest time and one for each day.

use andante_file_store::StoreError;
use jiff::{Timestamp, ToSpan as _, civil::Date};
use serde_json::json;

use crate::{
    ExportError, ExportEvent, Exporter, compact,
    completeness::Completeness,
    exporter::RETRY,
    files::add,
    gaps,
    layout::date_of,
    pairing::{ID_FILE, read},
};

const FOLDER: &str = "_complete";
const LATEST_FILE: &str = "_complete/latest.json";
/// The file with the first date that gets a marker.
const FIRST_DAY_FILE: &str = "_reader/first_day";
/// A row gets its time before it is committed, and from the clock of another node. The markers stay this far behind.
const MARGIN_MS: u64 = 60_000;

impl Exporter {
    /// Fixes the first day that gets a marker. A target that may lack earlier rows begins with tomorrow.
    pub(crate) async fn begin_markers(&self, is_whole: bool) -> Result<(), ExportError> {
        if read(&self.target, FIRST_DAY_FILE).await?.is_none() {
            let first = date_of(self.now_ms().await?).saturating_add(i32::from(!is_whole).days());
            add(&self.target, FIRST_DAY_FILE, format!("{first}\n").into(), &[ID_FILE]).await?;
        }
        Ok(())
    }

    /// Moves the latest marker after all shards have been read to their ends, at `exported_ms` or later.
    pub(crate) async fn mark(&self, exported_ms: u64) -> Result<(), ExportError> {
        let before = self.completeness.borrow().clone();
        let until_ms = exported_ms.saturating_sub(MARGIN_MS);
        if until_ms <= before.until_ms {
            return Ok(());
        }
        let now = Completeness { until_ms, gaps: gaps(&self.target).await? };
        let open = now.open_gaps();
        if open.is_empty() {
            self.write_latest(&now).await?;
        } else if open != before.open_gaps() {
            (self.notify)(ExportEvent::HeldByGaps(&open));
        }
        self.completeness.send_replace(now);
        Ok(())
    }

    async fn write_latest(&self, completeness: &Completeness) -> Result<(), ExportError> {
        let until_ms = completeness.until_ms;
        let until = Timestamp::from_millisecond(until_ms.cast_signed()).unwrap_or(Timestamp::MAX);
        let content = json!({"complete_until": format!("{until:.3}"), "complete_until_ms": until_ms});
        self.check_target().await?;
        match self.target.replace_file(LATEST_FILE, completeness.marker(content, date_of(until_ms)), ID_FILE).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(ExportError::Vanished(ID_FILE.to_owned())),
            // Google Cloud Storage replaces an object only for those who may delete it, which an exporter need not.
            Err(refused @ StoreError::Refused { .. }) => {
                (self.notify)(ExportEvent::Skipped(&refused.into()));
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Calls [`Exporter::close_days`] whenever a day has become complete. It returns only after a permanent error.
    pub(crate) async fn keep_closing_days(&self) -> Result<(), ExportError> {
        let mut changes = self.completeness.subscribe();
        let mut closed = None;
        let mut retry = RETRY;
        loop {
            let changed = changes.wait_for(|now| now.unfinished_day() > closed).await.map(|now| now.clone());
            let completeness = changed.expect("the exporter has the sender");
            match self.close_days(&completeness).await {
                Ok(compacted) => {
                    compacted.unwrap_or_else(|error| (self.notify)(ExportEvent::Skipped(&error)));
                    closed = completeness.unfinished_day();
                    retry.reset();
                }
                Err(error) if error.is_retried() => {
                    (self.notify)(ExportEvent::Failed(&error));
                    retry.sleep().await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Compacts the complete days if the options ask for it, and then writes their markers. A job that waits for a
    /// marker therefore never sees its day's files being replaced.
    ///
    /// The inner error is that of a compaction which would fail again. It does not hold back the markers.
    pub(crate) async fn close_days(&self, completeness: &Completeness) -> Result<Result<(), ExportError>, ExportError> {
        let Some(unfinished) = completeness.unfinished_day() else { return Ok(Ok(())) };
        self.check_target().await?;
        let compacted =
            if self.options.compact { compact(&self.target, unfinished, &*self.notify).await } else { Ok(()) };
        match compacted {
            Ok(()) | Err(ExportError::Damaged { .. } | ExportError::Target(StoreError::Refused { .. })) => {}
            Err(error) => return Err(error),
        }
        let first = read(&self.target, FIRST_DAY_FILE).await?.and_then(|text| text.parse().ok());
        let names = self.target.file_names(FOLDER, "").await?;
        let marked = names.iter().filter_map(|name| name.strip_suffix(".json")?.parse::<Date>().ok()).max();
        let next = marked.and_then(|marked| marked.tomorrow().ok()).max(first).unwrap_or(unfinished);
        self.check_target().await?;
        for date in next.series(1.day()).take_while(|date| *date < unfinished) {
            let content = completeness.marker(json!({"date": date.to_string()}), date);
            if add(&self.target, &format!("{FOLDER}/{date}.json"), content, &[ID_FILE]).await? {
                (self.notify)(ExportEvent::Completed(date));
            }
        }
        Ok(compacted)
    }
}
