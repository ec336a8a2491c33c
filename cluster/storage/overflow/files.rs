//! The folder of dropped rows on a real disk.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use crate::{
    OverflowFolder,
    durable_files::{publish, sync_dir},
    free_space::free_bytes,
};

/// The ending of a file that is being written.
const NEW_SUFFIX: &str = ".new";

/// A folder of plain files. It is created with the first file, because most nodes never need it.
#[derive(Debug)]
pub struct OverflowFiles {
    dir: PathBuf,
}

impl OverflowFiles {
    /// Opens the folder, which belongs to this store alone, and removes unfinished files.
    pub fn open(dir: &Path) -> io::Result<Self> {
        let folder = Self { dir: dir.to_owned() };
        for (name, _) in folder.list()? {
            if name.ends_with(NEW_SUFFIX) {
                folder.remove(&name)?;
            }
        }
        Ok(folder)
    }

    fn parent(&self) -> &Path {
        self.dir.parent().expect("the folder is in a data directory")
    }
}

impl OverflowFolder for OverflowFiles {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        if !self.dir.try_exists()? {
            return Ok(Vec::new());
        }
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            files.push((entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len()));
        }
        Ok(files)
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.dir.join(name))
    }

    fn publish(&self, name: &str, content: &[u8]) -> io::Result<()> {
        if !self.dir.try_exists()? {
            fs::create_dir(&self.dir)?;
            sync_dir(self.parent())?;
        }
        let mut new = tempfile::Builder::new().suffix(NEW_SUFFIX).tempfile_in(&self.dir)?;
        new.write_all(content)?;
        publish(new, &self.dir.join(name))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn sync_removals(&self) -> io::Result<()> {
        sync_dir(&self.dir)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        free_bytes(if self.dir.try_exists()? { &self.dir } else { self.parent() })
    }
}
