//! The scales on which callers give relevance, by source: surface and model.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use andante_campaign::{key_hash::KeyState, merge::chance, relevance::SourceScale};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// Sources told apart. Callers have some dozens; further ones share the scale of all that are too many.
const SOURCES_MAX: usize = 1_024;

/// The key of the sources that are too many.
const OTHERS: u64 = 0;

/// What is typical for each source, as this node has seen it.
#[derive(Default)]
pub(super) struct Sources {
    scales: papaya::HashMap<u64, Arc<Mutex<SourceScale>>, KeyState>,
    /// Requests since the start.
    requests: AtomicU64,
}

fn source(surface: u64, model: &str) -> u64 {
    (xxh3_64(model.as_bytes()) ^ surface.rotate_left(32)).max(OTHERS + 1)
}

impl Sources {
    /// Learns from a request, and returns the typical relevance of its source.
    pub(super) fn typical(&self, surface: u64, model: &str, relevances: impl ExactSizeIterator<Item = f64>) -> f64 {
        let (source, scales) = (source(surface, model), self.scales.pin());
        let scale = scales.get(&source).cloned().unwrap_or_else(|| {
            let key = if scales.len() < SOURCES_MAX { source } else { OTHERS };
            scales.get_or_insert_with(key, Arc::default).clone()
        });
        scale.lock().learn(relevances)
    }

    /// Returns what [`Sources::typical`] would return, without learning anything.
    pub(super) fn peek(&self, surface: u64, model: &str, relevances: impl ExactSizeIterator<Item = f64>) -> f64 {
        let scales = self.scales.pin();
        let others = || scales.get(&OTHERS).filter(|_| scales.len() >= SOURCES_MAX);
        let scale = scales.get(&source(surface, model)).or_else(others);
        scale.map(|scale| scale.lock().clone()).unwrap_or_default().learn(relevances)
    }

    /// A number that differs from request to request.
    pub(super) fn seed(&self, listener: u64) -> u64 {
        chance(self.requests.fetch_add(1, Ordering::Relaxed), listener)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_surface_and_each_model_has_a_scale_of_its_own() {
        let sources = Sources::default();
        for _ in 0..100 {
            for (surface, model, scale) in [(1, "", 1.0), (2, "", 10.0), (1, "new", 100.0)] {
                let typical = sources.typical(surface, model, [scale].into_iter());
                assert!((typical / scale - 1.0).abs() < 1e-9, "{surface} {model}: {typical}");
            }
        }
    }

    #[test]
    fn a_peek_answers_like_a_request_and_teaches_nothing() {
        let (peeked, plain) = (Sources::default(), Sources::default());
        for round in 0..40 {
            let relevances = || [0.5 + f64::from(round % 3) / 10.0].into_iter();
            peeked.peek(1, "", [1_000.0].into_iter());
            peeked.peek(2, "", [1_000.0].into_iter());
            let expected = plain.typical(1, "", relevances());
            assert_eq!(peeked.peek(1, "", relevances()), expected);
            assert_eq!(peeked.typical(1, "", relevances()), expected);
        }
        assert_eq!(peeked.scales.len(), 1);
    }

    #[test]
    fn names_without_end_cost_no_memory_without_end() {
        let sources = Sources::default();
        for i in 0..3 * SOURCES_MAX {
            sources.typical(1, &i.to_string(), [1.0].into_iter());
        }
        assert!(sources.scales.len() <= SOURCES_MAX + 1);
    }
}
