//! `andante campaign list`, and which campaigns other commands read.

use clap::builder::RangedU64ValueParser;
use comfy_table::CellAlignment;
use serde::Serialize;

use super::standing;
use crate::{
    connect::Common,
    look::{self, in_line},
    output::Output,
    time, typed,
};
use andante_api::v1::{self, Campaign, CampaignPhase, CampaignState};
use andante_client::Client;

/// Campaigns read per page.
const PAGE_SIZE: u32 = 500;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    filter: Filter,
    /// The largest number of campaigns to list.
    #[arg(long, default_value_t = 1_000, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    #[command(flatten)]
    pub(super) common: Common,
}

/// Which campaigns.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct Filter {
    /// Include only the campaigns of this owner.
    #[arg(long, default_value = "", hide_default_value = true, value_parser = typed::text)]
    pub(super) owner: String,
    /// Include only campaigns with this label, written as `key` or `key=value`.
    #[arg(long, value_parser = typed::label_filter)]
    pub(super) label: Option<String>,
    /// Include only campaigns in this state.
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) state: Option<State>,
    /// Include only campaigns for which `campaign list` shows exactly this state.
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) phase: Option<CampaignPhase>,
}

/// Every word that an output uses for a campaign's state. `list` shows the phase, and `export` the stored state.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum State {
    /// Not paused, ended or being deleted.
    Active,
    /// Active, but the start time has not come yet.
    Scheduled,
    /// Active, between the start and end times, and with budget left.
    Running,
    /// Active, but the whole budget has been billed.
    Exhausted,
    /// Past the end time.
    Finished,
    /// Paused, even if the end time has passed.
    Paused,
    /// Ended permanently with `campaign end`.
    Ended,
    /// Being deleted.
    Deleting,
}

impl State {
    /// The stored state that the node can filter by, and the phase that is left to check here.
    fn parts(self) -> (CampaignState, Option<CampaignPhase>) {
        match self {
            Self::Active => (CampaignState::Active, None),
            Self::Scheduled => (CampaignState::Active, Some(CampaignPhase::Scheduled)),
            Self::Running => (CampaignState::Active, Some(CampaignPhase::Running)),
            Self::Exhausted => (CampaignState::Active, Some(CampaignPhase::Exhausted)),
            Self::Finished => (CampaignState::Unspecified, Some(CampaignPhase::Finished)),
            Self::Paused => (CampaignState::Paused, None),
            Self::Ended => (CampaignState::Ended, None),
            Self::Deleting => (CampaignState::Deleting, None),
        }
    }
}

/// Campaigns page by page, in the order of their names.
pub(super) struct Pages<'a> {
    client: &'a Client,
    filter: Filter,
    /// `None`: the last page was read.
    page_token: Option<String>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a Client, filter: Filter) -> Self {
        Self { client, filter, page_token: Some(String::new()) }
    }

    /// The next campaigns, about as many as asked for: servers cut large pages, and a phase is only known once a
    /// campaign is read, so that there may be none. `None`: there are no more.
    pub(super) async fn next(&mut self, count: usize) -> anyhow::Result<Option<Vec<Campaign>>> {
        let Some(page_token) = self.page_token.take() else { return Ok(None) };
        let Filter { owner, label, state, phase } = &self.filter;
        let (state, phase_of_state) = state.map_or((CampaignState::Unspecified, None), State::parts);
        let phases: Vec<CampaignPhase> = phase.iter().copied().chain(phase_of_state).collect();
        let count = if phases.is_empty() { u32::try_from(count).unwrap_or(PAGE_SIZE) } else { PAGE_SIZE };
        let request = v1::ListCampaignsRequest {
            page_size: count.clamp(1, PAGE_SIZE),
            page_token,
            owner: owner.clone(),
            label: label.clone().unwrap_or_default(),
            state: state.into(),
        };
        let page = self.client.list_campaigns(request).await?;
        self.page_token = Some(page.next_page_token).filter(|token| !token.is_empty());
        Ok(Some(page.campaigns.into_iter().filter(|c| phases.iter().all(|phase| *phase == c.phase())).collect()))
    }
}

/// Runs it.
pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let client = args.common.client()?;
    let mut pages = Pages::new(&client, args.filter);
    let mut campaigns = Vec::new();
    let bar = look::bar(args.common.json, None, "{spinner} {pos} campaigns {elapsed}");
    // One more than the limit tells whether there are more.
    while campaigns.len() <= args.limit
        && let Some(page) = pages.next(args.limit.saturating_add(1) - campaigns.len()).await?
    {
        bar.inc(page.len() as u64);
        campaigns.extend(page);
    }
    bar.finish_and_clear();
    let more = campaigns.len() > args.limit;
    campaigns.truncate(args.limit);
    if more {
        output.note(format_args!(
            "the list stops after {}. Raise --limit to see more",
            look::counted(args.limit as u64, "campaign")
        ));
    }
    #[derive(Serialize)]
    struct Listed {
        campaigns: Vec<Campaign>,
        more: bool,
    }
    output.result(&Listed { campaigns, more }, |listed| table(&listed.campaigns))
}

fn table(campaigns: &[Campaign]) -> String {
    let mut table = look::table(["name", "owner", "state", "budget", "settled", "reserved", "billed", "flight ends"]);
    let decimals = look::decimals(campaigns.iter().flat_map(|campaign| {
        let ledger = campaign.ledger.unwrap_or_default();
        [campaign.spec.as_ref().map_or(0, |spec| spec.budget_micros), ledger.settled_micros, ledger.open_micros]
    }));
    let money = |micros| look::money_in_column(micros, decimals);
    for campaign in campaigns {
        let (spec, ledger) = (campaign.spec.clone().unwrap_or_default(), campaign.ledger.unwrap_or_default());
        table.add_row([
            in_line(&spec.name).into_owned(),
            in_line(&spec.owner).into_owned(),
            standing(campaign.phase(), campaign.state()),
            money(spec.budget_micros),
            money(ledger.settled_micros),
            money(ledger.open_micros),
            ledger.billed.to_string(),
            time::show(spec.end_ms),
        ]);
    }
    for column in 3..=6 {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::tests::campaign;

    #[test]
    fn campaigns_are_listed_in_a_table() {
        insta::assert_snapshot!(table(&[campaign()]), @"
        ┌────────────────────────────────────────────────────────────────────────────────────────────┐
        │ name         owner   state     budget   settled   reserved   billed   flight ends          │
        ╞════════════════════════════════════════════════════════════════════════════════════════════╡
        │ summer-hit   label   RUNNING    50.00      1.24       0.26       62   2026-01-02T00:00:00Z │
        └────────────────────────────────────────────────────────────────────────────────────────────┘
        ");
    }

    #[test]
    fn the_state_filter_knows_every_word_that_an_output_shows() {
        use clap::ValueEnum as _;
        for phase in CampaignPhase::value_variants() {
            let word = standing(*phase, CampaignState::Active);
            let (state, checked) = State::from_str(&word, true).expect("is known").parts();
            assert!(checked == Some(*phase) || crate::json::name(state) == word, "{word}");
        }
        for state in CampaignState::value_variants() {
            assert_eq!(State::from_str(&crate::json::name(state), true).map(State::parts), Ok((*state, None)));
        }
    }

    #[test]
    fn an_owner_can_t_write_over_the_table() {
        let mut campaign = campaign();
        campaign.spec.as_mut().expect("it has settings").owner = "a\n\u{1b}[2K".into();
        let shown = table(&[campaign]);
        assert!(shown.contains("a\\u000a\\u001b[2K") && shown.lines().count() == 5, "{shown}");
    }
}
