//! Which access tokens can be created, and who manages them.

use andante_api::v1;
use andante_base::{
    access::{NewToken, Role, Roles, TokenInfo},
    owners,
};
use tokio::time::Instant;

use super::owner::token_warnings;
use crate::{Management, error::ApiError, owner_names::Spelling};

/// Checks the request for a token. Returns the token to create, and the warnings for its creator.
pub async fn prepare(
    management: &Management,
    request: v1::CreateTokenRequest,
    deadline: Instant,
) -> Result<(NewToken, Vec<String>), ApiError> {
    let roles = roles(&request.roles)?;
    if request.all_owners && !request.owners.is_empty() {
        return Err(ApiError::invalid("all_owners", "must not be set together with owners"));
    }
    if roles.needs_owners() && request.owners.is_empty() && !request.all_owners {
        let why = "must name the owners whose campaigns the token covers, unless `all_owners` is set";
        return Err(ApiError::invalid("owners", why));
    }
    let owners = request.owners.iter().map(|owner| owners::normal(owner).into_owned()).collect();
    let new = NewToken { name: request.name, roles, owners, ttl_ms: request.ttl_ms };
    new.check()?;
    let spelling = Spelling::default();
    for owner in &new.owners {
        Box::pin(spelling.check(management, "owners", owner, deadline)).await?;
    }
    let warnings = token_warnings(management, roles, &new.owners, deadline).await;
    for owner in &new.owners {
        management.begin_as_label(owner, deadline).await?;
    }
    Ok((new, warnings))
}

/// Whether a caller may list and revoke a token. A seller manages only those of labels.
pub fn may_manage(is_operator: bool, token: &TokenInfo) -> bool {
    is_operator || !token.owners.is_empty()
}

fn roles(numbers: &[i32]) -> Result<Roles, ApiError> {
    let role = |(i, number): (usize, &i32)| {
        Role::from_number(*number).ok_or_else(|| ApiError::invalid(format!("roles[{i}]"), "must be a known role"))
    };
    numbers.iter().enumerate().map(role).collect()
}
