//! Checks offers and the results of claims against the contract.

use std::collections::BTreeSet;

use andante_api::v1::{
    BuildSlateResponse, CampaignSpec, ClaimResult, ClaimStatus, Offer, Placement, ScoreRequest, ScoreResponse,
};

use crate::{slate, verify::Findings};

/// The longest quote and the longest token that the contract allows.
const QUOTE_BYTES_MAX: usize = 120;
const TOKEN_BYTES_MAX: usize = 64;
/// The highest score of a campaign without a setting of its own.
const BOOST_CAP_DEFAULT: f64 = 1.0;
/// A placement's score may differ this much from its offer's, because a quote stores the score with fewer digits.
const SCORE_TOLERANCE: f64 = 1e-5;

impl Findings {
    /// Checks the reply to a packed request with offers. `spec_of` returns the settings of a campaign, which must not
    /// change while the record is kept.
    pub fn check_offers<'a>(
        &mut self,
        request: &ScoreRequest,
        reply: &ScoreResponse,
        spec_of: impl Fn(&str) -> Option<&'a CampaignSpec>,
    ) {
        if reply.offers.is_empty() != (reply.offers_expire_ms == 0) {
            let count = reply.offers.len();
            let expiry_ms = reply.offers_expire_ms;
            self.wrong_answer(format!("a reply with {count} offers gave {expiry_ms} as their expiry"));
        }
        if !reply.offers.is_sorted_by(|one, next| one.candidate < next.candidate) {
            self.wrong_answer("a reply repeated a candidate or did not keep the order of the request".into());
        }
        let organic = slate::best(request.relevances.iter().copied(), request.slate_length as usize, []);
        for offer in &reply.offers {
            self.check_offer(request, offer, spec_of(&offer.campaign), &organic);
        }
    }

    /// Checks the finished slate for such a request, whose candidates must all differ.
    pub fn check_slate<'a>(
        &mut self,
        request: &ScoreRequest,
        reply: &BuildSlateResponse,
        spec_of: impl Fn(&str) -> Option<&'a CampaignSpec>,
    ) {
        let organic = slate::best(request.relevances.iter().copied(), request.slate_length as usize, []);
        let unpaid = reply.tracks.iter().filter(|track| track.placement.is_none()).chain(&reply.displaced);
        let unpaid: BTreeSet<u32> = unpaid.map(|track| track.candidate).collect();
        if reply.tracks.len() != organic.len() || unpaid != organic.iter().copied().collect() {
            self.wrong_answer("a slate differed from the ranker's own by more than its placements".into());
        }
        for track in &reply.tracks {
            let Some(Placement { track_id, campaign, score, price_micros, token, .. }) = track.placement.clone() else {
                continue;
            };
            let owner = track.owner.clone();
            let offer = Offer {
                candidate: track.candidate,
                track_id,
                score,
                campaign,
                owner,
                price_micros,
                quote: token,
                ..Offer::default()
            };
            self.check_offer(request, &offer, spec_of(&offer.campaign), &organic);
        }
    }

    fn check_offer(&mut self, request: &ScoreRequest, offer: &Offer, spec: Option<&CampaignSpec>, organic: &[u32]) {
        let fault = offer_fault(request, offer, spec);
        if let Some(fault) = fault.or_else(|| slate_fault(offer, organic.contains(&offer.candidate))) {
            self.wrong_answer(format!("{}: the offer for {} {fault}", offer.campaign, offer.track_id));
        }
    }

    /// Checks the results of claiming offers whose campaigns were not edited, and returns their placements.
    /// `may_have_expired` says whether the call may have reached the node after the offers' expiry.
    pub fn check_claims(
        &mut self,
        offers: &[Offer],
        results: Vec<ClaimResult>,
        may_have_expired: bool,
    ) -> Vec<Placement> {
        if results.len() != offers.len() {
            self.wrong_answer(format!("a claim of {} quotes got {} results", offers.len(), results.len()));
        }
        for (offer, result) in offers.iter().zip(&results) {
            if let Some(fault) = claim_fault(offer, result, may_have_expired) {
                let Offer { campaign, track_id, .. } = offer;
                let status = result.status().as_str_name();
                self.wrong_answer(format!("{campaign}: the claim for {track_id} was answered with {status} {fault}"));
            }
        }
        results.into_iter().filter_map(|result| result.placement).collect()
    }
}

/// The first of the faults that applies.
fn first<const N: usize>(faults: [(bool, &'static str); N]) -> Option<&'static str> {
    faults.into_iter().find_map(|(applies, fault)| applies.then_some(fault))
}

fn offer_fault(request: &ScoreRequest, offer: &Offer, spec: Option<&CampaignSpec>) -> Option<&'static str> {
    let Some(spec) = spec else { return Some("names an unknown campaign") };
    let boost_cap = if spec.boost_cap > 0.0 { spec.boost_cap } else { BOOST_CAP_DEFAULT };
    let is_paid = !offer.protects;
    let excludes = |targets: &[String], asked: &String| !targets.is_empty() && !targets.contains(asked);
    first([
        (request.track_ids.get(offer.candidate as usize) != Some(&offer.track_id), "has the wrong position"),
        (!spec.track_ids.contains(&offer.track_id), "names a track that the campaign does not promote"),
        (excludes(&spec.markets, &request.market), "was made in a market that the campaign does not target"),
        (excludes(&spec.surfaces, &request.surface), "was made on a surface that the campaign does not target"),
        (offer.owner != spec.owner, "names the wrong owner"),
        (is_paid && !(offer.score > 0.0 && offer.score <= boost_cap), "has a score outside its range"),
        (is_paid && offer.price_micros != spec.price_micros, "has the wrong price"),
        (is_paid && !(1..=QUOTE_BYTES_MAX).contains(&offer.quote.len()), "has a quote of the wrong length"),
    ])
}

/// A track `is_organic` if it is in the slate without promotion.
fn slate_fault(offer: &Offer, is_organic: bool) -> Option<&'static str> {
    let Offer { protects, score, price_micros, ref quote, .. } = *offer;
    first([
        (!protects && is_organic, "asks for money although the track is in the slate anyway"),
        (protects && !is_organic, "protects a track that is not in the slate"),
        (protects && !(0.0..f64::INFINITY).contains(&score), "protects with a score outside its range"),
        (protects && (price_micros > 0 || !quote.is_empty()), "protects but has a price or a quote"),
    ])
}

fn claim_fault(offer: &Offer, result: &ClaimResult, may_have_expired: bool) -> Option<&'static str> {
    use ClaimStatus as S;
    match (result.status(), &result.placement) {
        (S::Placed, Some(placement)) => first([
            (placement.track_id != offer.track_id, "for another track"),
            (placement.campaign != offer.campaign, "for another campaign"),
            (placement.price_micros != offer.price_micros, "at another price"),
            ((placement.score - offer.score).abs() > SCORE_TOLERANCE, "and another score"),
            (placement.hold_out, "as a hold-out"),
            (!(1..=TOKEN_BYTES_MAX).contains(&placement.token.len()), "and a token of the wrong length"),
        ]),
        (S::Placed, None) => Some("but without a placement"),
        (_, Some(_)) => Some("but has a placement"),
        (S::Expired, None) => (!may_have_expired).then_some("before the offer expired"),
        (S::NotRunning | S::FrequencyCap | S::NoBudget | S::Unavailable, None) => None,
        (
            S::Unspecified | S::InvalidQuote | S::OtherCluster | S::CampaignChanged | S::PromotedShare | S::ListenerCap,
            None,
        ) => Some("although the quote was valid"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer() -> Offer {
        let track_id = "t".into();
        let campaign = "c".into();
        let owner = "o".into();
        Offer {
            candidate: 1,
            track_id,
            score: 0.5,
            campaign,
            owner,
            price_micros: 10,
            quote: vec![1; 70],
            protects: false,
            opt_in: false,
        }
    }

    #[test]
    fn only_a_track_in_the_slate_is_protected_and_only_one_outside_it_is_paid_for() {
        let free = Offer { protects: true, score: 0.0, price_micros: 0, quote: Vec::new(), ..offer() };
        let spec =
            CampaignSpec { owner: "o".into(), track_ids: vec!["t".into()], price_micros: 10, ..Default::default() };
        for (slate_length, offer, wrong_answers) in [
            (1, offer(), 0),
            (2, offer(), 1),
            (2, free.clone(), 0),
            (1, free.clone(), 1),
            (2, Offer { score: -0.1, ..free.clone() }, 1),
            (2, Offer { price_micros: 10, ..free.clone() }, 1),
            (2, Offer { quote: vec![1], ..free }, 1),
        ] {
            let track_ids = vec!["s".into(), "t".into()];
            let relevances = vec![2.0, 1.0];
            let request = ScoreRequest { track_ids, relevances, slate_length, ..Default::default() };
            let reply = ScoreResponse { offers: vec![offer], offers_expire_ms: 1, ..Default::default() };
            let mut findings = Findings::default();
            findings.check_offers(&request, &reply, |_| Some(&spec));
            assert_eq!(findings.wrong_answers, wrong_answers, "{slate_length} {reply:?}");
        }
    }

    fn wrong_offers(change: fn(&mut ScoreRequest, &mut ScoreResponse)) -> u64 {
        let track_ids = vec!["t".into()];
        let markets = vec!["SE".into()];
        let spec = CampaignSpec { owner: "o".into(), track_ids, markets, price_micros: 10, ..Default::default() };
        let mut request =
            ScoreRequest { track_ids: vec!["s".into(), "t".into()], market: "SE".into(), ..Default::default() };
        let mut reply = ScoreResponse { offers: vec![offer()], offers_expire_ms: 1, ..Default::default() };
        change(&mut request, &mut reply);
        let mut findings = Findings::default();
        findings.check_offers(&request, &reply, |name| (name == "c").then_some(&spec));
        findings.wrong_answers
    }

    #[test]
    fn each_fault_of_an_offer_is_found() {
        assert_eq!(wrong_offers(|_, _| {}), 0);
        let faults: [fn(&mut ScoreRequest, &mut ScoreResponse); 10] = [
            |_, reply| reply.offers_expire_ms = 0,
            |_, reply| reply.offers.push(offer()),
            |_, reply| reply.offers[0].campaign = "other".into(),
            |_, reply| reply.offers[0].candidate = 0,
            |_, reply| reply.offers[0] = Offer { candidate: 0, track_id: "s".into(), ..offer() },
            |request, _| request.market = "DE".into(),
            |_, reply| reply.offers[0].score = 1.1,
            |_, reply| reply.offers[0].owner.clear(),
            |_, reply| reply.offers[0].price_micros = 11,
            |_, reply| reply.offers[0].quote.clear(),
        ];
        for (i, fault) in faults.into_iter().enumerate() {
            assert_eq!(wrong_offers(fault), 1, "fault {i}");
        }
    }

    #[test]
    fn a_claim_gets_the_offered_placement_or_a_refusal_that_can_be_true() {
        use ClaimStatus as S;
        let Offer { track_id, campaign, score, price_micros, .. } = offer();
        let good = Placement { track_id, campaign, score, price_micros, token: vec![1; 64], ..Default::default() };
        let table = [
            (S::Placed, Some(good.clone()), false, 0),
            (S::Placed, Some(Placement { track_id: "other".into(), ..good.clone() }), false, 1),
            (S::Placed, Some(Placement { campaign: "other".into(), ..good.clone() }), false, 1),
            (S::Placed, Some(Placement { price_micros: 0, ..good.clone() }), false, 1),
            (S::Placed, Some(Placement { score: 0.4, ..good.clone() }), false, 1),
            (S::Placed, Some(Placement { hold_out: true, ..good.clone() }), false, 1),
            (S::Placed, None, false, 1),
            (S::NoBudget, Some(good), false, 1),
            (S::NoBudget, None, false, 0),
            (S::Expired, None, true, 0),
            (S::Expired, None, false, 1),
            (S::InvalidQuote, None, true, 1),
        ];
        for (status, placement, may_have_expired, wrong_answers) in table {
            let result = ClaimResult { status: status.into(), placement, detail: String::new() };
            let mut findings = Findings::default();
            findings.check_claims(&[offer()], vec![result.clone()], may_have_expired);
            assert_eq!(findings.wrong_answers, wrong_answers, "{result:?}");
        }
    }
}
