"""Checks the arguments of a ranker, and builds its requests. Nothing here calls a node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from numbers import Integral
from typing import Any, NamedTuple, TypeVar

import grpc

from andante.candidates import CANDIDATES_MAX
from andante.errors import InvalidRequestError
from andante.history import History, request_parts
from andante.v1.score_pb2 import BuildSlateRequest, ScoreRequest

ARM_MAX = 65_535
COUNT_MAX = 2**32 - 1

Request = TypeVar("Request", BuildSlateRequest, ScoreRequest)


class Lists(NamedTuple):
    """The candidates in the form in which a request has them."""

    tracks: list[str]
    relevances: list[float]


def packed_request(kind: type[Request], candidates: Mapping[str, float] | Lists, **fields: Any) -> Request:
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
    tracks, relevances = candidates if isinstance(candidates, Lists) else (list(candidates), list(candidates.values()))
    try:
        return kind(track_ids=tracks, relevances=relevances, **fields)
    except (TypeError, ValueError):
        for track in tracks:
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
    # The fields of a `PromotionHistory`, or None. Protobuf accepts a dict, but its type stubs do not say so.
    promotions: Any


def listeners_past(history: History | None, promoted: int, skipped: Iterable[str]) -> Past:
    """Combines the arguments that describe a listener's past."""
    if history is None:
        return Past(promoted, set(listed("skipped_track_ids", skipped)), None)
    if promoted:
        raise ValueError("give either history or promoted_recently")
    remembered, promotions = request_parts(history)
    return Past(history.promoted_recently, {*remembered, *listed("skipped_track_ids", skipped)}, promotions)
