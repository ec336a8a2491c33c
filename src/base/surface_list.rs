//! The directory's list of surfaces, which says what the number in a token or a quote means.
//!
//! The list has 1,024 slots. When all are taken, a new surface gets the slot of an unused one, with another number. The
//! old number then has no name, so its late plays belong to an unknown surface. Histories store names, so they are not
//! affected.
//!
//! A slot has 63 numbers and is given away at most every other day. A number therefore returns after four months at the
//! earliest, when none of its tokens can bill any more. Only a row of the feed can be that old, so the feed also compares
//! the row's day.

use std::sync::Arc;

use andante_campaign::limits::SURFACES_MAX;
use andante_cluster::directory::Directory;
use parking_lot::Mutex;
use prost::Message as _;

use crate::records::SurfaceList;

/// The name of the directory's setting.
pub const SETTING: &str = "surfaces";
/// The most surfaces with a number. Callers have a few dozen, and this many fit into one setting.
pub const SLOTS: usize = 1_024;
/// The numbers of one slot. Those of all slots fit into the two bytes of a token.
const NUMBERS_PER_SLOT: u32 = 63;
/// A surface keeps its slot for this many days after its last request, which is longer than any late window.
const KEPT_DAYS: u32 = 40;
/// The same for a surface that was used only briefly, as happens when a caller puts an id into the name.
const BRIEF_KEPT_DAYS: u32 = 2;

/// The day of a time, counted from 1970 in UTC.
pub fn day(at_ms: u64) -> u32 {
    (at_ms / 86_400_000) as u32
}

/// The list that the directory has.
pub fn names(directory: &Directory) -> SurfaceList {
    let stored = directory.settings.get(SETTING).map(|setting| SurfaceList::decode(&*setting.value));
    stored.and_then(Result::ok).unwrap_or_default()
}

impl SurfaceList {
    /// The name for the number in a token that can still bill.
    pub fn name(&self, number: u32) -> Option<&str> {
        self.slot_of(number).map(|slot| self.names[slot].as_str())
    }

    /// The name that a number had at this time, if it still has it.
    pub fn name_at(&self, number: u32, at_ms: u64) -> Option<&str> {
        // One day covers the differences between clocks.
        let is_current = |slot: &usize| self.turn(*slot) == 0 || self.first_days.get(*slot) <= Some(&(day(at_ms) + 1));
        self.slot_of(number).filter(is_current).map(|slot| self.names[slot].as_str())
    }

    /// Each name with its number, and the last day on which it is known to have been used.
    pub fn entries(&self) -> impl Iterator<Item = (&str, u16, u32)> {
        let last_day = |slot: usize| self.last_days.get(slot).copied().unwrap_or(0);
        self.names.iter().enumerate().map(move |(slot, name)| (name.as_str(), self.number(slot), last_day(slot)))
    }

    /// The number of slots that a new surface cannot have on this day.
    pub fn taken(&self, today: u32) -> usize {
        (0..self.names.len()).filter(|slot| self.free_from_day(*slot) > today).count()
    }

    /// The surfaces that are offered to people as choices, sorted by name. The oldest ones win, because a caller that puts
    /// an id into the name makes many new ones.
    pub fn in_use(&self, today: u32) -> Vec<String> {
        let mut slots: Vec<usize> = (0..self.names.len()).filter(|slot| self.free_from_day(*slot) > today).collect();
        slots.sort_by_key(|slot| self.first_days.get(*slot).copied());
        let mut names: Vec<String> = slots.iter().take(SURFACES_MAX).map(|slot| self.names[*slot].clone()).collect();
        names.sort_unstable();
        names
    }

    /// Records that these surfaces are in use, and gives slots to the new ones while there is room. Without `today`, it
    /// records no days and replaces no name, which is safe for a node with a wrong clock.
    pub fn enter(&mut self, names: &[String], today: Option<u32>) {
        let (known, new): (Vec<_>, Vec<_>) = names.iter().partition(|name| self.names.contains(name));
        for name in known.into_iter().chain(new) {
            let mut slot = self.names.iter().position(|other| other == name);
            if slot.is_none() && self.names.len() < SLOTS {
                slot = Some(self.names.len());
                self.names.push(name.clone());
            }
            let Some(today) = today else { continue };
            self.turns.resize(self.names.len(), 0);
            self.first_days.resize(self.names.len(), today);
            self.last_days.resize(self.names.len(), today);
            if let Some(slot) = slot.or_else(|| self.replace_unused(name, today)) {
                self.last_days[slot] = self.last_days[slot].max(today);
            }
        }
    }

    /// Gives the slot that has been free for the longest time to this name.
    fn replace_unused(&mut self, name: &str, today: u32) -> Option<usize> {
        let (from_day, slot) = (0..self.names.len()).map(|slot| (self.free_from_day(slot), slot)).min()?;
        if from_day > today {
            return None;
        }
        (self.names[slot], self.first_days[slot]) = (name.to_owned(), today);
        self.turns[slot] += 1;
        Some(slot)
    }

    fn free_from_day(&self, slot: usize) -> u32 {
        let Some((first, last)) = self.first_days.get(slot).zip(self.last_days.get(slot)) else { return u32::MAX };
        last + if *last <= first + 1 { BRIEF_KEPT_DAYS } else { KEPT_DAYS }
    }

    fn slot_of(&self, number: u32) -> Option<usize> {
        let slot = (number as usize).checked_sub(1)? % SLOTS;
        (slot < self.names.len() && u32::from(self.number(slot)) == number).then_some(slot)
    }

    fn number(&self, slot: usize) -> u16 {
        ((self.turn(slot) % NUMBERS_PER_SLOT) as usize * SLOTS + slot + 1) as u16
    }

    fn turn(&self, slot: usize) -> u32 {
        self.turns.get(slot).copied().unwrap_or(0)
    }
}

/// Keeps the result of [`names`] until the setting changes.
#[derive(Default)]
pub struct CachedNames(Mutex<(u64, Arc<SurfaceList>)>);

impl CachedNames {
    /// The directory's list. It is decoded again only after a change.
    pub fn get(&self, directory: &Directory) -> Arc<SurfaceList> {
        let revision = directory.settings.get(SETTING).map_or(0, |setting| setting.revision);
        let mut cached = self.0.lock();
        if cached.0 != revision {
            *cached = (revision, names(directory).into());
        }
        cached.1.clone()
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::limits::{LATE_WINDOW_MAX_MS, SURFACE_BYTES_MAX};
    use andante_cluster::directory::MAX_SETTING_BYTES;

    use super::*;

    const DAY: u32 = 20_000;

    /// A full list without days. The name in each slot is the slot's position.
    fn full() -> SurfaceList {
        let mut list = SurfaceList::default();
        list.enter(&Vec::from_iter((0..=SLOTS).map(|slot| slot.to_string())), None);
        list
    }

    fn enter(list: &mut SurfaceList, name: &str, day: u32) -> Option<u32> {
        list.enter(&[name.into()], Some(day));
        list.entries().find(|(other, ..)| *other == name).map(|(_, number, _)| number.into())
    }

    #[test]
    fn without_a_trusted_clock_names_are_only_appended() {
        let mut list = SurfaceList::default();
        list.enter(&["radio", "mix", "radio"].map(String::from), None);
        assert_eq!(list, SurfaceList { names: vec!["radio".into(), "mix".into()], ..SurfaceList::default() });
        assert_eq!([0, 1, 2, 3].map(|number| list.name(number)), [None, Some("radio"), Some("mix"), None]);
        assert_eq!((full().names.len(), full().taken(DAY)), (SLOTS, SLOTS));
    }

    #[test]
    fn the_oldest_surfaces_in_use_are_offered() {
        let mut list = SurfaceList::default();
        for (name, day) in [("typo", DAY), ("radio", DAY), ("radio", DAY + 5), ("mix", DAY + 5)] {
            enter(&mut list, name, day);
        }
        assert_eq!(list.in_use(DAY + 6), ["mix", "radio"]);
        list.enter(&Vec::from_iter((0..100).map(|id| format!("a{id}"))), Some(DAY + 6));
        assert_eq!(list.in_use(DAY + 6)[SURFACES_MAX - 2..], ["mix", "radio"]);
    }

    #[test]
    fn a_briefly_used_surface_gives_way_after_two_days_and_a_real_one_after_its_late_window() {
        let mut list = full();
        assert_eq!([DAY, DAY + 1].map(|day| enter(&mut list, "car", day)), [None; 2]);
        list.enter(&["car", "0"].map(String::from), Some(DAY + 2));
        assert_eq!([1, 2, 1_026].map(|number| list.name(number)), [Some("0"), None, Some("car")]);
        assert_eq!([2, 4, 41, 42].map(|days| list.taken(DAY + days)), [2, 1, 1, 0]);
        assert!(KEPT_DAYS > day(LATE_WINDOW_MAX_MS) + 1);
    }

    #[test]
    fn a_number_never_shows_the_name_of_another_surface_even_if_new_names_come_every_day() {
        let mut list = full();
        enter(&mut list, "0", DAY);
        list.last_days[1..].fill(2 * DAY);
        let mut given: Vec<(u32, String, u32)> = Vec::new();
        for today in DAY..DAY + 300 {
            let name = format!("on-{today}");
            given.extend(enter(&mut list, &name, today).map(|number| (number, name, today)));
            for (number, name, on_day) in &given {
                let can_bill = today <= on_day + KEPT_DAYS;
                assert!(!can_bill || list.name(*number).is_none_or(|shown| shown == name));
                let last_row_ms = u64::from(today.min(on_day + KEPT_DAYS)) * 86_400_000;
                assert!(list.name_at(*number, last_row_ms).is_none_or(|shown| shown == name));
            }
        }
        let (number, name, on_day) = given.last().unwrap();
        assert_eq!((given.len(), list.name_at(*number, u64::from(*on_day) * 86_400_000)), (149, Some(name.as_str())));
    }

    #[test]
    fn a_full_list_fits_into_a_setting() {
        let names = vec!["n".repeat(SURFACE_BYTES_MAX); SLOTS];
        let most = vec![u32::MAX; SLOTS];
        let list = SurfaceList { names, turns: most.clone(), first_days: most.clone(), last_days: most };
        assert!(list.encoded_len() <= MAX_SETTING_BYTES);
    }
}
