//! All clients change one account at the same time, under faults. Each records the same list of payments, and sets a term
//! of its own. In the end, each payment has counted once, and no change of the terms has undone another.

use std::sync::Arc;

use andante_api::v1::{self, OwnerTerms};

use super::caller::{Caller, Checked, equal, mask};
use crate::world::client::{Client, Stage};

const OWNER: &str = "customer";
const PAYMENTS: u64 = 8;
const PAYMENT_MICROS: u64 = 1_000_000;

/// The name of a term, and its place.
type Term = (&'static str, fn(&mut OwnerTerms) -> &mut Option<u64>);
const TERMS: [Term; 4] = [
    ("max_campaigns", |terms| &mut terms.max_campaigns),
    ("max_opt_in_tracks", |terms| &mut terms.max_opt_in_tracks),
    ("min_price_micros", |terms| &mut terms.min_price_micros),
    ("max_price_micros", |terms| &mut terms.max_price_micros),
];
/// This value is valid for each of those terms.
const VALUE: u64 = 20_000;

pub(super) async fn sell(client: Arc<Client>) {
    let Some(term) = TERMS.get(client.position).filter(|_| !client.plan.may_lose_data()) else { return };
    let _under_way = client.begin();
    client.judge("accounts", change_and_check(&Caller::new(&client), term).await);
}

async fn change_and_check(caller: &Caller<'_>, (field, place): &Term) -> Checked {
    let client = caller.client;
    client.until(Stage::Faults).await;
    let sets_term_at = client.dice.within(1..=PAYMENTS);
    for number in 1..=PAYMENTS {
        if client.stage.now() == Stage::Faults {
            client.pause(client.plan.faults_ms / PAYMENTS).await;
        }
        let reference = format!("transfer-{number}");
        let payment =
            v1::RecordPaymentRequest { owner: OWNER.into(), amount_micros: PAYMENT_MICROS, reference, corrects: false };
        let twin = Caller::new(client);
        let (one, other) = tokio::try_join!(caller.get(&payment), twin.get(&payment))?;
        if one.repeated || other.repeated {
            client.monitor.markers.hit("payment-repeated");
        }
        if number == sets_term_at {
            let mut terms = OwnerTerms::default();
            *place(&mut terms) = Some(VALUE);
            caller
                .get(&v1::SetTermsRequest {
                    owner: OWNER.into(),
                    terms: Some(terms),
                    update_mask: mask(&[field]),
                    ..Default::default()
                })
                .await?;
        }
    }
    client.until(Stage::Quiet).await;
    let owner =
        caller.get(&v1::GetOwnerRequest { owner: OWNER.into(), with_usage: false }).await?.owner.unwrap_or_default();
    let paid_micros = (PAYMENTS * PAYMENT_MICROS).cast_signed();
    equal("the sum of the payments", &owner.paid_micros, &paid_micros)?;
    equal(&format!("the term {field}"), place(&mut owner.own_terms.unwrap_or_default()), &Some(VALUE))?;
    let journal = caller.get(&v1::ListJournalRequest { owner: OWNER.into(), ..Default::default() }).await?;
    equal("the journal's balance", &journal.entries.last().map(|entry| entry.balance_micros), &Some(-paid_micros))
}
