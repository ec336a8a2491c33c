//! `andante owner journal`.

use andante_api::v1::{FieldChange, JournalEntry, ListJournalRequest, ListJournalResponse, MissingTime};
use andante_client::Client;
use andante_files::value::money_text;
use andante_frontend::{
    look::{self, in_line},
    output::Output,
    terms::TERMS,
    time,
};

pub(super) async fn show(client: &Client, owner: String, output: Output) -> anyhow::Result<()> {
    let mut journal = ListJournalResponse::default();
    loop {
        let request = ListJournalRequest { owner: owner.clone(), page_size: 0, page_token: journal.next_page_token };
        let mut page = client.list_journal(request).await?;
        journal.entries.append(&mut page.entries);
        journal = ListJournalResponse { entries: journal.entries, ..page };
        if journal.next_page_token.is_empty() {
            break;
        }
    }
    output.result(&journal, |journal| table(&journal.entries))?;
    warn_of_missing(&journal.missing_times, output);
    Ok(())
}

pub(super) fn warn_of_missing(times: &[MissingTime], output: Output) {
    for MissingTime { from_ms, until_ms } in times {
        output.note(format!(
            "warning: a restore or a recovery may have lost the changes from {} to {}. The feed has those that it had read",
            time::show(*from_ms),
            time::show(*until_ms)
        ));
    }
}

fn table(entries: &[JournalEntry]) -> String {
    if entries.is_empty() {
        return "The journal has no entries.".to_owned();
    }
    let mut table = look::table(["time", "event", "id", "author", "amount", "balance", "details"]);
    for entry in entries {
        let amount = if entry.amount_micros == 0 { String::new() } else { signed(entry.amount_micros) };
        let reason = Some(entry.reason.clone()).filter(|reason| !reason.is_empty());
        let details: Vec<String> = reason.into_iter().chain(entry.changes.iter().filter_map(detail)).collect();
        table.add_row([
            time::show(entry.at_ms),
            entry.event.replace('_', " "),
            in_line(&entry.id).to_string(),
            in_line(&entry.author).to_string(),
            amount,
            signed(entry.balance_micros),
            in_line(&details.join("; ")).to_string(),
        ]);
    }
    table.to_string()
}

/// A change in words, if it says more than the other columns.
fn detail(FieldChange { field, before, after }: &FieldChange) -> Option<String> {
    let title = match &**field {
        "ignored_paid_micros" => "cancelled payments",
        "ignored_owed_micros" => "debts outside the limit",
        "has_own_terms" => "own terms",
        "due_micros" => return Some(format!("{} due", signed(after.parse().ok()?))),
        _ => TERMS.iter().find(|term| term.field == field)?.name,
    };
    let shown = |text: &str| match text.parse::<i64>() {
        Ok(-1) if field == "credit_limit_micros" => "none".to_owned(),
        Ok(micros) if field.ends_with("_micros") => signed(micros),
        Ok(ms) if field.ends_with("_ms") => andante_files::value::length_text(ms.unsigned_abs()),
        _ if text.is_empty() => "inherited".to_owned(),
        _ => text.to_lowercase(),
    };
    Some(format!("{title} from {} to {}", shown(before), shown(after)))
}

fn signed(micros: i64) -> String {
    format!("{}{}", if micros < 0 { "-" } else { "" }, money_text(micros.unsigned_abs()))
}
