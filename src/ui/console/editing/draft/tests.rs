use andante_api::v1::BillableKind;
use andante_testkit::texts::VALUE;
use proptest::prelude::*;

use super::*;

/// 2027-01-15T08:00:00Z.
const NOW_MS: u64 = 1_800_000_000_000;
const CONTEXT: Context<'static> = Context { currency: "EUR", now_ms: NOW_MS, origin_ms: NOW_MS, terms: None };
const NEW: &str = "display-name=Spring+Single&owner=label&track=t1%0D%0At2&end=%2B30d&budget=500&price=0.02";

/// A campaign whose values would not survive being shown to the minute or the cent.
fn campaign() -> Campaign {
    let spec = CampaignSpec {
        name: "spring".into(),
        owner: "-label's".into(),
        display_name: "0".into(),
        labels: [("note".to_owned(), "this, that".to_owned())].into(),
        track_ids: vec!["a b".into(), "c,d".into()],
        markets: vec!["DE".into(), "SE".into()],
        start_ms: NOW_MS - 12_345,
        // 02:30 on the night when that time comes twice in Stockholm.
        end_ms: 1_824_942_600_001,
        budget_micros: 500_123_457,
        price_micros: 1_125_000,
        daily_cap_micros: 20_000_000,
        time_zone: "Europe/Stockholm".into(),
        billable: BillableKind::Impression.into(),
        min_stream_ms: 30_500,
        relevance_floor: 1.0 / 3.0,
        boost_cap: 1.125,
        frequency_cap: Some(2),
        late_window_ms: Some(90_000_000),
        ..Default::default()
    };
    Campaign { spec: Some(review_new(&spec, NOW_MS).unwrap().spec), created_ms: 7, ..Default::default() }
}

/// The form of the campaign as a browser sends it, with some inputs changed.
fn edited(changed: &[(&str, &str)]) -> Draft {
    let opened = Draft::of_campaign(&campaign());
    let form = changed.iter().fold(opened.typed.clone(), |form, (name, text)| form.with(name, text));
    let form = form.0.into_iter().map(|(name, text)| (name, text.replace('\n', "\r\n"))).chain(opened.hidden());
    Draft::of_form(&Fields(form.collect()), false).unwrap()
}

fn new(changed: &[(&str, &str)]) -> Result<Plan, Errors> {
    let form = changed.iter().fold(Fields::parse(NEW.as_bytes()), |form, (name, text)| form.with(name, text));
    Draft::of_form(&form, true).unwrap().plan(None, CONTEXT)
}

/// The settings that the real parser finds in a command, and their names.
fn parsed(command: &Command) -> (CampaignSpec, Vec<String>) {
    andante_cli::check(["andante".to_owned()].into_iter().chain(command.arguments.clone()).map(Into::into)).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, command.input.clone().unwrap_or_default()).unwrap();
    let path = file.path().to_str().unwrap();
    andante_cli::settings_of(&Vec::from_iter(
        command.arguments[1..].iter().map(|word| if word == "-" { path } else { word.as_str() }),
    ))
    .unwrap()
}

#[test]
fn only_touched_inputs_change() {
    let plan = edited(&[]).plan(Some(&campaign()), CONTEXT).unwrap();
    assert_eq!((plan.paths().len(), Some(plan.review.spec)), (0, campaign().spec));
    let plan = edited(&[("time-zone", "asia/tokyo"), ("daily-cap", "")]).plan(Some(&campaign()), CONTEXT).unwrap();
    let expected = CampaignSpec { time_zone: "Asia/Tokyo".into(), daily_cap_micros: 0, ..campaign().spec.unwrap() };
    assert_eq!(plan.paths(), ["time_zone", "daily_cap_micros"]);
    assert_eq!(plan.review.spec, expected);
}

#[test]
fn dates_are_read_in_the_zone_of_the_form_and_offsets_from_the_review() {
    let plan = edited(&[("end", "2027-03-31")]).plan(Some(&campaign()), CONTEXT).unwrap();
    assert_eq!(time::show(plan.review.spec.end_ms), "2027-03-31T22:00:00Z");
    let later = Context { now_ms: NOW_MS + 60_000, ..CONTEXT };
    let plan = edited(&[("end", "+1d")]).plan(Some(&campaign()), later).unwrap();
    assert_eq!(plan.review.spec.end_ms, NOW_MS + 86_400_000);
}

#[test]
fn a_browsers_inputs_for_days_times_and_targets_change_only_what_was_touched() {
    let changed = |inputs: &str| {
        let mut form = Fields::parse(inputs.as_bytes());
        form.0.extend(Draft::of_campaign(&campaign()).hidden());
        Draft::of_form(&form, false).unwrap().plan(Some(&campaign()), CONTEXT).unwrap()
    };
    let untouched =
        "start=2027-01-15&start-time=08:59&end=2027-10-31&end-time=02:30&market=DE&market=SE&market=&surface=";
    assert_eq!(changed(untouched).paths().len(), 0);
    let plan = changed("end=2027-11-30&end-time=&market=SE&market=NO&market=SE&surface=radio&surface=Radio");
    let spec = &plan.review.spec;
    let end = settings::of_path("end_ms").unwrap();
    assert_eq!((spec.markets.concat(), spec.surfaces.concat()), ("NOSE".into(), "radio".into()));
    assert_eq!([words::typed(end, spec), words::shown(end, spec, "")], ["2027-11-30", "30 November 2027"]);
    assert_eq!(spec.start_ms, NOW_MS - 12_345);
}

#[test]
fn a_flight_whose_first_day_is_today_begins_now() {
    for (day, start_ms) in [("2027-01-15", NOW_MS), ("2027-01-16", NOW_MS + 16 * 3_600_000)] {
        assert_eq!(new(&[("start", day)]).unwrap().review.spec.start_ms, start_ms);
    }
}

#[test]
fn buttons_edit_the_tracks_and_the_budget_and_an_incomplete_form_has_a_forecast() {
    let mut draft = Draft::suggested("label", CONTEXT);
    assert!(draft.sketch(CONTEXT).unwrap_err().starts_with("choose tracks"));
    for button in
        ["add-track=a%0D%0Ab+c,d%0D%0Ae", "add-track=a", "remove-track=e", "use=budget%3D24.00", "use=owner%3Dx"]
    {
        assert!(draft.press(&Fields::parse(button.as_bytes())));
    }
    assert!(!draft.press(&Fields::parse(b"step=review")));
    let spec = draft.sketch(CONTEXT).unwrap().spec.unwrap();
    assert_eq!(spec.track_ids, ["a", "b c,d"]);
    assert_eq!((draft.typed.get("budget"), spec.owner.as_str(), spec.budget_micros), ("24.00", "label", 0));

    let edit = edited(&[("budget", "600")]).sketch(CONTEXT).unwrap();
    assert_eq!(edit.given.unwrap().paths, ["budget_micros", "name"]);
    assert_eq!(edit.spec, campaign().spec.map(|spec| CampaignSpec { budget_micros: 600_000_000, ..spec }));
}

#[test]
fn a_new_campaign_has_money_or_a_goal() {
    let spec = new(&[("budget", "€1,250.50"), ("market", "se, no")]).unwrap().review.spec;
    assert_eq!(
        (spec.name.as_str(), spec.budget_micros, spec.markets.concat()),
        ("spring-single", 1_250_500_000, "NOSE".into())
    );
    let spec = new(&[("budget", ""), ("price", ""), ("goal-plays", "5000")]).unwrap().review.spec;
    assert_eq!((spec.goal_plays, spec.budget_micros), (5_000, 0));
}

#[test]
fn each_error_stands_at_its_input_in_the_words_of_the_form() {
    for (name, text, expected) in [
        ("budget", "5,000", "Budget: \"5,000\" could mean 5 or 5000"),
        ("budget", "$5", "the service's currency is EUR"),
        ("price", "", "required without a goal in plays"),
        ("owner", "", "Owner: this is required."),
        ("display-name", "", "Name: this is required."),
        ("name", "Not A Name", "Id: must"),
        ("end", "2026-01-01", "Last day: must"),
        ("time-zone", "Sweden/Oslo", "is not a known time zone"),
        ("market", "SE, XX", "Markets"),
        ("market", "all, SE", "Markets: \"all\" and \"SE\" contradict"),
        ("hold", "45", "is not a length of time"),
        ("hold", "2h", "from 10 seconds to 1 hour"),
    ] {
        let errors = new(&[(name, text)]).unwrap_err();
        assert!(errors.entries.len() == 1 && errors.of(name).contains(expected), "{name} {text}: {:?}", errors.entries);
    }
}

#[test]
fn a_concurrent_edit_conflicts_only_in_the_same_setting() {
    let draft = edited(&[("budget", "600"), ("market", "SE")]);
    let conflicts = |change: fn(&mut CampaignSpec)| {
        let mut current = campaign();
        current.spec.iter_mut().for_each(change);
        let plan = draft.plan(Some(&current), CONTEXT).unwrap();
        (draft.conflicts(&plan, current.spec.as_ref().unwrap(), "").entries, plan.review.spec, current)
    };
    let (errors, merged, _) = conflicts(|spec| spec.frequency_cap = Some(9));
    assert_eq!((errors, merged.frequency_cap(), merged.budget_micros), (vec![], 9, 600_000_000));
    assert_eq!(conflicts(|spec| spec.budget_micros = 600_000_000).0, [], "both want the same");

    let (errors, _, current) = conflicts(|spec| (spec.budget_micros, spec.frequency_cap) = (700_000_000, Some(9)));
    let both = "Budget: somebody else changed this from “500.123457” to “700.00” while you were editing. \
                You entered “600.00”.";
    assert_eq!(errors, [("budget", both.to_owned())]);
    let again = draft.rebased(&current);
    let plan = again.plan(Some(&current), CONTEXT).unwrap();
    assert_eq!(plan.paths(), ["budget_micros", "markets"]);
    assert!(again.conflicts(&plan, current.spec.as_ref().unwrap(), "").is_empty());
}

#[test]
fn the_command_for_a_new_campaign_creates_the_same_one() {
    let spec = campaign().spec.unwrap();
    let all: Vec<(&str, String)> =
        SETTINGS.iter().map(|setting| (setting.option, settings::typed(setting, &spec))).collect();
    let mut all: Vec<(&str, &str)> = all.iter().map(|(name, text)| (*name, text.as_str())).collect();
    all.extend([("end", "2027-03-31"), ("surface", "Radio"), ("relative-floor", "0,5")]);
    let goal = [("budget", ""), ("price", ""), ("goal-plays", "5000"), ("daily-cap-plays", "400")];
    for changed in [&[][..], &all[..], &goal[..]] {
        let plan = new(changed).unwrap();
        let (spec, _) = parsed(&plan.command(true));
        assert_eq!(review_new(&spec, NOW_MS).unwrap().spec, plan.review.spec, "{}", plan.command(true).line());
    }
}

#[test]
fn the_command_for_an_edit_makes_the_same_change() {
    let spec = campaign().spec;
    let optional = settings::offered(spec.as_ref()).filter(|setting| !settings::is_required(setting, false));
    let emptied: Vec<(&str, &str)> = optional.map(|setting| (setting.option, "")).collect();
    for changed in [&emptied[..], &[("track", "[\"x,y\"]"), ("start", "now"), ("tag", "a=b, c=")][..]] {
        let plan = edited(changed).plan(Some(&campaign()), CONTEXT).unwrap();
        let (spec, fields) = parsed(&plan.command(false));
        assert!(plan.review.changes.len() >= 3);
        assert_eq!(review_update(&campaign(), &spec, &fields, NOW_MS).unwrap(), plan.review);
    }
}

proptest! {
    #[test]
    fn any_text_in_any_input_gives_a_plan_or_an_error(text in VALUE) {
        let campaign = campaign();
        let opened = Draft::of_campaign(&campaign);
        for setting in opened.offered() {
            let draft = Draft { typed: opened.typed.with(setting.option, &text), ..opened.clone() };
            match draft.plan(Some(&campaign), CONTEXT) {
                Ok(plan) => prop_assert!(plan.paths().iter().all(|path| path == setting.field), "{plan:?}"),
                Err(errors) => prop_assert!(!errors.is_empty(), "{}", setting.option),
            }
        }
    }
}

#[test]
fn a_price_that_was_meant_in_cents_gets_a_warning() {
    let own = OwnerTerms { min_price_micros: Some(25_000), ..Default::default() };
    let context = Context { terms: andante_rules::terms::in_force(Some(own), None, &Default::default()), ..CONTEXT };
    for (price, warns) in [("2", true), ("0.50", false), ("1", false)] {
        let draft = Draft::of_form(&Fields::parse(NEW.as_bytes()).with("price", price), true).unwrap();
        let warnings = draft.plan(None, context).unwrap().review.warnings.concat();
        assert_eq!(warnings.contains("If you meant cents"), warns, "{warnings}");
    }
}
