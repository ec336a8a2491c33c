"""Compares the projections of running campaigns with what they deliver, and with a straight line through their spend.

Three nodes serve a recommender. After some traffic, campaigns begin whose budgets range from a third of what their
tracks can get to three times that. Outcomes arrive a little later than their placements. The errors are in points of
the budget. The exit code is 1 if the projection is not better than the line at a quarter and at half of the flight.

Install `./src/client/python`, numpy and scipy with pip, then run
`python tests/bench/projection.py PROGRAM --listens user_artists.dat`. The machine must keep up with `--rate`.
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
from allocation import PATIENCE_S, Service, each, flight_parser, run_measurement, show
from nodes import BATCHES, cluster
from recommender import SLATE_LENGTH, Recommender, Requests

from andante import AsyncClient, AsyncOutcomeBatcher

CAMPAIGNS, TRACKS_EACH, FIRST_TRACK = 40, 4, 20
# What a campaign can get is guessed as this share of the streams that its boost cap would gain without rivals.
BOOST, REACHED_SHARE = 0.3, 0.25
# The share of the flight that a play lasts, and the time from the creation of the campaigns to their start.
PLAY_SHARE, LEAD_S = 0.02, 4


class Late:
    """Passes each outcome on after a delay."""

    def __init__(self, outcomes: AsyncOutcomeBatcher, delay_s: float) -> None:
        self._outcomes, self._delay_s = outcomes, delay_s
        self.tasks: list[asyncio.Task[None]] = []

    async def send(self, event: Any) -> None:
        async def later() -> None:
            await asyncio.sleep(self._delay_s)
            await (await self._outcomes.send(event, None))

        self.tasks.append(asyncio.create_task(later()))


def plans(requests: Requests, item_count: int, chance: np.random.Generator) -> dict[str, Any]:
    """The tracks and the goal of each campaign."""
    is_near = requests.relevances * (1 + BOOST) > requests.relevances[:, [SLATE_LENGTH - 1]]
    is_near[:, :SLATE_LENGTH] = False
    reach = np.bincount(requests.items[is_near], requests.stream_chances[is_near], item_count)
    groups = FIRST_TRACK + chance.permutation(CAMPAIGNS * TRACKS_EACH).reshape(CAMPAIGNS, TRACKS_EACH)
    goals = reach[groups].sum(1) * REACHED_SHARE * np.geomspace(0.3, 3, CAMPAIGNS)
    return {
        f"c{number}": {"track_ids": [f"t{item}" for item in group], "goal_plays": max(10, round(goal))}
        for number, (group, goal) in enumerate(zip(groups, goals, strict=True))
    }


async def measure(args: argparse.Namespace) -> None:
    chance = np.random.default_rng(args.seed)
    recommender = Recommender(args.listens, args.model, chance)
    before = round(args.rate * (LEAD_S + args.seconds / 4))
    requests = recommender.requests(before + round(args.rate * args.seconds))
    campaigns = plans(recommender.requests(round(args.rate * args.seconds)), recommender.item_count, chance)
    async with AsyncExitStack() as stack:
        addresses = stack.enter_context(cluster(args.program, args.port, args.nodes))
        clients = [await stack.enter_async_context(AsyncClient([address])) for address in addresses]
        batcher = await stack.enter_async_context(AsyncOutcomeBatcher(clients[0], BATCHES))
        late: Any = Late(batcher, PLAY_SHARE * args.seconds)
        service = Service(clients, late)
        start = datetime.now(timezone.utc) + timedelta(seconds=before / args.rate)

        async def play(row: int) -> None:
            await service.play(requests, row, "radio")

        async def look(name: str, share: float) -> tuple[float, ...]:
            await asyncio.sleep(start.timestamp() + share * args.seconds - time.time())
            one = await service.client.explain_campaign(name, deadline_s=PATIENCE_S)
            line = min(1, one.settled_micros / max(one.planned_micros, 1)) * one.budget_micros
            projected = one.projected_micros if one.projection.known else np.nan
            return line, projected, one.projection.low_micros, one.projection.high_micros

        traffic = asyncio.create_task(each(len(requests.items), play, args.rate))
        await asyncio.sleep(start.timestamp() - LEAD_S - time.time())
        common = {"owner": "label", "start": start, "end": start + timedelta(seconds=args.seconds), "boost_cap": BOOST}
        assert not (await service.client.import_campaigns({n: c | common for n, c in campaigns.items()})).failed
        # The looks are spread over a twentieth of the flight, so that they do not hold up the traffic.
        offsets = chance.uniform(-0.025, 0.025, CAMPAIGNS)
        looks = [look(name, share + by) for share in (0.25, 0.5) for name, by in zip(campaigns, offsets, strict=True)]
        seen = np.array(await asyncio.gather(*looks)).reshape(2, CAMPAIGNS, -1)
        late_s = await traffic - len(requests.items) / args.rate
        await asyncio.gather(*late.tasks)
        billed = {one.name: one.ledger.billed async for one in service.client.list_campaigns(deadline_s=PATIENCE_S)}
    goals = np.array([campaign["goal_plays"] for campaign in campaigns.values()])
    results = np.array([billed[name] for name in campaigns])
    show("campaigns that delivered 95 %", f"{(results >= 0.95 * goals).sum()} of {CAMPAIGNS}")
    show("median of the delivered plays", f"{np.median(results):.0f}")
    for title, (line, projected, low, high) in zip(["a quarter", "half"], seen.transpose(0, 2, 1), strict=True):
        known = ~np.isnan(projected)
        errors = [(100 * abs(guess - results) / goals)[known].mean() for guess in (projected, line)]
        show(f"at {title}: known projections", f"{known.sum()} of {CAMPAIGNS}", known.mean() >= 0.9)
        figure = f"{errors[0]:.1f} and {errors[1]:.1f} points"
        show(f"at {title}: mean error of the projection and of the line", figure, errors[0] < errors[1])
        show(f"at {title}: results within the interval", f"{((low <= results) & (results <= high))[known].mean():.0%}")
    show("delay of the last request", f"{late_s:.1f} s", late_s < args.seconds / 20)


def main() -> int:
    parser = flight_parser(__doc__)
    parser.add_argument("--seconds", type=float, default=40, help="the length of the flight (default: 40)")
    parser.add_argument("--rate", type=float, default=100, help="the requests a second (default: 100)")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=3, help="default: 3")
    return run_measurement(measure(parser.parse_args()))


if __name__ == "__main__":
    sys.exit(main())
