"""Turns a ranker's own slate into lists that a node accepts. Nothing here calls a node."""

from __future__ import annotations

import heapq
import math
from collections.abc import Collection, Sequence

import grpc

from andante.candidates import CANDIDATES_MAX, RELEVANCE_MAX, Candidates, are_track_ids, is_track_id, placeholder
from andante.errors import InvalidRequestError
from andante.requests import Lists


def own_slate_lists(tracks: Sequence[str], pinned: Sequence[str], candidates: Candidates) -> tuple[Lists, list[str]]:
    """Returns the candidates to send, and the pinned ones among them.

    The whole slate comes first, with a pinned placeholder for each invalid id and each repeat. The most relevant of the
    further candidates that can be promoted fill the rest.

    Raises:
        InvalidRequestError: The slate is too long.
    """
    if len(tracks) > CANDIDATES_MAX:
        problem = f"an own slate may have at most {CANDIDATES_MAX} tracks, but has {len(tracks)}"
        raise InvalidRequestError(grpc.StatusCode.INVALID_ARGUMENT, problem)
    relevances = candidates.relevances
    sent: dict[str, float] = {}
    pins = [track for track in pinned if is_track_id(track)]
    for position, track in enumerate(tracks):
        if is_track_id(track) and track not in sent:
            sent[track] = relevances.get(track, math.nan)
            continue
        sent[placeholder(position)] = math.nan
        pins.append(placeholder(position))
        # As on a node, a repeated track stays in all its positions.
        if is_track_id(track):
            pins.append(track)

    further = _further(candidates, sent)
    return Lists([*sent, *further], [*sent.values(), *further.values()]), list(dict.fromkeys(pins))


def _further(candidates: Candidates, slate: Collection[str]) -> dict[str, float]:
    """Returns the most relevant candidates outside the slate that can be promoted, as many as fit into the request."""
    further = candidates.relevances.copy()
    for track in slate:
        further.pop(track, None)
    # The norm is at least the highest value, and fails the comparison if a value is NaN.
    if not (math.hypot(*candidates.values) <= RELEVANCE_MAX and min(candidates.values, default=0) >= 0):
        further = {track: value for track, value in further.items() if 0 <= value <= RELEVANCE_MAX}
    if not are_track_ids(candidates.tracks):
        further = {track: value for track, value in further.items() if is_track_id(track)}
    room = CANDIDATES_MAX - len(slate)
    if len(further) > room:
        return {track: further[track] for track in heapq.nlargest(room, further, key=further.__getitem__)}
    return further
