//! `andante campaign` pause, resume, end, delete.

use std::process::ExitCode;

use andante_api::v1::{self, Campaign, CampaignState};
use andante_client::{CallError, Client};
use andante_ui_shared::{
    campaign::lock,
    connect::Common,
    failure::{Failure, NOT_FOUND, REFUSED},
    look::money,
    output::Output,
    wording::Wording,
};

use super::{
    bulk::{self, Done, SELECTORS, Targets},
    force, show, standing,
};

/// The campaigns that a question names.
const NAMES_SHOWN: usize = 10;

/// A change of a campaign's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Pause,
    Resume,
    End,
    Delete,
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("names", |names| names.required_unless_present_any(SELECTORS)))]
pub(super) struct Args {
    #[command(flatten)]
    targets: Targets,
    #[command(flatten)]
    pub(super) common: Common,
}

/// The end of campaigns.
#[derive(Debug, clap::Args)]
pub(super) struct End {
    #[command(flatten)]
    pub(super) change: Args,
    /// Do not ask before ending several campaigns.
    #[arg(long, short)]
    pub(super) yes: bool,
}

/// A deletion.
#[derive(Debug, clap::Args)]
pub(super) struct Delete {
    #[command(flatten)]
    pub(super) change: Args,
    /// Do not ask before deleting several campaigns, or one that has billed or reserved money and has not been ended.
    /// Do not ask before giving up late plays either.
    #[arg(long, short)]
    yes: bool,
    /// Remove one campaign without waiting for its late windows. Its late plays are then never billed. The command names
    /// the loss and asks first. This needs the role `operator`.
    #[arg(long, conflicts_with = "dry_run")]
    force: bool,
}

pub(super) async fn delete(
    Delete { change, yes, force }: Delete,
    wording: &Wording,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let names = change.targets.named()?;
    let is_one = names.len() == 1 && !change.targets.dry_run;
    if force && !is_one {
        return Err(Failure::usage("--force needs the name of exactly one campaign").into());
    }
    if let Some(name) = names.first().filter(|_| is_one && !yes)
        && let Some(money) = existing(&change.common.client()?, name).await?.as_ref().and_then(at_stake)
        && !is_confirmed(output, &money).await?
    {
        return Err(money.into());
    }
    if force {
        let client = change.common.client()?;
        let Targets { etag, request_id, .. } = change.targets;
        let request =
            v1::DeleteCampaignRequest { name: names[0].clone(), etag, request_id, accepted_loss_micros: None };
        let delete = async |micros| {
            client
                .delete_campaign(v1::DeleteCampaignRequest { accepted_loss_micros: Some(micros), ..request.clone() })
                .await
        };
        show(output, force::confirmed(output, yes, delete).await??.campaign)?;
        return Ok(ExitCode::SUCCESS);
    }
    run(Verb::Delete, change, yes || is_one, wording, output).await
}

/// Runs it. With `yes`, neither money at stake nor the number of campaigns needs a confirmation.
pub(super) async fn run(
    verb: Verb,
    args: Args,
    yes: bool,
    wording: &Wording,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let Args { targets, common } = args;
    let names = targets.named()?;
    let client = common.client()?;
    let dry_run = targets.dry_run;
    let request_id = targets.request_id.clone();
    if let ([name], false) = (&names[..], dry_run) {
        show(output, verb.make(&client, name.clone(), targets.etag, request_id).await?)?;
        return Ok(ExitCode::SUCCESS);
    }
    // An operator's pause also locks the campaigns that their owner has paused.
    let locks = verb == Verb::Pause && lock::locks_pauses(&client).await?;
    let is_change = move |campaign: &Campaign| {
        verb.changes().contains(&campaign.state())
            || locks && campaign.state() == CampaignState::Paused && !campaign.pause_locked
    };
    let names = if names.is_empty() { targets.selected(&client, is_change, output).await? } else { names };
    if dry_run {
        check_right(&client).await?;
    }
    if matches!(verb, Verb::End | Verb::Delete) && names.len() > 1 && !yes && !dry_run {
        let (shown, more) = names.split_at(names.len().min(NAMES_SHOWN));
        let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
        let (does, question) = if verb == Verb::End { ("ends", "End them?") } else { ("deletes", "Delete them?") };
        let danger =
            format!("This {does} {} campaigns ({}{more}), which cannot be undone.", names.len(), shown.join(", "));
        output.approve(&danger, question).await?;
    }
    let change = move |name: String| {
        // Each campaign remembers its own requests: one id serves all.
        let client = client.clone();
        let request_id = request_id.clone();
        async move {
            if dry_run {
                let campaign = client.get_campaign(&name).await?;
                if matches!(verb, Verb::Resume | Verb::Delete) && lock::is_locked_for_caller(&client, &campaign).await?
                {
                    return Err(Failure::new(REFUSED, lock::LOCKED).into());
                }
                return Ok(Done { result: verb.check(&campaign, yes)?, is_change: is_change(&campaign) });
            }
            let before = existing(&client, &name).await?;
            if let Some(money) = before.as_ref().filter(|_| verb == Verb::Delete && !yes).and_then(at_stake) {
                return Err(money.into());
            }
            let campaign = verb.make(&client, name, String::new(), request_id).await?;
            let result = campaign.map_or_else(|| "deleted".to_owned(), |c| standing(c.phase(), c.state()));
            Ok(Done { result, is_change: before.as_ref().is_some_and(is_change) })
        }
    };
    bulk::run(names, dry_run, wording, output, change).await
}

/// Fails if the caller may not change campaigns. A dry run only reads them, so it would not notice that. Checking an
/// empty import needs the same role as a change does.
async fn check_right(client: &Client) -> Result<(), CallError> {
    client.check_import(v1::CheckImportRequest::default()).await.map(drop)
}

impl Verb {
    /// The states that it changes.
    fn changes(self) -> &'static [CampaignState] {
        match self {
            Self::Pause => &[CampaignState::Active],
            Self::Resume => &[CampaignState::Paused],
            Self::End => &[CampaignState::Active, CampaignState::Paused],
            Self::Delete => &[CampaignState::Active, CampaignState::Paused, CampaignState::Ended],
        }
    }

    /// The campaign afterwards; `None`: it is gone.
    async fn make(
        self,
        client: &Client,
        name: String,
        etag: String,
        request_id: String,
    ) -> Result<Option<Campaign>, CallError> {
        Ok(match self {
            Self::Pause => {
                let request = v1::PauseCampaignRequest { name, etag, request_id };
                client.pause_campaign(request).await?.campaign
            }
            Self::Resume => {
                let request = v1::ResumeCampaignRequest { name, etag, request_id };
                client.resume_campaign(request).await?.campaign
            }
            Self::End => {
                let request = v1::EndCampaignRequest { name, etag, request_id };
                client.end_campaign(request).await?.campaign
            }
            Self::Delete => {
                let request = v1::DeleteCampaignRequest { name, etag, request_id, accepted_loss_micros: None };
                client.delete_campaign(request).await?.campaign
            }
        })
    }

    /// What it would do to this campaign.
    fn check(self, campaign: &Campaign, yes: bool) -> anyhow::Result<String> {
        let state = campaign.state();
        let is_over = matches!(state, CampaignState::Ended | CampaignState::Deleting);
        if is_over && !(self == Self::Delete || (self == Self::End && state == CampaignState::Ended)) {
            return Err(Failure::new(REFUSED, "the campaign has ended or is being deleted").into());
        }
        if self == Self::Delete
            && !yes
            && let Some(money) = at_stake(campaign)
        {
            return Err(money.into());
        }
        let after = match self {
            Self::Pause => "PAUSED",
            Self::Resume => "ACTIVE",
            Self::End => "ENDED",
            Self::Delete => "deleted",
        };
        Ok(format!("{} -> {after}", standing(campaign.phase(), state)))
    }
}

/// The campaign, if it exists. A missing one is no error yet, because this very request may have deleted it earlier.
async fn existing(client: &Client, name: &str) -> Result<Option<Campaign>, Failure> {
    match client.get_campaign(name).await.map_err(Failure::from) {
        Err(failure) if failure.exit == NOT_FOUND => Ok(None),
        found => found.map(Some),
    }
}

/// Why a campaign should not be deleted without a confirmation: it has money, and it still runs.
fn at_stake(campaign: &Campaign) -> Option<Failure> {
    let name = campaign.spec.as_ref().map_or("", |spec| spec.name.as_str());
    let ledger = campaign.ledger.unwrap_or_default();
    let has_money = ledger.settled_micros > 0 || ledger.open_micros > 0;
    let is_over = matches!(campaign.state(), CampaignState::Ended | CampaignState::Deleting);
    (has_money && !is_over).then(|| {
        let billed = money(ledger.settled_micros);
        let open = money(ledger.open_micros);
        Failure::new(
            REFUSED,
            format!(
                "{name} has not been ended, and it has {billed} billed and {open} reserved. To stop it and keep it, \
                 run `andante campaign end {name}`. To delete it anyway, run `andante campaign delete {name} --yes`"
            ),
        )
    })
}

/// Asks on a terminal. Where nobody can answer it is not confirmed.
async fn is_confirmed(output: Output, money: &Failure) -> anyhow::Result<bool> {
    Ok(output.confirm(format!("{money}\nDelete it now?")).await? == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{CampaignSpec, Ledger};

    fn campaign(state: CampaignState, settled_micros: u64, open_micros: u64) -> Campaign {
        Campaign {
            spec: Some(CampaignSpec { name: "ep".into(), ..Default::default() }),
            ledger: Some(Ledger { settled_micros, open_micros, ..Default::default() }),
            state: state.into(),
            ..Default::default()
        }
    }

    #[test]
    fn money_is_only_at_stake_while_a_campaign_may_spend_more() {
        use CampaignState::{Active, Deleting, Ended, Paused};
        for (state, settled, open, expected) in [
            (Active, 0, 0, false),
            (Active, 1, 0, true),
            (Active, 0, 1, true),
            (Paused, 1, 0, true),
            (Ended, 1, 1, false),
            (Deleting, 1, 1, false),
        ] {
            let at_stake = at_stake(&campaign(state, settled, open));
            assert_eq!(at_stake.is_some(), expected, "{state:?} {settled} {open}");
        }
        let text = at_stake(&campaign(Active, 2_480_000, 200_000)).expect("it has money").to_string();
        assert!(text.contains("2.48 billed and 0.20 reserved") && text.contains("delete ep --yes"), "{text}");
    }

    #[test]
    fn a_trial_says_what_would_happen() {
        let of = |verb: Verb, state, yes| {
            let checked = verb.check(&campaign(state, 1, 0), yes);
            checked.map_err(|error| error.to_string().chars().take(20).collect::<String>())
        };
        let over = Err("the campaign has end".to_owned());
        assert_eq!(of(Verb::Pause, CampaignState::Active, false), Ok("ACTIVE -> PAUSED".to_owned()));
        assert_eq!(of(Verb::Resume, CampaignState::Ended, false), over);
        assert_eq!(of(Verb::End, CampaignState::Deleting, false), over);
        assert_eq!(of(Verb::Delete, CampaignState::Active, false), Err("ep has not been ende".to_owned()));
        assert_eq!(of(Verb::Delete, CampaignState::Active, true), Ok("ACTIVE -> deleted".to_owned()));
        assert_eq!(of(Verb::Delete, CampaignState::Ended, false), Ok("ENDED -> deleted".to_owned()));
    }
}
