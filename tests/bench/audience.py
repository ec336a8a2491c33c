"""Compares the estimated audiences of three live nodes with the exact counts from the feed.

The listens come from `user_artists.dat` of the HetRec 2011 Last.fm data set, which has a line for each listener and
artist. Each of the most popular artists gets a campaign, and the campaigns are dealt out to the owners. A listener
streams every artist of its lines that is placed. It counts as new below 100 listens, and saves above 2,000. The data
set has only 1,892 listeners, so `--copies` repeats each of them under other ids.

Install the client with `pip install ./src/client/python`, then run `python tests/bench/audience.py PROGRAM FILE`.
"""

from __future__ import annotations

import argparse
import asyncio
import csv
import signal
import sys
import time
from collections import Counter, defaultdict
from datetime import datetime, timedelta, timezone
from pathlib import Path

from nodes import SCORE_DEADLINE_S, START_PATIENCE_S, cluster

from andante import AsyncClient, TransientError, last_report, saved
from andante.v1.outcome_pb2 import OutcomeEvent

OWNERS = 20
NEW_BELOW, SAVES_ABOVE = 100, 2_000
REQUESTS_IN_FLIGHT = 16
# By default, promotion may displace a quarter of a slate.
ORGANIC_PER_PROMOTED = 5
# The listens of each listener by track.
Listens = dict[str, dict[str, int]]


def read_listens(path: Path, campaigns: int) -> tuple[list[str], Listens]:
    """Returns the tracks of the most popular artists, and their listens."""
    with path.open(newline="") as file:
        rows = csv.DictReader(file, delimiter="\t")
        lines = [(row["userID"], f"artist-{row['artistID']}", int(row["weight"])) for row in rows]
    tracks = dict(Counter(track for _, track, _ in lines).most_common(campaigns))
    listens: Listens = defaultdict(dict)
    for listener, track, count in lines:
        if track in tracks:
            listens[listener][track] = count
    return list(tracks), listens


async def play(client: AsyncClient, listener: str, counts: dict[str, int]) -> None:
    organic = {f"organic-{number}": 1.0 for number in range(ORGANIC_PER_PROMOTED * len(counts))}
    relevances = organic | dict.fromkeys(counts, 0.999)
    who = {"listener_id": listener, "surface": "radio", "market": "SE"}
    slate = await client.build_slate(relevances, len(organic), deadline_s=SCORE_DEADLINE_S, **who)
    if slate.error:
        raise slate.error
    events: list[OutcomeEvent] = []
    for placement in slate.placements.values():
        count = counts[placement.track_id]
        events.append(last_report(placement, 187_000, new_listener=count < NEW_BELOW))
        events += [saved(placement)] if count > SAVES_ABOVE else []
    if events:
        await client.report(events, START_PATIENCE_S)


async def measure(addresses: list[str], args: argparse.Namespace) -> bool:
    """Plays the listens, prints the errors, and returns whether they meet the target."""
    tracks, listens = read_listens(args.file, args.campaigns)
    async with AsyncClient(addresses) as client:
        await client.create_feed_reader("exact", all_outcomes=True, deadline_s=START_PATIENCE_S)
        for number, track in enumerate(tracks):
            await client.create_campaign(
                track,
                owner=f"label-{number % OWNERS}",
                track_ids=[track],
                goal_plays=1_000_000_000,
                end=datetime.now(timezone.utc) + timedelta(hours=2),
                deadline_s=START_PATIENCE_S,
            )
        visits = ((f"{listener}-{copy}", counts) for copy in range(args.copies) for listener, counts in listens.items())
        until = time.monotonic() + args.seconds

        async def serve() -> None:
            for listener, counts in visits:
                if time.monotonic() > until:
                    return
                try:
                    await play(client, listener, counts)
                except TransientError as error:
                    print(f"a request failed: {error}", file=sys.stderr)

        await asyncio.gather(*(serve() for _ in range(REQUESTS_IN_FLIGHT)))
        exact: dict[tuple[str, str], set[str]] = defaultdict(set)
        async for batch in client.read_feed("exact"):
            for row in batch.rows:
                exact[row.campaign, row.event].add(row.listener)
                exact[row.owner, row.event].add(row.listener)

        is_met = True
        for group in ("campaign", "owner"):
            rows = (await client.get_report(by=[group], audience=True)).rows
            for event, field in (("stream", "estimated_listeners"), ("save", "estimated_savers")):
                pairs = [(getattr(row.audience, field), len(exact[getattr(row, group), event])) for row in rows]
                errors = sorted(abs(estimate - count) / max(count, 1) for estimate, count in pairs)
                within = sum(error <= 0.05 for error in errors) / len(errors)
                counts = [count for _, count in pairs]
                is_met &= within >= 0.95 and max(counts) > 0
                print(
                    f"{field} of {len(pairs)} {group}s: {within:.1%} within 5 %, largest error {errors[-1]:.1%}, "
                    f"exact counts from {min(counts)} to {max(counts)}, {sum(n > 512 for n in counts)} above 512"
                )
        return is_met


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="the path of the program `andante`")
    parser.add_argument("file", type=Path, help="the path of user_artists.dat")
    parser.add_argument("--campaigns", type=int, default=100, help="the number of campaigns (default: 100)")
    parser.add_argument("--copies", type=int, default=10, help="the ids of each listener (default: 10)")
    parser.add_argument("--seconds", type=int, default=40, help="the longest time for the plays (default: 40)")
    parser.add_argument("--port", type=int, default=27_420, help="the first of nine free ports (default: 27420)")
    args = parser.parse_args()
    for path in (args.program, args.file):
        if not path.is_file():
            parser.error(f"{path} does not exist")

    # An exit stops the nodes, but the default action of the signal would leave them running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("the measurement was stopped"))
    with cluster(args.program.resolve(), args.port) as addresses:
        is_met = asyncio.run(measure(addresses, args))
    sys.exit(0 if is_met else "fewer than 95 % of the estimates are within 5 %")


if __name__ == "__main__":
    main()
