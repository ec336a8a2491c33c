//! Reverse.

use andante_macros::boxed;

use super::{Client, error::CallError, itemized::ItemResult, retry::Kind};
use andante_api::{
    EVENTS_MAX,
    v1::{self, ReversalStatus, outcome_service_client::OutcomeServiceClient},
};

/// The result of reversing one play, after all attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reversed {
    /// The last answer. UNKNOWN and UNAVAILABLE remain only if the deadline passed or no address can be used.
    pub status: ReversalStatus,
    /// An explanation of some statuses.
    pub detail: String,
    /// Whether an earlier attempt of this call may have credited the play. DUPLICATE may then be its own credit.
    pub maybe_applied: bool,
    /// What the last attempt credited, in micros. It is 0 unless the status is REVERSED.
    pub credited_micros: u64,
}

impl Reversed {
    /// Whether the play has been credited, by this call or an earlier one.
    pub fn credited(&self) -> bool {
        matches!(self.status, ReversalStatus::Reversed | ReversalStatus::Duplicate)
    }

    /// Whether the token has no final result, so that it should be sent again later.
    pub fn open(&self) -> bool {
        matches!(self.status, ReversalStatus::Unknown | ReversalStatus::Unavailable)
    }

    /// Keeps the promise of UNAVAILABLE that no attempt was applied.
    fn leave_open(&mut self) {
        self.status = if self.maybe_applied { ReversalStatus::Unknown } else { ReversalStatus::Unavailable };
    }
}

impl Client {
    /// Reverses billed plays and credits their price to their owners. Returns one result for each token, in order. The
    /// reason has 1 to 200 bytes, and the feed shows it.
    ///
    /// It is safe to repeat, because a play is credited at most once. The client sends tokens without a final result
    /// again until the deadline of reports. More than 1,000 tokens are split into consecutive calls, each with the full
    /// deadline.
    ///
    /// # Errors
    /// Only [`CallError::Refused`], for example if the caller lacks the role `reversal` or the node is too old. Earlier
    /// calls of a split list may have been applied. If no node can be reached, the results say so.
    #[boxed]
    pub async fn reverse(&self, tokens: Vec<Vec<u8>>, reason: &str) -> Result<Vec<Reversed>, CallError> {
        let request = |tokens| v1::ReverseRequest { tokens, reason: reason.to_owned(), placement_ids: Vec::new() };
        self.reverse_each(&tokens, request).await
    }

    /// Like [`Client::reverse`], for plays that are named by their placement ids. The id of a placement from before
    /// feature level 5 gets INVALID_TOKEN, because it cannot be verified.
    ///
    /// # Errors
    /// As for [`Client::reverse`].
    #[boxed]
    pub async fn reverse_by_id(&self, placement_ids: Vec<String>, reason: &str) -> Result<Vec<Reversed>, CallError> {
        let request =
            |placement_ids| v1::ReverseRequest { tokens: Vec::new(), reason: reason.to_owned(), placement_ids };
        self.reverse_each(&placement_ids, request).await
    }

    async fn reverse_each<Play: Clone>(
        &self,
        plays: &[Play],
        request: impl Fn(Vec<Play>) -> v1::ReverseRequest,
    ) -> Result<Vec<Reversed>, CallError> {
        let mut results = Vec::with_capacity(plays.len());
        for batch in plays.chunks(EVENTS_MAX) {
            let send = |service, request| async move {
                let response = OutcomeServiceClient::new(service).reverse(request).await?;
                Ok(response.map(|response| response.results))
            };
            let reversed: Result<Vec<Reversed>, _> = self.call_itemized(Kind::Write, batch, &request, send).await;
            results.extend(reversed?);
        }
        Ok(results)
    }
}

impl ItemResult for Reversed {
    type Answer = v1::ReversalResult;
    const ITEMS: &str = "tokens";

    fn unsent() -> Self {
        Self { status: ReversalStatus::Unavailable, detail: String::new(), maybe_applied: false, credited_micros: 0 }
    }

    fn answered(&mut self, answer: v1::ReversalResult) {
        self.status = answer.status();
        self.maybe_applied |= self.status == ReversalStatus::Unknown;
        self.detail = answer.detail;
        self.credited_micros = answer.credited_micros;
        if self.open() {
            self.leave_open();
        }
    }

    fn failed(&mut self, maybe_done: bool, detail: &str) {
        self.maybe_applied |= maybe_done;
        self.leave_open();
        detail.clone_into(&mut self.detail);
    }

    fn is_open(&self) -> bool {
        self.open()
    }
}
