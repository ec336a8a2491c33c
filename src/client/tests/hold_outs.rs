//! The hold-out group, and what its requests say.

use andante_api::v1::{BuildSlateRequest, BuildSlateResponse, Placement};
use andante_client::{HoldOut, RankRequest};

use crate::{client, scripted::Scripted, slates::candidates};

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
fn a_share_of_zero_holds_out_nobody_and_a_share_out_of_range_is_named() {
    assert!(!HoldOut::new(0.0, "spring").unwrap().contains("anna"));
    for share in [-0.1, 1.0, 10.0, f64::NAN] {
        let error = HoldOut::new(share, "").unwrap_err().to_string();
        assert!(error.contains("at least 0 and below 1") && error.ends_with(&share.to_string()), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn both_groups_make_the_same_request_and_only_one_gets_hold_outs() {
    let hold_out = HoldOut::new(0.5, "").unwrap();
    let node = Scripted::start().await;
    for is_held_out in [false, true] {
        let mut listeners = (0..).map(|number| format!("listener-{number}"));
        let listener_id = listeners.find(|listener| hold_out.contains(listener) == is_held_out).unwrap();
        let held_out = vec![Placement { hold_out: true, ..Default::default() }; usize::from(is_held_out)];
        node.slate(Ok(BuildSlateResponse { held_out: held_out.clone(), ..Default::default() }));
        let slate = client(&[&node]).build_slate(&RankRequest { listener_id, ..candidates() }, 2, &hold_out).await;
        assert_eq!(slate.held_out, held_out);
    }
    let [promoted, held_out] = node.seen(|seen| [seen.slates[0].clone(), seen.slates[1].clone()]);
    assert_eq!((promoted.hold_out_share, promoted.hold_out), (0.5, Some(false)));
    let listener_id = held_out.listener_id.clone();
    assert_eq!(held_out, BuildSlateRequest { listener_id, hold_out: Some(true), ..promoted });
}
