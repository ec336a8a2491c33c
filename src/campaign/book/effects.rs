//! Describes what the latest command changed. Actors and cells use this to follow the book.

use std::sync::Arc;

use andante_machine::Chunk;

use crate::{
    book::{Book, plays::Change},
    proto::{Counters, Spec},
};

/// What one command changed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Effects {
    /// The changes, in the order in which they happened.
    pub events: Vec<Effect>,
    /// Outcomes, one entry per campaign, in the order of their first outcome.
    pub outcomes: Vec<OutcomeDelta>,
    /// The tokens that got their first outcome, for campaigns with a frequency cap only.
    pub reported: Vec<Reported>,
    /// The plays that were counted for their tracks.
    pub played: Vec<Played>,
    /// The rows that left the feed's full backlog before every reader had acknowledged them.
    pub dropped_rows: Vec<Chunk>,
}

/// An outcome that was counted for its track.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Played {
    /// The number of the surface.
    pub surface: u32,
    /// The bits of the track's hash that tokens have.
    pub track: u64,
    /// What the outcome said.
    pub change: Change,
    /// The time of its command.
    pub at_ms: u64,
}

/// One change to a campaign.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// The campaign is new, its settings or state changed, or its allowances were recalled.
    Changed {
        /// The key of the campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
    },
    /// The campaign was removed.
    Removed {
        /// The key of the campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// Its last settings.
        spec: Arc<Spec>,
    },
    /// An allowance was granted.
    Granted {
        /// The key of the campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// The number of the allowance.
        number: u32,
    },
    /// An allowance was shrunk, which frees the money of its unissued tokens.
    Shrunk {
        /// The key of the campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// The number of the allowance.
        number: u32,
        /// The number of tokens that were removed.
        tokens: u32,
    },
    /// An allowance closed.
    Closed {
        /// The key of the campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// The number of the allowance.
        number: u32,
        /// Tokens that were neither settled nor released; 0 if it closed early.
        expired: u32,
        /// The price of each token.
        price_micros: u64,
    },
    /// The money that a cut keeps back for late plays has changed.
    CutReserveChanged {
        /// The key of the campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
    },
    /// Recorded plays of a campaign have left its frequency window and were removed.
    ListenersForgotten {
        /// The key of the campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
    },
    /// An operator set shard time. Allowances may now end earlier than their cells assume, so all holders must be
    /// restarted. Recorded plays may have earlier times too.
    TimeSet,
}

/// What outcomes of one command changed for one campaign.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct OutcomeDelta {
    /// The key of the campaign.
    pub key: u64,
    /// Its incarnation.
    pub incarnation: u32,
    /// The money that was billed.
    pub settled_micros: u64,
    /// The money that outcomes released.
    pub released_micros: u64,
    /// The increase of each counter (`granted`, `expired` and `shrunk` stay 0).
    pub counters: Counters,
    /// The decrease of each counter. A play that was reported as short or skipped is uncounted when it becomes a
    /// stream, and an expired token is uncounted when it bills late.
    pub taken_back: Counters,
}

/// A token that got its first outcome, so that the frequency cap no longer counts it as pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reported {
    /// The key of the campaign.
    pub key: u64,
    /// Its incarnation.
    pub incarnation: u32,
    /// The number of the allowance.
    pub number: u32,
    /// The token's sequence number within it.
    pub sequence: u32,
    /// The hash of its listener.
    pub listener: u64,
    /// The page of [`CampaignState::cap_plays`](super::CampaignState::cap_plays) in which the play now counts. `None` means
    /// that the token was released.
    pub cap_plays: Option<u16>,
}

impl Effects {
    pub(super) fn clear(&mut self) {
        self.events.clear();
        self.outcomes.clear();
        self.reported.clear();
        self.played.clear();
        self.dropped_rows.clear();
    }
}

impl Book {
    /// Returns the entry that sums the latest command's outcomes for the campaign at this position.
    pub(super) fn delta(&mut self, at: u32) -> &mut OutcomeDelta {
        let key = self.state(at).key;
        let incarnation = self.state(at).incarnation;
        let slot = self.slots[at as usize].as_mut().expect("indexes point at campaigns");
        let outcomes = &mut self.effects.outcomes;
        if outcomes.get(slot.delta as usize).is_none_or(|delta| delta.key != key) {
            slot.delta = outcomes.len() as u32;
            outcomes.push(OutcomeDelta { key, incarnation, ..OutcomeDelta::default() });
        }
        &mut outcomes[slot.delta as usize]
    }
}
