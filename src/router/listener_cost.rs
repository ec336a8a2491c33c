//! The listener cost of each surface on this node, with the ceilings that hold it at its limit.

use andante_base::{metrics::Metrics, records::SurfaceCost};
use andante_campaign::{
    key_hash::KeyState,
    listener_cost::{Ceiling, CostMeter, SlateCost},
    opt_in::OptInTerms,
};

use crate::learner::Learner;

/// The most surfaces with a meter of their own. Further ones share a meter with this name, which no surface can have.
const SURFACES_MAX: usize = 1_024;
const OTHERS: &str = "(others)";
/// A surface is shown while its recent slates weigh this much, and is forgotten below the second weight. After one slate,
/// these times are about 10 minutes and an hour.
const SHOWN_SLATES: f64 = 0.1;
const KEPT_SLATES: f64 = 1e-5;
/// A meter publishes its limit or 0, the fields of its [`Ceiling`], and those of its [`OptInTerms`].
const PUBLISHED: usize = 6;

/// One surface's meter.
struct SurfaceMeter {
    name: String,
    meter: Learner<CostMeter, PUBLISHED>,
}

/// The meters by the hash of their surface.
#[derive(Default)]
pub struct ListenerCosts(papaya::HashMap<u64, SurfaceMeter, KeyState>);

fn summary(meter: &mut CostMeter, limit: Option<f64>) -> [f64; PUBLISHED] {
    let Ceiling { boost, usual_micros } = meter.ceiling(limit);
    let OptInTerms { ceiling, floor_share, is_crowded_out } = meter.opt_in_terms().unwrap_or_default();
    [limit.unwrap_or(0.0), boost, usual_micros, ceiling, floor_share, is_crowded_out.into()]
}

impl ListenerCosts {
    /// What paid campaigns and opt-ins may bid in the next slate of the surface with this hash and name.
    pub(crate) fn ceilings(&self, surface: (u64, &str), limit: Option<f64>) -> (Ceiling, Option<OptInTerms>) {
        let [_, boost, usual_micros, ceiling, floor_share, crowded_out] =
            self.with_meter(surface, |meter| match meter.published() {
                published if published[0] == limit.unwrap_or(0.0) => published,
                _ => meter.change(|meter| summary(meter, limit)),
            });
        let opt_ins = limit.map(|_| OptInTerms { ceiling, floor_share, is_crowded_out: crowded_out > 0.0 });
        (Ceiling { boost, usual_micros }, opt_ins)
    }

    /// Counts a slate of the surface with this hash and name.
    pub(crate) fn observe(&self, surface: (u64, &str), slate: SlateCost, monotonic_ms: u64) {
        let observe = |meter: &mut CostMeter| {
            meter.observe(slate, monotonic_ms);
            summary(meter, meter.limit())
        };
        self.with_meter(surface, |meter| meter.teach(observe));
    }

    fn with_meter<T>(&self, (hash, name): (u64, &str), read: impl FnOnce(&Learner<CostMeter, PUBLISHED>) -> T) -> T {
        let meters = self.0.pin();
        let surface = meters.get(&hash).unwrap_or_else(|| {
            let (key, name) = if meters.len() < SURFACES_MAX { (hash, name) } else { (0, OTHERS) };
            let meter = || Learner::new(CostMeter::default(), summary(&mut CostMeter::default(), None));
            meters.get_or_insert_with(key, || SurfaceMeter { name: name.into(), meter: meter() })
        });
        read(&surface.meter)
    }

    /// The surfaces with recent slates, sorted by name. This also updates their metrics, and forgets unused surfaces.
    pub fn sample(&self, monotonic_ms: u64, metrics: &Metrics) -> Vec<SurfaceCost> {
        let mut shown = Vec::new();
        self.0.pin().retain(|_, surface| {
            let meter = surface.meter.copy();
            let (slates, cost) = meter.recent(monotonic_ms);
            if slates >= SHOWN_SLATES {
                let (limit, ceiling) = (meter.limit().unwrap_or(0.0), meter.binding_ceiling().unwrap_or(0.0));
                shown.push(SurfaceCost {
                    surface: surface.name.clone(),
                    slates,
                    cost,
                    limit,
                    ceiling,
                    opt_in_cost: meter.recent_opt_in_cost(),
                    opt_in_ceiling: meter.opt_in_ceiling().unwrap_or(0.0),
                });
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
    use super::*;

    #[test]
    fn surfaces_without_end_share_a_meter_and_unused_ones_make_room() {
        let (costs, metrics) = (ListenerCosts::default(), Metrics::new());
        for hash in 1..=2 * SURFACES_MAX as u64 {
            let slate = SlateCost { cost: 0.02, ..SlateCost::default() };
            costs.observe((hash, &format!("s{hash}")), slate, 0);
        }
        let shown = costs.sample(0, &metrics);
        assert_eq!((shown.len(), &*shown[0].surface, shown[0].slates), (SURFACES_MAX + 1, OTHERS, 1_024.0));
        assert!(metrics.encode().contains("andante_listener_cost_ratio{surface=\"s1\"} 0.02\n"));
        assert_eq!((costs.sample(2 * 3_600_000, &metrics), costs.0.len()), (Vec::new(), 0));
        assert!(!metrics.encode().contains("surface=\"s1\""));
    }
}
