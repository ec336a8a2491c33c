//! `andante owner`.

mod add;
mod journal;

use std::process::ExitCode;

use andante_api::v1::{self, Owner};
use andante_client::Client;
use andante_rules::standing::signed_money;
use andante_ui_shared::{
    connect::Common,
    failure::Failure,
    look::{self, counted, in_line},
    output::Output,
    terms::{self, TERMS, Term},
    typed,
};
use clap::Subcommand;
use tokio::time::{Duration, timeout};

const USAGE_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add a label with its terms and its credit limit, and print its access token.
    ///
    /// The token cannot be shown again. If you redirect it to a file, the command makes that file private. A repeated
    /// command creates no second token, and exits with code 4.
    #[command(after_help = "Examples:
  andante owner add northlight --set credit-limit=5000.00 --set min-price=0.02 > northlight-token")]
    Add(add::Args),
    /// Show an owner's terms, its credit and what it has booked.
    #[command(after_help = "Examples:
  andante owner get northlight")]
    Get(Named),
    /// List the owners that have terms, credit or a suspension, and show the default terms.
    #[command(after_help = "Examples:
  andante owner list
  andante owner list --in-debt")]
    List {
        /// List the owners with a positive balance instead, with the largest debt first.
        #[arg(long)]
        in_debt: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Set the default terms or those of one owner, and list the campaigns that do not fit.
    ///
    /// Terms limit the access tokens that are bound to owners, and supply their defaults. A term that an owner does not
    /// have is taken from the default terms, and otherwise has a standard value. Campaigns that do not fit keep running.
    #[command(after_help = "Examples:
  andante owner set-terms --default
  andante owner set-terms northlight --set min-price=0.02 --set max-campaigns=2000")]
    SetTerms(SetTerms),
    /// Record a payment, which adds to the owner's credit.
    #[command(after_help = "Examples:
  andante owner pay northlight 1200.00 --reference transfer-4711
  andante owner pay northlight 120.00 --reference transfer-4711 --correct")]
    Pay {
        #[command(flatten)]
        named: Named,
        /// The amount, such as 1200.00. Required.
        #[arg(value_parser = typed::money)]
        amount: u64,
        /// What identifies the payment, such as the bank's transaction id. A repeated command counts once. Required.
        #[arg(long, value_parser = typed::text)]
        reference: String,
        /// Replace the amount of the earlier payment with this reference. 0 cancels that payment.
        #[arg(long)]
        correct: bool,
    },
    /// List an owner's payments, adjustments, closed months, terms and suspensions, with a running balance.
    #[command(after_help = "Examples:
  andante owner journal northlight
  andante owner journal --default")]
    Journal {
        /// The owner, such as a record label. Required unless you give --default.
        #[arg(value_parser = typed::filter, required_unless_present = "default")]
        owner: Option<String>,
        /// List the changes of the default terms.
        #[arg(long, conflicts_with = "owner")]
        default: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Stop all campaigns of an owner, and keep its access tokens from creating and updating campaigns.
    #[command(after_help = "Examples:
  andante owner suspend northlight --reason \"invoice overdue\"")]
    Suspend {
        #[command(flatten)]
        named: Named,
        /// Why the owner is suspended. The owner cannot read it. Required.
        #[arg(long, value_parser = typed::text)]
        reason: String,
    },
    /// End the suspension of an owner.
    #[command(after_help = "Examples:
  andante owner reinstate northlight")]
    Reinstate(Named),
}

#[derive(Debug, clap::Args)]
struct Named {
    /// The owner, such as a record label. Required.
    #[arg(value_parser = typed::filter)]
    owner: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct SetTerms {
    /// The owner, such as a record label. Required unless you give --default.
    #[arg(value_parser = typed::filter, required_unless_present = "default")]
    owner: Option<String>,
    /// Set the default terms, which apply to all owners.
    #[arg(long, conflicts_with = "owner")]
    default: bool,
    /// Set a term, such as min-price=0.02. Without a value, the term is inherited again. Repeat the option for several
    /// terms. The output names all of them. By default, the terms keep their values.
    #[arg(long, value_name = "TERM=VALUE", value_parser = assignment)]
    set: Vec<(&'static Term, String)>,
    /// Remove the owner's own terms, or with --default the default terms.
    #[arg(long, conflicts_with = "set")]
    remove: bool,
    /// Let the credit count all payments and all debts. An account from an older release may ignore some, which `owner get`
    /// shows as its offset.
    #[arg(long, conflicts_with = "default")]
    clear_offset: bool,
    /// Only show the terms and the campaigns that would not fit.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

fn assignment(text: &str) -> Result<(&'static Term, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a term and its value, such as min-price=0.02")?;
    let names = || TERMS.iter().map(|term| term.name).collect::<Vec<_>>().join(", ");
    let term = TERMS.iter().find(|term| term.name == name.trim().replace('_', "-"));
    Ok((term.ok_or_else(|| format!("there is no term {name:?}. The terms are {}", names()))?, value.trim().to_owned()))
}

fn with_assignments(mut terms: v1::OwnerTerms, set: &[(&'static Term, String)]) -> Result<v1::OwnerTerms, Failure> {
    for (term, value) in set {
        (term.read)(&mut terms, value).map_err(|why| Failure::usage(format!("{}: {why}", term.name)))?;
    }
    Ok(terms)
}

impl Args {
    pub(crate) fn common(&self) -> &Common {
        match &self.command {
            Command::Add(add::Args { common, .. })
            | Command::List { common, .. }
            | Command::Journal { common, .. }
            | Command::SetTerms(SetTerms { common, .. }) => common,
            Command::Get(named)
            | Command::Reinstate(named)
            | Command::Pay { named, .. }
            | Command::Suspend { named, .. } => &named.common,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let client = args.common().client()?;
    let output = Output::new(args.common().json);
    match args.command {
        Command::Get(Named { owner, .. }) => {
            let got = client.get_owner(v1::GetOwnerRequest { owner, with_usage: true }).await?;
            let owner = got.owner.clone().unwrap_or_default();
            output.result(&got, |got| format!("{}\n{}", facts(&owner, got.usage), terms_table(&owner)))?;
            journal::warn_of_missing(&got.missing_times, output);
        }
        Command::Add(args) => add::run(&client, args, output).await?,
        Command::List { in_debt: true, .. } => output.result(&terms::debtors(&client, "").await?, debtors)?,
        Command::List { common, .. } => {
            let mut listed = terms::all_owners(&client, Default::default()).await?;
            if common.json {
                // An audit needs the balance of every owner, also of one that has neither terms nor credit.
                let known = v1::ListOwnersRequest { all_known: true, ..Default::default() };
                listed.balances_micros = terms::all_owners(&client, known).await?.balances_micros;
            }
            output.result(&listed, list)?;
        }
        Command::Journal { owner, .. } => journal::show(&client, owner.unwrap_or_default(), output).await?,
        Command::SetTerms(args) => set_terms(&client, args, output).await?,
        Command::Pay { named: Named { owner, .. }, amount, reference, correct } => {
            let known = super::adjust::is_known(&client, &owner).await;
            let payment = v1::RecordPaymentRequest { owner, amount_micros: amount, reference, corrects: correct };
            let mut paid = client.record_payment(payment.clone()).await?;
            if !paid.repeated {
                paid.warnings.extend(terms::other_payers(&client, &payment).await);
            }
            if matches!(known, Ok(false)) {
                output.note(super::adjust::UNKNOWN_OWNER);
            }
            if paid.repeated {
                output.note("this payment was already recorded, so nothing was changed");
            }
            let usage = usage_after(&client, paid.owner.as_ref(), output).await;
            output.result(&paid, |paid| summary(paid.owner.as_ref(), usage))?;
            warn(&paid.warnings, output);
        }
        Command::Suspend { named: Named { owner, .. }, reason } => {
            let page = v1::ListCampaignsRequest {
                owner: owner.clone(),
                page_size: 1,
                with_opt_ins: true,
                ..Default::default()
            };
            let set = client.set_suspension(v1::SetSuspensionRequest { owner, suspended: true, reason }).await?;
            output.result(&set, |set| summary(set.owner.as_ref(), None))?;
            if client.list_campaigns(page).await.is_ok_and(|page| page.campaigns.is_empty()) {
                output.note("warning: this owner has no campaigns. Check its name");
            }
        }
        Command::Reinstate(Named { owner, .. }) => {
            let set = client.set_suspension(v1::SetSuspensionRequest { owner, ..Default::default() }).await?;
            output.result(&set, |set| summary(set.owner.as_ref(), None))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the warnings of an answer.
pub(super) fn warn(warnings: &[String], output: Output) {
    warnings.iter().for_each(|warning| output.note(format_args!("warning: {}", in_line(warning))));
}

/// The usage after a change, for the text. The change has succeeded even if it cannot be read.
async fn usage_after(client: &Client, owner: Option<&Owner>, output: Output) -> Option<v1::OwnerUsage> {
    let owner = owner.filter(|_| !output.is_json())?.name.clone();
    timeout(USAGE_WAIT, client.get_owner(v1::GetOwnerRequest { owner, with_usage: true })).await.ok()?.ok()?.usage
}

async fn set_terms(client: &Client, args: SetTerms, output: Output) -> anyhow::Result<()> {
    let owner = args.owner.unwrap_or_default();
    let mut request =
        v1::SetTermsRequest { owner, dry_run: args.dry_run, clear_offset: args.clear_offset, ..Default::default() };
    if args.clear_offset && args.set.is_empty() && !args.remove {
        // An owner without terms of its own must not get any.
        let present = terms::read(client, &request.owner).await?;
        request.terms = present.own_terms;
        request.etag = present.terms_etag;
    } else if !args.remove {
        let paths = args.set.iter().map(|(term, _)| term.field.to_owned()).collect();
        request.terms = Some(with_assignments(v1::OwnerTerms::default(), &args.set)?);
        request.update_mask = Some(prost_types::FieldMask { paths });
    }
    let set = client.set_terms(request).await.map_err(|error| terms::named(error.into()))?;
    output.result(&set, |set| {
        let mut lines = vec![terms_table(&set.owner.clone().unwrap_or_default())];
        if set.misfit_count > 0 {
            let count = counted(set.misfit_count, "campaign");
            let listed = set.misfits.len();
            let part = if listed as u64 == set.misfit_count {
                String::new()
            } else {
                format!(", of which the first {listed}")
            };
            lines.push(format!("outside these terms, but not stopped: {count}{part}"));
        }
        lines.extend(set.misfits.iter().map(|one| format!("  {}: {}", one.name, terms::misfit(one))));
        lines.join("\n")
    })?;
    warn(&set.warnings, output);
    if args.dry_run {
        output.note("this was a dry run, so nothing was changed");
    }
    Ok(())
}

fn summary(owner: Option<&Owner>, usage: Option<v1::OwnerUsage>) -> String {
    owner.map_or_else(String::new, |owner| facts(owner, usage))
}

fn facts(owner: &Owner, usage: Option<v1::OwnerUsage>) -> String {
    let facts = [("owner", owner.name.clone())].into_iter().chain(terms::facts(owner, usage));
    facts.map(|(title, value)| format!("{title:<14}{}", in_line(&value))).collect::<Vec<_>>().join("\n")
}

fn terms_table(owner: &Owner) -> String {
    let Some(in_force) = owner.terms else {
        return "no terms are set".to_owned();
    };
    let mut table = look::table(["term", "value", "source"]);
    let own = owner.own_terms.unwrap_or_default();
    for term in TERMS {
        let inherited = match (&*owner.name, term.name) {
            ("", _) => "standard",
            // An owner can have a limit of its own without any own terms.
            (_, "credit-limit") if owner.own_terms.is_none() && in_force.credit_limit_micros.is_some() => {
                "set or default"
            }
            _ => "default",
        };
        let source = if (term.text)(&own).is_some() { "set" } else { inherited };
        table.add_row([term.name, &(term.text)(&in_force).unwrap_or("none".into()), source]);
    }
    table.to_string()
}

fn list(listed: &v1::ListOwnersResponse) -> String {
    let mut table = look::table(["owner", "terms", "credit limit", "state"]);
    for owner in &listed.owners {
        let limit = terms::limit_in_words(owner);
        let terms = owner.own_terms.map(|_| "own").or(owner.terms.map(|_| "default")).unwrap_or("none");
        table.add_row([&*in_line(&owner.name), terms, &limit, if owner.suspended { "suspended" } else { "active" }]);
    }
    format!("{table}\ndefault terms:\n{}", terms_table(&listed.defaults.clone().unwrap_or_default()))
}

fn debtors(listed: &v1::ListOwnersResponse) -> String {
    if listed.owners.is_empty() {
        return "No owner is in debt.".to_owned();
    }
    let mut table = look::table(["owner", "balance", "credit limit", "state"]);
    for owner in &listed.owners {
        let balance = signed_money(listed.balances_micros[&owner.name]);
        let state = if owner.suspended { "suspended" } else { "active" };
        table.add_row([&*in_line(&owner.name), &balance, &terms::limit_in_words(owner), state]);
    }
    table.to_string()
}
