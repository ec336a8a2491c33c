"""Measures what a slate costs on clusters of 3 to 24 nodes, and fits the model by which clusters are sized.

Each cluster has the default settings, an account and a track register. It is measured while idle, and then under a
load of slates for listeners who return with their histories. A small machine cannot show the rates of a large cluster,
so the figures are counts and CPU time, summed over all nodes. The model is fitted on the clusters with up to twelve
nodes, and tested on the largest one. The exit code is 1 if a figure misses its target.

Install `./src/client/python`, numpy and scipy with pip, then run `python tests/bench/scale.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import asyncio
import subprocess
import sys
import time
import uuid
from collections import Counter, defaultdict
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import numpy as np
from allocation import PRICE, each, run_measurement, show
from nodes import BATCHES, cluster
from scipy.optimize import nnls

from andante import AsyncClient, AsyncOutcomeBatcher, History, last_report

RATE = 40
CANDIDATES, PROMOTED_CANDIDATES, TRACKS_PER_CAMPAIGN, LISTENERS = 200, 20, 5, 2_000
# These budgets must deliver within one measurement. Each has a track in a tenth of the requests.
SMALL_BUDGETS, SMALL_PLAYS, SMALL_SHARE = 12, 10, 0.1
STREAMED_MS, SKIPPED_MS = 187_000, 5_000
IDLE_S, WARM_UP_S, MEASURED_S = 10, 45, 25
STOPS = 5
FITTED_NODES_MAX = 12
COLUMNS = {
    "exchange calls": 'andante_peer_calls_total{call="exchange"',
    "calls for tokens": 'andante_peer_calls_total{call="take"',
    "all calls": "andante_peer_calls_total",
    "stream messages": "andante_catalog_messages_total",
    "batches of outcomes": "andante_settle_elsewhere_seconds_count",
    "reports": "andante_exchange_sent_reports_total",
    "frames": "andante_transport_sent_frames_total",
    "bytes": "andante_transport_sent_bytes_total",
    "log entries": "andante_log_entries_total",
    "CPU µs": "andante_process_cpu_micros_total",
}
MEMORY = "andante_process_resident_memory_bytes"


@dataclass(frozen=True)
class Shape:
    nodes: int
    serve_only: int = 0
    shards: int = 12
    campaigns: int = 800
    # Whether the cluster also gets the same load for each node as the others.
    has_equal_load: bool = False
    # Whether it only shows the model what shards or campaigns cost.
    is_only_for_model: bool = False


SHAPES = {
    "3": Shape(3, has_equal_load=True),
    "6": Shape(6),
    "12": Shape(12, has_equal_load=True),
    "24": Shape(24, serve_only=12),
    "shards": Shape(6, serve_only=3, shards=48, is_only_for_model=True),
    "campaigns": Shape(9, serve_only=3, campaigns=3_200, is_only_for_model=True),
}


@dataclass
class Sample:
    shape: Shape
    rate: int
    # Each of the COLUMNS, for one second of the whole cluster.
    counts: dict[str, float]
    memory: float

    def for_each_slate(self, *columns: str) -> float:
        return sum(self.counts[column] for column in columns) / self.rate

    def terms(self) -> dict[str, float]:
        """What the model multiplies with its coefficients."""
        shape, is_busy = self.shape, self.rate > 0
        return {
            "node": shape.nodes,
            "pair of nodes": shape.nodes * (shape.nodes - 1) / 2,
            "shard": shape.shards,
            "shard with traffic": shape.shards * is_busy,
            "slate a second": self.rate,
            "node and campaign with traffic": shape.nodes * shape.campaigns * is_busy,
        }


def read_metrics(address: str, starts: dict[str, str]) -> dict[str, float]:
    """For each name, sums the node's metrics whose lines have that start."""
    host, port = address.split(":")
    with build_opener(ProxyHandler({})).open(f"http://{host}:{int(port) + 1}/metrics", timeout=20) as response:
        lines = response.read().decode().splitlines()
    values = {line: float(line.rpartition(" ")[2]) for line in lines if not line.startswith("#")}
    return {
        name: sum(value for line, value in values.items() if line.startswith(start)) for name, start in starts.items()
    }


async def sample(shape: Shape, addresses: list[str], rate: int, seconds: int) -> Sample:
    """A node updates some counters once a second, so each is read twice with whole seconds in between."""

    starts = COLUMNS | {MEMORY: MEMORY}

    async def of_node(position: int) -> list[dict[str, float]]:
        await asyncio.sleep(position / len(addresses))
        begun = time.monotonic()
        before = await asyncio.to_thread(read_metrics, addresses[position], starts)
        await asyncio.sleep(begun + seconds - time.monotonic())
        return [before, await asyncio.to_thread(read_metrics, addresses[position], starts)]

    readings = await asyncio.gather(*map(of_node, range(len(addresses))))
    counts = {name: sum(after[name] - before[name] for before, after in readings) / seconds for name in COLUMNS}
    result = Sample(shape, rate, counts, sum(after[MEMORY] for _, after in readings))
    figures = ", ".join(
        f"{name} {count / max(rate, 1):.{2 if count < 100 * rate else 0}f}" for name, count in counts.items()
    )
    load = f"for each of {rate} slates a second" if rate else "idle, in a second"
    print(f"  {load}: {figures}; memory {result.memory / len(addresses) / 1e6:.0f} MB on each node", flush=True)
    return result


class Ranker:
    """Sends slates to all nodes in turn, and reports their plays. Popular campaigns are candidates more often."""

    def __init__(self, shape: Shape, clients: list[AsyncClient], batchers: list[AsyncOutcomeBatcher]) -> None:
        self.clients, self.batchers = clients, batchers
        self.chance = np.random.default_rng(1)
        popularity = 1 / np.arange(1, shape.campaigns + 1)
        self.campaigns = self.chance.choice(
            shape.campaigns, (5_000, PROMOTED_CANDIDATES), p=popularity / popularity.sum()
        )
        self.histories: defaultdict[str, History] = defaultdict(History)
        self.counts: Counter[str] = Counter()

    def candidates(self, number: int) -> dict[str, float]:
        campaigns = self.campaigns[number % len(self.campaigns)]
        tracks = {f"c{one}-{self.chance.integers(TRACKS_PER_CAMPAIGN)}" for one in campaigns}
        tracks |= {f"small-{one}" for one in range(SMALL_BUDGETS) if self.chance.random() < SMALL_SHARE}
        ids = [*sorted(tracks), *(f"other-{one}" for one in range(CANDIDATES - len(tracks)))]
        return dict(zip(ids, self.chance.lognormal(0, 0.15, CANDIDATES).tolist(), strict=True))

    async def play(self, number: int) -> None:
        node, listener = number % len(self.clients), f"listener-{self.chance.integers(LISTENERS)}"
        history = self.histories[listener]
        slate = await self.clients[node].build_slate(
            self.candidates(number),
            10,
            history=history,
            listener_id=listener,
            surface="radio",
            market="SE",
            deadline_s=5,
        )
        history.record(slate, datetime.now(timezone.utc))
        self.counts.update(slates=1, failed=bool(slate.error), placements=len(slate.placements))
        for placement in slate.placements.values():
            await self.batchers[node].send(
                last_report(placement, STREAMED_MS if self.chance.random() < 0.8 else SKIPPED_MS), None
            )

    async def keep_playing(self, rate: int, seconds: int) -> None:
        late_s = await each(rate * seconds, self.play, rate, at_once=32) - seconds
        if late_s > seconds / 20 or self.counts["failed"]:
            show("  the load was not steady", f"{late_s:.1f} s late, {self.counts['failed']} slates failed", False)


async def book(client: AsyncClient, tracks: dict[str, list[str]], plays: int, **times: datetime | timedelta) -> None:
    common = {"owner": "label", "price": PRICE, "budget": plays * PRICE, "frequency_cap": 3, **times}
    result = await client.import_campaigns({name: common | {"track_ids": ids} for name, ids in tracks.items()})
    assert not result.failed, result


async def time_stops(clients: list[AsyncClient]) -> None:
    """Measures the time from the call that pauses a campaign or blocks a track until no node promotes it."""

    async def is_promoted(client: AsyncClient, track: str) -> bool:
        relevances = dict.fromkeys("abcde", 1.0) | {track: 0.999}
        # A returning listener would soon reach the frequency cap.
        who = {"listener_id": uuid.uuid4().hex, "surface": "probe", "market": "SE"}
        slate = await client.build_slate(relevances, 5, deadline_s=5, **who)
        assert not slate.error, slate.error
        return bool(slate.placements)

    async def until_promoted(track: str, is_wanted: bool) -> None:
        async def on_node(client: AsyncClient) -> None:
            while await is_promoted(client, track) != is_wanted:
                await asyncio.sleep(0.005)

        await asyncio.wait_for(asyncio.gather(*map(on_node, clients)), 60)

    first = clients[0]
    for what, stop in {"pause": first.pause_campaign, "block": lambda name: first.block_track(name, "a test")}.items():
        names = [f"{what}-{number}" for number in range(STOPS)]
        await book(first, {name: [name] for name in names}, 10**7, end=timedelta(days=30))
        times_ms = []
        for name in names:
            await until_promoted(name, True)
            begun = time.monotonic()
            await stop(name)
            await until_promoted(name, False)
            times_ms.append(1_000 * (time.monotonic() - begun))
        print(f"  a {what} held on all nodes after {np.median(times_ms):.0f} ms, and at most {max(times_ms):.0f} ms")


async def measure_cluster(program: Path, port: int, shape: Shape) -> list[Sample]:
    print(f"{shape.nodes} nodes, {shape.serve_only} serve-only, {shape.shards} shards, {shape.campaigns} campaigns")
    async with AsyncExitStack() as stack:
        addresses = stack.enter_context(
            cluster(program, port, shape.nodes, shards=shape.shards, serve_only=shape.serve_only)
        )
        for command, text in [
            (["cluster", "setup", "--currency=EUR", "--yes"], ""),
            (["owner", "set-terms", "label", "--set=max-campaigns=10000"], ""),
            (["track", "import", "-"], "track_id,owner\nc0-0,label\n"),
        ]:
            subprocess.run(
                [program, *command, f"--addr={addresses[0]}"], input=text.encode(), capture_output=True, check=True
            )
        clients = [await stack.enter_async_context(AsyncClient([address])) for address in addresses]
        batchers = [await stack.enter_async_context(AsyncOutcomeBatcher(client, BATCHES)) for client in clients]
        tracks = {f"c{one}": [f"c{one}-{at}" for at in range(TRACKS_PER_CAMPAIGN)] for one in range(shape.campaigns)}
        await book(clients[0], tracks, 10**7, end=timedelta(days=30))
        await asyncio.sleep(IDLE_S / 2)
        samples = [await sample(shape, addresses, 0, IDLE_S)]
        ranker = Ranker(shape, clients, batchers)

        async def under_load(rate: int, warm_up_s: int) -> None:
            playing = asyncio.create_task(ranker.keep_playing(rate, warm_up_s + MEASURED_S + 1))
            await asyncio.sleep(warm_up_s)
            before = ranker.counts.copy()
            samples.append(await sample(shape, addresses, rate, MEASURED_S))
            counts = ranker.counts - before
            print(f"  placements for each slate: {counts['placements'] / counts['slates']:.2f}")
            await playing

        await under_load(RATE, WARM_UP_S)
        if shape.is_only_for_model:
            return samples
        small = {f"small-{one}": [f"small-{one}"] for one in range(SMALL_BUDGETS)}
        await book(clients[0], small, SMALL_PLAYS, end=timedelta(seconds=MEASURED_S))
        await ranker.keep_playing(RATE, MEASURED_S + 1)
        billed = sum([(await clients[0].get_campaign(name)).ledger.billed for name in small])
        print(f"  budgets of {SMALL_PLAYS} plays delivered {billed / SMALL_BUDGETS / SMALL_PLAYS:.0%}")
        if shape.has_equal_load:
            await under_load(RATE * shape.nodes, WARM_UP_S // 3)
        await time_stops(clients)
    return samples


def check_targets(results: dict[str, list[Sample]]) -> None:
    if "24" in results:
        calls = results["24"][1].for_each_slate("all calls", "stream messages", "batches of outcomes")
        show("calls and stream messages for each slate on 24 nodes", f"{calls:.1f}", calls <= 15)
    for what, name, position, column, most in [
        ("bytes on 24 nodes against 3", "24", 1, "bytes", 8),
        ("CPU time on 24 nodes against 3", "24", 1, "CPU µs", 4),
        ("CPU time on 12 nodes against 3, with equal load for each", "12", 2, "CPU µs", 1.25),
    ]:
        if {name, "3"} <= results.keys():
            ratio = results[name][position].for_each_slate(column) / results["3"][position].for_each_slate(column)
            show(what, f"{ratio:.2f}", ratio <= most)


def check_model(samples: list[Sample]) -> None:
    """Finds the coefficients without a negative one that give the smallest relative errors."""
    fitted = [one for one in samples if one.shape.nodes <= FITTED_NODES_MAX]
    for column in ["CPU µs", "bytes"]:
        rows = [[term / one.counts[column] for term in one.terms().values()] for one in fitted]
        coefficients, _ = nnls(np.array(rows), np.ones(len(rows)))
        named = zip(fitted[0].terms(), coefficients, strict=True)
        print(f"{column} in a second:", ", ".join(f"{value:.4g} for each {name}" for name, value in named))
        errors = np.array(rows) @ coefficients - 1
        show("  largest error of the fitted measurements", f"{max(errors, key=abs):+.0%}")
        for one in samples:
            if one.shape.nodes > FITTED_NODES_MAX:
                error = np.dot(list(one.terms().values()), coefficients) / one.counts[column] - 1
                show(
                    f"  error on {one.shape.nodes} nodes with {one.rate} slates a second",
                    f"{error:+.0%}",
                    abs(error) <= 0.25,
                )


async def measure(args: argparse.Namespace) -> None:
    results = {name: await measure_cluster(args.program, args.port, SHAPES[name]) for name in args.clusters}
    check_targets(results)
    if results.keys() == SHAPES.keys():
        check_model([one for samples in results.values() for one in samples])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=lambda path: Path(path).resolve(), help="the path of the program `andante`")
    parser.add_argument(
        "--clusters", nargs="+", choices=SHAPES, default=SHAPES, help="default: all, as the model needs"
    )
    parser.add_argument("--port", type=int, default=27_400, help="the first of 72 free ports (default: 27400)")
    return run_measurement(measure(parser.parse_args()))


if __name__ == "__main__":
    sys.exit(main())
