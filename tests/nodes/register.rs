//! The track register and its restrictions in a cluster.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, OwnerTerms, TrackUpdate};
use andante_client::{Client, ClientConfig};
use andante_rules::register::{Allowed, TrackFilter};
use andante_testkit::{
    campaign::spec,
    trio::{Trio, slate_request},
};
use andante_virtual_time::{caller_env, wait_a_moment};

fn track(id: &str, owner: &str) -> TrackUpdate {
    TrackUpdate { track_id: id.into(), owner: Some(owner.into()), ..TrackUpdate::default() }
}

async fn put(client: &Client, tracks: Vec<TrackUpdate>) {
    let put = client.put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await.expect("puts");
    assert_eq!(put.failures, []);
}

/// Waits until every replica has these reasons for the bars of the campaign.
async fn until_barred(trio: &Trio, name: &str, reasons: &[&str]) {
    let has_them = |trio: &Trio| {
        let mut views = trio.running().into_iter().filter_map(|i| trio.node(i).campaigns().campaign_here(name));
        views.all(|view| view.campaign.restrictions.iter().map(|bar| bar.why()).eq(reasons.iter().copied()))
    };
    trio.until(&format!("{name} has the bars {reasons:?}"), has_them).await;
}

#[tokio::test(start_paused = true)]
async fn bars_follow_the_register_and_the_terms_through_a_race_and_the_loss_of_a_leader() {
    let mut trio = Trio::start(3).await;
    // This node has no replica, so it reads the register from other nodes and learns of bars through its catalog.
    let outside = trio.add_serve_only().await;
    let api = trio.serve(outside).await;
    let client = Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("a client");
    let node = Arc::clone(trio.node(outside));
    let owner = spec("a").owner;
    let restrict = async |own_tracks_only| {
        let terms = Some(OwnerTerms { own_tracks_only, ..OwnerTerms::default() });
        client.set_terms(v1::SetTermsRequest { owner: owner.clone(), terms, ..Default::default() }).await.expect("sets")
    };
    let filler = |number| TrackUpdate {
        isrc: Some(format!("SEABC27{:05}", number / 2)),
        ..track(&format!("f{number:04}"), &owner)
    };
    put(&client, (0..3_000).rev().map(filler).chain([track("track-a", &owner), track("track-b", "rival")]).collect())
        .await;
    let all = node.management().register.tracks_of(&owner, None, 5_000, trio.deadline()).await.expect("lists");
    assert!(all.len() == 3_001 && all.is_sorted_by(|one, other| one.id < other.id));
    let filter = TrackFilter { search: "F2999".into(), ..TrackFilter::default() };
    let page = node.management().register.list_tracks(&filter, "", 10, trio.deadline()).await.expect("lists");
    assert_eq!((page.tracks.len(), page.registered), (1, 3_002));
    let lookup =
        node.management().register.look_up_tracks(&["se-abc-27-00007"], trio.deadline()).await.expect("looks up");
    assert_eq!(lookup.resolve("se-abc-27-00007", &owner, Allowed::Any, true), ["f0014", "f0015"]);

    node.campaigns().create("a", spec("a"), trio.deadline()).await.expect("creates");
    trio.place(outside, "a").await;
    restrict(Some(true)).await;
    // This write skips admission, as if the rights had moved just after it.
    node.campaigns().create("b", spec("b"), trio.deadline()).await.expect("creates");
    until_barred(&trio, "b", &["the owner does not hold its rights"]).await;

    put(&client, vec![TrackUpdate { ineligible_reason: Some("explicit".into()), ..track("track-a", &owner) }]).await;
    until_barred(&trio, "a", &["not eligible: explicit"]).await;
    while !andante_testkit::slates::scores(&node, &slate_request("a")).await.decisions.is_empty() {
        wait_a_moment().await;
    }

    // The leader dies before it can have noticed this change.
    trio.until("a has a leader", |trio| trio.leader("a").is_some()).await;
    let leader = trio.leader("a").unwrap_or(0);
    client.remove_tracks(v1::RemoveTracksRequest { track_ids: vec!["track-a".into()] }).await.expect("removes");
    trio.crash(leader).await;
    until_barred(&trio, "a", &["not in the track register"]).await;
    put(&client, vec![track("track-a", &owner)]).await;
    until_barred(&trio, "a", &[]).await;
    trio.place(outside, "a").await;
    client.set_terms(v1::SetTermsRequest { owner: owner.clone(), ..Default::default() }).await.expect("removes");
    until_barred(&trio, "b", &[]).await;
}

#[tokio::test(start_paused = true)]
async fn an_import_says_when_a_silent_shard_may_hide_what_it_stops() {
    let mut trio = Trio::start(1).await;
    // The directory keeps its majority on these two, while the shard loses its own.
    trio.add().await;
    trio.add().await;
    trio.until("the directory has five voters", |trio| trio.node(0).host().directory_voters().len() == 5).await;
    let api = trio.serve(0).await;
    let client = Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("a client");
    let is_incomplete = async || {
        let request = v1::PutTracksRequest { tracks: vec![track("song", "label")], dry_run: true };
        client.put_tracks(request).await.expect("answers").stopped_is_incomplete
    };
    assert!(!is_incomplete().await);
    trio.crash(1).await;
    trio.crash(2).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(is_incomplete().await);
}

#[tokio::test(start_paused = true)]
async fn a_row_is_refused_if_its_owner_differs_only_in_case_from_a_known_one() {
    let trio = Trio::start(1).await;
    let api = trio.serve(0).await;
    let client = Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("a client");
    let terms = v1::SetTermsRequest { owner: "north".into(), terms: Some(OwnerTerms::default()), ..Default::default() };
    client.set_terms(terms).await.expect("sets");
    // Owners that only the catalogue names may be spelt in several ways.
    let rows = [("a", "north"), ("b", "North"), ("c", "south"), ("d", "South"), ("e", "North")];
    for dry_run in [true, false] {
        let tracks = rows.map(|(id, owner)| track(id, owner)).into();
        let put = client.put_tracks(v1::PutTracksRequest { tracks, dry_run }).await.expect("answers");
        let refused: Vec<_> = put.failures.iter().map(|failure| (failure.index, &*failure.field)).collect();
        assert_eq!(refused, [(1, "owner"), (4, "owner")]);
        assert!(put.failures[0].description.contains("\"north\""), "{put:?}");
    }
    let names = rows.map(|(id, _)| id.to_owned()).into();
    assert_eq!(client.get_tracks(v1::GetTracksRequest { names }).await.expect("answers").unknown, ["b", "e"]);
}

#[tokio::test(start_paused = true)]
async fn an_owner_may_opt_in_a_million_tracks() {
    const MOST: u64 = 1_000_000;
    let trio = Trio::start(1).await;
    let api = trio.serve(0).await;
    let client = Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("a client");
    let allow = async |tracks| {
        let terms = Some(OwnerTerms { max_opt_in_tracks: Some(tracks), ..OwnerTerms::default() });
        client.set_terms(v1::SetTermsRequest { owner: spec("a").owner, terms, ..Default::default() }).await
    };
    assert!(allow(MOST).await.is_ok() && allow(MOST + 1).await.is_err());
    let selection = client.get_selection(v1::GetSelectionRequest { owner: spec("a").owner }).await.expect("reads");
    assert_eq!(selection.selection.expect("a selection").max_tracks, MOST);
}
