//! A play is credited at most once, at its price, and only if it was billed and a client has reversed it. A token can
//! be reversed until its hold time and its late window have ended.
//!
//! The oracle `promises` checks that a token never bills after its reversal was answered with NOT_BILLED.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1::{self, ReversalStatus};
use andante_campaign::proto::OutcomeStatus;

use super::{Found, Oracle, bills, windows::Windows};
use crate::{
    events::{Applied, ClientEvent, TokenId},
    markers::Markers,
    world::World,
};

/// Keeps its own account of credits.
pub(super) struct Reversals {
    markers: Arc<Markers>,
    windows: Windows,
    billed: BTreeSet<TokenId>,
    /// The tokens that a client has begun to reverse.
    requested: BTreeSet<TokenId>,
    /// The price of each token that a ledger has credited.
    credited: BTreeMap<TokenId, u64>,
    /// The tokens that were answered with REVERSED.
    acknowledged: BTreeSet<TokenId>,
}

impl Reversals {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        let (windows, billed, requested, credited, acknowledged) = Default::default();
        Self { markers, windows, billed, requested, credited, acknowledged }
    }

    fn credit(&mut self, applied: &Applied<'_>, token: TokenId) -> Found {
        let broken = |why: &str| Err(format!("{}, index {}: {token:?} is credited{why}", applied.shard, applied.index));
        let Some(terms) = self.windows.terms(token).filter(|_| self.billed.contains(&token)) else {
            return broken(", but it was not billed");
        };
        if !self.requested.contains(&token) {
            return broken(", but no client has reversed it");
        }
        if self.credited.insert(token, terms.price_micros).is_some() {
            return broken(" twice");
        }
        self.markers.hit(if applied.is_archived(token) { "reversed-in-archive" } else { "play-reversed" });
        Ok(())
    }

    fn answered(&mut self, token: TokenId, result: &v1::ReversalResult) -> Found {
        let status = result.status();
        let credit = self.credited.get(&token).copied();
        let broken =
            |why: &str| Err(format!("the reversal of {token:?} was answered {}, but {why}", status.as_str_name()));
        match status {
            ReversalStatus::Reversed | ReversalStatus::Duplicate if credit.is_none() => {
                return broken("no ledger has credited it");
            }
            ReversalStatus::Reversed if !self.acknowledged.insert(token) => return broken("so was an earlier call"),
            ReversalStatus::Reversed => {}
            ReversalStatus::Duplicate => self.markers.hit("reversal-repeated"),
            ReversalStatus::NotBilled => self.markers.hit("reversed-before-billing"),
            ReversalStatus::Forgotten | ReversalStatus::UnknownCampaign if !self.windows.is_running(token) => {}
            _ => return broken("the shard must know the token"),
        }
        let due_micros = self
            .windows
            .terms(token)
            .filter(|_| status == ReversalStatus::Reversed)
            .map_or(0, |terms| terms.cost_micros);
        if result.credited_micros != due_micros {
            return broken(&format!("it states {} credited micros instead of {due_micros}", result.credited_micros));
        }
        Ok(())
    }
}

impl Oracle for Reversals {
    fn name(&self) -> &'static str {
        "reversals"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        self.windows.applied(applied);
        for (outcome, status) in applied.outcomes() {
            if bills(status) {
                self.billed.insert(outcome.into());
            } else if status == OutcomeStatus::Reversed {
                self.credit(applied, outcome.into())?;
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Reversing(token) => {
                self.requested.extend(TokenId::read(token));
                Ok(())
            }
            ClientEvent::Reversed { token, result } => {
                TokenId::read(token).map_or(Ok(()), |token| self.answered(token, result))
            }
            _ => Ok(()),
        }
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn audit(&mut self, world: &World) -> Found {
        let mut sums: BTreeMap<(u64, u32), (u64, u64)> = BTreeMap::new();
        for (token, price_micros) in &self.credited {
            let (plays, micros) = sums.entry((token.campaign, token.incarnation)).or_default();
            (*plays, *micros) = (*plays + 1, *micros + price_micros);
        }
        for (_, shard) in world.replicas() {
            for campaign in shard.book().campaigns() {
                let kept = (campaign.counters.reversed, campaign.counters.credited_micros);
                let seen = sums.get(&(campaign.key, campaign.incarnation)).copied().unwrap_or_default();
                if kept != seen {
                    let name = &campaign.spec.name;
                    return Err(format!("{name} counts {kept:?} reversed plays and micros instead of {seen:?}"));
                }
            }
        }
        Ok(())
    }
}
