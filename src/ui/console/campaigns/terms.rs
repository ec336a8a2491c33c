//! An owner's terms and credit in plain words. Sellers change them on a page of their own.

use andante_api::v1::{BillableKind, GetOwnerRequest, GetOwnerResponse, Owner, OwnerTerms, OwnerUsage, Role};
use andante_formats::value::length_text;
use andante_ui_shared::terms::{self, TERMS};
use askama::Template;

use super::{PART_MAX, credit, figures::Figure, named_owner, owner_section};
use crate::{
    fields::link,
    missing::{Missing, shard_outage, unless_down, within},
    owner_tabs::OwnerTabs,
    text::{self, count, money},
    visit::{Answer, Section, Visit},
};

#[derive(Template)]
#[template(path = "campaigns/terms.html")]
struct Page {
    name: String,
    tabs: OwnerTabs,
    edit_link: Option<String>,
    missing: Vec<String>,
    /// Why the owner is suspended, if it is. The reason may be empty.
    suspension: Option<String>,
    figures: Vec<Figure>,
    has_limit: bool,
    rules: Vec<(&'static str, String)>,
    /// Each term by the name that the command uses.
    exact: Vec<(&'static str, String)>,
    command: String,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let name = named_owner(&visit)?;
    let owner = Box::pin(terms::read(&visit.client, &name)).await?;
    // The usage needs every shard, so the terms are also shown without it.
    let counted = visit.client.get_owner(GetOwnerRequest { owner: name.clone(), with_usage: true });
    let counted = within(PART_MAX, unless_down(counted, shard_outage(&visit))).await;
    let mut missing = Missing::of(&visit);
    let usage = missing.note("the booked amount", counted).and_then(|counted| counted.usage);
    let currency = &visit.info.currency;
    let page = Page {
        tabs: OwnerTabs::new(&visit, &name, "/owner/terms"),
        edit_link: visit.may(Role::Seller).then(|| link("/terms", &[("name", &name)])),
        missing: missing.into_messages(),
        suspension: owner.suspended.then(|| text::sentence(&owner.suspension_reason)),
        figures: figures(&owner, usage, currency),
        has_limit: owner.credit_limit_micros.is_some(),
        rules: owner.terms.map(|terms| rules(&terms, currency)).unwrap_or_default(),
        exact: TERMS.iter().filter_map(|term| Some((term.name, (term.text)(&owner.terms?)?))).collect(),
        command: text::command(["owner", "get", &name]),
        name,
    };
    let data = GetOwnerResponse { owner: Some(owner), usage, missing_times: Vec::new() };
    Ok(visit.show(owner_section(&visit, Section::Terms), "Terms and credit", &page, &data))
}

fn figures(owner: &Owner, usage: Option<OwnerUsage>, currency: &str) -> Vec<Figure> {
    let mut figures = credit::figures(owner, usage, currency);
    let most = owner.terms.map(|terms| terms.max_campaigns()).filter(|most| *most > 0);
    let most = most.map(|most| format!("of at most {}", count(most))).unwrap_or_default();
    figures.extend(usage.map(|usage| ("Campaigns", count(usage.campaigns), most)));
    figures
}

/// The terms that matter to somebody who books, each with its title.
fn rules(terms: &OwnerTerms, currency: &str) -> Vec<(&'static str, String)> {
    let lowest = money(terms.min_price_micros(), currency);
    let highest = terms.max_price_micros();
    let rival = "If several campaigns promote the same track, the higher price wins.";
    let price = match highest {
        0 => format!("At least {lowest} for each billed play. {rival}"),
        _ if highest == terms.min_price_micros() => format!("{lowest} for each billed play."),
        _ => format!("From {lowest} to {} for each billed play. {rival}", money(highest, currency)),
    };
    let billed = match terms.billable() {
        BillableKind::Impression => "Each time that a promoted track is shown or started.".to_owned(),
        _ => format!("Each promoted play of at least {}. Shorter plays are free.", length_text(terms.min_stream_ms())),
    };
    let late = match terms.late_window_ms() {
        0 => format!(
            "A play is free if the service reports it more than {} after promoting it.",
            length_text(terms.hold_ms())
        ),
        ms => format!("A play that is reported up to {} late is billed if budget is left.", length_text(ms)),
    };
    let tracks = match terms.own_tracks_only() {
        true => "Only the label's own tracks that the service lists as eligible.",
        false => "Any track that the service has not blocked.",
    };
    let campaigns = match terms.max_campaigns() {
        0 => "Any number.".to_owned(),
        most => format!("Up to {}. Finished and ended campaigns count until they are deleted.", count(most)),
    };
    let goals = match terms.allows_goals() {
        true => "Allowed. Such a campaign has a goal in plays instead of a budget.",
        false => "Not allowed. Every campaign needs a budget.",
    };
    let opt_ins = match terms.max_opt_in_tracks() {
        0 => "Not included. Ask the music service if you want to opt in tracks.".to_owned(),
        most => format!(
            "Up to {} tracks. They are promoted after paid campaigns, on the terms of your contract.",
            count(most)
        ),
    };
    let mut rules = vec![
        ("Price", price),
        ("What is billed", billed),
        ("Late plays", late),
        ("Tracks", tracks.to_owned()),
        ("Campaigns", campaigns),
        ("Free campaigns", goals.to_owned()),
        ("Opt-in", opt_ins),
    ];
    if terms.max_frequency_cap() > 0 {
        let cap = terms.max_frequency_cap();
        let window = length_text(terms.min_frequency_window_ms());
        let times = if cap == 1 { "once".to_owned() } else { format!("{cap} times") };
        rules.push(("Each listener", format!("A campaign reaches the same listener at most {times} in {window}.")));
    }
    rules
}
