//! Looks up what the book knows about a token. Nothing here changes the book.

use andante_machine::mutant;

use crate::{
    book::{
        Book,
        allowance::{Allowance, Fate, Marks},
        cap_plays::groups::FrequencyLimit,
        delete::DeletedCampaign,
        limits::TIME_MAX_MS,
        tails::{self, Found},
    },
    proto::Outcome,
};

/// A token that the book knows, with the terms under which it was issued.
pub(super) struct Token {
    /// The position of the token's campaign in the book. It is `None` if the campaign was deleted.
    pub(super) at: Option<u32>,
    pub(super) place: Place,
    pub(super) fate: Fate,
    /// The kind of outcome that bills.
    pub(super) billable: i32,
    pub(super) min_stream_ms: u64,
    pub(super) price_micros: u64,
    pub(super) issued_ms: u64,
    pub(super) day: u32,
    pub(super) has_late_window: bool,
    pub(super) has_frequency_cap: bool,
    /// Whether the frequency cap counts its claim instead of its outcomes.
    pub(super) is_capped_at_claim: bool,
    /// For a mutant: whether its allowance is unchanged since it was read from a record.
    #[cfg(andante_mutants)]
    pub(super) is_restored: bool,
}

/// Where a token is stored.
pub(super) enum Place {
    /// In an open allowance, so its money is reserved until it bills or is released.
    Open(Marks),
    /// In a closed allowance.
    Closed(Marks),
    /// In the campaign's tail, which remembers the tokens of old allowances until their late windows end.
    Tail(Box<Found>),
}

impl Token {
    /// The state of the token's money, and the kinds of outcomes that it already has.
    pub(super) fn marks(&self, outcome: &Outcome) -> Marks {
        match &self.place {
            Place::Open(marks) | Place::Closed(marks) => *marks,
            Place::Tail(found) => found.allowance().marks(outcome.sequence),
        }
    }
}

/// Why the book does not know a token.
#[derive(Clone, Copy)]
pub(super) enum Missing {
    /// No campaign has its key.
    Campaign,
    /// Its allowance was never granted, or belongs to a former campaign of the same name.
    Allowance,
    /// Its allowance is forgotten.
    Forgotten,
    /// A restore or a recovery has lost its allowance.
    Lost,
    /// Its allowance has no such sequence number.
    Sequence,
}

/// Whether a token's allowance has closed, and the book knows of no play for it.
pub(super) fn is_silent_after_closing(found: &Result<Token, Missing>) -> bool {
    match found {
        Ok(token) => token.fate == Fate::Unused && !matches!(token.place, Place::Open(_)),
        Err(missing) => matches!(missing, Missing::Forgotten | Missing::Lost),
    }
}

impl Book {
    /// Looks for an outcome's token in its allowance, in the campaign's tail, or among the deleted campaigns.
    #[inline]
    pub(super) fn find(&self, outcome: &Outcome) -> Result<Token, Missing> {
        let Some(at) = self.by_key.get(&outcome.campaign).copied() else {
            return self.find_deleted(outcome, Missing::Campaign);
        };
        let state = self.state(at);
        let number = outcome.number;
        if state.incarnation != outcome.incarnation && !mutant!(IncarnationIgnored) {
            return self.find_deleted(outcome, Missing::Allowance);
        }
        if !(1..state.next_allowance).contains(&number) {
            return Err(Missing::Allowance);
        }
        let Some(allowance) = state.open.get(&number).or_else(|| state.closed.get(&number)) else {
            return self.find_in_tail(at, outcome);
        };
        let token = in_allowance(allowance, outcome, state.spec.billable, state.spec.min_stream_ms)?;
        Ok(Token { at: Some(at), has_frequency_cap: FrequencyLimit::from(&*state.spec).is_set(), ..token })
    }

    /// Looks for a token of a deleted campaign. `unknown` is the error if the book does not remember such a deletion.
    #[cold]
    fn find_deleted(&self, outcome: &Outcome, unknown: Missing) -> Result<Token, Missing> {
        let deleted = self.deletions.get((outcome.campaign, outcome.incarnation)).ok_or(unknown)?;
        let DeletedCampaign { deletion, closed } = &**deleted;
        if !(1..deletion.next_allowance).contains(&outcome.number) {
            return Err(Missing::Allowance);
        }
        let allowance = closed.get(&outcome.number).ok_or(Missing::Forgotten)?;
        in_allowance(allowance, outcome, deletion.billable, deletion.min_stream_ms)
    }

    /// Looks for a token whose allowance is no longer among the open or closed ones of the campaign at position `at`. The
    /// campaign's tail still has the token until its late window ends.
    #[cold]
    fn find_in_tail(&self, at: u32, outcome: &Outcome) -> Result<Token, Missing> {
        let state = self.state(at);
        if state.has_skipped(outcome.number) {
            return Err(Missing::Lost);
        }
        let found = tails::find(state.id(), outcome.number, &self.archive).ok_or(Missing::Forgotten)?;
        let allowance = found.allowance();
        let issued_ms = issued_ms(outcome, 0);
        if outcome.sequence >= allowance.n {
            return Err(Missing::Sequence);
        }
        Ok(Token {
            at: Some(at),
            fate: allowance.fate(outcome.sequence),
            billable: state.spec.billable,
            min_stream_ms: allowance.min_stream_ms,
            price_micros: allowance.price_micros,
            issued_ms,
            day: allowance.day_of(issued_ms),
            has_late_window: true,
            has_frequency_cap: FrequencyLimit::from(&*state.spec).is_set(),
            is_capped_at_claim: false,
            #[cfg(andante_mutants)]
            is_restored: false,
            place: Place::Tail(found.into()),
        })
    }

    /// Whether the budget, and the daily cap of the token's day, have free money for a late play.
    pub(super) fn can_fund(&self, token: &Token, number: u32) -> bool {
        let Some(at) = token.at else { return false };
        let state = self.state(at);
        if state.ledger.free_micros() < token.price_micros {
            return false;
        }
        let cap_micros = state.cap_micros_of(number);
        let is_capped = cap_micros < u64::MAX && !mutant!(LateIgnoresCap);
        if !is_capped {
            return true;
        }
        // This comes last, because it may have to decode the campaign's history.
        let settled_micros = self.settled_on(state, token.day);
        state.left_micros_on(token.day, cap_micros, settled_micros) >= token.price_micros
    }

    /// Returns the owner who is billed or credited for a token of allowance `number`, or `None` for the campaign's present
    /// owner. The two differ if the campaign has changed hands since the grant.
    #[inline]
    pub(super) fn other_owner(&self, at: u32, token: &Token, number: u32, is_credit: bool) -> Option<String> {
        let state = self.state(at);
        // An old allowance has no recorded payer, so a credit goes to the owner whom the history shows as billed.
        if is_credit && !state.knows_payer(number) {
            return Some(self.billed_owner(at, token));
        }
        let payer = state.payer(number);
        if payer == state.spec.owner { None } else { Some(payer.to_owned()) }
    }

    /// The owner who was billed for a token from before feature level 5. If several owners were billed on its day, it
    /// is the latest one whose billings of that day cover the credit.
    fn billed_owner(&self, at: u32, token: &Token) -> String {
        let state = self.state(at);
        self.owner_billed_on(state, token.day, token.price_micros).unwrap_or_else(|| state.spec.owner.clone())
    }
}

/// Reads a token from its allowance. The caller adds the position and the frequency cap of a campaign that still exists.
/// `min_stream_ms` is the campaign's setting, which applies if the allowance has none.
#[inline(always)]
fn in_allowance(allowance: &Allowance, outcome: &Outcome, billable: i32, min_stream_ms: u64) -> Result<Token, Missing> {
    if allowance.has_lapsed {
        return Err(Missing::Forgotten);
    }
    if outcome.sequence >= allowance.n {
        return Err(Missing::Sequence);
    }
    let marks = allowance.marks(outcome.sequence);
    let issued_ms = issued_ms(outcome, allowance.granted_ms);
    Ok(Token {
        at: None,
        place: if allowance.is_open() { Place::Open(marks) } else { Place::Closed(marks) },
        fate: allowance.fate(outcome.sequence),
        billable,
        min_stream_ms: allowance.min_stream_ms.unwrap_or(min_stream_ms),
        price_micros: allowance.price_micros,
        issued_ms,
        day: allowance.day_of(issued_ms),
        has_late_window: allowance.late_window_ms > 0,
        has_frequency_cap: false,
        is_capped_at_claim: allowance.caps_claims && outcome.measured,
        #[cfg(andante_mutants)]
        is_restored: allowance.dirty_in == 0,
    })
}

/// When a token was issued. Tokens of version 1 lack that time, so they get the time of their grant.
fn issued_ms(outcome: &Outcome, granted_ms: u64) -> u64 {
    match outcome.issued_s {
        0 => granted_ms.min(TIME_MAX_MS),
        seconds => u64::from(seconds) * 1_000,
    }
}
