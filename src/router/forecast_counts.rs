//! This node's counts for forecasts, and the file that keeps them across restarts.
//!
//! A request counts itself if it is sampled and nobody else is using the counts, so it never waits. All requests add to
//! one number, which makes up for those that were left out. A serve-only node lets other nodes count ([`forward`]).

mod forward;
mod hand_over;

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use andante_base::{clock::NodeClock, surface_list::SLOTS, work::checkpoint};
use andante_campaign::{
    forecast::{ForecastCounts, PARTS, Request, request_weight},
    proto::{CountedRows, CountedTraffic, SurfaceOutcomes},
};
use andante_cluster::env::{Blocking, Opaque};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Duration, sleep};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::forward::Unsent;

/// The file in the data directory. It has a block for the traffic and one for each part of the rows. Each block begins with
/// its length and its checksum.
const FILE: &str = "forecast-counts";
/// The seed of the first block's checksum. Another form of the file needs another seed.
const FORM: u64 = 1 << 32;
/// No block is longer, even in the largest table.
const BLOCK_BYTES_MAX: u64 = 64 << 20;
/// The file is written at this interval, and once more as seldom for each such number of rows.
const SAVE_EVERY: (Duration, usize) = (Duration::from_secs(60), 20_000);
/// An overloaded node counts this many times fewer requests, each with as much more weight.
const OVERLOAD_THINNING: f32 = 8.0;
/// The tracks that are read under one hold of the lock.
const TRACKS_AT_ONCE: usize = 64;

/// What can become of a winning bid.
#[derive(Clone, Copy)]
pub(crate) enum Fate {
    Offered,
    Claimed,
    /// Nodes exchange the counts by these numbers, and 2 is no longer used.
    Streamed = 3,
    BilledImpression,
    Skipped,
    Unused,
}

const FATES: usize = Fate::Unused as usize + 1;

/// The counts of one node.
pub struct Counters {
    /// It is 0 if the node does not count.
    rows_max: usize,
    counts: Opaque<Mutex<ForecastCounts>>,
    /// The requests since the last one that was counted, and the bits of [`ForecastCounts::thinning`].
    requests: AtomicU64,
    thinning: AtomicU32,
    /// The fates since they were last added to the counts, by the slot of their surface.
    fates: Box<[[AtomicU32; FATES]]>,
    is_changed: AtomicBool,
    /// Whether other nodes count for this one, the samples for them, and whose turn it is.
    forwards: AtomicBool,
    unsent: Mutex<Unsent>,
    turn: AtomicUsize,
    arriving: Opaque<Mutex<hand_over::Arriving>>,
    /// The lock is held while the file is written.
    file: Mutex<PathBuf>,
    clock: Arc<NodeClock>,
    /// The threads for work on the counts.
    pub blocking: Arc<dyn Blocking>,
}

/// The slot of a surface with this number, counted from 1. It is 0 for a surface without a number.
pub(crate) fn slot(surface: u16) -> u32 {
    usize::from(surface).checked_sub(1).map_or(0, |number| (number % SLOTS + 1) as u32)
}

impl Counters {
    /// Continues the counts in a data directory.
    pub async fn load(
        data_dir: &Path,
        rows_max: usize,
        clock: Arc<NodeClock>,
        blocking: Arc<dyn Blocking>,
    ) -> Arc<Self> {
        let file = data_dir.join(FILE);
        let now_ms = clock.now_ms();
        let path = file.clone();
        let counts = match blocking.call(move || (rows_max > 0).then(|| read(&path, rows_max, now_ms))).await.flatten()
        {
            Some(Ok(counts)) => counts,
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                let file = file.display();
                tracing::warn!(%file, %error, "the counts for forecasts cannot be read, so this node starts them again");
                ForecastCounts::new(rows_max)
            }
            _ => ForecastCounts::new(rows_max),
        };
        Arc::new(Self {
            rows_max,
            thinning: AtomicU32::new(counts.thinning().to_bits()),
            counts: Opaque::new(Mutex::new(counts)),
            requests: AtomicU64::new(0),
            fates: (0..=SLOTS).map(|_| Default::default()).collect(),
            is_changed: AtomicBool::new(false),
            forwards: AtomicBool::new(false),
            unsent: Mutex::default(),
            turn: AtomicUsize::new(0),
            arriving: Opaque::new(Mutex::default()),
            file: Mutex::new(file),
            clock,
            blocking,
        })
    }

    /// Counts a request, if it is sampled.
    #[inline]
    pub fn count(&self, request: &Request, is_overloaded: bool) {
        if self.rows_max == 0 {
            return;
        }
        self.requests.fetch_add(1, Relaxed);
        let thinning =
            f32::from_bits(self.thinning.load(Relaxed)) * if is_overloaded { OVERLOAD_THINNING } else { 1.0 };
        let Some(weight) = request_weight(request.tracks.len(), thinning, request.seed) else { return };
        if !self.forwards.load(Relaxed) {
            if let Some(mut counts) = self.counts.try_lock() {
                self.add(&mut counts, request, weight, self.requests.swap(0, Relaxed));
            }
        } else if let Some(mut unsent) = self.unsent.try_lock().filter(|unsent| unsent.has_room()) {
            unsent.add(request, weight, self.requests.swap(0, Relaxed));
        }
    }

    fn add(&self, counts: &mut ForecastCounts, request: &Request, weight: f32, requests: u64) {
        counts.count(request, weight, requests);
        self.thinning.store(counts.thinning().to_bits(), Relaxed);
        self.is_changed.store(true, Relaxed);
    }

    /// Counts what has become of bids on the surface with this number.
    #[inline]
    pub(crate) fn note(&self, surface: u16, fate: Fate, count: usize) {
        if count > 0 {
            self.fates[slot(surface) as usize][fate as usize].fetch_add(count as u32, Relaxed);
        }
    }

    /// Takes the fates of each slot that has any.
    fn take_fates(&self) -> impl Iterator<Item = (u32, [u32; FATES])> {
        let has_any = |(_, fates): &(u32, &[AtomicU32; FATES])| fates.iter().any(|count| count.load(Relaxed) > 0);
        let slots = (0u32..).zip(self.fates.iter()).filter(has_any);
        slots.map(|(slot, fates)| (slot, fates.each_ref().map(|count| count.swap(0, Relaxed))))
    }

    fn add_fates(&self) {
        if self.forwards.load(Relaxed) {
            return;
        }
        let taken = self.take_fates().map(|(slot, counts)| {
            let [offers, claims, slots, streams, impressions, skips, unused] = counts.map(f64::from);
            (slot, SurfaceOutcomes { offers, claims, slots, streams, impressions, skips, unused })
        });
        let taken: Vec<_> = taken.collect();
        if !taken.is_empty() {
            self.counts.lock().add_outcomes(self.clock.now_ms(), &taken);
            self.is_changed.store(true, Relaxed);
        }
    }

    /// The rows of some tracks, and the traffic with sampled slates of about this many candidates. It is `None` if the node
    /// does not count.
    pub async fn read(&self, tracks: &[u64], candidates: usize) -> Option<CountedRows> {
        if self.rows_max == 0 {
            return None;
        }
        self.add_fates();
        let mut found = CountedRows::default();
        // Windows are long, so at most one ends during a read.
        for _ in 0..2 {
            let traffic = self.counts.lock().summary(self.clock.now_ms(), candidates);
            let epoch = traffic.epoch;
            found = CountedRows { traffic: Some(traffic), ..CountedRows::default() };
            for tracks in tracks.chunks(TRACKS_AT_ONCE) {
                checkpoint().await;
                self.counts.lock().rows(tracks, &mut found);
            }
            if self.counts.lock().epoch() == epoch {
                break;
            }
        }
        Some(found)
    }

    /// See [`ForecastCounts::fill`].
    pub fn fill(&self) -> f64 {
        self.counts.lock().fill()
    }

    /// Writes the file from time to time. A crash loses the counts since then.
    pub async fn keep_saved(self: Arc<Self>) {
        loop {
            let rows = self.counts.lock().row_count();
            for _ in 0..=rows / SAVE_EVERY.1 {
                sleep(SAVE_EVERY.0).await;
                self.add_fates();
            }
            self.save().await;
        }
    }

    /// Writes the file, if anything has been counted since the last time.
    pub async fn save(self: &Arc<Self>) {
        self.add_fates();
        if self.rows_max == 0 {
            return;
        }
        let counters = self.clone();
        if let Some(Err(error)) = self.blocking.call_in_background(move || counters.write()).await {
            self.is_changed.store(true, Relaxed);
            tracing::warn!(%error, "the counts for forecasts could not be stored, so a restart would lose the latest ones");
        }
    }

    fn write(&self) -> io::Result<()> {
        let file = self.file.lock();
        if !self.is_changed.swap(false, Relaxed) {
            return Ok(());
        }
        write(&file, &self.counts)
    }
}

/// Replaces the file. The counts are locked only for one block at a time.
fn write(file: &Path, counts: &Mutex<ForecastCounts>) -> io::Result<()> {
    let new = file.with_extension("new");
    let written = File::create(&new).map(BufWriter::new).and_then(|mut out| {
        for number in 0..=PARTS {
            let block = match number.checked_sub(1) {
                None => counts.lock().stored().encode_to_vec(),
                Some(part) => counts.lock().stored_rows(part),
            };
            out.write_all(&(block.len() as u64).to_le_bytes())?;
            out.write_all(&xxh3_64_with_seed(&block, FORM + number as u64).to_le_bytes())?;
            out.write_all(&block)?;
        }
        out.flush()
    });
    written.and_then(|()| fs::rename(&new, file)).inspect_err(|_| drop(fs::remove_file(&new)))
}

fn read(file: &Path, rows_max: usize, now_ms: u64) -> io::Result<ForecastCounts> {
    let mut file = BufReader::new(File::open(file)?);
    let damaged =
        || io::Error::new(io::ErrorKind::InvalidData, "the file is damaged, or another version has written it");
    let mut block = |number: usize| -> io::Result<Vec<u8>> {
        let mut length = [0; 8];
        let mut checksum = [0; 8];
        let mut block = Vec::new();
        file.read_exact(&mut length).and_then(|()| file.read_exact(&mut checksum)).map_err(|_| damaged())?;
        let length = u64::from_le_bytes(length);
        file.by_ref().take(length.min(BLOCK_BYTES_MAX)).read_to_end(&mut block)?;
        let is_whole = block.len() as u64 == length
            && xxh3_64_with_seed(&block, FORM + number as u64) == u64::from_le_bytes(checksum);
        if is_whole { Ok(block) } else { Err(damaged()) }
    };
    let traffic = CountedTraffic::decode(block(0)?.as_slice()).map_err(|_| damaged())?;
    let mut counts = ForecastCounts::restore(traffic, rows_max, now_ms).ok_or_else(damaged)?;
    for number in 1..=PARTS {
        counts.restore_rows(&block(number)?);
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use andante_campaign::slate::Organic;

    use super::*;

    #[test]
    fn a_file_is_read_only_if_it_is_whole_and_it_never_has_a_listener() {
        let listener = 0x0123_4567_89ab_cdef_u64;
        let mut counts = ForecastCounts::new(1_000);
        let request = Request {
            now_ms: 1_000,
            seed: 1,
            listener,
            surface: "radio",
            slot: 1,
            market: *b"SE",
            tracks: &[1, 1 << 63],
            relevances: &[0.5, 0.25],
            typical_relevance: 1.0,
            organic: &Organic::default(),
            skipped: &[],
            room: 1,
        };
        counts.count(&request, 1.0, 1);
        let dir = tempfile::tempdir().expect("a folder");
        let stored = counts.stored();
        let file = dir.path().join(FILE);
        write(&file, &Mutex::new(counts)).expect("writes");
        let restored = read(&file, 1_000, 1_000).expect("reads");
        assert_eq!((restored.stored(), restored.row_count()), (stored, 2));

        let bytes = fs::read(&file).expect("reads");
        assert!(!bytes.windows(8).any(|window| window == listener.to_le_bytes()));
        for at in (0..bytes.len()).step_by(97).chain([7, bytes.len() - 1]) {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x40;
            for damaged in [&flipped[..], &bytes[..at]] {
                fs::write(&file, damaged).expect("writes");
                assert_eq!(read(&file, 1_000, 0).err().map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
            }
        }
    }
}
