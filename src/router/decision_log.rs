//! The sampled decisions that this node keeps for readers of the decision log.
//!
//! A reader takes its records several times a second, and the node records for it until it stops doing so. Without a
//! reader, a request costs one atomic load.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use andante_api::v1::{ClaimRecord, DecisionRecord, WatchDecisionsResponse};
use andante_base::metrics::Metrics;
use andante_campaign::{limits::FEED_READERS_MAX, merge::chance, token::pseudonym};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Duration, Instant};

use crate::peer::v1::TakeDecisions;

/// The node stops recording for a reader that has taken nothing for this long.
const LEASE: Duration = Duration::from_secs(30);
/// The encoded size of a reader's queue. That is some seconds of a 1 % sample on a busy node.
const QUEUE_BYTES: usize = 8 << 20;
/// A message ends after the record with which it reaches this size.
const MESSAGE_BYTES: usize = 1 << 20;
/// Makes the sample independent of the buckets for lift, which come from the same hash.
const SAMPLE_SALT: u64 = 0x6465_6369_7369_6f6e;

/// A record of the log. Its `listener` is set when it is queued.
#[derive(Clone)]
pub enum Record {
    /// What the campaigns decided for a score request.
    Decision(DecisionRecord),
    /// What became of a claim.
    Claim(ClaimRecord),
}

struct Reader {
    /// Listeners whose rank is at most this are in the sample.
    rank_max: u64,
    listener_key: [u8; 32],
    until: Instant,
    /// The records with their sizes.
    queue: VecDeque<(Record, usize)>,
    bytes: usize,
    dropped: u64,
}

/// The queues of all readers.
pub struct DecisionLog {
    /// The highest `rank_max` of any reader, or 0 if there is none.
    rank_max: AtomicU64,
    readers: Mutex<BTreeMap<String, Reader>>,
    metrics: Arc<Metrics>,
}

fn rank(listener: u64) -> u64 {
    chance(listener, SAMPLE_SALT).max(1)
}

impl DecisionLog {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Self { rank_max: AtomicU64::new(0), readers: Mutex::default(), metrics }
    }

    /// Whether there is a reader.
    #[inline]
    pub(crate) fn is_read(&self) -> bool {
        self.rank_max.load(Ordering::Relaxed) > 0
    }

    /// Whether a reader wants the records of this listener.
    #[inline]
    pub fn samples(&self, listener: u64) -> bool {
        self.is_read() && rank(listener) <= self.rank_max.load(Ordering::Relaxed)
    }

    /// Queues a record for the readers that sample its listener.
    pub fn add(&self, listener: u64, mut record: Record) {
        let mut readers = self.readers.lock();
        self.expire(&mut readers);
        let sampling: Vec<&mut Reader> =
            readers.values_mut().filter(|reader| rank(listener) <= reader.rank_max).collect();
        // All readers have the cluster's key.
        let Some(name) = sampling.first().map(|reader| pseudonym(&reader.listener_key, listener)) else { return };
        let bytes = match &mut record {
            Record::Decision(decision) => {
                decision.listener = name.to_owned();
                decision.encoded_len()
            }
            Record::Claim(claim) => {
                claim.listener = name.to_owned();
                claim.encoded_len()
            }
        };
        let copies = std::iter::repeat_n(record, sampling.len());
        for (reader, record) in sampling.into_iter().zip(copies) {
            if reader.bytes + bytes > QUEUE_BYTES {
                reader.dropped += 1;
                self.metrics.decisions_dropped.inc();
            } else {
                reader.bytes += bytes;
                reader.queue.push_back((record, bytes));
            }
        }
    }

    /// Takes a reader's oldest records, and records for it from now on. The result is `None` if there are too many
    /// readers or the request is invalid.
    pub fn take(&self, take: &TakeDecisions) -> Option<WatchDecisionsResponse> {
        let listener_key = take.listener_key[..].try_into().ok()?;
        let rank_max = (take.sample_share * u64::MAX as f64) as u64;
        let until = Instant::now() + LEASE;
        let mut readers = self.readers.lock();
        self.expire(&mut readers);
        if readers.len() >= FEED_READERS_MAX && !readers.contains_key(&take.reader) {
            return None;
        }
        let new = || Reader { rank_max, listener_key, until, queue: VecDeque::new(), bytes: 0, dropped: 0 };
        let reader = readers.entry(take.reader.clone()).or_insert_with(new);
        (reader.rank_max, reader.until) = (rank_max, until);
        let mut response =
            WatchDecisionsResponse { dropped: std::mem::take(&mut reader.dropped), ..Default::default() };
        let queued_bytes = reader.bytes;
        while queued_bytes - reader.bytes < MESSAGE_BYTES
            && let Some((record, bytes)) = reader.queue.pop_front()
        {
            reader.bytes -= bytes;
            match record {
                Record::Decision(decision) => response.decisions.push(decision),
                Record::Claim(claim) => response.claims.push(claim),
            }
        }
        self.expire(&mut readers);
        Some(response)
    }

    /// Forgets the readers that have gone, and publishes the sample of the others.
    fn expire(&self, readers: &mut BTreeMap<String, Reader>) {
        let now = Instant::now();
        for (_, gone) in readers.extract_if(.., |_, reader| reader.until <= now) {
            self.metrics.decisions_dropped.inc_by(gone.queue.len() as u64);
        }
        self.rank_max.store(readers.values().map(|reader| reader.rank_max).max().unwrap_or(0), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(log: &DecisionLog, reader: &str, sample_share: f64) -> Option<WatchDecisionsResponse> {
        log.take(&TakeDecisions { reader: reader.into(), sample_share, listener_key: vec![7; 32] })
    }

    fn record(bytes: usize) -> Record {
        Record::Claim(ClaimRecord { track_id: "t".repeat(bytes), ..Default::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn each_reader_gets_its_share_of_the_listeners_until_it_stops_reading() {
        let log = DecisionLog::new(Arc::default());
        assert!(!log.is_read());
        take(&log, "small", 0.01);
        take(&log, "large", 0.1);
        (0..20_000).filter(|listener| log.samples(*listener)).for_each(|listener| log.add(listener, record(1)));
        let [small, large] =
            [("small", 0.01), ("large", 0.1)].map(|(name, share)| take(&log, name, share).unwrap().claims);
        assert!((150..250).contains(&small.len()) && (1_850..2_150).contains(&large.len()));
        assert!(small.iter().all(|claim| large.contains(claim) && claim.listener.len() == 16));
        tokio::time::advance(LEASE).await;
        log.add(0, record(1));
        assert!(!log.is_read());
    }

    #[tokio::test(start_paused = true)]
    async fn records_beyond_the_queue_are_counted_and_readers_are_limited() {
        let log = DecisionLog::new(Arc::default());
        assert!((0..FEED_READERS_MAX).all(|number| take(&log, &number.to_string(), 1e-9).is_some()));
        assert_eq!(take(&log, "another", 1.0), None);
        take(&log, "0", 1.0);
        (0..100).for_each(|listener| log.add(listener, record(100_000)));
        let taken: Vec<_> = (0..10).filter_map(|_| take(&log, "0", 1.0)).collect();
        let (sent, dropped) =
            taken.iter().fold((0, 0), |(sent, dropped), one| (sent + one.claims.len(), dropped + one.dropped));
        assert_eq!((sent, dropped, log.metrics.decisions_dropped.get()), (83, 17, 17));
    }
}
