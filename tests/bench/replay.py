"""Compares `andante simulate --replay` with a live flight on the same requests, and measures how a replay scales.

Both have the default settings. Half of the campaigns want more plays than their tracks can get. The exit code is 1 if
a flight's revenue is further from the replay than its `Flight` allows, or if ten times the requests take over twelve
times the CPU time or memory.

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
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from nodes import node

from andante import Client, OutcomeBatcher, last_report, not_used, status_name

REQUESTS = 12_000
FLIGHT_S = 240
START_MS = 1_805_011_200_000
TRACKS = [f"track-{number}" for number in range(1_000)]
CAMPAIGNS = 60
SLATE_LENGTH = 10
STREAM_CHANCE = 0.65
GROWTH_MAX = 12
PRICE_MICROS = 20_000


class Flight(NamedTuple):
    name: str
    # The campaigns take turns to last this many times as long as the requests, with that many times the budget.
    lengths: list[int]
    # The chance that a listener goes on to the slate's next track.
    stay_chance: float
    difference_max: float


FLIGHTS = [
    Flight("whole flights", [1], 1, 0.05),
    Flight("a thirtieth of each flight", [30], 1, 0.1),
    Flight("short and long flights", [1, 7, 90], 1, 0.1),
    Flight("listeners who leave early", [1], 0.92, 0),
]


def requests(count: int) -> Iterator[tuple[float, str, dict[str, float]]]:
    """Yields the second, the listener and the candidates of each request."""
    chance = random.Random(1)
    for number in range(count):
        relevances = {track: round(chance.lognormvariate(0, 0.4), 4) for track in chance.sample(TRACKS, 50)}
        yield number * FLIGHT_S / REQUESTS, f"listener-{chance.randrange(count)}", relevances


def write_campaigns(folder: Path, flight: Flight) -> Path:
    folder.mkdir()
    sheet = folder / "campaigns.csv"
    with sheet.open("w") as file:
        print("name,owner,tracks,budget,price,end,frequency_cap", file=file)
        for number in range(CAMPAIGNS):
            tracks = " ".join(TRACKS[3 * number : 3 * number + 3])
            length = flight.lengths[number % len(flight.lengths)]
            budget = length * (20 if number % 2 else 2)
            print(f"c{number},label-{number},{tracks},{budget},0.02,+{length * FLIGHT_S}s,3", file=file)
    return sheet


def replay(program: Path, sheet: Path, count: int) -> tuple[list[int], float, int]:
    """Returns the range of billed plays at the recommended limit, the seconds of CPU time and the memory in KiB."""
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
    at = next(at for at in result["limits"] if at["cost_limit"] == result["cost_limit"])
    billed = [at[key] // PRICE_MICROS for key in ("revenue_low_micros", "revenue_micros")]
    return billed, usage.ru_utime + usage.ru_stime, usage.ru_maxrss


def fly(program: Path, sheet: Path, flight: Flight) -> int:
    """Returns the plays that a live node bills."""
    chance = random.Random(2)
    receipts = []
    with node(program, sheet.with_name("data")) as (_, address), Client(address) as client:
        set_up = ["cluster", "setup", "--currency=EUR", "--yes"]
        for command in [set_up, ["campaign", "import", str(sheet)]]:
            subprocess.run([program, *command, "--addr", address], check=True, capture_output=True)
        began = time.monotonic()
        with OutcomeBatcher(client) as outcomes:
            for at_s, listener, relevances in requests(REQUESTS):
                time.sleep(max(0, began + at_s - time.monotonic()))
                slate = client.build_slate(relevances, SLATE_LENGTH, listener_id=listener, surface="radio", market="SE")
                for track, placement in slate.placements.items():
                    stream_ms = 187_000 if chance.random() < STREAM_CHANCE else 4_000
                    is_reached = chance.random() < flight.stay_chance ** slate.tracks.index(track)
                    event = last_report(placement, stream_ms) if is_reached else not_used(placement)
                    receipts.append(outcomes.send(event, None))
        print(f"the flight of {FLIGHT_S} s had its last request after {time.monotonic() - began:.0f} s")
    return sum(status_name(receipt.result()) == "BILLED" for receipt in receipts)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    program = parser.parse_args().program.resolve()
    with tempfile.TemporaryDirectory() as folder:
        sheets = [write_campaigns(Path(folder) / str(number), flight) for number, flight in enumerate(FLIGHTS)]
        replays = [replay(program, sheet, REQUESTS) for sheet in sheets]
        _, cpu_s, memory = replays[0]
        _, more_cpu_s, more_memory = replay(program, sheets[0], 10 * REQUESTS)
        print(f"{REQUESTS} requests: {cpu_s:.1f} s of CPU time, {memory >> 10} MiB")
        print(f"{10 * REQUESTS} requests: {more_cpu_s:.1f} s of CPU time, {more_memory >> 10} MiB", flush=True)
        with ThreadPoolExecutor(len(FLIGHTS)) as pool:
            lives = list(pool.map(fly, [program] * len(FLIGHTS), sheets, FLIGHTS))
    is_right = max(more_cpu_s / cpu_s, more_memory / memory) <= GROWTH_MAX
    for flight, ((low, high), _, _), live in zip(FLIGHTS, replays, lives, strict=True):
        print(f"{flight.name}: {low} to {high} billed plays in the replay, {live} live ({high / live - 1:+.1%})")
        is_right &= low <= live <= high if flight.stay_chance < 1 else abs(high / live - 1) <= flight.difference_max
    return int(not is_right)


if __name__ == "__main__":
    sys.exit(main())
