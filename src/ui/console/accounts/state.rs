//! What the page of an account and its forms know about an owner.

use andante_api::v1::{
    AccessToken, GetOwnerRequest, JournalEntry, ListJournalResponse, ListTokensRequest, Owner, OwnerUsage, Role,
};
use andante_campaign::token::campaign_key;
use andante_ui_shared::terms;
use serde::Serialize;

use crate::{
    amounts::Amounts,
    campaigns::PART_MAX,
    missing::{Missing, shard_outage, unless_down, within},
    problem::Problem,
    visit::Visit,
};

#[derive(Default, Serialize)]
pub(super) struct State {
    pub(super) owner: Owner,
    /// It is `None` if it could not be read, and so is the journal.
    pub(super) usage: Option<OwnerUsage>,
    pub(super) journal: Option<ListJournalResponse>,
    /// The tokens that are bound to the owner. Only a seller gets them.
    pub(super) access_tokens: Vec<AccessToken>,
    pub(super) missing: Vec<String>,
}

impl State {
    pub(super) async fn read(visit: &Visit, name: &str) -> Result<Self, Problem> {
        let client = &visit.client;
        let counted = client.get_owner(GetOwnerRequest { owner: name.to_owned(), with_usage: true });
        let (counted, journal) = tokio::join!(
            within(PART_MAX, unless_down(counted, shard_outage(visit))),
            within(PART_MAX, unless_down(terms::journal(client, name), shard_outage(visit))),
        );
        let mut missing = Missing::of(visit);
        let (owner, usage) = match missing.note("the booked amount", counted) {
            Some(counted) => (counted.owner.unwrap_or_default(), counted.usage),
            None => (Box::pin(terms::read(client, name)).await?, None),
        };
        let journal = missing.note("the journal", journal);
        let mut access_tokens = Vec::new();
        if visit.may(Role::Seller) {
            access_tokens = client.list_tokens(ListTokensRequest {}).await?.access_tokens;
            access_tokens.retain(|token| token.owners.contains(&owner.name));
        }
        Ok(Self { owner, usage, journal, access_tokens, missing: missing.into_messages() })
    }

    pub(super) fn entries(&self) -> &[JournalEntry] {
        self.journal.as_ref().map_or(&[], |journal| &journal.entries)
    }

    /// A text that changes whenever a person changes the account.
    pub(super) fn version(&self) -> String {
        let Owner { credit_limit_micros, paid_micros, suspended, terms_etag, .. } = &self.owner;
        let entries = self
            .entries()
            .iter()
            .filter(|entry| !entry.event.starts_with("month_") && entry.event != "rounding")
            .count();
        let all = format!("{credit_limit_micros:?} {paid_micros} {suspended} {terms_etag} {entries}");
        format!("{:016x}", campaign_key(&all))
    }

    pub(super) fn free_credit_micros(&self) -> Option<i64> {
        self.usage?.free_credit_micros
    }

    /// The format for all amounts on the page. It also has to fit `more_micros`, such as a payment under review.
    pub(super) fn amounts<'a>(&self, currency: &'a str, more_micros: u64) -> Amounts<'a> {
        let entries = self.entries().iter().map(|entry| entry.amount_micros.unsigned_abs());
        Amounts::new(currency, entries.chain([more_micros, self.free_credit_micros().unwrap_or(0).unsigned_abs()]))
    }

    pub(super) fn balance_micros(&self) -> i64 {
        self.entries().last().map_or(0, |entry| entry.balance_micros)
    }

    /// The present amount of the payment with this reference, if there is one.
    pub(super) fn paid_micros(&self, reference: &str) -> Option<u64> {
        let is_of_it =
            |entry: &&JournalEntry| entry.id == reference && matches!(&*entry.event, "payment" | "correction");
        let amounts = self.entries().iter().filter(is_of_it).map(|entry| entry.amount_micros);
        amounts.reduce(i64::saturating_add).map(i64::unsigned_abs)
    }
}
