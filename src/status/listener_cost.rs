//! The listener cost of each surface in the whole cluster.

use std::collections::BTreeMap;

use andante_api::v1::{Remark, SurfaceCost};
use andante_files::value::percent;

use super::Condition;

/// Adds up what the nodes have measured. The surfaces are sorted by name.
pub(super) fn of_surfaces<'a>(conditions: impl Iterator<Item = &'a Condition>) -> Vec<SurfaceCost> {
    let mut sums: BTreeMap<&str, (SurfaceCost, f64)> = BTreeMap::new();
    for part in conditions.flat_map(|condition| &condition.listener_costs) {
        let (sum, nodes_with_opt_ins) = sums.entry(&part.surface).or_default();
        // The node with the most slates is the likeliest to have had one since the limit was changed.
        if part.slates > sum.slates {
            sum.limit = part.limit;
        }
        sum.slates += part.slates;
        sum.cost += (part.cost - sum.cost) * part.slates / sum.slates;
        sum.opt_in_cost += (part.opt_in_cost - sum.opt_in_cost) * part.slates / sum.slates;
        sum.is_limiting |= part.ceiling > 0.0;
        if part.opt_in_ceiling > 0.0 {
            *nodes_with_opt_ins += 1.0;
            sum.opt_in_ceiling += (part.opt_in_ceiling - sum.opt_in_ceiling) / *nodes_with_opt_ins;
        }
    }
    sums.into_iter().map(|(surface, (sum, _))| SurfaceCost { surface: surface.into(), ..sum }).collect()
}

/// Advises a limit for the most costly surface that has none.
pub(super) fn advice(surfaces: &[SurfaceCost]) -> Option<Remark> {
    let unlimited = surfaces.iter().filter(|surface| surface.limit == 0.0);
    let SurfaceCost { surface, cost, .. } = unlimited.max_by(|one, other| one.cost.total_cmp(&other.cost))?;
    Some(Remark {
        text: format!(
            "promotion costs the listeners of {surface} {} of their slates' relevance, and no limit is set",
            percent::<2>(*cost)
        ),
        command: "andante cluster settings --set listener_cost_limit=0.01".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_base::records;

    #[test]
    fn each_slate_counts_alike_and_only_a_surface_without_a_limit_gets_advice() {
        let part = |surface: &str, slates, cost, limit| records::SurfaceCost {
            surface: surface.into(),
            slates,
            cost,
            limit,
            ceiling: limit,
            opt_in_cost: cost / 2.0,
            opt_in_ceiling: cost,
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
        };
        assert_eq!((&surfaces[1], advice(&surfaces[1..])), (&radio, None));
        assert!(advice(&surfaces).is_some_and(|advice| advice.text.contains("listeners of mix 25.00")));
    }
}
