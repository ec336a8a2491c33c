//! The real book, with the commands that a node of one feature level proposes and the statements that it reads.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use andante_campaign::{
    book::{Book, CampaignState, EntryForm, Loss},
    day::{DAY_MS, HOUR_MS},
    history::{Audience, Dimension, Member, Spans, SpendHistory},
    proto::{
        Allowance, Caller, CloseExpired, Command, Day, FeedCommand, FeedRow, Grant, Holder, LostTime, Outcome,
        OutcomeStatus, OwnerCommand, Refusal, Reply, Restore, RestoreBegin, RestoreCampaigns, RestoreFinish, Reverse,
        Settle, Tick, command::Kind, feed_command::Action, owner_command, restore::Step,
    },
    statement::{self, Period},
};

use super::books::{Dues, Reach, add_up};

/// The reader that is as old as the book.
pub(super) const FIRST_READER: &str = "first";

pub(super) struct Product {
    pub(super) book: Book,
    pub(super) now_ms: u64,
    pub(super) is_level_5: bool,
}

/// What a report reads.
pub(super) struct Statements<'a> {
    product: &'a Product,
    histories: Vec<(SpendHistory, Option<Arc<CampaignState>>)>,
}

impl Product {
    pub(super) fn new(now_ms: u64, is_level_5: bool) -> Self {
        let mut product = Self { book: Book::new(), now_ms, is_level_5 };
        product.feed(FIRST_READER, Action::Create(false));
        product
    }

    /// A copy of the book, which is read from its records.
    pub(super) fn copy(&self) -> Book {
        Book::restore(self.book.snapshot()).expect("the records make a book")
    }

    pub(super) fn apply(&mut self, kind: Kind) -> Reply {
        self.book.apply(&Command { kind: Some(kind) })
    }

    pub(super) fn ask(&mut self, command: owner_command::Command, accepted_loss_micros: Option<u64>) -> Reply {
        let caller = Some(Caller { accepted_loss_micros, ..Caller::default() });
        self.apply(Kind::Owner(OwnerCommand { content: None, command: Some(command), caller }))
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        let skew_margin_ms = 5_000;
        let retry_window_ms = 300_000;
        let purge_after_ms = 1;
        // A leader closes only if the book says that something is due.
        let due_ms = self.book.next_maintenance_due_ms(skew_margin_ms, retry_window_ms, purge_after_ms);
        // A closed allowance is forgotten a retry window after the command that has closed it.
        for now_ms in [self.now_ms - 360_000, self.now_ms] {
            if due_ms.is_some_and(|due_ms| due_ms <= now_ms) {
                self.apply(Kind::CloseExpired(CloseExpired {
                    now_ms,
                    skew_margin_ms,
                    retry_window_ms,
                    purge_after_ms,
                }));
            }
        }
        self.book.pack();
    }

    /// The name of a time zone is the number of hours by which it is ahead of UTC.
    pub(super) fn grant(&mut self, name: &str, n: u32, life_ms: u64) -> Option<Allowance> {
        let state = self.book.campaign_by_name(name)?;
        let ahead_ms = state.spec.time_zone.parse::<i64>().expect("hours") * HOUR_MS.cast_signed();
        let number = state.day_for((self.now_ms.saturating_add_signed(ahead_ms) / DAY_MS) as u32);
        let grant = Grant {
            campaign: state.key,
            incarnation: state.incarnation,
            number: state.next_allowance,
            n,
            holder: Some(Holder { node_id: 1, boot_id: 1, cell_epoch: 1 }),
            issue_until_ms: self.now_ms + life_ms,
            day: Some(Day { number, ends_ms: (u64::from(number + 1) * DAY_MS).saturating_add_signed(-ahead_ms) }),
        };
        let now_ms = self.now_ms;
        let keeps_terms = self.is_level_5;
        let tick = Tick { now_ms, grants: vec![grant], freezes_terms: true, keeps_terms, ..Tick::default() };
        self.apply(Kind::Tick(tick)).grants.remove(0).allowance
    }

    pub(super) fn report(&mut self, token: Outcome, is_reversal: bool) -> OutcomeStatus {
        let outcomes = vec![token];
        let now_ms = self.now_ms;
        let settle = Settle {
            outcomes,
            now_ms,
            one_play: true,
            archives: true,
            by_period: self.is_level_5,
            ..Settle::default()
        };
        let kind = match is_reversal {
            true => Kind::Reverse(Reverse { tokens: Some(settle), ..Reverse::default() }),
            false => Kind::Settle(settle),
        };
        self.apply(kind).outcomes().next().expect("a status")
    }

    pub(super) fn feed(&mut self, reader: &str, action: Action) {
        let now_ms = self.now_ms;
        let splits_owners = self.is_level_5;
        let command = FeedCommand {
            reader: reader.into(),
            reader_id: 1,
            now_ms,
            action: Some(action),
            splits_owners,
            feeds_accounts: false,
        };
        assert_eq!(self.apply(Kind::Feed(command)).refusal(), Refusal::Unspecified);
    }

    pub(super) fn rows(&self, reader: &str) -> Vec<FeedRow> {
        let mut rows = Vec::new();
        let mut position = 0;
        while let Some(page) = self.book.feed_page(reader, position, 1 << 20).filter(|page| page.until > page.from) {
            page.for_each_row(|_, row| rows.push(row.clone()));
            position = page.until;
        }
        rows
    }

    /// Continues with a backup of this book, which was made at `made_ms`.
    pub(super) fn restore(&mut self, old: &Book, made_ms: u64, keeps_tokens: bool) {
        *self = Self::new(self.now_ms, self.is_level_5);
        let backup = old.back_up();
        let lost = self.is_level_5.then_some(LostTime { from_ms: made_ms, until_ms: self.now_ms, late_window_ms: 0 });
        let form = if keeps_tokens { EntryForm::WithTokens } else { EntryForm::WithoutTokens };
        let campaigns = Step::Campaigns(RestoreCampaigns {
            campaigns: backup.campaigns(form).collect(),
            final_ledgers: backup.removed().collect(),
            splits_owners: self.is_level_5,
            ..RestoreCampaigns::default()
        });
        let tails = if keeps_tokens { backup.tails().collect() } else { Vec::new() };
        let tails = Step::Campaigns(RestoreCampaigns { tails, ..RestoreCampaigns::default() });
        let begin = Step::Begin(RestoreBegin { next_incarnation: backup.next_incarnation, lost, keeps_tokens });
        let finish = RestoreFinish { campaigns: old.len() as u64, digest: vec![0; 16], now_ms: self.now_ms };
        for step in [begin, campaigns.clone(), campaigns, tails, Step::Finish(finish)] {
            let backup_id = [self.now_ms.to_be_bytes(), made_ms.to_be_bytes()].concat();
            assert_eq!(self.apply(Kind::Restore(Restore { backup_id, step: Some(step) })).detail, "");
        }
    }

    /// Continues with a replica that has followed the log until `latest_ms`.
    pub(super) fn recover(&mut self, replica: Book, latest_ms: u64) {
        let feature_level = if self.is_level_5 { 9 } else { 4 };
        self.book = replica;
        self.book.continue_after_loss(&Loss {
            from_ms: latest_ms,
            until_ms: self.now_ms,
            feature_level,
            uncommitted_feed_rows: 0,
        });
    }

    pub(super) fn statements(&self) -> Statements<'_> {
        let histories = self.book.histories_after(&[], "", usize::MAX).0.iter().map(|stored| stored.read()).collect();
        Statements { product: self, histories }
    }
}

impl Statements<'_> {
    pub(super) fn dues(&self) -> Dues {
        let days = self.histories.iter().flat_map(|(history, _)| history.periods(Dimension::Day));
        let billed = days.map(|day| (day.owner.to_owned(), day.number, day.tally.micros - day.tally.credited_micros));
        let journal = self.product.book.journal();
        add_up(billed.chain(journal.adjustments.iter().map(|one| (one.owner.clone(), one.day(), one.amount_micros))))
    }

    /// Money that has no track gets the name of its row.
    pub(super) fn reach(&self, days: &RangeInclusive<u32>) -> Reach {
        let spans = Spans::of_days(days.clone()).expect("whole months or weeks");
        let mut reach = Reach::default();
        let mut audiences = BTreeMap::<&str, Audience>::new();
        for (history, _) in &self.histories {
            for part in history.parts(&spans) {
                let name = |member| if let Member::Named(name) = member { name } else { format!("{member:?}") };
                let tracks = history.tracks_in(&part).into_iter().map(|(member, tally)| (name(member), tally));
                for (track, tally) in tracks.chain([("Unrecorded".into(), part.unrecorded)]) {
                    *reach.dues.entry((part.owner.into(), track)).or_default() += tally.micros - tally.credited_micros;
                }
                audiences.entry(part.owner).or_default().merge(&part.audience);
            }
        }
        reach.dues.retain(|_, micros| *micros != 0);
        let counts = audiences.into_iter().map(|(owner, audience)| (owner.to_owned(), audience.figures().listeners));
        Reach { listeners: counts.filter(|(_, count)| *count > 0).collect(), ..reach }
    }

    pub(super) fn is_final(&self, owner: &str, days: &RangeInclusive<u32>) -> bool {
        let Product { book, now_ms, .. } = self.product;
        let owners = &[owner.to_owned()];
        let period = Period { owners, first_day: *days.start(), last_day: *days.end(), now_ms: *now_ms };
        let open_until_ms = self.histories.iter().filter_map(|(history, state)| {
            Some(period.open_until_ms(state.as_ref()?, history, book.first_late_window_end_ms()))
        });
        statement::finality(*days.end(), open_until_ms.max().unwrap_or(0), *now_ms).is_final
    }

    pub(super) fn may_be_incomplete(&self, days: &RangeInclusive<u32>) -> bool {
        self.product.book.journal().lost.iter().any(|lost| statement::concerns(lost, days))
    }
}
