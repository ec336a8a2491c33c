//! Slates: the shared test vectors, a listener's history, faulty candidates and outages.

use std::time::Duration;

use andante_api::v1::{ClaimResult, ClaimStatus, Offer, Placement, ScoreRequest, ScoreResponse};
use andante_client::{CallError, HoldOut, ListenerHistory, RankRequest, RankedTrack, Ranking, Slate};
use andante_virtual_time::wait_a_moment;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    AMPLE, client,
    offers::{candidates, offer},
    scripted::Scripted,
};

/// The Python and Java tests read the same file.
const RANKINGS: &str = include_str!("rankings.tsv");

fn placed(track: &str, hold_out: bool) -> ClaimResult {
    let placement = Placement { track_id: track.into(), hold_out, ..Default::default() };
    ClaimResult { status: ClaimStatus::Placed.into(), placement: Some(placement), ..Default::default() }
}

fn protecting(track: &str) -> Offer {
    Offer { track_id: track.into(), protects: true, ..Default::default() }
}

pub(crate) fn ids(tracks: &[RankedTrack]) -> Vec<&str> {
    tracks.iter().map(|track| track.track_id.as_str()).collect()
}

#[test]
fn a_ranking_is_the_same_in_every_language() {
    fn pair(word: &str) -> (&str, f64) {
        word.split_once([':', '!']).map(|(track, number)| (track, number.parse().unwrap())).unwrap()
    }
    assert_eq!(RANKINGS.lines().count(), 56);
    for line in RANKINGS.lines().skip(1) {
        let cells: Vec<Vec<&str>> =
            line.split('\t').map(|cell| cell.split(' ').filter(|word| *word != "-").collect()).collect();
        let [_, length, depth, candidates, offers, claimed, refused, held_out, tracks, displaced, cost] = &cells[..]
        else {
            panic!("{line}")
        };
        let length = length[0].parse().unwrap();
        let offers = offers.iter().map(|word| Offer {
            score: pair(word).1,
            protects: word.contains('!'),
            opt_in: word.starts_with('~'),
            ..offer(pair(word).0.trim_start_matches('~'))
        });
        let mut ranking = Ranking::new(candidates.iter().copied().map(pair), offers.collect());
        ranking.drop_lifts_within(depth[0].parse().unwrap());
        let wanted = ranking.moved_into(length);
        assert_eq!(&wanted.iter().map(|offer| offer.track_id.as_str()).collect::<Vec<_>>(), claimed, "{line}");

        let granted = claimed.iter().filter(|track| !refused.contains(track));
        ranking.apply_claims(granted.map(|track| placed(track, held_out.contains(track))));
        let slate = Slate::new(&ranking, length);
        assert_eq!((&ids(&slate.tracks), &ids(&slate.displaced)), (tracks, displaced), "{line}");
        assert_eq!(format!("{:.4}", slate.listener_cost), cost[0], "{line}");
        assert_eq!(slate.held_out.len(), held_out.len(), "{line}");
        assert_eq!(slate.placements().count(), claimed.len() - refused.len() - held_out.len(), "{line}");
    }
}

#[test]
fn a_history_counts_hold_outs_alike_forgets_and_is_bounded() {
    let slate = |hold_out| {
        let mut ranking = Ranking::new(candidates().candidates, vec![offer("c"), offer("d")]);
        ranking.apply_claims([placed("c", hold_out), placed("d", hold_out)]);
        Slate::new(&ranking, 3)
    };
    let mut history = ListenerHistory::default();
    history.record(&slate(true), 20);
    history.record(&slate(false), 10);
    for (track, ms) in [("a", 30), ("b", 29), ("a", 5), ("", 40)] {
        history.record_skip(track, ms);
    }
    assert_eq!((history.promoted_recently(), history.skipped_track_ids().concat()), (4, "ab".into()));
    history.forget(20, 30);
    assert_eq!(history, ListenerHistory { promoted_ms: vec![20, 20], skipped_ms: [("a".into(), 30)].into() });

    for ms in 100..700 {
        history.record(&slate(false), ms);
        history.record_skip(&format!("t{ms}"), ms);
    }
    assert_eq!((history.promoted_recently(), history.promoted_ms[0]), (500, 450));
    assert_eq!((history.skipped_ms.len(), history.skipped_ms.values().min()), (500, Some(&200)));
}

#[tokio::test(start_paused = true)]
async fn a_slate_is_named_to_the_node_and_its_limits_hold_even_if_the_node_ignores_them() {
    let node = Scripted::start().await;
    node.score(Ok(ScoreResponse {
        offers: vec![protecting("b"), offer("c"), offer("d"), offer("e")],
        ..Default::default()
    }));
    node.claim(Ok(vec![placed("e", false)]));
    let skipped_ms = ["b", "d", "elsewhere"].map(|track| (track.to_owned(), 1)).into();
    let history = ListenerHistory { promoted_ms: vec![1, 2], skipped_ms };
    let mut request = RankRequest { organic_depth: 3, ..candidates() }.with_history(&history);
    request.candidates.push(("e".into(), 0.6));
    let slate = client(&[&node]).slate(&request, 2, &HoldOut::default()).await;

    let (sent, claim) = node.seen(|seen| (seen.last_score.clone(), seen.claims[0].clone()));
    assert_eq!((sent.slate_length, sent.organic_depth, sent.promoted_recently), (2, 3, 2));
    assert_eq!(sent.skipped_track_ids, ["b", "d"]);
    assert_eq!((claim.quotes, claim.promoted_recently), (vec![b"e".to_vec()], 2));
    assert_eq!((ids(&slate.tracks), ids(&slate.displaced)), (vec!["e", "b"], vec!["a"]));
    assert!(slate.error.is_none());
}

#[tokio::test(start_paused = true)]
async fn too_many_and_faulty_candidates_are_ranked_and_the_node_gets_a_valid_list() {
    let node = Scripted::start().await;
    let long = "é".repeat(33);
    let mut request = RankRequest::new("anna", "radio", "SE", (0..600).map(|i| (format!("t{i}"), f64::from(i))));
    request.candidates.extend([
        (long.clone(), 700.0),
        (String::new(), 800.0),
        ("huge".into(), 2e6),
        ("n".into(), f64::NAN),
    ]);
    let slate = client(&[&node]).slate(&request, 4, &HoldOut::default()).await;
    assert_eq!(ids(&slate.tracks), ["huge", "", &long, "t599"]);

    let sent = node.seen(|seen| seen.last_score.clone());
    assert_eq!(sent.track_ids[..4], ["(faulty candidate 0)", "(faulty candidate 1)", "(faulty candidate 2)", "t599"]);
    assert_eq!(sent.relevances[..4], [1e6, 800.0, 700.0, 599.0]);
    assert_eq!((sent.track_ids.len(), sent.track_ids[499].as_str()), (500, "t103"));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_or_a_lost_claim_gives_the_plain_slate_and_does_not_stop_the_next_call() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    node.score(Err(Status::invalid_argument("market is required")));
    node.score(Ok(ScoreResponse { offers: vec![offer("c")], ..Default::default() }));
    node.claim(Err(Status::unavailable("the connection broke")));
    for is_transient in [Some(false), Some(true), None] {
        let slate = client.slate(&candidates(), 2, &HoldOut::default()).await;
        assert_eq!(
            (ids(&slate.tracks), slate.error.as_ref().map(CallError::transient)),
            (vec!["a", "b"], is_transient)
        );
    }
    assert_eq!(node.seen(|seen| seen.scores), 3);
}

#[tokio::test(start_paused = true)]
async fn during_an_outage_no_call_waits_and_a_probe_ends_it() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let request = candidates();
    let nobody = HoldOut::default();
    node.ignore_scores();
    assert!(client.promote(&request, 2, &nobody).await.unwrap_err().transient());
    // A timeout of zero passes only if the call is ready when it is first polled.
    let slate = timeout(Duration::ZERO, client.slate(&request, 2, &nobody)).await.unwrap();
    assert_eq!((ids(&slate.tracks), slate.error.is_some()), (vec!["a", "b"], true));

    node.answer_scores();
    let recovery = async {
        while client.promote(&request, 2, &nobody).await.is_err() {
            wait_a_moment().await;
        }
    };
    timeout(AMPLE, recovery).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_slate_of_slots_comes_from_the_node_or_is_finished_for_an_old_one() {
    let node = Scripted::start().await;
    let request = ScoreRequest { offers: false, slots: 1, slate_length: 3, ..(&candidates()).into() };
    let placements = vec![Placement { track_id: "d".into(), score: 0.1, ..Default::default() }];
    for (built, expected) in [(vec!["a".into(), "c".into(), "d".into()], "acd"), (vec![], "abd")] {
        node.score(Ok(ScoreResponse { placements: placements.clone(), slate: built, ..Default::default() }));
        assert_eq!(client(&[&node]).score(request.clone()).await.unwrap().slate.concat(), expected);
    }
}
