"""Builds the events that report what happened to a placement. Each function takes a placement or its token."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from andante.units import MILLISECOND
from andante.v1 import outcome_pb2
from andante.v1.outcome_pb2 import OutcomeEvent, OutcomeResult, ReversalResult
from andante.v1.score_pb2 import Placement, RefusedOffer

# The largest number of events that a node accepts in one report.
EVENTS_MAX = 1_000
# An event with one of these statuses must be reported again.
OPEN_STATUSES = (outcome_pb2.OUTCOME_STATUS_UNAVAILABLE, outcome_pb2.OUTCOME_STATUS_UNKNOWN)
# These statuses show a mistake in the caller's program.
INVALID_STATUSES = (outcome_pb2.OUTCOME_STATUS_INVALID_TOKEN, outcome_pb2.OUTCOME_STATUS_INVALID_EVENT)


def can_be_patient(report: Callable[..., object]) -> bool:
    """Returns whether a client's `report` takes `patient`. That of a user's subclass or test double may not."""
    return "patient" in inspect.signature(report).parameters


def last_report(
    placement: Placement | bytes, stream_ms: int | timedelta, *, skipped: bool = False, new_listener: bool = False
) -> OutcomeEvent:
    """The play is over and lasted `stream_ms` in total. It either bills, or its money is freed at once.

    `new_listener` marks a listener who is new to the track's artist.
    """
    if isinstance(stream_ms, timedelta):
        # Rounding up could bill a play that was just too short.
        stream_ms = stream_ms // MILLISECOND
    if stream_ms < 0:
        raise ValueError(f"stream_ms must be at least 0, but is {stream_ms}")
    kind = outcome_pb2.OUTCOME_KIND_SKIP if skipped else outcome_pb2.OUTCOME_KIND_STREAM
    return OutcomeEvent(token=token_of(placement), kind=kind, stream_ms=stream_ms, last=True, new_listener=new_listener)


def impression(placement: Placement | bytes) -> OutcomeEvent:
    """The track was shown or started playing."""
    return OutcomeEvent(token=token_of(placement), kind=outcome_pb2.OUTCOME_KIND_IMPRESSION)


def saved(placement: Placement | bytes) -> OutcomeEvent:
    """The listener saved the track."""
    return OutcomeEvent(token=token_of(placement), kind=outcome_pb2.OUTCOME_KIND_SAVE)


def not_used(placement: Placement | bytes) -> OutcomeEvent:
    """The track was never played. Its money is freed, and later events for it are ignored."""
    return OutcomeEvent(token=token_of(placement), kind=outcome_pb2.OUTCOME_KIND_NOT_USED)


def status_name(result: OutcomeResult | RefusedOffer | ReversalResult) -> str:
    """Returns a result's status as text, such as `BILLED` or `NO_BUDGET`. A newer node's status is a number."""
    statuses: Any = result.DESCRIPTOR.fields_by_name["status"].enum_type
    value = statuses.values_by_number.get(result.status)
    return value.name.partition("_STATUS_")[2] if value else str(result.status)


def placement_id(placement: Placement | bytes) -> str:
    """Returns the id under which a placement appears in the feed and the decision log. It makes no call."""
    token = token_of(placement)
    match token[:1], len(token):
        case b"\x01", 58:
            return "p" + (token[6:22] + token[24:26]).hex()
        case b"\x02", 64:
            return "p" + (token[6:24] + token[32:47]).hex()
        case b"\x03", 64:
            return "p" + (token[6:24] + token[32:54] + token[1:2]).hex()
    raise ValueError(f"these {len(token)} bytes are not the token of a placement")


def token_of(placement: Placement | bytes) -> bytes:
    """Returns the token of a placement, or the token itself."""
    if isinstance(placement, Placement):
        return placement.token
    if not isinstance(placement, bytes):
        raise TypeError(f"expected a placement or its token as bytes, but got {type(placement).__name__}")
    return placement
