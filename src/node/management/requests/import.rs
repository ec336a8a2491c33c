//! `ImportCampaigns`: creates and changes many campaigns concurrently. Repeating it is safe. `CheckImport` tells what
//! that would do.

use std::collections::HashMap;

use andante_api::{
    reason,
    settings::{self, Presence},
    v1::{self, CampaignPhase, FieldChange},
};
use andante_base::work::{self, checkpoint};
use andante_campaign::{
    proto::{self, Caller},
    request::Asked,
    spec::is_name,
    version::Version,
};
use andante_macros::boxed;
use andante_rules::{mask, review, spec, warnings};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use prost::Message as _;
use tokio::{
    sync::Mutex,
    time::{Duration, Instant},
};
use tonic::Status;
use tonic_types::StatusExt as _;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    admission::{Admission, Draft, Edit, Verdict, check_editable},
    changes,
};
use crate::{
    CampaignView, Management, Named, ReadError, WriteError,
    error::{ApiError, budget_too_low},
};

/// Records handled together: the new campaigns of a shard are one write, and one confirmation serves all reads of it.
const TOGETHER: usize = 512;
/// While slates wait, only this many records are handled together, so that decoding them fits into one turn of bulk work.
const TOGETHER_YIELDING: usize = 64;
/// Such parts at once: one is written while the next one is read.
const PARTS: usize = 3;
/// Campaigns of a part that are changed or tried again at once: enough to share the log's syncs, few enough to leave
/// capacity for other callers.
const IN_FLIGHT: usize = 20;
/// Failures and changes that the answer lists; the others are only counted.
const LISTED_MAX: usize = 100;
/// Campaigns of one check.
const CHECKED_MAX: usize = 1_000;
/// Records of an import whose campaigns are remembered, to find two of one campaign: what the largest clusters hold.
const REMEMBERED_MAX: usize = 1 << 20;
/// Tries per campaign while it can't be read or written, or the outcome is unknown, and the longest wait between them.
const TRIES: u32 = 8;
const WAIT_MAX: Duration = Duration::from_millis(500);
/// How often new campaigns are reserved together while the counts of other callers fence them.
const RESERVATIONS_MAX: u32 = 3;

/// Result for one campaign.
#[derive(Debug, Clone, PartialEq)]
enum Imported {
    Created,
    Unchanged,
    /// The changes, and a warning about them.
    Updated(Vec<FieldChange>, Option<String>),
    /// This result, for a campaign that kept a setting which is newer than the record.
    KeptNewer(Box<Imported>),
    /// This result, with a warning about its tracks or its former owner's credit.
    Warned(Box<Imported>, String),
    /// The failure does not have the record's position and name yet.
    Failed(v1::ImportFailure),
}

impl Imported {
    fn with_warnings(self, warnings: &[String]) -> Self {
        if warnings.is_empty() { self } else { Self::Warned(Box::new(self), warnings.join("; ")) }
    }
}

/// What applies to all records of an import.
struct Job<'a> {
    management: &'a Management,
    caller: &'a Caller,
    admission: Admission<'a>,
    /// Whether the import changes anything. Otherwise it is only checked.
    writes: bool,
    deadline: Instant,
    /// One part at a time creates campaigns under credit limits, because its counts would fence the writes of another.
    reserving: Mutex<()>,
}

impl<'a> Job<'a> {
    fn new(management: &'a Management, caller: &'a Caller, writes: bool, deadline: Instant) -> Self {
        Self {
            management,
            caller,
            admission: Admission::new(management, caller),
            writes,
            deadline,
            reserving: Mutex::new(()),
        }
    }
}

/// What an earlier record of the same import says of the campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Earlier {
    /// There is none.
    Nothing,
    Same,
    Other,
}

/// Imports the records of a stream.
#[boxed]
pub async fn run<'a>(
    management: &'a Management,
    requests: BoxStream<'a, Result<v1::ImportCampaignsRequest, Status>>,
    mut caller: Caller,
    deadline: Instant,
) -> Result<v1::ImportCampaignsResponse, ApiError> {
    caller.author.get_or_insert_default().imports = true;
    answer(&Job::new(management, &caller, true, deadline), requests).await
}

/// Tells what an import would do, and changes nothing.
#[boxed]
pub async fn check(
    management: &Management,
    request: v1::CheckImportRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::CheckImportResponse, ApiError> {
    let count = request.campaigns.len();
    if count > CHECKED_MAX {
        return Err(ApiError::invalid(
            "campaigns",
            format!("must have at most {CHECKED_MAX} entries, but has {count}"),
        ));
    }
    let result = answer(
        &Job::new(management, &caller, false, deadline),
        stream::iter(request.campaigns.into_iter().map(Ok)).boxed(),
    )
    .await?;
    Ok(v1::CheckImportResponse { result: Some(result) })
}

/// Imports all records, or tells what that would do.
async fn answer(
    job: &Job<'_>,
    requests: BoxStream<'_, Result<v1::ImportCampaignsRequest, Status>>,
) -> Result<v1::ImportCampaignsResponse, ApiError> {
    let mut response = v1::ImportCampaignsResponse::default();
    let mut records = HashMap::new();
    let mut parts = requests
        .enumerate()
        .map(|(index, request)| {
            let request = request?;
            // In the order of the stream, so that it is always the first record of a campaign that counts.
            let earlier = remember(&mut records, &request);
            Ok::<_, Status>(Record { index: index as u64, request, earlier })
        })
        .ready_chunks(if work::is_yielding() { TOGETHER_YIELDING } else { TOGETHER })
        .map(|part| import_part(job, part))
        .buffer_unordered(PARTS);
    while let Some((imported, ended)) = parts.next().await {
        imported.into_iter().for_each(|(index, name, result)| count(&mut response, index, name, result));
        // The caller ended the stream early or sent an invalid message. Campaigns imported so far stay; repeating is
        // safe.
        ended.map_err(|status| ApiError::invalid("stream", status.message()))?;
    }
    response.failures.sort_by_key(|failure| failure.index);
    response.changes.sort_by_key(|change| change.index);
    response.warnings.sort_by_key(|warning| warning.index);
    Ok(response)
}

/// A record of an import.
struct Record {
    /// Its position in the stream.
    index: u64,
    request: v1::ImportCampaignsRequest,
    earlier: Earlier,
}

impl Record {
    fn name(&self) -> &str {
        self.request.spec.as_ref().map(|spec| spec.name.as_str()).unwrap_or_default()
    }
}

/// Imports some records: the new campaigns together, each of the others by itself. Also returns how the stream ended,
/// if it did.
async fn import_part(
    job: &Job<'_>,
    part: Vec<Result<Record, Status>>,
) -> (Vec<(u64, String, Imported)>, Result<(), Status>) {
    let Job { management, writes, deadline, .. } = *job;
    let mut ended = Ok(());
    let records = part.into_iter().map_while(|record| record.map_err(|status| ended = Err(status)).ok());
    let records: Vec<Record> = records.collect();
    let names: Vec<&str> = records.iter().map(Record::name).collect();
    let there = management.campaigns.find_all(&names, deadline.min(Instant::now() + try_for(management))).await;
    let mut created = if writes { create(job, &records, &there).await } else { HashMap::new() };
    let imported = stream::iter(records.into_iter().zip(there).enumerate()).map(|(position, (record, there))| {
        let created = created.remove(&position);
        async move {
            checkpoint().await;
            let result = match created {
                Some(imported) => imported,
                None => Box::pin(import(job, &record, there.ok())).await,
            };
            (record.index, record.request.spec.unwrap_or_default().name, result)
        }
    });
    (imported.buffer_unordered(IN_FLIGHT).collect().await, ended)
}

/// Creates the valid ones of the campaigns that are not `there`. Returns the results by position; those that somebody
/// else created meanwhile have none, and neither have those that their owner's credit does not cover.
async fn create(job: &Job<'_>, records: &[Record], there: &[Result<Named, ReadError>]) -> HashMap<usize, Imported> {
    let Job { management, caller, ref admission, deadline, .. } = *job;
    // Each campaign remembers its own requests: one id serves all.
    let request_id = management.new_request_id();
    let mut new = Vec::new();
    for (position, (record, there)) in records.iter().zip(there).enumerate() {
        checkpoint().await;
        if record.earlier == Earlier::Nothing
            && let Ok(there @ Named { campaign: None, .. }) = there
            && changes::check_not_deleted(record.request.base.as_ref(), there, caller).is_ok()
            && let Some(given) = &record.request.spec
        {
            new.push((position, given));
        }
    }
    let given: Vec<&v1::CampaignSpec> = new.iter().map(|(_, given)| *given).collect();
    let until = deadline.min(Instant::now() + try_for(management));
    let Ok(lookup) = Box::pin(admission.look_up_many(&given, until)).await else { return HashMap::new() };
    let mut free = Vec::new();
    let mut limited = Vec::new();
    let mut warnings = HashMap::new();
    for (position, given) in new {
        checkpoint().await;
        let edit = Box::pin(admission.prepare(Draft { lookup: Some(&lookup), ..Draft::new(given) }, deadline)).await;
        if let Ok(Verdict { spec, admitted: Ok(()), track_warnings, .. }) = edit.and_then(|edit| edit.verdict) {
            warnings.insert(position, track_warnings);
            if admission.booking(None, &spec).is_some() {
                limited.push((position, spec));
            } else {
                free.push((position, spec));
            }
        }
    }
    let mut written = write_new(job, &request_id, None, free).await;
    written.extend(Box::pin(reserve_and_write(job, &request_id, limited)).await);
    let mut results = HashMap::new();
    for (position, result) in written {
        match result {
            Ok(()) => drop(results.insert(position, Imported::Created.with_warnings(&warnings[&position]))),
            Err(WriteError::Refused { refusal: proto::Refusal::AlreadyExists | proto::Refusal::Fenced, .. }) => {}
            Err(error) => drop(results.insert(position, failed(error.into()))),
        }
    }
    results
}

/// A new campaign, with the position of its record in the part.
type NewCampaign = (usize, proto::Spec);
/// The results of writes, by those positions.
type Written = HashMap<usize, Result<(), WriteError>>;

/// Creates those of the campaigns that fit their owners' credit and quota. The others get no result.
async fn reserve_and_write(job: &Job<'_>, request_id: &str, mut campaigns: Vec<NewCampaign>) -> Written {
    let mut results = Written::new();
    for _ in 0..RESERVATIONS_MAX {
        if campaigns.is_empty() {
            break;
        }
        let _turn = job.reserving.lock().await;
        let mut positions = Vec::new();
        let mut bookings = Vec::new();
        for (position, spec) in &campaigns {
            if let Some(booking) = job.admission.booking(None, spec) {
                positions.push(*position);
                bookings.push(booking);
            }
        }
        let until = job.deadline.min(Instant::now() + try_for(job.management));
        let mut stamps = HashMap::new();
        for (position, stamp) in positions.into_iter().zip(job.admission.reserve_many(&bookings, until).await) {
            stamps.extend(stamp.map(|stamp| (position, stamp)));
        }
        campaigns.retain(|(position, _)| stamps.contains_key(position));
        // A lower stamp is always safe, because every fence that stops the true one stops it too.
        let lowest = stamps.values().min().copied();
        results.extend(write_new(job, request_id, lowest, campaigns.clone()).await);
        for (position, spec) in &campaigns {
            if results[position].is_err() {
                job.admission.note_unused(spec, stamps[position]);
            }
        }
        campaigns.retain(|(position, _)| {
            matches!(results[position], Err(WriteError::Refused { refusal: proto::Refusal::Fenced, .. }))
        });
    }
    results
}

/// Writes new campaigns with one command for each shard, and repeats those whose result is not final.
async fn write_new(job: &Job<'_>, request_id: &str, stamp: Option<u64>, new: Vec<NewCampaign>) -> Written {
    let Job { management, deadline, .. } = *job;
    let caller = Caller { stamp, ..job.caller.clone() };
    let (mut positions, mut campaigns): (Vec<usize>, Vec<(String, proto::Spec)>) =
        new.into_iter().map(|(position, spec)| (position, (request_id.to_owned(), spec))).unzip();
    let mut results = Written::new();
    for tries in 1.. {
        let until = deadline.min(Instant::now() + try_for(management));
        let created = management.campaigns.create_many(&campaigns, Some(&caller), until).await;
        let may_repeat = tries < TRIES && Instant::now() < deadline;
        let mut wait_ms = 0;
        let mut again = (Vec::new(), Vec::new());
        for ((position, campaign), created) in positions.into_iter().zip(campaigns).zip(created) {
            match created.as_ref().err().and_then(wait_to_write_ms) {
                Some(this_ms) if may_repeat => {
                    wait_ms = wait_ms.max(this_ms);
                    again.0.push(position);
                    // With the same id: its outcome may be unknown.
                    again.1.push(campaign);
                }
                _ => drop(results.insert(position, created)),
            }
        }
        (positions, campaigns) = again;
        if positions.is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(wait_ms).min(WAIT_MAX)).await;
    }
    results
}

/// The time that one try of a read or write may take.
fn try_for(management: &Management) -> Duration {
    Duration::from_millis(management.settings.report_deadline_ms)
}

/// Remembers a record by the hash of its campaign's name; returns what an earlier one says.
fn remember(records: &mut HashMap<u64, u64>, request: &v1::ImportCampaignsRequest) -> Earlier {
    let Some(name) = request.spec.as_ref().map(|spec| &spec.name).filter(|name| is_name(name)) else {
        return Earlier::Nothing;
    };
    let key = xxh3_64(name.as_bytes());
    let record = xxh3_64(&request.encode_to_vec());
    match records.get(&key) {
        Some(earlier) if *earlier == record => Earlier::Same,
        Some(_) => Earlier::Other,
        None => {
            if records.len() < REMEMBERED_MAX {
                records.insert(key, record);
            }
            Earlier::Nothing
        }
    }
}

fn count(response: &mut v1::ImportCampaignsResponse, index: u64, name: String, result: Imported) {
    match result {
        Imported::Created => response.created += 1,
        Imported::Unchanged => response.unchanged += 1,
        Imported::Updated(changes, warning) => {
            response.updated += 1;
            if response.changes.len() < LISTED_MAX {
                response.changes.push(v1::ImportChange { index, name, changes, warnings: Vec::from_iter(warning) });
            }
        }
        Imported::KeptNewer(result) => {
            response.kept_newer += 1;
            count(response, index, name, *result);
        }
        Imported::Warned(result, text) => {
            response.warned += 1;
            if response.warnings.len() < LISTED_MAX {
                response.warnings.push(v1::ImportWarning { index, name: name.clone(), text });
            }
            count(response, index, name, *result);
        }
        Imported::Failed(failure) => {
            response.failed += 1;
            if response.failures.len() < LISTED_MAX {
                response.failures.push(v1::ImportFailure { index, name, ..failure });
            }
        }
    }
}

/// Imports a campaign by itself. `there`: it was read already.
async fn import(job: &Job<'_>, Record { request, earlier, .. }: &Record, mut there: Option<Named>) -> Imported {
    if *earlier == Earlier::Other {
        return refused(
            reason::INVALID_REQUEST,
            "an earlier record of this import has the same name but different settings",
        );
    }
    for _ in 0..TRIES {
        match Box::pin(try_import(job, request, there.take())).await {
            // The earlier record would have done it.
            Ok(Some(Imported::Created | Imported::Updated(..) | Imported::Warned(..)))
                if *earlier == Earlier::Same && !job.writes =>
            {
                return Imported::Unchanged;
            }
            Ok(Some(imported)) => return imported,
            Ok(None) => {}
            Err(error) => return failed(error),
        }
    }
    refused(reason::UNAVAILABLE, "other callers kept changing the campaign during the import. Import it again")
}

/// Imports a campaign. `None`: somebody else created, changed or deleted it meanwhile.
async fn try_import(
    job: &Job<'_>,
    request: &v1::ImportCampaignsRequest,
    there: Option<Named>,
) -> Result<Option<Imported>, ApiError> {
    let Job { management, caller, ref admission, writes, deadline, .. } = *job;
    use proto::Refusal::{AlreadyExists, NotFound, StaleRevision};
    let now_ms = management.agreed_ms();
    let try_for = try_for(management);
    let unset = v1::CampaignSpec::default();
    let wire = request.spec.as_ref().unwrap_or(&unset);
    // The same id in all tries: a write whose outcome is unknown can be repeated.
    let request_id = &management.new_request_id();

    // Existing campaigns come first: their flight may be over, which the checks of new settings refuse.
    let read = |until| management.campaigns.find(&wire.name, until);
    let there = match there {
        Some(there) => there,
        None => repeat(read, |error| Some(wait_to_read_ms(error)), try_for, deadline).await?,
    };
    changes::check_not_deleted(request.base.as_ref(), &there, caller)?;
    let Some(there) = there.campaign else {
        let edit = Box::pin(admission.prepare(Draft::new(wire), deadline.min(Instant::now() + try_for))).await?;
        let Verdict { spec, admitted, track_warnings, .. } = edit.verdict?;
        admitted?;
        let spec = &spec;
        let created = Imported::Created.with_warnings(&track_warnings);
        let booking = admission.booking(None, spec);
        if !writes {
            return admission.foresee(booking, deadline).await.map(|()| Some(created));
        }
        let create = |stamp| async move {
            let caller = Caller { stamp, ..caller.clone() };
            let asked = Asked { id: request_id, content: None, caller: Some(&caller) };
            repeat(|until| management.campaigns.create(asked, spec.clone(), until), wait_to_write_ms, try_for, deadline)
                .await
        };
        return match admission.book(booking, deadline, create).await {
            Ok(_) => Ok(Some(created)),
            Err(WriteError::Refused { refusal: AlreadyExists, .. }) => Ok(None),
            Err(error) => Err(error.into()),
        };
    };
    if !there.is_visible_to(caller) {
        let code = reason::ALREADY_EXISTS.into();
        let why = "this name is taken. Choose another one";
        let violations = vec![v1::InvalidField { field: "spec.name".into(), description: why.into() }];
        return Ok(Some(Imported::Failed(v1::ImportFailure {
            code,
            reason: why.into(),
            violations,
            ..Default::default()
        })));
    }
    let old = there.campaign.spec.as_ref().ok_or(ApiError::Internal)?;
    check_editable(old)?;
    if let Some(why) = why_closed(there.phase(now_ms)) {
        return Ok(Some(refused(reason::WRONG_STATE, why)));
    }
    let given = given_settings(
        request,
        &admission.complete(wire, Some(old), deadline.min(Instant::now() + try_for)).await?,
        &there,
        now_ms,
    )?;
    let draft = Draft { given: &given, current: Some(&there.campaign), base: request.base.as_ref(), lookup: None };
    let Edit { given, merged, verdict } =
        Box::pin(admission.prepare(draft, deadline.min(Instant::now() + try_for))).await?;
    let result = |imported| Some(if merged == given { imported } else { Imported::KeptNewer(Box::new(imported)) });
    let changes = match compare(request.update, &merged, &there, now_ms)? {
        Compared::Same => return Ok(result(Imported::Unchanged)),
        Compared::Refused(code, why) => return Ok(Some(refused(code, why))),
        Compared::Changed(changes) => changes,
    };
    let Verdict { spec: new, admitted, track_warnings: mut notes, .. } = verdict?;
    admitted?;
    let booking = admission.booking(Some(&there.campaign), &new);
    if writes {
        let from = Version::of(&there.campaign);
        let new = &new;
        let caller = &Caller { changes: mask::logged(&spec::to_wire(old), &merged), ..caller.clone() };
        let update = |stamp| async move {
            let caller = Caller { stamp, ..caller.clone() };
            let asked = Asked { id: request_id, content: None, caller: Some(&caller) };
            repeat(
                |until| management.campaigns.update(asked, new.clone(), from, until),
                wait_to_write_ms,
                try_for,
                deadline,
            )
            .await
        };
        match admission.book(booking, deadline, update).await {
            Ok(_) => {
                let until = deadline.min(Instant::now() + try_for);
                notes.extend(super::owner::cover::of_former_owner(management, &there.campaign, new, until).await);
            }
            Err(WriteError::Refused { refusal: StaleRevision | NotFound, .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    } else {
        Box::pin(foresee_cut(job, &there.campaign, &new)).await?;
        admission.foresee(booking, deadline).await?;
    }
    Ok(result(Imported::Updated(changes, warnings::postponed(old, &new, now_ms)).with_warnings(&notes)))
}

/// Refuses a budget that the book would surely refuse, because placements from it may still bill.
async fn foresee_cut(job: &Job<'_>, there: &proto::Campaign, new: &proto::Spec) -> Result<(), ApiError> {
    let is_cut = there.spec.as_ref().is_some_and(|old| new.budget_micros < old.budget_micros);
    if !is_cut {
        return Ok(());
    }
    let lowest_micros = job.management.campaigns.lowest_budget_micros(&new.name, job.deadline).await?.unwrap_or(0);
    if new.budget_micros >= lowest_micros {
        return Ok(());
    }
    let refusal = proto::Refusal::BudgetTooLow;
    let campaign = Some(Box::new(there.clone()));
    Err(WriteError::Refused { refusal, detail: String::new(), lowest_budget_micros: lowest_micros, campaign }.into())
}

/// Repeats a read, or a write with an id, until its outcome is known. Each try may take `try_for`. `wait_ms`: how long
/// to wait after an error; `None`: it is final.
async fn repeat<T, E, F>(
    call: impl Fn(Instant) -> F,
    wait_ms: impl Fn(&E) -> Option<u64>,
    try_for: Duration,
    deadline: Instant,
) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut tries = 0;
    loop {
        tries += 1;
        let error = match call(deadline.min(Instant::now() + try_for)).await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        match wait_ms(&error) {
            Some(wait_ms) if tries < TRIES && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(wait_ms).min(WAIT_MAX)).await;
            }
            _ => return Err(error),
        }
    }
}

fn wait_to_read_ms(error: &ReadError) -> u64 {
    match error {
        ReadError::Unavailable { retry_after_ms, .. } | ReadError::Overloaded { retry_after_ms } => *retry_after_ms,
    }
}

fn wait_to_write_ms(error: &WriteError) -> Option<u64> {
    match error {
        WriteError::Unknown => Some(0),
        WriteError::Unavailable { retry_after_ms, .. } | WriteError::Overloaded { retry_after_ms } => {
            Some(*retry_after_ms)
        }
        _ => None,
    }
}

/// What an import does with a campaign that is there.
#[derive(Debug, PartialEq)]
enum Compared {
    Same,
    Changed(Vec<FieldChange>),
    /// The code and the text of the failure.
    Refused(&'static str, String),
}

/// Why an import leaves a campaign in this phase alone, whatever the record says.
fn why_closed(phase: CampaignPhase) -> Option<String> {
    let why = match phase {
        CampaignPhase::Ended => "it was ended, and an import can't restart it. Delete it or choose another name",
        CampaignPhase::Deleting => "it is being deleted. Import it again when it is gone",
        _ => return None,
    };
    Some(format!("the campaign exists, but {why}"))
}

/// An existing campaign with the settings that a record gives. A start, a hold time, a late window and a frequency cap
/// that are left to the server keep their values, because their defaults may have been others at the creation.
pub(super) fn given_settings(
    request: &v1::ImportCampaignsRequest,
    wire: &v1::CampaignSpec,
    there: &CampaignView,
    now_ms: u64,
) -> Result<v1::CampaignSpec, ApiError> {
    // Every campaign in the book has settings.
    let old = there.campaign.spec.as_ref().ok_or(ApiError::Internal)?;
    let mut merged = match mask::given(request.given.as_ref()).map_err(ApiError::Invalid)? {
        Some(paths) => mask::merge(spec::to_wire(old), wire, paths),
        // A client of an earlier release cannot send these settings, so their absence does not remove a daily cap.
        None => mask::merge(wire.clone(), &spec::to_wire(old), &mask::absent_newer(wire)),
    };
    for (given_ms, old_ms) in [(&mut merged.start_ms, old.start_ms), (&mut merged.hold_ms, old.hold_ms)] {
        if *given_ms == 0 {
            *given_ms = old_ms;
        }
    }
    merged.late_window_ms.get_or_insert(old.late_window_ms);
    if merged.frequency_cap.is_none() && merged.frequency_window_ms == 0 {
        merged.frequency_window_ms = old.frequency_window_ms;
    }
    merged.frequency_cap.get_or_insert(old.frequency_cap);
    Ok(spec::to_wire(&spec::from_wire(&merged, now_ms).map_err(ApiError::Invalid)?))
}

/// Compares an existing campaign with the settings that an import wants it to have.
fn compare(
    may_update: bool,
    wanted: &v1::CampaignSpec,
    there: &CampaignView,
    now_ms: u64,
) -> Result<Compared, ApiError> {
    let phase = there.phase(now_ms);
    let exists = |code, why: &str| Ok(Compared::Refused(code, format!("the campaign exists, but {why}")));
    let old = there.campaign.spec.as_ref().ok_or(ApiError::Internal)?;
    let new = spec::from_wire(wanted, now_ms).map_err(ApiError::Invalid)?;
    let changes = mask::changes(&spec::to_wire(old), wanted);
    if changes.is_empty() {
        return Ok(Compared::Same);
    }
    // The same file may be imported for ever, but it starts nothing again.
    if phase == CampaignPhase::Finished {
        return exists(
            reason::WRONG_STATE,
            "its end time has passed. An import can't extend it, so update the campaign with a later end",
        );
    }
    let is_fixed = |field| settings::named(field).is_some_and(|setting| setting.presence == Presence::Fixed);
    if let Some(FieldChange { field, before, after }) = changes.iter().find(|change| is_fixed(&change.field)) {
        let why = format!("`{field}` can't be changed from {before} to {after}. Create a campaign with another name");
        return Ok(Compared::Refused(reason::INVALID_REQUEST, why));
    }
    if !may_update {
        return exists(reason::ALREADY_EXISTS, &format!("its settings differ: {}", mask::differences(&changes)));
    }
    // Only the update itself finds out how much of the reserved money can be recalled. Invalid settings come first.
    if new.budget_micros < there.campaign.settled_micros && review::check(Some(old), &new, true, now_ms).is_ok() {
        return Ok(Compared::Refused(
            reason::BUDGET_TOO_LOW,
            budget_too_low(&there.campaign, there.campaign.settled_micros + there.campaign.open_micros),
        ));
    }
    Ok(Compared::Changed(changes))
}

fn refused(code: &str, why: impl Into<String>) -> Imported {
    Imported::Failed(v1::ImportFailure { code: code.into(), reason: why.into(), ..Default::default() })
}

/// A record's failure with what the same error says as the status of a call.
fn failed(error: ApiError) -> Imported {
    let names_fields = matches!(error, ApiError::Invalid(_));
    let status = Status::from(error);
    let code = status.get_details_error_info().map(|info| info.reason).unwrap_or_default();
    let violations = status.get_details_bad_request().into_iter().flat_map(|bad| bad.field_violations);
    let violations: Vec<_> =
        violations.map(|v| v1::InvalidField { field: v.field, description: v.description }).collect();
    // Older clients show only the text, so it names every invalid field.
    let named: Vec<String> = violations.iter().map(|v| format!("`{}`: {}", v.field, v.description)).collect();
    let reason = if names_fields { named.join("; ") } else { status.message().to_owned() };
    Imported::Failed(v1::ImportFailure { code, reason, violations, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    };

    use super::*;

    fn wire() -> v1::CampaignSpec {
        v1::CampaignSpec {
            name: "c".into(),
            owner: "o".into(),
            track_ids: vec!["t".into()],
            end_ms: 900,
            budget_micros: 10,
            price_micros: 1,
            ..Default::default()
        }
    }

    /// The campaign as it was created at 100, with the hold time of older programs.
    fn there() -> CampaignView {
        let spec = proto::Spec { hold_ms: 300_000, ..spec::from_wire(&wire(), 100).unwrap() };
        let state = proto::State::Active.into();
        let campaign = proto::Campaign { spec: Some(spec), state, settled_micros: 4, ..Default::default() };
        CampaignView {
            attention: None,
            campaign: Arc::new(campaign),
            open_allowances: 0,
            explanation: String::new(),
            planned_micros: None,
        }
    }

    fn request(spec: v1::CampaignSpec, given: &[&str], update: bool) -> v1::ImportCampaignsRequest {
        let paths = given.iter().map(|path| (*path).to_owned()).collect();
        v1::ImportCampaignsRequest {
            spec: Some(spec),
            given: Some(prost_types::FieldMask { paths }),
            update,
            base: None,
        }
    }

    /// The result for a campaign that is there: "same", what changes, or why it is refused.
    fn told(request: &v1::ImportCampaignsRequest, there: &CampaignView, now_ms: u64) -> String {
        if let Some(why) = why_closed(there.phase(now_ms)) {
            return why;
        }
        let given = given_settings(request, request.spec.as_ref().unwrap(), there, now_ms);
        match given.and_then(|given| compare(request.update, &given, there, now_ms)) {
            Ok(Compared::Same) => "same".into(),
            Ok(Compared::Changed(changes)) => format!("changes {}", mask::differences(&changes)),
            Ok(Compared::Refused(_, why)) => why,
            Err(error) => Status::from(error).message().to_owned(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_repeated_until_it_succeeds_or_can_not() {
        let busy = || ReadError::Unavailable { reason: "busy".into(), retry_after_ms: 20 };
        let second = Duration::from_secs(1);
        let day = Duration::from_secs(86_400);
        for (busy_for, is_read, calls) in [(0, true, 1), (3, true, 4), (100, false, TRIES)] {
            let called = AtomicU32::new(0);
            let read = |_| async { if called.fetch_add(1, Relaxed) < busy_for { Err(busy()) } else { Ok(()) } };
            let wait = |error: &ReadError| Some(wait_to_read_ms(error));
            let read = repeat(read, wait, second, Instant::now() + day).await;
            assert_eq!((read.is_ok(), called.into_inner()), (is_read, calls), "busy for {busy_for} calls");
        }
        assert_eq!(wait_to_write_ms(&WriteError::Gone), None, "it stays so");
    }

    #[test]
    fn only_what_is_given_is_compared_and_what_differs_is_named() {
        let other = v1::CampaignSpec { budget_micros: 11, owner: "p".into(), ..wire() };
        let paused = |update| request(v1::CampaignSpec { name: "c".into(), ..Default::default() }, &["name"], update);
        let budget = "the budget is 0.00001 now but 0.000011 in the import";
        let differs = |how: &str| format!("the campaign exists, but its settings differ: {how}");
        for (request, expected) in [
            (request(wire(), &[], false), "same"),
            (request(v1::CampaignSpec { start_ms: 100, ..wire() }, &[], true), "same"),
            (paused(true), "same"),
            (request(other.clone(), &["name", "price_micros"], false), "same"),
            (request(other.clone(), &["budget_micros"], false), &differs(budget)),
            (
                request(other.clone(), &[], false),
                &differs(&format!("the owner is \"o\" now but \"p\" in the import; {budget}")),
            ),
            (request(other, &["budget_micros"], true), &format!("changes {budget}")),
            (
                request(v1::CampaignSpec { billable: 1, ..wire() }, &["billable"], true),
                "`billable` can't be changed from STREAM to IMPRESSION. Create a campaign with another name",
            ),
            (
                request(v1::CampaignSpec { budget_micros: 3, ..wire() }, &[], true),
                &budget_too_low(&there().campaign, 4),
            ),
            (request(wire(), &["budget"], true), "the request is invalid: given: \"budget\" is not a campaign setting"),
        ] {
            assert_eq!(told(&request, &there(), 200), expected, "{request:?}");
        }
    }

    #[test]
    fn what_is_over_is_said_and_never_revived() {
        let later = request(v1::CampaignSpec { end_ms: 5_000, ..wire() }, &[], true);
        let same = request(wire(), &[], false);
        for (state, now_ms, request, expected) in [
            (proto::State::Ended, 200, &later, "the campaign exists, but it was ended"),
            (proto::State::Ended, 200, &same, "the campaign exists, but it was ended"),
            (proto::State::Deleting, 200, &same, "the campaign exists, but it is being deleted"),
            (proto::State::Active, 900, &later, "the campaign exists, but its end time has passed"),
            (proto::State::Paused, 900, &later, "the campaign exists, but its end time has passed"),
            (proto::State::Active, 900, &same, "same"),
        ] {
            let campaign = proto::Campaign { state: state.into(), ..(*there().campaign).clone() };
            let there = CampaignView { campaign: Arc::new(campaign), ..there() };
            let why = told(request, &there, now_ms);
            assert!(why.starts_with(expected), "{why}");
        }
    }

    #[test]
    fn a_failure_has_a_code_and_names_each_invalid_field() {
        let spec = v1::CampaignSpec { price_micros: 0, hold_ms: 5, ..wire() };
        let Imported::Failed(failure) = failed(ApiError::Invalid(review::review_new(&spec, 100).unwrap_err())) else {
            panic!("it has failed")
        };
        let fields: Vec<_> = failure.violations.iter().map(|v| (v.field.as_str(), v.description.as_str())).collect();
        let price = ("spec.price_micros", "is required and must be at least 0.000001 (1 micro)");
        assert_eq!(fields, [price, ("spec.hold_ms", "must be from 10 seconds to 1 hour")]);
        assert_eq!(failure.code, reason::INVALID_REQUEST);
        assert_eq!(failed(ApiError::Conflict("why".into())), refused(reason::STALE_ETAG, "why"));
    }

    #[test]
    fn doubts_are_those_of_a_creation() {
        let whole = v1::CampaignSpec { budget_micros: 500, end_ms: 90_000_000, ..wire() };
        let part = |budget_micros| v1::CampaignSpec { name: "c".into(), budget_micros, ..Default::default() };
        for doubtful in [whole, part(500)] {
            let doubts = review::doubts(&doubtful, 100).concat();
            assert!(doubts.contains("the budget is only 0.0005 (500 micros)"), "{doubts:?}");
        }
        assert_eq!(review::doubts(&part(0), 100), [""; 0], "what is not given is not doubted");
    }

    #[test]
    fn two_records_of_one_campaign_are_noticed() {
        let mut records = HashMap::new();
        let mut earlier = |name: &str, budget_micros| {
            let spec = v1::CampaignSpec { name: name.into(), budget_micros, ..wire() };
            remember(&mut records, &request(spec, &[], false))
        };
        assert_eq!(earlier("a", 1), Earlier::Nothing);
        assert_eq!(earlier("b", 2), Earlier::Nothing);
        assert_eq!(earlier("a", 1), Earlier::Same);
        assert_eq!(earlier("a", 2), Earlier::Other);
        assert_eq!([earlier("", 1), earlier("", 2)], [Earlier::Nothing; 2], "what is wrong with them is said instead");
    }

    #[test]
    fn all_are_counted_and_the_first_hundred_failures_and_changes_told() {
        let mut response = v1::ImportCampaignsResponse::default();
        count(&mut response, 0, "a".into(), Imported::Created);
        count(&mut response, 1, "b".into(), Imported::Unchanged);
        for index in 2..202 {
            count(&mut response, index, "c".into(), refused(reason::WRONG_STATE, "why"));
            count(&mut response, index, "d".into(), Imported::Updated(Vec::new(), None));
        }
        assert_eq!((response.created, response.unchanged, response.failed, response.updated), (1, 1, 200, 200));
        assert_eq!((response.failures.len(), response.changes.len()), (LISTED_MAX, LISTED_MAX));
        assert_eq!((response.failures[0].index, response.changes[0].index), (2, 2));
    }
}
