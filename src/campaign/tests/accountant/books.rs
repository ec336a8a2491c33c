//! The accountant. It keeps a plain list of placements, and uses no code of the book.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use andante_campaign::proto::Outcome;

/// The micros that each owner owes for each day. Amounts of 0 are left out.
pub(super) type Dues = BTreeMap<(String, u32), i64>;

/// What each owner owes for each track in some days, and how many listeners streamed. Amounts of 0 are left out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Reach {
    pub(super) dues: BTreeMap<(String, String), i64>,
    pub(super) listeners: BTreeMap<String, u64>,
}

/// One placement, with the terms under which it was made.
#[derive(Debug, Clone)]
pub(super) struct Play {
    /// The position of its campaign in [`Books::campaigns`].
    pub(super) campaign: usize,
    pub(super) token: Outcome,
    pub(super) track: &'static str,
    /// Whether a report of its stream came in time, even if no money was free.
    pub(super) is_played: bool,
    pub(super) owner: String,
    pub(super) price_micros: u64,
    pub(super) day: u32,
    /// The day on which its money was reserved, and the last day that the reservation lasts into.
    pub(super) reserved_on: RangeInclusive<u32>,
    /// `u64::MAX` means no cap.
    pub(super) cap_micros: u64,
    pub(super) held_until_ms: u64,
    pub(super) window_ms: u64,
    /// How much of its late window a restore or a recovery has added to its hold time.
    pub(super) held_longer_ms: u64,
    pub(super) fate: Fate,
    /// Whether a restore or a forced deletion has made its token worthless.
    pub(super) is_given_up: bool,
    /// Whether the budget has been cut since, so that new placements must leave its money.
    pub(super) is_kept: bool,
    /// The same for the daily cap.
    pub(super) is_kept_on_day: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Unreported,
    Billed,
    Reversed,
    Free,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Campaign {
    pub(super) budget_micros: u64,
    /// The day of the latest placements, and when it ends.
    pub(super) latest_day: Option<(u32, u64)>,
    /// The days before this one were over when the time zone changed.
    pub(super) earliest_day: u32,
    pub(super) is_deleted: bool,
    /// The histories purge an ended campaign at once, so it is removed like a deleted one.
    pub(super) is_ended: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Books {
    pub(super) campaigns: Vec<Campaign>,
    pub(super) plays: Vec<Play>,
    /// The owner, the day and the amount of each adjustment, by its id.
    pub(super) adjustments: BTreeMap<String, (String, u32, i64)>,
    /// Until when the latest restore or recovery keeps reservations open.
    pub(super) kept_open_until_ms: u64,
}

impl Play {
    /// Whether its hold time or its late window still lasts.
    pub(super) fn is_open(&self, now_ms: u64) -> bool {
        !self.is_given_up && now_ms < self.held_until_ms + self.window_left_ms()
    }

    /// The part of its late window that follows its hold time.
    pub(super) fn window_left_ms(&self) -> u64 {
        self.window_ms.saturating_sub(self.held_longer_ms)
    }

    pub(super) fn can_change(&self, now_ms: u64) -> bool {
        matches!(self.fate, Fate::Unreported | Fate::Billed) && self.is_open(now_ms)
    }

    pub(super) fn is_reserved(&self, now_ms: u64) -> bool {
        self.is_awaited(now_ms) && now_ms < self.held_until_ms
    }

    pub(super) fn is_awaited(&self, now_ms: u64) -> bool {
        self.fate == Fate::Unreported && self.is_open(now_ms)
    }

    /// A reversed play still counts against the budget and the cap.
    pub(super) fn is_spent(&self) -> bool {
        matches!(self.fate, Fate::Billed | Fate::Reversed)
    }
}

impl Books {
    /// The price of a campaign's plays that pass a test.
    pub(super) fn sum(&self, campaign: usize, test: impl Fn(&Play) -> bool) -> u64 {
        self.plays.iter().filter(|play| play.campaign == campaign && test(play)).map(|play| play.price_micros).sum()
    }

    /// Keeps the money of the plays that were reserved at `made_ms` until `until_ms`. Their late windows end as before.
    pub(super) fn keep_open(&mut self, made_ms: u64, until_ms: u64) {
        self.kept_open_until_ms = until_ms;
        let allowance = |play: &Play| (play.campaign, play.token.number);
        let reserved = self.plays.iter().filter(|play| play.is_reserved(made_ms));
        let open: Vec<(usize, u32)> = reserved.map(allowance).collect();
        for play in self.plays.iter_mut().filter(|play| open.contains(&allowance(play))) {
            play.held_longer_ms += until_ms.saturating_sub(play.held_until_ms);
            play.held_until_ms = play.held_until_ms.max(until_ms);
        }
    }

    /// The money of a campaign that is spent or reserved.
    pub(super) fn used(&self, campaign: usize, now_ms: u64) -> u64 {
        self.sum(campaign, |play| play.is_spent() || play.is_reserved(now_ms))
    }

    /// The same for one day.
    pub(super) fn used_on(&self, campaign: usize, day: u32, now_ms: u64) -> u64 {
        let is_reserved = |play: &Play| play.is_reserved(now_ms) && play.reserved_on.contains(&day);
        self.sum(campaign, |play| play.is_spent() && play.day == day || is_reserved(play))
    }

    /// The money of a campaign that cuts keep for late plays, in the cap of a day or else in the budget.
    pub(super) fn kept(&self, campaign: usize, day: Option<u32>, now_ms: u64) -> u64 {
        let is_kept = |play: &Play| day.map_or(play.is_kept, |day| play.is_kept_on_day && play.day == day);
        self.sum(campaign, |play| is_kept(play) && play.is_awaited(now_ms) && !play.is_reserved(now_ms))
    }

    /// The budget with which every play that may still be reported can bill, as far as the present budget allows.
    pub(super) fn needed_budget(&self, campaign: usize, now_ms: u64) -> u64 {
        self.sum(campaign, |play| play.is_spent() || play.is_awaited(now_ms))
            .min(self.campaigns[campaign].budget_micros)
    }

    /// Adds a placement. If the cap has been raised, the day's earlier placements get the higher one too.
    pub(super) fn place(&mut self, new: Play) {
        let is_same_day =
            |play: &&mut Play| play.campaign == new.campaign && play.reserved_on.start() == new.reserved_on.start();
        for play in self.plays.iter_mut().filter(is_same_day) {
            play.cap_micros = play.cap_micros.max(new.cap_micros);
        }
        self.plays.push(new);
    }

    /// The tracks and the listeners of these days. `is_kept` says whether a campaign still has its history.
    pub(super) fn reach(&self, days: &RangeInclusive<u32>, is_kept: impl Fn(&Play) -> bool) -> Reach {
        let mut reach = Reach::default();
        let mut heard = BTreeSet::new();
        for play in self.plays.iter().filter(|play| days.contains(&play.day)) {
            if play.fate == Fate::Billed {
                *reach.dues.entry((play.owner.clone(), play.track.into())).or_default() +=
                    play.price_micros.cast_signed();
            }
            if play.is_played && is_kept(play) && heard.insert((&play.owner, play.token.listener)) {
                *reach.listeners.entry(play.owner.clone()).or_default() += 1;
            }
        }
        reach
    }

    pub(super) fn dues(&self) -> Dues {
        let billed = self.plays.iter().filter(|play| play.fate == Fate::Billed);
        let billed = billed.map(|play| (play.owner.clone(), play.day, play.price_micros.cast_signed()));
        add_up(billed.chain(self.adjustments.values().cloned()))
    }
}

/// Adds up amounts, each with its owner and its day.
pub(super) fn add_up(amounts: impl IntoIterator<Item = (String, u32, i64)>) -> Dues {
    let mut dues = Dues::new();
    for (owner, day, micros) in amounts {
        *dues.entry((owner, day)).or_default() += micros;
    }
    dues.retain(|_, micros| *micros != 0);
    dues
}
