use andante_api::v1::{self, OutcomeStatus};
use andante_client::event;
use andante_server::handlers::CallObserver as _;

use super::{super::record::NodeObserver, *};

/// Makes the request with this number, as a ranker with this habit does.
fn ask(observer: &NodeObserver, habit: &str, number: u8) {
    let listener = if habit == "one listener" { 0 } else { number % 20 };
    let request = v1::BuildSlateRequest { listener_id: listener.to_string(), slate_length: 1, ..Default::default() };
    let history = match habit {
        "history_never_grows" | "concurrent histories" | "a new history in each run" => Some(0),
        "keeps histories" => Some(usize::from(number / 20)),
        "keeps only the last slate" => Some(usize::from(number >= 20)),
        "keeps one listener's history" => Some(if listener == 0 { usize::from(number / 20) } else { 0 }),
        _ => None,
    };
    observer.asked(&request, history);
    if habit == "concurrent histories" {
        observer.asked(&request, history);
    }
    let hold_out = habit == "hold-outs" && number >= 150;
    let placement = v1::Placement { token: vec![number], hold_out, ..Default::default() };
    observer.placed(&request.listener_id, &mut [placement].iter());
    if habit == "refused_requests" && number.is_multiple_of(8) || habit == "a few refusals" && number < 20 {
        observer.refused(format!("`market` is {number}"));
    }
}

/// Reports the placement with this number. The first report that is a last one or a full play decides its status.
fn report(observer: &NodeObserver, habit: &str, number: u8) {
    let full = event::played(&[number], Duration::from_secs(187));
    let short = event::played(&[number], Duration::from_millis(187));
    let events = match (habit, number) {
        ("no_flush", 199) | ("hold-outs", 150..) | ("two late replies", 7..9) | ("three lost plays", 7..10) => vec![],
        ("omits every fourth", _) if number % 4 == 3 => vec![],
        ("replies lost in crashes", 7..10) => return observer.record.lock().crash(observer.node),
        ("no_last_report", 5) => vec![v1::OutcomeEvent { last: false, ..full }],
        ("not_used_before_play", 5) => vec![event::not_used(&[number]), full],
        ("plays_not_billed", 5) => vec![short, full],
        ("nothing_billed", _) | ("one full play", 1..) => vec![short],
        ("releases after each play", 0..100) => vec![full.clone(), event::not_used(&[number]), full],
        ("releases after each play", _) => vec![short.clone(), event::not_used(&[number]), short],
        ("only full plays" | "refused_requests", _) => vec![full],
        (_, 100) => vec![short],
        _ => vec![full],
    };
    let bills = events.first().is_some_and(|first| first.stream_ms >= 30_000);
    let status = if bills { OutcomeStatus::Billed } else { OutcomeStatus::Released };
    for event in events {
        for _ in 0..if habit == "no_retry" { 1 } else { 2 } {
            let result = v1::OutcomeResult { status: status.into(), ..Default::default() };
            observer.reported(std::slice::from_ref(&event), &mut [result]);
        }
    }
}

/// The verdict on a ranker with this habit, which gets 200 placements for 20 listeners.
fn verdict(habit: &str) -> Verdict {
    let mut observer = NodeObserver { node: 0, record: Default::default() };
    for number in 0..200_u8 {
        observer.node = if habit == "one_address" { 0 } else { usize::from(number % 2) };
        ask(&observer, habit, number);
        report(&observer, habit, number);
        if matches!(habit, "a new history in each run" | "concurrent histories") && number % 20 == 19 {
            observer.record.lock().end_run(Duration::ZERO, true);
        }
    }
    let mut record = observer.record.lock();
    record.node_crashes.add(habit != "no_fault_met");
    record.end_run(Duration::ZERO, habit != "command_failed");
    Verdict::of(&record)
}

fn kinds(habit: &str) -> Vec<&'static str> {
    verdict(habit).mistakes.iter().map(|mistake| mistake.kind).collect()
}

#[test]
fn each_mistake_gets_its_own_name() {
    for habit in [
        "no_retry",
        "no_flush",
        "one_address",
        "no_last_report",
        "not_used_before_play",
        "plays_not_billed",
        "nothing_billed",
        "refused_requests",
        "history_never_grows",
        "no_fault_met",
        "command_failed",
    ] {
        assert_eq!(kinds(habit), [habit]);
    }
    assert_eq!(kinds("three lost plays"), ["no_last_report"]);
    assert_eq!(kinds("omits every fourth"), ["no_last_report"]);
}

#[test]
fn a_correct_test_of_any_shape_passes_and_only_doubts_get_a_warning() {
    for (habit, warning) in [
        ("right", ""),
        ("hold-outs", ""),
        ("two late replies", ""),
        ("replies lost in crashes", ""),
        ("releases after each play", ""),
        ("one full play", SHORT_PLAYS),
        ("keeps only the last slate", SHORT_HISTORIES),
        ("keeps one listener's history", SHORT_HISTORIES),
        ("keeps histories", ""),
        ("a new history in each run", NO_RETURN),
        ("only full plays", NO_SHORT_PLAY),
        ("one listener", ONE_LISTENER),
        ("concurrent histories", DOUBTFUL_HISTORY),
        ("a few refusals", "20 requests got a refusal, and so no promotion. The first reason was that `market` is 0."),
    ] {
        let verdict = verdict(habit);
        assert!(verdict.ok, "{habit}: {verdict}");
        assert_eq!(verdict.warnings.concat(), warning, "{habit}");
    }
}

#[test]
fn the_verdict_lists_its_evidence_and_quotes_the_cause() {
    let shown = verdict("refused_requests").to_string();
    for part in ["200 answered and 25 refused, for 20 listeners", "200 billed", "calls met 1 of 1 node crashes"] {
        assert!(shown.contains(part), "{shown}");
    }
    assert!(verdict("nothing_billed").to_string().contains("longest play had 187 milliseconds"));
}
