//! An independent ledger of plays, which judges a lost cluster and its successor together. It counts only what clients
//! were told. Both the simulation and the real faults use it.
//!
//! The successor names the last moment that it has. The time after that moment is called *the lost seconds*.
//!
//! - The successor has every play that was acknowledged before the lost seconds.
//! - Any other play bills when it is reported again, unless its allowance or its campaign is from the lost seconds. The
//!   answer then names it as lost. A late play may also find its window over or its money gone, as it may without a loss.
//! - No play bills twice, no token is handed out twice, and no budget or daily cap is exceeded.
//!
//! All times are UTC milliseconds on a correct clock.

mod audit;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use andante_api::v1::{self, OutcomeStatus};

pub use self::audit::Books;
use crate::events::TokenId;

/// The largest error of a clock during a run with a loss. It is the default skew margin.
const MARGIN_MS: u64 = 5_000;

/// What is known about the loss of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Loss {
    /// The successor claims to have everything that was acknowledged before this time.
    pub complete_ms: u64,
    /// When the cluster was lost.
    pub lost_ms: u64,
    /// How long a shard remembers the tokens of a closed allowance.
    pub retry_window_ms: u64,
    /// Whether the cluster was recovered below feature level 9. It then keeps no allowance open for longer, and answers
    /// CLOSED_UNKNOWN for a lost one.
    pub is_older_level: bool,
}

/// What a client knows about a campaign that has given it a placement.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terms {
    /// The campaign's late window is at least this long.
    pub late_window_ms: u64,
    /// Whether the campaign may be deleted or purged.
    pub may_be_removed: bool,
}

/// The answer to the report of a play that is long enough to bill.
#[derive(Debug, Clone, Copy, Default)]
pub struct Answer {
    /// The status.
    pub status: OutcomeStatus,
    /// Whether the play came in its late window.
    pub is_late: bool,
    /// Whether the answer names the play's allowance as lost.
    pub is_lost: bool,
}

impl From<&v1::OutcomeResult> for Answer {
    fn from(result: &v1::OutcomeResult) -> Self {
        Self { status: result.status(), is_late: result.late, is_lost: result.lost }
    }
}

/// What has become of a play of the lost cluster, by the successor's first final answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// The successor already had it.
    Kept,
    /// It was billed in the lost seconds, and has billed again.
    Recovered,
    /// The lost cluster never acknowledged it, and it has billed from reserved money.
    Billed,
    /// The same, but it has billed in its late window.
    BilledLate,
    /// Its allowance is from the lost seconds.
    LostAllowance,
    /// Its campaign is from the lost seconds. Or its allowance is, and the campaign has been removed since.
    LostCampaign,
    /// It was billed late in the lost seconds. Now its window is over, or no money is free.
    LateAndRefused,
    /// It was never acknowledged as billed, and it has no claim to bill.
    Refused,
}

/// The number of plays with each fate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<Fate, u64>);

impl Tally {
    /// The number of plays with this fate.
    pub fn of(&self, fate: Fate) -> u64 {
        self.0.get(&fate).copied().unwrap_or(0)
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} plays kept, {} recovered, {} billed for the first time, {} lost with their allowance, {} lost with their \
             campaign, {} late ones refused",
            self.of(Fate::Kept),
            self.of(Fate::Recovered),
            self.of(Fate::Billed) + self.of(Fate::BilledLate),
            self.of(Fate::LostAllowance),
            self.of(Fate::LostCampaign),
            self.of(Fate::LateAndRefused),
        )
    }
}

/// Whether the present cluster's books have a play.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// They have it only if a report without a clear answer has billed it.
    Open,
    /// They have it.
    Billed,
    /// They do not have it, and never will.
    Refused,
}

/// The first answer that called a play billed.
#[derive(Debug, Clone, Copy)]
struct Acknowledgement {
    at_ms: u64,
    /// Whether the play surely billed from reserved money.
    is_on_time: bool,
}

/// A placement, and what was said about it.
#[derive(Debug)]
struct Play {
    id: TokenId,
    campaign: String,
    price_micros: u64,
    placed_ms: u64,
    expires_ms: u64,
    terms: Terms,
    standing: Standing,
    /// The reports that may have billed it without saying so. A billing in the lost seconds counts as one.
    unclear_reports: u32,
    /// Whether a client has sent something that may keep it from billing, such as a release.
    may_be_void: bool,
    /// The lost cluster's acknowledgement.
    acknowledged: Option<Acknowledgement>,
    /// Whether the successor has answered BILLED.
    is_billed_since_loss: bool,
    /// Whether the lost cluster has placed it.
    is_old: bool,
    fate: Option<Fate>,
}

/// The ledger.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The placements that can bill, by token.
    plays: BTreeMap<Vec<u8>, Play>,
    /// All tokens, including those of hold-outs.
    handed_out: BTreeSet<TokenId>,
    /// For each campaign and incarnation, the highest allowance that had a placement before the lost seconds.
    known_allowances: BTreeMap<(u64, u32), u32>,
    loss: Option<Loss>,
}

impl Ledger {
    /// A client has received a placement.
    ///
    /// # Errors
    /// Its token was handed out before, by either cluster.
    pub fn placed(&mut self, placement: &v1::Placement, terms: Terms, now_ms: u64) -> Result<(), String> {
        let Some(id) = TokenId::read(&placement.token) else { return Ok(()) };
        if !self.handed_out.insert(id) {
            return Err(format!("{id:?} was handed out to two requests"));
        }
        if placement.hold_out {
            return Ok(());
        }
        let play = Play {
            id,
            campaign: placement.campaign.clone(),
            price_micros: placement.price_micros,
            placed_ms: now_ms,
            expires_ms: placement.expires_ms,
            terms,
            standing: Standing::Open,
            unclear_reports: 0,
            may_be_void: false,
            acknowledged: None,
            is_billed_since_loss: false,
            is_old: self.loss.is_none(),
            fate: None,
        };
        self.plays.insert(placement.token.clone(), play);
        Ok(())
    }

    /// A client is about to send something that may keep a token from billing.
    pub fn may_void(&mut self, token: &[u8]) {
        if let Some(play) = self.plays.get_mut(token) {
            play.may_be_void = true;
        }
    }

    /// A client is about to report a play that is long enough to bill.
    pub fn reporting(&mut self, token: &[u8]) {
        if let Some(play) = self.plays.get_mut(token) {
            play.unclear_reports += 1;
        }
    }

    /// Such a report was answered.
    ///
    /// # Errors
    /// The answer breaks a promise. Only the successor's answers are judged.
    pub fn answered(&mut self, token: &[u8], answer: Answer, now_ms: u64) -> Result<(), String> {
        let Some(play) = self.plays.get_mut(token) else { return Ok(()) };
        if let Some(loss) = self.loss
            && !matches!(answer.status, OutcomeStatus::Unknown | OutcomeStatus::Unavailable)
        {
            let known_allowance = self.known_allowances.get(&(play.id.campaign, play.id.incarnation)).copied();
            let fate = match play.judge(answer, loss, known_allowance, now_ms) {
                Ok(fate) => fate,
                Err(why) => return Err(format!("{why}: {answer:?} came at {now_ms} for {play:?}, after {loss:?}")),
            };
            if play.is_old {
                play.fate.get_or_insert(fate);
            }
            // A successor that has forgotten the token of such a play must still have its money.
            if fate == Fate::Kept && play.was_billed_on_time() && !play.may_be_void && !loss.is_older_level {
                play.standing = Standing::Billed;
            }
            play.is_billed_since_loss |= answer.status == OutcomeStatus::Billed;
        }
        play.record(answer);
        if self.loss.is_none() && play.standing == Standing::Billed && play.acknowledged.is_none() {
            let is_billed_on_time = answer.status == OutcomeStatus::Billed && !answer.is_late;
            let is_on_time = is_billed_on_time || now_ms < play.expires_ms;
            play.acknowledged = Some(Acknowledgement { at_ms: now_ms, is_on_time });
        }
        Ok(())
    }

    /// The cluster is lost. No answer of it may arrive after this call.
    ///
    /// # Panics
    /// If a cluster was lost before.
    pub fn lose(&mut self, loss: Loss) {
        assert!(self.loss.is_none(), "a ledger judges one loss");
        self.loss = Some(loss);
        for play in self.plays.values_mut() {
            if play.placed_ms < loss.complete_ms {
                let highest = self.known_allowances.entry((play.id.campaign, play.id.incarnation)).or_default();
                *highest = play.id.number.max(*highest);
            }
            // The successor may or may not know what was said in the lost seconds.
            if play.standing == Standing::Billed && !play.is_kept(loss) {
                play.unclear_reports += 1;
                play.standing = Standing::Open;
            }
        }
    }

    /// Whether a cluster was lost.
    pub fn has_loss(&self) -> bool {
        self.loss.is_some()
    }

    /// The tokens of the play log, in the order of their placements. The log has every play that was billed. It also has
    /// the plays that nobody has released, as if their devices had been offline.
    pub fn play_log(&self) -> Vec<Vec<u8>> {
        let mut logged = Vec::new();
        for (token, play) in &self.plays {
            if play.acknowledged.is_some() || !play.may_be_void {
                logged.push((play.placed_ms, token.clone()));
            }
        }
        logged.sort();
        logged.into_iter().map(|(_, token)| token).collect()
    }

    /// What has become of the lost cluster's plays so far.
    pub fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for fate in self.plays.values().filter_map(|play| play.fate) {
            *tally.0.entry(fate).or_default() += 1;
        }
        tally
    }
}

impl Play {
    /// Whether it was acknowledged before the lost seconds.
    fn is_kept(&self, loss: Loss) -> bool {
        self.acknowledged.is_some_and(|acknowledged| acknowledged.at_ms < loss.complete_ms)
    }

    fn was_billed_on_time(&self) -> bool {
        self.acknowledged.is_some_and(|acknowledged| acknowledged.is_on_time)
    }

    fn record(&mut self, answer: Answer) {
        match answer.status {
            OutcomeStatus::Billed => self.standing = Standing::Billed,
            // DUPLICATE may also refer to the report that has voided the token.
            OutcomeStatus::Duplicate if !self.may_be_void => self.standing = Standing::Billed,
            OutcomeStatus::Duplicate | OutcomeStatus::Unknown => return,
            OutcomeStatus::Released | OutcomeStatus::RefusedClosed if self.standing == Standing::Open => {
                self.standing = Standing::Refused;
            }
            _ => {}
        }
        self.unclear_reports = self.unclear_reports.saturating_sub(1);
    }

    /// Judges a final answer of the successor. `known_allowance` is the campaign's highest allowance that the successor
    /// must know.
    fn judge(
        &self,
        answer: Answer,
        loss: Loss,
        known_allowance: Option<u32>,
        now_ms: u64,
    ) -> Result<Fate, &'static str> {
        let may_be_lost = self.is_old && known_allowance < Some(self.id.number);
        let is_foreign = matches!(answer.status, OutcomeStatus::UnknownCampaign | OutcomeStatus::InvalidToken);
        match answer.status {
            OutcomeStatus::Billed if self.is_billed_since_loss => Err("the successor has billed a play twice"),
            OutcomeStatus::Billed if self.is_kept(loss) => {
                Err("a play from before the lost seconds was missing, or has billed twice")
            }
            OutcomeStatus::Billed if self.acknowledged.is_some() => Ok(Fate::Recovered),
            OutcomeStatus::Billed if answer.is_late => Ok(Fate::BilledLate),
            OutcomeStatus::Billed => Ok(Fate::Billed),
            OutcomeStatus::Duplicate => Ok(Fate::Kept),
            _ if self.standing == Standing::Billed => self.judge_forgotten(answer, loss, now_ms),
            _ if answer.is_lost && may_be_lost => Ok(Fate::LostAllowance),
            _ if answer.is_lost => Err("an allowance is named as lost, although it is not from the lost seconds"),
            OutcomeStatus::ClosedUnknown if loss.is_older_level && may_be_lost => Ok(Fate::Refused),
            // The audit checks that the successor really lacks the campaign.
            _ if is_foreign && may_be_lost && known_allowance.is_none() => Ok(Fate::LostCampaign),
            // A campaign that has been removed no longer knows which of its allowances were lost.
            _ if is_foreign && may_be_lost && self.terms.may_be_removed => Ok(Fate::LostCampaign),
            _ => self.judge_refused(answer, loss, now_ms),
        }
    }

    /// Judges another answer than DUPLICATE for a play that the books have. The audit checks that its money is still there.
    fn judge_forgotten(&self, answer: Answer, loss: Loss, now_ms: u64) -> Result<Fate, &'static str> {
        let may_be_forgotten = match answer.status {
            OutcomeStatus::ClosedUnknown => now_ms + MARGIN_MS >= self.placed_ms + loss.retry_window_ms,
            OutcomeStatus::UnknownCampaign | OutcomeStatus::InvalidToken => self.terms.may_be_removed,
            _ => false,
        };
        if may_be_forgotten { Ok(Fate::Kept) } else { Err("the successor does not know a play that is billed") }
    }

    /// Judges the refusal of a play that is not named as lost.
    fn judge_refused(&self, answer: Answer, loss: Loss, now_ms: u64) -> Result<Fate, &'static str> {
        if self.may_be_void {
            return Ok(Fate::Refused);
        }
        // The successor keeps the money of the lost cluster's open allowances reserved, however long the outage was.
        let is_reserved = if self.is_old && !loss.is_older_level {
            self.expires_ms > loss.lost_ms || self.was_billed_on_time()
        } else {
            self.expires_ms > now_ms
        };
        // A report that came after the allowance was forgotten cannot tell whether an earlier one has billed.
        let may_be_billed = self.unclear_reports > 1 && answer.status != OutcomeStatus::RefusedClosed;
        if may_be_billed && self.judge_forgotten(answer, loss, now_ms).is_ok() {
            return Ok(if self.acknowledged.is_some() { Fate::Kept } else { Fate::Refused });
        }
        if is_reserved {
            return Err("a play whose money was reserved has neither billed nor been named as lost");
        }
        let is_unfunded = answer.is_late || self.standing == Standing::Refused;
        let is_in_window = now_ms + MARGIN_MS < self.expires_ms + self.terms.late_window_ms;
        if self.terms.late_window_ms > 0 && is_in_window && !is_unfunded {
            return Err("a play in its late window has neither billed nor been counted as unfunded");
        }
        Ok(if self.acknowledged.is_some() { Fate::LateAndRefused } else { Fate::Refused })
    }
}
