//! What a play costs. A placement states the price of its allowance, and a billing states the same amount. A hold-out
//! never bills. A last report that is too short to bill frees the token's money, and the token never bills afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1::{self, OutcomeKind, OutcomeStatus};
use andante_campaign::{
    book::Effect,
    proto::{self, command::Kind as Command},
};

use super::{Found, Oracle, is_long_play, money};
use crate::{
    events::{AllowanceId, Applied, ClientEvent, Placed, TokenId},
    markers::Markers,
};

/// A token that a client has received.
#[derive(Default)]
struct Play {
    /// The price of its placement.
    price_micros: u64,
    hold_out: bool,
    /// Whether a client has begun to report an outcome.
    is_reported: bool,
    /// Whether a ledger has billed it.
    is_billed: bool,
    /// Whether a last report was answered with RELEASED.
    is_finished: bool,
    /// Whether a report of this token arrived after the book had forgotten the token's allowance.
    is_forgotten: bool,
}

/// Follows each token from its placement to its billing.
pub(super) struct Plays {
    markers: Arc<Markers>,
    /// Prices of allowances, as they were granted.
    prices: BTreeMap<AllowanceId, u64>,
    closed: BTreeSet<AllowanceId>,
    plays: BTreeMap<TokenId, Play>,
}

impl Plays {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, prices: BTreeMap::new(), closed: BTreeSet::new(), plays: BTreeMap::new() }
    }

    fn placed(&mut self, placed: &Placed<'_>) -> Found {
        let Some(token) = placed.token() else { return Ok(()) };
        let v1::Placement { price_micros, hold_out, .. } = *placed.placement;
        self.plays.insert(token, Play { price_micros, hold_out, ..Play::default() });
        match self.prices.get(&token.allowance()) {
            Some(granted) if !hold_out && *granted != price_micros => {
                Err(format!("{token:?} was placed at {price_micros} micros, but its allowance's price is {granted}"))
            }
            _ => Ok(()),
        }
    }

    fn settled(&mut self, outcome: &proto::Outcome, status: proto::OutcomeStatus) -> Found {
        use proto::OutcomeStatus::{Billed, BilledLate, ClosedUnknown, Released};
        let token = TokenId::from(outcome);
        match (status, self.plays.get_mut(&token)) {
            (Billed | BilledLate, Some(Play { hold_out: true, .. })) => {
                return Err(format!("{token:?} is a hold-out, but is billed"));
            }
            (Billed | BilledLate, Some(Play { is_finished: true, .. })) => {
                return Err(format!("{token:?} is billed after its last report was answered as released"));
            }
            (Billed | BilledLate, Some(play)) => play.is_billed = true,
            (ClosedUnknown, Some(play)) => play.is_forgotten = true,
            // The node may free the money even before the client has the token.
            (Released, None | Some(Play { is_reported: false, .. })) if outcome.hold_out => {
                self.markers.hit("hold-out-freed-unreported");
            }
            _ => {}
        }
        Ok(())
    }

    fn reported(&mut self, event: &v1::OutcomeEvent, result: &v1::OutcomeResult) -> Found {
        use OutcomeStatus::{Billed, Duplicate, Recorded, RefusedClosed, Released};
        let Some(token) = TokenId::read(&event.token) else { return Ok(()) };
        let Some(play) = self.plays.get_mut(&token) else { return Ok(()) };
        let status = result.status();
        let is_long = is_long_play(event);
        let broken = |why: &str| {
            let kind = event.kind().as_str_name();
            let status = status.as_str_name();
            let last = if event.last { "the last report" } else { "a report" };
            Err(format!("{last} of {token:?}, {kind} of {} ms, was answered {status}, but {why}", event.stream_ms))
        };
        let due_micros = if status == Billed { play.price_micros } else { 0 };
        if result.billed_micros != due_micros {
            return broken(&format!("it states {} billed micros instead of {due_micros}", result.billed_micros));
        }
        let is_open = !self.closed.contains(&token.allowance());
        match status {
            Billed | RefusedClosed if play.hold_out => return broken("the token is a hold-out"),
            // A node answers a hold-out's report with RELEASED if the book has forgotten its allowance.
            Released if play.hold_out && (is_open || !play.is_forgotten) && event.kind() != OutcomeKind::NotUsed => {
                return broken("the outcomes of a hold-out must be recorded");
            }
            Recorded if play.hold_out && is_long => self.markers.hit("hold-out-streamed"),
            _ if play.hold_out => {}
            Billed if !is_long => return broken("the play is too short to bill"),
            Billed if play.price_micros == 0 => self.markers.hit("opt-in-played"),
            Billed if event.last => self.markers.hit("last-report-billed"),
            Recorded | Duplicate if is_long && !play.is_billed => return broken("the token has not billed"),
            Recorded | Duplicate if event.last && !play.is_billed && is_open => {
                return broken("the token has neither billed nor been released");
            }
            Released if event.last => play.is_finished = true,
            Released if is_long && play.is_finished => self.markers.hit("finished-play-not-billed"),
            Released if play.is_finished && event.kind() != OutcomeKind::NotUsed => {
                return broken("a finished play must still record its outcomes");
            }
            Recorded if play.is_finished => self.markers.hit("report-after-last-recorded"),
            _ => {}
        }
        Ok(())
    }
}

impl Oracle for Plays {
    fn name(&self) -> &'static str {
        "plays"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        for effect in &applied.book.last_effects().events {
            match *effect {
                Effect::Granted { key, incarnation, number } => {
                    if let Some(campaign) = applied.book.campaign(key)
                        && let Some(allowance) = campaign.open.get(&number)
                    {
                        self.prices.insert((key, incarnation, number), money(&campaign.spec, allowance.price_micros));
                    }
                }
                Effect::Closed { key, incarnation, number, .. } => drop(self.closed.insert((key, incarnation, number))),
                _ => {}
            }
        }
        let Some(Command::Settle(settle)) = &applied.command.kind else { return Ok(()) };
        let mut settled = settle.outcomes.iter().zip(applied.reply.outcomes());
        settled.try_for_each(|(outcome, status)| self.settled(outcome, status))
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Placed(placed) => self.placed(placed),
            ClientEvent::Reporting(event) => {
                if let Some(play) = TokenId::read(&event.token).and_then(|token| self.plays.get_mut(&token)) {
                    play.is_reported = true;
                }
                Ok(())
            }
            ClientEvent::Reported { event, result: Some(result), .. } => self.reported(event, result),
            _ => Ok(()),
        }
    }

    fn majority_lost(&mut self) -> bool {
        false
    }
}
