//! The key figures at the top of a page. A figure that is an estimate says so.

use andante_api::v1::{Audience, BillableKind, Campaign, CampaignSpec, GetLiftResponse, LiftEstimate};
use andante_ui_shared::{
    audience,
    campaign::list::progress,
    look::{counted, of_plan},
};

use crate::{amounts::Amounts, chart::Unit, text::count};

/// A title, a value and a remark.
pub(crate) type Figure = (&'static str, String, String);

const UNKNOWN: &str = "Not known";

/// A text in which no line can break between a number and its percent sign.
pub(super) fn unbroken(text: &str) -> String {
    text.replace(" %", "\u{a0}%")
}

/// A part as a percentage of a whole, such as `97 %`.
pub(super) fn share(part: u64, whole: u64) -> String {
    unbroken(&of_plan(part, whole))
}

/// Streams, listeners and saves.
pub(super) fn reach([streams, skips, saves]: [u64; 3], audience: Option<Audience>) -> Vec<Figure> {
    let listeners = audience.map_or((UNKNOWN.to_owned(), String::new()), |audience| {
        let partial = if audience.is_partial { ", without earlier plays" } else { "" };
        let new = Some(audience.estimated_new_listeners).filter(|new| *new > 0);
        let new = new.map(|new| format!("; {} of them new", count(new))).unwrap_or_default();
        (count(audience.estimated_listeners), format!("estimated{partial}{new}"))
    });
    let savers = audience.filter(|audience| audience.estimated_savers > 0);
    let savers = savers.map(|savers| format!("by an estimated {} of listeners", unbroken(&audience::share(&savers))));
    let skipped = format!("and {} skip{}", count(skips), if skips == 1 { "" } else { "s" });
    vec![
        ("Streams", count(streams), skipped),
        ("Listeners", listeners.0, listeners.1),
        ("Saves", count(saves), savers.unwrap_or_default()),
    ]
}

/// The estimate of a lift, if there were streams to measure.
fn estimate(lift: &GetLiftResponse) -> Option<&LiftEstimate> {
    let has_streams = [lift.promoted, lift.held_out].iter().flatten().any(|group| group.streams > 0);
    lift.estimate.as_ref().filter(|_| has_streams)
}

/// An owner's lift as a headline and an explanation. A price is named only if promotion has clearly added streams.
pub(super) fn lift_in_words(lift: &GetLiftResponse) -> (String, String) {
    let Some(estimate) = estimate(lift) else {
        let why = "There are too few plays to tell how many streams promotion has added.";
        return ("The extra streams are not known yet".to_owned(), why.to_owned());
    };
    let signed = |number: f64| format!("{}{}", if number < 0.0 { "−" } else { "" }, count(number.abs() as u64));
    let low = estimate.additional_streams_low;
    let range = format!(
        "The true number is likely {} to {}.",
        signed(low.floor()),
        signed(estimate.additional_streams_high.ceil())
    );
    let explanation = format!(
        "This estimate covers all campaigns so far. It compares listeners who got the promotion with listeners who \
         did not. {range}"
    );
    if low <= 0.0 {
        return ("No extra streams can be shown yet".to_owned(), explanation);
    }
    let streams = format!("{} extra streams", signed(estimate.additional_streams.round()));
    let price = estimate.price_micros.filter(|micros| *micros > 0.0).map(|micros| price(micros, &lift.currency));
    let headline = match (price, estimate.paid_streams) {
        (None, _) => streams,
        (Some(price), None) => format!("{streams}, at {price} each"),
        (Some(price), Some(paid)) => format!("{streams}, of which {} were paid, at {price} each", signed(paid.round())),
    };
    (headline, explanation)
}

/// An estimated price, to at least two significant digits.
fn price(micros: f64, currency: &str) -> String {
    let step = 10f64.powi(micros.log10() as i32 - 1).clamp(1.0, 10_000.0);
    let rounded = ((micros / step).round() * step) as u64;
    Amounts::new(currency, [rounded]).show_exactly(rounded.cast_signed())
}

/// The streams that promotion has added. `lift` is `None` if it could not be read.
pub(super) fn lift(title: &'static str, lift: Option<&GetLiftResponse>) -> Figure {
    let Some(lift) = lift else { return (title, UNKNOWN.into(), String::new()) };
    let Some(estimate) = estimate(lift) else {
        let is_measured = lift.campaigns + lift.campaigns_left_out > 0;
        let why = match (is_measured, lift.campaigns_biased) {
            (true, _) => "there are too few plays to tell",
            (false, 0) => "nothing has been measured yet",
            (false, _) => "a frequency cap may have biased the measurement",
        };
        return (title, UNKNOWN.into(), why.into());
    };
    let signed = |number: f64| format!("{}{}", if number < 0.0 { "−" } else { "+" }, count(number.abs() as u64));
    // The range is rounded outwards, so that it never excludes 0 by rounding alone.
    let low = estimate.additional_streams_low.floor();
    let high = estimate.additional_streams_high.ceil();
    let remark = format!("estimated extra streams; likely {} to {}", signed(low), signed(high));
    (title, signed(estimate.additional_streams.round()), remark)
}

/// What a campaign has delivered, and any credit for it.
pub(super) fn delivery(campaign: &Campaign, spec: &CampaignSpec, unit: Unit) -> Vec<Figure> {
    let ledger = campaign.ledger.unwrap_or_default();
    let (delivered, _) = progress(campaign);
    let of_budget = match campaign.opt_in_artist {
        Some(_) => "as an opt-in".to_owned(),
        None => format!("of {}", unit.show(spec.budget_micros.max(spec.goal_plays))),
    };
    let mut figures = vec![(unit.verb(), unit.show(delivered), of_budget)];
    if spec.billable() == BillableKind::Impression {
        figures.push(("Impressions", count(ledger.impressions), String::new()));
    }
    if ledger.credited_micros > 0 {
        figures.push(("Credited", unit.show(ledger.credited_micros), counted(ledger.reversed, "reversed play")));
    }
    figures
}

#[cfg(test)]
mod tests {
    use andante_api::v1::LiftGroup;

    use super::*;

    #[test]
    fn an_owner_reads_the_extra_streams_and_their_price_only_if_they_are_clear() {
        for (low, price_micros, paid_streams, expected) in [
            (844.0, Some(110_450.0), None, "932 extra streams, at 0.11 EUR each"),
            (844.0, Some(4_237.0), Some(500.0), "932 extra streams, of which 500 were paid, at 0.0042 EUR each"),
            (844.0, None, None, "932 extra streams"),
            (-3.0, Some(110_450.0), None, "No extra streams can be shown yet"),
        ] {
            let estimate = LiftEstimate {
                additional_streams: 932.2,
                additional_streams_low: low,
                price_micros,
                paid_streams,
                ..Default::default()
            };
            let promoted = Some(LiftGroup { placements: 2_000, streams: 1_012 });
            let lift =
                GetLiftResponse { currency: "EUR".into(), promoted, estimate: Some(estimate), ..Default::default() };
            assert_eq!(lift_in_words(&lift).0.replace('\u{a0}', " "), expected);
        }
    }

    #[test]
    fn a_lift_is_an_estimate_with_its_range_and_never_a_false_zero() {
        let estimate = LiftEstimate {
            additional_streams: 1_200.4,
            additional_streams_low: -0.2,
            additional_streams_high: 2_400.1,
            ..Default::default()
        };
        let measured = |streams| GetLiftResponse {
            campaigns: 1,
            promoted: Some(LiftGroup { placements: 5_000, streams }),
            estimate: Some(estimate),
            ..Default::default()
        };
        let (_, value, remark) = lift("Lift", Some(&measured(3_000)));
        assert_eq!((&*value, &*remark), ("+1,200", "estimated extra streams; likely −1 to +2,401"));
        for unknown in [None, Some(&GetLiftResponse::default()), Some(&measured(0))] {
            assert_eq!(lift("Lift", unknown).1, UNKNOWN);
        }
    }
}
