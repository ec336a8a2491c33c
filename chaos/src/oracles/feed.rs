//! The feed tells each reader everything that happened to money, once and in order, or else that there is a gap. The
//! rows add up to every ledger, and all readers get the same row at the same position. Rows are lost only if they have
//! left a full backlog, and only in a run that can destroy the files of every replica that has them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use andante_api::v1::{self, FeedRowKind as Kind};
use andante_campaign::{
    book::Book,
    proto::{OutcomeStatus, command::Kind as Command, feed_command::Action},
    token::campaign_key,
};
use andante_cluster::ShardId;

use super::{Found, Oracle, bills, money, windows::Windows};
use crate::{
    events::{Applied, ClientEvent, NodeEvent, TokenId},
    markers::Markers,
    plan::Plan,
    workloads::feed::READERS,
    world::{World, client::Stage},
};

/// A backlog is stored and dropped in records of less than this size.
const RECORD_BYTES: u64 = 4_096;

/// A billing, a reversal or an unfunded play that a shard has applied.
struct Event {
    /// The log index of its command.
    index: u64,
    /// The positions of all rows of that command.
    positions: Range<u64>,
    amount_micros: i64,
    is_late: bool,
}

/// What is known about the feed of one shard.
#[derive(Default)]
struct ShardFeed {
    next_position: u64,
    /// The readers must have all rows before this position. The cluster closes months in the background, so it may add rows
    /// of accounts during or after their last read.
    owed_until: u64,
    /// The next position when the backlog was last full. No later row may be lost.
    full_until: u64,
    /// The rows before this position have left the backlog.
    first_position: u64,
    events: BTreeMap<(Kind, TokenId), Event>,
    /// The log index and the position at which each reader was created.
    created: BTreeMap<String, (u64, u64)>,
    /// The rows that any reader has received, by position.
    rows: BTreeMap<u64, v1::FeedRow>,
}

impl ShardFeed {
    /// Checks that a reader has received everything since its creation, except for what its gaps cover.
    fn check_whole(&self, (index, start): (u64, u64), received: &Received) -> Found {
        if received.covered.start != start || !(self.owed_until..=self.next_position).contains(&received.covered.end) {
            return Err(format!("it has read {:?} instead of {start}..{}", received.covered, self.owed_until));
        }
        let mut events =
            self.events.iter().filter(|(key, event)| event.index > index && !received.events.contains(key));
        if let Some((key, event)) = events.find(|(_, event)| !received.may_miss(&event.positions)) {
            return Err(format!("it got neither a row nor a gap for {key:?} of index {}", event.index));
        }
        let mut changes = self.rows.range(start..).filter(|(_, row)| row.kind() == Kind::Change);
        let is_missing = |at: u64| !received.positions.contains(&at) && !received.may_miss(&(at..at + 1));
        match changes.find(|(position, _)| is_missing(**position)) {
            Some((_, row)) => Err(format!("it got neither a row nor a gap for {row:?}")),
            None => Ok(()),
        }
    }
}

/// What one reader has received from one shard.
#[derive(Default)]
struct Received {
    /// The positions that its messages have covered.
    covered: Range<u64>,
    /// The positions of its rows.
    positions: BTreeSet<u64>,
    gaps: Vec<Range<u64>>,
    events: BTreeSet<(Kind, TokenId)>,
    /// The position and the running totals of each campaign's latest row, by key and incarnation.
    totals: BTreeMap<(u64, u32), (u64, Totals)>,
}

/// The settled and the credited micros of a campaign.
type Totals = (u64, u64);

impl Received {
    /// The campaign's totals by the rows so far. It is `None` if a gap has come since the campaign's latest row.
    fn totals(&self, campaign: (u64, u32)) -> Option<Totals> {
        let (position, totals) = self.totals.get(&campaign).copied().unwrap_or_default();
        self.gaps.last().is_none_or(|gap| gap.end <= position).then_some(totals)
    }

    /// Checks that a row's amount is the difference between its running totals and those of the previous row.
    fn add_up(&mut self, row: &v1::FeedRow) -> Found {
        let campaign = (campaign_key(&row.campaign), row.incarnation);
        let after = (row.settled_micros, row.credited_micros);
        let before = self.totals(campaign);
        self.totals.insert(campaign, (row.position, after));
        let owed = |(settled, credited): Totals| settled.cast_signed() - credited.cast_signed();
        match before {
            Some(before) if owed(before) + row.amount_micros != owed(after) => {
                Err(format!("the totals were {before:?} before {row:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Whether a gap touches these positions.
    fn may_miss(&self, positions: &Range<u64>) -> bool {
        self.gaps.iter().any(|gap| gap.start < positions.end && positions.start < gap.end)
    }
}

/// Compares what readers receive with what the shards have applied.
pub(super) struct Feed {
    markers: Arc<Markers>,
    has_readers: bool,
    /// Whether the readers are about to make their last read, or have made it.
    is_finished: bool,
    windows: Windows,
    shards: BTreeMap<ShardId, ShardFeed>,
    received: BTreeMap<(ShardId, &'static str), Received>,
    /// Applied commands may then be lost, so only the rows themselves are checked.
    is_majority_lost: bool,
    /// Whether the run can destroy the last copy of a row on disk.
    may_lose_files: bool,
}

/// Whether a plan can destroy the last copy of a row on disk, even if no node loses its data.
fn may_lose_files(plan: &Plan) -> bool {
    // A full disk removes its files, and a wrong clock can let them expire.
    let removes_files = plan.schedule.iter().any(|it| ["disk-full", "clock-wrong-at-start"].contains(&&*it.fault));
    // A move does not wait for a node that is unreachable.
    let can_move_shards = plan.load.operations || plan.nodes > 3;
    let may_leave_files_behind = can_move_shards && !plan.schedule.is_empty();
    // Replicas do not share their rows before the upgrade is finished.
    removes_files || may_leave_files_behind || plan.upgrade.is_some()
}

impl Feed {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let (windows, shards, received) = Default::default();
        let has_readers = plan.load.feed_limit_bytes > 0;
        Self {
            markers,
            has_readers,
            is_finished: false,
            windows,
            shards,
            received,
            is_majority_lost: false,
            may_lose_files: may_lose_files(plan),
        }
    }

    fn read(&mut self, id: (ShardId, &'static str), asked: Option<u64>, message: &v1::ReadFeedResponse) -> Found {
        let from = message.from_position;
        let until = message.cursor.as_ref().map_or(0, |cursor| cursor.position);
        let received =
            self.received.entry(id).or_insert_with(|| Received { covered: from..from, ..Received::default() });
        let next = received.covered.end;
        let is_lost = self.is_majority_lost;
        if from > next || until < from || asked.is_some_and(|asked| from < asked && !is_lost) {
            return Err(format!("it asked for {asked:?} and had read up to {next}, but got {from}..{until}"));
        }
        received.covered.end = next.max(until);
        let mut lowest = from;
        for row in &message.rows {
            let end = if row.kind() == Kind::Gap { row.until_position } else { row.position + 1 };
            if row.position < lowest || end <= row.position || end > until || row.shard != id.0.0 {
                return Err(format!("{row:?} is not within {lowest}..{until}"));
            }
            lowest = end;
            if row.kind() == Kind::Gap {
                self.gap(id, row.position.max(next)..end)?;
            } else {
                self.row(id, row, row.position < next)?;
            }
        }
        Ok(())
    }

    /// The range is empty if the reader had read all its rows before.
    fn gap(&mut self, id: (ShardId, &'static str), gap: Range<u64>) -> Found {
        if gap.end > self.shards.entry(id.0).or_default().full_until && !self.is_majority_lost {
            return Err(format!("the rows {gap:?} are lost, although the backlog had room for them"));
        }
        if !self.may_lose_files && !self.is_majority_lost {
            return Err(format!("the rows {gap:?} are lost, although a replica must have them on disk"));
        }
        if !gap.is_empty() {
            self.markers.hit("feed-gap-told");
            self.received.entry(id).or_default().gaps.push(gap);
        }
        Ok(())
    }

    fn row(&mut self, id: (ShardId, &'static str), row: &v1::FeedRow, is_repeated: bool) -> Found {
        let shard = self.shards.entry(id.0).or_default();
        let received = self.received.entry(id).or_default();
        let first = shard.rows.entry(row.position).or_insert_with(|| row.clone());
        if first != row {
            return Err(format!("it got {row:?}, but that position was read as {first:?} before"));
        }
        if is_repeated {
            self.markers.hit("feed-row-read-again");
            return Ok(());
        }
        received.positions.insert(row.position);
        received.add_up(row)?;
        if row.position < shard.first_position {
            self.markers.hit("feed-row-read-after-backlog");
        }
        if row.kind() == Kind::Opening {
            self.markers.hit("feed-opening-row-read");
        }
        if self.is_majority_lost || !matches!(row.kind(), Kind::Billing | Kind::Reversal | Kind::Unfunded) {
            return Ok(());
        }
        let v1::FeedRow { incarnation, allowance: number, sequence, .. } = *row;
        let key = (row.kind(), TokenId { campaign: campaign_key(&row.campaign), incarnation, number, sequence });
        let is_this_row = |event: &Event| {
            event.positions.contains(&row.position)
                && (event.amount_micros, event.is_late) == (row.amount_micros, row.late)
        };
        if !shard.events.get(&key).is_some_and(is_this_row) {
            return Err(format!("it got {row:?}, but the shard has applied no such event at that position"));
        }
        if !received.events.insert(key) {
            return Err(format!("it got a second row for one event: {row:?}"));
        }
        Ok(())
    }

    /// Checks a reader's totals against the ledgers, also those of removed campaigns.
    fn check_ledgers(&self, book: &Book, received: &Received) -> Found {
        for stored in book.histories_after(&[], "", usize::MAX).0 {
            let campaign = stored.read().0.campaign;
            let spec = campaign.spec.unwrap_or_default();
            let credited_micros = campaign.counters.unwrap_or_default().credited_micros;
            let ledger = (money(&spec, campaign.settled_micros), money(&spec, credited_micros));
            if let Some(totals) = received.totals((campaign.key, campaign.incarnation)).filter(|read| *read != ledger) {
                return Err(format!("its rows of {} add up to {totals:?}, but the ledger has {ledger:?}", stored.name));
            }
        }
        if received.gaps.is_empty() && !received.events.is_empty() {
            self.markers.hit("feed-reconciled-without-gap");
        }
        Ok(())
    }
}

impl Oracle for Feed {
    fn name(&self) -> &'static str {
        "feed"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first || !self.has_readers || self.is_majority_lost {
            return Ok(());
        }
        self.windows.applied(applied);
        let shard = self.shards.entry(applied.shard).or_default();
        let backlog = applied.book.backlog();
        let index = applied.index;
        let positions = shard.next_position..backlog.next_position;
        shard.next_position = positions.end;
        shard.first_position = backlog.first_position;
        if !(positions.is_empty() || self.is_finished && matches!(applied.command.kind, Some(Command::Account(_)))) {
            shard.owed_until = positions.end;
        }
        if backlog.bytes + RECORD_BYTES >= backlog.limit_bytes {
            shard.full_until = positions.end;
        }
        if backlog.bytes > backlog.limit_bytes + RECORD_BYTES {
            return Err(format!("{}: a backlog of {} bytes exceeds its limit", applied.shard, backlog.bytes));
        }
        if let Some(Command::Feed(command)) = &applied.command.kind
            && matches!(command.action, Some(Action::Create(_)))
            && applied.reply.reader.is_some()
        {
            shard.created.entry(command.reader.clone()).or_insert((index, positions.start));
        }
        for (outcome, status) in applied.outcomes() {
            let token = TokenId::from(outcome);
            let price_micros = self.windows.terms(token).map_or(0, |terms| terms.cost_micros.cast_signed());
            let (kind, amount_micros) = match status {
                _ if bills(status) => (Kind::Billing, price_micros),
                OutcomeStatus::Reversed => (Kind::Reversal, -price_micros),
                OutcomeStatus::Unfunded => (Kind::Unfunded, 0),
                _ => continue,
            };
            let is_late = matches!(status, OutcomeStatus::BilledLate | OutcomeStatus::Unfunded);
            shard.events.insert((kind, token), Event { index, positions: positions.clone(), amount_micros, is_late });
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        let ClientEvent::FeedRead { reader, asked, message } = *event else { return Ok(()) };
        let shard = ShardId(message.cursor.as_ref().map_or(0, |cursor| cursor.shard));
        self.read((shard, reader), asked, message).map_err(|what| format!("{shard}, reader {reader}: {what}"))
    }

    fn node_event(&mut self, _node: usize, event: &NodeEvent) -> Found {
        self.may_lose_files |= matches!(event, NodeEvent::DiskLost | NodeEvent::Removed);
        Ok(())
    }

    fn tick(&mut self, world: &World) -> Found {
        self.is_finished = world.stage.now() == Stage::Finished;
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        self.is_majority_lost = true;
        true
    }

    fn audit(&mut self, world: &World) -> Found {
        if !self.has_readers || self.is_majority_lost {
            return Ok(());
        }
        // The oracle `digests` compares the replicas, so one of each shard is enough.
        let replicas: BTreeMap<_, _> = world.replicas().into_iter().map(|(_, replica)| (replica.id, replica)).collect();
        for (id, replica) in replicas {
            let book = replica.book();
            let shard = &self.shards[&id];
            let mut is_all_read = true;
            for reader in READERS.map(|habits| habits.name) {
                let (Some(created), Some(received)) = (shard.created.get(reader), self.received.get(&(id, reader)))
                else {
                    return Err(format!("{id}: the reader {reader} was not created or has received no message"));
                };
                is_all_read &= received.covered.end == shard.next_position;
                let checked = shard.check_whole(*created, received).and_then(|()| self.check_ledgers(&book, received));
                checked.map_err(|what| format!("{id}, reader {reader}: {what}"))?;
            }
            if is_all_read && book.backlog().bytes > 0 {
                return Err(format!("{id} keeps rows that all readers have acknowledged"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opening(position: u64, amount_micros: i64, settled_micros: u64) -> v1::FeedRow {
        v1::FeedRow { position, kind: Kind::Opening.into(), amount_micros, settled_micros, ..Default::default() }
    }

    fn gap(position: u64, until_position: u64) -> v1::FeedRow {
        v1::FeedRow { position, kind: Kind::Gap.into(), until_position, ..Default::default() }
    }

    /// A reader that has read 10 micros at position 0 gets this message. The backlog was full until position 3.
    fn verdict(positions: Range<u64>, rows: &[v1::FeedRow]) -> Found {
        verdict_if(true, positions, rows)
    }

    fn verdict_if(may_lose_files: bool, positions: Range<u64>, rows: &[v1::FeedRow]) -> Found {
        let mut oracle = Feed { may_lose_files, ..Feed::new(&Plan::draw(1), Arc::default()) };
        oracle.shards.entry(ShardId(0)).or_default().full_until = 3;
        let mut read = |positions: Range<u64>, rows: &[v1::FeedRow]| {
            let cursor = Some(v1::FeedCursor { position: positions.end, ..Default::default() });
            let rows = rows.to_vec();
            let from_position = positions.start;
            oracle.read(
                (ShardId(0), "audit"),
                None,
                &v1::ReadFeedResponse { rows, cursor, from_position, caught_up: true },
            )
        };
        read(0..1, &[opening(0, 10, 10)])?;
        read(positions, rows)
    }

    #[test]
    fn only_a_gap_in_a_full_backlog_explains_missing_positions_or_money() {
        assert_eq!(verdict(1..2, &[opening(1, 5, 15)]), Ok(()));
        assert_eq!(verdict(1..4, &[gap(1, 3), opening(3, 5, 40)]), Ok(()));
        assert!(verdict(1..2, &[opening(1, 5, 40)]).is_err());
        assert!(verdict(3..4, &[opening(3, 5, 15)]).is_err());
        assert!(verdict(1..4, &[gap(1, 4)]).is_err());
        assert!(verdict_if(false, 1..4, &[gap(1, 3), opening(3, 5, 40)]).is_err());
    }

    #[test]
    fn a_row_can_be_read_again_but_must_not_change_or_come_twice_in_a_message() {
        assert_eq!(verdict(0..1, &[opening(0, 10, 10)]), Ok(()));
        assert!(verdict(0..1, &[opening(0, 11, 11)]).is_err());
        assert!(verdict(1..3, &[opening(1, 0, 10), opening(1, 0, 10)]).is_err());
    }
}
