//! What the accountant has written down. It shares no arithmetic with the product.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1;

/// The owners. The accountant's code names them by their positions in this list.
pub(super) const OWNERS: [&str; 2] = ["north", "south"];
/// Limits, payments and budgets are a few times this amount.
pub(super) const UNIT_MICROS: i64 = 100_000_000;

/// The account of one owner.
#[derive(Default)]
pub(super) struct Account {
    pub(super) own_limit_micros: Option<i64>,
    /// By reference.
    pub(super) payments: BTreeMap<String, Payment>,
    /// By the month's name, such as `2027-03`.
    pub(super) months: BTreeMap<String, Month>,
    /// The budget of the campaign that runs now, less its plays.
    pub(super) unspent_micros: i64,
    /// What the invoices of the audited months have gained by their rounding.
    pub(super) rounding_micros: i64,
    pub(super) is_suspended: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Payment {
    pub(super) first_micros: i64,
    /// The amount after all corrections.
    pub(super) micros: i64,
}

/// The totals of one owner in one month.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Month {
    pub(super) due_micros: i64,
    pub(super) paid_plays: u64,
    /// The plays of goals and opt-ins.
    pub(super) free_plays: u64,
    pub(super) reversed: u64,
}

impl From<v1::ReportFigures> for Month {
    fn from(figures: v1::ReportFigures) -> Self {
        let due_micros = figures.spent_micros.cast_signed() - figures.credited_micros.cast_signed();
        Self { due_micros, paid_plays: figures.billed, free_plays: figures.goal_plays, reversed: figures.reversed }
    }
}

impl Account {
    pub(super) fn month(&mut self, name: &str) -> &mut Month {
        self.months.entry(name.to_owned()).or_default()
    }

    /// Rounds all months to cents.
    pub(super) fn round(&mut self) {
        let gain = |micros: i64| (micros as f64 / 10_000.0).round() as i64 * 10_000 - micros;
        self.rounding_micros = self.months.values().map(|month| gain(month.due_micros)).sum();
    }

    /// What the owner owes, less its payments.
    pub(super) fn balance_micros(&self) -> i64 {
        let due_micros: i64 = self.months.values().map(|month| month.due_micros).sum();
        due_micros + self.rounding_micros - self.payments.values().map(|payment| payment.micros).sum::<i64>()
    }
}

/// A track of the register.
pub(super) struct Registered {
    /// It is empty if the register names nobody.
    pub(super) owner: &'static str,
    pub(super) is_eligible: bool,
    pub(super) isrc: String,
}

/// The owner, the track and the ISRC of a row in the export of opt-ins.
pub(super) type Row = (String, String, String);

#[derive(Default)]
pub(super) struct Books {
    pub(super) default_limit_micros: i64,
    pub(super) accounts: [Account; 2],
    pub(super) register: BTreeMap<String, Registered>,
    pub(super) selected: BTreeSet<(usize, String)>,
    /// The owner and the track of the only block. An empty name stands for all owners.
    pub(super) block: Option<(&'static str, String)>,
}

impl Books {
    pub(super) fn free_micros(&self, owner: usize) -> i64 {
        let account = &self.accounts[owner];
        account.own_limit_micros.unwrap_or(self.default_limit_micros)
            - account.balance_micros()
            - account.unspent_micros
    }

    pub(super) fn may_opt_in(&self, owner: usize, track: &str) -> bool {
        self.register[track].is_eligible && ["", OWNERS[owner]].contains(&self.register[track].owner)
    }

    /// The opted-in tracks that nothing stops.
    pub(super) fn promotable(&self) -> BTreeSet<Row> {
        let mut rows = BTreeSet::new();
        for (owner, track) in &self.selected {
            let name = OWNERS[*owner];
            let is_blocked =
                self.block.as_ref().is_some_and(|(by, blocked)| blocked == track && ["", name].contains(by));
            if self.may_opt_in(*owner, track) && !is_blocked && !self.accounts[*owner].is_suspended {
                rows.insert((name.to_owned(), track.clone(), self.register[track].isrc.clone()));
            }
        }
        rows
    }
}
