//! Finds and opens the files of a team's own requests.

use std::{
    fs,
    path::{Path, PathBuf},
};

use andante_files::table::column_name;
use andante_formats::{name::is_same, text};
use andante_ingest::ParquetTable;
use andante_tools::market::{COLUMN_NAMES, Naming, RECORDING_BYTES_MAX, Recording, RequestReader};
use andante_ui_shared::{
    campaign::sheet::{self, Reading},
    failure::Failure,
    input::unread,
    time,
};

/// The most files of a folder, and how deep they may lie in it.
const PARTS_MAX: usize = 100_000;
const DEPTH_MAX: usize = 8;
/// What Spark and DuckDB write into a folder's name for a missing value.
const NO_VALUE: [&str; 2] = ["__HIVE_DEFAULT_PARTITION__", "NULL"];

/// Reads `HEADER=COLUMN`, where the column is one of the requests or a setting of the campaigns.
pub(super) fn mapping(text: &str) -> Result<(String, String), String> {
    match text.rsplit_once('=') {
        Some((header, column)) if !header.trim().is_empty() && is_request_column(column) => {
            Ok((column_name(header), column_name(column)))
        }
        _ => sheet::mapping(text).map_err(|why| {
            format!("{why}. The columns of requests are: {}", COLUMN_NAMES.map(|names| names[0]).join(", "))
        }),
    }
}

fn is_request_column(name: &str) -> bool {
    COLUMN_NAMES.iter().copied().flatten().any(|known| is_same(known, name.trim()))
}

/// Reads a file, or all files in a folder. Also returns the mapped headers that they have had.
pub(super) fn read(path: &Path, reading: &Reading) -> anyhow::Result<(Recording, Vec<String>)> {
    let mapped = reading.mapped.iter().filter(|(_, column)| is_request_column(column)).cloned().collect();
    let mut reader = RequestReader::new(Naming { mapped, ignored: reading.ignored.clone() }, time::parse);
    if path.is_dir() {
        let mut parts = Vec::new();
        find_parts(path, 0, &mut parts)?;
        parts.sort();
        for part in parts {
            let name = part.strip_prefix(path).unwrap_or(&part);
            reader.begin_part(name.display().to_string(), partition(name));
            read_file(&part, &mut reader)?;
        }
    } else {
        read_file(path, &mut reader)?;
    }
    let mapped = reader.mapped_headers();
    Ok((reader.finish().map_err(|why| wrong(path, why))?, mapped))
}

fn read_file(path: &Path, reader: &mut RequestReader) -> anyhow::Result<()> {
    let read = match ParquetTable::open(path).map_err(|why| wrong(path, why))? {
        Some(file) => reader.columns(&file.header()).and_then(|(columns, wanted)| {
            if file.lacks_zone(&wanted) {
                reader.note_missing_zone();
            }
            file.read(&wanted, &mut |row, fields| reader.add(&columns, ("row", row), fields))
        }),
        None => reader.read_text(text::read(path, RECORDING_BYTES_MAX).map_err(unread)?),
    };
    Ok(read.map_err(|why| wrong(path, why))?)
}

/// Leaves out names that begin with `_` or `.`, which writers use for their own files, such as `_SUCCESS`.
fn find_parts(folder: &Path, depth: usize, parts: &mut Vec<PathBuf>) -> Result<(), Failure> {
    if depth > DEPTH_MAX {
        return Err(wrong(folder, format!("the files may lie at most {DEPTH_MAX} folders deep")));
    }
    for entry in fs::read_dir(folder).map_err(|error| wrong(folder, error))? {
        let entry = entry.map_err(|error| wrong(folder, error))?;
        if entry.file_name().to_string_lossy().starts_with(['_', '.']) {
            continue;
        }
        if entry.path().is_dir() {
            find_parts(&entry.path(), depth + 1, parts)?;
        } else if parts.len() < PARTS_MAX {
            parts.push(entry.path());
        } else {
            return Err(wrong(folder, format!("the requests may be in at most {PARTS_MAX} files")));
        }
    }
    Ok(())
}

/// The columns that a file's folders have in their names, such as `market=SE`, each with its value.
fn partition(file: &Path) -> Vec<(String, String)> {
    let folders = file.parent().into_iter().flatten().filter_map(|folder| folder.to_str()?.split_once('='));
    let column = |(name, value): (&str, &str)| {
        (name.to_owned(), if NO_VALUE.contains(&value) { String::new() } else { value.to_owned() })
    };
    folders.map(column).collect()
}

pub(super) fn wrong(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{}: {why}", path.display()))
}
