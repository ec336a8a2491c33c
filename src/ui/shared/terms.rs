//! The terms of an owner as people read and type them.

use std::time::Duration;

use andante_api::v1::{self, BillableKind, OwnerTerms};
use andante_base::owners;
use andante_client::{CallError, Client};
use andante_formats::value::{self, length_text, money_text};
use andante_rules::{account::OPENING_REFERENCE, standing::signed_money};
use clap::ValueEnum as _;

use super::{exit_code::UNAVAILABLE, failure::Failure, typed};

const PAGE_OWNERS: u32 = 1_000;
/// The longest wait for the payments of other owners.
const PAYERS_WAIT: Duration = Duration::from_secs(8);

/// One field of `OwnerTerms`.
#[derive(Debug)]
pub struct Term {
    /// The name of its field.
    pub field: &'static str,
    /// Its name in `--set` and in a form.
    pub name: &'static str,
    /// What a form says below the term's input.
    pub hint: &'static str,
    /// Its value in a form that `read` accepts, if it is set.
    pub text: fn(&OwnerTerms) -> Option<String>,
    /// Sets it from a text. An empty text makes it unset.
    pub read: fn(&mut OwnerTerms, &str) -> Result<(), String>,
}

macro_rules! term {
    ($field:ident, $name:literal, $show:expr, $parse:expr, $hint:literal) => {
        Term {
            field: stringify!($field),
            name: $name,
            hint: $hint,
            text: |terms| terms.$field.map($show),
            read: |terms, text| {
                terms.$field = Some(text).filter(|text| !text.is_empty()).map($parse).transpose()?;
                Ok(())
            },
        }
    };
}

/// All terms, in the order in which they are shown.
pub const TERMS: &[Term] = &[
    term!(min_price_micros, "min-price", money_text, typed::money, "A campaign that names no price pays this."),
    term!(
        max_price_micros,
        "max-price",
        or_none(money_text),
        typed::daily_cap,
        "The highest price that a campaign may pay."
    ),
    Term {
        field: "billable",
        name: "billable",
        hint: "What the owner pays for.",
        text: |terms| terms.billable().to_possible_value().map(|kind| kind.get_name().to_owned()),
        read: |terms, text| {
            let kind = if text.is_empty() { Ok(BillableKind::Unspecified) } else { BillableKind::from_str(text, true) };
            terms.set_billable(kind.map_err(|_| "write stream or impression")?);
            Ok(())
        },
    },
    term!(min_stream_ms, "min-stream", length_text, length, "How long a play must last to count."),
    term!(hold_ms, "hold", length_text, length, "How long a placement can be billed."),
    term!(
        late_window_ms,
        "late-window",
        or_none(length_text),
        length,
        "How much later a play can still bill or be reversed."
    ),
    term!(
        max_boost_cap,
        "max-boost-cap",
        plain,
        value::decimal,
        "How far promotion may raise a track's relevance. 1 doubles it."
    ),
    term!(
        min_relevance_floor,
        "min-relevance-floor",
        plain,
        value::decimal,
        "A track with a lower relevance is never promoted."
    ),
    term!(
        min_relative_floor,
        "min-relative-floor",
        plain,
        value::decimal,
        "The same, as a share of the best candidate's relevance."
    ),
    term!(
        max_frequency_cap,
        "max-frequency-cap",
        plain,
        typed::count,
        "How often a campaign may reach one listener. 0 requires no cap."
    ),
    term!(min_frequency_window_ms, "min-frequency-window", length_text, length, "The time in which that cap counts."),
    term!(
        allows_goals,
        "allows-goals",
        plain,
        switch,
        "Whether a campaign may have a goal in plays, which costs nothing."
    ),
    term!(
        max_campaigns,
        "max-campaigns",
        plain,
        value::whole,
        "The most campaigns, with ended ones. 0 means no limit."
    ),
    term!(
        own_tracks_only,
        "own-tracks-only",
        plain,
        switch,
        "Whether the owner may promote only the tracks that the register gives to it."
    ),
    term!(max_opt_in_tracks, "max-opt-in-tracks", plain, value::whole, "The most tracks that can be opted in."),
    term!(
        credit_limit_micros,
        "credit-limit",
        |micros| u64::try_from(micros).map_or("none".to_owned(), money_text),
        credit_limit,
        "How far debts and open budgets may exceed the payments."
    ),
];

fn plain(value: impl std::fmt::Display) -> String {
    value.to_string()
}

fn or_none(show: fn(u64) -> String) -> impl Fn(u64) -> String {
    move |number| if number == 0 { "none".to_owned() } else { show(number) }
}

/// A length of time with its unit, or `none` for 0.
fn length(text: &str) -> Result<u64, String> {
    if text.eq_ignore_ascii_case("none") { Ok(0) } else { super::time::duration(text) }
}

/// An amount, or `none` for -1.
fn credit_limit(text: &str) -> Result<i64, String> {
    if text.eq_ignore_ascii_case("none") {
        Ok(-1)
    } else {
        typed::money(text).map(|micros| micros.try_into().unwrap_or(i64::MAX))
    }
}

fn switch(text: &str) -> Result<bool, String> {
    text.to_lowercase().parse().map_err(|_| "write true or false".to_owned())
}

/// An owner without its usage. The empty name stands for the default terms.
pub async fn read(client: &Client, name: &str) -> Result<v1::Owner, CallError> {
    let owner = match name {
        "" => client.list_owners(v1::ListOwnersRequest { page_size: 1, ..Default::default() }).await?.defaults,
        name => client.get_owner(v1::GetOwnerRequest { owner: name.to_owned(), with_usage: false }).await?.owner,
    };
    Ok(owner.unwrap_or_default())
}

/// The term that a path of the API names, such as `terms.hold_ms`.
pub fn of_path(path: &str) -> Option<&'static Term> {
    TERMS.iter().find(|term| path.strip_prefix("terms.") == Some(term.field))
}

/// What does not fit in a campaign.
pub fn misfit(campaign: &v1::MisfitCampaign) -> String {
    let sentence = |violation: &v1::InvalidField| {
        let setting = andante_api::settings::named(super::wording::field_of(&violation.field));
        format!("the {} {}", setting.map_or_else(|| violation.field.clone(), |one| one.title()), violation.description)
    };
    campaign.violations.iter().map(sentence).collect::<Vec<_>>().join("; ")
}

/// Names the terms in the API's refusal as `--set` and the forms do.
pub fn named(failure: Failure) -> Failure {
    let named = |(path, why): &(String, String)| Some((of_path(path)?.name.to_owned(), why.clone()));
    let violations: Vec<_> = failure.violations().iter().filter_map(named).collect();
    if violations.is_empty() { failure } else { Failure::invalid(violations) }
}

/// An owner's whole journal. The empty name stands for the default terms.
pub async fn journal(client: &Client, owner: &str) -> Result<v1::ListJournalResponse, CallError> {
    let mut journal = v1::ListJournalResponse::default();
    loop {
        let request =
            v1::ListJournalRequest { owner: owner.to_owned(), page_size: 0, page_token: journal.next_page_token };
        let mut page = client.list_journal(request).await?;
        journal.entries.append(&mut page.entries);
        journal = v1::ListJournalResponse { entries: journal.entries, ..page };
        if journal.next_page_token.is_empty() {
            return Ok(journal);
        }
    }
}

/// A change of a journal's entry in words, if it says more than the entry's event and amount.
pub fn change_in_words(v1::FieldChange { field, before, after }: &v1::FieldChange) -> Option<String> {
    let title = match &**field {
        "ignored_paid_micros" => "payments that no longer add to the free credit",
        "paid_micros" => "payment",
        "ignored_owed_micros" => "debts outside the limit",
        "has_own_terms" if after == "true" => return Some("got terms of its own".to_owned()),
        "has_own_terms" => return Some("returned to the default terms".to_owned()),
        "due_micros" => return Some(format!("{} due", signed_money(after.parse().ok()?))),
        _ => TERMS.iter().find(|term| term.field == field)?.name,
    };
    let shown = |text: &str| match text.parse::<i64>() {
        Ok(-1) if field == "credit_limit_micros" => "none".to_owned(),
        Ok(micros) if field.ends_with("_micros") => signed_money(micros),
        Ok(ms) if field.ends_with("_ms") => length_text(ms.unsigned_abs()),
        _ if text.is_empty() => "inherited".to_owned(),
        _ => text.to_lowercase(),
    };
    Some(format!("{title} from {} to {}", shown(before), shown(after)))
}

/// A warning if another owner has a payment with the same reference, or if that cannot be found out soon.
pub async fn other_payers(client: &Client, payment: &v1::RecordPaymentRequest) -> Option<String> {
    // Cancelling a payment is the remedy for that mistake.
    if payment.amount_micros == 0 {
        return None;
    }
    let request = v1::ListOwnersRequest { payment_reference: payment.reference.clone(), ..Default::default() };
    let Ok(Ok(payers)) = tokio::time::timeout(PAYERS_WAIT, Box::pin(all_owners(client, request))).await else {
        return Some("the reference could not be compared with the payments of other owners".to_owned());
    };
    let own_name = owners::normal(&payment.owner);
    let other = payers.owners.iter().find(|payer| payer.name != own_name)?;
    Some(format!(
        "the owner {} already has a payment with this reference. Check that one transfer is not credited twice",
        other.name
    ))
}

/// All pages of a list of owners.
pub async fn all_owners(
    client: &Client,
    mut request: v1::ListOwnersRequest,
) -> Result<v1::ListOwnersResponse, CallError> {
    request.page_size = PAGE_OWNERS;
    let mut all = client.list_owners(request.clone()).await?;
    while !all.next_page_token.is_empty() {
        request.page_token = all.next_page_token;
        let page = client.list_owners(request.clone()).await?;
        all.owners.extend(page.owners);
        all.balances_micros.extend(page.balances_micros);
        all.next_page_token = page.next_page_token;
    }
    Ok(all)
}

/// The owners with a positive balance whose names contain `search`, with the largest debt first.
pub async fn debtors(client: &Client, search: &str) -> Result<v1::ListOwnersResponse, Failure> {
    let request = v1::ListOwnersRequest { all_known: true, search: search.to_owned(), ..Default::default() };
    let mut all = all_owners(client, request).await?;
    if all.balances_micros.len() < all.owners.len() {
        let why = "the balances are unknown, because a shard does not answer or the cluster's upgrade is not finished";
        return Err(Failure::new(UNAVAILABLE, why));
    }
    all.balances_micros.retain(|_, micros| *micros > 0);
    all.owners.retain(|owner| all.balances_micros.contains_key(&owner.name));
    all.owners.sort_by_key(|owner| -all.balances_micros[&owner.name]);
    Ok(all)
}

/// What a missing time of an account means, as sentences without the last full stop.
pub fn missing_in_words(missing: &v1::MissingTime, show_time: fn(u64) -> String) -> String {
    let until = show_time(missing.until_ms);
    match missing.from_ms {
        0 => format!(
            "this account began at {until}, and may lack earlier payments. The seller can record their sum with the \
             reference {OPENING_REFERENCE}"
        ),
        from_ms => format!("a restore or a recovery may have lost the changes from {} to {until}", show_time(from_ms)),
    }
}

/// An owner's credit limit. A program before version 0.7 sends it only together with the payments.
pub fn limit_in_words(owner: &v1::Owner) -> String {
    match (owner.limit_micros, owner.credit_limit_micros) {
        (Some(micros), _) => signed_money(micros),
        (None, Some(micros)) => format!("{}, including payments", money_text(micros)),
        (None, None) => "none".to_owned(),
    }
}

/// Each fact about an owner's credit and state, with its title.
pub fn facts(owner: &v1::Owner, usage: Option<v1::OwnerUsage>) -> Vec<(&'static str, String)> {
    let state = match (owner.suspended, &*owner.suspension_reason) {
        (false, _) => "active".to_owned(),
        (true, "") => "suspended".to_owned(),
        (true, reason) => format!("suspended: {reason}"),
    };
    let mut facts = vec![("state", state)];
    facts.extend(usage.map(|usage| ("campaigns", usage.campaigns.to_string())));
    if owner.paid_micros > 0 {
        facts.push(("payments", signed_money(owner.paid_micros)));
    }
    facts.push(("credit limit", limit_in_words(owner)));
    let Some(usage) = usage else { return facts };
    if let Some(balance_micros) = usage.balance_micros {
        let remark = if balance_micros < 0 { " (in credit)" } else { "" };
        facts.push(("balance", signed_money(balance_micros) + remark));
        facts.push(("not invoiced", signed_money(usage.uninvoiced_micros)));
        facts.push(("open budgets", money_text(usage.open_budgets_micros)));
    }
    if usage.offset_micros != 0 {
        facts.push((
            "offset",
            signed_money(usage.offset_micros) + " (from an older release; see set-terms --clear-offset)",
        ));
    }
    facts.extend(usage.free_credit_micros.map(|micros| ("free credit", signed_money(micros))));
    facts
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn the_table_has_exactly_the_fields_of_the_contract() {
        let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).unwrap();
        let mut messages = files.file.iter().flat_map(|file| &file.message_type);
        let terms = messages.find(|message| message.name() == "OwnerTerms").expect("it is in the contract");
        assert!(terms.field.iter().map(|field| field.name()).eq(TERMS.iter().map(|term| term.field)));
    }

    #[test]
    fn what_is_shown_can_be_typed_again() {
        let typed = [
            "0.015",
            "none",
            "Impression",
            "1500ms",
            "90s",
            "36h",
            "0.5",
            "0.1",
            "1",
            "3",
            "7d",
            "true",
            "5000",
            "true",
            "20000",
            "none",
        ];
        let mut terms = OwnerTerms::default();
        let mut again = OwnerTerms::default();
        for (term, text) in TERMS.iter().zip(typed) {
            assert_eq!((term.text)(&terms), None, "{}", term.name);
            (term.read)(&mut terms, text).unwrap();
            (term.read)(&mut again, &(term.text)(&terms).expect(term.name)).unwrap();
        }
        assert_eq!(terms, again);
        TERMS.iter().for_each(|term| (term.read)(&mut terms, "").unwrap());
        assert_eq!(terms, OwnerTerms::default());
    }
}
