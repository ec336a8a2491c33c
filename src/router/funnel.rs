//! This node's counts of the steps from a request to a billed play, by surface.
//!
//! Calls add to a small table, which the node's sampler empties once a second into the recent counts. The first few calls
//! of each second that lose something at a step also leave their [`Cause`].

mod cause;

use std::collections::{BTreeMap, VecDeque};

use andante_base::{
    funnel::{STEPS, Step, StepCounts, UNKNOWN_SURFACE, WINDOW_MS},
    records::{SurfaceFunnel, SurfaceList},
};
use parking_lot::Mutex;

pub use self::cause::Cause;

/// Further surfaces count as unknown. A caller that puts an id into the name could otherwise fill the memory.
const SURFACES_MAX: usize = 64;
/// The causes that are kept for each step of a surface.
const CAUSES_KEPT: usize = 15;
/// The window moves on in parts of this length.
const PART_MS: u64 = 10_000;

/// How a call names its surface.
#[derive(Debug, Clone, Copy)]
pub enum Surface<'a> {
    /// A valid name and its hash, from a request.
    Named(&'a str, u64),
    /// The number in a quote or a token. It is 0 if the surface is not known.
    Numbered(u16),
}

impl Surface<'_> {
    /// A surface that is invalid or not known.
    pub const UNKNOWN: Self = Self::Numbered(0);
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Hash(u64),
    Number(u16),
}

/// What has been counted for one surface since the latest sample.
#[derive(Default)]
struct Tally {
    /// It is empty for a surface that has a number.
    name: String,
    counts: StepCounts,
    causes: [Vec<Cause>; STEPS],
}

/// What has been counted for one surface in the window.
#[derive(Default)]
struct Recent {
    /// The counts of each part that has any, with the part's number. The oldest is first.
    parts: VecDeque<(u64, StepCounts)>,
    causes: [VecDeque<Cause>; STEPS],
}

/// The funnels of one node.
#[derive(Default)]
pub struct Funnels {
    tallies: Mutex<BTreeMap<Key, Tally>>,
    recent: Mutex<BTreeMap<String, Recent>>,
}

impl Funnels {
    /// Counts a call that has lost nothing.
    pub fn count(&self, surface: Surface<'_>, counts: StepCounts) {
        self.with_tally(surface, |tally| tally.counts += counts);
    }

    /// Counts a call that has not reached the step `missed`. `cause` is called only if the call is sampled.
    pub fn count_loss(&self, surface: Surface<'_>, counts: StepCounts, missed: Step, cause: impl FnOnce() -> Cause) {
        let is_sampled = self.with_tally(surface, |tally| {
            tally.counts += counts;
            tally.causes[missed as usize].len() < CAUSES_KEPT
        });
        if is_sampled {
            let cause = cause();
            self.with_tally(surface, |tally| tally.causes[missed as usize].push(cause));
        }
    }

    fn with_tally<T>(&self, surface: Surface<'_>, change: impl FnOnce(&mut Tally) -> T) -> T {
        let mut tallies = self.tallies.lock();
        let (key, name) = match surface {
            Surface::Named(name, hash) => (Key::Hash(hash), name),
            Surface::Numbered(number) => (Key::Number(number), ""),
        };
        // A surface can have one tally for its name and one for its number.
        if tallies.len() >= 2 * SURFACES_MAX && !tallies.contains_key(&key) {
            return change(tallies.entry(Key::Number(0)).or_default());
        }
        change(tallies.entry(key).or_insert_with(|| Tally { name: name.to_owned(), ..Tally::default() }))
    }

    /// Moves the window on, and returns the funnel of each surface that has had traffic in it. `uptime_ms` never falls.
    pub fn sample(&self, names: &SurfaceList, uptime_ms: u64) -> Vec<SurfaceFunnel> {
        let part = uptime_ms / PART_MS;
        let tallies = std::mem::take(&mut *self.tallies.lock());
        let mut recent = self.recent.lock();
        recent.retain(|_, surface| {
            surface.parts.retain(|(number, _)| part - number < WINDOW_MS / PART_MS);
            !surface.parts.is_empty()
        });
        for (key, tally) in tallies {
            let name = match key {
                Key::Hash(_) => Some(tally.name.as_str()),
                Key::Number(number) => names.name(number.into()),
            };
            let name = name.filter(|name| recent.len() < SURFACES_MAX || recent.contains_key(*name));
            let surface = recent.entry(name.unwrap_or(UNKNOWN_SURFACE).to_owned()).or_default();
            surface.add(part, tally);
        }
        recent.iter().map(|(name, surface)| surface.to_record(name)).collect()
    }
}

impl Recent {
    fn add(&mut self, part: u64, tally: Tally) {
        match self.parts.back_mut() {
            Some((number, counts)) if *number == part => *counts += tally.counts,
            _ => self.parts.push_back((part, tally.counts)),
        }
        for (kept, new) in self.causes.iter_mut().zip(tally.causes) {
            kept.extend(new);
            kept.drain(..kept.len().saturating_sub(CAUSES_KEPT));
        }
    }

    fn to_record(&self, name: &str) -> SurfaceFunnel {
        let mut sum = StepCounts::default();
        for (_, counts) in &self.parts {
            sum += *counts;
        }
        let causes = self.causes.each_ref().map(cause::commonest);
        SurfaceFunnel {
            surface: name.to_owned(),
            counts: sum.0.to_vec(),
            causes: causes.iter().map(|cause| cause.map(Cause::text).unwrap_or_default()).collect(),
            campaigns_rest: matches!(causes[Step::Placements as usize], Some(Cause::Resting(_))),
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::token::surface_hash;

    use super::*;

    fn named(name: &str) -> Surface<'_> {
        Surface::Named(name, surface_hash(name))
    }

    #[test]
    fn requests_and_reports_meet_under_their_surfaces_name_and_leave_with_the_window() {
        let names = SurfaceList { names: vec!["radio".into()], ..SurfaceList::default() };
        let funnels = Funnels::default();
        funnels.count(named("radio"), StepCounts::of([(Step::Requests, 1)]));
        funnels.sample(&names, 0);
        for length_ms in [5, 187, 200] {
            let reported = StepCounts::of([(Step::Reports, 1)]);
            funnels.count_loss(Surface::Numbered(1), reported, Step::Billed, || Cause::ShortPlay(length_ms));
        }
        let [radio] = &funnels.sample(&names, 4 * PART_MS)[..] else { panic!("there is not exactly one surface") };
        assert_eq!((&*radio.surface, &*radio.counts), ("radio", &[1, 0, 0, 0, 3, 0, 0, 0, 0][..]));
        assert!(radio.causes[Step::Billed as usize].contains("187 ms"), "{radio:?}");
        assert_eq!(funnels.sample(&names, 4 * PART_MS + WINDOW_MS), []);
    }

    #[test]
    fn a_flood_of_surfaces_takes_bounded_room_and_loses_no_count() {
        let funnels = Funnels::default();
        let mut causes = 0;
        for number in 0..10_000 {
            funnels.count_loss(
                named(&format!("s{number}")),
                StepCounts::of([(Step::Requests, 1)]),
                Step::Valid,
                || {
                    causes += 1;
                    Cause::Relevance(-1.0)
                },
            );
        }
        let sampled = funnels.sample(&SurfaceList::default(), 0);
        assert!(sampled.len() <= SURFACES_MAX + 1 && causes < 200, "{} surfaces, {causes} causes", sampled.len());
        assert_eq!(sampled.iter().map(|funnel| funnel.counts[0]).sum::<u64>(), 10_000);
    }
}
