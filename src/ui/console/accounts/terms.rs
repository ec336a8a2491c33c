//! The form of an owner's terms, or of the default terms.

use andante_api::v1::{self, Owner, OwnerTerms, Role};
use andante_rules::terms::in_force;
use andante_ui_shared::{failure::Failure, terms};
use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use prost_types::FieldMask;
use serde_json::json;

use super::{
    errors_of,
    review::{Review, is_confirmed},
    term_inputs::{self, Edited},
};
use crate::{
    amounts::Amounts,
    campaigns::{PART_MAX, named_owner},
    editing::{
        campaign_link,
        control::{Control, Errors, Message},
        require,
    },
    fields::{Fields, link},
    layout::json,
    missing::within,
    owner_tabs::OwnerTabs,
    problem::Problem,
    text::count,
    visit::{Answer, Section, Visit},
};

/// The most owners in the JSON of the default terms.
const OWNERS_LISTED: u32 = 200;
/// The most campaigns that a review names.
const MISFITS_SHOWN: usize = 100;

#[derive(Template)]
#[template(path = "accounts/terms.html")]
struct Page {
    title: String,
    tabs: OwnerTabs,
    hidden: Fields,
    errors: Errors,
    /// What the last step has done.
    done: &'static str,
    /// What an empty input means.
    lead: &'static str,
    groups: Vec<(&'static str, Vec<Control>)>,
    can_remove: bool,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let name = visit.query.get("name");
    if visit.query.wants_json() {
        return Ok(json(&Box::pin(data(&visit, name)).await?));
    }
    if !name.is_empty() && !visit.may(Role::Seller) {
        return Ok(Redirect::to(&link("/owner/terms", &[("name", name)])).into_response());
    }
    require(&visit, Role::Seller)?;
    let owner = Box::pin(terms::read(&visit.client, name)).await?;
    let edited = Edited::read(&Fields::default(), own_terms(&visit, &owner).await?, "");
    Box::pin(page(&visit, &owner, edited)).await
}

async fn data(visit: &Visit, name: &str) -> Result<serde_json::Value, Problem> {
    let (owner, usage, owners) = if name.is_empty() {
        let request = v1::ListOwnersRequest { page_size: OWNERS_LISTED, ..Default::default() };
        let listed = visit.client.list_owners(request).await?;
        (listed.defaults, None, listed.owners)
    } else {
        let got = visit.client.get_owner(v1::GetOwnerRequest { owner: named_owner(visit)?, with_usage: true }).await?;
        (got.owner, got.usage, Vec::new())
    };
    Ok(json!({"owner": owner, "usage": usage, "owners": owners, "result": null}))
}

/// The values that an owner, or the default terms, have where they have none of their own.
pub(super) async fn inherited(visit: &Visit, is_default: bool) -> Result<OwnerTerms, Problem> {
    let defaults = if is_default { None } else { Box::pin(terms::read(&visit.client, "")).await?.terms };
    let standard = in_force(Some(OwnerTerms::default()), None, &Default::default()).unwrap_or_default();
    Ok(defaults.unwrap_or(OwnerTerms { late_window_ms: None, max_frequency_cap: None, ..standard }))
}

/// The terms that the form shows as the owner's own. An owner whose terms were removed keeps its credit limit.
async fn own_terms(visit: &Visit, owner: &Owner) -> Result<OwnerTerms, Problem> {
    if let Some(terms) = owner.own_terms {
        return Ok(terms);
    }
    let limit_micros = owner.terms.map_or(owner.limit_micros, |terms| terms.credit_limit_micros);
    let is_kept = limit_micros != inherited(visit, owner.name.is_empty()).await?.credit_limit_micros;
    Ok(OwnerTerms { credit_limit_micros: if is_kept { limit_micros } else { None }, ..OwnerTerms::default() })
}

async fn page(visit: &Visit, owner: &Owner, edited: Edited) -> Answer {
    let name = &*owner.name;
    let is_default = owner.name.is_empty();
    let inherited = inherited(visit, is_default).await?;
    let page = Page {
        title: if is_default { "Default terms".to_owned() } else { format!("Terms of {name}") },
        tabs: OwnerTabs::new(visit, name, "/owner/terms"),
        hidden: edited.base().with("name", name),
        done: match visit.query.get("done") {
            "saved" => "The terms are saved.",
            "removed" => "The terms are removed.",
            _ => "",
        },
        lead: match (is_default, owner.terms) {
            (true, Some(_)) => {
                "They apply where an owner has no term of its own. An empty input means the standard value."
            }
            (false, Some(_)) => "An empty input means the value of the default terms.",
            (_, None) => "No terms are set yet. An empty input means the standard value.",
        },
        groups: edited.groups(&inherited, if is_default { "Standard" } else { "Default" }, &visit.info.currency),
        can_remove: owner.own_terms.is_some(),
        errors: edited.errors,
    };
    if visit.query.wants_json() {
        return Err(page.errors.into_failure().into());
    }
    Ok(visit.show(Section::Owners, &page.title, &page, &()))
}

pub(super) async fn send(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Seller)?;
    let owner = Box::pin(terms::read(&visit.client, form.get("name"))).await?;
    let removes = form.get("step") == "remove" || !form.get("removes").is_empty();
    let typed = if removes { Fields::default() } else { form.clone() };
    let mut edited = Edited::read(&typed, own_terms(&visit, &owner).await?, &visit.info.currency);
    if form.get("step") == "edit" || !edited.errors.is_empty() {
        return Box::pin(page(&visit, &owner, edited)).await;
    }
    let done = [("name", &*owner.name), ("done", if removes { "removed" } else { "saved" })];
    let done = Redirect::to(&link("/terms", &done)).into_response();
    // A form that is sent twice finds its own result.
    let is_done =
        if removes { owner.own_terms.is_none() } else { owner.own_terms.is_some() && edited.changed.is_empty() };
    if is_done {
        return Ok(done);
    }
    let version = Box::pin(version(&visit, &owner)).await;
    let dry_run = !is_confirmed(&form, &version);
    let request = v1::SetTermsRequest {
        owner: owner.name.clone(),
        terms: (!removes).then_some(edited.terms),
        update_mask: (!removes).then(|| FieldMask { paths: edited.changed.clone() }),
        etag: owner.terms_etag.clone(),
        dry_run,
        clear_offset: false,
    };
    match visit.client.set_terms(request).await.map_err(Failure::from) {
        Ok(trial) if dry_run => {
            let hidden = if removes { Fields::default().with("removes", "yes") } else { edited.carried() };
            let credit = Box::pin(free_credit(&visit, &owner, trial.owner.as_ref())).await;
            let mut review = review(&owner, trial, removes, &visit.info.currency);
            review.changes.extend(credit);
            Ok(Review { hidden: hidden.with("name", &owner.name), ..review }.show(&visit, &form, &version))
        }
        Ok(_) => Ok(done),
        Err(failure) => {
            edited.errors = errors_of(&visit, failure, term_inputs::of_path)?;
            Box::pin(page(&visit, &owner, edited)).await
        }
    }
}

/// The etag depends only on the terms, so it cannot tell that a colleague has taken a change back. The journal can.
async fn version(visit: &Visit, owner: &Owner) -> String {
    let journal = within(PART_MAX, terms::journal(&visit.client, &owner.name)).await.unwrap_or_default();
    let changes =
        journal.entries.iter().filter(|entry| !entry.changes.is_empty() && !entry.event.starts_with("month_"));
    format!("{}-{}", owner.terms_etag, changes.count())
}

/// The owner's free credit before and after a change from one limit to another.
async fn free_credit(visit: &Visit, before: &Owner, after: Option<&Owner>) -> Option<[String; 3]> {
    let more_micros = after?.credit_limit_micros?.checked_signed_diff(before.credit_limit_micros?)?;
    if more_micros == 0 || before.name.is_empty() {
        return None;
    }
    let counted = visit.client.get_owner(v1::GetOwnerRequest { owner: before.name.clone(), with_usage: true });
    let free_micros = within(PART_MAX, counted).await.ok()?.usage?.free_credit_micros?;
    let amounts = Amounts::new(&visit.info.currency, [free_micros.unsigned_abs(), more_micros.unsigned_abs()]);
    let [from, to] = [0, more_micros].map(|more| amounts.show_at_most(free_micros.saturating_add(more)));
    Some(["Free credit".to_owned(), from, to])
}

fn review(before: &Owner, trial: v1::SetTermsResponse, removes: bool, currency: &str) -> Review {
    let after = trial.owner.unwrap_or_default();
    let is_default = before.name.is_empty();
    let changes = term_inputs::differences(before, &after, currency);
    let subject = if is_default { "the default terms".to_owned() } else { format!("the terms of {}", before.name) };
    let scope = match (is_default, after.terms.is_some()) {
        (true, true) => "The change applies to every owner that has no such term of its own.",
        (true, false) => {
            "Every label without terms of its own can then choose any price, promote for free, and book any track."
        }
        (false, true) if removes => "The default terms then apply. A credit limit of its own stays.",
        (false, true) if changes.is_empty() => {
            "No value changes now, but later changes of the default terms may differ."
        }
        (false, true) => "The label's opt-ins follow at once. Its booked campaigns keep their settings.",
        (false, false) => "The label can then choose any price, promote for free, and book any track.",
    };
    let fit = match trial.misfit_count {
        0 if is_default => "All campaigns of labels with an access token fit.".to_owned(),
        0 => "All campaigns fit.".to_owned(),
        1 => "One campaign does not fit. It keeps running, but its label must make it fit to book more.".to_owned(),
        many => {
            format!("{} campaigns do not fit. They keep running, but must be made to fit to book more.", count(many))
        }
    };
    let mut warnings = Message::all(&trial.warnings);
    if before.credit_limit_micros.is_some() && after.credit_limit_micros.is_none() {
        warnings.push(Message::new("without a credit limit, any budget can be booked"));
    }
    let misfit = |one: &v1::MisfitCampaign| (one.name.clone(), campaign_link(&one.name), terms::misfit(one));
    Review {
        title: format!("{} {subject}?", if removes { "Remove" } else { "Change" }),
        action: "/terms",
        warnings,
        consequences: [scope.to_owned()].into_iter().chain(after.terms.map(|_| fit)).collect(),
        changes,
        misfits: trial.misfits.iter().take(MISFITS_SHOWN).map(misfit).collect(),
        finality: if removes { "To get these terms back, you have to enter them again." } else { "" },
        button: if removes { "Remove the terms" } else { "Save the terms" },
        is_dangerous: removes,
        ..Review::default()
    }
}
