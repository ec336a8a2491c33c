//! A billable play that is reported within its late window is billed or counted as unfunded. It is unfunded only if the
//! budget or the daily cap has no room for it. No other play is treated as late.
//!
//! The oracle `promises` checks that no token bills twice, or after an answer which said that it never would.

use std::{collections::BTreeMap, sync::Arc};

use andante_api::v1;
use andante_campaign::proto::{self, OutcomeStatus as Status};

use super::{
    Found, Oracle, is_long_play,
    windows::{Terms, Windows},
};
use crate::{
    events::{Applied, ClientEvent, TokenId},
    markers::Markers,
    world::World,
};

/// What has become of a token's money.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Undecided,
    Billed,
    BilledLate,
    Unfunded,
    /// It is a hold-out, or it was released.
    Void,
}

/// Follows the tokens that clients have received.
pub(super) struct Late {
    markers: Arc<Markers>,
    windows: Windows,
    fates: BTreeMap<TokenId, Fate>,
    /// The late billings and the unfunded plays, by campaign and incarnation.
    counts: BTreeMap<(u64, u32), (u64, u64)>,
}

impl Late {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, windows: Windows::default(), fates: BTreeMap::new(), counts: BTreeMap::new() }
    }

    fn settled(&mut self, applied: &Applied<'_>, outcome: &proto::Outcome, status: Status) -> Found {
        let token = TokenId::from(outcome);
        let before = self.fates.get(&token).copied();
        let is_archived = applied.is_archived(token);
        let is_stream = outcome.kind() == proto::Kind::Stream;
        match (status, before) {
            (Status::BilledLate | Status::Unfunded, _) => return self.decide_late(applied, token, status),
            (Status::Billed, _) => drop(self.fates.insert(token, Fate::Billed)),
            (Status::Released, Some(Fate::Undecided)) => drop(self.fates.insert(token, Fate::Void)),
            (Status::Duplicate, Some(Fate::BilledLate)) if is_archived && is_stream => {
                self.markers.hit("late-retry-met-archive");
            }
            (Status::RefusedClosed, Some(Fate::Void | Fate::Unfunded)) if is_archived => {
                self.markers.hit("void-token-refused-by-archive");
            }
            _ => {}
        }
        Ok(())
    }

    fn decide_late(&mut self, applied: &Applied<'_>, token: TokenId, status: Status) -> Found {
        let broken = |why: &str| Err(format!("{token:?} is {}, but {why}", status.as_str_name()));
        let Some(terms) = self.windows.terms(token).filter(|terms| terms.window_ms > 0) else {
            return broken("its allowance has no late window");
        };
        if terms.closed_ms.is_none() {
            return broken("its allowance is open");
        }
        if self.windows.has_ended(token) {
            return broken("its late window has ended");
        }
        let (billed, unfunded) = self.counts.entry((token.campaign, token.incarnation)).or_default();
        let (fate, count, marker) = match status {
            Status::Unfunded => match shortage(applied, token, terms) {
                Some(marker) => (Fate::Unfunded, unfunded, marker),
                None => return broken("both the budget and the daily cap had room for it"),
            },
            _ if applied.is_archived(token) => (Fate::BilledLate, billed, "billed-late-from-archive"),
            _ => (Fate::BilledLate, billed, "billed-late-while-closed"),
        };
        *count += 1;
        self.markers.hit(marker);
        match self.fates.insert(token, fate) {
            Some(Fate::Undecided) => Ok(()),
            before => broken(&format!("it was {before:?} before")),
        }
    }

    /// Checks a final answer. A token that is undecided within its window now was so when its outcome was applied.
    fn reported(&self, token: TokenId, event: &v1::OutcomeEvent, result: &v1::OutcomeResult) -> Found {
        use v1::OutcomeStatus::{Billed, ClosedUnknown, RefusedClosed, Unavailable, Unknown};
        let (Some(fate), Some(terms)) = (self.fates.get(&token), self.windows.terms(token)) else { return Ok(()) };
        let status = result.status();
        let broken = |why: &str| {
            Err(format!("{token:?} was answered {} with late = {}, but {why}", status.as_str_name(), result.late))
        };
        let is_flag_right = match (status, fate) {
            (Billed, Fate::BilledLate) => result.late,
            // Only the event that counted the play has the flag.
            (RefusedClosed, Fate::Unfunded) => true,
            _ => !result.late,
        };
        if !is_flag_right {
            return broken(&format!("it is {fate:?}"));
        }
        if terms.window_ms == 0 || !is_long_play(event) || matches!(status, Unavailable | Unknown) {
            return Ok(());
        }
        match (fate, self.windows.is_running(token)) {
            (Fate::Undecided, true) => return broken("a play within its window must bill or count as unfunded"),
            (Fate::Billed | Fate::BilledLate, true) if status == ClosedUnknown => {
                return broken("a billing must be remembered during its window");
            }
            (Fate::Undecided, false) if status == ClosedUnknown => self.markers.hit("play-after-late-window"),
            _ => {}
        }
        Ok(())
    }
}

/// The marker of the limit that may have left no room for a token, if any. The book shows the state after the whole
/// command, so the money that the command has released may not have been free yet.
fn shortage(applied: &Applied<'_>, token: TokenId, terms: &Terms) -> Option<&'static str> {
    // The command may also have completed the campaign's deletion.
    let Some(campaign) = applied.book.campaign(token.campaign) else { return Some("unfunded-by-budget") };
    let deltas = applied.book.last_effects().outcomes.iter().filter(|delta| delta.key == token.campaign);
    let needed_micros = terms.price_micros + deltas.map(|delta| delta.released_micros).sum::<u64>();
    let spec = &campaign.spec;
    let ledger = &campaign.ledger;
    if ledger.settled_micros() + ledger.open_micros() + needed_micros > spec.budget_micros {
        return Some("unfunded-by-budget");
    }
    let day_micros = applied.book.settled_on(campaign, terms.day) + campaign.open_micros_on(terms.day);
    (spec.daily_cap_micros > 0 && day_micros + needed_micros > spec.daily_cap_micros).then_some("unfunded-by-daily-cap")
}

impl Oracle for Late {
    fn name(&self) -> &'static str {
        "late"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        self.windows.applied(applied);
        applied.outcomes().try_for_each(|(outcome, status)| self.settled(applied, outcome, status))
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Placed(placed) => {
                let fate = if placed.placement.hold_out { Fate::Void } else { Fate::Undecided };
                self.fates.extend(placed.token().map(|token| (token, fate)));
                Ok(())
            }
            ClientEvent::Reported { event, result: Some(result), .. } => {
                TokenId::read(&event.token).map_or(Ok(()), |token| self.reported(token, event, result))
            }
            _ => Ok(()),
        }
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn audit(&mut self, world: &World) -> Found {
        for (_, shard) in world.replicas() {
            for campaign in shard.book().campaigns() {
                let kept = (campaign.counters.billed_late, campaign.counters.unfunded);
                let seen = self.counts.get(&(campaign.key, campaign.incarnation)).copied().unwrap_or_default();
                if kept != seen {
                    let name = &campaign.spec.name;
                    return Err(format!("{name} counts {kept:?} late billings and unfunded plays instead of {seen:?}"));
                }
            }
        }
        Ok(())
    }
}
