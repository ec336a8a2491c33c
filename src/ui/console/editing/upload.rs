//! Uploading a sheet of campaigns: a dry run first, and then the import.
//!
//! The dry run's form carries a fingerprint of the file, the options and the versions of the campaigns. The import runs
//! only if the fingerprint is still the same. Otherwise the visitor gets a new dry run.

pub(super) mod sent;

use std::{collections::BTreeMap, path::Path, time::Duration};

use andante_api::v1::{BaseVersion, CampaignSpec, ForecastCampaignsRequest, ImportCampaignsRequest, Role};
use andante_base::work::Permit;
use andante_client::Deadlines;
use andante_files::sheet;
use andante_ui_shared::{
    campaign::{
        bulk, file,
        import::{Checked, Imported, Options, Remark, carry_out},
        sheet::{Findings, Reading},
    },
    failure::{Failure, NOT_FOUND, REFUSED},
    forecast::CAMPAIGNS_MAX as FORECASTS_MAX,
    input::unread,
    json::Given,
    look::shortened,
    output::Output,
    wording::Wording,
};
use askama::Template;
use axum::http::StatusCode;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use self::sent::{FILE_BYTES_MAX, File, Sent, arguments, fingerprint};
use super::{
    campaign_link,
    control::{Control, Errors, Input, Message},
    forecast::Panel,
    places, require, words,
};
use crate::{
    missing::{shard_outage, unless_down},
    problem::Problem,
    settings, text,
    visit::{Answer, Section, Visit},
};

/// The most text that a compressed file or a workbook may have.
const TEXT_BYTES_MAX: u64 = 4 << 20;
/// The most campaigns in a file. The limit is needed because the dry run and the import each read all of them.
const CAMPAIGNS_MAX: usize = 5_000;
/// The campaigns that are listed for each kind of result. The API lists as many.
const LISTED_MAX: usize = 100;
/// The wait for one call. A dry run checks hundreds of campaigns in each, so it gets longer than a page does.
const CALL_MAX: Duration = Duration::from_secs(60);
const USE_THE_COMMAND: &str = "Split the file.\nThe command `andante campaign import` reads larger ones";

/// The labels of the options that a failed record may need.
const OPTION_LABELS: [(&str, &str); 2] =
    [("update", "“Update existing campaigns”"), ("overwrite", "“Overwrite newer changes”")];

/// The version of each campaign of a file, or `None` if it does not exist.
type Versions = BTreeMap<String, Option<BaseVersion>>;

#[derive(Template)]
#[template(path = "editing/upload.html")]
struct Page<'a> {
    sent: &'a Sent,
    errors: Errors,
    controls: [Control; 4],
    outcome: Option<Outcome>,
    limits: String,
}

/// What an import has done or would do.
struct Outcome {
    is_applied: bool,
    /// Whether the visitor wanted to import, but something had changed since the dry run.
    is_outdated: bool,
    fingerprint: String,
    origin_ms: u64,
    figures: [(&'static str, String); 5],
    changed: u64,
    failed: u64,
    notes: Vec<Message>,
    warnings: Vec<Message>,
    forecast: Option<Panel>,
    rows: Vec<Row>,
    has_unlisted: bool,
    command: String,
}

struct Row {
    line: u64,
    name: String,
    /// It is empty if the campaign does not exist.
    link: String,
    verdict: &'static str,
    tone: &'static str,
    text: String,
    /// The campaign's forecast, and whether it has a doubt.
    forecast: Option<(String, bool)>,
}

impl Page<'_> {
    fn is_applied(&self) -> bool {
        self.outcome.as_ref().is_some_and(|outcome| outcome.is_applied)
    }
}

pub(super) async fn ask(visit: Visit) -> Answer {
    require(&visit, Role::Campaign)?;
    let limits = json!({"file_bytes_max": FILE_BYTES_MAX, "campaigns_max": CAMPAIGNS_MAX});
    show(&visit, &Sent::default(), Errors::default(), None, &limits)
}

pub(super) async fn send(mut visit: Visit, sent: Sent) -> Answer {
    require(&visit, Role::Campaign)?;
    visit.client = visit.client.with_deadlines(Deadlines::each(CALL_MAX));
    let mut errors = Errors::default();
    match (&sent.file, sent.options()) {
        _ if sent.is_too_large => {
            let limit = FILE_BYTES_MAX >> 20;
            errors.add("file", &format!("the file is larger than {limit} MiB. {USE_THE_COMMAND}"));
        }
        (None, _) => errors.add("file", "choose a file"),
        (_, Err((input, why))) => errors.add(input, &why),
        (Some(file), Ok(options)) => {
            match Box::pin(import(&visit, &sent, file, options, visit.admit_upload().await?)).await {
                Ok((outcome, imported)) => return show(&visit, &sent, errors, Some(outcome), &imported),
                Err(failure) if visit.query.wants_json() || failure.code() == Some("UNAUTHENTICATED") => {
                    return Err(failure.into());
                }
                Err(failure) => failure.to_string().lines().for_each(|line| errors.add("", line.trim())),
            }
        }
    }
    if visit.query.wants_json() {
        let status = if sent.is_too_large { StatusCode::PAYLOAD_TOO_LARGE } else { StatusCode::BAD_REQUEST };
        return Err(Problem { status, ..errors.into_failure().into() });
    }
    show(&visit, &sent, errors, None, &())
}

fn show(visit: &Visit, sent: &Sent, errors: Errors, outcome: Option<Outcome>, data: &impl serde::Serialize) -> Answer {
    let controls = [
        ("time-zone", "Time zone", "For dates without a zone, and for new campaigns."),
        ("sheet", "Sheet", "The sheet of a workbook. Empty means the first one with campaigns."),
        ("map-column", "Columns with other names", "Say what they hold, such as Spend=budget, Label=owner."),
        ("ignore-column", "Columns to leave out", "Separate them with commas. Notes are left out anyway."),
    ]
    .map(|(name, label, hint)| {
        let label = label.to_owned();
        let value = sent.fields.get(name).to_owned();
        let zones = || [vec![(String::new(), "As the file says".to_owned())], places::zones(&value)].concat();
        let input = if name == "time-zone" { Input::Choice(zones()) } else { Input::Line };
        Control { name, label, hint, input, value, error: errors.of(name), ..Control::default() }
    });
    let limits = format!("{} MiB and {} campaigns", FILE_BYTES_MAX >> 20, text::count(CAMPAIGNS_MAX as u64));
    Ok(visit.show(Section::Campaigns, "Upload a sheet", &Page { sent, errors, controls, outcome, limits }, data))
}

async fn import(
    visit: &Visit,
    sent: &Sent,
    file: &File,
    options: Options,
    permit: Permit,
) -> Result<(Outcome, Imported), Failure> {
    let is_confirmed = sent.fields.get("step") == "apply";
    let now_ms = visit.info.now_ms;
    let origin_ms = sent.fields.get("reviewed-at").parse().ok().filter(|_| is_confirmed).unwrap_or(now_ms);
    let (campaigns, findings, _permit) = read(file.clone(), options.clone(), origin_ms, permit).await?;
    let versions =
        unless_down(versions(visit, &campaigns), shard_outage(visit)).await.map_err(|problem| *problem.failure)?;
    let fingerprint = fingerprint(file, &options, &versions);
    let is_applied = is_confirmed && sent.fields.get("fingerprint") == fingerprint;

    let labels = OPTION_LABELS.map(|(option, label)| (option.to_owned(), label.to_owned())).to_vec();
    let wording = Wording::of_form(&labels).with_file(&findings.file_names);
    let mut checked = Checked::default();
    checked.findings = findings;
    let mut missing = Vec::new();
    let mut planned = Vec::new();
    for (campaign, index) in campaigns.into_iter().zip(0..) {
        let version = versions.get(&campaign.spec.name).cloned().flatten();
        let exists = version.is_some();
        if !exists && missing.len() < 3 * LISTED_MAX {
            missing.push((index, campaign.spec.clone()));
        }
        checked.add(campaign, &options, now_ms, |request| {
            pin(request, version);
            if !is_applied && planned.len() <= FORECASTS_MAX {
                let spec = request.spec.clone();
                let given = request.given.clone();
                let update = exists;
                planned.push((index, ForecastCampaignsRequest { spec, given, update, ..Default::default() }));
            }
        })?;
    }
    let lines = checked.lines.clone();
    let is_cut = checked.is_cut;
    checked.warn_of_postponed(&visit.client).await?;
    let mut imported = carry_out(&visit.client, checked, !is_applied, Output::new(true)).await?;
    imported.warnings.extend(is_cut.then(|| file::why_cut(lines.len())));

    let forecast = Box::pin(forecast_of(visit, planned, &imported)).await;
    let result = &imported.result;
    let [failed, updated, skipped, kept] = imported.remarks(&wording);
    let created = created(&imported, &missing, [&failed, &skipped], &visit.info.currency);
    let listed = failed.len() + updated.len() + created.len() + skipped.len().min(LISTED_MAX);
    let tense = |dry, done| if is_applied { done } else { dry };
    let kinds = [
        (tense("Would fail", "Failed"), "bad", failed),
        (tense("Would be skipped", "Skipped"), "warn", skipped),
        (tense("Would be updated", "Updated"), "info", updated),
        (tense("Would keep newer values", "Kept newer values"), "warn", kept),
        (tense("Would be created", "Created"), "ok", created),
    ];
    let mut rows = Vec::new();
    for (verdict, tone, remarks) in kinds {
        rows.extend(remarks.into_iter().take(LISTED_MAX).map(|Remark { index, name, text }| {
            let exists = versions.get(name).is_some_and(Option::is_some) || verdict == "Created";
            let line = lines.get(index as usize).copied().unwrap_or(0);
            let link = exists.then(|| campaign_link(name));
            let panel = forecast.as_ref().filter(|_| matches!(tone, "ok" | "info"));
            let forecast = panel.and_then(|panel| panel.of_row(name, &visit.info.currency));
            let name = shortened(name).into_owned();
            let text = text::plain(&text);
            Row { line, name, link: link.unwrap_or_default(), verdict, tone, text, forecast }
        }));
    }
    let skipped = imported.skipped.len() as u64;
    let counts = [
        (tense("To create", "Created"), result.created),
        (tense("To update", "Updated"), result.updated),
        ("Unchanged", result.unchanged),
        (tense("To skip", "Skipped"), skipped),
        (tense("With errors", "Failed"), result.failed),
    ];
    let outcome = Outcome {
        is_applied,
        is_outdated: is_confirmed && !is_applied,
        fingerprint,
        origin_ms,
        figures: counts.map(|(title, count)| (title, text::count(count))),
        changed: result.created + result.updated,
        failed: result.failed,
        notes: Message::all(&imported.notes),
        warnings: Message::all(&imported.warnings),
        forecast,
        rows,
        has_unlisted: result.created + result.updated + result.failed + skipped > listed as u64,
        command: text::command(arguments(&file.title, &options)),
    };
    Ok((outcome, imported))
}

/// Forecasts the campaigns that a dry run would import. One invalid campaign would fail the whole forecast, so there is
/// none if the dry run has not named all that fail.
async fn forecast_of(
    visit: &Visit,
    mut planned: Vec<(u64, ForecastCampaignsRequest)>,
    imported: &Imported,
) -> Option<Panel> {
    let result = &imported.result;
    let is_cut = planned.len() > FORECASTS_MAX;
    planned.truncate(FORECASTS_MAX);
    planned.retain(|(index, _)| {
        result.failures.iter().all(|one| one.index != *index) && imported.skipped.iter().all(|one| one.index != *index)
    });
    if planned.is_empty() || result.created + result.updated == 0 || result.failed > result.failures.len() as u64 {
        return None;
    }
    let campaigns: Vec<ForecastCampaignsRequest> = planned.into_iter().map(|(_, campaign)| campaign).collect();
    Some(Panel::of_sheet(visit, campaigns, is_cut).await)
}

/// Reads the file, and returns the upload's permit with it. The permit stays taken until the reading has stopped, even if
/// the request is dropped.
async fn read<P: Send + 'static>(
    file: File,
    options: Options,
    origin_ms: u64,
    permit: P,
) -> anyhow::Result<(Vec<Given>, Findings, P)> {
    let dropped = CancellationToken::new();
    let _request = dropped.clone().drop_guard();
    let read = move || {
        let title = Path::new("the file");
        let reading = &Reading { is_form: true, ..options.reading };
        let sheet = sheet::decode(title, &file.bytes, TEXT_BYTES_MAX, &reading.choice(), &|| dropped.is_cancelled());
        let mut campaigns = Vec::new();
        let take = |campaign| campaigns.push(campaign);
        let findings =
            file::each_of(sheet.map_err(unread)?, Path::new(""), reading, origin_ms, CAMPAIGNS_MAX + 1, take)?;
        let why = match campaigns.len() {
            0 => "the file has no campaigns".to_owned(),
            1..=CAMPAIGNS_MAX => return Ok((campaigns, findings, permit)),
            _ => format!("the file has more than {} campaigns. {USE_THE_COMMAND}", text::count(CAMPAIGNS_MAX as u64)),
        };
        Err(Failure::usage(why).into())
    };
    spawn_blocking(read).await?
}

async fn versions(visit: &Visit, campaigns: &[Given]) -> Result<Versions, Failure> {
    let names: Vec<String> = campaigns.iter().map(|campaign| campaign.spec.name.clone()).collect();
    let look_up = |name: String| {
        let client = visit.client.clone();
        async move {
            let campaign = client.get_campaign(&name).await?;
            anyhow::Ok(BaseVersion { etag: campaign.etag, created_ms: campaign.created_ms, overrides: Vec::new() })
        }
    };
    let found = bulk::each(&names, Output::new(true), look_up).await?;
    let entry = |(name, found): (String, Result<BaseVersion, Failure>)| match found {
        // The import reports an invalid name with its line.
        Err(failure) if matches!(failure.exit, NOT_FOUND | REFUSED) => Ok((name, None)),
        found => Ok((name, Some(found?))),
    };
    names.into_iter().zip(found).map(entry).collect()
}

/// Ties a record to the version that the fingerprint covers, so that it cannot undo an edit made during the import. The
/// version of an export is older, and protects such an edit as well.
fn pin(request: &mut ImportCampaignsRequest, version: Option<BaseVersion>) {
    match version {
        Some(version) if request.base.is_none() => request.base = Some(version),
        Some(_) => {}
        None => request.update = false,
    }
}

/// Describes the first new campaigns. The API only counts them. They are therefore derived here, as the campaigns that
/// did not exist before and were neither refused nor skipped.
fn created<'a>(
    imported: &Imported,
    missing: &'a [(u64, CampaignSpec)],
    others: [&[Remark<'_>]; 2],
    currency: &str,
) -> Vec<Remark<'a>> {
    let mut created: Vec<Remark<'a>> = Vec::new();
    if imported.result.failed > imported.result.failures.len() as u64 {
        return created;
    }
    for (index, spec) in missing {
        let has_remark = others.iter().any(|remarks| remarks.iter().any(|remark| remark.index == *index));
        if !has_remark && created.len() < LISTED_MAX && created.iter().all(|remark| remark.name != spec.name) {
            let fields = ["owner", "budget_micros", "price_micros", "goal_plays", "start_ms", "end_ms"];
            let given =
                fields.into_iter().filter_map(settings::of_path).filter(|one| !settings::typed(one, spec).is_empty());
            let parts =
                given.map(|one| format!("{} {}", words::label(one).to_lowercase(), words::shown(one, spec, currency)));
            created.push(Remark { index: *index, name: &spec.name, text: parts.collect::<Vec<_>>().join("; ") });
        }
    }
    created
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_tied_to_the_version_that_was_checked() {
        let version = |etag: &str| Some(BaseVersion { etag: etag.into(), ..BaseVersion::default() });
        for (of_file, checked, base, update) in [
            (None, version("1-5"), version("1-5"), true),
            (version("1-2"), version("1-5"), version("1-2"), true),
            (None, None, None, false),
        ] {
            let mut request = ImportCampaignsRequest { base: of_file, update: true, ..Default::default() };
            pin(&mut request, checked);
            assert_eq!((request.base, request.update), (base, update));
        }
    }

    #[tokio::test]
    async fn a_file_is_read_from_memory_and_its_errors_name_the_inputs_of_the_form() {
        let read = async |content: String| {
            let file = File { title: "-".into(), bytes: content.into_bytes() };
            read(file, Options::default(), 1_000, ()).await.map_err(|error| text::plain(&error.to_string()))
        };
        assert_eq!(read("name,end\na,+1s\n".into()).await.unwrap().0[0].spec.end_ms, 2_000);
        for (content, expected) in [
            ("name,end\na,2027-03-31\n".to_owned(), "line 2, end: \"2027-03-31\" has no time zone. Enter a time zone"),
            ("name,colour\na,red\n".to_owned(), "under “Columns to leave out”"),
            ("name,end\n".to_owned(), "has no campaigns"),
            // Reading stops at the limit, so the last record is never seen.
            (format!("name\n{}a,b", "a\n".repeat(CAMPAIGNS_MAX + 1)), "more than 5,000 campaigns"),
            ("{}".repeat(CAMPAIGNS_MAX + 1) + "7", "more than 5,000 campaigns"),
        ] {
            let error = read(content).await.unwrap_err();
            assert!(error.contains(expected) && !error.contains("--"), "{error}");
        }
    }
}
