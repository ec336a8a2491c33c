//! Lets a book continue after a restore or a recovery, although it may lack the last commands of its log.
//!
//! The lost commands may have billed plays, granted allowances and created campaigns. Two rules keep the book right when
//! all plays are reported again:
//!
//! - Open allowances stay open for [`KEPT_OPEN_MS`], so that their money is still reserved for those reports.
//! - The allowance numbers and incarnations that the lost commands may have used are skipped. An old token therefore never
//!   matches a new allowance or a new campaign. A play of a skipped allowance is lost, and no owner pays for it.

use andante_machine::mutant;

use crate::{
    book::{
        Book, CampaignState, Due,
        day::DAY_MS,
        limits::{OPEN_ALLOWANCES_OF_MANY_MAX, TIME_MAX_MS},
        unsaved::Part,
    },
    proto::{LostTime, TokenTerms},
};

/// How many allowance numbers and incarnations are skipped. A campaign gets at most about ten allowances a minute, so
/// this lasts for two months.
const SKIPPED: u32 = 1 << 20;
/// How many ranges of skipped allowance numbers a campaign remembers. A play from such a range gets the status `Lost`, and a
/// play from an older range gets `ClosedUnknown`. Neither bills.
pub(super) const SKIPS_REMEMBERED: usize = 8;
/// How long operators have to give their services new credentials and to report the plays again. After that, a play needs
/// its late window and free money.
pub const KEPT_OPEN_MS: u64 = DAY_MS;
/// How many of a campaign's newest open allowances stay open, which leaves room for new grants. Older ones close on time.
const KEPT_OPEN_MAX: usize = OPEN_ALLOWANCES_OF_MANY_MAX / 2;

/// What a recovery knows about the log entries that a surviving replica may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// The time up to which the replica is complete, or 0 if that is not known.
    pub from_ms: u64,
    /// The time of the recovery.
    pub until_ms: u64,
    /// The cluster's feature level. The book gets no record that a program of that level would misread.
    pub feature_level: u32,
    /// How many of the feed's last rows come from entries that are not known to be committed.
    pub uncommitted_feed_rows: u64,
}

impl Loss {
    /// From this feature level on, the journal notes the lost time.
    const JOURNAL_LEVEL: u32 = 5;
    /// From this feature level on, allowances can be kept open, and campaigns remember their skipped numbers.
    const KEPT_OPEN_LEVEL: u32 = 9;
}

impl CampaignState {
    /// Whether an allowance number was skipped, because a lost command may have granted it.
    pub(super) fn has_skipped(&self, number: u32) -> bool {
        self.skipped_from.iter().any(|first| (*first..first.saturating_add(SKIPPED)).contains(&number))
    }

    /// The number of open allowances that were granted since the last restore or recovery.
    pub(crate) fn open_since_loss(&self) -> usize {
        let after_skip = self.skipped_from.last().copied().unwrap_or(0);
        self.open.range(after_skip..).count()
    }
}

impl Book {
    /// Prepares the book of a surviving replica for a recovery. It skips the numbers that the lost commands may have used,
    /// keeps allowances open, and notes the lost time in the journal, each as far as the feature level allows. The feed
    /// skips positions too, so its readers see a gap.
    pub fn continue_after_loss(&mut self, loss: &Loss) {
        self.skip_lost_numbers(loss.feature_level);
        if loss.feature_level >= Loss::KEPT_OPEN_LEVEL {
            self.keep_allowances_open(loss.until_ms);
        }
        self.skip_feed_positions(loss.uncommitted_feed_rows);
        if loss.feature_level >= Loss::JOURNAL_LEVEL {
            let Loss { from_ms, until_ms, .. } = *loss;
            let lost = LostTime { from_ms, until_ms, late_window_ms: self.longest_late_window_ms() };
            self.note_lost(&until_ms.to_be_bytes(), lost);
        }
    }

    /// Skips the numbers that the lost commands may have used and keeps allowances open, at the end of a restore that keeps
    /// tokens. The feed and the journal need nothing, because a restore starts a new feed and has already noted the lost
    /// time.
    pub(super) fn continue_after_restore(&mut self, now_ms: u64) {
        self.skip_lost_numbers(Loss::KEPT_OPEN_LEVEL);
        self.keep_allowances_open(now_ms);
    }

    /// Skips the incarnations and the allowance numbers that the lost commands may have used.
    fn skip_lost_numbers(&mut self, feature_level: u32) {
        if mutant!(LostNumbersReused) {
            return;
        }
        self.next_incarnation = self.next_incarnation.saturating_add(SKIPPED);
        self.changes.meta = true;
        for at in self.positions() {
            let state = self.state_mut(at);
            if feature_level >= Loss::JOURNAL_LEVEL && state.next_allowance == 1 {
                // Record terms for a campaign that has had no allowance yet. Without this entry, the skipped numbers would
                // look like allowances from before level 5, which recorded none.
                let owner = state.spec.owner.clone();
                state.token_terms.push(TokenTerms { from_allowance: 1, owner, ..TokenTerms::default() });
            }
            if feature_level >= Loss::KEPT_OPEN_LEVEL {
                if state.skipped_from.len() >= SKIPS_REMEMBERED {
                    state.skipped_from.remove(0);
                }
                state.skipped_from.push(state.next_allowance);
            }
            state.next_allowance = state.next_allowance.saturating_add(SKIPPED);
            self.mark_unsaved(at, Part::Ledger);
            // Pack the changed campaign again. Unpacked, all campaigns would take several times as much memory.
            self.pack();
        }
    }

    /// Postpones the closing of each campaign's newest allowances, so that their plays can be reported again.
    fn keep_allowances_open(&mut self, now_ms: u64) {
        let until_ms = (self.time(now_ms) + KEPT_OPEN_MS).min(TIME_MAX_MS);
        for at in self.positions() {
            if self.slot(at).stored().open_allowances() == 0 {
                continue;
            }
            let state = self.state(at);
            let key = state.key;
            // Skip frozen allowances. They only hold money back after an earlier recovery or restore, and await no reports.
            let live = state.open.values().rev().filter(|allowance| !allowance.is_frozen());
            let numbers: Vec<u32> = live.take(KEPT_OPEN_MAX).map(|allowance| allowance.number).collect();
            for number in numbers {
                // Move the allowance to its new time in the queue of closings.
                let before = Due::closing(key, &self.state(at).open[&number]);
                let after = self.change_allowance(at, number, |allowance| {
                    allowance.keep_open_until(until_ms);
                    Due::closing(key, allowance)
                });
                assert!(self.closings.remove(&before), "open allowances are due to close");
                self.closings.insert(after);
            }
        }
    }

    /// The positions of all campaigns, in the order of their names.
    fn positions(&self) -> Vec<u32> {
        self.by_name.values().copied().collect()
    }
}
