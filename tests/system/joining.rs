//! A node joins without a valid join token. All nodes must then use the same port for clients, so this test needs a
//! second loopback address, which only Linux has by default.

use andante_base::access::OPERATOR_TOKEN_FILE;
use andante_cluster::security::JoinToken;
use andante_testkit::cluster::{Cluster, Setup};

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");

#[test]
fn a_node_without_a_valid_join_token_gets_one_with_an_operators_token() {
    const SECURE: [&str; 4] = ["--tls", "on", "--auth", "on"];
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 2));
    let ca = cluster.dir().join("ca.pem");
    std::fs::write(&ca, cluster.command(0, &["access", "ca"]).stdout).expect("the folder can be written");
    let token = String::from_utf8(cluster.command(0, &["access", "join-token"]).stdout).expect("text");
    // The cluster does not know this secret, just as it no longer knows that of an expired token.
    let mut token = JoinToken::parse(&token).expect("a join token");
    token.secret[0] ^= 1;
    assert!(cluster.terminate(0).success());
    cluster.members[0].args = SECURE.map(str::to_owned).into();
    cluster.restart(0);

    let peer = cluster.members[0].peer.to_string();
    let token = token.encode();
    let args = [&["--join", &peer, "--join-token", &token][..], &SECURE].concat();
    let [refused, admitted] = [(); 2].map(|()| {
        let i = cluster.add();
        cluster.members[i].grpc = ([127, 0, 0, 2], cluster.members[0].grpc.port()).into();
        cluster.members[i].args = args.iter().map(ToString::to_string).collect();
        i
    });
    cluster.run(refused);
    assert!(!cluster.until_ended(refused).success());
    assert!(cluster.members[refused].logged().contains("join token"));

    let operator = cluster.members[0].data_dir.join(OPERATOR_TOKEN_FILE);
    cluster.members[admitted].env =
        vec![("ANDANTE_TOKEN_FILE", operator.clone().into()), ("ANDANTE_CA", ca.clone().into())];
    cluster.restart(admitted);
    let credentials = ["--ca", ca.to_str().expect("text"), "--token-file", operator.to_str().expect("text")];
    let nodes = cluster.json(0, &[&["cluster", "nodes"][..], &credentials].concat());
    assert_eq!(nodes[1]["address"], cluster.members[admitted].peer.to_string(), "{nodes}");
}
