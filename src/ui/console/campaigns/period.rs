//! The choice of a period.

use andante_base::calendar;
use askama::Template;
use axum::{http::StatusCode, response::Response};
use jiff::{civil::Date, tz::TimeZone};

use crate::{fields::Fields, problem::Problem, visit::Visit};

const DEFAULT: &str = "this-month";
/// The periods that have a link, each with its title.
const PRESETS: [(&str, &str); 4] =
    [("this-week", "This week"), ("last-week", "Last week"), (DEFAULT, "This month"), ("last-month", "Last month")];
/// The months that the list offers. Earlier ones can be chosen by their dates.
const MONTHS: usize = 24;
/// The fields of the query that a new period keeps.
const KEPT: [&str; 4] = ["name", "by", "search", "order"];

/// Why a period has no tracks, artists or listeners.
pub(super) const NOT_KEPT: &str = "Tracks, artists and listeners are not available for this period. They are counted \
                                   for whole months, and for each of the last six weeks.";

/// The period that a query asks for, as a report takes it.
pub(super) fn chosen(query: &Fields) -> String {
    match (query.get("from"), query.get("to"), query.get("period")) {
        ("", "", "") => DEFAULT.to_owned(),
        ("", "", period) | (period, "", _) | ("", period, _) => period.to_owned(),
        (from, to, _) => format!("{from}..{to}"),
    }
}

/// The days with which a period is compared, as a report takes them. Whole months are compared with the months before, and
/// other periods with as many days. A period that is not over is compared with the same part of the earlier one.
pub(super) fn before(period: &str, today: u32) -> Option<String> {
    let (first, last) = calendar::period(period, today).ok()?.into_inner();
    let mut earlier = first.checked_sub(last - first + 1)?;
    if *calendar::month(first).start() == first && *calendar::month(last).end() == last {
        let mut month = first;
        earlier = first;
        while month <= last {
            month = calendar::month(month).end() + 1;
            earlier = *calendar::month(earlier.checked_sub(1)?).start();
        }
    }
    let until = if today < last { (earlier + today.checked_sub(first)?).min(first - 1) } else { first - 1 };
    Some(format!("{}..{}", calendar::date(earlier), calendar::date(until)))
}

#[derive(Template)]
#[template(path = "campaigns/period.html")]
pub(super) struct PeriodForm {
    path: &'static str,
    kept: Vec<(String, String)>,
    /// The link, the title and whether it is chosen.
    presets: Vec<(String, &'static str, bool)>,
    /// The value, the title and whether it is chosen.
    months: Vec<(String, String, bool)>,
    from: String,
    to: String,
    is_open: bool,
    /// Why the period was refused.
    error: Option<String>,
}

impl PeriodForm {
    pub(super) fn new(path: &'static str, visit: &Visit, refusal: Option<&Problem>) -> Self {
        let query = &visit.query;
        let period = chosen(&visit.query);
        let kept = Fields(query.0.iter().filter(|(name, _)| KEPT.contains(&name.as_str())).cloned().collect());
        let presets = PRESETS
            .map(|(value, title)| (kept.with("period", value).link(path), title, period.eq_ignore_ascii_case(value)));
        let today = calendar::date(calendar::day_at(&TimeZone::UTC, visit.info.now_ms));
        let months = std::iter::successors(Some(today), |date| date.first_of_month().yesterday().ok());
        let month = |date: Date| {
            let value = date.strftime("%Y-%m").to_string();
            let is_chosen = value == period;
            (value, date.strftime("%B %Y").to_string(), is_chosen)
        };
        Self {
            path,
            is_open: presets.iter().all(|(.., is_chosen)| !is_chosen),
            presets: presets.into(),
            months: months.take(MONTHS).map(month).collect(),
            kept: kept.0,
            from: query.get("from").to_owned(),
            to: query.get("to").to_owned(),
            error: refusal.map(Problem::text),
        }
    }

    /// Sets the status 400 if the period was refused.
    pub(super) fn finish(&self, mut response: Response) -> Response {
        if self.error.is_some() {
            *response.status_mut() = StatusCode::BAD_REQUEST;
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_compared_with_one_of_its_kind_and_with_the_same_part_of_it() {
        let today = *calendar::period("2027-03-10", 0).unwrap().start();
        for (period, expected) in [
            ("this-month", Some("2027-02-01..2027-02-10")),
            ("last-month", Some("2027-01-01..2027-01-31")),
            ("2026", Some("2025-01-01..2025-12-31")),
            ("this-week", Some("2027-03-01..2027-03-03")),
            ("2027-03-02..2027-03-04", Some("2027-02-27..2027-03-01")),
            ("2027-04", None),
            ("1970", None),
        ] {
            assert_eq!(before(period, today).as_deref(), expected, "{period}");
        }
    }

    #[test]
    fn dates_go_before_a_named_period_and_one_date_is_one_day() {
        for (query, expected) in [
            ("", "this-month"),
            ("period=last-week", "last-week"),
            ("from=2027-03-01&to=", "2027-03-01"),
            ("period=today&to=2027-03-09", "2027-03-09"),
            ("from=2027-03-01&to=2027-03-09", "2027-03-01..2027-03-09"),
        ] {
            assert_eq!(chosen(&Fields::parse(query.as_bytes())), expected);
        }
    }
}
