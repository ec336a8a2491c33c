//! No node runs at a feature level that its program lacks. A held upgrade waits for the operator, and every upgrade ends
//! at the new level.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use andante_base::feature::{self, FEATURE_LEVEL};
use andante_server::node::Node;

use super::{Found, Oracle, bills};
use crate::{
    events::{Applied, ClientEvent},
    markers::Markers,
    plan::{Plan, Upgrade},
    world::{World, client::Stage},
};

const CHECK_EVERY_MS: u64 = 20;

pub(super) struct Upgrades {
    markers: Arc<Markers>,
    is_held: bool,
    has_risen: bool,
    is_mixed: bool,
    /// The positions of the nodes that were last seen with the new program.
    upgraded: BTreeSet<usize>,
}

impl Upgrades {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let is_held = plan.upgrade == Some(Upgrade::Held);
        Self { markers, is_held, has_risen: false, is_mixed: false, upgraded: BTreeSet::new() }
    }
}

fn level_of(node: &Node) -> u32 {
    feature::level(&node.host().directory().borrow())
}

impl Oracle for Upgrades {
    fn name(&self) -> &'static str {
        "upgrades"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if self.is_mixed && applied.is_first && applied.outcomes().any(|(_, status)| bills(status)) {
            self.markers.hit("billed-with-mixed-programs");
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        self.is_held &= !matches!(event, ClientEvent::Finalizing);
        Ok(())
    }

    fn tick(&mut self, world: &World) -> Found {
        if world.plan.upgrade.is_none() || !world.now_ms().is_multiple_of(CHECK_EVERY_MS) {
            return Ok(());
        }
        let mut programs = BTreeSet::new();
        for slot in world.members() {
            let Some(node) = slot.running() else { continue };
            let program = slot.running_level.load(Ordering::Relaxed);
            let level = level_of(&node);
            programs.insert(program);
            if level > program {
                return Err(format!("{} is at level {level}, but its program supports only {program}", slot.name));
            }
            if level == FEATURE_LEVEL && self.is_held {
                return Err(format!("{} is at level {level}, although the upgrade is held", slot.name));
            }
            if level == FEATURE_LEVEL && !self.has_risen && world.stage.now() == Stage::Faults {
                self.has_risen = true;
                self.markers.hit("level-rose-under-faults");
            }
            if program == FEATURE_LEVEL {
                self.upgraded.insert(slot.position);
            } else if self.upgraded.remove(&slot.position) {
                self.markers.hit("upgrade-taken-back");
            }
        }
        self.is_mixed = programs.len() > 1;
        Ok(())
    }

    fn audit(&mut self, world: &World) -> Found {
        match world.serving().find(|(_, node)| level_of(node) != FEATURE_LEVEL) {
            Some((position, node)) => Err(format!("node-{} has stayed at level {}", position + 1, level_of(&node))),
            None => Ok(()),
        }
    }
}
