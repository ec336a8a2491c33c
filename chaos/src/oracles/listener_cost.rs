//! Each node measures the listener cost of the slates that it has returned, with hold-outs as if they were played.
//!
//! A node also counts slates whose replies are lost or still on their way. The meter shows how many those are, and each
//! of them may have any cost that the workload allows. A new process begins with an empty meter.

use std::{collections::BTreeMap, sync::Arc};

use super::{Found, Oracle, organic::Organic};
use crate::{
    events::{ClientEvent, Measured, RETURNING_SURFACE},
    markers::Markers,
    workloads::returning::COST_MAX,
};

const TOLERANCE: f64 = 0.05;
/// The API promises that a slate's weight falls to about a third within five minutes.
const MEMORY_MS: f64 = 300_000.0;
/// A node counts a slate up to a second after the client has sent its request. That changes its weight by less than this.
const WEIGHT_ERROR: f64 = 0.005;
/// A node does not show a surface whose slates weigh much less than this.
const SLATES_MIN: f64 = 1.0;
/// The marked situation needs this many slates, and less than one whose reply is unknown.
const SLATES_MANY: f64 = 10.0;

/// The calls to one machine.
#[derive(Default)]
struct Calls {
    sent: usize,
    /// When each answered request was sent, and the cost of its slate.
    answered: Vec<(u64, f64)>,
}

pub(super) struct ListenerCost {
    markers: Arc<Markers>,
    /// By the node's position.
    calls: BTreeMap<usize, Calls>,
}

impl ListenerCost {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, calls: BTreeMap::new() }
    }
}

impl Oracle for ListenerCost {
    fn name(&self) -> &'static str {
        "listener-cost"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Building { node, request } if request.surface == RETURNING_SURFACE => {
                self.calls.entry(*node).or_default().sent += 1;
            }
            ClientEvent::Built(built) if built.request.surface == RETURNING_SURFACE => {
                let cost = Organic::cost_as_if_played(built);
                self.calls.entry(built.node).or_default().answered.push((built.called_ms, cost));
            }
            _ => {}
        }
        Ok(())
    }

    fn measured(&mut self, measured: &Measured) -> Found {
        let Measured { node, started_ms, at_ms, slates, cost } = *measured;
        let calls = self.calls.entry(node).or_default();
        let mut other_calls = calls.sent;
        let mut returned = 0.0;
        let mut returned_cost = 0.0;
        for (called_ms, cost) in calls.answered.iter().filter(|(called_ms, _)| *called_ms > started_ms) {
            let weight = (-(at_ms.saturating_sub(*called_ms) as f64) / MEMORY_MS).exp();
            other_calls -= 1;
            returned += weight;
            returned_cost += weight * cost;
        }
        if returned < SLATES_MIN {
            return Ok(());
        }
        let name = format!("node-{}", node + 1);
        if slates < returned * (1.0 - WEIGHT_ERROR) || slates > returned * (1.0 + WEIGHT_ERROR) + other_calls as f64 {
            return Err(format!(
                "{name} has measured {slates:.2} slates, but it has returned {returned:.2} and got at most {other_calls} \
                 other requests"
            ));
        }
        let unknown = (slates - returned).max(0.0);
        let lowest = returned_cost * (1.0 - TOLERANCE);
        let highest = returned_cost * (1.0 + TOLERANCE) + unknown * COST_MAX + f64::EPSILON;
        if !(lowest..=highest).contains(&(cost * slates)) {
            return Err(format!(
                "{name} measures a listener cost of {:.3} % in {slates:.1} slates, but the {returned:.1} slates that it has \
                 returned cost {:.3} %",
                100.0 * cost,
                100.0 * returned_cost / returned
            ));
        }
        if returned >= SLATES_MANY && unknown < 1.0 && returned_cost > 0.0 {
            self.markers.hit("listener-cost-compared");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1;

    use super::*;
    use crate::events::Built;

    /// A node has returned ten hold-outs at 1,000 ms, each of which would have cost 1 %. One more reply was lost.
    fn holds(started_ms: u64, slates: f64, cost: f64) -> bool {
        let request = &v1::BuildSlateRequest {
            surface: RETURNING_SURFACE.into(),
            track_ids: vec!["organic".into(), "promoted".into()],
            relevances: vec![1.0, 0.99],
            slate_length: 1,
            ..Default::default()
        };
        let reply = &v1::BuildSlateResponse {
            tracks: vec![v1::SlateTrack { track_id: "organic".into(), ..Default::default() }],
            held_out: vec![v1::Placement { track_id: "promoted".into(), ..Default::default() }],
            ..Default::default()
        };
        let mut oracle = ListenerCost::new(Arc::default());
        oracle.client_event(&ClientEvent::Building { node: 0, request }).unwrap();
        for _ in 0..10 {
            oracle.client_event(&ClientEvent::Building { node: 0, request }).unwrap();
            let built = Built { node: 0, request, proposal: None, reply, called_ms: 1_000, returned_ms: 1_005 };
            oracle.client_event(&ClientEvent::Built(built)).unwrap();
        }
        oracle.measured(&Measured { node: 0, started_ms, at_ms: 1_010, slates, cost }).is_ok()
    }

    #[test]
    fn a_meter_shows_the_returned_slates_and_perhaps_the_lost_ones() {
        assert!(holds(0, 10.0, 0.0104) && holds(0, 10.0, 0.0096));
        assert!(!holds(0, 10.0, 0.0106) && !holds(0, 10.0, 0.0094));
        assert!(holds(0, 11.0, 0.1 / 11.0) && holds(0, 11.0, (0.1 + COST_MAX) / 11.0));
        assert!(!holds(0, 11.0, 0.012), "no lost slate costs that much");
        assert!(!holds(0, 12.0, 0.01), "a slate has counted twice");
        assert!(!holds(0, 9.0, 0.011), "a slate has not counted");
        assert!(holds(1_005, 0.0, 0.0), "the node has restarted");
    }
}
