//! The policies: the cluster's pacing, and two for comparison.

use std::{fmt, sync::Arc};

use serde::Serialize;

use super::escrow::Target;
use crate::chance;
use andante_campaign::{
    pacing::{Pacer, Settings, StepInput, allowance_life_ms},
    score::Weights,
    traffic::Shape,
};

/// The policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum PolicyName {
    /// The pacing of the cluster.
    Andante,
    /// LinkedIn's throttling (KDD'14) takes a random share of the opportunities. Each minute it raises the share by a tenth
    /// if spend is behind plan, and lowers it if spend is ahead. It ignores value and price.
    Linkedin,
    /// Takes everything until the budget is gone.
    Greedy,
}

impl fmt::Display for PolicyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PolicyName::Andante => "andante",
            PolicyName::Linkedin => "linkedin",
            PolicyName::Greedy => "greedy",
        })
    }
}

/// Adjustments of the throttle in a flight: one per minute of a day.
const ADJUSTMENTS: u64 = 1_440;

/// Initial share of the opportunities, and its relative change in an adjustment.
const THROTTLE: (f64, f64) = (0.1, 0.1);

/// Salt of the throttle's random numbers.
const THROTTLING: u64 = 0x7b1d;

/// A policy with its state.
pub(super) enum Policy {
    Andante(Box<Pacer>, Weights),
    Linkedin { settings: Settings, rate: f64, next_ms: u64, seed: u64, turn: u64 },
    Greedy(Settings),
}

impl Policy {
    pub(super) fn new(
        name: PolicyName,
        settings: Settings,
        traffic: Option<f64>,
        week: &Arc<Shape>,
        seed: u64,
    ) -> Self {
        match name {
            PolicyName::Andante => {
                let week = week.clone();
                let mut pacer = match traffic {
                    None => Pacer::new(settings, week),
                    Some(level) => Pacer::with_traffic(settings, week, level),
                };
                // Like a campaign's actor, which steps once at its start.
                let weights = pacer.step(&StepInput { now_ms: settings.start_ms, ..StepInput::default() });
                Policy::Andante(Box::new(pacer), weights)
            }
            PolicyName::Linkedin => {
                Policy::Linkedin { settings, rate: THROTTLE.0, next_ms: settings.start_ms, seed, turn: 0 }
            }
            PolicyName::Greedy => Policy::Greedy(settings),
        }
    }

    /// The score offered for an opportunity; `None`: no offer.
    pub(super) fn offer(&mut self, relevance: f64, price_micros: u64) -> Option<f64> {
        match self {
            Policy::Andante(_, weights) => {
                Some(weights.evaluate(relevance, relevance, price_micros).score()).filter(|s| *s > 0.0)
            }
            Policy::Linkedin { rate, seed, turn, .. } => {
                *turn += 1;
                (chance::uniform(*seed, *turn, THROTTLING) < *rate).then_some(1.0)
            }
            Policy::Greedy(_) => Some(1.0),
        }
    }

    pub(super) fn step(&mut self, input: &StepInput) {
        match self {
            Policy::Andante(pacer, weights) => *weights = pacer.step(input),
            Policy::Linkedin { settings, rate, next_ms, .. } => {
                if input.now_ms < *next_ms {
                    return;
                }
                let flight_ms = settings.end_ms - settings.start_ms;
                *next_ms += (flight_ms / ADJUSTMENTS).max(1);
                let elapsed = (input.now_ms - settings.start_ms) as f64 / flight_ms as f64;
                let spent = (input.settled_micros + input.holds.issued_micros - input.holds.settled_micros) as f64;
                let factor =
                    if spent > elapsed * settings.goal.amount() as f64 { 1.0 - THROTTLE.1 } else { 1.0 + THROTTLE.1 };
                *rate = (*rate * factor).clamp(1e-6, 1.0);
            }
            Policy::Greedy(_) => {}
        }
    }

    /// The parameters of the next allowance.
    pub(super) fn target(&self) -> Target {
        match self {
            Policy::Andante(pacer, _) => {
                let life_ms = pacer.life_ms();
                let tokens = pacer.pace_share_tokens(life_ms);
                Target { pace_share_micros: tokens.saturating_mul(pacer.price_micros()), life_ms }
            }
            // Without a plan the allowance is as large as the ledger grants.
            Policy::Linkedin { settings, .. } | Policy::Greedy(settings) => {
                Target { pace_share_micros: settings.goal.amount(), life_ms: allowance_life_ms(settings.hold_ms, 0, 0) }
            }
        }
    }

    pub(super) fn mu(&self) -> Option<f64> {
        match self {
            Policy::Andante(pacer, _) => Some(pacer.mu()),
            _ => None,
        }
    }
}
