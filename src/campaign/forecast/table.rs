//! The rows of a node. A full table gives the places of rare tracks to others.

use std::collections::HashMap;

use super::row::{Ageing, Row};
use crate::key_hash::KeyState;

/// The table grows and is saved in this many parts, so that neither delays a request for long.
pub const PARTS: usize = 256;
/// The rows among which a new one looks for the rarest.
const WAYS: usize = 4;

pub(super) struct Table {
    parts: Vec<Part>,
    part_rows_max: usize,
    row_count: usize,
}

#[derive(Default)]
struct Part {
    places: HashMap<u64, u32, KeyState>,
    rows: Vec<Row>,
    /// Where the next search for a rare row begins.
    hand: usize,
}

fn part_of(key: u64) -> usize {
    (key >> 56) as usize % PARTS
}

impl Table {
    pub(super) fn new(rows_max: usize) -> Self {
        Self {
            parts: (0..PARTS).map(|_| Part::default()).collect(),
            part_rows_max: rows_max.div_ceil(PARTS),
            row_count: 0,
        }
    }

    pub(super) fn part(&self, number: usize) -> &[Row] {
        &self.parts[number].rows
    }

    pub(super) fn row_count(&self) -> usize {
        self.row_count
    }

    pub(super) fn rows_max(&self) -> usize {
        self.part_rows_max * PARTS
    }

    pub(super) fn get(&self, key: u64) -> Option<&Row> {
        let part = &self.parts[part_of(key)];
        part.places.get(&key).map(|place| &part.rows[*place as usize])
    }

    /// The up-to-date row of a key that comes with this weight. `draw` returns a random number from 0 to 1.
    ///
    /// In a full table, a new key replaces a rare row with a probability of its share in their joint weight. Tracks that
    /// come only once therefore seldom replace anything but each other. Unused rows fade, so that they give way in the end.
    #[inline]
    pub(super) fn enter(&mut self, key: u64, weight: f32, ageing: Ageing, draw: impl Fn() -> f32) -> Option<&mut Row> {
        let part = &mut self.parts[part_of(key)];
        if let Some(place) = part.places.get(&key) {
            let row = &mut part.rows[*place as usize];
            row.catch_up(ageing);
            return Some(row);
        }
        let new = Row { key, epoch: ageing.epoch, ..Row::default() };
        let count = part.rows.len();
        let place = if count < self.part_rows_max {
            if count == part.rows.capacity() {
                part.rows.reserve_exact(count.max(WAYS).min(self.part_rows_max - count));
            }
            part.rows.push(new);
            self.row_count += 1;
            count
        } else {
            let (rarest, rarest_weight) = part.rarest(ageing)?;
            if draw() * (rarest_weight + weight) > weight {
                return None;
            }
            part.places.remove(&part.rows[rarest].key);
            part.rows[rarest] = new;
            rarest
        };
        part.places.insert(key, place as u32);
        Some(&mut part.rows[place])
    }
}

impl Part {
    /// The place and the weight of the rarest among the next few rows.
    fn rarest(&mut self, ageing: Ageing) -> Option<(usize, f32)> {
        let weighed = (0..WAYS.min(self.rows.len())).map(|_| {
            self.hand = (self.hand + 1) % self.rows.len();
            self.rows[self.hand].catch_up(ageing);
            (self.hand, self.rows[self.hand].weight())
        });
        weighed.min_by(|one, other| one.1.total_cmp(&other.1))
    }
}
