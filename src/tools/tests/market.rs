//! Simulates a market with one campaign. Larger markets need optimised code, so their tests are in `tests/system`.

use andante_tools::market::{Options, run};

#[test]
fn the_only_campaign_of_a_market_gains_exactly_what_it_pays_for() {
    let options = Options { campaigns: 1, requests: 1_000, slate_length: 10, ..Options::default() };
    let booking_gain_share = run(&options).unwrap().allocation.booking_gain_share.expect("it has placements");
    assert!((booking_gain_share - 1.0).abs() < 1e-6, "{booking_gain_share}");
}
