//! `andante owner journal`.

use andante_api::v1::{JournalEntry, MissingTime};
use andante_client::Client;
use andante_rules::standing::signed_money;
use andante_ui_shared::{
    look::{self, in_line},
    output::Output,
    terms, time,
};

pub(super) async fn show(client: &Client, owner: String, output: Output) -> anyhow::Result<()> {
    let journal = terms::journal(client, &owner).await?;
    output.result(&journal, |journal| table(&journal.entries))?;
    warn_of_missing(&journal.missing_times, output);
    Ok(())
}

pub(super) fn warn_of_missing(times: &[MissingTime], output: Output) {
    for missing in times {
        output.note(format_args!("warning: {}", terms::missing_in_words(missing, time::show)));
    }
}

fn table(entries: &[JournalEntry]) -> String {
    if entries.is_empty() {
        return "The journal has no entries.".to_owned();
    }
    let mut table = look::table(["time", "event", "id", "author", "amount", "balance", "details"]);
    for entry in entries {
        let amount = if entry.amount_micros == 0 { String::new() } else { signed_money(entry.amount_micros) };
        let reason = Some(entry.reason.clone()).filter(|reason| !reason.is_empty());
        let details: Vec<String> =
            reason.into_iter().chain(entry.changes.iter().filter_map(terms::change_in_words)).collect();
        table.add_row([
            time::show(entry.at_ms),
            entry.event.replace('_', " "),
            in_line(&entry.id).to_string(),
            in_line(&entry.author).to_string(),
            amount,
            signed_money(entry.balance_micros),
            in_line(&details.join("; ")).to_string(),
        ]);
    }
    table.to_string()
}
