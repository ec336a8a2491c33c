"""Remembers how much of their offers the slates have used, until a later request tells a node."""

from __future__ import annotations

import threading

from andante.ranking import Slate
from andante.v1.score_pb2 import OfferUsage, ScoreResponse

# The pairs of a surface and a model that are remembered. A further pair replaces the oldest one.
SOURCES_MAX = 1_024


class Usages:
    """A node assumes that every offer replaces the least relevant track. A ranker's own rule may decide otherwise."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sums: dict[tuple[str, str], OfferUsage] = {}

    def add(self, surface: str, model: str, reply: ScoreResponse, slate: Slate) -> None:
        """Counts the slate that was built from a reply."""
        offers = sum(not offer.protects for offer in reply.offers)
        if not offers or not reply.listener_cost:
            return
        # One huge relevance would hide the cost in the slate's own figure, but it does not in the node's.
        assumed_cost = reply.listener_cost * len(slate.placements) / offers
        with self._lock:
            usage = self._sums.setdefault((surface, model), OfferUsage())
            usage.offers += offers
            usage.offered_cost += reply.listener_cost
            usage.used += len(slate.placements)
            usage.used_cost += min(max(slate.listener_cost, assumed_cost), 1.0)
            if len(self._sums) > SOURCES_MAX:
                del self._sums[next(iter(self._sums))]

    def take(self, surface: str, model: str) -> OfferUsage:
        """Returns and forgets what was counted."""
        with self._lock:
            return self._sums.pop((surface, model), OfferUsage())
