//! Draws one history, tells it to the product and to the accountant, and compares them.
//!
//! Operations happen at half past an hour. No hold time or late window ends within some minutes of that, so the
//! accountant needs no margins.

use std::{collections::BTreeMap, ops::RangeInclusive};

use andante_campaign::{
    book::Book,
    day::{DAY_MS, HOUR_MS},
    proto::{
        Adjustment, Create, Delete, FeedRow, Kind, Outcome, OutcomeStatus as Status, Refusal, SetState, Spec, State,
        Update, command, feed_command::Action, owner_command::Command,
    },
    token::{TRACK_MASK, track_key},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{
    Fault,
    books::{Books, Campaign, Dues, Fate, Play, add_up},
    product::{FIRST_READER, Product},
    require,
};
use crate::stage::{self, FIRST_DAY, TRACKS};

const STEPS: usize = 260;
const NAMES: [&str; 2] = ["a", "b"];
const OWNERS: [&str; 3] = ["north", "south", "west"];
const MINUTE_MS: u64 = 60_000;
/// The days of one statement.
const PERIOD_DAYS: u32 = 5;
/// The first days of March to August 2027. The histories begin on Tuesday, 23 March.
const MONTHS: [u32; 6] = [20_878, 20_909, 20_939, 20_970, 21_000, 21_031];

/// What the histories must reach together.
pub(super) const SITUATIONS: [&str; 17] = [
    "late play",
    "late play of a former owner",
    "late play of a deleted campaign",
    "unfunded by the budget",
    "unfunded by the cap",
    "reversal for a former owner",
    "refused cut",
    "forced cut",
    "placement after a budget cut",
    "placement after a cap cut",
    "forced deletion",
    "repeated adjustment",
    "restore",
    "recovery",
    "restore with tokens",
    "flagged loss",
    "final statement with money",
];

pub(super) struct Scenario {
    rng: StdRng,
    product: Product,
    books: Books,
    /// The position in [`Books::campaigns`] of the latest campaign with each name.
    named: BTreeMap<&'static str, usize>,
    /// The book, the accountant's books, the names and the time of the latest backup.
    backup: Option<(Book, Books, BTreeMap<&'static str, usize>, u64)>,
    /// The amount of each statement that was final, by owner and first day.
    finals: BTreeMap<(&'static str, u32), i64>,
    /// Whether the feed has the day of every amount. The rows of a restore have none.
    has_dated_feed: bool,
    seen: Vec<&'static str>,
    faults: Vec<Fault>,
}

impl Scenario {
    pub(super) fn new(seed: u64, level: u32) -> Self {
        let product = Product::new(u64::from(FIRST_DAY) * DAY_MS + 30 * MINUTE_MS, level >= 5);
        let (books, named, backup, finals, seen, faults) = Default::default();
        Self {
            rng: StdRng::seed_from_u64(seed),
            product,
            books,
            named,
            backup,
            finals,
            has_dated_feed: true,
            seen,
            faults,
        }
    }

    /// Returns the first fault of each kind, and counts the situations that have come up.
    pub(super) fn run(mut self, seen: &mut BTreeMap<&'static str, u64>) -> BTreeMap<&'static str, String> {
        let last = self.play().err();
        self.seen.into_iter().for_each(|situation| *seen.entry(situation).or_default() += 1);
        self.faults.into_iter().chain(last).rev().collect()
    }

    /// Stops at a fault after which the product and the accountant know different plays.
    fn play(&mut self) -> Result<(), Fault> {
        for step in 0..STEPS {
            let name = self.pick(&NAMES);
            match self.rng.random_range(0..200) {
                0..46 => self.place(name)?,
                46..56 => self.use_up_day(name)?,
                56..102 => (0..3).try_for_each(|_| self.report(false))?,
                102..114 => self.report(true)?,
                114..148 => self.change(name)?,
                148..152 => self.adjust()?,
                152..154 => self.back_up(),
                154 => self.lose_data()?,
                _ => {
                    let hours = self.pick(&[1, 1, 2, 2, 5, 11, 24, 60, 290]);
                    self.product.wait(hours * HOUR_MS);
                }
            }
            if step % 10 == 9 {
                self.compare_statements();
            }
            if step % 50 == 49 {
                self.compare_tracks_and_listeners();
            }
        }
        self.compare_feeds();
        self.product.wait(38 * DAY_MS);
        self.compare_statements();
        self.compare_tracks_and_listeners();
        let remains =
            self.product.book.campaigns().any(|state| state.state == State::Deleting && state.open.is_empty());
        require(!remains, "a deleted campaign outlasts its late window", String::new)?;
        self.product.book.check().map_err(|broken| ("the book is inconsistent", broken))
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.random_range(0..values.len())]
    }

    fn see(&mut self, situation: &'static str, has_come_up: bool) {
        self.seen.extend(has_come_up.then_some(situation));
    }

    fn spec(&self, name: &str) -> Option<Spec> {
        self.product.book.campaign_by_name(name).map(|state| (*state.spec).clone())
    }

    fn vary(&mut self, spec: &mut Spec, setting: u32) {
        match setting {
            0 => spec.owner = self.pick(&OWNERS).into(),
            1 => spec.price_micros = self.pick(&[7, 10, 13]),
            2 => spec.daily_cap_micros = self.pick(&[0, 20, 30, 150]),
            3 => spec.time_zone = self.pick(&["-11", "-5", "0", "9", "14"]).into(),
            4 => spec.late_window_ms = self.pick(&[0, 5, 72, 168, 840]) * HOUR_MS,
            5 => {
                spec.hold_ms = self.pick(&[10, 60]) * MINUTE_MS;
                spec.end_ms -= self.pick(&[0, DAY_MS]);
            }
            _ => spec.budget_micros += self.pick(&[60, 200, 2_000]),
        }
    }

    fn change(&mut self, name: &'static str) -> Result<(), Fault> {
        let now_ms = self.product.now_ms;
        let Some(mut spec) = self.spec(name) else {
            let mut spec = Spec { name: name.into(), budget_micros: 0, ..stage::spec(0) };
            (0..7).for_each(|setting| self.vary(&mut spec, setting));
            self.named.insert(name, self.books.campaigns.len());
            self.books.campaigns.push(Campaign { budget_micros: spec.budget_micros, ..Campaign::default() });
            let reply =
                self.product.ask(Command::Create(Create { spec: Some(spec), now_ms, ..Create::default() }), None);
            assert_eq!(reply.detail, "");
            return Ok(());
        };
        let at = self.named[name];
        match self.rng.random_range(0..30) {
            0 => {
                let end = SetState { name: name.into(), state: State::Ended.into(), now_ms, ..SetState::default() };
                self.product.ask(Command::SetState(end), None);
                self.books.campaigns[at].is_ended = true;
            }
            1..3 => return self.delete(name),
            3..6 => return self.cut(at, spec),
            setting => {
                let zone = spec.time_zone.clone();
                self.vary(&mut spec, if setting < 24 { setting % 7 } else { 2 });
                let is_changed = self.update(at, &spec, None).0 == Refusal::Unspecified;
                let campaign = &mut self.books.campaigns[at];
                if let Some((day, ends_ms)) = campaign.latest_day.filter(|_| is_changed && zone != spec.time_zone) {
                    campaign.earliest_day = campaign.earliest_day.max(day + u32::from(now_ms >= ends_ms));
                }
            }
        }
        Ok(())
    }

    /// Returns the refusal, and the loss that it names.
    fn update(&mut self, at: usize, spec: &Spec, accepted_loss_micros: Option<u64>) -> (Refusal, u64) {
        let now_ms = self.product.now_ms;
        let keeps_terms = self.product.is_level_5;
        let update = Update { spec: Some(spec.clone()), now_ms, recalls: true, keeps_terms, ..Update::default() };
        let old = self.spec(&spec.name).expect("the campaign exists");
        let reply = self.product.ask(Command::Update(update), accepted_loss_micros);
        if reply.refusal() == Refusal::Unspecified {
            let limits = |spec: &Spec| [spec.budget_micros, spec.end_ms, spec.late_window_ms];
            let is_cut = limits(spec).into_iter().zip(limits(&old)).any(|(new, old)| new < old);
            for play in self.books.plays.iter_mut().filter(|play| play.campaign == at) {
                play.is_kept |= is_cut;
                play.is_kept_on_day |= cap_micros(spec) < cap_micros(&old);
            }
            self.books.campaigns[at].budget_micros = spec.budget_micros;
        }
        (reply.refusal(), reply.loss_micros)
    }

    fn cut(&mut self, at: usize, spec: Spec) -> Result<(), Fault> {
        let now_ms = self.product.now_ms;
        let budget_micros = (self.books.used(at, now_ms) + self.pick(&[0, 10, 40])).max(13).min(spec.budget_micros);
        let loss_micros = self.books.needed_budget(at, now_ms).saturating_sub(budget_micros);
        let spec = Spec { budget_micros, ..spec };
        if self.product.is_level_5 {
            let book = &self.product.book;
            let needed_micros = self.books.needed_budget(at, now_ms);
            let foreseen = book.lowest_budget_micros(book.campaign_by_name(&spec.name).expect("exists"), now_ms);
            let recallable_micros = self.books.sum(at, |play| play.is_reserved(now_ms));
            let is_right = (needed_micros - recallable_micros..=needed_micros).contains(&foreseen);
            require(is_right, "a dry run misjudges a cut", || format!("{foreseen} instead of {needed_micros}"))?;
        }
        match self.update(at, &spec, None).0 {
            Refusal::Unspecified => require(loss_micros == 0, "a cut takes the money of late plays", String::new),
            Refusal::BudgetTooLow => {
                require(loss_micros > 0, "a harmless cut is refused", String::new)?;
                self.see("refused cut", true);
                let named = self.update(at, &spec, Some(loss_micros - 1));
                require(named == (Refusal::LossNotAccepted, loss_micros), "a loss is misstated", || {
                    format!("{named:?}")
                })?;
                if self.pick(&[true, false]) {
                    assert_eq!(self.update(at, &spec, Some(loss_micros)).0, Refusal::Unspecified);
                    self.see("forced cut", true);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn delete(&mut self, name: &'static str) -> Result<(), Fault> {
        let at = self.named[name];
        let now_ms = self.product.now_ms;
        let keeps_terms = self.product.is_level_5;
        let delete = || Command::Delete(Delete { name: name.into(), now_ms, keeps_terms, ..Delete::default() });
        self.books.campaigns[at].is_deleted = true;
        // After a forced deletion, the campaign remains for as long as money is reserved.
        let has_reserve = self.books.sum(at, |play| play.is_reserved(now_ms)) > 0;
        if !keeps_terms || has_reserve || self.pick(&[true, false]) {
            self.product.ask(delete(), None);
            return Ok(());
        }
        let loss_micros = self.books.needed_budget(at, now_ms) - self.books.used(at, now_ms);
        let named = self.product.ask(delete(), Some(0)).loss_micros;
        require(named == loss_micros, "a loss is misstated", || format!("{named} instead of {loss_micros}"))?;
        self.product.ask(delete(), Some(loss_micros));
        self.books.plays.iter_mut().filter(|play| play.campaign == at).for_each(|play| play.is_given_up = true);
        self.see("forced deletion", loss_micros > 0);
        require(self.spec(name).is_none(), "a forced deletion waits", String::new)
    }

    fn place(&mut self, name: &'static str) -> Result<(), Fault> {
        let n = self.pick(&[1, 3, 6]);
        let life_ms = self.pick(&[5, 40]) * MINUTE_MS;
        let (Some(spec), Some(granted)) = (self.spec(name), self.product.grant(name, n, life_ms)) else {
            return Ok(());
        };
        let at = self.named[name];
        let now_ms = self.product.now_ms;
        let first = granted.day.expect("the grant names it");
        let campaign = &mut self.books.campaigns[at];
        require(first.number >= campaign.earliest_day, "a day is reopened", || format!("{first:?} of {campaign:?}"))?;
        campaign.latest_day = Some((first.number, first.ends_ms));
        let day_at = |at_ms: u64| first.number + u32::from(at_ms >= first.ends_ms);
        let cap_micros = cap_micros(&spec);
        for sequence in 0..granted.n {
            let issued_ms = self.pick(&[now_ms, granted.issue_until_ms]);
            let track = TRACKS[(granted.number + sequence) as usize % TRACKS.len()];
            self.books.place(Play {
                campaign: at,
                track,
                is_played: false,
                token: Outcome {
                    campaign: granted.campaign,
                    incarnation: granted.incarnation,
                    number: granted.number,
                    sequence,
                    kind: Kind::Stream.into(),
                    stream_ms: 60_000,
                    track: track_key(track) & TRACK_MASK,
                    listener: self.books.plays.len() as u64 % 90,
                    issued_s: (issued_ms / 1_000) as u32,
                    ..Outcome::default()
                },
                owner: spec.owner.clone(),
                price_micros: spec.price_micros,
                day: day_at(issued_ms),
                reserved_on: first.number..=day_at(granted.issue_until_ms),
                cap_micros,
                held_until_ms: granted.issue_until_ms + spec.hold_ms,
                window_ms: spec.late_window_ms,
                held_longer_ms: 0,
                fate: Fate::Unreported,
                is_given_up: false,
                is_kept: false,
                is_kept_on_day: false,
            });
        }
        let used_micros = self.books.used(at, now_ms);
        let day_micros = self.books.used_on(at, first.number, now_ms);
        for (kind, situation, day, used_micros, limit_micros) in [
            (
                "a placement takes what a budget cut has left",
                "placement after a budget cut",
                None,
                used_micros,
                spec.budget_micros,
            ),
            (
                "a placement takes what a cap cut has left",
                "placement after a cap cut",
                Some(first.number),
                day_micros,
                cap_micros,
            ),
        ] {
            let kept_micros = self.books.kept(at, day, now_ms);
            self.faults.extend(require(used_micros + kept_micros <= limit_micros, kind, String::new).err());
            self.see(situation, kept_micros > 0);
        }
        require(used_micros <= spec.budget_micros, "a budget is exceeded", String::new)?;
        require(day_micros <= cap_micros, "a day exceeds its cap", String::new)
    }

    /// Lets some placements expire, and bills others of the same day in their place.
    fn use_up_day(&mut self, name: &'static str) -> Result<(), Fault> {
        self.place(name)?;
        self.product.wait(2 * HOUR_MS);
        let first = self.books.plays.len();
        self.place(name)?;
        (first..self.books.plays.len()).try_for_each(|position| self.report_play(position, false))
    }

    /// Reports or reverses a recent or an old play, perhaps not for the first time.
    fn report(&mut self, is_reversal: bool) -> Result<(), Fault> {
        let reach = self.pick(&[6, 6, 20, 60]).min(self.books.plays.len());
        if reach == 0 {
            return Ok(());
        }
        let position = self.books.plays.len() - 1 - self.rng.random_range(0..reach);
        self.report_play(position, is_reversal)
    }

    fn report_play(&mut self, position: usize, is_reversal: bool) -> Result<(), Fault> {
        let play = self.books.plays[position].clone();
        let now_ms = self.product.now_ms;
        let campaign = self.books.campaigns[play.campaign].clone();
        let present_owner = self.product.book.campaign(play.token.campaign).map(|state| state.spec.owner.clone());
        let has_changed_hands = present_owner.is_some_and(|owner| owner != play.owner);
        let status = self.product.report(play.token, is_reversal);
        let details = || format!("{status:?} at {now_ms} for {play:?}");
        let fate = match status {
            Status::Billed | Status::BilledLate => Fate::Billed,
            Status::Reversed => Fate::Reversed,
            Status::Unfunded | Status::Released if play.fate == Fate::Unreported => Fate::Free,
            _ => play.fate,
        };
        let is_open = play.is_open(now_ms);
        let fits_budget = self.books.used(play.campaign, now_ms) + play.price_micros <= campaign.budget_micros;
        let fits_cap = self.books.used_on(play.campaign, play.day, now_ms) + play.price_micros <= play.cap_micros;
        let is_late = !is_reversal && play.is_awaited(now_ms) && !play.is_reserved(now_ms);
        let is_removable = campaign.is_deleted || campaign.is_ended;
        let expected = match play.fate {
            // Only a late window delays a removal.
            Fate::Billed if is_removable && play.window_left_ms() == 0 && status == Status::UnknownCampaign => {
                Fate::Billed
            }
            Fate::Billed if is_open && is_reversal => Fate::Reversed,
            Fate::Unreported if is_open && is_reversal => Fate::Free,
            Fate::Unreported if is_late && !(fits_budget && fits_cap) => Fate::Free,
            Fate::Unreported if is_open => Fate::Billed,
            unchanged => unchanged,
        };
        let kind = match (expected, fate) {
            (Fate::Free, Fate::Billed) if !fits_cap => "a day exceeds its cap",
            (Fate::Billed, Fate::Free) => "a late play is unfunded although there is money",
            (_, Fate::Unreported) if campaign.is_deleted => "a deletion frees a late play",
            (Fate::Reversed, Fate::Billed) if campaign.is_deleted => "a deletion prevents a reversal",
            _ => "a play has the wrong fate",
        };
        require(fate == expected, kind, details)?;
        self.books.plays[position].fate = fate;
        self.books.plays[position].is_played |= !is_reversal && fate != play.fate;
        self.see("late play", status == Status::BilledLate);
        self.see("late play of a former owner", status == Status::BilledLate && has_changed_hands);
        self.see("late play of a deleted campaign", status == Status::BilledLate && campaign.is_deleted);
        self.see("unfunded by the budget", status == Status::Unfunded && !fits_budget);
        self.see("unfunded by the cap", status == Status::Unfunded && !fits_cap);
        self.see("reversal for a former owner", status == Status::Reversed && has_changed_hands);
        Ok(())
    }

    fn adjust(&mut self) -> Result<(), Fault> {
        if !self.product.is_level_5 {
            return Ok(());
        }
        let id = self.rng.random_range(0..6).to_string();
        let at_ms = self.product.now_ms;
        let owner = self.pick(&OWNERS[..2]).to_owned();
        let amount_micros = self.pick(&[-25, 40]);
        let expected = match self.books.adjustments.get(&id) {
            None => (Refusal::Unspecified, false),
            Some((known, _, micros)) if (known, *micros) == (&owner, amount_micros) => (Refusal::Unspecified, true),
            Some(_) => (Refusal::RequestReused, false),
        };
        self.books.adjustments.entry(id.clone()).or_insert((owner.clone(), (at_ms / DAY_MS) as u32, amount_micros));
        let adjustment =
            Adjustment { id, owner, amount_micros, reason: "fraud".into(), at_ms, ..Adjustment::default() };
        let reply = self.product.apply(command::Kind::Adjust(adjustment));
        self.see("repeated adjustment", reply.repeated);
        require((reply.refusal(), reply.repeated) == expected, "an adjustment is misjudged", || format!("{reply:?}"))
    }

    /// The book continues from its records too, as after a restart.
    fn back_up(&mut self) {
        self.product.book = self.product.copy();
        self.backup = Some((self.product.copy(), self.books.clone(), self.named.clone(), self.product.now_ms));
    }

    /// Goes back to the latest backup by a restore or a recovery. Every statement that this changes must say so.
    fn lose_data(&mut self) -> Result<(), Fault> {
        let Some((book, books, named, made_ms)) = self.backup.take() else { return Ok(()) };
        let before = self.books.dues();
        (self.books, self.named) = (books, named);
        let is_restore = self.pick(&[true, false]);
        let keeps_tokens = !is_restore || self.pick(&[true, false]) && self.product.is_level_5;
        if is_restore {
            self.product.restore(&book, made_ms, keeps_tokens);
            self.has_dated_feed = false;
        } else {
            self.product.recover(book, made_ms);
        }
        if !keeps_tokens {
            self.books.plays.iter_mut().for_each(|play| play.is_given_up = true);
        } else if self.product.is_level_5 {
            self.books.keep_open(made_ms, self.product.now_ms + DAY_MS);
        }
        self.see("restore with tokens", is_restore && keeps_tokens);
        self.see(if is_restore { "restore" } else { "recovery" }, true);
        self.product.wait(2 * HOUR_MS);
        let after = self.books.dues();
        let statements = self.product.statements();
        for key in before.keys().chain(after.keys()).filter(|key| before.get(key) != after.get(key)) {
            require(statements.may_be_incomplete(&(key.1..=key.1)), "a loss is not flagged", || format!("{key:?}"))?;
        }
        let earlier = 0..=(made_ms / DAY_MS) as u32 - 38;
        let is_first = self.seen.iter().filter(|seen| ["restore", "recovery"].contains(seen)).count() == 1;
        require(!is_first || !statements.may_be_incomplete(&earlier), "a complete period is flagged", String::new)?;
        self.finals.retain(|(_, first), _| !statements.may_be_incomplete(&period(*first)));
        self.see("flagged loss", before != after);
        Ok(())
    }

    fn compare_statements(&mut self) {
        let statements = self.product.statements();
        let now_ms = self.product.now_ms;
        let expected = self.books.dues();
        let dues = statements.dues();
        self.faults.extend(
            require(dues == expected, "a statement differs", || format!("{dues:?} instead of {expected:?}")).err(),
        );
        for first in (FIRST_DAY - PERIOD_DAYS..=(now_ms / DAY_MS) as u32).step_by(PERIOD_DAYS as usize) {
            for owner in OWNERS {
                let days = period(first);
                let details = || format!("{owner} from day {first}, at {now_ms}");
                let range = (owner.to_owned(), first)..=(owner.to_owned(), *days.end());
                let due: i64 = dues.range(range).map(|(_, micros)| micros).sum();
                let is_final = statements.is_final(owner, &days);
                if let Some(earlier) = self.finals.get(&(owner, first)) {
                    self.faults.extend(require(*earlier == due, "a final statement changes", details).err());
                    self.faults.extend(require(is_final, "a final statement reopens", details).err());
                    continue;
                }
                let plays = || self.books.plays.iter().filter(|play| play.owner == owner);
                if is_final {
                    self.faults.extend(
                        require(
                            !plays().any(|play| days.contains(&play.day) && play.can_change(now_ms)),
                            "a statement is final too early",
                            details,
                        )
                        .err(),
                    );
                    self.finals.insert((owner, first), due);
                    self.seen.extend((due != 0).then_some("final statement with money"));
                } else {
                    // The placements of one day wait together, and some of them may be made after midnight.
                    let near = plays().filter(|play| (first - 1..=*days.end()).contains(play.reserved_on.start()));
                    let window_ms = near.map(|play| play.window_ms).max().unwrap_or(0);
                    let is_overdue = now_ms > u64::from(days.end() + 2) * DAY_MS + window_ms
                        && now_ms > self.books.kept_open_until_ms + HOUR_MS;
                    self.faults.extend(require(!is_overdue, "a statement stays open", details).err());
                }
            }
        }
    }

    /// Compares each month, all of them together, and each of the last six weeks.
    fn compare_tracks_and_listeners(&mut self) {
        if !self.product.is_level_5 {
            return;
        }
        let today = (self.product.now_ms / DAY_MS) as u32;
        let monday = today - (today - (FIRST_DAY - 1)) % 7;
        let weeks = (0..6).map(|back| monday - 7 * back..=monday - 7 * back + 6);
        let months =
            MONTHS.windows(2).map(|month| month[0]..=month[1] - 1).chain(std::iter::once(MONTHS[0]..=MONTHS[5] - 1));
        // A removed campaign that has never billed loses its history, and with it the listeners of unfunded plays.
        let is_kept = |play: &Play| {
            let is_latest = self.named.iter().any(|(name, at)| *at == play.campaign && self.spec(name).is_some());
            is_latest || self.books.sum(play.campaign, Play::is_spent) > 0
        };
        let statements = self.product.statements();
        let compare = |days: RangeInclusive<u32>| {
            let found = statements.reach(&days);
            let expected = self.books.reach(&days, is_kept);
            let details = || format!("{days:?}: {found:?} instead of {expected:?}");
            require(found == expected, "the tracks or the listeners of a period differ", details).err()
        };
        let fault = weeks.chain(months).find_map(compare);
        self.faults.extend(fault);
    }

    fn compare_feeds(&mut self) {
        self.product.feed("new", Action::Create(false));
        for (reader, is_dated) in [(FIRST_READER, self.has_dated_feed), ("new", false)] {
            let day = |day: u32| if is_dated { day } else { 0 };
            let amount = |row: FeedRow| (row.owner.clone(), day(row.day), row.due_micros());
            let read: Dues = add_up(self.product.rows(reader).into_iter().map(amount));
            let expected = add_up(self.books.dues().into_iter().map(|((owner, at), due)| (owner, day(at), due)));
            self.faults.extend(
                require(read == expected, "a feed differs", || format!("{reader}: {read:?} instead of {expected:?}"))
                    .err(),
            );
        }
    }
}

fn cap_micros(spec: &Spec) -> u64 {
    if spec.daily_cap_micros == 0 { u64::MAX } else { spec.daily_cap_micros }
}

fn period(first: u32) -> RangeInclusive<u32> {
    first..=first + PERIOD_DAYS - 1
}
