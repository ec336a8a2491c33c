"""Checks the arguments of a ranker, and builds its requests. Nothing here calls a node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from numbers import Integral
from typing import Any, NamedTuple, TypeVar

import grpc

from andante.candidates import CANDIDATES_MAX
from andante.errors import InvalidRequestError
from andante.history import History, ListenerHistory
from andante.v1.score_pb2 import BuildSlateRequest, PromotionHistory, ScoreRequest

ARM_MAX = 65_535
COUNT_MAX = 2**32 - 1

Request = TypeVar("Request", BuildSlateRequest, ScoreRequest)


def packed_request(kind: type[Request], relevances: Mapping[str, float], **fields: Any) -> Request:
    """Builds a request with packed lists. It names a wrong value, which Protobuf's own errors do not."""
    limits = {
        "arm": ARM_MAX,
        "slate_length": CANDIDATES_MAX,
        "organic_depth": COUNT_MAX,
        "promoted_recently": COUNT_MAX,
    }
    for name, limit in limits.items():
        if fields[name] is None:
            raise TypeError(f"{name} must be an integer, but is None")
        if not 0 <= fields[name] <= limit:
            raise ValueError(f"{name} must be from 0 to {limit}, but is {fields[name]}")
    fields["skipped_track_ids"] = listed("skipped_track_ids", fields["skipped_track_ids"])
    try:
        return kind(track_ids=list(relevances), relevances=list(relevances.values()), **fields)
    except (TypeError, ValueError):
        for track in relevances:
            if not isinstance(track, str | bytes):
                raise TypeError(f"a track id must be a string, but one is {track!r}") from None
        for name in limits:
            if not isinstance(fields[name], Integral):
                raise TypeError(f"{name} must be an integer, but is {fields[name]!r}") from None
        raise


def listed(name: str, track_ids: Iterable[str]) -> list[str]:
    """Lists the track ids of an argument. A single string would silently become a list of letters."""
    if isinstance(track_ids, str):
        raise TypeError(f"{name} must be a collection of track ids, but is a single string")
    return list(track_ids)


def check_texts(**fields: Any) -> None:
    """Refuses a value that cannot be sent as text, in the same way as a node refuses an invalid text."""
    for name, value in fields.items():
        if isinstance(value, str) and value.isascii():
            continue
        try:
            ScoreRequest(**{name: value})
        except (TypeError, ValueError):
            error = InvalidRequestError(grpc.StatusCode.INVALID_ARGUMENT, f"{name} must be a string, but is {value!r}")
            error.violations[name] = "must be a string"
            raise error from None


class Past(NamedTuple):
    """What a request says about a listener's past. Only a `History` gives it `promotions`."""

    promoted_recently: int
    skipped: set[str]
    promotions: PromotionHistory | None


def listeners_past(history: History | ListenerHistory | None, promoted: int, skipped: Iterable[str]) -> Past:
    """Combines the arguments that describe a listener's past."""
    if history is None:
        return Past(promoted, set(listed("skipped_track_ids", skipped)), None)
    if isinstance(history, History):
        if promoted:
            raise ValueError("give either history or promoted_recently")
        all_skipped = {*history.skipped_track_ids, *listed("skipped_track_ids", skipped)}
        return Past(history.promoted_recently, all_skipped, history.to_message())
    if promoted or skipped:
        raise ValueError("give either history or promoted_recently and skipped_track_ids")
    return Past(history.promoted_recently, set(history.skipped_track_ids), None)
