//! Adds a label with its terms, its credit limit and its access token.

use andante_api::v1::{AddOwnerRequest, AddOwnerResponse, OwnerTerms, Role};
use andante_campaign::token::campaign_key;
use andante_ui_shared::failure::Failure;
use askama::Template;

use super::{
    errors_of,
    review::{Review, is_confirmed},
    term_inputs::{self, Edited},
    terms::inherited,
    token,
};
use crate::{
    editing::{
        control::{Control, Errors, Message},
        require,
    },
    fields::Fields,
    text,
    visit::{Answer, Section, Visit},
};

const TITLE: &str = "Add a label";

#[derive(Template)]
#[template(path = "accounts/add.html")]
struct Page {
    errors: Errors,
    first: [Control; 2],
    /// The title and the inputs of each group, and whether it is unfolded.
    groups: Vec<(&'static str, Vec<Control>, bool)>,
}

pub(super) async fn ask(visit: Visit) -> Answer {
    require(&visit, Role::Seller)?;
    let form = Fields::default();
    Box::pin(page(&visit, &form, Edited::read(&form, OwnerTerms::default(), ""))).await
}

async fn page(visit: &Visit, form: &Fields, edited: Edited) -> Answer {
    if visit.query.wants_json() && !edited.errors.is_empty() {
        return Err(edited.errors.into_failure().into());
    }
    let inherited = inherited(visit, false).await?;
    let hint = "Spell it as the track register does. It cannot be changed later.";
    let name = Control { is_required: true, ..Control::of("name", ["Name", hint], form, &edited.errors) };
    let groups = edited.groups(&inherited, "Default", &visit.info.currency).into_iter().enumerate();
    let groups = groups.map(|(position, (title, controls))| {
        let is_open = position == 0 || controls.iter().any(|control| !control.value.is_empty());
        (title, controls, is_open)
    });
    let page = Page { first: [name, token::life_input(form)], groups: groups.collect(), errors: edited.errors };
    Ok(visit.show(Section::Owners, TITLE, &page, &serde_json::json!({"default_terms": inherited})))
}

pub(super) async fn send(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Seller)?;
    let mut edited = Edited::read(&form, OwnerTerms::default(), &visit.info.currency);
    if form.get("name").is_empty() && form.get("step") != "edit" {
        edited.errors.add("name", "Name: enter the label's name");
    }
    if form.get("step") != "edit" && edited.errors.is_empty() {
        let input = |path: &str| term_inputs::of_path(path).or((path == "owner").then_some(("name", "Name")));
        match Box::pin(proceed(&visit, &form, &edited)).await {
            Ok(response) => return Ok(response),
            Err(failure) => edited.errors = errors_of(&visit, failure, input)?,
        }
    }
    Box::pin(page(&visit, &form, edited)).await
}

async fn proceed(visit: &Visit, form: &Fields, edited: &Edited) -> Result<axum::response::Response, Failure> {
    let owner = form.get("name").to_owned();
    let terms = Some(edited.terms);
    let (ttl_ms, life) = token::life(form);
    let request = AddOwnerRequest { owner, terms, ttl_ms, request_id: String::new(), dry_run: true };
    let trial = visit.client.add_owner(request.clone()).await?;
    if trial.repeated {
        return Ok(token::show(visit, &trial));
    }
    let AddOwnerResponse { owner, warnings, .. } = trial;
    let version = format!("{:016x}", campaign_key(&format!("{owner:?} {warnings:?}")));
    if is_confirmed(form, &version) {
        return Ok(token::show(visit, &visit.client.add_owner(AddOwnerRequest { dry_run: false, ..request }).await?));
    }
    let owner = owner.unwrap_or_default();
    let currency = &visit.info.currency;
    let credit =
        owner.credit_limit_micros.map(|micros| format!("It can book up to {}.", text::money(micros, currency)));
    let terms = term_inputs::listed(&owner.own_terms.unwrap_or_default(), currency);
    let consequences = [
        credit,
        Some(if terms.is_empty() {
            "It has the default terms.".to_owned()
        } else {
            format!("Its own terms are: {terms}.")
        }),
        Some(format!("It gets an access token that can book campaigns and read its results. Validity: {life}.")),
    ];
    let review = Review {
        title: format!("Add the label {}?", owner.name),
        action: "/owners/new",
        hidden: edited.carried().with("name", &owner.name).with("valid-days", form.get("valid-days")),
        warnings: Message::all(&warnings),
        consequences: consequences.into_iter().flatten().collect(),
        finality: "A label cannot be renamed later, so check the spelling.",
        button: "Add the label",
        ..Review::default()
    };
    Ok(review.show(visit, form, &version))
}
