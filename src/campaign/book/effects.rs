//! What the latest command changed: actors and cells follow the book by it.

use std::sync::Arc;

use super::{
    super::proto::{Counters, Spec},
    Book,
};

/// What one command changed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Effects {
    /// In the order in which it happened.
    pub events: Vec<Effect>,
    /// Outcomes, one entry per campaign, in the order of their first outcome.
    pub outcomes: Vec<OutcomeDelta>,
    /// Tokens with their first outcome, of campaigns with a frequency cap.
    pub reported: Vec<Reported>,
}

/// One change. `key` is the campaign's.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// The campaign is new, or its settings or state changed.
    Changed {
        /// The campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
    },
    /// The campaign was removed.
    Removed {
        /// The campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// Its last settings.
        spec: Arc<Spec>,
    },
    /// An allowance was granted.
    Granted {
        /// The campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// The allowance.
        number: u32,
    },
    /// An allowance gave unissued tokens back.
    Shrunk {
        /// The campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// The allowance.
        number: u32,
        /// Tokens given back.
        tokens: u32,
    },
    /// An allowance closed.
    Closed {
        /// The campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
        /// The allowance.
        number: u32,
        /// Tokens that were neither settled nor released; 0 if it closed early.
        expired: u32,
        /// Their price.
        price_micros: u64,
    },
    /// All listeners of a campaign have left its frequency window: none is remembered.
    ListenersForgotten {
        /// The campaign.
        key: u64,
        /// Its incarnation.
        incarnation: u32,
    },
    /// An operator set shard time: allowances may end earlier than their cells believe; start holders anew. Plays may
    /// have earlier times.
    TimeSet,
}

/// What outcomes of one command changed for one campaign.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct OutcomeDelta {
    /// The campaign.
    pub key: u64,
    /// Its incarnation.
    pub incarnation: u32,
    /// Billed.
    pub settled_micros: u64,
    /// Freed by NOT_USED.
    pub released_micros: u64,
    /// The increase of each counter (`granted`, `expired` and `shrunk` stay 0).
    pub counters: Counters,
    /// The decrease: plays that were reported as short or skipped before they counted as a stream.
    pub taken_back: Counters,
}

/// A token that no longer counts as handed out for its campaign's frequency cap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reported {
    /// The campaign.
    pub key: u64,
    /// Its incarnation.
    pub incarnation: u32,
    /// The allowance.
    pub number: u32,
    /// The token's sequence number within it.
    pub sequence: u32,
    /// It was heard, and counts in this group of [`CampaignState::heard`](super::CampaignState::heard) from now on.
    /// `None`: it was released.
    pub heard: Option<u16>,
}

impl Effects {
    pub(super) fn clear(&mut self) {
        self.events.clear();
        self.outcomes.clear();
        self.reported.clear();
    }
}

impl Book {
    /// The latest command's outcomes of the campaign at this position.
    pub(super) fn delta(&mut self, at: u32) -> &mut OutcomeDelta {
        let (key, incarnation) = (self.state(at).key, self.state(at).incarnation);
        let slot = self.slots[at as usize].as_mut().expect("indexes point at campaigns");
        let outcomes = &mut self.effects.outcomes;
        if outcomes.get(slot.delta as usize).is_none_or(|delta| delta.key != key) {
            slot.delta = outcomes.len() as u32;
            outcomes.push(OutcomeDelta { key, incarnation, ..OutcomeDelta::default() });
        }
        &mut outcomes[slot.delta as usize]
    }
}
