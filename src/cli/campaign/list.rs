//! `andante campaign list`, and which campaigns other commands read.

use std::collections::HashSet;

use clap::builder::RangedU64ValueParser;
use serde::Serialize;

use super::standing;
use crate::{
    connect::Common,
    look::{self, in_line},
    output::Output,
    time, typed,
};
use andante_api::v1::{self, Campaign, CampaignOrder, CampaignPhase, CampaignState};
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
pub(crate) struct Filter {
    /// Include only campaigns whose name, display name or owner contains this text, in any case.
    #[arg(long, value_name = "TEXT", value_parser = typed::filter)]
    pub(crate) search: Option<String>,
    /// Include only the campaigns of this owner.
    #[arg(long, value_parser = typed::filter)]
    pub(crate) owner: Option<String>,
    /// Include only campaigns that contain this track.
    #[arg(long, value_name = "ID", value_parser = typed::filter)]
    pub(crate) track: Option<String>,
    /// Include only campaigns with this label, written as `key` or `key=value`.
    #[arg(long, value_parser = typed::label_filter)]
    pub(crate) label: Option<String>,
    /// Include only campaigns in this state.
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) state: Option<State>,
    /// Include only campaigns for which `campaign list` shows exactly this state.
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) phase: Option<CampaignPhase>,
}

/// Every word that an output uses for a campaign's state. `list` shows the phase, and `export` the stored state.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum State {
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
    /// The stored state and the phase that the word stands for.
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

impl Filter {
    fn phases(&self) -> impl Iterator<Item = CampaignPhase> {
        self.phase.into_iter().chain(self.state.and_then(|state| state.parts().1))
    }

    /// The request for the first page.
    pub(crate) fn request(&self) -> v1::ListCampaignsRequest {
        v1::ListCampaignsRequest {
            search: self.search.clone().unwrap_or_default(),
            owner: self.owner.clone().unwrap_or_default(),
            track_id: self.track.clone().unwrap_or_default(),
            label: self.label.clone().unwrap_or_default(),
            state: self.state.map_or(CampaignState::Unspecified, |state| state.parts().0).into(),
            phase: self.phases().next().unwrap_or_default().into(),
            ..Default::default()
        }
    }

    /// Checks the filters that a node of an earlier release ignores.
    fn admits(&self, campaign: &Campaign) -> bool {
        let Some(spec) = &campaign.spec else { return false };
        let is_found = |search: &String| {
            let texts = [&spec.name, &spec.display_name, &spec.owner];
            texts.iter().any(|text| text.to_lowercase().contains(&search.to_lowercase()))
        };
        self.track.iter().all(|track| spec.track_ids.contains(track))
            && self.search.iter().all(is_found)
            && self.phases().all(|phase| phase == campaign.phase())
    }
}

/// Campaigns page by page, by default in the order of their names.
pub(super) struct Pages<'a> {
    client: &'a Client,
    filter: Filter,
    /// The order to ask for. After the first page it is the one that the cluster uses.
    order: CampaignOrder,
    /// `None`: the last page was read.
    page_token: Option<String>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a Client, filter: Filter) -> Self {
        Self { client, filter, order: CampaignOrder::Name, page_token: Some(String::new()) }
    }

    /// The next campaigns, about as many as asked for. There may be none, because servers cut large pages and older
    /// ones ignore some filters. `None`: there are no more.
    pub(super) async fn next(&mut self, count: usize) -> anyhow::Result<Option<Vec<Campaign>>> {
        let Some(page_token) = self.page_token.take() else { return Ok(None) };
        let may_be_short = self.filter.phases().next().is_some() || self.filter.search.is_some();
        let count = if may_be_short { PAGE_SIZE } else { u32::try_from(count).unwrap_or(PAGE_SIZE) };
        let (page_size, order) = (count.clamp(1, PAGE_SIZE), self.order.into());
        let request = v1::ListCampaignsRequest { page_size, page_token, order, ..self.filter.request() };
        let page = self.client.list_campaigns(request).await?;
        self.order = page.order();
        self.page_token = Some(page.next_page_token).filter(|token| !token.is_empty());
        Ok(Some(page.campaigns.into_iter().filter(|campaign| self.filter.admits(campaign)).collect()))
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
    if is_sorted {
        pages.order = CampaignOrder::Behind;
    }
    let mut ranked = HashSet::new();
    // A cluster below feature level 4 cannot rank, so all its campaigns are read and sorted here.
    while (campaigns.len() < kept || is_sorted && pages.order != CampaignOrder::Behind)
        && let Some(mut page) = pages.next(if is_sorted { PAGE_SIZE as usize } else { kept - campaigns.len() }).await?
    {
        bar.inc(page.len() as u64);
        if pages.order == CampaignOrder::Behind {
            // A campaign that delivers between two pages may be on both.
            page.retain(|campaign| ranked.insert(campaign.spec.as_ref().map(|spec| spec.name.clone())));
        }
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
pub(crate) fn progress(campaign: &Campaign) -> (u64, u64) {
    let ledger = campaign.ledger.unwrap_or_default();
    match campaign.spec.as_ref().map_or(0, |spec| spec.goal_plays) {
        0 => (ledger.settled_micros, campaign.planned_micros()),
        _ => (ledger.billed, campaign.planned_plays),
    }
}

/// The share of its plan that a running campaign has delivered. It is infinite for any other campaign, and for one
/// whose plan has not reached its first delivery yet.
pub(crate) fn share_of_plan(campaign: &Campaign) -> f64 {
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
