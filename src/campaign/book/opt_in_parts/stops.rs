//! A *stop* ends an opt-in part's spans while a suspension, a block or the lack of a limit on listener cost keeps it from
//! promoting. The shard's leader decides on the stops from the directory.
//!
//! Scoring obeys the directory at once. A blocked track also stays out until its stop is lifted, because a label could
//! otherwise be promoted without a span by blocking and unblocking it quickly.

use std::sync::Arc;

use crate::{
    book::{Book, CampaignState, Effect, limits::OPT_IN_LOG_BYTES_MAX, request::Asked, unsaved::Part},
    proto::{Operation, OptInPartStops, State, Stops},
};

pub(super) const NO_STOPS: &Stops = &Stops { all: false, tracks: Vec::new() };

impl Stops {
    /// Whether this track is among the blocked ones.
    pub(in crate::book) fn names(&self, track: &str) -> bool {
        self.tracks.binary_search_by(|own| own.as_str().cmp(track)).is_ok()
    }

    pub(super) fn has(&self, track: &str) -> bool {
        self.all || self.names(track)
    }
}

impl CampaignState {
    /// The stops of an opt-in part. Other campaigns have none.
    pub fn stops(&self) -> &Stops {
        self.stops.as_deref().unwrap_or(NO_STOPS)
    }
}

impl Book {
    pub(in crate::book) fn set_stops(&mut self, asked: &OptInPartStops, now_ms: u64) {
        let is_asked = |at: &u32| {
            let opt_in_part = self.state(*at);
            opt_in_part.incarnation == asked.incarnation
                && opt_in_part.spec.opt_in.is_some()
                && matches!(opt_in_part.state, State::Active | State::Paused)
        };
        let Some(at) = self.by_key.get(&asked.campaign).copied().filter(is_asked) else { return };
        let mut stops = asked.stops.clone().unwrap_or_default();
        // A label could make the log grow without limit by blocking and unblocking a track. A full log therefore records
        // no more blocks, and the export keeps listing the blocked tracks.
        if self.opt_in_log_bytes(at) > OPT_IN_LOG_BYTES_MAX {
            stops.tracks.clear();
        }
        stops.tracks.sort();
        if stops == *self.state(at).stops() {
            return;
        }
        self.change_indexed(at, |state| {
            state.stops = (stops != *NO_STOPS).then(|| Arc::new(stops));
            state.keep_plan();
            state.changed(Asked::from(""), Operation::Update, now_ms);
        });
        self.mark_unsaved(at, Part::Ledger);
        self.record_opt_in(at, None, now_ms);
        let (key, incarnation) = self.state(at).id();
        self.effects.events.push(Effect::Changed { key, incarnation });
    }
}
