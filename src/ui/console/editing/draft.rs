//! What a visitor has typed into the form of a campaign, and what it would do. Nothing here makes a call.
//!
//! The form of an existing campaign carries the campaign as it was when the form was opened. An input counts only if
//! its text differs from what the form showed then, so the other settings never pass through a parser.

use andante_api::{
    json::{token_from_text, token_to_text},
    settings::{Group, Kind, Presence, SETTINGS, Setting},
    v1::{Campaign, CampaignSpec, ForecastCampaignsRequest, OwnerTerms},
};
use andante_base::calendar;
use andante_campaign::limits::TRACKS_MAX;
use andante_formats::value::money_text;
use andante_rules::{
    review::{Review, review_new, review_update, setting_changes},
    terms::complete,
};
use andante_ui_shared::{
    campaign::{
        file::tidy,
        sheet::{id_of, may_be_same, read_setting},
    },
    failure::Failure,
    time,
};
use prost::Message as _;
use prost_types::FieldMask;
use tonic_types::FieldViolation;

use super::{command::Command, control::Errors, words};
use crate::{fields::Fields, settings};

/// The name of the hidden input with the campaign as it was.
const BASE: &str = "base";
/// The hidden input with the credit that the owner had left when the form was shown, in micros. It only limits the budget
/// that the forecast offers, and spares each forecast a report.
pub(super) const CREDIT: &str = "credit-left";
/// The inputs that are not settings. The first two are the search for tracks, and the older track for the forecast.
const AIDS: [&str; 3] = ["find", "like", CREDIT];
/// The settings for which an owner's terms allow only one value.
pub(super) const SET_BY_TERMS: [&str; 4] = ["billable", "min_stream_ms", "hold_ms", "late_window_ms"];
/// The days of the flight that an empty form suggests.
const SUGGESTED_DAYS: u32 = 28;

#[derive(Debug, Clone)]
pub(super) struct Draft {
    /// The text of every input.
    pub(super) typed: Fields,
    /// The campaign that is edited, as it was when the form was opened.
    pub(super) base: Option<Campaign>,
}

/// A valid draft.
#[derive(Debug)]
pub(super) struct Plan {
    /// The values of `touched`, and the name.
    pub(super) given: CampaignSpec,
    pub(super) touched: Vec<&'static Setting>,
    pub(super) review: Review,
}

/// What reading a draft depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) currency: &'a str,
    pub(super) now_ms: u64,
    /// The time from which `now` and `+30d` count. It stays the same from the review to the call.
    pub(super) origin_ms: u64,
    /// The terms that supply the visitor's defaults.
    pub(super) terms: Option<OwnerTerms>,
}

impl Draft {
    pub(super) fn new(owner: &str) -> Self {
        Self { typed: Fields::default().with("owner", owner).with("time-zone", "UTC"), base: None }
    }

    /// An empty form with a flight of four weeks, and the price and the frequency cap that the terms suggest.
    pub(super) fn suggested(owner: &str, context: Context<'_>) -> Self {
        let last_day = calendar::date(calendar::day_at(&words::zone(""), context.now_ms) + SUGGESTED_DAYS);
        let mut typed = Self::new(owner).typed.with("end", &last_day.to_string());
        if let Some(terms) = context.terms {
            typed = typed.with("price", &money_text(terms.min_price_micros()));
            if terms.max_frequency_cap() > 0 {
                typed = typed.with("frequency-cap", &terms.max_frequency_cap().to_string());
            }
        }
        Self { typed, base: None }
    }

    /// The time from now until the end of the flight that [`Draft::suggested`] has.
    pub(super) fn suggested_flight_ms(now_ms: u64) -> u64 {
        let zone = words::zone("");
        calendar::start_ms(&zone, calendar::day_at(&zone, now_ms) + SUGGESTED_DAYS + 1) - now_ms
    }

    pub(super) fn of_campaign(campaign: &Campaign) -> Self {
        let spec = campaign.spec.clone().unwrap_or_default();
        let typed =
            settings::offered(Some(&spec)).map(|setting| (setting.option.to_owned(), words::typed(setting, &spec)));
        let typed = Fields(typed.collect());
        Self {
            typed,
            base: Some(Campaign { spec: Some(spec), created_ms: campaign.created_ms, ..Campaign::default() }),
        }
    }

    /// Reads a form. An input that the form lacks keeps the campaign's value.
    pub(super) fn of_form(form: &Fields, is_new: bool) -> Result<Self, Failure> {
        let mut draft = if is_new {
            Self::new("")
        } else {
            let base = token_from_text(form.get(BASE)).ok().and_then(|bytes| Campaign::decode(&*bytes).ok());
            let damaged = || Failure::usage("the form is incomplete. Open the campaign's form again");
            Self::of_campaign(&base.filter(|base| base.spec.is_some()).ok_or_else(damaged)?)
        };
        let existing = draft.base_spec().cloned();
        for setting in
            settings::offered(existing.as_ref()).filter(|setting| form.0.iter().any(|(name, _)| name == setting.option))
        {
            draft.typed = draft.typed.with(setting.option, &sent(form, setting));
        }
        for name in AIDS {
            draft.typed = draft.typed.with(name, form.get(name));
        }
        // The form suggests a price, which a campaign with a goal does not have.
        if is_new && !draft.typed.get("goal-plays").is_empty() && draft.typed.get("budget").is_empty() {
            draft.typed = draft.typed.with("price", "");
        }
        Ok(draft)
    }

    /// The largest budget that the owner's credit allows, if it has a limit.
    pub(super) fn affordable_micros(&self) -> Option<u64> {
        let left_micros: u64 = self.typed.get(CREDIT).parse().ok()?;
        Some(left_micros.saturating_add(self.base_spec().map_or(0, |spec| spec.budget_micros)))
    }

    /// The tracks in the text area. It is `None` if its text is not a valid list.
    pub(super) fn tracks(&self) -> Option<Vec<String>> {
        let setting = settings::of_path("track_ids")?;
        let mut spec = CampaignSpec::default();
        read_setting(setting, self.typed.get(setting.option), 0, &mut spec).ok()?;
        Some(spec.track_ids)
    }

    pub(super) fn set_tracks(&mut self, track_ids: Vec<String>) {
        let Some(setting) = settings::of_path("track_ids") else { return };
        let spec = CampaignSpec { track_ids, ..CampaignSpec::default() };
        self.typed = self.typed.with(setting.option, &words::typed(setting, &spec));
    }

    /// Carries out a button that adds or removes tracks, or that takes an amount from the forecast. Returns whether the
    /// form was sent with such a button.
    pub(super) fn press(&mut self, form: &Fields) -> bool {
        let [added, removed, used] = ["add-track", "remove-track", "use"].map(|name| form.get(name));
        if let Some((input @ ("budget" | "goal-plays"), amount)) = used.split_once('=') {
            self.typed = self.typed.with(input, amount);
        }
        if let Some(mut tracks) = self.tracks().filter(|_| !added.is_empty() || !removed.is_empty()) {
            tracks.retain(|track| track != removed);
            for track in added.lines().take(TRACKS_MAX) {
                if tracks.len() < TRACKS_MAX && tracks.iter().all(|other| other != track) {
                    tracks.push(track.to_owned());
                }
            }
            self.set_tracks(tracks);
        }
        [added, removed, used].iter().any(|value| !value.is_empty())
    }

    /// The request for a forecast of the form, which may be incomplete. An error says what the forecast still needs.
    pub(super) fn sketch(&self, context: Context<'_>) -> Result<ForecastCampaignsRequest, String> {
        let mut touched = self.touched();
        touched.retain(|setting| !matches!(setting.field, "name" | "display_name" | "labels"));
        let (given, errors) = self.parse(&touched, context);
        if let Some((_, why)) = errors.entries.first() {
            return Err(format!("a forecast needs valid settings. {why}"));
        }
        let old = self.base_spec();
        let given = context.terms.map_or_else(|| given.clone(), |terms| complete(&terms, &given, old));
        let mut spec = old.unwrap_or(&given).clone();
        touched.iter().for_each(|setting| (setting.copy)(&given, &mut spec));
        if spec.track_ids.is_empty() || spec.end_ms == 0 {
            let missing = if spec.track_ids.is_empty() { "tracks" } else { "the last day" };
            return Err(format!("choose {missing} to see how many plays you can expect"));
        }
        if old.is_none() && spec.price_micros == 0 {
            (spec.budget_micros, spec.daily_cap_micros) = (0, 0);
        }
        let paths = touched.iter().map(|setting| setting.field).chain(["name"]).map(str::to_owned).collect();
        let given = old.map(|_| FieldMask { paths });
        Ok(ForecastCampaignsRequest { spec: Some(spec), given, update: old.is_some(), ..Default::default() })
    }

    /// The hidden input that [`Draft::of_form`] needs beside the typed ones.
    pub(super) fn hidden(&self) -> Vec<(String, String)> {
        self.base.iter().map(|base| (BASE.to_owned(), token_to_text(&base.encode_to_vec()))).collect()
    }

    pub(super) fn base_spec(&self) -> Option<&CampaignSpec> {
        self.base.as_ref()?.spec.as_ref()
    }

    pub(super) fn offered(&self) -> impl Iterator<Item = &'static Setting> {
        settings::offered(self.base_spec())
    }

    /// The settings whose inputs differ from those of the untouched form.
    fn touched(&self) -> Vec<&'static Setting> {
        let is_touched = |setting: &&Setting| match (self.base_spec(), self.typed.get(setting.option)) {
            (Some(base), typed) => typed != words::typed(setting, base).trim(),
            (None, typed) => {
                !matches!((setting.kind, typed), (_, "") | (Kind::TimeZone(_), "UTC") | (Kind::Billable(_), "stream"))
            }
        };
        self.offered().filter(is_touched).collect()
    }

    /// The same edits on top of a newer version of the campaign.
    pub(super) fn rebased(&self, current: &Campaign) -> Self {
        let mut draft = Self::of_campaign(current);
        for setting in self.touched() {
            draft.typed = draft.typed.with(setting.option, self.typed.get(setting.option));
        }
        draft
    }

    /// Parses and validates the draft. `current` is the edited campaign as it is now.
    pub(super) fn plan(&self, current: Option<&Campaign>, context: Context<'_>) -> Result<Plan, Errors> {
        let touched = self.touched();
        let (mut given, mut errors) = self.parse(&touched, context);
        self.check_presence(&mut given, &mut errors, context);
        let paths: Vec<String> = touched.iter().map(|setting| setting.field.to_owned()).collect();
        let old = current.and_then(|current| current.spec.as_ref());
        let completed = context.terms.map_or_else(|| given.clone(), |terms| complete(&terms, &given, old));
        let review = match current {
            Some(current) => review_update(current, &completed, &paths, context.now_ms),
            None => review_new(&completed, context.now_ms),
        };
        match review {
            Ok(mut review) if errors.is_empty() => {
                review.warnings.extend(price_in_cents(given.price_micros, context));
                return Ok(Plan { given, touched, review });
            }
            Ok(_) => {}
            Err(violations) => add_violations(&mut errors, &violations),
        }
        errors.entries.sort_by_key(|(name, _)| SETTINGS.iter().position(|setting| setting.option == *name));
        Err(errors)
    }

    fn parse(&self, touched: &[&'static Setting], context: Context<'_>) -> (CampaignSpec, Errors) {
        let mut spec = CampaignSpec { time_zone: "UTC".into(), ..Default::default() };
        let mut errors = Errors::default();
        // The dates need the time zone, even if it was not touched.
        let zone = self.offered().filter(|setting| matches!(setting.kind, Kind::TimeZone(_)));
        for setting in zone.chain(touched.iter().copied()) {
            let typed = self.typed.get(setting.option);
            if let Err(why) = parse_one(setting, typed, context, &mut spec) {
                errors.add(setting.option, &format!("{}: {why}", words::label(setting)));
            }
        }
        // A flight that begins today begins now, or its plan would be behind from the start.
        let today = calendar::date(calendar::day_at(&words::zone(&spec.time_zone), context.origin_ms));
        if spec.start_ms > 0 && self.typed.get("start") == today.to_string() {
            match self.base_spec() {
                None => spec.start_ms = 0,
                Some(base) if base.start_ms > context.origin_ms => spec.start_ms = context.origin_ms,
                Some(_) => {}
            }
        }
        (spec, errors)
    }

    /// Adds an error for each empty input that is required, and gives the settings their name.
    fn check_presence(&self, spec: &mut CampaignSpec, errors: &mut Errors, context: Context<'_>) {
        let is_new = self.base.is_none();
        let needs_money = is_new && self.typed.get("goal-plays").is_empty();
        for setting in self.offered().filter(|setting| self.typed.get(setting.option).is_empty()) {
            if settings::is_required(setting, is_new) {
                errors.add(setting.option, &format!("{}: this is required", words::label(setting)));
            } else if setting.field == "price_micros" && context.terms.is_some() {
                // The terms supply it.
            } else if needs_money && (setting.group, setting.presence) == (Group::Money, Presence::Lasting) {
                let has_choice = context.terms.is_none_or(|terms| terms.allows_goals());
                let unless = if has_choice { " without a goal in plays" } else { "" };
                errors.add(setting.option, &format!("{}: this is required{unless}", words::label(setting)));
            }
        }
        match self.base_spec() {
            Some(base) => spec.name.clone_from(&base.name),
            None if !spec.name.is_empty() => {}
            None if spec.display_name.is_empty() => errors.add("display-name", "Name: this is required"),
            None => spec.name = id_of(&spec.display_name),
        }
    }

    /// The settings that the plan changes and that somebody else has changed since the form was opened.
    pub(super) fn conflicts(&self, plan: &Plan, current: &CampaignSpec, currency: &str) -> Errors {
        let mut errors = Errors::default();
        let Some(base) = self.base_spec() else { return errors };
        let theirs = setting_changes(base, current);
        for setting in plan.changed().filter(|setting| theirs.iter().any(|change| change.field == setting.field)) {
            let [was, is, yours] = [base, current, &plan.review.spec].map(|spec| words::shown(setting, spec, currency));
            let error = format!(
                "{}: somebody else changed this from “{was}” to “{is}” while you were editing. You entered \
                 “{yours}”",
                words::label(setting)
            );
            errors.add(setting.option, &error);
        }
        errors
    }
}

impl Plan {
    /// The touched settings that an update really changes.
    fn changed(&self) -> impl Iterator<Item = &'static Setting> {
        let is_changed = |setting: &&Setting| self.review.changes.iter().any(|change| change.field == setting.field);
        self.touched.iter().copied().filter(is_changed)
    }

    pub(super) fn paths(&self) -> Vec<String> {
        self.touched.iter().map(|setting| setting.field.to_owned()).collect()
    }

    pub(super) fn command(&self, is_new: bool) -> Command {
        if is_new {
            return Command::new("create", &self.review.spec, &self.touched);
        }
        Command::new("update", &self.review.spec, &self.changed().collect::<Vec<_>>())
    }
}

/// The text that a form has sent for a setting. A moment has two inputs, and a list of targets has one for each entry.
fn sent(form: &Fields, setting: &Setting) -> String {
    let first = form.get(setting.option);
    match setting.kind {
        Kind::Start(_) | Kind::End(_) => {
            format!("{first} {}", form.get(&format!("{}-time", setting.option))).trim().to_owned()
        }
        Kind::Targets(_) => {
            let mut entries: Vec<&str> = Vec::new();
            for (_, entry) in form.0.iter().filter(|(name, _)| name == setting.option) {
                let entry = entry.trim();
                if !entry.is_empty() && !entries.iter().any(|other| other.eq_ignore_ascii_case(entry)) {
                    entries.push(entry);
                }
            }
            entries.join(", ")
        }
        _ => first.replace("\r\n", "\n"),
    }
}

/// The warning about a typed price that is so far above the lowest allowed one that it was probably meant in cents.
fn price_in_cents(price_micros: u64, context: Context<'_>) -> Option<String> {
    const UNIT_MICROS: u64 = 1_000_000;
    const TIMES_LOWEST: u64 = 50;
    let lowest_micros = context.terms?.min_price_micros();
    (price_micros >= UNIT_MICROS && price_micros / TIMES_LOWEST >= lowest_micros).then(|| {
        let [price, lowest, meant] = [price_micros, lowest_micros, price_micros / 100].map(money_text);
        format!(
            "each play would cost {price}, although the lowest price is {lowest}. If you meant cents, write {meant}"
        )
    })
}

/// An empty input leaves the setting at 0, which means its default.
fn parse_one(
    setting: &'static Setting,
    typed: &str,
    context: Context<'_>,
    spec: &mut CampaignSpec,
) -> Result<(), String> {
    if typed.is_empty() {
        return Ok(());
    }
    // A number alone would mean milliseconds, which nobody expects beside values such as `45 minutes`.
    if matches!(setting.kind, Kind::Duration(_)) && time::duration(typed).is_err() {
        return Err(format!("{typed:?} is not a length of time such as 30 seconds, 45 minutes or 1 day"));
    }
    let sign = read_setting(setting, typed, context.origin_ms, spec)?;
    let currency = context.currency;
    if let Some(sign) = sign.filter(|sign| !currency.is_empty() && !may_be_same(sign, currency)) {
        return Err(format!("the amount is in {sign}, but the service's currency is {currency}"));
    }
    tidy(spec).map_err(|(_, why)| {
        // The next setting must not fail for the same reason.
        (setting.copy)(&CampaignSpec::default(), spec);
        why.replace('`', "\"")
    })
}

/// Adds the violations to the errors. If an input could not be parsed, violations that involve several inputs are left
/// out, because they may only follow from that input.
fn add_violations(errors: &mut Errors, violations: &[FieldViolation]) {
    let wording = words::wording();
    let is_complete = errors.is_empty();
    for FieldViolation { field, description, .. } in violations {
        let setting = settings::of_path(field);
        // The missing name has its error already.
        if setting.is_some_and(|setting| setting.field == "name") && !errors.of("display-name").is_empty() {
            continue;
        }
        if is_complete || setting.is_some_and(|setting| matches!(setting.group, Group::Campaign | Group::Audience)) {
            errors.add(setting.map_or("", |setting| setting.option), &wording.violation(field, description));
        }
    }
}

#[cfg(test)]
mod tests;
