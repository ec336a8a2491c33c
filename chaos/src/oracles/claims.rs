//! A claim gets a placement only for a quote that the cluster has offered, before the quote expires, and while the
//! campaign is as it was at the offer. The placement has the offer's terms. A refusal gives a reason that is true.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1::{self, ClaimStatus};
use andante_campaign::{
    book::Effect,
    proto::{Spec, State},
    quote::QUOTE_LIFE_MS,
    token::campaign_key,
};

use super::{Found, Oracle, holders, money, tracks};
use crate::{
    events::{Applied, Claimed, ClientEvent, QuoteId, TokenId},
    linearizability::Version,
    markers::Markers,
    plan::Plan,
    world::TICK,
};

/// A quote's expiry is rounded up to whole seconds.
const ROUNDING_MS: u64 = 1_000;

/// One version of a campaign.
struct Terms {
    spec: Arc<Spec>,
    is_active: bool,
    /// When a node first applied the next version, or the campaign's removal.
    replaced_ms: Option<u64>,
}

/// An offer that a client has received.
struct Offered {
    offer: v1::Offer,
    id: QuoteId,
    /// Position of the node that made it.
    node: usize,
    called_ms: u64,
    returned_ms: u64,
    is_placed: bool,
}

/// Compares the results of claims with the offers and with the campaigns' versions.
pub(super) struct Claims {
    markers: Arc<Markers>,
    /// A node may issue tokens for this long after a change that it has not heard of.
    behind_ms: u64,
    /// The most by which two clocks differ, unless a fault changes one of them.
    skew_ms: u64,
    /// Positions of the hosts whose clocks a fault changes.
    wrong_clocks: BTreeSet<usize>,
    /// All versions, by the campaign's key.
    versions: BTreeMap<(u64, Version), Terms>,
    /// When each campaign was created, by key and incarnation.
    created_ms: BTreeMap<(u64, u32), u64>,
    /// All offers, by their quotes.
    offers: BTreeMap<Vec<u8>, Offered>,
    /// The tokens that claims have got.
    tokens: BTreeSet<TokenId>,
}

impl Claims {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let clock_faults = plan.schedule.iter().filter(|injection| injection.fault.starts_with("clock-"));
        let furthest_ms = plan.skews_ms.iter().map(|skew_ms| skew_ms.unsigned_abs()).max().unwrap_or_default();
        Self {
            markers,
            behind_ms: holders::behind_ms(plan),
            skew_ms: 2 * (furthest_ms + TICK.as_millis() as u64),
            wrong_clocks: clock_faults.flat_map(|injection| &injection.on).map(|host| *host as usize).collect(),
            versions: BTreeMap::new(),
            created_ms: BTreeMap::new(),
            offers: BTreeMap::new(),
            tokens: BTreeSet::new(),
        }
    }

    /// Records that the latest version of a campaign is no longer current.
    fn replace(&mut self, key: u64, incarnation: u32, at_ms: u64) {
        let [first, last] = [0, u64::MAX].map(|revision| (key, Version { incarnation, revision }));
        if let Some((_, terms)) = self.versions.range_mut(first..=last).next_back() {
            terms.replaced_ms.get_or_insert(at_ms);
        }
    }

    /// Checks that an offer is for a candidate, and that it has the price of a version of its campaign.
    fn check_offer(&self, request: &v1::ScoreRequest, offer: &v1::Offer) -> Result<QuoteId, String> {
        let v1::Offer { track_id, campaign, price_micros, .. } = offer;
        let is_candidate =
            tracks(&request.candidates, &request.track_ids).nth(offer.candidate as usize) == Some(track_id);
        if !is_candidate {
            return Err(format!("{campaign} made an offer for {track_id}, which the request did not ask for"));
        }
        let id = QuoteId::read(&offer.quote).filter(|id| id.campaign == campaign_key(campaign));
        let id = id.ok_or_else(|| format!("an offer of {campaign} has a quote that does not name that campaign"))?;
        match self.versions.get(&(id.campaign, id.version)) {
            Some(Terms { spec, .. })
                if money(spec, spec.price_micros) == *price_micros && spec.tracks.contains(track_id) =>
            {
                Ok(id)
            }
            _ => Err(format!(
                "{campaign} offered {track_id} for {price_micros} micros, which are not its terms at {}",
                id.version
            )),
        }
    }

    fn claimed(&mut self, claimed: &Claimed<'_>) -> Found {
        let quotes = claimed.request.quotes.len();
        if let Some(reply) = claimed.reply.filter(|reply| reply.results.len() != quotes) {
            return Err(format!("a claim of {quotes} quotes got {} results", reply.results.len()));
        }
        let mut earlier = BTreeMap::new();
        for (quote, result) in claimed.results() {
            let status = result.status();
            if let Some(first) = earlier.insert(quote, result) {
                if first != result {
                    return Err(format!("a quote that one claim lists twice got both {first:?} and {result:?}"));
                }
                self.markers.hit("quote-listed-twice");
                continue;
            }
            if result.placement.is_some() != (status == ClaimStatus::Placed) {
                return Err(format!("the status of a claim's result contradicts its placement: {result:?}"));
            }
            match (self.offers.get(quote), &result.placement) {
                (None, _) => self.check_forgery(quote, status)?,
                (Some(offered), None) => self.check_refusal(claimed, offered, status)?,
                (Some(offered), Some(placement)) => {
                    self.check_placement(claimed, offered, placement)?;
                    self.mark_placement(claimed, offered);
                    self.tokens.extend(TokenId::read(&placement.token));
                    self.offers.entry(quote.to_vec()).and_modify(|offered| offered.is_placed = true);
                }
            }
        }
        Ok(())
    }

    /// Checks the status of a quote that no offer had.
    fn check_forgery(&self, quote: &[u8], status: ClaimStatus) -> Found {
        match status {
            ClaimStatus::InvalidQuote if TokenId::read(quote).is_some() => self.markers.hit("token-refused-as-quote"),
            ClaimStatus::InvalidQuote => self.markers.hit("forged-quote-refused"),
            ClaimStatus::OtherCluster => self.markers.hit("foreign-quote-refused"),
            // A damaged key id may name a key that the node still expects.
            ClaimStatus::Unavailable => {}
            _ => return Err(format!("a quote that no offer had was answered {}", status.as_str_name())),
        }
        Ok(())
    }

    fn check_placement(&self, claimed: &Claimed<'_>, offered: &Offered, placement: &v1::Placement) -> Found {
        let Offered { offer, id, .. } = offered;
        let called_ms = claimed.called_ms;
        let hold_out = claimed.request.hold_out;
        let broken = |why: String| {
            Err(format!(
                "an offer of {} {} was placed for a claim of {called_ms} ms at node-{}, but {why}",
                offer.campaign,
                id.version,
                claimed.node + 1
            ))
        };
        let price_micros = if hold_out { 0 } else { offer.price_micros };
        let promised = (&offer.campaign, &offer.track_id, offer.score, price_micros, hold_out);
        let got =
            (&placement.campaign, &placement.track_id, placement.score, placement.price_micros, placement.hold_out);
        if got != promised {
            return broken(format!("with the terms {got:?} instead of {promised:?}"));
        }
        if TokenId::read(&placement.token).is_some_and(|token| token.incarnation != id.version.incarnation) {
            return broken("with a token of another campaign of that name".to_owned());
        }
        let expired_ms = offered.returned_ms + QUOTE_LIFE_MS + ROUNDING_MS + self.skew_ms;
        let clocks_are_right = [offered.node, claimed.node].iter().all(|node| !self.wrong_clocks.contains(node));
        if clocks_are_right && expired_ms < called_ms {
            return broken(format!("its quote had expired by {expired_ms} ms"));
        }
        match self.versions[&(id.campaign, id.version)] {
            Terms { is_active: false, .. } => broken("that version is not active".to_owned()),
            Terms { replaced_ms: Some(replaced_ms), .. } if replaced_ms + self.behind_ms < called_ms => {
                broken(format!("the campaign was changed at {replaced_ms} ms"))
            }
            _ => Ok(()),
        }
    }

    fn mark_placement(&self, claimed: &Claimed<'_>, offered: &Offered) {
        let is_same_node = claimed.node == offered.node;
        self.markers.hit(if is_same_node { "claimed-on-the-same-node" } else { "claimed-on-another-node" });
        if claimed.called_ms > offered.returned_ms + QUOTE_LIFE_MS * 2 / 3 {
            self.markers.hit("claimed-late");
        }
        if offered.is_placed {
            self.markers.hit("claimed-again");
        }
    }

    /// Checks that the reason for refusing an authentic quote is true.
    fn check_refusal(&self, claimed: &Claimed<'_>, offered: &Offered, status: ClaimStatus) -> Found {
        let Offered { offer, id, .. } = offered;
        let terms = &self.versions[&(id.campaign, id.version)];
        let is_replaced = terms.replaced_ms.is_some();
        // The leader checks the quote and the flight too, so any node's clock may decide.
        let is_time_unsure = !self.wrong_clocks.is_empty();
        // Two offers with the same terms within one second have the same quote.
        let may_be_expired = claimed.returned_ms + self.skew_ms + ROUNDING_MS >= offered.called_ms + QUOTE_LIFE_MS;
        // A former leader that has not noticed its successor yet does not know a new campaign.
        let is_new = claimed.called_ms <= self.created_ms[&(id.campaign, id.version.incarnation)] + self.behind_ms;
        match status {
            ClaimStatus::Expired if may_be_expired => self.markers.hit("expired-quote-refused"),
            ClaimStatus::CampaignChanged if is_replaced => self.markers.hit("claim-after-edit-refused"),
            ClaimStatus::NotRunning if is_replaced => self.markers.hit("claim-after-stop-refused"),
            ClaimStatus::NoBudget => self.markers.hit("claim-without-budget-refused"),
            ClaimStatus::Unavailable => self.markers.hit("claim-unavailable"),
            ClaimStatus::Expired | ClaimStatus::NotRunning if is_time_unsure => {}
            ClaimStatus::NotRunning if is_new || !terms.is_active => {}
            ClaimStatus::FrequencyCap if terms.spec.frequency_cap > 0 => {}
            _ => {
                return Err(format!(
                    "an offer of {} {} from {} ms was claimed at node-{} at {} ms and answered {}, which is not true",
                    offer.campaign,
                    id.version,
                    offered.called_ms,
                    claimed.node + 1,
                    claimed.called_ms,
                    status.as_str_name()
                ));
            }
        }
        Ok(())
    }

    fn reported(&self, token: &[u8], status: v1::OutcomeStatus) -> Found {
        if self.offers.contains_key(token) {
            if status != v1::OutcomeStatus::InvalidToken {
                return Err(format!("a quote was reported as a token and answered {}", status.as_str_name()));
            }
            self.markers.hit("quote-refused-as-token");
        }
        if status == v1::OutcomeStatus::Billed && TokenId::read(token).is_some_and(|id| self.tokens.contains(&id)) {
            self.markers.hit("claimed-token-billed");
        }
        Ok(())
    }
}

impl Oracle for Claims {
    fn name(&self) -> &'static str {
        "claims"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        for effect in &applied.book.last_effects().events {
            let (Effect::Changed { key, incarnation } | Effect::Removed { key, incarnation, .. }) = *effect else {
                continue;
            };
            self.replace(key, incarnation, applied.at_ms);
            if let Some(campaign) = applied.book.campaign(key).filter(|found| found.incarnation == incarnation) {
                let spec = campaign.spec.clone();
                let is_active = campaign.state == State::Active;
                let version = Version { incarnation, revision: campaign.revision };
                self.versions.insert((key, version), Terms { spec, is_active, replaced_ms: None });
                self.created_ms.entry((key, incarnation)).or_insert(applied.at_ms);
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match *event {
            ClientEvent::Scored { node, request, reply, called_ms, returned_ms } => {
                // The oracle `slates` checks the protections.
                for offer in reply.offers.iter().filter(|offer| !offer.protects) {
                    let id = self.check_offer(request, offer)?;
                    let offered = Offered { offer: offer.clone(), id, node, called_ms, returned_ms, is_placed: false };
                    self.offers.insert(offer.quote.clone(), offered);
                }
                Ok(())
            }
            ClientEvent::Claimed(ref claimed) => self.claimed(claimed),
            ClientEvent::Reported { event, result: Some(result), .. } => self.reported(&event.token, result.status()),
            _ => Ok(()),
        }
    }

    fn majority_lost(&mut self) -> bool {
        false
    }
}
