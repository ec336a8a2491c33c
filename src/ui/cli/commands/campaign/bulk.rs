//! One change for many campaigns.

use std::{path::PathBuf, process::ExitCode};

use andante_api::v1::Campaign;
use andante_client::Client;
use andante_ui_shared::{
    campaign::{
        bulk::each,
        file,
        list::{Filter, Pages},
    },
    exit_code,
    failure::{Failure, NOT_FOUND, REFUSED},
    look::{counted, in_line},
    output::Output,
    typed,
    wording::Wording,
};
use serde::Serialize;

/// Campaigns of a page when they are chosen.
const PAGE_SIZE: usize = 500;

/// The options that select campaigns without naming them.
pub(super) const SELECTORS: [&str; 3] = ["for_owner", "for_label", "for_file"];

/// The options of every command that changes campaigns: which campaigns, and under what conditions.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct Targets {
    /// The names of one or more campaigns. Required unless an option selects the campaigns.
    #[arg(value_name = "NAME", conflicts_with_all = SELECTORS)]
    names: Vec<String>,
    /// Select all campaigns of this owner. Campaigns whose state does not allow the change are left out.
    #[arg(long, value_name = "OWNER", value_parser = typed::filter)]
    for_owner: Option<String>,
    /// Select all campaigns with this tag, written as `key` or `key=value`. Campaigns whose state does not allow the
    /// change are left out.
    #[arg(long = "for-tag", value_name = "TAG", value_parser = typed::label_filter)]
    for_label: Option<String>,
    /// Select the campaigns named in this file. It can have one name per line, or be the output of `campaign export` or
    /// `campaign list --json`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["for_owner", "for_label"])]
    for_file: Option<PathBuf>,
    /// Show what would happen without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Refuse the change if the campaign has changed since `campaign get` showed this etag. Default: no check.
    #[arg(long, default_value = "", hide_default_value = true, conflicts_with_all = SELECTORS)]
    pub(super) etag: String,
    /// An id that makes it safe to repeat the command: each campaign is changed at most once. Default: a random id.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) request_id: String,
}

impl Targets {
    /// The names on the command line.
    pub(super) fn named(&self) -> Result<Vec<String>, Failure> {
        let names = typed::names(&self.names)?;
        check_etag(&names, &self.etag)?;
        Ok(names)
    }

    /// Whether an option selects the campaigns.
    pub(super) fn has_selector(&self) -> bool {
        self.for_owner.is_some() || self.for_label.is_some() || self.for_file.is_some()
    }

    /// The names of the selected campaigns, at least one. All names in a file count. An owner or a tag selects only
    /// campaigns that pass `fits`, because it usually also matches campaigns that ended long ago.
    pub(super) async fn selected(
        &self,
        client: &Client,
        fits: impl Fn(&Campaign) -> bool,
        output: Output,
    ) -> anyhow::Result<Vec<String>> {
        if let Some(path) = self.for_file.clone() {
            return tokio::task::spawn_blocking(move || file::names(&path, output)).await?;
        }
        let Self { for_owner, for_label, .. } = self;
        let owner = for_owner.clone();
        let label = for_label.clone();
        let mut pages = Pages::new(client, Filter { owner, label, ..Filter::default() });
        let mut names = Vec::new();
        let mut found = 0;
        while let Some(page) = pages.next(PAGE_SIZE).await? {
            found += page.len();
            let fitting = page.into_iter().filter(&fits);
            names.extend(fitting.filter_map(|campaign| Some(campaign.spec?.name)));
        }
        if names.is_empty() {
            let why = match found {
                0 => "no campaign matches the selection".to_owned(),
                _ => format!(
                    "the selection matches {}, but none is in a state that allows this change",
                    counted(found as u64, "campaign")
                ),
            };
            return Err(Failure::new(NOT_FOUND, why).into());
        }
        Ok(names)
    }
}

/// An etag belongs to one campaign.
fn check_etag(names: &[String], etag: &str) -> Result<(), Failure> {
    match names.len() {
        2.. if !etag.is_empty() => Err(Failure::usage("--etag can be used with only one campaign")),
        _ => Ok(()),
    }
}

/// What a command did to one campaign, or would do.
pub(super) struct Done {
    pub(super) result: String,
    /// False if the campaign already was as the command wants it.
    pub(super) is_change: bool,
}

/// What became of a campaign.
#[derive(Debug, Serialize)]
struct Line {
    name: String,
    done: bool,
    /// What changed, or why nothing did.
    result: String,
}

#[derive(Debug, Serialize)]
struct Summary {
    dry_run: bool,
    done: usize,
    /// How many of those that are done were changed.
    changed: usize,
    failed: usize,
    campaigns: Vec<Line>,
}

/// Changes campaigns and prints what became of each. `change` tells what it did, or would do.
pub(super) async fn run<Fut>(
    names: Vec<String>,
    dry_run: bool,
    wording: &Wording,
    output: Output,
    change: impl Fn(String) -> Fut,
) -> anyhow::Result<ExitCode>
where
    Fut: Future<Output = anyhow::Result<Done>> + Send + 'static,
{
    let results = each(&names, output, change).await?;
    let failures = results.iter().filter_map(|result| result.as_ref().err());
    let highest = failures.map(|failure| failure.exit.max(REFUSED)).max().unwrap_or(0);
    let changed = results.iter().flatten().filter(|done| done.is_change).count();
    let line = |(name, result): (String, Result<Done, Failure>)| match result {
        Ok(Done { result, .. }) => Line { name, done: true, result },
        Err(failure) => Line { name, done: false, result: one_line(&failure.worded(wording)) },
    };
    let campaigns: Vec<Line> = names.into_iter().zip(results).map(line).collect();
    let done = campaigns.iter().filter(|campaign| campaign.done).count();
    let failed = campaigns.len() - done;
    output.result(&Summary { dry_run, done, changed, failed, campaigns }, describe)?;
    Ok(ExitCode::from(exit_code::of_many(highest, changed > 0 && !dry_run)))
}

/// A failure with its invalid fields, in a line.
fn one_line(failure: &Failure) -> String {
    failure.to_string().lines().map(str::trim).collect::<Vec<_>>().join("; ")
}

fn describe(summary: &Summary) -> String {
    let Summary { dry_run, done, changed, failed, campaigns } = summary;
    let width = campaigns.iter().map(|campaign| campaign.name.chars().count()).max().unwrap_or(0);
    let line = |Line { name, done, result }: &Line| {
        let failed = if *done { "" } else { "failed: " };
        format!("{:width$}  {failed}{}", in_line(name), in_line(result)).trim_end().to_owned()
    };
    let mut lines: Vec<String> = campaigns.iter().map(line).collect();
    let same = done - changed;
    lines.push(match dry_run {
        true if same > 0 => {
            format!("{changed} would change, {same} would stay the same, {failed} would fail; nothing was changed")
        }
        true => format!("{done} would change, {failed} would fail; nothing was changed"),
        false => format!("{done} done, {failed} failed"),
    });
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_has_a_line_for_each_campaign() {
        let line = |name: &str, done, result: &str| Line { name: name.into(), done, result: result.into() };
        let campaigns = vec![line("spring", true, "PAUSED"), line("ep", false, "the campaign is over")];
        insta::assert_snapshot!(describe(&Summary { dry_run: false, done: 1, changed: 1, failed: 1, campaigns }), @"
        spring  PAUSED
        ep      failed: the campaign is over
        1 done, 1 failed
        ");
        let campaigns = vec![line("spring", true, "budget 5.00 -> 6.00"), line("ep", true, "unchanged")];
        let trial = describe(&Summary { dry_run: true, done: 2, changed: 1, failed: 0, campaigns });
        assert!(
            trial.ends_with("\n1 would change, 1 would stay the same, 0 would fail; nothing was changed"),
            "{trial}"
        );
    }

    #[test]
    fn an_etag_goes_with_one_name() {
        assert_eq!(check_etag(&["a".into()], "1-1"), Ok(()));
        assert_eq!(check_etag(&["a".into(), "b".into()], ""), Ok(()));
        assert!(check_etag(&["a".into(), "b".into()], "1-1").is_err());
    }
}
