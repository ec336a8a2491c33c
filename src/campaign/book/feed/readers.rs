//! Creates and deletes the readers of the feed, and moves their positions.

use std::ops::Bound;

use crate::{
    book::{
        Book, histories,
        limits::{FEED_BATCH_NAME_BYTES_MAX, FEED_LIMIT_MAX_BYTES, FEED_LIMIT_MIN_BYTES, FEED_READERS_MAX},
        record_keys::CHECKED,
        refusals::refused,
        safe::is_name,
    },
    proto::{FeedCommand, FeedEvent, FeedReader, Refusal, Reply, feed_command::Action},
};

impl Book {
    pub(in crate::book) fn change_feed(&mut self, command: &FeedCommand) -> Reply {
        let readers = &mut self.feed.state.readers;
        let next_position = self.feed.state.next_position;
        let found = readers.binary_search_by(|reader| reader.name.cmp(&command.reader));
        let reader = match (&command.action, found) {
            (None, _) => return refused(Refusal::UnknownCommand, "the command is unknown to this version"),
            (Some(Action::LimitBytes(bytes)), _) if (FEED_LIMIT_MIN_BYTES..=FEED_LIMIT_MAX_BYTES).contains(bytes) => {
                self.feed.state.limit_bytes = *bytes;
                None
            }
            (Some(Action::LimitBytes(_)), _) => return refused(Refusal::Invalid, "the limit is out of range"),
            (Some(Action::Create(_)), Ok(at)) => {
                return Reply { repeated: true, reader: Some(readers[at].clone()), ..Reply::default() };
            }
            (Some(Action::Create(_)), Err(_)) if !is_name(&command.reader) => {
                return refused(Refusal::Invalid, "the name is invalid");
            }
            (Some(Action::Create(_)), Err(_)) if readers.len() >= FEED_READERS_MAX => {
                return refused(Refusal::ShardFull, format!("the feed already has {FEED_READERS_MAX} readers"));
            }
            (Some(Action::Create(all_outcomes)), Err(at)) => Some(self.add_reader(at, command, *all_outcomes)),
            (Some(_), Err(_)) => return refused(Refusal::NotFound, "there is no such reader"),
            (Some(Action::Delete(_)), Ok(at)) => Some(readers.remove(at)),
            (Some(_), Ok(at)) if readers[at].id != command.reader_id => {
                return refused(Refusal::StaleRevision, "the cursor belongs to another reader or cluster");
            }
            (Some(Action::MarkExported(_)), Ok(at)) => {
                readers[at].exported = true;
                Some(readers[at].clone())
            }
            (Some(Action::OmitListeners(_)), Ok(at)) => {
                readers[at].omits_listeners = true;
                Some(readers[at].clone())
            }
            (Some(Action::Acknowledge(position)), Ok(at)) if *position <= next_position => {
                let reader = &mut readers[at];
                if *position > reader.position {
                    (reader.position, reader.batch) = (*position, None);
                }
                Some(reader.clone())
            }
            (Some(Action::Reserve(batch)), Ok(at))
                if batch.until <= next_position && batch.name.len() <= FEED_BATCH_NAME_BYTES_MAX =>
            {
                let reader = &mut readers[at];
                if batch.from == reader.position && batch.from < batch.until {
                    reader.batch.get_or_insert_with(|| batch.clone());
                }
                Some(reader.clone())
            }
            (Some(Action::Acknowledge(_) | Action::Reserve(_)), Ok(_)) => {
                return refused(Refusal::Invalid, format!("the shard's feed ends at position {next_position}"));
            }
        };
        self.feed.trim(&mut self.archive);
        self.changes.meta = true;
        Reply { reader, ..Reply::default() }
    }

    /// Inserts a reader at this place of the list, and appends its opening rows.
    fn add_reader(&mut self, at: usize, command: &FeedCommand, all_outcomes: bool) -> FeedReader {
        let created_ms = self.time(command.now_ms);
        let position = self.feed.state.next_position;
        let name = command.reader.clone();
        let id = command.reader_id;
        let reader = FeedReader { name, id, all_outcomes, created_ms, position, ..FeedReader::default() };
        self.feed.state.readers.insert(at, reader);
        let removed: Vec<_> = self.removed.within(Bound::Unbounded, None).map(|(_, id)| id).collect();
        for id in removed {
            let campaign = histories::removed(&self.archive.records(id)).expect(CHECKED);
            self.feed_totals(FeedEvent::Opening, &campaign, created_ms, command.splits_owners);
        }
        let all = self.campaigns_after(None).map(|(_, stored)| stored);
        let opened: Vec<_> =
            all.filter(|stored| stored.has_billed() || command.splits_owners && stored.has_description()).collect();
        for stored in opened {
            self.feed_totals(FeedEvent::Opening, &stored.state().to_proto(), created_ms, command.splits_owners);
        }
        for adjustment in self.journal().adjustments {
            self.feed_adjustment(FeedEvent::Opening, &adjustment, created_ms);
        }
        if command.feeds_accounts {
            self.feed_accounts(created_ms);
        }
        self.feed.state.readers[at].opening_until = self.feed.state.next_position;
        self.feed.state.readers[at].clone()
    }
}
