//! Placement ids, listeners' privacy, and lift from reports that come a day late.

use andante_campaign::token::listener_hash;
use andante_client::placement_id;
use andante_virtual_time::wait_a_moment;

use super::*;

/// Moves the clock by a day, and waits until the shards have forgotten all allowances.
async fn a_day_later(served: &Served, clock: &Moved) {
    let deadline = Instant::now() + TIMEOUT;
    // The first step closes the allowances, and the second one forgets them.
    for is_closed in [false, true] {
        clock.ahead_ms.fetch_add(DAY_MS / 2, Ordering::Relaxed);
        let is_due = |state: &andante_campaign::book::CampaignState| {
            !state.open.is_empty() || is_closed && !state.closed.is_empty()
        };
        while served.node.shards().any(|shard| shard.book().campaigns().any(is_due)) {
            assert!(Instant::now() < deadline, "the allowances stay");
            wait_a_moment().await;
        }
    }
}

/// Gets a placement for a listener. `group` says whether the listener is held out, and which share of listeners is.
async fn place(served: &Served, campaign: &str, listener: &str, group: (bool, f64)) -> v1::Placement {
    let request = v1::BuildSlateRequest { arm: 7, ..slates::request_of(listener, &format!("track-{campaign}")) };
    slates::place(&served.node, &v1::BuildSlateRequest { hold_out: Some(group.0), hold_out_share: group.1, ..request })
        .await
}

async fn reverse_by_id(client: &Client, ids: &[&str]) -> Vec<ReversalStatus> {
    let reversed = client.reverse_by_id(ids.iter().map(|&id| id.into()).collect(), "a farm of bots").await;
    reversed.expect("answers").iter().map(|one| one.status).collect()
}

fn eager(name: &str, late_window_ms: u64) -> v1::CampaignSpec {
    v1::CampaignSpec { budget_micros: 1 << 40, late_window_ms: Some(late_window_ms), ..spec(name) }
}

#[tokio::test(start_paused = true)]
async fn one_id_names_a_placement_everywhere_and_reverses_only_its_own_play_on_its_own_terms() {
    let clock = Arc::new(Moved::default());
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let client = client(served.grpc);
    served.create(eager("a", 7 * DAY_MS)).await;
    create_reader(&client, "r").await;
    let mut log = client.watch_decisions(v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 });
    log.next().await.expect("starts");
    let claimed = place(&served, "a", "anna", (false, 0.1)).await;
    let plain = served.place("track-a").await;
    let id = &*claimed.placement_id;
    let unplayed = served.place("track-a").await;
    for placement in [&claimed, &plain] {
        assert_eq!(placement_id(&placement.token).as_ref(), Some(&placement.placement_id));
        let reported = client.report(streamed(&placement.token).events).await.expect("reports").remove(0);
        assert_eq!((reported.status, &reported.placement_id), (OutcomeStatus::Billed, &placement.placement_id));
    }
    let mut claims = Vec::<v1::ClaimRecord>::new();
    while claims.len() < 2 {
        let message = timeout(TIMEOUT, log.next()).await.expect("comes").expect("no error");
        claims.extend(message.claims.into_iter().filter(|claim| !claim.placement_id.is_empty()));
    }
    let logged: Vec<_> = claims.iter().map(|one| (&*one.placement_id, one.measures_lift, one.hold_out_share)).collect();
    assert_eq!(logged[..2], [(id, true, 0.1), (&*plain.placement_id, false, 0.0)]);

    // An id cannot bill, even with the rest of another token.
    let forged = [&unplayed.token[..54], &claimed.token[54..]].concat();
    for token in [unplayed.placement_id.as_bytes(), &forged] {
        assert_eq!(report(&served, token).await.0, OutcomeStatus::InvalidToken);
    }
    // The campaign of another cluster has the same name, and the same numbers of allowances and tokens.
    let other = Served::start().await;
    other.create(eager("a", 0)).await;
    let foreign = other.place("track-a").await.placement_id;
    other.stop().await;
    let mistyped = (1..id.len()).map(|at| {
        let digit = if &id[at..=at] == "0" { "1" } else { "0" };
        format!("{}{digit}{}", &id[..at], &id[at + 1..])
    });
    let wrong: Vec<String> = mistyped.chain([foreign, id[..67].into(), id[..37].into(), String::new()]).collect();
    let statuses = reverse_by_id(&client, &wrong.iter().map(String::as_str).collect::<Vec<_>>()).await;
    assert_eq!(statuses, vec![ReversalStatus::InvalidToken; wrong.len()]);
    let both = v1::ReverseRequest { tokens: vec![plain.token], placement_ids: vec![id.into()], reason: "r".into() };
    assert_eq!(fields(served.outcome().reverse(both).await), ["placement_ids"]);

    let sold = v1::UpdateCampaignRequest {
        spec: Some(v1::CampaignSpec { owner: "buyer".into(), track_ids: vec!["another".into()], ..spec("a") }),
        update_mask: Some(prost_types::FieldMask { paths: vec!["owner".into(), "track_ids".into()] }),
        ..Default::default()
    };
    client.update_campaign(sold).await.expect("updates");
    a_day_later(&served, &clock).await;
    assert_eq!(
        reverse_by_id(&client, &[&id.to_uppercase(), id, &unplayed.placement_id]).await,
        [ReversalStatus::Reversed, ReversalStatus::Duplicate, ReversalStatus::NotBilled]
    );
    assert_eq!(reverse(&served, &claimed.token).await, (ReversalStatus::Duplicate, 0));
    assert_eq!(report(&served, &unplayed.token).await.0, OutcomeStatus::RefusedClosed);

    let rows: Vec<_> = read(&client, "r").await.0.into_iter().filter(|row| row.placement_id == id).collect();
    let [billing, reversal] = &rows[..] else { panic!("{rows:?}") };
    let terms = |row: &v1::FeedRow| {
        let texts = [&row.owner, &row.track_id, &row.surface, &row.market, &row.day].map(String::clone);
        (texts, row.arm, row.issued_ms, row.amount_micros.abs())
    };
    assert_eq!((reversal.kind(), terms(reversal), &*reversal.listener), (Kind::Reversal, terms(billing), ""));
    assert_eq!((&*reversal.owner, &*reversal.track_id, reversal.arm), ("label", "track-a", 7));
    let request = v1::GetReportRequest { period: billing.day.clone(), owner: "label".into(), ..Default::default() };
    let total = client.get_report(request).await.expect("reports").summary.and_then(|summary| summary.total);
    assert_eq!(total.map(|total| total.credited_micros), Some(1_000));
    drop(log);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn two_slates_with_equal_quotes_have_different_offer_ids() {
    let served = Served::start().await;
    let client = client(served.grpc);
    slates::remove_cost_limit(&served.node).await;
    served.create(eager("a", 0)).await;
    served.place("track-a").await;
    let mut log = client.watch_decisions(v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 });
    log.next().await.expect("starts");

    // The clock stands still, and the campaign bids its boost cap, so both slates have the same quote.
    let request = slates::request_of("anna", "track-a");
    let first = slates::placements(&served.node, &request).await.remove(0);
    let second = slates::placements(&served.node, &request).await.remove(0);
    assert_eq!((first.score, first.expires_ms), (second.score, second.expires_ms));

    let mut decisions = Vec::new();
    let mut claims = Vec::<v1::ClaimRecord>::new();
    while decisions.len() < 2 || claims.len() < 2 {
        let message = timeout(TIMEOUT, log.next()).await.expect("comes").expect("no error");
        decisions.extend(message.decisions);
        claims.extend(message.claims);
    }
    let offered: Vec<&str> = decisions.iter().map(|decision| &*decision.bids[0].offer_id).collect();
    assert_ne!(offered[0], offered[1]);
    let claimed: Vec<_> = claims.iter().map(|claim| (&*claim.offer_id, &*claim.placement_id)).collect();
    assert_eq!(claimed, [(offered[0], &*first.placement_id), (offered[1], &*second.placement_id)]);
    drop(log);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_look_up_links_a_listener_with_rows_and_a_reader_can_do_without() {
    let served = Served::start().await;
    let client = client(served.grpc);
    served.create(eager("a", 0)).await;
    create_reader(&client, "all").await;
    create_reader(&client, "anonymous").await;
    let placement = place(&served, "a", "anna", (false, 0.0)).await;
    assert!(!placement.token.windows(8).any(|bytes| bytes == listener_hash("anna").to_be_bytes()));
    report(&served, &placement.token).await;

    let found = client.look_up_listeners(&["anna".into(), "ben".into()]).await.expect("looks up");
    let row = read(&client, "all").await.0.remove(0);
    let hashes = [&found[0].hashes, &found[1].hashes];
    assert!(*hashes[0] == [row.listener.clone()] && hashes[1] != hashes[0], "{found:?}");
    let mut feed = FeedServiceClient::new(channel(&served));
    let empty = v1::LookUpListenersRequest { listener_ids: vec!["anna".into(), String::new()] };
    assert_eq!(fields(feed.look_up_listeners(empty).await), ["listener_ids[1]"]);

    // The flag also covers the rows that are waiting, and a later call without it does not clear it.
    let omit = v1::CreateFeedReaderRequest { name: "anonymous".into(), omits_listeners: true, ..Default::default() };
    client.create_feed_reader(&omit).await.expect("sets the flag");
    assert!(create_reader(&client, "anonymous").await.reader.is_some_and(|reader| reader.omits_listeners));
    assert_eq!(read(&client, "anonymous").await.0, [v1::FeedRow { listener: String::new(), ..row }]);
    drop(feed);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reports_that_all_come_a_day_late_give_the_same_lift_within_a_late_window() {
    let clock = Arc::new(Moved::default());
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let client = client(served.grpc);
    let mut late = Vec::new();
    for (name, late_window_ms) in [("on-time", 0), ("late", 7 * DAY_MS), ("too-late", 0)] {
        served.create(eager(name, late_window_ms)).await;
        let mut events = Vec::new();
        // Of each group of 100, 60 promoted and 30 held-out listeners stream the track.
        for number in 0..200 {
            let hold_out = number % 2 == 1;
            let token = place(&served, name, &format!("l-{number}"), (hold_out, 0.5)).await.token;
            let stream_ms = if number < if hold_out { 60 } else { 120 } { 187_000 } else { 5_000 };
            events.push(v1::OutcomeEvent { stream_ms, last: true, ..streamed(&token).events.remove(0) });
        }
        if name == "on-time" {
            client.report(events).await.expect("reports");
        } else {
            late.extend(events);
        }
    }
    let lift = async |name: &str| {
        client.lift(v1::GetLiftRequest { campaign: name.into(), ..Default::default() }).await.expect("answers")
    };
    // A claim is counted in the background.
    for name in ["late", "too-late"] {
        let counted = async || {
            let v1::GetLiftResponse { promoted, held_out, .. } = lift(name).await;
            [promoted, held_out].map(|group| group.unwrap_or_default().placements) == [100; 2]
        };
        timeout(TIMEOUT, async {
            while !counted().await {
                wait_a_moment().await;
            }
        })
        .await
        .expect("the claims are counted");
    }
    a_day_later(&served, &clock).await;
    for _ in 0..2 {
        client.report(late.clone()).await.expect("reports");
    }
    let on_time = lift("on-time").await;
    let too_late = lift("too-late").await;
    assert_eq!(
        (on_time.estimate.map(|estimate| estimate.additional_streams), on_time.spent_micros),
        (Some(30.0), 60_000)
    );
    assert_eq!(lift("late").await, on_time);
    let nothing = Some(v1::LiftGroup { placements: 100, streams: 0 });
    assert_eq!((too_late.promoted, too_late.held_out, too_late.estimate), (nothing, nothing, None));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_decision_log_says_what_each_bid_needed_and_how_likely_it_was_to_win() {
    let served = Served::start().await;
    for (name, tracks) in [("a", ["near", "far"]), ("b", ["near", "top"])] {
        served.create(v1::CampaignSpec { track_ids: tracks.map(String::from).into(), ..eager(name, 0) }).await;
    }
    let mut log =
        client(served.grpc).watch_decisions(v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 });
    log.next().await.expect("starts");
    let candidates = [("top", 1.0), ("last", 0.9), ("near", 0.75), ("far", 0.1)];
    let candidates = candidates.map(|(track, relevance)| v1::Candidate { track_id: track.into(), relevance }).into();
    slates::build(&served.node, &v1::BuildSlateRequest { slate_length: 2, candidates, ..slates::request(&[]) }).await;
    let mut bids = timeout(TIMEOUT, log.next()).await.expect("comes").expect("no error").decisions.remove(0).bids;
    bids.sort_by_key(|bid| bid.candidate);
    let rounded = |figure: Option<f64>| figure.map(|figure| (figure * 1e3).round() / 1e3);
    let logged: Vec<_> = bids.iter().map(|bid| [bid.cutoff, bid.boost_needed, bid.probability].map(rounded)).collect();
    // Both campaigns bid their boost cap for the track that is near, and pay the same price. No other track can be
    // displaced, so the far one would have to beat that winner.
    let near = [Some(0.9), Some(0.2), Some(0.5)];
    assert_eq!(logged, [[None, None, Some(0.0)], near, near, [Some(1.5), Some(14.0), Some(0.0)]]);
    drop(log);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_bid_that_would_displace_its_own_track_is_no_rival_in_the_decision_log() {
    let served = Served::start().await;
    for (name, tracks) in [("a", ["last", "near"]), ("b", ["further", "absent"])] {
        served.create(v1::CampaignSpec { track_ids: tracks.map(String::from).into(), ..eager(name, 0) }).await;
    }
    let mut log =
        client(served.grpc).watch_decisions(v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 });
    log.next().await.expect("starts");
    let candidates = [("last", 1.0), ("near", 0.9), ("further", 0.7)];
    let candidates = candidates.map(|(track, relevance)| v1::Candidate { track_id: track.into(), relevance }).into();
    // A skipped track has no protection.
    let skipped_track_ids = vec!["last".into()];
    let request = v1::BuildSlateRequest { slate_length: 1, candidates, skipped_track_ids, ..slates::request(&[]) };
    slates::build(&served.node, &request).await;
    let bids = timeout(TIMEOUT, log.next()).await.expect("comes").expect("no error").decisions.remove(0).bids;
    let percent = |candidate| Some((bids.iter().find(|bid| bid.candidate == candidate)?.probability? * 100.0).round());
    assert_eq!([1, 2].map(percent), [Some(0.0), Some(100.0)], "{bids:?}");
    drop(log);
    served.stop().await;
}
