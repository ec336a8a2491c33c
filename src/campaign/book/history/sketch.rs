//! Sets of listeners that are small, can be merged, and do not change when a listener is added again.
//!
//! A listener's *code* has 26 bits: a register, a rank, and eight further bits that tell listeners apart. Two listeners
//! share their code once in three million times. That is enough for counting, and too little to identify a listener of
//! a large service. A sketch lists up to 512 codes. After that it keeps only the highest rank of each register, which is
//! a HyperLogLog (Flajolet et al., 2007) with a standard error of 1.6 %. [`crate::audience`] estimates the counts.

use xxhash_rust::xxh3::xxh3_64;

use crate::proto;

const REGISTER_BITS: u32 = 12;
const RANK_BITS: u32 = 6;
const EXTRA_BITS: u32 = 8;
const CODE_BITS: u32 = REGISTER_BITS + RANK_BITS + EXTRA_BITS;
pub(crate) const REGISTERS: usize = 1 << REGISTER_BITS;
/// The number of values that a register can have.
pub(crate) const RANKS: usize = 1 << RANK_BITS;
/// This many encoded codes take about three quarters of the bytes of the registers.
const CODES_MAX: usize = 512;
/// The highest value of a register's four bits in a record. It means that the register is stored separately.
const HIGH: u8 = 15;
const DAMAGED: &str = "a sketch of its listeners is damaged";

/// The code of a listener's hash.
#[inline]
pub(crate) fn code(listener: u64) -> u32 {
    // Hashing again makes the code independent of the bits that choose a listener's group or bucket.
    let hash = xxh3_64(&listener.to_le_bytes());
    let rest = hash << REGISTER_BITS;
    let rank = rest.leading_zeros().min(u64::BITS - REGISTER_BITS) + 1;
    let register = hash >> (u64::BITS - REGISTER_BITS);
    let extra = (rest << rank) >> (u64::BITS - EXTRA_BITS);
    ((register as u32) << RANK_BITS | rank) << EXTRA_BITS | extra as u32
}

/// Whether a stored number can be a code.
pub(crate) fn is_code(code: u32) -> bool {
    code >> CODE_BITS == 0
}

/// A set of listeners. Its value does not depend on the order in which they were added or merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Sketch {
    /// Sorted and unique.
    Codes(Vec<u32>),
    Registers(Box<[u8; REGISTERS]>),
}

impl Default for Sketch {
    fn default() -> Self {
        Self::Codes(Vec::new())
    }
}

impl Sketch {
    pub(crate) fn add(&mut self, added: impl Iterator<Item = u32>) {
        match self {
            Self::Registers(registers) => raise(registers, added),
            Self::Codes(codes) => {
                codes.extend(added);
                // The stable sort is quick for two sorted runs.
                codes.sort();
                codes.dedup();
                if codes.len() > CODES_MAX {
                    let mut registers = Box::new([0; REGISTERS]);
                    raise(&mut registers, codes.iter().copied());
                    *self = Self::Registers(registers);
                }
            }
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        match (&mut *self, other) {
            (_, Self::Codes(codes)) => self.add(codes.iter().copied()),
            (Self::Registers(own), Self::Registers(others)) => {
                own.iter_mut().zip(others.iter()).for_each(|(own, other)| *own = (*own).max(*other));
            }
            (Self::Codes(codes), Self::Registers(others)) => {
                let mut registers = others.clone();
                raise(&mut registers, codes.iter().copied());
                *self = Self::Registers(registers);
            }
        }
    }

    /// Returns `None` for an empty sketch.
    pub(crate) fn to_proto(&self) -> Option<proto::Sketch> {
        match self {
            Self::Codes(codes) if codes.is_empty() => None,
            Self::Codes(codes) => {
                let steps = codes.iter().scan(0, |previous, code| Some(code - std::mem::replace(previous, *code)));
                Some(proto::Sketch { codes: steps.collect(), ..proto::Sketch::default() })
            }
            Self::Registers(registers) => {
                let floor = registers.iter().copied().fold(u8::MAX, u8::min);
                let bits = |rank: u8| (rank - floor).min(HIGH);
                Some(proto::Sketch {
                    codes: Vec::new(),
                    floor: floor.into(),
                    registers: registers.as_chunks().0.iter().map(|&[low, high]| bits(low) | bits(high) << 4).collect(),
                    high_registers: registers.iter().copied().filter(|rank| bits(*rank) == HIGH).collect(),
                })
            }
        }
    }

    pub(crate) fn from_proto(record: Option<&proto::Sketch>) -> Result<Self, String> {
        let Some(proto::Sketch { codes, floor, registers, high_registers }) = record else {
            return Ok(Self::default());
        };
        if registers.is_empty() {
            let sums = codes.iter().scan(0, |sum: &mut u32, step| {
                *sum = sum.saturating_add(*step);
                Some(*sum)
            });
            let codes: Vec<u32> = sums.collect();
            let is_valid = codes.len() <= CODES_MAX && codes.is_sorted_by(|one, next| one < next);
            return if is_valid && codes.last().copied().is_none_or(is_code) {
                Ok(Self::Codes(codes))
            } else {
                Err(DAMAGED.into())
            };
        }
        if registers.len() != REGISTERS / 2 || *floor as usize >= RANKS {
            return Err(DAMAGED.into());
        }
        let floor = *floor as u8;
        let mut ranks = Box::new([0; REGISTERS]);
        let mut high = high_registers.iter();
        for (pair, bits) in ranks.as_chunks_mut().0.iter_mut().zip(registers) {
            *pair = [floor + (bits & HIGH), floor + (bits >> 4)];
        }
        for rank in ranks.iter_mut().filter(|rank| **rank == floor + HIGH) {
            *rank = *high.next().ok_or(DAMAGED)?;
        }
        let is_valid = usize::from(ranks.iter().copied().fold(0, u8::max)) < RANKS;
        if is_valid { Ok(Self::Registers(ranks)) } else { Err(DAMAGED.into()) }
    }
}

fn raise(registers: &mut [u8; REGISTERS], codes: impl Iterator<Item = u32>) {
    for code in codes {
        let register = &mut registers[(code >> (RANK_BITS + EXTRA_BITS)) as usize];
        *register = (*register).max(((code >> EXTRA_BITS) as usize % RANKS) as u8);
    }
}

/// The listeners of promoted plays.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audience {
    pub(crate) streamed: Sketch,
    pub(crate) new: Sketch,
    pub(crate) saved: Sketch,
}

impl Audience {
    /// Adds the listeners of another audience. A listener who is in both counts once.
    pub fn merge(&mut self, other: &Self) {
        self.streamed.merge(&other.streamed);
        self.new.merge(&other.new);
        self.saved.merge(&other.saved);
    }

    /// About the bytes of [`Audience::to_proto`].
    pub fn encoded_bytes(&self) -> usize {
        let bytes = |sketch: &Sketch| match sketch {
            Sketch::Codes(codes) => 4 * codes.len(),
            Sketch::Registers(_) => REGISTERS / 2,
        };
        bytes(&self.streamed) + bytes(&self.new) + bytes(&self.saved)
    }

    /// The compact form, which takes at most about 6 KB.
    pub fn to_proto(&self) -> proto::Audience {
        proto::Audience { streamed: self.streamed.to_proto(), new: self.new.to_proto(), saved: self.saved.to_proto() }
    }

    /// The reverse of [`Audience::to_proto`].
    ///
    /// # Errors
    /// The record is damaged.
    pub fn from_proto(record: &proto::Audience) -> Result<Self, String> {
        Ok(Self {
            streamed: Sketch::from_proto(record.streamed.as_ref())?,
            new: Sketch::from_proto(record.new.as_ref())?,
            saved: Sketch::from_proto(record.saved.as_ref())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(listeners: impl Iterator<Item = u64>) -> Sketch {
        let mut sketch = Sketch::default();
        sketch.add(listeners.map(code));
        sketch
    }

    #[test]
    fn codes_never_change() {
        assert_eq!([0, 1, u64::MAX].map(code), [52_281_703, 12_501_387, 21_251_271]);
    }

    proptest! {
        #[test]
        fn a_merge_equals_the_sketch_of_all_listeners_and_survives_its_encoding(
            (first, overlap) in (any::<u32>().prop_map(u64::from), 0..300_u64),
            sizes in [0..900_u64, 0..900_u64],
            high in prop::option::of(15..64_u32),
        ) {
            let second = (first + sizes[0]).saturating_sub(overlap);
            let one = first..first + sizes[0];
            let other = second..second + sizes[1];
            let mut merged = of(one.clone());
            let mut whole = of(other.clone().chain(one));
            [&mut merged, &mut whole].into_iter().for_each(|sketch| sketch.add(high.map(|rank| rank << EXTRA_BITS).into_iter()));
            merged.merge(&of(other));
            prop_assert_eq!(&merged, &whole);
            prop_assert_eq!(Sketch::from_proto(merged.to_proto().as_ref()), Ok(whole));
        }

        #[test]
        fn whatever_decodes_can_be_merged_and_encoded_again(
            codes in prop::collection::vec(prop_oneof![0..3_u32, 0..1_u32 << 24, any::<u32>()], 0..6),
            floor in 0..70_u32,
            (bits, length) in (any::<u8>(), prop::sample::select(vec![0, 5, REGISTERS / 2])),
            high_registers in prop::collection::vec(any::<u8>(), 0..3),
        ) {
            let mut registers = vec![0; length];
            registers.first_mut().into_iter().for_each(|first| *first = bits);
            if let Ok(mut sketch) = Sketch::from_proto(Some(&proto::Sketch { codes, floor, registers, high_registers })) {
                sketch.merge(&of(0..520));
                prop_assert_eq!(Sketch::from_proto(sketch.to_proto().as_ref()), Ok(sketch));
            }
        }
    }
}
