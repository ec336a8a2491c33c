//! State that every request of a kind reads and teaches, without waiting for any other request.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// A state `T`, and the `N` numbers that requests need of it. Requests read those numbers without a lock. A request that
/// finds another one teaching skips its own lesson, so the state learns from a fair sample on any number of cores.
pub(crate) struct Learner<T, const N: usize> {
    state: Mutex<T>,
    /// The bits of the numbers. A reader may get them from two successive lessons.
    published: [AtomicU64; N],
}

impl<T: Clone, const N: usize> Learner<T, N> {
    pub(crate) fn new(state: T, numbers: [f64; N]) -> Self {
        Self { state: Mutex::new(state), published: numbers.map(|number| AtomicU64::new(number.to_bits())) }
    }

    /// The numbers after the latest lesson.
    pub(crate) fn published(&self) -> [f64; N] {
        self.published.each_ref().map(|bits| f64::from_bits(bits.load(Ordering::Relaxed)))
    }

    /// Runs the lesson unless another one is running, and returns the latest numbers.
    pub(crate) fn teach(&self, lesson: impl FnOnce(&mut T) -> [f64; N]) -> [f64; N] {
        self.state.try_lock().map_or_else(|| self.published(), |mut state| self.publish(lesson(&mut state)))
    }

    /// Works like [`Learner::teach`], for a rare change that must not be skipped.
    pub(crate) fn change(&self, change: impl FnOnce(&mut T) -> [f64; N]) -> [f64; N] {
        let mut state = self.state.lock();
        self.publish(change(&mut state))
    }

    /// A copy of the state. It waits for a running lesson.
    pub(crate) fn copy(&self) -> T {
        self.state.lock().clone()
    }

    fn publish(&self, numbers: [f64; N]) -> [f64; N] {
        self.published.iter().zip(numbers).for_each(|(bits, number)| bits.store(number.to_bits(), Ordering::Relaxed));
        numbers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(lessons: &mut u32) -> [f64; 1] {
        *lessons += 1;
        [f64::from(*lessons)]
    }

    #[test]
    fn a_request_never_waits_for_the_lesson_of_another() {
        let learner = Learner::new(0, [0.0]);
        assert_eq!(learner.teach(count), [1.0]);
        learner.change(|lessons| {
            assert_eq!((learner.teach(count), learner.published()), ([1.0], [1.0]));
            count(lessons)
        });
        assert_eq!((learner.published(), learner.copy()), ([2.0], 2));
    }
}
