//! A book with one campaign and a clock, for the tests of the archive.

use std::collections::BTreeMap;

use andante_campaign::{
    book::{Book, CampaignState, EntryForm, RegisterPage, TrackRef},
    day::DAY_MS,
    history::{Dimension, SpendHistory},
    proto::{
        Author, Caller, CloseExpired, Command, Create, Day, Delete, FeedCommand, FeedRow, Grant, GrantStatus, Holder,
        Kind, Outcome, OutcomeStatus, OwnerCommand, Refusal, Reply, Restore, RestoreBegin, RestoreCampaigns,
        RestoreFinish, Reverse, Settle, Spec, Tick, Update, command, feed_command::Action, owner_command,
        restore::Step,
    },
    token::{TRACK_MASK, campaign_key, track_key},
    traffic::HOUR_MS,
};

pub(crate) const FIRST_DAY: u32 = 20_900;
pub(crate) const PRICE_MICROS: u64 = 20_000;
pub(crate) const TRACKS: [&str; 5] = ["t-0", "t-1", "t-2", "t-3", "t-4"];
pub(crate) const SURFACES: [&str; 3] = ["autoplay", "mix", "radio"];
pub(crate) const MARKETS: [&[u8; 2]; 5] = [b"BR", b"DE", b"GB", b"SE", b"US"];
/// The first bytes of the keys of histories, tails and the feed's records.
pub(crate) const ARCHIVE: u8 = 10;
pub(crate) const TAIL: u8 = 11;
pub(crate) const FEED: u8 = 12;

/// The campaign `a`, and a clock.
pub(crate) struct Stage {
    pub(crate) book: Book,
    pub(crate) now_ms: u64,
    /// Whether the cluster has the feature level that keeps histories.
    pub(crate) archives: bool,
    /// Whether histories also count tracks and listeners by month and by week.
    pub(crate) by_period: bool,
    /// Whether a measured token counts for the frequency cap at its claim.
    pub(crate) caps_claims: bool,
}

pub(crate) fn spec(daily_cap_micros: u64) -> Spec {
    Spec {
        name: "a".into(),
        owner: "north".into(),
        tracks: TRACKS.map(str::to_owned).into(),
        end_ms: u64::from(FIRST_DAY + 360) * DAY_MS,
        budget_micros: 1 << 40,
        price_micros: PRICE_MICROS,
        daily_cap_micros,
        billable: Kind::Stream as i32,
        min_stream_ms: 30_000,
        hold_ms: HOUR_MS,
        ..Spec::default()
    }
}

impl Stage {
    pub(crate) fn new(daily_cap_micros: u64) -> Self {
        let mut stage = Self {
            book: Book::new(),
            now_ms: u64::from(FIRST_DAY) * DAY_MS,
            archives: true,
            by_period: false,
            caps_claims: false,
        };
        assert_eq!(stage.create(&[], spec(daily_cap_micros)).refusal(), Refusal::Unspecified);
        stage
    }

    pub(crate) fn apply(&mut self, kind: command::Kind) -> Reply {
        let reply = self.book.apply(&Command { kind: Some(kind) });
        self.book.check().unwrap();
        reply
    }

    /// Applies a command of a caller who is bound to these owners.
    pub(crate) fn ask(&mut self, owners: &[&str], command: owner_command::Command) -> Reply {
        let author = Some(Author { name: "editor".into(), token_id: 7, imports: false });
        let caller =
            Caller { author, owners: owners.iter().map(|owner| (*owner).into()).collect(), ..Caller::default() };
        self.apply(command::Kind::Owner(OwnerCommand { content: None, command: Some(command), caller: Some(caller) }))
    }

    pub(crate) fn create(&mut self, owners: &[&str], spec: Spec) -> Reply {
        let create = Create { spec: Some(spec), now_ms: self.now_ms, ..Create::default() };
        self.ask(owners, owner_command::Command::Create(create))
    }

    pub(crate) fn update(&mut self, owners: &[&str], change: impl FnOnce(&mut Spec)) -> Reply {
        let mut spec = (*self.campaign().spec).clone();
        change(&mut spec);
        let update = Update { spec: Some(spec), now_ms: self.now_ms, ..Update::default() };
        self.ask(owners, owner_command::Command::Update(update))
    }

    pub(crate) fn delete(&mut self, owners: &[&str], name: &str) -> Reply {
        let delete = Delete { name: name.into(), now_ms: self.now_ms, ..Delete::default() };
        self.ask(owners, owner_command::Command::Delete(delete))
    }

    pub(crate) fn campaign(&self) -> &CampaignState {
        self.book.campaign_by_name("a").unwrap()
    }

    pub(crate) fn history(&self) -> SpendHistory {
        self.book.histories_of("a")[0].read().0
    }

    /// Asks for an allowance of the current day, and returns an outcome that bills for each of its tokens.
    pub(crate) fn grant(&mut self, n: u32) -> Vec<Outcome> {
        let campaign = campaign_key("a");
        let incarnation = self.campaign().incarnation;
        let number = self.campaign().next_allowance;
        let holder = Some(Holder { node_id: 1, boot_id: 1, cell_epoch: 1 });
        let day = Some(Day::in_utc(self.now_ms));
        let grant = Grant { campaign, incarnation, number, n, holder, issue_until_ms: self.now_ms + HOUR_MS, day };
        let reply = self.apply(command::Kind::Tick(Tick {
            now_ms: self.now_ms,
            grants: vec![grant],
            caps_claims: self.caps_claims,
            ..Tick::default()
        }));
        let granted = reply.grants[0].allowance.as_ref().filter(|_| reply.grants[0].status() == GrantStatus::Granted);
        let outcome = |sequence: u32| Outcome {
            campaign,
            incarnation,
            number,
            sequence,
            kind: Kind::Stream as i32,
            stream_ms: 60_000,
            last: true,
            track: track_key(TRACKS[sequence as usize % TRACKS.len()]) & TRACK_MASK,
            surface: 1 + sequence % 3,
            market: u16::from_be_bytes(*MARKETS[sequence as usize / 2 % MARKETS.len()]).into(),
            issued_s: (self.now_ms / 1_000) as u32,
            ..Outcome::default()
        };
        (0..granted.map_or(0, |allowance| allowance.n)).map(outcome).collect()
    }

    pub(crate) fn settle(&mut self, outcomes: Vec<Outcome>) -> Vec<OutcomeStatus> {
        let surfaces = (1..).zip(SURFACES.map(str::to_owned)).collect();
        let now_ms = self.now_ms;
        let archives = self.archives;
        let settle = Settle {
            outcomes,
            one_play: true,
            now_ms,
            overflows: true,
            pages_plays: true,
            archives,
            surfaces,
            by_period: self.by_period,
            by_surface: false,
        };
        self.apply(command::Kind::Settle(settle)).outcomes().collect()
    }

    /// Reverses the play of an outcome's token.
    pub(crate) fn reverse(&mut self, outcome: Outcome) -> OutcomeStatus {
        let tokens = Settle {
            outcomes: vec![outcome],
            now_ms: self.now_ms,
            archives: true,
            by_period: self.by_period,
            ..Settle::default()
        };
        let reverse = Reverse { tokens: Some(tokens), reason: "fraud".into(), author: "auditor".into() };
        self.apply(command::Kind::Reverse(reverse)).outcomes().next().unwrap()
    }

    /// Applies a command of the reader with this name, whose id is 1.
    pub(crate) fn feed(&mut self, reader: &str, action: Action) -> Reply {
        let command = FeedCommand {
            reader: reader.into(),
            reader_id: 1,
            now_ms: self.now_ms,
            action: Some(action),
            ..FeedCommand::default()
        };
        self.apply(command::Kind::Feed(command))
    }

    /// A reader's unacknowledged rows, the number of positions that it has lost, and the position after the rows.
    pub(crate) fn read(&self, reader: &str) -> (Vec<FeedRow>, u64, u64) {
        let mut rows = Vec::new();
        let mut lost = 0;
        let mut position = 0;
        loop {
            let page = self.book.feed_page(reader, position, 1).unwrap();
            if page.until == page.from {
                return (rows, lost, page.until);
            }
            page.for_each_row(|_, row| rows.push(row.clone()));
            (lost, position) = (lost + page.first - page.from, page.until);
        }
    }

    /// Bills as many of `n` plays as the campaign allows, and returns their number.
    pub(crate) fn bill(&mut self, n: u32) -> usize {
        let outcomes = self.grant(n);
        self.settle(outcomes).len()
    }

    pub(crate) fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.apply(command::Kind::CloseExpired(CloseExpired {
            now_ms: self.now_ms,
            purge_after_ms: DAY_MS,
            ..Default::default()
        }));
    }

    /// The money of each day and owner. The first day is 0.
    pub(crate) fn days(&self) -> BTreeMap<(u32, String), u64> {
        let history = self.history();
        let rows = history.periods(Dimension::Day);
        rows.map(|row| ((row.number - FIRST_DAY, row.owner.to_owned()), row.tally.micros.unsigned_abs())).collect()
    }

    pub(crate) fn archive_bytes(&self) -> usize {
        self.bytes_of(ARCHIVE)
    }

    pub(crate) fn bytes_of(&self, kind: u8) -> usize {
        self.book
            .snapshot()
            .filter(|record| record.key[0] == kind)
            .map(|record| record.key.len() + record.value.len())
            .sum()
    }

    /// Replaces the book with one that was restored from its backup, without the old tokens.
    pub(crate) fn restore_backup(&mut self) {
        self.restore_as(EntryForm::WithoutTokens);
    }

    pub(crate) fn restore_as(&mut self, form: EntryForm) {
        let backup = std::mem::take(&mut self.book).back_up();
        let keeps_tokens = form == EntryForm::WithTokens;
        let campaigns = RestoreCampaigns {
            campaigns: backup.campaigns(form).collect(),
            final_ledgers: backup.removed().collect(),
            tracks: backup.register.iter().flat_map(RegisterPage::tracks).map(TrackRef::to_track).collect(),
            ..RestoreCampaigns::default()
        };
        let tails = if keeps_tokens { backup.tails().collect() } else { Vec::new() };
        let tails = RestoreCampaigns { tails, ..RestoreCampaigns::default() };
        let count = campaigns.campaigns.len() as u64;
        let finish = RestoreFinish { campaigns: count, digest: vec![0; 16], now_ms: self.now_ms };
        let begin = RestoreBegin { next_incarnation: backup.next_incarnation, lost: None, keeps_tokens };
        let twice = [campaigns.clone(), campaigns, tails.clone(), tails].map(Step::Campaigns);
        for step in [Step::Begin(begin)].into_iter().chain(twice).chain([Step::Finish(finish)]) {
            let reply = self.apply(command::Kind::Restore(Restore { backup_id: vec![1; 16], step: Some(step) }));
            assert_eq!(reply.refusal(), Refusal::Unspecified, "{}", reply.detail);
        }
    }
}
