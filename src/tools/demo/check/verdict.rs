//! Names a ranker's mistakes.

use std::{collections::BTreeMap, fmt, time::Duration};

use andante_base::words::counted;
use serde::Serialize;

use super::record::{Placement, Record, Stage};

/// A node cannot see that a reply has come too late for its caller. This share of the replies may therefore stay silent.
const LATE_ONE_IN: usize = 100;
/// A ranker that has run on for this long after an answer has had time to repeat the event.
const TIME_TO_REPEAT: Duration = Duration::from_secs(1);

/// A test may send a few invalid requests on purpose. Up to this share of all requests therefore gets only a warning.
const REFUSED_ONE_IN: usize = 10;

const ONE_LISTENER: &str = "All requests were for one listener. Send each listener's own id in production, because a \
                            frequency cap would otherwise count all plays together.";
const DOUBTFUL_HISTORY: &str = "No history grew, although listeners returned. Store each listener's history after a \
                                slate, and send it with the next request.";
const SHORT_HISTORIES: &str = "Most histories lacked plays that were reported for their listeners, so frequency caps will \
                               not hold. Add each slate to the listener's stored history, for every listener.";
const NO_RETURN: &str = "No listener returned within a run, so frequency caps were not tested. Make several requests for \
                         a listener, and check that its id stays the same.";
const NO_SHORT_PLAY: &str = "No play was too short to bill. Let a listener skip a track, and check that `stream_ms` is the \
                             time played, and not the track's length.";
const SHORT_PLAYS: &str = "Most plays lasted less than a second. Check that `stream_ms` is always in milliseconds.";

/// The name of a mistake, what is counted, and what to say after that count.
type Kind = (&'static str, &'static str, &'static str);

const NO_RETRY: Kind = (
    "no_retry",
    "last report",
    "got UNAVAILABLE or UNKNOWN, and no repeat. Send such an event again, as a batcher does.",
);
const NO_FLUSH: Kind =
    ("no_flush", "placement", "had no answered report when the command ended. Close the batcher before you exit.");
const NO_LAST_REPORT: Kind = (
    "no_last_report",
    "placement",
    "got no last report. End each play with `last` set, send NOT_USED for a track that is not played, and repeat failed calls.",
);
const NOT_USED_BEFORE_PLAY: Kind = (
    "not_used_before_play",
    "play",
    "came after NOT_USED, and did not bill. Release a track only when it can no longer be played.",
);
const PLAYS_NOT_BILLED: Kind = (
    "plays_not_billed",
    "full play",
    "did not bill. A last report releases the token, so set `last` only when the play has ended, and report it as STREAM.",
);
const NOTHING_BILLED: Kind = (
    "nothing_billed",
    "placement",
    "billed nothing. A play bills from 30 seconds on, which is a `stream_ms` of 30000, and the test needs such a play.",
);
const REFUSED_REQUESTS: Kind = ("refused_requests", "request", "got a refusal, and so no promotion.");
const HISTORY_NEVER_GROWS: Kind = (
    "history_never_grows",
    "request",
    "had a history without the listener's earlier promotions, so no frequency cap holds. Store the history after each slate.",
);
const NO_FAULT_MET: Kind = (
    "no_fault_met",
    "run",
    "of the command made no request while a node was down, so nothing was tested. Make requests in every run.",
);
const ONE_ADDRESS: Kind = (
    "one_address",
    "request",
    "went to one node, and none to another while it was down. Use every address in ANDANTE_ADDR.",
);
const INVALID_EVENTS: Kind =
    ("invalid_events", "event", "had an invalid token, kind or length. Send each token's bytes unchanged.");
const COMMAND_FAILED: Kind = (
    "command_failed",
    "run",
    "of the command ended with an error. Its output is above. If a failed call caused that, play your own ranking.",
);
const NO_REQUESTS: Kind = (
    "no_requests",
    "run",
    "of the command made no valid request. Connect to the addresses in ANDANTE_ADDR, without TLS.",
);
const NO_PLACEMENTS: Kind = (
    "no_placements",
    "request",
    "led to no placement. Send a track of --track with a relevance just too low for the slate. After GetScores, call FinishSlate.",
);

/// One kind of mistake.
#[derive(Debug, Clone, Serialize)]
pub struct Mistake {
    /// Its name, such as `no_retry`.
    pub kind: &'static str,
    /// How often it was seen.
    pub count: usize,
    /// What happened, and what to change.
    pub text: String,
    /// The id of the first placement that it concerns.
    pub placement_id: Option<String>,
}

/// The result of a check.
#[derive(Debug, Clone, Serialize)]
pub struct Verdict {
    /// Whether there is no mistake.
    pub ok: bool,
    /// The mistakes.
    pub mistakes: Vec<Mistake>,
    /// What may be a mistake, but does not fail the check.
    warnings: Vec<String>,
    runs: usize,
    /// The valid requests, and the invalid ones.
    requests: u64,
    refused: usize,
    listeners: usize,
    placements: usize,
    /// The placements whose last report has a final answer.
    finished: usize,
    billed: usize,
    /// The placements whose reply may not have reached the ranker.
    excused: usize,
    node_crashes: usize,
    actor_crashes: usize,
    shard_moves: usize,
    /// How many of these faults a call has met.
    met: Met,
}

#[derive(Debug, Clone, Serialize)]
struct Met {
    node_crashes: usize,
    actor_crashes: usize,
    shard_moves: usize,
}

impl Verdict {
    pub(super) fn of(record: &Record) -> Self {
        let (mut blamed, excused) = unfinished(record);
        for placement in &record.placements {
            if placement.is_played_after_release {
                blamed.entry(NOT_USED_BEFORE_PLAY).or_default().push(placement);
            } else if placement.is_played_in_full && !placement.is_billed {
                blamed.entry(PLAYS_NOT_BILLED).or_default().push(placement);
            }
        }
        let of_placements =
            blamed.into_iter().map(|(kind, all)| Mistake::new(kind, all.len(), Some(all[0].id.clone())));
        let mut mistakes = Vec::from_iter(of_placements.chain(other_mistakes(record)));
        let mut warnings = Vec::new();
        if record.refused > 0 {
            let mut refusals = Mistake::new(REFUSED_REQUESTS, record.refused, None);
            refusals.text = format!("{} The first reason was that {}.", refusals.text, record.first_refusal);
            if record.refused * REFUSED_ONE_IN > record.refused + record.requests() as usize {
                mistakes.insert(0, refusals);
            } else {
                warnings.push(refusals.text);
            }
        }
        warnings.extend(doubts(record).map(str::to_owned));
        // Another mistake may already explain why the evidence is missing.
        if mistakes.is_empty() && record.node_crashes.met == 0 {
            mistakes.push(Mistake::new(NO_FAULT_MET, record.run_ends.len(), None));
        }
        Self {
            ok: mistakes.is_empty(),
            mistakes,
            warnings,
            runs: record.run_ends.len(),
            requests: record.requests(),
            refused: record.refused,
            listeners: record.listeners.count(),
            placements: record.placements.len(),
            finished: record.placements.iter().filter(|it| it.stage == Stage::Finished).count(),
            billed: record.placements.iter().filter(|it| it.is_billed).count(),
            excused,
            node_crashes: record.node_crashes.caused,
            actor_crashes: record.actor_crashes.caused,
            shard_moves: record.moves.caused,
            met: Met {
                node_crashes: record.node_crashes.met,
                actor_crashes: record.actor_crashes.met,
                shard_moves: record.moves.met,
            },
        }
    }
}

impl Mistake {
    fn new((kind, noun, rest): Kind, count: usize, placement_id: Option<String>) -> Self {
        Self { kind, count, text: format!("{} {rest}", counted(count as u64, noun)), placement_id }
    }
}

/// What may be a mistake, but may also be the shape of the test.
fn doubts(record: &Record) -> impl Iterator<Item = &'static str> {
    let listeners = &record.listeners;
    let plays = record.placements.iter().filter(|it| it.play_ms > 0);
    let doubts = [
        (ONE_LISTENER, listeners.count() == 1),
        (NO_RETURN, listeners.count() > 1 && !listeners.has_returned()),
        (NO_SHORT_PLAY, plays.clone().count() > 0 && plays.clone().all(|it| it.is_played_in_full)),
        (DOUBTFUL_HISTORY, listeners.doubts_histories() && listeners.stale_histories() == 0),
        (SHORT_HISTORIES, listeners.has_short_histories()),
        (SHORT_PLAYS, 2 * plays.clone().filter(|it| it.play_ms < 1_000).count() > plays.count()),
    ];
    doubts.into_iter().filter(|(_, holds)| *holds).map(|(text, _)| text)
}

/// The mistakes that concern no single placement.
fn other_mistakes(record: &Record) -> Vec<Mistake> {
    let requests = record.requests() as usize;
    let is_silent = requests + record.refused == 0;
    let counts = [
        (ONE_ADDRESS, if record.requests_by_node.len() == 1 && record.node_crashes.met > 0 { requests } else { 0 }),
        (HISTORY_NEVER_GROWS, record.listeners.stale_histories()),
        (INVALID_EVENTS, record.invalid_events),
        (COMMAND_FAILED, record.failed_runs),
        (NO_REQUESTS, if is_silent { record.run_ends.len() - record.failed_runs } else { 0 }),
        (NO_PLACEMENTS, if record.placements.is_empty() { requests } else { 0 }),
    ];
    let seen = counts.into_iter().filter(|(_, count)| *count > 0);
    let mut mistakes = Vec::from_iter(seen.map(|(kind, count)| Mistake::new(kind, count, None)));
    // A full play that has not billed is a mistake of its own.
    let has_no_full_play = record.placements.iter().all(|it| !it.is_billed && !it.is_played_in_full);
    if has_no_full_play && record.placements.iter().any(|it| it.stage == Stage::Finished) {
        let mut nothing = Mistake::new(NOTHING_BILLED, record.placements.len(), None);
        let longest_ms = record.placements.iter().map(|it| it.play_ms).max().unwrap_or(0);
        nothing.text = format!("{} Its longest play had {longest_ms} milliseconds.", nothing.text);
        mistakes.push(nothing);
    }
    mistakes
}

/// The placements without a last report by their likely cause, and the number of those that are excused.
fn unfinished(record: &Record) -> (BTreeMap<Kind, Vec<&Placement>>, usize) {
    let finished = record.placements.iter().filter(|it| it.stage == Stage::Finished);
    let last_finished: BTreeMap<usize, usize> = finished.map(|it| (it.run, it.reply)).collect();
    let is_at_end = |it: &Placement| match last_finished.get(&it.run) {
        Some(reply) => *reply < it.reply,
        None => it.stage == Stage::Silent,
    };
    let had_time = |it: &Placement| record.run_ends.get(it.run).is_some_and(|end| it.at + TIME_TO_REPEAT <= *end);
    let repeats_nothing = record.placements.iter().any(|it| it.stage == Stage::Unanswered && had_time(it));
    let lacks_flush = record.placements.iter().any(|it| it.stage == Stage::Silent && !it.is_cut_off && is_at_end(it));

    let replies = || record.placements.chunk_by(|one, other| one.reply == other.reply);
    let is_silent = |reply: &[Placement]| reply.iter().all(|it| it.stage == Stage::Silent);
    let late = replies().filter(|reply| is_silent(reply) && !reply[0].is_cut_off).count();
    let excuses_late = !last_finished.is_empty() && late <= record.replies.div_ceil(LATE_ONE_IN);
    // A ranker that omits reports throughout its runs also omits some at their ends.
    let silent = record.placements.iter().filter(|it| it.stage == Stage::Silent && !it.is_cut_off);
    let omits_throughout = !excuses_late && silent.clone().count() > 2 * silent.filter(|it| is_at_end(it)).count();
    let mut blamed: BTreeMap<Kind, Vec<&Placement>> = BTreeMap::new();
    let mut excused = 0;
    for reply in replies() {
        if is_silent(reply)
            && (reply[0].is_cut_off && !last_finished.is_empty() || excuses_late && !is_at_end(&reply[0]))
        {
            excused += reply.len();
            continue;
        }
        for placement in reply {
            let kind = match placement.stage {
                Stage::Finished => continue,
                Stage::Unanswered if repeats_nothing || !lacks_flush => NO_RETRY,
                Stage::Unanswered => NO_FLUSH,
                Stage::Silent if is_at_end(placement) && !omits_throughout => NO_FLUSH,
                Stage::Silent | Stage::Begun => NO_LAST_REPORT,
            };
            blamed.entry(kind).or_default().push(placement);
        }
    }
    (blamed, excused)
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |count: usize, noun: &str| counted(count as u64, noun);
        let Self { requests, refused, finished, placements, billed, met, .. } = self;
        writeln!(f, "command     {}", count(self.runs, "run"))?;
        writeln!(
            f,
            "requests    {requests} answered and {refused} refused, for {}",
            count(self.listeners, "listener")
        )?;
        writeln!(f, "placements  {finished} of {placements} got their last report, and {billed} billed")?;
        let nodes = format!("{} of {} node crashes", met.node_crashes, self.node_crashes);
        let actors = format!("{} of {} actor crashes", met.actor_crashes, self.actor_crashes);
        let moves = format!("{} of {} shard moves", met.shard_moves, self.shard_moves);
        writeln!(f, "faults      calls met {nodes}, {actors} and {moves}")?;
        for warning in &self.warnings {
            writeln!(f, "warning     {warning}")?;
        }
        if self.excused > 0 {
            writeln!(
                f,
                "excused     {} in replies that may not have reached the ranker",
                count(self.excused, "placement")
            )?;
        }
        for Mistake { kind, text, placement_id, .. } in &self.mistakes {
            let example = placement_id.as_ref().map_or_else(String::new, |id| format!(" The first placement is {id}."));
            writeln!(f, "mistake     {kind}: {text}{example}")?;
        }
        write!(f, "verdict     {}", if self.ok { "passed" } else { "FAILED" })
    }
}

#[cfg(test)]
mod tests;
