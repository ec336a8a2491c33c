//! Money pays once, even if a cluster loses acknowledged writes. This oracle tells the [ledger](crate::ledger) what clients
//! send and receive, and reports what the ledger finds. It also checks that a node which goes on without its majority
//! starts paused, because it may lack writes.
//!
//! While a majority lives, the oracle `promises` checks more than this.

use std::sync::Arc;

use andante_api::v1;
use andante_base::blocked;
use parking_lot::Mutex;

use super::{Found, Oracle, is_long_play};
use crate::{
    clock::true_now_ms,
    events::ClientEvent,
    ledger::{Answer, Ledger},
    plan::Plan,
    workloads::play_log,
    world::World,
};

/// What clients were told.
pub(super) struct Told {
    ledger: Arc<Mutex<Ledger>>,
    plan: Plan,
    /// Whether most nodes were lost, and no node has run since then.
    awaits_recovery: bool,
}

impl Told {
    pub(super) fn new(plan: &Plan, ledger: Arc<Mutex<Ledger>>) -> Self {
        Self { ledger, plan: plan.clone(), awaits_recovery: false }
    }
}

impl Oracle for Told {
    fn name(&self) -> &'static str {
        "told"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        let mut ledger = self.ledger.lock();
        match event {
            ClientEvent::Placed(placed) => {
                let terms = play_log::terms(&self.plan, &placed.placement.campaign);
                ledger.placed(placed.placement, terms, true_now_ms())?;
            }
            ClientEvent::Reporting(event) if is_long_play(event) => ledger.reporting(&event.token),
            ClientEvent::Reporting(event) if event.last || event.kind() == v1::OutcomeKind::NotUsed => {
                ledger.may_void(&event.token);
            }
            ClientEvent::Reversing(token) => ledger.may_void(token),
            ClientEvent::Reported { event, result: Some(result), .. } if is_long_play(event) => {
                // The last report of a billed play may still record a skip or a save, which says nothing about its money.
                let is_about_money =
                    event.kind() == v1::OutcomeKind::Stream || result.status() != v1::OutcomeStatus::Recorded;
                if is_about_money {
                    ledger.answered(&event.token, Answer::from(*result), true_now_ms())?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        self.awaits_recovery = true;
        true
    }

    fn tick(&mut self, world: &World) -> Found {
        if self.awaits_recovery
            && let Some((_, node)) = world.running().next()
        {
            self.awaits_recovery = false;
            if !blocked::is_paused(&node.host().directory().borrow()) {
                return Err("the recovered cluster is not paused, although it may lack writes".to_owned());
            }
        }
        Ok(())
    }
}
