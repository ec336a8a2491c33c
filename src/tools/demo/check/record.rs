//! What the nodes have seen of a ranker.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use andante_api::v1::{self, OutcomeKind, OutcomeStatus};
use andante_campaign::limits::MIN_STREAM_DEFAULT_MS;
use andante_server::handlers::CallObserver;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::listeners::Listeners;

/// One placement in this many gets UNKNOWN for its last report at first. Crashes alone would test retries only by chance.
const UNKNOWN_ONE_IN: usize = 10;
/// A crash may lose the replies of this time before it.
const IN_TRANSIT: Duration = Duration::from_secs(1);
/// Further placements are not followed.
const PLACEMENTS_MAX: usize = 2_000_000;

/// How far the reports of a placement have come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Silent,
    /// It has reports, but no last one.
    Begun,
    /// The answer to its last report has asked for a repeat.
    Unanswered,
    Finished,
}

#[derive(Debug, Clone)]
pub(super) struct Placement {
    pub(super) id: String,
    pub(super) stage: Stage,
    /// The numbers of its reply and of the command's run.
    pub(super) reply: usize,
    pub(super) run: usize,
    pub(super) node: usize,
    /// The position of its listener, unless there are too many listeners.
    listener: Option<usize>,
    /// When it was made, or last reported.
    pub(super) at: Instant,
    /// Whether its node has crashed while the reply was on its way.
    pub(super) is_cut_off: bool,
    pub(super) is_billed: bool,
    /// Whether NOT_USED has released it.
    pub(super) is_released: bool,
    pub(super) is_played_after_release: bool,
    /// Whether a play that was long enough to bill has got a final answer.
    pub(super) is_played_in_full: bool,
    /// The longest play that was reported, or 0.
    pub(super) play_ms: u64,
}

/// The faults of one kind.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct FaultCount {
    pub(super) caused: usize,
    /// Those during which the ranker made a call.
    pub(super) met: usize,
}

impl FaultCount {
    pub(super) fn add(&mut self, is_met: bool) {
        self.caused += 1;
        self.met += usize::from(is_met);
    }
}

#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) placements: Vec<Placement>,
    positions: HashMap<Vec<u8>, usize>,
    pub(super) listeners: Listeners,
    /// The replies that had placements.
    pub(super) replies: usize,
    /// The valid requests.
    pub(super) requests_by_node: BTreeMap<usize, u64>,
    pub(super) refused: usize,
    pub(super) first_refusal: String,
    /// The calls with outcomes.
    pub(super) reports: u64,
    pub(super) invalid_events: usize,
    pub(super) run_ends: Vec<Instant>,
    pub(super) shortest_run: Option<Duration>,
    pub(super) failed_runs: usize,
    pub(super) node_crashes: FaultCount,
    pub(super) actor_crashes: FaultCount,
    pub(super) moves: FaultCount,
    pub(super) is_over: bool,
}

impl Record {
    pub(super) fn requests(&self) -> u64 {
        self.requests_by_node.values().sum()
    }

    /// The valid requests and the reports.
    pub(super) fn calls(&self) -> u64 {
        self.requests() + self.reports
    }

    pub(super) fn end_run(&mut self, length: Duration, has_succeeded: bool) {
        self.run_ends.push(Instant::now());
        self.shortest_run = Some(self.shortest_run.map_or(length, |shortest| shortest.min(length)));
        self.failed_runs += usize::from(!has_succeeded);
        self.listeners.end_run();
    }

    /// Notes that a node has just crashed.
    pub(super) fn crash(&mut self, node: usize) {
        let now = Instant::now();
        for placement in &mut self.placements {
            placement.is_cut_off |= placement.node == node && now < placement.at + IN_TRANSIT;
        }
    }
}

pub(super) struct NodeObserver {
    pub(super) node: usize,
    pub(super) record: Arc<Mutex<Record>>,
}

impl CallObserver for NodeObserver {
    fn asked(&self, request: &v1::BuildSlateRequest, history: Option<usize>) {
        let mut record = self.record.lock();
        *record.requests_by_node.entry(self.node).or_default() += 1;
        record.listeners.asked(&request.listener_id, history);
    }

    fn refused(&self, reason: String) {
        let mut record = self.record.lock();
        if record.refused == 0 {
            record.first_refusal = reason;
        }
        record.refused += 1;
    }

    fn placed(&self, listener: &str, placements: &mut dyn Iterator<Item = &v1::Placement>) {
        let record = &mut *self.record.lock();
        let reply = record.replies;
        let listener = record.listeners.position(listener);
        // A hold-out needs a report only if its track is played, which no node can know.
        for placement in
            placements.filter(|placement| !placement.hold_out).take(PLACEMENTS_MAX - record.placements.len())
        {
            record.replies = reply + 1;
            record.positions.insert(placement.token.clone(), record.placements.len());
            record.placements.push(Placement {
                id: placement.placement_id.clone(),
                stage: Stage::Silent,
                reply,
                run: record.run_ends.len(),
                node: self.node,
                listener,
                at: Instant::now(),
                is_cut_off: false,
                is_billed: false,
                is_released: false,
                is_played_after_release: false,
                is_played_in_full: false,
                play_ms: 0,
            });
        }
    }

    fn reported(&self, events: &[v1::OutcomeEvent], results: &mut [v1::OutcomeResult]) {
        let record = &mut *self.record.lock();
        record.reports += 1;
        for (event, result) in events.iter().zip(results) {
            if matches!(result.status(), OutcomeStatus::InvalidToken | OutcomeStatus::InvalidEvent) {
                record.invalid_events += 1;
                continue;
            }
            let Some(&position) = record.positions.get(&event.token) else { continue };
            let placement = &mut record.placements[position];
            let is_unused = event.kind() == OutcomeKind::NotUsed;
            let is_last = event.last || is_unused;
            let is_play = !is_unused && event.stream_ms > 0;
            if is_play {
                let is_new = placement.play_ms == 0 && placement.run == record.run_ends.len();
                placement.play_ms = placement.play_ms.max(event.stream_ms);
                if let Some(listener) = placement.listener.filter(|_| is_new) {
                    record.listeners.has_played(listener);
                }
            }
            let is_final = !matches!(result.status(), OutcomeStatus::Unavailable | OutcomeStatus::Unknown);
            placement.is_played_in_full |= is_play && is_final && event.stream_ms >= MIN_STREAM_DEFAULT_MS;
            placement.is_played_after_release |=
                placement.is_released && is_play && result.status() == OutcomeStatus::Released;
            placement.is_billed |= matches!(result.status(), OutcomeStatus::Billed | OutcomeStatus::Duplicate);
            placement.is_released |= is_unused && placement.stage < Stage::Unanswered;
            if is_last && placement.stage < Stage::Unanswered && position.is_multiple_of(UNKNOWN_ONE_IN) {
                let detail = "the check has withheld the result. Report the event again".to_owned();
                *result = v1::OutcomeResult { status: OutcomeStatus::Unknown.into(), detail, ..Default::default() };
            }
            placement.at = Instant::now();
            placement.stage = placement.stage.max(match result.status() {
                _ if !is_last => Stage::Begun,
                OutcomeStatus::Unavailable | OutcomeStatus::Unknown => Stage::Unanswered,
                _ => Stage::Finished,
            });
        }
    }
}
