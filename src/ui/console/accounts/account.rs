//! An owner's account: its balance and its journal. A seller also gets the forms that change it.

use andante_api::v1::{AccessToken, AddOwnerRequest, Role};
use andante_ui_shared::{failure::Failure, terms};
use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect, Response},
};

use super::{
    entry::{self, Call, Field},
    errors_of,
    journal::Journal,
    review::{Review, is_confirmed},
    state::State,
    token,
};
use crate::{
    campaigns::{Figure, credit, dates, named_owner, owner_section},
    editing::{
        control::{Control, Errors, Input, Message},
        require,
    },
    fields::{Fields, link},
    owner_tabs::OwnerTabs,
    problem::Problem,
    text,
    visit::{Answer, Section, Visit},
};

const PATH: &str = "/owner/account";

#[derive(Template)]
#[template(path = "accounts/account.html")]
struct Page<'a> {
    state: &'a State,
    tabs: OwnerTabs,
    /// What the last step has done.
    done: &'static str,
    errors: Errors,
    suspension: Option<String>,
    figures: Vec<Figure>,
    journal: Option<Journal>,
    forms: Option<Forms>,
}

struct Forms {
    payment: [Control; 2],
    adjustment: [Control; 4],
    reason: Control,
    life: Control,
    /// The id of the call that would create a token.
    request: u64,
    /// The id, the name and the description of each access token.
    tokens: Vec<[String; 3]>,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let state = Box::pin(State::read(&visit, &named_owner(&visit)?)).await?;
    Ok(page(&visit, &state, &visit.query, Errors::default()))
}

/// The inputs show what `typed` has for them.
fn page(visit: &Visit, state: &State, typed: &Fields, errors: Errors) -> Response {
    let owner = &state.owner;
    let is_seller = visit.may(Role::Seller);
    let amounts = state.amounts(&visit.info.currency, 0);
    let control = |(name, words): Field| Control::of(name, words, typed, &errors);
    let forms = is_seller.then(|| Forms {
        payment: [entry::AMOUNT, entry::REFERENCE].map(control),
        adjustment: [
            control(entry::KIND).choosing(Input::Switch, &[("credit", "Credit"), ("charge", "Charge")]),
            control(entry::ADJUSTED),
            control(entry::ID),
            control(entry::WHY),
        ],
        reason: control(entry::REASON),
        life: token::life_input(typed),
        request: visit.info.now_ms,
        tokens: state.access_tokens.iter().map(described).collect(),
    });
    let page = Page {
        state,
        tabs: OwnerTabs::new(visit, &owner.name, PATH),
        done: match visit.query.get("done") {
            "payment" => "The payment is recorded.",
            "adjustment" => "The adjustment is booked.",
            "suspend" if owner.suspended => "The owner is suspended.",
            "reinstate" if !owner.suspended => "The owner is active.",
            "limit" => "The limit is set.",
            "revoke" => "The access token is revoked.",
            "before" => "The account already had this, so nothing was changed.",
            _ => "",
        },
        suspension: owner.suspended.then(|| text::sentence(&owner.suspension_reason)),
        figures: credit::figures(owner, state.usage, &visit.info.currency),
        journal: state.journal.as_ref().map(|_| Journal::new(visit, state, amounts, is_seller)),
        forms,
        errors,
    };
    visit.show(owner_section(visit, Section::Account), &format!("Account of {}", owner.name), &page, state)
}

fn described(token: &AccessToken) -> [String; 3] {
    let rights = if token.roles().any(|role| role == Role::Campaign) { "It can book" } else { "It can only read" };
    let others = if token.owners.len() > 1 { ", also for other owners" } else { "" };
    let expiry = match token.expires_ms {
        0 => "does not expire".to_owned(),
        at_ms => format!("is valid until {}", dates::day(at_ms, "UTC")),
    };
    let text = format!(
        "{rights}{others}. It has the id {}, was created on {}, and {expiry}.",
        token.id,
        dates::day(token.created_ms, "UTC")
    );
    [token.id.clone(), token.name.clone(), text]
}

pub(super) async fn send(mut visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Seller)?;
    visit.query = visit.query.with("name", form.get("name"));
    let state = Box::pin(State::read(&visit, &named_owner(&visit)?)).await?;
    if form.get("step") == "edit" {
        return Ok(page(&visit, &state, &form, Errors::default()));
    }
    // Without the journal, a correction would be taken for a new payment. A suspension must work in an outage too.
    if state.journal.is_none() && matches!(form.get("do"), "payment" | "adjustment") {
        return Err(Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("Nothing was changed. {}", state.missing.join(" ")),
        ));
    }
    let done = |what: &str| Redirect::to(&link(PATH, &[("name", &state.owner.name), ("done", what)])).into_response();
    let errors = match entry::plan(&state, &form, &visit.info.currency) {
        Ok(None) => return Ok(done("before")),
        Ok(Some((call, mut review))) if !is_confirmed(&form, &state.version()) => {
            if let Call::Pay(payment) = &call {
                let warning = terms::other_payers(&visit.client, payment).await;
                review.warnings.extend(warning.as_deref().map(Message::new));
            }
            if let Call::CreateToken(request) = &call {
                let trial = visit.client.add_owner(AddOwnerRequest { dry_run: true, ..request.clone() }).await;
                let warnings = match trial {
                    Ok(trial) => trial.warnings,
                    Err(error) => vec![format!("the token could not be checked: {}", Failure::from(error))],
                };
                review.warnings.extend(Message::all(&warnings));
            }
            let hidden = Fields(form.0.iter().filter(|(name, _)| name != "step").cloned().collect());
            return Ok(Review { action: PATH, hidden, ..review }.show(&visit, &form, &state.version()));
        }
        Ok(Some((call, _))) => match Box::pin(make(&visit, call)).await {
            Ok(shown) => return Ok(shown.unwrap_or_else(|| done(form.get("do")))),
            Err(failure) => errors_of(&visit, failure, |field| entry::input(&form, field))?,
        },
        Err(errors) if visit.query.wants_json() => return Err(errors.into_failure().into()),
        Err(errors) => errors,
    };
    Ok(page(&visit, &state, &form, errors))
}

/// Makes a change. It returns a page if the result can be shown only now.
async fn make(visit: &Visit, call: Call) -> Result<Option<Response>, Failure> {
    let client = &visit.client;
    match call {
        Call::Pay(request) => client.record_payment(request).await.map(drop)?,
        Call::Adjust(request) => client.book_adjustment(request).await.map(drop)?,
        Call::Suspend(request) => client.set_suspension(request).await.map(drop)?,
        Call::Revoke(request) => client.revoke_token(request).await.map(drop)?,
        Call::CreateToken(request) => return Ok(Some(token::show(visit, &client.add_owner(request).await?))),
    }
    Ok(None)
}
