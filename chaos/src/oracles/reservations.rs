//! A score reserves nothing. Neither does a refusal in a slate, unless its status is UNAVAILABLE.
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

use andante_api::v1::ClaimStatus;
use andante_campaign::{book::Effect, proto};

use super::{Found, Oracle, tracks};
use crate::{
    events::{AllowanceId, Applied, Built, ClientEvent, TokenId},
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
        let span = built.called_ms..=built.returned_ms;
        let mut unavailable = BTreeSet::new();
        for refused in &built.reply.refused {
            let is_placed = built.placements().any(|placement| placement.track_id == refused.track_id);
            if refused.status() == ClaimStatus::Unavailable && !is_placed {
                self.markers.hit("winner-unavailable");
                unavailable.insert(&refused.track_id);
            } else if refused.status() != ClaimStatus::Unavailable && self.is_calm(&span) {
                self.markers.hit("winner-refused-while-calm");
            }
        }
        for track in unavailable {
            self.may_have_lost(track, span.clone());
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
    use andante_api::v1;

    use super::*;

    /// Clients received the tokens 0 and 2 of an allowance at 10 and 12 seconds. One more slate with the campaign
    /// was requested at `called_ms`. Its winner was refused with this status, or the call failed.
    fn verdict(called_ms: u64, status: Option<ClaimStatus>, disturbed_s: &[u64]) -> Found {
        let mut oracle = Reservations::new(Arc::default());
        oracle.disturbed_s.extend(disturbed_s);
        let tokens = BTreeMap::from([(0, 10_000..=10_010), (2, 12_000..=12_010)]);
        oracle.allowances.insert((0, 1, 1), Issued { granted_ms: 9_000, tokens });
        oracle.keys.insert("a".to_owned(), 0);
        let request = &v1::BuildSlateRequest { track_ids: vec!["a".into()], ..Default::default() };
        let returned_ms = called_ms + 10;
        if let Some(status) = status {
            let refused = v1::RefusedOffer { track_id: "a".into(), status: status.into(), ..Default::default() };
            let reply = &v1::BuildSlateResponse { refused: vec![refused], ..Default::default() };
            oracle.built(&Built { node: 0, request, proposal: None, reply, called_ms, returned_ms });
        } else {
            oracle.client_event(&ClientEvent::BuildFailed { request, called_ms, returned_ms })?;
        }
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
    fn only_a_fault_or_a_slate_of_that_time_without_a_final_status_explains_a_lost_token() {
        assert_eq!(verdict(11_000, None, &[]), Ok(()));
        assert_eq!(verdict(11_000, Some(ClaimStatus::Unavailable), &[]), Ok(()));
        assert_eq!(verdict(11_000, Some(ClaimStatus::FrequencyCap), &[9]), Ok(()));
        assert!(verdict(11_000, Some(ClaimStatus::FrequencyCap), &[7, 13]).is_err());
        assert!(verdict(9_000, None, &[]).is_err());
        assert!(verdict(13_000, None, &[]).is_err());
    }
}
