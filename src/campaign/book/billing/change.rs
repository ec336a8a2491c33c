//! The value that describes what one fact changes. It is small, because one is made for every outcome.

use super::find::Token;
use crate::{
    book::{
        allowance::{Fate, Note},
        history::{Tally, buckets::Count},
        plays,
    },
    proto::{Counters, FeedEvent, OutcomeStatus},
};

/// Everything that one fact changes.
pub(super) struct Change {
    /// The answer to the caller.
    pub(super) status: OutcomeStatus,
    pub(super) mark: Option<Mark>,
    pub(super) money: Money,
    /// The counters of the campaign that rise by one.
    pub(super) added: CounterList,
    /// The counters of the campaign that fall by one.
    pub(super) taken_back: CounterList,
    /// Whether the fact is a late outcome or a reversal, which may concern an old hour of the history.
    pub(super) is_late: bool,
    /// How the recent plays of the track change.
    pub(super) play: Option<plays::Change>,
    /// Which of the lift's stream counts to increment: that of promoted tokens, or that of hold-outs.
    pub(super) lift_stream: Option<Count>,
    /// Whether the token's price counts as money that was spent on the lift.
    pub(super) lift_money: bool,
    /// Whether the play is a sample for the shard's estimate of how many plays come late.
    pub(super) teaches_lateness: bool,
    /// The event and the kind of outcome in the new row of the feed.
    pub(super) row: Option<(FeedEvent, Option<Note>)>,
    pub(super) cap: Option<CapCount>,
}

/// What is stored about the token.
#[derive(Clone, Copy)]
pub(super) enum Mark {
    Settled,
    Released,
    Finished,
    Note(Note),
    /// Whether the token is now billed, void or reversed. This is stored for a token whose money is no longer reserved.
    Fate(Fate),
}

/// What happens to the token's price.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Money {
    Stays,
    /// It is billed from the money that its allowance has reserved.
    BillReserved,
    /// It is billed from free money.
    BillFree,
    /// Its reserved money becomes free.
    Release,
    /// It is credited. Credits are counted outside the ledger, so settled money never decreases and none becomes free.
    Credit,
}

/// One of a campaign's [`Counters`].
#[derive(Clone, Copy)]
pub(super) enum Counter {
    Note(Note),
    Billed,
    BilledLate,
    Unfunded,
    Reversed,
    Released,
    Expired,
    RefusedClosed,
    HeldOut,
    HeldOutStreams,
    #[cfg(andante_mutants)]
    Granted,
}

/// Up to three counters. No fact raises or lowers more, and an array needs no allocation.
#[derive(Clone, Copy, Default)]
pub(super) struct CounterList([Option<Counter>; 3]);

impl CounterList {
    #[inline]
    pub(super) fn push(&mut self, counter: Counter) {
        let free = self.0.iter_mut().find(|slot| slot.is_none());
        *free.expect("a fact changes at most three counters") = Some(counter);
    }

    #[inline]
    fn iter(self) -> impl Iterator<Item = Counter> {
        self.0.into_iter().flatten()
    }
}

/// What the frequency cap learns about the token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CapCount {
    Played,
    NotPlayed,
}

impl Counter {
    #[inline]
    fn of(self, counters: &mut Counters) -> &mut u64 {
        match self {
            Self::Note(note) => note.counter(counters),
            Self::Billed => &mut counters.billed,
            Self::BilledLate => &mut counters.billed_late,
            Self::Unfunded => &mut counters.unfunded,
            Self::Reversed => &mut counters.reversed,
            Self::Released => &mut counters.released,
            Self::Expired => &mut counters.expired,
            Self::RefusedClosed => &mut counters.refused_closed,
            Self::HeldOut => &mut counters.held_out,
            Self::HeldOutStreams => &mut counters.held_out_streams,
            #[cfg(andante_mutants)]
            Self::Granted => &mut counters.granted,
        }
    }
}

impl Change {
    /// A change with this status and no effect.
    #[inline]
    pub(super) fn new(status: OutcomeStatus) -> Self {
        Self {
            status,
            mark: None,
            money: Money::Stays,
            added: CounterList::default(),
            taken_back: CounterList::default(),
            is_late: false,
            play: None,
            lift_stream: None,
            lift_money: false,
            teaches_lateness: false,
            row: None,
            cap: None,
        }
    }

    /// Increments each counter in `added`. If the change is a credit, it also adds the token's price to the credited money.
    #[inline]
    pub(super) fn count(&self, token: &Token, counters: &mut Counters) {
        for counter in self.added.iter() {
            *counter.of(counters) += 1;
        }
        if self.money == Money::Credit {
            counters.credited_micros += token.price_micros;
        }
    }

    /// The amounts that the change adds to the campaign's history.
    #[inline]
    pub(super) fn tally(&self, token: &Token) -> Tally {
        let mut counters = Counters::default();
        self.count(token, &mut counters);
        // A tally reads the counters as signed numbers, so a counter that wraps below 0 becomes -1.
        self.take_back(&mut counters, u64::wrapping_sub);
        Tally::of(self.billed_micros(token), &counters)
    }

    /// Sets each counter in `taken_back` to `step(count, 1)`. The caller passes a subtraction to lower a campaign's
    /// counters, or an addition to count how much was taken back.
    #[inline]
    pub(super) fn take_back(&self, counters: &mut Counters, step: impl Fn(u64, u64) -> u64) {
        for counter in self.taken_back.iter() {
            let count = counter.of(counters);
            *count = step(*count, 1);
        }
    }

    /// The money that the change bills, which is the token's price or 0.
    pub(super) fn billed_micros(&self, token: &Token) -> u64 {
        if matches!(self.money, Money::BillReserved | Money::BillFree) { token.price_micros } else { 0 }
    }
}
