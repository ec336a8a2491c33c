//! Checks score requests, claims and reports of outcomes, and names each invalid field.

use std::ops::Range;

use andante_api::{ARM_MAX, CANDIDATES_MAX, EVENTS_MAX, QUOTES_MAX, v1};
use andante_base::words;
use andante_campaign::{
    limits::{HOLD_MAX_MS, NAME_BYTES_MAX, REQUEST_ID_BYTES_MAX, SURFACE_BYTES_MAX, TRACK_BYTES_MAX},
    spec::{is_market_code, is_name, is_surface},
};
use andante_router::{ScoreCall, SlateCall};
use andante_rules::validate::Violations;
use tonic_types::FieldViolation;

/// Bytes of a listener's id.
pub(super) const LISTENER_BYTES_MAX: usize = 128;
/// Bytes of a model's name.
const MODEL_BYTES_MAX: usize = 64;
/// Bytes of the salt of a hold-out group.
const SALT_BYTES_MAX: usize = 256;
/// Shortest hold time of a request; a campaign's own limit is higher.
const REQUEST_HOLD_MIN_MS: u64 = 1_000;
/// The times that a history may have. They exclude today's time in seconds and in microseconds.
const HISTORY_TIMES_MS: Range<u64> = 100_000_000_000..100_000_000_000_000;

/// Checks a score request. Allocates nothing if it is valid.
pub(crate) fn score(call: &ScoreCall) -> Result<(), Vec<FieldViolation>> {
    let mut bad = violations(call);
    let v1::ScoreRequest { slots, offers, .. } = call.fields;
    if slots > 0 {
        bad.check(
            false,
            || "slots".into(),
            || "must be 0. To let Andante choose the placements, call BuildSlate".into(),
        );
    } else {
        let why = "must be true. To get a finished slate, call BuildSlate. For a trial, also set `dry_run`";
        bad.check(offers, || "offers".into(), || why.into());
    }
    bad.finish()
}

/// Checks a request for a finished slate.
pub(crate) fn build_slate(call: &SlateCall) -> Result<(), Vec<FieldViolation>> {
    let mut bad = violations(&call.score);
    check_share(&mut bad, call.hold_out_share);
    bad.bytes("hold_out_salt", &call.hold_out_salt, 0, SALT_BYTES_MAX);
    let why = "must be above 0 if a listener is held out. Send it for both groups";
    bad.check(call.hold_out != Some(true) || call.hold_out_share != 0.0, || "hold_out_share".into(), || why.into());
    check_pins(&mut bad, call);
    bad.finish()
}

fn check_pins(bad: &mut Violations, call: &SlateCall) {
    let count = call.pinned_track_ids.len();
    let why = "needs `own_slate`, because a sorted slate has no fixed positions";
    bad.check(count == 0 || call.own_slate, || "pinned_track_ids".into(), || why.into());
    let why = || format!("must have at most {CANDIDATES_MAX} tracks, and not {count}");
    bad.check(count <= CANDIDATES_MAX, || "pinned_track_ids".into(), why);
}

/// Checks a history, and names only its first invalid entry. A time in another unit would silently disable a cap.
fn check_history<'a>(bad: &mut Violations, mut campaigns: impl ExactSizeIterator<Item = &'a str>, times_ms: &[u64]) {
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

fn violations(call: &ScoreCall) -> Violations {
    let v1::ScoreRequest { request_id, listener_id, surface, market, model, arm, .. } = &call.fields;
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
    bad
}

fn check_slate(bad: &mut Violations, request: &v1::ScoreRequest) {
    let length = request.slate_length as usize;
    let why = || format!("is required. Give the number of tracks that you will play, from 1 to {CANDIDATES_MAX}");
    bad.check(length > 0, || "slate_length".into(), why);
    let skipped = request.skipped_track_ids.len();
    for (field, count, unit) in [("slate_length", length, "be"), ("skipped_track_ids", skipped, "have")] {
        let why = || format!("must {unit} at most {CANDIDATES_MAX} tracks, and not {count}");
        bad.check(count <= CANDIDATES_MAX, || field.into(), why);
    }
    let cutoff = request.cutoff;
    let why = || format!("must be a relevance from 0 to 1,000,000, but is {cutoff}");
    bad.check((0.0..=andante_campaign::limits::RELEVANCE_MAX).contains(&cutoff), || "cutoff".into(), why);
    let v1::OfferUsage { offers, offered_cost, used, used_cost } = request.earlier_usage.unwrap_or_default();
    for (field, sum) in [("offered_cost", offered_cost), ("used", used.into()), ("used_cost", used_cost)] {
        let why = || format!("must be from 0 to the number of offers, which is {offers}, but is {sum}");
        bad.check((0.0..=f64::from(offers)).contains(&sum), || format!("earlier_usage.{field}"), why);
    }
}

/// Checks the candidates in either form. Any relevance is valid here, because the router
/// gives no lift to a candidate whose relevance is out of range.
fn check_candidates(bad: &mut Violations, call: &ScoreCall) {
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

fn check_share(bad: &mut Violations, share: f64) {
    bad.check(
        (0.0..1.0).contains(&share),
        || "hold_out_share".into(),
        || format!("must be at least 0 and below 1, such as 0.1 for 10 %, but is {share}"),
    );
}

fn check_hold(bad: &mut Violations, hold_ms: u64) {
    bad.check(
        hold_ms == 0 || (REQUEST_HOLD_MIN_MS..=HOLD_MAX_MS).contains(&hold_ms),
        || "hold_ms".into(),
        || words::outside(hold_ms, REQUEST_HOLD_MIN_MS, HOLD_MAX_MS),
    );
}

/// Checks a claim as a whole. Invalid quotes are answered one by one.
pub(crate) fn claim(request: &v1::ClaimRequest) -> Result<(), Vec<FieldViolation>> {
    let mut bad = Violations::default();
    let count = request.quotes.len();
    bad.check(
        (1..=QUOTES_MAX).contains(&count),
        || "quotes".into(),
        || format!("must have 1 to {QUOTES_MAX} entries, but has {count}"),
    );
    check_share(&mut bad, request.hold_out_share);
    check_hold(&mut bad, request.hold_ms);
    if let Some(history) = &request.history {
        check_history(&mut bad, history.campaigns.iter().map(String::as_str), &history.times_ms);
    }
    bad.bytes("request_id", &request.request_id, 0, REQUEST_ID_BYTES_MAX);
    bad.finish()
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

    fn score(request: &v1::ScoreRequest) -> Result<(), Vec<FieldViolation>> {
        super::score(&request.into())
    }

    fn request() -> v1::ScoreRequest {
        v1::ScoreRequest {
            request_id: "r".into(),
            listener_id: "l".into(),
            surface: "radio".into(),
            market: "SE".into(),
            candidates: vec![candidate("a", 0.0), candidate("b", -0.5)],
            offers: true,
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
        assert_eq!(fields(score(&v1::ScoreRequest { candidates: repeated, ..request() })), [""; 0]);
        let full = (0..CANDIDATES_MAX).map(|i| candidate(&format!("track{i}"), 0.5)).collect();
        assert_eq!(fields(score(&v1::ScoreRequest { candidates: full, ..request() })), [""; 0]);
    }

    #[test]
    fn each_bad_field_of_a_score_request_is_named() {
        type Change = fn(&mut v1::ScoreRequest);
        let table: &[(&str, Change)] = &[
            ("request_id", |r| r.request_id = "x".repeat(65)),
            ("listener_id", |r| r.listener_id = String::new()),
            ("listener_id", |r| r.listener_id = "x".repeat(129)),
            ("surface", |r| r.surface = String::new()),
            ("surface", |r| r.surface = "Radio".into()),
            ("slate_length", |r| r.slate_length = 501),
            ("cutoff", |r| r.cutoff = f64::NAN),
            ("cutoff", |r| r.cutoff = -0.5),
            ("earlier_usage.used_cost", |r| r.earlier_usage.get_or_insert_default().used_cost = f64::NAN),
            ("earlier_usage.used", |r| r.earlier_usage.get_or_insert_default().used = 1),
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
            ("slots", |r| r.slots = 1),
            ("slots", |r| (r.slots, r.offers) = (1, false)),
            ("offers", |r| r.offers = false),
            ("slate_length", |r| r.slate_length = 0),
            ("slate_length", |r| (r.slate_length, r.cutoff) = (0, 0.5)),
            ("model", |r| r.model = "x".repeat(65)),
        ];
        for (row, (field, change)) in table.iter().enumerate() {
            let mut request = request();
            change(&mut request);
            assert_eq!(fields(score(&request)), [*field], "row {row}");
        }
    }

    #[test]
    fn a_request_in_a_deleted_form_is_told_its_replacement() {
        for slots in [0, 2] {
            let error = score(&v1::ScoreRequest { slots, offers: false, ..request() }).unwrap_err();
            assert!(error[0].description.contains("call BuildSlate"), "{error:?}");
        }
    }

    #[test]
    fn the_number_of_violations_in_an_answer_is_bounded() {
        let candidates = vec![candidate("", 1.0); 500];
        let error = score(&v1::ScoreRequest { candidates, ..request() }).unwrap_err();
        assert_eq!(error.len(), VIOLATIONS_MAX);
    }

    #[test]
    fn a_claim_has_one_to_five_hundred_quotes() {
        let of = |n| v1::ClaimRequest { quotes: vec![Vec::new(); n], ..Default::default() };
        assert_eq!([0, 1, 500, 501].map(|n| fields(claim(&of(n))).concat()), ["quotes", "", "", "quotes"]);
        let request = v1::ClaimRequest { hold_ms: 999, request_id: "x".repeat(65), ..of(1) };
        assert_eq!(fields(claim(&request)), ["hold_ms", "request_id"]);
    }

    #[test]
    fn a_hold_out_share_is_at_least_0_and_below_1() {
        let of = |hold_out_share| v1::ClaimRequest { quotes: vec![Vec::new()], hold_out_share, ..Default::default() };
        assert_eq!([0.0, 0.999].map(|share| fields(claim(&of(share))).len()), [0, 0]);
        for share in [-0.1, 1.0, 10.0, f64::NAN] {
            assert_eq!(fields(claim(&of(share))), ["hold_out_share"], "{share}");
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
