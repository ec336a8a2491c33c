"""Compares a ranker's own slate with a sorted one, on three live nodes under a limit of 1 %.

The own slate has one track for each artist in a shuffled order. Two further rankers also pin an exploration track,
without its relevance or with it. Oversized campaigns promote every fifth artist. Each ranker has a surface of its own,
and its net gain is counted against its own slates without promotion. The exit code is 1 if a figure misses its target.

Install `./src/client/python`, numpy and scipy with pip, then run
`python tests/bench/own_slate.py PROGRAM --listens user_artists.dat`.
"""

from __future__ import annotations

import argparse
import random
import sys
from dataclasses import dataclass
from datetime import timedelta

import numpy as np
from allocation import LIMIT, PRICE, TRACKS_PER_ARTIST, each, flight_parser, run_measurement, set_limit, show
from artists import ARTISTS, artist, best_of_each
from nodes import BATCHES, cluster
from recommender import SLATE_LENGTH, Recommender, Requests

from andante import AsyncClient, AsyncOutcomeBatcher, last_report

WARM_UP, REQUESTS, PER_S = 1_000, 11_000, 150
# The last ranker has no target for its plays, because its pin's low relevance keeps one more candidate from promotion.
OWN_SLATES = ("diverse", "exploring", "exploring-with-relevance")
STREAMED_MS, SKIPPED_MS = 187_000, 5_000


@dataclass
class Flight:
    billed: int = 0
    net_gain: int = 0
    # The slates in which every track kept its position or gave it to a promoted one.
    in_order: int = 0
    listener_cost: float = 0.0


def diversified(ranked: dict[str, float], row: int, explores: bool) -> tuple[list[str], list[str]]:
    """Returns a slate and its pinned tracks."""
    chance = random.Random(row)
    best = best_of_each(ranked)
    pinned = [chance.choice(best[2 * SLATE_LENGTH :])] if explores else []
    return chance.sample([*best[: SLATE_LENGTH - len(pinned)], *pinned], SLATE_LENGTH), pinned


async def fly(client: AsyncClient, requests: Requests, surface: str) -> Flight:
    common = {"owner": "label", "price": PRICE, "budget": 10**6, "end": timedelta(hours=1), "surfaces": [surface]}
    tracks = {one: [f"t{one * TRACKS_PER_ARTIST + at}" for at in range(TRACKS_PER_ARTIST)] for one in ARTISTS}
    sheet = {f"{surface}-{one}": common | {"track_ids": tracks[one]} for one in ARTISTS}
    assert not (await client.import_campaigns(sheet)).failed
    flight = Flight()

    async def play(row: int) -> None:
        ids = [f"t{item}" for item in requests.items[row]]
        ranked = dict(zip(ids, requests.relevances[row].tolist(), strict=True))
        who = {"listener_id": f"u{requests.listeners[row]}", "surface": surface, "market": "SE", "deadline_s": 5}
        if surface in OWN_SLATES:
            plain, pinned = diversified(ranked, row, surface != "diverse")
            unscored = pinned if surface == "exploring" else []
            best = {track: ranked[track] for track in best_of_each(ranked) if track not in unscored}
            slate = await client.build_own_slate(best, plain, pinned=pinned, **who)
            assert set(pinned) <= set(slate.tracks)
        else:
            plain = ids[:SLATE_LENGTH]
            slate = await client.build_slate(ranked, SLATE_LENGTH, **who)
        assert not slate.error, slate.error
        streamed = {track for track in {*plain, *slate.tracks} if requests.is_streamed(row, ids.index(track))}
        for track, placement in slate.placements.items():
            await outcomes.send(last_report(placement, STREAMED_MS if track in streamed else SKIPPED_MS), None)
        if row >= WARM_UP:
            booked = {track for track in streamed if artist(track) in ARTISTS}
            flight.billed += len(streamed.intersection(slate.placements))
            flight.net_gain += len(booked.intersection(slate.tracks)) - len(booked.intersection(plain))
            pairs = zip(plain, slate.tracks, strict=True)
            flight.in_order += all(before == after or after in slate.placements for before, after in pairs)
            flight.listener_cost += slate.listener_cost / (REQUESTS - WARM_UP)

    async with AsyncOutcomeBatcher(client, BATCHES) as outcomes:
        await each(REQUESTS, play, PER_S)
    show(surface, f"{flight.billed} billed plays, net gain {flight.net_gain}, listener cost {flight.listener_cost:.2%}")
    return flight


def compare(own: Flight, by_relevance: Flight, has_target: bool) -> None:
    slates = REQUESTS - WARM_UP
    show("  slates that kept their order", f"{own.in_order} of {slates}", own.in_order == slates)
    billed = own.billed / by_relevance.billed
    show("  billed plays against the sorted slate", f"{billed:.2f}", billed >= 0.8 or not has_target)
    gains = [round(flight.net_gain / flight.billed, 2) for flight in (own, by_relevance)]
    show("  net gain for each billed play, own and sorted", f"{gains[0]:.2f}, {gains[1]:.2f}", gains[0] >= gains[1])


async def measure(args: argparse.Namespace) -> None:
    requests = Recommender(args.listens, args.model, np.random.default_rng(args.seed)).requests(REQUESTS)
    with cluster(args.program, args.port) as addresses:
        set_limit(args.program, addresses[0], LIMIT)
        async with AsyncClient(addresses) as client:
            by_relevance = await fly(client, requests, "sorted")
            for surface in OWN_SLATES:
                compare(await fly(client, requests, surface), by_relevance, surface != OWN_SLATES[-1])


if __name__ == "__main__":
    sys.exit(run_measurement(measure(flight_parser(__doc__).parse_args())))
