//! Turns the state of campaigns into what their owners read. Nothing here writes, or calls another node.
//!
//! - [`report`] turns histories into the rows of reports and statements.
//! - [`explanation`] gives a campaign's phase, and says in one line why it lags.
//! - [`checks`] words every condition for a delivery.
//! - [`daily_cap`] finds a cap that is too low for its budget.

pub mod checks;
pub mod daily_cap;
pub mod explanation;
pub mod report;

use std::sync::Arc;

use andante_api::v1::Attention;
use andante_campaign::proto;

/// A campaign, as of one consistent read.
#[derive(Debug, Clone)]
pub struct CampaignView {
    /// Settings, state, ledger.
    pub campaign: Arc<proto::Campaign>,
    /// Open allowances.
    pub open_allowances: u32,
    /// Why it does not deliver as planned; empty if it does.
    pub explanation: String,
    /// What should have been billed by now.
    pub planned_micros: Option<u64>,
    /// Why somebody should look at it.
    pub attention: Option<Attention>,
}

impl CampaignView {
    /// A view that knows nothing about the campaign's delivery.
    pub(crate) fn plain(campaign: Arc<proto::Campaign>, explanation: &str) -> Self {
        Self {
            campaign,
            open_allowances: 0,
            explanation: explanation.to_owned(),
            planned_micros: None,
            attention: None,
        }
    }

    /// Whether the caller may see this campaign.
    pub fn is_visible_to(&self, caller: &proto::Caller) -> bool {
        self.campaign.spec.as_ref().is_some_and(|spec| caller.covers(&spec.owner))
    }
}

/// Pacing of a campaign, now.
#[derive(Debug, Clone)]
pub struct PacingView {
    /// The campaign.
    pub view: CampaignView,
    /// UTC milliseconds.
    pub now_ms: u64,
    /// What should be billed by now, micros.
    pub planned_micros: u64,
    /// The multiplier.
    pub mu: f64,
    /// Learned probability that a placement becomes billable.
    pub billable_share: f64,
    /// The learned ratio of placements to winning bids.
    pub claimed_share: f64,
    /// Money in open allowances that is not expected to be billed, micros.
    pub stranded_micros: u64,
}
