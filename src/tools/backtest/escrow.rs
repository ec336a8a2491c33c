//! The money of one campaign under the ledger's rules, for opportunities with different prices.
//!
//! As in the cluster, allowances set money aside before a token is issued. It is free again after a shrink, or when the
//! allowance closes at `issue_until + hold + margin`. The money itself is in the cluster's [`Ledger`]. An allowance of the
//! cluster is a number of tokens with one price; here it is an amount of money, because the rows of a trace differ in price.
//! A test compares this model with a shard's book, step by step, at a constant price.

use std::collections::VecDeque;

use andante_campaign::{ledger::Ledger, limits::OPEN_ALLOWANCES_MAX, pacing::Holds};

/// One allowance.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    amount_micros: u64,
    issued_micros: u64,
    settled_micros: u64,
    tokens: u64,
    settled_tokens: u64,
    issue_until_ms: u64,
    close_ms: u64,
    open: bool,
}

/// Why no token was issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// All unbilled money is reserved.
    NothingFree,
    /// The limit of open allowances is reached.
    TooManyOpen,
}

/// The policy's parameters of the next allowance.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Planned spend within its life, at full price.
    pub pace_share_micros: u64,
    /// Time in which it issues tokens.
    pub life_ms: u64,
}

/// The ledger of one campaign.
#[derive(Clone, Debug)]
pub struct Escrow {
    ledger: Ledger,
    holds: Holds,
    hold_ms: u64,
    margin_ms: u64,
    end_ms: u64,
    /// By number, from `first`.
    allowances: VecDeque<Allowance>,
    first: u64,
    open_count: usize,
    /// Most settled + open money beyond the budget.
    overspend_micros: u64,
    settled_after_close: u64,
}

impl Escrow {
    /// An escrow whose budget is free.
    pub fn new(budget_micros: u64, hold_ms: u64, margin_ms: u64, end_ms: u64) -> Self {
        Escrow {
            ledger: Ledger::new(budget_micros),
            holds: Holds::default(),
            hold_ms,
            margin_ms,
            end_ms,
            allowances: VecDeque::new(),
            first: 0,
            open_count: 0,
            overspend_micros: 0,
            settled_after_close: 0,
        }
    }

    /// Money billed.
    pub fn settled_micros(&self) -> u64 {
        self.ledger.settled_micros()
    }

    /// Money reserved and not settled.
    pub fn open_micros(&self) -> u64 {
        self.ledger.open_micros()
    }

    /// Tokens issued from open allowances.
    pub fn holds(&self) -> Holds {
        self.holds
    }

    /// Most money by which settled + open exceeded the budget.
    pub fn overspend_micros(&self) -> u64 {
        self.overspend_micros
    }

    /// Outcomes refused because their allowance had closed.
    pub fn settled_after_close(&self) -> u64 {
        self.settled_after_close
    }

    /// Issues one token from the current allowance or a new one. Returns the allowance's number.
    pub fn take(&mut self, now_ms: u64, price_micros: u64, target: Target) -> Result<u64, Refusal> {
        let fits = self
            .allowances
            .back()
            .is_some_and(|a| a.open && now_ms < a.issue_until_ms && a.amount_micros - a.issued_micros >= price_micros);
        if !fits {
            self.shrink_last();
            self.grant(now_ms, price_micros, target)?;
        }
        if let Some(last) = self.allowances.back_mut() {
            last.issued_micros += price_micros;
            last.tokens += 1;
        }
        self.holds.issued_micros += price_micros;
        Ok(self.first + self.allowances.len() as u64 - 1)
    }

    /// `n = min(floor(left/price), max(1, min(pace share, floor(left/price/2))))`, in money; see
    /// [`andante_campaign::allowance::grant_size`].
    fn grant(&mut self, now_ms: u64, price_micros: u64, target: Target) -> Result<(), Refusal> {
        let left = self.ledger.free_micros();
        if left < price_micros {
            return Err(Refusal::NothingFree);
        }
        if self.open_count >= OPEN_ALLOWANCES_MAX {
            return Err(Refusal::TooManyOpen);
        }
        let pace_micros = target.pace_share_micros.min(left / 2);
        // Whole tokens at the current price.
        let whole_micros = pace_micros - pace_micros.checked_rem(price_micros).unwrap_or(0);
        let amount_micros = whole_micros.max(price_micros);
        let issue_until_ms = now_ms.saturating_add(target.life_ms).min(self.end_ms);
        self.allowances.push_back(Allowance {
            amount_micros,
            issued_micros: 0,
            settled_micros: 0,
            tokens: 0,
            settled_tokens: 0,
            issue_until_ms,
            close_ms: issue_until_ms + self.hold_ms + self.margin_ms,
            open: true,
        });
        self.open_count += 1;
        let mut missing = amount_micros;
        while missing > 0 {
            missing -= u64::from(self.ledger.grant(micros(missing), 1));
        }
        let used = self.ledger.settled_micros() + self.ledger.open_micros();
        self.overspend_micros = self.overspend_micros.max(used.saturating_sub(self.ledger.budget_micros()));
        Ok(())
    }

    /// Gives the unissued money of the current allowance back.
    fn shrink_last(&mut self) {
        let Some(last) = self.allowances.back_mut().filter(|a| a.open) else { return };
        let unissued = last.amount_micros - last.issued_micros;
        last.amount_micros = last.issued_micros;
        give_back(&mut self.ledger, unissued);
        let number = self.first + self.allowances.len() as u64 - 1;
        self.close_if_done(number);
    }

    /// Bills a token; `false`: its allowance has closed.
    pub fn settle(&mut self, number: u64, price_micros: u64) -> bool {
        let at = number.checked_sub(self.first).map(|i| i as usize);
        let Some(allowance) = at.and_then(|i| self.allowances.get_mut(i)).filter(|a| a.open) else {
            self.settled_after_close += 1;
            return false;
        };
        allowance.settled_micros += price_micros;
        allowance.settled_tokens += 1;
        self.ledger.settle(price_micros);
        self.holds.settled_micros += price_micros;
        self.close_if_done(number);
        true
    }

    /// Closes due allowances. Returns the number of their unbilled tokens.
    pub fn close_due(&mut self, now_ms: u64) -> u64 {
        let mut unbilled = 0;
        // Lives differ, so a later allowance may be due first. The list is short: at most `OPEN_ALLOWANCES_MAX`, and gaps.
        for i in 0..self.allowances.len() {
            if self.allowances[i].open && now_ms >= self.allowances[i].close_ms {
                unbilled += self.allowances[i].tokens - self.allowances[i].settled_tokens;
                self.close(i);
            }
        }
        while self.allowances.front().is_some_and(|a| !a.open) {
            self.allowances.pop_front();
            self.first += 1;
        }
        unbilled
    }

    fn close_if_done(&mut self, number: u64) {
        let i = (number - self.first) as usize;
        let a = &self.allowances[i];
        if a.settled_micros == a.amount_micros && a.settled_tokens == a.tokens {
            self.close(i);
        }
    }

    fn close(&mut self, i: usize) {
        let a = &mut self.allowances[i];
        a.open = false;
        self.open_count -= 1;
        give_back(&mut self.ledger, a.amount_micros - a.settled_micros);
        self.holds.issued_micros -= a.issued_micros;
        self.holds.settled_micros -= a.settled_micros;
    }
}

/// The ledger counts tokens in u32, and here a token is one micro.
fn micros(amount: u64) -> u32 {
    u32::try_from(amount).unwrap_or(u32::MAX)
}

fn give_back(ledger: &mut Ledger, mut amount_micros: u64) {
    while amount_micros > 0 {
        let part = micros(amount_micros);
        ledger.give_back(part, 1);
        amount_micros -= u64::from(part);
    }
}

#[cfg(test)]
mod tests;
