"""Plays one flight of paid campaigns on three live nodes, and measures what labels gain and what listeners lose.

A recommender that is trained on real listens sends the requests, as in `allocation.py`. The campaigns promote one or
two tracks from the head, the middle or the tail of the catalogue. A budget is at most half of the plays that the
campaign could gain alone with its highest boost. With `--radio`, visits have lengths like real ones, which the ranker
does not know. With `--final-stage`, a ranker of `final_stage.py` builds the slates. The exit code is 1 if the machine
did not keep up, if the listener cost misses its target, or if that ranker's oracle finds a fault.

Install `./src/client/python`, numpy and scipy with pip, then run
`python tests/bench/flight.py PROGRAM --listens user_artists.dat`.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone

import numpy as np
from allocation import (
    PATIENCE_S,
    PRICE,
    Service,
    against_optimum,
    each,
    flight_parser,
    run_measurement,
    set_limit,
    show,
)
from final_stage import RANKERS, WAYS, FinalStage
from nodes import BATCHES, cluster
from numpy.typing import NDArray
from recommender import SLATE_LENGTH, Recommender, Requests

from andante import AsyncClient, AsyncOutcomeBatcher, History, Slate

# Each part of the catalogue ends at this rank of popularity.
PARTS = {"head": 150, "middle": 500, "tail": None}
CAMPAIGNS_IN_PART = 80
BUDGETS = (10, 30, 100, 300)
LEAD_S = 8
# The default daily frequency cap.
FREQUENCY_CAP = 3
# The target for the listener cost, as a multiple of the optimum's.
COST_RATIO_MAX = 1.25
# The lengths of a radio's visits follow a log-logistic distribution, with this median and shape. Half of the visits
# have up to 15 tracks, and a fifth reach the limit of 50.
VISIT_MEDIAN, VISIT_SHAPE, VISIT_MAX = 14.5, 1.1, 50


@dataclass
class Campaign:
    part: str
    tracks: list[int]
    plays: int


def draw_lengths(requests: int, is_radio: bool, chance: np.random.Generator) -> NDArray:
    """Returns the tracks of each visit, for as many visits as make about this many requests."""
    if not is_radio:
        return np.full(requests, SLATE_LENGTH)
    lengths = np.ceil(VISIT_MEDIAN * np.exp(chance.logistic(size=requests) / VISIT_SHAPE)).clip(1, VISIT_MAX)
    return lengths[np.ceil(lengths / SLATE_LENGTH).cumsum() <= requests].astype(int)


def draw_campaigns(visits: Requests, item_count: int, chance: np.random.Generator) -> list[Campaign]:
    """No two campaigns share a track. Only candidates outside the slate can gain a play."""
    is_near = 2 * visits.relevances > visits.relevances[:, [SLATE_LENGTH - 1]]
    is_near[:, :SLATE_LENGTH] = False
    reach = np.bincount(visits.items[is_near], visits.stream_chances[is_near], item_count)
    campaigns, first = [], 0
    for part, end in PARTS.items():
        tracks = np.arange(item_count)[first:end]
        free, first = chance.permutation(tracks[reach[tracks] >= 2 * BUDGETS[0]]).tolist(), end or 0
        for number in range(CAMPAIGNS_IN_PART):
            if own := [free.pop() for _ in range(min(len(free), 1 + number % 2))]:
                budgets = [plays for plays in BUDGETS if 2 * plays <= reach[own].sum()]
                campaigns.append(Campaign(part, own, int(chance.choice(budgets))))
    return campaigns


async def fly(
    service: Service, visits: Requests, lengths: NDArray, campaigns: list[Campaign], args: argparse.Namespace
) -> list[list[Slate]]:
    """Books the campaigns and plays the visits. Returns the slates of each visit."""
    start = datetime.now(timezone.utc) + timedelta(seconds=LEAD_S)
    common = {"price": PRICE, "start": start, "end": start + timedelta(seconds=args.seconds)}
    sheet = {
        f"c{number}": {
            **common,
            "owner": campaign.part,
            "track_ids": [f"t{track}" for track in campaign.tracks],
            "budget": campaign.plays * PRICE,
            "frequency_cap": args.frequency_cap,
        }
        for number, campaign in enumerate(campaigns)
    }
    assert not (await service.client.import_campaigns(sheet)).failed
    await asyncio.sleep(start.timestamp() - time.time())
    played: list[list[Slate]] = [[] for _ in visits.items]

    async def visit(row: int) -> None:
        for left in range(lengths[row], 0, -SLATE_LENGTH):
            # A visit repeats no track, and leaves out the tracks that its earlier slates displaced.
            left_out = {track for slate in played[row] for track in (*slate.tracks, *slate.displaced)}
            played[row].append(await service.play(visits, row, "radio", left_out, args.organic_depth, left))

    late_s = await each(len(played), visit, len(played) / args.seconds) - args.seconds
    show("delay of the last request", f"{late_s:.1f} s", late_s < args.seconds / 20)
    await asyncio.sleep(2 * BATCHES.max_age_s)
    return played


def net_gains(visits: Requests, owners: NDArray, played: list[list[Slate]], organic: list[list[int]]) -> NDArray:
    """Returns each campaign's streams, less those of the `organic` tracks, which each visit has without promotion."""
    gains = np.zeros(owners.max() + 1, int)
    for row, items in enumerate(visits.items):
        tracks = [int(track[1:]) for slate in played[row] for track in slate.tracks][: len(organic[row])]
        changes = np.isin(items, tracks).astype(int) - np.isin(items, organic[row])
        for column in changes.nonzero()[0]:
            gains[owners[items[column]]] += changes[column] * visits.is_streamed(row, column)
    return gains[1:]


async def measure(args: argparse.Namespace) -> None:
    chance = np.random.default_rng(args.seed)
    recommender = Recommender(args.listens, args.model, chance)
    lengths = draw_lengths(args.requests, args.radio, chance)
    visits = recommender.requests(len(lengths))
    campaigns = draw_campaigns(visits, recommender.item_count, chance)
    async with AsyncExitStack() as stack:
        addresses = stack.enter_context(cluster(args.program, args.port))
        if args.limit is not None:
            set_limit(args.program, addresses[0], args.limit)
        clients = [await stack.enter_async_context(AsyncClient([address])) for address in addresses]
        outcomes = await stack.enter_async_context(AsyncOutcomeBatcher(clients[0], BATCHES))
        if args.final_stage:
            service = FinalStage(clients, outcomes, RANKERS[args.final_stage], args.way)
        else:
            service = Service(clients, outcomes)
        if args.histories:
            service.histories = defaultdict(History)
        played = await fly(service, visits, lengths, campaigns, args)
        slates = [slate for visit in played for slate in visit]
        if args.final_stage:
            await service.show_oracle(visits, slates)
        ledgers = {one.name: one.ledger.billed async for one in service.client.list_campaigns(deadline_s=PATIENCE_S)}
    billed = np.array([ledgers[f"c{number}"] for number in range(len(campaigns))])
    budgets, parts = np.array([one.plays for one in campaigns]), np.array([one.part for one in campaigns])
    # The number of each track's campaign begins at 1, and is 0 if the track has none.
    owners = np.zeros(recommender.item_count, int)
    for number, campaign in enumerate(campaigns, start=1):
        owners[campaign.tracks] = number

    show("listener cost", f"{np.mean([slate.listener_cost for slate in slates]):.2%}")
    if not args.radio and not args.final_stage:
        ratio = against_optimum(visits, owners[visits.items], slates, args.frequency_cap, args.histories)
        show("listener cost against the optimum", f"{ratio:.2f}", ratio <= COST_RATIO_MAX)
    if args.final_stage:
        organic = [[int(track[1:]) for track in service.own_slates[row]] for row in range(len(lengths))]
    else:
        organic = [items[:length].tolist() for items, length in zip(visits.items, lengths, strict=True)]
    gains = net_gains(visits, owners, played, organic)
    show("billed plays and net gain", f"{billed.sum()} and {gains.sum()}")
    show("net gain for each billed play", f"{gains.sum() / max(billed.sum(), 1):.1%}")
    show("campaigns that lost plays", f"{(gains < 0).sum()} of {len(campaigns)}")
    groups = {"all budgets": budgets > 0} | {f"the {part}": parts == part for part in PARTS}
    groups |= {f"budgets of {plays} plays": budgets == plays for plays in BUDGETS}
    for name, group in groups.items():
        if group.any():
            share, short = billed[group].sum() / budgets[group].sum(), (billed < 0.9 * budgets)[group].sum()
            show(f"delivery of {name}", f"{share:.1%}, and {short} of {group.sum()} campaigns below 90 %")
    counts = service.counts
    show("failed requests", f"{counts['failed']} of {counts['requests']}", counts["failed"] <= counts["requests"] / 200)


def main() -> int:
    parser = flight_parser(__doc__)
    parser.add_argument("--frequency-cap", type=int, default=FREQUENCY_CAP, help="0 means none (default: 3)")
    parser.add_argument("--limit", type=float, help="a limit on listener cost, or 0 for none (default: 0.01)")
    parser.add_argument("--histories", action="store_true", help="send each listener's promotions and skips")
    parser.add_argument("--radio", action="store_true", help="let a visit have any length instead of one slate")
    parser.add_argument("--organic-depth", type=int, default=0, help="what the ranker sends (default: none)")
    parser.add_argument("--requests", type=int, default=14_400, help="in the whole flight (default: 14400)")
    parser.add_argument("--seconds", type=float, default=180, help="the length of the flight (default: 180)")
    parser.add_argument("--final-stage", choices=RANKERS, help="a ranker with a final stage (default: none)")
    parser.add_argument("--way", choices=WAYS, default="scores", help="how that ranker calls (default: scores)")
    args = parser.parse_args()
    if args.histories and (args.final_stage or args.radio):
        parser.error("--histories cannot be combined with --final-stage or --radio")
    if args.final_stage and args.radio:
        parser.error("a final stage plays one slate for each visit, so it cannot be combined with --radio")
    return run_measurement(measure(args))


if __name__ == "__main__":
    sys.exit(main())
