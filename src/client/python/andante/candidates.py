"""Turns any candidates into a list that a node accepts. Nothing here calls a node."""

from __future__ import annotations

import math
from collections.abc import Mapping
from itertools import islice
from typing import Any

# The limits of a score request.
CANDIDATES_MAX = 500
TRACK_ID_BYTES_MAX = 64
RELEVANCE_MAX = 1_000_000.0


def is_track_id(value: object) -> bool:
    """Returns whether a node accepts this value as the id of a track."""
    try:
        return isinstance(value, str) and 0 < len(value.encode()) <= TRACK_ID_BYTES_MAX
    except UnicodeEncodeError:
        return False


def as_numbers(relevances: Mapping[str, Any]) -> dict[str, float]:
    """Returns the relevances as floats. A value that is not a number, such as None, becomes NaN."""
    return {track: _number(value) for track, value in relevances.items()}


def best_first(values: Mapping[str, float]) -> dict[str, float]:
    """Sorts tracks from the highest value to the lowest. Equal values keep their order, and NaN comes last."""
    numbers = [track for track, value in values.items() if not math.isnan(value)]
    return {track: values[track] for track in sorted(numbers, key=values.__getitem__, reverse=True)} | dict(values)


def sendable(relevances: Mapping[str, float]) -> dict[str, float]:
    """Returns the 500 most relevant candidates, with a placeholder for each one that a node would refuse or misplace.

    The placeholder keeps the candidate's rank, so that the node finds the same slate as the ranker.
    """
    if len(relevances) > CANDIDATES_MAX:
        relevances = dict(islice(best_first(relevances).items(), CANDIDATES_MAX))
    sent = {}
    for position, (track, relevance) in enumerate(relevances.items()):
        is_faulty = relevance > RELEVANCE_MAX or not is_track_id(track)
        sent[f"(faulty candidate {position})" if is_faulty else track] = min(relevance, RELEVANCE_MAX)
    return sent


def clamped(relevance: float) -> float:
    """Returns the nearest valid relevance. NaN counts as 0."""
    return min(relevance, RELEVANCE_MAX) if relevance > 0 else 0.0


def _number(value: Any) -> float:
    try:
        return float(value)
    except (TypeError, ValueError, OverflowError):
        return math.nan
