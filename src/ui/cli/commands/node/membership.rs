//! Whether a node forms a cluster, joins one, or goes on in its own.

use std::{path::Path, time::Duration};

use andante_api::v1::CreateJoinTokenRequest;
use andante_base::config::Config;
use andante_client::{Client, ClientConfig};
use andante_cluster::{
    env::Env,
    host::{Join, StartError},
    peer::is_member_at,
};
use andante_formats::text;
use anyhow::Context as _;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use andante_server::node::{Node, NodeConfig, PeerConfig};

/// Life of a join token that a node gets for itself: it uses it at once.
const JOIN_TOKEN_MS: u64 = 120_000;
/// How long a node with `form_if_alone` looks for its cluster, whose other nodes may be starting too.
const ALONE_AFTER: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Largest file with a token or certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The file that is in a data directory from its node's first start on.
const IDENTITY_FILE: &str = "identity";
/// The folder that a data directory gets once its node has formed a cluster or was admitted to one.
const LOG_FOLDER: &str = "log";

/// Whether a folder is where a volume is mounted.
fn is_mount_point(folder: &Path) -> bool {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        device(folder).is_some_and(|own| device(&folder.join("..")) != Some(own))
    }
    #[cfg(not(unix))]
    {
        let _ = folder;
        false
    }
}

/// Whether this start forms a cluster. Refused where nobody asked for one: if the data directory has no node because
/// its volume is not mounted, a second cluster would answer at the addresses of the first one, and know none of its
/// campaigns and tokens. `take_over`: the node is to take the place of its former self, whose data must be there.
pub(super) fn forms(config: &Config, take_over: bool) -> anyhow::Result<bool> {
    let folder = &config.data_dir;
    if folder.join(IDENTITY_FILE).exists() {
        if config.form {
            tracing::warn!(
                "the cluster is already formed, so remove `form` from the configuration. Otherwise this node would \
                 form a second cluster if it lost its disk"
            );
        }
        return Ok(false);
    }
    anyhow::ensure!(
        !take_over,
        "--take-over needs an old copy of a node's data, but there is no node in {}. Mount its volume, or leave out \
         --take-over to join as a new node",
        folder.display()
    );
    if config.form || !config.join_addresses().is_empty() {
        return Ok(config.form);
    }
    anyhow::ensure!(
        config.is_private() || is_mount_point(folder),
        "there is no node in {}. If this node has run before, mount its volume and start it again. To form a new \
         cluster, run `andante node --form ...` or set ANDANTE_FORM=true for this first start. To join an existing \
         cluster, set `join`",
        folder.display()
    );
    Ok(true)
}

/// Whether this start forms a cluster because of `form_if_alone`.
pub(super) async fn is_alone(env: &Env, config: &Config) -> bool {
    if !config.form_if_alone || config.data_dir.join(IDENTITY_FILE).exists() {
        return false;
    }
    let others = config.other_data_dirs.iter().flat_map(|dirs| dirs.split(',')).map(str::trim);
    for dir in others.filter(|dir| !dir.is_empty()) {
        // A folder that cannot be read may hold a node too.
        if Path::new(dir).join(LOG_FOLDER).try_exists().unwrap_or(true) {
            tracing::warn!("this node has no data, but the node in {dir} has a cluster, so this node waits to join it");
            return false;
        }
    }
    let addresses = config.join_addresses();
    let until = Instant::now() + ALONE_AFTER;
    loop {
        let is_last_look = Instant::now() >= until;
        if join_all(addresses.iter().map(|address| is_member_at(env, address))).await.contains(&true) {
            return false;
        }
        if is_last_look {
            tracing::info!("no node in `join` belongs to a cluster, so this node forms one");
            return true;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The cluster to join, if there is one.
pub(super) fn join(config: &Config) -> anyhow::Result<Option<Join>> {
    let token = match (&config.join_token, &config.join_token_file) {
        (Some(token), _) => token.reveal().to_owned(),
        (None, Some(path)) => text::read(path, FILE_BYTES_MAX).context("join_token_file")?,
        (None, None) => String::new(),
    };
    let addresses = config.join_addresses();
    Ok((!addresses.is_empty()).then(|| Join { addresses, token: token.trim().to_owned() }))
}

/// The connection to other nodes.
pub(super) fn peer_config(config: &Config, forms: bool) -> anyhow::Result<PeerConfig> {
    let addr = config.peer;
    let advertise = config.advertise.clone();
    let zone = config.zone.clone().unwrap_or_default();
    // The first node of a cluster has no token yet.
    let join = if forms { None } else { join(config)? };
    Ok(PeerConfig { addr, advertise, zone, join, plaintext: config.insecure })
}

/// Starts a node. To join it needs a valid join token, and after the loss of its disk it may have an old one. With an
/// operator's access token it gets a new one by itself.
pub(super) async fn start(env: &Env, mut config: NodeConfig, grpc_port: u16) -> anyhow::Result<Node> {
    let refused = match Node::start(env.clone(), config.clone()).await {
        Ok(node) => return Ok(node),
        Err(error) => error,
    };
    let did_not_join = matches!(refused.downcast_ref::<StartError>(), Some(StartError::Join(_)));
    let Some(join) = config.peers.join.as_mut().filter(|_| did_not_join) else { return Err(refused) };
    match new_join_token(join, grpc_port).await {
        Ok(Some(token)) => join.token = token,
        Ok(None) => return Err(refused),
        Err(error) => {
            tracing::warn!(error = format!("{error:#}"), "could not get a new join token from the cluster");
            return Err(refused);
        }
    }
    tracing::info!("got a new join token from the cluster");
    Node::start(env.clone(), config).await
}

/// A join token from the nodes to join, whose port for clients is that of this node. `None`: the environment lacks what
/// operators' commands read from it.
async fn new_join_token(join: &Join, grpc_port: u16) -> anyhow::Result<Option<String>> {
    let read = |variable: &str| {
        let path = std::env::var_os(variable).filter(|path| !path.is_empty());
        path.map(|path| text::read(path.as_ref(), FILE_BYTES_MAX)).transpose()
    };
    let token = match std::env::var("ANDANTE_TOKEN") {
        Ok(token) if !token.is_empty() => Some(token),
        _ => read("ANDANTE_TOKEN_FILE")?,
    };
    let (Some(token), Some(ca_pem)) = (token, read("ANDANTE_CA")?) else { return Ok(None) };
    let hosts = join.addresses.iter().filter_map(|address| address.rsplit_once(':'));
    let config = ClientConfig {
        token: Some(token.trim().to_owned()),
        ca_pem: Some(ca_pem.into_bytes()),
        fail_fast: true,
        ..ClientConfig::new(hosts.map(|(host, _)| format!("{host}:{grpc_port}")))
    };
    let request = CreateJoinTokenRequest { ttl_ms: JOIN_TOKEN_MS };
    Ok(Some(Client::production(config)?.create_join_token(request).await?.join_token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_formed_where_nothing_can_be_mistaken_or_when_it_is_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        let config = |grpc: &str, peer: &str, join: &str, form| Config {
            data_dir: dir.path().join("data"),
            grpc: grpc.parse().unwrap(),
            peer: peer.parse().unwrap(),
            join: Some(join.to_owned()),
            form,
            ..Config::default()
        };
        let here = "127.0.0.1:1";
        let open = "192.0.2.1:1";
        for (grpc, peer, join, form, expected) in [
            (here, here, "", false, Some(true)),
            (here, here, "a:1", false, Some(false)),
            (open, here, "", false, None),
            (here, open, "", false, None),
            (open, open, "", true, Some(true)),
            (open, open, "a:1", false, Some(false)),
            (open, open, "a:1", true, Some(true)),
        ] {
            let forms = forms(&config(grpc, peer, join, form), false);
            assert_eq!(forms.ok(), expected, "{grpc} {peer} {join:?} {form}");
        }
        assert!(forms(&config(here, here, "", false), true).is_err(), "nothing is there to take over");
        let refused = forms(&config(open, open, "", false), false).unwrap_err().to_string();
        assert!(refused.contains("mount its volume") && refused.contains("`andante node --form ...`"), "{refused}");

        let known = config(open, open, "", false);
        std::fs::create_dir(&known.data_dir).unwrap();
        std::fs::write(known.data_dir.join(IDENTITY_FILE), "").unwrap();
        assert_eq!(forms(&known, true).ok(), Some(false), "it has its cluster");
    }

    #[test]
    fn a_folder_is_no_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_mount_point(dir.path()) && !is_mount_point(&dir.path().join("missing")));
        #[cfg(target_os = "linux")]
        assert!(is_mount_point(Path::new("/proc")));
    }
}
