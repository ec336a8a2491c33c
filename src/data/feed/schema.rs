//! The columns of the three tables. `src/docs/sql/schema.sql` lists them for users.

use std::{borrow::Cow, sync::Arc};

use andante_api::v1::{BidRecord, ClaimRecord, DecisionReason, DecisionRecord, FeedRow, FeedRowKind as Kind};
use jiff::civil;

use crate::{
    layout,
    table::{
        Column::{Boolean, Date, Double, Integer, Json, Money, Text, Timestamp},
        Table,
    },
};

pub(crate) static FEED: Table<FeedRow> = Table {
    name: layout::FEED,
    columns: &[
        ("shard", Integer(|row| number(row.shard))),
        ("position", Integer(|row| number(row.position))),
        ("kind", Text(|row| Some(short(row.kind().as_str_name(), "FEED_ROW_KIND_").to_lowercase().into()))),
        ("recorded_at", Timestamp(|row| number(row.at_ms))),
        ("campaign", Text(|row| text(&row.campaign))),
        ("incarnation", Integer(|row| number(of_campaign(row)?.incarnation))),
        ("owner", Text(|row| text(&row.owner))),
        ("counts_plays", Boolean(|row| Some(of_campaign(row)?.counts_plays))),
        ("amount", Money(|row| Some(of_money(row)?.amount_micros))),
        ("amount_micros", Integer(|row| Some(of_money(row)?.amount_micros))),
        ("plays", Integer(|row| Some(of_money(row)?.plays))),
        ("settled_micros", Integer(|row| number(of_campaign(row)?.settled_micros))),
        ("credited_micros", Integer(|row| number(of_campaign(row)?.credited_micros))),
        ("price_micros", Integer(|row| number(of_token(row)?.price_micros))),
        ("allowance", Integer(|row| number(of_token(row)?.allowance))),
        ("sequence", Integer(|row| number(of_token(row)?.sequence))),
        ("listener", Text(|row| text(&row.listener))),
        ("track_id", Text(|row| text(&row.track_id))),
        ("surface", Text(|row| text(&row.surface))),
        ("market", Text(|row| text(&row.market))),
        ("arm", Integer(|row| number(of_token(row)?.arm))),
        ("issued_at", Timestamp(|row| unless_zero(row.issued_ms))),
        ("day", Date(|row| days_since_1970(&row.day))),
        ("event", Text(|row| text(&row.event))),
        ("stream_ms", Integer(|row| unless_zero(row.stream_ms))),
        ("late", Boolean(|row| Some(of_token(row)?.late))),
        ("hold_out", Boolean(|row| Some(of_token(row)?.hold_out))),
        ("reason", Text(|row| text(&row.reason))),
        ("author", Text(|row| text(&row.author))),
        (
            "changes",
            Json(|row| {
                Some(
                    serde_json::to_string(&of(row, &[Kind::Change, Kind::Account, Kind::Rights])?.changes).ok()?.into(),
                )
            }),
        ),
        ("until_position", Integer(|row| number(of(row, &[Kind::Gap])?.until_position))),
        ("placement_id", Text(|row| text(&row.placement_id))),
        ("labels", Text(|row| Some(serde_json::to_string(&described(row)?.labels).ok()?.into()))),
        ("display_name", Text(|row| text(&row.display_name))),
        ("time_zone", Text(|row| text(&row.time_zone))),
        ("entry_id", Text(|row| text(&row.entry_id))),
    ],
};

pub(crate) static DECISIONS: Table<DecisionRow> = Table {
    name: "decisions",
    columns: &[
        ("decision_id", Text(|row| text(&row.request.decision_id))),
        ("decided_at", Timestamp(|row| number(row.request.at_ms))),
        ("request_id", Text(|row| text(&row.request.request_id))),
        ("listener", Text(|row| text(&row.request.listener))),
        ("surface", Text(|row| text(&row.request.surface))),
        ("market", Text(|row| text(&row.request.market))),
        ("model", Text(|row| text(&row.request.model))),
        ("arm", Integer(|row| number(row.request.arm))),
        ("mode", Text(|row| text(&row.request.mode))),
        ("candidate", Integer(|row| number(row.candidate))),
        ("track_id", Text(|row| text(row.request.track_ids.get(row.candidate)?))),
        ("relevance", Double(|row| row.request.relevances.get(row.candidate).copied())),
        ("campaign", Text(|row| text(&row.bid()?.campaign))),
        ("incarnation", Integer(|row| number(row.bid()?.incarnation))),
        ("owner", Text(|row| text(&row.bid()?.owner))),
        ("reason", Text(|row| text(short(row.bid()?.reason().as_str_name(), "DECISION_REASON_")))),
        ("score", Double(|row| Some(row.bid().filter(|bid| has_score(bid))?.score))),
        ("score_without_randomness", Double(|row| Some(row.bid()?.score_without_randomness))),
        ("relevance_needed", Double(|row| Some(row.bid()?.relevance_needed))),
        ("price_micros", Integer(|row| number(row.bid()?.price_micros))),
        ("offer_id", Text(|row| text(&row.bid()?.offer_id))),
        ("allowance", Integer(|row| unless_zero(row.bid()?.allowance.into()))),
        ("sequence", Integer(|row| number(row.bid().filter(|bid| bid.allowance != 0)?.sequence))),
        ("placement_id", Text(|row| text(&row.bid()?.placement_id))),
        ("cutoff", Double(|row| row.bid()?.cutoff)),
        ("boost_needed", Double(|row| row.bid()?.boost_needed)),
        ("probability", Double(|row| row.bid()?.probability)),
    ],
};

pub(crate) static CLAIMS: Table<ClaimRecord> = Table {
    name: "claims",
    columns: &[
        ("claimed_at", Timestamp(|row| number(row.at_ms))),
        ("offer_id", Text(|row| text(&row.offer_id))),
        ("listener", Text(|row| text(&row.listener))),
        ("campaign", Text(|row| text(&row.campaign))),
        ("incarnation", Integer(|row| number(row.incarnation))),
        ("track_id", Text(|row| text(&row.track_id))),
        ("status", Text(|row| text(short(row.status().as_str_name(), "CLAIM_STATUS_")))),
        ("hold_out", Boolean(|row| Some(row.hold_out))),
        ("allowance", Integer(|row| unless_zero(row.allowance.into()))),
        ("sequence", Integer(|row| number(row.sequence).filter(|_| row.allowance != 0))),
        ("placement_id", Text(|row| text(&row.placement_id))),
        ("measures_lift", Boolean(|row| Some(row.measures_lift))),
        ("hold_out_share", Double(|row| Some(row.hold_out_share).filter(|share| *share > 0.0))),
    ],
};

/// One candidate of a request, with the decision of one campaign if any contains the candidate.
pub(crate) struct DecisionRow {
    request: Arc<DecisionRecord>,
    candidate: usize,
    bid: Option<usize>,
}

impl DecisionRow {
    /// The rows of a request, in the order of its candidates.
    pub(crate) fn all_of(request: DecisionRecord) -> Vec<Self> {
        let request = Arc::new(request);
        let row = |candidate, bid| Self { request: Arc::clone(&request), candidate, bid };
        let mut has_bid = vec![false; request.track_ids.len()];
        let mut rows = Vec::new();
        for (number, bid) in request.bids.iter().enumerate() {
            if let Some(has_bid) = has_bid.get_mut(bid.candidate as usize) {
                *has_bid = true;
            }
            rows.push(row(bid.candidate as usize, Some(number)));
        }
        rows.extend((0..has_bid.len()).filter(|candidate| !has_bid[*candidate]).map(|candidate| row(candidate, None)));
        rows.sort_by_key(|row| row.candidate);
        rows
    }

    fn bid(&self) -> Option<&BidRecord> {
        self.request.bids.get(self.bid?)
    }
}

fn has_score(bid: &BidRecord) -> bool {
    matches!(bid.reason(), DecisionReason::Promoted | DecisionReason::Outbid | DecisionReason::NoSlot)
}

fn of<'a>(row: &'a FeedRow, kinds: &[Kind]) -> Option<&'a FeedRow> {
    kinds.contains(&row.kind()).then_some(row)
}

fn of_campaign(row: &FeedRow) -> Option<&FeedRow> {
    (!matches!(row.kind(), Kind::Gap | Kind::Adjustment | Kind::Account | Kind::Rights)).then_some(row)
}

fn described(row: &FeedRow) -> Option<&FeedRow> {
    (!row.time_zone.is_empty()).then_some(row)
}

fn of_money(row: &FeedRow) -> Option<&FeedRow> {
    of(row, &[Kind::Opening, Kind::Billing, Kind::Reversal, Kind::Adjustment])
}

fn of_token(row: &FeedRow) -> Option<&FeedRow> {
    of(row, &[Kind::Billing, Kind::Reversal, Kind::Unfunded, Kind::Outcome])
}

fn number(value: impl TryInto<i64>) -> Option<i64> {
    value.try_into().ok()
}

fn unless_zero(value: u64) -> Option<i64> {
    number(value).filter(|value| *value != 0)
}

fn text(value: &str) -> Option<Cow<'_, str>> {
    (!value.is_empty()).then_some(value.into())
}

/// The name of an enum's value without the prefix that all its values share.
fn short(name: &'static str, prefix: &str) -> &'static str {
    name.strip_prefix(prefix).unwrap_or(name)
}

fn days_since_1970(day: &str) -> Option<i32> {
    let day: civil::Date = day.parse().ok()?;
    Some((day - civil::date(1970, 1, 1)).get_days())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_candidate_has_a_row_for_each_campaign_or_one_without() {
        let bid = |candidate, campaign: &str| BidRecord { candidate, campaign: campaign.into(), ..Default::default() };
        let rows = DecisionRow::all_of(DecisionRecord {
            track_ids: ["a", "b", "c"].map(String::from).into(),
            bids: vec![bid(1, "spring"), bid(1, "summer")],
            ..Default::default()
        });
        let rows: Vec<_> = rows.iter().map(|row| (row.candidate, row.bid().map(|bid| &*bid.campaign))).collect();
        assert_eq!(rows, [(0, None), (1, Some("spring")), (1, Some("summer")), (2, None)]);
    }

    #[test]
    fn a_day_is_counted_from_1970() {
        assert_eq!(["1970-01-02", "2027-03-14", ""].map(days_since_1970), [Some(1), Some(20_891), None]);
    }
}
