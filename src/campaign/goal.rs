//! What a campaign aims at.
//!
//! The book knows only budgets. It stores a goal in plays as a budget with a price of 1, and an opt-in as the largest
//! such goal. Code outside the book asks for the [`Goal`] instead.

use crate::{
    limits::MICROS_MAX,
    proto::{OptIn, Spec},
};

/// What a campaign is to deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// It spends a budget of this many micros.
    Money(u64),
    /// It gets this many plays for free.
    Plays(u64),
    /// It has no amount and no plan, and shares the listener cost that the other campaigns leave.
    OptIn,
}

/// A [`Goal`] without its amount, for the score path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GoalKind {
    /// Its placements have a price.
    #[default]
    Money,
    /// Its placements are free, and compete with the paid ones.
    Plays,
    /// Its placements are free, and compete in the second round.
    OptIn,
}

impl Goal {
    /// The same without the amount.
    pub fn kind(self) -> GoalKind {
        match self {
            Self::Money(_) => GoalKind::Money,
            Self::Plays(_) => GoalKind::Plays,
            Self::OptIn => GoalKind::OptIn,
        }
    }

    /// What there is to plan, in the ledger's unit. In that unit, a free play counts as one micro.
    #[inline]
    pub fn amount(self) -> u64 {
        match self {
            Self::Money(amount) | Self::Plays(amount) => amount,
            Self::OptIn => 0,
        }
    }

    /// The same kind of goal with another amount, such as that of one day.
    pub fn with_amount(self, amount: u64) -> Self {
        match self {
            Self::Money(_) => Self::Money(amount),
            Self::Plays(_) => Self::Plays(amount),
            Self::OptIn => Self::OptIn,
        }
    }

    /// The plays of a goal in plays, and otherwise 0.
    pub fn plays(self) -> u64 {
        match self {
            Self::Plays(plays) => plays,
            Self::Money(_) | Self::OptIn => 0,
        }
    }
}

impl GoalKind {
    /// Reads the two flags of the stored form.
    pub fn from_flags(counts_plays: bool, is_opt_in: bool) -> Self {
        match (counts_plays, is_opt_in) {
            (_, true) => Self::OptIn,
            (true, false) => Self::Plays,
            (false, false) => Self::Money,
        }
    }

    /// The money that an amount in the ledger stands for.
    #[inline]
    pub fn money(self, amount: u64) -> u64 {
        match self {
            Self::Money => amount,
            Self::Plays | Self::OptIn => 0,
        }
    }
}

impl Spec {
    /// A copy without the tracks, which are most of its size.
    pub fn without_tracks(&self) -> Self {
        Self {
            name: self.name.clone(),
            owner: self.owner.clone(),
            labels: self.labels.clone(),
            tracks: Vec::new(),
            surfaces: self.surfaces.clone(),
            markets: self.markets.clone(),
            time_zone: self.time_zone.clone(),
            display_name: self.display_name.clone(),
            opt_in: self.opt_in.clone(),
            ..*self
        }
    }

    /// What the campaign aims at.
    #[inline]
    pub fn goal(&self) -> Goal {
        match GoalKind::from_flags(self.counts_plays, self.opt_in.is_some()) {
            GoalKind::Money => Goal::Money(self.budget_micros),
            GoalKind::Plays => Goal::Plays(self.budget_micros),
            GoalKind::OptIn => Goal::OptIn,
        }
    }

    /// The money that an amount in this campaign's ledger stands for.
    pub fn money(&self, amount: u64) -> u64 {
        self.goal().kind().money(amount)
    }

    /// The same settings for the opt-in part of an opt-in.
    pub fn into_opt_in(self) -> Self {
        Self { budget_micros: MICROS_MAX, price_micros: 1, counts_plays: true, opt_in: Some(OptIn::default()), ..self }
    }
}
