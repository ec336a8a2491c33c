"""Measures whether suggested budgets stay sold. The exit code is 1 if fewer than nine in ten of them deliver 90 %.

One node with the default settings serves a recommender. After some traffic, 40 labels ask for a forecast in random
order, and each books the safe budget that the console would offer. All campaigns have the same flight. To compare the
revenue of two programs, run both with the same seed.

Install `./src/client/python`, numpy and scipy with pip, then run
`python tests/bench/bookings.py PROGRAM --listens user_artists.dat`. The machine must keep up with `--rate`.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time
from contextlib import AsyncExitStack
from datetime import datetime, timedelta, timezone
from typing import Any

import numpy as np
from allocation import PATIENCE_S, PRICE, Service, each, flight_parser, run_measurement, show
from nodes import BATCHES, cluster
from recommender import Recommender

from andante import AsyncClient, AsyncOutcomeBatcher

LABELS, POPULAR_TRACKS = 40, 600
TRACK_COUNTS = (2, 4, 8, 12)
# The console offers this share of the largest budget.
SAFE_SHARE = 0.8
# A label does not book fewer plays.
PLAYS_MIN = 10
# The seconds of traffic before the first booking, and those in which the labels book.
HISTORY_S, BOOKING_S = 35, 25
EARLIER_TRACKS, EARLIER_PLAYS = 150, 1_000


async def run_earlier_campaign(client: AsyncClient, chance: np.random.Generator) -> None:
    """Lets the node learn which share of its placements bills, as the node of any running service has."""
    track_ids = [f"t{track}" for track in chance.choice(POPULAR_TRACKS, EARLIER_TRACKS, replace=False)]
    end = datetime.now(timezone.utc) + timedelta(seconds=HISTORY_S)
    await client.create_campaign("earlier", owner="service", track_ids=track_ids, end=end, goal_plays=EARLIER_PLAYS)
    await asyncio.sleep(HISTORY_S)


async def book_in_turn(client: AsyncClient, flight: dict[str, Any], chance: np.random.Generator) -> dict[str, int]:
    """Returns the plays that each campaign has booked."""
    tracks: list[int] = chance.permutation(POPULAR_TRACKS).tolist()
    booked: dict[str, int] = {}
    sold_out = 0
    for number in range(LABELS):
        name = f"label-{number}"
        track_ids = [f"t{tracks.pop()}" for _ in range(chance.choice(TRACK_COUNTS))]
        plan: dict[str, Any] = {"owner": name, "track_ids": track_ids, "price": PRICE, **flight}
        forecast = await client.forecast(**plan, deadline_s=PATIENCE_S)
        plays = int(SAFE_SHARE * (forecast.deliverable_plays or 0))
        sold_out += any("sold out" in warning for warning in forecast.warnings)
        if plays >= PLAYS_MIN:
            await client.create_campaign(name, **plan, budget=plays * PRICE, deadline_s=PATIENCE_S)
            booked[name] = plays
    show("labels that were told that the surface is sold out", str(sold_out))
    return booked


async def measure(args: argparse.Namespace) -> None:
    chance = np.random.default_rng(args.seed)
    recommender = Recommender(args.listens, args.model, chance)
    seconds = HISTORY_S + BOOKING_S + args.seconds
    requests = recommender.requests(round(args.rate * seconds))
    async with AsyncExitStack() as stack:
        addresses = stack.enter_context(cluster(args.program, args.port, 1, shards=1))
        client = await stack.enter_async_context(AsyncClient(addresses))
        service = Service([client], await stack.enter_async_context(AsyncOutcomeBatcher(client, BATCHES)))
        start = datetime.now(timezone.utc) + timedelta(seconds=HISTORY_S + BOOKING_S)
        flight = {"start": start, "end": start + timedelta(seconds=args.seconds)}
        costs: list[float] = []

        async def play(row: int) -> None:
            slate = await service.play(requests, row, "radio")
            if time.time() >= start.timestamp():
                costs.append(slate.listener_cost)

        traffic = asyncio.create_task(each(len(requests.items), play, args.rate))
        await run_earlier_campaign(client, chance)
        booked = await book_in_turn(client, flight, chance)
        spare_s = start.timestamp() - time.time()
        late_s = await traffic - seconds
        await asyncio.sleep(2 * BATCHES.max_age_s)
        billed = {one.name: one.ledger.billed async for one in client.list_campaigns(deadline_s=PATIENCE_S)}
    shares = np.array([billed[name] / plays for name, plays in booked.items()])
    is_delivered = shares >= 0.9
    figure = f"{is_delivered.sum()} of {len(booked)}, the lowest at {shares.min():.0%}"
    show("suggested budgets that deliver 90 %", figure, is_delivered.mean() >= 0.9)
    show("booked and billed plays", f"{sum(booked.values())} and {sum(billed[name] for name in booked)}")
    show("listener cost", f"{np.mean(costs):.2%}")
    show("time between the last booking and the flight", f"{spare_s:.1f} s", spare_s > 0)
    show("delay of the last request", f"{late_s:.1f} s", late_s < args.seconds / 20)


def main() -> int:
    parser = flight_parser(__doc__)
    parser.add_argument("--seconds", type=float, default=60, help="the length of the flight (default: 60)")
    parser.add_argument("--rate", type=float, default=100, help="the requests a second (default: 100)")
    return run_measurement(measure(parser.parse_args()))


if __name__ == "__main__":
    sys.exit(main())
