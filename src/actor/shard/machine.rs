//! The book as the state machine that the cluster replicates.

use std::{
    fmt,
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use andante_cluster::{Machine, MachineError, Overflow, Record, RecordChange, ShardId};
#[cfg(andante_mutants)]
use andante_machine::mutant;
use bytes::Bytes;
use prost::Message;

use super::Shard;
use crate::cell::FrequencyCap;
use andante_campaign::{
    book::{Book, CampaignState, Effect},
    proto,
};

/// Observes every change of a node's books synchronously. Simulations and audits use it to check invariants.
pub trait BookObserver: fmt::Debug + Send + Sync + 'static {
    /// A command was applied at a log index, with this reply; the book is in the state after it.
    fn applied(&self, shard: ShardId, index: u64, command: &proto::Command, reply: &proto::Reply, book: &Book);
    /// The book was replaced as a whole: the replica opened with what was on disk, or a snapshot was installed.
    fn restored(&self, shard: ShardId, book: &Book);
}

/// The book as the cluster's state machine. It updates cells and catalog with each command, so scores on this node see
/// a write by the time it is acknowledged.
pub struct BookMachine {
    shard: Arc<Shard>,
    observer: Option<Arc<dyn BookObserver>>,
}

impl BookMachine {
    /// Creates the machine of a replica that is being opened, and removes the campaigns of any earlier replica.
    pub fn new(shard: Arc<Shard>, observer: Option<Arc<dyn BookObserver>>) -> Self {
        shard.clear();
        Self { shard, observer }
    }
}

impl Machine for BookMachine {
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        let shard = &self.shard;
        let reply = match proto::Command::decode(command.clone()) {
            Ok(command) => {
                #[cfg(andante_mutants)]
                let command = shard.at_own_time(command);
                let writes = match &command.kind {
                    Some(proto::command::Kind::Settle(settle)) => settle.outcomes.len() as u64,
                    Some(proto::command::Kind::CreateMany(many)) => many.campaigns.len() as u64,
                    _ => 1,
                };
                if let Some(proto::command::Kind::Settle(settle)) = &command.kind
                    && shard.hosts_actors()
                {
                    shard.work.add(settle.outcomes.iter().map(|outcome| outcome.campaign));
                }
                shard.writes.fetch_add(writes.max(1), Ordering::Relaxed);
                let mut book = shard.book.write();
                let before_ms = book.shard_time_ms();
                let stamps = (book.accounts_stamp(), book.rights_stamp());
                let reply = book.apply(&command);
                if stamps != (book.accounts_stamp(), book.rights_stamp()) {
                    shard.observer.stamped(shard.id);
                }
                FrequencyCap::follow_command(&book, |key| shard.cell(key));
                if !book.last_effects().played.is_empty() {
                    let mut usual_skips = shard.local.usual_skips();
                    book.last_effects().played.iter().for_each(|played| usual_skips.observe(played));
                }
                for effect in &book.last_effects().events {
                    match effect {
                        Effect::Changed { key, .. } => {
                            if let Some(campaign) = book.campaign(*key) {
                                shard.publish(campaign, book.shard_time_ms());
                            }
                            if shard.hosts_actors() {
                                shard.changed.lock().insert(*key);
                            }
                        }
                        Effect::Removed { key, .. } => shard.remove(*key),
                        // Allowances may now end earlier than their cells assume. Their money stays reserved, but no
                        // more tokens are issued.
                        Effect::TimeSet => {
                            for cell in shard.cells() {
                                cell.tokens().seal();
                                if let Some(campaign) = book.campaign(cell.key) {
                                    cell.frequency_cap().follow_book(campaign);
                                }
                            }
                            shard.time_set.store(true, Ordering::Release);
                        }
                        Effect::ListenersForgotten { .. } => {}
                        Effect::Granted { key, .. }
                        | Effect::Shrunk { key, .. }
                        | Effect::Closed { key, .. }
                        | Effect::CutReserveChanged { key, .. } => shard.ledger_changed(&book, *key),
                    }
                }
                // A punctual billing leaves the free money as it is, and the last one closes its allowance.
                let outcomes = book.last_effects().outcomes.iter();
                for delta in outcomes.filter(|delta| delta.released_micros > 0 || delta.counters.billed_late > 0) {
                    shard.ledger_changed(&book, delta.key);
                }
                if let Some(observer) = &self.observer {
                    observer.applied(shard.id, index, &command, &reply, &book);
                }
                book.pack();
                shard.digests.applied(index, before_ms, &book);
                if let Some(proto::command::Kind::Tick(tick)) = &command.kind
                    && !shard.hosts_actors()
                {
                    shard.checkpointed.lock().extend(tick.checkpoints.iter().map(|checkpoint| checkpoint.campaign));
                }
                reply
            }
            Err(error) => proto::Reply {
                refusal: proto::Refusal::UnknownCommand.into(),
                detail: format!("the command can't be decoded: {error}"),
                ..Default::default()
            },
        };
        shard.mark_due_dirty();
        shard.observer.applied(shard.id, index);
        reply.encode_to_vec().into()
    }

    fn take_changes(&mut self) -> Vec<RecordChange> {
        self.shard.book.write().take_changes()
    }

    fn cut_changes(&mut self) -> Box<dyn FnOnce() -> Vec<RecordChange> + Send + Sync> {
        Box::new(self.shard.book.write().cut_changes())
    }

    fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send> {
        let records = self.shard.book.read().snapshot();
        #[cfg(andante_mutants)]
        if mutant!(BitmapNotInSnapshot) {
            return Box::new(records.map(Book::forget_which_settled));
        }
        Box::new(records)
    }

    fn restore(&mut self, records: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError> {
        let shard = &self.shard;
        let mut records = records.peekable();
        if records.peek().is_none() && !shard.cells.is_empty() {
            shard.observer.leaving(shard.id);
        }
        // Readers use the old book until the new one is complete. The lock is taken only for the swap.
        let mut known = Vec::new();
        let mut new = Vec::new();
        let mut prepare = |campaign: &CampaignState| match shard.cell_of(campaign) {
            Some(cell) => known.push(cell.key),
            None => new.push((shard.new_cell(campaign), campaign.updated_ms)),
        };
        let mut book =
            Book::restore_each(&mut records, &mut prepare).map_err(|error| MachineError(error.to_string()))?;
        #[cfg(andante_mutants)]
        if !shard.book().is_empty() && mutant!(SnapshotMerged) {
            book = book.merged_with(&shard.book());
        }
        for cell in shard.cells() {
            if book.stored(cell.key).is_none() {
                shard.remove(cell.key);
            }
        }
        shard.cells.pin().reserve(book.len().saturating_sub(shard.cells.len()));
        for campaign in known.into_iter().filter_map(|key| book.stored(key)) {
            shard.publish(&campaign.state(), book.shard_time_ms());
        }
        for (cell, updated_ms) in new {
            shard.add(cell, updated_ms.max(book.shard_time_ms()));
        }
        if let Some(observer) = &self.observer {
            observer.restored(shard.id, &book);
        }
        book.pack();
        std::mem::swap(&mut *shard.book.write(), &mut book);
        shard.digests.clear();
        shard.mark_due_dirty();
        shard.observer.restored(shard.id);
        Ok(())
    }

    fn digest(&self) -> u64 {
        self.shard.book.read().digest()
    }

    fn overflow(&self) -> Overflow {
        self.shard.book().feed_overflow()
    }

    fn void_positions(&self) -> Vec<Range<u64>> {
        self.shard.book().void_feed_positions()
    }
}

#[cfg(andante_mutants)]
impl Shard {
    fn at_own_time(&self, mut command: proto::Command) -> proto::Command {
        use proto::command::Kind;
        if let (
            Some(Kind::Tick(proto::Tick { now_ms, .. }) | Kind::CloseExpired(proto::CloseExpired { now_ms, .. })),
            Some(clock),
        ) = (&mut command.kind, self.own_clock.get())
            && mutant!(ClockInApply)
        {
            *now_ms = clock.now_ms();
        }
        command
    }
}
