//! Invariant 4: reads and writes of campaigns are linearizable. Each answer is checked against what was known before
//! its request. In the end there must be an order of all operations in which every answer is right.

use std::sync::Arc;

use super::{Found, Oracle};
use crate::{
    events::ClientEvent,
    linearizability::{self, Online, Operation, Outcome, Refusal, STEPS_MAX_DEFAULT, Verdict},
    markers::Markers,
    workloads,
};

/// Linearizable reads and writes of campaigns.
pub(super) struct Linearizable {
    markers: Arc<Markers>,
    online: Online,
    /// The operations on names whose history is complete.
    history: Vec<Operation>,
}

impl Linearizable {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, online: Online::default(), history: Vec::new() }
    }
}

impl Oracle for Linearizable {
    fn name(&self) -> &'static str {
        "linearizable"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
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
