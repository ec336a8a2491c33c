"""Builds the events that report what happened to a placement. Each function takes a placement or its token."""

from __future__ import annotations

from andante.v1 import outcome_pb2
from andante.v1.outcome_pb2 import OutcomeEvent, OutcomeResult, OutcomeStatus
from andante.v1.score_pb2 import ClaimResult, ClaimStatus, Placement

# The largest number of events that a node accepts in one report.
EVENTS_MAX = 1_000
# An event with one of these statuses must be reported again.
OPEN_STATUSES = (outcome_pb2.OUTCOME_STATUS_UNAVAILABLE, outcome_pb2.OUTCOME_STATUS_UNKNOWN)


def last_report(placement: Placement | bytes, stream_ms: int, *, skipped: bool = False) -> OutcomeEvent:
    """The play is over and lasted `stream_ms` in total. It either bills, or its money is freed at once."""
    if stream_ms < 0:
        raise ValueError(f"stream_ms must be at least 0, but is {stream_ms}")
    kind = outcome_pb2.OUTCOME_KIND_SKIP if skipped else outcome_pb2.OUTCOME_KIND_STREAM
    return OutcomeEvent(token=_token(placement), kind=kind, stream_ms=stream_ms, last=True)


def impression(placement: Placement | bytes) -> OutcomeEvent:
    """The track was shown or started playing."""
    return OutcomeEvent(token=_token(placement), kind=outcome_pb2.OUTCOME_KIND_IMPRESSION)


def saved(placement: Placement | bytes) -> OutcomeEvent:
    """The listener saved the track."""
    return OutcomeEvent(token=_token(placement), kind=outcome_pb2.OUTCOME_KIND_SAVE)


def not_used(placement: Placement | bytes) -> OutcomeEvent:
    """The track was never played. Its money is freed, and later events for it are ignored."""
    return OutcomeEvent(token=_token(placement), kind=outcome_pb2.OUTCOME_KIND_NOT_USED)


def status_name(result: OutcomeResult | ClaimResult) -> str:
    """Returns a result's status as text, such as `BILLED` or `NO_BUDGET`. A newer node's status is a number."""
    statuses = OutcomeStatus if isinstance(result, OutcomeResult) else ClaimStatus
    value = statuses.DESCRIPTOR.values_by_number.get(result.status)
    return value.name.partition("_STATUS_")[2] if value else str(result.status)


def _token(placement: Placement | bytes) -> bytes:
    if isinstance(placement, Placement):
        return placement.token
    if not isinstance(placement, bytes):
        raise TypeError(f"an outcome needs a placement or its token as bytes, but got {type(placement).__name__}")
    return placement
