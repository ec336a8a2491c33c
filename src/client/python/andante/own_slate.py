"""Turns a ranker's own slate and its proposal into requests that a node accepts. Nothing here calls a node."""

from __future__ import annotations

import heapq
import math
from collections.abc import Collection, Sequence

import grpc

from andante.candidates import CANDIDATES_MAX, RELEVANCE_MAX, Candidates, are_track_ids, is_track_id, placeholder
from andante.errors import InvalidRequestError
from andante.requests import Lists, Options
from andante.slate import Scores
from andante.v1.score_pb2 import BuildSlateRequest, GetScoresResponse


def own_slate_request(
    tracks: Sequence[str], pinned: Sequence[str], candidates: Candidates, options: Options
) -> BuildSlateRequest:
    """Returns the request for an own slate.

    The whole slate comes first, with a pinned placeholder for each invalid id and each repeat. The most relevant of the
    further candidates that can be promoted fill the rest.

    Raises:
        InvalidRequestError: The slate is too long, or an option cannot be sent.
    """
    if len(tracks) > CANDIDATES_MAX:
        raise _invalid(f"an own slate may have at most {CANDIDATES_MAX} tracks, but has {len(tracks)}")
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
    request = options.request(Lists([*sent, *further], [*sent.values(), *further.values()]), len(tracks))
    request.own_slate = True
    request.pinned_track_ids.extend(dict.fromkeys(pins))
    return request


def read_scores(own: Sequence[str], request: BuildSlateRequest, reply: GetScoresResponse) -> Scores:
    """Returns the scores of a reply by track."""
    scores = {track: score for track, score in zip(request.track_ids, reply.scores, strict=False) if score > 0}
    marked = set(reply.protected_candidates)
    pins = set(request.pinned_track_ids)
    protected = []
    for position, track in enumerate(own):
        if position in marked or request.track_ids[position] in pins:
            protected.append(track)
    return Scores(scores, protected)


def proposal_positions(own: Sequence[str], request: BuildSlateRequest, proposal: Sequence[str]) -> list[int]:
    """Returns the position of each proposed track among the candidates of the request.

    Raises:
        InvalidRequestError: The proposal cannot be sent.
    """
    if len(proposal) != len(own):
        raise _invalid(f"the proposal has {len(proposal)} tracks, but the own slate has {len(own)}")
    # An invalid or repeated track of the own slate was sent as a placeholder, but the proposal has its own id.
    unused: dict[str, list[int]] = {}
    for position, track in enumerate([*own, *request.track_ids[len(own) :]]):
        unused.setdefault(track, []).append(position)
    positions = []
    for track in proposal:
        if track not in unused:
            raise _invalid(f"the proposal has the track {track!r}, which is not among the candidates that were sent")
        if not unused[track]:
            raise _invalid(f"the proposal repeats the track {track!r}")
        positions.append(unused[track].pop(0))
    return positions


def _invalid(problem: str) -> InvalidRequestError:
    return InvalidRequestError(grpc.StatusCode.INVALID_ARGUMENT, problem)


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
