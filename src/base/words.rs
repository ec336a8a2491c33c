//! The values of a campaign's settings as people read them.
//!
//! The same message reaches a programmer, the command line and the console, and none of them rewrites it. A message
//! therefore calls a setting by its title, and gives amounts and lengths of time in everyday units. Its first line is for
//! everybody. Further lines are for those who run commands, and the console folds them away.

use andante_api::{
    settings::{Kind, Presence, Setting},
    v1::ActorStatus,
};
use andante_formats::value::{length_text, money_text};

/// A value for people, from its text in a `FieldChange` or from [`Setting::text`].
pub fn value(setting: &Setting, text: &str) -> String {
    match (setting.kind, text.parse::<u64>()) {
        (Kind::TimeZone(_), _) if text.is_empty() => "UTC".to_owned(),
        (Kind::Targets(_), _) if text.is_empty() => "all".to_owned(),
        _ if text.is_empty() => "none".to_owned(),
        (Kind::Billable(_), _) => format!("{}s", text.to_lowercase()),
        (Kind::Text(_) | Kind::Tracks(_) | Kind::Targets(_), _) => text.to_owned(),
        (_, Ok(0)) if setting.presence == Presence::Optional => "none".to_owned(),
        (Kind::Money(_), Ok(micros)) => money_text(micros),
        (Kind::Duration(_) | Kind::Window(_), Ok(ms)) => length_text(ms),
        (Kind::Start(_) | Kind::End(_), Ok(ms)) => {
            let at = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
            at.map_or_else(|| text.to_owned(), |at| at.to_string())
        }
        _ => text.to_owned(),
    }
}

/// An amount that the reader may want to enter, in both units: `0.02 (20000 micros)`.
pub fn amount(micros: u64) -> String {
    format!("{} ({micros} micro{})", money_text(micros), if micros == 1 { "" } else { "s" })
}

/// The same message without the micros that [`amount`] has added.
pub fn without_micros(message: &str) -> String {
    let mut plain = String::new();
    for part in message.split_inclusive(')') {
        let added = part.rsplit_once(" (").and_then(|(_, unit)| unit.split(' ').next()?.parse().ok());
        match added.and_then(|micros| Some((part.strip_suffix(&amount(micros))?, micros))) {
            Some((before, micros)) => plain.extend([before, &money_text(micros)]),
            None => plain += part,
        }
    }
    plain
}

/// A number with its noun: `1 stream`, `2 streams`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A finding for everybody, followed by a remedy that names a command or a term.
pub fn with_remedy(finding: &str, remedy: &str) -> String {
    format!("{finding}.\n{remedy}")
}

/// The line of a message that is for everybody, and the rest.
pub fn split_remedy(message: &str) -> (&str, &str) {
    message.split_once('\n').unwrap_or((message, ""))
}

/// The limits of a length of time: `from 10 seconds to 1 hour`.
pub fn lengths(min_ms: u64, max_ms: u64) -> String {
    if min_ms == 0 {
        return format!("at most {}", length_text(max_ms));
    }
    format!("from {} to {}", length_text(min_ms), length_text(max_ms))
}

/// Why a length of time is refused.
pub fn outside(value_ms: u64, min_ms: u64, max_ms: u64) -> String {
    format!("must be {}, but is {}", lengths(min_ms, max_ms), length_text(value_ms))
}

/// A sentence about a campaign's actor, without its full stop.
pub fn actor(actor: &ActorStatus) -> String {
    let ActorStatus { shard, node_id, state, restarts, last_failure, last_failure_ms } = actor;
    let failures = match restarts {
        0 => "no restarts on that node".to_owned(),
        _ => {
            format!("{}. It last failed at {}: {last_failure}", counted(*restarts, "restart"), moment(*last_failure_ms))
        }
    };
    format!("the actor in shard {shard} on node {node_id} is {state}, with {failures}")
}

/// A time in UTC to the second, such as `2027-03-14T09:30:00Z`.
pub fn moment(at_ms: u64) -> String {
    jiff::Timestamp::from_second((at_ms / 1_000).cast_signed()).unwrap_or(jiff::Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use andante_api::settings::named;

    use super::*;

    #[test]
    fn only_the_micros_of_an_amount_are_removed() {
        let message = format!("from {} to {} (in micros), in \"Live (5 micros)\"", amount(1), amount(100_000));
        assert_eq!(without_micros(&message), "from 0.000001 to 0.10 (in micros), in \"Live (5 micros)\"");
    }

    #[test]
    fn a_value_is_shown_by_its_kind() {
        for (field, text, expected) in [
            ("display_name", "0", "0"),
            ("display_name", "", "none"),
            ("time_zone", "", "UTC"),
            ("markets", "", "all"),
            ("billable", "IMPRESSION", "impressions"),
            ("budget_micros", "1500000", "1.50"),
            ("budget_micros", "0", "0.00"),
            ("daily_cap_micros", "0", "none"),
            ("hold_ms", "90000", "90 seconds"),
            ("late_window_ms", "0", "none"),
            ("end_ms", "1767225600120", "2026-01-01T00:00:00.12Z"),
            ("boost_cap", "0.625", "0.625"),
        ] {
            assert_eq!(value(named(field).unwrap(), text), expected, "{field}");
        }
    }
}
