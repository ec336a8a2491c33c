//! What a history keeps, and which requests carry it.

use andante_api::v1::{Placement, PromotionHistory};
use andante_client::{History, HoldOut, RankRequest, RankedTrack, Scores, Slate};

use crate::{client, scripted::Scripted, slates::candidates};

const NOW_MS: u64 = 1_800_000_000_000;
const DAY_MS: u64 = 86_400_000;
/// The Python tests have the same text.
const STORED: &str = r#"{"campaigns":["spring","summer"],"times_ms":[1800000000000,1800000000000],"token_hashes":[3398926610,1042540566],"recent_from_ms":0,"skipped_ms":{"d":1800000000000}}"#;

/// A slate with a placement of the first campaign, whose token is `a`, and a hold-out of the second, whose token is `b`.
fn slate(promoted: &str, held_out: &str) -> Slate {
    let placement = |campaign: &str, token: &str| Placement {
        campaign: campaign.into(),
        token: token.into(),
        ..Default::default()
    };
    let mut slate = Slate::default();
    slate.tracks.push(RankedTrack { placement: Some(placement(promoted, "a")), ..Default::default() });
    slate.held_out.push(placement(held_out, "b"));
    slate
}

#[test]
fn a_history_keeps_what_the_caps_need_and_drops_what_was_not_used() {
    let mut history = History::default();
    history.record(&slate("spring", "summer"), NOW_MS).unwrap();
    history.record_skip("d", NOW_MS).unwrap();
    assert_eq!(history.to_json(), STORED);
    assert_eq!(history.promoted_recently(), 2);

    history.forget(NOW_MS + 1, NOW_MS + 1);
    assert_eq!((history.promoted_recently(), history.skipped_track_ids().len()), (0, 0));
    assert_eq!(history.to_message().campaigns, ["spring", "summer"]);
    assert_eq!(History::from_json(&history.to_json()).as_ref(), Ok(&history));

    history.record_not_used(b"a");
    history.record_not_used(b"a");
    history.record(&slate("x", "y"), NOW_MS + 7 * DAY_MS).unwrap();
    assert_eq!(history.to_message().campaigns, ["summer", "x", "y"]);
    history.record(&slate("x", "y"), NOW_MS + 7 * DAY_MS + 1).unwrap();
    assert_eq!(history.to_message().campaigns, ["x", "y", "x", "y"]);
}

#[test]
fn an_unused_placement_stays_if_it_counts_for_lift() {
    for (flags, kept) in [(0, &["summer"][..]), (4, &["spring", "summer"])] {
        let mut token = vec![3; 64];
        token[47] = flags;
        let mut slate = slate("spring", "summer");
        slate.tracks[0].placement.as_mut().unwrap().token = token.clone();
        let mut history = History::default();
        history.record(&slate, NOW_MS).unwrap();
        history.record_not_used(&token);
        assert_eq!(history.to_message().campaigns, kept);
    }
}

#[test]
fn a_full_history_drops_its_oldest_promotions() {
    let mut history = History::default();
    for later_ms in (0..1_010).rev() {
        history.record(&slate("x", "y"), NOW_MS + later_ms).unwrap();
    }
    let times_ms = history.to_message().times_ms;
    assert_eq!((times_ms.len(), times_ms[0]), (2_000, NOW_MS + 10));
}

#[test]
fn bad_entries_are_refused_when_they_are_added_or_loaded() {
    let mut history = History::default();
    assert!(history.record(&slate("x", "y"), NOW_MS / 1_000).is_err());
    assert!(history.record(&slate("x", ""), NOW_MS).is_err());
    assert!(history.record_skip("t", NOW_MS * 1_000).is_err());
    assert_eq!(history, History::default());
    for (text, cause) in [
        ("{}".to_owned(), "missing field `skipped_ms`"),
        (r#"{"promoted_ms":[5],"skipped_ms":{}}"#.to_owned(), "5 is not a time"),
        (STORED[..40].to_owned(), "EOF"),
        (STORED.replace("[1800000000000,", "[1800000000,"), "1800000000 is not a time"),
        (STORED.replace("[1800000000000,", "["), "the same length"),
        (STORED.replace("spring", ""), "not the name of a campaign"),
    ] {
        let error = History::from_json(&text).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_history_reads_what_a_listener_history_has_stored() {
    let stored = r#"{"promoted_ms":[1800000000000,1800000000001],"skipped_ms":{"d":1800000000000}}"#;
    let mut history = History::from_json(stored).unwrap();
    assert_eq!((history.promoted_recently(), history.skipped_track_ids().concat()), (2, "d".into()));
    assert_eq!(History::from_json(&history.to_json()).as_ref(), Ok(&history));
    history.record(&slate("x", "y"), NOW_MS + 7 * DAY_MS + 1).unwrap();
    assert_eq!(history.promoted_recently(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_empty_history_differs_from_none() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let nobody = HoldOut::default();
    client.with_history(&History::default()).build_slate(&candidates(), 2, &nobody).await;
    client.build_slate(&candidates(), 2, &nobody).await;
    let sent: Vec<_> = node.seen(|seen| seen.slates.iter().map(|slate| slate.history.clone()).collect());
    assert_eq!(sent, [Some(PromotionHistory { keeps_measured: true, ..Default::default() }), None]);
}

#[tokio::test(start_paused = true)]
async fn every_request_carries_the_history() {
    let node = Scripted::start().await;
    let client = client(&[&node]);
    let history = History::from_json(STORED).unwrap();
    let expected = (Some(history.to_message()), 2);
    let calls = client.with_history(&history);
    let request = RankRequest { skipped_track_ids: vec!["a".into()], ..candidates() };
    let nobody = HoldOut::default();

    calls.build_slate(&request, 2, &nobody).await;
    calls.build_own_slate(&request, 2, &[], &nobody).await;
    calls.build_scored_slate(&request, |_: &Scores| vec!["b".to_owned()], &[], &nobody).await;

    let mut slates = node.seen(|seen| seen.slates.clone());
    slates.extend(node.seen(|seen| seen.last_score.slate.clone()));
    slates.extend(node.seen(|seen| seen.finishes[0].slate.clone()));
    assert_eq!(slates.len(), 4);
    for sent in slates {
        assert_eq!(sent.skipped_track_ids, ["a", "d"]);
        assert_eq!((sent.history, sent.promoted_recently), expected);
    }
}
