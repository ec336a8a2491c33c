//! The page with the form of a campaign.
//!
//! Every button except the review sends the form and gets it back. The script does the same in the background, and takes
//! only a part of the answer. It names that part in the field `part`, so that the node makes no call for the others.

use std::time::Duration;

use andante_api::{
    settings::{Group, Kind, Setting},
    v1::{BillableKind, GetOwnerRequest, OwnerTerms},
};
use andante_formats::value;
use andante_ui_shared::{terms::read as read_owner, time};
use askama::Template;
use jiff::civil::{Date, Time};
use serde_json::json;

use super::{
    campaign_link,
    control::{Control, Errors, Input},
    draft::{CREDIT, Context, Draft, SET_BY_TERMS},
    forecast::Panel,
    places,
    tracks::Picker,
    words,
};
use crate::{
    fields::link,
    missing::within,
    settings, text,
    visit::{Answer, Section, Visit},
};

/// The longest wait for the owner's terms, and for its credit.
const OWNER_WAIT: Duration = Duration::from_secs(4);

/// The title of a form and the addresses that it leads to.
pub(super) struct Place {
    pub(super) title: String,
    /// The address that the form is sent to.
    pub(super) action: String,
    /// The address to return to without a change.
    pub(super) back: String,
    pub(super) is_new: bool,
}

/// What is wanted of the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// All of an empty form, whose time zone the script may set.
    Fresh,
    All,
    Forecast,
    /// The chosen tracks and markets, and the search.
    Lists,
}

#[derive(Default, Template)]
#[template(path = "editing/form.html")]
struct Page {
    title: String,
    action: String,
    back: String,
    is_fresh: bool,
    hidden: Vec<(String, String)>,
    errors: Errors,
    names: Vec<Control>,
    picker: Picker,
    days: Vec<Control>,
    times: Vec<Control>,
    markets: Targets,
    surfaces: Targets,
    amounts: Vec<Control>,
    /// The inputs of a goal, if a new campaign may have one instead of a budget.
    goal: Vec<Control>,
    /// What the owner's terms say about billing.
    billing: String,
    forecast: Panel,
    like: Vec<Control>,
    more: Vec<Control>,
    is_more_open: bool,
}

/// Markets or surfaces as check boxes.
#[derive(Default)]
struct Targets {
    /// It only supplies the label, the hint and the error.
    control: Control,
    /// The value and the title of each box, and whether it is ticked.
    boxes: Vec<(String, String, bool)>,
}

impl Page {
    fn countries(&self) -> Vec<(&'static str, &'static str)> {
        places::countries().collect()
    }

    fn has_times(&self) -> bool {
        is_filled(&self.times)
    }

    fn has_goal(&self) -> bool {
        is_filled(&self.goal)
    }

    fn has_like(&self) -> bool {
        is_filled(&self.like)
    }
}

fn is_filled(controls: &[Control]) -> bool {
    controls.iter().any(|control| !control.value.is_empty() || !control.error.is_empty())
}

impl Place {
    pub(super) fn of(draft: &Draft) -> Self {
        let Some(spec) = draft.base_spec() else {
            let title = "New campaign".into();
            let action = "/campaigns/new".into();
            let back = "/campaigns".into();
            return Self { title, action, back, is_new: true };
        };
        Self {
            title: format!("Edit {}", if spec.display_name.is_empty() { &spec.name } else { &spec.display_name }),
            action: link("/campaign/edit", &[("name", &spec.name)]),
            back: campaign_link(&spec.name),
            is_new: false,
        }
    }
}

/// What reading a draft of this owner depends on. If the terms cannot be read, the form supplies no defaults, and the API
/// still enforces them.
pub(super) async fn context<'a>(visit: &'a Visit, owner: &str) -> Context<'a> {
    let mut terms = None;
    if visit.changeable.iter().any(|own| own == owner) {
        terms = within(OWNER_WAIT, read_owner(&visit.client, owner)).await.ok().and_then(|own| own.terms);
    }
    Context { currency: &visit.info.currency, now_ms: visit.info.now_ms, origin_ms: visit.info.now_ms, terms }
}

/// What an owner with a credit limit can still book.
async fn credit_left_micros(visit: &Visit, owner: &str) -> Option<u64> {
    within(OWNER_WAIT, read_owner(&visit.client, owner)).await.ok()?.credit_limit_micros?;
    // The usage costs as much as a report, so only an owner with a limit is asked for it.
    let request = GetOwnerRequest { owner: owner.to_owned(), with_usage: true };
    let usage = within(OWNER_WAIT, visit.client.get_owner(request)).await.ok()?.usage?;
    Some(usage.free_credit_micros?.max(0).cast_unsigned())
}

/// Shows the form with what was typed.
pub(super) async fn show(visit: &Visit, draft: &Draft, context: Context<'_>, errors: Errors, wanted: Wanted) -> Answer {
    if visit.query.wants_json() && !errors.is_empty() {
        return Err(errors.into_failure().into());
    }
    let owner = draft.typed.get("owner");
    let is_whole = matches!(wanted, Wanted::Fresh | Wanted::All);
    let credit = if is_whole && !owner.is_empty() { Box::pin(credit_left_micros(visit, owner)).await } else { None };
    let mut draft = draft.clone();
    if is_whole {
        draft.typed = draft.typed.with(CREDIT, &credit.map(|micros| micros.to_string()).unwrap_or_default());
    }
    let draft = &draft;
    let (mut page, list) = page(visit, draft, context.terms, errors);
    page.hidden.push((CREDIT.to_owned(), draft.typed.get(CREDIT).to_owned()));
    let picker = async {
        match wanted {
            Wanted::Forecast => Picker::default(),
            _ => Picker::new(visit, owner, list, draft.tracks().unwrap_or_default(), draft.typed.get("find")).await,
        }
    };
    let forecast = async {
        match wanted {
            Wanted::Lists => Panel::default(),
            _ => Panel::of_draft(visit, draft, context).await,
        }
    };
    let (picker, forecast) = tokio::join!(Box::pin(picker), Box::pin(forecast));
    if let Some((budget, micros)) = page.amounts.iter_mut().find(|control| control.name == "budget").zip(credit) {
        budget.note = format!("You have {} of credit left.", text::money(micros, context.currency));
    }
    let page = Page { picker, forecast, is_fresh: wanted == Wanted::Fresh, ..page };
    let data = json!({"spec": {"owner": owner}, "forecast": page.forecast.answer});
    Ok(visit.show(Section::Campaigns, &page.title, &page, &data))
}

/// Groups the form's inputs into the sections of the page. The text area for pasting track ids is returned separately.
fn page(visit: &Visit, draft: &Draft, terms: Option<OwnerTerms>, errors: Errors) -> (Page, Control) {
    let Place { title, action, back, is_new } = Place::of(draft);
    let info = &visit.info;
    let mut page = Page { title, action, back, hidden: draft.hidden(), ..Page::default() };
    let mut list = None;
    for setting in draft.offered() {
        let mut control = control(setting, draft, terms, &errors, &info.currency);
        let is_unused = is_new && control.error.is_empty() && matches!(control.value.as_str(), "" | "stream");
        match (setting.field, setting.group) {
            ("owner", _) if visit.changeable.contains(&control.value) && (!is_new || visit.changeable.len() == 1) => {
                page.hidden.push((control.name.to_owned(), control.value));
            }
            ("owner", _) if visit.changeable.contains(&control.value) => {
                control.input = Input::Choice(visit.changeable.iter().map(|own| (own.clone(), own.clone())).collect());
                page.names.push(control);
            }
            ("name" | "frequency_cap", _) => page.more.push(control),
            ("track_ids", _) => list = Some(control),
            ("markets", _) => page.markets = targets(control, &[], places::country),
            ("surfaces", _) => page.surfaces = targets(control, &info.surfaces, str::to_owned),
            (_, Group::Campaign) => page.names.push(control),
            (_, Group::Flight) => {
                page.times.extend(split_off_time(setting, &mut control));
                page.days.push(control);
            }
            (_, Group::Plays) if is_unused && terms.is_some_and(|terms| !terms.allows_goals()) => {}
            (_, Group::Plays) if is_new => page.goal.push(control),
            (_, Group::Money | Group::Plays) => page.amounts.push(control),
            (field, _) if is_unused && terms.is_some() && SET_BY_TERMS.contains(&field) => {}
            _ => page.more.push(control),
        }
    }
    // A copy must not hide a setting that limits it. The frequency cap may come from the terms.
    let is_chosen = |one: &Control| is_new && one.name != "frequency-cap" && !matches!(&*one.value, "" | "stream");
    page.is_more_open = page.more.iter().any(|one| !one.error.is_empty() || is_chosen(one));
    page.billing = terms.map(billing).unwrap_or_default();
    page.like.push(Control {
        name: "like",
        label: "Forecast it like this older track".to_owned(),
        hint: "Its title, id or ISRC. Choose a track with a similar audience. This changes only the forecast.",
        value: draft.typed.get("like").to_owned(),
        ..Control::default()
    });
    (Page { errors, ..page }, list.unwrap_or_default())
}

fn control(setting: &Setting, draft: &Draft, terms: Option<OwnerTerms>, errors: &Errors, currency: &str) -> Control {
    let value = draft.typed.get(setting.option).to_owned();
    let is_new = draft.base.is_none();
    let is_expected = matches!(setting.field, "display_name" | "budget_micros" | "price_micros");
    let note = terms.map(|terms| limit(setting, &terms, currency)).unwrap_or_default();
    Control {
        name: setting.option,
        label: match setting.kind {
            Kind::Money(_) if !currency.is_empty() => format!("{} ({currency})", words::label(setting)),
            _ => words::label(setting).to_owned(),
        },
        hint: match setting.field {
            "price_micros" if terms.is_some() => "",
            "start_ms" if !is_new => "",
            _ => words::hint(setting),
        },
        note,
        input: match setting.kind {
            Kind::Tracks(_) => Input::Lines,
            Kind::TimeZone(_) => Input::Choice(places::zones(&value)),
            Kind::Billable(_) => {
                Input::Choice(vec![("stream".into(), "Streams".into()), ("impression".into(), "Impressions".into())])
            }
            _ => Input::Line,
        },
        is_required: settings::is_required(setting, is_new) || (is_new && is_expected),
        value,
        error: errors.of(setting.option),
    }
}

/// What the terms say about a setting that the owner may choose.
fn limit(setting: &Setting, terms: &OwnerTerms, currency: &str) -> String {
    let [min, max] = [terms.min_price_micros(), terms.max_price_micros()].map(|micros| text::money(micros, currency));
    let rule = match setting.field {
        "price_micros" if min == max => return format!("Your terms set the price at {min}."),
        "price_micros" if terms.max_price_micros() == 0 => format!("{min} or more. A higher price wins against others"),
        "price_micros" => format!("{min} to {max}. A higher price wins against others"),
        "frequency_cap" if terms.max_frequency_cap() > 0 => format!("1 to {}", terms.max_frequency_cap()),
        "frequency_window_ms" if terms.max_frequency_cap() > 0 => {
            format!("{} or more", time::length(terms.min_frequency_window_ms()))
        }
        field if SET_BY_TERMS.contains(&field) => return "Your terms set this.".to_owned(),
        "boost_cap" => format!("at most {}", terms.max_boost_cap()),
        "relevance_floor" if terms.min_relevance_floor() > 0.0 => format!("{} or more", terms.min_relevance_floor()),
        "relative_floor" if terms.min_relative_floor() > 0.0 => format!("{} or more", terms.min_relative_floor()),
        _ => return String::new(),
    };
    format!("Your terms allow {rule}.")
}

fn billing(terms: OwnerTerms) -> String {
    match terms.billable() {
        BillableKind::Impression => "You pay whenever a promoted track is shown or started.".to_owned(),
        _ => format!("You pay only for promoted plays that last at least {}.", time::length(terms.min_stream_ms())),
    }
}

/// Makes a date input of a moment, and returns the input for its time of day. A moment in another form, as a script may
/// send it, stays a line of text.
fn split_off_time(setting: &Setting, control: &mut Control) -> Option<Control> {
    let (name, label, hint) = match setting.kind {
        Kind::Start(_) => ("start-time", "Start on the first day at", "Empty means when the day begins."),
        Kind::End(_) => ("end-time", "Stop on the last day at", "Empty means when the day ends."),
        _ => return None,
    };
    let is_time = |text: &str| text.len() == "08:00".len() && text.parse::<Time>().is_ok();
    let is_day = |text: &str| text.len() == "2027-03-01".len() && text.parse::<Date>().is_ok();
    let typed = control.value.clone();
    let whole = typed.as_str();
    let (day, time) = whole.split_once(' ').unwrap_or(if is_time(whole) { ("", whole) } else { (whole, "") });
    if !(day.is_empty() || is_day(day)) || !(time.is_empty() || is_time(time)) {
        return None;
    }
    (control.input, control.value) = (Input::Day, day.to_owned());
    Some(Control { name, label: label.into(), hint, input: Input::Time, value: time.into(), ..Control::default() })
}

/// A box for each known entry and for each chosen one.
fn targets(control: Control, known: &[String], title: fn(&str) -> String) -> Targets {
    // A list in JSON has entries that would be split or interpreted, so it stays in one piece.
    let chosen = if control.value.starts_with('[') { vec![control.value.clone()] } else { value::list(&control.value) };
    let mut all = [known, chosen.as_slice()].concat();
    all.sort_unstable();
    all.dedup();
    let boxes = all.into_iter().map(|entry| (entry.clone(), title(&entry), chosen.contains(&entry))).collect();
    Targets { control, boxes }
}
