//! One campaign: what its actor and its cells do in a cluster.

use std::sync::Arc;

use andante_campaign::{
    book::CampaignState,
    explain::{Losses, LostReason},
    holder::{Current, grant, holds},
    limits::ALLOWANCE_LIFE_MAX_MS,
    pace::{BUSY_MAX_MS, Step, many, pause_ms},
    pacing::{Pacer, SAMPLES, Settings, StepInput},
    proto::{Campaign, Counters, Holder, Shrink, Tick},
    score::{Verdict, Weights},
    sharing::{Report, Sharing},
    traffic::Shape,
};

use super::TICK_MS;

/// The node of the campaign's owner.
const OWNER: usize = 0;

/// Ticks for which an allowance should last when the next one is requested.
const TICKS_AHEAD: u32 = 3;

/// The allowance that is handed out.
struct Block {
    number: u32,
    n: u32,
    issued: u32,
    issue_until_ms: u64,
}

/// The campaign's cell on one node.
#[derive(Default)]
struct Cell {
    block: Option<Block>,
    /// The allowance before it, to be given back.
    former: Option<Block>,
    /// The highest number of an allowance that was handed out.
    newest: u32,
    /// What it saw since the last tick.
    input: StepInput,
}

impl Cell {
    fn left(&self, now_ms: u64) -> u32 {
        let current = self.block.as_ref().filter(|block| now_ms <= block.issue_until_ms);
        current.map_or(0, |block| block.n - block.issued)
    }

    /// Whether its allowance will be used up within some ticks.
    fn runs_out(&self, now_ms: u64) -> bool {
        self.left(now_ms) <= TICKS_AHEAD * self.input.takes as u32
    }

    fn current(&self) -> Option<Current> {
        self.block.as_ref().map(|block| Current { number: block.number, issued: block.issued })
    }
}

fn holder(node: usize) -> Holder {
    Holder { node_id: node as u64 + 1, boot_id: 1, cell_epoch: 1 }
}

pub(super) struct Promoter {
    pub(super) key: u64,
    pub(super) incarnation: u32,
    pub(super) price_micros: u64,
    /// Values of all opportunities.
    pub(super) seen: Vec<f32>,
    /// Values of those that got a placement.
    pub(super) taken: Vec<f32>,
    /// When they were placed.
    pub(super) taken_ms: Vec<u64>,
    pub(super) lost: Losses,
    pacer: Pacer,
    weights: Weights,
    /// By node.
    cells: Vec<Cell>,
    sharing: Sharing,
    counters: Counters,
    touched: bool,
    /// When its pacing stepped last, and the longest time until the next step.
    stepped_ms: u64,
    pause_ms: u64,
    /// Opportunities so far.
    opportunities: u64,
}

impl Promoter {
    pub(super) fn new(campaign: &Campaign, week: Arc<Shape>, nodes: usize) -> Self {
        let spec = campaign.spec.as_ref().expect("every campaign has settings");
        let mut pacer = Pacer::new(Settings::from(spec), week);
        let weights = pacer.step(&StepInput { now_ms: spec.start_ms, ..StepInput::default() });
        Promoter {
            key: campaign.key,
            incarnation: campaign.incarnation,
            price_micros: spec.price_micros,
            seen: Vec::new(),
            taken: Vec::new(),
            taken_ms: Vec::new(),
            lost: Losses::default(),
            pacer,
            weights,
            cells: (0..nodes).map(|_| Cell::default()).collect(),
            sharing: Sharing::default(),
            counters: Counters::default(),
            touched: false,
            stepped_ms: spec.start_ms,
            pause_ms: 0,
            opportunities: 0,
        }
    }

    /// Asks for the next tick; whether it had not been asked for yet.
    pub(super) fn touch(&mut self) -> bool {
        !std::mem::replace(&mut self.touched, true)
    }

    /// The score offered for a candidate of a request that came to this node.
    pub(super) fn offer(&mut self, node: usize, now_ms: u64, relevance: f64, value: f64) -> Option<f64> {
        let input = &mut self.cells[node].input;
        input.ratios[input.opportunities as usize % SAMPLES] = (value / self.price_micros as f64) as f32;
        input.opportunities += 1;
        input.value_sum += value;
        input.price_sum_micros += self.price_micros as f64;
        self.seen.push(value as f32);
        let Verdict::Promote(score) = self.weights.evaluate(relevance, value, self.price_micros) else { return None };
        if self.holder_with_tokens(node, now_ms).is_none() {
            self.lost(node, LostReason::NoAllowance);
            return None;
        }
        Some(score)
    }

    /// Who hands out the next token on this node: its own cell, or the owner.
    fn holder_with_tokens(&self, node: usize, now_ms: u64) -> Option<usize> {
        [node, OWNER].into_iter().find(|node| self.cells[*node].left(now_ms) > 0)
    }

    /// Hands out a token: its allowance and sequence number.
    pub(super) fn take(&mut self, node: usize, now_ms: u64, value: f64) -> Option<(u32, u32)> {
        let Some(from) = self.holder_with_tokens(node, now_ms) else {
            self.lost(node, LostReason::NoAllowance);
            return None;
        };
        let cell = &mut self.cells[from];
        let block = cell.block.as_mut()?;
        block.issued += 1;
        cell.input.takes += 1;
        cell.input.taken_micros += self.price_micros;
        self.taken.push(value as f32);
        self.taken_ms.push(now_ms);
        Some((block.number, block.issued - 1))
    }

    pub(super) fn lost(&mut self, node: usize, reason: LostReason) {
        self.cells[node].input.lost[reason] += 1;
        self.lost[reason] += 1;
    }

    /// Whether its actor has something to do at this tick: pacing is due, or an allowance runs out.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        let opportunities: u64 = self.cells.iter().map(|cell| cell.input.opportunities).sum();
        let runs_out = |cell: &Cell| cell.input != StepInput::default() && cell.runs_out(now_ms);
        let pause_ms =
            if opportunities >= many(self.opportunities) { self.pause_ms.min(BUSY_MAX_MS) } else { self.pause_ms };
        now_ms >= self.stepped_ms + pause_ms || self.cells.iter().any(runs_out)
    }

    /// A tick of its actor, after the reports of all other nodes.
    pub(super) fn step(&mut self, now_ms: u64, campaign: &CampaignState, tick: &mut Tick) {
        self.touched = false;
        for (node, cell) in self.cells.iter_mut().enumerate() {
            let over = cell.block.take_if(|block| now_ms > block.issue_until_ms || block.issued == block.n);
            for Block { number, n, issued, .. } in cell.former.take().into_iter().chain(over) {
                if issued < n {
                    let (campaign, incarnation, holder) = (self.key, self.incarnation, Some(holder(node)));
                    tick.shrinks.push(Shrink { campaign, incarnation, number, issued, holder });
                }
            }
        }
        let runs_out = self.cells[OWNER].runs_out(now_ms);
        let own = std::mem::take(&mut self.cells[OWNER].input);
        let others = self.cells.iter_mut().enumerate().skip(1).filter(|(_, cell)| cell.input != StepInput::default());
        let report = |(node, cell): (usize, &mut Cell)| Report {
            holder: holder(node),
            current: cell.current(),
            newest: (1, cell.newest),
            runs_out: cell.runs_out(now_ms),
            seen: std::mem::take(&mut cell.input),
        };
        let reports: Vec<Report> = others.map(report).collect();
        let mut input = self.sharing.learn(own, &reports);
        if campaign.ledger.free_micros() < self.price_micros {
            input.lost[LostReason::NothingFree] = std::mem::take(&mut input.lost[LostReason::NoAllowance]);
        }
        let (before, after) = (std::mem::replace(&mut self.counters, campaign.counters), campaign.counters);
        let unbilled = |counters: &Counters| counters.released + counters.expired;
        self.pacer.learn_quality(&after);
        self.weights = self.pacer.step(&StepInput {
            now_ms,
            billed: after.billed - before.billed,
            unbilled: unbilled(&after) - unbilled(&before),
            settled_micros: campaign.ledger.settled_micros(),
            open_micros: campaign.ledger.open_micros(),
            holds: holds(campaign, self.cells.iter().filter_map(Cell::current)),
            ..input
        });
        let flight_ms = campaign.spec.end_ms - campaign.spec.start_ms;
        let since_ms = now_ms - std::mem::replace(&mut self.stepped_ms, now_ms);
        self.opportunities += input.opportunities;
        let step =
            Step { pause_ms: self.pause_ms, since_ms, opportunities: input.opportunities, seen: self.opportunities };
        self.pause_ms = pause_ms(step, TICK_MS, flight_ms);
        let share = self.sharing.own_share();
        let own = runs_out
            .then(|| grant(&self.pacer, holder(OWNER), share, campaign, now_ms, ALLOWANCE_LIFE_MAX_MS))
            .flatten();
        let others = self.sharing.grants(&self.pacer, campaign, own.as_ref(), now_ms, ALLOWANCE_LIFE_MAX_MS);
        tick.grants.extend(own.into_iter().chain(others));
    }

    /// Each cell hands out its newest allowance from now on.
    pub(super) fn install(&mut self, campaign: &CampaignState) {
        for (node, cell) in self.cells.iter_mut().enumerate() {
            let newest = campaign.open.values().rfind(|allowance| allowance.holder == holder(node));
            if let Some(allowance) = newest.filter(|allowance| allowance.number > cell.newest) {
                cell.newest = allowance.number;
                let (number, n, issue_until_ms) = (allowance.number, allowance.n, allowance.issue_until_ms);
                cell.former = cell.block.replace(Block { number, n, issued: 0, issue_until_ms });
            }
        }
    }
}
