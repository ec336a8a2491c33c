//! Operations in `ClusterService`: validation of requests, and errors.

use andante_api::v1::{self, OperationKind};
use andante_campaign::limits::REQUEST_ID_BYTES_MAX;
use andante_cluster::directory::{
    BYTES_PER_SECOND_MIN, MAX_MOVES_AT_ONCE, MAX_REASON_BYTES, REPLICATION_FACTORS, STEP_TIMEOUT_MS,
};
use andante_rules::validate::Violations;
use tonic_types::FieldViolation;

/// Checks the specification of an operation.
pub(super) fn spec(spec: Option<&v1::OperationSpec>) -> Result<&v1::OperationSpec, Vec<FieldViolation>> {
    let mut bad = Violations::default();
    let missing = v1::OperationSpec::default();
    let requested = spec.unwrap_or(&missing);
    let kind = requested.kind();
    let is_kind = !matches!(kind, OperationKind::Unspecified | OperationKind::Heal);
    bad.check(is_kind, || "spec.kind".into(), || "must be a kind of operation that an operator can start".into());
    let moves = kind == OperationKind::Move;
    let names_node = is_kind && !moves && !matches!(kind, OperationKind::Rebalance | OperationKind::Replicate);
    bad.check(!names_node || requested.node_id != 0, || "spec.node_id".into(), || "must name a node".into());
    bad.check(!moves || requested.from_node_id != 0, || "spec.from_node_id".into(), || "must name a node".into());
    bad.check(!moves || requested.to_node_id != 0, || "spec.to_node_id".into(), || "must name a node".into());
    let others = &requested.other_node_ids;
    bad.check(
        others.is_empty() || matches!(kind, OperationKind::Drain | OperationKind::Decommission),
        || "spec.other_node_ids".into(),
        || "is allowed only for a drain or a decommission".into(),
    );
    let distinct = std::collections::BTreeSet::from_iter(others.iter().chain([&requested.node_id]));
    bad.check(
        distinct.len() > others.len(),
        || "spec.other_node_ids".into(),
        || "must name each node only once".into(),
    );
    let factor = requested.replication_factor;
    match kind {
        OperationKind::Replicate => bad.check(
            REPLICATION_FACTORS.contains(&factor),
            || "spec.replication_factor".into(),
            || format!("must be 3 or 5, but is {factor}"),
        ),
        _ => bad.check(factor == 0, || "spec.replication_factor".into(), || "is allowed only for REPLICATE".into()),
    }
    check_reason(&mut bad, "spec.reason", &requested.reason);
    bad.check(
        requested.until_ms == 0 || kind == OperationKind::Cordon,
        || "spec.until_ms".into(),
        || "is allowed only for a cordon".into(),
    );
    check_moves(&mut bad, "spec.moves_at_once", requested.moves_at_once);
    check_bytes(&mut bad, "spec.bytes_per_second", requested.bytes_per_second);
    let timeout_ms = requested.step_timeout_ms;
    bad.check(
        timeout_ms == 0 || STEP_TIMEOUT_MS.contains(&timeout_ms),
        || "spec.step_timeout_ms".into(),
        || andante_base::words::outside(timeout_ms, *STEP_TIMEOUT_MS.start(), *STEP_TIMEOUT_MS.end()),
    );
    bad.finish()?;
    spec.ok_or_else(|| vec![FieldViolation::new("spec", "is missing")])
}

fn check_reason(bad: &mut Violations, field: &str, reason: &str) {
    let bytes = reason.len();
    bad.check(
        bytes <= MAX_REASON_BYTES,
        || field.to_owned(),
        || format!("must have at most {MAX_REASON_BYTES} bytes, but has {bytes}"),
    );
    // Terminals show it, in a line of its own.
    bad.check(!reason.contains(char::is_control), || field.to_owned(), || "must be one line of plain text".into());
}

fn check_moves(bad: &mut Violations, field: &str, moves: u32) {
    bad.check(
        moves <= MAX_MOVES_AT_ONCE,
        || field.to_owned(),
        || format!("must be at most {MAX_MOVES_AT_ONCE}, but is {moves}"),
    );
}

fn check_bytes(bad: &mut Violations, field: &str, bytes_per_second: u64) {
    bad.check(
        bytes_per_second == 0 || bytes_per_second >= BYTES_PER_SECOND_MIN,
        || field.to_owned(),
        || format!("must be 0 or at least {BYTES_PER_SECOND_MIN} bytes per second, but is {bytes_per_second}"),
    );
}

/// Checks the plan that a client sends.
pub(super) fn plan(plan: Option<&v1::OperationPlan>) -> Result<(), Vec<FieldViolation>> {
    let mut bad = Violations::default();
    for (at, step) in plan.iter().flat_map(|plan| &plan.steps).enumerate() {
        check_reason(&mut bad, &format!("plan.steps[{at}].reason"), &step.reason);
    }
    bad.finish()
}

/// Checks a request to start an operation.
pub(super) fn start(request: &v1::StartOperationRequest) -> Result<(), Vec<FieldViolation>> {
    spec(request.spec.as_ref())?;
    plan(request.plan.as_ref())?;
    let mut bad = Violations::default();
    let bytes = request.request_id.len();
    bad.check(
        bytes <= REQUEST_ID_BYTES_MAX,
        || "request_id".into(),
        || format!("must have at most {REQUEST_ID_BYTES_MAX} bytes, but has {bytes}"),
    );
    bad.finish()
}

/// Checks a change of an operation. Returns the revision that it is based on; 0: any.
pub(super) fn update(request: &v1::UpdateOperationRequest) -> Result<u64, Vec<FieldViolation>> {
    use v1::OperationState::{Cancelling, Paused, Running, Unspecified};
    let mut bad = Violations::default();
    let revision = andante_rules::validate::check_etag(&mut bad, &request.etag);
    bad.check(
        matches!(request.state(), Running | Paused | Cancelling | Unspecified),
        || "state".into(),
        || "must be RUNNING, PAUSED or CANCELLING".into(),
    );
    let changes = request.state() != Unspecified
        || request.cancel_shard.is_some()
        || request.moves_at_once.is_some()
        || request.bytes_per_second.is_some();
    bad.check(changes, || "state".into(), || "is required unless the request changes something else".into());
    if let Some(moves) = request.moves_at_once {
        bad.check(moves > 0, || "moves_at_once".into(), || "must be at least 1".into());
        check_moves(&mut bad, "moves_at_once", moves);
    }
    check_bytes(&mut bad, "bytes_per_second", request.bytes_per_second.unwrap_or_default());
    check_reason(&mut bad, "reason", &request.reason);
    bad.finish()?;
    Ok(revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields<T>(checked: Result<T, Vec<FieldViolation>>) -> Vec<String> {
        checked.err().unwrap_or_default().into_iter().map(|bad| bad.field).collect()
    }

    #[test]
    fn a_specification_names_what_it_is_about() {
        let of = |kind: OperationKind| v1::OperationSpec { kind: kind.into(), ..Default::default() };
        let table: [(v1::OperationSpec, &[&str]); 9] = [
            (of(OperationKind::Unspecified), &["spec.kind"]),
            (of(OperationKind::Heal), &["spec.kind"]),
            (of(OperationKind::Rebalance), &[]),
            (of(OperationKind::Drain), &["spec.node_id"]),
            (of(OperationKind::Transfer), &["spec.node_id"]),
            (of(OperationKind::Move), &["spec.from_node_id", "spec.to_node_id"]),
            (v1::OperationSpec { node_id: 2, until_ms: 9, ..of(OperationKind::Cordon) }, &[]),
            (v1::OperationSpec { node_id: 2, until_ms: 9, ..of(OperationKind::Drain) }, &["spec.until_ms"]),
            (
                v1::OperationSpec {
                    moves_at_once: 65,
                    bytes_per_second: 65_535,
                    step_timeout_ms: 999,
                    ..of(OperationKind::Rebalance)
                },
                &["spec.moves_at_once", "spec.bytes_per_second", "spec.step_timeout_ms"],
            ),
        ];
        for (asked, expected) in table {
            assert_eq!(fields(spec(Some(&asked))), expected, "{asked:?}");
        }
        assert_eq!(fields(spec(None)), ["spec.kind"]);
    }

    #[test]
    fn a_change_changes_something() {
        let nothing = v1::UpdateOperationRequest::default();
        assert_eq!(fields(update(&nothing)), ["state"]);
        let done = v1::UpdateOperationRequest { state: v1::OperationState::Done.into(), ..nothing.clone() };
        assert_eq!(fields(update(&done)), ["state"]);
        let throttled = v1::UpdateOperationRequest { moves_at_once: Some(0), etag: "x".into(), ..nothing.clone() };
        assert_eq!(fields(update(&throttled)), ["etag", "moves_at_once"]);
        let chatty =
            v1::UpdateOperationRequest { moves_at_once: Some(1), reason: "x".repeat(1_025), ..nothing.clone() };
        assert_eq!(fields(update(&chatty)), ["reason"]);
        let slower =
            |bytes| v1::UpdateOperationRequest { bytes_per_second: Some(bytes), etag: "9".into(), ..nothing.clone() };
        assert_eq!(fields(update(&slower(BYTES_PER_SECOND_MIN - 1))), ["bytes_per_second"]);
        assert_eq!(update(&slower(BYTES_PER_SECOND_MIN)).expect("is valid"), 9);
    }
}
