//! Holds money back when a shard is recovered without replicas that are permanently lost.
//!
//! The lost replicas may have applied commands that never reached the surviving one, and callers may have been told
//! that their streams were billed. These commands cannot be recovered. Three rules prevent double spending:
//!
//! - Reserved money stays reserved until the flight ends, unless its token is reported. Any token may already have been
//!   billed, so its money must not pay for another placement.
//! - Money that the lost replicas may have reserved later is reserved as well.
//! - Allowance numbers and incarnations that they may have used are skipped. An old token therefore never matches a new
//!   allowance or a new campaign.
//!
//! Tokens of known allowances bill as before. From feature level 5 on, they lapse when their day and their late window
//! are over, so that statements become final on time.
//!
//! An opt-in has no budget to overspend, so it only skips the numbers.
//!
//! An ended campaign gets no more allowances, so nothing is held back from it, unless it has a late window.
//! Late plays bill from free money, so such a campaign also holds back what they may
//! have billed, and holds everything until its window has passed. The feed skips positions, so its readers see a gap.

use andante_machine::{Record, mutant};
use prost::Message;

use crate::{
    book::{
        Book, CampaignState, RestoreError,
        allowance::grant_size,
        day::DAY_MS,
        limits::{OPEN_ALLOWANCES_MAX, OPEN_ALLOWANCES_OF_MANY_MAX, TIME_MAX_MS},
        records::{ALLOWANCE, LEDGER, META, allowance_record_key},
    },
    proto::{Allowance, Campaign, Holder, LostTime, ShardMeta, State, TokenTerms},
};

/// How many allowance numbers and incarnations are skipped. A campaign gets at most about ten allowances a minute.
const SKIPPED: u32 = 1 << 20;
/// How many of a campaign's newest open allowances stay open, which leaves room for new grants. Older ones are closed.
/// Their money is still held back, but their tokens no longer bill.
const KEPT_MAX: usize = OPEN_ALLOWANCES_MAX / 2;
/// The same for a campaign whose open allowances show that its cluster has the higher limit.
const KEPT_OF_MANY_MAX: usize = OPEN_ALLOWANCES_OF_MANY_MAX / 2;
/// The fewest late billings that are assumed to be lost. A device that comes online reports some dozen plays at once.
const LATE_PLAYS_MIN: u64 = 20;

/// What is known about the log entries that a surviving replica may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// Whether every acknowledged entry had to be accepted by one of the surviving replicas.
    pub is_complete: bool,
    /// Whether the cluster kept serving after the replica's last entry. The surviving data may then be an old copy that
    /// has lost entries which it once accepted, so `is_complete` proves nothing.
    pub served_longer: bool,
    /// A replica that followed the log to the end has closed all allowances that were due before this time.
    pub overdue_before_ms: u64,
    /// The start and the end of the time whose entries may be missing. It must be `None` below feature level 5.
    pub lost_ms: Option<(u64, u64)>,
    /// How many of the feed's last rows come from entries that are not known to be committed.
    pub uncommitted_feed_rows: u64,
}

/// The result of [`Book::hold_back`].
#[derive(Debug)]
pub struct RecoveredBook {
    /// The book with which the shard continues.
    pub book: Book,
    /// Whether the replica was so far behind that all free money is held back.
    pub was_behind: bool,
    /// The campaigns from which money is held back, in the order of their names.
    pub held_back: Vec<HeldBack>,
}

/// Money that a campaign cannot spend after a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldBack {
    /// The name of the campaign.
    pub campaign: String,
    /// All money that is reserved. It is 0 for a goal in plays.
    pub micros: u64,
    /// When the money that has not been billed becomes free, in UTC milliseconds.
    pub until_ms: u64,
}

/// How much the lost replicas may have granted after the last entry of the surviving one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unseen {
    /// The replica followed the log until the others were lost. Each campaign that has allowances may have got one
    /// more, as large as its largest one, and as many late plays may have billed.
    OneAllowance,
    /// The replica was behind, so all free money may have been granted.
    Everything,
}

impl Book {
    /// Prepares the book of a surviving replica for a recovery. The book is unchanged if no entry can be missing.
    ///
    /// # Errors
    /// The resulting book would break an invariant.
    pub fn hold_back(self, loss: Loss) -> Result<RecoveredBook, RestoreError> {
        let is_overdue = self.next_close_due_ms(0).is_some_and(|due_ms| due_ms < loss.overdue_before_ms);
        let unseen = unseen(loss.is_complete, loss.served_longer, is_overdue).filter(|_| !mutant!(NothingHeldBack));
        let (mut book, held_back) = match unseen {
            None => (self, Vec::new()),
            Some(unseen) => reserve_unseen(&self, unseen, loss.lost_ms.is_some())?,
        };
        if unseen.is_some() {
            book.skip_feed_positions(loss.uncommitted_feed_rows);
        }
        if let Some((from_ms, until_ms)) = loss.lost_ms.filter(|_| unseen.is_some()) {
            let lost = LostTime { from_ms, until_ms, late_window_ms: book.longest_late_window_ms() };
            book.note_lost(&until_ms.to_be_bytes(), lost);
        }
        Ok(RecoveredBook { book, was_behind: unseen == Some(Unseen::Everything), held_back })
    }
}

/// Returns `None` if the surviving replica has every acknowledged entry.
fn unseen(is_complete: bool, served_longer: bool, is_overdue: bool) -> Option<Unseen> {
    match (is_complete, served_longer, is_overdue) {
        (_, true, _) | (false, _, true) => Some(Unseen::Everything),
        (false, false, false) => Some(Unseen::OneAllowance),
        (true, false, _) => None,
    }
}

/// Rewrites the book's records by the rules above. Restoring a book from them checks all invariants again.
fn reserve_unseen(book: &Book, unseen: Unseen, lapses: bool) -> Result<(Book, Vec<HeldBack>), RestoreError> {
    let now_ms = book.shard_time_ms();
    let delivering = |key: u64| book.campaign(key).filter(|state| can_deliver(state));
    let mut records = Vec::new();
    let mut reserves = Vec::new();
    for Record { key, value } in book.snapshot() {
        let value = match key[0] {
            META => {
                let meta: ShardMeta = decode(&value);
                let next_incarnation = meta.next_incarnation.saturating_add(SKIPPED);
                ShardMeta { next_incarnation, ..meta }.encode_to_vec()
            }
            LEDGER => {
                let mut ledger: Campaign = decode(&value);
                match delivering(ledger.key) {
                    Some(state) => {
                        if lapses && ledger.next_allowance == 1 {
                            // Without a record, the skipped numbers would look like allowances from before level 5.
                            let owner = state.spec.owner.clone();
                            ledger.token_terms.push(TokenTerms { from_allowance: 1, owner, ..TokenTerms::default() });
                        }
                        let (ledger, reserve) = match has_budget(state) {
                            true => with_reserve(ledger, state, unseen_micros(state, unseen, now_ms)),
                            false => (Campaign { next_allowance: reserve_number(&ledger) + 1, ..ledger }, None),
                        };
                        reserves.extend(reserve);
                        ledger.encode_to_vec()
                    }
                    None => value,
                }
            }
            ALLOWANCE => {
                let allowance: Allowance = decode(&value);
                match delivering(allowance.campaign).filter(|state| allowance.closed_ms == 0 && has_budget(state)) {
                    Some(state) => extend_or_close(allowance, state, now_ms, lapses).encode_to_vec(),
                    None => value,
                }
            }
            _ => value,
        };
        records.push(Record { key, value });
    }
    let book = Book::restore(records.into_iter().chain(reserves))?;
    let held_back = book.campaigns().filter(|state| can_deliver(state) && has_budget(state)).filter_map(|state| {
        let until_ms = state.open.values().map(|allowance| allowance.promised_until_ms()).max()?;
        let micros = state.spec.goal().kind().money(state.ledger.open_micros());
        Some(HeldBack { campaign: state.spec.name.clone(), micros, until_ms })
    });
    let held_back = held_back.collect();
    Ok((book, held_back))
}

/// Returns whether a campaign may spend its free money: on allowances, now or after it is resumed, or on late plays.
fn can_deliver(state: &CampaignState) -> bool {
    matches!(state.state, State::Active | State::Paused)
        || state.state == State::Ended && state.longest_late_window_ms > 0
        || state.awaits_late_plays
}

fn has_budget(state: &CampaignState) -> bool {
    state.spec.opt_in.is_none()
}

/// The last of the allowance numbers that are skipped. The highest possible number is never used.
fn reserve_number(ledger: &Campaign) -> u32 {
    ledger.next_allowance.saturating_add(SKIPPED).min(u32::MAX - 1)
}

/// Returns the money that the lost replicas may have reserved for a campaign.
fn unseen_micros(state: &CampaignState, unseen: Unseen, now_ms: u64) -> u64 {
    let free_micros = state.ledger.free_micros();
    let price_micros = state.spec.price_micros;
    match unseen {
        _ if spends_until_ms(state) <= now_ms => 0,
        Unseen::Everything => free_micros,
        Unseen::OneAllowance => {
            let known = state.open.values().chain(state.closed.values());
            let largest = known.map(|allowance| u64::from(allowance.n)).max();
            let granted = largest.map_or(0, |n| u64::from(grant_size(free_micros, price_micros, n)) * price_micros);
            let late_plays =
                if state.longest_late_window_ms > 0 { largest.unwrap_or(0).max(LATE_PLAYS_MIN) } else { 0 };
            granted.saturating_add(late_plays.saturating_mul(price_micros)).min(free_micros)
        }
    }
}

/// Returns the end of a campaign's flight and late window.
fn spends_until_ms(state: &CampaignState) -> u64 {
    let until_ms =
        if state.awaits_late_plays { state.late_until_ms() } else { state.spec.end_ms + state.longest_late_window_ms };
    until_ms.min(TIME_MAX_MS)
}

/// The number of the oldest open allowance that stays open.
fn oldest_kept(state: &CampaignState) -> u32 {
    let kept = if state.open.len() > OPEN_ALLOWANCES_MAX { KEPT_OF_MANY_MAX } else { KEPT_MAX };
    state.open.keys().rev().take(kept).next_back().copied().unwrap_or(0)
}

/// Returns the ledger with its allowance numbers skipped, and the record of an extra allowance. That allowance has one
/// token, which is never issued. Its price is `unseen_micros` plus the money of the allowances that are closed early.
fn with_reserve(ledger: Campaign, state: &CampaignState, unseen_micros: u64) -> (Campaign, Option<Record>) {
    let dropped = || state.open.range(..oldest_kept(state)).map(|(_, allowance)| allowance);
    let price_micros = unseen_micros + dropped().map(|allowance| allowance.outstanding_micros()).sum::<u64>();
    let number = reserve_number(&ledger);
    let mut counters = ledger.counters.unwrap_or_default();
    counters.expired += dropped().map(|allowance| u64::from(allowance.outstanding())).sum::<u64>();
    let reserve = (price_micros > 0).then(|| {
        counters.granted += 1;
        let campaign = state.key;
        let incarnation = state.incarnation;
        let issue_until_ms = issue_until_ms(state, state.spec.hold_ms);
        let allowance = Allowance {
            campaign,
            incarnation,
            number,
            n: 1,
            price_micros,
            hold_ms: state.spec.hold_ms,
            holder: Some(Holder::default()),
            granted_ms: state.updated_ms.min(issue_until_ms),
            issue_until_ms,
            // The lost replicas may have reserved the money on the latest day, so it counts against that day's cap.
            day: state
                .open
                .values()
                .chain(state.closed.values())
                .map(|a| a.first_day())
                .max_by_key(|day| day.number)
                .filter(|_| state.spec.daily_cap_micros > 0),
            ..Allowance::default()
        };
        let key = allowance_record_key(ALLOWANCE, (campaign, incarnation), number);
        Record { key, value: allowance.encode_to_vec() }
    });
    let open_micros = ledger.open_micros + unseen_micros;
    (Campaign { next_allowance: number + 1, counters: Some(counters), open_micros, ..ledger }, reserve)
}

/// Extends an open allowance to the end of the flight, or closes it if it is older than the [`oldest_kept`] one.
fn extend_or_close(allowance: Allowance, state: &CampaignState, now_ms: u64, lapses: bool) -> Allowance {
    if allowance.number < oldest_kept(state) {
        // 0 means "open".
        return Allowance { closed_ms: now_ms.max(1), late_window_ms: 0, ..allowance };
    }
    let issue_until_ms = issue_until_ms(state, allowance.hold_ms).max(allowance.issue_until_ms);
    if !lapses || allowance.lapses_ms > 0 {
        return Allowance { issue_until_ms, ..allowance };
    }
    // No statement is final before its last day is over in every time zone. Callers have that long to report the lost
    // outcomes again. Late plays bill from the reserved money, so the allowance needs no late window after its closing.
    let known = &state.open[&allowance.number];
    let day_over_ms = (u64::from(known.day_of(u64::MAX)) + 1) * DAY_MS + DAY_MS / 2;
    let lapses_ms = known.promised_until_ms().max(day_over_ms) + allowance.late_window_ms;
    let issue_until_ms = issue_until_ms.max(allowance.issue_until_ms + allowance.late_window_ms).min(TIME_MAX_MS);
    Allowance { issue_until_ms, lapses_ms, late_window_ms: 0, ..allowance }
}

/// Returns the end of issuing with which an allowance closes when the campaign can spend no more.
fn issue_until_ms(state: &CampaignState, hold_ms: u64) -> u64 {
    spends_until_ms(state).saturating_sub(hold_ms)
}

fn decode<M: Message + Default>(value: &[u8]) -> M {
    M::decode(value).expect("the book has just written the record")
}

#[cfg(test)]
mod tests {
    use crate::{
        proto::{
            CloseExpired, Command, Create, Grant, GrantStatus, Kind, Outcome, OutcomeStatus, Reply, SetState, Settle,
            Spec, Tick, command,
        },
        token::campaign_key,
    };

    use super::*;

    const NAME: &str = "c";
    const PRICE: u64 = 10;
    const BUDGET: u64 = 1_000;
    const HOLD_MS: u64 = 60_000;
    const END_MS: u64 = 10_000_000;

    fn apply(book: &mut Book, kind: command::Kind) -> Reply {
        let reply = book.apply(&Command { kind: Some(kind) });
        book.check().expect("the invariants hold");
        reply
    }

    fn created() -> Book {
        let spec = Spec {
            name: NAME.into(),
            start_ms: 1,
            end_ms: END_MS,
            budget_micros: BUDGET,
            price_micros: PRICE,
            billable: Kind::Stream.into(),
            min_stream_ms: 30_000,
            hold_ms: HOLD_MS,
            ..Spec::default()
        };
        let mut book = Book::new();
        let create = Create { spec: Some(spec), now_ms: 1_000, ..Create::default() };
        assert_eq!(apply(&mut book, command::Kind::Create(create)).detail, "");
        book
    }

    fn state(book: &Book) -> &CampaignState {
        book.campaign_by_name(NAME).expect("it exists")
    }

    /// Returns the tokens granted.
    fn grant(book: &mut Book, n: u32, now_ms: u64) -> u32 {
        let CampaignState { key, incarnation, next_allowance, .. } = state(book);
        let grant = Grant {
            campaign: *key,
            incarnation: *incarnation,
            number: *next_allowance,
            n,
            holder: Some(Holder { node_id: 1, boot_id: 1, cell_epoch: 1 }),
            issue_until_ms: now_ms + 5_000,
            day: None,
        };
        let reply = apply(book, command::Kind::Tick(Tick { now_ms, grants: vec![grant], ..Tick::default() }));
        assert_eq!(reply.grants[0].status(), GrantStatus::Granted);
        reply.grants[0].allowance.as_ref().expect("is granted").n
    }

    fn report(book: &mut Book, number: u32, sequence: u32) -> OutcomeStatus {
        let outcome = Outcome {
            campaign: campaign_key(NAME),
            incarnation: 1,
            number,
            sequence,
            kind: Kind::Stream.into(),
            stream_ms: 30_000,
            ..Outcome::default()
        };
        let settle = Settle { outcomes: vec![outcome], ..Settle::default() };
        OutcomeStatus::try_from(apply(book, command::Kind::Settle(settle)).outcomes[0]).expect("a known status")
    }

    fn close(book: &mut Book, now_ms: u64) -> u64 {
        let skew_margin_ms = 5_000;
        let retry_window_ms = 600_000;
        let purge_after_ms = END_MS;
        let close = CloseExpired { now_ms, skew_margin_ms, retry_window_ms, purge_after_ms };
        apply(book, command::Kind::CloseExpired(close)).closed
    }

    #[test]
    fn money_that_may_have_been_billed_is_not_spent_again() {
        let mut book = created();
        assert_eq!(grant(&mut book, 20, 1_000), 20);
        (0..3).for_each(|sequence| assert_eq!(report(&mut book, 1, sequence), OutcomeStatus::Billed));
        // Of 800 micros that were free, another allowance of 20 tokens may be gone.
        let (mut book, held_back) = reserve_unseen(&book, Unseen::OneAllowance, true).expect("holds");
        assert_eq!(held_back, [HeldBack { campaign: NAME.into(), micros: 170 + 200, until_ms: END_MS }]);

        assert_eq!(close(&mut book, 1_000_000), 0, "the allowance was due long ago");
        assert_eq!(report(&mut book, 1, 0), OutcomeStatus::Duplicate);
        assert_eq!(report(&mut book, 1, 7), OutcomeStatus::Billed, "a token that was out bills");
        assert_eq!(report(&mut book, 2, 0), OutcomeStatus::ClosedUnknown, "one of an allowance that is not known here");
        assert_eq!(grant(&mut book, 100, 1_000_000), 60);
        assert_eq!(close(&mut book, END_MS + 5_000), 3);
        assert_eq!((state(&book).ledger.settled_micros(), state(&book).ledger.open_micros()), (40, 0));
    }

    #[test]
    fn a_replica_that_was_behind_leaves_nothing_free() {
        let mut book = created();
        grant(&mut book, 20, 1_000);
        let (book, held_back) = reserve_unseen(&book, Unseen::Everything, true).expect("holds");
        assert_eq!((held_back[0].micros, state(&book).ledger.free_micros()), (BUDGET, 0));
    }

    #[test]
    fn with_many_open_allowances_there_is_room_for_new_ones() {
        let mut book = created();
        (0..40).for_each(|_| assert_eq!(grant(&mut book, 1, 1_000), 1));
        let (mut book, held_back) = reserve_unseen(&book, Unseen::OneAllowance, true).expect("holds");
        assert_eq!((held_back[0].micros, state(&book).open.len()), (400 + 10, KEPT_MAX + 1));
        assert_eq!(report(&mut book, 1, 0), OutcomeStatus::RefusedClosed);
        assert_eq!(report(&mut book, 40, 0), OutcomeStatus::Billed);
        assert_eq!(grant(&mut book, 1, 2_000), 1);
    }

    #[test]
    fn an_ended_campaign_holds_nothing_back() {
        let mut book = created();
        grant(&mut book, 20, 1_000);
        let end = SetState { name: NAME.into(), state: State::Ended.into(), now_ms: 1_000, ..SetState::default() };
        assert_eq!(apply(&mut book, command::Kind::SetState(end)).detail, "");
        let (mut book, held_back) = reserve_unseen(&book, Unseen::Everything, true).expect("holds");
        assert_eq!(held_back, []);
        assert_eq!(close(&mut book, 1_000_000), 1);
    }

    #[test]
    fn the_money_held_back_depends_on_what_the_replica_may_have_missed() {
        // The allowance reserves 200 micros, and is due to close at this time.
        let due_ms = 6_000 + HOLD_MS;
        for (is_complete, served_longer, overdue_before_ms, reserved_micros) in [
            (true, false, due_ms, 200),
            (true, false, due_ms + 1, 200),
            (true, true, due_ms, BUDGET),
            (false, false, due_ms, 400),
            (false, false, due_ms + 1, BUDGET),
            (false, true, due_ms, BUDGET),
        ] {
            let mut book = created();
            grant(&mut book, 20, 1_000);
            let digest = book.digest();
            let loss = Loss { is_complete, served_longer, overdue_before_ms, lost_ms: None, uncommitted_feed_rows: 0 };
            let RecoveredBook { book, was_behind, held_back } = book.hold_back(loss).expect("holds");
            assert_eq!(state(&book).ledger.open_micros(), reserved_micros, "{loss:?}");
            assert_eq!(was_behind, reserved_micros == BUDGET, "{loss:?}");
            let is_unchanged = reserved_micros == 200;
            assert_eq!((book.digest() == digest, held_back.is_empty()), (is_unchanged, is_unchanged), "{loss:?}");
        }
    }
}
