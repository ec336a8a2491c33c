//! Makes the results of batches durable: first their rejects, and then their progress.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use andante_env::{Clock as _, SystemClock};
use andante_file_store::StoreError;
use tokio::{
    sync::mpsc::Receiver,
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

use crate::{
    IngestError, Monitor, RunCounts, Tally,
    batch::Batch,
    monitor::Outage,
    state::{JOURNAL, Record},
};

/// The batches of this time share one sync of the disk.
const COLLECT_FOR: Duration = Duration::from_millis(200);
const COLLECTED_BYTES_MAX: usize = 4 << 20;
/// Rejects contain tokens, and rows with listeners' data.
const FILE_MODE: u32 = 0o640;

pub(crate) struct Files {
    pub(crate) rejects: PathBuf,
    pub(crate) state: Option<PathBuf>,
}

/// The results of consecutive batches.
#[derive(Default)]
struct Collected {
    rejects: Vec<u8>,
    journal: Vec<u8>,
    replaces_journal: bool,
    counts: RunCounts,
    /// The place and the reason of the first reject.
    first_reject: Option<String>,
}

impl Collected {
    fn add(&mut self, batch: Batch, now_ms: u64) {
        batch.rejects.iter().for_each(|reject| reject.write(&batch.file, now_ms, &mut self.rejects));
        if let Some((line, reject)) = batch.rejects.iter().find_map(|reject| Some((reject.line?, reject))) {
            self.first_reject.get_or_insert_with(|| format!("{}, line {line}: {}", batch.file, reject.reason));
        }
        self.counts += &batch.counts;
        match batch.record {
            Some(Record::Append(bytes)) => self.journal.extend(bytes),
            Some(Record::Replace(bytes)) => (self.journal, self.replaces_journal) = (bytes, true),
            None => {}
        }
    }
}

/// Commits batches until their queue is closed.
pub(crate) async fn commit(
    mut batches: Receiver<Batch>,
    files: Arc<Files>,
    monitor: Monitor,
    outage_timeout: Option<Duration>,
) -> Result<(), IngestError> {
    let clock = SystemClock::default();
    while let Some(batch) = batches.recv().await {
        let mut collected = Collected::default();
        let until = Instant::now() + COLLECT_FOR;
        collected.add(batch, clock.now_ms());
        while collected.rejects.len() + collected.journal.len() < COLLECTED_BYTES_MAX
            && Instant::now() < until
            && let Ok(Some(batch)) = timeout_at(until, batches.recv()).await
        {
            collected.add(batch, clock.now_ms());
        }
        let collected = Arc::new(collected);
        let mut outage = Outage::new(&monitor, outage_timeout);
        let mut has_rejects = !collected.rejects.is_empty();
        loop {
            let files = Arc::clone(&files);
            let collected = Arc::clone(&collected);
            let written = spawn_blocking(move || (files.write(&collected, &mut has_rejects), has_rejects));
            let (written, has_rejects_left) = written.await.expect("the task does not panic");
            has_rejects = has_rejects_left;
            match written {
                Ok(()) => break,
                Err(error) => outage.wait(error.to_string()).await?,
            }
        }
        monitor.seen.lock().counts += &collected.counts;
        warn(&collected, &files.rejects, &monitor);
    }
    Ok(())
}

fn warn(collected: &Collected, rejects: &Path, monitor: &Monitor) {
    if let Some(first) = &collected.first_reject {
        monitor.warn("rejected", || format!("rows were rejected into {}, such as {first}", rejects.display()));
    }
    let advice = "Read the log sooner, or give the campaigns a longer late window";
    if collected.counts.of(Tally::Unknown) > 0 {
        let plays = monitor.counts().of(Tally::Unknown);
        let what =
            format!("plays are so old that the cluster no longer knows whether they have billed ({plays} so far)");
        monitor.warn("unknown", || format!("{what}. Unless they were reported before, they are lost. {advice}"));
    }
    if collected.counts.of(Tally::TooLate) > 0 {
        let plays = monitor.counts().of(Tally::TooLate);
        monitor.warn("too_late", || format!("plays arrive too late to bill ({plays} so far). {advice}"));
    }
}

impl Files {
    /// Fails early if the rejects could not be written later. It leaves no empty file behind.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        let is_new = self.rejects.symlink_metadata().is_err();
        let opened =
            open(&self.rejects, true).and_then(|_| if is_new { fs::remove_file(&self.rejects) } else { Ok(()) });
        opened.map_err(|source| StoreError::Io { path: self.rejects.clone(), source })
    }

    /// `has_rejects` is cleared once they are durable, so that a retry does not repeat them.
    fn write(&self, collected: &Collected, has_rejects: &mut bool) -> Result<(), StoreError> {
        if *has_rejects {
            let appended = append(&self.rejects, &collected.rejects, true);
            appended.map_err(|source| StoreError::Io { path: self.rejects.clone(), source })?;
            *has_rejects = false;
        }
        let Some(folder) = self.state.as_ref().filter(|_| !collected.journal.is_empty()) else { return Ok(()) };
        let path = folder.join(JOURNAL);
        let written = match collected.replaces_journal {
            true => replace(&path, &collected.journal),
            false => append(&path, &collected.journal, false),
        };
        written.map_err(|source| StoreError::Io { path, source })
    }
}

fn open(path: &Path, may_create: bool) -> io::Result<File> {
    File::options().read(true).append(true).create(may_create).mode(FILE_MODE).open(path)
}

/// The file is opened each time, so that it can be rotated.
fn append(path: &Path, lines: &[u8], may_create: bool) -> io::Result<()> {
    let mut file = open(path, may_create)?;
    let about = file.metadata()?;
    let mut last = *b"\n";
    if let Some(offset) = about.len().checked_sub(1) {
        file.read_exact_at(&mut last, offset)?;
    }
    // A kill or a full disk may have left half a line.
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    file.write_all(lines)?;
    // A terminal or a pipe cannot be synced.
    if !about.is_file() {
        return Ok(());
    }
    file.sync_data()?;
    if about.len() == 0 { sync_folder_of(path) } else { Ok(()) }
}

fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let next = path.with_extension("new");
    let mut file = File::create(&next)?;
    file.write_all(content)?;
    file.sync_data()?;
    fs::rename(next, path)?;
    sync_folder_of(path)
}

fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}
