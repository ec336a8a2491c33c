//! Selects campaigns, reads them page by page, and compares them with their plans.

use andante_api::v1::{self, Attention, Campaign, CampaignOrder, CampaignPhase, CampaignState};
use andante_campaign::explain::{LostReason, Pace};
use andante_client::Client;
use andante_formats::value::fold;

use crate::typed;

/// Campaigns read per page.
pub const PAGE_SIZE: u32 = 500;

/// Which campaigns.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Filter {
    /// Include only campaigns whose name, display name or owner contains this text. Case and accents do not matter.
    #[arg(long, value_name = "TEXT", value_parser = typed::filter)]
    pub search: Option<String>,
    /// Include only the campaigns of this owner.
    #[arg(long, value_parser = typed::filter)]
    pub owner: Option<String>,
    /// Include only campaigns that contain this track.
    #[arg(long, value_name = "ID", value_parser = typed::filter)]
    pub track: Option<String>,
    /// Include only campaigns with this tag, written as `key` or `key=value`.
    #[arg(long = "tag", value_name = "TAG", value_parser = typed::label_filter)]
    pub label: Option<String>,
    /// Include only campaigns in this state.
    #[arg(long, value_enum, ignore_case = true)]
    pub state: Option<State>,
    /// Whether the campaigns that carry opt-ins are included. Only `campaign list` offers that.
    #[arg(skip)]
    pub with_opt_ins: bool,
}

/// Every word that an output uses for a campaign's state. `list` shows the phase, and `export` the stored state.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum State {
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
    pub fn parts(self) -> (CampaignState, Option<CampaignPhase>) {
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
    fn phase(&self) -> Option<CampaignPhase> {
        self.state.and_then(|state| state.parts().1)
    }

    /// The request for the first page.
    pub fn request(&self) -> v1::ListCampaignsRequest {
        v1::ListCampaignsRequest {
            search: self.search.clone().unwrap_or_default(),
            owner: self.owner.clone().unwrap_or_default(),
            track_id: self.track.clone().unwrap_or_default(),
            label: self.label.clone().unwrap_or_default(),
            state: self.state.map_or(CampaignState::Unspecified, |state| state.parts().0).into(),
            phase: self.phase().unwrap_or_default().into(),
            with_opt_ins: self.with_opt_ins,
            ..Default::default()
        }
    }

    /// Checks the filters that a node of an earlier release ignores.
    fn admits(&self, campaign: &Campaign) -> bool {
        let Some(spec) = &campaign.spec else { return false };
        let is_found = |search: &String| {
            let texts = [&spec.name, &spec.display_name, &spec.owner];
            texts.iter().any(|text| fold(text).contains(&fold(search)))
        };
        self.track.iter().all(|track| spec.track_ids.contains(track))
            && self.search.iter().all(is_found)
            && self.phase().is_none_or(|phase| phase == campaign.phase())
    }
}

/// Campaigns page by page, by default in the order of their names.
pub struct Pages<'a> {
    client: &'a Client,
    filter: Filter,
    /// The order to ask for. After the first page it is the one that the cluster uses.
    pub order: CampaignOrder,
    /// Like `order`, for whether the highest values come first.
    pub descending: bool,
    /// Whether only the campaigns that need attention are read.
    pub needs_attention: bool,
    /// `None`: the last page was read.
    page_token: Option<String>,
}

impl<'a> Pages<'a> {
    /// Begins at the first page, without making a call yet.
    pub fn new(client: &'a Client, filter: Filter) -> Self {
        Self {
            client,
            filter,
            order: CampaignOrder::Name,
            descending: false,
            needs_attention: false,
            page_token: Some(String::new()),
        }
    }

    /// The next campaigns, about as many as asked for. There may be none, because servers cut large pages and older
    /// ones ignore some filters. `None`: there are no more.
    pub async fn next(&mut self, count: usize) -> anyhow::Result<Option<Vec<Campaign>>> {
        let Some(page_token) = self.page_token.take() else { return Ok(None) };
        let may_be_short = self.filter.phase().is_some() || self.filter.search.is_some();
        let count = if may_be_short { PAGE_SIZE } else { u32::try_from(count).unwrap_or(PAGE_SIZE) };
        let page_size = count.clamp(1, PAGE_SIZE);
        let order = self.order.into();
        let descending = self.descending;
        let request = v1::ListCampaignsRequest {
            page_size,
            page_token,
            order,
            descending,
            needs_attention: self.needs_attention,
            ..self.filter.request()
        };
        let page = self.client.list_campaigns(request).await?;
        (self.order, self.descending) = (page.order(), page.descending);
        self.page_token = Some(page.next_page_token).filter(|token| !token.is_empty());
        Ok(Some(page.campaigns.into_iter().filter(|campaign| self.filter.admits(campaign)).collect()))
    }
}

/// What a campaign has delivered and what it should have, in micros or in plays.
pub fn progress(campaign: &Campaign) -> (u64, u64) {
    let ledger = campaign.ledger.unwrap_or_default();
    match counts_plays(campaign) {
        false => (ledger.settled_micros, campaign.planned_micros()),
        true => (ledger.billed, campaign.planned_plays),
    }
}

/// Whether a campaign's amounts are plays, because it has a goal or carries an opt-in.
pub fn counts_plays(campaign: &Campaign) -> bool {
    campaign.opt_in_artist.is_some() || campaign.spec.as_ref().is_some_and(|spec| spec.goal_plays > 0)
}

/// How a campaign compares with its plan. It is `None` unless the campaign is running and the node knows its plan.
/// Placements that wait for their reports count as delivered, as they do for pacing.
pub fn pace(campaign: &Campaign) -> Option<Pace> {
    let (delivered, planned) = progress(campaign);
    let spec = campaign.spec.as_ref()?;
    let awaits = [LostReason::AwaitsOutcomes, LostReason::AwaitsFirstReport].map(LostReason::text);
    let is_awaited = awaits.contains(&&*campaign.explanation) && campaign.attention.is_none();
    let delivered = if is_awaited { delivered.max(planned) } else { delivered };
    let budget = spec.budget_micros.max(spec.goal_plays);
    let has_plan = (campaign.planned_micros.is_some() || planned > 0) && campaign.opt_in_artist.is_none();
    (has_plan && campaign.phase() == CampaignPhase::Running)
        .then(|| Pace::of(delivered, planned, spec.price_micros, budget))
}

/// The verdict on a campaign that `campaign explain`, the console's badges and its pages all give.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Verdict<'a> {
    /// The campaign is in the list of those that need attention. That goes before its pace.
    NeedsAttention(&'a Attention),
    /// The campaign is running, and has a plan.
    Paced(Pace),
    /// Only the campaign's phase can be told.
    Unplanned,
}

/// Judges a campaign.
pub fn verdict(campaign: &Campaign) -> Verdict<'_> {
    match (&campaign.attention, pace(campaign)) {
        (Some(attention), _) => Verdict::NeedsAttention(attention),
        (None, Some(pace)) => Verdict::Paced(pace),
        (None, None) => Verdict::Unplanned,
    }
}

/// A node's explanation of a campaign. If the campaign is ahead of its plan, the text says that first.
pub fn explanation(of_node: &str, pace: Option<Pace>) -> String {
    match (pace, of_node) {
        (Some(Pace::Ahead), "") => "it is ahead of its plan".to_owned(),
        (Some(Pace::Ahead), _) => format!("it is ahead of its plan; {of_node}"),
        _ => of_node.to_owned(),
    }
}
