//! With many campaigns, a score mostly waits for memory, because it follows several pointers for each cell. Reading the
//! same part of several cells in a short loop lets the processor wait for all of them at once.

use std::{array, hint::black_box};

use super::Cell;

/// `arc_swap` lets a thread hold this many views without counting references.
const VIEWS_AT_ONCE: usize = 7;

impl Cell {
    /// Reads what [`Cell::bid`] will read of these cells. Changes nothing.
    pub fn preload(cells: &[&Cell]) {
        for cell in cells {
            black_box((cell.key, cell.state(), cell.was_used()));
        }
        for cell in cells.iter().filter(|cell| cell.was_used()) {
            black_box((cell.schedule().has_timer(), cell.inbox().pending_since_ms()));
            cell.traffic().preload();
        }
        for cells in cells.chunks(VIEWS_AT_ONCE) {
            let views: [_; VIEWS_AT_ONCE] = array::from_fn(|at| cells.get(at).map(|cell| cell.view()));
            for settings in views.iter().flatten().map(|view| &view.settings) {
                let lists = (settings.tracks.first().copied(), settings.markets.first().copied());
                black_box((settings.active, lists));
            }
        }
        for cell in cells.iter().filter(|cell| cell.was_used()) {
            black_box(cell.tokens().borrow_block().as_ref().map(|block| block.n));
        }
    }
}
