//! The reserve for late plays, with the real controller and book in a simulated market. `--nocapture` prints the
//! figures.
#![allow(clippy::print_stdout, reason = "the manual quotes the figures")]

use std::{collections::BTreeMap, sync::Arc};

use andante_campaign::{
    book::Book,
    controller::{Controller, Observation, OwnAllowance, StepTime, grants::Current, restore_pacer},
    day::DAY_MS,
    limits::{ALLOWANCE_LIFE_MAX_MS, LATE_WINDOW_MAX_MS},
    pacing::{SAMPLES, StepInput},
    proto::{CloseExpired, Command, Create, Holder, Kind, Outcome, Reply, Settle, Spec, Tick, command},
    score::{Verdict, Weights},
    token::campaign_key,
    traffic::Shape,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// Each campaign gets this many opportunities in a step, which is ten times what it needs.
const OPPORTUNITIES: u64 = 7;
const WEEK_MS: u64 = 7 * DAY_MS;
const PRICE_MICROS: u64 = 10;
const HOLDER: Holder = Holder { node_id: 1, boot_id: 1, cell_epoch: 1 };
/// Of all placements, 70 % become streams. Of those, 5 % are reported late, after two days on average.
const STREAMED_SHARE: f64 = 0.7;
const LATE_SHARE: f64 = 0.05;
const LATE_MEAN_MS: f64 = 2.0 * DAY_MS as f64;

/// A campaign's controller and its one cell.
struct Actor {
    key: u64,
    controller: Controller,
    weights: Option<Weights>,
    /// The allowance, with its number of tokens.
    allowance: Option<(OwnAllowance, u32)>,
}

struct Market {
    book: Book,
    rng: StdRng,
    now_ms: u64,
    step_ms: u64,
    /// The outcomes by the step at which they are reported.
    pending: BTreeMap<u64, Vec<Outcome>>,
}

impl Market {
    fn apply(&mut self, kind: command::Kind) -> Reply {
        self.book.apply(&Command { kind: Some(kind) })
    }

    fn create(&mut self, name: String, plays: u64) -> Actor {
        let (key, now_ms) = (campaign_key(&name), self.now_ms);
        let spec = Spec {
            name,
            start_ms: now_ms,
            end_ms: now_ms + WEEK_MS,
            budget_micros: plays * PRICE_MICROS,
            price_micros: PRICE_MICROS,
            billable: Kind::Stream.into(),
            min_stream_ms: 30_000,
            hold_ms: 2_700_000,
            late_window_ms: LATE_WINDOW_MAX_MS,
            boost_cap: 1.0,
            expected_billable_share: 0.5,
            ..Spec::default()
        };
        self.apply(command::Kind::Create(Create { spec: Some(spec), now_ms, ..Create::default() }));
        let campaign = self.book.campaign(key).unwrap();
        let pacer = restore_pacer(campaign, Arc::new(Shape::flat()));
        let controller = Controller::new(self.time(), campaign, pacer, HOLDER, ALLOWANCE_LIFE_MAX_MS);
        Actor { key, controller, weights: None, allowance: None }
    }

    fn time(&self) -> StepTime {
        StepTime { now_ms: self.now_ms, shard_time_ms: self.book.shard_time_ms(), today: None }
    }

    /// Offers a campaign the opportunities of a step, and steps its controller whenever a node would.
    fn serve(&mut self, actor: &mut Actor) {
        let incarnation = self.book.campaign(actor.key).unwrap().incarnation;
        let mut traffic = StepInput::default();
        for left in (0..OPPORTUNITIES).rev() {
            let value: f64 = 2.0 * self.rng.random::<f64>();
            traffic.ratios[traffic.opportunities as usize % SAMPLES] = (value / PRICE_MICROS as f64) as f32;
            traffic.opportunities += 1;
            traffic.value_sum += value;
            traffic.price_sum_micros += PRICE_MICROS as f64;
            let wants = actor.weights.is_some_and(|weights| {
                matches!(weights.evaluate(value, value, PRICE_MICROS), Verdict::Promote(_))
                    && weights.throttle.allows(traffic.takes, self.now_ms)
            });
            let mut is_used_up = false;
            if let Some((own, n)) = &mut actor.allowance
                && wants
                && own.current.issued < *n
                && self.now_ms <= own.issue_until_ms
            {
                let Current { number, issued: sequence } = own.current;
                (own.current.issued, traffic.takes) = (sequence + 1, traffic.takes + 1);
                traffic.taken_micros += PRICE_MICROS;
                is_used_up = own.current.issued == *n;
                self.play(Outcome { campaign: actor.key, incarnation, number, sequence, ..Outcome::default() });
            }
            if is_used_up || left == 0 {
                self.step(actor, std::mem::take(&mut traffic));
            }
        }
    }

    fn play(&mut self, token: Outcome) {
        let is_stream = self.rng.random_bool(STREAMED_SHARE);
        let is_late = self.rng.random_bool(LATE_SHARE);
        let delay_ms = if is_late { (-LATE_MEAN_MS * (1.0 - self.rng.random::<f64>()).ln()) as u64 } else { 0 };
        let (stream_ms, issued_s) = (if is_stream { 60_000 } else { 3_000 }, (self.now_ms / 1_000) as u32);
        let outcome = Outcome { kind: Kind::Stream.into(), stream_ms, last: true, issued_s, ..token };
        self.pending.entry((self.now_ms + delay_ms) / self.step_ms + 1).or_default().push(outcome);
    }

    fn step(&mut self, actor: &mut Actor, traffic: StepInput) {
        let now_ms = self.now_ms;
        let runs_out = actor
            .allowance
            .is_none_or(|(own, n)| own.current.issued == n || own.issue_until_ms < now_ms + self.step_ms);
        let seen =
            Observation { traffic, allowance: actor.allowance.map(|(own, _)| own), runs_out, ..Observation::default() };
        let decision = actor.controller.step(self.time(), self.book.campaign(actor.key).unwrap(), &seen);
        actor.weights = Some(decision.weights);
        let (campaign, incarnation) = (actor.key, self.book.campaign(actor.key).unwrap().incarnation);
        let ended = actor.allowance.take_if(|_| decision.seal || !decision.grants.is_empty());
        let shrinks = ended.map(|(OwnAllowance { current: Current { number, issued }, .. }, _)| {
            andante_campaign::proto::Shrink { campaign, incarnation, number, issued, holder: Some(HOLDER) }
        });
        let tick = Tick { now_ms, grants: decision.grants, shrinks: shrinks.into_iter().collect(), ..Tick::default() };
        for granted in self.apply(command::Kind::Tick(tick)).grants.into_iter().filter_map(|reply| reply.allowance) {
            let current = Current { number: granted.number, issued: 0 };
            actor.allowance =
                Some((OwnAllowance { current, issue_until_ms: granted.issue_until_ms, is_sealed: false }, granted.n));
        }
        actor.controller.entry_done();
    }

    fn advance(&mut self) {
        self.now_ms += self.step_ms;
        let (now_ms, outcomes) = (self.now_ms, self.pending.remove(&(self.now_ms / self.step_ms)).unwrap_or_default());
        let close =
            CloseExpired { now_ms, skew_margin_ms: 5_000, retry_window_ms: 600_000, purge_after_ms: 90 * DAY_MS };
        self.apply(command::Kind::CloseExpired(close));
        self.apply(command::Kind::Settle(Settle {
            outcomes,
            one_play: true,
            now_ms,
            archives: true,
            ..Settle::default()
        }));
    }
}

#[test]
fn few_late_plays_go_unfunded_and_the_budget_is_still_delivered() {
    for (plays, campaigns) in [(1_000, 20), (10_000, 2)] {
        let mut market = Market {
            book: Book::new(),
            rng: StdRng::seed_from_u64(plays),
            now_ms: 20_900 * DAY_MS,
            step_ms: 300_000_000 / plays,
            pending: BTreeMap::new(),
        };
        // The shard has seen no late play before the first week.
        let weeks = [1, 2].map(|week| {
            let mut actors: Vec<Actor> =
                (0..campaigns).map(|number| market.create(format!("w{week}-{number}"), plays)).collect();
            for _ in 0..WEEK_MS / market.step_ms {
                actors.iter_mut().for_each(|actor| market.serve(actor));
                market.advance();
            }
            actors
        });
        while !market.pending.is_empty() {
            market.advance();
        }
        market.book.check().unwrap();
        for (week, actors) in (1..).zip(weeks) {
            let counters = || actors.iter().map(|actor| market.book.campaign(actor.key).unwrap().counters);
            let [billed, late, unfunded] = counters()
                .fold([0, 0, 0], |[a, b, c], one| [a + one.billed, b + one.billed_late, c + one.unfunded])
                .map(|count| count as f64);
            let [delivered, late, unfunded] =
                [billed / (plays * campaigns) as f64, late / billed, unfunded / (billed + unfunded)];
            println!(
                "{plays} plays, week {week}: delivered {delivered:.4}, billed late {late:.4}, unfunded {unfunded:.4}"
            );
            assert!(delivered >= 0.99 && unfunded <= 0.003 && late > 0.04, "{plays} plays in week {week}");
        }
    }
}
