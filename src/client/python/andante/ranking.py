"""Applies offers to a ranking. Nothing here calls a node."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice

from andante.errors import TransientError
from andante.v1.score_pb2 import CLAIM_STATUS_PLACED, ClaimResult, Offer, Placement

# The length of a slate, or a function that builds the slate. The function gets the value of every candidate, ordered
# from best to worst, and returns the tracks to play. It runs several times and must give equal slates for equal input.
Choose = int | Callable[[dict[str, float]], Iterable[str]]


def apply_offers(relevances: Mapping[str, float], offers: Iterable[Offer]) -> dict[str, float]:
    """Returns `relevance * (1 + score)` for each track, ordered from best to worst.

    Tracks with equal values keep their order, and tracks whose relevance is NaN come last.
    """
    values = dict(relevances)
    for offer in offers:
        if offer.track_id not in relevances:
            raise ValueError(f"there is an offer for the track {offer.track_id!r}, which has no relevance")
        values[offer.track_id] = relevances[offer.track_id] * (1 + offer.score)
    return dict(sorted(values.items(), key=lambda item: math.inf if math.isnan(item[1]) else -item[1]))


@dataclass(frozen=True)
class Slate:
    """The tracks to play. Only the tracks in `placements` were lifted.

    Attributes:
        tracks: The track ids, in the order in which to play them.
        placements: The placement of each promoted track. Report an outcome for every one of them.
        held_out: The hold-out placements, by track. Report outcomes for those that the listener plays anyway.
        refused: The results of the claims that were refused, by track.
        unused: The placements of tracks that dropped out of the slate after they were claimed, and the hold-outs that
            would have dropped out. Report them with `not_used`. `promote` has done that already.
        error: Why `promote` had to build the slate without promotion, or None.
    """

    tracks: list[str]
    placements: dict[str, Placement] = field(default_factory=dict)
    held_out: dict[str, Placement] = field(default_factory=dict)
    refused: dict[str, ClaimResult] = field(default_factory=dict)
    unused: list[Placement] = field(default_factory=list)
    error: TransientError | None = None


class Ranking:
    """Decides which offers to claim, and builds a slate in which every lift is paid for.

    Example:
        ranking = Ranking(relevances, reply.offers, choose=10)
        wanted = ranking.to_claim()
        ranking.record(wanted, client.claim(wanted))
        slate = ranking.slate()
    """

    def __init__(
        self, relevances: Mapping[str, float], offers: Iterable[Offer], choose: Choose, *, only_moved: bool = True
    ) -> None:
        """Prepares the ranking of one request.

        Args:
            relevances: The relevance of each candidate, by track id.
            offers: The offers for these candidates.
            choose: The length of the slate, or a function that builds the slate from the ranked candidates.
            only_moved: Ignores the offers for tracks that are in the slate without any promotion. A campaign then pays
                only if its lift moved the track into the slate. If False, it also pays for a better position.
        """
        if not callable(choose) and choose < 0:
            raise ValueError(f"choose must be a function or a length of at least 0, but is {choose}")
        self._relevances, self._choose = dict(relevances), choose
        self._offers = {offer.track_id: offer for offer in offers}
        self._placed: dict[str, Placement] = {}
        self._refused: dict[str, ClaimResult] = {}
        if only_moved and self._offers:
            for track in self._tracks([]):
                self._offers.pop(track, None)

    def to_claim(self) -> list[Offer]:
        """Returns the offers that the slate uses and that have not been claimed yet, in the order of the slate.

        After a refusal, another offer may move into the slate. Call this method again if you have time to claim it.
        """
        standing = [offer for track, offer in self._offers.items() if track not in self._refused]
        unclaimed = {offer.track_id: offer for offer in standing if offer.track_id not in self._placed}
        return [unclaimed.pop(track) for track in self._tracks(standing) if track in unclaimed] if unclaimed else []

    def record(self, offers: Sequence[Offer], results: Sequence[ClaimResult]) -> None:
        """Records the results of claiming these offers."""
        if len(offers) != len(results):
            raise ValueError(f"there are {len(offers)} offers but {len(results)} results")
        for offer, result in zip(offers, results, strict=True):
            self._offers[offer.track_id] = offer
            if result.status == CLAIM_STATUS_PLACED:
                self._placed[offer.track_id] = result.placement
                self._refused.pop(offer.track_id, None)
            else:
                self._refused[offer.track_id] = result

    def slate(self) -> Slate:
        """Builds the slate. Offers that were refused, held out or never claimed do not lift their tracks."""
        # A track that drops out is not paid for, so its lift must not affect the others either. Hold-outs drop out by
        # the same rule, so that both groups report on the same kind of placements.
        kept = set(self._placed)
        tracks = self._tracks(self._offers[track] for track in kept)
        while not kept.issubset(tracks):
            kept.intersection_update(tracks)
            tracks = self._tracks(self._offers[track] for track in kept)
        held_out = {track: self._placed[track] for track in tracks if track in kept and self._placed[track].hold_out}
        lifted = kept.difference(held_out)
        if held_out:
            tracks = self._tracks(self._offers[track] for track in lifted)
        placements = {track: self._placed[track] for track in tracks if track in lifted}
        used = {*placements, *held_out}
        return Slate(
            tracks=tracks,
            placements=placements,
            held_out=held_out,
            refused=dict(self._refused),
            unused=[placement for track, placement in self._placed.items() if track not in used],
        )

    def _tracks(self, offers: Iterable[Offer]) -> list[str]:
        ranked = apply_offers(self._relevances, offers)
        return list(self._choose(ranked) if callable(self._choose) else islice(ranked, self._choose))
