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
    pub(super) added: [Option<Counter>; 3],
    /// Those that fall by one.
    pub(super) taken_back: [Option<Counter>; 3],
    /// Whether it is a late outcome or a reversal, which may concern an old hour of the history.
    pub(super) is_late: bool,
    /// What it says about the track.
    pub(super) play: Option<plays::Change>,
    /// The counts for lift that it raises.
    pub(super) lift: [Option<Count>; 2],
    /// Whether the shard learns from it how many plays come late.
    pub(super) teaches_lateness: bool,
    /// The event and the kind of its row in the feed.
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
    /// A tail can store only this and a note.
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
    /// It is credited. A credit stands beside the ledger, so settled money never decreases and the budget does not grow.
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
            added: [None; 3],
            taken_back: [None; 3],
            is_late: false,
            play: None,
            lift: [None; 2],
            teaches_lateness: false,
            row: None,
            cap: None,
        }
    }

    /// Raises the counters that it adds to.
    #[inline]
    pub(super) fn count(&self, token: &Token, counters: &mut Counters) {
        self.added.iter().flatten().for_each(|counter| *counter.of(counters) += 1);
        counters.credited_micros += if self.money == Money::Credit { token.price_micros } else { 0 };
    }

    /// What it adds to the history.
    #[inline]
    pub(super) fn tally(&self, token: &Token) -> Tally {
        let mut counters = Counters::default();
        self.count(token, &mut counters);
        // A tally reads the counters as signed numbers.
        self.take_back(&mut counters, u64::wrapping_sub);
        Tally::of(self.billed_micros(token), &counters)
    }

    /// Applies `step` with 1 to each counter that it takes back.
    #[inline]
    pub(super) fn take_back(&self, counters: &mut Counters, step: impl Fn(u64, u64) -> u64) {
        for counter in self.taken_back.iter().flatten() {
            let count = counter.of(counters);
            *count = step(*count, 1);
        }
    }

    /// The money that it bills.
    pub(super) fn billed_micros(&self, token: &Token) -> u64 {
        if matches!(self.money, Money::BillReserved | Money::BillFree) { token.price_micros } else { 0 }
    }
}
