//! Applies a shard's archived commands to its snapshot.

use andante_api::v1;
use andante_base::{backup_records, records::SnapshotRecord};
use andante_campaign::{
    book::{Book, EntryForm, ShardBackup},
    proto::{Command, Refusal},
};
use andante_cluster::Record;
use prost::Message as _;

/// One shard's book while the archive is applied to it.
#[derive(Debug)]
pub struct Replay {
    book: Book,
    /// The index of the last log entry that the book has.
    index: u64,
    complete_ms: u64,
}

/// A replayed shard as the entries of `RestoreCampaigns`. Each entry is built when its iterator reaches it.
#[derive(Debug)]
pub struct ShardEntries(ShardBackup);

impl Replay {
    /// Starts from the records of a snapshot. They show the book after the log entry `index`, and were requested at `begun_ms`.
    ///
    /// # Errors
    /// The records are damaged.
    pub fn new(records: impl IntoIterator<Item = Vec<u8>>, index: u64, begun_ms: u64) -> Result<Self, String> {
        let mut decoded = Vec::new();
        for record in records {
            let SnapshotRecord { key, value } =
                SnapshotRecord::decode(&record[..]).map_err(|error| error.to_string())?;
            decoded.push(Record { key, value });
        }
        let book = Book::restore(decoded).map_err(|error| error.to_string())?;
        Ok(Self { book, index, complete_ms: begun_ms })
    }

    /// Applies the shard's commands from the archive's next file. Commands that the snapshot already has are skipped.
    ///
    /// # Errors
    /// Entries are missing before the part, or this program does not know one of its commands.
    pub fn apply(&mut self, part: &v1::ReadLogResponse) -> Result<(), String> {
        // The part covers the log entries from just after `after` up to `last`. Without `last`, it covers none.
        let Some(last) = part.last else { return Ok(()) };
        let after = part.after.unwrap_or(last);
        if after.index > self.index {
            return Err(format!("the log entries {} to {} are missing", self.index + 1, after.index));
        }
        for v1::LogCommand { index, command } in &part.commands {
            if *index <= self.index {
                continue;
            }
            let unknown = || format!("this program does not know the command in log entry {index}");
            let command = Command::decode(&command[..]).map_err(|_| unknown())?;
            if self.book.apply(&command).refusal() == Refusal::UnknownCommand {
                return Err(unknown());
            }
            self.book.pack();
        }
        self.index = self.index.max(last.index);
        self.complete_ms = self.complete_ms.max(part.complete_ms);
        Ok(())
    }

    /// The book has every write that was acknowledged before this time.
    pub fn complete_ms(&self) -> u64 {
        self.complete_ms
    }

    /// Ends the replay, and returns the book as the entries for a restore.
    ///
    /// # Errors
    /// The shard was itself being restored when its log ended.
    pub fn finish(self) -> Result<ShardEntries, String> {
        if self.book.is_restoring() {
            return Err("a restore into this shard was started but not finished".into());
        }
        Ok(ShardEntries(self.book.back_up()))
    }
}

impl ShardEntries {
    /// The encoded entries of the campaigns.
    pub fn campaigns(&self) -> impl ExactSizeIterator<Item = Vec<u8>> {
        self.0.campaigns(EntryForm::WithTokens).map(|campaign| campaign.encode_to_vec())
    }

    /// The encoded entries other than campaigns, such as final ledgers, accounts and tails. Send them after the campaigns,
    /// in the request's field `final_ledgers`.
    pub fn others(&self) -> impl Iterator<Item = Vec<u8>> {
        backup_records::entries_of_shard(&self.0).chain(backup_records::entries_of_tails(&self.0))
    }

    /// The incarnation that the shard's next campaign would get.
    pub fn next_incarnation(&self) -> u32 {
        self.0.next_incarnation
    }
}
