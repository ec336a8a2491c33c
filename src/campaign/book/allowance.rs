//! One allowance: a numbered block of tokens whose money is reserved, with the outcomes of each token.
//!
//! The bitmaps are exact: settling and releasing are idempotent by sequence number, without a window.

use crate::{
    book::{bitmap::Bitmap, limits::*},
    proto::{self, Counters, Day, Holder},
};

/// A block of tokens. Only the book changes it.
#[derive(Debug, Clone, PartialEq)]
pub struct Allowance {
    /// From 1, per campaign and incarnation, never reused.
    pub number: u32,
    /// Number of tokens; sequence numbers are below it. Only a shrink lowers it.
    pub n: u32,
    /// Price of each token, as of the grant.
    pub price_micros: u64,
    /// Hold time, as of the grant.
    pub hold_ms: u64,
    /// Late window, as of the grant.
    pub late_window_ms: u64,
    /// Shortest stream that counts, as of the grant; `None`: the campaign's, whatever it is now.
    pub min_stream_ms: Option<u64>,
    /// Whether a measured token counts for the frequency cap from its claim on, whatever is reported later.
    pub caps_claims: bool,
    /// The only holder that hands out its tokens.
    pub holder: Holder,
    /// When it was granted.
    pub granted_ms: u64,
    /// Tokens may be handed out until this moment.
    pub issue_until_ms: u64,
    /// The day that its grant named. See [`Allowance::first_day`].
    day: Option<Day>,
    /// Shard time of its closing; 0 while it is open.
    pub closed_ms: u64,
    /// A restore or a recovery keeps it open until this time. Otherwise it is 0.
    pub(super) kept_open_until_ms: u64,
    /// When its tokens stop billing, if a recovery before feature level 9 has frozen its money. Otherwise it is 0.
    lapses_ms: u64,
    /// Whether that time has come.
    pub(super) has_lapsed: bool,
    /// Tokens settled.
    pub settled_count: u32,
    /// Tokens released.
    pub released_count: u32,
    settled: Bitmap,
    released: Bitmap,
    /// The released tokens that still record outcomes: hold-outs, and plays whose last report did not bill.
    finished: Bitmap,
    /// The settled tokens that were reversed, and the outstanding ones that were given up after the closing.
    cancelled: Bitmap,
    /// The tokens that have been counted as placements for lift.
    measured: Bitmap,
    /// The tokens with `measures_late` whose stream has been counted for lift.
    pub(super) measured_streams: Bitmap,
    pub(super) notes: [Bitmap; Note::COUNT],
    /// The book's generation of changes in which it changed last; not part of the state.
    pub(super) dirty_in: u64,
}

/// A kind of outcome that is recorded once per token, beside the token's money.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Note {
    Impression,
    Stream,
    ShortStream,
    Skip,
    Save,
}

impl Note {
    const COUNT: usize = Self::ALL.len();
    pub(super) const ALL: [Self; 5] = [Self::Impression, Self::Stream, Self::ShortStream, Self::Skip, Self::Save];
    /// The kinds that a tail records.
    pub(super) const REMEMBERED: [Self; 4] = [Self::Stream, Self::ShortStream, Self::Skip, Self::Save];

    /// The campaign's count of such outcomes.
    pub(super) fn counter(self, counters: &mut Counters) -> &mut u64 {
        match self {
            Self::Impression => &mut counters.impressions,
            Self::Stream => &mut counters.streams,
            Self::ShortStream => &mut counters.short_streams,
            Self::Skip => &mut counters.skips,
            Self::Save => &mut counters.saves,
        }
    }
}

/// The state of one token's money.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenState {
    Outstanding,
    Settled,
    Released,
    /// Released as a hold-out or by a last report.
    Finished,
}

/// What has become of a token's money.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It may still bill.
    Unused,
    Billed,
    /// It will never bill.
    Void,
    Reversed,
}

impl Fate {
    /// Whether a token can get this fate after the `earlier` one.
    pub(crate) fn follows(self, earlier: Self) -> bool {
        matches!((earlier, self), (Self::Unused, Self::Billed | Self::Void) | (Self::Billed, Self::Reversed))
    }
}

/// What an allowance has recorded for one token.
#[derive(Debug, Clone, Copy)]
pub(super) struct Marks {
    pub(super) state: TokenState,
    /// One bit for each [`Note`].
    notes: u8,
}

impl Marks {
    pub(super) fn new(state: TokenState, notes: impl Iterator<Item = Note>) -> Self {
        Self { state, notes: notes.fold(0, |bits, note| bits | 1 << note as u8) }
    }

    /// Whether the play was reported as skipped or short.
    pub(super) fn is_skipped(self) -> bool {
        self.has(Note::Skip) || self.has(Note::ShortStream)
    }

    /// Whether this kind of outcome was recorded.
    pub(super) fn has(self, note: Note) -> bool {
        self.notes & 1 << note as u8 != 0
    }

    /// Whether the token has an outcome other than NOT_USED.
    pub(super) fn is_played(self) -> bool {
        matches!(self.state, TokenState::Settled | TokenState::Finished) || self.notes != 0
    }
}

impl Allowance {
    /// A new allowance.
    pub(super) fn new(number: u32, n: u32, terms: Terms, holder: Holder, times: Times) -> Self {
        Self {
            number,
            n,
            price_micros: terms.price_micros,
            hold_ms: terms.hold_ms,
            late_window_ms: terms.late_window_ms,
            min_stream_ms: terms.min_stream_ms,
            caps_claims: terms.caps_claims,
            holder,
            granted_ms: times.granted_ms,
            issue_until_ms: times.issue_until_ms,
            day: times.day,
            closed_ms: 0,
            kept_open_until_ms: 0,
            lapses_ms: 0,
            has_lapsed: false,
            settled_count: 0,
            released_count: 0,
            settled: Bitmap::default(),
            released: Bitmap::default(),
            finished: Bitmap::default(),
            cancelled: Bitmap::default(),
            measured: Bitmap::default(),
            measured_streams: Bitmap::default(),
            notes: Default::default(),
            dirty_in: 0,
        }
    }

    /// Whether its tokens may still settle.
    pub fn is_open(&self) -> bool {
        self.closed_ms == 0
    }

    /// The day on which it begins, in the campaign's time zone.
    pub fn first_day(&self) -> Day {
        self.day.unwrap_or_else(|| Day::in_utc(self.granted_ms))
    }

    /// The day of a token that was issued at this time. The allowance of a campaign without a daily cap may last beyond
    /// midnight, and its later tokens then belong to the next day.
    pub fn day_of(&self, issued_ms: u64) -> u32 {
        let Day { number, ends_ms } = self.first_day();
        number + u32::from(issued_ms.min(self.issue_until_ms) >= ends_ms)
    }

    /// Whether a token of this allowance may belong to this day.
    pub fn touches(&self, day: u32) -> bool {
        (self.day_of(0)..=self.day_of(u64::MAX)).contains(&day)
    }

    /// Tokens neither settled nor released.
    pub fn outstanding(&self) -> u32 {
        self.n - self.settled_count - self.released_count
    }

    /// The outstanding tokens with a skip or a short stream. They can still bill, but they seldom do.
    pub fn skipped(&self) -> u32 {
        let skips = [Note::Skip, Note::ShortStream].map(|note| &self.notes[note as usize]);
        Bitmap::count_where(skips, [&self.settled, &self.released])
    }

    /// The outstanding tokens without any report of their play.
    pub fn silent(&self) -> u32 {
        let reported = [&self.notes[Note::Skip as usize], &self.notes[Note::ShortStream as usize], &self.cancelled];
        self.outstanding() - Bitmap::count_where(reported, [&self.settled, &self.released])
    }

    /// Money of the outstanding tokens.
    pub fn outstanding_micros(&self) -> u64 {
        u64::from(self.outstanding()) * self.price_micros
    }

    /// When the promise of its last token ends, without any margin.
    pub fn promised_until_ms(&self) -> u64 {
        self.issue_until_ms + self.hold_ms
    }

    /// When it is due to close, without any margin.
    pub(super) fn open_until_ms(&self) -> u64 {
        self.promised_until_ms().max(self.kept_open_until_ms)
    }

    /// Lets its tokens bill from its money until this time.
    pub(super) fn keep_open_until(&mut self, until_ms: u64) {
        self.kept_open_until_ms = until_ms;
        // A late window must not begin again at the closing, because statements do not wait for it any more.
        if until_ms >= self.promised_until_ms() + self.late_window_ms {
            self.late_window_ms = 0;
        }
    }

    /// Whether it only keeps money from being spent, after a recovery before feature level 9 or a restore without tokens.
    pub(super) fn is_frozen(&self) -> bool {
        self.lapses_ms > 0 || self.holder == Holder::default()
    }

    /// When it lapses, if that is still to come and is before its end.
    pub(super) fn lapse_due_ms(&self) -> Option<u64> {
        (!self.has_lapsed && (1..self.promised_until_ms()).contains(&self.lapses_ms)).then_some(self.lapses_ms)
    }

    /// Until when its tokens bill from its money. It is `None` if it has lapsed, or if it has no holder and only holds
    /// money back after a restore or a recovery.
    pub fn bills_until_ms(&self) -> Option<u64> {
        let has_tokens = !self.has_lapsed && self.holder != Holder::default();
        has_tokens.then(|| self.lapse_due_ms().unwrap_or(self.open_until_ms()))
    }

    /// The outstanding tokens that have not been given up after the closing.
    pub(super) fn unused(&self) -> u32 {
        self.outstanding() - Bitmap::count_where([&self.cancelled], [&self.settled, &self.released])
    }

    /// Until when it is kept, without margin and retry window. An allowance that closed early is kept at least until
    /// its regular end: a save may come long after the stream that completed it.
    pub(super) fn kept_until_ms(&self) -> u64 {
        self.lapse_due_ms().unwrap_or(self.open_until_ms()).max(self.closed_ms)
    }

    /// The state of a token's money.
    #[inline]
    fn token(&self, sequence: u32) -> TokenState {
        if self.settled.get(sequence) {
            TokenState::Settled
        } else if self.finished.get(sequence) {
            TokenState::Finished
        } else if self.released.get(sequence) {
            TokenState::Released
        } else {
            TokenState::Outstanding
        }
    }

    /// Whether a token was settled.
    pub fn is_settled(&self, sequence: u32) -> bool {
        self.settled.get(sequence)
    }

    /// Marks an outstanding token as settled.
    pub(super) fn settle(&mut self, sequence: u32) {
        assert!(self.is_open() && sequence < self.n, "only tokens of open allowances settle");
        assert!(self.token(sequence) == TokenState::Outstanding && self.settled.set(sequence), "a token settles once");
        self.settled_count += 1;
    }

    /// What has become of a token's money, as far as late outcomes and reversals are concerned.
    #[inline]
    pub(super) fn fate(&self, sequence: u32) -> Fate {
        match (self.token(sequence), self.cancelled.get(sequence)) {
            (TokenState::Settled, false) => Fate::Billed,
            (TokenState::Settled, true) => Fate::Reversed,
            (TokenState::Outstanding, false) => Fate::Unused,
            _ => Fate::Void,
        }
    }

    /// Reverses a settled token, or decides an unused token after the closing.
    pub(super) fn set_fate(&mut self, sequence: u32, fate: Fate) {
        let is_due = fate.follows(self.fate(sequence)) && (fate == Fate::Reversed || !self.is_open());
        assert!(is_due && sequence < self.n, "a token settles once and is reversed once");
        if fate == Fate::Billed {
            self.settled.set(sequence);
            self.settled_count += 1;
        } else {
            self.cancelled.set(sequence);
        }
    }

    /// Counts a token as a placement for lift. Returns false if it has been counted before.
    pub(super) fn measure(&mut self, sequence: u32) -> bool {
        self.measured.set(sequence)
    }

    /// Whether the frequency cap has counted a token at its claim.
    pub(super) fn has_capped_claim(&self, sequence: u32) -> bool {
        self.caps_claims && self.measured.get(sequence)
    }

    /// Counts a token's stream for lift. Returns false if it has been counted before.
    pub(super) fn measure_stream(&mut self, sequence: u32) -> bool {
        self.measured_streams.set(sequence)
    }

    /// Marks an outstanding token as released.
    pub(super) fn release(&mut self, sequence: u32) {
        assert!(self.is_open() && sequence < self.n, "only tokens of open allowances are released");
        assert!(self.token(sequence) == TokenState::Outstanding && self.released.set(sequence), "released once");
        self.released_count += 1;
    }

    /// Marks an outstanding token as released and finished.
    pub(super) fn finish(&mut self, sequence: u32) {
        self.release(sequence);
        self.finished.set(sequence);
    }

    /// Records a kind of outcome of a token; false if it was recorded before.
    pub(super) fn note(&mut self, note: Note, sequence: u32) -> bool {
        assert!(sequence < self.n, "only tokens that exist are noted");
        self.notes[note as usize].set(sequence)
    }

    /// What has been recorded for a token.
    #[inline]
    pub(super) fn marks(&self, sequence: u32) -> Marks {
        let notes = self.notes.iter().rfold(0, |bits, notes| bits << 1 | u8::from(notes.get(sequence)));
        Marks { state: self.token(sequence), notes }
    }

    /// Lowers n to `issued`, but never below a token with an outcome: that one was evidently handed out. Returns the
    /// number of tokens removed; all of them were outstanding.
    pub(super) fn shrink(&mut self, issued: u32) -> u32 {
        let reported = self.bitmaps().map(Bitmap::end).max().unwrap_or(0);
        let n = issued.max(reported).min(self.n);
        let removed = self.n - n;
        self.n = n;
        removed
    }

    fn bitmaps(&self) -> impl Iterator<Item = &Bitmap> {
        [&self.settled, &self.released, &self.finished, &self.cancelled, &self.measured, &self.measured_streams]
            .into_iter()
            .chain(&self.notes)
    }

    /// Its record, which replies carry too.
    pub fn to_proto(&self, campaign: u64, incarnation: u32) -> proto::Allowance {
        let note = |note: Note| self.notes[note as usize].as_bytes().to_vec();
        proto::Allowance {
            campaign,
            incarnation,
            number: self.number,
            n: self.n,
            price_micros: self.price_micros,
            hold_ms: self.hold_ms,
            holder: Some(self.holder),
            granted_ms: self.granted_ms,
            issue_until_ms: self.issue_until_ms,
            closed_ms: self.closed_ms,
            kept_open_until_ms: self.kept_open_until_ms,
            lapses_ms: self.lapses_ms,
            has_lapsed: self.has_lapsed,
            settled: self.settled.as_bytes().to_vec(),
            released: self.released.as_bytes().to_vec(),
            impressions: note(Note::Impression),
            streams: note(Note::Stream),
            short_streams: note(Note::ShortStream),
            skips: note(Note::Skip),
            saves: note(Note::Save),
            min_stream_ms: self.min_stream_ms,
            caps_claims: self.caps_claims,
            finished: self.finished.as_bytes().to_vec(),
            day: self.day,
            late_window_ms: self.late_window_ms,
            cancelled: self.cancelled.as_bytes().to_vec(),
            measured: self.measured.as_bytes().to_vec(),
            measured_streams: self.measured_streams.as_bytes().to_vec(),
        }
    }

    /// From its record.
    ///
    /// # Errors
    /// What is wrong with the record.
    pub(super) fn from_proto(record: proto::Allowance) -> Result<Self, String> {
        let settled = Bitmap::from_bytes(record.settled);
        let released = Bitmap::from_bytes(record.released);
        let allowance = Self {
            number: record.number,
            n: record.n,
            price_micros: record.price_micros,
            hold_ms: record.hold_ms,
            late_window_ms: record.late_window_ms,
            min_stream_ms: record.min_stream_ms,
            caps_claims: record.caps_claims,
            holder: record.holder.ok_or("an allowance has no holder")?,
            granted_ms: record.granted_ms,
            issue_until_ms: record.issue_until_ms,
            day: record.day,
            closed_ms: record.closed_ms,
            kept_open_until_ms: record.kept_open_until_ms,
            lapses_ms: record.lapses_ms,
            has_lapsed: record.has_lapsed,
            settled_count: settled.count(),
            released_count: released.count(),
            settled,
            released,
            finished: Bitmap::from_bytes(record.finished),
            cancelled: Bitmap::from_bytes(record.cancelled),
            measured: Bitmap::from_bytes(record.measured),
            measured_streams: Bitmap::from_bytes(record.measured_streams),
            notes: [record.impressions, record.streams, record.short_streams, record.skips, record.saves]
                .map(Bitmap::from_bytes),
            dirty_in: 0,
        };
        allowance.check()?;
        Ok(allowance)
    }

    /// Its own invariants.
    ///
    /// # Errors
    /// The one that is broken.
    pub(super) fn check(&self) -> Result<(), String> {
        let number = self.number;
        let held = self.settled_count.checked_add(self.released_count);
        for (holds, broken) in [
            (number >= 1, "a number from 1"),
            (self.n <= ALLOWANCE_TOKENS_MAX, "not too many tokens"),
            (self.bitmaps().all(|bitmap| bitmap.end() <= self.n), "no bit beyond n"),
            (self.settled.count() == self.settled_count, "as many settled bits as counted"),
            (self.released.count() == self.released_count, "as many released bits as counted"),
            (self.settled.is_disjoint(&self.released), "no token both settled and released"),
            (self.finished.is_subset(&self.released), "every finished token is released"),
            (!self.is_open() || self.cancelled.is_subset(&self.settled), "an open one cancels only settled tokens"),
            (self.late_window_ms <= LATE_WINDOW_MAX_MS, "a late window within its limit"),
            (held.is_some_and(|held| held <= self.n), "not more settled and released than n"),
            (!self.is_open() || held != Some(self.n), "an open one has something outstanding"),
            (self.price_micros >= 1 && self.price_micros <= MICROS_MAX, "a price"),
            (self.price_micros.saturating_mul(u64::from(self.n)) <= MICROS_MAX, "not worth more than any budget"),
            (self.closed_ms.max(self.kept_open_until_ms) <= TIME_MAX_MS, "a sane time of closing"),
            (self.day.is_none_or(Day::is_valid), "a day that ends near its date"),
            (self.issue_until_ms <= TIME_MAX_MS && self.hold_ms <= HOLD_MAX_MS, "sane times"),
        ] {
            if !holds {
                return Err(format!("allowance {number}: {broken}"));
            }
        }
        Ok(())
    }
}

/// What a campaign's settings said when an allowance was granted: it holds for all its tokens.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms {
    pub(super) price_micros: u64,
    pub(super) hold_ms: u64,
    pub(super) late_window_ms: u64,
    /// `None`: not frozen.
    pub(super) min_stream_ms: Option<u64>,
    pub(super) caps_claims: bool,
}

/// When an allowance was granted, and until when its tokens may be handed out.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) granted_ms: u64,
    pub(super) issue_until_ms: u64,
    pub(super) day: Option<Day>,
}

/// How many tokens to request: at most half of what is free (a lost process strands no more), except for the last one;
/// 0 if nothing is free now. `pace_share_tokens` is what pacing plans for one allowance's life.
pub fn grant_size(free_micros: u64, price_micros: u64, pace_share_tokens: u64) -> u32 {
    let affordable = free_micros.checked_div(price_micros).unwrap_or(0);
    let n = affordable.min(pace_share_tokens.min(affordable / 2).max(1));
    n.min(u64::from(ALLOWANCE_TOKENS_MAX)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowance(n: u32) -> Allowance {
        let terms = Terms {
            price_micros: 10,
            hold_ms: 60_000,
            late_window_ms: 0,
            min_stream_ms: Some(30_000),
            caps_claims: true,
        };
        Allowance::new(1, n, terms, Holder::default(), Times { granted_ms: 0, issue_until_ms: 5_000, day: None })
    }

    #[test]
    fn grants_leave_half_of_what_is_free() {
        let table = [
            // free, price, pace share, n
            (0, 10, 5, 0),
            (9, 10, 5, 0),
            (10, 10, 5, 1),
            (19, 10, 0, 1),
            (30, 10, 5, 1),
            (40, 10, 5, 2),
            (1_000, 10, 5, 5),
            (1_000, 10, 500, 50),
            (1_000, 10, 0, 1),
            (MICROS_MAX, 1, u64::MAX, ALLOWANCE_TOKENS_MAX),
            (MICROS_MAX, MICROS_MAX, u64::MAX, 1),
            (10, 0, 5, 0),
        ];
        for (free, price, share, n) in table {
            assert_eq!(grant_size(free, price, share), n, "free {free}, price {price}, share {share}");
        }
    }

    #[test]
    fn a_shrink_never_goes_below_a_token_that_came_back() {
        let mut a = allowance(100);
        a.settle(3);
        assert!(a.note(Note::Skip, 40));
        assert_eq!(a.shrink(10), 59);
        assert_eq!((a.n, a.outstanding()), (41, 40));
        assert_eq!(a.shrink(80), 0, "never raised");
        assert_eq!(a.check(), Ok(()));
    }

    #[test]
    fn a_token_counts_as_skipped_once_and_only_while_it_is_outstanding() {
        let mut a = allowance(100);
        for (note, sequence) in [(Note::Skip, 1), (Note::ShortStream, 1), (Note::ShortStream, 70), (Note::Skip, 2)] {
            a.note(note, sequence);
        }
        a.note(Note::Save, 3);
        assert_eq!(a.skipped(), 3);
        a.settle(2);
        a.finish(70);
        assert_eq!(a.skipped(), 1);
    }

    #[test]
    fn a_record_restores_it() {
        let mut a = allowance(20);
        a.settle(19);
        a.release(2);
        a.finish(3);
        assert!(a.note(Note::Save, 5) && !a.note(Note::Save, 5));
        assert_eq!(Allowance::from_proto(a.to_proto(7, 1)), Ok(a));
    }

    #[test]
    fn a_damaged_record_is_refused() {
        let good = allowance(8).to_proto(7, 1);
        assert!(Allowance::from_proto(good.clone()).is_ok());
        for bad in [
            proto::Allowance { holder: None, ..good.clone() },
            proto::Allowance { settled: vec![1], released: vec![1], ..good.clone() },
            proto::Allowance { saves: vec![0, 1], ..good.clone() },
            proto::Allowance { measured_streams: vec![0, 1], ..good.clone() },
            proto::Allowance { finished: vec![1], ..good.clone() },
            proto::Allowance { settled: vec![255], ..good.clone() },
            proto::Allowance { number: 0, ..good.clone() },
            proto::Allowance { issue_until_ms: u64::MAX, ..good },
        ] {
            assert!(Allowance::from_proto(bad).is_err());
        }
    }

    #[test]
    #[should_panic(expected = "a token settles once")]
    fn settling_a_released_token_stops_the_process() {
        let mut a = allowance(2);
        a.release(1);
        a.settle(1);
    }
}
