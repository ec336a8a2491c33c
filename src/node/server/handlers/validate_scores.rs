//! Checks requests for slates and reports of outcomes, and names each invalid field.

use std::ops::Range;

use andante_api::{ARM_MAX, CANDIDATES_MAX, EVENTS_MAX, v1};

use andante_campaign::{
    limits::{NAME_BYTES_MAX, REQUEST_ID_BYTES_MAX, SURFACE_BYTES_MAX, TRACK_BYTES_MAX},
    spec::{is_market_code, is_name, is_surface},
};
use andante_router::{FinishCall, SlateCall};
use andante_rules::validate::Violations;
use tonic_types::FieldViolation;

/// Bytes of a listener's id.
pub(super) const LISTENER_BYTES_MAX: usize = 128;
/// Bytes of a model's name.
const MODEL_BYTES_MAX: usize = 64;
/// Bytes of the salt of a hold-out group.
const SALT_BYTES_MAX: usize = 256;
/// The entries of a history. The clients keep at most 2,000.
const HISTORY_ENTRIES_MAX: usize = 10_000;
/// The times that a history may have. They exclude today's time in seconds and in microseconds.
const HISTORY_TIMES_MS: Range<u64> = 100_000_000_000..100_000_000_000_000;

/// Checks a request for a slate. Allocates nothing if it is valid.
pub(crate) fn build_slate(call: &SlateCall) -> Result<(), Vec<FieldViolation>> {
    violations(call).finish()
}

/// Checks a proposal with its own slate.
pub(crate) fn finish_slate(call: &FinishCall) -> Result<(), Vec<FieldViolation>> {
    let mut bad = violations(&call.slate);
    let why = "must be true. The first `slate_length` candidates are the slate that your model builds without scores";
    bad.check(call.slate.fields.own_slate, || "own_slate".into(), || why.into());
    let length = call.slate.fields.slate_length as usize;
    let why = || format!("must have `slate_length` ({length}) entries, but has {}", call.proposal.len());
    bad.check(call.proposal.len() == length, || "proposal".into(), why);
    if let Some(i) = call.first_invalid_entry() {
        let why = || {
            let candidates = call.slate.ids.len();
            let given = call.proposal[i];
            format!("must be a position below {candidates} whose track no earlier entry has, but is {given}")
        };
        bad.check(false, || format!("proposal[{i}]"), why);
    }
    bad.finish()
}

fn check_hold_out(bad: &mut Violations, request: &v1::BuildSlateRequest) {
    let share = request.hold_out_share;
    let why = || format!("must be at least 0 and below 1, such as 0.1 for 10 %, but is {share}");
    bad.check((0.0..1.0).contains(&share), || "hold_out_share".into(), why);
    bad.bytes("hold_out_salt", &request.hold_out_salt, 0, SALT_BYTES_MAX);
    let why = "must be above 0 if a listener is held out. Send it for both groups";
    bad.check(request.hold_out != Some(true) || share != 0.0, || "hold_out_share".into(), || why.into());
}

fn check_pins(bad: &mut Violations, request: &v1::BuildSlateRequest) {
    let count = request.pinned_track_ids.len();
    let why = "needs `own_slate`, because a sorted slate has no fixed positions";
    bad.check(count == 0 || request.own_slate, || "pinned_track_ids".into(), || why.into());
    let why = || format!("must have at most {CANDIDATES_MAX} tracks, and not {count}");
    bad.check(count <= CANDIDATES_MAX, || "pinned_track_ids".into(), why);
}

/// Checks a history, and names only its first invalid entry. A time in another unit would silently disable a cap.
fn check_history<'a>(bad: &mut Violations, mut campaigns: impl ExactSizeIterator<Item = &'a str>, times_ms: &[u64]) {
    let count = campaigns.len();
    let why = || format!("must have at most {HISTORY_ENTRIES_MAX} entries, but has {count}. Leave out the oldest ones");
    bad.check(count <= HISTORY_ENTRIES_MAX, || "history.campaigns".into(), why);
    let why = || format!("must have as many entries as `campaigns` ({}), but has {}", campaigns.len(), times_ms.len());
    bad.check(campaigns.len() == times_ms.len(), || "history.times_ms".into(), why);
    if let Some(i) = campaigns.position(|name| !is_name(name)) {
        let why = || {
            format!(
                "must be the `campaign` of a placement, with 1 to {NAME_BYTES_MAX} lowercase letters, digits, dots, underscores or hyphens"
            )
        };
        bad.check(false, || format!("history.campaigns[{i}]"), why);
    }
    if let Some(i) = times_ms.iter().position(|time_ms| !HISTORY_TIMES_MS.contains(time_ms)) {
        let why = || format!("must be a time in UTC milliseconds, such as 1800000000000, but is {}", times_ms[i]);
        bad.check(false, || format!("history.times_ms[{i}]"), why);
    }
}

fn violations(call: &SlateCall) -> Violations {
    let v1::BuildSlateRequest { request_id, listener_id, surface, market, model, arm, .. } = &call.fields;
    let mut bad = Violations::default();
    bad.bytes("request_id", request_id, 0, REQUEST_ID_BYTES_MAX);
    bad.bytes("listener_id", listener_id, 1, LISTENER_BYTES_MAX);
    bad.check(
        is_surface(surface),
        || "surface".into(),
        || format!("must have 1 to {SURFACE_BYTES_MAX} lowercase letters, digits, underscores or hyphens"),
    );
    bad.check(
        is_market_code(market),
        || "market".into(),
        || "must be a country code of two capital letters, like SE".into(),
    );
    bad.bytes("model", model, 0, MODEL_BYTES_MAX);
    bad.check(*arm <= ARM_MAX, || "arm".into(), || format!("must be at most {ARM_MAX}, but is {arm}"));
    check_candidates(&mut bad, call);
    check_slate(&mut bad, &call.fields);
    if let Some(history) = &call.history {
        check_history(&mut bad, history.campaigns(), &history.times_ms);
    }
    check_hold_out(&mut bad, &call.fields);
    check_pins(&mut bad, &call.fields);
    bad
}

fn check_slate(bad: &mut Violations, request: &v1::BuildSlateRequest) {
    let length = request.slate_length as usize;
    let why = || format!("is required. Give the number of tracks that you will play, from 1 to {CANDIDATES_MAX}");
    bad.check(length > 0, || "slate_length".into(), why);
    let skipped = request.skipped_track_ids.len();
    for (field, count, unit) in [("slate_length", length, "be"), ("skipped_track_ids", skipped, "have")] {
        let why = || format!("must {unit} at most {CANDIDATES_MAX} tracks, and not {count}");
        bad.check(count <= CANDIDATES_MAX, || field.into(), why);
    }
}

/// Checks the candidates in either form. Any relevance is valid here, because the router
/// gives no lift to a candidate whose relevance is out of range.
fn check_candidates(bad: &mut Violations, call: &SlateCall) {
    let is_packed = call.is_packed();
    let messages = call.messages;
    let track_ids = call.ids.len() - messages;
    let relevances = call.relevances.len() - messages;
    let (field, count) = if is_packed { ("track_ids", track_ids) } else { ("candidates", messages) };
    bad.check(
        (1..=CANDIDATES_MAX).contains(&count),
        || field.into(),
        || format!("must have 1 to {CANDIDATES_MAX} entries, but has {count}"),
    );
    bad.check(
        !is_packed || messages == 0,
        || "candidates".into(),
        || "must be empty if the request has `track_ids` or `relevances`".into(),
    );
    bad.check(
        relevances == track_ids,
        || "relevances".into(),
        || format!("must have as many entries as `track_ids` ({track_ids}), but has {relevances}"),
    );
    if count <= CANDIDATES_MAX && count == call.ids.len() {
        for (i, track_id) in call.ids.iter().enumerate().filter(|(_, id)| !(1..=TRACK_BYTES_MAX).contains(&id.len())) {
            bad.check(
                false,
                || if is_packed { format!("track_ids[{i}]") } else { format!("candidates[{i}].track_id") },
                || format!("must have 1 to {TRACK_BYTES_MAX} bytes, but has {}", track_id.len()),
            );
        }
    }
}

/// Checks a report as a whole. Invalid events are answered one by one.
pub(crate) fn report(request: &v1::ReportRequest) -> Result<(), Vec<FieldViolation>> {
    let mut bad = Violations::default();
    let count = request.events.len();
    bad.check(
        (1..=EVENTS_MAX).contains(&count) || count == 0 && request.flush,
        || "events".into(),
        || format!("must have 1 to {EVENTS_MAX} entries, but has {count}"),
    );
    bad.finish()
}

#[cfg(test)]
mod tests {
    use andante_rules::validate::VIOLATIONS_MAX;

    use super::*;

    fn candidate(track_id: &str, relevance: f64) -> v1::Candidate {
        v1::Candidate { track_id: track_id.into(), relevance }
    }

    fn score(request: &v1::BuildSlateRequest) -> Result<(), Vec<FieldViolation>> {
        build_slate(&request.clone().into())
    }

    fn request() -> v1::BuildSlateRequest {
        v1::BuildSlateRequest {
            request_id: "r".into(),
            listener_id: "l".into(),
            surface: "radio".into(),
            market: "SE".into(),
            candidates: vec![candidate("a", 0.0), candidate("b", -0.5)],
            slate_length: 2,
            model: "m".repeat(64),
            arm: ARM_MAX,
            ..Default::default()
        }
    }

    fn fields<T>(result: Result<T, Vec<FieldViolation>>) -> Vec<String> {
        result.err().into_iter().flatten().map(|v| v.field).collect()
    }

    #[test]
    fn a_sound_score_request_passes() {
        assert_eq!(fields(score(&request())), [""; 0]);
        let repeated = vec![candidate("a", 0.5), candidate("a", 0.7)];
        assert_eq!(fields(score(&v1::BuildSlateRequest { candidates: repeated, ..request() })), [""; 0]);
        let full = (0..CANDIDATES_MAX).map(|i| candidate(&format!("track{i}"), 0.5)).collect();
        assert_eq!(fields(score(&v1::BuildSlateRequest { candidates: full, ..request() })), [""; 0]);
    }

    #[test]
    fn each_bad_field_of_a_score_request_is_named() {
        type Change = fn(&mut v1::BuildSlateRequest);
        let table: &[(&str, Change)] = &[
            ("request_id", |r| r.request_id = "x".repeat(65)),
            ("listener_id", |r| r.listener_id = String::new()),
            ("listener_id", |r| r.listener_id = "x".repeat(129)),
            ("surface", |r| r.surface = String::new()),
            ("surface", |r| r.surface = "Radio".into()),
            ("slate_length", |r| r.slate_length = 501),
            ("skipped_track_ids", |r| r.skipped_track_ids = vec!["a".into(); 501]),
            ("market", |r| r.market = "se".into()),
            ("market", |r| r.market = "SWE".into()),
            ("market", |r| r.market = String::new()),
            ("candidates", |r| r.candidates = vec![]),
            ("candidates", |r| r.candidates = vec![candidate("a", 1.0); 501]),
            ("candidates[1].track_id", |r| r.candidates[1].track_id = String::new()),
            ("candidates[0].track_id", |r| r.candidates[0].track_id = "x".repeat(65)),
            ("candidates", |r| (r.track_ids, r.relevances) = (vec!["a".into(); 2], vec![1.0; 2])),
            ("relevances", |r| (r.candidates, r.track_ids, r.relevances) = (vec![], vec!["a".into(); 2], vec![1.0])),
            ("track_ids", |r| {
                (r.candidates, r.track_ids, r.relevances) = (vec![], vec!["a".into(); 501], vec![1.0; 501])
            }),
            ("track_ids[1]", |r| {
                (r.candidates, r.track_ids, r.relevances) = (vec![], vec!["a".into(), String::new()], vec![1.0; 2])
            }),
            ("arm", |r| r.arm = 65_536),
            ("slate_length", |r| r.slate_length = 0),
            ("model", |r| r.model = "x".repeat(65)),
        ];
        for (row, (field, change)) in table.iter().enumerate() {
            let mut request = request();
            change(&mut request);
            assert_eq!(fields(score(&request)), [*field], "row {row}");
        }
    }

    #[test]
    fn the_number_of_violations_in_an_answer_is_bounded() {
        let candidates = vec![candidate("", 1.0); 500];
        let error = score(&v1::BuildSlateRequest { candidates, ..request() }).unwrap_err();
        assert_eq!(error.len(), VIOLATIONS_MAX);
    }

    #[test]
    fn a_proposal_needs_an_own_slate_of_its_length_and_has_each_track_once() {
        let candidates = ["a", "b", "c", "c"].map(|track| candidate(track, 0.5)).to_vec();
        for (own_slate, proposal, field) in [
            (true, &[2, 0][..], ""),
            (true, &[3, 1], ""),
            (false, &[2, 0], "own_slate"),
            (true, &[], "proposal"),
            (true, &[0, 1, 2], "proposal"),
            (true, &[0, 4], "proposal[1]"),
            (true, &[1, 1], "proposal[1]"),
            (true, &[2, 3], "proposal[1]"),
        ] {
            let slate = Some(v1::BuildSlateRequest { own_slate, candidates: candidates.clone(), ..request() });
            let call = v1::FinishSlateRequest { slate, proposal: proposal.to_vec(), seed: 0 }.into();
            assert_eq!(fields(finish_slate(&call)).concat(), field, "{proposal:?}");
        }
    }

    #[test]
    fn a_hold_out_share_is_at_least_0_and_below_1() {
        let of = |hold_out_share| v1::BuildSlateRequest { hold_out_share, ..request() };
        assert_eq!([0.0, 0.999].map(|share| fields(score(&of(share))).len()), [0, 0]);
        for share in [-0.1, 1.0, 10.0, f64::NAN] {
            assert_eq!(fields(score(&of(share))), ["hold_out_share"], "{share}");
        }
    }

    #[test]
    fn a_report_has_one_to_a_thousand_events() {
        assert!(report(&v1::ReportRequest { flush: true, ..Default::default() }).is_ok());
        let of = |n| v1::ReportRequest { events: vec![v1::OutcomeEvent::default(); n], ..Default::default() };
        assert_eq!(fields(report(&of(0))), ["events"]);
        assert_eq!(fields(report(&of(1))), [""; 0]);
        assert_eq!(fields(report(&of(1_000))), [""; 0]);
        assert_eq!(fields(report(&of(1_001))), ["events"]);
    }
}
