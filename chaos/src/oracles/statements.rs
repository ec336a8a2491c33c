//! Invariant 9: a token keeps its owner and its price, and a day stays open for an owner until that owner's tokens of
//! the day can no longer bill or be reversed.
//!
//! A run is too short for a day to become final. The oracle therefore checks what a statement waits for.

use std::{collections::BTreeMap, slice, sync::Arc};

use andante_campaign::{
    book::{Book, Effect},
    history::{Dimension, SpendHistory},
    proto::OutcomeStatus,
    statement::Period,
};

use super::{Found, Oracle, bills, windows::Windows};
use crate::{
    events::{AllowanceId, Applied, TokenId},
    markers::Markers,
    world::World,
};

/// The billed and the credited micros of each owner.
type Amounts = BTreeMap<String, (u64, u64)>;

/// Keeps its own account of each campaign's owners.
pub(super) struct Statements {
    markers: Arc<Markers>,
    windows: Windows,
    /// The owner and the price of the campaign at each grant.
    granted: BTreeMap<AllowanceId, (String, u64)>,
    /// By the campaign's key and incarnation.
    amounts: BTreeMap<(u64, u32), Amounts>,
}

impl Statements {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, windows: Windows::default(), granted: BTreeMap::new(), amounts: BTreeMap::new() }
    }

    /// Checks that a change of a campaign has not closed the day of any allowance whose tokens are still running.
    fn check_open(&self, book: &Book, key: u64, incarnation: u32) -> Found {
        let Some(state) = book.campaign(key).filter(|state| state.incarnation == incarnation) else { return Ok(()) };
        let Some(stored) = book.history_of(&state.spec.name, incarnation) else { return Ok(()) };
        let history = stored.read().0;
        let name = &state.spec.name;
        for allowance in state.open.values().chain(state.closed.values()) {
            let token = TokenId { campaign: key, incarnation, number: allowance.number, sequence: 0 };
            let Some((owner, _)) = self.granted.get(&token.allowance()).filter(|_| self.windows.is_running(token))
            else {
                continue;
            };
            let day = allowance.first_day().number;
            let now_ms = book.shard_time_ms();
            let period = Period { owners: slice::from_ref(owner), first_day: day, last_day: day, now_ms };
            if period.open_until_ms(state, &history, book.first_late_window_end_ms()) == 0 {
                return Err(format!("{name} has closed day {day} for {owner}, but {token:?} can still change it"));
            }
        }
        Ok(())
    }
}

impl Oracle for Statements {
    fn name(&self) -> &'static str {
        "statements"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        self.windows.applied(applied);
        for effect in &applied.book.last_effects().events {
            match *effect {
                Effect::Granted { key, incarnation, number } => {
                    let terms =
                        applied.book.campaign(key).map(|state| (state.spec.owner.clone(), state.spec.price_micros));
                    self.granted.extend(terms.map(|terms| ((key, incarnation, number), terms)));
                    // A restored campaign begins with the amounts of its backup.
                    self.amounts.entry((key, incarnation)).or_insert_with(|| {
                        let state = applied.book.campaign(key);
                        let stored = state.and_then(|state| applied.book.history_of(&state.spec.name, incarnation));
                        stored.map(|stored| amounts_of(&stored.read().0)).unwrap_or_default()
                    });
                }
                Effect::Changed { key, incarnation } => self.check_open(applied.book, key, incarnation)?,
                _ => {}
            }
        }
        for (outcome, status) in
            applied.outcomes().filter(|(_, status)| bills(*status) || *status == OutcomeStatus::Reversed)
        {
            let token = TokenId::from(outcome);
            let Some((owner, price_micros)) = self.granted.get(&token.allowance()) else { continue };
            let amounts = self.amounts.entry((token.campaign, token.incarnation)).or_default();
            let (billed, credited) = amounts.entry(owner.clone()).or_default();
            *(if bills(status) { billed } else { credited }) += price_micros;
            if applied.book.campaign(token.campaign).is_some_and(|state| state.spec.owner != *owner) {
                self.markers.hit("play-of-former-owner");
            }
        }
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn audit(&mut self, world: &World) -> Found {
        for (_, shard) in world.replicas() {
            for stored in shard.book().histories_after(&[], "", usize::MAX).0 {
                let history = stored.read().0;
                let Some(expected) = self.amounts.get(&(history.campaign.key, history.campaign.incarnation)) else {
                    continue;
                };
                let kept = amounts_of(&history);
                if kept != *expected {
                    return Err(format!("{} has billed and credited {kept:?} instead of {expected:?}", stored.name));
                }
            }
        }
        Ok(())
    }
}

/// What a history has billed and credited to each owner.
fn amounts_of(history: &SpendHistory) -> Amounts {
    let mut amounts = Amounts::new();
    for day in history.periods(Dimension::Day).filter(|day| day.tally.micros != 0 || day.tally.reversed != 0) {
        let (billed, credited) = amounts.entry(day.owner.to_owned()).or_default();
        *billed += day.tally.micros.cast_unsigned();
        *credited += day.tally.credited_micros.cast_unsigned();
    }
    amounts
}
