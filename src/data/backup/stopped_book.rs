//! Replays the log of a stopped node's shard into a book, without actors or cells.

use andante_campaign::{
    book::Book,
    proto::{Command, OwnerCommand, command::Kind, owner_command},
};
use andante_cluster::{Machine, MachineError, Record, RecordChange, host::offline::CommandInfo};
use bytes::Bytes;
use prost::Message;

/// A Raft state machine that holds only the book.
#[derive(Debug, Default)]
pub(crate) struct StoppedBook {
    /// The shard's campaigns.
    pub(crate) book: Book,
    /// The latest time that an applied command carried.
    latest_command_ms: u64,
    /// The log index of each applied command that has added rows to the feed, and the number of those rows.
    feed_rows: Vec<(u64, u64)>,
}

impl StoppedBook {
    /// Returns the latest time at which the shard is known to have been active, according to its leaders' clocks.
    pub(crate) fn latest_ms(&self) -> u64 {
        // The commands that the saved records already contain are not replayed, so the records must tell their times.
        let mut latest_ms = self.latest_command_ms.max(self.book.shard_time_ms());
        for campaign in self.book.campaigns() {
            let granted = campaign.open.values().chain(campaign.closed.values()).map(|allowance| allowance.granted_ms);
            latest_ms = granted.fold(latest_ms.max(campaign.updated_ms), u64::max);
        }
        latest_ms
    }

    /// Returns how many rows the commands after this log index have added to the feed.
    pub(crate) fn feed_rows_after(&self, index: Option<u64>) -> u64 {
        self.feed_rows.iter().filter(|(applied, _)| Some(*applied) > index).map(|(_, rows)| rows).sum()
    }
}

impl Machine for StoppedBook {
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        // A running node also ignores a command that it cannot decode.
        if let Ok(command) = Command::decode(command.clone()) {
            self.latest_command_ms = self.latest_command_ms.max(time_of(&command));
            let position = self.book.next_feed_position();
            self.book.apply(&command);
            if self.book.next_feed_position() > position {
                self.feed_rows.push((index, self.book.next_feed_position() - position));
            }
        }
        Bytes::new()
    }

    fn take_changes(&mut self) -> Vec<RecordChange> {
        self.book.take_changes()
    }

    fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send> {
        Box::new(self.book.snapshot())
    }

    fn restore(&mut self, records: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError> {
        self.book = Book::restore(records).map_err(|error| MachineError(error.to_string()))?;
        Ok(())
    }

    fn digest(&self) -> u64 {
        self.book.digest()
    }
}

/// Says whether a client asked for an encoded command, and when.
pub(crate) fn describe(command: &[u8]) -> CommandInfo {
    let Ok(command) = Command::decode(command) else { return CommandInfo::default() };
    let is_own = matches!(
        command.kind,
        None | Some(
            Kind::Tick(_)
                | Kind::CloseExpired(_)
                | Kind::SetShardTime(_)
                | Kind::Recall(_)
                | Kind::Fence(_)
                | Kind::SetRestrictions(_),
        )
    );
    CommandInfo { is_client_write: !is_own, proposed_ms: time_of(&command) }
}

/// Returns when a command was proposed, or 0 if it does not say.
fn time_of(command: &Command) -> u64 {
    match &command.kind {
        Some(Kind::Tick(tick)) => tick.now_ms,
        Some(Kind::Settle(settle)) => settle.now_ms,
        Some(Kind::CloseExpired(close)) => close.now_ms,
        Some(Kind::Adjust(adjustment)) => adjustment.at_ms,
        Some(Kind::Account(change)) => change.now_ms,
        Some(Kind::Register(change)) => change.now_ms,
        Some(Kind::Owner(OwnerCommand { command: Some(command), .. })) => match command {
            owner_command::Command::Create(create) => create.now_ms,
            owner_command::Command::Update(update) => update.now_ms,
            owner_command::Command::SetState(set) => set.now_ms,
            owner_command::Command::Delete(delete) => delete.now_ms,
        },
        _ => 0,
    }
}
