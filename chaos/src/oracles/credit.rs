//! The budgets of an owner's campaigns never add up to more than its credit limit. The sum is taken over all shards,
//! each time that a change is first applied anywhere.

use std::collections::BTreeMap;

use andante_campaign::book::Effect;

use super::{Found, Oracle};
use crate::{
    events::Applied,
    workloads::bookings::{CREDIT_LIMIT_MICROS, CREDIT_OWNER},
};

#[derive(Default)]
pub(super) struct Credit {
    /// The budget of each of the owner's campaigns, by name. None of them ever ends.
    budgets: BTreeMap<String, u64>,
}

impl Oracle for Credit {
    fn name(&self) -> &'static str {
        "credit"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        for effect in applied.book.last_effects().events.iter().filter(|_| applied.is_first) {
            if let Effect::Changed { key, .. } = effect
                && let Some(campaign) = applied.book.campaign(*key).filter(|one| one.spec.owner == CREDIT_OWNER)
            {
                self.budgets.insert(campaign.spec.name.clone(), campaign.spec.budget_micros);
            }
        }
        match self.budgets.values().sum::<u64>() {
            ..=CREDIT_LIMIT_MICROS => Ok(()),
            sum => Err(format!("{sum} micros are booked under a limit of {CREDIT_LIMIT_MICROS}: {:?}", self.budgets)),
        }
    }

    /// The surviving node may lack reservations.
    fn majority_lost(&mut self) -> bool {
        false
    }
}
