//! The listener cost of each surface and ranking model on this node, with the ceilings that hold it at its limit.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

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
use parking_lot::Mutex;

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
    /// The length of the latest measured slate.
    slate_length: AtomicUsize,
    /// The requests without a slate since the latest sample.
    new_unmeasured: AtomicU64,
    unmeasured: Mutex<Unmeasured>,
}

/// The recent requests of a surface that do not say where their slate ends.
#[derive(Clone, Copy, Default)]
struct Unmeasured {
    /// Their weight, decayed until `at_ms`.
    requests: f64,
    at_ms: u64,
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
        let mut unmeasured = self.unmeasured.lock();
        let kept = unmeasured.requests * Recent::kept(monotonic_ms.saturating_sub(unmeasured.at_ms));
        let requests = kept + self.new_unmeasured.swap(0, Ordering::Relaxed) as f64;
        *unmeasured = Unmeasured { requests, at_ms: monotonic_ms };
        SurfaceCost {
            slates: all.slates,
            cost: all.mean(all.cost),
            limit: if shown.models.is_empty() { as_numbers(limits)[0] } else { shown.limit },
            opt_in_cost: all.mean(all.opt_in_cost),
            unprotected_tracks: all.tracks,
            displaced_share: all.displaced_share(),
            displaced_share_limit: as_numbers(limits)[1],
            unmeasured: requests,
            ..shown
        }
    }
}

impl ListenerCosts {
    /// What paid campaigns and opt-ins may bid in the next slate of a source.
    pub(crate) fn ceilings(&self, source: Source, limits: Option<Limits>) -> (Ceiling, Option<OptInTerms>) {
        self.with_surface(source, |surface| surface.with_model(source.model, |model| model.ceilings(limits)))
    }

    /// Counts a slate of this length.
    pub(crate) fn observe(&self, source: Source, slate: SlateCost, length: usize, monotonic_ms: u64) {
        let observe = |meter: &mut CostMeter| {
            meter.observe(slate, monotonic_ms);
            summary(meter, meter.limits())
        };
        self.with_surface(source, |surface| {
            if surface.slate_length.load(Ordering::Relaxed) != length {
                surface.slate_length.store(length, Ordering::Relaxed);
            }
            surface.with_model(source.model, |model| model.meter.teach(observe));
        });
    }

    /// The ceiling and the usual slate length for a request that does not say where its slate ends, if its surface has
    /// a limit and measured slates. A model without such slates follows the surface's oldest model. The request counts
    /// as unmeasured if it `is_counted`.
    pub(crate) fn unmeasured(
        &self,
        source: Source,
        limits: Option<Limits>,
        is_counted: bool,
    ) -> Option<(Ceiling, usize)> {
        let read = |surface: &Surface| {
            surface.new_unmeasured.fetch_add(is_counted.into(), Ordering::Relaxed);
            let models = surface.models.load();
            let model = find(&models, source.model).or(models.first()).filter(|_| limits.is_some())?;
            Some((model.ceilings(limits).0, surface.slate_length.load(Ordering::Relaxed)))
        };
        match limits {
            Some(_) => self.with_surface(source, read),
            None => self.0.pin().get(&source.surface_hash).and_then(read),
        }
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
            surfaces.get_or_insert_with(key, || Surface {
                name: name.into(),
                models: ArcSwap::default(),
                slate_length: AtomicUsize::new(0),
                new_unmeasured: AtomicU64::new(0),
                unmeasured: Mutex::default(),
            })
        });
        read(surface)
    }

    /// The surfaces with recent slates, or with a limit and recent requests, sorted by name. This also updates their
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
            let requests = cost.slates + if cost.limit > 0.0 { cost.unmeasured } else { 0.0 };
            if requests >= SHOWN_SLATES {
                shown.push(cost);
            }
            requests >= KEPT_SLATES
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
        costs.observe(source, SlateCost { cost, ..SlateCost::default() }, 10, 0);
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

    #[test]
    fn a_request_without_a_slate_gets_the_ceiling_of_its_surface_and_counts_as_unmeasured() {
        let costs = ListenerCosts::default();
        assert_eq!(costs.unmeasured(radio("old"), LIMITS, true), None);
        let shown = costs.sample(|_| LIMITS, 0, &Metrics::new());
        assert_eq!((shown[0].slates, shown[0].unmeasured, shown[0].limit), (0.0, 1.0, 0.01));
        play(&costs, radio("new"), 0.05);
        let ceiling = costs.ceilings(radio("new"), LIMITS).0;
        assert_eq!(costs.unmeasured(radio("old"), LIMITS, true), Some((ceiling, 10)));
        assert_eq!(costs.unmeasured(radio("old"), None, false), None);
        assert_eq!(costs.sample(|_| LIMITS, 0, &Metrics::new())[0].unmeasured, 2.0);
    }
}
