//! Imports the campaigns of a file.

mod checked;
mod kept;
mod spool;

use std::collections::HashSet;

use andante_api::{
    MESSAGE_BYTES_MAX,
    v1::{self, CampaignState, ImportCampaignsRequest, ImportCampaignsResponse, ImportFailure},
};
use andante_client::{CallError, Client};
use checked::Past;
use indicatif::ProgressBar;
use kept::Kept;
use serde::Serialize;
use spool::{Limits, Part, Parts};

use super::{bulk, changes, file, sheet::Reading};
use crate::{
    exit_code::PARTLY_DONE,
    failure::{Failure, NOT_FOUND, REFUSED},
    look::{bar, counted, in_line},
    output::Output,
    wording::Wording,
};
pub use checked::Checked;

/// Campaigns imported by one call: the server idles for a moment between two.
const SENT_AT_ONCE: Limits = Limits { campaigns: 16_384, bytes: 8 << 20 };

/// Campaigns checked by one call: the server reads each of them before it answers.
const CHECKED_AT_ONCE: Limits = Limits { campaigns: 200, bytes: MESSAGE_BYTES_MAX };

/// Failures and changes that an answer lists; the others are only counted.
const TOLD_MAX: usize = 100;

/// Warnings that are shown: settings of one origin have the same mistakes.
const WARNINGS_MAX: usize = 10;

/// How to read a file, and what to do with campaigns that exist.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Options {
    /// Apply the file's settings to campaigns that already exist. Without this option, a campaign that exists with
    /// different settings is reported as failed.
    #[arg(long)]
    pub update: bool,
    /// Apply every value of an exported file, even if the setting has changed in the cluster since the export. Without
    /// this option, only the cells that you edited are applied.
    #[arg(long, requires = "update")]
    pub overwrite: bool,
    /// How the file was read.
    #[command(flatten)]
    pub reading: Reading,
}

/// What an import did.
#[derive(Debug, Default, Serialize)]
pub struct Imported {
    /// The cluster's answer.
    #[serde(flatten)]
    pub result: ImportCampaignsResponse,
    /// Campaigns that the file shows as paused, used up or over, and that are left alone.
    pub skipped: Vec<Skipped>,
    /// The first campaigns that kept settings which are newer than the file.
    pub kept: Vec<Kept>,
    /// Whether the import was only checked.
    pub dry_run: bool,
    /// What is probably meant otherwise in the file; the first of it.
    pub warnings: Vec<String>,
    /// What was skipped or interpreted while the file was read.
    pub notes: Vec<String>,
}

/// A record that the import did not send.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Skipped {
    /// Position in the file, from 0.
    pub index: u64,
    /// The campaign that the record names.
    pub name: String,
    /// Why it was not sent, for people.
    pub reason: String,
}

/// What an import says about one campaign.
pub struct Remark<'a> {
    /// The position in the file, from 0.
    pub index: u64,
    /// The campaign that it concerns.
    pub name: &'a str,
    /// The message, for people.
    pub text: String,
}

impl Imported {
    /// The listed campaigns that failed, were updated, were skipped, and kept newer settings.
    pub fn remarks<'a>(&'a self, wording: &Wording) -> [Vec<Remark<'a>>; 4] {
        let remark = |index: u64, name: &'a str, text: String| Remark { index, name, text };
        let ImportCampaignsResponse { failures, changes, .. } = &self.result;
        [
            failures.iter().map(|one| remark(one.index, &one.name, wording.import_failure(one))).collect(),
            changes
                .iter()
                .map(|one| remark(one.index, &one.name, changes::lines(&one.changes, wording).join("; ")))
                .collect(),
            self.skipped.iter().map(|one| remark(one.index, &one.name, one.reason.clone())).collect(),
            self.kept.iter().map(|one| remark(one.index, &one.name, one.sentence())).collect(),
        ]
    }
}

/// Imports the campaigns of a file, or with `dry_run` finds out what that would do. It prints notes and progress unless
/// the output is JSON.
pub async fn carry_out(client: &Client, checked: Checked, dry_run: bool, output: Output) -> anyhow::Result<Imported> {
    let Checked { mut imported, spool, lines, pasts, doubts, findings, .. } = checked;
    imported.dry_run = dry_run;
    imported.notes = file::notes(client, &findings).await?;
    imported.notes.iter().for_each(|note| output.note(format_args!("note: {}", in_line(note))));
    let missing = look_up_pasts(client, output, pasts, &lines, &mut imported).await?;

    let count = spool.count() - missing.len() as u64;
    let bar = bar(output.is_json(), Some(count), "{bar:40} {pos}/{len} campaigns {per_sec} {eta}");
    let sent = send(client, spool.read(missing)?, &bar, &mut imported).await;
    bar.finish_and_clear();
    let changed = if dry_run { 0 } else { imported.result.created + imported.result.updated };
    sent.map_err(|error| match Failure::from(error) {
        failure if changed == 0 => failure,
        failure => Failure::new(
            PARTLY_DONE,
            format!("the import stopped after it had changed {}: {failure}", counted(changed, "campaign")),
        ),
    })?;
    imported.skipped.sort_by_key(|skipped| skipped.index);
    // Who imports the same file each night has read them.
    if imported.result.created + imported.result.updated > 0 {
        imported.warnings.extend(doubts);
    }
    let ImportCampaignsResponse { warned, warnings, .. } = &imported.result;
    for v1::ImportWarning { index, name, text } in warnings.iter().take(WARNINGS_MAX) {
        let line = lines.get(*index as usize).copied().unwrap_or_default();
        imported.warnings.push(format!("line {line}, {name}: {text}"));
    }
    if let more @ 1.. = warned.saturating_sub(WARNINGS_MAX as u64) {
        imported
            .warnings
            .push(format!("there are also warnings about the tracks of {}", counted(more, "other campaign")));
    }
    Ok(imported)
}

/// Looks up the campaigns whose state or spend the file shows. Returns the positions of those that must be left out,
/// because creating them would start a paused campaign or give a used-up one its budget again.
async fn look_up_pasts(
    client: &Client,
    output: Output,
    pasts: Vec<(u64, String, Past)>,
    lines: &[u64],
    imported: &mut Imported,
) -> anyhow::Result<HashSet<u64>> {
    let names: Vec<String> = pasts.iter().map(|(_, name, _)| name.clone()).collect();
    let call = |name: String| {
        let client = client.clone();
        async move { anyhow::Ok(client.get_campaign(&name).await?.state()) }
    };
    let found = bulk::each(&names, output, call).await?;
    let mut left_out = HashSet::new();
    let mut partly_spent = Vec::new();
    for ((index, name, past), found) in pasts.into_iter().zip(found) {
        let reason = match (found, past) {
            (Ok(CampaignState::Active), Past::Paused) if imported.warnings.len() < WARNINGS_MAX => {
                imported.warnings.push(unpaused(lines[index as usize], &name));
                continue;
            }
            (Err(failure), Past::Paused) if failure.exit == NOT_FOUND => {
                "the campaign is paused in the file but does not exist. Importing it would start it, so it was skipped"
            }
            (Err(failure), Past::UsedUp) if failure.exit == NOT_FOUND => {
                "the file shows that the campaign has spent its budget. Importing it would give it that budget again, so it \
                 was skipped"
            }
            (Err(failure), Past::PartlySpent) if failure.exit == NOT_FOUND => {
                partly_spent.push((lines[index as usize], name));
                continue;
            }
            // An invalid name is told by the import, with its place.
            (Err(failure), _) if failure.exit != REFUSED => return Err(failure.into()),
            _ => continue,
        };
        imported.skipped.push(Skipped { index, name, reason: reason.to_owned() });
        left_out.insert(index);
    }
    if let Some((line, name)) = partly_spent.first() {
        imported.warnings.push(format!(
            "the file shows spend for {} that this cluster does not have, such as {name} on line {line}. A new campaign \
             begins with its whole budget, so lower the budget by what is settled",
            counted(partly_spent.len() as u64, "campaign")
        ));
    }
    Ok(left_out)
}

/// What somebody who wrote `PAUSED` into a table has to know.
fn unpaused(line: u64, name: &str) -> String {
    let finding = format!("line {line}, {name}: the campaign is paused in the file but active in the cluster");
    let remedy = format!("An import does not pause campaigns, so run `andante campaign pause {name}`");
    andante_base::words::with_remedy(&finding, &remedy)
}

/// Imports or checks all parts, each by a call: an interruption repeats that one only.
async fn send(client: &Client, mut parts: Parts, bar: &ProgressBar, imported: &mut Imported) -> anyhow::Result<()> {
    let dry_run = imported.dry_run;
    let limits = if dry_run { CHECKED_AT_ONCE } else { SENT_AT_ONCE };
    let mut next = parts.next(limits)?;
    let mut done = 0;
    let owner = only_owner(client).await?;
    loop {
        let Part { indexes, mut requests } = next;
        for spec in requests.iter_mut().filter(|request| request.given.is_some()).flat_map(|request| &mut request.spec)
        {
            if spec.owner.is_empty() {
                spec.owner.clone_from(&owner);
            }
        }
        let exported = kept::exported(&indexes, &requests);
        let caller = client.clone();
        let shown = bar.clone();
        let call = tokio::spawn(async move {
            if dry_run {
                return check(&caller, requests).await;
            }
            // After an interruption the client sends all of them again: the position is set, not increased.
            let sent = move |count: usize| shown.set_position(done + count as u64);
            Ok(caller.import_requests(requests.into(), sent).await?)
        });
        next = parts.next(limits)?;
        let result = call.await??;
        let wanted = (result.kept_newer as usize).min(TOLD_MAX - imported.kept.len());
        merge(&mut imported.result, result, |position| indexes.get(position as usize).copied().unwrap_or(position));
        imported.kept.extend(kept::find(client, &exported, wanted).await);
        done += indexes.len() as u64;
        bar.set_position(done);
        if next.indexes.is_empty() {
            return Ok(());
        }
    }
}

/// The default owner of new campaigns. It is empty unless the access token is bound to exactly one owner.
pub async fn only_owner(client: &Client) -> Result<String, CallError> {
    Ok(<[String; 1]>::try_from(client.server_info().await?.owners).map(|[only]| only).unwrap_or_default())
}

/// What an import of these campaigns would do.
pub async fn check(client: &Client, campaigns: Vec<ImportCampaignsRequest>) -> anyhow::Result<ImportCampaignsResponse> {
    Ok(client.check_import(v1::CheckImportRequest { campaigns }).await?.result.unwrap_or_default())
}

/// Adds an answer about some campaigns to the whole. `index`: from a position in what was sent to one in the file.
fn merge(whole: &mut ImportCampaignsResponse, part: ImportCampaignsResponse, index: impl Fn(u64) -> u64) {
    let ImportCampaignsResponse {
        created,
        unchanged,
        failed,
        failures,
        updated,
        changes,
        kept_newer,
        warned,
        warnings,
    } = part;
    whole.warned += warned;
    let warnings = warnings.into_iter().map(|warning| v1::ImportWarning { index: index(warning.index), ..warning });
    whole.warnings.extend(warnings.take(TOLD_MAX.saturating_sub(whole.warnings.len())));
    whole.kept_newer += kept_newer;
    whole.created += created;
    whole.unchanged += unchanged;
    whole.updated += updated;
    // Those that are not listed.
    whole.failed += failed.saturating_sub(failures.len() as u64);
    for failure in failures {
        fail(whole, ImportFailure { index: index(failure.index), ..failure });
    }
    whole.failures.sort_by_key(|failure| failure.index);
    let changes = changes.into_iter().map(|change| v1::ImportChange { index: index(change.index), ..change });
    let room = TOLD_MAX.saturating_sub(whole.changes.len());
    whole.changes.extend(changes.take(room));
}

fn fail(result: &mut ImportCampaignsResponse, failure: ImportFailure) {
    result.failed += 1;
    if result.failures.len() < TOLD_MAX {
        result.failures.push(failure);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_that_pauses_nothing_says_so() {
        let told = unpaused(3, "b");
        assert!(told.starts_with("line 3, b: ") && told.contains("pause b"), "{told}");
    }

    #[test]
    fn answers_about_parts_become_one_about_the_file() {
        let failure = |index| ImportFailure { index, name: "x".into(), reason: "no".into(), ..Default::default() };
        let failures = vec![failure(0); 60];
        let part = ImportCampaignsResponse { created: 1, failed: 150, failures, ..Default::default() };
        let mut whole = ImportCampaignsResponse::default();
        merge(&mut whole, part.clone(), |index| index + 5);
        merge(&mut whole, part, |index| index);
        assert_eq!((whole.created, whole.failed, whole.failures.len()), (2, 300, TOLD_MAX));
        assert_eq!(whole.failures.last().map(|failure| failure.index), Some(5));
    }
}
