//! Names a ranker's mistakes.

use std::{collections::BTreeMap, fmt, time::Duration};

use andante_base::words::counted;
use serde::Serialize;

use super::record::{Placement, Record, Stage};

/// A node cannot see that a reply has come too late for its caller. This share of the replies may therefore stay silent.
const LATE_ONE_IN: usize = 100;
/// A ranker that has run on for this long after an answer has had time to repeat the event.
const TIME_TO_REPEAT: Duration = Duration::from_secs(1);

/// This is no mistake, because a test may skip every track.
const NOTHING_BILLED: &str = "No play billed. A play bills from 30 seconds on, which is a `stream_ms` of 30000.";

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
const ONE_ADDRESS: Kind = (
    "one_address",
    "request",
    "went to one node, and none to another while it was down. Use every address in ANDANTE_ADDR.",
);
const NO_SLATE_LENGTH: Kind = (
    "no_slate_length",
    "request",
    "had no slate length, so owners would pay for tracks that you play anyway. Call BuildSlate, or send the length.",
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
    "led to no placement. Send a track of --track with a relevance just too low for the slate, and claim any offers that you use.",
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
    runs: usize,
    requests: u64,
    placements: usize,
    /// The placements whose last report has a final answer.
    finished: usize,
    billed: usize,
    /// The placements whose reply may not have reached the ranker.
    excused: usize,
    node_crashes: usize,
    actor_crashes: usize,
    shard_moves: usize,
}

impl Verdict {
    pub(super) fn of(record: &Record) -> Self {
        let placements = &record.placements;
        let (mut blamed, excused) = unfinished(record);
        blamed.insert(NOT_USED_BEFORE_PLAY, placements.iter().filter(|it| it.is_played_after_release).collect());
        let requests = record.requests() as usize;
        let others = [
            (ONE_ADDRESS, if record.requests_by_node.len() == 1 { requests } else { 0 }),
            (NO_SLATE_LENGTH, record.requests_without_length),
            (INVALID_EVENTS, record.invalid_events),
            (COMMAND_FAILED, record.failed_runs),
            (NO_REQUESTS, if requests == 0 { record.run_ends.len() - record.failed_runs } else { 0 }),
            (NO_PLACEMENTS, if placements.is_empty() { requests } else { 0 }),
        ];
        let mistake = |(kind, noun, rest): Kind, count: usize, placement_id: Option<String>| {
            (count > 0).then(|| Mistake {
                kind,
                count,
                text: format!("{} {rest}", counted(count as u64, noun)),
                placement_id,
            })
        };
        let of_placements =
            blamed.into_iter().map(|(kind, all)| mistake(kind, all.len(), all.first().map(|it| it.id.clone())));
        let mistakes =
            Vec::from_iter(of_placements.chain(others.map(|(kind, count)| mistake(kind, count, None))).flatten());
        Self {
            ok: mistakes.is_empty(),
            mistakes,
            runs: record.run_ends.len(),
            requests: record.requests(),
            placements: placements.len(),
            finished: placements.iter().filter(|it| it.stage == Stage::Finished).count(),
            billed: placements.iter().filter(|it| it.is_billed).count(),
            excused,
            node_crashes: record.node_crashes,
            actor_crashes: record.actor_crashes,
            shard_moves: record.moves,
        }
    }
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
        writeln!(f, "command     {} made {}", count(self.runs, "run"), counted(self.requests, "request"))?;
        let [nodes, actors] = [count(self.node_crashes, "node"), count(self.actor_crashes, "actor")];
        writeln!(f, "faults      {nodes} and {actors} crashed, and {} moved", count(self.shard_moves, "shard"))?;
        let Self { finished, placements, billed, .. } = self;
        writeln!(f, "placements  {finished} of {placements} got their last report, and {billed} billed")?;
        if *billed == 0 && *finished > 0 {
            writeln!(f, "warning     {NOTHING_BILLED}")?;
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
mod tests {
    use andante_api::v1::{self, OutcomeStatus};
    use andante_client::event;
    use andante_server::handlers::Witness as _;

    use super::{super::record::NodeWitness, *};

    /// The verdict on a ranker with this habit, which gets 200 placements.
    fn verdict(habit: &str) -> Verdict {
        let mut witness = NodeWitness { node: 0, record: Default::default() };
        for number in 0..200_u8 {
            witness.node = if habit == "one_address" { 0 } else { usize::from(number % 2) };
            witness.asked(&v1::ScoreRequest {
                offers: true,
                slate_length: (habit != "no_slate_length").into(),
                ..Default::default()
            });
            let hold_out = habit == "hold-outs" && number >= 150;
            witness.placed(&mut [v1::Placement { token: vec![number], hold_out, ..Default::default() }].iter());
            let report = |event: v1::OutcomeEvent| {
                for _ in 0..if habit == "no_retry" { 1 } else { 2 } {
                    let status = if habit == "bills" { OutcomeStatus::Billed } else { OutcomeStatus::Released };
                    let result = v1::OutcomeResult { status: status.into(), ..Default::default() };
                    witness.reported(std::slice::from_ref(&event), &mut [result]);
                }
            };
            let played = event::played(&[number], Duration::from_secs(9));
            match (habit, number) {
                ("no_flush", 199) | ("hold-outs", 150..) | ("two late replies", 7..9) | ("three lost plays", 7..10) => {
                }
                ("omits every fourth", _) if number % 4 == 3 => {}
                ("replies lost in crashes", 7..10) => drop(witness.record.lock().crash(witness.node)),
                ("no_last_report", 5) => report(v1::OutcomeEvent { last: false, ..played }),
                ("not_used_before_play", 5) => [event::not_used(&[number]), played].into_iter().for_each(report),
                ("releases after each play", _) => {
                    [played.clone(), event::not_used(&[number]), played].into_iter().for_each(report)
                }
                _ => report(played),
            }
        }
        witness.record.lock().end_run(habit != "command_failed");
        Verdict::of(&witness.record.lock())
    }

    fn kinds(habit: &str) -> Vec<&'static str> {
        verdict(habit).mistakes.iter().map(|mistake| mistake.kind).collect()
    }

    #[test]
    fn a_ranker_that_bills_nothing_gets_a_warning() {
        assert_eq!(verdict("bills").billed, 200);
        assert_eq!(["bills", "right"].map(|habit| verdict(habit).to_string().contains(NOTHING_BILLED)), [false, true]);
    }

    #[test]
    fn each_mistake_gets_its_own_name_and_lost_replies_get_none() {
        for habit in [
            "no_retry",
            "no_flush",
            "one_address",
            "no_last_report",
            "not_used_before_play",
            "no_slate_length",
            "command_failed",
        ] {
            assert_eq!(kinds(habit), [habit]);
        }
        for habit in ["right", "hold-outs", "two late replies", "replies lost in crashes", "releases after each play"] {
            assert!(kinds(habit).is_empty(), "{habit}");
        }
        assert_eq!(kinds("three lost plays"), ["no_last_report"]);
        assert_eq!(kinds("omits every fourth"), ["no_last_report"]);
    }
}
