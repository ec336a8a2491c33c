//! No month of an opt-in is missed or doubled. A selected track is in exactly one opt-in part in each month, any other track
//! is in none, and every export says the same for every moment.
//!
//! The oracle keeps its own list of each track's changes. While a change is under way, either answer is right. An export reads
//! one shard after the other, so it may see a track in both shards if a change moves the track meanwhile.

use std::{collections::BTreeMap, sync::Arc};

use andante_api::v1::ExportOptInsResponse;
use andante_campaign::{
    book::Effect,
    proto::{Refusal, Spec, command::Kind},
};

use super::{Found, Oracle};
use crate::{
    clock::{MONTH_END_MS, epoch_ms},
    events::{Applied, ClientEvent, SelectionChanged},
    markers::Markers,
    plan::Plan,
    world::World,
};

/// Exports are compared at this interval. The end of the month is one of these moments.
const STEP_MS: usize = 250;
const LATE_MS: u64 = 5_000;

/// What a change has decided about one track. Its times allow for clocks that differ.
struct Decision {
    is_selected: bool,
    from_next_month: bool,
    earliest_ms: u64,
    latest_ms: u64,
}

pub(super) struct OptIns {
    markers: Arc<Markers>,
    margin_ms: u64,
    /// By owner and track, oldest first. Only one client changes each track.
    decisions: BTreeMap<(String, String), Vec<Decision>>,
    /// The settings of each opt-in part, with the time of its last change.
    opt_in_parts: BTreeMap<u64, (Arc<Spec>, u64)>,
    exports: Vec<ExportOptInsResponse>,
}

impl OptIns {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let margin_ms = plan.settings.skew_margin_ms;
        Self { markers, margin_ms, decisions: BTreeMap::new(), opt_in_parts: BTreeMap::new(), exports: Vec::new() }
    }

    /// Checks that no track is in two opt-in parts, in the first month, the second or the third.
    fn check_once(&self) -> Found {
        for month_ms in [MONTH_END_MS - 1, MONTH_END_MS, u64::MAX] {
            let mut homes = BTreeMap::new();
            for (spec, _) in
                self.opt_in_parts.values().filter(|(_, at_ms)| *at_ms < MONTH_END_MS || month_ms >= MONTH_END_MS)
            {
                let next = spec.next_month().filter(|next| next.from_ms <= month_ms);
                for track in next.map_or(&spec.tracks, |next| &next.tracks) {
                    if let Some(other) = homes.insert((&spec.owner, track), &spec.name) {
                        return Err(format!("at {month_ms}, {track} is in both {other} and {}", spec.name));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Whether a track is selected at this moment, if that is certain.
fn is_selected(decisions: &[Decision], at_ms: u64) -> Option<bool> {
    let mut known = Some(false);
    for &Decision { is_selected, from_next_month, earliest_ms, latest_ms } in decisions {
        // A change for the next month concerns the run's second month only if it was made in the first.
        let made_by_ms = match from_next_month {
            true if at_ms < MONTH_END_MS => continue,
            true => MONTH_END_MS,
            false => at_ms,
        };
        if made_by_ms >= earliest_ms {
            known = (made_by_ms > latest_ms).then_some(is_selected);
        }
    }
    known
}

/// Whether a change that may have begun by this moment was still under way when this export began.
fn has_raced(decisions: &[Decision], export: &ExportOptInsResponse, at_ms: u64) -> bool {
    !export.is_final && decisions.iter().any(|one| one.earliest_ms <= at_ms && export.until_ms <= one.latest_ms)
}

fn check_count(what: &str, (owner, track): &(String, String), count: usize, expected: Option<bool>) -> Found {
    if count <= 1 && expected.is_none_or(|is_selected| count == usize::from(is_selected)) {
        return Ok(());
    }
    Err(format!("{what} has {track} of {owner} {count} times, although its selection is {expected:?}"))
}

impl Oracle for OptIns {
    fn name(&self) -> &'static str {
        "opt-ins"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        if matches!(applied.command.kind, Some(Kind::SetOptInParts(_))) && applied.reply.refusal() == Refusal::Fenced {
            self.markers.hit("opt-in-change-overtaken");
        }
        for effect in &applied.book.last_effects().events {
            let Effect::Changed { key, .. } = effect else { continue };
            let Some(opt_in_part) = applied.book.campaign(*key).filter(|one| one.spec.opt_in.is_some()) else {
                continue;
            };
            if matches!(applied.command.kind, Some(Kind::CloseExpired(_))) {
                let is_late = applied.book.shard_time_ms() > MONTH_END_MS + LATE_MS;
                self.markers.hit(if is_late { "opt-in-renewed-late" } else { "opt-in-renewed" });
            }
            self.opt_in_parts.insert(*key, (opt_in_part.spec.clone(), opt_in_part.updated_ms));
            self.check_once()?;
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::SelectionChanged(SelectionChanged {
                owner,
                selected,
                from_next_month,
                called_ms,
                returned_ms,
            }) => {
                for (track, is_selected) in *selected {
                    self.decisions.entry((owner.to_string(), track.to_string())).or_default().push(Decision {
                        is_selected: *is_selected,
                        from_next_month: *from_next_month,
                        earliest_ms: called_ms - self.margin_ms,
                        latest_ms: returned_ms + self.margin_ms,
                    });
                }
            }
            ClientEvent::OptInsExported(export) => self.exports.push((*export).clone()),
            _ => {}
        }
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn audit(&mut self, world: &World) -> Found {
        let now_ms = epoch_ms() + world.now_ms();
        for (id @ (owner, track), decisions) in &self.decisions {
            let promotes =
                |spec: &&Arc<Spec>| spec.owner == *owner && spec.tracks.contains(track) && spec.end_ms > now_ms;
            let count = self.opt_in_parts.values().map(|(spec, _)| spec).filter(promotes).count();
            check_count("in the end, the cluster", id, count, is_selected(decisions, now_ms))?;
            for export in &self.exports {
                let own = export.records.iter().filter(|record| (&record.owner, &record.track_id) == (owner, track));
                let spans: Vec<_> = own.map(|record| record.from_ms..record.until_ms).collect();
                for at_ms in (epoch_ms()..export.until_ms).step_by(STEP_MS) {
                    let count = spans.iter().filter(|span| span.contains(&at_ms)).count();
                    if count == 2 && has_raced(decisions, export, at_ms) {
                        continue;
                    }
                    check_count("an export", id, count, is_selected(decisions, at_ms))
                        .map_err(|what| format!("{what} at {at_ms}; its times are {spans:?}"))?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_export_during_a_change_may_have_a_track_twice() {
        let change = [Decision { is_selected: true, from_next_month: false, earliest_ms: 100, latest_ms: 200 }];
        let export = |until_ms: u64, is_final: bool| ExportOptInsResponse { until_ms, is_final, ..Default::default() };
        assert!(has_raced(&change, &export(150, false), 120));
        assert!(!has_raced(&change, &export(150, false), 99), "the change had not begun at that moment");
        assert!(!has_raced(&change, &export(201, false), 120), "the change had ended before the export");
        assert!(!has_raced(&change, &export(150, true), 120));
    }
}
