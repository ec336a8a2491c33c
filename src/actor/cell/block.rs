//! The tokens of one allowance. Issuing one is a single atomic operation.

use std::sync::atomic::{AtomicU64, Ordering};

use andante_machine::mutant;

#[cfg(andante_mutants)]
use andante_campaign::proto;
use andante_campaign::{
    allowance::Allowance,
    controller::{grants::Current, schedule::Supply},
    proto::Holder,
};

/// Set when the allowance is sealed, and never cleared. It shares the word with the next sequence number, so that the
/// number read after sealing is final.
const SEALED: u64 = 1 << 63;

/// An applied allowance in its holder's cell.
#[derive(Debug)]
pub struct Block {
    /// Its number.
    pub number: u32,
    /// Tokens in it.
    pub n: u32,
    /// Price of each, micros.
    pub price_micros: u64,
    /// Hold time of its tokens.
    pub hold_ms: u64,
    /// Its tokens may be issued until this time, in UTC milliseconds.
    pub issue_until_ms: u64,
    /// The only holder that may issue its tokens.
    pub holder: Holder,
    word: AtomicU64,
}

/// The terms of an applied allowance, as the leader sends them to its holder.
#[derive(Debug, Clone, Copy)]
pub struct Granted {
    /// Its number.
    pub number: u32,
    /// Tokens in it.
    pub n: u32,
    /// Price of each, micros.
    pub price_micros: u64,
    /// Hold time of its tokens.
    pub hold_ms: u64,
    /// Its tokens may be issued until this time, in UTC milliseconds.
    pub issue_until_ms: u64,
}

impl From<&Allowance> for Granted {
    fn from(allowance: &Allowance) -> Self {
        let Allowance { number, n, price_micros, hold_ms, issue_until_ms, .. } = *allowance;
        Self { number, n, price_micros, hold_ms, issue_until_ms }
    }
}

impl Block {
    /// Creates the block of an allowance that was applied for a holder on this node.
    pub fn new(allowance: &Allowance) -> Self {
        Self::granted(allowance.holder, allowance.into())
    }

    /// Creates the block of an allowance that the leader has applied for this holder.
    pub fn granted(holder: Holder, granted: Granted) -> Self {
        let Granted { number, n, price_micros, hold_ms, issue_until_ms } = granted;
        Self { number, n, price_micros, hold_ms, issue_until_ms, holder, word: AtomicU64::new(0) }
    }

    /// A block of a grant that may never be applied.
    #[cfg(andante_mutants)]
    pub fn proposed(grant: &proto::Grant, spec: &proto::Spec) -> Self {
        Self {
            number: grant.number,
            n: grant.n,
            price_micros: spec.price_micros,
            hold_ms: spec.hold_ms,
            issue_until_ms: grant.issue_until_ms.min(spec.end_ms),
            holder: grant.holder.unwrap_or_default(),
            word: AtomicU64::new(0),
        }
    }

    /// A block without an allowance, for the holder of epoch 1.
    #[cfg(test)]
    pub(crate) fn with_tokens(n: u32) -> Self {
        Self {
            number: 1,
            n,
            price_micros: 5,
            hold_ms: 10,
            issue_until_ms: 100,
            holder: Holder { cell_epoch: 1, ..Holder::default() },
            word: AtomicU64::new(0),
        }
    }

    /// The same with another number.
    #[cfg(test)]
    pub(crate) fn numbered(mut self, number: u32) -> Self {
        self.number = number;
        self
    }

    /// The same for another holder.
    #[cfg(test)]
    pub(crate) fn held_by(mut self, cell_epoch: u64) -> Self {
        self.holder.cell_epoch = cell_epoch;
        self
    }

    /// Takes the next sequence number; `None` if the block is sealed, used up or past its time. No number is given
    /// twice.
    pub fn take(&self, now_ms: u64) -> Option<u32> {
        if now_ms > self.issue_until_ms || !self.has_left() {
            return None;
        }
        // The check above bounds the word: it exceeds `n` by at most one per thread.
        let word = next(self.word.fetch_add(1, Ordering::AcqRel));
        (word < u64::from(self.n)).then_some(word as u32)
    }

    /// Whether a token is left.
    pub fn has_left(&self) -> bool {
        next(self.word.load(Ordering::Acquire)) < u64::from(self.n)
    }

    /// The tokens that are not issued yet. A sealed block has none.
    pub fn left(&self) -> u32 {
        let word = self.word.load(Ordering::Acquire);
        if word & SEALED != 0 { 0 } else { self.n.saturating_sub(word as u32) }
    }

    /// The block as a report names it.
    pub(crate) fn current(&self) -> Current {
        Current { number: self.number, issued: self.n - self.left() }
    }

    pub(super) fn supply(&self) -> Supply {
        Supply { tokens: self.left(), issue_until_ms: self.issue_until_ms }
    }

    /// Permanently stops issuing tokens, and returns how many were issued. A take that is being refused at this moment
    /// may be counted too. Sealing again returns the same number.
    pub fn seal(&self) -> u32 {
        let word = self.word.fetch_or(SEALED, Ordering::AcqRel);
        ((word & !SEALED).min(u64::from(self.n))) as u32
    }

    /// Whether it was sealed.
    pub fn is_sealed(&self) -> bool {
        self.word.load(Ordering::Acquire) & SEALED != 0
    }
}

/// The next sequence number in a word. Once the block is sealed, it is larger than any allowance.
fn next(word: u64) -> u64 {
    if word & SEALED != 0 && mutant!(SealIgnored) { word & !SEALED } else { word }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        sync::{Arc, Mutex},
    };

    use super::*;

    #[test]
    fn sequence_numbers_are_given_once_and_in_order() {
        let block = Block::with_tokens(3);
        assert_eq!([0; 5].map(|_| block.take(100)), [Some(0), Some(1), Some(2), None, None]);
        assert_eq!(block.left(), 0);
    }

    #[test]
    fn nothing_is_handed_out_after_its_time() {
        assert_eq!(Block::with_tokens(3).take(101), None);
    }

    #[test]
    fn a_sealed_block_hands_out_nothing_and_says_how_many_it_did() {
        let block = Block::with_tokens(3);
        block.take(0);
        assert_eq!(block.seal(), 1);
        assert_eq!(block.take(0), None);
        assert_eq!(block.seal(), 1, "sealing again changes nothing");
        assert_eq!(block.left(), 0);
    }

    #[test]
    fn takers_and_a_sealer_on_many_threads_agree_on_what_was_handed_out() {
        let block = Arc::new(Block::with_tokens(10_000));
        let taken = Arc::new(Mutex::new(BTreeSet::new()));
        let issued = std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    while let Some(sequence) = block.take(0) {
                        assert!(taken.lock().unwrap().insert(sequence), "{sequence} was given twice");
                    }
                });
            }
            while block.left() > 5_000 {
                std::hint::spin_loop();
            }
            block.seal()
        });
        let taken = taken.lock().unwrap();
        assert_eq!(taken.len() as u32, issued);
        assert_eq!(taken.last().map(|last| last + 1), Some(issued));
    }
}
