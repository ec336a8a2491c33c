//! Draws logs in which a few campaigns meet all commands, with retries, wrong clocks and mistakes.

use andante_campaign::{
    book::{Book, EntryForm, RegisterPage, TrackRef, opt_in_parts::owner_key},
    day::DAY_MS,
    proto::{
        AccountChange, AccountEntry, Adjustment, Allowance, Author, Caller, CampaignRestrictions, Checkpoint, Command,
        Content, Control, Create, CreateMany, Day, Delete, FeedBatch, Fence, FieldChange, Kind as OutcomeKind,
        LostTime, NextMonth, OptIn, OptInFence, OptInPartStops, OptInTargets, Outcome, OwnerCommand, Recall,
        RegisterChange, Restore, RestoreBegin, RestoreCampaigns, RestoreFinish, Restriction, RestrictionCause, Reverse,
        RightsNotice, SetOptInParts, SetRestrictions, SetShardTime, SetState, Settle, Shrink, Spec, State,
        StatementPart, Stops, Tick, TrackChange, Update, command::Kind, feed_command::Action, owner_command,
        restore::Step,
    },
    token::{TRACK_MASK, campaign_key, track_key},
    traffic::HOUR_MS,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::recorder::Recorder;
use crate::stage::{self, MARKETS, SURFACES, TRACKS};

/// The latest level of a new log.
const LEVEL: u32 = 8;
/// The book has no calendar, so the months of a log can all have this length.
const MONTH_DAYS: u32 = 31;
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// From level 6 on, only opt-ins use this name, so that a log has an opt-in part most of the time.
const OPT_IN_PART: &str = "e";
const OWNERS: [&str; 2] = ["north", "south"];

/// Some weeks at the latest level.
pub(super) fn weeks(seed: u64) -> Recorder {
    let mut draw = Draw::new(seed);
    draw.steps(LEVEL, 2_500);
    draw.recorder
}

/// A shard that begins at level 1 and is upgraded level by level.
pub(super) fn upgraded(seed: u64) -> Recorder {
    let mut draw = Draw::new(seed);
    (1..=LEVEL).for_each(|level| draw.steps(level, 300));
    draw.recorder
}

/// A shard that is restored from the backup of a book, with steps out of order and other commands in between.
pub(super) fn restored(seed: u64, original: &Book) -> Recorder {
    let mut draw = Draw::new(seed);
    let backup = original.back_up();
    draw.recorder.now_ms = original.shard_time_ms();
    draw.recorder.feed("first", 1, Some(Action::Create(true)));
    let campaigns = RestoreCampaigns {
        campaigns: backup.campaigns(EntryForm::WithoutTokens).collect(),
        final_ledgers: backup.removed().collect(),
        tracks: backup.register.iter().flat_map(RegisterPage::tracks).map(TrackRef::to_track).collect(),
        splits_owners: true,
        feeds_accounts: true,
        now_ms: draw.recorder.now_ms + DAY_MS,
        tails: Vec::new(),
    };
    let finish =
        |campaigns: usize| Step::Finish(RestoreFinish { campaigns: campaigns as u64, digest: vec![7; 16], now_ms: 0 });
    let lost =
        Some(LostTime { from_ms: draw.recorder.now_ms, until_ms: draw.recorder.now_ms + DAY_MS, late_window_ms: 0 });
    let begin = Step::Begin(RestoreBegin { next_incarnation: backup.next_incarnation, lost, keeps_tokens: false });
    let all = Step::Campaigns(campaigns.clone());
    let count = campaigns.campaigns.len();
    let twice = Step::Campaigns(RestoreCampaigns { campaigns: [&campaigns.campaigns[..]; 2].concat(), ..campaigns });
    let restore = |id: u8, step: &Step| Kind::Restore(Restore { backup_id: vec![id; 16], step: Some(step.clone()) });
    draw.recorder.apply(restore(1, &all));
    for (id, step) in [(1, &begin), (1, &begin), (2, &begin), (1, &twice), (1, &all), (1, &all), (1, &finish(99))] {
        draw.recorder.apply(restore(id, step));
        draw.steps(LEVEL, 3);
    }
    for _ in 0..2 {
        draw.recorder.apply(restore(1, &finish(count)));
        draw.steps(LEVEL, 150);
    }
    draw.recorder
}

struct Draw {
    recorder: Recorder,
    rng: StdRng,
    level: u32,
    /// An outcome for each token that was issued, oldest first.
    tokens: Vec<Outcome>,
}

impl Draw {
    fn new(seed: u64) -> Self {
        Self { recorder: Recorder::new(), rng: StdRng::seed_from_u64(seed), level: 1, tokens: Vec::new() }
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.random_range(0..values.len())]
    }

    fn one_in(&mut self, n: u32) -> bool {
        self.rng.random_ratio(1, n)
    }

    /// The value at the levels that have it, and the default before.
    fn since<T: Default>(&self, level: u32, value: T) -> T {
        if self.level >= level { value } else { T::default() }
    }

    fn steps(&mut self, level: u32, count: usize) {
        self.level = level;
        self.recorder.splits_owners = level >= 5;
        self.recorder.feeds_accounts = level >= 7;
        for _ in 0..count {
            self.recorder.now_ms += self.pick(&[0, 700, 4_000, 20_000]);
            match self.rng.random_range(0..100) {
                0..14 => self.change(),
                14..32 => self.tick(),
                32..45 => {
                    let ms =
                        self.pick(&[0, 15_000, 90_000, 600_000, 700_000, HOUR_MS, HOUR_MS, 5 * HOUR_MS, DAY_MS / 2]);
                    self.recorder.wait(ms);
                }
                45..49 => self.repeat(),
                49 => self.wrong_clock(),
                50..57 if level >= 4 => self.reverse(),
                57..62 if level >= 4 => self.feed(),
                62 if level >= 4 => self.recall(),
                63 if level >= 5 => self.adjust(),
                64..68 if level >= 6 => self.account(),
                68 if level >= 6 => self.notice(),
                69..72 if level >= 6 => self.stops(),
                92..96 if level >= 5 => self.opt_in(),
                96 | 97 if level >= 5 => self.register(),
                98 if level >= 5 => self.restrictions(),
                99 if level >= 5 => drop(self.recorder.apply(Kind::Fence(Fence { stamp: self.recorder.now_ms }))),
                _ => {
                    let settle = self.settle();
                    self.recorder.apply(Kind::Settle(settle));
                }
            }
        }
    }

    fn register(&mut self) {
        let change = |_| TrackChange {
            id: format!("t{}", self.rng.random_range(0..60)),
            title: self.pick(&[None, Some(0), Some(200), Some(2_000)]).map(|bytes| "x".repeat(bytes)),
            artist: self.pick(&[None, Some("Åsa")]).map(Into::into),
            isrc: self.pick(&[None, Some(""), Some("SEABC2700001")]).map(Into::into),
            owner: self.one_in(2).then(|| self.pick(&OWNERS).into()),
            eligible: self.pick(&[None, Some(true), Some(false)]),
            reason: self.pick(&[None, Some("explicit")]).map(Into::into),
            removes: self.one_in(5),
        };
        let changes = (0..20).map(change).collect();
        let mut register = RegisterChange { changes, tracks_max: 40, ..RegisterChange::default() };
        if self.level >= 6 {
            register.author = Some("editor".into());
            register.now_ms = self.recorder.now_ms;
            register.month = self.month();
        }
        self.recorder.apply(Kind::Register(register));
    }

    /// The first day of this month or of an earlier one, whose former tracks may have expired.
    fn month(&mut self) -> u32 {
        let today = (self.recorder.now_ms / DAY_MS) as u32;
        (today / MONTH_DAYS - self.pick(&[0, 0, 1, 2, 20])) * MONTH_DAYS
    }

    /// Changes an account, and sometimes closes or reopens months.
    fn account(&mut self) {
        let owner = self.pick(&["", OWNERS[0], OWNERS[1]]);
        let account = self.recorder.book.account(owner).unwrap_or_default();
        let statement =
            StatementPart { day: self.month(), number: self.pick(&[0, 1]), lines: vec![self.rng.random(); 5] };
        let change = AccountChange {
            owner: owner.into(),
            version: account.version + u64::from(self.one_in(8)),
            id: self.rng.random_range(0..10),
            state: vec![self.rng.random(); 3],
            entries: (0..self.rng.random_range(0..3)).map(|_| self.account_entry()).collect(),
            closed_until_day: if self.one_in(3) { self.month() + MONTH_DAYS } else { account.closed_until_day },
            statement: self.one_in(2).then_some(statement),
            now_ms: self.recorder.now_ms,
        };
        self.recorder.apply(Kind::Account(change));
    }

    fn account_entry(&mut self) -> AccountEntry {
        let event = self.pick(&["terms", "payment", "correction", "adjustment", "month_closed"]);
        let change = FieldChange { field: "hold_ms".into(), before: "1".into(), after: "2".into(), before_hash: 0 };
        AccountEntry {
            id: self.rng.random_range(0..12).to_string(),
            key: self.rng.random_range(0..3),
            event: event.into(),
            at_ms: self.recorder.now_ms,
            author: "seller".into(),
            reason: self.pick(&["", "overdue"]).into(),
            amount_micros: self.pick(&[-30_000, 0, 70_000]),
            changes: if event == "terms" { vec![change] } else { Vec::new() },
            is_copy: event == "adjustment",
        }
    }

    fn notice(&mut self) {
        let notice = RightsNotice {
            track_id: self.pick(&TRACKS).into(),
            owner: self.pick(&["", OWNERS[0]]).into(),
            what: self.pick(&["blocked", "unblocked"]).into(),
            author: "editor".into(),
            reason: "dispute".into(),
            now_ms: self.recorder.now_ms,
        };
        self.recorder.apply(Kind::Notice(notice));
    }

    /// Sets or lifts the stops of the campaigns that may be opt-in parts.
    fn stops(&mut self) {
        let mut opt_in_parts = Vec::new();
        for name in [NAMES[2], NAMES[3], OPT_IN_PART] {
            let Some(state) = self.recorder.book.campaign_by_name(name).cloned() else { continue };
            let stops = Stops { all: self.one_in(4), tracks: self.some_tracks() };
            let incarnation = state.incarnation + u32::from(self.one_in(8));
            opt_in_parts.push(OptInPartStops {
                campaign: state.key,
                incarnation,
                stops: self.one_in(2).then_some(stops),
            });
        }
        self.recorder.apply(Kind::SetRestrictions(SetRestrictions {
            opt_in_parts,
            now_ms: self.recorder.now_ms,
            ..SetRestrictions::default()
        }));
    }

    fn some_tracks(&mut self) -> Vec<String> {
        TRACKS.iter().filter(|_| self.one_in(3)).map(|track| (*track).into()).collect()
    }

    fn restrictions(&mut self) {
        let name = self.pick(&NAMES);
        let Some(state) = self.recorder.book.campaign_by_name(name).cloned() else { return };
        let cause =
            self.pick(&[RestrictionCause::Unknown, RestrictionCause::OtherOwner, RestrictionCause::Ineligible]).into();
        let restriction = |track: &&str| Restriction { track: (*track).into(), cause, ..Restriction::default() };
        let restrictions = TRACKS.iter().filter(|_| self.one_in(2)).map(restriction).collect();
        let revision = state.revision + u64::from(self.one_in(8));
        let campaigns =
            vec![CampaignRestrictions { campaign: state.key, incarnation: state.incarnation, revision, restrictions }];
        self.recorder.apply(Kind::SetRestrictions(SetRestrictions {
            campaigns,
            now_ms: self.recorder.now_ms,
            ..SetRestrictions::default()
        }));
    }

    fn repeat(&mut self) {
        let back = self.rng.random_range(0..8);
        let command =
            self.recorder.log.steps.iter().rev().nth(back).map_or_else(Command::default, super::Step::command);
        self.recorder.apply_command(&command);
    }

    fn wrong_clock(&mut self) {
        self.recorder.now_ms -= self.pick(&[1_000, 100_000, 2 * HOUR_MS]);
        self.recorder.apply(Kind::SetShardTime(SetShardTime { now_ms: self.recorder.now_ms }));
    }

    fn spec(&mut self, name: &str) -> Spec {
        let start_ms = self.recorder.now_ms + self.pick(&[0, 0, 30_000]);
        let counts_plays = self.one_in(6);
        let counts_plays = self.since(4, counts_plays);
        let mut spec = Spec {
            name: name.into(),
            start_ms,
            end_ms: start_ms + self.pick(&[DAY_MS, 6 * DAY_MS, 20 * DAY_MS]),
            billable: self.pick(&[OutcomeKind::Stream, OutcomeKind::Stream, OutcomeKind::Impression]).into(),
            counts_plays,
            frequency_window_ms: self.pick(&[60_000, DAY_MS]),
            ..stage::spec(0)
        };
        (0..8).for_each(|setting| self.vary(&mut spec, setting));
        spec
    }

    fn vary(&mut self, spec: &mut Spec, setting: u32) {
        match setting {
            0 => spec.price_micros = if spec.counts_plays { 1 } else { self.pick(&[7, 20_000, 33_333]) },
            1 => spec.budget_micros = spec.price_micros * self.pick(&[12, 60, 5_000, 1_000_000]),
            2 => spec.owner = self.pick(&OWNERS).into(),
            3 => (spec.hold_ms, spec.min_stream_ms) = self.pick(&[(10_000, 1), (600_000, 30_000), (HOUR_MS, 45_000)]),
            4 => spec.frequency_cap = self.pick(&[0, 1, 3]),
            5 => spec.tracks = TRACKS[self.rng.random_range(0..3)..].iter().map(|track| (*track).into()).collect(),
            6 if self.level >= 4 => spec.daily_cap_micros = spec.price_micros * self.pick(&[0, 0, 6, 4_000]),
            7 if self.level >= 4 => spec.late_window_ms = self.pick(&[0, HOUR_MS, 3 * DAY_MS, 35 * DAY_MS]),
            8 if self.level >= 4 => spec.time_zone = self.pick(&["", "Europe/Stockholm"]).into(),
            _ => spec.end_ms += DAY_MS,
        }
    }

    /// Creates, updates, pauses, resumes, ends or deletes a campaign.
    fn change(&mut self) {
        let name = self.pick(&NAMES);
        let now_ms = self.recorder.now_ms;
        let request_id = self.rng.random_range(0..60).to_string().replace('0', "");
        let existing = self.recorder.book.campaign_by_name(name).cloned().filter(|_| !self.one_in(12));
        let Some(existing) = existing else {
            let create = Create { request_id, spec: Some(self.spec(name)), now_ms };
            return self.ask(owner_command::Command::Create(create));
        };
        let incarnation = existing.incarnation;
        let revision = existing.revision;
        let versions = [(0, 0), (incarnation, revision), (incarnation, 0), (0, revision + 1), (incarnation + 1, 0)];
        let choices = if self.one_in(5) { 5 } else { 3 };
        let (expected_incarnation, expected_revision) = self.pick(&versions[..choices]);
        let expected_incarnation = self.since(2, expected_incarnation);
        let replans = (3..5).contains(&self.level);
        let keeps_plan = self.level >= 5;
        let state = match existing.state {
            State::Active => self.pick(
                &[[None; 8].as_slice(), &[Some(State::Paused), Some(State::Ended), Some(State::Deleting)]].concat(),
            ),
            State::Paused => self.pick(&[None, Some(State::Paused), Some(State::Active), Some(State::Active)]),
            _ => self.pick(&[None, Some(State::Active), Some(State::Deleting), Some(State::Deleting)]),
        };
        let name = name.into();
        let command = match state {
            None => {
                let mut spec = (*existing.spec).clone();
                let setting = self.rng.random_range(0..10);
                self.vary(&mut spec, setting);
                let spec = Some(spec);
                let recalls = self.level >= 4;
                let update = Update {
                    request_id,
                    spec,
                    expected_revision,
                    now_ms,
                    expected_incarnation,
                    replans,
                    recalls,
                    keeps_terms: self.level >= 5,
                    keeps_plan,
                    ..Update::default()
                };
                owner_command::Command::Update(update)
            }
            Some(State::Deleting) if self.level >= 2 => {
                let delete = Delete {
                    request_id,
                    name,
                    expected_revision,
                    now_ms,
                    expected_incarnation,
                    keeps_terms: self.level >= 5,
                };
                owner_command::Command::Delete(delete)
            }
            Some(state) => owner_command::Command::SetState(SetState {
                request_id,
                name,
                state: state.into(),
                expected_revision,
                now_ms,
                expected_incarnation,
                remember_unchanged: self.level >= 2,
                replans,
                keeps_plan,
            }),
        };
        self.ask(command);
    }

    /// Proposes a change in the form of the level.
    fn ask(&mut self, command: owner_command::Command) {
        let owners = if self.one_in(4) { vec![self.pick(&OWNERS).into()] } else { Vec::new() };
        let author = Some(Author { name: "editor".into(), token_id: 7, imports: self.one_in(3) });
        let change = FieldChange { field: "hold_ms".into(), before: "1".into(), after: "2".into(), before_hash: 3 };
        let accepted_loss_micros = (self.level >= 5 && self.one_in(3)).then(|| self.pick(&[0, u64::MAX]));
        let mut caller = Caller { author, owners, changes: vec![change], accepted_loss_micros, ..Caller::default() };
        if self.level >= 5 {
            (caller.locks_pause, caller.spares_ledgers) = (caller.owners.is_empty(), !caller.owners.is_empty());
            caller.describes = true;
            caller.owners_under_terms = caller.owners.clone();
            caller.stamp = self.pick(&[None, None, None, Some(0), Some(self.recorder.now_ms)]);
        }
        let caller = self.since(4, Some(caller));
        let asked_ms = self.recorder.now_ms;
        let hash = self.pick(&[1, 1, 2]);
        let content = Content { hash, start_ms: 0, end_ms: asked_ms + self.pick(&[DAY_MS, DAY_MS + 50_000]), asked_ms };
        let kind = match command {
            owner_command::Command::Create(create) if self.level >= 3 && self.one_in(3) => {
                let name = self.pick(&NAMES);
                let other = Create { spec: Some(self.spec(name)), ..create.clone() };
                Kind::CreateMany(CreateMany { campaigns: vec![create, other], caller })
            }
            command if self.level >= 3 => {
                Kind::Owner(OwnerCommand { content: Some(content), command: Some(command), caller })
            }
            owner_command::Command::Create(create) => Kind::Create(create),
            owner_command::Command::Update(update) => Kind::Update(update),
            owner_command::Command::SetState(set) => Kind::SetState(set),
            owner_command::Command::Delete(delete) => Kind::Delete(delete),
        };
        self.recorder.apply(kind);
    }

    fn tick(&mut self) {
        let now_ms = self.recorder.now_ms;
        let mut tick =
            Tick { now_ms, freezes_terms: self.level >= 3, ahead_ms: self.since(3, 20_000), ..Tick::default() };
        tick.keeps_terms = self.level >= 5;
        tick.follows_late_reports = self.level >= 6;
        tick.allows_many_holders = self.level >= 6;
        tick.ends_late_reserves = self.level >= 7;
        tick.life_max_ms = self.since(8, 10 * 60_000);
        for _ in 0..2 {
            let name = self.pick(&NAMES);
            let n = self.pick(&[1, 2, 5, 9]);
            let life_ms = self.pick(&[5_000, 60_000, HOUR_MS]);
            let mut grant = self.recorder.grant(name, n, life_ms);
            // Some days end during the allowance's life.
            let day = grant.day.map(|day| if self.one_in(4) { Day { ends_ms: now_ms + 30_000, ..day } } else { day });
            grant.day = self.since(4, day).filter(|_| !self.one_in(20));
            let campaign = grant.campaign;
            let incarnation = grant.incarnation;
            let holder = grant.holder;
            if self.one_in(5) {
                let issued = self.rng.random_range(0..4);
                tick.shrinks.push(Shrink { campaign, incarnation, number: grant.number - 1, issued, holder });
            }
            if self.one_in(8) {
                let control =
                    Control { mu: self.pick(&[0.25, 3.0, f64::INFINITY]), estimates: vec![1, 2], learned: None };
                let displaced = if self.level >= 6 { self.rng.random_range(0..100) } else { 0 };
                tick.checkpoints.push(Checkpoint { campaign, incarnation, control: Some(control), displaced });
            }
            tick.grants.push(grant);
        }
        let reply = self.recorder.apply(Kind::Tick(tick));
        reply.grants.iter().filter_map(|grant| grant.allowance.as_ref()).for_each(|allowance| self.issue(allowance));
    }

    fn issue(&mut self, allowance: &Allowance) {
        let Allowance { campaign, incarnation, number, granted_ms, issue_until_ms, .. } = *allowance;
        for sequence in 0..allowance.n {
            let listener = self.rng.random_range(1..40_u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let listener = self.since(3, listener);
            let plain = Outcome { campaign, incarnation, number, sequence, listener, ..Outcome::default() };
            let hold_out = self.one_in(8);
            let detailed = Outcome {
                hold_out,
                measured: hold_out || self.one_in(2),
                on_time_only: self.one_in(10),
                track: track_key(self.pick(&TRACKS)) & TRACK_MASK,
                surface: self.rng.random_range(0..5),
                market: u16::from_be_bytes(*self.pick(&MARKETS)).into(),
                arm: self.rng.random_range(0..3),
                issued_s: (self.pick(&[granted_ms, issue_until_ms]) / 1_000) as u32,
                ..plain
            };
            let measures_late = detailed.measured && self.level >= 5 && !self.one_in(10);
            let hold_out_ppm = if measures_late { self.pick(&[0, 1, 100_000, 1_000_000, u32::MAX]) } else { 0 };
            let seal = self.since(5, u64::from(sequence) + 1);
            let has_history = self.level >= 8 && self.one_in(3);
            let detailed = Outcome { measures_late, hold_out_ppm, seal, has_history, ..detailed };
            let is_version_2 = self.level >= 4 && !self.one_in(15);
            self.tokens.push(if is_version_2 { detailed } else { plain });
        }
    }

    /// An outcome of a recent token, an old one, or one that was never issued.
    fn outcome(&mut self) -> Outcome {
        let reach = self.pick(&[8, 8, 20, 20, 60, 300, 2_000]).min(self.tokens.len()).max(1);
        let mut outcome = self.tokens.iter().rev().nth(self.rng.random_range(0..reach)).copied().unwrap_or_default();
        match self.rng.random_range(0..100) {
            0 => outcome.sequence += 9,
            1 => outcome.number += 9_000,
            2 => outcome.incarnation += 9_000,
            3 => outcome.campaign = campaign_key("none"),
            _ => {}
        }
        let last = self.one_in(2);
        let usual_skips_permille = self.pick(&[0, 250, 1_500]);
        Outcome {
            kind: if self.one_in(2) {
                OutcomeKind::Stream.into()
            } else {
                self.rng.random_range(0..=self.since(4, 1) + 6)
            },
            stream_ms: self.pick(&[0, 29_999, 30_000, 187_000, 187_000]),
            last: self.since(4, last),
            new_listener: self.level >= 5 && self.one_in(4),
            usual_skips_permille: self.since(4, usual_skips_permille),
            ..outcome
        }
    }

    fn settle(&mut self) -> Settle {
        Settle {
            outcomes: (0..self.rng.random_range(1..8)).map(|_| self.outcome()).collect(),
            one_play: self.level >= 3,
            now_ms: self.since(3, self.recorder.now_ms),
            overflows: self.level >= 4,
            pages_plays: self.level >= 5,
            by_period: self.level >= 5,
            by_surface: self.level >= 7,
            archives: self.level >= 4,
            surfaces: self.since(4, (1..).zip(SURFACES.map(str::to_owned)).collect()),
        }
    }

    fn reverse(&mut self) {
        let settle = self.settle();
        let mut tokens = (!self.one_in(40)).then_some(settle);
        // Some reversals name only the placement id.
        let outcomes = tokens.iter_mut().flat_map(|tokens| &mut tokens.outcomes);
        outcomes.filter(|outcome| outcome.seal % 2 == 1).for_each(|outcome| outcome.listener = 0);
        self.recorder.apply(Kind::Reverse(Reverse { tokens, reason: "fraud".into(), author: "auditor".into() }));
    }

    fn adjust(&mut self) {
        let adjustment = Adjustment {
            id: self.rng.random_range(0..12).to_string(),
            owner: self.pick(&OWNERS).into(),
            amount_micros: self.pick(&[-30_000, 0, 70_000]),
            reason: "fraud".into(),
            author: "auditor".into(),
            at_ms: self.recorder.now_ms,
            feeds_id: self.level >= 6,
        };
        self.recorder.apply(Kind::Adjust(adjustment));
    }

    /// Raises the fence of an opt-in, or creates or changes an opt-in part.
    fn opt_in(&mut self) {
        let name = self.pick(&NAMES[2..]);
        let now_ms = self.recorder.now_ms;
        let owner = OWNERS[0];
        let name = if self.level >= 6 && self.one_in(3) { OPT_IN_PART } else { name };
        let fence = OptInFence { owner: owner_key(owner), stamp: now_ms - self.pick(&[0, 0, 0, DAY_MS]) };
        if self.one_in(5) {
            return drop(self.recorder.apply(Kind::FenceOptIn(fence)));
        }
        let existing = self.recorder.book.campaign_by_name(name).cloned().filter(|_| !self.one_in(12));
        let mut spec = existing.as_ref().map_or_else(|| self.spec(name), |state| (*state.spec).clone());
        let [tracks, next] =
            [(); 2].map(|()| TRACKS[self.rng.random_range(0..=5)..].iter().map(|id| (*id).into()).collect());
        let from_ms = now_ms + self.pick(&[0, HOUR_MS, DAY_MS]);
        let markets = self.one_in(3).then(|| "SE".into());
        let targets = Some(OptInTargets { markets: Vec::from_iter(markets), surfaces: Vec::new() });
        let next = self.one_in(2).then(|| NextMonth { from_ms, tracks: next, targets, ..NextMonth::default() });
        let mut withdrawn = Vec::new();
        if self.level >= 6 {
            withdrawn = self.some_tracks();
            spec.set_billable(self.pick(&[OutcomeKind::Stream, OutcomeKind::Impression]));
        }
        let changes_billable = self.level >= 6 && !self.one_in(4);
        (spec.tracks, spec.opt_in) =
            (tracks, Some(OptIn { artist: "Ada".into(), next, withdrawn, ..OptIn::default() }));
        (spec.owner, spec.counts_plays, spec.price_micros) = (owner.into(), true, 1);
        let (expected_incarnation, expected_revision) =
            existing.map_or((0, 0), |state| (state.incarnation, state.revision));
        let opt_in_parts = vec![Update {
            spec: Some(spec),
            expected_incarnation,
            expected_revision,
            changes_billable,
            ..Update::default()
        }];
        let author = Some(Author { name: self.pick(&["ann", "bob"]).into(), token_id: 7, imports: false });
        self.recorder.apply(Kind::SetOptInParts(SetOptInParts { fence: Some(fence), opt_in_parts, author, now_ms }));
    }

    fn recall(&mut self) {
        let name = self.pick(&NAMES);
        let grant = self.recorder.grant(name, 1, 0);
        let recall = Recall { campaign: grant.campaign, incarnation: grant.incarnation, now_ms: self.recorder.now_ms };
        self.recorder.apply(Kind::Recall(recall));
    }

    fn feed(&mut self) {
        let reader = self.pick(&["first", "second"]);
        let reader_id = if self.one_in(10) { 2 } else { 1 };
        let page = self.recorder.book.feed_page(reader, 0, 1 << 20);
        let (from, until) = page.map_or((0, 0), |page| (page.from, page.until));
        let until = self.pick(&[until, until, from.midpoint(until), until + 1_000_000]);
        let action = match self.rng.random_range(0..12) {
            0..3 => Action::Create(reader == "first"),
            3 => Action::Delete(true),
            4 if self.level >= 5 && reader == "second" => Action::OmitListeners(true),
            4 => Action::MarkExported(true),
            5 => Action::LimitBytes(self.pick(&[16 << 10, 1 << 20])),
            6 | 7 => Action::Reserve(FeedBatch { from, until, name: "part".into() }),
            _ => Action::Acknowledge(until),
        };
        self.recorder.feed(reader, reader_id, Some(action));
    }
}
