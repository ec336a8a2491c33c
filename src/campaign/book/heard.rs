//! Who heard campaigns with a frequency cap. The book keeps it for as long as the cap counts it, so that caps outlast
//! restarts, changes of leader and moves.

use std::{mem, sync::Arc};

use super::{
    super::{
        guardrails::{FrequencyLimit, Play},
        limits::CLOSINGS_PER_COMMAND_MAX,
        proto::{HeardGroup, Outcome},
    },
    Book, Effect, Reported,
};

impl Book {
    /// A token of a campaign with a frequency cap has its first outcome: it was heard at `heard_ms`, or released.
    pub(super) fn count_for_cap(&mut self, at: u32, outcome: &Outcome, heard_ms: Option<u64>) {
        let heard = heard_ms.map(|heard_ms| self.hear(at, Play { listener: outcome.listener, heard_ms }));
        let Outcome { campaign: key, incarnation, number, sequence, .. } = *outcome;
        self.effects.reported.push(Reported { key, incarnation, number, sequence, heard });
    }

    /// Remembers a play; returns its group of listeners.
    fn hear(&mut self, at: u32, play: Play) -> u16 {
        let state = self.state_mut(at);
        let limit = FrequencyLimit::from(&*state.spec);
        let before = state.forgets_listeners_ms();
        let group = state.heard.add(play, limit);
        let (key, after) = (state.key, state.forgets_listeners_ms());
        if before != after {
            self.lapses.extend(after.map(|at_ms| (at_ms, key)));
            if let Some(at_ms) = before {
                self.lapses.remove(&(at_ms, key));
            }
        }
        self.mark_heard(at, group);
        group
    }

    /// Forgets the listeners of campaigns that nobody has heard for longer than their frequency windows.
    pub(super) fn forget_listeners(&mut self) {
        let mut forgotten = 0;
        while forgotten < CLOSINGS_PER_COMMAND_MAX
            && let Some((at_ms, key)) = self.lapses.first().copied()
            && at_ms <= self.shard_time_ms
        {
            self.lapses.pop_first();
            let at = self.by_key[&key];
            let state = self.state_mut(at);
            let (heard, incarnation) = (mem::take(&mut state.heard), state.incarnation);
            forgotten += heard.groups().count();
            self.changes.remove_heard(key, &heard);
            self.may_rest(at);
            self.effects.events.push(Effect::ListenersForgotten { key, incarnation });
        }
    }
}

/// A group's plays, as its record has them.
pub(super) fn to_proto(plays: &[Play]) -> HeardGroup {
    let (listeners, heard_ms) = plays.iter().map(|play| (play.listener, play.heard_ms)).unzip();
    HeardGroup { listeners, heard_ms }
}

/// A group's plays, from its record.
pub(super) fn plays_of(record: HeardGroup) -> Result<Arc<[Play]>, String> {
    let HeardGroup { listeners, heard_ms } = record;
    if listeners.len() != heard_ms.len() {
        return Err("listeners and times don't match".into());
    }
    Ok(listeners.into_iter().zip(heard_ms).map(|(listener, heard_ms)| Play { listener, heard_ms }).collect())
}
