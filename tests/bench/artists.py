"""Compares two ways to play one track for each artist, on three live nodes under a limit of 1 %.

Both rankers use only the best candidate of each artist. One gives `build_scored_slate` its rule, and the other sends
`build_slate` just these candidates. Oversized campaigns promote every fifth artist, either with all five tracks or with
one. Each case has a surface of its own.

Install `./src/client/python`, numpy and scipy with pip, then run
`python tests/bench/artists.py PROGRAM --listens user_artists.dat`.
"""

from __future__ import annotations

import argparse
import sys
from datetime import timedelta
from functools import partial

import numpy as np
from allocation import LIMIT, PRICE, TRACKS_PER_ARTIST, each, flight_parser, run_measurement, set_limit, show
from nodes import BATCHES, cluster
from recommender import SLATE_LENGTH, Recommender, Requests

from andante import AsyncClient, AsyncOutcomeBatcher, Scores, Slate, last_report

ARTISTS = range(0, 300, 5)
WARM_UP, REQUESTS, PER_S = 1_000, 3_000, 150


def artist(track: str) -> int:
    return int(track[1:]) // TRACKS_PER_ARTIST


def best_of_each(ranked: dict[str, float]) -> list[str]:
    best: dict[int, str] = {}
    for track in ranked:
        best.setdefault(artist(track), track)
    return list(best.values())


def rule(ranked: dict[str, float], scores: Scores) -> list[str]:
    """Chooses each artist's track without the scores, so that no promoted track displaces its own artist."""
    boosted = {track: ranked[track] * (1 + scores.of(track)) for track in best_of_each(ranked)}
    return sorted(boosted, key=lambda track: (scores.protects(track), boosted[track]), reverse=True)[:SLATE_LENGTH]


async def fly(client: AsyncClient, requests: Requests, booked: int, has_rule: bool) -> None:
    surface = f"{'rule' if has_rule else 'best'}-with-{booked}-booked"
    common = {"owner": "label", "price": PRICE, "budget": 10**6, "end": timedelta(hours=1), "surfaces": [surface]}
    tracks = {one: [f"t{one * TRACKS_PER_ARTIST + at}" for at in range(booked)] for one in ARTISTS}
    sheet = {f"{surface}-{one}": common | {"track_ids": tracks[one]} for one in ARTISTS}
    assert not (await client.import_campaigns(sheet)).failed
    slates: list[Slate] = []

    async def play(row: int) -> None:
        ids = [f"t{item}" for item in requests.items[row]]
        ranked = dict(zip(ids, requests.relevances[row].tolist(), strict=True))
        who = {"listener_id": f"u{requests.listeners[row]}", "surface": surface, "market": "SE"}
        if has_rule:
            slate = await client.build_scored_slate(ranked, partial(rule, ranked), deadline_s=5, **who)
        else:
            best = {track: ranked[track] for track in best_of_each(ranked)}
            slate = await client.build_slate(best, SLATE_LENGTH, deadline_s=5, **who)
        slates.append(slate)
        for placement in slate.placements.values():
            await outcomes.send(last_report(placement, 187_000), None)

    async with AsyncOutcomeBatcher(client, BATCHES) as outcomes:
        await each(REQUESTS, play, PER_S)
    del slates[:WARM_UP]
    placements = sum(len(slate.placements) for slate in slates)
    swaps = sum(len({*map(artist, slate.placements)} & {*map(artist, slate.displaced)}) for slate in slates)
    cost = np.mean([slate.listener_cost for slate in slates])
    figures = f"{placements} placements, {swaps} displace their own artist, listener cost {cost:.2%}"
    show(surface, figures, swaps == 0 and not any(slate.error for slate in slates))


async def measure(args: argparse.Namespace) -> None:
    requests = Recommender(args.listens, args.model, np.random.default_rng(args.seed)).requests(REQUESTS)
    with cluster(args.program, args.port) as addresses:
        set_limit(args.program, addresses[0], LIMIT)
        async with AsyncClient(addresses) as client:
            for booked in (TRACKS_PER_ARTIST, 1):
                for has_rule in (True, False):
                    await fly(client, requests, booked, has_rule)


if __name__ == "__main__":
    sys.exit(run_measurement(measure(flight_parser(__doc__).parse_args())))
