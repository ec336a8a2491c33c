"""A finished slate, and the scores from which a ranker's own model builds one. Nothing here calls a node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from andante.errors import AndanteError
from andante.v1.score_pb2 import Placement, RefusedOffer


@dataclass(frozen=True)
class Slate:
    """The tracks to play. Only the tracks in `placements` are promoted.

    Attributes:
        tracks: The track ids, in the order in which to play them.
        placements: The placement of each promoted track. Report an outcome for every one of them.
        held_out: The hold-out placements, by track. Report outcomes for those that the listener plays anyway.
        refused: The promotions that won a position but got no token, by track.
        error: Why the client had to build the slate without promotion, or None.
        displaced: The tracks that promotion pushed out of the slate, most relevant first.
        listener_cost: The share of the slate's summed relevance that promotion gave up, such as 0.02 for 2 %.
        owners: The owner of each promoted track's campaign.
        opt_ins: The promoted tracks that an opt-in promotes.
    """

    tracks: list[str]
    placements: dict[str, Placement] = field(default_factory=dict)
    held_out: dict[str, Placement] = field(default_factory=dict)
    refused: dict[str, RefusedOffer] = field(default_factory=dict)
    error: AndanteError | None = None
    displaced: list[str] = field(default_factory=list, compare=False)
    listener_cost: float = field(default=0.0, compare=False)
    owners: dict[str, str] = field(default_factory=dict, compare=False)
    opt_ins: set[str] = field(default_factory=set, compare=False)


class Scores:
    """What `build_scored_slate` gives your ranking function. `Scores()` promotes and protects nothing."""

    def __init__(self, scores: Mapping[str, float] | None = None, protected: Iterable[str] = ()) -> None:
        self._scores = dict(scores or {})
        self._protected = set(protected)

    def of(self, track_id: str) -> float:
        """Returns the track's score, or 0. A score of 0.25 asks you to treat the track as 25 % more relevant."""
        return self._scores.get(track_id, 0.0)

    def protects(self, track_id: str) -> bool:
        """Returns whether this is a track of your own slate that promotion must not displace."""
        return track_id in self._protected
