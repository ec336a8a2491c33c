//! The last stage of some runs. The accountant works for months, while short faults come and disasters strike.

use super::{
    RECOVERED_MS, Run,
    conditions::{are_in_sync, done, no_operations, recovered},
};
use crate::{
    clock::epoch_ms,
    dice::Dice,
    faults::{self, Shape},
    plan::Injection,
    world::{World, client::Stage, desk::Order},
};

/// The time limit for one visit.
const VISIT_MS: u64 = 300_000;
/// The accountant does one thing at a time, so it would only wait during longer faults.
const FAULT_MS_MAX: u64 = 3_000;
const PAUSE_MS: std::ops::RangeInclusive<u64> = 3_000..=12_000;
/// Faults come for this long after each jump of the clocks. Every new leader waits for its grace period, so endless faults
/// could keep the allowances of a day from closing.
const FAULTS_PER_DAY_MS: u64 = 45_000;

impl Run {
    pub(super) fn let_accountant_work(&mut self) {
        let visits = self.world.plan.accounting.visits;
        if visits == 0 || self.world.monitor.violation().is_some() {
            return;
        }
        self.oracles.begin_accounting();
        self.world.enter(Stage::Accounting);
        let dice = Dice::new(self.world.plan.seed, "faults of accounting");
        let limit_ms = self.world.now_ms() + visits * VISIT_MS;
        let is_finished = |world: &World| done(world, "accountant") == 1;
        let mut next_ms = self.world.now_ms() + dice.within(PAUSE_MS);
        let mut known_epoch_ms = epoch_ms();
        let mut jumped_ms = self.world.now_ms();
        while !is_finished(&self.world) && self.world.now_ms() < limit_ms && self.step() {
            let now_ms = self.world.now_ms();
            self.end_faults(now_ms);
            if epoch_ms() != known_epoch_ms {
                known_epoch_ms = epoch_ms();
                jumped_ms = now_ms;
            }
            let order = *self.world.desk.order.lock();
            if let Some(order) = order {
                self.carry_out(order);
                *self.world.desk.order.lock() = None;
            } else if now_ms >= next_ms && now_ms < jumped_ms + FAULTS_PER_DAY_MS {
                self.inject_any(&dice);
                next_ms = now_ms + FAULT_MS_MAX + dice.within(PAUSE_MS);
            }
        }
        if self.until(0, "the accountant had finished", is_finished) && self.come_to_rest() {
            self.oracles.inspect(&self.world, |oracle, world| oracle.audit(world));
        }
    }

    fn inject_any(&mut self, dice: &Dice) {
        let plan = self.world.plan.clone();
        let Some(name) = dice.several(&plan.accounting.faults, 1).pop() else { return };
        let Some(fault) = faults::by_name(&name) else {
            return self.world.monitor.broken("plan", format!("there is no fault named {name}"), self.world.now_ms());
        };
        if let Some(Shape { for_ms, on, amount }) = fault.draw(&plan, dice) {
            self.inject(&Injection { fault: name, at_ms: 0, for_ms: for_ms.min(FAULT_MS_MAX), on, amount });
        }
    }

    fn carry_out(&mut self, order: Order) {
        self.end_faults(u64::MAX);
        self.world.monitor.line(self.world.now_ms(), &format!("the accountant orders {order:?}"));
        match order {
            Order::AddNode => self.world.add_node(),
            Order::StopFirstNode => {
                self.come_to_rest();
                self.world.crash(0);
            }
            Order::RecoverFirstNode => {
                self.world.lose_all_but(0);
                self.come_to_rest();
            }
            Order::FormNewCluster => {
                self.world.lose_cluster();
                self.oracles.begin_new_cluster(&self.world.plan, &self.world.monitor);
                self.come_to_rest();
            }
        }
    }

    /// Ends all faults, and waits until every replica has all data.
    fn come_to_rest(&mut self) -> bool {
        self.end_faults(u64::MAX);
        self.world.heal();
        let is_at_rest = |world: &World| recovered(world).is_ok() && no_operations(world) && are_in_sync(world);
        self.until(RECOVERED_MS, "the cluster had come to rest", is_at_rest)
    }
}
