//! With many campaigns a score mostly waits for memory: for each cell several times, one pointer after the other. Reading
//! the same part of several cells in a short loop lets the processor wait for all of them at once.

use std::{array, hint::black_box, sync::atomic::Ordering};

use super::Cell;

/// A thread can hold so many views without counting references.
const VIEWS_AT_ONCE: usize = 7;

impl Cell {
    /// Reads what [`Cell::offer`] will read of these cells. Changes nothing.
    pub fn preload(cells: &[&Cell]) {
        for cell in cells {
            black_box((cell.key, cell.life(), cell.was_used()));
        }
        for activity in cells.iter().filter_map(|cell| cell.activity.get()) {
            black_box(activity.turn_ms.load(Ordering::Relaxed) ^ activity.asked.since_ms());
            activity.traffic.preload();
        }
        for cells in cells.chunks(VIEWS_AT_ONCE) {
            let views: [_; VIEWS_AT_ONCE] = array::from_fn(|at| cells.get(at).map(|cell| cell.view()));
            for settings in views.iter().flatten().map(|view| &view.settings) {
                let lists = (settings.tracks.first().copied(), settings.markets.first().copied());
                black_box((settings.active, settings.name.bytes().next(), lists));
            }
        }
        for activity in cells.iter().filter_map(|cell| cell.activity.get()) {
            black_box(activity.block.load().as_ref().map(|block| block.n));
        }
    }
}
