"""Checks the arguments of a ranker, and builds its requests. Nothing here calls a node."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from numbers import Integral
from typing import Any, NamedTuple, TypedDict

import grpc

from andante.errors import InvalidRequestError
from andante.history import History, request_parts
from andante.hold_out import is_held_out
from andante.v1.score_pb2 import BuildSlateRequest

ARM_MAX = 65_535
COUNT_MAX = 2**32 - 1


class _RequiredOptions(TypedDict):
    listener_id: str
    surface: str
    market: str


class SlateOptions(_RequiredOptions, total=False):
    """The keyword arguments that all methods for a slate share. `build_slate` describes them."""

    model: str
    arm: int
    organic_depth: int
    history: History | None
    promoted_recently: int
    skipped_track_ids: Iterable[str]
    hold_out_share: float
    hold_out_salt: str
    request_id: str


class Lists(NamedTuple):
    """The candidates in the form in which a request has them."""

    tracks: list[str]
    relevances: list[float]


@dataclass(kw_only=True)
class Options:
    """The `SlateOptions` of one call, checked and with their defaults."""

    listener_id: str
    surface: str
    market: str
    model: str = ""
    arm: int = 0
    organic_depth: int = 0
    history: History | None = None
    promoted_recently: int = 0
    skipped_track_ids: Iterable[str] = ()
    hold_out_share: float = 0.0
    hold_out_salt: str = ""
    request_id: str = ""

    def __post_init__(self) -> None:
        if self.history is not None and self.promoted_recently:
            raise ValueError("give either history or promoted_recently")
        _check_count("arm", self.arm, ARM_MAX)
        _check_count("organic_depth", self.organic_depth, COUNT_MAX)
        _check_count("promoted_recently", self.promoted_recently, COUNT_MAX)
        self.skipped_track_ids = listed("skipped_track_ids", self.skipped_track_ids)

    def request(self, candidates: Lists, slate_length: int) -> BuildSlateRequest:
        """Builds the request for a slate of these candidates.

        Raises:
            InvalidRequestError: A value cannot be sent as text.
        """
        for name in ("listener_id", "surface", "market", "model", "request_id"):
            _check_text(name, getattr(self, name))
        skipped = set(self.skipped_track_ids)
        promoted_recently = self.promoted_recently
        # Protobuf accepts a dict for a nested message, but its type stubs do not say so.
        promotions: Any = None
        if self.history is not None:
            remembered, promotions = request_parts(self.history)
            skipped.update(remembered)
            promoted_recently = self.history.promoted_recently
        share = self.hold_out_share
        return BuildSlateRequest(
            track_ids=candidates.tracks,
            relevances=candidates.relevances,
            slate_length=slate_length,
            listener_id=self.listener_id,
            surface=self.surface,
            market=self.market,
            model=self.model,
            arm=self.arm,
            organic_depth=self.organic_depth,
            history=promotions,
            promoted_recently=promoted_recently,
            skipped_track_ids=skipped.intersection(candidates.tracks) if skipped else (),
            hold_out_share=share,
            hold_out=bool(share) and is_held_out(self.listener_id, share, self.hold_out_salt),
            request_id=self.request_id,
        )


def listed(name: str, track_ids: Iterable[str]) -> list[str]:
    """Lists the track ids of an argument. A single string would silently become a list of letters."""
    if isinstance(track_ids, str):
        raise TypeError(f"{name} must be a collection of track ids, but is a single string")
    return list(track_ids)


def _check_count(name: str, value: Any, limit: int) -> None:
    """Names a wrong value, which Protobuf's own errors do not."""
    if not isinstance(value, int | Integral):
        raise TypeError(f"{name} must be an integer, but is {value!r}")
    if not 0 <= int(value) <= limit:
        raise ValueError(f"{name} must be from 0 to {limit}, but is {value}")


def _check_text(name: str, value: Any) -> None:
    """Refuses a value that cannot be sent as text, in the same way as a node refuses an invalid text."""
    if isinstance(value, str) and value.isascii():
        return
    try:
        BuildSlateRequest(**{name: value})
    except (TypeError, ValueError):
        error = InvalidRequestError(grpc.StatusCode.INVALID_ARGUMENT, f"{name} must be a string, but is {value!r}")
        error.violations[name] = "must be a string"
        raise error from None
