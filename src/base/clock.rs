//! The node's time: the wall clock at its start, advanced by the monotonic clock.
//!
//! A step of the wall clock must not close allowances early. The node therefore follows only steps within the skew
//! margin, and a larger step makes its clock *untrusted*. Its time then advances by the monotonic clock, and nothing is
//! closed or purged. The clock is trusted again when the wall clock steps back, most nodes show the same time, or an
//! operator confirms it. A clock that differs from most other clocks is untrusted even without a step, because the node
//! may have started with a wrong time.
//!
//! Purging a campaign, dropping a key and returning credit cannot be undone, so they need more than a trusted clock. A
//! cluster whose clocks all jump together cannot notice that. These decisions therefore use the *verified time*. It counts
//! only the time that some node has measured, and gaps of up to an hour. Longer gaps count once an operator confirms the
//! clock. A new node has measured nothing, so it has no verified time until another node tells it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
};

use andante_campaign::controller::schedule::Moment;
use andante_cluster::{NodeId, env::Clock, mutant};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::settings::SettingsInForce;

/// A reading of another node's clock is valid for this long, which covers several rounds of reading.
const READING_MS: u64 = 10_000;

/// The longest gap that counts as verified without an operator's confirmation. It covers ordinary restarts.
const GAP_MAX_MS: u64 = 3_600_000;

/// A statement can be final two hours after its last day has ended in every time zone. A clock that is less far behind
/// cannot date a placement into it.
const BEHIND_MAX_MS: u64 = 3_600_000;

/// This node's wall clock compared with those of the voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Majority {
    /// More than half of them, this one included, show its time.
    Agrees,
    /// Of the clocks that were read, more show other times than its own. Unreachable nodes do not count.
    Differs,
    /// Too few clocks were read, or there is only one voter.
    Unknown,
}

/// Compares this node's wall clock with those of the other voters, all read at one moment in milliseconds; `voters`
/// counts this node too.
pub fn majority(own_ms: i64, others_ms: impl IntoIterator<Item = i64>, voters: usize, margin_ms: u64) -> Majority {
    let (near, far): (Vec<_>, Vec<_>) = others_ms.into_iter().partition(|ms| ms.abs_diff(own_ms) <= margin_ms);
    if voters > 1 && (near.len() + 1) * 2 > voters {
        Majority::Agrees
    } else if far.len() > near.len() + 1 {
        Majority::Differs
    } else {
        Majority::Unknown
    }
}

/// What another node says about the verified time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockReading {
    /// It has verified this time, in UTC milliseconds.
    Verified(u64),
    /// It has no verified time yet.
    New,
    /// It did not answer.
    Silent,
}

/// Another node's wall clock.
#[derive(Debug, Clone, Copy)]
struct Reading {
    /// Its wall milliseconds minus this node's monotonic ones: a step of this node's wall clock does not change it.
    offset_ms: i64,
    /// Monotonic time.
    read_ms: u64,
}

/// The node's clock. Reading it takes one load and one reading of the monotonic clock.
pub struct NodeClock {
    source: Arc<dyn Clock>,
    /// Wall milliseconds minus monotonic milliseconds.
    offset_ms: AtomicI64,
    /// The same by the median of the cluster's clocks, as of the last comparison.
    agreed_offset_ms: AtomicI64,
    /// The verified time minus monotonic milliseconds, once it is known.
    verified_offset_ms: watch::Sender<Option<i64>>,
    /// The time that counts as verified if no other node knows one.
    assumed_ms: AtomicU64,
    /// The source of the skew margin.
    settings: SettingsInForce,
    trusted: AtomicBool,
    readings: Mutex<BTreeMap<NodeId, Reading>>,
}

impl NodeClock {
    /// Starts from the wall clock of `source`; `settings` contain the skew margin.
    pub fn new(source: Arc<dyn Clock>, settings: SettingsInForce) -> Self {
        let offset = source.now_ms() as i64 - (source.monotonic_micros() / 1_000) as i64;
        Self {
            assumed_ms: AtomicU64::new(source.now_ms()),
            source,
            offset_ms: AtomicI64::new(offset),
            agreed_offset_ms: AtomicI64::new(offset),
            verified_offset_ms: watch::Sender::new(None),
            settings,
            trusted: AtomicBool::new(true),
            readings: Mutex::default(),
        }
    }

    fn margin_ms(&self) -> u64 {
        self.settings.get().skew_margin_ms
    }

    /// UTC milliseconds; never steps by more than the margin unless the majority or an operator confirms it.
    pub fn now_ms(&self) -> u64 {
        self.at_offset(&self.offset_ms)
    }

    /// The node's time together with its monotonic time.
    pub fn moment(&self) -> Moment {
        Moment { now_ms: self.now_ms(), monotonic_ms: self.monotonic_ms() }
    }

    fn at_offset(&self, offset_ms: &AtomicI64) -> u64 {
        u64::try_from(self.monotonic_ms() as i64 + offset_ms.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// UTC milliseconds for requests and replies: a node that does not trust its clock uses the others'. This time may
    /// step; money and tokens use [`NodeClock::now_ms`].
    pub fn agreed_ms(&self) -> u64 {
        self.at_offset(if self.trusted() { &self.offset_ms } else { &self.agreed_offset_ms })
    }

    /// Whether this node's time is so far behind that of most nodes that it must not date placements.
    pub fn is_far_behind(&self) -> bool {
        self.now_ms() + BEHIND_MAX_MS < self.agreed_ms()
    }

    /// The median of this clock's offset and the others'.
    fn median_offset_ms(&self) -> i64 {
        let own = self.offset_ms.load(Ordering::Relaxed);
        let mut offsets = self.fresh_offsets_ms(self.monotonic_ms());
        offsets.push(own);
        offsets.sort_unstable();
        // With only two clocks, either may be the wrong one.
        if offsets.len() > 2 { offsets[offsets.len() / 2] } else { own }
    }

    /// Offsets of other nodes' wall clocks, from valid readings.
    fn fresh_offsets_ms(&self, monotonic_ms: u64) -> Vec<i64> {
        let readings = self.readings.lock();
        let fresh = readings.values().filter(|reading| reading.read_ms + READING_MS >= monotonic_ms);
        fresh.map(|reading| reading.offset_ms).collect()
    }

    /// Milliseconds of the monotonic clock.
    pub fn monotonic_ms(&self) -> u64 {
        self.source.monotonic_micros() / 1_000
    }

    /// Microseconds of the monotonic clock.
    pub fn monotonic_micros(&self) -> u64 {
        self.source.monotonic_micros()
    }

    /// Whether closings and purges may use this clock.
    pub fn trusted(&self) -> bool {
        self.trusted.load(Ordering::Relaxed)
    }

    /// Raises the verified time to one that an earlier start or another node has verified.
    pub fn verify(&self, verified_ms: u64) {
        let offset_ms = i64::try_from(verified_ms).unwrap_or(i64::MAX / 2) - self.monotonic_ms() as i64;
        self.verified_offset_ms.send_modify(|known| *known = (*known).max(Some(offset_ms)));
    }

    /// Sets the time that counts as verified if no other node knows one. By default, that is the time of the start.
    pub fn assume(&self, assumed_ms: u64) {
        self.assumed_ms.store(assumed_ms, Ordering::Relaxed);
    }

    /// Learns the verified time from all other nodes that can hold shards.
    pub fn learn_verified(&self, others: &[ClockReading]) {
        for other in others {
            if let ClockReading::Verified(verified_ms) = *other {
                self.verify(verified_ms.min(self.agreed_ms()));
            }
        }
        if !others.contains(&ClockReading::Silent) && self.verified_ms().is_none() {
            self.verify(self.assumed_ms.load(Ordering::Relaxed));
        }
    }

    /// The verified time in UTC milliseconds, if it is known. It advances with the monotonic clock, and is never after
    /// [`NodeClock::agreed_ms`].
    pub fn verified_ms(&self) -> Option<u64> {
        Some(self.measured_ms()?.min(self.agreed_ms()))
    }

    /// The verified time as it is stored for the next start. A clock that is behind does not lower it. If it lags the
    /// node's time by at most an hour, this call moves it forward to that time.
    pub fn measured_ms(&self) -> Option<u64> {
        if self.unverified_ms() == 0 {
            let offset_ms = self.offset_ms.load(Ordering::Relaxed);
            self.verified_offset_ms.send_modify(|known| *known = (*known).max(Some(offset_ms)));
        }
        let offset_ms = (*self.verified_offset_ms.borrow())?;
        Some(self.monotonic_ms().saturating_add_signed(offset_ms))
    }

    /// Waits until the verified time is known, and returns it.
    pub async fn until_verified(&self) -> u64 {
        drop(self.verified_offset_ms.subscribe().wait_for(Option::is_some).await);
        self.verified_ms().expect("a verified time stays known")
    }

    /// How much of the node's time is not verified. Without a verified time, that is all of it.
    pub fn unverified_ms(&self) -> u64 {
        let Some(verified_offset_ms) = *self.verified_offset_ms.borrow() else { return self.now_ms() };
        let gap_ms = self.offset_ms.load(Ordering::Relaxed).saturating_sub(verified_offset_ms);
        u64::try_from(gap_ms).ok().filter(|gap_ms| *gap_ms > GAP_MAX_MS && !mutant!(PurgeTrustsClock)).unwrap_or(0)
    }

    /// The wall clock, for other nodes to compare with.
    pub fn wall_ms(&self) -> u64 {
        self.source.now_ms()
    }

    /// Records a reading of another node's wall clock: the request left at `sent_ms` of the monotonic clock, the reply
    /// has just arrived. A reading that took longer than the margin is ignored.
    pub fn record_reading(&self, node: NodeId, wall_ms: u64, sent_ms: u64) {
        let read_ms = self.monotonic_ms();
        let round_trip_ms = read_ms.saturating_sub(sent_ms);
        if round_trip_ms <= self.margin_ms() {
            let offset_ms = wall_ms as i64 - (read_ms - round_trip_ms / 2) as i64;
            self.readings.lock().insert(node, Reading { offset_ms, read_ms });
        }
    }

    /// Only readings of these other nodes count.
    pub fn set_others(&self, others: &BTreeSet<NodeId>) {
        self.readings.lock().retain(|node, _| others.contains(node));
    }

    /// Compares this clock with the voters'.
    fn majority(&self, voters: usize) -> Majority {
        let monotonic_ms = self.monotonic_ms();
        let own_ms = self.source.now_ms() as i64 - monotonic_ms as i64;
        majority(own_ms, self.fresh_offsets_ms(monotonic_ms), voters, self.margin_ms())
    }

    /// Compares with the wall clock and with those of the other voters (`voters` counts this node too); called every
    /// tick. Returns whether trust changed.
    pub fn check(&self, voters: usize) -> bool {
        let drift = self.drift_ms();
        let small = drift.unsigned_abs() <= self.margin_ms();
        let trusted = match self.majority(voters) {
            Majority::Agrees => true,
            Majority::Differs => false,
            Majority::Unknown => small,
        };
        if trusted || small {
            self.offset_ms.fetch_add(drift, Ordering::Relaxed);
        }
        if !trusted {
            self.agreed_offset_ms.store(self.median_offset_ms(), Ordering::Relaxed);
        }
        self.trusted.swap(trusted, Ordering::Relaxed) != trusted
    }

    /// How far the wall clock is ahead of the node's time.
    pub fn drift_ms(&self) -> i64 {
        self.source.now_ms() as i64 - self.now_ms() as i64
    }

    /// An operator confirms the wall clock with the time of their own clock: the node follows it from now on. Refused,
    /// with the wall clock's reading, if the two differ by more than the margin.
    pub fn confirm(&self, expected_now_ms: u64) -> Result<u64, u64> {
        let wall = self.source.now_ms();
        if wall.abs_diff(expected_now_ms) > self.margin_ms() {
            return Err(wall);
        }
        self.offset_ms.fetch_add(self.drift_ms(), Ordering::Relaxed);
        self.verified_offset_ms.send_replace(Some(self.offset_ms.load(Ordering::Relaxed)));
        self.trusted.store(true, Ordering::Relaxed);
        Ok(wall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{ClusterSettings, VersionedSettings};

    #[derive(Default)]
    struct Hands {
        wall_ms: AtomicU64,
        mono_micros: AtomicU64,
    }

    impl Hands {
        fn pass(&self, ms: u64) {
            self.wall_ms.fetch_add(ms, Ordering::Relaxed);
            self.mono_micros.fetch_add(ms * 1_000, Ordering::Relaxed);
        }
    }

    impl Clock for Hands {
        fn now_ms(&self) -> u64 {
            self.wall_ms.load(Ordering::Relaxed)
        }
        fn monotonic_micros(&self) -> u64 {
            self.mono_micros.load(Ordering::Relaxed)
        }
    }

    fn clock_at(wall_ms: u64) -> (Arc<Hands>, NodeClock) {
        let hands = Arc::new(Hands::default());
        hands.wall_ms.store(wall_ms, Ordering::Relaxed);
        hands.mono_micros.store(77_000, Ordering::Relaxed);
        (hands.clone(), NodeClock::new(hands, SettingsInForce::fixed(ClusterSettings::default())))
    }

    #[test]
    fn it_follows_small_corrections() {
        let (hands, clock) = clock_at(1_000_000);
        hands.pass(100);
        hands.wall_ms.fetch_sub(40, Ordering::Relaxed);
        assert!(!clock.check(1));
        assert_eq!(clock.now_ms(), 1_000_060);
        assert!(clock.trusted());
    }

    #[test]
    fn a_step_beyond_the_margin_is_not_followed_until_an_operator_confirms_it() {
        let (hands, clock) = clock_at(1_000_000);
        hands.wall_ms.fetch_add(3_600_000, Ordering::Relaxed);
        assert!(clock.check(1));
        assert!(!clock.trusted());
        hands.pass(10);
        assert_eq!(clock.now_ms(), 1_000_010, "advances by the monotonic clock");
        assert_eq!(clock.confirm(1_000_000), Err(4_600_010), "the operator's clock disagrees");
        assert!(!clock.trusted());
        assert_eq!(clock.confirm(4_600_000), Ok(4_600_010));
        assert!(clock.trusted());
        assert_eq!(clock.now_ms(), 4_600_010);
    }

    #[test]
    fn a_majority_of_the_voters_decides_about_a_clock() {
        use Majority::{Agrees, Differs, Unknown};
        for (others, voters, expected) in [
            (&[][..], 1, Unknown),
            (&[0], 3, Agrees),
            (&[5_000], 3, Agrees),
            (&[5_001], 3, Unknown),
            (&[9_000, -9_000], 3, Differs),
            (&[9_000, 0], 3, Agrees),
            (&[0], 5, Unknown),
            (&[0, 0], 5, Agrees),
            (&[9_000, 9_000], 5, Differs),
            (&[9_000, 9_000, 0], 5, Unknown),
            (&[9_000, 9_000, 9_000, 0], 5, Differs),
            (&[0], 2, Agrees),
            (&[9_000], 2, Unknown),
        ] {
            assert_eq!(majority(0, others.iter().copied(), voters, 5_000), expected, "{others:?} of {voters}");
        }
    }

    #[test]
    fn a_step_is_followed_once_most_voters_show_it() {
        let (hands, clock) = clock_at(1_000_000);
        let read = |wall_ms| (2..4).for_each(|node| clock.record_reading(node, wall_ms, clock.monotonic_ms()));
        read(1_000_000);
        hands.wall_ms.fetch_add(3_600_000, Ordering::Relaxed);
        assert!(clock.check(3), "the others show another time");
        assert_eq!(clock.now_ms(), 1_000_000);
        read(4_600_000);
        assert!(clock.check(3));
        assert!(clock.trusted());
        assert_eq!(clock.now_ms(), 4_600_000);

        read(1_000_000);
        assert!(clock.check(3), "without a step of its own");
        hands.pass(READING_MS + 1);
        assert!(clock.check(3), "old readings are not valid any more");
        assert!(clock.trusted());
        clock.record_reading(2, 1_000_000, 0);
        clock.record_reading(3, 1_000_000, 0);
        assert!(!clock.check(3), "readings that took too long are ignored");
    }

    #[test]
    fn callers_go_by_the_others_clocks_while_this_one_is_not_trusted() {
        let (hands, clock) = clock_at(1_300_000);
        let read = |node, wall_ms| clock.record_reading(node, wall_ms, clock.monotonic_ms());
        assert_eq!(clock.agreed_ms(), 1_300_000);
        read(2, 1_000_000);
        clock.check(3);
        assert_eq!(clock.agreed_ms(), 1_300_000, "two clocks, and either may be right");
        read(3, 1_000_010);
        assert!(clock.check(3));
        hands.pass(5);
        assert_eq!((clock.agreed_ms(), clock.now_ms()), (1_000_015, 1_300_005));
        hands.pass(READING_MS + 1);
        clock.check(3);
        assert_eq!(clock.agreed_ms(), clock.now_ms(), "the readings are too old");
    }

    #[test]
    fn only_a_clock_that_is_an_hour_behind_most_others_is_far_behind() {
        let own_ms = 10 * BEHIND_MAX_MS;
        for (others_ms, expected) in [
            ([own_ms + BEHIND_MAX_MS + 1; 2], true),
            ([own_ms + BEHIND_MAX_MS; 2], false),
            ([own_ms, 2 * own_ms], false),
            ([BEHIND_MAX_MS; 2], false),
        ] {
            let (_, clock) = clock_at(own_ms);
            (2..).zip(others_ms).for_each(|(node, wall_ms)| clock.record_reading(node, wall_ms, clock.monotonic_ms()));
            clock.check(3);
            assert_eq!(clock.is_far_behind(), expected, "{others_ms:?}");
        }
    }

    #[test]
    fn a_long_gap_since_the_last_start_counts_for_purging_only_once_it_is_confirmed() {
        let stored_ms = 1_000_000;
        for (gap_ms, unverified_ms) in [(GAP_MAX_MS, 0), (GAP_MAX_MS + 1, GAP_MAX_MS + 1)] {
            let (hands, clock) = clock_at(stored_ms + gap_ms);
            clock.verify(stored_ms);
            hands.pass(500);
            assert_eq!(
                (clock.unverified_ms(), clock.verified_ms().unwrap()),
                (unverified_ms, clock.now_ms() - unverified_ms)
            );
            clock.confirm(clock.now_ms()).expect("the clocks agree");
            assert_eq!((clock.unverified_ms(), clock.verified_ms().unwrap()), (0, clock.now_ms()));
        }
    }

    #[test]
    fn a_new_node_takes_its_verified_time_from_the_others_if_any_of_them_has_one() {
        use ClockReading::{New, Silent, Verified};
        let own_ms = 100 * GAP_MAX_MS;
        for (others, expected) in [
            (&[Verified(5), Verified(9), New][..], Some(9)),
            (&[Verified(own_ms - GAP_MAX_MS), Silent], Some(own_ms)),
            (&[Verified(2 * own_ms)], Some(own_ms)),
            (&[New, Silent], None),
            (&[New, New], Some(7)),
            (&[], Some(7)),
        ] {
            let (_, clock) = clock_at(own_ms);
            clock.assume(7);
            clock.learn_verified(others);
            assert_eq!(clock.verified_ms(), expected, "{others:?}");
            assert_eq!(clock.unverified_ms(), own_ms - expected.unwrap_or(0), "{others:?}");
        }
    }

    #[test]
    fn a_long_gap_counts_if_another_node_has_measured_it() {
        let (_, clock) = clock_at(100 * GAP_MAX_MS);
        clock.verify(9);
        clock.learn_verified(&[ClockReading::New]);
        clock.learn_verified(&[ClockReading::Verified(5)]);
        assert_eq!(clock.verified_ms(), Some(9));
        clock.learn_verified(&[ClockReading::Verified(clock.now_ms())]);
        assert_eq!(clock.unverified_ms(), 0);
    }

    #[test]
    fn a_new_margin_holds_at_once() {
        let (hands, clock) = clock_at(1_000_000);
        hands.wall_ms.fetch_add(6_000, Ordering::Relaxed);
        assert!(clock.check(1), "beyond 5 s");
        for (revision, skew_margin_ms, changes) in [(1, 8_000, true), (2, 8_000, false)] {
            let settings = ClusterSettings { skew_margin_ms, ..ClusterSettings::default() };
            clock.settings.advance(VersionedSettings { settings, revision });
            assert_eq!(clock.check(1), changes, "revision {revision}");
        }
        assert!(clock.trusted());
        assert_eq!(clock.now_ms(), 1_006_000);
    }

    #[test]
    fn a_wall_clock_that_comes_back_is_trusted_again() {
        let (hands, clock) = clock_at(1_000_000);
        hands.wall_ms.fetch_sub(60_000, Ordering::Relaxed);
        clock.check(1);
        assert!(!clock.trusted());
        hands.wall_ms.fetch_add(60_000, Ordering::Relaxed);
        assert!(clock.check(1));
        assert!(clock.trusted());
    }
}
