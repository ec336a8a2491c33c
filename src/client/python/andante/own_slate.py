"""Turns a ranker's own slate into lists that a node accepts. Nothing here calls a node."""

from __future__ import annotations

import heapq
import math
from collections.abc import Mapping, Sequence

import grpc

from andante.candidates import CANDIDATES_MAX, RELEVANCE_MAX, are_track_ids, is_track_id, placeholder
from andante.errors import InvalidRequestError


def own_slate_lists(
    tracks: Sequence[str], pinned: Sequence[str], relevances: Mapping[str, float]
) -> tuple[dict[str, float], list[str]]:
    """Returns the candidates to send, and the pinned ones among them.

    The whole slate comes first, with a pinned placeholder for each invalid id and each repeat. The most relevant of the
    further candidates that can be promoted fill the rest.

    Raises:
        InvalidRequestError: The slate is too long.
    """
    if len(tracks) > CANDIDATES_MAX:
        problem = f"an own slate may have at most {CANDIDATES_MAX} tracks, but has {len(tracks)}"
        raise InvalidRequestError(grpc.StatusCode.INVALID_ARGUMENT, problem)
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

    further = [track for track, value in relevances.items() if 0 <= value <= RELEVANCE_MAX and track not in sent]
    if not are_track_ids(further):
        further = [track for track in further if is_track_id(track)]
    room = CANDIDATES_MAX - len(sent)
    if len(further) > room:
        further = heapq.nlargest(room, further, key=relevances.__getitem__)
    for track in further:
        sent[track] = relevances[track]
    return sent, list(dict.fromkeys(pins))
