//! Judges a run by what its clients saw.

use std::time::Duration;

use andante_tools::verify::{Findings, workload::Play};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    load::Played,
    schedule::{Fault, Kind, Layout},
};

/// The default skew margin in seconds. A token is billable until its expiry only while the clocks agree this closely.
const SKEW_MARGIN_S: i64 = 5;

/// A time in which the faults did not change.
#[derive(Debug, Clone)]
pub(super) struct Period {
    pub(super) begun: Instant,
    pub(super) ended: Instant,
    /// Empty between two episodes.
    pub(super) faults: Vec<Fault>,
    /// The packets that the faults dropped, if they are faults of the network.
    pub(super) dropped_packets: Option<u64>,
    /// When a node was killed during a slow fault.
    pub(super) killed: Option<Instant>,
}

/// What the clients saw in one period.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Seen {
    /// The period's beginning, in seconds since the load began.
    pub from_s: f64,
    /// The period's end.
    pub to_s: f64,
    /// The kinds of its faults.
    pub kinds: Vec<Kind>,
    /// The faults in words.
    pub faults: String,
    /// The packets that the faults dropped, if they are faults of the network.
    pub dropped_packets: Option<u64>,
    /// The requests that began in the period.
    pub requests: usize,
    /// Of these, the requests that failed, lacked a shard or got no placement.
    pub failed: usize,
    /// When the last of these began, in seconds since the period's beginning.
    pub last_failure_s: Option<f64>,
    /// The requests that had to succeed, because they began after the cluster's time to react.
    pub judged: usize,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// The run's seed.
    pub seed: u64,
    /// The cluster's size.
    pub layout: Layout,
    /// What the load has played.
    pub played: Played,
    /// The promises that were broken, in words. The run has held if there are none.
    pub broken: Vec<String>,
    /// The kinds of faults that were left out, in words.
    pub left_out: Vec<String>,
    /// The billings that were acknowledged.
    pub billed: u64,
    /// The shard moves that succeeded.
    pub moves: u64,
    /// The leadership transfers that succeeded.
    pub transfers: u64,
    /// The result of the disaster in words, if the run had one that held.
    pub disaster: Option<String>,
    /// The periods with and without faults.
    pub periods: Vec<Seen>,
}

/// Why a request counts as failed, if it does.
pub(super) fn failure(play: &Play) -> Option<&str> {
    play.failure.as_deref().or(play.empty.then_some("the request got no placement"))
}

/// Whether a request may fail although the cluster has had its time to react.
fn is_excused(period: &Period, play: &Play) -> bool {
    let has_score = play.score_latency.is_some();
    period.faults.iter().any(|fault| match fault.kind {
        // With such a clock, a node may refuse placements and tokens as expired. Scores must still be complete.
        Kind::Clock => has_score && fault.amount.abs() > SKEW_MARGIN_S,
        // Allowances and reports may wait for the disk, but scores come from memory. After the kill, an election may need
        // the slow disk, and a shard without a leader is missing in scores. The run then checks progress instead.
        Kind::SlowDisk => has_score || period.killed.is_some_and(|killed| play.ended >= killed),
        // If all disks are slow, each of the operator's transfers is such an election. A slow link delays the reply itself.
        Kind::SlowDisks | Kind::SlowLink | Kind::SlowLinks => true,
        // A node refuses slates, and its clients skip them. The plays of the other slates must still bill.
        Kind::Overload => play.failure.as_ref().is_none_or(|why| why.contains("overloaded")),
        _ => false,
    })
}

/// Describes a period, and adds a sentence to `broken` if the cluster did not serve once `settle` had passed.
pub(super) fn judge(
    period: &Period,
    plays: &[Play],
    zero: Instant,
    settle: Duration,
    broken: &mut Vec<String>,
) -> Seen {
    let words: Vec<String> = period.faults.iter().map(ToString::to_string).collect();
    let faults = if words.is_empty() { "no fault".to_owned() } else { words.join(", and ") };

    let inside: Vec<&Play> = plays.iter().filter(|play| (period.begun..period.ended).contains(&play.begun)).collect();
    let failed: Vec<&Play> = inside.iter().copied().filter(|play| failure(play).is_some()).collect();
    // A request that is in flight when the next period begins may fail because of that period's faults.
    let is_judged = |play: &&&Play| play.begun >= period.begun + settle && play.ended < period.ended;
    let judged = inside.iter().filter(is_judged).count();
    let late: Vec<&&Play> = failed.iter().filter(is_judged).filter(|play| !is_excused(period, play)).collect();
    let from_s = (period.begun - zero).as_secs_f64();
    if let Some(first) = late.first() {
        let after = (first.begun - period.begun).as_secs_f64();
        let why = failure(first).unwrap_or_default();
        let count = late.len();
        broken.push(format!(
            "availability: {count} of {judged} requests failed {after:.1} s or more into the period from {from_s:.0} s \
             ({faults}). The first: {why}"
        ));
    } else if judged == 0 && !period.faults.is_empty() {
        broken.push(format!("availability: no request was answered in the period from {from_s:.0} s ({faults})"));
    }
    Seen {
        from_s,
        to_s: (period.ended - zero).as_secs_f64(),
        kinds: period.faults.iter().map(|fault| fault.kind).collect(),
        faults,
        dropped_packets: period.dropped_packets,
        requests: inside.len(),
        failed: failed.len(),
        last_failure_s: failed.iter().map(|play| (play.begun - period.begun).as_secs_f64()).reduce(f64::max),
        judged,
    }
}

/// The broken promises about money, in words.
pub(super) fn money(findings: &Findings) -> Vec<String> {
    if findings.clean() {
        return Vec::new();
    }
    let Findings { lost_outcomes, double_billed, overspend_micros, wrong_answers, notes } = findings;
    let counts = format!(
        "{lost_outcomes} outcomes lost, {double_billed} billed twice, {overspend_micros} micros overspent, \
         {wrong_answers} wrong answers"
    );
    std::iter::once(&counts).chain(notes).map(|text| format!("money: {text}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTLE: Duration = Duration::from_secs(10);

    /// Judges a fault of 20 seconds, with one good request and one that `spoil` changes. During a slow fault, a node
    /// is killed after 16 seconds.
    fn broken(kind: Kind, (begun_s, ended_s): (u64, u64), spoil: fn(&mut Play)) -> Vec<String> {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let play = |begun, ended| {
            let score_latency = Some(Duration::ZERO);
            Play { begun: at(begun), ended: at(ended), score_latency, billed: 1, empty: false, failure: None }
        };
        let mut plays = [play(15, 15), play(begun_s, ended_s)];
        spoil(&mut plays[1]);
        let faults = vec![Fault { kind, node: 0, other: 1, amount: 60 }];
        let killed = kind.is_slow().then(|| at(16));
        let period = Period { begun: zero, ended: at(20), faults, dropped_packets: None, killed };
        let mut broken = Vec::new();
        judge(&period, &plays, zero, SETTLE, &mut broken);
        broken
    }

    #[test]
    fn a_request_must_succeed_once_the_cluster_has_had_its_time_to_react() {
        let fail = |play: &mut Play| (play.failure, play.score_latency) = (Some("refused".into()), None);
        assert!(broken(Kind::Link, (9, 12), fail).is_empty());
        assert!(broken(Kind::Link, (19, 21), fail).is_empty());
        assert!(broken(Kind::Link, (10, 11), |_| {}).is_empty());
        assert!(broken(Kind::Link, (10, 11), fail)[0].contains("1 of 2 requests failed 10.0 s"));
        assert!(broken(Kind::Link, (10, 11), |play| play.empty = true)[0].ends_with("got no placement"));
        assert!(broken(Kind::Clock, (10, 11), |play| play.empty = true).is_empty());
        assert!(broken(Kind::Clock, (10, 11), fail)[0].ends_with("refused"));
    }

    #[test]
    fn scores_must_survive_one_slow_disk_until_another_node_is_killed() {
        let fail_score = |play: &mut Play| {
            play.failure = Some("no score".into());
            play.score_latency = None;
        };
        assert_eq!(broken(Kind::SlowDisk, (10, 11), fail_score).len(), 1);
        assert!(broken(Kind::SlowDisk, (9, 11), fail_score).is_empty());
        assert!(broken(Kind::SlowDisk, (15, 17), fail_score).is_empty());
        assert!(broken(Kind::SlowDisk, (17, 18), fail_score).is_empty());
        assert!(broken(Kind::SlowDisk, (10, 11), |play| play.failure = Some("a late report".into())).is_empty());
        assert!(broken(Kind::SlowDisk, (10, 11), |play| play.empty = true).is_empty());
        for kind in [Kind::SlowDisks, Kind::SlowLink, Kind::SlowLinks] {
            assert!(broken(kind, (10, 11), fail_score).is_empty());
        }
    }

    #[test]
    fn an_overload_excuses_a_refused_slate_but_no_failed_report() {
        assert!(
            broken(Kind::Overload, (10, 11), |play| play.failure = Some("slate: it is overloaded".into())).is_empty()
        );
        assert_eq!(broken(Kind::Overload, (10, 11), |play| play.failure = Some("a late report".into())).len(), 1);
    }

    #[test]
    fn a_fault_in_which_every_request_hangs_breaks_the_promise() {
        let begun = Instant::now();
        let mut broken = Vec::new();
        let faults = vec![Fault { kind: Kind::Freeze, node: 0, other: 1, amount: 0 }];
        judge(
            &Period { begun, ended: begun + 2 * SETTLE, faults, dropped_packets: None, killed: None },
            &[],
            begun,
            SETTLE,
            &mut broken,
        );
        assert_eq!(broken, ["availability: no request was answered in the period from 0 s (node 1 is frozen)"]);
    }
}
