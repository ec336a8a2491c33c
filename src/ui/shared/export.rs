//! What the exports of campaigns and tracks share.

use std::{
    fs::File,
    io::{self, BufWriter, Seek as _},
    path::Path,
};

use anyhow::Context as _;

use super::{campaign::sheet::cell::Dialect, output::Output};

/// The format of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// CSV with commas between cells and amounts like 5.00.
    Csv,
    /// CSV with semicolons between cells and amounts like 5,00, which spreadsheets expect in many countries.
    CsvSemicolon,
    /// A JSON array with one campaign per line, including its ledger.
    Json,
}

impl Format {
    /// The dialect of the table, or `None` for JSON.
    pub fn dialect(self) -> Option<Dialect> {
        match self {
            Self::Csv => Some(Dialect::COMMAS),
            Self::CsvSemicolon => Some(Dialect::SEMICOLONS),
            Self::Json => None,
        }
    }
}

/// Copies a complete export from its temporary file to a path or to standard output. `what` says what it holds.
pub fn deliver(exported: BufWriter<File>, to: Option<&Path>, what: &str, output: Output) -> anyhow::Result<()> {
    let mut exported = exported.into_inner().map_err(io::IntoInnerError::into_error)?;
    exported.rewind()?;
    let Some(path) = to.filter(|path| *path != Path::new("-")) else { return Output::copy(&mut exported) };
    let unwritten = || format!("{} can't be written", path.display());
    let mut file = File::create(path).with_context(unwritten)?;
    io::copy(&mut exported, &mut file).with_context(unwritten)?;
    output.note(format_args!("exported {what} to {}", path.display()));
    Ok(())
}
