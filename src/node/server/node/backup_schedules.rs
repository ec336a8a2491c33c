//! The cluster's record of scheduled backups, which is the directory's setting `backups`.
//!
//! The programs that make them (`andante backup run`) report twice a minute.
//! - From that every node knows how old the latest backup is, whether one is overdue, and how far the archive is behind.
//! - Of several programs with one target only the keeper makes backups. Another one takes its place when it has been
//!   silent for two minutes.
//!
//! Programs that do not know this setting keep and ignore it, so that it needs no feature level.

use andante_api::v1::{BackupStatus, Remark};
use andante_base::{
    directory_setting,
    finding::Kind,
    records::{BackupSchedule, BackupSchedules},
};
use andante_cluster::{directory::Directory, host::SettingError};
use prost::Message as _;
use tokio::time::Instant;

use super::Node;

/// Name of the directory's setting.
const SETTING: &str = "backups";
/// Targets that are remembered. A further one takes the place of the one that was reported the longest time ago.
const TARGETS_MAX: usize = 16;
/// A keeper that has not reported for this long has stopped: several of its reports are missing.
const SILENT_MS: u64 = 2 * MINUTE_MS;
/// A report that is older than this no longer says how far the archive is behind.
const REPORT_VALID_MS: u64 = MINUTE_MS;
/// An archive that is further behind gets a finding. It is usually a few seconds behind.
const ARCHIVE_LAG_MAX_MS: u64 = MINUTE_MS;
/// A backup that is dated further in the future was made with a wrong clock.
const FUTURE_MS: u64 = 5 * MINUTE_MS;
const MINUTE_MS: u64 = 60_000;
/// More backups than anybody keeps.
const KEEP_ALL: u32 = 1_000_000;

/// What a program reports that makes backups on a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupReport {
    /// Where it keeps them.
    pub target: String,
    /// Its name, the same after a restart.
    pub keeper: String,
    /// Time between two backups; 0: the schedule has ended.
    pub every_ms: u64,
    /// Begin of the latest complete backup, UTC milliseconds; 0: there is none.
    pub latest_ms: u64,
    /// The program is about to exit, so another one may take its place at once.
    pub leaving: bool,
    /// The archive has every write that was acknowledged before this time. It is 0 without an archive.
    pub archived_ms: u64,
}

/// Age of the latest backup. Without one the first should have been made when the schedule began.
/// A backup that is dated in the future comes from a wrong clock and does not count.
fn age_ms(schedule: &BackupSchedule, now_ms: u64) -> u64 {
    let counts = (1..=now_ms.saturating_add(FUTURE_MS)).contains(&schedule.latest_ms);
    now_ms.saturating_sub(if counts { schedule.latest_ms } else { schedule.since_ms })
}

/// Making a backup takes a while, and so does a second try.
fn is_overdue(schedule: &BackupSchedule, now_ms: u64) -> bool {
    age_ms(schedule, now_ms) > schedule.every_ms.saturating_add(schedule.every_ms / 2)
}

/// How far the archive was behind at the latest report, or is behind now if the reports have stopped.
fn archive_lag_ms(schedule: &BackupSchedule, now_ms: u64) -> u64 {
    if schedule.archived_ms == 0 {
        return 0;
    }
    let is_reporting = now_ms < schedule.received_ms.saturating_add(REPORT_VALID_MS);
    let at_ms = if is_reporting { schedule.received_ms } else { now_ms };
    at_ms.saturating_sub(schedule.archived_ms)
}

/// The largest lag of any schedule's archive.
pub(super) fn largest_archive_lag_ms(directory: &Directory, now_ms: u64) -> u64 {
    schedules(directory).iter().map(|schedule| archive_lag_ms(schedule, now_ms)).max().unwrap_or(0)
}

/// The warning for a cluster without a schedule, which the caller adds once money has been billed.
pub(super) fn no_backups(directory: &Directory) -> Option<Remark> {
    if !schedules(directory).is_empty() {
        return None;
    }
    let text = "the cluster bills money, but no backups are scheduled. Run the backup service on another machine";
    Some(Kind::NoBackups.remark(text, "andante backup run /var/backups/andante"))
}

/// A warning for each archive that is too far behind.
pub(super) fn lagging_archives(directory: &Directory, now_ms: u64) -> Vec<Remark> {
    let mut findings = Vec::new();
    for schedule in schedules(directory) {
        let lag_ms = archive_lag_ms(&schedule, now_ms);
        if lag_ms > ARCHIVE_LAG_MAX_MS {
            let BackupSchedule { target, keeper, .. } = schedule;
            let text = format!(
                "a restore from {target} would lack the last {} min. Check that `andante backup run` is running as \
                 {keeper}, and read its log",
                lag_ms / MINUTE_MS
            );
            findings.push(Kind::ArchiveLags.remark(text, ""));
        }
    }
    findings
}

fn schedules(directory: &Directory) -> Vec<BackupSchedule> {
    let stored = directory.settings.get(SETTING).map(|setting| BackupSchedules::decode(setting.value.clone()));
    // What can't be read is reported again within a minute.
    stored.and_then(Result::ok).unwrap_or_default().schedules
}

/// Notes a report. `Some`: the keeper that makes the backups instead.
fn note(schedules: &mut Vec<BackupSchedule>, report: &BackupReport, now_ms: u64) -> Option<String> {
    let BackupReport { target, keeper, every_ms, latest_ms, leaving, archived_ms } = report;
    let known = schedules.iter().position(|schedule| schedule.target == *target);
    if *every_ms == 0 {
        schedules.retain(|schedule| schedule.target != *target);
        return None;
    }
    let mut since_ms = now_ms;
    if let Some(at) = known {
        let there = &schedules[at];
        // A clock may have stepped back since.
        if there.keeper != *keeper && there.received_ms.abs_diff(now_ms) < SILENT_MS {
            return Some(there.keeper.clone());
        }
        since_ms = there.since_ms.min(now_ms);
    }
    let reported = BackupSchedule {
        target: target.clone(),
        keeper: keeper.clone(),
        received_ms: if *leaving { now_ms.saturating_sub(SILENT_MS) } else { now_ms },
        since_ms,
        every_ms: *every_ms,
        latest_ms: *latest_ms,
        archived_ms: *archived_ms,
    };
    let oldest = || (0..schedules.len()).min_by_key(|at| schedules[*at].received_ms);
    match known.or_else(|| oldest().filter(|_| schedules.len() >= TARGETS_MAX)) {
        Some(at) => schedules[at] = reported,
        None => schedules.push(reported),
    }
    None
}

/// Age of the latest backup and time between two, in milliseconds, of the schedule that is the furthest behind. Both
/// are 0 without a schedule.
pub(super) fn furthest_behind(directory: &Directory, now_ms: u64) -> (u64, u64) {
    let ages = schedules(directory).into_iter().map(|schedule| (age_ms(&schedule, now_ms), schedule.every_ms));
    ages.max_by(|one, other| intervals(*one).total_cmp(&intervals(*other))).unwrap_or_default()
}

/// An age in intervals of its schedule.
fn intervals((age_ms, every_ms): (u64, u64)) -> f64 {
    age_ms as f64 / every_ms.max(1) as f64
}

/// Makes the backup of a schedule now, where its keeper runs. It removes no old ones: only the keeper knows how many
/// are to stay.
fn command(schedule: &BackupSchedule) -> String {
    let BackupSchedule { target, keeper, every_ms, .. } = schedule;
    let every = match every_ms {
        ms if ms % (60 * MINUTE_MS) == 0 => format!("{}h", ms / (60 * MINUTE_MS)),
        ms if ms % MINUTE_MS == 0 => format!("{}m", ms / MINUTE_MS),
        ms => format!("{ms}ms"),
    };
    // A keeper is called HOST:DIR.
    let staging = match keeper.split_once(':') {
        _ if !target.contains("://") => String::new(),
        Some((_, dir)) => format!(" --staging {dir}"),
        None => " --staging DIR".to_owned(),
    };
    format!("andante backup run {target}{staging} --once --every {every} --keep {KEEP_ALL}")
}

fn overdue(schedules: &[BackupSchedule], now_ms: u64) -> Vec<Remark> {
    let overdue = schedules.iter().filter(|schedule| is_overdue(schedule, now_ms));
    let remark = |schedule: &BackupSchedule| {
        let [age, every] = [age_ms(schedule, now_ms), schedule.every_ms].map(|ms| ms.div_ceil(MINUTE_MS));
        let BackupSchedule { target, keeper, .. } = schedule;
        let late = format!("no new backup in {target} for {age} min, but one is due every {every} min");
        let text = format!("{late}: {keeper} should make it, or `andante backup unschedule` ends the schedule");
        Kind::BackupOverdue.remark(text, command(schedule))
    };
    overdue.map(remark).collect()
}

impl Node {
    /// Notes how far the backups of a schedule are. `Some`: another keeper makes them, and the caller should not. Also
    /// returns all targets that were known before.
    ///
    /// # Errors
    /// The directory can't be written.
    pub async fn report_backups(
        &self,
        report: &BackupReport,
        deadline: Instant,
    ) -> Result<(Option<String>, Vec<String>), SettingError> {
        let now_ms = self.agreed_ms();
        let noted = directory_setting::change(&self.host, SETTING, deadline, |directory| {
            let mut schedules = schedules(directory);
            let targets = schedules.iter().map(|schedule| schedule.target.clone()).collect();
            let other = note(&mut schedules, report, now_ms);
            Ok::<_, SettingError>((BackupSchedules { schedules }.encode_to_vec(), (other, targets)))
        });
        let (answer, _) = noted.await?;
        Ok(answer)
    }

    /// The latest backup of each schedule.
    pub(super) fn backups(&self) -> Vec<BackupStatus> {
        let directory = self.host.directory().borrow().clone();
        let now_ms = self.agreed_ms();
        let status = |schedule: BackupSchedule| {
            let overdue = is_overdue(&schedule, now_ms);
            let archive_lag_ms = archive_lag_ms(&schedule, now_ms);
            let BackupSchedule { target, keeper, every_ms, latest_ms, archived_ms, .. } = schedule;
            BackupStatus { target, keeper, every_ms, latest_ms, overdue, archived_ms, archive_lag_ms }
        };
        schedules(&directory).into_iter().map(status).collect()
    }
}

/// A finding for each schedule whose next backup is overdue.
pub(super) fn overdue_backups(directory: &Directory, now_ms: u64) -> Vec<Remark> {
    overdue(&schedules(directory), now_ms)
}

#[cfg(test)]
mod tests {
    use andante_cluster::directory::Setting;

    use super::*;

    const HOUR_MS: u64 = 60 * MINUTE_MS;
    const NOW_MS: u64 = 500_000 * HOUR_MS;

    fn report(target: &str, keeper: &str, latest_ms: u64) -> BackupReport {
        BackupReport {
            target: target.into(),
            keeper: keeper.into(),
            every_ms: HOUR_MS,
            latest_ms,
            leaving: false,
            archived_ms: 0,
        }
    }

    #[test]
    fn one_of_several_keepers_makes_the_backups_until_it_falls_silent() {
        let mut schedules = Vec::new();
        let mut says = |keeper: &str, target: &str, after_ms: u64| {
            let report = report(target, keeper, 0);
            note(&mut schedules, &report, NOW_MS + after_ms)
        };
        assert_eq!(says("a", "s3://music", 0), None);
        assert_eq!(says("b", "s3://music", 1), Some("a".to_owned()));
        assert_eq!(says("b", "/backups", 2), None, "another target is another schedule");
        assert_eq!(says("a", "s3://music", MINUTE_MS), None);
        assert_eq!(says("b", "s3://music", 3 * MINUTE_MS - 1), Some("a".to_owned()));
        assert_eq!(says("b", "s3://music", 3 * MINUTE_MS), None, "it has been silent for two minutes");
        assert_eq!(says("a", "s3://music", 3 * MINUTE_MS + 1), Some("b".to_owned()));
    }

    #[test]
    fn the_lag_of_an_archive_is_that_of_the_latest_report_until_the_reports_stop() {
        let mut schedules = Vec::new();
        note(&mut schedules, &BackupReport { archived_ms: NOW_MS - 3_000, ..report("/live", "a", 1) }, NOW_MS);
        note(&mut schedules, &report("/timer", "a", 1), NOW_MS);
        let lags = |after_ms| schedules.iter().map(|it| archive_lag_ms(it, NOW_MS + after_ms)).collect::<Vec<_>>();
        assert_eq!([lags(0), lags(45_000), lags(120_000)], [[3_000, 0], [3_000, 0], [123_000, 0]]);

        let value = BackupSchedules { schedules }.encode_to_vec().into();
        let settings = [(SETTING.to_owned(), Setting { value, revision: 1 })].into();
        let directory = Directory { settings, ..Directory::default() };
        assert_eq!(lagging_archives(&directory, NOW_MS + 45_000), []);
        let [finding] = &lagging_archives(&directory, NOW_MS + 120_000)[..] else { panic!("one archive lags") };
        assert!(finding.text.starts_with("a restore from /live would lack the last 2 min"), "{finding:?}");
        assert!(no_backups(&directory).is_none() && no_backups(&Directory::default()).is_some());
    }

    #[test]
    fn a_schedule_ends_on_request_and_too_many_replace_the_one_that_was_silent_the_longest() {
        let mut schedules = Vec::new();
        for i in 0..TARGETS_MAX as u64 + 1 {
            note(&mut schedules, &report(&i.to_string(), "a", 0), NOW_MS + i);
        }
        assert_eq!(schedules.len(), TARGETS_MAX);
        assert!(!schedules.iter().any(|schedule| schedule.target == "0"));
        note(&mut schedules, &BackupReport { every_ms: 0, ..report("5", "b", 0) }, NOW_MS);
        assert_eq!(schedules.len(), TARGETS_MAX - 1);
        assert!(!schedules.iter().any(|schedule| schedule.target == "5"));
    }

    #[test]
    fn a_backup_is_overdue_after_one_and_a_half_intervals() {
        let mut schedules = Vec::new();
        note(&mut schedules, &report("/old", "a", NOW_MS - 2 * HOUR_MS), NOW_MS);
        note(&mut schedules, &report("/new", "a", NOW_MS - HOUR_MS), NOW_MS);
        note(&mut schedules, &report("/none", "a", 0), NOW_MS);
        let said = overdue(&schedules, NOW_MS);
        let [Remark { text, command, .. }] = said.as_slice() else { panic!("{said:?}") };
        let late = "no new backup in /old for 120 min, but one is due every 60 min: a should make it";
        assert!(text.starts_with(late), "{text}");
        assert_eq!(command, "andante backup run /old --once --every 1h --keep 1000000");
        assert_eq!(overdue(&schedules, NOW_MS + HOUR_MS).len(), 2);
        assert_eq!(overdue(&schedules, NOW_MS + 2 * HOUR_MS).len(), 3, "the first one is overdue, too");
    }

    #[test]
    fn the_command_for_an_overdue_backup_is_complete() {
        let table = [
            ("/backups", "vm:/backups", 90, "/backups --once --every 90m"),
            ("s3://music", "vm:/staging", 1_440, "s3://music --staging /staging --once --every 24h"),
            ("s3://music", "unknown", 60, "s3://music --staging DIR --once --every 1h"),
        ];
        for (target, keeper, every_min, expected) in table {
            let target = target.into();
            let keeper = keeper.into();
            let every_ms = every_min * MINUTE_MS;
            let schedule = BackupSchedule { target, keeper, every_ms, ..Default::default() };
            assert_eq!(command(&schedule), format!("andante backup run {expected} --keep {KEEP_ALL}"));
        }
    }

    #[test]
    fn the_metrics_tell_of_the_schedule_that_is_the_furthest_behind() {
        let holding = |value: Vec<u8>| Directory {
            settings: [(SETTING.to_owned(), Setting { value: value.into(), revision: 1 })].into(),
            ..Directory::default()
        };
        let mut schedules = Vec::new();
        let daily = BackupReport { every_ms: 24 * HOUR_MS, ..report("/daily", "a", NOW_MS - 20 * HOUR_MS) };
        note(&mut schedules, &daily, NOW_MS);
        note(&mut schedules, &report("/hourly", "a", NOW_MS - 2 * HOUR_MS), NOW_MS);
        let directory = holding(BackupSchedules { schedules }.encode_to_vec());
        assert_eq!(furthest_behind(&directory, NOW_MS), (2 * HOUR_MS, HOUR_MS));
        for none in [Directory::default(), holding(vec![0xff])] {
            assert_eq!(furthest_behind(&none, NOW_MS), (0, 0));
        }
    }
}
