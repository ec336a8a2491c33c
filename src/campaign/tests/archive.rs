//! Histories, daily caps, change logs, and callers that are bound to owners.

use std::collections::BTreeMap;

use andante_campaign::{
    book::{Book, CampaignState},
    day::DAY_MS,
    history::{Dimension, History, Member},
    limits::HISTORY_KEPT_MS,
    proto::{
        Author, Caller, CloseExpired, Command, Create, Day, Delete, Grant, GrantStatus, Holder, Kind, Outcome,
        OutcomeStatus, OwnerCommand, Refusal, Reply, Restore, RestoreBegin, RestoreCampaigns, RestoreFinish, SetState,
        Settle, Spec, State, Tick, Update, command, owner_command, restore::Step,
    },
    token::{TRACK_MASK, campaign_key, track_key},
    traffic::HOUR_MS,
};
use proptest::prelude::*;

const FIRST_DAY: u32 = 20_900;
const PRICE_MICROS: u64 = 20_000;
const TRACKS: [&str; 5] = ["t-0", "t-1", "t-2", "t-3", "t-4"];
const SURFACES: [&str; 3] = ["autoplay", "mix", "radio"];
const MARKETS: [&[u8; 2]; 5] = [b"BR", b"DE", b"GB", b"SE", b"US"];
/// The first byte of the keys of the archive.
const ARCHIVE: u8 = 10;

/// The campaign `a`, and a clock.
struct Stage {
    book: Book,
    now_ms: u64,
    /// Whether the cluster has the feature level that keeps histories.
    archives: bool,
}

fn spec(daily_cap_micros: u64) -> Spec {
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
    fn new(daily_cap_micros: u64) -> Self {
        let mut stage = Self { book: Book::new(), now_ms: u64::from(FIRST_DAY) * DAY_MS, archives: true };
        assert_eq!(stage.create(&[], spec(daily_cap_micros)).refusal(), Refusal::Unspecified);
        stage
    }

    fn apply(&mut self, kind: command::Kind) -> Reply {
        let reply = self.book.apply(&Command { kind: Some(kind) });
        self.book.check().unwrap();
        reply
    }

    /// Applies a command of a caller who is bound to these owners.
    fn ask(&mut self, owners: &[&str], command: owner_command::Command) -> Reply {
        let author = Some(Author { name: "editor".into(), token_id: 7, imports: false });
        let caller =
            Caller { author, owners: owners.iter().map(|owner| (*owner).into()).collect(), changes: Vec::new() };
        self.apply(command::Kind::Owner(OwnerCommand { content: None, command: Some(command), caller: Some(caller) }))
    }

    fn create(&mut self, owners: &[&str], spec: Spec) -> Reply {
        let create = Create { spec: Some(spec), now_ms: self.now_ms, ..Create::default() };
        self.ask(owners, owner_command::Command::Create(create))
    }

    fn update(&mut self, owners: &[&str], change: impl FnOnce(&mut Spec)) -> Reply {
        let mut spec = (*self.campaign().spec).clone();
        change(&mut spec);
        let update = Update { spec: Some(spec), now_ms: self.now_ms, ..Update::default() };
        self.ask(owners, owner_command::Command::Update(update))
    }

    fn delete(&mut self, owners: &[&str], name: &str) -> Reply {
        let delete = Delete { name: name.into(), now_ms: self.now_ms, ..Delete::default() };
        self.ask(owners, owner_command::Command::Delete(delete))
    }

    fn campaign(&self) -> &CampaignState {
        self.book.campaign_by_name("a").unwrap()
    }

    fn history(&self) -> History {
        self.book.histories_of("a")[0].read().0
    }

    /// Asks for an allowance of the current day, and returns an outcome that bills for each of its tokens.
    fn grant(&mut self, n: u32) -> Vec<Outcome> {
        let (campaign, incarnation, number) =
            (campaign_key("a"), self.campaign().incarnation, self.campaign().next_allowance);
        let (holder, day) = (Some(Holder::default()), Some(Day::in_utc(self.now_ms)));
        let grant = Grant { campaign, incarnation, number, n, holder, issue_until_ms: self.now_ms + HOUR_MS, day };
        let reply =
            self.apply(command::Kind::Tick(Tick { now_ms: self.now_ms, grants: vec![grant], ..Tick::default() }));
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

    fn settle(&mut self, outcomes: Vec<Outcome>) -> Vec<OutcomeStatus> {
        let (surfaces, now_ms, archives) =
            ((1..).zip(SURFACES.map(str::to_owned)).collect(), self.now_ms, self.archives);
        let settle = Settle { outcomes, one_play: true, now_ms, overflows: true, archives, surfaces };
        self.apply(command::Kind::Settle(settle)).outcomes().collect()
    }

    /// Bills as many of `n` plays as the campaign allows, and returns their number.
    fn bill(&mut self, n: u32) -> usize {
        let outcomes = self.grant(n);
        self.settle(outcomes).len()
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.apply(command::Kind::CloseExpired(CloseExpired {
            now_ms: self.now_ms,
            purge_after_ms: DAY_MS,
            ..Default::default()
        }));
    }

    /// The money of each day and owner. The first day is 0.
    fn days(&self) -> BTreeMap<(u32, String), u64> {
        let history = self.history();
        let rows = history.periods(Dimension::Day);
        rows.map(|row| ((row.number - FIRST_DAY, row.owner.to_owned()), row.tally.micros.unsigned_abs())).collect()
    }

    fn archive_bytes(&self) -> usize {
        self.book
            .snapshot()
            .filter(|record| record.key[0] == ARCHIVE)
            .map(|record| record.key.len() + record.value.len())
            .sum()
    }

    /// Replaces the book with one that was restored from its backup.
    fn restore_backup(&mut self) {
        let backup = std::mem::take(&mut self.book).back_up();
        let campaigns =
            RestoreCampaigns { campaigns: backup.campaigns().collect(), final_ledgers: backup.removed().collect() };
        let finish = RestoreFinish { campaigns: campaigns.campaigns.len() as u64, digest: vec![0; 16] };
        let begin = RestoreBegin { next_incarnation: backup.next_incarnation };
        for step in
            [Step::Begin(begin), Step::Campaigns(campaigns.clone()), Step::Campaigns(campaigns), Step::Finish(finish)]
        {
            let reply = self.apply(command::Kind::Restore(Restore { backup_id: vec![1; 16], step: Some(step) }));
            assert_eq!(reply.refusal(), Refusal::Unspecified, "{}", reply.detail);
        }
    }
}

#[derive(Debug, Clone)]
enum Op {
    Grant(u32),
    /// Reports the pending tokens that this mask selects. They stay pending, so they are also reported again.
    Report(u64),
    Wait {
        minutes: u64,
    },
    /// The proposer's clock goes back.
    TurnBack {
        minutes: u64,
    },
    SetCap {
        plays: u64,
    },
    SetOwner(&'static str),
    Restart,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        6 => (1..12_u32).prop_map(Op::Grant),
        6 => any::<u64>().prop_map(Op::Report),
        4 => prop_oneof![0..90_u64, 0..900_u64].prop_map(|minutes| Op::Wait { minutes }),
        1 => (0..90_u64).prop_map(|minutes| Op::TurnBack { minutes }),
        1 => (1..30_u64).prop_map(|plays| Op::SetCap { plays }),
        1 => prop::sample::select(vec!["north", "south"]).prop_map(Op::SetOwner),
        1 => Just(Op::Restart),
    ]
}

proptest! {
    #[test]
    fn each_billing_is_in_its_day_and_no_grant_exceeds_that_day_s_cap(ops in prop::collection::vec(op(), 1..80)) {
        let mut stage = Stage::new(15 * PRICE_MICROS);
        stage.wait(DAY_MS - 2 * HOUR_MS);
        let (mut pending, mut billed) = (Vec::<(u32, Outcome)>::new(), BTreeMap::<(u32, String), u64>::new());
        for op in ops {
            match op {
                Op::Grant(n) => {
                    let (day, tokens) = (Day::in_utc(stage.now_ms).number, stage.grant(n));
                    let on_day = billed.iter().filter(|((of, _), _)| *of == day - FIRST_DAY).map(|(_, micros)| micros);
                    let used_micros = on_day.sum::<u64>() + stage.campaign().open_micros_on(day);
                    prop_assert!(tokens.is_empty() || used_micros <= stage.campaign().spec.daily_cap_micros);
                    pending.extend(tokens.into_iter().map(|token| (day - FIRST_DAY, token)));
                }
                Op::Report(mask) => {
                    let chosen = pending.iter().rev().take(64).enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
                    let (days, outcomes): (Vec<u32>, Vec<Outcome>) = chosen.map(|(_, token)| *token).unzip();
                    for (day, status) in days.into_iter().zip(stage.settle(outcomes)) {
                        if status == OutcomeStatus::Billed {
                            *billed.entry((day, stage.campaign().spec.owner.clone())).or_default() += PRICE_MICROS;
                        }
                    }
                }
                Op::Wait { minutes } => stage.wait(minutes * 60_000),
                Op::TurnBack { minutes } => stage.now_ms = (stage.now_ms - minutes * 60_000).max(u64::from(FIRST_DAY) * DAY_MS),
                Op::SetCap { plays } => drop(stage.update(&[], |spec| spec.daily_cap_micros = plays * PRICE_MICROS)),
                Op::SetOwner(owner) => drop(stage.update(&[], |spec| spec.owner = owner.into())),
                Op::Restart => stage.book = Book::restore(stage.book.snapshot()).unwrap(),
            }
            prop_assert_eq!(&stage.days(), &billed);
        }
        stage.restore_backup();
        prop_assert_eq!(stage.days(), billed);
    }
}

#[test]
fn a_cap_counts_reserved_money_and_a_lowered_one_holds_from_the_next_day() {
    let mut stage = Stage::new(10 * PRICE_MICROS);
    let (first, second) = (stage.grant(6), stage.grant(6));
    assert_eq!([first.len(), second.len(), stage.grant(6).len()], [6, 4, 0]);
    stage.settle(first);
    stage.wait(3 * HOUR_MS);
    stage.update(&[], |spec| spec.daily_cap_micros = 5 * PRICE_MICROS);
    assert_eq!(stage.bill(9), 0, "six plays are billed");
    stage.update(&[], |spec| spec.daily_cap_micros = 7 * PRICE_MICROS);
    assert_eq!(stage.bill(9), 1, "the four tokens that expired no longer count");
    stage.update(&[], |spec| spec.daily_cap_micros = 5 * PRICE_MICROS);
    stage.wait(21 * HOUR_MS - 60_000);
    assert_eq!(stage.bill(9), 0);
    stage.wait(60_000);
    assert_eq!(stage.bill(9), 5);
}

#[test]
fn an_allowance_under_a_cap_ends_with_its_day_and_its_late_reports_count_for_that_day() {
    let mut stage = Stage::new(10 * PRICE_MICROS);
    stage.wait(DAY_MS - 60_000);
    let late = stage.grant(10);
    assert_eq!(stage.campaign().open[&1].issue_until_ms, stage.now_ms + 59_999);
    stage.wait(120_000);
    assert_eq!(stage.settle(late), [OutcomeStatus::Billed; 10]);
    assert_eq!(stage.bill(12), 10);
    assert_eq!(stage.days().into_values().collect::<Vec<_>>(), [10 * PRICE_MICROS; 2]);
}

#[test]
fn a_month_of_deliveries_takes_at_most_2_kb_and_an_idle_campaign_nothing() {
    let mut stage = Stage::new(0);
    assert_eq!(stage.archive_bytes(), 0);
    for _ in 0..30 * 24 {
        let mut outcomes = stage.grant(60);
        outcomes
            .iter_mut()
            .step_by(4)
            .for_each(|skipped| (skipped.kind, skipped.stream_ms) = (Kind::Skip as i32, 4_000));
        let saves: Vec<Outcome> =
            outcomes[1..4].iter().map(|play| Outcome { kind: Kind::Save as i32, last: false, ..*play }).collect();
        stage.settle([saves, outcomes].concat());
        stage.wait(HOUR_MS);
    }
    assert!(stage.archive_bytes() <= 2_000, "{} bytes", stage.archive_bytes());
    let history = stage.history();
    assert_eq!(history.periods(Dimension::Day).map(|day| day.tally.billed).collect::<Vec<_>>(), [24 * 45; 30]);
    let last_hour = (stage.now_ms / HOUR_MS) as u32 - 1;
    assert!((last_hour - 47..=last_hour).all(|hour| history.periods(Dimension::Hour).any(|row| row.number == hour)));
    let billed = |dimension| -> BTreeMap<String, i64> {
        let named = |member| if let Member::Named(name) = member { name } else { panic!("{member:?}") };
        history.totals(dimension).into_iter().map(|(member, tally)| (named(member), tally.billed / 720)).collect()
    };
    assert_eq!(billed(Dimension::Track), TRACKS.map(|track| (track.to_owned(), 9)).into());
    assert_eq!(billed(Dimension::Surface), SURFACES.map(|surface| (surface.to_owned(), 15)).into());
    assert_eq!(billed(Dimension::Market).into_keys().collect::<Vec<_>>(), ["BR", "DE", "GB", "SE", "US"]);
}

#[test]
fn spend_from_before_the_history_is_one_opening_row_of_the_owner_at_that_time() {
    let mut stage = Stage::new(0);
    stage.archives = false;
    stage.bill(7);
    assert_eq!(stage.archive_bytes(), 0, "older programs cannot read the archive");
    stage.archives = true;
    stage.update(&[], |spec| spec.owner = "south".into());
    stage.bill(2);
    let opening = stage.history().opening.unwrap();
    assert_eq!((&*opening.owner, opening.tally.billed), ("north", 7));
    assert_eq!(stage.days(), [((0, "south".into()), 2 * PRICE_MICROS)].into());
}

#[test]
fn a_history_outlives_its_campaign_and_a_backup_and_keeps_the_names_of_former_tracks() {
    let mut stage = Stage::new(0);
    stage.bill(5);
    stage.update(&[], |spec| spec.tracks = vec!["other".into()]);
    stage.delete(&[], "a");
    stage.create(&[], spec(0));
    stage.bill(1);
    stage.restore_backup();
    let billed = |stage: &Stage| -> Vec<usize> {
        stage.book.histories_of("a").iter().map(|stored| stored.read().0.totals(Dimension::Track).len()).collect()
    };
    assert_eq!(billed(&stage), [5, 1]);
    assert!(stage.history().totals(Dimension::Track).iter().all(|(member, _)| matches!(member, Member::Named(_))));
    assert_eq!(stage.history().changes.len(), 2, "the update and the deletion");
    stage.update(&[], |spec| spec.end_ms *= 2);
    stage.wait(HISTORY_KEPT_MS);
    assert_eq!(billed(&stage), [5, 1]);
    stage.wait(DAY_MS);
    assert_eq!(billed(&stage), [1]);
}

#[test]
fn to_a_bound_caller_the_campaign_of_another_owner_is_only_a_name_that_is_taken() {
    let mut stage = Stage::new(0);
    let (digest, south) = (stage.book.digest(), &["south"]);
    let pause = |name: &str| {
        owner_command::Command::SetState(SetState {
            name: name.into(),
            state: State::Paused as i32,
            ..Default::default()
        })
    };
    let absent = stage.ask(south, pause("b"));
    assert_eq!(absent.refusal(), Refusal::NotFound);
    let stolen = stage.update(south, |spec| spec.owner = "south".into());
    assert_eq!([stage.ask(south, pause("a")), stage.delete(south, "a"), stolen], [(); 3].map(|()| absent.clone()));
    let taken = stage.create(south, Spec { owner: "south".into(), ..spec(0) });
    assert_eq!((taken.refusal(), taken.campaign), (Refusal::AlreadyExists, None));
    assert_eq!(stage.create(south, Spec { name: "b".into(), ..spec(0) }).refusal(), Refusal::Invalid);
    assert_eq!(stage.update(&["north"], |spec| spec.owner = "south".into()).refusal(), Refusal::Invalid);
    assert_eq!(stage.book.digest(), digest);
    stage.delete(&["north"], "a");
    assert_eq!(stage.ask(south, pause("a")), absent, "the final ledger is hidden too");
}
