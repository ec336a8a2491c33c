//! Claim.

use std::time::Duration;

use andante_macros::boxed;
use tonic::Status;

use super::{Client, error::CallError, retry::Kind};
use andante_api::v1::{self, ClaimResult, Offer, score_service_client::ScoreServiceClient};

/// How [`Client::claim_offers`] claims. The default is an ordinary claim. To measure lift, start from
/// [`HoldOut::claim_options`](super::HoldOut::claim_options).
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ClaimOptions {
    /// Claims for a hold-out group, whose listeners do not get the promotion. The tokens never bill.
    pub hold_out: bool,
    /// Says that this listener could have been held out, so that the placements count for lift. `hold_out` implies it.
    pub measures_lift: bool,
    /// The share of listeners that you hold out, at least 0 and below 1. Give it for both groups. 0 states no share.
    pub hold_out_share: f64,
    /// An earlier expiry for the tokens, from one second to one hour. `None` means each campaign's own hold time.
    pub hold: Option<Duration>,
    /// The number of tracks in the slate. The claim then places at most the cluster's promoted share of them. 0 sets no
    /// limit.
    pub slate_size: u32,
    /// The listener's recent promoted tracks and hold-outs. They count toward the cluster's `listener_cap`.
    pub promoted_recently: u32,
}

// A valid share is never NaN.
impl Eq for ClaimOptions {}

impl ClaimOptions {
    /// A claim for a hold-out group.
    pub const HOLD_OUT: Self = Self {
        hold_out: true,
        measures_lift: true,
        hold_out_share: 0.0,
        hold: None,
        slate_size: 0,
        promoted_recently: 0,
    };
}

impl Client {
    /// Exchanges quotes for placements, and returns one result for each quote. Check every result, because single
    /// quotes can be refused. The client never repeats a claim that a node may have carried out.
    ///
    /// # Errors
    /// See [`CallError`]. After any error, rank the tracks without their lifts. [`CallError::Unknown`] means that a
    /// node may have issued tokens. They never bill, but their money stays reserved until they expire.
    #[boxed]
    pub async fn claim(&self, request: v1::ClaimRequest) -> Result<v1::ClaimResponse, CallError> {
        self.shared.budget.earn();
        let deadline = self.deadlines.claim;
        let send = |service, request| async move { ScoreServiceClient::new(service).claim(request).await };
        let response = self.call(Kind::Claiming, deadline, &request, send).await?;
        let results = response.results.len();
        let quotes = request.quotes.len();
        if results != quotes {
            let status = Status::internal(format!("the node returned {results} results for {quotes} quotes"));
            return Err(CallError::Unknown { deadline, status });
        }
        Ok(response)
    }

    /// Claims up to 500 offers, and returns one result for each. Without offers, it makes no call. Pass the results to
    /// [`Ranking::apply_claims`](super::Ranking::apply_claims).
    ///
    /// # Errors
    /// See [`Client::claim`].
    #[boxed]
    pub async fn claim_offers(&self, offers: &[Offer], options: ClaimOptions) -> Result<Vec<ClaimResult>, CallError> {
        self.claim_offers_with(offers, options, None).await
    }

    pub(super) async fn claim_offers_with(
        &self,
        offers: &[Offer],
        options: ClaimOptions,
        history: Option<v1::PromotionHistory>,
    ) -> Result<Vec<ClaimResult>, CallError> {
        if offers.is_empty() {
            return Ok(Vec::new());
        }
        // A hold below one millisecond must not become 0, which means the campaign's own hold time.
        let hold_ms = options.hold.map_or(0, |hold| u64::try_from(hold.as_millis()).unwrap_or(u64::MAX).max(1));
        let quotes = offers.iter().map(|offer| offer.quote.clone()).collect();
        let ClaimOptions { hold_out, measures_lift, hold_out_share, slate_size, promoted_recently, .. } = options;
        let request = v1::ClaimRequest {
            quotes,
            hold_out,
            measures_lift,
            hold_out_share,
            hold_ms,
            slate_size,
            promoted_recently,
            history,
            ..Default::default()
        };
        Ok(self.claim(request).await?.results)
    }
}
