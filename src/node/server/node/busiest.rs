//! Says which campaigns and owners cause a shard's work.

use std::{cmp::Reverse, collections::BTreeMap};

use andante_actor::shard::{Role, Shard};

const NAMED_MAX: usize = 5;

/// One sentence about the campaigns and one about the owners. There are none unless this node leads the shard and has worked.
pub(super) fn describe(shard: &Shard) -> Vec<String> {
    let mut campaigns = BTreeMap::new();
    let mut owners: BTreeMap<Box<str>, u64> = BTreeMap::new();
    for (key, work) in shard.work.recent() {
        let Some(cell) = shard.cell(key) else { continue };
        let view = cell.view();
        campaigns.insert(view.settings.name.clone(), u64::from(work));
        *owners.entry(view.settings.owner.clone()).or_default() += u64::from(work);
    }
    if shard.role() != Role::Leading || campaigns.is_empty() {
        return Vec::new();
    }
    vec![
        format!(
            "its busiest campaigns, by their shares of its recent outcomes and pacing steps, are {}",
            shares(campaigns)
        ),
        format!("its busiest owners are {}", shares(owners)),
    ]
}

fn shares(work: BTreeMap<Box<str>, u64>) -> String {
    let total: u64 = work.values().sum();
    let mut ranked = Vec::from_iter(work);
    ranked.sort_by_key(|(_, work)| Reverse(*work));
    let share = |(name, work): &(Box<str>, u64)| format!("{name:?} ({:.0} %)", 100.0 * *work as f64 / total as f64);
    Vec::from_iter(ranked.iter().take(NAMED_MAX).map(share)).join(", ")
}
