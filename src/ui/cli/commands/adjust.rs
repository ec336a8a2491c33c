//! `andante adjust`.

use std::process::ExitCode;

use andante_api::v1::{BookAdjustmentRequest, GetOwnerRequest, GetReportRequest, ListCampaignsRequest};
use andante_client::{CallError, Client};
use andante_ui_shared::{
    connect::Common,
    look::{in_line, money},
    output::Output,
    terms, typed,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante adjust cn-2027-014 --owner northlight --credit 12.40 --reason \"streaming farm in March\"
  andante adjust fee-0321 --owner northlight --charge 37.00 --reason \"fee for a late payment\"")]
#[command(group = clap::ArgGroup::new("amount").required(true))]
pub(crate) struct Args {
    /// An id of up to 64 bytes that you choose, such as the number of a credit note.
    #[arg(value_parser = typed::text)]
    id: String,
    /// The owner. Required.
    #[arg(long, value_parser = typed::text)]
    owner: String,
    /// The amount to add to what the owner owes, such as 37.00.
    #[arg(long, group = "amount", value_name = "AMOUNT", value_parser = typed::money)]
    charge: Option<u64>,
    /// The amount to subtract from what the owner owes, such as 12.40.
    #[arg(long, group = "amount", value_name = "AMOUNT", value_parser = typed::money)]
    credit: Option<u64>,
    /// Why the account is corrected, in up to 200 bytes. The owner sees it in statements. Required.
    #[arg(long, value_name = "TEXT", value_parser = typed::text)]
    reason: String,
    #[command(flatten)]
    pub(crate) common: Common,
}

#[derive(Debug, serde::Serialize)]
struct Booked {
    day: String,
    repeated: bool,
    warnings: Vec<String>,
}

pub(crate) async fn run(Args { id, owner, charge, credit, reason, common }: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(common.json);
    let client = common.client()?;
    let micros = charge.or(credit).unwrap_or(0);
    let (sign, kind) = if credit.is_some() { (-1, "credit") } else { (1, "charge") };
    let amount_micros = sign * i64::try_from(micros).unwrap_or(i64::MAX);
    // A misspelt owner would get a statement of its own. Failing to check that must not prevent the booking.
    let known = is_known(&client, &owner).await;
    let booked =
        client.book_adjustment(BookAdjustmentRequest { id, owner: owner.clone(), amount_micros, reason }).await?;
    if matches!(known, Ok(false)) {
        output.note(UNKNOWN_OWNER);
    }
    super::owner::warn(&booked.warnings, output);
    let booked = Booked { day: booked.day, repeated: booked.repeated, warnings: booked.warnings };
    output.result(&booked, |Booked { day, repeated, .. }| {
        let verb = if *repeated { "had already been" } else { "was" };
        format!("A {kind} of {} for {} {verb} booked on {day}.", money(micros), in_line(&owner))
    })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) const UNKNOWN_OWNER: &str =
    "warning: this owner has no campaigns, terms, credit limit or spend. Check the spelling of its name";

/// Whether anything in the cluster has this owner's name. A default credit limit says nothing about that.
pub(super) async fn is_known(client: &Client, name: &str) -> Result<bool, CallError> {
    let owner = client.get_owner(GetOwnerRequest { owner: name.into(), with_usage: false }).await?.owner;
    let owner = owner.unwrap_or_default();
    let list = ListCampaignsRequest { owner: name.into(), page_size: 1, ..Default::default() };
    Ok(owner.own_terms.is_some()
        || owner.suspended
        || owner.paid_micros > 0
        || owner.credit_limit_micros != terms::read(client, "").await?.credit_limit_micros
        || !client.list_campaigns(list).await?.campaigns.is_empty()
        || !client.get_report(GetReportRequest { owner: name.into(), ..Default::default() }).await?.rows.is_empty())
}
