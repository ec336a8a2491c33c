"""Measures how much of their budgets 50 campaigns deliver on three live nodes, when a ranker makes the final choice.

The ranker takes ten of a hundred candidates, with at most one track of each artist. It pays only for the tracks that a
lift moved into the slate. In the mode `offers` it claims those tracks. In the mode `slots` it requests placements, uses
their scores as lifts, and releases the other placements at once. 60 % of the plays bill, and the rest are skipped.

The request rate is chosen so that campaigns without pacing would bill twice their budgets. It comes from a model of
their scores, so both modes and all programs get the same requests. `--unpaced` checks that model on the live nodes.

Install the client with `pip install ./src/client/python`, then run `python tests/bench/delivery.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

from andante import (
    AsyncClient,
    AsyncOutcomeBatcher,
    BatcherConfig,
    Ranking,
    TransientError,
    last_report,
    not_used,
    status_name,
)
from andante.v1.outcome_pb2 import OutcomeEvent
from andante.v1.score_pb2 import CLAIM_STATUS_PLACED, Candidate, ClaimResult, Offer, Placement, ScoreRequest

# The budgets in plays, by the name of the campaign. Each campaign promotes one track, which has the same name.
BUDGETS = {f"promoted-{number:02}": (300, 300, 400, 400, 600)[number % 5] for number in range(50)}
PRICE = Decimal("0.01")
HOLD = timedelta(seconds=20)
CANDIDATES, PROMOTED_CANDIDATES, ARTISTS, SLATE_LENGTH = 100, 30, 40, 10
MEAN_RELEVANCE = 1 / 3
BILLABLE_SHARE = 0.6
# A play is reported this many seconds after its slate was built, which is within the hold.
REPORT_AFTER_S = (1.0, 15.0)
TRAFFIC_FACTOR = 2
# A busy machine must not turn into lost traffic. Claims keep the client's default deadline.
SCORE_DEADLINE_S = 2.0
REQUESTS_IN_FLIGHT_MAX = 64
# Every report is a replicated write. Larger batches keep the load on the nodes low.
BATCHES = BatcherConfig(max_age_s=0.5)
START_PATIENCE_S = 120


class Listener:
    """The candidates of one request, and what the listener does with them. Only the seed decides both."""

    def __init__(self, seed: str) -> None:
        self.id = seed
        chance = random.Random(seed)
        # A campaign's share of the traffic is proportional to its budget.
        per_play = PROMOTED_CANDIDATES / sum(BUDGETS.values())
        promoted = [track for track, plays in BUDGETS.items() if chance.random() < per_play * plays]
        tracks = promoted + [f"organic-{number}" for number in range(CANDIDATES - len(promoted))]
        self.relevances = {track: chance.betavariate(2, 4) for track in tracks}
        self._artists = dict(zip(tracks, chance.choices(range(ARTISTS), k=CANDIDATES), strict=True))
        self.streams = {track for track in promoted if chance.random() < BILLABLE_SHARE}
        self.report_after_s = chance.uniform(*REPORT_AFTER_S)

    def choose(self, ranked: dict[str, float]) -> list[str]:
        """Takes the best tracks, but only one of each artist."""
        best_of_artist: dict[int, str] = {}
        for track in ranked:
            best_of_artist.setdefault(self._artists[track], track)
            if len(best_of_artist) == SLATE_LENGTH:
                break
        return list(best_of_artist.values())


def requests_needed(seed: int, samples: int = 2_000) -> int:
    """Returns the number of requests in which campaigns without pacing would bill twice their budgets.

    Without a threshold, a campaign's score is s / (1 + s). The surplus s is the relevance divided by the mean
    relevance, times the campaign's quality. The quality is twice the share of its plays that are streamed.
    """
    claims = 0
    for number in range(samples):
        listener = Listener(f"model-{seed}-{number}")
        relevances = listener.relevances
        surpluses = {t: 2 * BILLABLE_SHARE * r / MEAN_RELEVANCE for t, r in relevances.items() if t in BUDGETS}
        offers = [Offer(track_id=track, score=surplus / (1 + surplus)) for track, surplus in surpluses.items()]
        claims += len(Ranking(relevances, offers, listener.choose).to_claim())
    return round(TRAFFIC_FACTOR * sum(BUDGETS.values()) / (BILLABLE_SHARE * claims / samples))


class Ranker:
    """Serves listeners and counts what happens."""

    def __init__(self, client: AsyncClient, outcomes: AsyncOutcomeBatcher, args: argparse.Namespace) -> None:
        self._client, self._outcomes, self._args = client, outcomes, args
        self._in_flight = asyncio.Semaphore(REQUESTS_IN_FLIGHT_MAX)
        # `lifts` are offers or placements, and `plays` are those that the ranker used.
        self.counts: Counter[str] = Counter()
        self.claims: Counter[str] = Counter()
        self.results: Counter[str] = Counter()

    async def serve(self, listener: Listener) -> None:
        async with self._in_flight:
            try:
                placements = await (self._offers if self._args.mode == "offers" else self._slots)(listener)
            except TransientError:
                self.counts["failed_requests"] += 1
                return
        self.counts["plays"] += len(placements)
        await asyncio.sleep(listener.report_after_s)
        events = []
        for track, placement in placements.items():
            if track in listener.streams:
                events.append(last_report(placement, 187_000))
            else:
                events.append(last_report(placement, 4_000, skipped=True))
                # A program that does not know last reports frees the money of a skip only after NOT_USED.
                events += [not_used(placement)] if self._args.mode == "slots" else []
        await self._report(events)

    async def _offers(self, listener: Listener) -> dict[str, Placement]:
        reply = await self._client.offers(
            listener.relevances, listener_id=listener.id, surface="radio", market="SE", deadline_s=SCORE_DEADLINE_S
        )
        self.counts["lifts"] += len(reply.offers)
        ranking = Ranking(listener.relevances, reply.offers, listener.choose)
        wanted = ranking.to_claim()
        try:
            results = await self._client.claim(wanted)
        except TransientError:
            self.claims["NO_REPLY"] += len(wanted)
            raise
        self.claims.update(map(status_name, results))
        ranking.record(wanted, results)
        return ranking.slate().placements

    async def _slots(self, listener: Listener) -> dict[str, Placement]:
        candidates = [Candidate(track_id=track, relevance=value) for track, value in listener.relevances.items()]
        request = ScoreRequest(
            listener_id=listener.id, surface="radio", market="SE", candidates=candidates, slots=self._args.slots
        )
        placed = {p.track_id: p for p in (await self._client.score(request, SCORE_DEADLINE_S)).placements}
        self.counts["lifts"] += len(placed)
        offers = [Offer(track_id=track, score=placement.score) for track, placement in placed.items()]
        ranking = Ranking(listener.relevances, offers, listener.choose)
        wanted = ranking.to_claim()
        ranking.record(wanted, [ClaimResult(status=CLAIM_STATUS_PLACED, placement=placed[o.track_id]) for o in wanted])
        used = ranking.slate().placements
        for track in placed.keys() - used.keys():
            await self._outcomes.send(not_used(placed[track]))
        return used

    async def _report(self, events: list[OutcomeEvent]) -> None:
        for receipt in [await self._outcomes.send(event) for event in events]:
            self.results[status_name(await receipt)] += 1


async def measure(addresses: list[str], args: argparse.Namespace) -> dict[str, Any]:
    """Plays one flight and returns its figures."""
    requests = requests_needed(args.seed)
    # Budgets that are out of reach switch pacing off. The flight may then be short, because its rate stays the same.
    scale, requests = (1_000, round(requests * args.seconds / 600)) if args.unpaced else (1, requests)
    async with AsyncClient(addresses) as client, AsyncOutcomeBatcher(client, BATCHES) as outcomes:
        start = datetime.now(timezone.utc) + timedelta(seconds=10)
        for name, plays in BUDGETS.items():
            await client.create_campaign(
                name,
                owner=name,
                track_ids=[name],
                budget=scale * plays * PRICE,
                price=PRICE,
                start=start,
                end=start + timedelta(seconds=args.seconds),
                hold=HOLD,
                deadline_s=START_PATIENCE_S,
            )

        async def billed() -> dict[str, int]:
            return {c.name: c.ledger.billed async for c in client.list_campaigns(deadline_s=START_PATIENCE_S)}

        ranker = Ranker(client, outcomes, args)
        serving: list[asyncio.Task[None]] = []
        totals = [Counter[str]()]
        for tenth in range(1, 11):
            for number in range(len(serving), requests * tenth // 10):
                await asyncio.sleep(start.timestamp() + args.seconds * number / requests - time.time())
                serving.append(asyncio.create_task(ranker.serve(Listener(f"listener-{args.seed}-{number}"))))
            if tenth == 10:
                # The last tenth includes the plays that are reported after the end of the flight.
                await asyncio.gather(*serving)
            plays_of = await billed()
            totals.append(ranker.counts + Counter(billed=sum(plays_of.values())))
            print(f"{tenth * 10} % of the flight: {totals[-1]['billed']} plays billed", file=sys.stderr)

    # A short flight without pacing is compared with the same part of the budgets.
    part = args.seconds / 600 if args.unpaced else 1
    budget = part * sum(BUDGETS.values())
    shares = {name: plays_of[name] / (part * plays) for name, plays in BUDGETS.items()}
    tenths = [totals[tenth + 1] - totals[tenth] for tenth in range(10)]
    return {
        "mode": args.mode,
        "requests": requests,
        "failed_requests": ranker.counts["failed_requests"],
        "delivered_share": totals[-1]["billed"] / budget,
        "lowest_share": min(shares.values()),
        "shares": shares,
        "claims": dict(ranker.claims),
        "outcomes": dict(ranker.results),
        "spend_by_tenth": [counts["billed"] / budget for counts in tenths],
        "lifts_by_tenth": [counts["lifts"] for counts in tenths],
        "plays_by_tenth": [counts["plays"] for counts in tenths],
    }


@contextmanager
def cluster(
    program: Path,
    port: int,
    count: int = 3,
    options: Sequence[str] = (),
    *,
    shards: int = 3,
    serve_only: int = 0,
    fill: Callable[[str], object] = lambda _: None,
) -> Iterator[list[str]]:
    """Runs a cluster, and yields the gRPC addresses. Each node has three loopback ports: gRPC, HTTP and peers.

    The last `serve_only` of the nodes hold no shard. `fill` gets the first node's address before the others join.
    """
    holding = count - serve_only
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("ANDANTE", "OTEL_"))}
    addresses = [f"127.0.0.1:{port + 3 * node}" for node in range(count)]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="andante-delivery-")))
        nodes: dict[Path, subprocess.Popen[bytes]] = {}

        def start(node: int, *arguments: str, **variables: str) -> None:
            ports = enumerate(["grpc", "http", "peer"], start=port + 3 * node)
            command = [str(program), "node", f"--data-dir={folder / str(node)}", *arguments, *options]
            command += [f"--{kind}=127.0.0.1:{number}" for number, kind in ports]
            command += [f"--set=settings.score_deadline_ms={SCORE_DEADLINE_S * 1_000:.0f}"]
            log = folder / f"{node}.log"
            with log.open("w") as output:
                process = subprocess.Popen(command, env=environment | variables, stdout=output, stderr=output)
            nodes[log] = stack.enter_context(process)
            stack.callback(process.kill)

        def wait(what: str) -> Iterator[None]:
            """Yields again and again while the nodes run and there is time left."""
            until = time.monotonic() + START_PATIENCE_S
            while time.monotonic() < until:
                for log, process in nodes.items():
                    if process.poll() is not None:
                        sys.exit(f"a node has stopped. Its log is:\n{log.read_text()}")
                yield
                time.sleep(0.5)
            sys.exit(f"{what} within {START_PATIENCE_S} s")

        def ask(*arguments: str) -> str:
            command = [str(program), *arguments, "--addr", addresses[0]]
            return subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stdout.strip()

        start(0, f"--shards={shards}")
        # The log proves that the port belongs to this node and not to one that was already running.
        next(_ for _ in wait("the first node did not start") if "serves gRPC" in (folder / "0.log").read_text())
        token = next(filter(None, (ask("access", "join-token") for _ in wait("there was no join token"))))

        def join(nodes: range, *arguments: str) -> None:
            for node in nodes:
                start(node, f"--join=127.0.0.1:{port + 2}", *arguments, ANDANTE_JOIN_TOKEN=token)
            logs = [folder / f"{node}.log" for node in nodes]
            next(_ for _ in wait("a node did not join") if all("serves gRPC" in log.read_text() for log in logs))

        fill(addresses[0])
        join(range(1, holding))
        next(_ for _ in wait("the cluster did not form") if holding == 1 or "survives 1" in ask("cluster", "status"))
        if holding > 3:
            rebalance = ["cluster", "rebalance", "--wait", "--moves-at-once=8"]
            next(_ for _ in wait("the shards did not spread") if ask(*rebalance))
        join(range(holding, count), "--serve-only")
        yield addresses


def show(figures: dict[str, Any]) -> None:
    def listed(counts: dict[str, int]) -> str:
        return ", ".join(f"{status} {count}" for status, count in sorted(counts.items())) or "none"

    rows = {
        "mode": figures["mode"],
        "requests": f"{figures['requests']}, of which {figures['failed_requests']} failed",
        "delivered": f"{figures['delivered_share']:.1%} of all budgets",
        "lowest campaign": f"{figures['lowest_share']:.1%} of its budget",
    }
    if claims := sum(figures["claims"].values()):
        refused = {status: count for status, count in figures["claims"].items() if status != "PLACED"}
        rows["claims refused"] = f"{sum(refused.values()) / claims:.2%} of {claims} ({listed(refused)})"
    rows["outcomes of plays"] = listed(figures["outcomes"])
    rows["spend by tenth, %"] = " ".join(f"{100 * share:6.1f}" for share in figures["spend_by_tenth"])
    lifts = "offers" if figures["mode"] == "offers" else "placements"
    rows[f"{lifts} by tenth"] = " ".join(f"{count:6}" for count in figures["lifts_by_tenth"])
    rows["plays by tenth"] = " ".join(f"{count:6}" for count in figures["plays_by_tenth"])
    for name, value in rows.items():
        print(f"{name:21}{value}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="the path of the program `andante`")
    parser.add_argument("--mode", choices=["offers", "slots"], default="offers", help="default: offers")
    parser.add_argument("--seconds", type=int, default=600, help="the length of the flight (default: 600)")
    parser.add_argument("--port", type=int, default=27_400, help="the first of nine free ports (default: 27400)")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the traffic (default: 1)")
    parser.add_argument("--slots", type=int, default=SLATE_LENGTH, help="the slots of each request (default: 10)")
    parser.add_argument("--unpaced", action="store_true", help="make the budgets 1,000 times as large")
    parser.add_argument("--json", action="store_true", help="print the figures as JSON")
    args = parser.parse_args()
    for name, lowest, highest in [("seconds", 30, 86_400), ("port", 1_024, 65_527), ("slots", 1, CANDIDATES)]:
        if not lowest <= getattr(args, name) <= highest:
            parser.error(f"--{name} must be from {lowest} to {highest}")
    if not args.program.is_file():
        parser.error(f"the program {args.program} does not exist")

    # An exit stops the nodes, but the default action of the signal would leave them running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("the measurement was stopped"))
    with cluster(args.program.resolve(), args.port) as addresses:
        figures = asyncio.run(measure(addresses, args))
    if args.json:
        print(json.dumps(figures))
    else:
        show(figures)


if __name__ == "__main__":
    main()
