//! A cluster whose clocks are all wrong.

use std::sync::Arc;

use andante_campaign::day::DAY_MS;
use andante_server::settings::Settings;
use andante_testkit::trio::{NODES, Trio};

use super::fixture::MovedClock;

#[tokio::test(flavor = "multi_thread")]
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
