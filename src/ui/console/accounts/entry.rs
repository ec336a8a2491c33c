//! Decides what a form of an account asks for, and what that would do. Nothing here calls the cluster.

use andante_api::{
    minor_unit,
    v1::{
        AddOwnerRequest, BookAdjustmentRequest, JournalEntry, RecordPaymentRequest, RevokeTokenRequest,
        SetSuspensionRequest,
    },
};
use andante_formats::value::slug;
use andante_rules::standing;
use andante_ui_shared::{look::counted, typed};

use super::{review::Review, state::State, token};
use crate::{
    amounts::Amounts,
    editing::control::{Errors, Message},
    fields::Fields,
    text::money,
};

/// An input with its name, its label and its hint.
pub(super) type Field = (&'static str, [&'static str; 2]);

pub(super) const AMOUNT: Field = ("amount", ["Amount", "What the owner has paid, without tax."]);
pub(super) const REFERENCE: Field =
    ("reference", ["Reference", "Such as the number of the bank transfer. An earlier one corrects that payment."]);
pub(super) const KIND: Field = ("adjustment-kind", ["Kind", "A credit lowers what the owner owes."]);
pub(super) const ADJUSTED: Field = ("adjustment-amount", ["Amount", ""]);
pub(super) const ID: Field = ("adjustment-id", ["Number", "Such as that of a credit note. Each counts once."]);
pub(super) const WHY: Field = ("adjustment-reason", ["Reason", "The owner reads it in its statement."]);
pub(super) const REASON: Field = ("reason", ["Reason", "The owner cannot read it."]);

/// The call that makes a change.
#[derive(Debug, PartialEq)]
pub(super) enum Call {
    Pay(RecordPaymentRequest),
    Adjust(BookAdjustmentRequest),
    Suspend(SetSuspensionRequest),
    CreateToken(AddOwnerRequest),
    Revoke(RevokeTokenRequest),
}

/// A change with its review. It is `None` if the account already is as the form wants it.
type Plan = Result<Option<(Call, Review)>, Errors>;

/// The name and the label of the input for a field of the API.
pub(super) fn input(form: &Fields, field: &str) -> Option<(&'static str, &'static str)> {
    let (name, [label, _]) = match (form.get("do"), field) {
        ("payment", "amount_micros") => AMOUNT,
        ("payment", "reference") => REFERENCE,
        ("adjustment", "amount_micros") => ADJUSTED,
        ("adjustment", "id") => ID,
        ("adjustment", "reason") => WHY,
        (_, "reason") => REASON,
        _ => return None,
    };
    Some((name, label))
}

/// What the form's field `do` asks for.
pub(super) fn plan(state: &State, form: &Fields, currency: &str) -> Plan {
    let mut reader = Reader { form, errors: Errors::default() };
    let plan = match form.get("do") {
        "payment" => payment(state, &mut reader, currency),
        "adjustment" => adjustment(state, &mut reader, currency),
        "suspend" | "reinstate" => suspension(state, &mut reader),
        "token" => Some(new_token(state, form)),
        "revoke" => revocation(state, form.get("token-id")),
        _ => {
            reader.errors.add("", "the form is incomplete. Open it again");
            None
        }
    };
    if reader.errors.is_empty() { Ok(plan) } else { Err(reader.errors) }
}

/// Reads the inputs of a form, and collects their errors.
struct Reader<'a> {
    form: &'a Fields,
    errors: Errors,
}

impl Reader<'_> {
    fn refuse(&mut self, (name, [label, _]): Field, why: &str) {
        self.errors.add(name, &format!("{label}: {why}"));
    }

    fn text(&mut self, field: Field) -> String {
        let text = andante_formats::value::clean(self.form.get(field.0));
        if text.is_empty() {
            self.refuse(field, "this is required");
        }
        text
    }

    fn money(&mut self, field: Field) -> u64 {
        let text = self.text(field);
        typed::money(&text).unwrap_or_else(|why| {
            self.refuse(field, &why);
            0
        })
    }
}

/// The balance and the free credit, before and after the owner's debt grows by this amount.
fn figures(state: &State, amounts: Amounts, more_micros: i64) -> Vec<[String; 3]> {
    let balance =
        state.journal.as_ref().map(|_| state.balance_micros()).map(|micros| {
            ["Balance".to_owned(), amounts.show(micros), amounts.show(micros.saturating_add(more_micros))]
        });
    let credit = state.free_credit_micros().map(|micros| {
        [
            "Free credit".to_owned(),
            amounts.show_at_most(micros),
            amounts.show_at_most(micros.saturating_sub(more_micros)),
        ]
    });
    balance.into_iter().chain(credit).collect()
}

fn signed(micros: u64) -> i64 {
    i64::try_from(micros).unwrap_or(i64::MAX)
}

/// A warning if nothing but the address has ever named this owner.
fn unknown_owner(state: &State) -> Option<Message> {
    let is_unused = state.usage.is_some_and(|usage| usage.campaigns == 0) && state.entries().is_empty();
    (is_unused && state.owner.own_terms.is_none() && state.access_tokens.is_empty())
        .then(|| Message::new("this owner has no campaigns, terms or entries. Check the spelling of its name"))
}

/// The warnings about an entry that adds this amount to the owner's debt.
fn warnings(state: &State, more_micros: i64) -> Vec<Message> {
    let uncovered = state.usage.filter(|_| more_micros > 0).and_then(|usage| {
        let free_micros = usage.free_credit_micros?.saturating_sub(more_micros);
        standing::uncovered(&state.owner.name, free_micros, usage.open_budgets_micros)
    });
    unknown_owner(state).into_iter().chain(uncovered.as_deref().map(Message::new)).collect()
}

fn payment(state: &State, reader: &mut Reader, currency: &str) -> Option<(Call, Review)> {
    let amount_micros = reader.money(AMOUNT);
    let reference = reader.text(REFERENCE);
    let owner = state.owner.name.clone();
    let earlier_micros = state.paid_micros(&reference);
    if earlier_micros.is_none() && amount_micros == 0 {
        reader.refuse(AMOUNT, "must be above 0");
    }
    if earlier_micros == Some(amount_micros) {
        return None;
    }
    if minor_unit::decimals(currency).is_some_and(|decimals| !amount_micros.is_multiple_of(10_u64.pow(6 - decimals))) {
        reader.refuse(AMOUNT, &format!("has more decimals than a payment in {currency} can have"));
    }
    let amounts = state.amounts(currency, amount_micros);
    let more_micros = signed(earlier_micros.unwrap_or(0)) - signed(amount_micros);
    let mut review = Review {
        title: format!("Record a payment of {} by {owner}?", money(amount_micros, currency)),
        warnings: warnings(state, more_micros),
        changes: figures(state, amounts, more_micros),
        consequences: vec![format!("The payment has the reference {reference}.")],
        finality: "The entry stays in the journal. A wrong amount can be corrected by a further entry.",
        button: "Record the payment",
        ..Review::default()
    };
    let is_alike = |entry: &&JournalEntry| entry.event == "payment" && slug(&entry.id).0 == slug(&reference).0;
    if let Some(alike) = state.entries().iter().find(is_alike).filter(|_| earlier_micros.is_none()) {
        let warning = format!("the payment {} has nearly the same reference. Check that this is another one", alike.id);
        review.warnings.push(Message::new(&warning));
    }
    if state.journal.is_some() && more_micros < 0 && amounts.units(state.balance_micros()) < amounts.units(-more_micros)
    {
        review.consequences.push("The owner then has paid more than it owes for its closed months.".to_owned());
    }
    if let Some(earlier_micros) = earlier_micros {
        review.title = format!("Correct the payment {reference} by {owner}?");
        review
            .changes
            .insert(0, ["Payment".to_owned(), money(earlier_micros, currency), money(amount_micros, currency)]);
        review.consequences[0] =
            "This replaces the earlier amount. A further payment needs another reference.".to_owned();
        review.button = "Correct the payment";
    }
    let corrects = earlier_micros.is_some();
    Some((Call::Pay(RecordPaymentRequest { owner, amount_micros, reference, corrects }), review))
}

fn adjustment(state: &State, reader: &mut Reader, currency: &str) -> Option<(Call, Review)> {
    let micros = reader.money(ADJUSTED);
    let id = reader.text(ID);
    let reason = reader.text(WHY);
    let owner = state.owner.name.clone();
    let is_charge = reader.form.get(KIND.0) == "charge";
    let amount_micros = if is_charge { signed(micros) } else { -signed(micros) };
    if micros == 0 {
        reader.refuse(ADJUSTED, "must be above 0");
    }
    match state.entries().iter().find(|entry| entry.event == "adjustment" && entry.id == id) {
        Some(earlier) if earlier.amount_micros == amount_micros && earlier.reason == reason => return None,
        Some(_) => reader.refuse(ID, "belongs to another adjustment of this owner"),
        None => {}
    }
    let review = Review {
        title: format!("{} {owner} {}?", if is_charge { "Charge" } else { "Credit" }, money(micros, currency)),
        warnings: warnings(state, amount_micros),
        changes: figures(state, state.amounts(currency, micros), amount_micros),
        consequences: vec![
            "It appears in this month's statement. No final statement and no budget changes.".to_owned(),
            format!("The owner reads the number {id} and the reason “{reason}”."),
        ],
        finality: "An adjustment cannot be removed. Only another one for the opposite amount takes it back.",
        button: "Book the adjustment",
        ..Review::default()
    };
    Some((Call::Adjust(BookAdjustmentRequest { id, owner, amount_micros, reason }), review))
}

fn suspension(state: &State, reader: &mut Reader) -> Option<(Call, Review)> {
    let owner = state.owner.name.clone();
    let suspended = reader.form.get("do") == "suspend";
    let reason = if suspended { reader.text(REASON) } else { String::new() };
    let campaigns =
        state.usage.map(|usage| format!("It has {}, including ended ones.", counted(usage.campaigns, "campaign")));
    let (verb, effect, button) = match suspended {
        true => (
            "Suspend",
            "Its campaigns and opt-ins stop at once, and it can neither book nor edit. Campaigns keep their last days, so \
             they may not deliver their budgets.",
            "Suspend the owner",
        ),
        false => {
            ("Reinstate", "Its campaigns and opt-ins deliver again at once, and it can book.", "Reinstate the owner")
        }
    };
    let review = Review {
        title: format!("{verb} {owner}?"),
        consequences: campaigns.into_iter().chain([effect.to_owned()]).collect(),
        button,
        is_dangerous: suspended,
        ..Review::default()
    };
    (state.owner.suspended != suspended)
        .then_some((Call::Suspend(SetSuspensionRequest { owner, suspended, reason }), review))
}

fn new_token(state: &State, form: &Fields) -> (Call, Review) {
    let owner = state.owner.name.clone();
    let (ttl_ms, life) = token::life(form);
    let review = Review {
        title: format!("Create an access token for {owner}?"),
        warnings: unknown_owner(state).into_iter().collect(),
        consequences: vec![
            format!("The token can book campaigns for this owner and read its results. Validity: {life}."),
            "The owner's other tokens stay valid.".to_owned(),
        ],
        button: "Create the token",
        ..Review::default()
    };
    let request_id = form.get("request").to_owned();
    (Call::CreateToken(AddOwnerRequest { owner, terms: None, ttl_ms, request_id, dry_run: false }), review)
}

fn revocation(state: &State, id: &str) -> Option<(Call, Review)> {
    let token = state.access_tokens.iter().find(|token| token.id == id)?;
    let review = Review {
        title: format!("Revoke the access token {}?", token.name),
        consequences: vec![
            format!("Whoever uses it loses access to {} within seconds.", token.owners.join(", ")),
            format!("It has the id {id}, which is the part of the token after its first underscore."),
            "Campaigns that were booked with it keep running.".to_owned(),
        ],
        finality: "A revoked token cannot be made valid again.",
        button: "Revoke the token",
        is_dangerous: true,
        ..Review::default()
    };
    Some((Call::Revoke(RevokeTokenRequest { id: id.to_owned() }), review))
}

#[cfg(test)]
mod tests {
    use andante_api::v1::ListJournalResponse;

    use super::*;

    #[test]
    fn a_repeated_entry_does_nothing_and_a_known_reference_is_a_correction() {
        let entry = |event: &str, id: &str, amount_micros| JournalEntry {
            event: event.into(),
            id: id.into(),
            reason: "why".into(),
            amount_micros,
            ..Default::default()
        };
        let entries = vec![
            entry("payment", "a", -9_000_000),
            entry("correction", "a", 4_000_000),
            entry("adjustment", "n", -1_000_000),
        ];
        let state =
            State { journal: Some(ListJournalResponse { entries, ..Default::default() }), ..Default::default() };
        let button = |form: &str| match plan(&state, &Fields::parse(form.as_bytes()), "EUR") {
            Ok(plan) => plan.map_or("nothing", |(_, review)| review.button),
            Err(errors) => errors.entries[0].0,
        };
        for (reference, warnings) in [("A", 1), ("b", 0)] {
            let form = Fields::parse(format!("do=payment&reference={reference}&amount=5").as_bytes());
            let Ok(Some((_, review))) = plan(&state, &form, "EUR") else { panic!("{reference} is a new payment") };
            assert_eq!(review.warnings.len(), warnings, "{reference}");
        }
        let note = "do=adjustment&adjustment-amount=1&adjustment-id=n&adjustment-reason=why";
        for (form, expected) in [
            ("do=payment&reference=a&amount=5", "nothing"),
            ("do=payment&reference=a&amount=9", "Correct the payment"),
            ("do=payment&reference=a&amount=0", "Correct the payment"),
            ("do=payment&reference=b&amount=5", "Record the payment"),
            ("do=payment&reference=b&amount=0", "amount"),
            ("do=payment&reference=b&amount=0.004", "amount"),
            ("do=payment&reference=b&amount=1,200", "amount"),
            (note, "nothing"),
            (&format!("{note}&adjustment-kind=charge"), "adjustment-id"),
            ("do=reinstate", "nothing"),
            ("do=suspend", "reason"),
        ] {
            assert_eq!(button(form), expected, "{form}");
        }
    }
}
