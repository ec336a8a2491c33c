"""Measures whether the memory and the disk of a node level off under a steady load.

The campaigns have frequency caps, and every listener is new. All lifetimes are short, so that the node reaches its
steady state in the first half of the run. The state store grows between its compactions, so the growth compares the
peaks of the two halves. The exit code is 1 if the memory or the stored data grew by a tenth or more.

The Raft log is shown apart, because it is cleaned only from 256 MiB on, which a short run does not reach.

It needs Linux. Install the client with `pip install ./src/client/python`, then run
`python tests/bench/soak.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
import time
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path

from nodes import cpu_s, memory, node

from andante import Client, RefusedError, TransientError
from andante.v1.outcome_pb2 import OUTCOME_KIND_STREAM, OUTCOME_STATUS_BILLED, OutcomeEvent

TRACKS = [f"track-{number}" for number in range(300)]
PLAYS_PER_REQUEST = 50
# By default, promotion may displace a quarter of a slate.
ORGANIC = {f"organic-{number}": 1.0 for number in range(5 * PLAYS_PER_REQUEST)}
GROWTH_MAX = 0.1
PARTS = 8


def sizes(pid: int, data: Path) -> dict[str, int]:
    """The bytes of the node's memory and of the parts of its data directory."""

    def bytes_in(folder: str) -> int:
        total = 0
        for file in (data / folder).rglob("*"):
            with suppress(FileNotFoundError):
                total += file.stat().st_size
        return total

    state, snapshots = bytes_in("state"), bytes_in("snapshots")
    return {
        "memory": memory(pid, "RssAnon"),
        "state": state,
        "snapshots": snapshots,
        "stored": state + snapshots,
        "log": bytes_in("log"),
    }


def play(client: Client, number: int) -> int:
    """Places tracks for a new listener, and reports them as streams. Returns how many were billed."""
    first = number * PLAYS_PER_REQUEST % len(TRACKS)
    relevances = ORGANIC | dict.fromkeys(TRACKS[first : first + PLAYS_PER_REQUEST], 0.999)
    who = {"listener_id": f"listener-{number}", "surface": "radio", "market": "SE"}
    slate = client.build_slate(relevances, len(ORGANIC), deadline_s=5, **who)
    if isinstance(slate.error, RefusedError):
        raise slate.error
    placements = slate.placements.values()
    try:
        events = [OutcomeEvent(token=one.token, kind=OUTCOME_KIND_STREAM, stream_ms=60_000) for one in placements]
        return sum(result.status == OUTCOME_STATUS_BILLED for result in client.report(events)) if events else 0
    except TransientError:
        return 0


def measure(program: Path, data: Path, seconds: int, rate: int) -> list[dict[str, int]]:
    """Runs the load, and returns the largest sizes and the billed plays of each eighth of the run."""
    parts = []
    with node(program, data) as (pid, address), Client(address) as client:
        for track in TRACKS:
            client.create_campaign(
                name=track,
                owner="soak",
                track_ids=[track],
                end=datetime.now(timezone.utc) + timedelta(seconds=seconds, hours=1),
                budget=Decimal(1_000_000),
                price=Decimal("0.001"),
                hold=timedelta(seconds=10),
                frequency_cap=3,
                frequency_window=timedelta(minutes=1),
            )
        start, number = time.monotonic(), 0
        for part in range(1, PARTS + 1):
            samples, billed = [], 0
            while (elapsed_s := time.monotonic() - start) < seconds * part / PARTS:
                time.sleep(max(0, number * PLAYS_PER_REQUEST / rate - elapsed_s))
                billed += play(client, number)
                number += 1
                if not samples or number * PLAYS_PER_REQUEST % rate < PLAYS_PER_REQUEST:
                    samples.append(sizes(pid, data))
            peaks = {name: max(sample[name] for sample in samples) for name in samples[0]}
            megabytes = "  ".join(f"{name} {peak / 1e6:6.1f}" for name, peak in peaks.items())
            print(f"{elapsed_s:5.0f} s  {billed:7} plays  MB: {megabytes}", flush=True)
            parts.append({**peaks, "billed": billed})
        print(f"the node used {cpu_s(pid) / seconds:.0%} of a core")
    return parts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="the path of the program `andante`")
    parser.add_argument("--seconds", type=int, default=480, help="the length of the run (default: 480)")
    parser.add_argument("--rate", type=int, default=500, help="the plays per second (default: 500)")
    args = parser.parse_args()
    for name, lowest, highest in [("seconds", 80, 86_400), ("rate", PLAYS_PER_REQUEST, 100_000)]:
        if not lowest <= getattr(args, name) <= highest:
            parser.error(f"--{name} must be from {lowest} to {highest}")
    if not args.program.is_file():
        parser.error(f"the program {args.program} does not exist")

    # An exit stops the node, but the default action of the signal would leave it running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("the measurement was stopped"))
    with tempfile.TemporaryDirectory(prefix="andante-soak-") as folder:
        parts = measure(args.program.resolve(), Path(folder) / "data", args.seconds, args.rate)
    first, second = parts[: PARTS // 2], parts[PARTS // 2 :]
    if min(part["billed"] for part in parts[1:]) < 0.9 * args.rate * args.seconds / PARTS:
        sys.exit("the node billed too few plays, so the load was not steady. Try a lower --rate")
    growth = {
        name: max(part[name] for part in second) / max(part[name] for part in first) - 1
        for name in ["memory", "stored"]
    }
    print("growth in the second half:", ", ".join(f"{name} {share:+.1%}" for name, share in growth.items()))
    sys.exit(max(growth.values()) >= GROWTH_MAX)


if __name__ == "__main__":
    main()
