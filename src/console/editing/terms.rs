//! The page with an owner's terms and credit, or with the default terms. Operators can change them there.

use andante_api::v1::{self, OwnerTerms, Role};
use andante_frontend::{
    failure::{Failure, REFUSED},
    terms::{self, TERMS, Term},
    typed,
};
use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect},
};
use serde_json::json;

use super::{
    campaign_link,
    control::{Control, Errors},
    require,
};
use crate::{
    fields::{Fields, link},
    problem::Problem,
    text::{self, capitalised},
    visit::{Answer, Section, Visit},
};

/// The most owners that the page of the default terms links to.
const OWNERS_SHOWN: usize = 200;

/// An input beside those of the terms. It has its name, its field in the API, its label and its hint.
type Extra = (&'static str, &'static str, &'static str, &'static str);
const LIMIT: Extra =
    ("limit", "credit_limit_micros", "Limit with payments", "It replaces the earlier payments. Empty means no limit.");
const AMOUNT: Extra = ("amount", "amount_micros", "Amount", "The payment adds this amount to the credit.");
const REFERENCE: Extra = ("reference", "reference", "Reference", "Such as an invoice number. Each one counts once.");
const REASON: Extra = ("reason", "reason", "Reason", "The owner cannot read it.");

#[derive(Template)]
#[template(path = "editing/terms.html")]
struct Page {
    title: String,
    owner: v1::Owner,
    is_operator: bool,
    errors: Errors,
    /// What the last step has done.
    notice: String,
    /// The name, the link and the faults of each campaign that does not fit.
    misfits: Vec<(String, String, String)>,
    facts: Vec<(String, String)>,
    /// The title, the value and the meaning of each term in force.
    in_force: Vec<(String, String, &'static str)>,
    controls: Vec<Control>,
    /// The inputs for the limit, the amount, the reference and the reason.
    extras: [Control; 4],
    /// The owners with terms, credit or a suspension, each with its link.
    others: Vec<(String, String)>,
}

pub(super) async fn show(visit: Visit) -> Answer {
    page(&visit, visit.query.get("name"), &Fields::default(), Errors::default(), None).await
}

/// Takes the step that the pressed button names.
pub(super) async fn send(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Seller)?;
    let (name, mut errors) = (form.get("name"), Errors::default());
    let set = match take_step(&visit, &form).await {
        Ok(None) => return Ok(Redirect::to(&link("/terms", &[("name", name)])).into_response()),
        Ok(set) => set,
        Err(failure) if failure.exit != REFUSED || failure.violations().is_empty() || visit.query.wants_json() => {
            return Err(failure.into());
        }
        Err(failure) => {
            for (path, why) in failure.violations() {
                let extra = [LIMIT, AMOUNT, REFERENCE, REASON].into_iter().find(|extra| extra.1 == path);
                let input = terms::of_path(path).map(|term| term.name).or(extra.map(|extra| extra.0));
                errors.add(input.unwrap_or(""), &format!("{}: {why}", title(input.unwrap_or(path))));
            }
            None
        }
    };
    page(&visit, name, &form, errors, set).await
}

/// Returns the response of a step that sets or checks terms.
async fn take_step(visit: &Visit, form: &Fields) -> Result<Option<v1::SetTermsResponse>, Failure> {
    let (client, owner, step) = (&visit.client, form.get("name").to_owned(), form.get("step"));
    let money = |(name, field, ..): Extra| {
        let typed = Some(form.get(name)).filter(|typed| !typed.is_empty());
        typed.map(typed::money).transpose().map_err(|why| Failure::invalid(vec![(field.to_owned(), why)]))
    };
    match step {
        "check" | "save" | "remove" => {
            let terms = if step == "remove" { None } else { Some(typed_terms(form)?) };
            // An empty input removes the credit limit only if the form can have shown one.
            let shows_limit = terms::read(client, &owner).await?.own_terms.is_some();
            let paths = TERMS.iter().map(|term| term.field.to_owned()).collect();
            let update_mask = (shows_limit && terms.is_some()).then_some(prost_types::FieldMask { paths });
            let request =
                v1::SetTermsRequest { owner, terms, dry_run: step == "check", update_mask, etag: String::new() };
            return Ok(Some(client.set_terms(request).await?));
        }
        "credit" => {
            client.set_credit_limit(v1::SetCreditLimitRequest { owner, credit_limit_micros: money(LIMIT)? }).await?;
        }
        "pay" => {
            let (amount_micros, reference) = (money(AMOUNT)?.unwrap_or(0), form.get(REFERENCE.0).to_owned());
            client
                .record_payment(v1::RecordPaymentRequest { owner, amount_micros, reference, corrects: false })
                .await?;
        }
        "suspend" | "reinstate" => {
            let (suspended, reason) = (step == "suspend", form.get(REASON.0).to_owned());
            client.set_suspension(v1::SetSuspensionRequest { owner, suspended, reason }).await?;
        }
        _ => return Err(Failure::usage("the form is incomplete. Open it again")),
    }
    Ok(None)
}

fn typed_terms(form: &Fields) -> Result<OwnerTerms, Failure> {
    let mut terms = OwnerTerms::default();
    let fault =
        |term: &Term| Some((format!("terms.{}", term.field), (term.read)(&mut terms, form.get(term.name)).err()?));
    let faults: Vec<_> = TERMS.iter().filter_map(fault).collect();
    if faults.is_empty() { Ok(terms) } else { Err(Failure::invalid(faults)) }
}

/// Shows the page. The inputs that `form` has keep what was typed.
async fn page(visit: &Visit, name: &str, form: &Fields, errors: Errors, set: Option<v1::SetTermsResponse>) -> Answer {
    let (owner, usage, others) = if name.is_empty() {
        require(visit, Role::Seller)?;
        let listed = visit
            .client
            .list_owners(v1::ListOwnersRequest { page_size: OWNERS_SHOWN as u32, ..Default::default() })
            .await?;
        (listed.defaults.unwrap_or_default(), None, listed.owners)
    } else if visit.info.owners.is_empty() || visit.info.owners.iter().any(|own| own == name) {
        let got = visit.client.get_owner(v1::GetOwnerRequest { owner: name.to_owned(), with_usage: true }).await?;
        (got.owner.unwrap_or_default(), got.usage, Vec::new())
    } else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "You have access to no owner of this name."));
    };
    let step = form.get("step");
    let control = |name: &'static str, label: String, hint, stored: Option<String>| {
        let is_typed = step != "remove" && form.0.iter().any(|(other, _)| other == name);
        let value = if is_typed { form.get(name).to_owned() } else { stored.unwrap_or_default() };
        Control { name, label, hint, value, error: errors.of(name), ..Control::default() }
    };
    let own = owner.own_terms.unwrap_or_default();
    let limit = owner.credit_limit_micros.map(andante_files::value::money_text);
    let extras = [(LIMIT, limit), (AMOUNT, None), (REFERENCE, None), (REASON, None)];
    let in_force = |term: &Term| Some((title(term.name), (term.text)(&owner.terms?)?, term.hint));
    let misfits = set.iter().flat_map(|set| &set.misfits);
    let page = Page {
        title: if name.is_empty() { "Default terms".to_owned() } else { format!("Terms of {}", owner.name) },
        is_operator: visit.may(Role::Seller),
        notice: set.as_ref().map(|set| notice(step, set.misfit_count)).unwrap_or_default(),
        misfits: misfits.map(|one| (one.name.clone(), campaign_link(&one.name), terms::misfit(one))).collect(),
        facts: terms::facts(&owner, usage).into_iter().map(|(title, value)| (capitalised(title), value)).collect(),
        in_force: TERMS.iter().filter_map(in_force).collect(),
        controls: TERMS.iter().map(|term| control(term.name, title(term.name), term.hint, (term.text)(&own))).collect(),
        extras: extras.map(|((name, _, label, hint), stored)| control(name, label.to_owned(), hint, stored)),
        others: others
            .iter()
            .take(OWNERS_SHOWN)
            .map(|one| (one.name.clone(), link("/terms", &[("name", &one.name)])))
            .collect(),
        errors,
        owner,
    };
    let data = json!({"owner": page.owner, "usage": usage, "owners": others, "result": set});
    Ok(visit.show(Section::Owners, &page.title, &page, &data))
}

fn title(name: &str) -> String {
    capitalised(&name.replace('-', " "))
}

fn notice(step: &str, misfits: u64) -> String {
    let done = match step {
        "check" => "Nothing has been saved yet.",
        "remove" => "The terms were removed.",
        _ => "The terms were saved.",
    };
    match misfits {
        0 => format!("{done} All campaigns fit."),
        1 => format!("{done} One campaign does not fit, but keeps running."),
        _ => format!("{done} {} campaigns do not fit, but keep running.", text::count(misfits)),
    }
}
