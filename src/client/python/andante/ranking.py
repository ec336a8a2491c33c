"""Applies offers to a slate that a ranker builds with a rule of its own. Nothing here calls a node."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from andante.candidates import RELEVANCE_MAX, best_first, clamped
from andante.errors import AndanteError
from andante.v1.score_pb2 import CLAIM_STATUS_PLACED, ClaimResult, Offer, Placement

# A function that builds the slate. It gets the value of every candidate, ordered from best to worst, and returns the
# tracks to play. It runs several times and must give equal slates for equal input.
Choose = Callable[[dict[str, float]], Iterable[str]]


def apply_offers(relevances: Mapping[str, float], offers: Iterable[Offer]) -> dict[str, float]:
    """Returns `relevance * (1 + score)` for each track, ordered from best to worst.

    Tracks with equal values keep their order, and tracks whose relevance is NaN come last.
    """
    values = dict(relevances)
    for offer in offers:
        track = offer.track_id
        if track not in relevances:
            raise ValueError(f"there is an offer for the track {track!r}, which has no relevance")
        values[track] = relevances[track] * (1 + offer.score)
    return best_first(values)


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
        error: Why the client had to build the slate without promotion, or None.
        displaced: The tracks that promotion pushed out of the slate, in the order that they would have had.
        listener_cost: The share of the slate's summed relevance that promotion gave up, such as 0.02 for 2 %.
        offers: All offers that the ranking was given, including those that were not claimed.
    """

    tracks: list[str]
    placements: dict[str, Placement] = field(default_factory=dict)
    held_out: dict[str, Placement] = field(default_factory=dict)
    refused: dict[str, ClaimResult] = field(default_factory=dict)
    unused: list[Placement] = field(default_factory=list)
    error: AndanteError | None = None
    displaced: list[str] = field(default_factory=list, compare=False)
    listener_cost: float = field(default=0.0, compare=False)
    offers: list[Offer] = field(default_factory=list, compare=False)


class Ranking:
    """Decides which offers to claim, and builds a slate in which every lift is paid for.

    A track whose offer has `protects` set stays in the slate, is never claimed, and is ordered by its own relevance.
    Promoted tracks displace the least relevant other tracks and take their positions, so no track moves down. An offer
    is not claimed if your rule allows its track only in place of a particular one, for example because both have the
    same artist. The offers of opt-ins get only what the paid ones leave.

    Example:
        ranking = Ranking(relevances, reply.offers, choose=one_track_per_artist)
        wanted = ranking.to_claim()
        ranking.record(wanted, client.claim(wanted))
        slate = ranking.slate()
    """

    def __init__(self, relevances: Mapping[str, float], offers: Iterable[Offer], choose: Choose) -> None:
        """Prepares the ranking of one request. Offers for tracks that are in the slate without promotion are ignored.

        Args:
            relevances: The relevance of each candidate, by track id.
            offers: The offers for these candidates.
            choose: A function that builds the slate from the ranked candidates.
        """
        if not callable(choose):
            raise TypeError(f"choose must be a function, but is {choose!r}. For a plain length, call build_slate")
        self._relevances = dict(relevances)
        self._choose = choose
        self._given = list(offers)
        self._offers = {offer.track_id: offer for offer in self._given if not offer.protects}
        self._placed: dict[str, Placement] = {}
        self._refused: dict[str, ClaimResult] = {}
        # A node that knows only the cutoff also protects tracks that your rule leaves out.
        self._protected = {offer.track_id for offer in self._given if offer.protects}
        if self._protected:
            self._protected.intersection_update(self._organic)
        self._open_to_paid = {offer.track_id for offer in self._given if offer.protects and offer.opt_in}
        for track in list(self._offers):
            if track in self._organic or self._is_swap(track):
                del self._offers[track]

    def to_claim(self) -> list[Offer]:
        """Returns the offers that the slate uses and that have not been claimed yet, in the order of the slate.

        After a refusal, another offer may move into the slate. Call this method again if you have time to claim it.
        """
        standing = [track for track in self._offers if track not in self._refused]
        unclaimed = {track: self._offers[track] for track in standing if track not in self._placed}
        return [unclaimed.pop(track) for track in self._tracks(standing) if track in unclaimed] if unclaimed else []

    def record(self, offers: Sequence[Offer], results: Sequence[ClaimResult]) -> None:
        """Records the results of claiming these offers."""
        if len(offers) != len(results):
            raise ValueError(f"there are {len(offers)} offers but {len(results)} results")
        for offer, result in zip(offers, results, strict=True):
            if offer.protects:
                continue
            track = offer.track_id
            self._offers[track] = offer
            if result.status == CLAIM_STATUS_PLACED:
                self._placed[track] = result.placement
                self._refused.pop(track, None)
            else:
                self._refused[track] = result

    def slate(self) -> Slate:
        """Builds the slate. Offers that were refused, held out or never claimed do not lift their tracks."""
        # A track that drops out is not paid for, so its lift must not affect the others either. Hold-outs drop out by
        # the same rule, so that both groups report on the same kind of placements.
        kept = set(self._placed)
        tracks = self._tracks(kept)
        while not kept.issubset(tracks):
            kept.intersection_update(tracks)
            tracks = self._tracks(kept)
        held_out = {track: self._placed[track] for track in tracks if track in kept and self._placed[track].hold_out}
        lifted = kept.difference(held_out)
        if held_out:
            tracks = self._tracks(lifted)
        placements = {track: self._placed[track] for track in tracks if track in lifted}
        used, played = {*placements, *held_out}, set(tracks)
        return Slate(
            tracks=tracks,
            placements=placements,
            held_out=held_out,
            refused=dict(self._refused),
            unused=[placement for track, placement in self._placed.items() if track not in used],
            displaced=[track for track in self._organic if track not in played],
            listener_cost=self._listener_cost(tracks),
            offers=list(self._given),
        )

    @cached_property
    def _by_relevance(self) -> dict[str, float]:
        return best_first(self._relevances)

    @cached_property
    def _organic(self) -> list[str]:
        """The slate without promotion."""
        return self._chosen(dict(self._by_relevance))

    def _tracks(self, lifted: Collection[str]) -> list[str]:
        """Builds the slate with the paid lifts of these tracks, and then lets their opt-ins in."""
        paid: dict[str, Offer] = {}
        opt_ins: dict[str, Offer] = {}
        for track in lifted:
            offer = self._offers[track]
            (opt_ins if offer.opt_in else paid)[track] = offer
        tracks = self._lifted(self._organic, {}, paid, self._protected - self._open_to_paid)
        if opt_ins:
            placed = {track: paid[track] for track in tracks if track in paid}
            tracks = self._lifted(tracks, placed, opt_ins, {*placed, *self._protected.intersection(tracks)})
        return self._ordered(tracks) if lifted else tracks

    def _ordered(self, tracks: list[str]) -> list[str]:
        """Moves the promoted tracks to the positions of the displaced ones, as far as the rule allows."""
        wanted = _in_place(tracks, self._organic)
        if wanted == tracks:
            return wanted
        confirmed = self._chosen(_led_by(self._by_relevance, wanted))
        return confirmed if set(confirmed) == set(tracks) else tracks

    def _is_swap(self, track: str) -> bool:
        """Whether the rule takes this track only in place of a particular one. A slate of one cannot show that."""
        if track not in self._relevances:
            return False
        chosen = set(self._chosen(_led_by(self._by_relevance, [track])))
        dropped = [other for other in self._organic if other not in chosen]
        if track not in chosen or not 0 < len(dropped) < len(self._organic):
            return False
        both = [track, *dropped]
        return not set(both).issubset(self._chosen(_led_by(self._by_relevance, both)))

    def _lifted(self, base: list[str], fixed: dict[str, Offer], lifts: dict[str, Offer], kept: set[str]) -> list[str]:
        """Adds lifts to the slate `base`, which has the lifts `fixed`. None of them may displace a track of `kept`.

        That usually runs the rule one to three times.
        """
        while lifts:
            ranked = apply_offers(self._relevances, (fixed | lifts).values())
            plain = self._chosen(dict(ranked))
            if kept.issubset(plain):
                return plain
            # The rule first chooses the tracks with the kept ones in front, and then orders what it has chosen.
            members = set(self._chosen(_moved_to_front(ranked, kept)))
            tracks = self._chosen(_others_moved_back(ranked, members))
            if kept.issubset(tracks):
                return tracks
            # The rule still drops a kept track, so try again without the weakest lift that it used.
            used = [track for track in ranked if track in lifts and track in plain]
            lifts = {track: lifts[track] for track in used[:-1]}
        return list(base)

    def _chosen(self, ranked: dict[str, float]) -> list[str]:
        return list(self._choose(ranked))

    def _listener_cost(self, tracks: list[str]) -> float:
        lost = self._sum(self._organic) - self._sum(tracks)
        total = self._sum(track for track in self._organic if self._relevances.get(track, 0.0) <= RELEVANCE_MAX)
        if lost > total:
            return 1.0
        return lost / total if total else 0.0

    def _sum(self, tracks: Iterable[str]) -> float:
        return math.fsum([clamped(self._relevances.get(track, 0.0)) for track in tracks])


def _in_place(tracks: list[str], organic: list[str]) -> list[str]:
    """Orders a slate like the organic one. Its other tracks take the free positions, in their order."""
    members, staying = set(tracks), set(organic)
    entering = iter([track for track in tracks if track not in staying])
    placed = [track if track in members else next(entering, None) for track in organic]
    return [*(track for track in placed if track is not None), *entering]


def _led_by(ranked: dict[str, float], tracks: list[str]) -> dict[str, float]:
    """Puts these tracks first in this order, and gives them the highest value."""
    front = dict.fromkeys((track for track in tracks if track in ranked), next(iter(ranked.values()), 0.0))
    return front | ranked | front


def _moved_to_front(ranked: dict[str, float], tracks: Collection[str]) -> dict[str, float]:
    """Puts these tracks first, and gives them the highest value."""
    highest = next(iter(ranked.values()), 0.0)
    front = {track: highest for track in ranked if track in tracks}
    return front | {track: value for track, value in ranked.items() if track not in tracks}


def _others_moved_back(ranked: dict[str, float], tracks: Collection[str]) -> dict[str, float]:
    """Puts all other tracks behind these, and lowers their values accordingly."""
    front = {track: value for track, value in ranked.items() if track in tracks}
    lowest = next(reversed(front.values()), math.inf)
    return front | {track: min(value, lowest) for track, value in ranked.items() if track not in tracks}
