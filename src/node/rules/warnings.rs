//! Warnings about settings of a campaign that are valid but unwise, or probably meant otherwise.

use andante_base::words::amount;
use andante_campaign::{
    day::DAY_MS,
    limits::{HOLD_DEFAULT_MS, MICROS_MAX, REPORTING_MS, USUAL_TRACK_MS},
    proto::{Kind, Spec},
    spec::shortest_hold_ms,
};
use andante_formats::value::{length_text, money_text};

/// Campaigns that can deliver less than this share of their budget get a warning.
const DELIVERABLE: f64 = 0.99;
/// The same limit for the share that a campaign delivers if no skipped placement is released.
const DELIVERABLE_IF_HELD: f64 = 0.75;
/// A stream that counts earlier than this does so at any tap on play.
const SHORT_STREAM_MS: u64 = 1_000;
/// A day in seconds. In milliseconds nobody counts in multiples of it.
const DAY_S: u64 = 86_400;
/// A budget that pays for fewer deliveries is hardly a campaign.
const FEW_DELIVERIES: u64 = 10;
/// Amounts below these were probably not meant in micros: a cent for a campaign, a thousandth of a cent for a delivery.
const SMALL_BUDGET_MICROS: u64 = 10_000;
const SMALL_PRICE_MICROS: u64 = 10;

/// The warnings, as text for the campaign's owner.
pub fn warnings(spec: &Spec) -> Vec<String> {
    let mut warnings = wrong_units(spec);
    warnings.extend([unspent(spec), low_cap(spec), short_hold(spec), short_flight(spec)].into_iter().flatten());
    warnings
}

/// The warnings about new settings. `has_run` says whether the campaign may have made placements.
pub fn update_warnings(old: &Spec, new: &Spec, has_run: bool) -> Vec<String> {
    let mut warnings = warnings(new);
    if has_run && old.frequency_cap == 0 && new.frequency_cap > 0 {
        warnings.push("the frequency cap does not count the placements that were made while there was no cap".into());
    }
    if has_run && old.frequency_cap > 0 && new.frequency_cap > 0 && new.frequency_window_ms > old.frequency_window_ms {
        let window = length_text(old.frequency_window_ms);
        warnings.push(format!(
            "the longer frequency window may not count placements that are already more than {window} old"
        ));
    }
    if has_run && new.daily_cap_micros > 0 && old.time_zone != new.time_zone {
        warnings.push("if the new time zone is already on the next date, that day's cap can be spent at once".into());
    }
    if has_run && old.owner != new.owner {
        warnings.push(format!(
            "earlier placements stay with {:?} in reports and statements. New placements are billed to {:?}",
            old.owner, new.owner
        ));
    }
    warnings
}

/// The warning about a change that stops a flight which is under way.
pub fn postponed(old: &Spec, new: &Spec, now_ms: u64) -> Option<String> {
    ((old.start_ms..old.end_ms).contains(&now_ms) && new.start_ms > now_ms).then(|| {
        "this moves the start of a running campaign into the future. Delivery stops until then, and what was spent so \
         far counts against the new budget. For a new flight, create a campaign with another name"
            .to_owned()
    })
}

/// The warnings about settings in seconds or units of money, also of an incomplete campaign: each is told by itself.
pub fn wrong_units(spec: &Spec) -> Vec<String> {
    [seconds_of_stream(spec), seconds_of_window(spec), small_amount(spec), odd_track(spec)]
        .into_iter()
        .flatten()
        .collect()
}

/// A track id that no ranker is likely to send.
fn odd_track(spec: &Spec) -> Option<String> {
    spec.tracks.iter().find_map(|track| {
        let is_link = track.contains("://") || track.split_once('/').is_some_and(|(host, _)| host.ends_with(".com"));
        if is_link {
            Some(format!(
                "the track {track:?} is a link, so it will not match a candidate. Use the id that the ranker sends"
            ))
        } else {
            let why = "looks like several ids, so it may not match a candidate. Give each track by itself";
            track.contains([' ', '|', ',', ';', '/']).then(|| format!("the track {track:?} {why}"))
        }
    })
}

/// A daily cap with which the budget cannot be spent. A flight can begin and end in the middle of a day.
fn low_cap(spec: &Spec) -> Option<String> {
    let days = spec.end_ms.saturating_sub(spec.start_ms).div_ceil(DAY_MS);
    let at_most = spec.daily_cap_micros.saturating_mul(days);
    (spec.daily_cap_micros > 0 && at_most < spec.budget_micros).then(|| {
        let shown = |amount| if spec.counts_plays { format!("{amount} plays") } else { money_text(amount) };
        let at_most = shown(at_most);
        let budget = shown(spec.budget_micros);
        format!("the daily cap allows only about {at_most} during the flight, but the campaign has {budget}")
    })
}

fn seconds_of_stream(spec: &Spec) -> Option<String> {
    let min_ms = spec.min_stream_ms;
    (min_ms < SHORT_STREAM_MS).then(|| {
        let meant_ms = min_ms * 1_000;
        format!(
            "the minimum stream is only {min_ms} ms, so nearly every play counts as a stream. If you meant {min_ms} \
             seconds, write {meant_ms}"
        )
    })
}

fn seconds_of_window(spec: &Spec) -> Option<String> {
    let window_ms = spec.frequency_window_ms;
    let in_seconds = spec.frequency_cap > 0 && window_ms <= 7 * DAY_S && window_ms.is_multiple_of(DAY_S);
    in_seconds.then(|| {
        let hours = window_ms / 3_600;
        let meant_ms = window_ms * 1_000;
        format!("the frequency window is only {window_ms} ms. If you meant {hours} hours, write {meant_ms}")
    })
}

/// Whole units of money where micros are wanted.
fn small_amount(spec: &Spec) -> Option<String> {
    let Spec { budget_micros, price_micros, .. } = *spec;
    // Zero: not given.
    let (title, micros) = if spec.counts_plays {
        return None;
    } else if (1..SMALL_BUDGET_MICROS).contains(&budget_micros) {
        ("budget", budget_micros)
    } else if (1..SMALL_PRICE_MICROS).contains(&price_micros) {
        ("price", price_micros)
    } else {
        return None;
    };
    let given = amount(micros);
    let meant = amount(micros * 1_000_000);
    Some(format!("the {title} is only {given}. If you meant {micros} whole units of the currency, use {meant}"))
}

/// Money that pays for no delivery: nearly all of it, if the price is that of a thousand, or a rest.
fn unspent(spec: &Spec) -> Option<String> {
    let Spec { budget_micros, price_micros, .. } = *spec;
    let deliveries = budget_micros / price_micros;
    let rest_micros = budget_micros % price_micros;
    if deliveries < FEW_DELIVERIES && price_micros >= 1_000 {
        let price = money_text(price_micros);
        let meant = amount(price_micros / 1_000);
        let noun = if deliveries == 1 { "delivery" } else { "deliveries" };
        return Some(format!(
            "the budget pays for only {deliveries} {noun}, because the price is {price}. If that is the price of a \
             thousand deliveries, use {meant}"
        ));
    }
    // A rest that matters, or an amount that was rounded down by a program.
    let matters = rest_micros > budget_micros / 1_000 || price_micros - rest_micros <= price_micros / 100;
    let whole_micros = budget_micros - rest_micros + price_micros;
    (rest_micros > 0 && matters && whole_micros <= MICROS_MAX).then(|| {
        let rest = money_text(rest_micros);
        let whole = amount(whole_micros);
        let more = deliveries + 1;
        format!(
            "the budget is not a multiple of the price, so {rest} can't be spent. A budget of {whole} pays for exactly \
             {more} deliveries"
        )
    })
}

/// A hold time that ends before streams are reported, with one that does not.
fn short_hold(spec: &Spec) -> Option<String> {
    let Spec { hold_ms, min_stream_ms, .. } = *spec;
    let shortest_ms = shortest_hold_ms(spec);
    let usual_ms = USUAL_TRACK_MS + REPORTING_MS;
    let [hold, min_stream, shortest, usual, default] =
        [hold_ms, min_stream_ms, shortest_ms, usual_ms, HOLD_DEFAULT_MS].map(length_text);
    if hold_ms < shortest_ms {
        Some(format!(
            "no stream can be billed, because the hold time is {hold} and a play must last {min_stream} to count as a \
             stream. Use a hold time of at least {shortest}"
        ))
    } else if spec.billable() == Kind::Stream && hold_ms < usual_ms {
        Some(format!(
            "the hold time is {hold}, which is shorter than a typical track. A stream that is reported when the track \
             ends will not be billed. That takes at least {usual}, or {default} if tracks are queued half an hour ahead"
        ))
    } else {
        None
    }
}

/// A flight that is too short to reuse the money of placements that do not bill.
fn short_flight(spec: &Spec) -> Option<String> {
    let flight_ms = spec.end_ms.saturating_sub(spec.start_ms);
    // Each round bills the expected share of the reserved money, and the first round needs no returned money.
    let spent = |round_ms: u64| 1.0 - (1.0 - spec.expected_billable_share).powf((flight_ms / round_ms + 1) as f64);
    let if_released = spent(shortest_hold_ms(spec));
    let if_held = spent(spec.hold_ms);
    let percent = |share: f64| (share * 100.0).floor();
    if if_held < if_released.min(DELIVERABLE_IF_HELD) {
        Some(format!(
            "only about {}% of the budget can be spent, or {}% if the ranker marks the last report of each play. The \
             money of a skipped placement otherwise stays reserved for the hold time of {} seconds, and the flight lasts \
             {} seconds. A longer flight also helps",
            percent(if_held),
            percent(if_released),
            spec.hold_ms / 1_000,
            flight_ms / 1_000,
        ))
    } else if if_released < DELIVERABLE {
        Some(format!(
            "only about {}% of the budget can be spent. With an expected billable share of {}, a flight of {} \
             seconds is too short to reuse the money of unbilled placements. A longer flight helps",
            percent(if_released),
            spec.expected_billable_share,
            flight_ms / 1_000,
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_campaign::limits::MIN_STREAM_DEFAULT_MS;

    fn spec(flight_ms: u64, hold_ms: u64, expected_billable_share: f64) -> Spec {
        Spec {
            start_ms: 1_000,
            end_ms: 1_000 + flight_ms,
            budget_micros: 50_000_000,
            price_micros: 2_000,
            billable: Kind::Stream.into(),
            min_stream_ms: MIN_STREAM_DEFAULT_MS,
            hold_ms,
            expected_billable_share,
            ..Spec::default()
        }
    }

    #[test]
    fn an_hour_with_the_default_hold_time_is_fine() {
        assert_eq!(warnings(&spec(3_600_000, HOLD_DEFAULT_MS, 0.5)), [""; 0]);
    }

    #[test]
    fn what_is_wrong_by_a_factor_of_a_thousand_is_told_with_what_is_meant() {
        let hour = spec(3_600_000, HOLD_DEFAULT_MS, 0.5);
        type Change = fn(&mut Spec);
        let table: &[(Change, &str)] = &[
            (|s| s.min_stream_ms = 30, "30 seconds, write 30000"),
            (|s| (s.frequency_cap, s.frequency_window_ms) = (3, 86_400), "24 hours, write 86400000"),
            (|s| (s.frequency_cap, s.frequency_window_ms) = (3, 604_800), "168 hours, write 604800000"),
            (|s| (s.budget_micros, s.price_micros) = (5_000, 2), "use 5000.00 (5000000000 micros)"),
            (|s| s.price_micros = 2, "use 2.00 (2000000 micros)"),
            (|s| s.price_micros = 20_000_000, "use 0.02 (20000 micros)"),
            (|s| (s.budget_micros, s.price_micros) = (8_199_999, 100_000), "8.20 (8200000 micros) pays for exactly 82"),
            (|s| (s.budget_micros, s.price_micros) = (8_150_000, 100_000), "8.20 (8200000 micros) pays for exactly 82"),
        ];
        for (change, expected) in table {
            let mut doubtful = hour.clone();
            change(&mut doubtful);
            let told = warnings(&doubtful);
            assert!(told.len() == 1 && told[0].contains(expected), "{expected}: {told:?}");
        }
    }

    #[test]
    fn what_may_well_be_meant_is_not_doubted() {
        type Change = fn(&mut Spec);
        let table: &[Change] = &[
            |s| s.min_stream_ms = 1_000,
            |s| (s.frequency_cap, s.frequency_window_ms) = (3, 60_000),
            |s| (s.frequency_cap, s.frequency_window_ms) = (3, 86_400_000),
            // A rest of a cent.
            |s| (s.budget_micros, s.price_micros) = (50_000_000, 30_000),
            |s| (s.budget_micros, s.price_micros) = (1_000_000, 100_000),
        ];
        for (row, change) in table.iter().enumerate() {
            let mut sound = spec(3_600_000, HOLD_DEFAULT_MS, 0.5);
            change(&mut sound);
            assert_eq!(warnings(&sound), [""; 0], "row {row}");
        }
    }

    #[test]
    fn a_flight_too_short_to_offer_money_again_is_warned_about_with_figures() {
        let text = warnings(&spec(30_000, HOLD_DEFAULT_MS, 0.5)).concat();
        assert!(text.starts_with("only about 50% of the budget") && text.contains("flight of 30 seconds"), "{text}");
        assert_eq!(
            warnings(&spec(1_000, HOLD_DEFAULT_MS, 1.0)),
            [""; 0],
            "a billable share of one needs no money back"
        );
    }

    #[test]
    fn a_flight_shorter_than_the_hold_time_needs_last_reports() {
        for (flight_ms, with_last_reports) in [(60_000, 75), (180_000, 98), (600_000, 99)] {
            let text = warnings(&spec(flight_ms, HOLD_DEFAULT_MS, 0.5)).concat();
            let expected = format!("only about 50% of the budget can be spent, or {with_last_reports}% if the ranker");
            assert!(text.starts_with(&expected), "{text}");
            assert!(text.ends_with(". A longer flight also helps"), "terms may fix the hold time: {text}");
        }
        assert_eq!(warnings(&spec(600_000, 300_000, 0.5)), [""; 0]);
    }

    #[test]
    fn a_new_frequency_cap_of_a_running_campaign_says_what_it_does_not_count() {
        let with_cap = |frequency_cap| Spec {
            frequency_cap,
            frequency_window_ms: 86_400_000,
            ..spec(3_600_000, HOLD_DEFAULT_MS, 0.5)
        };
        for (old, new, has_run, count) in [(0, 1, true, 1), (0, 1, false, 0), (2, 1, true, 0), (1, 0, true, 0)] {
            assert_eq!(update_warnings(&with_cap(old), &with_cap(new), has_run).len(), count, "{old} to {new}");
        }
    }

    #[test]
    fn a_hold_time_shorter_than_a_usual_track_is_warned_about_with_one_that_works() {
        let text = warnings(&spec(3_600_000, 60_000, 0.5)).concat();
        assert!(text.starts_with("the hold time is 1 minute") && text.contains("at least 245 seconds"), "{text}");
        assert_eq!(warnings(&spec(3_600_000, 245_000, 0.5)), [""; 0]);
        let impressions = Spec { billable: Kind::Impression.into(), ..spec(3_600_000, 60_000, 0.5) };
        assert_eq!(warnings(&impressions), [""; 0]);
    }

    #[test]
    fn a_hold_time_with_which_nothing_bills_is_warned_about_with_one_that_works() {
        let text = warnings(&spec(3_600_000, 10_000, 0.5)).concat();
        assert!(text.starts_with("no stream can be billed") && text.contains("at least 35 seconds"), "{text}");
    }
}
