//! The listener cost of each surface and ranking model on this node, with the ceilings that hold it at its limit.

use std::sync::Arc;

use andante_base::{
    metrics::Metrics,
    records::{ModelCost, SurfaceCost},
};
use andante_campaign::{
    key_hash::KeyState,
    listener_cost::{Ceiling, CostMeter, Limits, Recent, SlateCost},
    opt_in::OptInTerms,
};
use arc_swap::ArcSwap;

use super::learner::Learner;

/// The most surfaces with meters of their own, and the most models of one surface. Further ones share a meter with this
/// name, which no surface can have. A caller that names a new model in each request therefore cannot escape the limit.
const SURFACES_MAX: usize = 1_024;
const MODELS_MAX: usize = 16;
const OTHERS: &str = "(others)";
/// A surface or a model is shown while its recent requests weigh this much, and is forgotten below the second weight.
/// After one request, these times are about 10 minutes and an hour.
const SHOWN_SLATES: f64 = 0.1;
const KEPT_SLATES: f64 = 1e-5;
/// A meter publishes its limits or 0, the fields of its [`Ceiling`], and those of its [`OptInTerms`].
const PUBLISHED: usize = 7;

/// Where a request comes from.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) surface_hash: u64,
    pub(crate) surface: &'a str,
    pub(crate) model: &'a str,
}

struct Surface {
    name: String,
    /// The oldest model comes first.
    models: ArcSwap<Vec<Arc<Model>>>,
}

struct Model {
    name: String,
    meter: Learner<CostMeter, PUBLISHED>,
}

/// The meters by the hash of their surface.
#[derive(Default)]
pub struct ListenerCosts(papaya::HashMap<u64, Surface, KeyState>);

fn summary(meter: &mut CostMeter, limits: Option<Limits>) -> [f64; PUBLISHED] {
    let Ceiling { boost, usual_micros } = meter.ceiling(limits);
    let OptInTerms { ceiling, floor_share, is_crowded_out } = meter.opt_in_terms().unwrap_or_default();
    let [cost, displaced_share] = as_numbers(limits);
    [cost, displaced_share, boost, usual_micros, ceiling, floor_share, is_crowded_out.into()]
}

fn as_numbers(limits: Option<Limits>) -> [f64; 2] {
    limits.map_or([0.0; 2], |limits| [limits.cost, limits.displaced_share])
}

impl Model {
    fn ceilings(&self, limits: Option<Limits>) -> (Ceiling, Option<OptInTerms>) {
        let [_, _, boost, usual_micros, ceiling, floor_share, crowded_out] = match self.meter.published() {
            published if published[..2] == as_numbers(limits) => published,
            _ => self.meter.change(|meter| summary(meter, limits)),
        };
        let opt_ins = limits.map(|_| OptInTerms { ceiling, floor_share, is_crowded_out: crowded_out > 0.0 });
        (Ceiling { boost, usual_micros }, opt_ins)
    }
}

/// The model with this name. In a full list, that of all further models.
fn find<'a>(models: &'a [Arc<Model>], name: &str) -> Option<&'a Arc<Model>> {
    models.iter().find(|model| model.name == name).or(models.get(MODELS_MAX))
}

impl Surface {
    fn with_model<T>(&self, name: &str, read: impl FnOnce(&Model) -> T) -> T {
        loop {
            if let Some(model) = find(&self.models.load(), name) {
                return read(model);
            }
            self.models.rcu(|models| {
                let mut models = Vec::clone(models);
                if find(&models, name).is_none() {
                    let name = if models.len() < MODELS_MAX { name } else { OTHERS };
                    let meter = Learner::new(CostMeter::default(), summary(&mut CostMeter::default(), None));
                    models.push(Arc::new(Model { name: name.into(), meter }));
                }
                models
            });
        }
    }

    /// Its figures. This also forgets its unused models.
    fn sample(&self, limits: Option<Limits>, monotonic_ms: u64) -> SurfaceCost {
        let is_used = |model: &&Arc<Model>| model.meter.copy().recent(monotonic_ms).slates >= KEPT_SLATES;
        self.models.rcu(|models| models.iter().filter(is_used).cloned().collect::<Vec<_>>());
        let mut shown = SurfaceCost { surface: self.name.clone(), ..SurfaceCost::default() };
        let mut all = Recent::default();
        for model in self.models.load().iter() {
            let meter = model.meter.copy();
            let recent = meter.recent(monotonic_ms);
            all = all.joined(1.0, recent);
            if recent.slates >= SHOWN_SLATES {
                let cost = recent.mean(recent.cost);
                shown.models.push(ModelCost { model: model.name.clone(), slates: recent.slates, cost });
                shown.limit = shown.limit.max(as_numbers(meter.limits())[0]);
                shown.ceiling = shown.ceiling.max(meter.binding_ceiling().unwrap_or(0.0));
                shown.opt_in_ceiling = shown.opt_in_ceiling.max(meter.opt_in_ceiling().unwrap_or(0.0));
            }
        }
        SurfaceCost {
            slates: all.slates,
            cost: all.mean(all.cost),
            limit: if shown.models.is_empty() { as_numbers(limits)[0] } else { shown.limit },
            opt_in_cost: all.mean(all.opt_in_cost),
            unprotected_tracks: all.tracks,
            displaced_share: all.displaced_share(),
            displaced_share_limit: as_numbers(limits)[1],
            ..shown
        }
    }
}

impl ListenerCosts {
    /// What paid campaigns and opt-ins may bid in the next slate of a source.
    pub(crate) fn ceilings(&self, source: Source, limits: Option<Limits>) -> (Ceiling, Option<OptInTerms>) {
        self.with_surface(source, |surface| surface.with_model(source.model, |model| model.ceilings(limits)))
    }

    /// Counts a slate.
    pub(crate) fn observe(&self, source: Source, slate: SlateCost, monotonic_ms: u64) {
        let observe = |meter: &mut CostMeter| {
            meter.observe(slate, monotonic_ms);
            summary(meter, meter.limits())
        };
        self.with_surface(source, |surface| {
            surface.with_model(source.model, |model| model.meter.teach(observe));
        });
    }

    /// The highest common boost of opt-ins on the surface with this hash, if one has bid lately.
    pub fn opt_in_ceiling(&self, surface: u64) -> Option<f64> {
        let models = self.0.pin().get(&surface)?.models.load_full();
        models.iter().filter_map(|model| model.meter.copy().opt_in_ceiling()).reduce(f64::max)
    }

    fn with_surface<T>(&self, source: Source, read: impl FnOnce(&Surface) -> T) -> T {
        let surfaces = self.0.pin();
        let surface = surfaces.get(&source.surface_hash).unwrap_or_else(|| {
            let (key, name) =
                if surfaces.len() < SURFACES_MAX { (source.surface_hash, source.surface) } else { (0, OTHERS) };
            surfaces.get_or_insert_with(key, || Surface { name: name.into(), models: ArcSwap::default() })
        });
        read(surface)
    }

    /// The surfaces with recent slates, sorted by name. This also updates their
    /// metrics, and forgets unused surfaces. `limits` returns those of the surface with a name.
    pub(crate) fn sample(
        &self,
        limits: impl Fn(&str) -> Option<Limits>,
        monotonic_ms: u64,
        metrics: &Metrics,
    ) -> Vec<SurfaceCost> {
        let mut shown = Vec::new();
        self.0.pin().retain(|_, surface| {
            let cost = surface.sample(limits(&surface.name), monotonic_ms);
            let slates = cost.slates;
            if slates >= SHOWN_SLATES {
                shown.push(cost);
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

    const LIMITS: Option<Limits> = Some(Limits { cost: 0.01, displaced_share: 0.25 });

    fn radio(model: &str) -> Source<'_> {
        Source { surface_hash: 1, surface: "radio", model }
    }

    fn play(costs: &ListenerCosts, source: Source, cost: f64) {
        costs.ceilings(source, LIMITS);
        costs.observe(source, SlateCost { cost, ..SlateCost::default() }, 0);
    }

    #[test]
    fn surfaces_without_end_share_a_meter_and_unused_ones_make_room() {
        let costs = ListenerCosts::default();
        let metrics = Metrics::new();
        for surface_hash in 1..=2 * SURFACES_MAX as u64 {
            play(&costs, Source { surface_hash, surface: &format!("s{surface_hash}"), model: "" }, 0.02);
        }
        let shown = costs.sample(|_| LIMITS, 0, &metrics);
        assert_eq!((shown.len(), &*shown[0].surface, shown[0].slates), (SURFACES_MAX + 1, OTHERS, 1_024.0));
        assert!(metrics.encode().contains("andante_listener_cost_ratio{surface=\"s1\"} 0.02\n"));
        assert_eq!((costs.sample(|_| LIMITS, 2 * 3_600_000, &metrics), costs.0.len()), (Vec::new(), 0));
        assert!(!metrics.encode().contains("surface=\"s1\""));
    }

    #[test]
    fn each_model_has_its_own_ceiling_and_models_without_end_share_one() {
        let costs = ListenerCosts::default();
        let boost = |model| costs.ceilings(radio(model), LIMITS).0.boost;
        for _ in 0..100 {
            play(&costs, radio("steep"), 0.05);
            play(&costs, radio("flat"), 0.001);
        }
        assert!(boost("steep") < 0.01 && boost("flat") == 1.0);
        (0..100).for_each(|number| play(&costs, radio(&number.to_string()), 0.05));
        assert!(boost("yet another") < 0.01);
        assert_eq!(costs.sample(|_| LIMITS, 0, &Metrics::new())[0].models.len(), MODELS_MAX + 1);
    }
}
