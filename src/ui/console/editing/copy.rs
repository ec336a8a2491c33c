//! Copying a campaign. The copy is only a filled form for a new campaign, so it takes the same review.

use std::ops::RangeInclusive;

use andante_api::{
    settings::{Group, SETTINGS},
    v1::{CampaignSpec, CampaignState, Role},
};
use andante_base::calendar;
use andante_rules::review::review_new;
use andante_ui_shared::campaign::sheet::id_of;

use super::{
    control::Errors,
    draft::{Context, Draft, SET_BY_TERMS},
    inputs::{self, Wanted, context},
    refuse_opt_in, require, words,
};
use crate::visit::{Answer, Visit};

/// The names that are tried. If all are taken, the review asks for another one.
const NAMES_MAX: u32 = 24;
const DAY_MS: u64 = 86_400_000;

pub(super) async fn show(visit: Visit) -> Answer {
    require(&visit, Role::Campaign)?;
    let campaign = visit.campaign(visit.query.get("name")).await?;
    refuse_opt_in(&campaign)?;
    let is_over = matches!(campaign.state(), CampaignState::Ended | CampaignState::Deleting);
    let spec = campaign.spec.unwrap_or_default();
    let title = if spec.display_name.is_empty() { &spec.name } else { &spec.display_name };
    let title = free_title(&visit, next_title(title)).await;
    let context = context(&visit, &spec.owner).await;
    let draft = copy(&spec, &title, is_over, context);
    Box::pin(inputs::show(&visit, &draft, context, Errors::default(), Wanted::All)).await
}

/// This title, or the first later one whose id no campaign has.
pub(super) async fn free_title(visit: &Visit, mut title: String) -> String {
    for _ in 0..NAMES_MAX {
        if title.is_empty() || visit.campaign(&id_of(&title)).await.is_err() {
            break;
        }
        title = next_title(&title);
    }
    title
}

/// `Spring (2)` for `Spring`, and `Spring (3)` for `Spring (2)`. A year in brackets stays.
fn next_title(title: &str) -> String {
    let numbered = title.strip_suffix(')').and_then(|rest| rest.rsplit_once(" ("));
    match numbered.and_then(|(stem, number)| Some((stem, number.parse::<u8>().ok()?))) {
        Some((stem, number)) => format!("{stem} ({})", u32::from(number) + 1),
        None => format!("{title} (2)"),
    }
}

/// The form with the settings of a campaign. Those that are the default, or that the terms set, stay empty.
fn copy(spec: &CampaignSpec, title: &str, is_over: bool, context: Context<'_>) -> Draft {
    let mut plain = spec.clone();
    let advanced = SETTINGS.iter().filter(|setting| setting.group == Group::More);
    advanced.for_each(|setting| (setting.copy)(&CampaignSpec::default(), &mut plain));
    let defaults = review_new(&plain, spec.start_ms).map_or(plain, |review| review.spec);
    let mut draft = Draft::new(&spec.owner);
    for setting in SETTINGS.iter().filter(|setting| setting.applies_to(spec) && setting.field != "name") {
        let is_default = setting.group == Group::More && setting.text(spec) == setting.text(&defaults);
        let is_agreed = context.terms.is_some() && SET_BY_TERMS.contains(&setting.field);
        if !is_default && !is_agreed {
            draft.typed = draft.typed.with(setting.option, &words::typed(setting, spec));
        }
    }
    let days = next_flight(spec, is_over, context.now_ms);
    let [first, last] = [days.start(), days.end()].map(|day| calendar::date(*day).to_string());
    draft.typed = draft.typed.with("display-name", title).with("start", &first).with("end", &last);
    draft
}

/// The days of a flight of the same length that follows the campaign's, or that begins today if that one is over. One
/// calendar month is followed by the next.
fn next_flight(spec: &CampaignSpec, is_over: bool, now_ms: u64) -> RangeInclusive<u32> {
    let zone = words::zone(&spec.time_zone);
    let [first, last, today] =
        [spec.start_ms, spec.end_ms.saturating_sub(1), now_ms].map(|ms| calendar::day_at(&zone, ms));
    let next = if is_over { today } else { today.max(last + 1) };
    let first_day = calendar::date(first);
    let next_day = calendar::date(next);
    let is_month = first_day.day() == 1 && first_day.last_of_month() == calendar::date(last) && next_day.day() == 1;
    let days = match is_month {
        true => next_day.last_of_month().day() as u32,
        // The form lets a flight begin at once and end at midnight, and its owner counts the first day in full.
        false if calendar::day_at(&zone, spec.end_ms) > last => last.saturating_sub(first) + 1,
        false => ((spec.end_ms.saturating_sub(spec.start_ms) + DAY_MS / 2) / DAY_MS).max(1) as u32,
    };
    next..=next + days - 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_ui_shared::time;

    #[test]
    fn a_copy_gets_the_next_number() {
        assert_eq!(["a", "a (2)", "Hits (1999)"].map(next_title), ["a (2)", "a (3)", "Hits (1999) (2)"]);
    }

    #[test]
    fn a_copy_counts_a_first_day_that_began_late() {
        let start_ms = 100 * DAY_MS + DAY_MS * 3 / 4;
        let end_ms = 107 * DAY_MS;
        let days = |end_ms| next_flight(&CampaignSpec { start_ms, end_ms, ..Default::default() }, false, 0).count();
        assert_eq!([end_ms, start_ms + 7 * DAY_MS].map(days), [7, 7]);
    }

    #[test]
    fn a_copy_follows_its_original_and_keeps_its_settings() {
        let at = |day: &str| time::parse_at(&format!("{day}T00:00[Europe/Oslo]"), 0).unwrap();
        for (start, end, is_over, expected) in [
            ("2027-01-01", "2027-02-01", false, ["2027-02-01", "2027-02-28"]),
            ("2027-01-11", "2027-01-18", false, ["2027-01-18", "2027-01-24"]),
            ("2027-01-11", "2027-01-18", true, ["2027-01-15", "2027-01-21"]),
            ("2026-10-20", "2026-10-30", false, ["2027-01-15", "2027-01-24"]),
        ] {
            let given = CampaignSpec {
                name: "old".into(),
                owner: "label".into(),
                track_ids: vec!["a".into()],
                markets: vec!["NO".into()],
                start_ms: at(start),
                end_ms: at(end),
                time_zone: "Europe/Oslo".into(),
                budget_micros: 5_000_000,
                price_micros: 20_000,
                boost_cap: 0.5,
                ..CampaignSpec::default()
            };
            let spec = review_new(&given, given.start_ms).unwrap().spec;
            let now_ms = at("2027-01-15") + 1_000;
            let context = Context { currency: "", now_ms, origin_ms: now_ms, terms: None };
            let draft = copy(&spec, "Old (2)", is_over, context);
            assert_eq!(["start", "end"].map(|input| draft.typed.get(input)), expected);
            assert_eq!(["hold-ms", "boost-cap"].map(|input| draft.typed.get(input)), ["", "0.5"]);
            let made = draft.plan(None, context).unwrap().review.spec;
            let name = "old-2".to_owned();
            let display_name = "Old (2)".to_owned();
            assert_eq!(made, CampaignSpec { name, display_name, start_ms: made.start_ms, end_ms: made.end_ms, ..spec });
        }
    }
}
