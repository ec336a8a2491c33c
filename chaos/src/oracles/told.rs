//! Money pays once, even if most nodes are lost for good and one goes on. That node starts paused, because it cannot know
//! the money of the lost allowances. Whatever else clients were told to be billed is settled or set aside there, so that it
//! pays for nothing else, and no token is handed out twice.
//!
//! While a majority lives, the oracle `promises` checks more than this.

use std::collections::{BTreeMap, BTreeSet};

use andante_actor::shard::Role;
use andante_api::v1;
use andante_base::blocked;
use andante_campaign::{
    book::{CampaignState, Effect},
    proto::State,
};

use super::{Found, Oracle};
use crate::{
    clock::epoch_ms,
    events::{Applied, ClientEvent, TokenId},
    world::World,
};

/// Walking all ledgers costs something.
const CHECK_EVERY_MS: u64 = 1_000;

/// A campaign and its incarnation.
type Campaign = (u64, u32);

/// What clients were told.
#[derive(Default)]
pub(super) struct Told {
    /// Prices of allowances, as they were granted.
    prices: BTreeMap<(u64, u32, u32), u64>,
    /// The budgets that campaigns have had. A change that only lost nodes knew is lost with them.
    budgets: BTreeMap<Campaign, BTreeSet<u64>>,
    handed_out: BTreeSet<TokenId>,
    /// Tokens that were acknowledged as billed, and their money.
    billed: BTreeSet<TokenId>,
    billed_micros: BTreeMap<Campaign, u64>,
    is_majority_lost: bool,
    /// Whether a node has run since then.
    is_recovered: bool,
}

impl Told {
    /// Forgets the billings that a recovered campaign neither has nor keeps a token's money for. Whoever resumes the
    /// cluster accepts their loss.
    fn accept_loss(&mut self, campaign: &CampaignState) {
        let at = (campaign.key, campaign.incarnation);
        let mut known_micros = campaign.ledger.settled_micros();
        for token in self.billed.iter().filter(|token| (token.campaign, token.incarnation) == at) {
            if let Some(allowance) = campaign.open.get(&token.number)
                && !allowance.is_settled(token.sequence)
            {
                known_micros += allowance.price_micros;
            }
        }
        self.billed_micros.entry(at).and_modify(|told| *told = known_micros.min(*told));
    }

    fn check(&self, campaign: &CampaignState, now_ms: u64) -> Found {
        // An opt-in spends no money, so a recovery sets nothing aside for its lost plays.
        if campaign.spec.opt_in.is_some() {
            return Ok(());
        }
        let at = (campaign.key, campaign.incarnation);
        let is_same_budget = self.budgets.get(&at).is_some_and(|budgets| budgets.len() == 1);
        // A campaign that is over spends nothing more.
        let may_spend = matches!(campaign.state, State::Active | State::Paused) && now_ms < campaign.spec.end_ms;
        let told = self.billed_micros.get(&at).copied().unwrap_or_default();
        let settled = campaign.ledger.settled_micros();
        let open = campaign.ledger.open_micros();
        if told <= settled + open || !is_same_budget || !may_spend {
            return Ok(());
        }
        let name = &campaign.spec.name;
        Err(format!(
            "{name}: clients were told that {told} micros are billed, but only {settled} are settled and {open} are \
             set aside"
        ))
    }
}

impl Oracle for Told {
    fn name(&self) -> &'static str {
        "told"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        for effect in &applied.book.last_effects().events {
            let (Effect::Changed { key, incarnation } | Effect::Granted { key, incarnation, .. }) = effect else {
                continue;
            };
            let Some(campaign) = applied.book.campaign(*key) else { continue };
            self.budgets.entry((*key, *incarnation)).or_default().insert(campaign.spec.budget_micros);
            if let Effect::Granted { number, .. } = effect
                && let Some(allowance) = campaign.open.get(number)
            {
                self.prices.insert((*key, *incarnation, *number), allowance.price_micros);
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Placed(placed) => match placed.token() {
                Some(token) if !self.handed_out.insert(token) => {
                    Err(format!("{token:?} was handed out to two requests"))
                }
                _ => Ok(()),
            },
            ClientEvent::Reported { event, result: Some(result), .. }
                if result.status() == v1::OutcomeStatus::Billed =>
            {
                if let Some(token) = TokenId::read(&event.token)
                    && self.billed.insert(token)
                {
                    let price = self.prices.get(&token.allowance());
                    *self.billed_micros.entry((token.campaign, token.incarnation)).or_default() +=
                        price.copied().unwrap_or_default();
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn majority_lost(&mut self) -> bool {
        self.is_majority_lost = true;
        self.is_recovered = false;
        true
    }

    fn tick(&mut self, world: &World) -> Found {
        if self.is_majority_lost
            && !self.is_recovered
            && let Some((_, node)) = world.running().next()
        {
            self.is_recovered = true;
            if !blocked::is_paused(&node.host().directory().borrow()) {
                return Err("the recovered cluster is not paused, although it may lack writes".to_owned());
            }
            for shard in world.replicas_on(&node) {
                shard.book().campaigns().for_each(|campaign| self.accept_loss(campaign));
            }
        }
        if !self.is_recovered || !world.now_ms().is_multiple_of(CHECK_EVERY_MS) {
            return Ok(());
        }
        let now_ms = epoch_ms() + world.now_ms();
        let mut leading = world.replicas().into_iter().filter(|(_, shard)| shard.role() == Role::Leading);
        leading.try_for_each(|(_, shard)| {
            let book = shard.book();
            book.campaigns().try_for_each(|campaign| self.check(campaign, now_ms))
        })
    }
}
