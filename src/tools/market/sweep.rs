//! Plays one market with the default settings at several limits on listener cost, and makes a page of the results.

mod answer;

use andante_base::settings::{FREQUENCY_CAP, LISTENER_COST_LIMIT};
use andante_formats::value::{money_text, percent, rounded_micros};
use askama::Template;
use serde::Serialize;

use super::{CampaignResult, Contents, Options, Report, run};
use crate::chart::{BLUE, Chart, Curve, ORANGE};

const LIMITS: [f64; 5] = [0.0025, 0.005, LISTENER_COST_LIMIT, 0.02, 0.04];
/// The page explains a listener cost that is more than this many times its limit.
const EXCEEDED_ABOVE: f64 = 1.2;
/// It also explains a delivery below the second share while less than the first share of the highest limit is used.
const UNUSED_BELOW: f64 = 0.5;
const SHORT_BELOW: f64 = 0.9;
/// For the low end of the revenue, half of the listeners leave within this many tracks. In real listening it takes twelve.
const HALF_LEAVE_WITHIN: f64 = 5.0;
/// Revenue gets a chart if its lowest value is below this share of its highest one.
const FLAT_FROM: f64 = 0.9;

/// The results at all limits.
#[derive(Debug, Serialize)]
pub struct Sweep {
    /// The result in a sentence, and then what can change it by much.
    pub answer: Vec<String>,
    /// What the files have had.
    pub read: Contents,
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
    /// The revenue if listeners leave early. It is `None` if the file's stream chances already allow for that.
    revenue_low_micros: Option<u64>,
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
    chart: Option<String>,
    limit: String,
    campaigns: Vec<[String; 7]>,
}

impl AtLimit {
    /// The revenue or its range, with this text between the two ends.
    fn revenue(&self, between: &str) -> String {
        let [low, high] = [self.low_micros(), self.revenue_micros].map(|micros| money_text(rounded_micros(micros)));
        if low == high { high } else { format!("{low}{between}{high}") }
    }

    fn low_micros(&self) -> u64 {
        self.revenue_low_micros.unwrap_or(self.revenue_micros)
    }
}

impl Sweep {
    /// The titles of [`Sweep::rows`].
    pub const COLUMNS: [&str; 7] =
        ["limit", "listener cost", "revenue", "delivery", "billed plays", "net gain", "other artists' loss"];

    /// How often [`Sweep::play`] plays the market.
    pub fn plays(options: &Options) -> usize {
        limits(options).len() * (1 + usize::from(reached_by_impatient(options).is_some()))
    }

    /// Plays the market for each limit. Without stream chances, it plays it again with listeners who leave early.
    ///
    /// # Errors
    /// The traffic is too thin for any campaign.
    pub fn play(given: &Options) -> anyhow::Result<Self> {
        let cost_limit = given.cost_limit.unwrap_or(LISTENER_COST_LIMIT);
        let read = given.recording.as_ref().map(|recording| recording.contents().clone()).unwrap_or_default();
        let assumptions = assumptions(given);
        let mut sweep = Self { answer: Vec::new(), read, requests: 0, limits: Vec::new(), cost_limit, assumptions };
        let options = Options { frequency_cap: FREQUENCY_CAP, optimum_slates: 0, ..given.clone() };
        for cost_limit in limits(given) {
            let options = Options { cost_limit: Some(cost_limit), ..options.clone() };
            let report = run(&options)?;
            let impatient =
                reached_by_impatient(given).map(|reached| run(&Options { reached, ..options })).transpose()?;
            let revenue_micros = revenue_micros(&report);
            let found = report.allocation;
            sweep.requests = report.requests;
            sweep.limits.push(AtLimit {
                cost_limit,
                listener_cost: found.listener_cost,
                revenue_micros,
                revenue_low_micros: impatient.as_ref().map(|low| self::revenue_micros(low).min(revenue_micros)),
                delivered: report.utilisation[2],
                billed: report.billed,
                net_gain: found.net_gain,
                outsiders_loss: found.outsiders_loss,
                overspend_micros: report.overspend_micros + impatient.map_or(0, |low| low.overspend_micros),
                campaigns: found.campaigns,
            });
        }
        sweep.answer = sweep.chosen().map(|at| answer::sentences(at, given)).unwrap_or_default();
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

    fn chosen(&self) -> Option<&AtLimit> {
        self.limits.iter().find(|at| at.cost_limit == self.cost_limit)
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
                at.revenue("–"),
                percent::<1>(at.delivered),
                at.billed.to_string(),
                at.net_gain.to_string(),
                percent::<1>(at.outsiders_loss),
            ]
        };
        self.limits.iter().map(row).collect()
    }

    /// The revenue against the limit, unless it is flat.
    fn chart(&self) -> anyhow::Result<Option<String>> {
        let revenues = || self.limits.iter().map(|at| at.revenue_micros as f64);
        if revenues().fold(f64::INFINITY, f64::min) >= FLAT_FROM * revenues().fold(0.0, f64::max) {
            return Ok(None);
        }
        let curve = |name, colour, micros: fn(&AtLimit) -> u64| {
            let points = self.limits.iter().map(|at| (100.0 * at.cost_limit, micros(at) as f64 / 1e6)).collect();
            Curve { points, colour, name }
        };
        let mut curves = vec![curve("revenue", BLUE, |at| at.revenue_micros)];
        if self.limits.iter().any(|at| at.low_micros() < at.revenue_micros) {
            curves.push(curve("if listeners leave early", ORANGE, AtLimit::low_micros));
        }
        let x_max = self.limits.last().map_or(1.0, |at| 100.0 * at.cost_limit);
        Chart { x_name: "limit on listener cost (%)", x_max, curves, ..Chart::default() }.linear("revenue").map(Some)
    }

    /// A complete page.
    ///
    /// # Errors
    /// The chart could not be drawn.
    pub fn html(&self) -> anyhow::Result<String> {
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
        let campaigns = self.chosen().iter().flat_map(|at| &at.campaigns).map(row).collect();
        Ok(Page { sweep: self, chart: self.chart()?, limit: percent::<2>(self.cost_limit), campaigns }.render()?)
    }
}

/// The usual limits, and that of the options.
fn limits(options: &Options) -> Vec<f64> {
    let mut limits = Vec::from_iter(LIMITS.into_iter().chain(options.cost_limit));
    limits.sort_by(f64::total_cmp);
    limits.dedup();
    limits
}

/// The share of impatient listeners who reach a slate's last track. It is `None` if the file's chances allow for that.
fn reached_by_impatient(options: &Options) -> Option<f64> {
    let earlier_tracks = f64::from(options.slate_length - 1);
    let lacks_chances = options.recording.as_ref().is_some_and(|recording| recording.lacks_chances);
    (lacks_chances && earlier_tracks > 0.0).then(|| HALF_LEAVE_WITHIN / (HALF_LEAVE_WITHIN + earlier_tracks))
}

fn revenue_micros(report: &Report) -> u64 {
    report.allocation.campaigns.iter().map(|campaign| campaign.revenue_micros).sum()
}

fn assumptions(given: &Options) -> Vec<String> {
    let all = [
        Some(format!("A slate has {} tracks. Change that with --slate-length.", given.slate_length)),
        Some(format!(
            "Promotion displaces at most {} of the slates' unprotected tracks, whatever the limit on listener cost. Change \
             that with --displaced-share-limit.",
            percent::<0>(given.displaced_share_limit)
        )),
        Some(format!(
            "A campaign without a frequency cap of its own reaches a listener at most {FREQUENCY_CAP} times a day."
        )),
        Some(match given.own_slates {
            true => "The first candidates of each request, in the order of the file, are your own slate.".to_owned(),
            false => {
                "A slate has the most relevant candidates. If the first candidates are your slate, add --own-slate."
                    .to_owned()
            }
        }),
        (given.demand == 1.0 && given.recording.as_ref().is_some_and(|recording| !recording.campaigns.is_empty()))
            .then(|| "The file has all of your traffic. If it is a sample of 1 %, add --demand 0.01.".to_owned()),
        Some("Every placement gets its last report, and promotion does not change the later requests.".to_owned()),
    ];
    all.into_iter().flatten().collect()
}
