//! The listener cost of each surface on this node, with the ceiling that holds it at its limit.

use std::sync::Arc;

use andante_campaign::{key_hash::KeyState, listener_cost::CostMeter};
use parking_lot::Mutex;

use crate::{metrics::Metrics, records::SurfaceCost};

/// The most surfaces with a meter of their own. Further ones share a meter with this name, which no surface can have.
const SURFACES_MAX: usize = 1_024;
const OTHERS: &str = "(others)";
/// A surface is shown while its recent slates weigh this much, and is forgotten below the second weight. After one slate,
/// these times are about 10 minutes and an hour.
const SHOWN_SLATES: f64 = 0.1;
const KEPT_SLATES: f64 = 1e-5;

/// One surface's meter.
pub(crate) struct SurfaceMeter {
    name: String,
    pub(crate) meter: Mutex<CostMeter>,
}

/// The meters by the hash of their surface.
#[derive(Default)]
pub(crate) struct ListenerCosts(papaya::HashMap<u64, Arc<SurfaceMeter>, KeyState>);

impl ListenerCosts {
    /// The meter of the surface with this hash and name.
    pub(crate) fn of(&self, hash: u64, name: &str) -> Arc<SurfaceMeter> {
        let meters = self.0.pin();
        meters.get(&hash).cloned().unwrap_or_else(|| {
            let (key, name) = if meters.len() < SURFACES_MAX { (hash, name) } else { (0, OTHERS) };
            meters
                .get_or_insert_with(key, || Arc::new(SurfaceMeter { name: name.into(), meter: Mutex::default() }))
                .clone()
        })
    }

    /// The surfaces with recent slates, sorted by name. This also updates their metrics, and forgets unused surfaces.
    pub(crate) fn sample(&self, monotonic_ms: u64, metrics: &Metrics) -> Vec<SurfaceCost> {
        let mut shown = Vec::new();
        self.0.pin().retain(|_, surface| {
            let meter = surface.meter.lock();
            let (slates, cost) = meter.recent(monotonic_ms);
            if slates >= SHOWN_SLATES {
                let (limit, ceiling) = (meter.limit().unwrap_or(0.0), meter.binding_ceiling().unwrap_or(0.0));
                shown.push(SurfaceCost { surface: surface.name.clone(), slates, cost, limit, ceiling });
            }
            slates >= KEPT_SLATES
        });
        shown.sort_unstable_by(|one, other| one.surface.cmp(&other.surface));
        shown.dedup_by(|one, other| one.surface == other.surface);
        metrics.set_listener_costs(&shown);
        shown
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::listener_cost::SlateCost;

    use super::*;

    #[test]
    fn surfaces_without_end_share_a_meter_and_unused_ones_make_room() {
        let (costs, metrics) = (ListenerCosts::default(), Metrics::new());
        for hash in 1..=2 * SURFACES_MAX as u64 {
            let slate = SlateCost { cost: 0.02, ..SlateCost::default() };
            costs.of(hash, &format!("s{hash}")).meter.lock().observe(slate, 0);
        }
        let shown = costs.sample(0, &metrics);
        assert_eq!((shown.len(), &*shown[0].surface, shown[0].slates), (SURFACES_MAX + 1, OTHERS, 1_024.0));
        assert!(metrics.encode().contains("andante_listener_cost_ratio{surface=\"s1\"} 0.02\n"));
        assert_eq!((costs.sample(2 * 3_600_000, &metrics), costs.0.len()), (Vec::new(), 0));
        assert!(!metrics.encode().contains("surface=\"s1\""));
    }
}
