//! Checks finished slates against the contract.

use std::collections::BTreeSet;

use andante_api::v1::{BuildSlateRequest, BuildSlateResponse, CampaignSpec, ClaimStatus, Placement, SlateTrack};

use crate::{slate, verify::Findings};

/// The longest token that the contract allows.
const TOKEN_BYTES_MAX: usize = 64;
/// The highest score of a campaign without a setting of its own.
const BOOST_CAP_DEFAULT: f64 = 1.0;

impl Findings {
    /// Checks the slate for a request with packed lists, whose candidates must all differ. The ranker's own slate must be the
    /// most relevant ones. `spec_of` returns the settings of a campaign, which must not change while the record is kept.
    pub fn check_slate<'a>(
        &mut self,
        request: &BuildSlateRequest,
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
            let Some(placement) = &track.placement else { continue };
            if let Some(fault) = placement_fault(request, track, placement, spec_of(&placement.campaign), &organic) {
                self.wrong_answer(format!("{}: the placement of {} {fault}", placement.campaign, placement.track_id));
            }
        }
        for refused in &reply.refused {
            if !can_be_true(refused.status()) {
                let status = refused.status().as_str_name();
                self.wrong_answer(format!("{}: {} was refused with {status}", refused.campaign, refused.track_id));
            }
        }
    }
}

/// The first fault of a placement. `organic` is the slate without promotion.
fn placement_fault(
    request: &BuildSlateRequest,
    track: &SlateTrack,
    placement: &Placement,
    spec: Option<&CampaignSpec>,
    organic: &[u32],
) -> Option<&'static str> {
    let Some(spec) = spec else { return Some("names an unknown campaign") };
    let boost_cap = if spec.boost_cap > 0.0 { spec.boost_cap } else { BOOST_CAP_DEFAULT };
    let excludes = |targets: &[String], asked: &String| !targets.is_empty() && !targets.contains(asked);
    let faults = [
        (request.track_ids.get(track.candidate as usize) != Some(&placement.track_id), "has the wrong position"),
        (track.track_id != placement.track_id, "belongs to another track"),
        (!spec.track_ids.contains(&placement.track_id), "names a track that the campaign does not promote"),
        (excludes(&spec.markets, &request.market), "was made in a market that the campaign does not target"),
        (excludes(&spec.surfaces, &request.surface), "was made on a surface that the campaign does not target"),
        (track.owner != spec.owner, "names the wrong owner"),
        (!(placement.score > 0.0 && placement.score <= boost_cap), "has a score outside its range"),
        (placement.price_micros != spec.price_micros, "has the wrong price"),
        (placement.hold_out, "is a hold-out"),
        (!(1..=TOKEN_BYTES_MAX).contains(&placement.token.len()), "has a token of the wrong length"),
        (organic.contains(&track.candidate), "asks for money although the track is in the slate anyway"),
    ];
    faults.into_iter().find_map(|(applies, fault)| applies.then_some(fault))
}

/// Whether a campaign that nobody edits can get this refusal. A node with a wrong clock may consider any request late.
fn can_be_true(refusal: ClaimStatus) -> bool {
    use ClaimStatus as S;
    match refusal {
        S::Expired | S::NotRunning | S::FrequencyCap | S::NoBudget | S::Unavailable => true,
        S::Unspecified | S::Placed | S::InvalidQuote | S::OtherCluster | S::CampaignChanged => false,
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::RefusedOffer;

    use super::*;

    type Change = fn(&mut BuildSlateRequest, &mut BuildSlateResponse);

    /// Changes a slate in which the promoted track `t` has displaced `s`, and counts the wrong answers.
    fn wrong_answers(change: Change) -> u64 {
        let track_ids = vec!["t".into()];
        let markets = vec!["SE".into()];
        let spec = CampaignSpec { owner: "o".into(), track_ids, markets, price_micros: 10, ..Default::default() };
        let mut request = BuildSlateRequest {
            track_ids: vec!["s".into(), "t".into()],
            relevances: vec![2.0, 1.5],
            slate_length: 1,
            market: "SE".into(),
            ..Default::default()
        };
        let placement = Placement {
            track_id: "t".into(),
            campaign: "c".into(),
            score: 0.5,
            price_micros: 10,
            token: vec![1; 64],
            ..Default::default()
        };
        let promoted = SlateTrack { track_id: "t".into(), candidate: 1, owner: "o".into(), ..Default::default() };
        let mut reply = BuildSlateResponse {
            tracks: vec![SlateTrack { placement: Some(placement), ..promoted }],
            displaced: vec![SlateTrack { track_id: "s".into(), ..Default::default() }],
            ..Default::default()
        };
        change(&mut request, &mut reply);
        let mut findings = Findings::default();
        findings.check_slate(&request, &reply, |name| (name == "c").then_some(&spec));
        findings.wrong_answers
    }

    fn placement(reply: &mut BuildSlateResponse) -> &mut Placement {
        reply.tracks[0].placement.as_mut().expect("is promoted")
    }

    fn refusal(status: ClaimStatus) -> RefusedOffer {
        RefusedOffer { status: status.into(), ..Default::default() }
    }

    #[test]
    fn each_fault_of_a_slate_is_found() {
        assert_eq!(wrong_answers(|_, _| {}), 0);
        assert_eq!(wrong_answers(|_, reply| reply.refused.push(refusal(ClaimStatus::NoBudget))), 0);
        let faults: [Change; 15] = [
            |_, reply| reply.displaced.clear(),
            |_, reply| reply.tracks[0].placement = None,
            |_, reply| reply.tracks.push(reply.tracks[0].clone()),
            |_, reply| placement(reply).campaign = "other".into(),
            |request, _| request.track_ids.reverse(),
            |_, reply| reply.tracks[0].track_id = "other".into(),
            |request, reply| {
                request.track_ids[1] = "u".into();
                reply.tracks[0].track_id = "u".into();
                placement(reply).track_id = "u".into();
            },
            |request, _| request.market = "DE".into(),
            |_, reply| placement(reply).score = 1.1,
            |_, reply| reply.tracks[0].owner.clear(),
            |_, reply| placement(reply).price_micros = 11,
            |_, reply| placement(reply).hold_out = true,
            |_, reply| placement(reply).token.clear(),
            |_, reply| reply.refused.push(refusal(ClaimStatus::InvalidQuote)),
            // The track is billed although it is in the slate anyway.
            |request, reply| {
                request.relevances.reverse();
                reply.displaced[0].candidate = 1;
            },
        ];
        for (i, fault) in faults.into_iter().enumerate() {
            assert_eq!(wrong_answers(fault), 1, "fault {i}");
        }
    }
}
