//! `andante campaign list`, and which campaigns other commands read.

use clap::builder::RangedU64ValueParser;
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
    /// The order of the list.
    #[arg(long, value_enum, ignore_case = true, default_value = "name")]
    sort: Order,
    /// The largest number of campaigns to list.
    #[arg(long, default_value_t = 1_000, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Order {
    /// By name.
    Name,
    /// The running campaigns that have delivered the smallest share of their plan come first, each with the reason.
    Behind,
}

/// Which campaigns.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct Filter {
    /// Include only the campaigns of this owner.
    #[arg(long, value_parser = typed::filter)]
    pub(super) owner: Option<String>,
    /// Include only campaigns that contain this track.
    #[arg(long, value_name = "ID", value_parser = typed::filter)]
    pub(super) track: Option<String>,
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
        let Filter { owner, track, label, state, phase } = &self.filter;
        let (state, phase_of_state) = state.map_or((CampaignState::Unspecified, None), State::parts);
        let phases: Vec<CampaignPhase> = phase.iter().copied().chain(phase_of_state).collect();
        let count = if phases.is_empty() { u32::try_from(count).unwrap_or(PAGE_SIZE) } else { PAGE_SIZE };
        let request = v1::ListCampaignsRequest {
            page_size: count.clamp(1, PAGE_SIZE),
            page_token,
            owner: owner.clone().unwrap_or_default(),
            track_id: track.clone().unwrap_or_default(),
            label: label.clone().unwrap_or_default(),
            state: state.into(),
        };
        let page = self.client.list_campaigns(request).await?;
        self.page_token = Some(page.next_page_token).filter(|token| !token.is_empty());
        // A node of an earlier release ignores the track.
        let has_track =
            |c: &Campaign| track.iter().all(|track| c.spec.iter().any(|spec| spec.track_ids.contains(track)));
        Ok(Some(
            page.campaigns
                .into_iter()
                .filter(|c| has_track(c) && phases.iter().all(|phase| *phase == c.phase()))
                .collect(),
        ))
    }
}

/// Runs it.
pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let client = args.common.client()?;
    let mut pages = Pages::new(&client, args.filter);
    let mut campaigns = Vec::new();
    let bar = look::bar(args.common.json, None, "{spinner} {pos} campaigns {elapsed}");
    // One more than the limit tells whether there are more.
    let (kept, is_sorted) = (args.limit.saturating_add(1), args.sort == Order::Behind);
    while (is_sorted || campaigns.len() < kept)
        && let Some(page) = pages.next(if is_sorted { PAGE_SIZE as usize } else { kept - campaigns.len() }).await?
    {
        bar.inc(page.len() as u64);
        campaigns.extend(page);
        if is_sorted {
            campaigns.sort_by(|one, other| share_of_plan(one).total_cmp(&share_of_plan(other)));
            campaigns.truncate(kept);
        }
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
    output.result(&Listed { campaigns, more }, |listed| table(&listed.campaigns, is_sorted))
}

/// What a campaign has delivered and what it should have, in micros or in plays.
fn progress(campaign: &Campaign) -> (u64, u64) {
    let ledger = campaign.ledger.unwrap_or_default();
    match campaign.spec.as_ref().map_or(0, |spec| spec.goal_plays) {
        0 => (ledger.settled_micros, campaign.planned_micros()),
        _ => (ledger.billed, campaign.planned_plays),
    }
}

/// The share of its plan that a running campaign has delivered. It is infinite for any other campaign, and for one
/// whose plan has not reached its first delivery yet.
fn share_of_plan(campaign: &Campaign) -> f64 {
    let ((delivered, planned), price) =
        (progress(campaign), campaign.spec.as_ref().map_or(0, |spec| spec.price_micros));
    let is_due = campaign.phase() == CampaignPhase::Running && planned >= price.max(1);
    if is_due { delivered as f64 / planned as f64 } else { f64::INFINITY }
}

fn table(campaigns: &[Campaign], explains: bool) -> String {
    let last = if explains { "explanation" } else { "flight ends" };
    let mut table =
        look::table(["name", "owner", "state", "budget", "settled", "planned", "of plan", "reserved", "billed", last]);
    let decimals = look::decimals(campaigns.iter().flat_map(|campaign| {
        let ledger = campaign.ledger.unwrap_or_default();
        [campaign.spec.as_ref().map_or(0, |spec| spec.budget_micros), ledger.settled_micros, ledger.open_micros]
    }));
    for campaign in campaigns {
        let (spec, ledger) = (campaign.spec.clone().unwrap_or_default(), campaign.ledger.unwrap_or_default());
        let ((delivered, planned), is_money) = (progress(campaign), spec.goal_plays == 0);
        let amount =
            |amount| if is_money { look::money_in_column(amount, decimals) } else { look::counted(amount, "play") };
        table.add_row([
            in_line(&spec.name).into_owned(),
            in_line(&spec.owner).into_owned(),
            standing(campaign.phase(), campaign.state()),
            amount(spec.budget_micros.max(spec.goal_plays)),
            amount(delivered),
            campaign.planned_micros.map_or_else(String::new, |_| amount(planned)),
            look::of_plan(delivered, if planned < spec.price_micros { 0 } else { planned }),
            if is_money { amount(ledger.open_micros) } else { String::new() },
            ledger.billed.to_string(),
            if explains { in_line(&campaign.explanation).into_owned() } else { time::show(spec.end_ms) },
        ]);
    }
    look::align_right(&mut table, 3..=8);
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::tests::campaign;

    #[test]
    fn campaigns_are_listed_in_a_table() {
        insta::assert_snapshot!(table(&[Campaign { planned_micros: Some(2_480_000), ..campaign() }], false), @"
        ┌────────────────────────────────────────────────────────────────────────────────────────────────────────────────┐
        │ name         owner   state     budget   settled   planned   of plan   reserved   billed   flight ends          │
        ╞════════════════════════════════════════════════════════════════════════════════════════════════════════════════╡
        │ summer-hit   label   RUNNING    50.00      1.24      2.48      50 %       0.26       62   2026-01-02T00:00:00Z │
        └────────────────────────────────────────────────────────────────────────────────────────────────────────────────┘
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
        let shown = table(&[campaign], false);
        assert!(shown.contains("a\\u000a\\u001b[2K") && shown.lines().count() == 5, "{shown}");
    }
}
