//! Answers requests for slates and for scores. `run` takes each kind of request through its stages.
//!
//! | stage | module | what it does |
//! |---|---|---|
//! | bids | `local`, `scoring` | Asks the cell of each campaign that has one of the `candidates`. Scores need no more. |
//! | contest | `winners` | Picks the winners. It changes nothing, so it can run again after a refusal. |
//! | tokens | `take` | Gets a token for each winner. |
//! | measurement | `measure` | Counts the final result for pacing, listener cost, forecasts and the decision log. |
//! | reply | `slate_reply` | Makes the response, and changes nothing. |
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
mod model_calls;
mod odds;
mod organic;
mod run;
mod runs;

mod scoring;

mod slate_reply;
mod take;
mod winners;
mod wire;

pub use self::{
    call::SlateCall,
    model_calls::{FinishCall, ScoresCall},
};
