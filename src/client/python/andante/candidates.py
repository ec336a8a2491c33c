"""Selects the candidates that a node gets, and those that can be in a slate. Nothing here calls a node."""

from __future__ import annotations

import heapq
import math
from collections.abc import Collection, Iterable, Mapping
from operator import countOf
from typing import Any

# The limits of a score request.
CANDIDATES_MAX = 500
TRACK_ID_BYTES_MAX = 64
RELEVANCE_MAX = 1_000_000.0
# A track that is more than this many times as relevant as the next one is taken for pinned.
PIN_RATIO = 20
# Pins may be more than half of a slate only if they have at least this relevance.
PIN_MAJORITY_RELEVANCE_MIN = 1_000.0
# A boost multiplies a relevance by at most 11, so a track up to this relevance cannot displace a pin's placeholder.
UNPINNED_RELEVANCE_MAX = 50_000.0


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
        self._best: list[str] = []

    def best(self, count: int) -> list[str]:
        """Returns this number of the most relevant tracks, in the order of `best_first`."""
        relevances = self.relevances
        if len(self._best) < min(count, len(relevances)):
            if len(relevances) > CANDIDATES_MAX or math.isnan(sum(self.values)):
                self._best = list(best_first(relevances))
            else:
                lowest = heapq.nlargest(count, self.values)[-1]
                tracks = [track for track, relevance in relevances.items() if relevance >= lowest]
                self._best = sorted(tracks, key=relevances.__getitem__, reverse=True)
        return self._best[:count]

    def pins(self, length: int) -> list[str] | None:
        """Returns the tracks with a relevance above the valid range, most relevant first.

        A 0.7.0 node ranks such a track last, so `sendable` gives it a placeholder with the highest valid relevance. The
        result is None if a node might not return these placeholders as the first tracks of a slate of this length.
        """
        # No value is above the Euclidean norm, which takes a third of the time of `max`.
        if math.hypot(*self.values) <= RELEVANCE_MAX or max(self.values) <= RELEVANCE_MAX:
            return []
        relevances = self.relevances
        high = best_first({track: value for track, value in relevances.items() if value > UNPINNED_RELEVANCE_MAX})
        pins = [track for track, value in high.items() if value > RELEVANCE_MAX]
        if pins and (len(pins) > length or len(pins) < len(high)):
            return None
        return pins

    def sendable(self) -> dict[str, float]:
        """Returns the 500 most relevant candidates, with a placeholder for each that a node would refuse or misplace.

        The placeholder keeps the candidate's rank, so that the node finds the same slate as the ranker.
        """
        relevances, tracks = self.relevances, self.tracks
        if len(tracks) > CANDIDATES_MAX:
            tracks = self.best(CANDIDATES_MAX)
            relevances = {track: relevances[track] for track in tracks}
        if all(relevances[track] <= RELEVANCE_MAX for track in self.best(1)) and _are_ascii_track_ids(tracks):
            return relevances
        sent = {}
        for position, (track, relevance) in enumerate(relevances.items()):
            is_faulty = relevance > RELEVANCE_MAX or not is_track_id(track)
            sent[placeholder(position) if is_faulty else track] = min(relevance, RELEVANCE_MAX)
        return sent

    def shortlist(self, count: int, lifted: Collection[str]) -> dict[str, float]:
        """Returns the lifted tracks and at least this number of the most relevant others.

        A `Ranking` builds the same slate from these as from all candidates, if neither its length nor its organic depth
        is above `count`. The tracks keep the order of the candidates, because that order breaks ties.
        """
        members = set(self.best(count))
        if not members.isdisjoint(lifted):
            # A lift lowers a negative relevance, and so may make room for another track.
            members.update(self.best(count + len(lifted)))
        members.update(lifted)
        return {track: self.relevances[track] for track in filter(members.__contains__, self.relevances)}


def best_first(values: Mapping[str, float]) -> dict[str, float]:
    """Sorts tracks from the highest value to the lowest. Equal values keep their order, and NaN comes last."""
    numbers = [track for track, value in values.items() if not math.isnan(value)]
    ranked = {track: values[track] for track in sorted(numbers, key=values.__getitem__, reverse=True)}
    return ranked if len(ranked) == len(values) else ranked | dict(values)


def clamped(relevance: float) -> float:
    """Returns the nearest valid relevance. NaN counts as 0."""
    return min(relevance, RELEVANCE_MAX) if relevance > 0 else 0.0


def sum_without_pins(relevances: Iterable[float]) -> float:
    """Returns the summed relevance of a slate, as a node computes it for the listener cost.

    It leaves out relevances above the valid range, and then the tracks that dwarf all less relevant ones, if they are
    in the better half or have a relevance of at least 1,000. Either would hide what promotion costs the other tracks.
    """
    ranked = sorted((clamped(relevance) for relevance in relevances if not relevance > RELEVANCE_MAX), reverse=True)
    for pins in range(len(ranked) - 1, 0, -1):
        may_be_pins = pins <= len(ranked) // 2 or ranked[pins - 1] >= PIN_MAJORITY_RELEVANCE_MIN
        if may_be_pins and ranked[pins] > 0 and ranked[pins - 1] > PIN_RATIO * ranked[pins]:
            return math.fsum(ranked[pins:])
    return math.fsum(ranked)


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
