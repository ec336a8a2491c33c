//! Handshakes between nodes, over pipes in memory.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::watch,
};

use super::*;
use crate::{
    NodeId,
    directory::{Directory, Setting},
    env::{Clock, Io, OsThreads, SystemRng},
};

const NOW_MS: u64 = 1_800_000_000_000;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const OURS: [u8; 16] = [5; 16];

/// A clock that stands still.
struct At(AtomicU64);

impl Clock for At {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic_micros(&self) -> u64 {
        0
    }
}

fn at(now_ms: u64) -> Arc<dyn Clock> {
    Arc::new(At(AtomicU64::new(now_ms)))
}

fn authority(cluster_id: [u8; 16]) -> Authority {
    Authority::generate(cluster_id, NOW_MS).expect("authority")
}

/// A node of `authority`'s cluster with a certificate made now and a clock that shows `clock_ms`.
fn node_at(authority: &Authority, node_id: NodeId, clock_ms: u64) -> PeerSecurity {
    let mutual = MutualTls::new(authority.cluster_id(), at(clock_ms));
    mutual.install(NodeCertificate::issue(authority, node_id, NOW_MS).expect("certificate")).expect("installed");
    PeerSecurity::Mutual(mutual)
}

fn node(authority: &Authority, node_id: NodeId) -> PeerSecurity {
    node_at(authority, node_id, NOW_MS)
}

fn pipe() -> (Box<dyn Io>, Box<dyn Io>) {
    let (here, there) = tokio::io::duplex(64 << 10);
    (Box::new(here), Box::new(there))
}

type Accepted = io::Result<(Box<dyn Io>, Option<NodeId>)>;

async fn shake(client: &PeerSecurity, expected: NodeId, server: &PeerSecurity) -> (io::Result<Box<dyn Io>>, Accepted) {
    let (here, there) = pipe();
    tokio::join!(client.connect(here, expected), server.accept(there))
}

fn why<T>(result: io::Result<T>) -> String {
    result.map(drop).expect_err("refused").to_string()
}

/// Whether bytes pass in both directions.
async fn talk(a: &mut Box<dyn Io>, b: &mut Box<dyn Io>) {
    for (from, to) in [(0, 1), (1, 0)] {
        let ends = [&mut *a, &mut *b];
        ends[from].write_all(b"promote").await.expect("written");
        ends[from].flush().await.expect("flushed");
        let mut received = [0; 7];
        ends[to].read_exact(&mut received).await.expect("read");
        assert_eq!(&received, b"promote");
    }
}

#[tokio::test]
async fn two_nodes_of_a_cluster_know_each_other() {
    let authority = authority(OURS);
    let one = node(&authority, 1);
    let two = node(&authority, 2);
    for (client, client_id, server, server_id) in [(&one, 1, &two, 2), (&two, 2, &one, 1)] {
        let (connected, accepted) = shake(client, server_id, server).await;
        let (mut there, verified) = accepted.expect("accepted");
        assert_eq!(verified, Some(client_id));
        talk(&mut connected.expect("connected"), &mut there).await;
    }
}

#[tokio::test]
async fn nothing_readable_passes_the_wire() {
    let authority = authority(OURS);
    let one = node(&authority, 1);
    let two = node(&authority, 2);
    let (here, mut near) = pipe();
    let (mut far, there) = pipe();
    let relay = tokio::spawn(async move {
        let mut seen: Vec<u8> = Vec::new();
        let mut up = [0; 4 << 10];
        let mut down = [0; 4 << 10];
        loop {
            tokio::select! {
                n = near.read(&mut up) => match n {
                    Ok(n) if n > 0 => { seen.extend(&up[..n]); far.write_all(&up[..n]).await.expect("relayed"); }
                    _ => return seen,
                },
                n = far.read(&mut down) => match n {
                    Ok(n) if n > 0 => { seen.extend(&down[..n]); near.write_all(&down[..n]).await.expect("relayed"); }
                    _ => return seen,
                },
            }
        }
    });
    let (connected, accepted) = tokio::join!(one.connect(here, 2), two.accept(there));
    let mut connected = connected.expect("connected");
    let (mut accepted, _) = accepted.expect("accepted");
    talk(&mut connected, &mut accepted).await;
    drop((connected, accepted));
    let seen = relay.await.expect("relay");
    // Neither the payload nor, with TLS 1.3, the certificates.
    for secret in ["promote", "andante"] {
        assert!(!seen.windows(secret.len()).any(|part| part == secret.as_bytes()), "{secret}");
    }
}

#[tokio::test]
async fn another_node_than_the_requested_one_is_refused() {
    let authority = authority(OURS);
    let (connected, accepted) = shake(&node(&authority, 1), 3, &node(&authority, 2)).await;
    let why = why(connected);
    assert!(why.contains("node 3") && why.contains("node-2."), "{why}");
    assert!(accepted.is_err());
}

#[tokio::test]
async fn a_connection_to_any_node_names_the_node_and_refuses_other_clusters() {
    let ours = authority(OURS);
    let one = node(&ours, 1);
    let (here, there) = pipe();
    let two = node(&ours, 2);
    let (connected, accepted) = tokio::join!(one.connect_any(here), two.accept(there));
    assert_eq!((connected.expect("connected").1, accepted.expect("accepted").1), (Some(2), Some(1)));
    // Even one that claims the same cluster id, with an authority of its own.
    for foreign in [authority([6; 16]), authority(OURS)] {
        let (here, there) = pipe();
        let foreign = node(&foreign, 2);
        let (connected, _) = tokio::join!(one.connect_any(here), foreign.accept(there));
        let received = why(connected);
        assert!(received.contains("belongs to another cluster"), "{received}");
    }
}

#[tokio::test]
async fn nodes_of_another_cluster_are_refused_on_both_sides() {
    let ours = authority(OURS);
    let theirs = authority([6; 16]);
    // Even one that claims the same cluster id, with an authority of its own.
    for foreign in [theirs, authority(OURS)] {
        let (connected, accepted) = shake(&node(&ours, 1), 2, &node(&foreign, 2)).await;
        let received = why(connected);
        assert!(received.contains("node 2 belongs to another cluster"), "{received}");
        let received = why(accepted);
        assert!(received.contains("belongs to another cluster"), "{received}");
    }
}

#[tokio::test]
async fn a_server_refuses_clients_of_another_cluster_that_would_trust_it() {
    let ours = authority(OURS);
    let theirs = authority([6; 16]);
    // This client accepts the server, but presents a certificate of its own cluster.
    let request = NodeKey::generate().expect("key");
    let foreign = theirs.sign(&request.signing_request().expect("request"), 1, NOW_MS).expect("signed");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ours.certificate_der().to_vec().into()).expect("root");
    let config = rustls::ClientConfig::builder_with_details(provider(), Arc::new(time::ClockTime(at(NOW_MS))))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![foreign.into()], request.private_key())
        .expect("config");
    let name = rustls::pki_types::ServerName::try_from(name::node_name(OURS, 2)).expect("name");
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let (here, there) = pipe();
    let server = node(&ours, 2);
    let (connected, accepted) = tokio::join!(connector.connect(name, here), server.accept(there));
    assert!(connected.is_ok(), "the client accepts the server");
    let received = why(accepted);
    assert!(received.contains("another authority signed"), "{received}");
}

#[tokio::test]
async fn expired_certificates_and_those_of_the_future_are_refused_with_their_dates() {
    let authority = authority(OURS);
    let later = NOW_MS + 30 * DAY_MS + 1_000;
    let earlier = NOW_MS - DAY_MS - 1_000;
    for (clock_ms, words) in [(later, "expired at 2027-02-14"), (earlier, "not valid before 2027-01-14")] {
        let right = node(&authority, 1);
        let off = node_at(&authority, 2, clock_ms);
        // The side with the wrong clock refuses; the other side receives the reason.
        let (connected, accepted) = shake(&off, 1, &right).await;
        let received = why(connected);
        assert!(received.contains(words) && received.contains("clocks"), "{received}");
        let received = why(accepted);
        assert!(received.contains("clocks"), "{received}");
        let (connected, accepted) = shake(&right, 2, &off).await;
        let received = why(accepted);
        assert!(received.contains(words), "{received}");
        let mut connected = connected.expect("a TLS 1.3 client is done first");
        assert!(connected.read_u8().await.is_err(), "its first read fails");
    }
    for clock_ms in [NOW_MS - DAY_MS + 1_000, NOW_MS + 30 * DAY_MS - 1_000] {
        let (connected, accepted) = shake(&node(&authority, 1), 2, &node_at(&authority, 2, clock_ms)).await;
        assert!(connected.is_ok() && accepted.is_ok(), "clocks may differ by a day");
    }
}

#[tokio::test]
async fn without_a_certificate_of_its_own_a_node_refuses_everything() {
    let authority = authority(OURS);
    let bare = PeerSecurity::Mutual(MutualTls::new(OURS, at(NOW_MS)));
    let (connected, accepted) = shake(&bare, 2, &node(&authority, 2)).await;
    assert_eq!(connected.map(drop).expect_err("refused").kind(), io::ErrorKind::NotConnected);
    assert!(accepted.is_err());
    let (connected, accepted) = shake(&node(&authority, 2), 1, &bare).await;
    assert_eq!(accepted.map(drop).expect_err("refused").kind(), io::ErrorKind::NotConnected);
    assert!(connected.is_err());
    let PeerSecurity::Mutual(bare) = bare else { unreachable!() };
    assert!(bare.certificate().is_none());
    let foreign = NodeCertificate::issue(&self::authority([6; 16]), 1, NOW_MS).expect("certificate");
    assert!(matches!(bare.install(foreign), Err(SecurityError::Unusable { .. })));
}

#[tokio::test]
async fn plaintext_identifies_no_node_and_tls_reports_a_plaintext_peer() {
    let authority = authority(OURS);
    let (connected, accepted) = shake(&PeerSecurity::Plaintext, 2, &PeerSecurity::Plaintext).await;
    assert_eq!(accepted.expect("accepted").1, None);
    assert!(connected.is_ok());
    let (mut here, there) = pipe();
    here.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("written");
    let received = why(node(&authority, 1).accept(there).await);
    assert!(received.contains("does not speak TLS"), "{received}");
}

#[tokio::test]
async fn a_joining_node_accepts_any_node_of_the_pinned_cluster() {
    let authority = authority(OURS);
    let issued = JoinSecrets::default().issue(&authority, &SystemRng, NOW_MS, JoinSecrets::LIFE);
    let token = issued.expect("token");
    for node_id in [1, 17] {
        let server = node(&authority, node_id);
        let clock = at(NOW_MS);
        let (here, there) = pipe();
        let (connected, accepted) = tokio::join!(connect_for_join(here, &token, &clock), server.accept(there));
        let (mut there, verified) = accepted.expect("accepted");
        assert_eq!(verified, None);
        talk(&mut connected.expect("connected"), &mut there).await;
    }
}

#[tokio::test]
async fn a_joining_node_refuses_clusters_that_the_token_does_not_pin() {
    let ours = authority(OURS);
    let theirs = authority(OURS);
    let token = |authority: &Authority| JoinToken { authority_fingerprint: authority.fingerprint(), secret: [1; 32] };
    let join = async |token: JoinToken, server: PeerSecurity, clock_ms| {
        let (here, there) = pipe();
        let clock = at(clock_ms);
        let (connected, accepted) = tokio::join!(connect_for_join(here, &token, &clock), server.accept(there));
        assert!(accepted.is_err());
        why(connected)
    };
    let received = join(token(&theirs), node(&ours, 1), NOW_MS).await;
    assert!(received.contains("another cluster than the join token"), "{received}");
    let received = join(token(&ours), node(&ours, 1), NOW_MS + 40 * DAY_MS).await;
    assert!(received.contains("expired"), "{received}");

    // A server in between presents the pinned authority with a certificate that it did not sign.
    let key = NodeKey::generate().expect("key");
    let leaf = theirs.sign(&key.signing_request().expect("request"), 1, NOW_MS).expect("signed");
    let chain = vec![leaf.into(), ours.certificate_der().to_vec().into()];
    let config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(chain, key.private_key())
        .expect("config");
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let (here, there) = pipe();
    let token = token(&ours);
    let clock = at(NOW_MS);
    let (connected, accepted) = tokio::join!(connect_for_join(here, &token, &clock), acceptor.accept(there));
    assert!(accepted.is_err());
    let received = why(connected);
    assert!(received.contains("cluster"), "{received}");
}

#[tokio::test]
async fn a_joined_node_is_identified_by_its_new_certificate() {
    let authority = authority(OURS);
    let key = NodeKey::generate().expect("key");
    let certificate = authority.sign(&key.signing_request().expect("request"), 4, NOW_MS).expect("signed");
    let certificate = NodeCertificate::new(key, certificate, authority.certificate_der().to_vec());
    let mutual = MutualTls::new(OURS, at(NOW_MS));
    mutual.install(certificate.expect("certificate")).expect("installed");
    let (connected, accepted) = shake(&PeerSecurity::Mutual(mutual), 2, &node(&authority, 2)).await;
    assert!(connected.is_ok());
    assert_eq!(accepted.expect("accepted").1, Some(4));
}

#[tokio::test]
async fn connections_stay_open_while_the_certificate_is_replaced() {
    let authority = authority(OURS);
    let one = node(&authority, 1);
    let two = node(&authority, 2);
    let (connected, accepted) = shake(&one, 2, &two).await;
    let mut connected = connected.expect("connected");
    let mut accepted = accepted.expect("accepted").0;
    for security in [&one, &two] {
        let PeerSecurity::Mutual(mutual) = security else { unreachable!() };
        let old = mutual.certificate().expect("certificate");
        let new = NodeCertificate::issue(&authority, old.node_id(), NOW_MS + DAY_MS).expect("certificate");
        mutual.install(new).expect("installed");
        assert!(mutual.certificate().expect("certificate").not_after_ms() > old.not_after_ms());
    }
    talk(&mut connected, &mut accepted).await;
    let (again, accepted_again) = shake(&one, 2, &two).await;
    talk(&mut again.expect("connected"), &mut accepted_again.expect("accepted").0).await;
    talk(&mut connected, &mut accepted).await;
}

fn directory(authority: &Authority) -> Arc<Directory> {
    let mut directory = Directory::default();
    let value = Bytes::from(authority.encode());
    directory.settings.insert(Authority::SETTING.to_owned(), Setting { value, revision: 7 });
    Arc::new(directory)
}

#[tokio::test]
async fn a_certificate_is_issued_renewed_and_follows_the_authority() {
    let dir = tempfile::tempdir().expect("dir");
    let clock = Arc::new(At(AtomicU64::new(NOW_MS)));
    let mutual = MutualTls::new(OURS, clock.clone());
    let (tell, directories) = watch::channel(Arc::new(Directory::default()));
    let data_dir = dir.path().to_owned();
    let blocking = Arc::new(OsThreads);
    let task = tokio::spawn(keep_fresh(mutual.clone(), data_dir, directories, 3, clock.clone(), blocking));
    let another_than = async |old: Option<&NodeCertificate>| loop {
        match mutual.certificate() {
            Some(new) if old.is_none_or(|old| old.chain() != new.chain()) => return new,
            _ => tokio::task::yield_now().await,
        }
    };
    let saved = || NodeCertificate::load(dir.path()).expect("loads").expect("saved");

    let authority = authority(OURS);
    tell.send_replace(directory(&authority));
    let first = another_than(None).await;
    assert_eq!((saved().node_id(), saved().chain()), (3, first.chain()));

    // Not due at first, then due.
    for (days, renewed) in [(15, false), (19, false), (21, true)] {
        clock.0.store(NOW_MS + days * DAY_MS, Ordering::Relaxed);
        tell.send_replace(directory(&authority));
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        if renewed {
            another_than(Some(&first)).await;
        }
    }
    let second = mutual.certificate().expect("certificate");
    assert_eq!(second.not_after_ms(), NOW_MS + (21 + 30) * DAY_MS);
    assert_eq!(saved().chain(), second.chain());

    let restored = self::authority(OURS);
    tell.send_replace(directory(&restored));
    let third = another_than(Some(&second)).await;
    assert_eq!(third.authority_der(), restored.certificate_der());
    drop(tell);
    task.await.expect("ends with the directory");
}

/// The setting after each change of a replacement that takes these steps. The first one has the old authority alone.
fn replacement(steps: &[ReplacementStep]) -> Vec<Setting> {
    let mut settings = vec![Setting { value: authority(OURS).encode().into(), revision: 1 }];
    for step in steps {
        loop {
            let last = settings.last().expect("a setting");
            let mut authorities = Authorities::decode(&last.value).expect("decodes");
            if authorities.advance(*step, true, NOW_MS + last.revision).expect("is allowed") == Advance::Reached {
                break;
            }
            settings.push(Setting { value: authorities.encode().into(), revision: last.revision + 1 });
        }
    }
    settings
}

fn certificate_from(setting: &Setting, node_id: NodeId) -> NodeCertificate {
    let signer = Authority::decode(&setting.value).expect("decodes");
    let certificate = NodeCertificate::issue(&signer, node_id, NOW_MS).expect("certificate");
    certificate.with_authorities(setting.clone()).expect("fits")
}

/// Whether two nodes that know these settings can connect, both by name and as any node.
async fn can_connect(client: &Setting, server: &Setting) -> bool {
    let [client, server] = [(client, 1), (server, 2)].map(|(setting, node_id)| {
        let mutual = MutualTls::new(OURS, at(NOW_MS));
        mutual.install(certificate_from(setting, node_id)).expect("installed");
        PeerSecurity::Mutual(mutual)
    });
    let (connected, accepted) = shake(&client, 2, &server).await;
    let (here, there) = pipe();
    let (any, accepted_any) = tokio::join!(client.connect_any(here), server.accept(there));
    let by_name = connected.is_ok() && accepted.is_ok();
    assert_eq!(by_name, any.is_ok() && accepted_any.is_ok());
    by_name
}

#[tokio::test]
async fn nodes_of_neighbouring_stages_connect_and_the_old_authority_is_refused_in_the_end() {
    use ReplacementStep::{Cancel, Finish, Start, Switch};
    for (steps, changes, is_replaced) in
        [(&[Start, Switch, Finish][..], 3, true), (&[Start, Cancel], 2, false), (&[Start, Switch, Cancel], 4, false)]
    {
        let settings = replacement(steps);
        assert_eq!(settings.len(), changes + 1);
        for pair in settings.windows(2) {
            assert!(can_connect(&pair[0], &pair[1]).await && can_connect(&pair[1], &pair[0]).await, "{steps:?}");
        }
        let prepared = &settings[1];
        let last = &settings[changes];
        assert_eq!(can_connect(prepared, last).await, !is_replaced, "{steps:?}");
        assert_eq!(can_connect(last, prepared).await, !is_replaced, "{steps:?}");
        assert_eq!(last.value == settings[0].value, !is_replaced);
    }
}

#[test]
fn a_step_that_could_lock_out_a_node_waits_for_all_nodes() {
    use Advance::{Reached, Store, Wait};
    use ReplacementStep::{Cancel, Finish, Start, Switch};
    let settings = replacement(&[Start, Switch, Cancel]);
    let expected = [
        (ReplacementStage::None, [Some(Store), None, Some(Reached), Some(Reached)]),
        (ReplacementStage::Prepared, [Some(Reached), Some(Wait), None, Some(Store)]),
        (ReplacementStage::Switched, [Some(Reached), Some(Reached), Some(Wait), Some(Store)]),
        (ReplacementStage::SwitchedBack, [Some(Reached), Some(Wait), None, Some(Wait)]),
    ];
    for (setting, (stage, advances)) in settings.iter().zip(expected) {
        let decoded = || Authorities::decode(&setting.value).expect("decodes");
        assert_eq!(decoded().stage(), stage);
        let unconfirmed = [Start, Switch, Finish, Cancel].map(|step| decoded().advance(step, false, NOW_MS).ok());
        assert_eq!(unconfirmed, advances, "{stage:?}");
    }
}

#[tokio::test]
async fn a_node_with_an_old_directory_renews_its_certificate_from_the_authority_that_it_saved() {
    let settings = replacement(&[ReplacementStep::Start, ReplacementStep::Switch, ReplacementStep::Finish]);
    let dir = tempfile::tempdir().expect("dir");
    certificate_from(&settings[3], 3).save(dir.path()).expect("saved");
    let clock = at(NOW_MS + 40 * DAY_MS);
    let mutual = MutualTls::new(OURS, clock.clone());
    mutual.install_saved(NodeCertificate::load(dir.path()).expect("loads").expect("saved")).expect("installed");
    let mut old = Directory::default();
    old.settings.insert(Authority::SETTING.to_owned(), settings[0].clone());
    // Without a sender, the task checks the certificate once.
    let (_, directories) = watch::channel(Arc::new(old));
    keep_fresh(mutual.clone(), dir.path().to_owned(), directories, 3, clock, Arc::new(OsThreads)).await;
    let renewed = mutual.certificate().expect("certificate");
    assert_eq!((renewed.not_after_ms(), renewed.authorities()), (NOW_MS + 70 * DAY_MS, Some(&settings[3])));
    assert_eq!(mutual.saved_revision(), 4);
}

#[tokio::test]
async fn a_node_confirms_no_authority_that_it_could_not_save() {
    let file = tempfile::NamedTempFile::new().expect("file");
    let mutual = MutualTls::new(OURS, at(NOW_MS));
    let (_, directories) = watch::channel(directory(&authority(OURS)));
    keep_fresh(mutual.clone(), file.path().to_owned(), directories, 3, at(NOW_MS), Arc::new(OsThreads)).await;
    assert_eq!((mutual.certificate().is_some(), mutual.saved_revision()), (true, 0));
}

#[test]
fn damaged_requests_and_certificates_are_refused_or_mean_the_same() {
    let authority = authority(OURS);
    let request = NodeKey::generate().expect("key").signing_request().expect("request");
    let certificate = authority.sign(&request, 3, NOW_MS).expect("signed");
    let key = |certificate: &[u8]| name::Contents::read(certificate).expect("reads").public_key;
    for (at, mask) in (0..request.len()).flat_map(|at| [(at, 1), (at, 0x80)]) {
        let mut damaged = request.clone();
        damaged[at] ^= mask;
        if let Ok(signed) = authority.sign(&damaged, 3, NOW_MS) {
            assert_eq!(key(&signed), key(&certificate), "byte {at} of the request");
        }
    }
    for (at, mask) in (0..certificate.len()).flat_map(|at| [(at, 1), (at, 0x80)]) {
        let mut damaged = certificate.clone();
        damaged[at] ^= mask;
        let _ = name::Contents::read(&damaged).and_then(|contents| contents.node());
        assert!(name::Contents::read(&damaged[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn nothing_secret_shows_in_what_is_formatted() {
    let authority = authority(OURS);
    let certificate = NodeCertificate::issue(&authority, 1, NOW_MS).expect("certificate");
    let key = certificate.key().private_key().secret_der().to_vec();
    let mut secrets = JoinSecrets::default();
    let token = secrets.issue(&authority, &SystemRng, NOW_MS, JoinSecrets::LIFE).expect("token");
    let text = token.encode();
    let record = <crate::proto::AuthorityRecord as prost::Message>::decode(authority.encode().as_slice());
    let record = record.expect("decodes");
    let value = Bytes::from(authority.encode());
    let put = crate::proto::PutSetting { name: "n".into(), value: Some(value.clone()), expected_revision: None };
    let command = crate::proto::directory_command::Command::PutSetting(put);
    let command = crate::proto::DirectoryCommand { command: Some(command) };
    let setting = crate::proto::SettingRecord { name: "n".into(), value: value.clone(), revision: 1 };
    let join = crate::proto::JoinRequest { secret: token.secret.to_vec().into(), ..Default::default() };
    let propose = crate::proto::ProposeRequest { group: 0, command: value.clone() };
    let kept = crate::proto::NodeCertificateRecord { key: key.clone().into(), ..Default::default() };
    let mutual = MutualTls::new(OURS, at(NOW_MS));
    let formatted = [
        format!("{authority:?} {:?} {:?} {record:?}", directory(&authority), crate::raft::types::Command(value)),
        format!("{:?} {certificate:?} {kept:?}", certificate.key()),
        format!("{command:?} {setting:?} {propose:?}"),
        format!("{token:?} {secrets:?} {join:?}"),
        format!("{:?} {}", JoinToken::parse(&text[1..]), JoinToken::parse(&text[1..]).expect_err("no token")),
        format!("{:?} {}", JoinToken::parse(&text[..90]), JoinToken::parse(&text[..90]).expect_err("cut")),
        format!("{:?}", secrets.check(&token.secret, u64::MAX)),
        {
            mutual.install(certificate).expect("installed");
            format!("{:?}", PeerSecurity::Mutual(mutual))
        },
    ]
    .join("\n");
    // However bytes are written: as numbers, escaped, in hex, in base64.
    for secret in [&key[..], &record.key, &token.secret] {
        let part = &secret[secret.len() - 12..];
        let numbers = format!("{part:?}");
        let hex: String = part.iter().map(|byte| format!("{byte:02x}")).collect();
        let escaped = format!("{:?}", Bytes::copy_from_slice(part));
        for written in [numbers.trim_matches(['[', ']']), &hex, escaped.trim_start_matches("b\"").trim_end_matches('"')]
        {
            assert!(!formatted.contains(written), "{formatted}");
        }
    }
    for at in (15..text.len() - 8).step_by(4) {
        assert!(!formatted.contains(&text[at..at + 8]), "{formatted}");
    }
}
