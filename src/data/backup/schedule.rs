//! Makes backups on a schedule. Each backup is created, verified and stored in the target, and then old ones are
//! removed. Between two backups, the scheduler keeps the [archive](crate::archive) of the logs.
//!
//! The scheduler is a separate process. Backups belong on a different disk than the cluster's data, and the nodes need
//! neither the extra work nor the storage credentials.
//!
//! Several schedulers may run for one target. The cluster chooses one as the active scheduler, and chooses another if
//! the active one stops reporting for two minutes. The cluster also records the age of the latest backup, so its alert
//! fires even when no scheduler runs.
//!
//! The scheduler's working directory contains two entries:
//! - `making/` is the backup in progress. If it has a manifest, it is complete but not yet stored in the target.
//! - `andante-backup.lock` is locked by the process that uses the directory. If it disappears, the directory's volume
//!   has been unmounted. The scheduler then waits, because backups below the mount point would be hidden later.

use std::{
    convert::Infallible,
    fs::{File, TryLockError},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use andante_base::feature;
use andante_cluster::env::Backoff;
use andante_macros::boxed;
use tokio::{
    fs,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    ArchiveLink, BackupError, Manifest, StoredBackup, TargetError,
    archive::Missed,
    create_and_report_stalls, files,
    listing::{is_in_the_future, newest, obsolete},
    store::{self, archives, former_name, verify_async},
};
use andante_api::v1;
use andante_client::Client;
use andante_file_store::{StoreError, Target, normalize};

mod archive_writer;
mod archiving;

const MAKING: &str = "making";
const LOCK: &str = "andante-backup.lock";
/// How often the scheduler reports to the cluster.
const REPORT_EVERY: Duration = Duration::from_secs(30);
/// The delays between attempts after a failure.
const RETRY: Backoff = Backoff::new(Duration::from_secs(5), REPORT_EVERY);
/// How long a stopping scheduler tries to tell the cluster.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);

/// How often backups are made, and how many are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// The time from the start of one backup to the start of the next.
    pub every: Duration,
    /// How many of this cluster's newest backups are kept, beside one for each day of the last month.
    pub keep: usize,
}

/// The progress of a scheduler, for display.
#[derive(Debug)]
pub enum ScheduleEvent<'a> {
    /// This many more entries were read.
    Read(u64),
    /// This many more bytes were stored in the target.
    Stored(u64),
    /// The backup makes no progress, for the given reason.
    Stalled(&'a str),
    /// A backup was created, verified and stored.
    Made(&'a StoredBackup, &'a Manifest),
    /// The archive has missed entries, so a new archive and a new backup begin.
    Missed(&'a Missed),
    /// The archive has all shards again, after a failure.
    CaughtUp,
    /// An old backup was removed.
    Removed(&'a str),
    /// A step failed and will be retried.
    Failed(&'a TargetError),
    /// The named scheduler is the active one. This scheduler takes over if that one stops.
    StandingBy(&'a str),
}

/// Makes the backups of one cluster in one target.
pub struct Scheduler {
    client: Client,
    target: Target,
    schedule: Schedule,
    /// The directory in which a backup is created before it is stored in the target.
    work_dir: PathBuf,
    /// The name under which the cluster knows this scheduler. It stays the same after a restart.
    name: String,
    /// The lock on the working directory. Closing the file releases it.
    lock: Mutex<File>,
    /// The id of the cluster, while this scheduler is the active one and the cluster's feature level allows an archive.
    archived_cluster: watch::Sender<Option<String>>,
    /// How far the archive has got, once it has begun.
    archive: watch::Sender<Option<ArchiveProgress>>,
    /// The cluster's latest complete backup. `None` means that the target must be listed first.
    latest: Mutex<Option<Latest>>,
}

/// The latest complete backup of a cluster.
#[derive(Debug, Clone, Default)]
struct Latest {
    cluster_id: String,
    /// When it began, or 0 if there is none.
    begun_ms: u64,
    archive: Option<ArchiveLink>,
}

/// The state of a running archive.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ArchiveProgress {
    /// The place from which a backup that begins now needs the archive.
    link: ArchiveLink,
    complete_ms: u64,
}

impl Latest {
    /// Whether a restore would replay this running archive.
    fn is_continued_by(&self, running: &ArchiveProgress) -> bool {
        self.archive.as_ref().is_some_and(|link| link.folder == running.link.folder)
    }
}

impl Scheduler {
    /// Creates a scheduler. A backup for a bucket is first written to `staging`. A backup for a directory
    /// is written directly into that directory.
    ///
    /// # Errors
    /// See [`TargetError`].
    pub fn new(
        client: Client,
        target: Target,
        staging: Option<PathBuf>,
        schedule: Schedule,
    ) -> Result<Self, TargetError> {
        let work_dir = match (&target, staging) {
            (Target::Directory(root), None) => root.clone(),
            // The path is part of the scheduler's name. If it changed, a restarted scheduler would wait for itself.
            (Target::Bucket(_), Some(staging)) => normalize(&staging).map_err(BackupError::io(&staging))?,
            (Target::Directory(_), Some(_)) => {
                let why = "--staging applies only to buckets. Leave it out when the target is a directory";
                return Err(StoreError::Invalid(why.to_owned()).into());
            }
            (Target::Bucket(_), None) => {
                let why = "a bucket requires --staging DIR, a local directory with enough space for one backup";
                return Err(StoreError::Invalid(why.to_owned()).into());
            }
        };
        let lock = files::private_dir(&work_dir).and_then(|()| lock(&work_dir)).map_err(BackupError::io(&work_dir))?;
        let lock = lock.ok_or_else(|| TargetError::Busy(work_dir.clone()))?;
        // Only Linux has this file. On other systems, the path alone identifies the scheduler.
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let name = format!("{}:{}", host.trim(), work_dir.display());
        Ok(Self {
            client,
            target,
            schedule,
            work_dir,
            name,
            lock: Mutex::new(lock),
            archived_cluster: watch::Sender::new(None),
            archive: watch::Sender::new(None),
            latest: Mutex::new(None),
        })
    }

    /// Makes backups and keeps the archive until the future is dropped.
    ///
    /// # Errors
    /// An error for which a retry cannot help ([`TargetError::is_final`]) occurred before any step had succeeded.
    #[boxed]
    pub async fn run(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Result<Infallible, TargetError> {
        tokio::select! {
            failed = self.keep_backups(notify) => failed,
            never = self.keep_archive(notify) => match never {},
        }
    }

    async fn keep_backups(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Result<Infallible, TargetError> {
        let mut other = None;
        let mut failures = 0;
        let mut has_worked = false;
        let mut archive = self.archive.subscribe();
        loop {
            let folder = archive.borrow().as_ref().map(|running| running.link.folder.clone());
            match self.step(&mut other, notify).await {
                Ok(wait) => {
                    (failures, has_worked) = (0, true);
                    // A new archive needs a backup at once.
                    let is_new = |now: &Option<ArchiveProgress>| {
                        now.as_ref().is_some_and(|running| Some(&running.link.folder) != folder.as_ref())
                    };
                    let _is_due = timeout(wait.min(REPORT_EVERY), archive.wait_for(is_new)).await.is_err();
                }
                Err(error) if error.is_final() && !has_worked => return Err(error),
                Err(error) => {
                    notify(ScheduleEvent::Failed(&error));
                    sleep(RETRY.after(failures)).await;
                    failures += 1;
                }
            }
        }
    }

    /// Tells the cluster that this scheduler has stopped, so that another one can take over at once. The next process
    /// may have another name, for example in a new pod. If this report is lost, that process waits for two minutes.
    #[boxed]
    pub async fn leave(&self) {
        if self.latest().is_some() {
            let _unreported = timeout(LEAVE_WITHIN, self.report(true)).await.is_err();
        }
    }

    /// Makes a backup now, without an archive. Returns `None` if another scheduler is the active one.
    ///
    /// # Errors
    /// See [`TargetError`].
    #[boxed]
    pub async fn once(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Result<Option<StoredBackup>, TargetError> {
        let v1::GetServerInfoResponse { cluster_id, now_ms, .. } = self.info().await?;
        if !self.is_active(&mut None, &cluster_id, now_ms, notify).await? {
            return Ok(None);
        }
        let made = async {
            // A complete backup from an interrupted run is stored first. It is old, so a new one is made as well.
            if Manifest::read(&self.work_dir.join(MAKING)).is_ok() {
                self.make(&cluster_id, notify).await?;
            }
            self.make(&cluster_id, notify).await
        };
        let made = made.await;
        self.leave().await;
        made.map(Some)
    }

    /// Makes a backup if one is due. Returns the time to wait before the next step. `other` is the name of the active
    /// scheduler, if that is another process.
    async fn step(
        &self,
        other: &mut Option<String>,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<Duration, TargetError> {
        let v1::GetServerInfoResponse { cluster_id, now_ms, .. } = self.info().await?;
        if !self.is_active(other, &cluster_id, now_ms, notify).await? {
            self.archived_cluster.send_replace(None);
            return Ok(REPORT_EVERY);
        }
        let latest = self.latest().unwrap_or_default();
        let mut is_continued = true;
        if self.archived_cluster.borrow().as_ref() == Some(&cluster_id) || self.allows_archive().await? {
            self.archived_cluster.send_replace(Some(cluster_id.clone()));
            // A backup that begins before its archive could not be continued.
            let Some(running) = self.archive.borrow().clone() else { return Ok(REPORT_EVERY) };
            is_continued = latest.is_continued_by(&running);
        }
        let due_ms = latest.begun_ms + self.schedule.every.as_millis() as u64;
        if is_continued && now_ms < due_ms {
            return Ok(Duration::from_millis(due_ms - now_ms));
        }
        self.make(&cluster_id, notify).await?;
        Ok(Duration::ZERO)
    }

    async fn allows_archive(&self) -> Result<bool, BackupError> {
        Ok(self.client.describe_cluster().await?.feature_level >= feature::ARCHIVE)
    }

    fn latest(&self) -> Option<Latest> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_latest(&self, latest: Option<Latest>) {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = latest;
    }

    /// Finds a cluster's latest complete backup in the target.
    async fn read_latest(&self, cluster_id: &str, now_ms: u64) -> Result<Latest, TargetError> {
        let mut latest = Latest { cluster_id: cluster_id.to_owned(), ..Latest::default() };
        if let Some(backup) = newest(&store::list(&self.target).await?, cluster_id, now_ms) {
            latest.begun_ms = backup.begun_ms;
            // No archive continues a damaged backup, so the next one is made at once.
            let manifest = store::undamaged_manifest(&self.target, &backup.name).await?;
            latest.archive = manifest.and_then(|manifest| manifest.archive);
        }
        Ok(latest)
    }

    async fn info(&self) -> Result<v1::GetServerInfoResponse, TargetError> {
        Ok(self.client.server_info().await.map_err(BackupError::from)?)
    }

    /// Checks that a directory target is still there. If it has been mounted again or exchanged for another directory of
    /// backups, this locks it again.
    fn check_directory(&self) -> Result<(), TargetError> {
        let Target::Directory(root) = &self.target else { return Ok(()) };
        let present = match std::fs::metadata(root.join(LOCK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(TargetError::Gone(root.clone())),
            present => present.map_err(BackupError::io(root))?,
        };
        let mut held = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        if !held.metadata().is_ok_and(|held| (held.dev(), held.ino()) == (present.dev(), present.ino())) {
            *held = lock(root).map_err(BackupError::io(root))?.ok_or_else(|| TargetError::Busy(root.clone()))?;
        }
        Ok(())
    }

    /// Reports to the cluster, and returns whether this scheduler is the active one.
    async fn is_active(
        &self,
        other: &mut Option<String>,
        cluster_id: &str,
        now_ms: u64,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<bool, TargetError> {
        self.check_directory().inspect_err(|_| self.set_latest(None))?;
        let is_known = |latest: Latest| latest.cluster_id == cluster_id && !is_in_the_future(latest.begun_ms, now_ms);
        if !self.latest().is_some_and(is_known) {
            self.set_latest(Some(self.read_latest(cluster_id, now_ms).await?));
        }
        // The report fails when the directory has no leader. A backup is then especially valuable,
        // so the scheduler keeps its current role.
        if let Ok(active) = self.report(false).await {
            if let Some(name) = &active
                && active != *other
            {
                notify(ScheduleEvent::StandingBy(name));
            }
            *other = active;
        }
        if other.is_some() {
            // The active scheduler adds backups, so the target must be listed again.
            self.set_latest(None);
        }
        Ok(other.is_none())
    }

    /// Reports the latest backup to the cluster. Returns the name of the active scheduler if that is another process.
    async fn report(&self, leaving: bool) -> Result<Option<String>, BackupError> {
        let latest = self.latest().unwrap_or_default();
        let archived_ms = match &*self.archive.borrow() {
            Some(running) if latest.is_continued_by(running) => running.complete_ms.max(latest.begun_ms),
            // The backup's own archive has ended or has not been opened, so only the backup itself is known to be there.
            _ if self.archived_cluster.borrow().is_some() => latest.begun_ms,
            _ => 0,
        };
        let request = v1::ReportBackupsRequest {
            target: self.target.to_string(),
            keeper: self.name.clone(),
            every_ms: self.schedule.every.as_millis() as u64,
            latest_ms: latest.begun_ms,
            leaving,
            archived_ms,
        };
        let v1::ReportBackupsResponse { other_keeper, targets } = self.client.report_backups(&request).await?;
        // After an upgrade the schedule continues under its new name, and the old name must not become overdue.
        if let Some(former) = former_name(&self.target).filter(|_| !targets.contains(&request.target))
            && targets.iter().any(|target| target == former)
        {
            forget(&self.client, former).await?;
        }
        Ok(Some(other_keeper).filter(|other| !other.is_empty()))
    }

    /// Makes a backup or finishes an interrupted one, and then removes old backups. It keeps reporting to the cluster
    /// while the backup is made.
    async fn make(
        &self,
        cluster_id: &str,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<StoredBackup, TargetError> {
        let made = tokio::select! {
            made = self.create_and_store(notify) => made,
            never = self.keep_reporting() => match never {},
        };
        let made = made?;
        let now_ms = self.info().await?.now_ms;
        let latest = self.read_latest(cluster_id, now_ms).await?;
        self.set_latest(Some(latest.clone()));
        // The new backup is stored even if the cleanup fails. The cleanup is repeated after the next backup.
        if let Err(error) = self.remove_old(&latest, now_ms, notify).await {
            notify(ScheduleEvent::Failed(&error));
        }
        Ok(made)
    }

    async fn keep_reporting(&self) -> Infallible {
        loop {
            sleep(REPORT_EVERY).await;
            // A failed report is harmless, because the next one repeats it.
            let _lost = self.report(false).await.is_err();
        }
    }

    async fn create_and_store(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Result<StoredBackup, TargetError> {
        let making = self.work_dir.join(MAKING);
        let manifest = match verify_async(&making).await {
            Ok(verified) => verified.manifest,
            Err(_) => {
                self.check_directory()?;
                clear(&making).await.map_err(BackupError::io(&making))?;
                let on_read = |entries| notify(ScheduleEvent::Read(entries));
                let on_stall = |reason: &str| notify(ScheduleEvent::Stalled(reason));
                let link = self.archive.borrow().as_ref().map(|running| running.link.clone());
                create_and_report_stalls(&self.client, &making, link, &on_read, &on_stall).await?;
                verify_async(&making).await?.manifest
            }
        };
        self.check_directory()?;
        let stored =
            store::put(&self.target, &making, &manifest, &|bytes| notify(ScheduleEvent::Stored(bytes))).await?;
        notify(ScheduleEvent::Made(&stored, &manifest));
        Ok(stored)
    }

    async fn remove_old(
        &self,
        latest: &Latest,
        now_ms: u64,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<(), TargetError> {
        for old in obsolete(store::list(&self.target).await?, &latest.cluster_id, self.schedule.keep, now_ms) {
            store::remove(&self.target, &old.name).await?;
            notify(ScheduleEvent::Removed(&old.name));
        }
        if latest.begun_ms == 0 {
            return Ok(());
        }
        let running = self.archive.borrow().as_ref().map(|running| running.link.folder.clone());
        archives::trim(&self.target, &latest.cluster_id, latest.archive.as_ref(), running.as_deref()).await
    }
}

/// Tells the cluster to stop expecting backups in a target.
///
/// # Errors
/// The target had no schedule, or the cluster did not answer.
#[boxed]
pub async fn end_schedule(client: &Client, target: &Target) -> Result<(), TargetError> {
    let name = target.to_string();
    let targets = forget(client, &name).await?;
    if targets.contains(&name) {
        return Ok(());
    }
    match former_name(target).filter(|former| targets.iter().any(|target| target == former)) {
        Some(former) => Ok(forget(client, former).await.map(drop)?),
        None => Err(TargetError::NoSchedule { target: name, targets }),
    }
}

/// Ends the schedule with this name, if there is one. Returns the names of all schedules before that.
async fn forget(client: &Client, target: &str) -> Result<Vec<String>, BackupError> {
    let request = v1::ReportBackupsRequest { target: target.to_owned(), ..Default::default() };
    Ok(client.report_backups(&request).await?.targets)
}

/// Locks a directory. Returns `None` if another process holds the lock.
fn lock(dir: &Path) -> io::Result<Option<File>> {
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Removes the files of an interrupted or damaged backup.
async fn clear(making: &Path) -> io::Result<()> {
    match fs::remove_dir_all(making).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
