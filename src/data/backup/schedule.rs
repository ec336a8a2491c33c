//! Makes backups on a schedule. Each backup is created, verified and stored in the target, and then old ones are
//! removed.
//!
//! The scheduler is a separate process. Backups belong on a different disk than the cluster's data, and the nodes need
//! neither the extra work nor the storage credentials.
//!
//! Several schedulers may run for one target. The cluster chooses one as the active scheduler, and chooses another if
//! the active one stops reporting for five minutes. The cluster also records the age of the latest backup, so its alert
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

use andante_cluster::env::Backoff;
use andante_macros::boxed;
use tokio::{fs, time::sleep};

use crate::{
    BackupError, Manifest, StoredBackup, TargetError, create_and_report_stalls, files,
    store::{
        self, former_name,
        listing::{is_in_the_future, newest, obsolete},
        verify_async,
    },
};
use andante_api::v1;
use andante_client::Client;
use andante_file_store::{StoreError, Target, normalize};

const MAKING: &str = "making";
const LOCK: &str = "andante-backup.lock";
/// How often the scheduler reports to the cluster.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// The delays between attempts after a failure.
const RETRY: Backoff = Backoff::new(Duration::from_secs(5), REPORT_EVERY);

/// How often backups are made, and how many are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// The time from the start of one backup to the start of the next.
    pub every: Duration,
    /// How many backups of this cluster are kept in the target. At least one is always kept.
    pub keep: usize,
}

/// The progress of a scheduler, for display.
#[derive(Debug)]
pub enum ScheduleEvent<'a> {
    /// This many more campaigns were read.
    Read(u64),
    /// This many more bytes were stored in the target.
    Stored(u64),
    /// The backup makes no progress, for the given reason.
    Stalled(&'a str),
    /// A backup was created, verified and stored.
    Made(&'a StoredBackup, &'a Manifest),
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
}

/// What a scheduler knows about its target.
#[derive(Debug, Default)]
struct TargetState {
    /// The start time of the cluster's latest complete backup, or 0 if there is none. `None` means that the target must
    /// be listed first.
    latest_ms: Option<u64>,
    /// The name of the active scheduler, if that is another process.
    other: Option<String>,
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
        Ok(Self { client, target, schedule, work_dir, name, lock: Mutex::new(lock) })
    }

    /// Makes backups until the future is dropped.
    ///
    /// # Errors
    /// An error for which a retry cannot help ([`TargetError::is_final`]) occurred before any step had succeeded.
    #[boxed]
    pub async fn run(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Result<Infallible, TargetError> {
        let mut state = TargetState::default();
        let mut failures = 0;
        let mut has_worked = false;
        loop {
            let wait = match self.step(&mut state, notify).await {
                Ok(wait) => {
                    (failures, has_worked) = (0, true);
                    wait
                }
                Err(error) if error.is_final() && !has_worked => return Err(error),
                Err(error) => {
                    notify(ScheduleEvent::Failed(&error));
                    failures += 1;
                    RETRY.after(failures - 1)
                }
            };
            sleep(wait.min(REPORT_EVERY)).await;
        }
    }

    /// Makes a backup now. Returns `None` if another scheduler is the active one.
    ///
    /// # Errors
    /// See [`TargetError`].
    #[boxed]
    pub async fn once(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Result<Option<StoredBackup>, TargetError> {
        let v1::GetServerInfoResponse { cluster_id, now_ms, .. } = self.info().await?;
        let mut state = TargetState::default();
        if !self.is_active(&mut state, &cluster_id, now_ms, notify).await? {
            return Ok(None);
        }
        let made = async {
            // A complete backup from an interrupted run is stored first. It is old, so a new one is made as well.
            if Manifest::read(&self.work_dir.join(MAKING)).is_ok() {
                self.make(&mut state, &cluster_id, notify).await?;
            }
            self.make(&mut state, &cluster_id, notify).await
        };
        let made = made.await;
        // The next run may have another name, for example in a new pod. If this report is lost, it waits five minutes.
        let _unreported = self.report(&state, true).await.is_err();
        made.map(Some)
    }

    /// Makes a backup if one is due. Returns the time to wait before the next step.
    async fn step(
        &self,
        state: &mut TargetState,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<Duration, TargetError> {
        let v1::GetServerInfoResponse { cluster_id, now_ms, .. } = self.info().await?;
        if !self.is_active(state, &cluster_id, now_ms, notify).await? {
            return Ok(REPORT_EVERY);
        }
        let due_ms = state.latest_ms.map_or(0, |latest_ms| latest_ms + self.schedule.every.as_millis() as u64);
        if now_ms < due_ms {
            return Ok(Duration::from_millis(due_ms - now_ms));
        }
        self.make(state, &cluster_id, notify).await?;
        Ok(Duration::ZERO)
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
        state: &mut TargetState,
        cluster_id: &str,
        now_ms: u64,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<bool, TargetError> {
        self.check_directory().inspect_err(|_| state.latest_ms = None)?;
        if state.latest_ms.is_none_or(|latest_ms| is_in_the_future(latest_ms, now_ms)) {
            let stored = store::list(&self.target).await?;
            state.latest_ms = Some(newest(&stored, cluster_id, now_ms).map_or(0, |backup| backup.begun_ms));
        }
        // The report fails when the directory has no leader. A backup is then especially valuable,
        // so the scheduler keeps its current role.
        let Ok(other) = self.report(state, false).await else { return Ok(state.other.is_none()) };
        if let Some(other) = other.as_ref().filter(|_| other != state.other) {
            notify(ScheduleEvent::StandingBy(other));
        }
        state.other = other;
        if state.other.is_some() {
            // The active scheduler adds backups, so the target must be listed again.
            state.latest_ms = None;
        }
        Ok(state.other.is_none())
    }

    /// Reports the latest backup to the cluster. Returns the name of the active scheduler if that is another process.
    async fn report(&self, state: &TargetState, leaving: bool) -> Result<Option<String>, BackupError> {
        let request = v1::ReportBackupsRequest {
            target: self.target.to_string(),
            keeper: self.name.clone(),
            every_ms: self.schedule.every.as_millis() as u64,
            latest_ms: state.latest_ms.unwrap_or(0),
            leaving,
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
        state: &mut TargetState,
        cluster_id: &str,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<StoredBackup, TargetError> {
        let made = tokio::select! {
            made = self.create_and_store(notify) => made?,
            never = self.keep_reporting(state) => match never {},
        };
        if made.is_of(cluster_id) {
            state.latest_ms = state.latest_ms.max(Some(made.begun_ms));
        }
        // The new backup is stored even if the cleanup fails. The cleanup is repeated after the next backup.
        if let Err(error) = self.remove_old(cluster_id, notify).await {
            notify(ScheduleEvent::Failed(&error));
        }
        Ok(made)
    }

    async fn keep_reporting(&self, state: &TargetState) -> Infallible {
        loop {
            sleep(REPORT_EVERY).await;
            // A failed report is harmless, because the next one repeats it.
            let _lost = self.report(state, false).await.is_err();
        }
    }

    async fn create_and_store(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Result<StoredBackup, TargetError> {
        let making = self.work_dir.join(MAKING);
        let manifest = match verify_async(&making).await {
            Ok(manifest) => manifest,
            Err(_) => {
                self.check_directory()?;
                clear(&making).await.map_err(BackupError::io(&making))?;
                let on_read = |campaigns| notify(ScheduleEvent::Read(campaigns));
                let on_stall = |reason: &str| notify(ScheduleEvent::Stalled(reason));
                create_and_report_stalls(&self.client, &making, &on_read, &on_stall).await?;
                verify_async(&making).await?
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
        cluster_id: &str,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<(), TargetError> {
        let now_ms = self.info().await?.now_ms;
        for old in obsolete(store::list(&self.target).await?, cluster_id, self.schedule.keep, now_ms) {
            store::remove(&self.target, &old.name).await?;
            notify(ScheduleEvent::Removed(&old.name));
        }
        Ok(())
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
