//! The access tokens with which the owners act themselves.

use andante_api::v1;
use tonic::Code;

use super::{Accountant, books::OWNERS};
use crate::workloads::caller::{Caller, Checked, equal};

const TOKEN_NAME: &str = "manager";

/// The owners that each node must see behind a caller's token, or the code with which it must refuse the token.
async fn expect_everywhere(label: &Caller<'_>, expected: Result<Vec<String>, Code>) -> Checked {
    for caller in label.at_each_node() {
        let owners = async || {
            let answer = caller.ask(&v1::GetServerInfoRequest {}).await;
            Ok(answer.map(|info| info.owners).map_err(|status| status.code()))
        };
        caller.expect("the owners of an access token", expected.clone(), owners).await?;
    }
    Ok(())
}

impl<'a> Accountant<'a> {
    /// Gives an owner a new access token, which must show nothing of the other owner.
    pub(super) async fn admit(&self, owner: usize) -> Checked<Caller<'a>> {
        let owners = vec![OWNERS[owner].to_owned()];
        let roles = vec![v1::Role::Campaign.into()];
        let request = v1::CreateTokenRequest {
            name: TOKEN_NAME.into(),
            roles,
            ttl_ms: 0,
            owners: owners.clone(),
            all_owners: false,
        };
        let label = Caller::with_token(self.client, self.caller.get(&request).await?.token);
        expect_everywhere(&label, Ok(owners)).await?;
        let rival = label.ask(&v1::GetOwnerRequest { owner: OWNERS[1 - owner].into(), with_usage: true }).await;
        equal("whether a label can read its rival's account", &rival.is_ok(), &false)?;
        for campaign in label.get(&v1::ListCampaignsRequest::default()).await?.campaigns {
            equal(
                "the owner of a campaign in a label's list",
                &campaign.spec.unwrap_or_default().owner.as_str(),
                &OWNERS[owner],
            )?;
        }
        Ok(label)
    }

    /// Revokes that token, and those whose secrets were lost with an answer.
    pub(super) async fn dismiss(&self, label: &Caller<'_>) -> Checked {
        for token in self.caller.get(&v1::ListTokensRequest {}).await?.access_tokens {
            if token.name == TOKEN_NAME {
                self.caller.find(&v1::RevokeTokenRequest { id: token.id }).await?;
            }
        }
        expect_everywhere(label, Err(Code::Unauthenticated)).await
    }
}
