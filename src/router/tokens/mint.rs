//! Signs a token that was taken from a cell's allowance, so that it can be given to a caller.

use andante_actor::cell::{Cell, IssuedToken, ScoreQuery, Taken};
use andante_api::{placement_id, v1};
use andante_campaign::token::{Origin, TokenDetails, TokenFields};

use crate::{exchange::count_listeners, peer::v1 as peer, router::Router};

/// A signed token with its expiry and its price.
pub(crate) struct Token {
    pub(crate) bytes: Vec<u8>,
    /// The time until which it is billable for certain.
    pub(crate) expires_ms: u64,
    pub(crate) price_micros: u64,
}

impl Token {
    /// The placement that a caller gets.
    pub(crate) fn into_placement(self, track_id: &str, campaign: String, score: f64, hold_out: bool) -> v1::Placement {
        let Self { bytes: token, expires_ms, price_micros } = self;
        let placement_id = placement_id::of_token(&token).unwrap_or_default();
        let track_id = track_id.into();
        v1::Placement { track_id, campaign, score, token, expires_ms, price_micros, hold_out, placement_id }
    }

    /// The token in another node's answer, if it has one.
    pub(crate) fn from_peer(taken: peer::Taken) -> Option<Self> {
        let peer::Taken { token, expires_ms, price_micros, .. } = taken;
        (!token.is_empty()).then_some(Self { bytes: token, expires_ms, price_micros })
    }

    pub(crate) fn for_peer(self) -> peer::Taken {
        let Self { bytes, expires_ms, price_micros } = self;
        peer::Taken { token: bytes, expires_ms, price_micros, ..peer::Taken::default() }
    }
}

impl Router {
    /// Signs the token that a cell has just issued, and adds its expiry and the price that the caller sees. `origin` has the
    /// surface, the arm, the track and the hold-out flag. `hold_ms` can shorten the hold time, and is otherwise 0.
    pub(crate) fn mint(&self, query: &ScoreQuery, cell: &Cell, taken: Taken, origin: Origin, hold_ms: u64) -> Token {
        let effective_hold_ms = if hold_ms == 0 { taken.hold_ms } else { hold_ms.min(taken.hold_ms) };
        let mut expires_ms = query.now_ms + effective_hold_ms;
        // Keep a hold-out's token valid through the late window, so that lift also sees a stream that comes days later.
        // Promotion would only have brought such a stream forward.
        if origin.hold_out && origin.method.measures_late() && hold_ms == 0 {
            expires_ms += cell.view().settings.late_window_ms;
        }
        let issued_s = u32::try_from(query.now_ms / 1_000).unwrap_or(u32::MAX);
        let has_history = query.history.is_some();
        let origin = Origin { market: query.market, issued_s, own_hold: hold_ms > 0, has_history, ..origin };
        let details = TokenDetails::V3(origin);
        let bytes = self.keys.load().mint(&TokenFields {
            campaign: cell.key,
            incarnation: cell.incarnation,
            number: taken.number,
            sequence: taken.sequence,
            listener: query.listener,
            details,
        });
        let price_micros = if origin.hold_out {
            0
        } else if taken.price_micros == 1 {
            // An internal price of 1 may stand for one play of a campaign that counts plays, so the settings convert it.
            cell.view().settings.money(1)
        } else {
            taken.price_micros
        };
        Token { bytes, expires_ms, price_micros }
    }

    /// Counts a token towards its listener's frequency cap as soon as a leader has issued it for this node. The regular exchange
    /// with the leader reports the token only a second later, and this node could exceed the cap in the meantime.
    pub(crate) fn count_for_cap(&self, cell: &Cell, token: &Token) {
        if !cell.view().settings.frequency.is_set() || !cell.shard.knows_listeners() {
            return;
        }
        let Ok(TokenFields { campaign, incarnation, number, sequence, listener, details }) =
            self.keys.load().open(&token.bytes)
        else {
            return;
        };
        // Skip a token whose request had a history, because the history counts that placement.
        if !matches!(details, TokenDetails::V3(origin) if origin.has_history) {
            let at_ms = self.topology.clock.now_ms();
            count_listeners(
                &self.topology,
                &[IssuedToken { campaign, incarnation, number, sequence, listener, at_ms }],
            );
        }
    }
}
