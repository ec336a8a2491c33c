//! The counts of one track in one source of requests.

use super::grid::BANDS;

/// The size of a row in memory, in a file and in a message.
pub const ROW_BYTES: usize = 128;
/// All older times, the latest complete window, and the current one.
pub(super) const WINDOWS: usize = 3;
/// The extra band of the candidates that were in their slates without promotion.
pub(super) const ORGANIC: usize = BANDS;
/// The markets that a row tells apart.
const MARKETS: usize = 10;

/// The weights of the requests in which the track was a candidate, divided in three ways.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Row {
    pub(super) key: u64,
    /// The number of windows that had ended when the row was last used.
    pub(super) epoch: u32,
    pub(super) windows: [f32; WINDOWS],
    pub(super) bands: [f32; BANDS + 1],
    pub(super) market_weights: [f32; MARKETS],
    pub(super) markets: [u16; MARKETS],
}

/// The windows that have ended, and the share of the older counts that each of the latest ends has kept.
#[derive(Clone, Copy)]
pub(super) struct Ageing<'a> {
    pub(super) epoch: u32,
    pub(super) decays: &'a [f32],
}

impl Row {
    pub(super) fn weight(&self) -> f32 {
        self.windows.iter().sum()
    }

    /// Ends the windows that have ended since the row was last used.
    #[inline]
    pub(super) fn catch_up(&mut self, Ageing { epoch, decays }: Ageing) {
        if self.epoch >= epoch {
            return;
        }
        let Some(first) = decays.len().checked_sub((epoch - self.epoch) as usize) else {
            *self = Self { key: self.key, epoch, ..Self::default() };
            return;
        };
        for decay in &decays[first..] {
            let [older, latest, current] = self.windows;
            self.windows = [(older + latest) * decay, current, 0.0];
            self.bands.iter_mut().chain(&mut self.market_weights).for_each(|weight| *weight *= decay);
        }
        self.epoch = epoch;
    }

    /// Counts a candidate. `draw` returns a random number from 0 to 1.
    ///
    /// An unlisted market is added to the smallest entry, and takes it over with a probability of its share in it. The sum
    /// for any set of markets is then unbiased (Ting, "Data sketches for disaggregated subset sum and frequent item
    /// estimation", 2018).
    #[inline]
    pub(super) fn add(&mut self, band: usize, market: u16, weight: f32, draw: impl FnOnce() -> f32) {
        self.windows[WINDOWS - 1] += weight;
        self.bands[band] += weight;
        self.add_market(market, weight, draw);
    }

    /// The part of [`Row::add`] that counts the market.
    #[inline]
    pub(super) fn add_market(&mut self, market: u16, weight: f32, draw: impl FnOnce() -> f32) {
        if let Some(at) = self.markets.iter().position(|listed| *listed == market) {
            self.market_weights[at] += weight;
            return;
        }
        let weights = &mut self.market_weights;
        let at = (1..MARKETS).fold(0, |least, at| if weights[at] < weights[least] { at } else { least });
        weights[at] += weight;
        if draw() * weights[at] <= weight {
            self.markets[at] = market;
        }
    }

    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend(self.key.to_le_bytes());
        bytes.extend(self.epoch.to_le_bytes());
        for weight in self.windows.iter().chain(&self.bands).chain(&self.market_weights) {
            bytes.extend(weight.to_le_bytes());
        }
        self.markets.iter().for_each(|market| bytes.extend(market.to_le_bytes()));
    }

    pub(super) fn read(bytes: &[u8; ROW_BYTES]) -> Self {
        fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
            let (first, others) = rest.split_first_chunk().expect("a row has room for all its fields");
            *rest = others;
            *first
        }
        let rest = &mut &bytes[..];
        Self {
            key: u64::from_le_bytes(take(rest)),
            epoch: u32::from_le_bytes(take(rest)),
            windows: std::array::from_fn(|_| f32::from_le_bytes(take(rest))),
            bands: std::array::from_fn(|_| f32::from_le_bytes(take(rest))),
            market_weights: std::array::from_fn(|_| f32::from_le_bytes(take(rest))),
            markets: std::array::from_fn(|_| u16::from_le_bytes(take(rest))),
        }
    }
}
