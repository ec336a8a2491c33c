//! Divides a campaign's money between the leader and the holders on other nodes, in proportion to their traffic.
//!
//! A holder issues its tokens without a call to another node, and gives back the rest when its allowance ends. If a
//! campaign has too few deliveries left to divide, only the leader issues its tokens.
//!
//! A node whose request fails is *refused*, and stops asking. The leader judges it again with each of its reports, and
//! lifts the refusal once a request would succeed. A node's *demand* is a decaying count of its opportunities.

use super::grants::{Current, Grantable};
use crate::{
    book::CampaignState,
    day::Today,
    goal::Goal,
    limits::{ALLOWANCE_TOKENS_MAX, OPEN_ALLOWANCES_MAX, OPEN_ALLOWANCES_OF_MANY_MAX},
    pacing::{Pacer, StepInput},
    proto::{Grant, Holder},
};

/// After this many opportunities for each node, older ones have a third of their weight in the shares. That spans several
/// reports of a quiet follower.
const MEMORY_PER_NODE: f64 = 200.0;
/// A holder gets at least this many tokens, or none.
const TOKENS_MIN: u64 = 4;
/// A holder gets tokens for this many times its expected traffic, so that it does not run out by chance.
const HEADROOM: f64 = 2.0;
/// One grant takes at most `free / (FREE_DIVISOR * holders)` tokens. Half of the free money thus stays with the leader.
const FREE_DIVISOR: u64 = 2;
/// Other nodes get no grant once this many allowances are open for each holder. An allowance stays open for its life and
/// one hold time, and the next one is granted before that life ends.
const OPEN_PER_HOLDER: usize = 3;
/// However few the holders are, this many allowances may be open. However many they are, their open allowances have at
/// most as many tokens as this many full ones.
const OPEN_MIN: usize = OPEN_ALLOWANCES_MAX - OPEN_FOR_LEADER;
/// This part of the book's limit is kept for the leader.
const OPEN_FOR_LEADER: usize = 16;
/// All holders together get at most this many allowances within one hold time, which is how long each stays open.
const LIVES_PER_HOLD: u64 = 16;
/// The leader's share is at least this large, because it serves the holders that run out.
const OWN_SHARE_MIN: f64 = 0.1;
/// Another node gets no grant when the flight has fewer than this many allowance lives left. Its unissued tokens would
/// return too late to be used. An opt-in has tokens to spare.
const LAST_LIVES: u64 = 2;

/// What a cell on another node reports to the campaign's leader.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TrafficUpdate {
    /// The reporting holder. Its cell epoch is 0 if it wants no further allowance.
    pub holder: Holder,
    /// The allowance that it issues tokens from.
    pub current: Option<Current>,
    /// The cell epoch and the number of the newest allowance that the cell has ever received.
    pub newest: (u64, u32),
    /// Whether it has traffic and needs a new allowance.
    pub runs_out: bool,
    /// The traffic since its previous report.
    pub seen: StepInput,
}

impl TrafficUpdate {
    /// Combines this report with a newer one from the same node.
    pub fn merge(&mut self, newer: &TrafficUpdate) {
        let mut seen = self.seen;
        seen.add(&newer.seen);
        *self = TrafficUpdate { seen, ..*newer };
    }

    /// The number of the newest allowance that this holder has received, or 0.
    pub fn newest_received(&self) -> u32 {
        newest_received(self.holder, self.newest)
    }
}

/// Returns the number of a cell's newest allowance if that allowance belongs to this holder's epoch, and otherwise 0.
fn newest_received(holder: Holder, (epoch, number): (u64, u32)) -> u32 {
    if epoch == holder.cell_epoch { number } else { 0 }
}

/// A holder on another node.
#[derive(Clone, Debug)]
struct Other {
    holder: Holder,
    current: Option<Current>,
    newest: (u64, u32),
    /// A decaying count of its opportunities.
    demand: f64,
    /// Whether it has reported since the previous call of [`Sharing::grants`], and whether it requested an allowance.
    has_reported: bool,
    asks: bool,
    is_refused: bool,
}

/// The holders of one campaign, as the leader knows them.
#[derive(Clone, Debug, Default)]
pub(super) struct Sharing {
    /// A decaying count of the leader's own opportunities.
    own: f64,
    others: Vec<Other>,
}

impl Sharing {
    /// Updates each node's demand from the leader's `own` traffic and the reports of other nodes. Returns the traffic of all
    /// nodes together.
    pub(super) fn learn(&mut self, own: StepInput, reports: &[TrafficUpdate]) -> StepInput {
        let mut all = own;
        for report in reports {
            all.add(&report.seen);
        }
        // Let the earlier demand decay by the amount of new traffic, so that the shares follow recent traffic.
        let keep = (-(all.opportunities as f64) / (MEMORY_PER_NODE * self.nodes() as f64)).exp();
        self.own = self.own * keep + own.opportunities as f64;
        for other in &mut self.others {
            other.demand *= keep;
        }
        for report in reports {
            self.take_report(report);
        }
        all
    }

    /// Replaces what the leader knows about the reporting node. The node's earlier demand is added, and a refusal stays in
    /// force. A node that wants no further allowance is forgotten.
    fn take_report(&mut self, report: &TrafficUpdate) {
        let TrafficUpdate { holder, current, newest, runs_out, ref seen } = *report;
        let known = self.others.iter().position(|other| other.holder.node_id == holder.node_id);
        let wants_allowances = holder.cell_epoch != 0;
        let demand = seen.opportunities as f64;
        let reported = Other { holder, current, newest, demand, has_reported: true, asks: runs_out, is_refused: false };
        match (known, wants_allowances) {
            (Some(at), true) => {
                let earlier = &self.others[at];
                self.others[at] = Other { demand: earlier.demand + demand, is_refused: earlier.is_refused, ..reported };
            }
            (Some(at), false) => drop(self.others.remove(at)),
            (None, true) => self.others.push(reported),
            (None, false) => {}
        }
    }

    /// Forgets each holder whose current allowance has closed. A running holder reports the end of its allowance one hold time
    /// before the closing, so such a holder is lost. If it were kept, its unissued tokens would count as unbilled placements.
    /// The exception is an allowance whose tokens are all billed or released, because it closes early.
    pub(super) fn forget_lost(&mut self, campaign: &CampaignState) {
        let is_lost = |current: Current| {
            let has_closed_early = campaign.closed.get(&current.number).is_some_and(|closed| closed.outstanding() == 0);
            !campaign.open.contains_key(&current.number) && !has_closed_early
        };
        self.others.retain(|other| !other.current.is_some_and(is_lost));
    }

    /// Whether this holder belongs to a process that still runs and reports.
    pub(super) fn knows(&self, holder: &Holder) -> bool {
        let is_same = |other: &Other| (other.holder.node_id, other.holder.boot_id) == (holder.node_id, holder.boot_id);
        self.others.iter().any(is_same)
    }

    /// The number of nodes that have recently had traffic for the campaign, always including the leader.
    pub(super) fn nodes(&self) -> usize {
        self.others.len() + 1
    }

    /// The nodes that get no allowance for now.
    pub(super) fn refused(&self) -> Vec<u64> {
        self.others.iter().filter(|other| other.is_refused).map(|other| other.holder.node_id).collect()
    }

    /// The allowances that other nodes issue tokens from.
    pub(super) fn currents(&self) -> impl Iterator<Item = Current> {
        self.others.iter().filter_map(|other| other.current)
    }

    /// The share of the traffic that the leader needs tokens for. It includes the traffic of holders without an
    /// allowance.
    pub(super) fn own_share(&self) -> f64 {
        let all: f64 = self.own + self.others.iter().map(|other| other.demand).sum::<f64>();
        let served: f64 = self.others.iter().filter(|other| other.current.is_some()).map(|other| other.demand).sum();
        if all > 0.0 { (1.0 - served / all).max(OWN_SHARE_MIN) } else { 1.0 }
    }

    /// Plans a grant for each holder on another node that has requested one, and updates which nodes are refused. A grant
    /// covers [`HEADROOM`] times the node's expected traffic, within its part of the free money. `own` is the leader's grant
    /// in the same log entry, which takes its money and its allowance number first.
    pub(super) fn grants(
        &mut self,
        pacer: &Pacer,
        campaign: &CampaignState,
        today: Option<Today>,
        own: Option<&Grant>,
        now_ms: u64,
        life_max_ms: u64,
    ) -> Vec<Grant> {
        // Forget holders that have no allowance and have had almost no traffic for a long time.
        self.others.retain(|other| other.asks || other.current.is_some() || other.demand > 0.5);
        let price_micros = campaign.spec.price_micros.max(1);
        let own_micros = own.map_or(0, |grant| u64::from(grant.n) * price_micros);
        let free_micros = Grantable::new(pacer, campaign, today).micros().saturating_sub(own_micros);
        let holders = self.nodes();
        let tokens_max = free_micros / price_micros / (FREE_DIVISOR * holders as u64);
        let life_min_ms = campaign.spec.hold_ms * holders as u64 / LIVES_PER_HOLD;
        let all_demand = self.own + self.others.iter().map(|other| other.demand).sum::<f64>();
        let mut grants = Vec::new();
        for other in &mut self.others {
            let has_reported = std::mem::take(&mut other.has_reported);
            let asks = std::mem::take(&mut other.asks);
            // A refused node does not ask. It is judged anyway, so that it learns when a request would succeed.
            let needs_judging = has_reported && (asks || other.is_refused);
            if !needs_judging {
                continue;
            }
            if other.is_granted(campaign) {
                other.is_refused = false;
                continue;
            }
            // Size the allowance by the node's share of the traffic.
            let share = other.demand / all_demand.max(1.0);
            let life_ms = pacer.life_ms_for(share, now_ms).max(life_min_ms).min(life_max_ms);
            let expected = pacer.pace_share_tokens(life_ms) as f64 * share;
            let n = ((HEADROOM * expected) as u64).min(tokens_max);
            let is_near_end =
                campaign.spec.goal() != Goal::OptIn && now_ms + LAST_LIVES * life_ms > campaign.spec.end_ms;
            other.is_refused = n < TOKENS_MIN
                || is_near_end
                || !has_room_for_allowance(campaign, &grants, holders)
                || !campaign.is_eligible(now_ms)
                || !pacer.is_divisible(holders);
            if other.is_refused || !asks {
                continue;
            }
            grants.push(Grant {
                campaign: campaign.key,
                incarnation: campaign.incarnation,
                number: campaign.next_allowance + u32::from(own.is_some()) + grants.len() as u32,
                n: u32::try_from(n).unwrap_or(u32::MAX),
                holder: Some(other.holder),
                issue_until_ms: now_ms + life_ms,
                day: today.map(|today| today.day),
            });
        }
        grants
    }
}

/// Whether the campaign may have one more allowance for another node, beside the open and the `planned` ones. Both the
/// number of allowances and the sum of their tokens are limited. These limits are lower than the book's, so that the leader
/// can always get its own allowance.
fn has_room_for_allowance(campaign: &CampaignState, planned: &[Grant], holders: usize) -> bool {
    let open_max = OPEN_ALLOWANCES_OF_MANY_MAX - OPEN_FOR_LEADER;
    let is_below_total_limit = campaign.open.len() + planned.len() < open_max;

    // Allowances from before a restore stay open without being used, so they do not count against the holders' limit.
    let holders_max = (OPEN_PER_HOLDER * holders).clamp(OPEN_MIN, open_max);
    let is_below_holders_limit = campaign.open_since_loss() + planned.len() < holders_max;

    let tokens_max = OPEN_MIN as u64 * u64::from(ALLOWANCE_TOKENS_MAX);
    let planned_tokens: u64 = planned.iter().map(|grant| u64::from(grant.n.min(ALLOWANCE_TOKENS_MAX))).sum();
    is_below_total_limit && is_below_holders_limit && campaign.open_tokens() + planned_tokens < tokens_max
}

impl Other {
    /// Whether the book has an allowance for this holder that it has not received yet.
    fn is_granted(&self, campaign: &CampaignState) -> bool {
        let known = newest_received(self.holder, self.newest);
        campaign.open.range(known + 1..).any(|(_, allowance)| allowance.holder == self.holder)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        book::Book,
        limits::ALLOWANCE_LIFE_MAX_MS,
        pacing::Settings,
        proto::{CloseExpired, Command, Create, Kind, Spec, Tick, command},
        traffic::Shape,
    };

    const DAY_MS: u64 = 86_400_000;

    fn holder(node_id: u64) -> Holder {
        Holder { node_id, boot_id: 1, cell_epoch: 1 }
    }

    fn saw(opportunities: u64) -> StepInput {
        StepInput { opportunities, value_sum: opportunities as f64, price_sum_micros: 1.0, ..StepInput::default() }
    }

    fn report(node_id: u64, opportunities: u64) -> TrafficUpdate {
        TrafficUpdate {
            holder: holder(node_id),
            current: None,
            newest: (0, 0),
            runs_out: true,
            seen: saw(opportunities),
        }
    }

    /// A book with a campaign for so many deliveries in a day, and its pacer in the middle of it.
    fn campaign(deliveries: u64) -> (Book, Pacer) {
        let spec = Spec {
            name: "c".into(),
            tracks: vec!["t".into()],
            end_ms: DAY_MS,
            budget_micros: deliveries * 10,
            price_micros: 10,
            billable: Kind::Stream.into(),
            min_stream_ms: 30_000,
            hold_ms: 300_000,
            boost_cap: 1.0,
            expected_billable_share: 0.5,
            ..Spec::default()
        };
        let mut pacer = Pacer::new(Settings::from(&spec), Arc::new(Shape::flat()));
        pacer.step(&StepInput { now_ms: 1, ..StepInput::default() });
        pacer.step(&StepInput { now_ms: DAY_MS / 2, ..saw(1_000_000) });
        let mut book = Book::new();
        let create = command::Kind::Create(Create { spec: Some(spec), ..Create::default() });
        book.apply(&Command { kind: Some(create) });
        (book, pacer)
    }

    #[test]
    fn money_is_shared_by_traffic_and_half_of_it_stays_with_the_leader() {
        let (mut book, pacer) = campaign(1_000_000);
        let mut sharing = Sharing::default();
        let all = sharing.learn(saw(10), &[report(2, 20), report(3, 10)]);
        assert_eq!(all.opportunities, 40);
        assert_eq!(sharing.own_share(), 1.0, "the others have nothing yet");
        let now_ms = DAY_MS / 2;
        let state = book.campaigns().next().expect("it was created");
        let grants = sharing.grants(&pacer, state, None, None, now_ms, ALLOWANCE_LIFE_MAX_MS);
        let n: Vec<u32> = grants.iter().map(|grant| grant.n).collect();
        assert_eq!(grants.iter().map(|grant| grant.number).collect::<Vec<_>>(), [1, 2]);
        assert!(n[0] > n[1] && n[1] > 100 && n.iter().sum::<u32>() <= 500_000, "{n:?}");
        let again = sharing.grants(&pacer, state, None, None, now_ms, ALLOWANCE_LIFE_MAX_MS);
        assert!(again.is_empty(), "nobody has asked again");

        // A holder that has not yet received its allowance does not get a second one.
        book.apply(&Command { kind: Some(command::Kind::Tick(Tick { now_ms, grants, ..Tick::default() })) });
        let state = book.campaigns().next().expect("it is there");
        sharing.learn(saw(0), &[report(2, 0)]);
        assert!(sharing.grants(&pacer, state, None, None, now_ms, ALLOWANCE_LIFE_MAX_MS).is_empty());
        let current = Some(Current { number: 1, issued: 3 });
        sharing.learn(saw(0), &[TrafficUpdate { current, newest: (1, 1), ..report(2, 0) }]);
        assert_eq!(sharing.grants(&pacer, state, None, None, now_ms, ALLOWANCE_LIFE_MAX_MS).len(), 1);
        assert!((sharing.own_share() - 0.5).abs() < 1e-9, "node 2 has its own");
    }

    #[test]
    fn what_is_too_little_to_be_shared_or_would_come_back_too_late_stays_with_the_leader() {
        for (deliveries, now_ms) in [(10, DAY_MS / 2), (1_000_000, DAY_MS - 60_000)] {
            let (book, pacer) = campaign(deliveries);
            let mut sharing = Sharing::default();
            sharing.learn(saw(10), &[report(2, 1_000)]);
            let state = book.campaigns().next().expect("it was created");
            let grants = sharing.grants(&pacer, state, None, None, now_ms, ALLOWANCE_LIFE_MAX_MS);
            assert!(grants.is_empty(), "{deliveries} at {now_ms}: {grants:?}");
            assert_eq!(sharing.refused(), [2]);
        }
    }

    #[test]
    fn a_refusal_is_lifted_when_a_request_would_succeed_and_only_a_request_gets_a_grant() {
        let mut sharing = Sharing::default();
        for (deliveries, runs_out, expected) in [
            (10, true, (0, vec![2])),
            (10, false, (0, vec![2])),
            (1_000_000, false, (0, vec![])),
            (1_000_000, true, (1, vec![])),
        ] {
            let (book, pacer) = campaign(deliveries);
            sharing.learn(saw(10), &[TrafficUpdate { runs_out, ..report(2, 10) }]);
            let state = book.campaigns().next().expect("it was created");
            let grants = sharing.grants(&pacer, state, None, None, DAY_MS / 2, ALLOWANCE_LIFE_MAX_MS);
            assert_eq!((grants.len(), sharing.refused()), expected, "{deliveries} {runs_out}");
        }
    }

    #[test]
    fn fifty_nodes_that_report_in_turn_keep_about_equal_shares() {
        let mut sharing = Sharing::default();
        for node_id in (0..20).flat_map(|_| 2..=50) {
            sharing.learn(saw(1), &[report(node_id, 64)]);
        }
        assert_eq!(sharing.nodes(), 50);
        assert!(sharing.others.iter().all(|other| (160.0..=240.0).contains(&other.demand)), "{sharing:?}");
    }

    #[test]
    fn a_node_that_is_lost_is_forgotten_when_its_allowance_closes() {
        let (mut book, pacer) = campaign(1_000_000);
        let mut sharing = Sharing::default();
        let now_ms = DAY_MS / 2;
        sharing.learn(saw(10), &[report(2, 20)]);
        let state = book.campaigns().next().expect("it was created");
        let grants = sharing.grants(&pacer, state, None, None, now_ms, ALLOWANCE_LIFE_MAX_MS);
        sharing.learn(saw(0), &[TrafficUpdate { current: Some(Current { number: 1, issued: 3 }), ..report(2, 0) }]);
        let grant = command::Kind::Tick(Tick { now_ms, grants, ..Tick::default() });
        let close = CloseExpired { now_ms: DAY_MS - 1, retry_window_ms: DAY_MS, ..CloseExpired::default() };
        for (kind, is_known) in [(grant, true), (command::Kind::CloseExpired(close), false)] {
            book.apply(&Command { kind: Some(kind) });
            sharing.forget_lost(book.campaigns().next().expect("it is there"));
            assert_eq!(sharing.knows(&holder(2)), is_known);
        }
    }

    #[test]
    fn a_node_that_stops_is_forgotten() {
        let mut sharing = Sharing::default();
        sharing.learn(saw(10), &[TrafficUpdate { current: Some(Current { number: 1, issued: 0 }), ..report(2, 10) }]);
        assert!(sharing.knows(&holder(2)) && sharing.currents().count() == 1);
        let stopped = Holder { cell_epoch: 0, ..holder(2) };
        sharing.learn(saw(0), &[TrafficUpdate { holder: stopped, ..report(2, 0) }]);
        assert!(!sharing.knows(&holder(2)) && sharing.currents().count() == 0);
    }
}
