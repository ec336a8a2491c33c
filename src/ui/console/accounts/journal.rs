//! An owner's journal as a table, with the latest entry first.

use andante_api::v1::JournalEntry;
use andante_formats::value::money_text;
use andante_ui_shared::terms::{change_in_words, missing_in_words};
use askama::Template;

use super::state::State;
use crate::{
    amounts::Amounts,
    campaigns::{Paging, dates},
    fields::link,
    text::{self, capitalised},
    visit::Visit,
};

#[derive(Template)]
#[template(path = "accounts/journal.html")]
pub(super) struct Journal {
    rows: Vec<Row>,
    paging: Paging,
    /// The times whose entries may be lost.
    gaps: Vec<String>,
}

struct Row {
    day: String,
    title: String,
    details: String,
    author: String,
    amount: String,
    balance: String,
    /// The link and the title of what can be done about the entry.
    action: Option<(String, &'static str)>,
}

impl Journal {
    pub(super) fn new(visit: &Visit, state: &State, amounts: Amounts, may_change: bool) -> Self {
        let paging = Paging::new("/owner/account", &visit.query, state.entries().len());
        let mut rows = Vec::new();
        for entry in state.entries().iter().rev().take(paging.rows.end).skip(paging.rows.start) {
            let reason = Some(entry.reason.clone()).filter(|reason| !reason.is_empty());
            let has_reason = reason.is_some();
            let changes =
                entry.changes.iter().filter(|_| !entry.event.starts_with("month_")).filter_map(change_in_words);
            let details = reason.into_iter().chain(changes).collect::<Vec<_>>().join("; ");
            rows.push(Row {
                day: dates::day(entry.at_ms, "UTC"),
                title: title(entry),
                // A reason may begin with a name such as iTunes.
                details: if has_reason { details } else { capitalised(&details) },
                author: entry.author.clone(),
                amount: if entry.amount_micros == 0 {
                    String::new()
                } else {
                    amounts.show_exactly(entry.amount_micros)
                },
                balance: amounts.show_exactly(entry.balance_micros),
                action: action(state, entry, may_change),
            });
        }
        let missing = state.journal.iter().flat_map(|journal| &journal.missing_times);
        let gaps = missing.map(|missing| text::sentence(&missing_in_words(missing, |ms| text::time(ms, "UTC"))));
        Self { rows, paging, gaps: gaps.collect() }
    }
}

fn title(JournalEntry { id, event, amount_micros, .. }: &JournalEntry) -> String {
    match &**event {
        "payment" => format!("Payment {id}"),
        "correction" => format!("Correction of the payment {id}"),
        "adjustment" if *amount_micros < 0 => format!("Credit {id}"),
        "adjustment" => format!("Charge {id}"),
        "month_closed" => format!("Plays of {}", dates::month(id)),
        "month_reopened" => format!("{} was reopened", dates::month(id)),
        "rounding" => format!("Rounding of {}", dates::month(id)),
        "migrated_payment" => "Payment from before the account".to_owned(),
        "migrated" => "The account was opened".to_owned(),
        other => capitalised(&other.replace('_', " ")),
    }
}

/// A link to the statement of a month, or to a form that is filled in to correct the entry.
fn action(state: &State, entry: &JournalEntry, may_change: bool) -> Option<(String, &'static str)> {
    let name = &*state.owner.name;
    let id = &*entry.id;
    match &*entry.event {
        "month_closed" => Some((link("/owner/statements", &[("name", name), ("period", id)]), "Statement")),
        "payment" if may_change => {
            let amount = money_text(state.paid_micros(id)?);
            Some((
                link("/owner/account", &[("name", name), ("reference", id), ("amount", &amount)]) + "#amount",
                "Correct",
            ))
        }
        "adjustment" if may_change => {
            let fields = [
                ("name", name),
                ("adjustment-kind", if entry.amount_micros < 0 { "charge" } else { "credit" }),
                ("adjustment-amount", &money_text(entry.amount_micros.unsigned_abs())),
                ("adjustment-id", &format!("{id}-undone")),
                ("adjustment-reason", &format!("Takes back {id}")),
            ];
            Some((link("/owner/account", &fields) + "#adjustment-amount", "Take back"))
        }
        _ => None,
    }
}
