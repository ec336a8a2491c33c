"""Compares `andante simulate --replay` with a live flight on the same requests, and measures how a replay scales.

Both have the recommended set-up. Half of the campaigns want more plays than their tracks can get. The exit code is 1 if
the billed plays differ by more than 5 %, or if ten times the requests take over twelve times the CPU time or memory.

It needs Linux. Install the client with `pip install ./src/client/python`, then run
`python tests/bench/replay.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from soak import node

from andante import Client, OutcomeBatcher, last_report, status_name

REQUESTS = 12_000
FLIGHT_S = 240
START_MS = 1_805_011_200_000
TRACKS = [f"track-{number}" for number in range(1_000)]
CAMPAIGNS = 60
SLATE_LENGTH = 10
STREAM_CHANCE = 0.65
DIFFERENCE_MAX = 0.05
GROWTH_MAX = 12


def requests(count: int) -> Iterator[tuple[float, str, dict[str, float]]]:
    """Yields the second, the listener and the candidates of each request."""
    chance = random.Random(1)
    for number in range(count):
        relevances = {track: round(chance.lognormvariate(0, 0.4), 4) for track in chance.sample(TRACKS, 50)}
        yield number * FLIGHT_S / REQUESTS, f"listener-{chance.randrange(count)}", relevances


def write_campaigns(folder: Path) -> Path:
    sheet = folder / "campaigns.csv"
    with sheet.open("w") as file:
        print("name,owner,tracks,budget,price,end,frequency_cap", file=file)
        for number in range(CAMPAIGNS):
            tracks = " ".join(TRACKS[3 * number : 3 * number + 3])
            print(f"c{number},label-{number},{tracks},{20 if number % 2 else 2},0.02,+{FLIGHT_S}s,3", file=file)
    return sheet


def replay(program: Path, sheet: Path, count: int) -> tuple[int, float, int]:
    """Returns the billed plays at the recommended limit, the seconds of CPU time and the peak memory in KiB."""
    table = sheet.with_name("requests.csv")
    with table.open("w") as file:
        print("at_ms,listener,surface,track_id,relevance", file=file)
        for at_s, listener, relevances in requests(count):
            for track, relevance in relevances.items():
                print(f"{START_MS + round(at_s * 1000)},{listener},radio,{track},{relevance}", file=file)
    files = [f"--replay={table}", f"--campaign-file={sheet}", f"--report={sheet.with_name('replay.html')}"]
    command = [str(program), "simulate", *files, f"--slate-length={SLATE_LENGTH}", "--report-after=1s", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout
        result = json.load(process.stdout)
        _, _, usage = os.wait4(process.pid, 0)
    billed = next(at["billed"] for at in result["limits"] if at["cost_limit"] == result["cost_limit"])
    return billed, usage.ru_utime + usage.ru_stime, usage.ru_maxrss


def fly(program: Path, sheet: Path) -> int:
    """Returns the plays that a live node bills."""
    chance = random.Random(2)
    receipts = []
    with node(program, sheet.with_name("data")) as (_, address), Client(address) as client:
        set_up = ["cluster", "setup", "--currency=EUR", "--decline=credit-limit", "--yes"]
        for command in [set_up, ["campaign", "import", str(sheet)]]:
            subprocess.run([program, *command, "--addr", address], check=True, capture_output=True)
        began = time.monotonic()
        with OutcomeBatcher(client) as outcomes:
            for at_s, listener, relevances in requests(REQUESTS):
                time.sleep(max(0, began + at_s - time.monotonic()))
                slate = client.build_slate(relevances, SLATE_LENGTH, listener_id=listener, surface="radio", market="SE")
                for placement in slate.placements.values():
                    stream_ms = 187_000 if chance.random() < STREAM_CHANCE else 4_000
                    receipts.append(outcomes.send(last_report(placement, stream_ms)))
        print(f"the flight of {FLIGHT_S} s had its last request after {time.monotonic() - began:.0f} s")
    return sum(status_name(receipt.result()) == "BILLED" for receipt in receipts)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    program = parser.parse_args().program.resolve()
    with tempfile.TemporaryDirectory() as folder:
        sheet = write_campaigns(Path(folder))
        replayed, cpu_s, memory = replay(program, sheet, REQUESTS)
        _, more_cpu_s, more_memory = replay(program, sheet, 10 * REQUESTS)
        print(f"{REQUESTS} requests: {cpu_s:.1f} s of CPU time, {memory >> 10} MiB")
        print(f"{10 * REQUESTS} requests: {more_cpu_s:.1f} s of CPU time, {more_memory >> 10} MiB", flush=True)
        live = fly(program, sheet)
    print(f"billed plays: {replayed} in the replay, {live} live ({replayed / live - 1:+.1%})")
    return int(abs(replayed / live - 1) > DIFFERENCE_MAX or max(more_cpu_s / cpu_s, more_memory / memory) > GROWTH_MAX)


if __name__ == "__main__":
    sys.exit(main())
