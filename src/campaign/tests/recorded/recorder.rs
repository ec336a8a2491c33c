//! A book that writes its commands, replies and digests into a log.

use andante_campaign::{
    book::Book,
    day::DAY_MS,
    proto::{CloseExpired, Command, Day, FeedCommand, Grant, Holder, Reply, command::Kind, feed_command::Action},
    token::campaign_key,
};
use prost::Message as _;

use super::{Log, Step, without_wording};
use crate::stage::FIRST_DAY;

pub(super) struct Recorder {
    pub(super) book: Book,
    pub(super) log: Log,
    pub(super) now_ms: u64,
    /// Whether feed commands have the form of level 5.
    pub(super) splits_owners: bool,
    /// Whether they have the form of level 7.
    pub(super) feeds_accounts: bool,
}

impl Recorder {
    pub(super) fn new() -> Self {
        let now_ms = u64::from(FIRST_DAY) * DAY_MS;
        Self { book: Book::new(), log: Log::default(), now_ms, splits_owners: false, feeds_accounts: false }
    }

    pub(super) fn apply(&mut self, kind: Kind) -> Reply {
        self.apply_command(&Command { kind: Some(kind) })
    }

    pub(super) fn apply_command(&mut self, command: &Command) -> Reply {
        let reply = without_wording(self.book.apply(command));
        self.book.check().unwrap();
        let step = Step { command: command.encode_to_vec(), reply: reply.encode_to_vec(), digest: self.book.digest() };
        self.log.steps.push(step);
        reply
    }

    /// Lets time pass, and closes what has expired.
    pub(super) fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        let now_ms = self.now_ms;
        let purge_after_ms = 2 * DAY_MS;
        self.apply(Kind::CloseExpired(CloseExpired {
            now_ms,
            skew_margin_ms: 5_000,
            retry_window_ms: 600_000,
            purge_after_ms,
        }));
    }

    /// A grant for the campaign's next allowance.
    pub(super) fn grant(&self, name: &str, n: u32, life_ms: u64) -> Grant {
        let (incarnation, number) =
            self.book.campaign_by_name(name).map_or((1, 1), |campaign| (campaign.incarnation, campaign.next_allowance));
        Grant {
            campaign: campaign_key(name),
            incarnation,
            number,
            n,
            holder: Some(Holder { node_id: 1, boot_id: 1, cell_epoch: 1 }),
            issue_until_ms: self.now_ms + life_ms,
            day: Some(Day::in_utc(self.now_ms)),
        }
    }

    pub(super) fn feed(&mut self, reader: &str, reader_id: u64, action: Option<Action>) -> Reply {
        self.apply(Kind::Feed(FeedCommand {
            reader: reader.into(),
            reader_id,
            now_ms: self.now_ms,
            action,
            splits_owners: self.splits_owners,
            feeds_accounts: self.feeds_accounts,
        }))
    }
}
