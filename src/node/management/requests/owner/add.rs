//! `AddOwner`: sets the terms of a new owner, and then creates its access token. In this order, no failure leaves a token
//! without terms.

use andante_api::v1;
use andante_base::access::{AccessError, NewToken, Role, Roles, TOKEN_NAME_BYTES_MAX};
use andante_campaign::proto::Caller;
use andante_formats::value::slug;
use andante_macros::boxed;
use andante_rules::{account::Edit, standing::signed_money};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::{known, set_terms, shown};
use crate::{
    Management, WriteError,
    error::ApiError,
    requests::{
        admission::record,
        checks::{owner_name, read_directory},
    },
};

/// Adds an owner.
#[boxed]
pub async fn add(
    management: &Management,
    request: v1::AddOwnerRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::AddOwnerResponse, ApiError> {
    let name = owner_name(&request.owner)?;
    let roles = Roles::from_iter([Role::Campaign]);
    let new = NewToken { name: token_name(&name), roles, owners: vec![name.clone()], ttl_ms: request.ttl_ms };
    new.check()?;
    read_directory(management, deadline).await?;
    management.accounts.catch_up_all(deadline).await?;
    management.check_spelling(&name, deadline).await?;

    let present = shown(management, &name);
    let mut terms = request.terms;
    if present.own_terms.is_none() && management.cluster_settings().restrict_labels {
        // The trial and the warnings then show what the label begins with.
        let mut first = Edit { record: record(management, &name), ..Edit::default() };
        first.record.limit_micros = terms.and_then(|terms| terms.credit_limit_micros).or(first.record.limit_micros);
        first.begin_as_label(management.default_limit_micros());
        terms.get_or_insert_default().credit_limit_micros = first.record.limit_micros;
    }
    let etag = present.terms_etag.clone();
    let change = v1::SetTermsRequest { owner: name.clone(), terms, etag, ..Default::default() };
    let mut owner = present.clone();
    let mut warnings = Vec::new();
    if terms.is_some() {
        let trial = v1::SetTermsRequest { dry_run: true, ..change.clone() };
        let trial = set_terms(management, trial, caller.clone(), deadline).await?;
        owner = trial.owner.unwrap_or_default();
        warnings = trial.warnings;
    }
    if present.own_terms.is_some() && present.own_terms != owner.own_terms {
        return Err(ApiError::Impossible(format!(
            "the owner {name:?} exists, and has other terms. It has {}. Change its terms instead",
            limit_of(&present)
        )));
    }
    warnings.extend(known::warnings(management, std::slice::from_ref(&owner), true).await);
    let id = xxh3_64(format!("{name}\n{}", request.request_id).as_bytes());
    let is_first_call = terms.is_some() && management.access.find(id).is_none();
    if is_first_call && management.owner_names(true).await.contains(&name) {
        warnings.insert(0, exists(&present, &owner));
    }
    let mut response = v1::AddOwnerResponse { owner: Some(owner), warnings, ..Default::default() };
    if !request.dry_run {
        let by = caller.author.clone().unwrap_or_default().name;
        let sets_terms = terms.is_some() && present.own_terms.is_none();
        if sets_terms {
            response.owner = set_terms(management, change, caller, deadline).await?.owner;
        }
        management.begin_as_label(&name, deadline).await?;
        match management.access.create_once(new, id, management.agreed_ms(), deadline).await {
            Ok((token, info)) => {
                tracing::info!(owner = name, id = andante_base::access::show_id(id), by, "access token created");
                return Ok(v1::AddOwnerResponse {
                    token: token.reveal(),
                    access_token: Some((&info).into()),
                    ..response
                });
            }
            Err(AccessError::Exists) => {}
            // The terms are set, so a failure must not say that nothing changed.
            Err(AccessError::Setting(_)) if sets_terms => return Err(WriteError::Unknown.into()),
            Err(error) => return Err(error.into()),
        }
    }
    response.access_token = management.access.find(id).map(|info| (&*info).into());
    response.repeated = response.access_token.is_some() || !request.dry_run;
    Ok(response)
}

/// The warning for a name that the cluster already knows.
fn exists(before: &v1::Owner, after: &v1::Owner) -> String {
    let change = match before.limit_micros == after.limit_micros {
        true => String::new(),
        false => format!(" This gives it {}.", limit_of(after)),
    };
    format!(
        "the owner {:?} already exists, with {}.{change} The new token can read and change all its campaigns. If this is \
         another label, choose another name",
        before.name,
        limit_of(before)
    )
}

fn limit_of(owner: &v1::Owner) -> String {
    owner
        .limit_micros
        .map_or("no credit limit".to_owned(), |micros| format!("a credit limit of {}", signed_money(micros)))
}

/// The name under which change logs show what the owner's token has done.
fn token_name(owner: &str) -> String {
    let name: String = slug(owner).0.chars().take(TOKEN_NAME_BYTES_MAX).collect();
    if name.is_empty() { "label".to_owned() } else { name }
}
