//! Writes the files of a backup atomically and reads them as streams. All calls block.

use std::{
    fs::{self, File, Permissions},
    io::{self, BufReader, BufWriter, Read, Write},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use andante_api::BACKUP_MESSAGE_BYTES_MAX;
use andante_campaign::backup::LedgersDigest;
use tempfile::TempDir;

use crate::BackupError;

/// Extension of an incomplete file.
const PART: &str = "part";
/// Size of the buffers for reading and writing.
const BUFFER_BYTES: usize = 1 << 20;

/// Name of the file with the directory's records.
pub(crate) const CLUSTER_FILE: &str = "cluster.records";

/// Name of the file with a shard's campaigns.
pub(crate) fn shard_file(shard: u32) -> String {
    format!("shard-{shard:03}.campaigns")
}

/// Name of the file with the records of a shard's book.
pub(crate) fn snapshot_file(shard: u32) -> String {
    format!("shard-{shard:03}.snapshot")
}

/// Name of the file with a shard's final ledgers.
pub(crate) fn ledgers_file(shard: u32) -> String {
    format!("shard-{shard:03}.ledgers")
}

/// Creates a directory if necessary, and takes all rights to it away from other users.
pub(crate) fn private_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & 0o077 != 0 {
        // Some file systems have no modes, and a mounted volume may belong to another user. New files are private
        // anyway.
        let _ = fs::set_permissions(dir, Permissions::from_mode(mode & !0o077));
    }
    Ok(())
}

/// Creates a folder under TMPDIR that only its owner can read, and that is removed with the result.
pub(crate) fn temporary_dir() -> Result<TempDir, BackupError> {
    let created = tempfile::Builder::new().prefix("andante-").permissions(Permissions::from_mode(0o700)).tempdir();
    created.map_err(BackupError::io(&std::env::temp_dir()))
}

/// Creates or empties a file that only its owner can read.
pub(crate) fn private_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Returns whether an interrupted backup may leave a file with this name.
pub(crate) fn is_leftover(name: &str) -> bool {
    name.starts_with("shard-") && [".campaigns", ".snapshot", ".ledgers", ".part"].iter().any(|end| name.ends_with(end))
        || [CLUSTER_FILE, "cluster.part", "manifest.part"].contains(&name)
}

/// A file that is renamed to its final name once it is complete and durable.
struct PendingFile {
    file: BufWriter<File>,
    path: PathBuf,
}

impl PendingFile {
    fn create(path: PathBuf) -> io::Result<Self> {
        let file = BufWriter::with_capacity(BUFFER_BYTES, private_file(&path.with_extension(PART))?);
        Ok(Self { file, path })
    }

    fn publish(self) -> io::Result<()> {
        let file = self.file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()?;
        fs::rename(self.path.with_extension(PART), &self.path)?;
        // Syncing the directory makes the name durable.
        File::open(self.path.parent().unwrap_or(Path::new(".")))?.sync_all()
    }
}

/// Writes a file atomically.
pub(crate) fn write(path: PathBuf, content: &[u8]) -> io::Result<()> {
    let mut pending = PendingFile::create(path)?;
    pending.file.write_all(content)?;
    pending.publish()
}

/// The size, checksum, number of entries and digest of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) bytes: u64,
    pub(crate) checksum: String,
    pub(crate) entries: u64,
    pub(crate) digest: LedgersDigest,
}

#[derive(Default)]
struct Tally {
    hash: blake3::Hasher,
    bytes: u64,
    entries: u64,
    digest: LedgersDigest,
}

impl Tally {
    fn add_bytes(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    fn content(&self) -> Content {
        let Self { hash, bytes, entries, digest } = self;
        let checksum = hash.finalize().to_string();
        Content { bytes: *bytes, checksum, entries: *entries, digest: *digest }
    }
}

/// Writes a file of entries, which are campaigns, final ledgers or records.
pub(crate) struct ShardWriter {
    pending: PendingFile,
    tally: Tally,
}

impl ShardWriter {
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        Ok(Self { pending: PendingFile::create(path)?, tally: Tally::default() })
    }

    pub(crate) fn write(&mut self, entry: &[u8]) -> io::Result<()> {
        let length = u32::try_from(entry.len()).map_err(|_| io::Error::other("an entry exceeds the size limit"))?;
        for bytes in [&length.to_be_bytes()[..], entry] {
            self.tally.add_bytes(bytes);
            self.pending.file.write_all(bytes)?;
        }
        self.tally.entries += 1;
        self.tally.digest = self.tally.digest + LedgersDigest::of(entry);
        Ok(())
    }

    pub(crate) fn content(&self) -> Content {
        self.tally.content()
    }

    /// Makes the file durable under its name.
    pub(crate) fn publish(self) -> io::Result<()> {
        self.pending.publish()
    }
}

/// Reads a file of entries.
pub(crate) struct ShardReader {
    file: BufReader<File>,
    tally: Tally,
}

impl ShardReader {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
        Ok(Self { file, tally: Tally::default() })
    }

    /// Returns the next entry, or `None` at the end of the file. Do not call it again after an error.
    pub(crate) fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut length = [0; 4];
        let read = self.file.read(&mut length)?;
        if read == 0 {
            return Ok(None);
        }
        self.file.read_exact(&mut length[read..])?;
        let bytes = u32::from_be_bytes(length) as usize;
        if bytes > BACKUP_MESSAGE_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "an entry exceeds the size limit"));
        }
        let mut entry = vec![0; bytes];
        self.file.read_exact(&mut entry)?;
        self.tally.add_bytes(&length);
        self.tally.add_bytes(&entry);
        self.tally.entries += 1;
        self.tally.digest = self.tally.digest + LedgersDigest::of(&entry);
        Ok(Some(entry))
    }

    /// Summary of the entries read so far.
    pub(crate) fn content(&self) -> Content {
        self.tally.content()
    }
}

/// Returns the BLAKE3 hash of a file, in hexadecimal.
pub(crate) fn checksum(path: &Path) -> io::Result<String> {
    let mut hash = blake3::Hasher::new();
    io::copy(&mut File::open(path)?, &mut hash)?;
    Ok(hash.finalize().to_string())
}

/// Writes all entries into a new file.
pub(crate) fn write_entries(path: &Path, entries: impl IntoIterator<Item = Vec<u8>>) -> io::Result<Content> {
    let mut writer = ShardWriter::create(path.to_owned())?;
    for entry in entries {
        writer.write(&entry)?;
    }
    let content = writer.content();
    writer.publish()?;
    Ok(content)
}

/// Runs work with files on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("the task does not panic")
}
