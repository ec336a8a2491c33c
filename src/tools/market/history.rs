//! Gives the cluster of a market with shocks a past, in which it has learned how the service usually reports.

use andante_actor::cell::{OptInAccess, ScoreQuery};
use andante_campaign::proto::Spec;

use super::{
    DAY_MS, Shocks,
    cluster::{Cluster, Placed},
    visit::Candidate,
    world::World,
};

/// The earlier campaign makes this many placements in this time.
const PLACEMENTS: u64 = 900;
const LENGTH_MS: u64 = 9 * DAY_MS;
/// The time in which a claim gets an allowance.
const GRANT_MS: u64 = 500;

/// The campaign that ends when the market begins, if the market has one.
pub(super) fn campaign(world: &World) -> Option<Spec> {
    world.options.shocks.as_ref().filter(|shocks| !shocks.is_new_cluster)?;
    let like = &world.campaigns[0].spec;
    Some(Spec {
        name: "market-earlier".into(),
        start_ms: world.start_ms - LENGTH_MS,
        end_ms: world.start_ms,
        budget_micros: 10 * PLACEMENTS * like.price_micros,
        daily_cap_micros: 0,
        ..like.clone()
    })
}

/// Plays that campaign, which has this position in the cluster.
pub(super) fn play(world: &World, cluster: &mut Cluster, campaign: usize) {
    let usual = Shocks { stall: None, ..world.options.shocks.clone().unwrap_or_default() };
    for number in 0..PLACEMENTS {
        let placed_ms = number * LENGTH_MS / PLACEMENTS;
        let issued_ms = world.start_ms - LENGTH_MS + placed_ms;
        let token = [issued_ms, issued_ms + GRANT_MS].into_iter().find_map(|now_ms| {
            cluster.advance(now_ms);
            cluster.claim(0, campaign, &query(now_ms)).ok()
        });
        let fate = world.usual_fate(number, Candidate { track: 0, relevance: 1.0, stream_chance: 1.0 });
        if let Some((token, fate)) = token.zip(fate) {
            let fate = usual.disturb(world.options.seed, placed_ms, 0, fate);
            let placed = Placed { listener: 0, has_history: false, campaign, token, track: 0, surface: 0, issued_ms };
            cluster.report_at(issued_ms + fate.delay_ms, placed, fate);
        }
    }
}

fn query(now_ms: u64) -> ScoreQuery<'static> {
    ScoreQuery {
        now_ms,
        monotonic_ms: now_ms,
        listener: 0,
        surface: 0,
        market: *b"GB",
        is_dry_run: false,
        typical_relevance: 1.0,
        history: None,
        skip_margin: 1.0,
        opt_ins: OptInAccess::NoLimit,
        seed: 0,
    }
}
