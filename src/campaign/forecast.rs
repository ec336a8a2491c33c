//! Predicts the plays that promotion can deliver, from the requests that the nodes have counted.
//!
//! 1. Each node keeps [`ForecastCounts`]. A row says how often a track was a candidate, and which boost it needed to enter the
//!    slate. Beside the rows, the node keeps the candidates of a few hundred requests.
//! 2. The node that makes a forecast pools the counts of all nodes as [`Evidence`].
//! 3. [`predict`] takes each campaign's supply from the rows. It then replays the sampled requests with all campaigns'
//!    boosts, until every campaign meets its goal or its limit, and the ceilings meet the limits on listener cost.
//!
//! The rows are exact enough for a single rare track, but they cannot show what campaigns do to each other. The replay
//! shows that, but it has too few requests for a single track. The rows are therefore counted against the cutoff
//! *without* promotion, and the replay says which share of each band still wins. The counts then stay valid when
//! campaigns begin and end.

mod campaign;
mod counts;
mod evidence;
mod grid;
mod model;
mod repeats;
mod replay;
mod row;
mod solve;
mod supply;
mod table;

pub use self::{
    campaign::{Bidder, Bystander, Campaign, Market, Question, market_code},
    counts::{ForecastCounts, Request, request_weight},
    evidence::Evidence,
    model::{Answer, Interval, Limit, Outlook, Prediction, REQUESTS_MIN, TrackPrediction, predict},
    row::ROW_BYTES,
    table::PARTS,
};

#[cfg(test)]
mod tests;
