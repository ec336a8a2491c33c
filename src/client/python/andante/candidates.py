"""Selects the candidates that a node gets. Nothing here calls a node."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from operator import countOf
from typing import Any, NamedTuple

# The limits of a slate's request.
CANDIDATES_MAX = 500
TRACK_ID_BYTES_MAX = 64
RELEVANCE_MAX = 1_000_000.0


def is_track_id(value: object) -> bool:
    """Returns whether a node accepts this value as the id of a track."""
    try:
        return isinstance(value, str) and 0 < len(value.encode()) <= TRACK_ID_BYTES_MAX
    except UnicodeEncodeError:
        return False


def are_track_ids(values: Collection[Any]) -> bool:
    """Returns whether a node accepts all these values as ids of tracks."""
    return _are_ascii_track_ids(values) or all(map(is_track_id, values))


def placeholder(position: int) -> str:
    """Returns the id that a node gets in place of a faulty candidate's."""
    return f"(faulty candidate {position})"


class Sendable(NamedTuple):
    """Candidates that a node accepts.

    Attributes:
        relevances: The relevances by track id or placeholder.
        replaced: The invalid id that each placeholder stands for.
    """

    relevances: dict[str, float]
    replaced: dict[str, str]


class Candidates:
    """The candidates of one request.

    A ranker has hundreds of candidates, so the usual case is checked with built-in functions instead of a Python loop.
    They read lists faster than a dict, and a request needs the same lists.

    Attributes:
        relevances: The relevances as floats. A value that is not a number, such as None, has become NaN.
        tracks: The keys of `relevances`.
        values: The values of `relevances`.
    """

    def __init__(self, relevances: Mapping[str, Any]) -> None:
        self.relevances: dict[str, float] = relevances.copy() if type(relevances) is dict else dict(relevances.items())
        self.tracks = list(self.relevances)
        self.values = list(self.relevances.values())
        if not _are_floats(self.values):
            self.values = _numbers(self.values)
            self.relevances = dict(zip(self.tracks, self.values, strict=True))

    def best(self, count: int) -> list[str]:
        """Returns this number of the most relevant tracks. Equal ones keep their order, and NaN comes last."""
        numbers = [track for track, value in self.relevances.items() if not math.isnan(value)]
        others = [track for track, value in self.relevances.items() if math.isnan(value)]
        numbers.sort(key=self.relevances.__getitem__, reverse=True)
        return [*numbers, *others][:count]

    def sendable(self) -> Sendable:
        """Returns the 500 most relevant candidates, with a placeholder for each id that a node would refuse.

        The placeholder keeps the candidate's rank, so that the node finds the same slate as the ranker.
        """
        relevances = self.relevances
        tracks = self.tracks
        if len(tracks) > CANDIDATES_MAX:
            tracks = self.best(CANDIDATES_MAX)
            relevances = {track: relevances[track] for track in tracks}
        if are_track_ids(tracks):
            return Sendable(relevances, {})
        sent = Sendable({}, {})
        for position, (track, relevance) in enumerate(relevances.items()):
            if is_track_id(track):
                sent.relevances[track] = relevance
            else:
                sent.relevances[placeholder(position)] = relevance
                sent.replaced[placeholder(position)] = track
        return sent


def _are_ascii_track_ids(values: Collection[str]) -> bool:
    try:
        joined = "".join(values)
    except TypeError:
        return False
    if not joined.isascii():
        return False
    # The ids of most catalogues have one length. Separators between them are then evenly spaced, which is faster to
    # check than each length.
    count = len(values)
    if joined and len(joined) % count == 0 and "\n" not in joined:
        length = len(joined) // count
        if "\n".join(values)[length :: length + 1] == "\n" * (count - 1):
            return length <= TRACK_ID_BYTES_MAX
    return all(0 < length <= TRACK_ID_BYTES_MAX for length in set(map(len, values)))


def _are_floats(values: list[Any]) -> bool:
    return not values or (type(values[0]) is float and countOf(map(type, values), float) == len(values))


def _numbers(values: list[Any]) -> list[float]:
    try:
        return list(map(float, values))
    except (TypeError, ValueError, OverflowError):
        return list(map(_number, values))


def _number(value: Any) -> float:
    try:
        return float(value)
    except (TypeError, ValueError, OverflowError):
        return math.nan
