//! Plays a market in which campaigns of all sizes compete for listeners. Some of them promote the same tracks.
//!
//! Callers send a hundred candidates in each request. They get a finished slate. Each surface has its own scale of relevance.
//!
//! - `world` generates the campaigns, the requests and the outcomes, or takes them from a `recording`.
//!   `survey` draws the campaigns.
//! - `situation` makes labels and rankers depart from the ideal.
//! - `shocks` disturb requests and reports after a calm `history`, and `resilience` judges the result.
//! - `visit` is the caller's side: it builds slates from the candidates. A `final_stage` is a caller's own model.
//! - `offline` plays them in simulated time, on the `cluster` and the `auction` that stand in for the nodes.
//! - `record` holds what the callers saw, and `report` sums it up. `allocation` compares the slates with those without
//!   promotion, and with the `optimum`. `sweep` compares several limits on listener cost.

mod allocation;
mod auction;
mod cluster;
mod final_stage;
mod history;
mod offline;
mod optimum;
mod record;
mod recording;
mod report;
mod resilience;
mod shocks;
mod situation;
mod survey;
mod sweep;
mod visit;
mod world;

use std::sync::{Arc, atomic::AtomicU64};

use andante_campaign::{listener_cost::DISPLACED_SHARE_DEFAULT, traffic::HOUR_MS};

pub use allocation::{Allocation, CampaignResult, ListenerShare, PopularityClass, SurfaceResult};
pub use offline::run;
pub use recording::{
    COLUMN_NAMES, Columns, Contents, Naming, RECORDING_BYTES_MAX, Recording, RequestReader, SHEET_CAMPAIGNS_MAX,
};
pub use report::{Exchange, HourShare, Lost, OptIns, Progress, Report, SizeClass};
pub use resilience::Resilience;
pub use shocks::{Batches, FewerPlays, ReportOrder, Shocks, Stall};
pub use situation::Situation;
pub use survey::Popularity;
pub use sweep::Sweep;

/// The start of an offline market: a Monday, 00:00 UTC.
pub const START_MS: u64 = 1_704_067_200_000;
/// The length of a day.
pub const DAY_MS: u64 = 24 * HOUR_MS;

/// The shortest flight.
pub const FLIGHT_MIN_MS: u64 = 10_000;
/// The longest flight.
pub const FLIGHT_MAX_MS: u64 = 31 * DAY_MS;

/// What the cluster knows of the market's week before the flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum KnownWeek {
    /// Expect a typical week, as a cluster's first campaign does.
    Typical,
    /// Expect the market's own hourly traffic, as if earlier campaigns had seen it.
    Learned,
}

/// The options of a market.
#[derive(Clone, Debug)]
pub struct Options {
    /// Campaigns.
    pub campaigns: usize,
    /// The plays that the smallest and the largest budget pay for. By default they depend on the traffic.
    pub plays: Option<[u64; 2]>,
    /// The length of all flights. Traffic is even in a flight that is shorter than a day.
    pub flight_ms: u64,
    /// The hold time and the delays of outcomes are divided by this, so that a short flight can stand for a long one.
    pub speed: u64,
    /// The requests of the whole flight.
    pub requests: u64,
    /// What an offline cluster knows of the market's week at the start.
    pub known_week: KnownWeek,
    /// From the middle on, callers' relevance is this many times higher.
    pub rescale: f64,
    /// The nodes of an offline cluster. Each request goes to a random one, and the first one runs the actors.
    pub nodes: usize,
    /// How callers report their placements.
    pub reports: Reports,
    /// The share of the tracks that listeners skip nine times in ten. If it is above 0, they skip the others once in ten.
    pub disliked: f64,
    /// Whether every second campaign halves its price in the middle of the flight.
    pub edits: bool,
    /// Whether the first request has no relevance for promoted tracks, and a hundred later ones have extreme relevances.
    pub odd_input: bool,
    /// The length of the callers' slates.
    pub slate_length: u32,
    /// Whether budgets have all sizes, each with as many tracks as it needs, and some campaigns come in equal pairs. By
    /// default, a campaign has one or two tracks of its own, from the head, the middle or the tail.
    pub all_sizes: bool,
    /// Whether the first candidates of each recorded request are the caller's own slate.
    pub own_slates: bool,
    /// The share of a recording's slates whose listener gets to the promoted tracks.
    pub reached: f64,
    /// Callers ask that candidates down to this rank are not promoted.
    pub organic_depth: u32,
    /// After each slate, a visit ends with a chance of one in this number. It has at most five slates.
    pub slates: f64,
    /// The limit on listener cost in an offline cluster.
    pub cost_limit: Option<f64>,
    /// The limit on the displaced share that comes with it.
    pub displaced_share_limit: f64,
    /// Whether an offline cluster keeps campaigns from displacing each other's tracks.
    pub protects_rivals: bool,
    /// How labels or rankers depart from the ideal.
    pub situation: Option<Situation>,
    /// Whether rankers with a final stage send its finished slate, instead of giving it the scores.
    pub calls_last: bool,
    /// What disturbs the market. Its budgets then need at most a quarter of their opportunities.
    pub shocks: Option<Shocks>,
    /// The share of the artists that are opted in, in an offline cluster. An artist has five tracks.
    pub opt_ins: f64,
    /// All budgets are multiplied by this.
    pub demand: f64,
    /// Each campaign's daily cap, as a multiple of its budget for an average day.
    pub daily_cap: Option<f64>,
    /// The daily frequency cap of the campaigns that have none of their own, or 0.
    pub frequency_cap: u32,
    /// Whether each request to an offline cluster carries its listener's history.
    pub sends_history: bool,
    /// The share of the plays that are reported late, after two days on average. If it is above 0, the campaigns have the
    /// longest late window.
    pub late: f64,
    /// The delay of all other reports. From the hold time on, the campaigns have the longest late window too. By
    /// default it differs from play to play.
    pub report_after_ms: Option<u64>,
    /// The relevances of a tenth of the listeners are multiplied by this.
    pub listener_scale: f64,
    /// The optimum is computed from at most about this many slates.
    pub optimum_slates: u64,
    /// Real requests to play instead of generated ones. They decide the flight and the number of requests.
    pub recording: Option<Arc<Recording>>,
    /// Counts the requests that an offline market has played.
    pub played: Arc<AtomicU64>,
    /// Seed of everything.
    pub seed: u64,
}

/// How callers report their placements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Reports {
    /// Most reports come when the track ends, some after half an hour, and some never.
    Mixed,
    /// Every placement gets a last report when its track ends, or is released.
    Complete,
    /// Callers report streams and skips, but no report is marked as the last one, and nothing is released.
    NeverReleased,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            campaigns: 240,
            plays: None,
            flight_ms: DAY_MS,
            speed: 1,
            requests: 150_000,
            known_week: KnownWeek::Learned,
            rescale: 1.0,
            nodes: 1,
            opt_ins: 0.0,
            reports: Reports::Mixed,
            disliked: 0.0,
            edits: false,
            odd_input: false,
            slate_length: 10,
            all_sizes: false,
            own_slates: false,
            reached: 1.0,
            organic_depth: 0,
            slates: 1.0,
            cost_limit: None,
            displaced_share_limit: DISPLACED_SHARE_DEFAULT,
            protects_rivals: true,
            situation: None,
            calls_last: false,
            shocks: None,
            demand: 1.0,
            daily_cap: None,
            frequency_cap: 0,
            sends_history: false,
            late: 0.0,
            report_after_ms: None,
            listener_scale: 1.0,
            optimum_slates: 20_000,
            recording: None,
            played: Arc::default(),
            seed: 1,
        }
    }
}
