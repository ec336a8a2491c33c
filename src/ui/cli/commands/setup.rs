//! `andante cluster setup`.

use std::process::ExitCode;

use andante_api::v1::SetupItem;
use andante_base::settings::SETUP_ITEMS;
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED},
    look::printable,
    output::Output,
    setup::{self, Setup},
};
use clap::builder::PossibleValuesParser;
use serde::Serialize;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The currency in which labels pay, such as EUR. By default, the command asks for it if the cluster has none.
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// Leave these items undone on purpose. This is saved at once, in the cluster setting declined_setup.
    #[arg(long, value_name = "ITEM,...", value_delimiter = ',', value_parser = PossibleValuesParser::new(SETUP_ITEMS))]
    decline: Vec<String>,
    /// Apply the recommended values without asking. Without a terminal or this option, the command only shows them.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Serialize)]
struct Shown<'a> {
    items: &'a [SetupItem],
    misfit_count: u64,
    /// Whether the items with `is_included` have been done.
    applied: bool,
}

pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let client = args.common.client()?;
    let output = Output::new(args.common.json);
    if !args.decline.is_empty() {
        setup::set_declined(&client, &args.decline, true).await?;
    }
    let mut setup = Setup::read(&client, args.currency.as_deref().unwrap_or_default()).await?;
    if setup.lacks_currency()
        && !args.yes
        && let Some(currency) =
            output.ask("In which currency do labels pay, such as EUR? Press Enter to skip this.").await?
    {
        setup = Setup::read(&client, &currency).await?;
    }
    if let Some(wanted) = &args.currency {
        let named = client.server_info().await?.currency;
        if !named.is_empty() && !named.eq_ignore_ascii_case(wanted.trim()) {
            let text = format!("the currency is already {named}. `andante cluster settings` can correct it");
            return Err(Failure::new(REFUSED, text).into());
        }
    }
    if !output.is_json() {
        Output::line(&printable(&describe(&setup)))?;
    }
    let applied = setup.has_changes()
        && (args.yes || output.confirm("Apply the recommended values?".to_owned()).await? == Some(true));
    if applied {
        setup.clone().apply(&client).await?;
    }
    let shown = Shown { items: setup.items(), misfit_count: setup.misfit_count, applied };
    output.result(&shown, |_| verdict(&setup, applied))?;
    Ok(ExitCode::SUCCESS)
}

fn describe(setup: &Setup) -> String {
    let mut lines = Vec::new();
    for (heading, is_included) in [("Recommended values", true), ("Left to you", false)] {
        let items: Vec<_> = setup.items().iter().filter(|it| !it.declined && it.is_included == is_included).collect();
        lines.extend((!items.is_empty()).then(|| format!("{heading}:")));
        for SetupItem { name, risk, remedy, command, .. } in items {
            lines.push(format!("  {name}\n    risk:   {risk}\n    remedy: {remedy}"));
            lines.extend((!is_included && !command.is_empty()).then(|| format!("    next:   {command}")));
        }
    }
    let declined: Vec<&str> = setup.items().iter().filter(|item| item.declined).map(|item| &*item.name).collect();
    lines.push(format!("Declined: {}", if declined.is_empty() { "none".to_owned() } else { declined.join(", ") }));
    lines.extend(setup.misfit_warning().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

fn verdict(setup: &Setup, applied: bool) -> String {
    let left = setup.items().iter().filter(|item| !item.declined && !item.is_included);
    let left = match left.map(|item| &*item.name).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "The set-up is complete.".to_owned(),
        names => format!("Still open: {names}. To leave an item undone, name it in --decline."),
    };
    match (applied, setup.has_changes()) {
        (true, _) => format!("The recommended values were applied. {left}"),
        (false, true) => "The recommended values were not applied. To apply them, add --yes.".to_owned(),
        (false, false) => left,
    }
}
