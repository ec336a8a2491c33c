//! What a cell counts between two steps.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use andante_campaign::{
    explain::{Losses, LostReason},
    pacing::{SAMPLES, StepInput},
};

/// Counters on the score path; relaxed, since only their sums matter. Those that each bid touches come first, so that they share
/// cache lines.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub struct Traffic {
    opportunities: AtomicU64,
    out_of_reach: AtomicU64,
    value_sum_bits: AtomicU64,
    price_sum_micros: AtomicU64,
    /// The bids that have won with the current throttle. A step does not reset this.
    wins: AtomicU64,
    offered: AtomicU64,
    spared: AtomicU64,
    displaced: AtomicU64,
    /// Value per micro of the latest opportunities, as the bits of a float.
    ratios: [AtomicU32; SAMPLES],
    lost: [AtomicU64; LostReason::COUNTED],
    claimed: AtomicU64,
    throttled: AtomicU64,
    takes: AtomicU64,
    taken_micros: AtomicU64,
    floor_due_bits: AtomicU64,
}

fn add_f64(bits: &AtomicU64, x: f64) {
    let mut old = bits.load(Ordering::Relaxed);
    loop {
        let new = (f64::from_bits(old) + x).to_bits();
        match bits.compare_exchange_weak(old, new, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => return,
            Err(current) => old = current,
        }
    }
}

/// The opportunities of a cell since its previous step.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Opportunities {
    pub(super) all: u64,
    /// Those that need less than the boost cap.
    pub(super) within_reach: u64,
}

impl Traffic {
    /// Counts an opportunity, which is a candidate on target that reaches the relevance floor. If it `is_closed`, as for a
    /// track that is held back, it is sampled with a value of 0, so that the pacer does not plan to buy it.
    pub(crate) fn opportunity(&self, value: f64, is_closed: bool, price_micros: u64) -> Opportunities {
        let before = self.opportunities.fetch_add(1, Ordering::Relaxed);
        let sampled = before.saturating_sub(self.out_of_reach());
        self.sample(sampled, if is_closed { 0.0 } else { value }, price_micros);
        add_f64(&self.value_sum_bits, value);
        self.price_sum_micros.fetch_add(price_micros, Ordering::Relaxed);
        Opportunities { all: before + 1, within_reach: sampled + 1 }
    }

    /// Counts an opportunity that no boost can win, as if it had come `weight` times. Returns the number of all
    /// opportunities before it.
    pub(super) fn opportunity_out_of_reach(&self, weight: u32, value: f64, price_micros: u64) -> u64 {
        add_f64(&self.value_sum_bits, f64::from(weight) * value);
        self.price_sum_micros.fetch_add(u64::from(weight) * price_micros, Ordering::Relaxed);
        self.out_of_reach.fetch_add(weight.into(), Ordering::Relaxed);
        self.opportunities.fetch_add(weight.into(), Ordering::Relaxed)
    }

    fn sample(&self, position: u64, value: f64, price_micros: u64) {
        let ratio = (value / price_micros.max(1) as f64) as f32;
        self.ratios[position as usize % SAMPLES].store(ratio.to_bits(), Ordering::Relaxed);
    }

    /// Counts the placements that the floor promises an opt-in for one opportunity.
    pub(super) fn due(&self, placements: f64) {
        add_f64(&self.floor_due_bits, placements);
    }

    pub(super) fn count_spared(&self) {
        self.spared.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_displaced(&self) {
        self.displaced.fetch_add(1, Ordering::Relaxed);
    }

    /// The tracks that the campaign's protection has spared since the previous step.
    pub(super) fn spared(&self) -> u64 {
        self.spared.load(Ordering::Relaxed)
    }

    /// Counts a bid that wins by its relevance, and that the frequency cap allows.
    pub fn expect_placement(&self) {
        self.offered.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a winner for the throttle.
    pub fn won(&self) {
        self.wins.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn wins(&self) -> u64 {
        self.wins.load(Ordering::Relaxed)
    }

    pub(super) fn reset_wins(&self) {
        self.wins.store(0, Ordering::Relaxed);
    }

    /// Counts a take as a claim.
    pub(super) fn claimed(&self) {
        self.claimed.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts another node's claim that the token throttle has refused.
    pub(super) fn throttled(&self) {
        self.throttled.fetch_add(1, Ordering::Relaxed);
    }

    /// Brings the counters into the processor's cache.
    pub(super) fn preload(&self) {
        let lost = self.lost[LostReason::PromotedShare as usize].load(Ordering::Relaxed);
        std::hint::black_box((self.opportunities(), lost, self.ratios[0].load(Ordering::Relaxed)));
    }

    /// Opportunities since the previous step.
    pub fn opportunities(&self) -> u64 {
        self.opportunities.load(Ordering::Relaxed)
    }

    /// Those of them that were out of reach.
    pub(super) fn out_of_reach(&self) -> u64 {
        self.out_of_reach.load(Ordering::Relaxed)
    }

    /// Counts a token that was taken. Returns how many there are since the previous step.
    pub fn taken(&self, price_micros: u64) -> u64 {
        self.taken_micros.fetch_add(price_micros, Ordering::Relaxed);
        self.takes.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Tokens taken since the previous step.
    pub(crate) fn takes(&self) -> u64 {
        self.takes.load(Ordering::Relaxed)
    }

    /// Counts a lost placement.
    pub fn lost(&self, reason: LostReason) {
        self.lost_many(reason, 1);
    }

    /// Counts `count` lost placements.
    pub fn lost_many(&self, reason: LostReason, count: u32) {
        self.lost[reason as usize].fetch_add(count.into(), Ordering::Relaxed);
    }

    /// Reads the counts, as pacing takes them, and resets them. Counts of a request under way may fall into either
    /// step.
    pub fn drain(&self) -> StepInput {
        let take = |counter: &AtomicU64| counter.swap(0, Ordering::Relaxed);
        StepInput {
            opportunities: take(&self.opportunities),
            out_of_reach: take(&self.out_of_reach),
            value_sum: f64::from_bits(take(&self.value_sum_bits)),
            ratios: self.ratios.each_ref().map(|ratio| f32::from_bits(ratio.load(Ordering::Relaxed))),
            price_sum_micros: take(&self.price_sum_micros) as f64,
            offered: take(&self.offered),
            claimed: take(&self.claimed),
            throttled: take(&self.throttled),
            takes: take(&self.takes),
            taken_micros: take(&self.taken_micros),
            floor_due: f64::from_bits(take(&self.floor_due_bits)),
            spared: take(&self.spared),
            displaced: take(&self.displaced),
            lost: Losses::new(self.lost.each_ref().map(take)),
            ..StepInput::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draining_reads_everything_once() {
        let traffic = Traffic::default();
        traffic.opportunity(1.5, false, 2);
        traffic.opportunity_out_of_reach(4, 0.5, 2);
        assert_eq!(traffic.opportunity(0.25, true, 2), Opportunities { all: 6, within_reach: 2 });
        traffic.taken(7);
        traffic.lost(LostReason::PromotedShare);
        let counts = traffic.drain();
        assert_eq!((counts.opportunities, counts.value_sum, counts.price_sum_micros), (6, 3.75, 12.0));
        assert_eq!((counts.takes, counts.taken_micros, counts.lost[LostReason::PromotedShare]), (1, 7, 1));
        assert_eq!(counts.samples(), [0.75, 0.0]);
        assert_eq!(StepInput { ratios: [0.0; SAMPLES], ..traffic.drain() }, StepInput::default());
    }
}
