//! Records which listeners played a campaign that has a frequency cap. The book keeps each play for as long as the cap
//! counts it, so caps survive restarts, leader changes and shard moves.

pub(crate) mod groups;

use std::{mem, sync::Arc};

use crate::{
    book::{
        Book, Effect, Reported,
        heard::groups::{FrequencyLimit, Play},
        limits::CLOSINGS_PER_COMMAND_MAX,
    },
    proto::{HeardGroup, Outcome},
};

impl Book {
    /// Handles the first outcome of a token whose campaign has a frequency cap. `heard_ms` is the time of the play, or
    /// `None` if the token was released.
    pub(super) fn count_for_cap(&mut self, at: u32, outcome: &Outcome, heard_ms: Option<u64>, overflows: bool) {
        let play = heard_ms.map(|heard_ms| Play { listener: outcome.listener, heard_ms });
        let heard = play.map(|play| self.record_play(at, play, overflows));
        let Outcome { campaign: key, incarnation, number, sequence, .. } = *outcome;
        self.effects.reported.push(Reported { key, incarnation, number, sequence, heard });
    }

    /// Records a play and returns the group of its listener.
    fn record_play(&mut self, at: u32, play: Play, overflows: bool) -> u16 {
        let state = self.state_mut(at);
        let limit = FrequencyLimit::from(&*state.spec);
        let before = state.forgets_listeners_ms();
        let group = state.heard.add(play, limit, overflows);
        let (key, after) = (state.key, state.forgets_listeners_ms());
        if before != after {
            self.listener_expiries.extend(after.map(|at_ms| (at_ms, key)));
            if let Some(at_ms) = before {
                self.listener_expiries.remove(&(at_ms, key));
            }
        }
        self.mark_heard(at, group);
        group
    }

    /// Removes the recorded plays of campaigns whose latest play has left the frequency window.
    pub(super) fn forget_listeners(&mut self) {
        let mut forgotten = 0;
        while forgotten < CLOSINGS_PER_COMMAND_MAX
            && let Some((at_ms, key)) = self.listener_expiries.first().copied()
            && at_ms <= self.shard_time_ms
        {
            self.listener_expiries.pop_first();
            let at = self.by_key[&key];
            let state = self.state_mut(at);
            let (heard, incarnation) = (mem::take(&mut state.heard), state.incarnation);
            forgotten += heard.groups().count();
            self.changes.remove_heard(key, &heard);
            self.queue_for_packing(at);
            self.effects.events.push(Effect::ListenersForgotten { key, incarnation });
        }
    }
}

/// Converts a group's plays to their record.
pub(super) fn to_proto(plays: &[Play]) -> HeardGroup {
    let (listeners, heard_ms) = plays.iter().map(|play| (play.listener, play.heard_ms)).unzip();
    HeardGroup { listeners, heard_ms }
}

/// Reads a group's plays from their record.
pub(super) fn plays_of(record: HeardGroup) -> Result<Arc<[Play]>, String> {
    let HeardGroup { listeners, heard_ms } = record;
    if listeners.len() != heard_ms.len() {
        return Err("listeners and times don't match".into());
    }
    Ok(listeners.into_iter().zip(heard_ms).map(|(listener, heard_ms)| Play { listener, heard_ms }).collect())
}
