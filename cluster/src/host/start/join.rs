//! Joins a new node to a cluster, and loads its certificate.

use std::sync::Arc;

use tokio::time::Instant;
use tonic::Code;

use super::stores::check_shards;
use crate::{
    NodeId,
    directory::{MAX_SHARDS, NEEDS_LEVEL, Setting},
    env::Env,
    host::{
        config::HostConfig,
        data_dir::{DataDir, format_of},
        error::StartError,
        upgrade::level_at_start,
    },
    peer::{self, JoinError},
    proto::{JoinRequest, JoinResponse, NodeIdentity},
    security::{JoinToken, MutualTls, NodeCertificate, NodeKey, PeerSecurity, SecurityError},
};

/// What a node receives when it joins.
pub(super) struct Admission {
    /// The addresses of its peers.
    pub(super) peers: Vec<(NodeId, String)>,
    certificate: Option<NodeCertificate>,
}

/// Joins the cluster, with the same nonce as earlier tries. Writes the node's id to the identity file.
pub(super) async fn join(
    env: &Env,
    config: &HostConfig,
    data: &DataDir,
    identity: &mut NodeIdentity,
    address: &str,
) -> Result<Admission, StartError> {
    let join = config.join.as_ref().ok_or(StartError::NotJoined)?;
    let refused = |why: &dyn ToString| StartError::Join(why.to_string());
    let mut request = JoinRequest {
        address: address.to_owned(),
        feature_level: level_at_start(config.feature_level, config.hold_upgrade, identity.format_version),
        nonce: identity.join_nonce.clone(),
        zone: config.zone.clone(),
        ..Default::default()
    };
    let secure = if config.plaintext_peers {
        None
    } else {
        let token = JoinToken::parse(&join.token).map_err(|e| refused(&e))?;
        let key = NodeKey::generate().map_err(|e| refused(&e))?;
        request.secret = token.secret.to_vec().into();
        request.signing_request = key.signing_request().map_err(|e| refused(&e))?.into();
        Some((token, key))
    };
    let token = secure.as_ref().map(|(token, _)| token);
    let deadline = Instant::now() + config.join_timeout;
    // A node that holds an upgrade takes the cluster's level, which is the lowest one that the cluster admits.
    let answer = loop {
        let sent = match identity.serve_only {
            true => JoinRequest { feature_level: 0, serve_only_level: request.feature_level, ..request.clone() },
            false => request.clone(),
        };
        match peer::join(env, join, token, sent, deadline).await {
            Err(JoinError::Refused(status))
                if status.code() == Code::FailedPrecondition && request.feature_level < config.feature_level =>
            {
                request.feature_level += 1;
            }
            // A refusal without details comes from a program below level 5, which does not know serve-only nodes.
            Err(JoinError::Refused(status))
                if status.code() == Code::FailedPrecondition && identity.serve_only && status.details().is_empty() =>
            {
                return Err(refused(&NEEDS_LEVEL));
            }
            answer => break answer.map_err(|e| refused(&e))?,
        }
    };
    check(&answer, identity).map_err(|e| refused(&e))?;

    let certificate = match secure {
        None => None,
        Some((token, key)) => {
            let authorities = Setting { value: answer.authorities.clone(), revision: answer.authorities_revision };
            let certificate = NodeCertificate::new(key, answer.certificate.to_vec(), answer.authority.to_vec());
            let certificate = certificate.and_then(|new| new.with_authorities(authorities)).map_err(|e| refused(&e))?;
            // Another authority may have begun to sign since the handshake.
            if !certificate.trusted().iter().any(|authority| token.pins(authority)) {
                return Err(refused(&"the answer comes from a cluster that did not issue the join token"));
            }
            if certificate.node_id() != answer.node_id || certificate.cluster_id()[..] != answer.cluster_id[..] {
                return Err(refused(&"the certificate is for another node"));
            }
            Some(certificate)
        }
    };
    let certificate = match certificate {
        None => None,
        Some(certificate) => Some(save(env, config, certificate).await.map_err(|e| refused(&e))?),
    };
    identity.format_version = identity.format_version.max(format_of(request.feature_level));
    identity.node_id = answer.node_id;
    identity.cluster_id = answer.cluster_id;
    identity.shard_count = answer.shard_count;
    check_shards(identity, config.shards)?;
    data.write_identity(identity)?;
    tracing::info!(node_id = identity.node_id, "this node has joined the cluster");
    Ok(Admission { peers: answer.peers.into_iter().map(|peer| (peer.node_id, peer.address)).collect(), certificate })
}

async fn save(env: &Env, config: &HostConfig, certificate: NodeCertificate) -> Result<NodeCertificate, SecurityError> {
    let dir = config.data_dir.clone();
    let saved = env.blocking.call(move || certificate.save(&dir).map(|()| certificate)).await;
    saved.unwrap_or_else(|| Err(SecurityError::Refused("saving the certificate panicked".into())))
}

/// Checks an answer. A node that has an id stays in its cluster. If the cluster removed it before it had finished
/// joining, it gets another id; nothing depends on the first one.
fn check(answer: &JoinResponse, identity: &NodeIdentity) -> Result<(), String> {
    if answer.node_id == 0 || answer.cluster_id.len() != 16 || !(1..=MAX_SHARDS).contains(&answer.shard_count) {
        return Err("the answer lacks node id, cluster id or number of shards".into());
    }
    if identity.node_id != 0 && identity.cluster_id != answer.cluster_id {
        return Err(format!("this node is node {} of another cluster", identity.node_id));
    }
    Ok(())
}

/// The credentials for connections to peers: the certificate just received, or the one on disk. Without one no
/// connection succeeds until [`crate::security::keep_fresh`] has made one.
pub(super) async fn security(
    env: &Env,
    config: &HostConfig,
    cluster_id: [u8; 16],
    node_id: NodeId,
    admission: Option<Admission>,
) -> Result<PeerSecurity, StartError> {
    if config.plaintext_peers {
        return Ok(PeerSecurity::Plaintext);
    }
    let mutual: Arc<MutualTls> = MutualTls::new(cluster_id, env.clock.clone());
    let certificate = match admission.and_then(|admission| admission.certificate) {
        Some(fresh) => Some(fresh),
        None => {
            let dir = config.data_dir.clone();
            match env.blocking.call(move || NodeCertificate::load(&dir)).await {
                Some(Ok(certificate)) => certificate,
                Some(Err(e)) => {
                    tracing::warn!(error = %e, "the node's certificate can't be used; creating a new one");
                    None
                }
                None => return Err(StartError::Security("reading the certificate panicked".into())),
            }
        }
    };
    if let Some(certificate) = certificate.filter(|certificate| certificate.node_id() == node_id) {
        mutual.install_saved(certificate).map_err(|e| StartError::Security(e.to_string()))?;
    }
    Ok(PeerSecurity::Mutual(mutual))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_stays_in_its_cluster_but_may_get_another_id_before_it_has_joined() {
        let answer = |node_id, cluster: u8| JoinResponse {
            node_id,
            cluster_id: vec![cluster; 16].into(),
            shard_count: 4,
            ..Default::default()
        };
        let new = NodeIdentity::default();
        let admitted = NodeIdentity { node_id: 8, cluster_id: vec![1; 16].into(), ..Default::default() };
        assert_eq!(check(&answer(8, 1), &new), Ok(()));
        assert_eq!(check(&answer(8, 1), &admitted), Ok(()));
        assert_eq!(check(&answer(9, 1), &admitted), Ok(()), "node 8 was removed");
        assert_eq!(check(&answer(8, 2), &admitted), Err("this node is node 8 of another cluster".into()));
        assert!(check(&answer(0, 1), &new).is_err());
    }
}
