//! The owners' campaigns.

use andante_api::{
    reason,
    v1::{self, CampaignSpec},
};
use andante_campaign::day::HOUR_MS;

use super::{
    Accountant, PRICE_MICROS,
    books::{OWNERS, UNIT_MICROS},
};
use crate::{
    clock::true_now_ms,
    workloads::caller::{Caller, Checked, equal, mask, reason_of},
};

const BUYER: usize = 0;
const SELLER: usize = 1;

/// A kind of campaign.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Booking {
    Paid,
    /// It has a goal in plays, and costs nothing.
    Goal,
    /// It is paid. The terms forbid it, so the operator books it.
    WithoutLateWindow,
}

impl Accountant<'_> {
    /// Books a campaign of an hour, and plays it.
    pub(super) async fn run_campaign(&mut self, owner: usize, booking: Booking) -> Checked {
        let name = self.new_name("album");
        let is_goal = booking == Booking::Goal;
        let has_window = booking != Booking::WithoutLateWindow;
        let budget_micros = if is_goal { 0 } else { self.dice.within(2..=6).cast_signed() * UNIT_MICROS };
        let price_micros = if is_goal { 0 } else { PRICE_MICROS };
        let spec = CampaignSpec {
            name: name.clone(),
            owner: OWNERS[owner].into(),
            track_ids: vec![name.clone()],
            budget_micros: budget_micros.cast_unsigned(),
            price_micros: price_micros.cast_unsigned(),
            goal_plays: if is_goal { 100_000 } else { 0 },
            end_ms: true_now_ms() + HOUR_MS,
            late_window_ms: (!has_window).then_some(0),
            ..Default::default()
        };
        let is_suspended = self.books.accounts[owner].is_suspended;
        if has_window && !is_suspended {
            let label = self.admit(owner).await?;
            self.book(&label, owner, spec).await?;
            self.dismiss(&label).await?;
        } else {
            self.book(&Caller::new(self.client), owner, spec).await?;
        }
        self.books.accounts[owner].unspent_micros = budget_micros;
        self.campaigns.push(name.clone());
        if !is_suspended {
            self.play_campaign(&name, price_micros, has_window).await?;
        }
        let explained = self.caller.get(&v1::ExplainCampaignRequest { name: name.clone() }).await?;
        if !is_goal {
            let spent_micros = budget_micros - self.books.accounts[owner].unspent_micros;
            equal("the spend that `explain` shows", &explained.settled_micros.cast_signed(), &spent_micros)?;
        }
        let changes = self.caller.get(&v1::ListCampaignChangesRequest { name }).await?.changes;
        equal("the number of a new campaign's changes", &changes.len(), &1)
    }

    /// A booking beyond the free credit must be refused, and must fit once the owner has paid the difference.
    async fn book(&mut self, caller: &Caller<'_>, owner: usize, spec: CampaignSpec) -> Checked {
        let budget_micros = spec.budget_micros.cast_signed();
        let create = v1::CreateCampaignRequest { request_id: spec.name.clone(), spec: Some(spec.clone()) };
        let import = v1::ImportCampaignsRequest { spec: Some(spec), ..Default::default() };
        let exceeds = budget_micros > self.books.free_micros(owner).max(0);
        let check = v1::CheckImportRequest { campaigns: vec![import.clone()] };
        let review = async || {
            let failures = caller.get(&check).await?.result.unwrap_or_default().failures;
            Ok(failures.into_iter().map(|failure| failure.code).collect())
        };
        // A row whose shard has no leader is a failure of that row, in a review and in an import.
        let expected = Vec::from_iter(exceeds.then(|| reason::OWNER_LIMIT.to_owned()));
        caller.expect("the failures in the review of a booking", expected, review).await?;
        if exceeds {
            let refusal = caller.ask(&create).await.err().map(|status| reason_of(&status));
            equal("the refusal of a booking beyond the credit", &refusal.as_deref(), &Some(reason::OWNER_LIMIT))?;
            self.client.monitor.markers.hit("booking-refused-by-credit");
            self.pay_for(owner, budget_micros).await?;
        }
        if self.dice.one_in(2) {
            // The repeat must not ask for the credit again.
            caller.get(&create).await?;
            return caller.get(&create).await.map(drop);
        }
        caller.expect("the failures of an import", Vec::new(), async || Ok(caller.get(&import).await?.failures)).await
    }

    fn update(&self, spec: CampaignSpec, fields: &[&str]) -> v1::UpdateCampaignRequest {
        v1::UpdateCampaignRequest {
            request_id: self.new_name("update"),
            spec: Some(spec),
            update_mask: mask(fields),
            ..Default::default()
        }
    }

    /// Gives the seller's campaign to the buyer. Its late play stays with the seller.
    pub(super) async fn sell_campaign(&mut self) -> Checked {
        let unspent_micros = std::mem::take(&mut self.books.accounts[SELLER].unspent_micros);
        self.pay_for(BUYER, unspent_micros).await?;
        self.books.accounts[BUYER].unspent_micros += unspent_micros;
        let spec =
            CampaignSpec { name: self.campaigns[SELLER].clone(), owner: OWNERS[BUYER].into(), ..Default::default() };
        self.caller.get(&self.update(spec, &["owner"])).await?;
        self.check_credit(BUYER).await
    }

    /// The buyer extends the campaign with more money, which is none of the seller's business. `free_micros` has
    /// each owner's free credit.
    pub(super) async fn let_buyer_raise_budget(&mut self, free_micros: &[Option<i64>]) -> Checked {
        let budget_micros = 7 * UNIT_MICROS;
        let before = self.account_with(SELLER, free_micros[SELLER]).await?;
        self.pay_for(BUYER, budget_micros).await?;
        let spec = CampaignSpec {
            name: self.campaigns[SELLER].clone(),
            budget_micros: budget_micros.cast_unsigned(),
            end_ms: true_now_ms() + HOUR_MS,
            ..Default::default()
        };
        let label = self.admit(BUYER).await?;
        label.get(&self.update(spec, &["budget_micros", "end_ms"])).await?;
        self.dismiss(&label).await?;
        self.client.monitor.markers.hit("new-owner-raised-budget");
        self.check_unchanged(SELLER, &before).await?;
        let covers_late_play = before.free_micros() <= Some(self.books.free_micros(SELLER) - PRICE_MICROS);
        equal("whether the seller's credit covers its silent token", &covers_late_play, &true)
    }

    pub(super) async fn wait_until_closed(&self) -> Checked {
        for name in &self.campaigns {
            let open = async || {
                let found = self.caller.find(&v1::GetCampaignRequest { name: name.clone(), deleted: false }).await?;
                Ok(found.and_then(|found| found.campaign?.ledger).map_or(0, |ledger| ledger.open_allowances))
            };
            self.caller.expect(&format!("the open allowances of {name}"), 0, open).await?;
        }
        Ok(())
    }

    /// Renames or deletes the latest campaigns, unless they are purged. That must not show in any final statement.
    pub(super) async fn tidy_up(&mut self) -> Checked {
        for name in std::mem::take(&mut self.campaigns) {
            if self.dice.one_in(2) {
                let spec = CampaignSpec { name, display_name: "renamed".into(), ..Default::default() };
                self.caller.find(&self.update(spec, &["display_name"])).await?;
            } else {
                self.caller
                    .find(&v1::DeleteCampaignRequest {
                        name,
                        request_id: self.new_name("delete"),
                        ..Default::default()
                    })
                    .await?;
            }
        }
        Ok(())
    }
}
