//! What a pacer has learned, as bytes for the campaign's next owner.

use prost::Message;

use super::{
    BillableShare, ClaimedShare, Contests, Means, Pacer, SilenceWatch,
    ratios::{self, Bin, Ratios},
};
use crate::{
    explain::Hindrances,
    opt_in::Uptake,
    proto::PacingEstimates,
    traffic::{HOURS, Parts, Ratio, Rhythm, SeenHour, Traffic},
};

/// Version of the meaning of the fields.
const VERSION: u32 = 3;

/// It has a value for each hour of the week and each bin of ratios.
const SPELLED_OUT: u32 = 2;

/// The same, but relevance was as callers gave it, on scales of their own.
const RAW_RELEVANCE: u32 = 1;

pub(super) fn encode(pacer: &Pacer) -> Vec<u8> {
    let traffic = pacer.traffic.parts();
    let (billed, known) = pacer.share.counts();
    let ratios = pacer.ratios.parts();
    let estimates = PacingEstimates {
        version: VERSION,
        opportunities: pacer.means.count,
        value_sum: pacer.means.value_sum,
        price_sum_micros: pacer.means.price_sum_micros,
        billed,
        known,
        level_count: traffic.level.count,
        level_mass_ms: traffic.level.mass,
        hours: traffic.hours.iter().map(|hour| hour.hour).collect(),
        seen: traffic.hours.iter().map(|hour| hour.seen).collect(),
        exposure_ms: traffic.hours.iter().map(|hour| hour.exposure_ms).collect(),
        ratio_from: ratios.from,
        ratio_first: ratios.first as u32,
        ratio_micros: ratios.bins.iter().map(|bin| bin.micros).collect(),
        ratio_places: ratios.bins.iter().map(|bin| bin.places).collect(),
        ratio_count: ratios.count,
        won: pacer.contests.won,
        accepted: pacer.contests.accepted,
        gaps: pacer.gaps.count,
        gaps_logarithms: pacer.gaps.mass,
        last_seen_ms: pacer.last_seen_ms,
        offered: pacer.claims.offered,
        claimed: pacer.claims.claimed,
        opt_in_takes: pacer.uptake.takes,
        floor_due: pacer.uptake.due,
        floor_deficit: pacer.uptake.deficit,
        spared: pacer.protection.spared,
        rhythm: Some(traffic.rhythm.stored()),
        past: Some(pacer.silence.past().clone()),
        ..PacingEstimates::default()
    };
    pacer.hindrances.store(estimates).encode_to_vec()
}

/// The same estimates as feature level 2 stored them.
#[cfg(test)]
pub(super) fn spell_out(bytes: &[u8]) -> Vec<u8> {
    const BINS: usize = 160;
    let Ok(mut stored) = PacingEstimates::decode(bytes) else { return bytes.into() };
    if stored.version != VERSION {
        return bytes.into();
    }
    let hours = std::mem::take(&mut stored.hours);
    for values in [&mut stored.seen, &mut stored.exposure_ms] {
        let mut all = vec![0.0; HOURS];
        for (hour, value) in hours.iter().zip(&*values) {
            all.get_mut(usize::from(*hour)).into_iter().for_each(|of_hour| *of_hour = *value);
        }
        *values = all;
    }
    let first = std::mem::take(&mut stored.ratio_first) as usize;
    for values in [&mut stored.ratio_micros, &mut stored.ratio_places].into_iter().filter(|values| !values.is_empty()) {
        values.splice(..0, std::iter::repeat_n(0.0, first));
        values.resize(BINS, 0.0);
    }
    PacingEstimates { version: SPELLED_OUT, ..stored }.encode_to_vec()
}

/// Each group of fields is used only if it is plausible: damaged or newer bytes can't upset pacing.
pub(super) fn decode(pacer: &mut Pacer, bytes: &[u8]) {
    let Ok(mut stored) = PacingEstimates::decode(bytes) else { return };
    if ![RAW_RELEVANCE, SPELLED_OUT, VERSION].contains(&stored.version) {
        return;
    }
    if stored.version != VERSION {
        stored.hours = (0..HOURS as u8).collect();
    }
    let sound = |values: &[f64]| values.iter().all(|v| v.is_finite() && *v >= 0.0);
    let means = [stored.opportunities, stored.value_sum, stored.price_sum_micros];
    if stored.version != RAW_RELEVANCE && sound(&means) && stored.opportunities > 0.0 {
        let [count, value_sum, price_sum_micros] = means;
        pacer.means = Means { count, value_sum, price_sum_micros };
    }
    if let Some(ratios) = bins(&stored).and_then(Ratios::restore) {
        pacer.ratios = ratios;
    }
    if sound(&[stored.won, stored.accepted]) && stored.won <= stored.accepted {
        pacer.contests = Contests { won: stored.won, accepted: stored.accepted };
    }
    if sound(&[stored.offered, stored.claimed]) {
        pacer.claims = ClaimedShare { offered: stored.offered, claimed: stored.claimed };
    }
    if sound(&[stored.gaps, stored.gaps_logarithms]) {
        pacer.gaps = Ratio { count: stored.gaps, mass: stored.gaps_logarithms };
        pacer.last_seen_ms = stored.last_seen_ms;
    }
    let PacingEstimates { opt_in_takes: takes, floor_due: due, floor_deficit: deficit, .. } = stored;
    if sound(&[takes, due, deficit.abs()].map(f64::from)) {
        pacer.uptake = Uptake { takes, due, deficit, at_ms: stored.last_seen_ms };
    }
    pacer.protection.spared = stored.spared.min(u64::MAX / 2);
    pacer.hindrances = Hindrances::restore(&stored);
    pacer.share = BillableShare::restore(pacer.settings.expected_billable_share, stored.billed, stored.known);
    let level = Ratio { count: stored.level_count, mass: stored.level_mass_ms };
    pacer.silence = SilenceWatch::restore(stored.past.take().unwrap_or_default());
    let rhythm = Rhythm::restore(stored.rhythm.take().unwrap_or_default());
    let parts = Parts { level, hours: hours(&stored).unwrap_or_default(), rhythm, last_ms: pacer.last_seen_ms };
    let shape = pacer.traffic.prior().clone();
    pacer.traffic = Traffic::restore(shape, pacer.settings.flight_ms(), &parts);
}

/// The bins without those at both ends that are empty; `None` if their parts don't fit together.
fn bins(stored: &PacingEstimates) -> Option<ratios::Parts> {
    let PacingEstimates { ratio_from, ratio_first, ratio_micros, ratio_places, ratio_count, .. } = stored;
    let used = |micros: &f32| *micros > 0.0;
    let from = ratio_micros.iter().position(used)?;
    let last = ratio_micros.iter().rposition(used)?;
    let places = ratio_places.get(from..=last).filter(|_| ratio_places.len() == ratio_micros.len())?;
    let bins = ratio_micros[from..=last].iter().zip(places);
    Some(ratios::Parts {
        from: *ratio_from,
        first: (*ratio_first as usize).checked_add(from)?,
        bins: bins.map(|(micros, places)| Bin { micros: *micros, places: *places }).collect(),
        count: *ratio_count,
    })
}

/// The hours that were observed; `None` if their parts don't fit together.
fn hours(stored: &PacingEstimates) -> Option<Vec<SeenHour>> {
    let PacingEstimates { hours, seen, exposure_ms, .. } = stored;
    if [seen.len(), exposure_ms.len()] != [hours.len(); 2] {
        return None;
    }
    let all = hours.iter().zip(seen).zip(exposure_ms);
    let observed =
        all.map(|((hour, seen), exposure_ms)| SeenHour { hour: *hour, seen: *seen, exposure_ms: *exposure_ms });
    Some(observed.filter(|hour| hour.exposure_ms != 0.0).collect())
}
