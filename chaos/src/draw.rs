//! Draws a plan from a seed.

use andante_base::settings::Settings;

use crate::{
    dice::Dice,
    faults::{self, Fault, Shape},
    plan::{Accounting, DISASTER, Disaster, Injection, Load, Plan, UPGRADE, Upgrade},
};

/// Kinds of faults in one plan: a few at a time find more than all at once.
const KINDS: std::ops::RangeInclusive<u64> = 4..=7;
/// Mean pause between two faults, milliseconds.
const PAUSES_MS: &[u64] = &[800, 2_000, 2_000, 4_000, 6_000];
/// Shares of the slates for which a ranker makes a proposal. Every plan has some.
const PROPOSALS: &[f64] = &[0.2, 0.3, 0.3, 0.6];
/// Mean pause between two visits of returning listeners, of all clients together.
const RETURNING_PAUSE_MS: u64 = 200;
/// One plan in this many has a mistake of an operator.
const MISTAKES_ONE_IN: u64 = 3;
/// One plan in this many has an occasional fault.
const OCCASIONAL_ONE_IN: u64 = 4;
/// Of the plans that can have a lasting fault, one in this many has one.
const LASTING_ONE_IN: u64 = 2;
/// One plan in this many has the settings of an older cluster, and as many begin at the previous feature level.
const OLDER_ONE_IN: u64 = 5;
/// The accountant's visits in a drawn plan. One of them has a disaster.
const VISITS: u64 = 3;
/// The faults that may come during those visits.
const OF_ACCOUNTING: &[&str] = &["crash", "partition", "one-way-partition", "power-loss", "sync-error", "slow-disk"];
/// Time before a mistake or a lasting fault in which no other fault is left: the cluster has recovered by then.
const CALM_MS: u64 = 12_000;
/// Of the plans that end with nothing else, one in this many ends with a disaster.
const DISASTER_ONE_IN: u64 = 2;
/// After this time without a fault, a restore may lack only its ten seconds.
const CALM_BEFORE_DISASTER_MS: u64 = 16_000;
/// Many plans with a disaster keep a log of this length. With a short one, the backup service often misses entries, so it makes
/// one backup after the other and little is replayed.
const LONG_LOG_ENTRIES: u64 = 2_000;
/// The outages that are skipped before a restore. Within the longer ones, allowances expire and flights end.
const OUTAGES_MS: &[u64] = &[0, 0, 0, 90_000, 6 * 3_600_000];
/// Faults by which the latest data of nodes is lost.
const LOSE_DISKS: &[&str] = &["disk-lost", "old-copy", "lost-volume", "majority-lost"];
/// Faults that a plan with a mistake does not have: no further disk may be lost, and the operator has to know the time.
const NOT_WITH_MISTAKES: &[&str] = &["disk-lost", "clock-jump", "clock-drift"];

impl Plan {
    /// The plan of a seed.
    pub fn draw(seed: u64) -> Self {
        let dice = Dice::new(seed, "plan");
        let nodes = *dice.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7]);
        // Many shards cost much, and show little that a few don't.
        let shards = if dice.one_in(20) { 16 } else { *dice.pick(&[1, 2, 3, 4, 4, 6, 8]) };
        let recommended = !Dice::new(seed, "set-up").one_in(OLDER_ONE_IN);
        let load = Load { recommended, proposals: *Dice::new(seed, "proposals").pick(PROPOSALS), ..load(&dice) };
        let hosts = nodes + load.clients;
        let skewed = dice.one_in(3);
        let mut plan = Self {
            seed,
            nodes,
            serve_only: recommended && !Dice::new(seed, "serve-only").one_in(3),
            shards,
            settings: settings(&dice, load.hold_ms),
            latency_ms: *dice.pick(&[(0, 2), (1, 5), (1, 10), (2, 40)]),
            sync_micros: *dice.pick(&[(0, 0), (1_000, 2_000), (1_000, 8_000), (2_000, 30_000)]),
            blocking_micros: *dice.pick(&[(0, 0), (100, 1_000), (1_000, 10_000)]),
            queue_capacity: *Dice::new(seed, "queues").pick(&[0, 0, 0, 16, 4, 2]),
            skews_ms: vec![0; hosts as usize],
            load,
            faults_ms: dice.within(60_000..=75_000),
            beyond: dice.one_in(20),
            ..Self::default()
        };
        if skewed {
            let most = (plan.settings.skew_margin_ms / 5) as i64;
            plan.skews_ms.iter_mut().for_each(|skew| *skew = dice.within(0..=2 * most as u64) as i64 - most);
        }
        let mistake = mistake(&plan);
        plan.schedule = schedule(&plan, &Dice::new(seed, "schedule"), mistake.is_some());
        plan.load = with_late_plays(&plan, &Dice::new(seed, "accounting"));
        let is_mistake = |name: &str| mistake.as_ref().is_some_and(|(fault, _)| fault.name() == name);
        let loses_disk = LOSE_DISKS.iter().any(|name| plan.has(name) || is_mistake(name));
        // Without them shards stay where they are, and faults hit the same replicas again and again. Mistakes in small
        // clusters need all nodes as they are.
        let is_free = mistake.is_none() || plan.nodes > 3;
        plan.load.operations = !Dice::new(seed, "operations").one_in(4) && is_free;
        // A cluster that shrinks to two nodes does not survive that a disk is lost.
        let may_shrink = !loses_disk || plan.nodes > 4;
        plan.load.forgets_nodes = Dice::new(seed, "forgets nodes").one_in(2) && may_shrink;
        plan.load.balances = Dice::new(seed, "balances").one_in(2);
        // Faults last up to twenty seconds: some nodes come back in time, others don't.
        let heals: &[u64] = &[5_000, 10_000, 0, 300_000];
        // Shards on their way to a node that is gone for good wait as long: operations there have no time for that.
        let heals = if loses_disk && plan.load.operations { &heals[..2] } else { heals };
        plan.settings.heal_after_ms = *Dice::new(seed, "heal").pick(heals);
        let dice = Dice::new(seed, "faults of operations");
        if plan.load.operations && dice.one_in(2) {
            plan.schedule.extend(inject(&plan, &dice, faults::OF_OPERATIONS));
        }
        plan.schedule.extend(occasional(&plan));
        if plan.serve_only {
            plan.schedule.extend(at_any_time(&plan, &Dice::new(seed, "autoscaler"), faults::OF_SERVE_ONLY));
        }
        add_upgrade(&mut plan);
        plan.schedule.sort_by_key(|injection| injection.at_ms);
        // Every node must take part in a restore. A node that has lost its disk never does again, until an operation
        // removes it.
        plan.load.restores = !loses_disk && Dice::new(seed, "restores").one_in(4);
        if let Some((fault, shape)) = mistake.or_else(|| lasting(&plan).filter(|_| !loses_disk)) {
            plan.faults_ms += CALM_MS + shape.for_ms;
            plan.schedule.push(last(fault, shape, plan.faults_ms));
        } else {
            plan.accounting = accounting(&plan);
            add_disaster(&mut plan);
        }
        let knows_the_month = !plan.has_wrong_clocks() && !plan.may_lose_data();
        plan.load.opt_ins = knows_the_month && Dice::new(seed, "selections").one_in(4);
        plan
    }

    /// A short plan of a seed with only one fault, usually a mistake. Returns `None` if there is no such fault.
    pub fn with_only(seed: u64, name: &str) -> Option<Self> {
        if name == DISASTER {
            return Some(Self::with_disaster(seed));
        }
        let fault = faults::by_name(name)?;
        let mut plan = Self::draw(seed);
        let dice = Dice::new(seed, "mistake");
        let hold_ms = 10_000;
        plan.load =
            Load { hold_ms, operations: false, forgets_nodes: false, restores: false, opt_ins: false, ..plan.load };
        plan.accounting = Accounting::default();
        plan.disaster = None;
        plan.upgrade = (name == UPGRADE).then_some(Upgrade::Rolling);
        plan.serve_only |= name == faults::OF_SERVE_ONLY.name();
        // The largest cluster that can have each of them, and the one of two nodes.
        let shape = [3, 2].into_iter().find_map(|nodes| {
            plan.nodes = nodes;
            fault.draw(&plan, &dice)
        })?;
        plan.settings.allowance_life_max_ms = hold_ms;
        (plan.shards, plan.queue_capacity, plan.beyond) = (plan.shards.min(4), 0, false);
        plan.skews_ms = vec![0; (plan.nodes + plan.load.clients) as usize];
        plan.faults_ms = CALM_MS + shape.for_ms;
        plan.schedule = vec![last(fault, shape, plan.faults_ms)];
        Some(plan)
    }

    /// A short plan of a seed with a light load and a disaster. In some of them, one other fault comes before the loss.
    fn with_disaster(seed: u64) -> Self {
        let mut plan = Self::with_only(seed, "crash").expect("a cluster of three nodes can have a crash");
        let dice = Dice::new(seed, "short disaster");
        plan.nodes = *dice.pick(&[3, 4]);
        plan.faults_ms = dice.within(16_000..=45_000);
        plan.settings.close_grace_ms = 5_000;
        plan.settings.snapshot_every_entries = *dice.pick(&[100, 400, LONG_LOG_ENTRIES, LONG_LOG_ENTRIES]);
        plan.load.clients = 2;
        plan.load.campaigns = plan.load.campaigns.min(8);
        plan.load.pause_ms = 200;
        plan.load.returning_pause_ms = 0;
        plan.load.catches_up = false;
        plan.skews_ms = vec![0; (plan.nodes + plan.load.clients) as usize];
        plan.schedule.clear();
        if dice.one_in(3) {
            let name = dice.pick(&["crash", "partition", "power-loss"]);
            let fault = faults::by_name(name).expect("the fault exists");
            let drawn = fault.draw(&plan, &dice).filter(|shape| shape.for_ms < plan.faults_ms);
            if let Some(Shape { for_ms, on, amount }) = drawn {
                let at_ms = dice.within(0..=plan.faults_ms - for_ms);
                plan.schedule.push(Injection { fault: fault.name().to_owned(), at_ms, for_ms, on, amount });
            }
        }
        plan.disaster = Some(disaster(&plan, &dice));
        plan
    }
}

/// Some plans end with a disaster. The archive needs the newest feature level, and the ledger must know the time and all plays.
fn add_disaster(plan: &mut Plan) {
    let dice = Dice::new(plan.seed, "disaster");
    if plan.beyond || plan.upgrade.is_some() || plan.accounting.visits > 0 || !dice.one_in(DISASTER_ONE_IN) {
        return;
    }
    plan.schedule.retain(|injection| !injection.fault.starts_with("clock-"));
    plan.load.restores = false;
    if dice.one_in(2) {
        plan.settings.snapshot_every_entries = LONG_LOG_ENTRIES;
    }
    if dice.one_in(2) {
        plan.faults_ms += CALM_BEFORE_DISASTER_MS;
    }
    plan.disaster = Some(disaster(plan, &dice));
}

fn disaster(plan: &Plan, dice: &Dice) -> Disaster {
    Disaster {
        shards: if dice.one_in(3) { plan.shards } else { *dice.pick(&[1, 2, 3, 5]) },
        outage_ms: *dice.pick(OUTAGES_MS),
        service_dead_ms: if dice.one_in(4) { dice.within(1..=plan.faults_ms / 2) } else { 0 },
        service_hangs_ms: if dice.one_in(4) { dice.within(1..=plan.faults_ms) } else { 0 },
        tears_file: dice.one_in(3),
        read_spread_ms: *dice.pick(&[0, 600]),
        rearranges: plan.nodes > 3 && !plan.load.operations,
        resumes_first: dice.one_in(3),
    }
}

/// In some plans, a lasting fault. Its checks need a cluster that keeps its nodes.
fn lasting(plan: &Plan) -> Option<(&'static dyn Fault, Shape)> {
    let dice = Dice::new(plan.seed, "lasting fault");
    let is_whole = !(plan.beyond || plan.load.operations && plan.load.forgets_nodes);
    let fault = *dice.pick(faults::LASTING);
    let drawn = fault.draw(plan, &dice)?;
    (is_whole && dice.one_in(LASTING_ONE_IN)).then_some((fault, drawn))
}

/// In some plans, one or two occasional faults at random times.
fn occasional(plan: &Plan) -> Vec<Injection> {
    let dice = Dice::new(plan.seed, "occasional faults");
    let count = if dice.one_in(OCCASIONAL_ONE_IN) { dice.within(1..=2) } else { 0 };
    (0..count).filter_map(|_| at_any_time(plan, &dice, *dice.pick(faults::OCCASIONAL))).collect()
}

fn at_any_time(plan: &Plan, dice: &Dice, fault: &dyn Fault) -> Option<Injection> {
    let Shape { for_ms, on, amount } = fault.draw(plan, dice)?;
    let at_ms = dice.within(0..=plan.faults_ms - for_ms);
    Some(Injection { fault: fault.name().to_owned(), at_ms, for_ms, on, amount })
}

/// Some plans upgrade the nodes one after the other. If the upgrade is held at the old feature level, the first
/// upgraded node is also rolled back once.
fn add_upgrade(plan: &mut Plan) {
    let dice = Dice::new(plan.seed, "upgrade");
    if !dice.one_in(OLDER_ONE_IN) {
        return;
    }
    plan.upgrade = Some(*dice.pick(&[Upgrade::Rolling, Upgrade::Held]));
    let order = dice.several(&Vec::from_iter(0..plan.nodes), plan.nodes as usize);
    let mut steps: Vec<(u32, i64)> = Vec::new();
    if plan.upgrade == Some(Upgrade::Held) {
        steps.extend([(order[0], 0), (order[0], 1)]);
    }
    steps.extend(order.iter().map(|node| (*node, 0)));
    // The level can then rise while faults still come.
    let pause_ms = plan.faults_ms * 2 / 3 / steps.len() as u64;
    for (number, (node, amount)) in (1..).zip(steps) {
        let at_ms = number * pause_ms;
        plan.schedule.push(Injection {
            fault: UPGRADE.to_owned(),
            at_ms,
            for_ms: pause_ms / 2,
            on: vec![node],
            amount,
        });
    }
}

/// Half of the plans with several nodes and no more than they can survive have an accountant.
fn accounting(plan: &Plan) -> Accounting {
    let dice = Dice::new(plan.seed, "accountant");
    if plan.nodes < 3 || plan.beyond || dice.one_in(2) {
        return Accounting::default();
    }
    Accounting { visits: VISITS, faults: dice.several(OF_ACCOUNTING, 3).into_iter().map(str::to_owned).collect() }
}

/// A mistake of an operator, in some plans; one that their clusters can have.
fn mistake(plan: &Plan) -> Option<(&'static dyn Fault, Shape)> {
    let dice = Dice::new(plan.seed, "mistake");
    if plan.beyond || !dice.one_in(MISTAKES_ONE_IN) {
        return None;
    }
    let mistakes = dice.several(faults::MISTAKES, faults::MISTAKES.len());
    mistakes.into_iter().find_map(|fault| Some((fault, fault.draw(plan, &dice)?)))
}

/// A fault that ends together with the time for faults.
fn last(fault: &dyn Fault, shape: Shape, faults_ms: u64) -> Injection {
    let Shape { for_ms, on, amount } = shape;
    Injection { fault: fault.name().to_owned(), at_ms: faults_ms - for_ms, for_ms, on, amount }
}

fn settings(dice: &Dice, hold_ms: u64) -> Settings {
    // Stranded money is to be back within simulated minutes.
    let allowance_life_max_ms = hold_ms;
    let retry_window_ms = *dice.pick(&[20_000, 60_000, 600_000]);
    Settings {
        tick_ms: *dice.pick(&[50, 100, 100, 200]),
        skew_margin_ms: *dice.pick(&[2_000, 5_000]),
        close_grace_ms: *dice.pick(&[5_000, 10_000, 30_000]),
        retry_window_ms,
        allowance_life_max_ms,
        // Small, so that followers that were away need a snapshot.
        snapshot_every_entries: *dice.pick(&[20, 100, 400, 2_000]),
        max_restarts: dice.within(2..=5) as u32,
        restart_window_ms: *dice.pick(&[5_000, 20_000]),
        purge_after_ms: *dice.pick(&[60_000, 3_600_000]),
        max_scores_in_flight: *dice.pick(&[8, 64, 1_024]),
        max_events_in_flight: *dice.pick(&[1_000, 65_536]),
        ..Settings::default()
    }
}

fn load(dice: &Dice) -> Load {
    let clients = dice.within(2..=4);
    let placements_per_slate = dice.within(1..=4);
    Load {
        clients: clients as u32,
        campaigns: dice.within(6..=24) as u32,
        // Short, so that stranded money is back within minutes; seldom longer.
        hold_ms: if dice.one_in(50) { 60_000 } else { dice.within(10_000..=30_000) },
        // Of all clients together, one request in 10 to 20 ms, or fewer that place more: most runs bill some thousand
        // tokens, and requests are what a run costs.
        pause_ms: clients * dice.within(10..=20) * (1 + placements_per_slate) / 2,
        returning_pause_ms: clients * RETURNING_PAUSE_MS,
        catches_up: true,
        placements_per_slate: placements_per_slate as u32,
        // The pace is that of a flight of ten minutes.
        deliveries: *dice.pick(&[10_000, 40_000, 200_000]),
        hot: *dice.pick(&[0.0, 0.1, 0.6]),
        duplicated: *dice.pick(&[0.0, 0.05, 0.3]),
        not_used: *dice.pick(&[0.0, 0.05, 0.2]),
        late: *dice.pick(&[0.0, 0.05, 0.2, 0.5]),
        lost: *dice.pick(&[0.0, 0.05, 0.2]),
        edit_pause_ms: dice.within(200..=2_000),
        ..Load::default()
    }
}

/// The plan's load with late windows, reversals and readers of the feed.
fn with_late_plays(plan: &Plan, dice: &Dice) -> Load {
    Load {
        // An allowance moves to the archive after the retry window. Most windows outlast that and end within the run.
        late_window_ms: (plan.settings.retry_window_ms + 25_000).min(80_000),
        offline: *dice.pick(&[0.1, 0.2]),
        reversed: *dice.pick(&[0.02, 0.05]),
        // A book without readers keeps no rows, so some plans have none.
        feed_limit_bytes: *dice.pick(&[0, 16 << 10, 16 << 10, 32 << 10]),
        ..plan.load.clone()
    }
}

/// A few kinds of faults, each of which comes at least once.
fn schedule(plan: &Plan, dice: &Dice, has_mistake: bool) -> Vec<Injection> {
    let mut possible = faults::ALL.to_vec();
    possible.retain(|fault| !(has_mistake && NOT_WITH_MISTAKES.contains(&fault.name())));
    let mut kinds = dice.several(&possible, dice.within(KINDS) as usize);
    // Where more may be lost than shards survive, it is.
    kinds.extend(faults::by_name("disk-lost").filter(|_| plan.beyond));
    let mut schedule = inject(plan, dice, &kinds);
    for fault in kinds {
        if schedule.iter().all(|injection| injection.fault != fault.name()) {
            schedule.extend(at_any_time(plan, dice, fault));
        }
    }
    schedule
}

/// Faults until the time for them is over: each may overlap the others, and there are quiet times.
fn inject(plan: &Plan, dice: &Dice, kinds: &[&dyn Fault]) -> Vec<Injection> {
    let weights: u64 = kinds.iter().map(|fault| fault.weight()).sum();
    let mean_ms = *dice.pick(PAUSES_MS);
    let mut schedule = Vec::new();
    let mut at_ms = 0;
    loop {
        at_ms += if dice.one_in(12) { 10_000 } else { dice.within(mean_ms / 4..=mean_ms * 7 / 4) };
        if at_ms >= plan.faults_ms {
            return schedule;
        }
        let mut ticket = dice.within(1..=weights);
        let drawn = kinds.iter().find(|fault| {
            let here = ticket <= fault.weight();
            ticket = ticket.saturating_sub(fault.weight());
            here
        });
        if let Some(fault) = drawn
            && let Some(shape) = fault.draw(plan, dice)
        {
            let for_ms = shape.for_ms.min(plan.faults_ms - at_ms);
            let fault = fault.name().to_owned();
            schedule.push(Injection { fault, at_ms, for_ms, on: shape.on, amount: shape.amount });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use andante_cluster::placement::REPLICATION;

    use super::*;

    #[test]
    fn every_seed_draws_a_valid_plan_and_the_same_one_again() {
        for seed in 0..300 {
            let plan = Plan::draw(seed);
            plan.settings.validate().expect("valid settings");
            assert_eq!(plan, Plan::draw(seed));
            assert_eq!(plan.skews_ms.len() as u32, plan.nodes + plan.load.clients);
            for injection in &plan.schedule {
                assert!(faults::by_name(&injection.fault).is_some(), "{injection:?}");
                assert!(injection.at_ms + injection.for_ms <= plan.faults_ms, "{injection:?}");
                assert!(injection.on.iter().all(|host| *host < plan.hosts()), "{injection:?}");
            }
        }
    }

    #[test]
    fn mistakes_come_last_and_every_one_can_be_played_alone() {
        let mut seen = BTreeSet::new();
        for plan in (0..1_000).map(Plan::draw) {
            let is_mistake = |injection: &&Injection| faults::MISTAKES.iter().any(|f| f.name() == injection.fault);
            let Some(mistake) = plan.schedule.iter().find(is_mistake) else { continue };
            seen.insert(mistake.fault.clone());
            assert_eq!(mistake.at_ms + mistake.for_ms, plan.faults_ms);
            assert!(mistake.at_ms >= crate::report::FAULTS_MS_MIN + CALM_MS, "the other faults keep their time");
            let mut others = plan.schedule.iter().filter(|other| *other != mistake);
            assert!(others.all(|other| other.at_ms + other.for_ms + CALM_MS <= mistake.at_ms), "{plan:?}");
        }
        assert_eq!(seen.len(), faults::MISTAKES.len(), "{seen:?}");
        for fault in faults::MISTAKES.iter().chain(faults::LASTING) {
            let plan = Plan::with_only(7, fault.name()).expect("a plan");
            plan.settings.validate().expect("valid settings");
            assert_eq!((plan.schedule.len(), &*plan.schedule[0].fault), (1, fault.name()));
        }
        assert_eq!(Plan::with_only(7, "no-such-fault"), None);
    }

    #[test]
    fn most_plans_have_the_default_limits_and_a_fifth_are_upgraded() {
        let plans: Vec<Plan> = (0..2_000).map(Plan::draw).collect();
        let percent = |has: fn(&Plan) -> bool| plans.iter().filter(|plan| has(plan)).count() / 20;
        assert!((75..85).contains(&percent(|plan| plan.load.recommended)));
        assert!((50..60).contains(&percent(|plan| plan.serve_only)));
        let lacks_replicas = |plan: &Plan| plan.serve_only || plan.nodes as usize > REPLICATION;
        assert!((70..80).contains(&percent(lacks_replicas)));
        assert!((17..23).contains(&percent(|plan| plan.upgrade.is_some())));
        assert!((15..25).contains(&percent(|plan| plan.accounting.visits > 0)));
        assert!((7..20).contains(&percent(|plan| plan.disaster.is_some())));
    }

    #[test]
    fn the_checked_in_plans_are_valid() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("plans");
        let entries =
            [folder.join("large"), folder].into_iter().flat_map(|folder| std::fs::read_dir(folder).expect("plans"));
        let files: Vec<_> = entries.map(|entry| entry.expect("listed").path()).filter(|path| path.is_file()).collect();
        assert!(!files.is_empty());
        for file in files {
            let plan = Plan::read(&file).expect("a plan");
            plan.settings.validate().expect("valid settings");
            assert!(plan.schedule.is_sorted_by_key(|injection| injection.at_ms), "{file:?}");
            for injection in &plan.schedule {
                assert!(faults::by_name(&injection.fault).is_some(), "{file:?}: {injection:?}");
                assert!(injection.at_ms + injection.for_ms <= plan.faults_ms, "{file:?}: {injection:?}");
            }
            assert!(!plan.expects.is_empty(), "{file:?} must name the situation that it is for");
            for situation in &plan.expects {
                assert!(crate::markers::ALL.iter().any(|(name, _)| name == situation), "{file:?}: {situation}");
            }
        }
    }

    #[test]
    fn a_plan_survives_being_written_down() {
        let plan = Plan::draw(7);
        let text = serde_json::to_string(&plan).expect("writes");
        assert_eq!(serde_json::from_str::<Plan>(&text).expect("reads"), plan);
    }
}
