//! The scale of boosts. It has four *steps* for each doubling. A row of the counts has one *band* for each doubling.

/// The steps from 0 to [`TOP`].
pub(super) const STEPS: usize = 52;
/// The end of the scale. It is above every boost cap.
pub(super) const TOP: f32 = 16.0;
/// The first band ends at 1/64, and the last one begins at 4.
pub(super) const BANDS: usize = 10;
/// The exponent and the two highest bits of the mantissa of 1/512, where the steps begin.
const FIRST: u32 = (127 - 9) << 2;
const SHIFT: u32 = 21;

/// An amount for each band.
pub(super) type Bands = [f32; BANDS];
/// An amount at the beginning of each step, and at the end of the last one.
pub(super) type Curve = [f32; STEPS + 1];

/// The step of a boost. It is [`STEPS`] beyond the scale.
#[inline]
pub(super) fn step(boost: f32) -> usize {
    ((boost.max(f32::MIN_POSITIVE).to_bits() >> SHIFT).saturating_sub(FIRST) as usize).min(STEPS)
}

/// The band that contains a step.
#[inline]
pub(super) fn band_of(step: usize) -> usize {
    (step / 4).saturating_sub(2).min(BANDS - 1)
}

/// The boost at which a step begins.
pub(super) fn edge(step: usize) -> f32 {
    if step == 0 { 0.0 } else { f32::from_bits((FIRST + step as u32) << SHIFT) }
}

/// The number of steps below a boost, with the part of the last one.
pub(super) fn position(boost: f32) -> f32 {
    match step(boost) {
        STEPS => STEPS as f32,
        step => step as f32 + (boost - edge(step)) / (edge(step + 1) - edge(step)),
    }
}

/// The value of a curve at a position.
pub(super) fn at(curve: &Curve, position: f32) -> f32 {
    let step = (position as usize).min(STEPS - 1);
    curve[step] + (curve[step + 1] - curve[step]) * (position - step as f32)
}

/// The lowest boost at which a rising curve reaches an amount.
pub(super) fn boost_for(curve: &Curve, amount: f32) -> Option<f32> {
    let step = (0..STEPS).find(|step| curve[step + 1] >= amount)?;
    let part = (amount - curve[step]) / (curve[step + 1] - curve[step]).max(f32::MIN_POSITIVE);
    Some(edge(step) + part * (edge(step + 1) - edge(step)))
}

/// For each band, the share of its candidates that a boost moves into their slates.
#[derive(Clone)]
pub(super) struct Reach(pub(super) [Curve; BANDS]);

impl Reach {
    /// Without competition, and with needs that are spread evenly over the steps of each band.
    pub(super) fn alone() -> Self {
        Self(std::array::from_fn(|band| {
            let below = |end: usize| (0..end).filter(|step| band_of(*step) == band).count() as f32;
            std::array::from_fn(|end| below(end) / below(STEPS))
        }))
    }

    /// The candidates that a boost moves in.
    pub(super) fn of(&self, bands: &Bands, boost: f32) -> f32 {
        let position = position(boost);
        self.0.iter().zip(bands).map(|(curve, amount)| amount * at(curve, position)).sum()
    }

    /// The same for all boosts.
    pub(super) fn curve(&self, bands: &Bands) -> Curve {
        let mut sum = [0.0; STEPS + 1];
        for (curve, amount) in self.0.iter().zip(bands).filter(|(_, amount)| **amount > 0.0) {
            sum.iter_mut().zip(curve).for_each(|(sum, share)| *sum += amount * share);
        }
        sum
    }
}
