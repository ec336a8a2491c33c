//! The inputs of terms, in groups. A form carries the terms with which it was opened, so that it changes only what the
//! visitor has changed.

use andante_api::{
    json::{token_from_text, token_to_text},
    v1::{Owner, OwnerTerms},
};
use andante_formats::value::length_text;
use andante_ui_shared::terms::{TERMS, Term};
use prost::Message as _;

use crate::{
    editing::control::{Control, Errors, Input},
    fields::Fields,
    text::{self, capitalised},
};

/// The hidden input with the terms with which the form was opened.
const BASE: &str = "base";
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// How a term is entered.
#[derive(Clone, Copy)]
enum Widget {
    Number,
    Money,
    MoneyOrNone,
    /// The value and the title of each option.
    Switch([(&'static str, &'static str); 2]),
    /// The usual lengths of time in milliseconds.
    Lengths(&'static [u64]),
}

/// A term's name, its label and its widget.
type Row = (&'static str, &'static str, Widget);

const YES_OR_NO: Widget = Widget::Switch([("true", "Yes"), ("false", "No")]);
const LATE_WINDOWS_MS: [u64; 7] = [0, DAY_MS, 2 * DAY_MS, 3 * DAY_MS, 7 * DAY_MS, 14 * DAY_MS, 35 * DAY_MS];

const GROUPS: [(&str, &[Row]); 4] = [
    (
        "Credit and prices",
        &[
            ("credit-limit", "Credit limit", Widget::MoneyOrNone),
            ("min-price", "Lowest price", Widget::Money),
            ("max-price", "Highest price", Widget::MoneyOrNone),
        ],
    ),
    (
        "What can be booked",
        &[
            ("own-tracks-only", "Own tracks only", YES_OR_NO),
            ("allows-goals", "Free campaigns", YES_OR_NO),
            ("max-campaigns", "Most campaigns", Widget::Number),
            ("max-opt-in-tracks", "Most opted-in tracks", Widget::Number),
        ],
    ),
    (
        "What is billed",
        &[
            ("billable", "Billed event", Widget::Switch([("stream", "Stream"), ("impression", "Impression")])),
            ("min-stream", "Minimum stream", Widget::Lengths(&[10_000, 15_000, 30_000, MINUTE_MS])),
            ("hold", "Hold time", Widget::Lengths(&[10 * MINUTE_MS, 20 * MINUTE_MS, 45 * MINUTE_MS, HOUR_MS])),
            ("late-window", "Late window", Widget::Lengths(&LATE_WINDOWS_MS)),
        ],
    ),
    (
        "What protects listeners",
        &[
            ("max-frequency-cap", "Highest frequency cap", Widget::Number),
            ("min-frequency-window", "Window of the cap", Widget::Lengths(&[HOUR_MS, DAY_MS, 3 * DAY_MS, 7 * DAY_MS])),
            ("max-boost-cap", "Highest boost cap", Widget::Number),
            ("min-relevance-floor", "Lowest relevance floor", Widget::Number),
            ("min-relative-floor", "Lowest relative floor", Widget::Number),
        ],
    ),
];

fn with_term(row: &'static Row) -> (&'static Term, &'static str, Widget) {
    (TERMS.iter().find(|term| term.name == row.0).expect("a row names no term"), row.1, row.2)
}

fn all() -> impl Iterator<Item = (&'static Term, &'static str, Widget)> {
    GROUPS.iter().flat_map(|(_, rows)| *rows).map(with_term)
}

/// The name and the label of the input for a path of the API.
pub(super) fn of_path(path: &str) -> Option<(&'static str, &'static str)> {
    let name = andante_ui_shared::terms::of_path(path)?.name;
    all().find(|(term, ..)| term.name == name).map(|(_, label, _)| (name, label))
}

/// A term's value for a reader. `text` is the value as it is typed.
fn in_words(widget: Widget, text: &str, currency: &str) -> String {
    match widget {
        Widget::MoneyOrNone if text == "none" => "No limit".to_owned(),
        Widget::Money | Widget::MoneyOrNone => {
            andante_formats::value::money(text).map_or_else(|_| text.to_owned(), |micros| text::money(micros, currency))
        }
        Widget::Switch(options) => options.iter().find(|(value, _)| *value == text).map_or(text, |it| it.1).to_owned(),
        Widget::Number | Widget::Lengths(_) => capitalised(text),
    }
}

/// The terms that are set, such as `lowest price 0.02 EUR; late window 7 days`.
pub(super) fn listed(terms: &OwnerTerms, currency: &str) -> String {
    let shown = |(term, label, widget): (&Term, &str, Widget)| {
        Some(format!("{} {}", label.to_lowercase(), in_words(widget, &(term.text)(terms)?, currency)))
    };
    all().filter_map(shown).collect::<Vec<_>>().join("; ")
}

/// Each term in force that differs between two states of an owner, with its label and both values.
pub(super) fn differences(before: &Owner, after: &Owner, currency: &str) -> Vec<[String; 3]> {
    let difference = |(term, label, widget): (&Term, &str, Widget)| {
        let value = |owner: &Owner| {
            // An owner can have a credit limit without any terms.
            let limit_micros = owner.credit_limit_micros.map(|micros| micros.cast_signed() - owner.paid_micros);
            let terms = owner.terms.unwrap_or(OwnerTerms { credit_limit_micros: limit_micros, ..Default::default() });
            (term.text)(&terms).map_or("No limit".to_owned(), |text| in_words(widget, &text, currency))
        };
        Some([label.to_owned(), value(before), value(after)]).filter(|[_, before, after]| before != after)
    };
    all().filter_map(difference).collect()
}

/// The present terms with the changes of a form.
pub(super) struct Edited {
    present: OwnerTerms,
    pub(super) terms: OwnerTerms,
    /// The API's names of the terms that differ from the present ones.
    pub(super) changed: Vec<String>,
    /// What each input shows.
    texts: Fields,
    pub(super) errors: Errors,
}

impl Edited {
    /// An input that the form lacks, or that the visitor has left alone, gets the present value. If somebody else has
    /// changed the same term meanwhile, its input gets an error.
    pub(super) fn read(form: &Fields, present: OwnerTerms, currency: &str) -> Self {
        let base = token_from_text(form.get(BASE)).ok().and_then(|bytes| OwnerTerms::decode(&*bytes).ok());
        let base = base.unwrap_or_default();
        let (texts, errors) = Default::default();
        let mut edited = Self { present, terms: present, changed: Vec::new(), texts, errors };
        for (term, label, widget) in all() {
            let [was, is] = [&base, &present].map(|terms| (term.text)(terms).unwrap_or_default());
            let mut read = OwnerTerms::default();
            let text = match typed(form, term, &was).map(|typed| (typed, (term.read)(&mut read, typed))) {
                None => is.clone(),
                Some((typed, Err(why))) => {
                    edited.errors.add(term.name, &format!("{label}: {why}"));
                    typed.to_owned()
                }
                Some(_) => (term.text)(&read).unwrap_or_default(),
            };
            let text = if text == was { is.clone() } else { text };
            if text != is && (term.read)(&mut edited.terms, &text).is_ok() {
                edited.changed.push(term.field.to_owned());
                if was != is {
                    let theirs = if is.is_empty() { "the default".to_owned() } else { in_words(widget, &is, currency) };
                    let why = format!("somebody has changed this to {theirs} meanwhile. To replace that, review again");
                    edited.errors.add(term.name, &format!("{label}: {why}"));
                }
            }
            edited.texts = edited.texts.with(term.name, &text);
        }
        edited
    }

    /// The hidden input of the form.
    pub(super) fn base(&self) -> Fields {
        Fields::default().with(BASE, &token_to_text(&self.present.encode_to_vec()))
    }

    /// The hidden inputs of the review.
    pub(super) fn carried(&self) -> Fields {
        Fields([self.base().0, self.texts.0.clone()].concat())
    }

    /// The groups with their inputs. An empty input means the value in `inherited`, which `source` names.
    pub(super) fn groups(
        &self,
        inherited: &OwnerTerms,
        source: &str,
        currency: &str,
    ) -> Vec<(&'static str, Vec<Control>)> {
        let control = |(term, label, widget): (&'static Term, &'static str, Widget)| {
            let mut control = Control::of(term.name, [label, term.hint], &self.texts, &self.errors);
            let inherited = match (term.text)(inherited) {
                Some(text) => in_words(widget, &text, currency),
                None if matches!(widget, Widget::MoneyOrNone) => "No limit".to_owned(),
                None => "As the cluster says".to_owned(),
            };
            control.note = format!("{source}: {inherited}.");
            let mut options = vec![(String::new(), source.to_owned())];
            match widget {
                Widget::Number | Widget::Money => {}
                Widget::MoneyOrNone => control.input = Input::LineOrNone("No limit"),
                Widget::Switch(own) => {
                    options.extend(own.map(|(value, title)| (value.to_owned(), title.to_owned())));
                    control.input = Input::Switch(options);
                }
                Widget::Lengths(usual) => {
                    let usual = usual.iter().map(|ms| if *ms == 0 { "none".to_owned() } else { length_text(*ms) });
                    for value in usual.chain([control.value.clone()]) {
                        if options.iter().all(|(known, _)| *known != value) {
                            options.push((value.clone(), capitalised(&value)));
                        }
                    }
                    control.input = Input::Choice(options);
                }
            }
            control
        };
        GROUPS.iter().map(|(title, rows)| (*title, rows.iter().map(with_term).map(control).collect())).collect()
    }
}

/// What a form has for a term. If it has both an amount and a tick for none, the one that is new counts.
fn typed<'a>(form: &'a Fields, term: &Term, was: &str) -> Option<&'a str> {
    let text = form.get(term.name);
    let is_ticked = !form.get(&format!("{}-none", term.name)).is_empty();
    if is_ticked && (text.is_empty() || was != "none") {
        return Some("none");
    }
    form.0.iter().any(|(name, _)| name == term.name).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_term_has_one_input_and_every_choice_is_a_value_of_its_term() {
        let mut names: Vec<&str> = all().map(|(term, ..)| term.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!((names.len(), all().count()), (TERMS.len(), TERMS.len()));
        let empty = OwnerTerms::default();
        let groups = Edited::read(&Fields::default(), empty, "").groups(&empty, "Default", "");
        for (control, (term, ..)) in groups.into_iter().flat_map(|(_, controls)| controls).zip(all()) {
            let (Input::Choice(options) | Input::Switch(options)) = control.input else { continue };
            for (value, _) in options {
                let mut terms = empty;
                (term.read)(&mut terms, &value).unwrap();
                assert_eq!((term.text)(&terms).unwrap_or_default(), value);
            }
        }
    }

    #[test]
    fn a_stale_form_keeps_a_colleagues_change_and_refuses_to_replace_it_unseen() {
        let opened = OwnerTerms { min_price_micros: Some(20_000), credit_limit_micros: Some(-1), ..Default::default() };
        let form = Edited::read(&Fields::default(), opened, "").carried();
        let present = OwnerTerms { min_price_micros: Some(50_000), own_tracks_only: Some(true), ..opened };

        let other = Edited::read(&form.with("max-campaigns", "7"), present, "");
        assert!(other.errors.is_empty() && other.changed == ["max_campaigns"]);
        assert_eq!(other.terms, OwnerTerms { max_campaigns: Some(7), ..present });

        let same = Edited::read(&form.with("min-price", "0.03"), present, "");
        assert!(same.errors.of("min-price").contains("to 0.05 meanwhile"));
        assert!(Edited::read(&same.carried(), present, "").errors.is_empty());

        let ticked = form.with("credit-limit", "5").with("credit-limit-none", "yes");
        assert_eq!(Edited::read(&ticked, opened, "").terms.credit_limit_micros, Some(5_000_000));
    }
}
