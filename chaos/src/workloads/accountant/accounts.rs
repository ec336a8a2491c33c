//! Terms, limits, payments, adjustments and suspensions.

use andante_api::v1::{self, OwnerTerms};

use super::{
    Accountant, LATE_WINDOW_MS, PRICE_MICROS,
    books::{OWNERS, Payment, UNIT_MICROS},
};
use crate::workloads::caller::{Checked, equal, mask};

/// What an owner can read about its account, apart from the months that the cluster closes by itself.
#[derive(Debug, PartialEq)]
pub(super) struct Shown {
    usage: Option<v1::OwnerUsage>,
    terms: Option<OwnerTerms>,
    paid_micros: i64,
    entries: usize,
}

impl Shown {
    pub(super) fn free_micros(&self) -> Option<i64> {
        self.usage?.free_credit_micros
    }
}

fn payment(owner: usize, reference: &str, micros: i64, corrects: bool) -> v1::RecordPaymentRequest {
    v1::RecordPaymentRequest {
        owner: OWNERS[owner].into(),
        amount_micros: micros.cast_unsigned(),
        reference: reference.into(),
        corrects,
    }
}

impl Accountant<'_> {
    pub(super) async fn open_accounts(&mut self) -> Checked {
        // No month closes without a currency, and these plans have not named one.
        if !self.client.plan.load.recommended {
            let request = v1::UpdateClusterSettingsRequest {
                settings: Some(v1::ClusterSettings { currency: "EUR".into(), ..Default::default() }),
                update_mask: mask(&["currency"]),
                ..Default::default()
            };
            self.caller.get(&request).await?;
        }
        // Without a default limit, a new label would get a limit of its own, and ignore later changes of the default.
        self.set_default_limit(0).await?;
        let terms = Some(OwnerTerms {
            late_window_ms: Some(LATE_WINDOW_MS),
            allows_goals: Some(true),
            own_tracks_only: Some(false),
            max_opt_in_tracks: Some(100),
            ..Default::default()
        });
        for owner in OWNERS {
            self.caller.get(&v1::AddOwnerRequest { owner: owner.into(), terms, ..Default::default() }).await?;
        }
        Ok(())
    }

    pub(super) async fn change_account(&mut self, owner: usize) -> Checked {
        let micros = self.dice.within(0..=3).cast_signed() * UNIT_MICROS + 1;
        match self.dice.within(0..=7) {
            0 => {
                self.books.accounts[owner].own_limit_micros = Some(micros);
                self.set_limit(OWNERS[owner], micros).await
            }
            1 => self.set_default_limit(micros).await,
            2..=4 => {
                let amount_micros = micros - UNIT_MICROS;
                self.books.accounts[owner].month(&self.visit.month).due_micros += amount_micros;
                let id = self.new_name("note");
                let request = v1::BookAdjustmentRequest {
                    id,
                    owner: OWNERS[owner].into(),
                    amount_micros,
                    reason: "agreed".into(),
                };
                self.caller.get(&request).await.map(drop)
            }
            _ => self.pay(owner, &format!("transfer-{}", self.dice.within(1..=4)), micros).await,
        }
    }

    async fn set_limit(&self, owner: &str, micros: i64) -> Checked {
        let terms = Some(OwnerTerms { credit_limit_micros: Some(micros), ..Default::default() });
        let update_mask = mask(&["credit_limit_micros"]);
        self.caller
            .get(&v1::SetTermsRequest { owner: owner.into(), terms, update_mask, ..Default::default() })
            .await
            .map(drop)
    }

    /// A node obeys the default terms once it has learned of them.
    async fn set_default_limit(&mut self, micros: i64) -> Checked {
        self.books.default_limit_micros = micros;
        self.set_limit("", micros).await?;
        for caller in self.caller.at_each_node() {
            let limit = async || {
                let defaults = caller.get(&v1::ListOwnersRequest::default()).await?.defaults;
                Ok(defaults.and_then(|defaults| defaults.own_terms?.credit_limit_micros))
            };
            caller.expect("the default credit limit", Some(micros), limit).await?;
        }
        Ok(())
    }

    pub(super) async fn set_suspension(&mut self, owner: usize, suspended: bool) -> Checked {
        if std::mem::replace(&mut self.books.accounts[owner].is_suspended, suspended) == suspended {
            return Ok(());
        }
        self.caller
            .get(&v1::SetSuspensionRequest { owner: OWNERS[owner].into(), suspended, reason: "overdue".into() })
            .await?;
        let request = v1::GetOwnerRequest { owner: OWNERS[owner].into(), with_usage: false };
        for caller in self.caller.at_each_node() {
            let shown = async || Ok(caller.get(&request).await?.owner.is_some_and(|owner| owner.suspended));
            caller.expect("the suspension", suspended, shown).await?;
        }
        Ok(())
    }

    /// Records a payment, or corrects the one that has this reference.
    pub(super) async fn pay(&mut self, owner: usize, reference: &str, micros: i64) -> Checked {
        let payments = &mut self.books.accounts[owner].payments;
        let request = payment(owner, reference, micros, payments.contains_key(reference));
        payments.entry(reference.to_owned()).or_insert(Payment { first_micros: micros, micros }).micros = micros;
        self.caller.get(&request).await.map(drop)
    }

    /// Pays exactly what the owner lacks for a booking of this amount.
    pub(super) async fn pay_for(&mut self, owner: usize, micros: i64) -> Checked {
        let lacking_micros = micros - self.books.free_micros(owner);
        if lacking_micros > 0 {
            self.pay(owner, &self.new_name("prepayment"), lacking_micros).await?;
        }
        Ok(())
    }

    /// Records all payments again, as a job that has lost its position would.
    pub(super) async fn repeat_payments(&self) -> Checked {
        for (owner, account) in self.books.accounts.iter().enumerate() {
            for (reference, known) in &account.payments {
                let answer = self.caller.get(&payment(owner, reference, known.first_micros, false)).await?;
                equal(&format!("whether {reference} is a repeat"), &answer.repeated, &true)?;
            }
        }
        Ok(())
    }

    pub(super) async fn check_credit(&self, owner: usize) -> Checked {
        let free = async || Ok(self.read_owner(owner).await?.usage.and_then(|usage| usage.free_credit_micros));
        self.caller
            .expect(&format!("the free credit of {}", OWNERS[owner]), Some(self.books.free_micros(owner)), free)
            .await
    }

    /// When all months are closed, the balance is the only part of the sum.
    pub(super) async fn check_sum(&self, owner: usize) -> Checked {
        let check = async || {
            let usage = self.read_owner(owner).await?.usage.unwrap_or_default();
            let parts = (usage.balance_micros, usage.uninvoiced_micros, usage.open_budgets_micros);
            equal("the parts of the sum", &parts, &(Some(self.books.accounts[owner].balance_micros()), 0, 0))
        };
        self.with_confirmed_clocks(check).await
    }

    /// After a flight, only silent tokens use credit. A lost reply or a crash leaves some that the accountant has not seen.
    /// Returns the free credit.
    pub(super) async fn check_open_tokens(&self, owner: usize, silent_micros: i64) -> Checked<Option<i64>> {
        let check = async || {
            let usage = self.read_owner(owner).await?.usage.unwrap_or_default();
            let mut expired = 0;
            for name in &self.campaigns {
                let found = self.caller.find(&v1::GetCampaignRequest { name: name.clone(), deleted: false }).await?;
                expired += found.and_then(|found| found.campaign?.ledger).map_or(0, |ledger| ledger.expired);
            }
            let open_micros = usage.open_budgets_micros.cast_signed();
            let possible = silent_micros..=expired.cast_signed() * PRICE_MICROS;
            let what = format!("whether open budgets of {open_micros} are in {possible:?}");
            equal(&what, &possible.contains(&open_micros), &true)?;
            Ok(usage.free_credit_micros)
        };
        self.with_confirmed_clocks(check).await
    }

    async fn read_owner(&self, owner: usize) -> Checked<v1::GetOwnerResponse> {
        self.caller.get(&v1::GetOwnerRequest { owner: OWNERS[owner].into(), with_usage: true }).await
    }

    pub(super) async fn read_journal(&self, owner: usize) -> Checked<v1::ListJournalResponse> {
        self.caller.get(&v1::ListJournalRequest { owner: OWNERS[owner].into(), ..Default::default() }).await
    }

    /// Reads an account that must have this free credit.
    pub(super) async fn account_with(&self, owner: usize, free_micros: Option<i64>) -> Checked<Shown> {
        let read = async || {
            let shown = self.read_account(owner).await?;
            equal(&format!("the free credit of {}", OWNERS[owner]), &shown.free_micros(), &free_micros)?;
            Ok(shown)
        };
        self.with_confirmed_clocks(read).await
    }

    async fn read_account(&self, owner: usize) -> Checked<Shown> {
        let read = self.read_owner(owner).await?;
        let v1::Owner { terms, paid_micros, .. } = read.owner.unwrap_or_default();
        let entries = self
            .read_journal(owner)
            .await?
            .entries
            .iter()
            .filter(|entry| !matches!(&*entry.event, "month_closed" | "rounding"))
            .count();
        // The cluster purges old campaigns by itself.
        let usage = read.usage.map(|usage| v1::OwnerUsage { campaigns: 0, ..usage });
        Ok(Shown { usage, terms, paid_micros, entries })
    }

    /// No act of one owner changes another's account.
    pub(super) async fn check_unchanged(&self, owner: usize, before: &Shown) -> Checked {
        let what = format!("the account of {} after an act of {}", OWNERS[owner], OWNERS[1 - owner]);
        self.with_confirmed_clocks(async || equal(&what, &self.read_account(owner).await?, before)).await
    }
}
