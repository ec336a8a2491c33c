//! A campaign in the backtest: its policy, its money, its pending outcomes.

use std::collections::VecDeque;

use super::{
    Placement, Refused,
    escrow::{Escrow, Refusal},
    policy::Policy,
};
use crate::chance;
use andante_campaign::{
    explain::LostReason,
    pacing::{SAMPLES, Settings, StepInput},
};

/// Skew margin, as in the cluster.
const MARGIN_MS: u64 = 5_000;

/// Salt of the billable outcomes.
const BILLABLE: u64 = 0xb111;

/// A placement with a pending outcome.
struct Pending {
    due_ms: u64,
    allowance: u64,
    index: u64,
    price_micros: u64,
    value: f64,
    click: bool,
}

pub(super) struct Bidder {
    pub(super) policy: Policy,
    pub(super) escrow: Escrow,
    pub(super) placements: Vec<Placement>,
    /// Index and price of billed rows.
    pub(super) billed_rows: Vec<(u64, u64)>,
    pub(super) value: f64,
    pub(super) clicks: u64,
    pub(super) refused: Refused,
    settings: Settings,
    billable_share: f64,
    seed: u64,
    pending: VecDeque<Pending>,
    /// Events since the last pacing step.
    input: StepInput,
}

impl Bidder {
    pub(super) fn new(policy: Policy, settings: Settings, billable_share: f64, seed: u64) -> Self {
        Bidder {
            policy,
            escrow: Escrow::new(settings.goal.amount(), settings.hold_ms, MARGIN_MS, settings.end_ms),
            placements: Vec::new(),
            billed_rows: Vec::new(),
            value: 0.0,
            clicks: 0,
            refused: Refused::default(),
            settings,
            billable_share,
            seed,
            pending: VecDeque::new(),
            input: StepInput::default(),
        }
    }

    /// Handles due outcomes and closes due allowances.
    pub(super) fn advance(&mut self, now_ms: u64) {
        while let Some(pending) = self.pending.pop_front_if(|p| p.due_ms <= now_ms) {
            let billed = chance::uniform(self.seed, pending.index, BILLABLE) < self.billable_share
                && self.escrow.settle(pending.allowance, pending.price_micros);
            if billed {
                self.input.billed += 1;
                self.billed_rows.push((pending.index, pending.price_micros));
                self.value += pending.value;
                self.clicks += u64::from(pending.click);
            }
            self.placements.push(Placement { index: pending.index, billed });
        }
        self.input.unbilled += self.escrow.close_due(now_ms);
    }

    pub(super) fn finish(&mut self) {
        self.advance(u64::MAX);
    }

    pub(super) fn offer(&mut self, now_ms: u64, relevance: f64, price_micros: u64) -> Option<f64> {
        if now_ms >= self.settings.end_ms {
            return None;
        }
        self.policy.offer(relevance, price_micros)
    }

    /// Issues a token for a row that the campaign won; `false`: it has none.
    pub(super) fn take(&mut self, now_ms: u64, index: u64, price_micros: u64, value: f64, click: bool) -> bool {
        match self.escrow.take(now_ms, price_micros, self.policy.target()) {
            Ok(allowance) => {
                let due_ms = now_ms + self.settings.hold_ms;
                self.pending.push_back(Pending { due_ms, allowance, index, price_micros, value, click });
                self.input.takes += 1;
                self.input.taken_micros += price_micros;
                true
            }
            Err(Refusal::NothingFree) => {
                self.input.lost[LostReason::NothingFree] += 1;
                false
            }
            Err(Refusal::TooManyOpen) => {
                self.input.lost[LostReason::NoAllowance] += 1;
                false
            }
        }
    }

    /// Counts an opportunity. `lost`: the campaign made an offer, but a rival got the slot.
    pub(super) fn note(&mut self, relevance: f64, price_micros: u64, lost: bool) {
        self.input.ratios[self.input.opportunities as usize % SAMPLES] =
            (relevance / price_micros.max(1) as f64) as f32;
        self.input.opportunities += 1;
        self.input.value_sum += relevance;
        self.input.price_sum_micros += price_micros as f64;
        self.input.lost[LostReason::NoSlot] += u64::from(lost);
    }

    pub(super) fn step(&mut self, now_ms: u64) {
        self.refused.add(&self.input.lost);
        let input = StepInput {
            now_ms,
            settled_micros: self.escrow.settled_micros(),
            open_micros: self.escrow.open_micros(),
            holds: self.escrow.holds(),
            ..std::mem::take(&mut self.input)
        };
        self.policy.step(&input);
    }
}
