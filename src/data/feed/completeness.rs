//! How far an export is complete.

use bytes::Bytes;
use jiff::civil::Date;
use serde_json::Value;

use crate::{Gap, layout::date_of};

/// What the exporter has last found out about its target.
#[derive(Debug, Clone, Default)]
pub(crate) struct Completeness {
    /// All rows that were recorded before this time are in files or in gaps.
    pub(crate) until_ms: u64,
    pub(crate) gaps: Vec<Gap>,
}

impl Completeness {
    pub(crate) fn open_gaps(&self) -> Vec<Gap> {
        self.gaps.iter().filter(|gap| !gap.is_accepted).cloned().collect()
    }

    /// The day before which all days are complete. There is none while a gap waits to be accepted.
    pub(crate) fn unfinished_day(&self) -> Option<Date> {
        (self.until_ms > 0 && self.gaps.iter().all(|gap| gap.is_accepted)).then(|| date_of(self.until_ms))
    }

    /// The content of a marker, with the gaps that may have taken rows of this day.
    pub(crate) fn marker(&self, mut content: Value, date: Date) -> Bytes {
        content["gaps"] = self.gaps.iter().filter(|gap| gap.date >= date).map(Gap::to_string).collect();
        format!("{content}\n").into()
    }
}
