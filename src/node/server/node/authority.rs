//! Takes the steps that replace the cluster's certificate authority.

use andante_api::v1;
use andante_base::access::AccessError;
use andante_cluster::{
    NodeId,
    directory::Directory,
    host::SettingError,
    security::{Advance, Authorities, Authority, ReplacementStage, ReplacementStep, SecurityError, Validity},
};
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use tokio::time::{Duration, Instant};

use super::Node;

/// The time that each node has to say which authorities it uses.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Makes the next change that a step needs, unless it must wait for a node. Without a step it only reports.
    pub(crate) async fn replace_authority(
        &self,
        step: Option<ReplacementStep>,
        by: &str,
        deadline: Instant,
    ) -> Result<v1::ReplaceAuthorityResponse, AccessError> {
        self.host.read_directory(deadline).await.map_err(SettingError::from)?;
        let directory = self.host.directory().borrow().clone();
        let setting = directory.settings.get(Authority::SETTING).ok_or(AccessError::NoAuthority)?;
        let mut authorities = Authorities::decode(&setting.value)?;
        let waiting = self.unconfirmed(&directory, setting.revision, deadline).await;
        let Some(step) = step else { return progress(&authorities, waiting.is_empty(), waiting) };
        let advance = authorities.advance(step, waiting.is_empty(), self.agreed_ms()).map_err(|error| match error {
            SecurityError::Refused(why) => AccessError::WrongStep(why),
            other => other.into(),
        })?;
        match advance {
            // A node that has missed the end of a cancelled replacement uses the right authority anyway.
            Advance::Reached => {
                return progress(&authorities, waiting.is_empty() || step == ReplacementStep::Cancel, waiting);
            }
            Advance::Wait => return progress(&authorities, false, waiting),
            Advance::Retire => self.access.keep_join_tokens_of(authorities.signer(), deadline).await?,
            Advance::Store => {}
        }
        let value = Some(authorities.encode().into());
        self.host.put_setting(Authority::SETTING, value, Some(setting.revision), deadline).await?;
        let stage = authorities.stage();
        let signer = fingerprint(authorities.signer());
        tracing::info!(?step, ?stage, signer, by, "the replacement of the certificate authority has taken a step");
        progress(&authorities, false, directory.members().map(|(node, _)| *node).collect())
    }

    /// The nodes that do not confirm this revision of the authorities.
    async fn unconfirmed(&self, directory: &Directory, revision: u64, deadline: Instant) -> Vec<NodeId> {
        let now = Instant::now();
        let answered = now + NODE_TIMEOUT.min(deadline.duration_since(now) / 2);
        let conditions = self.condition.and_others(&self.host, answered).await;
        let lacks = |node: &NodeId| conditions.get(node).is_none_or(|own| own.authority_revision < revision);
        directory.members().map(|(node, _)| *node).filter(lacks).collect()
    }
}

fn fingerprint(authority: &Authority) -> String {
    format!("SHA256:{}", STANDARD_NO_PAD.encode(authority.fingerprint()))
}

fn progress(
    authorities: &Authorities,
    done: bool,
    waiting_node_ids: Vec<NodeId>,
) -> Result<v1::ReplaceAuthorityResponse, AccessError> {
    let stage = match authorities.stage() {
        ReplacementStage::None => v1::AuthorityStage::Single,
        ReplacementStage::Prepared | ReplacementStage::SwitchedBack => v1::AuthorityStage::Prepared,
        ReplacementStage::Switched => v1::AuthorityStage::Switched,
    };
    let shown = authorities.trusted().map(|authority| {
        Ok(v1::AuthorityInfo {
            fingerprint: fingerprint(authority),
            expires_ms: Validity::of(authority.certificate_der())?.not_after_ms,
            certificate_pem: authority.certificate_pem(),
        })
    });
    let authorities = shown.collect::<Result<_, SecurityError>>()?;
    Ok(v1::ReplaceAuthorityResponse { stage: stage.into(), authorities, waiting_node_ids, done })
}
