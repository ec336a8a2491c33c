"""Measures how live nodes allocate among opt-ins. The exit code is 1 if a figure misses its target.

  alone  Three nodes serve a recommender under a limit of 1 %. A quarter of the artists opt in, and later as many again.
  paid   They serve each request on two surfaces with the same paid campaigns. Only one of them has opt-ins.
  cpu    Two single nodes get the same number of slates. One has 10,000 tracks opted in, and the other a million.

The first two modes need `--listens`, such as the file `user_artists.dat` of the Last.fm data for HetRec 2011. Its items
stand for tracks, and five of similar popularity make an artist.

Install `./src/client/python`, numpy and scipy with pip, then run `python tests/bench/allocation.py PROGRAM MODE`.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Container, Coroutine, Iterable
from contextlib import AsyncExitStack, ExitStack
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import numpy as np
from nodes import BATCHES, cluster
from numpy.typing import NDArray
from recommender import SLATE_LENGTH, Recommender, Requests

from andante import AsyncClient, AsyncOutcomeBatcher, History, Slate, last_report, not_used
from andante.v1.score_pb2 import BuildSlateRequest
from andante.v1.score_pb2_grpc import SlateServiceStub

LIMIT = 0.01
# The default limit on the displaced share, which applies together with that on listener cost.
DISPLACED_LIMIT = 0.25
TRACKS_PER_ARTIST = 5
IN_FLIGHT = 6
PATIENCE_S = 120
PRICE = Decimal("0.02")
# Paid campaigns have a fifth of the popular tracks. Each budget pays for the streams that this boost would gain. They
# then leave about half of the limit to the opt-ins.
POPULAR_TRACKS, PAID_BOOST = 500, 0.09
# In the mode `cpu`, a request has 500 candidates, of which 20 have a campaign.
CPU_CANDIDATES, CPU_OPTED_IN, CPU_TEMPLATES, SELECTION_MAX = 500, 20, 1_000, 100_000

missed: list[str] = []


def show(what: str, figure: str, is_met: bool = True) -> None:
    print(f"{what:62}{figure}{'' if is_met else '  MISSED'}", flush=True)
    if not is_met:
        missed.append(what)


def run_measurement(measurement: Coroutine[None, None, None]) -> int:
    """Runs a measurement. Returns the exit code, which is 1 if a figure has missed its target."""
    # Like an interrupt, the signal then cancels the measurement. Its default action would leave the nodes running.
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    asyncio.run(measurement)
    return int(bool(missed))


def flight_parser(description: str | None) -> argparse.ArgumentParser:
    """Returns a parser with the options that every flight on real listens has."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=lambda path: Path(path).resolve(), help="the path of the program `andante`")
    parser.add_argument("--listens", type=Path, required=True, help="rows of a listener, an item and its plays")
    parser.add_argument("--model", choices=["als", "knn"], default="als", help="default: als")
    parser.add_argument("--port", type=int, default=27_400, help="the first of nine free ports (default: 27400)")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the traffic (default: 1)")
    return parser


def set_limit(program: Path, address: str, limit: float) -> None:
    command = [program, "cluster", "settings", f"--set=listener_cost_limit={limit}", f"--addr={address}"]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


async def each(
    count: int, call: Callable[[int], Awaitable[None]], per_s: float = float("inf"), at_once: int = IN_FLIGHT
) -> float:
    """Makes the calls in order, a few at a time and at most at this rate. Returns the seconds that they took."""
    numbers, start = iter(range(count)), time.monotonic()

    async def work() -> None:
        for number in numbers:
            await asyncio.sleep(start + number / per_s - time.monotonic())
            await call(number)

    await asyncio.gather(*(work() for _ in range(at_once)))
    return time.monotonic() - start


class Service:
    """Plays requests on all nodes in turn, and reports what the listeners do."""

    def __init__(self, clients: list[AsyncClient], outcomes: AsyncOutcomeBatcher) -> None:
        self.client, self._clients, self._outcomes = clients[0], clients, outcomes
        self.counts: Counter[str] = Counter()
        # If this is set, each request carries its listener's history.
        self.histories: defaultdict[int, History] | None = None

    async def opt_in(self, tracks: Iterable[int], surface: str) -> None:
        artists = {f"t{track}": f"a{track // TRACKS_PER_ARTIST}" for track in tracks}
        await self.client.change_selection("add", artists, owner="label", surfaces=[surface])

    async def build(self, client: AsyncClient, row: int, relevances: dict[str, float], **options: Any) -> Slate:
        """Builds the slate of a request. A ranker with a final stage overrides this."""
        return await client.build_slate(relevances, SLATE_LENGTH, **options)

    async def play(
        self,
        requests: Requests,
        row: int,
        surface: str,
        left_out: Container[str] = (),
        organic_depth: int = 0,
        heard: int = SLATE_LENGTH,
    ) -> Slate:
        """Plays a slate whose listener leaves after `heard` tracks."""
        columns = {f"t{item}": column for column, item in enumerate(requests.items[row].tolist())}
        relevances = zip(columns, requests.relevances[row].tolist(), strict=True)
        history = None if self.histories is None else self.histories[requests.listeners[row]]
        slate = await self.build(
            self._clients[row % len(self._clients)],
            row,
            {track: relevance for track, relevance in relevances if track not in left_out},
            listener_id=f"u{requests.listeners[row]}",
            surface=surface,
            market="SE",
            organic_depth=organic_depth,
            history=history,
            deadline_s=5,
        )
        now = datetime.now(timezone.utc)
        if history is not None:
            history.record(slate, now)
        self.counts.update(requests=1, failed=slate.error is not None, placed=len(slate.placements))
        self.counts.update(refused=len(slate.refused))
        for track, placement in slate.placements.items():
            is_streamed = requests.is_streamed(row, columns[track])
            if history is not None and not is_streamed:
                history.record_skip(track, now)
            report = last_report(placement, 180_000 if is_streamed else 5_000, skipped=not is_streamed)
            await self._outcomes.send(report if track in slate.tracks[:heard] else not_used(placement), None)
        return slate

    async def held_back(self, slates: list[Slate]) -> set[int]:
        """The tracks that the campaigns of these slates hold back now."""
        names = {placement.campaign for slate in slates for placement in slate.placements.values()}
        explained = []
        for part in np.array_split(sorted(names), len(names) // 10 + 1):
            explained += await asyncio.gather(*(self.client.explain_campaign(n, deadline_s=PATIENCE_S) for n in part))
        return {int(track.track_id[1:]) for one in explained for track in one.tracks if track.held_back}


def best_slates(
    requests: Requests, artists: NDArray, worth: NDArray, bonus: NDArray, frequency_cap: int, knows_skips: bool
) -> NDArray:
    """Marks the candidates that each slate takes if every artist has a bonus.

    The requests come in their order. A track gets no bonus to enter a slate once the listener has reached its artist's
    cap. If skips are known, the same holds once the listener has skipped it as a promoted track.
    """
    chosen = np.zeros(artists.shape, bool)
    listeners = np.unique(requests.listeners, return_inverse=True)[1]
    placed = np.zeros((listeners.max() + 1, len(bonus)), int)
    skipped = np.zeros((listeners.max() + 1, requests.items.max() + 1), bool)
    is_outside = np.arange(artists.shape[1]) >= SLATE_LENGTH
    has_rules = frequency_cap > 0 or knows_skips
    # Listeners do not affect each other, so each turn takes the next request of all of them.
    turns = np.zeros(len(listeners), int)
    if has_rules:
        seen: Counter[int] = Counter()
        for row, listener in enumerate(listeners.tolist()):
            turns[row] = seen[listener]
            seen[listener] += 1
    for turn in range(turns.max() + 1):
        rows = np.flatnonzero(turns == turn)
        bonuses = bonus[artists[rows]]
        if has_rules:
            of_rows = listeners[rows, None]
            is_barred = skipped[of_rows, requests.items[rows]]
            if frequency_cap:
                is_barred |= placed[of_rows, artists[rows]] >= frequency_cap
            bonuses[is_barred & is_outside] = 0
        columns = np.argpartition(-worth[rows] - bonuses, SLATE_LENGTH, 1)[:, :SLATE_LENGTH]
        chosen[rows[:, None], columns] = True
        if has_rules:
            for at, column in zip(*(chosen[rows] & is_outside).nonzero(), strict=True):
                row = int(rows[at])
                placed[listeners[row], artists[row, column]] += 1
                if knows_skips and not requests.is_streamed(row, column):
                    skipped[listeners[row], requests.items[row, column]] = True
    return chosen


def against_optimum(
    requests: Requests, artists: NDArray, slates: list[Slate], frequency_cap: int = 0, knows_skips: bool = False
) -> float:
    """Divides the cost of the slates by the lowest cost at which each artist gets the same net gain.

    `artists` numbers the artist or the campaign of each candidate, and is 0 unless the track is promoted. The optimum
    adds a bonus for each of them to the candidates' worth. What it still misses of a gain is priced with that bonus.
    It respects the frequency cap and the skips that the nodes know. All requests lie in one window of the cap.
    """
    count = artists.max() + 1
    worth = requests.relevances / requests.relevances[:, :SLATE_LENGTH].sum(1, keepdims=True)

    def gains(chosen: NDArray) -> NDArray:
        return np.bincount(artists[chosen], requests.stream_chances[chosen], count)

    played = np.array(
        [np.isin(row, [int(t[1:]) for t in s.tracks]) for row, s in zip(requests.items, slates, strict=True)]
    )
    wanted, stream_chance = gains(played), requests.stream_chances[played & (artists > 0)].mean()
    bonus, step, last = np.full(count, 0.015), np.full(count, 0.002), np.zeros(count)
    for _ in range(60):
        bonus[0] = 0
        chosen = best_slates(requests, artists, worth, bonus, frequency_cap, knows_skips)
        lacking = wanted - gains(chosen)
        lowest = len(slates) - worth[chosen].sum() + bonus @ lacking / stream_chance
        step = np.minimum(step * np.where(np.sign(lacking) * last < 0, 0.5, 1.1), 0.004)
        bonus, last = (bonus + np.sign(lacking) * step).clip(0), np.sign(lacking)
    return float((len(slates) - worth[played].sum()) / lowest)


def floor(requests: Requests, artists: NDArray, slates: list[Slate], held_back: set[int]) -> NDArray:
    """Returns the placements that were due to each artist and those that it got, as the manual defines them."""
    opportunities, placed = np.zeros((2, artists.max() + 1))
    for items, relevances, of_row, slate in zip(requests.items, requests.relevances, artists, slates, strict=True):
        scores = np.zeros(len(items))
        for track, placement in slate.placements.items():
            scores[items == int(track[1:])] = placement.score
        is_placed = scores > 0
        displaceable = relevances[:SLATE_LENGTH][of_row[:SLATE_LENGTH] == 0][::-1]
        cutoff = min([*displaceable[is_placed.sum() :][:1], *(relevances * (1 + scores))[is_placed], np.inf])
        counts = (is_placed | (2 * relevances > cutoff)) & (of_row > 0) & ~np.isin(items, list(held_back))
        counts[:SLATE_LENGTH] = False
        np.add.at(opportunities, of_row[counts], 1)
        np.add.at(placed, of_row[counts & is_placed], 1)
    return np.array([0.5 * opportunities * placed.sum() / opportunities.sum(), placed])


async def alone(service: Service, recommender: Recommender, args: argparse.Namespace) -> None:
    tracks = np.arange(recommender.item_count)
    quarters = tracks // TRACKS_PER_ARTIST % 4
    floors = np.zeros((2, recommender.item_count))
    # The second part goes on for a fifth longer, and that fifth shows the cost.
    for name, opted_in, count in [("a quarter", quarters == 1, 6), ("half", quarters % 2 == 1, 18)]:
        await service.opt_in(tracks[opted_in].tolist(), "radio")
        requests, played = recommender.requests(count * args.requests // 5), dict[int, Slate]()

        async def play(row: int, requests: Requests = requests, played: dict[int, Slate] = played) -> None:
            played[row] = await service.play(requests, row, "radio")

        await each(len(requests.items), play, args.rate)
        slates = [played[row] for row in range(len(played))]
        artists = np.where(opted_in, tracks // TRACKS_PER_ARTIST + 1, 0)[requests.items]
        costs = np.array([slate.listener_cost for slate in slates]) / LIMIT
        blocks = " ".join(f"{block.mean():.2f}" for block in np.array_split(costs, count // 3))
        show(f"{name}: cost against the limit, by {args.requests // 5} requests per node", blocks)
        ratio = against_optimum(requests, artists, slates)
        show(f"{name}: cost against the optimum", f"{ratio:.3f}", ratio <= 1.1)
        held_back = await service.held_back(slates)
        part = floor(requests, artists, slates, held_back)
        floors[:, : part.shape[1]] += part
        show(f"{name}: tracks held back", f"{len(held_back)} of {opted_in.sum()}")
    last = slice(3 * args.requests, None)
    unprotected = (artists[last, :SLATE_LENGTH] == 0).sum()
    cost, share = costs[last].mean(), sum(len(one.displaced) for one in slates[last]) / unprotected / DISPLACED_LIMIT
    figure = f"{cost:.3f} and {share:.3f}"
    show("final cost and displaced share against their limits", figure, abs(max(cost, share) - 1) <= 0.1)
    for least in (100, 30):
        due, placed = floors[:, floors[0] >= least]
        below = (placed < 0.9 * due).sum()
        figure = f"{below} of {len(due)}, the lowest at {(placed / due).min(initial=np.inf):.2f}"
        show(f"artists with {least} due that are below 0.9 of the floor", figure, least < 100 or below == 0)


async def paid(service: Service, recommender: Recommender, args: argparse.Namespace) -> None:
    tracks, surfaces = np.arange(recommender.item_count), ["plain", "shared"]
    await service.opt_in(tracks[tracks // TRACKS_PER_ARTIST % 2 == 1].tolist(), "shared")
    requests = recommender.requests(args.requests)
    is_near = requests.relevances * (1 + PAID_BOOST) > requests.relevances[:, [SLATE_LENGTH - 1]]
    is_near[:, :SLATE_LENGTH] = False
    reach = np.bincount(requests.items[is_near], requests.stream_chances[is_near], len(tracks))
    # Each campaign has two tracks, and one of them is also opted in.
    pairs = tracks[:POPULAR_TRACKS:TRACKS_PER_ARTIST].reshape(-1, 2)
    budgets = {f"t{a},t{b}": round(reach[[a, b]].sum()) for a, b in pairs if reach[[a, b]].sum() >= 10}
    seconds = 2 * args.requests / args.rate
    start = datetime.now(timezone.utc) + timedelta(seconds=5)
    common = {"owner": "payer", "price": PRICE, "start": start, "end": start + timedelta(seconds=seconds)}
    campaigns = {
        f"{surface}-{number}": {**common, "surfaces": [surface], "track_ids": ids.split(","), "budget": plays * PRICE}
        for surface in surfaces
        for number, (ids, plays) in enumerate(budgets.items())
    }
    assert not (await service.client.import_campaigns(campaigns)).failed
    await asyncio.sleep(start.timestamp() - time.time())
    costs, kinds = Counter[str](), Counter[bool]()

    async def play(number: int) -> None:
        slate = await service.play(requests, number // 2, surfaces[number % 2])
        costs[surfaces[number % 2]] += slate.listener_cost / args.requests
        kinds.update(placement.campaign.startswith("opt-in.") for placement in slate.placements.values() if number % 2)

    late_s = await each(2 * args.requests, play, args.rate) - seconds
    await asyncio.sleep(2 * BATCHES.max_age_s)
    billed = Counter[str]()
    async for campaign in service.client.list_campaigns(deadline_s=PATIENCE_S):
        billed[campaign.name.split("-")[0]] += campaign.ledger.billed / sum(budgets.values())
    show("paid campaigns on each surface", f"{len(budgets)} with {sum(budgets.values())} plays")
    for surface, title in zip(surfaces, ["without", "with"], strict=True):
        show(f"{title} opt-ins: delivery and listener cost", f"{billed[surface]:.1%}, {costs[surface]:.2%}")
    # The comparison means nothing unless the opt-ins compete in earnest.
    figure = f"{kinds[True]} and {kinds[False]}"
    show("placements of opt-ins and of paid campaigns beside them", figure, kinds[True] >= kinds[False] / 4)
    fall = 100 * (billed["plain"] - billed["shared"])
    show("fall of the delivery", f"{fall:.1f} points", fall <= 2)
    show("delay of the last request", f"{late_s:.1f} s", late_s < seconds / 20)


async def serve(args: argparse.Namespace) -> None:
    recommender = Recommender(args.listens, args.model, np.random.default_rng(args.seed))
    async with AsyncExitStack() as stack:
        addresses = stack.enter_context(cluster(args.program, args.port))
        set_limit(args.program, addresses[0], LIMIT)
        clients = [await stack.enter_async_context(AsyncClient([address])) for address in addresses]
        service = Service(clients, await stack.enter_async_context(AsyncOutcomeBatcher(clients[0], BATCHES)))
        await (alone if args.mode == "alone" else paid)(service, recommender, args)
    counts = service.counts
    show("failed requests", f"{counts['failed']} of {counts['requests']}", counts["failed"] <= counts["requests"] / 200)
    show("promotions that got a token", f"{counts['placed']} of {counts['placed'] + counts['refused']}")


async def cpu(args: argparse.Namespace) -> None:
    sizes, ports, chance = [10_000, args.tracks], [args.port, args.port + 3], random.Random(args.seed)
    # The opted-in candidates come right after the slate, so the limit lets ten of them in.
    relevances = [1 - 0.002 * rank for rank in range(CPU_CANDIDATES)]
    template = BuildSlateRequest(surface="radio", market="SE", slate_length=SLATE_LENGTH)
    template.relevances.extend(relevances[:SLATE_LENGTH] + relevances[SLATE_LENGTH + CPU_OPTED_IN :])
    template.relevances.extend(relevances[SLATE_LENGTH : SLATE_LENGTH + CPU_OPTED_IN])
    # The other candidates differ between requests too. Otherwise their part of the index would stay in the caches.
    templates = [BuildSlateRequest() for _ in range(CPU_TEMPLATES)]
    for number, one in enumerate(templates):
        one.CopyFrom(template)
        one.track_ids.extend(f"other-{number:08}{other:08}" for other in range(CPU_CANDIDATES - CPU_OPTED_IN))
    placements = [0, 0]

    def cpu_micros() -> NDArray:
        pages = [urlopen(f"http://127.0.0.1:{port + 1}/metrics").read().decode() for port in ports]
        return np.array([float(page.split("\nandante_process_cpu_micros_total ")[1].split()[0]) for page in pages])

    async def build(_: int) -> None:
        for node, client in enumerate(clients):
            request = BuildSlateRequest()
            request.CopyFrom(chance.choice(templates))
            request.track_ids.extend(f"track-{track:016}" for track in chance.sample(range(sizes[node]), CPU_OPTED_IN))
            # A returning listener would soon reach the frequency cap.
            request.listener_id = f"listener-{chance.getrandbits(64)}"
            reply = await client.call(lambda channel: SlateServiceStub(channel).BuildSlate, request, PATIENCE_S)
            placements[node] += sum(track.HasField("placement") for track in reply.tracks)

    with ExitStack() as nodes:
        addresses = [nodes.enter_context(cluster(args.program, port, 1))[0] for port in ports]
        async with AsyncClient(addresses[:1]) as small, AsyncClient(addresses[1:]) as large:
            clients = [small, large]
            for client, address, size in zip(clients, addresses, sizes, strict=True):
                set_limit(args.program, address, 0.5)
                for first in range(0, size, SELECTION_MAX):
                    numbers = range(first, min(size, first + SELECTION_MAX))
                    artists = {f"track-{n:016}": f"a{n // args.tracks_per_artist}" for n in numbers}
                    await client.change_selection("add", artists, owner=f"label-{first}", deadline_s=PATIENCE_S)
            # The first round starts the actors, and they learn how often to step.
            for title in ["warming up", "measured"]:
                before, placements[:] = cpu_micros(), [0, 0]
                seconds = await each(args.requests * 4, build, args.rate)
                micros, each_reply = (
                    (cpu_micros() - before) / (args.requests * 4),
                    np.array(placements) / (args.requests * 4),
                )
                show(f"{title}: requests a second on each node", f"{args.requests * 4 / seconds:.0f}")
                show(f"{title}: placements in a slate", f"{each_reply[0]:.2f} and {each_reply[1]:.2f}")
                show(f"{title}: CPU time of the node for each slate", f"{micros[0]:.0f} and {micros[1]:.0f} us")
    show(f"{sizes[1]} tracks against {sizes[0]}", f"{micros[1] / micros[0]:.2f}", micros[1] <= 1.3 * micros[0])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=lambda path: Path(path).resolve(), help="the path of the program `andante`")
    parser.add_argument("mode", choices=["alone", "paid", "cpu"])
    parser.add_argument("--listens", type=Path, help="a file with rows of a listener, an item and its plays")
    parser.add_argument("--model", choices=["als", "knn"], default="als", help="default: als")
    parser.add_argument("--requests", type=int, default=5_000, help="scales the length of the run (default: 5000)")
    parser.add_argument("--rate", type=float, help="the most requests a second (default: 200, 100 and 1000)")
    parser.add_argument("--tracks", type=int, default=1_000_000, help="of the larger node (default: 1000000)")
    parser.add_argument("--tracks-per-artist", type=int, default=50, help="in the mode cpu (default: 50)")
    parser.add_argument("--port", type=int, default=27_400, help="the first of nine free ports (default: 27400)")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the traffic (default: 1)")
    args = parser.parse_args()
    args.rate = args.rate or {"alone": 200, "paid": 100, "cpu": 1_000}[args.mode]
    if args.mode != "cpu" and args.listens is None:
        parser.error(f"the mode {args.mode} needs --listens")
    return run_measurement(cpu(args) if args.mode == "cpu" else serve(args))


if __name__ == "__main__":
    sys.exit(main())
