//! `andante campaign import`.

use std::{collections::HashSet, path::PathBuf, process::ExitCode};

use andante_api::v1::{ForecastCampaignsRequest, ImportCampaignsResponse};
use andante_client::Client;
use andante_ui_shared::{
    campaign::{
        file,
        import::{Checked, Imported, Options, Remark, carry_out, only_owner},
        postponed,
    },
    connect::Common,
    exit_code::{PARTLY_DONE, REFUSED},
    forecast,
    look::{bar, counted, in_line, money, shortened},
    output::Output,
    wording::Wording,
};

use super::warn;

/// The warnings from the forecast that a dry run shows.
const DOUBTS_SHOWN: usize = 10;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Args {
    /// The Excel, CSV or JSON file, or `-` for standard input. `campaign export` shows the format.
    file: PathBuf,
    #[command(flatten)]
    options: Options,
    /// Show what would happen without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before moving the start of a running campaign into the future.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(args: Args, wording: Wording, output: Output) -> anyhow::Result<ExitCode> {
    let given = args.clone();
    let read = bar(args.common.json, None, "{spinner} {pos} campaigns read");
    let mut checked = tokio::task::spawn_blocking(move || Checked::read(&given.file, &given.options, &read)).await??;
    let wording = wording.with_file(&checked.findings.file_names);
    let lines = checked.lines.clone();
    if checked.is_cut {
        file::warn_of_cut(lines.len(), output);
    }
    let client = args.common.client()?;
    let warning = checked.warn_of_postponed(&client).await?;
    postponed::confirm(warning.filter(|_| !args.yes && !args.dry_run), output).await?;
    let planned = checked.take_planned().filter(|_| args.dry_run);
    let mut imported = carry_out(&client, checked, args.dry_run, output).await?;
    if let Some(planned) = planned {
        let doubts = forecast_doubts(&client, planned, &imported, &lines).await?;
        imported.warnings.extend(doubts);
    }
    warn(output, &imported.warnings);
    output.result(&imported, |imported| describe(imported, &lines, &wording))?;
    let changed = if args.dry_run { 0 } else { imported.result.created + imported.result.updated };
    Ok(match (imported.result.failed, changed) {
        (0, _) => ExitCode::SUCCESS,
        (_, 0) => ExitCode::from(REFUSED),
        _ => ExitCode::from(PARTLY_DONE),
    })
}

/// The probable mistakes and the undeliverable budgets among the campaigns that the import would accept.
async fn forecast_doubts(
    client: &Client,
    mut planned: Vec<(u64, ForecastCampaignsRequest)>,
    imported: &Imported,
    lines: &[u64],
) -> anyhow::Result<Vec<String>> {
    let failed = imported.result.failures.iter().map(|one| one.index);
    let left_out: HashSet<u64> = failed.chain(imported.skipped.iter().map(|one| one.index)).collect();
    planned.retain(|(index, _)| !left_out.contains(index));
    if planned.is_empty() {
        return Ok(Vec::new());
    }
    let (indexes, mut campaigns): (Vec<u64>, Vec<_>) = planned.into_iter().unzip();
    let owner = only_owner(client).await?;
    let ownerless = campaigns.iter_mut().flat_map(|one| &mut one.spec).filter(|spec| spec.owner.is_empty());
    ownerless.for_each(|spec| spec.owner.clone_from(&owner));
    let mut doubts = Vec::new();
    for (index, one) in indexes.into_iter().zip(forecast::aside(client, campaigns).await.unwrap_or_default().forecasts)
    {
        let placed = |doubt: String| format!("line {}, {}: {doubt}", lines[index as usize], one.name);
        doubts.extend(forecast::doubts(&one, money).into_iter().map(placed));
    }
    if doubts.len() > DOUBTS_SHOWN {
        doubts.truncate(DOUBTS_SHOWN);
        doubts.push("the forecast has more warnings. `andante forecast sheet` shows every campaign".to_owned());
    }
    Ok(doubts)
}

fn describe(imported: &Imported, file_lines: &[u64], wording: &Wording) -> String {
    let Imported { result, skipped, kept, dry_run, .. } = imported;
    let ImportCampaignsResponse { created, unchanged, failed, failures, updated, changes, kept_newer, .. } = result;
    let updated = if *updated > 0 { format!(", {updated} updated") } else { String::new() };
    let skipped_count = if skipped.is_empty() { String::new() } else { format!(", {} skipped", skipped.len()) };
    let mut lines = vec![format!("{created} created{updated}, {unchanged} unchanged, {failed} failed{skipped_count}")];
    if *dry_run {
        lines[0] = format!("dry run: {}; nothing was changed", lines[0]);
    }
    let line = |Remark { index, name, text }: &Remark| {
        let line = file_lines.get(*index as usize).copied().unwrap_or_default();
        format!("  line {line}, {}: {}", in_line(&shortened(name)), in_line(text))
    };
    let [first @ .., of_kept] = imported.remarks(wording);
    lines.extend(first.iter().flatten().map(line));
    for (count, told, what) in [(*failed, failures.len(), "failed"), (result.updated, changes.len(), "updated")] {
        if count > told as u64 {
            lines.push(format!("  and {} more {what}", count - told as u64));
        }
    }
    if *kept_newer > 0 {
        lines.push(format!("{} kept settings that were changed after the export", counted(*kept_newer, "campaign")));
        lines.extend(of_kept.iter().map(line));
        if let more @ 1.. = kept_newer.saturating_sub(kept.len() as u64)
            && !kept.is_empty()
        {
            lines.push(format!("  and {more} more"));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{FieldChange, ImportChange, ImportFailure};
    use andante_ui_shared::campaign::import::Skipped;

    #[test]
    fn the_summary_tells_lines_of_the_file() {
        let change = FieldChange { field: "budget_micros".into(), before: "5000000".into(), after: "6000000".into() };
        let result = ImportCampaignsResponse {
            created: 2,
            unchanged: 1,
            failed: 2,
            failures: vec![ImportFailure { index: 0, name: "x".into(), reason: "no".into(), ..Default::default() }],
            updated: 1,
            changes: vec![ImportChange { index: 1, name: "y".into(), changes: vec![change], warnings: Vec::new() }],
            ..Default::default()
        };
        let skipped = vec![Skipped { index: 2, name: "z".into(), reason: "it was skipped".into() }];
        let describe = |imported: &Imported, lines: &[u64]| describe(imported, lines, &Wording::default());
        let places = [7, 9, 12];
        let mut imported = Imported { result, skipped, ..Default::default() };
        insta::assert_snapshot!(describe(&imported, &places), @"
        2 created, 1 updated, 1 unchanged, 2 failed, 1 skipped
          line 7, x: no
          line 9, y: budget 5.00 -> 6.00
          line 12, z: it was skipped
          and 1 more failed
        ");
        imported.dry_run = true;
        assert!(describe(&imported, &places).starts_with("dry run: 2 created, 1 updated"));
        let result = ImportCampaignsResponse { created: 2, ..Default::default() };
        let plain = Imported { result, ..Default::default() };
        assert_eq!(describe(&plain, &[]), "2 created, 0 unchanged, 0 failed");
    }
}
