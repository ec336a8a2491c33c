//! The scales on which callers give relevance, by source: surface and model.

use std::sync::atomic::{AtomicU64, Ordering};

use andante_campaign::{
    key_hash::KeyState,
    merge::chance,
    relevance::{RequestLevel, SourceScale, typical},
};
use xxhash_rust::xxh3::xxh3_64;

use super::learner::Learner;

/// The most sources. A further one replaces the source that has been unused for longest.
const SOURCES_MAX: usize = 1_024;

/// What is typical for each source, as this node has seen it.
#[derive(Default)]
pub(crate) struct Sources {
    scales: papaya::HashMap<u64, Source, KeyState>,
    /// Requests since the start.
    requests: AtomicU64,
}

struct Source {
    scale: Learner<SourceScale, 2>,
    /// The value of [`Sources::requests`] at its latest lesson.
    used: AtomicU64,
}

fn source(surface: u64, model: &str) -> u64 {
    xxh3_64(model.as_bytes()) ^ surface.rotate_left(32)
}

impl Sources {
    /// Learns from a request, and returns the typical relevance of its source.
    pub(crate) fn typical(&self, surface: u64, model: &str, relevances: impl ExactSizeIterator<Item = f64>) -> f64 {
        let key = source(surface, model);
        let request = RequestLevel::of(relevances);
        let scales = self.scales.pin();
        let now = self.requests.load(Ordering::Relaxed);
        let source = scales.get(&key).unwrap_or_else(|| {
            // Concurrent requests may each have added one too many.
            for _ in SOURCES_MAX..=scales.len() {
                let oldest = scales.iter().map(|(key, source)| (source.used.load(Ordering::Relaxed), *key)).min();
                oldest.inspect(|(_, key)| _ = scales.remove(key));
            }
            let scale = SourceScale::default();
            let summary = scale.summary();
            scales.get_or_insert(key, Source { scale: Learner::new(scale, summary), used: now.into() })
        });
        let summary = source.scale.teach(|scale| {
            source.used.store(now, Ordering::Relaxed);
            scale.learn_level(request)
        });
        typical(request, summary)
    }

    /// Returns what [`Sources::typical`] would return, without learning anything.
    pub(crate) fn peek(&self, surface: u64, model: &str, relevances: impl ExactSizeIterator<Item = f64>) -> f64 {
        let scale = self.scales.pin().get(&source(surface, model)).map(|source| source.scale.copy());
        scale.unwrap_or_default().learn(relevances)
    }

    /// A number that differs from request to request. It must not depend on the listener, because a score and the id of
    /// a decision reveal it.
    pub(crate) fn seed(&self, salt: u64) -> u64 {
        chance(self.requests.fetch_add(1, Ordering::Relaxed), salt)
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
        let peeked = Sources::default();
        let plain = Sources::default();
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
    fn old_models_make_room_for_new_ones_and_a_model_in_use_keeps_its_scale() {
        let sources = Sources::default();
        let ask = |model: &str, relevance: f64| {
            let typical = sources.typical(1, model, [relevance].into_iter());
            sources.seed(0);
            typical
        };
        for day in 0..3 * SOURCES_MAX {
            assert!((ask(&day.to_string(), 100.0) / 100.0 - 1.0).abs() < 1e-9, "day {day}");
            if day % 100 == 0 {
                ask("steady", 0.01);
            }
        }
        assert_eq!(sources.scales.len(), SOURCES_MAX);
        assert!((ask("steady", 5.0) / 0.01 - 1.0).abs() < 1e-9, "one odd request does not change a known scale");
    }
}
