//! Loads the memory that the next outcomes will change into the processor's cache.
//!
//! An outcome changes about thirty places in its campaign and its history, so with many campaigns it mostly waits for
//! memory. Reading the same place for several outcomes in a short loop lets the processor wait for all of them at once.

use std::hint::black_box;

use crate::{
    book::{
        Book, CampaignState,
        history::{
            recent::Recent,
            rows::{Dimension, OTHER, RowKey},
        },
    },
    proto::Outcome,
};

/// The memory of this many outcomes fits into the fastest cache.
pub(super) const OUTCOMES_AT_ONCE: usize = 16;

impl Book {
    /// Loads the memory that the first [`OUTCOMES_AT_ONCE`] of these outcomes will change into the processor's cache, by
    /// reading it. This only speeds up their billing, and changes nothing.
    pub(super) fn preload(&self, outcomes: &[Outcome]) {
        if outcomes.len() < 2 {
            return;
        }
        let mut states: [Option<&CampaignState>; OUTCOMES_AT_ONCE] = [None; _];
        for (state, outcome) in states.iter_mut().zip(outcomes) {
            *state = self.by_key.get(&outcome.campaign).and_then(|at| self.slot(*at).if_unpacked());
        }
        let mut histories: [Option<&Recent>; OUTCOMES_AT_ONCE] = [None; _];
        for (recent, outcome) in histories.iter_mut().zip(outcomes) {
            *recent = self.archive.decoded_recent((outcome.campaign, outcome.incarnation));
        }
        let states = || states.iter().zip(outcomes).filter_map(|(state, outcome)| Some(((*state)?, outcome)));
        let histories = || histories.iter().zip(outcomes).filter_map(|(recent, outcome)| Some(((*recent)?, outcome)));

        // Each loop follows one more pointer than the loops before it. The values do not matter, and `black_box` only keeps
        // the compiler from removing the reads.
        for (state, _) in states() {
            let lengths = state.open.len() ^ state.tracks.len() ^ state.token_terms.len();
            black_box((state.incarnation, state.ledger.settled_micros(), state.counters.billed, lengths));
        }
        for (recent, _) in histories() {
            black_box((recent.rows.len(), recent.owners.len(), recent.surfaces.len(), recent.pending.is_full()));
        }
        for (state, _) in states() {
            let spec = &*state.spec;
            let terms = state.token_terms.last();
            black_box((spec.billable, spec.min_stream_ms, spec.owner.len(), terms.map(|terms| terms.owner.len())));
        }
        for (recent, _) in histories() {
            let first_byte = |names: &[String]| names.last().and_then(|name| name.bytes().next());
            black_box((first_byte(&recent.owners), first_byte(&recent.surfaces)));
        }
        for (state, outcome) in states() {
            black_box(state.open.get(&outcome.number).map(|allowance| (allowance.n, allowance.dirty_in)));
        }
        for (state, outcome) in states() {
            let owners = (state.spec.owner.bytes().next(), state.token_terms.last().map(|it| it.owner.bytes().next()));
            black_box((owners, state.open.get(&outcome.number).map(|open| open.is_settled(outcome.sequence))));
        }
        for (state, outcome) in states() {
            black_box(state.tracks.partition_point(|plays| plays.track < outcome.track));
        }
        for (recent, outcome) in histories() {
            recent.rows.preload(RowKey::new(Dimension::Track, outcome.track));
        }
        for (recent, outcome) in histories() {
            recent.rows.preload(RowKey::new(Dimension::Market, outcome.market.into()));
        }
        // `OTHER` is the highest id, so this loads each dimension's last row, which is usually the one that changes.
        for dimension in [Dimension::Hour, Dimension::Day, Dimension::Surface, Dimension::Arm] {
            histories().for_each(|(recent, _)| recent.rows.preload(RowKey::new(dimension, OTHER)));
        }
        histories().for_each(|(recent, outcome)| recent.pending.preload(outcome.track));
    }
}
