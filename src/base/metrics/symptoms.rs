//! Turns a node's own metrics into findings, so that the status names whatever a rule on those metrics would.

use std::collections::VecDeque;

use andante_api::v1::{ClaimStatus, OutcomeStatus, Remark};
use tokio::time::{Duration, Instant};
use tonic::Code;

use super::Metrics;
use crate::{
    finding::Kind,
    rpc::{Class, Method, Pool},
};

const MINUTE: Duration = Duration::from_secs(60);
/// A share must be too high in this many minutes in a row. An election or a restart is over sooner.
const LASTING_MINUTES: usize = 3;
/// Rare events are added up over this many minutes.
const KEPT_MINUTES: usize = 15;
/// A share of fewer events in a minute says nothing.
const EVENTS_MIN: u64 = 3;

const SCORES: [Method; 3] = [Method::BuildSlate, Method::GetScores, Method::FinishSlate];
const SERVING: [Method; 4] = [Method::BuildSlate, Method::GetScores, Method::FinishSlate, Method::Report];
/// The codes that are no mistake of the caller. Only a service's calls may not fail for lack of room.
const FAILURES: [Code; 5] = [Code::Unavailable, Code::DeadlineExceeded, Code::Unknown, Code::Internal, Code::DataLoss];

/// When events are too many.
#[derive(Clone, Copy)]
enum Limit {
    /// They are more than this share of another count, minute after minute.
    Share(f64, fn(&Metrics) -> u64),
    /// They are more than this number, minute after minute.
    EachMinute(u64),
    /// They are more than this number in the kept minutes.
    InAll(u64),
}

/// Something that a node counts, and that should be rare. `NODE` in the text stands for the node.
struct Symptom {
    events: fn(&Metrics) -> u64,
    limit: Limit,
    kind: Kind,
    text: &'static str,
}

fn calls(metrics: &Metrics, methods: &[Method]) -> u64 {
    methods.iter().map(|method| metrics.rpc.count(*method)).sum()
}

fn calls_with(metrics: &Metrics, methods: &[Method], codes: &[Code]) -> u64 {
    methods.iter().map(|method| metrics.rpc.count_with(*method, codes)).sum()
}

const SYMPTOMS: [Symptom; 18] = [
    Symptom {
        events: |it| calls_with(it, &SERVING, &FAILURES) + calls_with(it, &SERVING, &[Code::ResourceExhausted]),
        limit: Limit::Share(0.01, |it| calls(it, &SERVING)),
        kind: Kind::CallsFail,
        text: "more than 1 % of the slates and reports fail on NODE. Look for overload, a slow disk or a shard without a leader",
    },
    Symptom {
        events: |it| calls_with(it, &SCORES, &[Code::Cancelled]),
        limit: Limit::Share(0.05, |it| calls(it, &SCORES)),
        kind: Kind::CallsFail,
        text: "callers give up on more than 5 % of their slates on NODE. The node is slow, or their deadline is too short",
    },
    Symptom {
        events: |it| it.outcomes.sum([OutcomeStatus::Unavailable, OutcomeStatus::Unknown]),
        limit: Limit::Share(0.01, |it| it.outcomes.total()),
        kind: Kind::CallsFail,
        text: "NODE cannot process more than 1 % of its outcomes, so they must be reported again before their tokens expire",
    },
    Symptom {
        events: |it| {
            let others = Method::ALL.iter().filter(|method| !SERVING.contains(method));
            others.map(|method| it.rpc.count_with(*method, &FAILURES)).sum()
        },
        limit: Limit::EachMinute(0),
        kind: Kind::ServiceImpaired,
        text: "calls other than slates and reports keep failing on NODE",
    },
    Symptom {
        events: |it| calls_with(it, &SERVING, &[Code::InvalidArgument]),
        limit: Limit::Share(0.05, |it| calls(it, &SERVING)),
        kind: Kind::ServiceImpaired,
        text: "NODE refuses more than 5 % of its slates and reports as invalid. The callers' errors name the field",
    },
    Symptom {
        events: |it| {
            use OutcomeStatus::{ClosedUnknown, InvalidEvent, InvalidToken, RefusedClosed, UnknownCampaign};
            let refused = it.outcomes.sum([RefusedClosed, ClosedUnknown, InvalidToken, UnknownCampaign, InvalidEvent]);
            refused.saturating_sub(it.unfunded_plays.get())
        },
        limit: Limit::Share(0.01, |it| it.outcomes.total()),
        kind: Kind::ServiceImpaired,
        text: "NODE refuses more than 1 % of its outcomes, because they are invalid or too late. These plays never bill",
    },
    Symptom {
        events: |it| it.missing_shards.total(),
        limit: Limit::Share(0.01, |it| calls(it, &SCORES)),
        kind: Kind::ServiceImpaired,
        text: "the slates of NODE lack shards, so some campaigns are not promoted",
    },
    Symptom {
        events: |it| it.claims.sum([ClaimStatus::Unavailable]),
        limit: Limit::Share(0.05, |it| it.claims.total()),
        kind: Kind::ServiceImpaired,
        text: "more than 5 % of the winners on NODE get no token in time. Look for a slow disk or a short deadline",
    },
    Symptom {
        // A slate may wait for an allowance on purpose.
        events: |it| {
            it.rpc.duration(Method::GetScores).count_above(100_000)
                + it.rpc.duration(Method::BuildSlate).count_above(200_000)
                + it.rpc.duration(Method::FinishSlate).count_above(200_000)
        },
        limit: Limit::Share(0.01, |it| calls(it, &SCORES)),
        kind: Kind::ServiceImpaired,
        text: "more than 1 % of the slates are slow on NODE. Look for overload or a slow network between the nodes",
    },
    Symptom {
        events: |it| it.queue.count_above(50_000),
        limit: Limit::Share(0.1, |it| it.queue.count()),
        kind: Kind::ServiceImpaired,
        text: "NODE is overloaded, so its tasks wait for a CPU. Spread the clients over all nodes, or add CPUs or nodes",
    },
    Symptom {
        events: |it| it.tick_lag.count_above(1_000_000),
        limit: Limit::Share(0.01, |it| it.tick_lag.count()),
        kind: Kind::ServiceImpaired,
        text: "pacing reacts late on NODE. Look for overload or a slow disk",
    },
    Symptom {
        events: |it| {
            Pool::ALL.iter().filter(|pool| pool.class() == Class::Bulk).map(|pool| it.work.of(*pool).refused()).sum()
        },
        limit: Limit::EachMinute(0),
        kind: Kind::ServiceImpaired,
        text: "NODE keeps refusing reports of campaigns, imports or other bulk work, because it is too busy",
    },
    Symptom {
        events: |it| it.log_sync_micros.get(),
        limit: Limit::Share(50_000.0, |it| it.log_syncs.get()),
        kind: Kind::ServiceImpaired,
        text: "a disk sync takes more than 50 ms on NODE, which slows down all writes",
    },
    Symptom {
        events: |it| it.failed_handshakes.get(),
        limit: Limit::EachMinute(6),
        kind: Kind::ServiceImpaired,
        text: "TLS handshakes of clients keep failing on NODE. Check their certificate authority and their addresses",
    },
    Symptom {
        events: |it| it.dropped_log_lines.get(),
        limit: Limit::InAll(0),
        kind: Kind::ServiceImpaired,
        text: "NODE drops log lines, because the program that reads its standard error has stalled",
    },
    Symptom {
        events: |it| it.transport.failed_snapshots(),
        limit: Limit::InAll(3),
        kind: Kind::WorkFails,
        text: "snapshots to or from NODE keep failing. Check the disk space of both nodes, and the network between them",
    },
    Symptom {
        events: |it| it.cells_suspended.get(),
        limit: Limit::Share(0.01, |it| it.ticks.get()),
        kind: Kind::ServiceImpaired,
        text: "campaigns on NODE lose placements, because their actors keep answering late. Look for overload",
    },
    Symptom {
        events: |it| it.actor_restarts.get(),
        limit: Limit::InAll(5),
        kind: Kind::WorkFails,
        text: "campaign actors on NODE keep failing. Search its log for `campaign actor failed`",
    },
];

/// The events of each symptom since the node's start, and the count of which they are a share.
type Reading = [(u64, u64); SYMPTOMS.len()];

/// The readings of the latest minutes, the newest first.
#[derive(Default)]
pub struct Symptoms {
    readings: VecDeque<Reading>,
    read_at: Option<Instant>,
}

impl Symptoms {
    /// The findings about the node with this id. Call it every few seconds.
    pub fn sample(&mut self, metrics: &Metrics, node: u64) -> Vec<Remark> {
        if self.read_at.is_none_or(|at| at.elapsed() >= MINUTE) {
            self.read_at = Some(Instant::now());
            self.readings.push_front(SYMPTOMS.each_ref().map(|symptom| match symptom.limit {
                Limit::Share(_, all) => ((symptom.events)(metrics), all(metrics)),
                Limit::EachMinute(_) | Limit::InAll(_) => ((symptom.events)(metrics), 0),
            }));
            self.readings.truncate(KEPT_MINUTES + 1);
        }
        let present = SYMPTOMS.iter().enumerate().filter(|(at, symptom)| self.exceeds(*at, symptom.limit));
        let found = present.map(|(_, symptom)| (symptom.kind, symptom.text)).chain(levels(metrics));
        found.map(|(kind, text)| kind.remark(text.replace("NODE", &format!("node {node}")), "")).collect()
    }

    fn exceeds(&self, symptom: usize, limit: Limit) -> bool {
        let minutes = self.readings.iter().zip(self.readings.iter().skip(1)).map(|(later, earlier)| {
            let [(events, all), (earlier_events, earlier_all)] = [later[symptom], earlier[symptom]];
            (events.saturating_sub(earlier_events), all.saturating_sub(earlier_all))
        });
        let lasts = |is_high: &dyn Fn(u64, u64) -> bool| {
            minutes.clone().take_while(|(events, all)| is_high(*events, *all)).count() >= LASTING_MINUTES
        };
        match limit {
            Limit::Share(share, _) => lasts(&|events, all| events >= EVENTS_MIN && events as f64 > share * all as f64),
            Limit::EachMinute(most) => lasts(&|events, _| events > most),
            Limit::InAll(most) => minutes.clone().map(|(events, _)| events).sum::<u64>() > most,
        }
    }
}

/// The findings that need no past.
fn levels(metrics: &Metrics) -> impl Iterator<Item = (Kind, &'static str)> {
    let is_above = |used: i64, share: f64, limit: i64| limit > 0 && used as f64 > share * limit as f64;
    let levels = [
        (
            metrics.actors_quarantined.get() > 0,
            Kind::WorkFails,
            "NODE has quarantined a campaign whose actor failed too often. Search its log for `campaign quarantined`",
        ),
        (
            is_above(metrics.process_memory.get(), 0.75, metrics.memory_limit.get()),
            Kind::LimitNear,
            "NODE uses more than 75 % of its memory limit. From 85 % on, new campaigns are refused",
        ),
        (
            is_above(metrics.grpc_connections.get(), 0.8, metrics.grpc_connections_allowed.get()),
            Kind::LimitNear,
            "NODE uses more than 80 % of `max_connections`. Look for a service that opens a connection for each request",
        ),
    ];
    levels.into_iter().filter(|(holds, ..)| *holds).map(|(_, kind, text)| (kind, text))
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{MissingReason, OutcomeResult};
    use tokio::time::advance;

    use super::*;

    type Fault = fn(&Metrics);

    fn call(metrics: &Metrics, method: Method, code: Code, micros: u64) {
        metrics.rpc.begin(method).finish(code, micros);
    }

    fn outcome(metrics: &Metrics, status: OutcomeStatus) {
        metrics.outcome(&OutcomeResult { status: status.into(), ..OutcomeResult::default() });
    }

    /// Plays a minute with a hundred healthy events of each sort, and ten of `fault`. Returns the findings after it.
    async fn minute(symptoms: &mut Symptoms, metrics: &Metrics, fault: Fault) -> Vec<Remark> {
        for _ in 0..100 {
            call(metrics, Method::BuildSlate, Code::Ok, 1_000);
            outcome(metrics, OutcomeStatus::Billed);
            metrics.claim(ClaimStatus::Placed);
            metrics.log_syncs.inc();
        }
        (0..10).for_each(|_| fault(metrics));
        metrics.queue.observe_micros(100);
        advance(MINUTE).await;
        symptoms.sample(metrics, 7)
    }

    #[tokio::test(start_paused = true)]
    async fn each_lasting_symptom_is_named_after_three_minutes_until_it_ends() {
        let faults: [(Fault, &str); 14] = [
            (|it| call(it, Method::Report, Code::ResourceExhausted, 1), "reports fail on node 7"),
            (|it| drop(it.rpc.begin(Method::FinishSlate)), "give up"),
            (|it| outcome(it, OutcomeStatus::Unknown), "cannot process"),
            (|it| call(it, Method::GetReport, Code::Internal, 1), "calls other than"),
            (|it| call(it, Method::GetScores, Code::InvalidArgument, 1), "as invalid"),
            (|it| outcome(it, OutcomeStatus::RefusedClosed), "never bill"),
            (|it| it.missing_shard(MissingReason::Deadline), "lack shards"),
            (|it| it.claim(ClaimStatus::Unavailable), "no token in time"),
            (|it| call(it, Method::GetScores, Code::Ok, 100_001), "are slow"),
            (|it| it.queue.observe_micros(60_000), "overloaded"),
            (|it| it.tick_lag.observe_micros(2_000_000), "reacts late"),
            (|it| _ = it.cells_suspended.inc(), "answering late"),
            (|it| _ = it.log_sync_micros.inc_by(600_000), "disk sync"),
            (|it| _ = it.failed_handshakes.inc(), "handshakes"),
        ];
        for (fault, named) in faults {
            let metrics = Metrics::new();
            let mut symptoms = Symptoms::default();
            symptoms.sample(&metrics, 7);
            for _ in 1..LASTING_MINUTES {
                assert_eq!(minute(&mut symptoms, &metrics, fault).await, [], "{named}");
            }
            let found = minute(&mut symptoms, &metrics, fault).await;
            assert!(found.len() == 1 && found[0].text.contains(named), "{named}: {found:?}");
            assert_eq!(minute(&mut symptoms, &metrics, |_| {}).await, [], "{named}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rare_events_are_named_for_a_quarter_of_an_hour_and_levels_at_once() {
        let metrics = Metrics::new();
        let mut symptoms = Symptoms::default();
        symptoms.sample(&metrics, 7);
        assert_eq!(minute(&mut symptoms, &metrics, |it| _ = it.actor_restarts.inc()).await.len(), 1);
        for later in 1..=KEPT_MINUTES {
            assert_eq!(minute(&mut symptoms, &metrics, |_| {}).await.len(), usize::from(later < KEPT_MINUTES));
        }
        metrics.memory_limit.set(100);
        metrics.process_memory.set(76);
        assert_eq!(symptoms.sample(&metrics, 7)[0].kind, "limit_near");
    }
}
