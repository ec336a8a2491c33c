//! Measures how full the tables are that refuse new entries at their limit.
//!
//! A new table either evicts, or gets a row here and a remedy under "A size limit is near" in the page on troubleshooting.

use andante_api::v1::Remark;
use andante_base::{access::Access, blocked, finding::Kind, surface_list};
use andante_campaign::{
    book::Book,
    limits::{ACCOUNTS_PER_SHARD_MAX, ADJUSTMENTS_MAX, CAMPAIGNS_PER_SHARD_MAX, FEED_READERS_MAX, HISTORY_KEPT_MS},
};
use andante_cluster::directory::MAX_NODES;
use andante_router::{Router, topology::Topology};
use andante_rules::register;

/// The status names a table above this share of its limit.
const NEARLY_FULL: f64 = 0.8;

/// The name of each table, and the share of its limit that it takes. Of a table that every shard has, the fullest replica
/// on this node counts.
pub(super) fn fills(
    topology: &Topology,
    router: &Router,
    access: &Access,
    max_campaigns: u64,
) -> [(&'static str, f64); 14] {
    let directory = topology.host.directory().borrow().clone();
    let now_ms = topology.clock.agreed_ms();
    let share = |count: usize, max: usize| count as f64 / max as f64;
    let fullest = |count: fn(&Book) -> usize, max| {
        share(topology.shards.iter().map(|shard| count(&shard.book())).max().unwrap_or(0), max)
    };
    let [operator_tokens, access_tokens] = access.fill(now_ms);
    let [blocked_tracks, owner_blocks, suspensions] = blocked::fill(&directory);
    let owners = fullest(Book::account_count, ACCOUNTS_PER_SHARD_MAX);
    let surfaces = surface_list::names(&directory).taken(surface_list::day(now_ms));
    [
        ("access_tokens", access_tokens),
        ("adjustments", fullest(recent_adjustments, ADJUSTMENTS_MAX)),
        ("blocked_tracks", blocked_tracks),
        ("campaigns", share(topology.catalog.campaigns(), max_campaigns as usize)),
        ("feed_readers", fullest(|book| book.backlog().readers.len(), FEED_READERS_MAX)),
        ("forecast_rows", router.counters.fill()),
        ("nodes", share(directory.members().count(), MAX_NODES)),
        ("operator_tokens", operator_tokens),
        ("owner_blocks", owner_blocks),
        ("owners", owners),
        ("shard_campaigns", fullest(Book::len, CAMPAIGNS_PER_SHARD_MAX)),
        ("surfaces", share(surfaces, surface_list::SLOTS)),
        ("suspensions", suspensions),
        ("tracks", fullest(Book::registered_tracks, register::shard_tracks_max(topology.shards.count()) as usize)),
    ]
}

/// The findings about the tables that are nearly full. Their texts are the same on every node.
pub(super) fn findings(fills: &[(&'static str, f64)]) -> Vec<Remark> {
    let finding = |(table, _): &(&str, f64)| {
        let text = format!(
            "the table `{table}` is more than {:.0} % full, and takes no new entries at its limit. The page on troubleshooting has \
             its remedy",
            100.0 * NEARLY_FULL
        );
        Kind::LimitNear.remark(text, "")
    };
    fills.iter().filter(|(_, share)| *share > NEARLY_FULL).map(finding).collect()
}

/// The adjustments that a new one cannot replace yet.
fn recent_adjustments(book: &Book) -> usize {
    let adjustments = book.journal().adjustments;
    adjustments.iter().filter(|adjustment| adjustment.at_ms + HISTORY_KEPT_MS > book.shard_time_ms()).count()
}
