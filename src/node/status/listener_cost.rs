//! The listener cost of each surface in the whole cluster.

use std::collections::BTreeMap;

use andante_api::v1::SurfaceCost;
use andante_base::records;

use super::Condition;

/// A limit binds from this use on. The measured share varies around a limit that binds.
const BINDING_USE: f64 = 0.8;

/// One surface, summed over some nodes.
#[derive(Default)]
struct Sum<'a> {
    shown: SurfaceCost,
    nodes_with_opt_ins: f64,
    unprotected_tracks: f64,
    displaced_share_limit: f64,
    /// The slates and the mean cost of each ranking model.
    models: BTreeMap<&'a str, (f64, f64)>,
}

/// Moves a mean that rests on the weight `all` after `weight` was added to it with this value.
fn add_to_mean(mean: &mut f64, all: f64, value: f64, weight: f64) {
    if weight > 0.0 {
        *mean += (value - *mean) * weight / all;
    }
}

impl<'a> Sum<'a> {
    fn add(&mut self, part: &'a records::SurfaceCost) {
        let shown = &mut self.shown;
        // The node with the most slates is the likeliest to have had one since the limit was changed.
        if part.slates >= shown.slates {
            shown.limit = part.limit;
        }
        shown.slates += part.slates;
        add_to_mean(&mut shown.cost, shown.slates, part.cost, part.slates);
        add_to_mean(&mut shown.opt_in_cost, shown.slates, part.opt_in_cost, part.slates);
        self.unprotected_tracks += part.unprotected_tracks;
        add_to_mean(&mut shown.displaced_share, self.unprotected_tracks, part.displaced_share, part.unprotected_tracks);
        self.displaced_share_limit = self.displaced_share_limit.max(part.displaced_share_limit);
        shown.is_limiting |= part.ceiling > 0.0;
        if part.opt_in_ceiling > 0.0 {
            self.nodes_with_opt_ins += 1.0;
            add_to_mean(&mut shown.opt_in_ceiling, self.nodes_with_opt_ins, part.opt_in_ceiling, 1.0);
        }
        for model in &part.models {
            let (slates, cost) = self.models.entry(&model.model).or_default();
            *slates += model.slates;
            add_to_mean(cost, *slates, model.cost, model.slates);
        }
    }

    /// The setting whose limit promotion has reached, or an empty text.
    fn binding_limit(&self) -> &'static str {
        let used = |value: f64, limit: f64| if limit > 0.0 && limit < 1.0 { value / limit } else { 0.0 };
        let highest_cost = self.models.values().map(|(_, cost)| *cost).fold(self.shown.cost, f64::max);
        let of_cost = used(highest_cost, self.shown.limit);
        let of_share = used(self.shown.displaced_share, self.displaced_share_limit);
        if of_cost.max(of_share) < BINDING_USE {
            ""
        } else if of_share > of_cost {
            "displaced_share_limit"
        } else {
            "listener_cost_limit"
        }
    }

    fn finish(self, surface: &str) -> SurfaceCost {
        let binding_limit = self.binding_limit().to_owned();
        let mut model_costs = BTreeMap::new();
        if self.models.len() > 1 {
            model_costs.extend(self.models.into_iter().map(|(model, (_, cost))| (model.to_owned(), cost)));
        }
        SurfaceCost { surface: surface.into(), model_costs, binding_limit, ..self.shown }
    }
}

/// Adds up what the nodes have measured. The surfaces are sorted by name.
pub(super) fn of_surfaces<'a>(conditions: impl Iterator<Item = &'a Condition>) -> Vec<SurfaceCost> {
    let mut sums: BTreeMap<&str, Sum> = BTreeMap::new();
    for part in conditions.flat_map(|condition| &condition.listener_costs) {
        sums.entry(&part.surface).or_default().add(part);
    }
    sums.into_iter().map(|(surface, sum)| sum.finish(surface)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_that_is_used_up_binds() {
        for (cost, displaced_share, displaced_share_limit, expected) in [
            (0.005, 0.24, 0.25, "displaced_share_limit"),
            (0.0098, 0.21, 0.25, "listener_cost_limit"),
            (0.005, 0.9, 1.0, ""),
            (0.002, 0.1, 0.25, ""),
        ] {
            let shown = SurfaceCost { cost, limit: 0.01, displaced_share, ..SurfaceCost::default() };
            assert_eq!(Sum { shown, displaced_share_limit, ..Sum::default() }.binding_limit(), expected);
        }
    }

    #[test]
    fn each_slate_counts_alike() {
        let part = |surface: &str, slates, cost, limit| records::SurfaceCost {
            surface: surface.into(),
            slates,
            cost,
            limit,
            ceiling: limit,
            opt_in_cost: cost / 2.0,
            opt_in_ceiling: cost,
            unprotected_tracks: 10.0,
            displaced_share: cost,
            displaced_share_limit: limit,
            models: vec![records::ModelCost { model: format!("m{slates}"), slates, cost }],
        };
        let nodes =
            [vec![part("radio", 30.0, 0.5, 0.5), part("mix", 1.0, 0.25, 0.0)], vec![part("radio", 10.0, 0.0, 0.5)]]
                .map(|listener_costs| Condition { listener_costs, ..Condition::default() });
        let surfaces = of_surfaces(nodes.iter());
        let radio = SurfaceCost {
            surface: "radio".into(),
            slates: 40.0,
            cost: 0.375,
            limit: 0.5,
            is_limiting: true,
            opt_in_cost: 0.1875,
            opt_in_ceiling: 0.5,
            displaced_share: 0.25,
            binding_limit: "listener_cost_limit".into(),
            model_costs: [("m10".into(), 0.0), ("m30".into(), 0.5)].into(),
        };
        assert_eq!(surfaces[1], radio);
    }
}
