//! What is remembered of an allowance during its late window: its terms, and two bits for each token. Further bits
//! say which other outcomes were recorded, and that the token's stream has been counted for lift.

use crate::{
    book::{
        allowance::{Allowance, Fate, Marks, Note, TokenState},
        bitmap::Bitmap,
        limits::{ALLOWANCE_TOKENS_MAX, MICROS_MAX},
    },
    proto::{Day, Tail},
};

const TERMS: usize = 7;
const NOTES: usize = Note::REMEMBERED.len();

/// One allowance of a [`Tail`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Remembered {
    pub(crate) number: u32,
    pub(crate) n: u32,
    pub(crate) price_micros: u64,
    pub(crate) min_stream_ms: u64,
    /// The day on which the allowance began.
    pub(crate) day: u32,
    /// Tokens from this time on belong to the next day. It is 0 if none does.
    pub(crate) next_day_ms: u64,
    /// The end of the late window, in seconds.
    pub(crate) until_s: u64,
    pub(crate) states: Vec<u8>,
    pub(in crate::book) measured_streams: Bitmap,
    /// One bitmap for each of [`Note::REMEMBERED`].
    pub(in crate::book) notes: [Bitmap; NOTES],
}

impl Allowance {
    /// Its terms and the fates of its tokens, for the rest of its late window. `min_stream_ms` is the campaign's.
    pub(in crate::book) fn remembered(&self, min_stream_ms: u64, keeps_notes: bool) -> Remembered {
        let Day { number: day, ends_ms } = self.first_day();
        let mut remembered = Remembered {
            number: self.number,
            n: self.n,
            price_micros: self.price_micros,
            min_stream_ms: self.min_stream_ms.unwrap_or(min_stream_ms),
            day,
            next_day_ms: if self.issue_until_ms >= ends_ms { ends_ms } else { 0 },
            until_s: (self.promised_until_ms() + self.late_window_ms).div_ceil(1_000),
            states: vec![0; self.n.div_ceil(4) as usize],
            measured_streams: self.measured_streams.clone(),
            notes: Default::default(),
        };
        if keeps_notes {
            remembered.notes = Note::REMEMBERED.map(|note| self.notes[note as usize].clone());
        }
        (0..self.n).for_each(|sequence| remembered.set_fate(sequence, self.fate(sequence)));
        remembered
    }
}

impl Remembered {
    pub(crate) fn fate(&self, sequence: u32) -> Fate {
        let bits = self.states[sequence as usize / 4] >> (sequence % 4 * 2) & 3;
        [Fate::Unused, Fate::Billed, Fate::Void, Fate::Reversed][usize::from(bits)]
    }

    pub(crate) fn set_fate(&mut self, sequence: u32, fate: Fate) {
        let byte = &mut self.states[sequence as usize / 4];
        let shift = sequence % 4 * 2;
        *byte = *byte & !(3 << shift) | (fate as u8) << shift;
    }

    /// The number of tokens that may still bill.
    pub(crate) fn unused(&self) -> u32 {
        self.n.saturating_sub(self.states.iter().map(|byte| ((byte | byte >> 1) & 0x55).count_ones()).sum())
    }

    /// The number of those whose play was not reported as skipped or short.
    pub(crate) fn silent(&self) -> u32 {
        let unused = self.unused();
        let noted = if unused > 0 { self.notes.iter().map(Bitmap::end).max().unwrap_or(0) } else { 0 };
        let is_skipped = |sequence: &u32| self.fate(*sequence) == Fate::Unused && self.marks(*sequence).is_skipped();
        unused.saturating_sub((0..noted).filter(is_skipped).count() as u32)
    }

    /// The number of tokens that have billed, whether or not they were reversed.
    pub(crate) fn billed(&self) -> u32 {
        self.states.iter().map(|byte| (byte & 0x55).count_ones()).sum()
    }

    /// What is recorded for a token. A tail cannot tell a released token from a finished one.
    pub(in crate::book) fn marks(&self, sequence: u32) -> Marks {
        let state = match self.fate(sequence) {
            Fate::Unused => TokenState::Outstanding,
            Fate::Billed | Fate::Reversed => TokenState::Settled,
            Fate::Void => TokenState::Finished,
        };
        let notes = Note::REMEMBERED.into_iter().zip(&self.notes);
        Marks::new(state, notes.filter(|(_, tokens)| tokens.get(sequence)).map(|(note, _)| note))
    }

    /// Records one of [`Note::REMEMBERED`]. Returns false if it was recorded before.
    pub(in crate::book) fn note(&mut self, note: Note, sequence: u32) -> bool {
        let position = Note::REMEMBERED.iter().position(|remembered| *remembered == note);
        self.notes[position.expect("a tail records this kind")].set(sequence)
    }

    /// The day of a token that was issued at this time.
    pub(crate) fn day_of(&self, issued_ms: u64) -> u32 {
        self.day.saturating_add((self.next_day_ms > 0 && issued_ms >= self.next_day_ms).into())
    }

    fn terms(&self) -> [u64; TERMS] {
        let Self { number, n, price_micros, min_stream_ms, day, next_day_ms, until_s, .. } = *self;
        [number.into(), n.into(), price_micros, min_stream_ms, day.into(), next_day_ms, until_s]
    }
}

impl Tail {
    /// Encodes allowances that are sorted by number.
    pub(crate) fn of(allowances: &[Remembered]) -> Self {
        let mut tail = Self::default();
        let mut previous = [0; TERMS];
        for allowance in allowances {
            let terms = allowance.terms();
            tail.terms.extend(terms.iter().zip(previous).map(|(term, before)| term.wrapping_sub(before).cast_signed()));
            tail.states.extend(&allowance.states);
            previous = terms;
        }
        let measured_streams = allowances.iter().map(|allowance| allowance.measured_streams.as_bytes());
        if measured_streams.clone().any(|bytes| !bytes.is_empty()) {
            tail.measured_streams = measured_streams.map(<[u8]>::to_vec).collect();
        }
        let notes = allowances.iter().flat_map(|allowance| &allowance.notes).map(Bitmap::as_bytes);
        if notes.clone().any(|bytes| !bytes.is_empty()) {
            tail.notes = notes.map(<[u8]>::to_vec).collect();
        }
        tail
    }

    /// Unpacks the allowances that [`Tail::of`] has packed. Returns `None` if the record is damaged or empty.
    pub(crate) fn allowances(&self) -> Option<Vec<Remembered>> {
        let (differences, []) = self.terms.as_chunks::<TERMS>() else { return None };
        let mut allowances = Vec::new();
        let mut terms = [0_u64; TERMS];
        let mut states = &self.states[..];
        if ![0, differences.len()].contains(&self.measured_streams.len())
            || ![0, NOTES * differences.len()].contains(&self.notes.len())
        {
            return None;
        }
        for (position, differences) in differences.iter().enumerate() {
            let previous_number = terms[0];
            terms.iter_mut().zip(differences).for_each(|(term, step)| *term = term.wrapping_add_signed(*step));
            let [number, n, price_micros, min_stream_ms, day, next_day_ms, until_s] = terms;
            let n = u32::try_from(n).ok()?;
            let day = day.try_into().ok()?;
            if number <= previous_number || n > ALLOWANCE_TOKENS_MAX || !(1..=MICROS_MAX).contains(&price_micros) {
                return None;
            }
            let number = number.try_into().ok()?;
            let states = states.split_off(..n.div_ceil(4) as usize)?.to_vec();
            let measured_streams = Bitmap::from_bytes(self.measured_streams.get(position).cloned().unwrap_or_default());
            let note = |kind| Bitmap::from_bytes(self.notes.get(NOTES * position + kind).cloned().unwrap_or_default());
            let notes: [Bitmap; NOTES] = std::array::from_fn(note);
            if measured_streams.end() > n || notes.iter().any(|tokens| tokens.end() > n) {
                return None;
            }
            allowances.push(Remembered {
                number,
                n,
                price_micros,
                min_stream_ms,
                day,
                next_day_ms,
                until_s,
                states,
                measured_streams,
                notes,
            });
        }
        (states.is_empty() && !allowances.is_empty()).then_some(allowances)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FATES: [Fate; 4] = [Fate::Unused, Fate::Billed, Fate::Void, Fate::Reversed];

    #[test]
    fn measured_streams_must_belong_to_tokens() {
        let is_sound = |measured_streams| {
            Tail { terms: vec![1, 4, 1, 0, 0, 0, 0], states: vec![0], measured_streams, notes: Vec::new() }
                .allowances()
                .is_some()
        };
        assert_eq!([vec![vec![8]], vec![vec![16]], vec![vec![8]; 2]].map(is_sound), [true, false, false]);
    }

    proptest! {
        #[test]
        fn allowances_survive_their_encoding(
            drawn in prop::collection::vec(
                (1..9_u32, 1..=MICROS_MAX, any::<[u64; 3]>(), prop::collection::vec(0..4_usize, 0..30)),
                1..9,
            ),
        ) {
            let mut allowances = Vec::new();
            let mut number = 0;
            for (step, price_micros, [min_stream_ms, next_day_ms, until_s], fates) in &drawn {
                number += step;
                let n = fates.len() as u32;
                let states = vec![0xff; fates.len().div_ceil(4)];
                let price_micros = *price_micros;
                let min_stream_ms = *min_stream_ms;
                let next_day_ms = *next_day_ms;
                let until_s = *until_s;
                let measured_streams = Bitmap::from_bytes(vec![*step as u8 % 3; fates.len() / 8]);
                let notes = [1, 2, 4, 8].map(|bit| Bitmap::from_bytes(vec![*step as u8 & bit; fates.len() / 8]));
                let mut one = Remembered {
                    number, n, price_micros, min_stream_ms, day: *step, next_day_ms, until_s, states, measured_streams, notes,
                };
                (0..).zip(fates).for_each(|(sequence, fate)| one.set_fate(sequence, FATES[*fate]));
                prop_assert!((0..).zip(fates).all(|(sequence, fate)| one.fate(sequence) == FATES[*fate]));
                allowances.push(one);
            }
            prop_assert_eq!(Tail::of(&allowances).allowances(), Some(allowances));
        }

        #[test]
        fn whatever_decodes_encodes_to_the_same_record(
            terms in prop::collection::vec(prop_oneof![8 => 0..5_i64, 1 => any::<i64>()], 6..15),
            states in prop::collection::vec(any::<u8>(), 0..3),
        ) {
            let tail = Tail { terms, states, ..Tail::default() };
            if let Some(allowances) = tail.allowances() {
                prop_assert_eq!(Tail::of(&allowances), tail);
            }
        }
    }
}
