//! Fits the campaigns of a sheet to the time of a recording.
//!
//! Each campaign is fitted by itself, so that none changes another's flight. It plays the part of its flight that the
//! requests cover, with that part of its budget.

use std::collections::{HashMap, HashSet};

use andante_api::v1::CampaignSpec;
use andante_base::words::counted;
use andante_campaign::{markets::served_as, proto::Spec};
use andante_rules::review::stored_settings;
use xxhash_rust::xxh3::xxh3_64;

use super::{NO_MARKET, Recording, WHOLE_DAY_FROM_MS, cell::without_decimals};
use crate::{
    chance::uniform,
    market::{DAY_MS, FLIGHT_MIN_MS},
};

/// The most campaigns of a sheet. Each has a cell on every simulated node.
pub const SHEET_CAMPAIGNS_MAX: usize = 20_000;

impl Recording {
    /// Adds the campaigns of a sheet, each with its line. A campaign without a start begins at `now_ms`. Returns notes on
    /// the settings that the market cannot follow.
    ///
    /// # Errors
    /// The line and the field that a cluster would refuse, or that no campaign is left to play.
    pub fn add_campaigns(&mut self, sheet: Vec<(u64, CampaignSpec)>, now_ms: u64) -> Result<Vec<String>, String> {
        let mut too_small = Vec::new();
        for mut spec in validated(sheet, now_ms)? {
            let is_moved = self.align(&mut spec);
            let plays = spec.budget_micros / spec.price_micros;
            if !cut(&mut spec, self.span_ms(), self.period_ms) {
                too_small.push(spec.name);
                continue;
            }
            self.has_cut_budgets |= (spec.budget_micros / spec.price_micros) * 10 < plays * 9;
            if is_moved {
                self.moved.insert(spec.name.clone());
            }
            self.campaigns.push(spec);
        }
        if self.campaigns.is_empty() {
            let remedy = if self.period_ms < WHOLE_DAY_FROM_MS {
                "The requests cover less than a day, so they get only that part of a day's budget. A single daily batch \
                 looks the same. Replay whole days, or the batches of at least two days"
            } else {
                "Replay a longer time"
            };
            return Err(format!("no budget pays for a play in the time of the requests. {remedy}"));
        }
        let small =
            note("campaigns that are left out, because their part of the budget is less than a play", &too_small);
        Ok(small.into_iter().chain(self.fit_targets()).collect())
    }

    /// Puts a flight on the recording's clock. One that does not overlap the requests is moved to the first of them.
    /// Returns whether it was moved.
    fn align(&self, spec: &mut Spec) -> bool {
        let [start_ms, end_ms] = self.span_ms();
        let length_ms = spec.end_ms - spec.start_ms;
        let own_ms = spec.start_ms + self.shift_ms;
        let overlaps = own_ms < end_ms && start_ms < own_ms + length_ms;
        spec.start_ms = if overlaps { own_ms } else { start_ms };
        spec.end_ms = spec.start_ms + length_ms;
        !overlaps
    }

    /// Drops the campaigns' markets if no request has one. Returns notes on the targets that the requests lack.
    fn fit_targets(&mut self) -> Vec<String> {
        let has_markets = self.requests.iter().any(|request| request.market != NO_MARKET);
        let markets = HashSet::<_>::from_iter(self.requests.iter().map(|request| served_as(request.market)));
        let is_asked = |code: &String| code.as_bytes().try_into().is_ok_and(|code| markets.contains(&served_as(code)));
        let mut names: [Vec<String>; 4] = Default::default();
        for spec in &mut self.campaigns {
            let has_surface = spec.surfaces.iter().any(|surface| self.surfaces.numbers.contains_key(surface));
            let applies = [
                !has_markets && !std::mem::take(&mut spec.markets).is_empty(),
                !spec.tracks.iter().any(|track| self.tracks.numbers.contains_key(track)),
                !spec.surfaces.is_empty() && !has_surface,
                !spec.markets.is_empty() && !spec.markets.iter().any(is_asked),
            ];
            for (names, applies) in names.iter_mut().zip(applies) {
                names.extend(applies.then(|| spec.name.clone()));
            }
        }
        let kinds = [
            "campaigns that run in all markets, because no request has a column market",
            &format!("campaigns whose tracks are in no request, where ids look like {:?}", self.tracks.list[0]),
            "campaigns whose surfaces are in no request",
            "campaigns whose markets are in no request",
        ];
        kinds.iter().zip(&names).filter_map(|(kind, names)| note(kind, names)).collect()
    }

    /// The sentences on the campaigns whose dates were moved, if there are any.
    pub fn moved_note(&self) -> Option<String> {
        let first = self.moved.first()?;
        let all = counted(self.campaigns.len() as u64, "campaign");
        Some(format!(
            "The dates of {} of {all}, such as {first}, do not overlap the requests. Each of them was moved to start with the \
             first request, and keeps its length. Remove those from the sheet that would not run at the same time.",
            self.moved.len()
        ))
    }
}

fn note(kind: &str, names: &[String]) -> Option<String> {
    names.first().map(|first| format!("{kind}: {}, such as {first}", names.len()))
}

/// The settings that a cluster would store. As in an import, a campaign may come again with the same settings.
fn validated(sheet: Vec<(u64, CampaignSpec)>, now_ms: u64) -> Result<Vec<Spec>, String> {
    if !(1..=SHEET_CAMPAIGNS_MAX).contains(&sheet.len()) {
        return Err(format!("the file must have from 1 to {SHEET_CAMPAIGNS_MAX} campaigns"));
    }
    let mut specs = Vec::new();
    let mut positions = HashMap::new();
    for (line, mut given) in sheet {
        given.track_ids.iter_mut().for_each(|id| id.truncate(without_decimals(id).len()));
        // The flight may be over by now.
        let created_ms = if given.start_ms > 0 { given.start_ms } else { now_ms };
        let spec = stored_settings(&given, created_ms).map_err(|violations| {
            let each = violations.iter().map(|violation| {
                format!("line {line}, {}: {}", violation.field.trim_start_matches("spec."), violation.description)
            });
            each.collect::<Vec<_>>().join("\n")
        })?;
        let position = *positions.entry(spec.name.clone()).or_insert(specs.len());
        if position == specs.len() {
            specs.push(spec);
        } else if specs[position] != spec {
            return Err(format!("line {line}, name: {:?} is in the file more than once", spec.name));
        }
    }
    Ok(specs)
}

/// Cuts a flight to the span of the requests, and its budget to the period that they earn. Returns whether that part of the
/// budget pays for a play.
fn cut(spec: &mut Spec, [start_ms, end_ms]: [u64; 2], period_ms: u64) -> bool {
    let whole_ms = spec.end_ms - spec.start_ms;
    spec.start_ms = spec.start_ms.max(start_ms);
    let part_ms = spec.end_ms.min(start_ms + period_ms) - spec.start_ms;
    spec.end_ms = spec.end_ms.min(end_ms).max(spec.start_ms + FLIGHT_MIN_MS);
    // Fractions of a play are rounded by chance, so that many small budgets keep their sum.
    let chance = uniform(xxh3_64(spec.name.as_bytes()), 0, 0);
    let part_of =
        |micros: u64, share: f64| ((micros / spec.price_micros) as f64 * share + chance) as u64 * spec.price_micros;
    let budget_micros = part_of(spec.budget_micros, part_ms as f64 / whole_ms as f64);
    if spec.daily_cap_micros > 0 {
        let cap_micros = part_of(spec.daily_cap_micros, (part_ms as f64 / whole_ms.min(DAY_MS) as f64).min(1.0));
        spec.daily_cap_micros = cap_micros.min(budget_micros).max(spec.price_micros);
    }
    spec.budget_micros = budget_micros;
    budget_micros > 0
}
