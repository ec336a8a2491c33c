//! Invariant 8: the history of a campaign adds up to its ledger, by day, by month and by every other dimension.

use andante_campaign::{
    book::Book,
    history::{Dimension, Spans, SpendHistory},
};
use andante_cluster::ShardId;

use super::{Found, Oracle};
use crate::world::World;

const LAST_DAY_OF_2199: u32 = 84_005;

/// Histories equal ledgers, also those of removed campaigns.
pub(super) struct Histories;

fn check(history: &SpendHistory) -> Found {
    let ledger = (history.campaign.settled_micros, history.campaign.counters.unwrap_or_default().billed);
    if let Some(opening) = &history.opening {
        return Err(format!(
            "{:?} is in its opening row, although the cluster has always kept histories",
            opening.tally
        ));
    }
    for dimension in Dimension::COMPLETE {
        let tallies: Vec<_> = match dimension {
            Dimension::Day => history.periods(dimension).map(|day| day.tally).collect(),
            _ => history.totals(dimension).into_iter().map(|(_, tally)| tally).collect(),
        };
        let sum = tallies.iter().fold((0, 0), |(micros, billed), tally| (micros + tally.micros, billed + tally.billed));
        if (sum.0.cast_unsigned(), sum.1.cast_unsigned()) != ledger {
            return Err(format!("its micros and billings are {sum:?} by {dimension:?}, but {ledger:?} in its ledger"));
        }
    }
    // A run begins at the newest feature level, so all months together and all time have every billing.
    let months = Spans::of_days(0..=LAST_DAY_OF_2199).expect("these are whole months");
    for part in [months, Spans::ALL_TIME].iter().flat_map(|spans| history.parts(spans)) {
        let listeners = part.audience.figures().listeners;
        let streams: i64 = history.tracks_in(&part).iter().map(|(_, tally)| tally.streams).sum();
        if !part.unrecorded.is_empty() || streams > 0 && listeners == 0 {
            return Err(format!("its periods lack {:?}, and have {listeners} listeners", part.unrecorded));
        }
    }
    Ok(())
}

fn check_all(node: usize, shard: ShardId, book: &Book) -> Found {
    book.histories_after(&[], "", usize::MAX).0.iter().try_for_each(|stored| {
        check(&stored.read().0).map_err(|what| format!("node-{}, {shard}, {}: {what}", node + 1, stored.name))
    })
}

impl Oracle for Histories {
    fn name(&self) -> &'static str {
        "histories"
    }

    fn restored(&mut self, node: usize, shard: ShardId, book: &Book) -> Found {
        check_all(node, shard, book)
    }

    fn audit(&mut self, world: &World) -> Found {
        world.replicas().into_iter().try_for_each(|(position, shard)| check_all(position, shard.id, &shard.book()))
    }
}
