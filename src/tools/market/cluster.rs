//! The nodes of a market, in simulated time.
//!
//! Book, cells, controllers and executors are those of a real node. This file stands in for the tasks, the log and the
//! network that connect them. All campaigns are in one shard, which the first node leads. Only the leader can fail,
//! and it is fast enough to step every actor that is due. The first three nodes have a replica. The others know only what
//! the catalog and the leader's answers tell them.
//!
//! | time within a tick | event |
//! |---|---|
//! | 0 | The leader settles outcomes, closes allowances and steps the actors that are due. |
//! | [`COMMIT_MS`] | The entry of that tick is applied, and the leader's cells receive their allowances. |
//! | half a tick | The other nodes report, if they ask for something or a second is over. They receive the result of the actors' previous steps. |

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    iter::from_fn,
    sync::Arc,
};

use andante_actor::{
    Executor, TimerQueue,
    cell::{Cell, CellSettings, ClaimRefused, FrequencyCap, LocalShard, ScoreQuery, Taken},
};
use andante_base::{calendar, commands, records::SurfaceList, settings::Settings};
use andante_campaign::{
    book::{Book, CampaignState, Effect},
    controller::{
        Controller, GRANT_AHEAD_MS, StepTime, restore_pacer,
        schedule::{CALL_EVERY_MS, Moment},
    },
    explain::{Losses, projection::Delivery},
    forecast::{Interval, Limit, Outlook},
    proto::{CloseExpired, Command, Create, Holder, Outcome, Spec, Tick, Update, command},
    token::TRACK_MASK,
    traffic::Shape,
};
use andante_cluster::ShardId;
use anyhow::Context as _;

use super::{record::Balance, report::Exchange, world::Fate};

/// The position of the node that leads the shard.
const LEADER: usize = 0;
/// How many nodes have a replica of the shard. They are the first nodes.
const REPLICAS: usize = 3;

/// The time from a tick until its log entry is applied. It covers a round trip and a sync of the disks.
const COMMIT_MS: u64 = 10;

/// A cluster with the market's campaigns. A campaign is named by its position in the order of creation.
pub(super) struct Cluster {
    /// The settings of a node, with their defaults.
    settings: Settings,
    book: Book,
    week: Arc<Shape>,
    nodes: Vec<Node>,
    /// The position of each campaign, by its key.
    positions: BTreeMap<u64, usize>,
    /// The running actors.
    actors: Vec<Option<Executor>>,
    wakes: TimerQueue,
    /// The log entry that is proposed and not yet applied.
    entry: Option<Tick>,
    outcomes: BinaryHeap<Reverse<PendingOutcome>>,
    /// The stranded money that each campaign's actor reports.
    stranded_micros: Vec<u64>,
    /// The lost placements that the controllers have seen.
    lost: Losses,
    exchange: Exchange,
    /// The most recent epoch of a holder.
    epoch: u64,
    leader_boot_id: u64,
    now_ms: u64,
}

struct Node {
    shard: Arc<LocalShard>,
    cells: Vec<Arc<Cell>>,
    /// On a follower, the time just after the expiry of each allowance that it received, with the campaign.
    expiries: BTreeSet<(u64, usize)>,
}

/// A token with the fields that a real token would carry.
pub(super) struct Placed {
    pub(super) campaign: usize,
    pub(super) token: Taken,
    pub(super) track: u64,
    pub(super) surface: u32,
    pub(super) issued_ms: u64,
    pub(super) listener: u64,
    pub(super) has_history: bool,
}

/// An outcome that a caller will report.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PendingOutcome {
    due_ms: u64,
    campaign: usize,
    number: u32,
    sequence: u32,
    track: u64,
    surface: u32,
    fate: Fate,
    issued_ms: u64,
    listener: u64,
    has_history: bool,
}

impl Cluster {
    /// Starts `nodes` nodes and creates the campaigns, which expect their traffic to follow `week`.
    pub(super) fn new(
        nodes: usize,
        campaigns: impl Iterator<Item = Spec>,
        week: Arc<Shape>,
        now_ms: u64,
    ) -> anyhow::Result<Self> {
        let settings = Settings::default();
        let mut book = Book::new();
        let create = |spec: Spec| {
            let name = spec.name.clone();
            let create = Create { request_id: String::new(), spec: Some(spec), now_ms };
            let reply = book.apply(&Command { kind: Some(command::Kind::Create(create)) });
            let key = reply.campaign.as_ref().map(|created| created.key);
            key.with_context(|| format!("the settings of campaign {name} are not valid in this market: {reply:?}"))
        };
        let keys: Vec<u64> = campaigns.map(create).collect::<Result<_, _>>()?;
        let node = |position| {
            let shard = LocalShard::new(ShardId(0), settings.tick_ms);
            if position == LEADER {
                shard.lead();
            } else {
                // The leader never falls silent, so one answer that lasts forever stands for all later ones.
                shard.leader_answered(u64::MAX / 2, 0);
                shard.follow_log(0);
                shard.set_knows_listeners(position < REPLICAS);
            }
            let cell = |key: &u64| {
                let campaign = book.campaign(*key).expect("it was just created");
                Arc::new(Cell::new(shard.clone(), campaign, restore_pacer(campaign, week.clone()).weights()))
            };
            Node { cells: keys.iter().map(cell).collect(), shard, expiries: BTreeSet::new() }
        };
        Ok(Self {
            nodes: (0..nodes).map(node).collect(),
            positions: keys.iter().copied().zip(0..).collect(),
            actors: keys.iter().map(|_| None).collect(),
            settings,
            book,
            week,
            wakes: TimerQueue::default(),
            entry: None,
            outcomes: BinaryHeap::new(),
            stranded_micros: vec![0; keys.len()],
            lost: Losses::default(),
            exchange: Exchange::default(),
            epoch: 0,
            leader_boot_id: 1,
            now_ms,
        })
    }

    /// A campaign's cell on one node.
    pub(super) fn cell(&self, node: usize, campaign: usize) -> &Arc<Cell> {
        &self.nodes[node].cells[campaign]
    }

    /// The position of the campaign with this key.
    pub(super) fn position(&self, key: u64) -> usize {
        self.positions[&key]
    }

    /// Runs until all outcomes have arrived and `until_ms` has come. Stops the process if the book is then inconsistent.
    pub(super) fn finish(&mut self, until_ms: u64) {
        let last_ms = self.outcomes.iter().map(|Reverse(outcome)| outcome.due_ms + self.settings.tick_ms).max();
        self.advance(until_ms.max(last_ms.unwrap_or(0)));
        self.book.check().expect("the book is consistent");
    }

    /// A campaign's money.
    pub(super) fn balance(&self, campaign: usize) -> Balance {
        let CampaignState { ledger, counters, .. } = self.state(campaign);
        Balance {
            budget_micros: ledger.budget_micros(),
            settled_micros: ledger.settled_micros(),
            open_micros: ledger.open_micros(),
            stranded_micros: self.stranded_micros[campaign],
            billed: counters.billed,
            billed_late: counters.billed_late,
            unfunded: counters.unfunded,
        }
    }

    /// The plays that a campaign is projected to have at its end, if the forecast offers it all that it needs.
    pub(super) fn projection(&self, campaign: usize) -> Interval {
        let CampaignState { spec, counters, .. } = self.state(campaign);
        let diagnosis = self.cell(LEADER, campaign).status().diagnosis;
        let most = (spec.budget_micros / spec.price_micros) as f64;
        let billed = counters.billed as f64;
        let awaited = (diagnosis.delivered_plays - billed).max(0.0);
        let elapsed_ms = self.week.mass(spec.start_ms, self.now_ms);
        let delivery = Delivery {
            most,
            billed,
            awaited,
            unreported: diagnosis.unreported,
            recent: billed + awaited,
            recent_ms: elapsed_ms,
            elapsed_ms,
            left_ms: self.week.mass(self.now_ms, spec.end_ms),
            is_limited: diagnosis.first().is_some(),
            ..Delivery::default()
        };
        let offered = Outlook {
            plays: Interval { low: most, expected: most, high: most },
            is_capped: false,
            limit: Limit::Budget,
        };
        let (plays, _) = delivery.project(Some(offered)).expect("there is a forecast");
        plays
    }

    fn state(&self, campaign: usize) -> &CampaignState {
        self.book.campaign(self.cell(LEADER, campaign).key).expect("campaigns stay")
    }

    pub(super) fn skip_margin(&self) -> f64 {
        self.settings.skip_margin
    }

    /// Replaces the leader with a new process. Its actors write no checkpoint, and return no token.
    pub(super) fn crash_leader(&mut self) {
        self.leader_boot_id += 1;
        self.entry = None;
        self.wakes = TimerQueue::default();
        for (actor, cell) in self.actors.iter_mut().zip(&self.nodes[LEADER].cells) {
            if let Some(mut actor) = actor.take() {
                let _lost_checkpoint = actor.retire(self.now_ms);
                let _lost_shrinks = cell.tokens().take_shrinks();
                // A new leader starts the actors of the campaigns that were active.
                self.wakes.set(cell.key, self.now_ms);
            }
        }
    }

    /// Changes a campaign's settings, as its owner would.
    pub(super) fn edit(&mut self, campaign: usize, change: impl FnOnce(&mut Spec)) {
        let mut spec = Spec::clone(&self.state(campaign).spec);
        change(&mut spec);
        let update = Update { spec: Some(spec), now_ms: self.now_ms, ..Update::default() };
        self.apply(commands::owner_command(None, None, commands::settings_change(update)));
        let state = self.state(campaign);
        let (replicas, others) = self.by_replica();
        replicas.iter().for_each(|node| node.cells[campaign].publish_settings(state));
        others.iter().for_each(|node| node.cells[campaign].set_settings(CellSettings::new(state).into()));
    }

    /// The nodes with a replica, and the others.
    fn by_replica(&self) -> (&[Node], &[Node]) {
        self.nodes.split_at(self.nodes.len().min(REPLICAS))
    }

    pub(super) fn lost(&self) -> &Losses {
        &self.lost
    }

    pub(super) fn exchanged(&self) -> Exchange {
        self.exchange
    }

    /// Makes one attempt to get a token at this node. Like the router, it asks the leader if the node has no token.
    pub(super) fn claim(&mut self, node: usize, campaign: usize, query: &ScoreQuery) -> Result<Taken, ClaimRefused> {
        let awaits =
            |cell: &Cell, state: &CampaignState| cell.awaits_allowance(state, holder(LEADER, 0).node_id, query.now_ms);
        let cell = self.cell(node, campaign);
        let state = self.state(campaign);
        let result = match cell.claim(query, state.revision as u32, || awaits(cell, state)) {
            Err(ClaimRefused::NotYet) if node != LEADER => self.ask_leader(node, campaign, |cell, state| {
                cell.claim_for_peer(query, state.revision as u32, || awaits(cell, state))
            }),
            result => result,
        };
        self.exchange.refused_claims += u64::from(matches!(result, Err(ClaimRefused::Final(_))));
        result
    }

    /// Makes a follower's call for one of the leader's tokens, with the report that it carries.
    fn ask_leader<T>(&mut self, node: usize, campaign: usize, take: impl FnOnce(&Cell, &CampaignState) -> T) -> T {
        let follower = self.cell(node, campaign).follower();
        let leader = self.cell(LEADER, campaign);
        let at = self.moment();
        let report = follower.carried_report(holder(node, 0), at);
        let taken = take(leader, self.state(campaign));
        if let Some(report) = report {
            let answer = leader.inbox().receive(report, Vec::new(), Some(self.state(campaign)), at);
            follower.apply_carried(&report, Some(answer));
            self.exchange.reports += 1;
        }
        self.exchange.calls_for_tokens += 1;
        taken
    }

    /// Has a caller report the outcome of a placement at `due_ms`.
    pub(super) fn report_at(&mut self, due_ms: u64, placed: Placed, fate: Fate) {
        let Placed {
            campaign,
            token: Taken { number, sequence, .. },
            track,
            surface,
            issued_ms,
            listener,
            has_history,
        } = placed;
        self.outcomes.push(Reverse(PendingOutcome {
            due_ms,
            campaign,
            number,
            sequence,
            track,
            surface,
            fate,
            issued_ms,
            listener,
            has_history,
        }));
    }

    /// Runs all events up to and including `until_ms`. Ticks with nothing to do are skipped.
    pub(super) fn advance(&mut self, until_ms: u64) {
        loop {
            let commit_ms = self.entry.as_ref().map_or(u64::MAX, |entry| entry.now_ms + COMMIT_MS);
            let leader_due_ms = self.nodes[LEADER].shard.due_ms().min(self.wakes.first_ms()).min(self.closing_due_ms());
            let outcome_due_ms = self.outcomes.peek().map_or(u64::MAX, |Reverse(outcome)| outcome.due_ms);
            let tick_ms = self.next_tick_ms(leader_due_ms.min(outcome_due_ms), 0);
            let followers_due_ms = self.nodes[LEADER + 1..].iter().map(Node::report_due_ms).min().unwrap_or(u64::MAX);
            let exchange_ms = self.next_tick_ms(followers_due_ms, self.settings.tick_ms / 2);
            let next_ms = commit_ms.min(tick_ms).min(exchange_ms);
            self.now_ms = next_ms.min(until_ms);
            if next_ms > until_ms {
                return;
            } else if next_ms == commit_ms {
                self.commit();
            } else if next_ms == tick_ms {
                self.tick();
            } else {
                (LEADER + 1..self.nodes.len()).for_each(|node| self.exchange(node));
            }
        }
    }

    /// The first future tick at or after `due_ms`, on a node whose ticks come `offset_ms` after the leader's.
    fn next_tick_ms(&self, due_ms: u64, offset_ms: u64) -> u64 {
        let from_ms = due_ms.max(self.now_ms + 1) - offset_ms;
        from_ms.checked_next_multiple_of(self.settings.tick_ms).unwrap_or(u64::MAX).saturating_add(offset_ms)
    }

    /// The market has only one clock, which serves as the monotonic one too.
    fn moment(&self) -> Moment {
        Moment { now_ms: self.now_ms, monotonic_ms: self.now_ms }
    }

    fn closing_due_ms(&self) -> u64 {
        let Settings { skew_margin_ms, retry_window_ms, purge_after_ms, .. } = self.settings;
        self.book.next_maintenance_due_ms(skew_margin_ms, retry_window_ms, purge_after_ms).unwrap_or(u64::MAX)
    }

    /// Does the work of the shard's supervisor at one tick.
    fn tick(&mut self) {
        let now_ms = self.now_ms;
        self.share_issued_tokens();
        self.settle();
        if self.closing_due_ms() <= now_ms {
            let Settings { skew_margin_ms, retry_window_ms, purge_after_ms, .. } = self.settings;
            self.apply(command::Kind::CloseExpired(CloseExpired {
                now_ms,
                skew_margin_ms,
                retry_window_ms,
                purge_after_ms,
            }));
        }
        let mut due: BTreeSet<u64> = from_fn(|| self.wakes.pop(now_ms)).collect();
        let leader = &self.nodes[LEADER];
        leader.shard.supervisor_ticked(now_ms);
        for (key, reason) in leader.shard.take_woken(now_ms) {
            let campaign = self.positions[&key];
            let schedule = leader.cells[campaign].schedule();
            if self.actors[campaign].is_none() {
                schedule.sleep();
                due.insert(key);
            } else if schedule.poll(reason, self.moment()) {
                due.insert(key);
            }
        }
        let mut entry = Tick {
            now_ms,
            freezes_terms: true,
            keeps_terms: true,
            follows_late_reports: true,
            allows_many_holders: true,
            ends_late_reserves: true,
            caps_claims: true,
            ahead_ms: GRANT_AHEAD_MS,
            ..Tick::default()
        };
        due.into_iter().for_each(|key| self.step(key, &mut entry));
        if !(entry.grants.is_empty() && entry.shrinks.is_empty() && entry.checkpoints.is_empty()) {
            self.entry = Some(entry);
        }
    }

    /// Lets every replica count the tokens of the others for the frequency caps.
    fn share_issued_tokens(&self) {
        let (replicas, _) = self.by_replica();
        for (issuer, node) in replicas.iter().enumerate() {
            for token in node.shard.take_issued() {
                for other in (0..replicas.len()).filter(|other| *other != issuer) {
                    let cap = self.cell(other, self.positions[&token.campaign]).frequency_cap();
                    cap.issued_elsewhere(token.listener, (token.number, token.sequence), token.at_ms);
                }
            }
        }
    }

    /// Tells the frequency caps what the latest command has changed.
    fn update_frequency_caps(&self) {
        for node in self.by_replica().0 {
            let cell = |key: u64| &node.cells[self.positions[&key]];
            FrequencyCap::follow_command(&self.book, |key| Some(cell(key).clone()));
            for effect in &self.book.last_effects().events {
                if let Effect::Closed { key, .. } = *effect {
                    while cell(key).frequency_cap().forget_lapsed(self.now_ms) {}
                }
            }
        }
    }

    /// Applies the outcomes that have arrived. They wait for a tick, which delays them by at most 100 ms.
    fn settle(&mut self) {
        let mut outcomes = Vec::new();
        while self.outcomes.peek().is_some_and(|Reverse(outcome)| outcome.due_ms <= self.now_ms)
            && let Some(Reverse(PendingOutcome {
                campaign,
                number,
                sequence,
                track,
                surface,
                fate,
                issued_ms,
                listener,
                has_history,
                ..
            })) = self.outcomes.pop()
        {
            let Cell { key, incarnation, .. } = **self.cell(LEADER, campaign);
            outcomes.push(Outcome {
                campaign: key,
                incarnation,
                number,
                sequence,
                kind: fate.kind.into(),
                stream_ms: fate.stream_ms,
                last: fate.last,
                track: track & TRACK_MASK,
                surface,
                listener: if self.state(campaign).spec.frequency_cap > 0 { listener } else { 0 },
                has_history,
                // Only the late window needs the exact time.
                issued_s: if self.state(campaign).spec.late_window_ms > 0 { (issued_ms / 1_000) as u32 } else { 0 },
                ..Outcome::default()
            });
        }
        if !outcomes.is_empty() {
            self.nodes[LEADER].shard.usual_skips().stamp(&mut outcomes);
            self.apply(command::Kind::Settle(commands::settle(outcomes, self.now_ms, &SurfaceList::default())));
            self.book
                .last_effects()
                .played
                .iter()
                .for_each(|played| self.nodes[LEADER].shard.usual_skips().observe(played));
        }
    }

    /// Steps a campaign's actor and adds its requests to the entry. Starts the actor if it is not running.
    fn step(&mut self, key: u64, entry: &mut Tick) {
        let at = self.moment();
        let position = self.positions[&key];
        let cell = &self.nodes[LEADER].cells[position];
        let campaign = self.book.campaign(key).expect("campaigns stay");
        let shard_time_ms = self.book.shard_time_ms();
        let actor = self.actors[position].get_or_insert_with(|| {
            self.epoch += 1;
            let today = calendar::today(&self.book, campaign, at.now_ms);
            let time = StepTime { now_ms: at.now_ms, shard_time_ms, today };
            let holder = Holder { boot_id: self.leader_boot_id, ..holder(LEADER, self.epoch) };
            let pacer = restore_pacer(campaign, self.week.clone());
            let controller = Controller::new(time, campaign, pacer, holder, self.settings.allowance_life_max_ms);
            Executor::start(cell.clone(), controller, None)
        });
        let decision = actor.step(at, campaign, &self.book);
        self.lost.add(&decision.traffic.lost);
        self.exchange.opportunities += decision.traffic.opportunities;
        self.exchange.steps += 1;
        entry.checkpoints.extend(decision.checkpoint);
        if let Some(status) = decision.status {
            self.stranded_micros[position] = status.stranded_micros;
        }
        if decision.idle {
            entry.checkpoints.extend(actor.retire(at.now_ms));
            (self.actors[position], self.stranded_micros[position]) = (None, 0);
            self.wakes.remove(key);
        } else {
            entry.grants.extend(decision.grants);
            self.wakes.set(key, decision.wake_ms);
        }
        entry.shrinks.extend(cell.tokens().take_shrinks());
    }

    /// Applies the proposed entry, and tells the actors that requested its grants.
    fn commit(&mut self) {
        let Some(entry) = self.entry.take() else { return };
        let grants = entry.grants.clone();
        self.apply(command::Kind::Tick(entry));
        for grant in grants {
            let position = self.positions[&grant.campaign];
            let Some(actor) = &mut self.actors[position] else { continue };
            actor.entry_done(self.book.campaign(grant.campaign));
            if grant.holder == Some(actor.holder()) {
                self.wakes.set(grant.campaign, self.nodes[LEADER].cells[position].schedule().after_expiry_ms(&grant));
            }
        }
    }

    /// Sends the reports of a follower's cells to the leader, and applies the answers.
    fn exchange(&mut self, node: usize) {
        let at = self.moment();
        let [leader, follower] = self.nodes.get_disjoint_mut([LEADER, node]).expect("a follower is not the leader");
        while let Some(&(due_ms, position)) = follower.expiries.first()
            && due_ms <= at.now_ms
        {
            follower.expiries.pop_first();
            follower.cells[position].schedule().wake_now();
        }
        let half_tick_ms = self.settings.tick_ms / 2;
        let call_ms = (at.monotonic_ms - half_tick_ms).next_multiple_of(CALL_EVERY_MS) + half_tick_ms;
        let mut sent = Vec::new();
        for (key, reason) in follower.shard.take_woken(at.monotonic_ms) {
            let position = self.positions[&key];
            let cell = &follower.cells[position];
            if cell.schedule().poll_report(reason, at, call_ms) {
                let next_epoch = || {
                    self.epoch += 1;
                    self.epoch
                };
                sent.push((position, cell.follower().report(holder(node, 0), at, next_epoch)));
            }
        }
        for (position, (report, shrinks)) in sent {
            let cell = &leader.cells[position];
            let answer = cell.inbox().receive(report, shrinks, self.book.campaign(cell.key), at);
            self.exchange.reports += 1;
            follower.expiries.extend(answer.granted.iter().map(|granted| (granted.issue_until_ms + 1, position)));
            follower.cells[position].follower().apply(&report, answer);
        }
    }

    fn apply(&mut self, kind: command::Kind) {
        self.book.apply(&Command { kind: Some(kind) });
        self.update_frequency_caps();
        let effects = self.book.last_effects();
        let changed = effects.events.iter().filter_map(|effect| match effect {
            Effect::Granted { key, .. } | Effect::Shrunk { key, .. } | Effect::Closed { key, .. } => Some(*key),
            _ => None,
        });
        for key in changed.chain(effects.outcomes.iter().map(|delta| delta.key)) {
            let campaign = self.book.campaign(key).expect("campaigns stay");
            let position = self.positions[&key];
            let (replicas, others) = self.by_replica();
            for node in replicas {
                node.cells[position].funds().follow_book(campaign);
            }
            let is_exhausted = self.cell(LEADER, position).funds().is_exhausted();
            for node in others {
                node.cells[position].funds().set_exhausted(is_exhausted);
            }
        }
    }
}

impl Node {
    /// When a cell of this follower may next have something to report.
    fn report_due_ms(&self) -> u64 {
        self.shard.due_ms().min(self.expiries.first().map_or(u64::MAX, |(due_ms, _)| *due_ms))
    }
}

fn holder(node: usize, cell_epoch: u64) -> Holder {
    Holder { node_id: node as u64 + 1, boot_id: 1, cell_epoch }
}
