//! The reads that nodes send to each other.

use std::sync::Arc;

use andante_base::rpc::Pool;
use andante_router::peer::v1;
use prost::Message as _;

use crate::reports::CampaignView;

/// A read, as nodes send it to each other.
#[derive(Debug, Clone)]
pub enum Read {
    /// The campaign with this name.
    Campaign(String),
    /// Its pacing.
    Pacing(String),
    /// The conditions for its delivery.
    Checklist(String),
    /// The lowest budget to which it can be cut.
    LowestBudget(String),
    /// A page of campaigns from several shards.
    List(v1::ListCampaigns),
    /// A campaign's change log.
    Changes(v1::ReadChanges),
    /// The opt-in parts of opt-ins in one shard.
    OptInParts(v1::ReadOptInParts),
    /// One shard's part of a report.
    Report(v1::ReadReport),
    /// The next rows of one shard's feed.
    Feed(v1::ReadFeed),
    /// One shard's part of the track register.
    Register(v1::ReadRegister),
    /// The decisions that a node has recorded for a reader.
    Decisions(v1::TakeDecisions),
    /// A node's counts for forecasts.
    Counts(v1::ReadCounts),
    /// Accounts of one shard.
    Accounts(v1::ReadAccounts),
    /// What has become of a write request.
    EarlierReply(v1::ReadEarlierReply),
}

impl Read {
    /// The read that another node asks for, unless its kind is unknown.
    pub fn from_wire(request: v1::ReadCampaignsRequest) -> Option<Self> {
        use v1::read_campaigns_request::Read as Wire;
        Some(match request.read? {
            Wire::Campaign(name) => Read::Campaign(name),
            Wire::Pacing(name) => Read::Pacing(name),
            Wire::Checklist(name) => Read::Checklist(name),
            Wire::LowestBudget(name) => Read::LowestBudget(name),
            Wire::Changes(changes) => Read::Changes(changes),
            Wire::OptInParts(opt_in_parts) => Read::OptInParts(opt_in_parts),
            Wire::Report(report) => Read::Report(report),
            Wire::Feed(feed) => Read::Feed(feed),
            Wire::Register(tracks) => Read::Register(tracks),
            Wire::Decisions(take) => Read::Decisions(take),
            Wire::Counts(counts) => Read::Counts(counts),
            Wire::Accounts(accounts) => Read::Accounts(accounts),
            Wire::EarlierReply(request) => Read::EarlierReply(request),
            Wire::List(list) => Read::List(list),
        })
    }

    /// The pool in which the read takes its place when another node asks for it.
    pub fn pool(&self) -> Pool {
        if matches!(
            self,
            Read::List(_)
                | Read::Report(_)
                | Read::OptInParts(_)
                | Read::Counts(_)
                | Read::Register(v1::ReadRegister { list: Some(_), .. })
        ) {
            Pool::PeerScans
        } else {
            Pool::PeerReads
        }
    }

    pub(super) fn to_wire(&self) -> v1::ReadCampaignsRequest {
        use v1::read_campaigns_request::Read as Wire;
        let read = match self {
            Read::Campaign(name) => Wire::Campaign(name.clone()),
            Read::Pacing(name) => Wire::Pacing(name.clone()),
            Read::Checklist(name) => Wire::Checklist(name.clone()),
            Read::LowestBudget(name) => Wire::LowestBudget(name.clone()),
            Read::Changes(changes) => Wire::Changes(changes.clone()),
            Read::OptInParts(opt_in_parts) => Wire::OptInParts(opt_in_parts.clone()),
            Read::Report(report) => Wire::Report(report.clone()),
            Read::Feed(feed) => Wire::Feed(feed.clone()),
            Read::Register(tracks) => Wire::Register(tracks.clone()),
            Read::Decisions(take) => Wire::Decisions(take.clone()),
            Read::Counts(counts) => Wire::Counts(counts.clone()),
            Read::Accounts(accounts) => Wire::Accounts(accounts.clone()),
            Read::EarlierReply(request) => Wire::EarlierReply(request.clone()),
            Read::List(list) => Wire::List(list.clone()),
        };
        v1::ReadCampaignsRequest { read: Some(read) }
    }
}

pub(super) fn view_to_wire(view: CampaignView) -> v1::CampaignView {
    let CampaignView { campaign, open_allowances, explanation, planned_micros, attention } = view;
    let attention = attention.map(|attention| attention.encode_to_vec());
    let campaign = Arc::unwrap_or_clone(campaign);
    v1::CampaignView { campaign: Some(campaign), open_allowances, explanation, planned_micros, attention }
}

pub(super) fn view_from_wire(view: v1::CampaignView) -> Option<CampaignView> {
    let v1::CampaignView { campaign, open_allowances, explanation, planned_micros, attention } = view;
    let attention = attention.and_then(|bytes| andante_api::v1::Attention::decode(bytes.as_slice()).ok());
    Some(CampaignView { campaign: Arc::new(campaign?), open_allowances, explanation, planned_micros, attention })
}
