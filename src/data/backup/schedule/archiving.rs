//! The scheduler's loop that keeps the archive. It runs beside the backups, so a slow backup does not delay it.

use std::convert::Infallible;

use tokio::time::{Instant, sleep_until};

use super::{
    ArchiveProgress, ScheduleEvent, Scheduler,
    archive_writer::{ArchiveWriter, Round, SEGMENT_EVERY},
};
use crate::{BackupError, TargetError};

/// What the loop knows between two rounds.
#[derive(Default)]
struct Archiving {
    writer: Option<ArchiveWriter>,
    /// Whether the latest archive has missed entries, so that it must not be resumed.
    has_missed: bool,
    /// The failure of the previous round, which is reported only once.
    failure: Option<String>,
}

impl Scheduler {
    pub(super) async fn keep_archive(&self, notify: &(dyn Fn(ScheduleEvent<'_>) + Sync)) -> Infallible {
        let mut archived_cluster = self.archived_cluster.subscribe();
        let mut state = Archiving::default();
        loop {
            if archived_cluster.borrow().is_none() {
                // Another scheduler may continue the archive meanwhile.
                state = Archiving::default();
                self.archive.send_replace(None);
                drop(archived_cluster.wait_for(Option::is_some).await);
            }
            let due = Instant::now() + SEGMENT_EVERY;
            match self.archive_once(&mut state, notify).await {
                Ok(()) if state.failure.take().is_some() => notify(ScheduleEvent::CaughtUp),
                Ok(()) => {}
                Err(error) => {
                    let text = error.to_string();
                    if state.failure.as_ref() != Some(&text) {
                        notify(ScheduleEvent::Failed(&error));
                    }
                    state.failure = Some(text);
                }
            }
            if !state.writer.as_ref().is_some_and(ArchiveWriter::has_more) {
                sleep_until(due).await;
            }
        }
    }

    async fn archive_once(
        &self,
        state: &mut Archiving,
        notify: &(dyn Fn(ScheduleEvent<'_>) + Sync),
    ) -> Result<(), TargetError> {
        // After a failed write, the writer stays taken, and the next round reads the target again.
        let mut writer = match state.writer.take() {
            Some(writer) => writer,
            None => self.open_archive(state.has_missed).await?,
        };
        let round = writer.round(&self.client, &self.target).await?;
        if let Round::Missed(missed) = round {
            notify(ScheduleEvent::Missed(&missed));
            state.has_missed = true;
            self.archive.send_replace(None);
            return Ok(());
        }
        let progress = writer.progress().map(|(link, complete_ms)| ArchiveProgress { link, complete_ms });
        state.has_missed &= progress.is_none();
        state.writer = Some(writer);
        self.archive.send_replace(progress);
        match round {
            Round::Partial(error) => Err(BackupError::from(error).into()),
            Round::Whole | Round::Missed(_) => Ok(()),
        }
    }

    /// Continues the running archive or that of the latest backup, or begins a new one.
    async fn open_archive(&self, has_missed: bool) -> Result<ArchiveWriter, TargetError> {
        self.check_directory()?;
        let running = self.archive.borrow().as_ref().map(|running| running.link.clone());
        if !has_missed
            && let Some(link) = running.or_else(|| self.latest()?.archive)
            && let Some(writer) = ArchiveWriter::resume(&self.target, &link).await?
        {
            return Ok(writer);
        }
        let info = self.info().await?;
        Ok(ArchiveWriter::start(&info.cluster_id, info.shards, info.now_ms))
    }
}
