//! Tables with a limit make room, and show how full they are.

use andante_api::v1;
use andante_base::access::{AccessError, NewToken, Role, Roles};
use andante_cluster::directory::Directory;
use andante_testkit::{
    served::{Served, TIMEOUT, spec},
    slates,
    trio::{NODES, Trio},
};
use tokio::time::timeout;

fn new_token(role: Role, ttl_ms: u64) -> NewToken {
    NewToken { name: "visit".into(), roles: Roles::from_iter([role]), owners: Vec::new(), ttl_ms }
}

#[tokio::test(start_paused = true)]
async fn every_node_accepts_more_tokens_than_one_setting_holds_until_they_are_revoked() {
    let trio = Trio::start(1).await;
    let access = trio.node(0).access();
    let now_ms = trio.node(0).now_ms();
    let owners: Vec<String> = (0..200).map(|number| format!("{number:063}")).collect();
    let large = NewToken { owners, ..new_token(Role::Reader, 0) };
    let mut made = Vec::new();
    let full = loop {
        match access.create(large.clone(), now_ms, trio.deadline()).await {
            Ok((token, _)) => made.push(token),
            Err(error) => break error,
        }
    };
    assert!(matches!(full, AccessError::Full), "{full}");
    assert_eq!(made.len(), 47 * 5, "each of these tokens takes nearly a fifth of a setting");
    access.create(new_token(Role::Operator, 0), now_ms, trio.deadline()).await.expect("operators have their own room");

    let accepted = |trio: &Trio, node| {
        let access = trio.node(node).access();
        let headers = made.iter().map(|token| format!("Bearer {}", token.reveal()));
        headers.filter(|header| access.authenticate(Some(header.as_bytes()), now_ms).is_ok()).count()
    };
    trio.until("all nodes accept all", |trio| (0..NODES).all(|node| accepted(trio, node) == made.len())).await;
    let last = made.last().expect("one was made").id();
    trio.node(1).access().revoke(last, now_ms, trio.deadline()).await.expect("revokes");
    trio.until("no node accepts it", |trio| (0..NODES).all(|node| accepted(trio, node) == made.len() - 1)).await;
    access.create(large, now_ms, trio.deadline()).await.expect("its room is free again");
}

#[tokio::test(start_paused = true)]
async fn only_a_request_with_a_promoted_track_gives_its_surface_a_number() {
    let served = Served::start().await;
    served.create(spec("a")).await;
    served.place("track-a").await;
    for (track, surface) in [("other", "playlist-1"), ("track-a", "car")] {
        let request = v1::BuildSlateRequest { surface: surface.into(), ..slates::request(&[track]) };
        slates::build(&served.node, &request).await;
    }
    let is_listed = |directory: &Directory, name: &str| {
        directory.settings.get("surfaces").is_some_and(|list| String::from_utf8_lossy(&list.value).contains(name))
    };
    let mut directory = served.node.host().directory();
    let listed = timeout(TIMEOUT, directory.wait_for(|directory| is_listed(directory, "car"))).await;
    assert!(!is_listed(&listed.expect("the second surface is listed").expect("the node runs"), "playlist-1"));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_table_shows_how_full_it_is_and_has_a_remedy_in_the_manual() {
    let trio = Trio::start(1).await;
    let shown = |trio: &Trio| trio.node(0).metrics().encode();
    let three_nodes = "andante_table_fill_ratio{table=\"nodes\"} 0.046875\n";
    trio.until("3 of 64 nodes are counted", |trio| shown(trio).contains(three_nodes)).await;
    let metrics = shown(&trio);
    let tables = metrics.lines().filter_map(|line| line.strip_prefix("andante_table_fill_ratio{table=\""));
    let page = include_str!("../../src/docs/operate/troubleshooting.md");
    let (_, remedies) = page.split_once("# A size limit is near\n").expect("the page has the section");
    for (table, _) in tables.filter_map(|rest| rest.split_once('"')) {
        assert!(remedies.contains(&format!("\n| `{table}` |")), "{table}");
    }
}
