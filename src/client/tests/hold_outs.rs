//! The hold-out group, and how its claims are made.

use andante_api::v1::{ClaimRequest, ClaimResult, ClaimStatus, Placement, ScoreResponse};
use andante_client::{ClaimOptions, HoldOut, RankRequest};

use crate::{
    client,
    offers::{candidates, offer, order},
    scripted::Scripted,
};

/// The Python and Java tests read the same file. A listener is held out by every share above their point.
const POINTS: &str = include_str!("hold_outs.tsv");

#[test]
fn a_listener_has_the_same_point_in_every_language() {
    assert_eq!(POINTS.lines().count(), 10);
    for line in POINTS.lines().skip(1) {
        let [listener, salt, point] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let point: f64 = point.parse().unwrap();
        let is_held_out = |share| HoldOut::new(share, salt).unwrap().contains(listener);
        assert_eq!([point, point.next_up()].map(is_held_out), [false, true], "{line}");
    }
}

#[test]
fn each_salt_holds_out_its_own_share_of_the_listeners() {
    let [spring, autumn] = ["spring", "autumn"].map(|salt| HoldOut::new(0.1, salt).unwrap());
    let listeners = (0..20_000).map(|number| format!("listener-{number}"));
    let held_out: Vec<String> = listeners.filter(|listener| spring.contains(listener)).collect();
    let in_both = held_out.iter().filter(|listener| autumn.contains(listener)).count();
    // Both ranges are three standard deviations wide on each side.
    assert!((1_873..=2_127).contains(&held_out.len()), "{}", held_out.len());
    assert!((158..=242).contains(&in_both), "{in_both}");
}

#[test]
fn a_share_of_zero_measures_nothing_and_a_share_out_of_range_is_named() {
    assert_eq!(HoldOut::new(0.0, "spring").unwrap().claim_options("anna"), ClaimOptions::default());
    for share in [-0.1, 1.0, 10.0, f64::NAN] {
        let error = HoldOut::new(share, "").unwrap_err().to_string();
        assert!(error.contains("at least 0 and below 1") && error.ends_with(&share.to_string()), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn both_groups_make_the_same_claim_and_only_one_gets_the_lift() {
    let hold_out = HoldOut::new(0.5, "").unwrap();
    for (is_held_out, expected_order, expected_hold_outs) in [(false, "dabc", ""), (true, "abcd", "d")] {
        let mut listeners = (0..).map(|number| format!("listener-{number}"));
        let listener_id = listeners.find(|listener| hold_out.contains(listener) == is_held_out).unwrap();
        let node = Scripted::start().await;
        node.score(Ok(ScoreResponse { offers: vec![offer("c"), offer("d")], ..Default::default() }));
        let placement = Placement { track_id: "d".into(), hold_out: is_held_out, ..Default::default() };
        node.claim(Ok(vec![
            ClaimResult { status: ClaimStatus::FrequencyCap.into(), ..Default::default() },
            ClaimResult { status: ClaimStatus::Placed.into(), placement: Some(placement), ..Default::default() },
        ]));
        let client = client(&[&node]);
        let options = ClaimOptions { slate_size: 2, ..hold_out.claim_options(&listener_id) };
        let mut ranking = client.rank(&RankRequest { listener_id, ..candidates() }).await.unwrap();
        ranking.apply_claims(client.claim_offers(&[offer("c"), offer("d")], options).await.unwrap());

        let quotes = vec!["c".into(), "d".into()];
        let claim =
            ClaimRequest { quotes, slate_size: 2, measures_lift: true, hold_out_share: 0.5, ..Default::default() };
        assert_eq!(node.seen(|seen| seen.claims.clone()), [ClaimRequest { hold_out: is_held_out, ..claim }]);
        assert_eq!(order(&ranking), expected_order);
        let hold_outs: String = ranking.held_out().map(|placement| placement.track_id.as_str()).collect();
        assert_eq!(hold_outs, expected_hold_outs);
    }
}
