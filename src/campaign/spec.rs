//! Settings of a campaign: normalisation and validation.
//!
//! [`validate_new`] and [`validate_update`] are for the proposer: strict, helpful, free to change. `apply` does not
//! rely on them: it checks [`check_safe`], whose meaning never changes.

use super::{
    book::safe::is_billable,
    limits::*,
    markets::{is_market, suggest},
    opt_in_part_names::is_opt_in_part_name,
    proto::{Kind, Spec},
};
pub use crate::book::safe::{check_safe, is_name};

/// Wrong entries of a list that an error names.
const WRONG_ENTRIES_NAMED: usize = 5;

/// One thing that is wrong with one field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// The field of [`Spec`], e.g. `budget_micros`.
    pub field: &'static str,
    /// What is wrong with it. The message goes on with the limit, if there is one.
    pub reason: String,
    /// The limit that the field has passed. The caller puts it into words.
    pub limit: Option<Limit>,
}

/// A limit that has a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// An amount of money.
    Micros(u64),
    /// The shortest and the longest length of time.
    RangeMs(u64, u64),
}

/// Sorts tracks, surfaces and markets and drops duplicates, so that equal settings are equal messages.
pub fn normalise(spec: &mut Spec) {
    for list in [&mut spec.tracks, &mut spec.surfaces, &mut spec.markets] {
        list.sort_unstable();
        list.dedup();
    }
}

/// Checks the (normalised) settings of a new campaign.
///
/// # Errors
/// Everything that is wrong with them.
pub fn validate_new(spec: &Spec, now_ms: u64) -> Result<(), Vec<FieldError>> {
    let mut errors = Errors::default();
    validate_fields(spec, None, &mut errors);
    errors.check("name", !is_opt_in_part_name(&spec.name), || "has the form that is reserved for opt-ins".into());
    if validate_flight(spec, now_ms, &mut errors) {
        errors.check("end_ms", spec.end_ms > now_ms, || "must be in the future".into());
    }
    errors.finish()
}

/// Checks the (normalised) new settings of a campaign against its old ones. Tracks and markets that it has already may
/// stay, whatever earlier programs accepted. Whether the ledger allows the new budget, `apply` decides.
///
/// # Errors
/// Everything that is wrong with them.
pub fn validate_update(old: &Spec, new: &Spec, now_ms: u64) -> Result<(), Vec<FieldError>> {
    let mut errors = Errors::default();
    validate_fields(new, Some(old), &mut errors);
    errors.check("name", new.name == old.name, || "can't be changed after the campaign is created".into());
    errors.check("billable", new.billable == old.billable, || {
        let stays = if old.billable() == Kind::Impression { "IMPRESSION" } else { "STREAM" };
        format!("can't be changed after the campaign is created, so it must stay {stays}")
    });
    errors.check("goal_plays", new.counts_plays == old.counts_plays, || {
        "a campaign can't change between a budget of money and a goal in plays. Create another campaign".into()
    });
    if validate_flight(new, now_ms, &mut errors) {
        errors.check("end_ms", new.end_ms == old.end_ms || new.end_ms > now_ms, || "must be in the future".into());
    }
    errors.finish()
}

/// The shortest hold time with which a campaign can bill: a stream counts only once it has lasted for `min_stream_ms`.
pub fn shortest_hold_ms(spec: &Spec) -> u64 {
    let known_after_ms = if spec.billable() == Kind::Stream { spec.min_stream_ms } else { 0 };
    known_after_ms.saturating_add(REPORTING_MS).max(HOLD_MIN_MS)
}

/// Whether a text has the form of a market, two capital letters. Whether there is such a market, [`is_market`] knows.
pub fn is_market_code(market: &str) -> bool {
    market.len() == 2 && market.bytes().all(|b| b.is_ascii_uppercase())
}

/// Whether a surface is 1-32 characters `[a-z0-9_-]`.
pub fn is_surface(surface: &str) -> bool {
    (1..=SURFACE_BYTES_MAX).contains(&surface.len())
        && surface.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'))
}

/// A name like a text that people use for one: `spring-ep` for `Spring EP`. `None`: too little of it would be left.
fn name_for(text: &str) -> Option<String> {
    let lower = text.to_lowercase();
    let parts: Vec<&str> = lower.split(|c: char| c.is_whitespace() || "/\\|,;:+&'\"()[]-".contains(c)).collect();
    let name = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-");
    is_name(&name).then_some(name)
}

/// Whether a text has 1 to `max` bytes and no control characters.
pub fn is_text(text: &str, max: usize) -> bool {
    (1..=max).contains(&text.len()) && !text.chars().any(char::is_control)
}

#[derive(Default)]
struct Errors(Vec<FieldError>);

impl Errors {
    fn check(&mut self, field: &'static str, holds: bool, reason: impl FnOnce() -> String) {
        if !holds {
            self.0.push(FieldError { field, reason: reason(), limit: None });
        }
    }

    fn check_limit(&mut self, field: &'static str, holds: bool, reason: &str, limit: Limit) {
        if !holds {
            self.0.push(FieldError { field, reason: reason.into(), limit: Some(limit) });
        }
    }

    /// A list of at most `max` entries, sorted and unique. `wrong` tells what is wrong with an entry; those that were
    /// there `before` stay as they are.
    fn check_list(
        &mut self,
        field: &'static str,
        (list, before): (&[String], &[String]),
        max: usize,
        wrong: impl Fn(&str) -> Option<String>,
    ) {
        self.check(field, list.len() <= max, || format!("must have at most {max} entries, but has {}", list.len()));
        self.check(field, list.is_sorted_by(|a, b| a < b), || "must be sorted and have no duplicates".into());
        let new = list.iter().filter(|entry| before.binary_search(entry).is_err());
        let reasons: Vec<String> = new.filter_map(|entry| wrong(entry)).take(WRONG_ENTRIES_NAMED).collect();
        self.check(field, reasons.is_empty(), || reasons.join("; "));
    }

    fn finish(self) -> Result<(), Vec<FieldError>> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0) }
    }
}

/// An entry as errors show it.
fn shown(entry: &str) -> String {
    let start: String = entry.chars().take(80).collect();
    format!("{start:?}")
}

/// What is wrong with a track. Spaces around it, also invisible ones, come from lists that people or programs joined:
/// such a track would never be among the candidates.
pub fn wrong_track(track: &str) -> Option<String> {
    let is_space = |c: char| c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}');
    let bare = track.trim_matches(is_space);
    if bare != track && is_text(bare, TRACK_BYTES_MAX) {
        return Some(format!("{} has spaces around it: write {}", shown(track), shown(bare)));
    }
    let is_track = !bare.is_empty() && is_text(track, TRACK_BYTES_MAX);
    (!is_track).then(|| format!("{} is not a track id of 1 to {TRACK_BYTES_MAX} bytes", shown(track)))
}

/// What is wrong with a surface.
pub fn wrong_surface(surface: &str) -> Option<String> {
    let form = || {
        let allowed = "lowercase letters, digits, underscores or hyphens";
        format!("{} is not a valid surface: use 1 to {SURFACE_BYTES_MAX} {allowed}", shown(surface))
    };
    (!is_surface(surface)).then(form)
}

/// What is wrong with a market.
pub fn wrong_market(market: &str) -> Option<String> {
    if is_market(market) {
        return None;
    }
    let instead = match suggest(market) {
        Some(meant) => format!("write {meant:?}"),
        None => "write a code for each country, like \"SE\"".into(),
    };
    Some(format!("{} is not an ISO 3166-1 country code: {instead}", shown(market)))
}

/// Checks the times. `false`: the end is missing, or they are in seconds, so that nothing else can be said of them.
fn validate_flight(spec: &Spec, now_ms: u64, errors: &mut Errors) -> bool {
    let mut in_ms = true;
    for (field, time_ms) in [("start_ms", spec.start_ms), ("end_ms", spec.end_ms)] {
        // Near the present if it is taken for seconds, and in January 1970 otherwise.
        let in_seconds = (now_ms / 2_000..now_ms / 500).contains(&time_ms);
        errors.check(field, !in_seconds, || {
            format!("{time_ms} looks like seconds since 1970. In milliseconds it is {}", time_ms * 1_000)
        });
        in_ms &= !in_seconds;
    }
    if spec.end_ms == 0 {
        errors.check("end_ms", false, || "is required".into());
        return false;
    }
    if in_ms {
        errors.check("end_ms", spec.end_ms > spec.start_ms, || "must be after the start".into());
        errors.check("end_ms", spec.end_ms <= TIME_MAX_MS, || "must be before the year 10000".into());
        errors.check("end_ms", spec.end_ms.saturating_sub(spec.start_ms) <= FLIGHT_MAX_MS, || {
            "must be at most 366 days after the start".into()
        });
    }
    in_ms
}

/// Checks all settings but the times. `old`: those that the campaign has already.
fn validate_fields(spec: &Spec, old: Option<&Spec>, errors: &mut Errors) {
    errors.check("name", is_name(&spec.name), || {
    let instead = name_for(&spec.name).map_or_else(String::new, |name| format!(". Try {name:?}"));
    format!(
        "must have 1 to {NAME_BYTES_MAX} lowercase letters, digits, dots, underscores or hyphens, and must start and \
         end with a letter or digit{instead}"
    )
});
    errors.check("owner", is_text(&spec.owner, OWNER_BYTES_MAX), || match spec.owner.len() {
        0 => "is required. Name who pays for the campaign".into(),
        1..=OWNER_BYTES_MAX => "must not contain control characters, such as tabs or line breaks".into(),
        bytes => format!("must be at most {OWNER_BYTES_MAX} bytes long, but is {bytes} bytes long"),
    });
    let title = &spec.display_name;
    errors.check("display_name", title.is_empty() || is_text(title, DISPLAY_NAME_BYTES_MAX), || {
        format!("must be at most {DISPLAY_NAME_BYTES_MAX} bytes long and have no control characters")
    });
    errors.check("labels", spec.labels.len() <= LABELS_MAX, || format!("must have at most {LABELS_MAX} entries"));
    let is_label = |(key, value): (&String, &String)| {
        is_text(key, LABEL_BYTES_MAX) && !key.contains('=') && (value.is_empty() || is_text(value, LABEL_BYTES_MAX))
    };
    errors.check("labels", spec.labels.iter().all(is_label), || {
        format!(
            "each key and value must be at most {LABEL_BYTES_MAX} bytes long and have no control characters. A key \
             must not be empty or contain '='"
        )
    });
    errors.check("tracks", !spec.tracks.is_empty(), || "at least one track is required".into());
    let nothing = Spec::default();
    let before = old.unwrap_or(&nothing);
    errors.check_list("tracks", (&spec.tracks, &before.tracks), TRACKS_MAX, wrong_track);
    errors.check_list("surfaces", (&spec.surfaces, &before.surfaces), SURFACES_MAX, wrong_surface);
    errors.check_list("markets", (&spec.markets, &before.markets), MARKETS_MAX, wrong_market);

    let Spec { budget_micros, price_micros, daily_cap_micros: cap_micros, .. } = *spec;
    let most = Limit::Micros(MICROS_MAX);
    let price = Limit::Micros(price_micros);
    errors.check_limit("budget_micros", budget_micros <= MICROS_MAX, "must be at most", most);
    errors.check_limit("price_micros", price_micros >= 1, "is required and must be at least", Limit::Micros(1));
    errors.check("budget_micros", budget_micros > 0, || "is required and must be at least as high as the price".into());
    let why = "must be at least as high as the price, which is";
    errors.check_limit("budget_micros", !(1..price_micros).contains(&budget_micros), why, price);
    errors.check_limit("daily_cap_micros", cap_micros <= MICROS_MAX, "must be at most", most);
    let why = "must be 0 for no cap, or at least as high as the price, which is";
    errors.check_limit("daily_cap_micros", !(1..price_micros).contains(&cap_micros), why, price);
    errors.check("billable", is_billable(spec.billable), || "must be IMPRESSION or STREAM".into());
    range(errors, "min_stream_ms", spec.min_stream_ms, MIN_STREAM_MIN_MS, MIN_STREAM_MAX_MS);
    range(errors, "hold_ms", spec.hold_ms, HOLD_MIN_MS, HOLD_MAX_MS);
    range(errors, "late_window_ms", spec.late_window_ms, 0, LATE_WINDOW_MAX_MS);

    errors.check("relevance_floor", (0.0..=RELEVANCE_MAX).contains(&spec.relevance_floor), || {
        format!("must be a number from 0 to {RELEVANCE_MAX}")
    });
    errors.check("relative_floor", (0.0..=RELATIVE_FLOOR_MAX).contains(&spec.relative_floor), || {
        format!("must be a number from 0 to {RELATIVE_FLOOR_MAX}")
    });
    errors.check("boost_cap", spec.boost_cap > 0.0 && spec.boost_cap <= BOOST_CAP_MAX, || {
        format!("must be a number above 0 and at most {BOOST_CAP_MAX}")
    });
    let share = spec.expected_billable_share;
    errors.check("expected_billable_share", share > 0.0 && share <= 1.0, || {
        "must be a number above 0 and at most 1".into()
    });
    errors.check("frequency_cap", spec.frequency_cap <= FREQUENCY_CAP_MAX, || {
        format!("must be at most {FREQUENCY_CAP_MAX}")
    });
    if spec.frequency_cap > 0 || spec.frequency_window_ms > 0 {
        let window = spec.frequency_window_ms;
        range(errors, "frequency_window_ms", window, FREQUENCY_WINDOW_MIN_MS, FREQUENCY_WINDOW_MAX_MS);
    }
}

fn range(errors: &mut Errors, field: &'static str, value_ms: u64, min_ms: u64, max_ms: u64) {
    errors.check_limit(field, (min_ms..=max_ms).contains(&value_ms), "must be", Limit::RangeMs(min_ms, max_ms));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec() -> Spec {
        Spec {
            name: "summer-hit".into(),
            owner: "label".into(),
            tracks: vec!["t1".into(), "t2".into()],
            markets: vec!["DE".into(), "SE".into()],
            surfaces: vec!["radio".into()],
            start_ms: 1_000,
            end_ms: 100_000,
            budget_micros: 1_000_000,
            price_micros: 1_000,
            billable: Kind::Stream as i32,
            min_stream_ms: MIN_STREAM_DEFAULT_MS,
            hold_ms: HOLD_DEFAULT_MS,
            boost_cap: BOOST_CAP_DEFAULT,
            expected_billable_share: BILLABLE_SHARE_DEFAULT,
            ..Spec::default()
        }
    }

    fn fields(result: Result<(), Vec<FieldError>>) -> Vec<&'static str> {
        result.err().into_iter().flatten().map(|e| e.field).collect()
    }

    #[test]
    fn sound_settings_pass() {
        assert_eq!(validate_new(&spec(), 0), Ok(()));
        assert_eq!(check_safe(&spec()), Ok(()));
        assert_eq!(validate_update(&spec(), &spec(), 200_000), Ok(()), "a flight that is over may stay so");
    }

    #[test]
    fn each_bad_field_is_named() {
        type Change = fn(&mut Spec);
        let table: &[(&str, Change)] = &[
            ("name", |s| s.name = String::new()),
            ("name", |s| s.name = "-a".into()),
            ("name", |s| s.name = "a.".into()),
            ("name", |s| s.name = "Ab".into()),
            ("name", |s| s.name = "a".repeat(64)),
            ("owner", |s| s.owner = String::new()),
            ("relative_floor", |s| s.relative_floor = f64::NAN),
            ("relative_floor", |s| s.relative_floor = 100.5),
            ("owner", |s| s.owner = "a\nb".into()),
            ("labels", |s| s.labels = (0..17).map(|i| (i.to_string(), String::new())).collect()),
            ("labels", |s| drop(s.labels.insert("a=b".into(), String::new()))),
            ("labels", |s| drop(s.labels.insert("a".into(), "v".repeat(64)))),
            ("tracks", |s| s.tracks.clear()),
            ("tracks", |s| s.tracks = (0..501).map(|i| format!("{i:04}")).collect()),
            ("tracks", |s| s.tracks = vec!["b".into(), "a".into()]),
            ("tracks", |s| s.tracks = vec!["a".into(), "a".into()]),
            ("tracks", |s| s.tracks = vec!["x".repeat(65)]),
            ("tracks", |s| s.tracks = vec![" t2".into(), "t1".into()]),
            ("tracks", |s| s.tracks = vec!["".into()]),
            ("surfaces", |s| s.surfaces = vec!["Radio".into()]),
            ("markets", |s| s.markets = vec!["de".into()]),
            ("markets", |s| s.markets = vec!["DEU".into()]),
            ("markets", |s| s.markets = vec!["DE".into(), "UK".into()]),
            ("end_ms", |s| s.end_ms = s.start_ms),
            ("end_ms", |s| s.end_ms = s.start_ms + FLIGHT_MAX_MS + 1),
            ("end_ms", |s| (s.start_ms, s.end_ms) = (TIME_MAX_MS, TIME_MAX_MS + 1)),
            ("budget_micros", |s| s.budget_micros = MICROS_MAX + 1),
            ("budget_micros", |s| s.budget_micros = s.price_micros - 1),
            ("price_micros", |s| s.price_micros = 0),
            ("daily_cap_micros", |s| s.daily_cap_micros = s.price_micros - 1),
            ("daily_cap_micros", |s| s.daily_cap_micros = MICROS_MAX + 1),
            ("display_name", |s| s.display_name = "a\nb".into()),
            ("display_name", |s| s.display_name = "a".repeat(301)),
            ("billable", |s| s.billable = Kind::Save as i32),
            ("billable", |s| s.billable = 99),
            ("min_stream_ms", |s| s.min_stream_ms = 0),
            ("min_stream_ms", |s| s.min_stream_ms = MIN_STREAM_MAX_MS + 1),
            ("hold_ms", |s| s.hold_ms = HOLD_MIN_MS - 1),
            ("hold_ms", |s| s.hold_ms = HOLD_MAX_MS + 1),
            ("relevance_floor", |s| s.relevance_floor = f64::NAN),
            ("relevance_floor", |s| s.relevance_floor = -0.1),
            ("boost_cap", |s| s.boost_cap = 0.0),
            ("boost_cap", |s| s.boost_cap = f64::INFINITY),
            ("expected_billable_share", |s| s.expected_billable_share = 1.1),
            ("expected_billable_share", |s| s.expected_billable_share = f64::NAN),
            ("frequency_cap", |s| (s.frequency_cap, s.frequency_window_ms) = (1_001, 60_000)),
            ("frequency_window_ms", |s| s.frequency_cap = 1),
        ];
        for (row, (field, change)) in table.iter().enumerate() {
            let mut spec = spec();
            change(&mut spec);
            assert_eq!(fields(validate_new(&spec, 0)), [*field], "row {row}");
        }
    }

    #[test]
    fn what_is_missing_is_said_once_with_what_is_needed() {
        let bare = Spec { owner: String::new(), end_ms: 0, budget_micros: 0, price_micros: 0, ..spec() };
        let errors = validate_new(&bare, 0).expect_err("nearly nothing is given");
        let fields: Vec<&str> = errors.iter().map(|error| error.field).collect();
        assert_eq!(fields, ["owner", "price_micros", "budget_micros", "end_ms"]);
        assert!(errors.iter().all(|error| error.reason.starts_with("is required")), "{errors:?}");
    }

    #[test]
    fn a_title_gets_the_name_that_is_like_it() {
        for (title, name) in [
            ("Spring EP 2027", Some("spring-ep-2027")),
            ("RelC", Some("relc")),
            ("A/B (test)", Some("a-b-test")),
            ("-x-", Some("x")),
            ("Été", None),
            ("", None),
        ] {
            assert_eq!(name_for(title).as_deref(), name, "{title}");
            let errors = validate_new(&Spec { name: title.into(), ..spec() }, 0).expect_err("is no name");
            assert_eq!(errors[0].reason.contains(". Try "), name.is_some(), "{errors:?}");
        }
    }

    #[test]
    fn an_entry_that_never_matches_is_refused_with_what_to_write() {
        type Change = fn(&mut Spec);
        let table: &[(Change, &str)] = &[
            (|s| s.tracks = vec![" t1".into()], "\" t1\" has spaces around it: write \"t1\""),
            (|s| s.tracks = vec!["t1\u{a0}".into()], "\"t1\\u{a0}\" has spaces around it: write \"t1\""),
            (|s| s.tracks = vec!["\u{feff}t1".into()], "\"\\u{feff}t1\" has spaces around it: write \"t1\""),
            (|s| s.tracks = vec!["t1\n".into()], "\"t1\\n\" has spaces around it: write \"t1\""),
            (|s| s.tracks = vec!["  ".into()], "\"  \" is not a track id of 1 to 64 bytes"),
            (|s| s.markets = vec!["UK".into()], "\"UK\" is not an ISO 3166-1 country code: write \"GB\""),
            (
                |s| s.markets = vec!["EU".into(), "se".into()],
                "\"EU\" is not an ISO 3166-1 country code: write a code for each country, like \"SE\"; \
                 \"se\" is not an ISO 3166-1 country code: write \"SE\"",
            ),
        ];
        for (change, expected) in table {
            let mut spec = spec();
            change(&mut spec);
            let errors = validate_new(&spec, 0).expect_err(expected);
            assert_eq!(errors.iter().map(|error| &error.reason).collect::<Vec<_>>(), [expected]);
        }
        let kosovo = Spec { markets: vec!["XK".into()], ..spec() };
        assert_eq!(validate_new(&kosovo, 0), Ok(()));
    }

    #[test]
    fn entries_that_an_earlier_program_accepted_may_stay_but_no_new_ones_come() {
        let old = Spec { tracks: vec![" t2".into(), "t1".into()], markets: vec!["UK".into()], ..spec() };
        let budget = Spec { budget_micros: 2_000_000, ..old.clone() };
        assert_eq!(validate_update(&old, &budget, 0), Ok(()));
        let more = Spec { markets: vec!["EN".into(), "UK".into()], ..old.clone() };
        assert_eq!(fields(validate_update(&old, &more, 0)), ["markets"]);
        assert_eq!(fields(validate_update(&spec(), &old, 0)), ["tracks", "markets"]);
    }

    #[test]
    fn seconds_for_milliseconds_are_said_and_nothing_else_about_the_flight() {
        const NOW_MS: u64 = 1_800_000_000_000;
        let start_ms = NOW_MS;
        let end_ms = NOW_MS + 1_000_000;
        for (start_ms, end_ms, expected) in [
            (start_ms, end_ms, vec![]),
            (start_ms, end_ms / 1_000, vec!["end_ms"]),
            (start_ms / 1_000, end_ms, vec!["start_ms"]),
            (start_ms / 1_000, end_ms / 1_000, vec!["start_ms", "end_ms"]),
        ] {
            let flown = Spec { start_ms, end_ms, ..spec() };
            assert_eq!(fields(validate_new(&flown, NOW_MS)), expected);
        }
        let errors = validate_new(&Spec { start_ms, end_ms: 1_800_001_000, ..spec() }, NOW_MS).unwrap_err();
        assert!(errors[0].reason.ends_with("In milliseconds it is 1800001000000"), "{errors:?}");
    }

    #[test]
    fn the_shortest_hold_time_lets_a_stream_count_and_be_reported() {
        for (billable, min_stream_ms, shortest_ms) in [
            (Kind::Stream, 30_000, 35_000),
            (Kind::Stream, 1_000, HOLD_MIN_MS),
            (Kind::Impression, 30_000, HOLD_MIN_MS),
        ] {
            let spec = Spec { billable: billable.into(), min_stream_ms, ..spec() };
            assert_eq!(shortest_hold_ms(&spec), shortest_ms, "{billable:?} {min_stream_ms}");
        }
    }

    #[test]
    fn all_that_is_wrong_is_named_at_once() {
        let errors = fields(validate_new(&Spec::default(), 0));
        for field in ["name", "owner", "tracks", "end_ms", "price_micros", "billable", "hold_ms", "boost_cap"] {
            assert!(errors.contains(&field), "{field}");
        }
        assert!(check_safe(&Spec::default()).is_err());
    }

    #[test]
    fn a_flight_that_is_over_can_neither_be_created_nor_moved_to() {
        assert_eq!(fields(validate_new(&spec(), 100_000)), ["end_ms"]);
        let moved = Spec { end_ms: 90_000, ..spec() };
        assert_eq!(fields(validate_update(&spec(), &moved, 95_000)), ["end_ms"]);
    }

    #[test]
    fn name_and_billable_kind_are_fixed() {
        let changed = Spec { name: "other".into(), billable: Kind::Impression as i32, ..spec() };
        assert_eq!(fields(validate_update(&spec(), &changed, 0)), ["name", "billable"]);
    }

    #[test]
    fn normalised_settings_are_sorted_and_unique() {
        let mut spec = spec();
        spec.tracks = ["b", "a", "b"].map(String::from).to_vec();
        normalise(&mut spec);
        assert_eq!(spec.tracks, ["a", "b"]);
    }
}
