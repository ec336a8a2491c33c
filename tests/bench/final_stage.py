"""Two rankers that have a final stage of their own, and an oracle that knows what they play without promotion.

The ranker `noisy` multiplies each relevance by noise of about 25 %. The ranker `diverse` builds its slate track by
track, and halves a track's value for each track of its artist that the slate has already. Each of them either calls
Andante `last`, or gives the `scores` to its model.
"""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass
from typing import Any

import numpy as np
from allocation import PATIENCE_S, Service, show
from artists import artist
from recommender import SLATE_LENGTH, Requests

from andante import AsyncClient, AsyncOutcomeBatcher, Scores, Slate
from andante.v1.cluster_pb2 import GetClusterStatusRequest
from andante.v1.cluster_pb2_grpc import ClusterServiceStub

WAYS = ("last", "scores")
# The status may differ from the true listener cost by this share.
COST_TOLERANCE = 0.1


@dataclass(frozen=True)
class Ranker:
    # The standard deviation of the logarithm of the noise.
    noise: float
    # What remains of a track's value for each earlier track of its artist.
    repeat_factor: float

    def final_relevances(self, relevances: dict[str, float], row: int) -> dict[str, float]:
        chance = random.Random(row)
        return {track: relevance * chance.lognormvariate(0, self.noise) for track, relevance in relevances.items()}

    def rank(self, final: dict[str, float], scores: Scores) -> list[str]:
        """Takes the most valuable track for each position, and keeps the last positions for the protected tracks."""
        values = {track: relevance * (1 + scores.of(track)) for track, relevance in final.items()}
        artists = {track: artist(track) for track in final}
        protected = [track for track in final if scores.protects(track)]
        slate: list[str] = []
        while len(slate) < SLATE_LENGTH:
            has_room = len(slate) + len(protected) < SLATE_LENGTH
            best = max(values if has_room else protected, key=values.__getitem__)
            slate.append(best)
            del values[best]
            if best in protected:
                protected.remove(best)
            for track in values:
                if artists[track] == artists[best]:
                    values[track] *= self.repeat_factor
        return slate

    def accepted(self, final: dict[str, float], own: list[str]) -> dict[str, float]:
        """Returns the own slate and the further candidates that the ranker accepts in any position."""
        if self.repeat_factor == 1:
            return final
        taken = {artist(track) for track in own}
        return {track: relevance for track, relevance in final.items() if track in own or artist(track) not in taken}


RANKERS = {"noisy": Ranker(noise=0.25, repeat_factor=1), "diverse": Ranker(noise=0, repeat_factor=0.5)}


class FinalStage(Service):
    """Plays one slate for each request, and remembers what the oracle needs."""

    def __init__(self, clients: list[AsyncClient], outcomes: AsyncOutcomeBatcher, ranker: Ranker, way: str) -> None:
        super().__init__(clients, outcomes)
        self.ranker = ranker
        self.way = way
        self.own_slates: dict[int, list[str]] = {}
        self._true_costs: list[float] = []

    async def build(self, client: AsyncClient, row: int, relevances: dict[str, float], **options: Any) -> Slate:
        final = self.ranker.final_relevances(relevances, row)
        own = self.ranker.rank(final, Scores())
        if self.way == "last":
            slate = await client.build_own_slate(self.ranker.accepted(final, own), own, **options)
        else:
            slate = await client.build_scored_slate(final, lambda scores: self.ranker.rank(final, scores), **options)
        self.record(row, final, own, slate)
        return slate

    def record(self, row: int, final: dict[str, float], own: list[str], slate: Slate) -> None:
        """The true cost is the share of the own slate's summed final relevance that the played slate lacks."""
        self.own_slates[row] = own
        kept = sum(final[track] for track in slate.tracks) / sum(final[track] for track in own)
        self._true_costs.append(max(0.0, 1 - kept))

    async def show_oracle(self, requests: Requests, slates: list[Slate]) -> None:
        billed: Counter[str] = Counter()
        for row, slate in enumerate(slates):
            ids = [f"t{item}" for item in requests.items[row]]
            for track in slate.placements:
                if requests.is_streamed(row, ids.index(track)):
                    billed.update(all=1, anyway=track in self.own_slates[row])
        figure = f"{billed['anyway']} of {billed['all']}, {billed['anyway'] / max(billed['all'], 1):.1%}"
        show("billed tracks that would have been in the slate anyway", figure, billed["anyway"] == 0)

        request = GetClusterStatusRequest()
        status = await self.client.call(lambda node: ClusterServiceStub(node).GetClusterStatus, request, PATIENCE_S)
        [surface] = status.listener_costs
        true_cost = np.mean(self._true_costs)
        ratio = surface.cost / true_cost
        figure = f"{surface.cost:.3%} and {true_cost:.3%}, ratio {ratio:.2f}"
        show("listener cost in the status and in truth", figure, abs(ratio - 1) <= COST_TOLERANCE)
