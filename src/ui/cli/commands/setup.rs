//! `andante cluster setup`.

use std::process::ExitCode;

use andante_api::{minor_unit, v1};
use andante_base::settings::{ClusterSettings, Currency, Value};
use andante_client::Client;
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED},
    look::first_of,
    output::Output,
    terms,
};
use serde::Serialize;

use super::cluster_settings::{self, Change};

/// What the defaults do to the labels of an older cluster.
const CONSEQUENCES: &str = "Afterwards, no label can promote the registered tracks of other owners, even in a running \
    campaign. A label must give a campaign the late window and a frequency cap before that campaign can book more. A label \
    without a credit limit gets one of 0.";
/// The preview names this many labels.
const LABELS_NAMED: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The currency in which labels pay, such as EUR. By default, the command asks for it if the cluster has none.
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// Change the settings of an older cluster without asking. Without a terminal or this option, the command only shows
    /// the changes.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Serialize)]
struct Shown {
    currency: Currency,
    /// The settings that lacked their defaults.
    missing_defaults: Vec<&'static str>,
    /// Whether those defaults are in force now.
    applied: bool,
}

pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let client = args.common.client()?;
    let output = Output::new(args.common.json);
    let read = client.cluster_settings().await?;
    let settings = ClusterSettings::from(read.settings.unwrap_or_default());
    let currency = chosen_currency(&args, settings.currency, output).await?;
    let mut etag = read.etag;
    if currency != settings.currency {
        let setting = ClusterSettings::TABLE.iter().find(|setting| setting.name == "currency").expect("is a setting");
        etag = update(&client, &[(setting, Value::Currency(currency))], etag).await?;
    }

    let missing = settings.missing_defaults();
    let mut applied = false;
    if !missing.is_empty() {
        if !output.is_json() {
            let values: Vec<String> =
                missing.iter().map(|(setting, value)| format!("  {}={value}", setting.name)).collect();
            Output::line(&format!("The cluster lacks these defaults:\n{}\n{CONSEQUENCES}", values.join("\n")))?;
            let labels = labels_without_limit(&client).await?;
            if !labels.is_empty() {
                let named = first_of(&labels, LABELS_NAMED);
                Output::line(&format!("These labels have no credit limit yet: {named}"))?;
            }
        }
        applied = args.yes || output.confirm("Apply them?".to_owned()).await? == Some(true);
    }
    if applied {
        update(&client, &missing, etag).await?;
    }
    let missing_defaults = missing.iter().map(|(setting, _)| setting.name).collect();
    output.result(&Shown { currency, missing_defaults, applied }, describe)?;
    Ok(ExitCode::SUCCESS)
}

/// The owners with an access token or a sign-on group for which nobody has chosen a credit limit, not even "none".
async fn labels_without_limit(client: &Client) -> anyhow::Result<Vec<String>> {
    let has_chosen_limit = |owner: &v1::Owner| {
        owner.limit_micros.is_some() || owner.own_terms.is_some_and(|terms| terms.credit_limit_micros.is_some())
    };
    let listed = terms::all_owners(client, v1::ListOwnersRequest { only_bound: true, ..Default::default() }).await?;
    if listed.defaults.as_ref().is_some_and(has_chosen_limit) {
        return Ok(Vec::new());
    }
    Ok(listed.owners.into_iter().filter(|owner| !has_chosen_limit(owner)).map(|owner| owner.name).collect())
}

/// The currency that the cluster should have. It stays unnamed if the operator gives none.
async fn chosen_currency(args: &Args, named: Currency, output: Output) -> anyhow::Result<Currency> {
    let mut code = args.currency.clone();
    if code.is_none() && named == Currency::UNNAMED && !args.yes {
        code = output.ask("In which currency do labels pay, such as EUR? Press Enter to skip this.").await?;
    }
    let Some(code) = code else { return Ok(named) };
    let wanted = Currency::try_from(code.trim().to_owned())
        .map_err(|why| Failure::new(REFUSED, format!("the currency {why}")))?;
    let code = String::from(wanted);
    if wanted != named && !code.is_empty() && !minor_unit::is_known(&code) {
        return Err(Failure::new(REFUSED, format!("ISO 4217 has no currency {code}. The euro is EUR")).into());
    }
    if named != Currency::UNNAMED && named != wanted {
        let text =
            format!("the currency is already {}. `andante cluster settings` can correct it", String::from(named));
        return Err(Failure::new(REFUSED, text).into());
    }
    Ok(wanted)
}

/// Changes some settings, unless another change came first. Returns the new etag.
async fn update(client: &Client, changes: &[Change], etag: String) -> anyhow::Result<String> {
    let request = cluster_settings::change(changes, etag)?.expect("there are changes");
    Ok(client.update_cluster_settings(request).await?.etag)
}

fn describe(shown: &Shown) -> String {
    let currency = match shown.currency {
        Currency::UNNAMED => "No month can be closed until you set the currency with --currency.".to_owned(),
        named => format!("The currency is {}.", String::from(named)),
    };
    match (shown.missing_defaults.is_empty(), shown.applied) {
        (true, _) => currency,
        (false, true) => format!("{currency} The defaults were applied."),
        (false, false) => format!("{currency} The defaults were not applied. To apply them, add --yes."),
    }
}
