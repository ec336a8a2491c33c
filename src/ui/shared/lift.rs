//! A lift report in words.

use super::look::{counted, money, percent};
use andante_api::v1::{GetLiftResponse, LiftEstimate, LiftGroup};

/// The advice for a campaign without hold-outs.
pub const HOW_TO_START: &str = "To measure lift, ask the ranker's team to hold out a share of the listeners, such as 10 %. \
                            The ranker states that share as `hold_out_share` in every request for a slate.";
const NO_STREAMS: &str = "No stream has been counted in either group. If the plays are reported hours later, give the \
                          campaign a late window. Without one, late reports are ignored.";
const TOO_FEW_LISTENERS: &str = "A campaign counts only once it has several promoted and several held-out listeners.";
const BIASED: &str = "Held-out listeners may have reached a frequency cap sooner than the others, which inflates the lift. \
                      That happened before version 0.9, and still does if the ranker's client library is older.";
/// From this many promoted placements on, a lack of streams is unlikely to be chance.
const NO_STREAMS_FROM: u64 = 100;

/// The parts of a lift report, which the command and the console lay out in their own ways.
pub struct Account {
    /// The results, as sentences.
    pub findings: Vec<String>,
    /// The promoted and the held-out listeners, each with the share that was streamed. It is empty if nothing was
    /// measured.
    pub groups: Vec<(&'static str, LiftGroup, String)>,
    /// What a reader must know to judge the results.
    pub remarks: Vec<String>,
}

impl Account {
    /// Puts an estimate into words. `subject` names what was measured.
    pub fn new(lift: &GetLiftResponse, subject: &str) -> Self {
        if lift.campaigns + lift.campaigns_left_out == 0 && lift.campaigns_biased > 0 {
            let findings = vec![format!("The lift of {subject} is unknown."), BIASED.to_owned()];
            return Self { findings, groups: Vec::new(), remarks: Vec::new() };
        }
        if lift.campaigns + lift.campaigns_left_out == 0 {
            let unknown = format!("The lift of {subject} is unknown, because no placement has been measured.");
            return Self { findings: vec![unknown], groups: Vec::new(), remarks: vec![HOW_TO_START.to_owned()] };
        }
        let [promoted, held_out] = [lift.promoted, lift.held_out].map(Option::unwrap_or_default);
        let has_no_streams = promoted.placements >= NO_STREAMS_FROM && promoted.streams + held_out.streams == 0;
        let findings = match &lift.estimate {
            _ if has_no_streams => vec![format!("The lift of {subject} is unknown."), NO_STREAMS.to_owned()],
            Some(estimate) => sentences(estimate, subject, &lift.currency),
            None => vec![format!("There is not enough data yet to estimate the lift of {subject}."), needed(lift)],
        };
        let groups = [("promoted", lift.promoted), ("held out", lift.held_out)].map(|(name, group)| {
            let group = group.unwrap_or_default();
            (name, group, percent::<1>(group.streams as f64 / group.placements.max(1) as f64))
        });
        let mut remarks = remarks(lift);
        if lift.campaigns_biased > 0 {
            remarks
                .push(format!("The figures leave out {}. {BIASED}", counted(lift.campaigns_biased, "capped campaign")));
        }
        Self { findings, groups: groups.into(), remarks }
    }
}

fn remarks(lift: &GetLiftResponse) -> Vec<String> {
    if lift.campaigns == 0 {
        let has_hold_outs = lift.held_out.is_some_and(|group| group.placements > 0);
        return vec![(if has_hold_outs { TOO_FEW_LISTENERS } else { HOW_TO_START }).to_owned()];
    }
    let mut lines = Vec::new();
    if lift.campaigns + lift.campaigns_left_out > 1 {
        lines.push(format!("The figures cover {}.", counted(lift.campaigns, "campaign")));
    }
    if lift.campaigns_left_out > 0 {
        let left_out = counted(lift.campaigns_left_out, "campaign");
        lines.push(format!("They leave out {left_out} with too few promoted or held-out listeners."));
    }
    lines
}

fn needed(lift: &GetLiftResponse) -> String {
    let needs = [(lift.promoted_needed, "more promoted placement"), (lift.held_out_needed, "more hold-out")];
    let needs: Vec<String> = needs.iter().filter(|(count, _)| *count > 0).map(|(n, what)| counted(*n, what)).collect();
    if needs.is_empty() {
        return "An estimate needs the placements of more listeners.".to_owned();
    }
    format!("An estimate needs about {}.", needs.join(" and "))
}

fn sentences(estimate: &LiftEstimate, subject: &str, currency: &str) -> Vec<String> {
    let &LiftEstimate { additional_streams, additional_streams_low: low, additional_streams_high: high, .. } = estimate;
    // The interval is rounded outwards, so that it never excludes 0 by rounding alone.
    let interval = format!("95 % interval: {} to {}", low.floor() as i64, high.ceil() as i64);
    let streams = counted(additional_streams.abs().round() as u64, "stream");
    let verb = if additional_streams.round() < 0.0 { "lost" } else { "added" };
    let mut lines = vec![format!("The promotion of {subject} {verb} about {streams} ({interval}).")];
    lines.push(String::from(if low > 0.0 {
        "The effect is clear, because the whole interval is above 0."
    } else if high < 0.0 {
        "The promotion clearly did harm, because the whole interval is below 0."
    } else {
        "The effect is not clear, because the interval includes 0. More placements will narrow it."
    }));
    // Campaigns with a goal in plays bill no money.
    if let Some(micros) = estimate.price_micros.filter(|micros| *micros > 0.0) {
        let lowest = price(estimate.price_low_micros.unwrap_or(0.0));
        let range = match estimate.price_high_micros {
            Some(highest) => format!("{lowest} to {}", price(highest)),
            None => format!("{lowest} or more"),
        };
        let amount = format!("{} {currency}", price(micros));
        let mut kind = "additional";
        if let Some(paid) = estimate.paid_streams {
            lines.push(format!(
                "Paid campaigns added about {:.0} of these streams, and the others were free.",
                paid.round()
            ));
            kind = "additional paid";
        }
        lines.push(format!("One {kind} stream cost about {} (95 % interval: {range}).", amount.trim_end()));
    }
    lines
}

/// An amount with two significant digits, because an estimate is no more precise than that.
fn price(micros: f64) -> String {
    money(format!("{micros:.1e}").parse::<f64>().unwrap_or(micros).round() as u64)
}
