//! `andante campaign update`.

mod lists;

use std::{collections::BTreeMap, process::ExitCode};

use andante_api::{
    reason,
    v1::{self, CampaignState, FieldChange},
};
use andante_client::{CallError, Client};
use andante_ui_shared::{
    campaign::{bulk::each, changes, import, postponed},
    connect::{Common, new_request_id},
    failure::{Failure, REFUSED},
    output::Output,
    time,
    wording::Wording,
};
use tonic_types::StatusExt as _;

use self::lists::{Edits, ListArgs};
use super::{
    NO_NAME,
    bulk::{self, Done, Targets},
    described, say_notes, warn,
};
use crate::commands::spec_args::{Settings, SpecArgs};

/// A check lists no more failures than this.
const CHECKED_AT_ONCE: usize = 100;
/// Tries of a change of lists while others change the same campaign.
const TRIES: u32 = 5;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    targets: Targets,
    #[command(flatten)]
    edit: Edit,
    /// Apply every value of an exported file, even if the setting has changed in the cluster since the export. Without
    /// this option, only the values that you edited are applied.
    #[arg(long, requires = "file")]
    overwrite: bool,
    /// Cut one campaign's budget even if that leaves no money for its late plays. The command names the loss and asks
    /// first. This needs the role `operator`.
    #[arg(long, conflicts_with = "dry_run")]
    force: bool,
    /// Do not ask before giving up late plays, or before moving the start of a running campaign into the future.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

/// The options that change settings.
#[derive(Debug, clap::Args)]
pub(crate) struct Edit {
    #[command(flatten)]
    spec: SpecArgs,
    #[command(flatten)]
    lists: ListArgs,
}

impl Edit {
    fn read(self, wording: Wording) -> anyhow::Result<Change> {
        self.lists.check(&self.spec)?;
        let mut settings = self.spec.read_for_update()?;
        self.lists.clear(&mut settings);
        let wording = wording.with_file(&settings.file_names);
        let edits = self.lists.edits()?;
        Ok(Change {
            settings,
            edits,
            etag: String::new(),
            request_id: String::new(),
            batch_id: new_request_id(),
            wording,
        })
    }

    /// The request that would change one campaign, and what the user calls its fields.
    pub(crate) async fn request(
        self,
        client: &Client,
        name: &str,
        wording: Wording,
        output: Output,
    ) -> anyhow::Result<(v1::UpdateCampaignRequest, Wording)> {
        let change = self.read(wording)?;
        let name = name_of_one(Some(name.to_owned()), &change.settings.spec.name)?;
        say_notes(client, &change.settings, output).await?;
        let (request, notes) = change.request(client, &name).await?;
        warn(output, &notes);
        Ok((request, change.wording))
    }
}

/// What is to change, in whichever campaign.
#[derive(Debug, Clone)]
struct Change {
    settings: Settings,
    edits: Edits,
    etag: String,
    request_id: String,
    batch_id: String,
    wording: Wording,
}

pub(super) async fn run(args: Args, wording: Wording, output: Output) -> anyhow::Result<ExitCode> {
    let Args { targets, edit, overwrite, force, yes, common } = args;
    let names = targets.named()?;
    let is_one = names.len() < 2 && !targets.has_selector();
    if force && !is_one {
        return Err(Failure::usage("--force needs the name of exactly one campaign").into());
    }
    let mut change =
        Change { etag: targets.etag.clone(), request_id: targets.request_id.clone(), ..edit.read(wording)? };
    change.settings.base.take_if(|_| overwrite);
    let wording = change.wording.clone();
    if change.settings.fields.is_empty() && change.edits.is_empty() {
        return Err(Failure::usage("there is nothing to change. Give at least one setting, such as --budget").into());
    }
    if targets.has_selector() {
        of_no_other(&change.settings.spec.name)?;
    }
    let client = common.client()?;
    say_notes(&client, &change.settings, output).await?;
    let names = if targets.has_selector() {
        let is_open =
            |campaign: &v1::Campaign| matches!(campaign.state(), CampaignState::Active | CampaignState::Paused);
        targets.selected(&client, is_open, output).await?
    } else {
        let in_file = &change.settings.spec.name;
        match names.len() {
            0 => vec![name_of_one(None, in_file)?],
            _ => names.into_iter().map(|name| name_of_one(Some(name), in_file)).collect::<Result<Vec<_>, _>>()?,
        }
    };
    if !yes && !targets.dry_run {
        postponed::confirm(postponed::warning(&change.postponed(&client, &names, output).await?), output).await?;
    }
    if is_one && !targets.dry_run {
        let (updated, notes) = match force {
            true => change.force(&client, &names[0], output, yes).await?,
            false => change.make(&client, &names[0]).await?,
        };
        warn(output, &notes);
        warn(output, &updated.warnings);
        let text = described(&client, updated.campaign.as_ref(), output).await;
        output.result(&updated, |updated| {
            let mut lines = vec![text];
            lines
                .extend(changes::lines(&updated.changes, &wording).iter().map(|line| format!("changed        {line}")));
            lines.join("\n")
        })?;
        return Ok(ExitCode::SUCCESS);
    }
    let dry_run = targets.dry_run;
    let beyond_credit = if dry_run { change.refused_together(&client, &names, output).await? } else { BTreeMap::new() };
    let act = move |name: String| {
        let client = client.clone();
        let change = change.clone();
        let refusal = beyond_credit.get(&name).cloned();
        async move {
            if let Some(why) = refusal {
                return Err(Failure::new(REFUSED, why).into());
            }
            let changes = if dry_run {
                change.check(&client, &name).await?
            } else {
                let (updated, _) = change.make(&client, &name).await?;
                // Other warnings would repeat for every campaign, but these concern what the former owner is billed.
                if updated.changes.iter().any(|change| change.field == "owner") {
                    warn(output, &Vec::from_iter(updated.warnings.iter().map(|warning| format!("{name}: {warning}"))));
                }
                updated.changes
            };
            let mut lines = changes::lines(&changes, &change.wording);
            let is_postponed = postponed::is_postponed(&changes, time::now_ms());
            lines.extend(is_postponed.then(|| "warning: the running campaign stops until its new start".to_owned()));
            let result = if lines.is_empty() { "unchanged".to_owned() } else { lines.join("; ") };
            anyhow::Ok(Done { result, is_change: !lines.is_empty() })
        }
    };
    bulk::run(names, dry_run, &wording, output, act).await
}

/// The name on the command line or in the file. Settings of one campaign don't replace another's by mistake.
fn name_of_one(typed: Option<String>, in_file: &str) -> Result<String, Failure> {
    match typed {
        Some(name) if !in_file.is_empty() && name != in_file => {
            Err(Failure::usage(format!("the file names the campaign {in_file:?}, not {name:?}")))
        }
        Some(name) => Ok(name),
        None if !in_file.is_empty() => Ok(in_file.to_owned()),
        None => Err(Failure::usage(NO_NAME)),
    }
}

/// The settings of one campaign must not become those of many by mistake.
fn of_no_other(in_file: &str) -> Result<(), Failure> {
    match in_file {
        "" => Ok(()),
        name => Err(Failure::usage(format!(
            "the file has the settings of {name:?}, and this command would copy them to other campaigns. If you want \
             that, use a JSON file without a name. To give each campaign its own settings, use `andante campaign \
             import --update`"
        ))),
    }
}

impl Change {
    /// The request for a campaign, and what is to be removed from its lists but is not there.
    async fn request(&self, client: &Client, name: &str) -> anyhow::Result<(v1::UpdateCampaignRequest, Vec<String>)> {
        let Settings { mut spec, fields: mut paths, base, local, .. } = self.settings.clone();
        let mut etag = self.etag.clone();
        let mut notes = Vec::new();
        if !self.edits.is_empty() {
            let campaign = client.get_campaign(name).await?;
            let current = campaign.spec.unwrap_or_default();
            let edits = self.edits.with_ids_for_isrcs(client, &current.track_ids).await;
            notes = edits.apply(&current, &mut spec, &mut paths).map_err(|why| Failure::new(REFUSED, why))?;
            if etag.is_empty() {
                etag = campaign.etag;
            }
        }
        if !local.is_empty() {
            let zone = match paths.iter().any(|path| path == "time_zone") {
                true => spec.time_zone.clone(),
                false => client.get_campaign(name).await?.spec.unwrap_or_default().time_zone,
            };
            local.apply(Ok(if zone.is_empty() { "UTC" } else { &zone }), &mut spec)?;
        }
        spec.name = name.to_owned();
        let update_mask = Some(prost_types::FieldMask { paths });
        let request_id = self.request_id.clone();
        Ok((
            v1::UpdateCampaignRequest {
                request_id,
                spec: Some(spec),
                update_mask,
                etag,
                base,
                accepted_loss_micros: None,
                batch_id: self.batch_id.clone(),
            },
            notes,
        ))
    }

    /// Makes it. A change of lists is made from what is there: again, if that has changed meanwhile.
    async fn make(&self, client: &Client, name: &str) -> anyhow::Result<(v1::UpdateCampaignResponse, Vec<String>)> {
        let may_repeat = !self.edits.is_empty() && self.etag.is_empty();
        let mut tries = 0;
        loop {
            tries += 1;
            let (request, notes) = self.request(client, name).await?;
            match client.update_campaign(request).await {
                Err(error) if may_repeat && tries < TRIES && is_stale(&error) => {}
                answered => return Ok((answered.map_err(|error| Failure::from(error).worded(&self.wording))?, notes)),
            }
        }
    }

    /// The running campaigns whose start it would move into the future. A campaign that cannot be checked is left out,
    /// because the change itself reports why.
    async fn postponed(&self, client: &Client, names: &[String], output: Output) -> anyhow::Result<Vec<String>> {
        if !self.settings.fields.iter().any(|field| field == "start_ms") {
            return Ok(Vec::new());
        }
        let check = |name: String| {
            let client = client.clone();
            let change = self.clone();
            async move { anyhow::Ok(postponed::is_postponed(&change.check(&client, &name).await?, time::now_ms())) }
        };
        let found = each(names, output, check).await?;
        Ok(names
            .iter()
            .zip(found)
            .filter(|(_, found)| matches!(found, Ok(true)))
            .map(|(name, _)| name.clone())
            .collect())
    }

    /// Makes it, even if late plays are lost.
    async fn force(
        &self,
        client: &Client,
        name: &str,
        output: Output,
        yes: bool,
    ) -> anyhow::Result<(v1::UpdateCampaignResponse, Vec<String>)> {
        let (request, notes) = self.request(client, name).await?;
        let update = async |micros| {
            client
                .update_campaign(v1::UpdateCampaignRequest { accepted_loss_micros: Some(micros), ..request.clone() })
                .await
        };
        let updated = super::force::confirmed(output, yes, update).await?;
        Ok((updated.map_err(|error| Failure::from(error).worded(&self.wording))?, notes))
    }

    /// What it would change.
    async fn check(&self, client: &Client, name: &str) -> anyhow::Result<Vec<FieldChange>> {
        let mut result = import::check(client, vec![self.as_import(client, name).await?]).await?;
        match result.failures.pop() {
            Some(failure) => Err(Failure::new(REFUSED, self.wording.import_failure(&failure)).into()),
            None => Ok(result.changes.pop().map_or_else(Vec::new, |change| change.changes)),
        }
    }

    /// Checks the campaigns in common calls, in which their new budgets add up against their owners' credit. Returns the
    /// reason for each campaign that is refused.
    async fn refused_together(
        &self,
        client: &Client,
        names: &[String],
        output: Output,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let as_import = |name: String| {
            let client = client.clone();
            let change = self.clone();
            async move { change.as_import(&client, &name).await }
        };
        let campaigns: Vec<_> = each(names, output, as_import).await?.into_iter().flatten().collect();
        let mut refused = BTreeMap::new();
        for part in campaigns.chunks(CHECKED_AT_ONCE) {
            for failure in import::check(client, part.to_vec()).await?.failures {
                refused.insert(failure.name.clone(), self.wording.import_failure(&failure));
            }
        }
        Ok(refused)
    }

    /// The same change as the record of an import, which a node can check without making it.
    async fn as_import(&self, client: &Client, name: &str) -> anyhow::Result<v1::ImportCampaignsRequest> {
        // An import would create a campaign that is not there.
        client.get_campaign(name).await?;
        let (request, _) = self.request(client, name).await?;
        Ok(v1::ImportCampaignsRequest {
            spec: request.spec,
            given: request.update_mask,
            update: true,
            base: request.base,
        })
    }
}

fn is_stale(error: &CallError) -> bool {
    let details = error.status().map(|status| status.get_error_details());
    details.is_some_and(|details| details.error_info().is_some_and(|info| info.reason == reason::STALE_ETAG))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_another_campaign_are_refused() {
        assert_eq!(name_of_one(Some("a".into()), "a"), Ok("a".to_owned()));
        assert_eq!(name_of_one(Some("a".into()), ""), Ok("a".to_owned()));
        assert_eq!(name_of_one(None, "a"), Ok("a".to_owned()));
        let error = name_of_one(Some("c".into()), "other").unwrap_err().to_string();
        assert_eq!(error, "the file names the campaign \"other\", not \"c\"");
        assert!(name_of_one(None, "").is_err());
        assert_eq!(of_no_other(""), Ok(()));
        assert!(of_no_other("a").unwrap_err().to_string().contains("the settings of \"a\""));
    }
}
