//! Reads the change log of a campaign, and collects a report or the lift from all shards.
//!
//! A shard answers in parts of a few hundred campaigns, so that no read holds up other work for long. Each campaign is
//! read as of one moment after the call began.

use std::{future::ready, sync::Arc};

use andante_api::v1::{GetReportResponse, ReportDimension};
use andante_base::work::checkpoint;
use andante_campaign::{history::SpendHistory, lift::Lift, proto::Caller, request::admits};
use andante_cluster::ShardId;
use andante_router::{
    peer::v1::{ChangesPart, ReadCampaignsResponse, ReadChanges, ReadReport, ReportPart},
    topology::Topology,
};
use andante_rules::register::Lookup;
use futures::TryStreamExt as _;
use tokio::{
    sync::Mutex,
    time::{Duration, Instant},
};

use super::{
    Read, ReadError, Register, SCANS_AT_ONCE,
    shard_client::{ShardClient, unavailable},
};
use crate::reports::report::Report;

/// The names that one part covers at most. They are looked up in one piece, under the lock of the book.
const PART_NAMES: usize = 256;
/// A part ends after the name with which it reaches this many rows, so that it fits into a message.
const PART_ROWS: usize = 2_500;
/// The campaigns of one name whose change logs are read.
const LOGS_MAX: usize = 10;
/// The most rows of a report. A spreadsheet holds about as many.
const ROWS_MAX: usize = 1_000_000;
/// How long one part waits for the register. A report by track can do without it, and one by artist cannot.
const TITLES_WAIT: Duration = Duration::from_secs(4);
const ARTISTS_WAIT: Duration = Duration::from_secs(15);

/// Why there is no report.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The report has too many rows. Ask for a part of it.
    #[error("the report would have more than {ROWS_MAX} rows. Choose an owner, a shorter period or fewer groups")]
    TooLarge,
    /// A shard could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// The lift of some campaigns, and that of those among them that have billed money.
#[derive(Debug, Default)]
pub struct Lifts {
    pub(crate) all: Lift,
    pub(crate) paid: Lift,
    /// The number of campaigns that are in neither sum, because their counts may be biased.
    pub(crate) biased: f64,
}

impl Lifts {
    fn add(&mut self, lift: Lift) {
        self.all += lift;
        if lift.micros > 0.0 {
            self.paid += lift;
        }
    }

    fn to_numbers(&self) -> Vec<f64> {
        [self.all.to_numbers(), self.paid.to_numbers(), vec![self.biased]].concat()
    }

    /// A node below feature level 9 lacks the last number.
    fn add_numbers(&mut self, numbers: &[f64]) {
        let (all, paid) = numbers.split_at(numbers.len().min(Lift::default().to_numbers().len()));
        self.all += Lift::from_numbers(all);
        self.paid += Lift::from_numbers(paid);
        self.biased += paid.get(all.len()).unwrap_or(&0.0);
    }
}

/// Reads change logs, reports and lift.
pub struct Reports {
    pub(super) topology: Arc<Topology>,
    pub(super) shards: ShardClient,
    pub(super) register: Arc<Register>,
    pub(super) cluster_settings: andante_base::settings::SettingsInForce,
}

impl Reports {
    /// The latest campaigns with this name that the caller may see, oldest first, each with its changes.
    pub async fn changes(&self, name: &str, caller: &Caller, deadline: Instant) -> Result<Vec<ChangesPart>, ReadError> {
        let query = ReadChanges { name: name.to_owned(), owners: caller.owners.clone() };
        let read = Read::Changes(query.clone());
        let remote = |response: ReadCampaignsResponse| Some(response.changes);
        let logs = self.shards.read_one(
            self.shards.shard_of(name),
            &read,
            deadline,
            || Some(self.changes_here(&query)),
            remote,
        );
        Ok(Box::pin(logs).await?.unwrap_or_default())
    }

    pub(super) fn changes_here(&self, query: &ReadChanges) -> Vec<ChangesPart> {
        let Some(shard) = self.topology.shards.get(self.shards.shard_of(&query.name)) else { return Vec::new() };
        let histories = shard.book().histories_of(&query.name);
        let histories = histories.iter().rev().map(|stored| stored.read().0);
        let histories = histories.filter(|history| is_owned_by(history, &query.owners));
        let logs = histories.map(|history| ChangesPart { campaign: Some(history.campaign), changes: history.changes });
        let mut logs: Vec<ChangesPart> = logs.take(LOGS_MAX).collect();
        logs.reverse();
        logs
    }

    /// Makes a report. The fields `shard` and `after` of the query are ignored. The summary of the result is that of a
    /// [`ReportPart`], with the total.
    pub async fn report(&self, query: ReadReport, deadline: Instant) -> Result<GetReportResponse, ReportError> {
        Ok(self.collect(&query, deadline).await?.finish(&query).await)
    }

    /// Adds up the parts of all shards.
    pub(super) async fn collect(&self, query: &ReadReport, deadline: Instant) -> Result<Report, ReportError> {
        let report = Mutex::new(Report::default());
        let merge = |part: ReportPart| {
            let report = &report;
            async move {
                let rows = report.lock().await.merge(part).await;
                if rows.map_err(unavailable)? > ROWS_MAX { Err(ReportError::TooLarge) } else { Ok(()) }
            }
        };
        self.read_parts(query, &merge, deadline).await?;
        Ok(report.into_inner())
    }

    /// Adds up the lift of the campaigns that a query selects.
    pub async fn lift(&self, query: ReadReport, deadline: Instant) -> Result<Lifts, ReadError> {
        let lifts = parking_lot::Mutex::new(Lifts::default());
        let add = |part: ReportPart| {
            lifts.lock().add_numbers(&part.lift);
            ready(Ok::<_, ReadError>(()))
        };
        self.read_parts(&ReadReport { lift: true, ..query }, &add, deadline).await?;
        Ok(lifts.into_inner())
    }

    /// Passes all parts of all shards that a query concerns to `take`.
    async fn read_parts<E: From<ReadError>, Taken: Future<Output = Result<(), E>>>(
        &self,
        query: &ReadReport,
        take: &(impl Fn(ReportPart) -> Taken + Sync),
        deadline: Instant,
    ) -> Result<(), E> {
        let shards: Vec<u32> = match &*query.campaign {
            "" => (0..self.topology.shards.count() as u32).collect(),
            name => vec![self.shards.shard_of(name).0],
        };
        let read =
            |shard| self.read_shard_parts(ReadReport { shard, after: String::new(), ..query.clone() }, take, deadline);
        ShardClient::fan_out(shards, SCANS_AT_ONCE, read).try_collect().await
    }

    async fn read_shard_parts<E: From<ReadError>, Taken: Future<Output = Result<(), E>>>(
        &self,
        mut query: ReadReport,
        take: &(impl Fn(ReportPart) -> Taken + Sync),
        deadline: Instant,
    ) -> Result<(), E> {
        loop {
            let read = Read::Report(query.clone());
            let here = Box::pin(self.report_here(&query));
            let mut part = self.shards.read_part(query.shard, read, here, |response| response.report, deadline).await?;
            if !part.failure.is_empty() {
                return Err(unavailable(part.failure).into());
            }
            let until = part.until.take();
            take(part).await?;
            match until {
                Some(until) => query.after = until,
                None => return Ok(()),
            }
        }
    }

    /// A part of a report from the local replica. It is `None` if that replica has just been removed.
    pub(super) async fn report_here(&self, query: &ReadReport) -> Option<ReportPart> {
        checkpoint().await;
        let shard = self.topology.shards.get(ShardId(query.shard))?;
        let (histories, until) = match &*query.campaign {
            "" => shard.book().histories_after(&query.owners, &query.after, PART_NAMES),
            name => (shard.book().histories_of(name), None),
        };
        let mut report = Report::default();
        let mut until = until.map(|name| name.to_string());
        let mut lift = Lifts::default();
        let has_listener_cap = self.cluster_settings.load().settings.listener_cap > 0;
        let first_window_end_ms = shard.book().first_late_window_end_ms();
        if query.after.is_empty() && !query.lift {
            let journal =
                if query.owners.is_empty() { shard.book().journal() } else { shard.book().journal_of(&query.owners) };
            report.add_journal(query, journal);
            report.add_first_statement(query, shard.book().first_statement_day(&query.owners));
        }
        let needs_artists = query.detail == i32::from(ReportDimension::Artist);
        for (position, stored) in histories.iter().enumerate() {
            checkpoint().await;
            let (mut history, mut state) = stored.read_without_tracks();
            let is_former = state.as_ref().is_some_and(|state| !admits(&query.owners, &state.spec.owner));
            if query.exposures || is_former && query.days.is_some() {
                // The tokens and the history must be of one moment, or a play in between would count in neither.
                let book = shard.book();
                let current = book.history_of(&stored.name, history.campaign.incarnation);
                if let Some(state) = current.as_ref().and_then(|current| current.state()) {
                    report.add_exposure(query, &state.spec, book.exposure(&state, &query.owners, query.now_ms));
                }
                drop(book);
                if let Some(current) = current {
                    (history, state) = current.read_without_tracks();
                }
            }
            if query.lift {
                match is_owned_by(&history, &query.owners) {
                    true if history.may_bias_lift(has_listener_cap) => lift.biased += 1.0,
                    true => lift.add(history.lift()),
                    false => {}
                }
                continue;
            }
            if !has_label(&history, query) {
                continue;
            }
            let week = shard.week(history.campaign.spec.as_ref().map_or(&[], |spec| &spec.markets));
            report.add(query, &history, &week);
            state.inspect(|state| report.add_unsettled(query, state, &history, first_window_end_ms));
            if report.weight() >= PART_ROWS && histories.get(position + 1).is_some_and(|next| next.name != stored.name)
            {
                until = Some(stored.name.to_string());
                break;
            }
        }
        match self.registered(query, &report.track_ids(), needs_artists).await {
            Err(error) if needs_artists => {
                let failure = format!("the track register, which names the artists, does not answer: {error}");
                return Some(ReportPart { failure, ..ReportPart::default() });
            }
            register => report.add_tracks(query, register.ok().as_ref()).await,
        }
        let part = report.into_part(query).await;
        let lift = if query.lift { lift.to_numbers() } else { Vec::new() };
        self.topology.host.has_replica(shard.id).then_some(ReportPart { until, lift, ..part })
    }

    /// What the register has for the tracks of one part. A report waits only briefly unless it needs the answer.
    async fn registered(&self, query: &ReadReport, ids: &[&str], is_needed: bool) -> Result<Lookup, ReadError> {
        if ids.is_empty() || !self.register.may_have_register() {
            return Ok(Lookup::default());
        }
        let wait = if is_needed { ARTISTS_WAIT } else { TITLES_WAIT };
        Box::pin(self.register.look_up_as_of(ids, query.days.map(|days| days.last), Instant::now() + wait)).await
    }
}

/// Whether a campaign has the label that a query asks for. A former owner must not learn the labels of a later one.
fn has_label(history: &SpendHistory, query: &ReadReport) -> bool {
    let (key, value) = query.label.split_once('=').map_or((&*query.label, None), |(key, value)| (key, Some(value)));
    let found = history.campaign.spec.as_ref().and_then(|spec| spec.labels.get(key));
    let matches = found.is_some_and(|found| value.is_none_or(|value| value == found));
    query.label.is_empty() || matches && is_owned_by(history, &query.bound_to)
}

/// Whether a campaign's latest owner is among these. An empty list admits all.
fn is_owned_by(history: &SpendHistory, owners: &[String]) -> bool {
    history.campaign.spec.as_ref().is_some_and(|spec| admits(owners, &spec.owner))
}
