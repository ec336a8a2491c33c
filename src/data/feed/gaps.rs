//! Keeps a note of each gap in the target, and a second one once somebody has accepted the loss.
//!
//! A gap is noted before it is acknowledged, so neither a kill nor a second exporter can make it go unnoticed.

use std::{fmt, ops::Range};

use andante_file_store::Target;
use andante_macros::boxed;
use bytes::Bytes;
use jiff::civil::Date;

use crate::{
    ExportError,
    files::add,
    pairing::{ID_FILE, reader_id},
    recovery::is_recovery,
};

const FOLDER: &str = "_gaps";
/// The end of the name of the second note.
const ACCEPTED: &str = ".accepted";

/// Rows that an export lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The date of the file with its gap row. The lost rows belong to that day or to earlier ones.
    pub date: Date,
    /// The shard.
    pub shard: u32,
    /// The positions that were lost.
    pub positions: Range<u64>,
    /// Whether somebody has accepted the loss.
    pub is_accepted: bool,
}

/// The name by which users accept a gap, such as `3:1200-1875`.
impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}-{}", self.shard, self.positions.start, self.positions.end)
    }
}

impl Gap {
    /// Whether a forced recovery has left the gap. The number of lost rows is then unknown.
    pub fn is_recovery(&self) -> bool {
        is_recovery(&self.positions)
    }

    /// Accepts the loss, so that the markers move again.
    ///
    /// # Errors
    /// See [`ExportError`].
    #[boxed]
    pub async fn accept(&mut self, target: &Target) -> Result<(), ExportError> {
        add(target, &format!("{}{ACCEPTED}", self.path()), Bytes::new(), &[ID_FILE]).await?;
        self.is_accepted = true;
        Ok(())
    }

    /// Writes the first note, and returns whether it is new. The file at `anchor` must exist.
    pub(crate) async fn note(&self, target: &Target, anchor: &str) -> Result<bool, ExportError> {
        add(target, &self.path(), Bytes::new(), &[anchor]).await
    }

    fn path(&self) -> String {
        let Self { date, shard, positions: Range { start, end }, .. } = self;
        format!("{FOLDER}/{date}_{shard:03}_{start:016}_{end:016}")
    }

    fn named(name: &str, is_accepted: bool) -> Option<Self> {
        let [date, shard, start, end] = name.split('_').collect::<Vec<_>>()[..] else { return None };
        let positions = start.parse().ok()?..end.parse().ok()?;
        Some(Self { date: date.parse().ok()?, shard: shard.parse().ok()?, positions, is_accepted })
    }
}

/// The gaps of an export, oldest first.
///
/// # Errors
/// The target cannot be read, or holds no export.
#[boxed]
pub async fn gaps(target: &Target) -> Result<Vec<Gap>, ExportError> {
    let names = target.file_names(FOLDER, "").await?;
    // A target that is gone must not look like one without gaps.
    reader_id(target).await?;
    let is_accepted = |name: &str| names.binary_search(&format!("{name}{ACCEPTED}")).is_ok();
    Ok(names.iter().filter_map(|name| Gap::named(name, is_accepted(name))).collect())
}
