//! A cluster whose clocks are all wrong.

use std::sync::Arc;

use andante_base::settings::Settings;
use andante_campaign::day::DAY_MS;
use andante_testkit::trio::{NODES, Trio};

use super::fixture::{Fixture, MovedClock};

#[tokio::test(start_paused = true)]
async fn nodes_that_join_do_not_count_a_jump_of_all_clocks_until_an_operator_confirms_it() {
    let clock = Arc::new(MovedClock::default());
    let mut trio = Trio::with_clock(1, Settings::default(), clock.clone()).await;
    let verified_ms = |trio: &Trio, i| trio.node(i).clock().verified_ms();
    trio.until("all know the time", |trio| (0..NODES).all(|i| verified_ms(trio, i).is_some())).await;
    let tomorrow_ms = trio.node(0).now_ms() + DAY_MS;
    clock.step(165 * DAY_MS);
    let new = [trio.add().await, trio.add_serve_only().await];
    for i in new {
        trio.until("the new node knows the time", |trio| verified_ms(trio, i).is_some()).await;
        assert!(verified_ms(&trio, i) < Some(tomorrow_ms));
    }
    trio.node(0).confirm_clock(trio.node(0).wall_ms()).await.expect("confirms");
    trio.until("the jump counts", |trio| new.iter().all(|i| verified_ms(trio, *i) > Some(tomorrow_ms))).await;
}

#[tokio::test(start_paused = true)]
async fn the_status_asks_to_confirm_the_time_after_an_outage_of_the_whole_cluster() {
    async fn notes(fixture: &Fixture) -> Vec<String> {
        let status = fixture.node.cluster_status(fixture.deadline()).await;
        let about_time = status.notes.into_iter().filter(|note| note.command == "andante server confirm-clock");
        about_time.map(|note| note.text).collect()
    }
    let fixture = Fixture::start().await;
    assert!(notes(&fixture).await.is_empty());

    // The extra minute keeps the rounding of milliseconds from changing the hours.
    fixture.clock.step(10 * DAY_MS + 60_000);
    let fixture = fixture.restart().await;
    let said = notes(&fixture).await;
    assert!(matches!(&said[..], [note] if note.contains("was down for 240 hours")), "{said:?}");

    fixture.node.confirm_clock(fixture.node.wall_ms()).await.expect("confirms");
    assert!(notes(&fixture).await.is_empty());
    assert!(notes(&fixture.crash().await).await.is_empty(), "the confirmation outlasts a crash");
}
