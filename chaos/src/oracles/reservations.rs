//! An offer reserves nothing. Neither does a refusal in a claim or in a slate, unless its status is UNAVAILABLE.
//!
//! An allowance issues its tokens in the order of their sequence numbers, so a gap among the tokens that clients have
//! received shows a token that was issued and lost. Each lost token needs a call at that time that may have lost it.
//! A token that its node has released is not lost. A node does that if a repeated contest no longer needs the token.
//! During faults a message can arrive long after its call has ended, so only gaps in calm times are checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use andante_api::v1::{self, ClaimStatus};
use andante_campaign::{book::Effect, proto};

use super::{Found, Oracle, tracks};
use crate::{
    events::{AllowanceId, Applied, Built, Claimed, ClientEvent, QuoteId, TokenId},
    markers::Markers,
    world::World,
};

/// A delayed message arrives at most this long after the end of its fault.
const AFTERMATH_S: u64 = 2;
/// In calm times a call issues no token later than this after it has ended for its client.
const LATE_MS: u64 = 200;

/// The time from a call to its end, in true, simulated milliseconds.
type Span = RangeInclusive<u64>;

/// What is known about when the tokens of an allowance were issued.
struct Issued {
    granted_ms: u64,
    /// The calls that received its tokens, by sequence number. If the allowance was shrunk, the first number that was
    /// not issued has the time of the shrink.
    tokens: BTreeMap<u32, Span>,
}

/// Accounts for every issued token.
pub(super) struct Reservations {
    markers: Arc<Markers>,
    allowances: BTreeMap<AllowanceId, Issued>,
    /// The calls that may have lost one token each, by the campaign's key.
    losses: BTreeMap<u64, Vec<Span>>,
    /// The tokens that a book has released as not used.
    released: BTreeSet<TokenId>,
    /// The key of the campaign that has each track.
    keys: BTreeMap<String, u64>,
    /// The seconds in which a node was down or the network was disturbed.
    disturbed_s: BTreeSet<u64>,
}

impl Reservations {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self {
            markers,
            allowances: BTreeMap::new(),
            losses: BTreeMap::new(),
            released: BTreeSet::new(),
            keys: BTreeMap::new(),
            disturbed_s: BTreeSet::new(),
        }
    }

    fn is_calm(&self, span: &Span) -> bool {
        let seconds = (span.start() / 1_000).saturating_sub(AFTERMATH_S)..=span.end() / 1_000;
        self.disturbed_s.range(seconds).next().is_none()
    }

    /// Records that a call may have lost a token of the campaign that has this track.
    fn may_have_lost(&mut self, track: &str, span: Span) {
        if let Some(key) = self.keys.get(track) {
            self.losses.entry(*key).or_default().push(span);
        }
    }

    /// If a winner is refused as UNAVAILABLE, its leader may have issued a token whose answer was lost.
    fn built(&mut self, built: &Built<'_>) {
        let mut unavailable = BTreeSet::new();
        for refused in &built.reply.refused {
            let is_placed = built.placements().any(|placement| placement.track_id == refused.track_id);
            if refused.status() == ClaimStatus::Unavailable && !is_placed {
                unavailable.insert(&refused.track_id);
            }
        }
        for track in unavailable {
            self.may_have_lost(track, built.called_ms..=built.returned_ms);
        }
    }

    fn claimed(&mut self, claimed: &Claimed<'_>) {
        let span = claimed.called_ms..=claimed.returned_ms;
        for (position, quote) in claimed.request.quotes.iter().enumerate() {
            let Some(QuoteId { campaign, .. }) = QuoteId::read(quote) else { continue };
            match claimed.reply.and_then(|reply| reply.results.get(position)).map(v1::ClaimResult::status) {
                None | Some(ClaimStatus::Unavailable) => self.losses.entry(campaign).or_default().push(span.clone()),
                Some(ClaimStatus::Placed) => {}
                Some(_) if self.is_calm(&span) => self.markers.hit("claim-refused-while-calm"),
                Some(_) => {}
            }
        }
    }

    fn check(&self, allowance: AllowanceId, issued: &Issued) -> Found {
        let losses = self.losses.get(&allowance.0).map_or(&[][..], Vec::as_slice);
        let mut next = 0;
        let mut since_ms = issued.granted_ms;
        for (sequence, call) in &issued.tokens {
            let (campaign, incarnation, number) = allowance;
            let token = |sequence| TokenId { campaign, incarnation, number, sequence };
            let lost = (sequence - next) as usize - self.released.range(token(next)..token(*sequence)).count();
            let span = since_ms..=*call.end().max(&since_ms);
            let overlaps = |loss: &&Span| loss.start() <= span.end() && *span.start() <= loss.end() + LATE_MS;
            if lost > 0 && self.is_calm(&span) && losses.iter().filter(overlaps).count() < lost {
                return Err(format!(
                    "the allowance {allowance:?} issued the tokens {:?} during {span:?} ms, but no client received \
                     them and too few calls of that time may have lost a token",
                    next..*sequence
                ));
            }
            (next, since_ms) = (sequence + 1, since_ms.max(*call.start()));
        }
        Ok(())
    }
}

impl Oracle for Reservations {
    fn name(&self) -> &'static str {
        "reservations"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        for (outcome, status) in applied.outcomes() {
            if outcome.kind() == proto::Kind::NotUsed && status == proto::OutcomeStatus::Released {
                self.released.insert(outcome.into());
            }
        }
        let at_ms = applied.at_ms;
        for effect in &applied.book.last_effects().events {
            match *effect {
                Effect::Changed { key, .. } => {
                    let tracks = applied.book.campaign(key).into_iter().flat_map(|campaign| &campaign.spec.tracks);
                    self.keys.extend(tracks.map(|track| (track.clone(), key)));
                }
                Effect::Granted { key, incarnation, number } => {
                    let issued = Issued { granted_ms: at_ms, tokens: BTreeMap::new() };
                    self.allowances.insert((key, incarnation, number), issued);
                }
                Effect::Shrunk { key, incarnation, number, .. } => {
                    if let Some(campaign) = applied.book.campaign(key)
                        && let Some(allowance) = campaign.open.get(&number).or_else(|| campaign.closed.get(&number))
                        && let Some(issued) = self.allowances.get_mut(&(key, incarnation, number))
                    {
                        issued.tokens.insert(allowance.n, at_ms..=at_ms);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Built(built) => self.built(built),
            ClientEvent::BuildFailed { request, called_ms, returned_ms } => {
                for track in tracks(&request.candidates, &request.track_ids) {
                    self.may_have_lost(track, *called_ms..=*returned_ms);
                }
            }
            ClientEvent::Claimed(claimed) => self.claimed(claimed),
            ClientEvent::Placed(placed) => {
                if let Some(token) = placed.token()
                    && let Some(issued) = self.allowances.get_mut(&token.allowance())
                {
                    issued.tokens.insert(token.sequence, placed.called_ms..=placed.returned_ms);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn tick(&mut self, world: &World) -> Found {
        if !world.is_calm() {
            self.disturbed_s.insert(world.now_ms() / 1_000);
        }
        Ok(())
    }

    fn clients_finished(&mut self) -> Found {
        self.allowances.iter().try_for_each(|(allowance, issued)| self.check(*allowance, issued))
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::quote::QUOTE_VERSION;

    use super::*;

    /// Clients received the tokens 0 and 2 of an allowance at 10 and 12 seconds. One more claim for the campaign was
    /// made at `called_ms` and got this status, or no answer.
    fn verdict(called_ms: u64, status: Option<ClaimStatus>, disturbed_s: &[u64]) -> Found {
        let mut oracle = Reservations::new(Arc::default());
        oracle.disturbed_s.extend(disturbed_s);
        let tokens = BTreeMap::from([(0, 10_000..=10_010), (2, 12_000..=12_010)]);
        oracle.allowances.insert((0, 1, 1), Issued { granted_ms: 9_000, tokens });
        let quote = [&[QUOTE_VERSION][..], &[0; 60]].concat();
        let request = v1::ClaimRequest { quotes: vec![quote], ..Default::default() };
        let result = status.map(|status| v1::ClaimResult { status: status.into(), ..Default::default() });
        let reply = result.map(|result| v1::ClaimResponse { results: vec![result] });
        let reply = reply.as_ref();
        let returned_ms = called_ms + 10;
        oracle.claimed(&Claimed {
            client: 0,
            node: 0,
            listener_id: "anna",
            request: &request,
            reply,
            called_ms,
            returned_ms,
        });
        oracle.clients_finished()
    }

    #[test]
    fn a_token_that_its_node_has_released_is_not_lost() {
        let mut oracle = Reservations::new(Arc::default());
        oracle.allowances.insert((0, 1, 1), Issued { granted_ms: 0, tokens: BTreeMap::from([(2, 10..=20)]) });
        let token = |sequence| TokenId { campaign: 0, incarnation: 1, number: 1, sequence };
        oracle.released.extend([token(0), token(2)]);
        assert!(oracle.clients_finished().is_err());
        oracle.released.insert(token(1));
        assert_eq!(oracle.clients_finished(), Ok(()));
    }

    #[test]
    fn a_slate_explains_a_lost_token_only_if_it_has_failed_or_its_winner_was_unavailable() {
        let holds = |event: &ClientEvent<'_>| {
            let mut oracle = Reservations::new(Arc::default());
            oracle.keys.insert("a".to_owned(), 0);
            oracle.allowances.insert((0, 1, 1), Issued { granted_ms: 0, tokens: BTreeMap::from([(1, 10..=20)]) });
            oracle.client_event(event).unwrap();
            oracle.clients_finished().is_ok()
        };
        let request = &v1::BuildSlateRequest { track_ids: vec!["a".into()], ..Default::default() };
        assert!(holds(&ClientEvent::BuildFailed { request, called_ms: 1, returned_ms: 5 }));
        for (status, explains) in [(ClaimStatus::Unavailable, true), (ClaimStatus::NoBudget, false)] {
            let refused = v1::RefusedOffer { track_id: "a".into(), status: status.into(), ..Default::default() };
            let reply = &v1::BuildSlateResponse { refused: vec![refused], ..Default::default() };
            let built = Built { node: 0, request, reply, called_ms: 1, returned_ms: 5 };
            assert_eq!(holds(&ClientEvent::Built(built)), explains, "{status:?}");
        }
    }

    #[test]
    fn only_a_fault_or_a_claim_of_that_time_without_a_final_status_explains_a_lost_token() {
        assert_eq!(verdict(11_000, None, &[]), Ok(()));
        assert_eq!(verdict(11_000, Some(ClaimStatus::Unavailable), &[]), Ok(()));
        assert_eq!(verdict(11_000, Some(ClaimStatus::FrequencyCap), &[9]), Ok(()));
        assert!(verdict(11_000, Some(ClaimStatus::FrequencyCap), &[7, 13]).is_err());
        assert!(verdict(9_000, None, &[]).is_err());
        assert!(verdict(13_000, None, &[]).is_err());
    }
}
