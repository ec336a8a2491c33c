//! A label without credit pays in advance, and books each payment at once. Its account is in the first shard and its
//! campaign in the last one, so an archive can have a booking without its payment. The campaign must then stay paused
//! until the payment is recorded again.

use andante_api::v1;

use super::{AMPLE_PLAYS, add_owner, create, expect_placement, must_be_restored, stops::RUNNING};
use crate::{
    clock::true_now_ms,
    workloads::{
        bookings::{CREDIT_LIMIT_MICROS, CREDIT_OWNER},
        caller::{Caller, Checked, equal, mask},
        campaigns::{self, PRICE_MICROS},
    },
    world::client::Client,
};

/// Each payment. The first one pays for the campaign's first budget.
const PAYMENT_MICROS: u64 = AMPLE_PLAYS * PRICE_MICROS;
const PAUSE_MS: u64 = 200;
/// Slates must lack a campaign without credit this many times, although they have another one.
const SLATES: u32 = 5;

#[derive(Debug)]
pub(super) struct Credit {
    owner: String,
    campaign: String,
    /// The number of payments that were sent.
    sent: u64,
    /// When each payment was acknowledged.
    paid_ms: Vec<u64>,
    /// When each budget was acknowledged, and its amount.
    booked: Vec<(u64, u64)>,
    /// Whether the restored budget exceeds the restored payments.
    is_uncovered: bool,
}

/// A name with this prefix that belongs to this shard. Owners are spread over the shards like campaigns.
fn name_in(prefix: &str, shard: u32, shards: u32) -> String {
    let mut names = (0..).map(|number: u32| format!("{prefix}-{number}"));
    names.find(|name| campaigns::shard_of(name, shards) == shard).unwrap_or_default()
}

impl Credit {
    pub(super) fn new(client: &Client) -> Self {
        let shards = client.plan.shards;
        Self {
            owner: name_in("prepaid", 0, shards),
            campaign: name_in("prepaid-album", shards - 1, shards),
            sent: 0,
            paid_ms: Vec::new(),
            booked: Vec::new(),
            is_uncovered: false,
        }
    }

    pub(super) async fn set_up(&mut self, caller: &Caller<'_>) -> Checked {
        add_owner(caller, &self.owner, 0).await?;
        self.pay(caller).await?;
        create(caller.client, &self.campaign, &self.owner).await;
        Ok(())
    }

    fn payment(&self, number: u64) -> v1::RecordPaymentRequest {
        v1::RecordPaymentRequest {
            owner: self.owner.clone(),
            amount_micros: PAYMENT_MICROS,
            reference: format!("transfer-{number}"),
            corrects: false,
        }
    }

    async fn pay(&mut self, caller: &Caller<'_>) -> Checked {
        self.sent += 1;
        caller.get(&self.payment(self.sent)).await?;
        self.paid_ms.push(true_now_ms());
        Ok(())
    }

    /// Pays and raises the budget, until the cluster is lost.
    pub(super) async fn keep_booking(&mut self, client: &Client) -> Checked {
        let caller = Caller::new(client);
        loop {
            client.pause(PAUSE_MS).await;
            self.pay(&caller).await?;
            let budget_micros = self.sent * PAYMENT_MICROS;
            let request = v1::UpdateCampaignRequest {
                request_id: format!("raise-{}", self.sent),
                spec: Some(v1::CampaignSpec { name: self.campaign.clone(), budget_micros, ..Default::default() }),
                update_mask: mask(&["budget_micros"]),
                ..Default::default()
            };
            // An interrupted attempt may still reserve the credit, so the cluster may refuse this one.
            if caller.ask(&request).await.is_ok() {
                self.booked.push((true_now_ms(), budget_micros));
            }
        }
    }

    /// Checks that the restored cluster has the payments and bookings from before the lost seconds.
    pub(super) async fn check_restored(&mut self, caller: &Caller<'_>) -> Checked {
        let client = caller.client;
        let paid_micros = self.read_paid_micros(caller).await?;
        let kept = self.paid_ms.iter().filter(|at_ms| must_be_restored(client, **at_ms)).count() as u64;
        let possible = kept * PAYMENT_MICROS..=self.sent * PAYMENT_MICROS;
        if !possible.contains(&paid_micros) {
            return Err(format!("the restored payments must add up to {possible:?} micros, not to {paid_micros}"));
        }
        let found = caller.get(&v1::GetCampaignRequest { name: self.campaign.clone(), deleted: false }).await?;
        let budget_micros = found.campaign.and_then(|campaign| campaign.spec).unwrap_or_default().budget_micros;
        for (at_ms, booked_micros) in &self.booked {
            if must_be_restored(client, *at_ms) && budget_micros < *booked_micros {
                return Err(format!("a budget of {booked_micros} was acknowledged, but {budget_micros} is restored"));
            }
        }
        self.is_uncovered = budget_micros > paid_micros;
        Ok(())
    }

    async fn read_paid_micros(&self, caller: &Caller<'_>) -> Checked<u64> {
        let read = caller.get(&v1::GetOwnerRequest { owner: self.owner.clone(), with_usage: false }).await?;
        Ok(read.owner.unwrap_or_default().paid_micros.cast_unsigned())
    }

    /// Checks that the resume names exactly the owners whose restored budgets exceed their credit.
    pub(super) async fn check_resumed(&self, caller: &Caller<'_>, resumed: &v1::ResumeClusterResponse) -> Checked {
        let mut expected = Vec::new();
        let request = v1::ListCampaignsRequest { owner: CREDIT_OWNER.into(), ..Default::default() };
        let mut booked_micros = 0;
        for campaign in caller.get(&request).await?.campaigns {
            booked_micros += campaign.spec.unwrap_or_default().budget_micros;
        }
        // That owner moves its credit between campaigns, so a raise can outlive the cut that made room for it.
        if booked_micros > CREDIT_LIMIT_MICROS {
            expected.push(CREDIT_OWNER.to_owned());
        }
        if self.is_uncovered {
            expected.push(self.owner.clone());
        }
        let mut named = resumed.uncovered_owners.clone();
        named.sort();
        equal("the owners that stay paused", &named, &expected)
    }

    /// Checks that the campaign runs only with credit, and records all payments again.
    pub(super) async fn check_placements_and_pay(&self, caller: &Caller<'_>) -> Checked {
        if self.is_uncovered {
            for _ in 0..SLATES {
                expect_placement(caller, RUNNING, std::slice::from_ref(&self.campaign)).await?;
            }
            caller.client.monitor.markers.hit("uncovered-owner-stayed-paused");
        }
        // The last restored payment is among those that are repeated, and must count once.
        let restored = self.read_paid_micros(caller).await? / PAYMENT_MICROS;
        for number in restored.max(1)..=self.sent {
            caller.get(&self.payment(number)).await?;
        }
        equal("the sum of the payments", &self.read_paid_micros(caller).await?, &(self.sent * PAYMENT_MICROS))?;
        if self.is_uncovered {
            let resumed = caller.get(&v1::ResumeClusterRequest {}).await?;
            equal(
                "whether an owner stays paused after paying",
                &resumed.uncovered_owners.contains(&self.owner),
                &false,
            )?;
        }
        expect_placement(caller, &self.campaign, &[]).await
    }
}
