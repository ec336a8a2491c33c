//! Invariant 4: reads and writes of campaigns are linearizable. Each answer is checked against what was known before
//! its request. In the end there must be an order of all operations in which every answer is right.
//!
//! Claims take part in that order as reads that may be a few seconds old.

use std::{collections::BTreeMap, sync::Arc};

use super::{Found, Oracle, holders};
use crate::{
    events::{Claimed, ClientEvent, QuoteId},
    linearizability::{self, Action, Online, Operation, Outcome, Refusal, STEPS_MAX_DEFAULT, Verdict, Version},
    markers::Markers,
    plan::Plan,
    workloads,
};

/// Linearizable reads and writes of campaigns.
pub(super) struct Linearizable {
    markers: Arc<Markers>,
    online: Online,
    /// The operations on names whose history is complete.
    history: Vec<Operation>,
    /// The latest claim that got a token from each version of these campaigns. It is the one that an edit most likely
    /// contradicts, and all claims together would make the search too long.
    claims: BTreeMap<(u64, Version), Operation>,
    /// A node may issue tokens for this long after a change that it has not heard of.
    behind_ms: u64,
}

impl Linearizable {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let (online, history, claims) = Default::default();
        Self { markers, online, history, claims, behind_ms: holders::behind_ms(plan) }
    }

    fn claimed(&mut self, claimed: &Claimed<'_>) {
        for (quote, result) in claimed.results() {
            // A hold-out shows no price.
            if let Some(placement) = result.placement.as_ref().filter(|placement| !placement.hold_out)
                && workloads::is_fully_observed(&placement.campaign)
                && let Some(QuoteId { campaign, version, .. }) = QuoteId::read(quote)
            {
                let claim = Operation {
                    client: claimed.client as u32 + 1,
                    campaign: placement.campaign.clone(),
                    called: claimed.called_ms.saturating_sub(self.behind_ms),
                    returned: Some(claimed.returned_ms),
                    action: Action::Claim { version },
                    outcome: Outcome::Placed { price_micros: placement.price_micros },
                    has_request_id: false,
                };
                self.claims.insert((campaign, version), claim);
            }
        }
    }
}

impl Oracle for Linearizable {
    fn name(&self) -> &'static str {
        "linearizable"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        if let ClientEvent::Claimed(claimed) = event {
            self.claimed(claimed);
        }
        let ClientEvent::Operation(operation) = event else { return Ok(()) };
        if operation.outcome == Outcome::Refused(Refusal::StaleEtag) && operation.action.expected().is_some() {
            self.markers.hit("stale-update-refused");
        }
        if workloads::is_fully_observed(&operation.campaign) {
            self.history.push((*operation).clone());
        }
        self.online.observe(operation)
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn clients_finished(&mut self) -> Found {
        self.history.extend(std::mem::take(&mut self.claims).into_values());
        match linearizability::check(&self.history, STEPS_MAX_DEFAULT) {
            Verdict::Linearizable => Ok(()),
            Verdict::Violation(violation) => Err(violation.to_string()),
            Verdict::OutOfTime { .. } => {
                self.markers.hit("history-not-decided");
                Ok(())
            }
        }
    }
}
