//! `andante owner add`.

use andante_api::v1::{AddOwnerRequest, AddOwnerResponse, OwnerTerms};
use andante_client::Client;
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED},
    output::Output,
    terms::{self, Term},
    time, typed,
};

use super::{assignment, facts, terms_table, warn, with_assignments};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The label's name, as its campaigns and the track register spell it. Required.
    #[arg(value_parser = typed::filter)]
    owner: String,
    /// Set a term, such as credit-limit=5000.00. Repeat the option for several terms. By default, the label has the
    /// default terms.
    #[arg(long, value_name = "TERM=VALUE", value_parser = assignment)]
    set: Vec<(&'static Term, String)>,
    /// How long the access token is valid, such as 365d. By default it is valid until you revoke it.
    #[arg(long, value_name = "TIME", value_parser = time::life)]
    ttl: Option<u64>,
    /// Only show the terms and the warnings.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(client: &Client, args: Args, output: Output) -> anyhow::Result<()> {
    let terms = Some(with_assignments(OwnerTerms::default(), &args.set)?);
    let request = AddOwnerRequest { owner: args.owner, terms, ttl_ms: args.ttl.unwrap_or(0), ..Default::default() };
    let add = async |dry_run| {
        let answer = client.add_owner(AddOwnerRequest { dry_run, ..request.clone() }).await;
        unless_repeated(answer.map_err(|error| terms::named(error.into()))?)
    };
    let trial = add(true).await?;
    warn(&trial.warnings, output);
    if args.dry_run {
        output.result(&trial, describe)?;
        output.note("this was a dry run, so nothing was changed");
        return Ok(());
    }
    if !trial.warnings.is_empty() && output.confirm("Add the label anyway?".to_owned()).await? == Some(false) {
        return Err(Failure::new(REFUSED, "nothing was changed").into());
    }
    let added = add(false).await?;
    output.make_private();
    output.note(describe(&added));
    // The secret alone, so that a script can store it.
    output.result(&added, |added| added.token.clone())?;
    output.note("store this token now, because it cannot be shown again");
    Ok(())
}

fn unless_repeated(answer: AddOwnerResponse) -> Result<AddOwnerResponse, Failure> {
    if !answer.repeated {
        return Ok(answer);
    }
    let id = answer.access_token.map_or("ID".to_owned(), |token| token.id);
    let limit = terms::limit_in_words(&answer.owner.unwrap_or_default());
    let text = format!(
        "the label was already added, and its credit limit is {limit}. Its access token cannot be shown again. If the \
         token is lost, run `andante access token revoke {id}`, and repeat this command"
    );
    Err(Failure::new(REFUSED, text))
}

fn describe(answer: &AddOwnerResponse) -> String {
    let owner = answer.owner.clone().unwrap_or_default();
    format!("{}\n{}", facts(&owner, None), terms_table(&owner))
}
