//! Plays one market with the recommended set-up at several limits on listener cost, and makes a page of the results.

use andante_files::value::{money_text, percent, rounded_micros};
use andante_machine::sort::SharedSort as _;
use andante_status::setup::{FREQUENCY_CAP, LISTENER_COST_LIMIT};
use askama::Template;
use serde::Serialize;

use super::{CampaignResult, Options, run};
use crate::chart::{BLUE, Chart, Curve};

const LIMITS: [f64; 5] = [0.0025, 0.005, LISTENER_COST_LIMIT, 0.02, 0.04];
/// The page explains a listener cost that is more than this many times its limit.
const EXCEEDED_ABOVE: f64 = 1.2;
/// It also explains a delivery below the second share while less than the first share of the highest limit is used.
const UNUSED_BELOW: f64 = 0.5;
const SHORT_BELOW: f64 = 0.9;

/// The results at all limits.
#[derive(Debug, Serialize)]
pub struct Sweep {
    requests: u64,
    limits: Vec<AtLimit>,
    /// The limit at which the page lists the campaigns.
    cost_limit: f64,
    /// What the results rest on besides the files.
    pub assumptions: Vec<String>,
}

#[derive(Debug, Serialize)]
struct AtLimit {
    cost_limit: f64,
    listener_cost: f64,
    revenue_micros: u64,
    /// The billed share of all budgets.
    delivered: f64,
    billed: u64,
    net_gain: i64,
    outsiders_loss: f64,
    overspend_micros: u64,
    campaigns: Vec<CampaignResult>,
}

#[derive(Template)]
#[template(path = "market/sweep.html")]
struct Page<'a> {
    sweep: &'a Sweep,
    /// Each with its title and its explanation.
    charts: [(&'static str, &'static str, String); 4],
    limit: String,
    campaigns: Vec<[String; 7]>,
}

impl Sweep {
    /// The length of a slate if the options give none.
    pub const SLATE_LENGTH: u32 = 10;
    /// The titles of [`Sweep::rows`].
    pub const COLUMNS: [&str; 7] =
        ["limit", "listener cost", "revenue", "delivery", "billed plays", "net gain", "other artists' loss"];

    /// The usual limits, and that of the options.
    pub fn limits(options: &Options) -> Vec<f64> {
        let mut limits = Vec::from_iter(LIMITS.into_iter().chain(options.cost_limit));
        limits.shared_sort_by(f64::total_cmp);
        limits.dedup();
        limits
    }

    /// Plays the market once for each limit.
    ///
    /// # Errors
    /// The traffic is too thin for any campaign.
    pub fn play(given: &Options) -> anyhow::Result<Self> {
        let cost_limit = given.cost_limit.unwrap_or(LISTENER_COST_LIMIT);
        let mut sweep = Self { requests: 0, limits: Vec::new(), cost_limit, assumptions: assumptions(given) };
        let slate_length = given.slate_length.or(Some(Self::SLATE_LENGTH));
        let options = Options { slate_length, frequency_cap: FREQUENCY_CAP, optimum_slates: 0, ..given.clone() };
        for cost_limit in Self::limits(given) {
            let report = run(&Options { cost_limit: Some(cost_limit), ..options.clone() })?;
            let found = report.allocation;
            sweep.requests = report.requests;
            sweep.limits.push(AtLimit {
                cost_limit,
                listener_cost: found.listener_cost,
                revenue_micros: found.campaigns.iter().map(|campaign| campaign.revenue_micros).sum(),
                delivered: report.utilisation[2],
                billed: report.billed,
                net_gain: found.net_gain,
                outsiders_loss: found.outsiders_loss,
                overspend_micros: report.overspend_micros,
                campaigns: found.campaigns,
            });
        }
        if sweep.limits.iter().any(|at| at.listener_cost > EXCEEDED_ABOVE * at.cost_limit) {
            let why = "The nodes begin without a measurement, and these requests are too few for them to settle at each limit.";
            sweep.assumptions.push(why.to_owned());
        }
        let highest = sweep.limits.last();
        if highest.is_some_and(|at| at.listener_cost < UNUSED_BELOW * at.cost_limit && at.delivered < SHORT_BELOW) {
            let why = "Budgets stay unspent although listener cost is far below the highest limit. Another limit is in the \
                       way: the displaced share, the campaigns' caps, or how often their tracks come near a slate.";
            sweep.assumptions.push(why.to_owned());
        }
        Ok(sweep)
    }

    /// Whether any budget was exceeded.
    pub fn is_overspent(&self) -> bool {
        self.limits.iter().any(|at| at.overspend_micros > 0)
    }

    /// One row for each limit.
    pub fn rows(&self) -> Vec<[String; 7]> {
        let row = |at: &AtLimit| {
            [
                percent::<2>(at.cost_limit),
                percent::<2>(at.listener_cost),
                money_text(rounded_micros(at.revenue_micros)),
                percent::<1>(at.delivered),
                at.billed.to_string(),
                at.net_gain.to_string(),
                percent::<1>(at.outsiders_loss),
            ]
        };
        self.limits.iter().map(row).collect()
    }

    /// A complete page.
    ///
    /// # Errors
    /// A chart could not be drawn.
    pub fn html(&self) -> anyhow::Result<String> {
        let chart = |name: &'static str, value: fn(&AtLimit) -> f64| {
            let points = Vec::from_iter(self.limits.iter().map(|at| (100.0 * at.cost_limit, value(at))));
            let x_max = points.last().map_or(1.0, |(x, _)| *x);
            let curves = vec![Curve { points, colour: BLUE, name }];
            Chart { x_name: "limit on listener cost (%)", x_max, curves, ..Chart::default() }.linear(name)
        };
        let charts = [
            (
                "Revenue",
                "The campaigns pay this much for these requests.",
                chart("revenue", |at| at.revenue_micros as f64 / 1e6)?,
            ),
            ("Delivery", "This share of all budgets is spent.", chart("delivery (%)", |at| 100.0 * at.delivered)?),
            (
                "Net gain",
                "The campaigns' tracks get this many more plays than without promotion.",
                chart("plays", |at| at.net_gain as f64)?,
            ),
            (
                "Other artists' loss",
                "Tracks without a campaign lose this share of their streams.",
                chart("loss (%)", |at| 100.0 * at.outsiders_loss)?,
            ),
        ];
        let listed = self.limits.iter().filter(|at| at.cost_limit == self.cost_limit).flat_map(|at| &at.campaigns);
        let row = |of: &CampaignResult| {
            [
                of.name.clone(),
                of.popularity.name().to_owned(),
                of.plays.to_string(),
                of.billed.to_string(),
                percent::<1>(of.delivered),
                of.net_gain.to_string(),
                money_text(of.revenue_micros),
            ]
        };
        Ok(Page { sweep: self, charts, limit: percent::<2>(self.cost_limit), campaigns: listed.map(row).collect() }
            .render()?)
    }
}

fn assumptions(given: &Options) -> Vec<String> {
    let all = [
        given
            .slate_length
            .is_none()
            .then(|| format!("A slate has {} tracks. Give your own number with --slate-length.", Sweep::SLATE_LENGTH)),
        Some(format!(
            "Promotion displaces at most {} of the slates' unprotected tracks, whatever the limit on listener cost. Change \
             that with --displaced-share-limit.",
            percent::<0>(given.displaced_share_limit)
        )),
        Some(format!(
            "A campaign without a frequency cap of its own reaches a listener at most {FREQUENCY_CAP} times a day."
        )),
        Some("Every placement gets its last report, and promotion does not change the later requests.".to_owned()),
    ];
    all.into_iter().flatten().collect()
}
