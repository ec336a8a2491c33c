//! Answers requests for slates and for offers. Both pass through the same stages, and `run` joins them.
//!
//! | stage | module | what it does |
//! |---|---|---|
//! | bids | `local`, `scoring` | Asks the cell of each campaign that has one of the `candidates`. |
//! | contest | `winners` | Picks the winners. It changes nothing, so it can run again after a refusal. |
//! | tokens | `take` | Gets a token for each winner of a slate. Offers get a signed quote instead. |
//! | measurement | `measure` | Counts the final result for pacing, listener cost, forecasts and the decision log. |
//! | reply | `slate_reply`, `score_reply` | Makes the response, and changes nothing. |
//!
//! `fanout` asks other nodes for the bids that this node lacks, and `for_peers` answers such calls for bids.

mod call;
mod candidates;
mod coverage;
mod explain;
mod fanout;
mod for_peers;
mod forecast_counts;
mod funnel;
mod given_history;
mod local;
mod log_records;
mod measure;
mod odds;
mod run;
mod runs;
mod score_reply;
mod scoring;
mod slate;
mod slate_reply;
mod take;
mod winners;
mod wire;

pub use self::call::{ScoreCall, SlateCall};
