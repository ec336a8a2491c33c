//! Which settings fit an owner's terms, and the defaults that the terms supply. These are pure functions.

use andante_api::{
    settings::{self, SETTINGS},
    v1::{BillableKind, CampaignSpec, OwnerTerms},
};
use andante_base::{settings::ClusterSettings, words};
use andante_campaign::limits::*;
use andante_formats::value::length_text;
use andante_machine::mutant;
use tonic_types::FieldViolation;

/// The value of the term `credit_limit_micros` that means no limit.
pub const NO_LIMIT: i64 = -1;
/// The standard of the lowest price, which is a hundredth of the currency.
const MIN_PRICE_MICROS: u64 = 10_000;
/// The standard quota. It leaves room for other owners even in a cluster that holds only a thousand campaigns.
const MAX_CAMPAIGNS: u64 = 500;

/// What limits a campaign setting for a token under terms.
enum Rule {
    /// The terms limit it. If the value does not fit, the function says what it must be.
    Terms(fn(&OwnerTerms, &CampaignSpec) -> Option<String>),
    /// The token cannot change it, because the campaign would then escape its owner's terms and credit limit.
    Kept,
    /// The credit limit covers it.
    Credit,
    /// The owner chooses it. No value makes a play cheaper or weakens a guardrail.
    Choice,
}

/// The rule for each field of `CampaignSpec`.
const RULES: &[(&str, Rule)] = &[
    ("display_name", Rule::Choice),
    ("name", Rule::Choice),
    ("owner", Rule::Kept),
    ("track_ids", Rule::Choice),
    ("start_ms", Rule::Choice),
    ("end_ms", Rule::Choice),
    ("time_zone", Rule::Choice),
    ("budget_micros", Rule::Credit),
    ("price_micros", Rule::Terms(price)),
    ("daily_cap_micros", Rule::Choice),
    ("goal_plays", Rule::Terms(goal)),
    ("daily_cap_plays", Rule::Choice),
    ("markets", Rule::Choice),
    ("surfaces", Rule::Choice),
    ("frequency_cap", Rule::Terms(frequency_cap)),
    ("labels", Rule::Choice),
    ("billable", Rule::Terms(billable)),
    ("frequency_window_ms", Rule::Terms(frequency_window)),
    ("min_stream_ms", Rule::Terms(|terms, spec| exactly(spec.min_stream_ms, terms.min_stream_ms()))),
    ("hold_ms", Rule::Terms(|terms, spec| exactly(spec.hold_ms, terms.hold_ms()))),
    ("late_window_ms", Rule::Terms(|terms, spec| exactly(spec.late_window_ms(), terms.late_window_ms()))),
    ("relevance_floor", Rule::Terms(|terms, spec| at_least(spec.relevance_floor, terms.min_relevance_floor()))),
    ("relative_floor", Rule::Terms(|terms, spec| at_least(spec.relative_floor, terms.min_relative_floor()))),
    ("boost_cap", Rule::Terms(boost_cap)),
    ("expected_billable_share", Rule::Choice),
];

fn price(terms: &OwnerTerms, spec: &CampaignSpec) -> Option<String> {
    let min = terms.min_price_micros();
    let max = terms.max_price_micros();
    match spec.price_micros {
        _ if spec.goal_plays > 0 => None,
        micros if micros < min => Some(format!("must be at least {}", words::amount(min))),
        micros => (max > 0 && micros > max).then(|| format!("must be at most {}", words::amount(max))),
    }
}

fn goal(terms: &OwnerTerms, spec: &CampaignSpec) -> Option<String> {
    (spec.goal_plays > 0 && !terms.allows_goals()).then(|| "must be replaced by a budget".into())
}

fn frequency_cap(terms: &OwnerTerms, spec: &CampaignSpec) -> Option<String> {
    let max = terms.max_frequency_cap();
    (max > 0 && !(1..=max).contains(&spec.frequency_cap())).then(|| format!("must be from 1 to {max}"))
}

fn frequency_window(terms: &OwnerTerms, spec: &CampaignSpec) -> Option<String> {
    let min_ms = terms.min_frequency_window_ms();
    let is_short = terms.max_frequency_cap() > 0 && spec.frequency_cap() > 0 && spec.frequency_window_ms < min_ms;
    is_short.then(|| format!("must be at least {}", length_text(min_ms)))
}

fn billable(terms: &OwnerTerms, spec: &CampaignSpec) -> Option<String> {
    let name = terms.billable().as_str_name().trim_start_matches("BILLABLE_KIND_");
    (spec.billable != terms.billable).then(|| format!("must be {name}"))
}

fn boost_cap(terms: &OwnerTerms, spec: &CampaignSpec) -> Option<String> {
    (spec.boost_cap > terms.max_boost_cap()).then(|| format!("must be at most {}", terms.max_boost_cap()))
}

fn exactly(value_ms: u64, agreed_ms: u64) -> Option<String> {
    (value_ms != agreed_ms)
        .then(|| format!("must be {}", if agreed_ms == 0 { "none".into() } else { length_text(agreed_ms) }))
}

fn at_least(value: f64, min: f64) -> Option<String> {
    (value < min).then(|| format!("must be at least {min}"))
}

/// The terms in force, with every field set. There are none without own terms or default terms.
pub fn in_force(
    own: Option<OwnerTerms>,
    defaults: Option<OwnerTerms>,
    cluster: &ClusterSettings,
) -> Option<OwnerTerms> {
    own.or(defaults)?;
    let own = own.unwrap_or_default();
    let defaults = defaults.unwrap_or_default();
    let billable = [own.billable, defaults.billable].into_iter().find(|kind| *kind != 0);
    macro_rules! inherit {
        ($($field:ident: $standard:expr,)+) => {
            OwnerTerms {
                billable: billable.unwrap_or(BillableKind::Stream.into()),
                credit_limit_micros: own.credit_limit_micros.or(defaults.credit_limit_micros).filter(|limit| *limit != NO_LIMIT),
                $($field: own.$field.or(defaults.$field).or(Some($standard)),)+
            }
        };
    }
    Some(inherit! {
        min_price_micros: MIN_PRICE_MICROS,
        max_price_micros: 0,
        min_stream_ms: MIN_STREAM_DEFAULT_MS,
        hold_ms: HOLD_DEFAULT_MS,
        late_window_ms: cluster.late_window_ms,
        max_boost_cap: BOOST_CAP_DEFAULT,
        min_relevance_floor: 0.0,
        min_relative_floor: 0.0,
        max_frequency_cap: cluster.default_frequency_cap(),
        min_frequency_window_ms: FREQUENCY_WINDOW_DEFAULT_MS,
        allows_goals: false,
        max_campaigns: MAX_CAMPAIGNS,
        max_opt_in_tracks: 0,
        own_tracks_only: false,
    })
}

/// The `old` terms with these `fields` of the `new` ones.
///
/// # Errors
/// The first name that is not that of a field.
pub fn merged(mut old: OwnerTerms, new: OwnerTerms, fields: &[String]) -> Result<OwnerTerms, &str> {
    if mutant!(TermsLost) {
        old = OwnerTerms { credit_limit_micros: old.credit_limit_micros, ..OwnerTerms::default() };
    }
    macro_rules! copy {
        ($($field:ident)+) => {
            // A new term does not compile until it is listed.
            let OwnerTerms { $($field),+ } = new;
            for name in fields {
                match name.as_str() {
                    $(stringify!($field) => old.$field = $field,)+
                    unknown => return Err(unknown),
                }
            }
        };
    }
    copy!(
        min_price_micros max_price_micros billable min_stream_ms hold_ms late_window_ms max_boost_cap min_relevance_floor
        min_relative_floor max_frequency_cap min_frequency_window_ms allows_goals max_campaigns own_tracks_only
        max_opt_in_tracks credit_limit_micros
    );
    Ok(old)
}

/// Each field with its value as text. An unset field has an empty text.
pub(super) fn texts(terms: &OwnerTerms) -> Vec<(&'static str, String)> {
    let billable = (terms.billable != 0).then(|| terms.billable().as_str_name().trim_start_matches("BILLABLE_KIND_"));
    macro_rules! texts {
        ($($field:ident)+) => {{
            // A new term does not compile until it is listed.
            let OwnerTerms { billable: _, $($field),+ } = terms;
            vec![
                ("billable", billable.unwrap_or_default().to_owned()),
                $((stringify!($field), $field.map(|value| value.to_string()).unwrap_or_default())),+
            ]
        }};
    }
    texts!(
        min_price_micros max_price_micros min_stream_ms hold_ms late_window_ms max_boost_cap min_relevance_floor
        min_relative_floor max_frequency_cap min_frequency_window_ms allows_goals max_campaigns own_tracks_only
        max_opt_in_tracks credit_limit_micros
    )
}

/// The fields of terms in force under which no campaign could be created, or none could bill.
pub fn faults(terms: &OwnerTerms) -> Vec<FieldViolation> {
    let min_price = terms.min_price_micros();
    let max_price = terms.max_price_micros();
    let length = |value_ms, min_ms, max_ms| {
        (!(min_ms..=max_ms).contains(&value_ms)).then(|| words::outside(value_ms, min_ms, max_ms))
    };
    let number = |value: f64, max: f64| (!(0.0..=max).contains(&value)).then(|| format!("must be from 0 to {max}"));
    let unless = |holds: bool, rule: String| (!holds).then_some(rule);
    let counts_after_ms = if terms.billable() == BillableKind::Stream { terms.min_stream_ms() } else { 0 };
    let shortest_hold_ms = counts_after_ms.saturating_add(REPORTING_MS).clamp(HOLD_MIN_MS, HOLD_MAX_MS);
    let boost_cap = terms.max_boost_cap();
    let window_ms = terms.min_frequency_window_ms();
    let prices = format!("must be from {} to {}", words::amount(1), words::amount(MICROS_MAX));
    let above_lowest = format!("must be 0 or at least the lowest price, which is {}", words::amount(min_price));
    let boosts = format!("must be above 0 and at most {BOOST_CAP_MAX}");
    let caps = format!("must be at most {FREQUENCY_CAP_MAX}");
    let opt_ins = format!("must be at most {OPT_IN_TRACKS_MAX}");
    let credit = format!("must be from 0 to {}, or none", words::amount(MICROS_MAX));
    let faults = [
        ("credit_limit_micros", unless((0..=MICROS_MAX.cast_signed()).contains(&terms.credit_limit_micros()), credit)),
        ("min_price_micros", unless((1..=MICROS_MAX).contains(&min_price), prices)),
        ("max_price_micros", unless(max_price == 0 || max_price >= min_price, above_lowest)),
        ("billable", unless(BillableKind::try_from(terms.billable).is_ok(), "must be IMPRESSION or STREAM".into())),
        ("min_stream_ms", length(terms.min_stream_ms(), MIN_STREAM_MIN_MS, HOLD_MAX_MS - REPORTING_MS)),
        ("hold_ms", length(terms.hold_ms(), shortest_hold_ms, HOLD_MAX_MS)),
        ("late_window_ms", length(terms.late_window_ms(), 0, LATE_WINDOW_MAX_MS)),
        ("max_boost_cap", unless(boost_cap > 0.0 && boost_cap <= BOOST_CAP_MAX, boosts)),
        ("min_relevance_floor", number(terms.min_relevance_floor(), RELEVANCE_MAX)),
        ("min_relative_floor", number(terms.min_relative_floor(), RELATIVE_FLOOR_MAX)),
        ("max_frequency_cap", unless(terms.max_frequency_cap() <= FREQUENCY_CAP_MAX, caps)),
        ("max_opt_in_tracks", unless(terms.max_opt_in_tracks() <= OPT_IN_TRACKS_MAX, opt_ins)),
        ("min_frequency_window_ms", length(window_ms, FREQUENCY_WINDOW_MIN_MS, FREQUENCY_WINDOW_MAX_MS)),
    ];
    faults.into_iter().filter_map(|(field, why)| Some(FieldViolation::new(format!("terms.{field}"), why?))).collect()
}

/// Fills the empty settings from the terms in force. A setting that was already empty in the `old` campaign stays so.
pub fn complete(terms: &OwnerTerms, given: &CampaignSpec, old: Option<&CampaignSpec>) -> CampaignSpec {
    let needs_cap = terms.max_frequency_cap() > 0 && old.is_none_or(|old| old.frequency_cap() > 0);
    let defaults = CampaignSpec {
        price_micros: if given.goal_plays > 0 { 0 } else { terms.min_price_micros() },
        billable: terms.billable,
        min_stream_ms: terms.min_stream_ms(),
        hold_ms: terms.hold_ms(),
        late_window_ms: terms.late_window_ms,
        boost_cap: terms.max_boost_cap().min(BOOST_CAP_DEFAULT),
        relevance_floor: terms.min_relevance_floor(),
        relative_floor: terms.min_relative_floor(),
        frequency_cap: needs_cap.then(|| terms.max_frequency_cap()),
        frequency_window_ms: if needs_cap { terms.min_frequency_window_ms() } else { 0 },
        ..CampaignSpec::default()
    };
    let mut spec = given.clone();
    for setting in SETTINGS.iter().filter(|setting| setting.is_given(&defaults) && !setting.is_given(given)) {
        if old.is_none_or(|old| setting.is_given(old)) {
            (setting.copy)(&defaults, &mut spec);
        }
    }
    spec
}

/// The settings of a campaign, with all their defaults, that do not fit the terms in force.
///
/// An update of an `old` campaign may keep a setting that does not fit, unless it books more by raising the budget or
/// the goal, moving the end to a later time, or adding a track.
pub fn violations(terms: &OwnerTerms, spec: &CampaignSpec, old: Option<&CampaignSpec>) -> Vec<FieldViolation> {
    let books_more = |old: &CampaignSpec| {
        spec.budget_micros > old.budget_micros
            || spec.goal_plays > old.goal_plays
            || spec.end_ms > old.end_ms
            || spec.track_ids.iter().any(|track| !old.track_ids.contains(track))
    };
    let violation = |(field, rule): &(&str, Rule)| {
        let setting = settings::named(field)?;
        // A lower goal is a cut, and a higher one books more.
        let kept = || {
            old.filter(|old| setting.text(old) == setting.text(spec) || *field == "goal_plays" && old.goal_plays > 0)
        };
        let why = match rule {
            Rule::Terms(check) => check(terms, spec)?,
            Rule::Kept if old.is_some() && kept().is_none() => "can't be changed".to_owned(),
            Rule::Kept | Rule::Credit | Rule::Choice => return None,
        };
        let why = match kept() {
            None => format!("{why} under the owner's terms"),
            Some(old) if books_more(old) => format!("{why} under the owner's terms before the campaign can book more"),
            Some(_) => return None,
        };
        Some(FieldViolation::new(format!("spec.{field}"), why))
    };
    RULES.iter().filter_map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_base::wire_spec::{to_book, to_wire};

    type Change = fn(&mut CampaignSpec);

    /// For each setting that the terms govern, values that do not fit [`strict`].
    const BREACHES: &[(&str, Change)] = &[
        ("owner", |spec| spec.owner = "other".into()),
        ("price_micros", |spec| spec.price_micros = 19_999),
        ("price_micros", |spec| spec.price_micros = 50_001),
        ("goal_plays", |spec| (spec.goal_plays, spec.budget_micros, spec.price_micros) = (5, 0, 0)),
        ("frequency_cap", |spec| spec.frequency_cap = Some(0)),
        ("frequency_cap", |spec| spec.frequency_cap = Some(4)),
        ("frequency_window_ms", |spec| spec.frequency_window_ms -= 1),
        ("billable", |spec| spec.set_billable(BillableKind::Stream)),
        ("min_stream_ms", |spec| spec.min_stream_ms += 1),
        ("hold_ms", |spec| spec.hold_ms -= 1),
        ("late_window_ms", |spec| spec.late_window_ms = Some(0)),
        ("relevance_floor", |spec| spec.relevance_floor = 0.0),
        ("relative_floor", |spec| spec.relative_floor = 0.5),
        ("boost_cap", |spec| spec.boost_cap = 0.6),
    ];

    fn strict() -> OwnerTerms {
        let defaults = OwnerTerms {
            min_price_micros: Some(1),
            max_price_micros: Some(50_000),
            billable: BillableKind::Impression.into(),
            max_boost_cap: Some(0.5),
            min_relevance_floor: Some(0.1),
            min_relative_floor: Some(1.0),
            max_frequency_cap: Some(3),
            ..OwnerTerms::default()
        };
        let own = OwnerTerms { min_price_micros: Some(20_000), ..OwnerTerms::default() };
        in_force(
            Some(own),
            Some(defaults),
            &ClusterSettings { late_window_ms: 86_400_000, ..ClusterSettings::default() },
        )
        .expect("there are terms")
    }

    /// What is stored if a label gives only tracks, a budget and an end.
    fn booked(terms: &OwnerTerms) -> CampaignSpec {
        let owner = "label".into();
        let track_ids = vec!["t".into()];
        let given = CampaignSpec { owner, track_ids, budget_micros: 9_000_000, end_ms: 900, ..Default::default() };
        to_wire(&to_book(&complete(terms, &given, None), 1))
    }

    fn fields(violations: Vec<FieldViolation>) -> Vec<String> {
        violations.into_iter().map(|violation| violation.field).collect()
    }

    #[test]
    fn every_setting_is_governed_by_the_terms_or_marked_as_the_owners_choice() {
        let terms = strict();
        let old = booked(&strict());
        for setting in SETTINGS {
            let field = setting.field;
            let rule = RULES.iter().find(|(field, _)| *field == setting.field);
            let (_, rule) = rule.unwrap_or_else(|| panic!("decide in RULES whether an owner may choose {field}"));
            let breaches: Vec<_> = BREACHES.iter().filter(|(breached, _)| *breached == field).collect();
            assert_eq!(breaches.is_empty(), matches!(rule, Rule::Credit | Rule::Choice), "{field} in BREACHES");
            for (_, breach) in breaches {
                let mut spec = old.clone();
                breach(&mut spec);
                assert_eq!(fields(violations(&terms, &spec, Some(&old))), [format!("spec.{field}")]);
                assert_eq!(violations(&terms, &spec, None).is_empty(), matches!(rule, Rule::Kept), "{field}");
            }
        }
        assert_eq!(RULES.len(), SETTINGS.len());
    }

    #[test]
    fn the_defaults_of_terms_fit_them() {
        assert_eq!(in_force(None, None, &ClusterSettings::default()), None);
        let standard =
            in_force(None, Some(OwnerTerms::default()), &ClusterSettings::default()).expect("there are terms");
        for (terms, price_micros) in [(standard, 10_000), (strict(), 20_000)] {
            assert_eq!(fields(faults(&terms)), [""; 0]);
            assert_eq!(fields(violations(&terms, &booked(&terms), None)), [""; 0]);
            assert_eq!(booked(&terms).price_micros, price_micros);
        }
    }

    #[test]
    fn a_campaign_that_does_not_fit_can_be_cut_but_cannot_book_more() {
        let old = CampaignSpec { relevance_floor: 0.0, ..booked(&strict()) };
        let changes: [(Change, bool); 6] = [
            (|spec| spec.display_name = "Spring".into(), true),
            (|spec| spec.budget_micros -= 1, true),
            (|spec| spec.budget_micros += 1, false),
            (|spec| spec.end_ms += 1, false),
            (|spec| spec.track_ids = vec!["u".into()], false),
            (|spec| (spec.end_ms, spec.relevance_floor) = (901, 0.2), true),
        ];
        for (row, (change, is_allowed)) in changes.into_iter().enumerate() {
            let mut spec = old.clone();
            change(&mut spec);
            let spec = complete(&strict(), &spec, Some(&old));
            assert_eq!(violations(&strict(), &spec, Some(&old)).is_empty(), is_allowed, "row {row}");
        }
    }

    #[test]
    fn a_goal_that_the_operator_has_granted_can_only_be_lowered() {
        let goal = |goal_plays| CampaignSpec { goal_plays, budget_micros: 0, price_micros: 0, ..booked(&strict()) };
        assert_eq!([9, 11].map(|plays| violations(&strict(), &goal(plays), Some(&goal(10))).len()), [0, 1]);
    }

    #[test]
    fn terms_that_nothing_can_fit_are_refused() {
        for (field, terms) in [
            ("min_price_micros", OwnerTerms { min_price_micros: Some(0), ..strict() }),
            ("max_price_micros", OwnerTerms { max_price_micros: Some(19_999), ..strict() }),
            ("billable", OwnerTerms { billable: 9, ..strict() }),
            ("hold_ms", OwnerTerms { billable: BillableKind::Stream.into(), hold_ms: Some(30_000), ..strict() }),
            ("max_boost_cap", OwnerTerms { max_boost_cap: Some(f64::NAN), ..strict() }),
            ("min_relative_floor", OwnerTerms { min_relative_floor: Some(f64::NAN), ..strict() }),
        ] {
            assert_eq!(fields(faults(&terms)), [format!("terms.{field}")]);
        }
    }
}
