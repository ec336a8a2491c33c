//! Invariant 2, and the promises to clients. An acknowledged settle is billed exactly once; a refused one is never
//! billed. Only tokens that a client received and reported are billed. No token is handed out to two requests.
//!
//! The oracle keeps its own books from applied commands and from the clients' replies, and compares the ledgers with
//! them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1;
use andante_campaign::{
    allowance::Allowance,
    book::{Book, Effect},
    proto::{self, command::Kind as Command},
    token::campaign_key,
};
use andante_cluster::ShardId;

use super::{Found, Oracle, is_long_play};
use crate::{
    events::{Applied, ClientEvent, Placed, TokenId},
    markers::Markers,
    world::World,
};

/// Events within this time of each other count as concurrent.
const RACE_MS: u64 = 1_000;

/// Own books of tokens and money.
pub(super) struct Promises {
    markers: Arc<Markers>,
    /// Tokens that were billed, with the shard time since when.
    billed: BTreeMap<TokenId, u64>,
    /// The shard of each campaign that has billed, by the campaign's key.
    shards: BTreeMap<u64, ShardId>,
    /// The shard time at which each shard has last forgotten what was due.
    forgotten_ms: BTreeMap<ShardId, u64>,
    /// The shortest retry window by which anything was forgotten.
    retry_window_ms: u64,
    /// Billed money and tokens by campaign and incarnation.
    sums: BTreeMap<(u64, u32), (u64, u64)>,
    /// Tokens released.
    released: BTreeSet<TokenId>,
    /// Prices of allowances, as they were granted.
    prices: BTreeMap<(u64, u32, u32), u64>,
    /// Allowances that closed, and when.
    closed: BTreeMap<(u64, u32, u32), u64>,
    /// Tokens that clients received: by which call, and when.
    handed_out: BTreeMap<TokenId, (u64, u64)>,
    /// Calls that report a token's billable outcome and may have billed it, or may still do so: all but those that were
    /// answered as surely not applied.
    reports: BTreeMap<TokenId, u32>,
    /// Tokens that a client reversed, or reported as not used or as the end of a play that is too short to bill.
    given_back: BTreeSet<TokenId>,
    /// Tokens of hold-outs, for which no outcome is billable.
    held_out: BTreeSet<TokenId>,
    /// Tokens that were acknowledged as billed.
    acknowledged: BTreeSet<TokenId>,
    /// Tokens that were refused: they are never billed.
    refused: BTreeSet<TokenId>,
    /// Tokens whose outcome was unknown at some time.
    unknown: BTreeSet<TokenId>,
    /// Campaigns whose deletion a client requested.
    deleting: BTreeSet<u64>,
}

impl Promises {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self {
            markers,
            billed: BTreeMap::new(),
            shards: BTreeMap::new(),
            forgotten_ms: BTreeMap::new(),
            retry_window_ms: u64::MAX,
            sums: BTreeMap::new(),
            released: BTreeSet::new(),
            prices: BTreeMap::new(),
            closed: BTreeMap::new(),
            handed_out: BTreeMap::new(),
            reports: BTreeMap::new(),
            given_back: BTreeSet::new(),
            held_out: BTreeSet::new(),
            acknowledged: BTreeSet::new(),
            refused: BTreeSet::new(),
            unknown: BTreeSet::new(),
            deleting: BTreeSet::new(),
        }
    }

    fn settle(&mut self, applied: &Applied<'_>, settle: &proto::Settle) -> Found {
        for (outcome, status) in settle.outcomes.iter().zip(&applied.reply.outcomes) {
            let token = TokenId::from(outcome);
            match proto::OutcomeStatus::try_from(*status) {
                Ok(proto::OutcomeStatus::Billed) => self.bill(applied, token, false)?,
                Ok(proto::OutcomeStatus::BilledLate) => self.bill(applied, token, true)?,
                Ok(proto::OutcomeStatus::Released) => self.release(token)?,
                Ok(proto::OutcomeStatus::Unfunded | proto::OutcomeStatus::RefusedClosed) => self.refuse(token)?,
                Ok(proto::OutcomeStatus::UnknownCampaign | proto::OutcomeStatus::InvalidToken) => {
                    let is_billable = outcome.kind() == proto::Kind::Stream && outcome.stream_ms >= 30_000;
                    self.check_forgotten(applied, token, is_billable)?;
                }
                _ => {}
            }
            self.mark_race(applied, &token);
            if is_of_deleted(applied, &token) {
                self.markers.hit("token-of-deleted-campaign");
            }
        }
        Ok(())
    }

    fn release(&mut self, token: TokenId) -> Found {
        if self.billed.contains_key(&token) {
            return Err(format!("{token:?} was billed, and is now released"));
        }
        self.released.insert(token);
        Ok(())
    }

    fn refuse(&mut self, token: TokenId) -> Found {
        if self.billed.contains_key(&token) {
            return Err(format!("{token:?} was refused as closed, but was billed"));
        }
        self.refused.insert(token);
        Ok(())
    }

    /// A billed token is reported again, and its outcome is no longer known: its campaign must be gone for longer than
    /// the retry window.
    fn check_forgotten(&self, applied: &Applied<'_>, token: TokenId, is_billable: bool) -> Found {
        let kept_until_ms = self.billed.get(&token).map(|since_ms| since_ms.saturating_add(self.retry_window_ms));
        if is_billable && kept_until_ms.is_some_and(|until_ms| applied.book.shard_time_ms() < until_ms) {
            return Err(format!("{token:?} was billed, but a retry within its window does not learn that"));
        }
        Ok(())
    }

    fn bill(&mut self, applied: &Applied<'_>, token: TokenId, is_late: bool) -> Found {
        let at = format!("{}, index {}", applied.shard, applied.index);
        if is_of_deleted(applied, &token) {
            return Err(format!("{at}: {token:?} bills a campaign that does not exist"));
        }
        let allowance = token.allowance();
        let Some(price_micros) = self.prices.get(&allowance).copied() else {
            return Err(format!("{at}: {token:?} bills an allowance that does not exist"));
        };
        // The oracle `late` checks that a late billing is within a late window.
        if self.closed.contains_key(&allowance) && !is_late {
            return Err(format!("{at}: {token:?} is billed, though its allowance is closed"));
        }
        self.shards.insert(token.campaign, applied.shard);
        if self.billed.insert(token, applied.book.shard_time_ms()).is_some() {
            return Err(format!("{at}: {token:?} is billed twice"));
        }
        if self.released.contains(&token) {
            return Err(format!("{at}: {token:?} was released, and is billed"));
        }
        if self.refused.contains(&token) {
            return Err(format!("{at}: {token:?} was refused as closed, and is billed"));
        }
        if self.reports.get(&token).is_none_or(|reports| *reports == 0) {
            return Err(format!(
                "{at}: {token:?} is billed, but it was not reported, or each report was answered as not applied"
            ));
        }
        let (micros, tokens) = self.sums.entry((token.campaign, token.incarnation)).or_default();
        *micros += price_micros;
        *tokens += 1;
        let campaign = applied.book.campaign(token.campaign).filter(|found| found.incarnation == token.incarnation);
        let Some(campaign) = campaign else { return Ok(()) };
        let ledger = campaign.ledger.settled_micros();
        // Other outcomes of the same command may come after this one.
        if *micros > ledger {
            let name = &campaign.spec.name;
            return Err(format!("{at}: {name} has settled {ledger} micros, but {micros} were billed"));
        }
        Ok(())
    }

    fn mark_race(&self, applied: &Applied<'_>, token: &TokenId) {
        let closed = self.closed.get(&token.allowance());
        if closed.is_some_and(|closed_ms| applied.at_ms.abs_diff(*closed_ms) <= RACE_MS) {
            self.markers.hit("close-raced-settle");
        }
    }

    fn mark_effects(&mut self, applied: &Applied<'_>) {
        for effect in &applied.book.last_effects().events {
            match effect {
                Effect::Granted { key, incarnation, number } => {
                    let campaign = applied.book.campaign(*key);
                    let allowance = campaign.and_then(|campaign| campaign.open.get(number));
                    if let Some(allowance) = allowance {
                        self.prices.insert((*key, *incarnation, *number), allowance.price_micros);
                    }
                }
                Effect::Closed { key, incarnation, number, expired, .. } => {
                    self.closed.insert((*key, *incarnation, *number), applied.at_ms);
                    if *expired > 0 {
                        self.markers.hit("stranded-money-returned");
                    }
                }
                Effect::Shrunk { key, incarnation, number, .. } => {
                    let allowance = TokenId { campaign: *key, incarnation: *incarnation, number: *number, sequence: 0 };
                    let next = TokenId { number: number + 1, ..allowance };
                    let raced = self
                        .handed_out
                        .range(allowance..next)
                        .any(|(_, (_, returned_ms))| returned_ms + RACE_MS >= applied.at_ms);
                    if raced {
                        self.markers.hit("shrink-raced-take");
                    }
                }
                _ => {}
            }
        }
        if applied.reply.refusal() == proto::Refusal::BudgetTooLow {
            self.markers.hit("budget-cut-refused");
        }
    }

    /// Campaigns of a backup bring tokens that another cluster has billed.
    fn import(&mut self, applied: &Applied<'_>) {
        let since_ms = applied.book.shard_time_ms();
        for effect in &applied.book.last_effects().events {
            let Effect::Changed { key, incarnation } = effect else { continue };
            let Some(campaign) = applied.book.campaign(*key) else { continue };
            let billed = (campaign.ledger.settled_micros(), campaign.counters.billed);
            self.sums.insert((*key, *incarnation), billed);
            for (&number, allowance) in &campaign.open {
                self.prices.insert((*key, *incarnation, number), allowance.price_micros);
                let settled = (0..allowance.n).filter(|sequence| allowance.is_settled(*sequence));
                let token = |sequence| TokenId { campaign: *key, incarnation: *incarnation, number, sequence };
                self.billed.extend(settled.map(|sequence| (token(sequence), since_ms)));
            }
        }
    }

    fn record_placement(&mut self, placed: &Placed<'_>) -> Found {
        let Placed { placement, call, returned_ms, .. } = *placed;
        let Some(token) = placed.token() else {
            return Err(format!(
                "a placement of {} has a token of {} bytes",
                placement.campaign,
                placement.token.len()
            ));
        };
        if token.campaign != campaign_key(&placement.campaign) {
            return Err(format!("a placement of {} has a token of another campaign", placement.campaign));
        }
        if let Some((other, _)) = self.handed_out.insert(token, (call, returned_ms)) {
            return Err(format!("{token:?} was handed out to two requests, calls {other} and {call}"));
        }
        self.held_out.extend(placement.hold_out.then_some(token));
        Ok(())
    }

    fn is_billable(&self, token: TokenId, event: &v1::OutcomeEvent) -> bool {
        is_long_play(event) && !self.held_out.contains(&token)
    }

    fn reported(&mut self, event: &v1::OutcomeEvent, result: Option<&v1::OutcomeResult>) -> Found {
        use v1::OutcomeStatus as Status;
        let status = result.map_or(Status::Unknown, v1::OutcomeResult::status);
        let Some(token) = TokenId::read(&event.token).filter(|token| self.handed_out.contains_key(token)) else {
            return match status {
                Status::Billed | Status::Recorded | Status::Duplicate | Status::Released => {
                    Err(format!("the token {:02x?} was forged, but was answered {}", event.token, status.as_str_name()))
                }
                Status::InvalidToken => {
                    self.markers.hit("forged-token-refused");
                    Ok(())
                }
                _ => Ok(()),
            };
        };
        let billable = self.is_billable(token, event);
        match status {
            Status::Billed => {
                if !self.billed.contains_key(&token) {
                    return Err(format!("{token:?} was acknowledged as billed, but no ledger has billed it"));
                }
                if !self.acknowledged.insert(token) {
                    return Err(format!("{token:?} was acknowledged as billed by two calls"));
                }
            }
            Status::Duplicate if billable => {
                if !self.billed.contains_key(&token) {
                    return Err(format!("{token:?} was answered as a duplicate, but was never billed"));
                }
                let closed = self.closed.contains_key(&token.allowance());
                self.markers.hit(if closed { "retry-met-closed-bitmap" } else { "retry-met-open-bitmap" });
                if self.unknown.contains(&token) && !self.acknowledged.contains(&token) {
                    self.markers.hit("unknown-settle-had-billed");
                }
            }
            Status::Released if billable && !self.given_back.contains(&token) => {
                return Err(format!("{token:?} was answered as released, but no client released it"));
            }
            Status::Released => self.release(token)?,
            Status::RefusedClosed => {
                if billable {
                    self.markers.hit("refused-after-closing");
                }
                self.refuse(token)?;
            }
            Status::InvalidToken | Status::UnknownCampaign if !self.deleting.contains(&token.campaign) => {
                return Err(format!("{token:?} was handed out to a client, but was answered {}", status.as_str_name()));
            }
            Status::Unavailable if billable => {
                let reports = self.reports.entry(token).or_default();
                *reports = reports.saturating_sub(1);
                if *reports == 0 && self.billed.contains_key(&token) {
                    return Err(format!("{token:?} is billed, but each report was answered as not applied"));
                }
            }
            Status::Unknown => {
                self.unknown.insert(token);
                if result.is_some() {
                    self.markers.hit("unknown-fate-told");
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The ledgers of a book hold what was billed.
    fn check_book(&self, book: &Book) -> Found {
        for campaign in book.campaigns() {
            let (micros, tokens) = self.sums.get(&(campaign.key, campaign.incarnation)).copied().unwrap_or_default();
            let settled = campaign.ledger.settled_micros();
            let billed = campaign.counters.billed;
            if (settled, billed) != (micros, tokens) {
                let name = &campaign.spec.name;
                return Err(format!(
                    "{name} has settled {settled} micros for {billed} tokens, but {tokens} for {micros} were billed"
                ));
            }
            let bits = |allowances: &BTreeMap<u32, Arc<Allowance>>| -> Found {
                for (number, allowance) in allowances {
                    for sequence in 0..allowance.n {
                        let token = TokenId {
                            campaign: campaign.key,
                            incarnation: campaign.incarnation,
                            number: *number,
                            sequence,
                        };
                        if allowance.is_settled(sequence) != self.billed.contains_key(&token) {
                            return Err(format!("the bitmap and what was billed differ for {token:?}"));
                        }
                    }
                }
                Ok(())
            };
            bits(&campaign.open)?;
            bits(&campaign.closed)?;
        }
        Ok(())
    }
}

/// Whether a token's campaign was removed before this command.
fn is_of_deleted(applied: &Applied<'_>, token: &TokenId) -> bool {
    let there = applied.book.campaign(token.campaign);
    // The last outstanding token of a campaign completes its deletion.
    let is_removed_now = applied.book.last_effects().events.iter().any(|effect| {
        matches!(effect, Effect::Removed { key, incarnation, .. }
            if (*key, *incarnation) == (token.campaign, token.incarnation))
    });
    there.is_none_or(|campaign| campaign.incarnation != token.incarnation) && !is_removed_now
}

impl Oracle for Promises {
    fn name(&self) -> &'static str {
        "promises"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        match &applied.command.kind {
            // Before its effects are noted: the last outcome of an allowance closes it.
            Some(Command::Settle(settle)) => self.settle(applied, settle)?,
            Some(Command::Reverse(_)) => {
                let mut released = applied.outcomes().filter(|(_, status)| *status == proto::OutcomeStatus::Released);
                released.try_for_each(|(outcome, _)| self.release(outcome.into()))?;
            }
            Some(Command::CloseExpired(close)) => {
                self.retry_window_ms = self.retry_window_ms.min(close.retry_window_ms);
                self.forgotten_ms.insert(applied.shard, applied.book.shard_time_ms());
            }
            Some(Command::Restore(_)) => self.import(applied),
            // A retry window that a wrong clock has ended stays over. All others count from the new time.
            Some(Command::SetShardTime(set)) => {
                let forgotten_ms = self.forgotten_ms.remove(&applied.shard).unwrap_or(0);
                for (token, since_ms) in &mut self.billed {
                    let is_over = self.shards.get(&token.campaign) == Some(&applied.shard)
                        && since_ms.saturating_add(self.retry_window_ms) <= forgotten_ms;
                    *since_ms = if is_over { 0 } else { set.now_ms.min(*since_ms) };
                }
            }
            _ => {}
        }
        self.mark_effects(applied);
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Placed(placed) => self.record_placement(placed),
            ClientEvent::Reporting(event) => {
                if let Some(token) = TokenId::read(&event.token) {
                    if self.is_billable(token, event) && self.handed_out.contains_key(&token) {
                        *self.reports.entry(token).or_default() += 1;
                    } else if event.kind() == v1::OutcomeKind::NotUsed || event.last {
                        self.given_back.insert(token);
                    }
                }
                Ok(())
            }
            ClientEvent::Reported { event, result, .. } => self.reported(event, *result),
            ClientEvent::Reversing(token) => {
                self.given_back.extend(TokenId::read(token));
                Ok(())
            }
            ClientEvent::Reversed { token, result } => {
                let Some(token) = TokenId::read(token) else { return Ok(()) };
                match result.status() {
                    v1::ReversalStatus::NotBilled => self.release(token),
                    v1::ReversalStatus::UnknownCampaign if !self.deleting.contains(&token.campaign) => {
                        Err(format!("the reversal of {token:?} did not find its campaign, which nobody has deleted"))
                    }
                    _ => Ok(()),
                }
            }
            ClientEvent::Deleting(campaign) => {
                self.deleting.insert(campaign_key(campaign));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn audit(&mut self, world: &World) -> Found {
        world.replicas().into_iter().try_for_each(|(_, shard)| self.check_book(&shard.book()))
    }
}
