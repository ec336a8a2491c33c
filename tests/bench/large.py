"""Measures the largest things that a cluster handles, while slates go on.

- `register` and `opt-in` each load a catalogue into a new node, and then one with ten times the tracks into another.
  Neither the time nor the node's peak memory may grow more than twelve times.
- `artists` measures the memory that opted-in artists with traffic take on a node without their replicas.
- `move` fills one shard with more than a gigabyte, and moves a replica of it to another node.

The exit code is 1 if a figure misses its target. It needs Linux and 20 GB of memory. Install `./src/client/python`,
numpy and scipy with pip, then run `python tests/bench/large.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import numpy as np
from allocation import PRICE, missed, set_limit, show
from nodes import cluster, cpu_s, memory, node, write_tracks
from scale import read_metrics

from andante import Client, last_report

GROWTH_MAX = 12
SLATES_PER_S, SLATE_DEADLINE_S = 50, 1
TRACKS_PER_ARTIST = 20
ARTISTS = 50_000
# These tracks have random titles and artists of this many bytes, which no snapshot can compress by much.
LONG_TRACKS, LONG_TEXT_BYTES = 1_100_000, 480
METRICS = {"memory": "andante_process_resident_memory_bytes", "received": "andante_transport_received_bytes_total"}


def run(program: Path, address: str, *words: str) -> bytes:
    done = subprocess.run([program, *words, "--json", f"--addr={address}"], stdout=subprocess.PIPE)
    if done.returncode:
        sys.exit(f"`{' '.join(words)}` failed: {done.stdout[-2_000:].decode()}")
    return done.stdout


@contextmanager
def slates(addresses: list[str]) -> Iterator[None]:
    """Asks for slates and reports their plays until the block ends, and then shows how they fared."""
    stop, latencies_ms, errors = threading.Event(), [], []
    relevances = {f"other-{number}": 1.0 for number in range(49)} | {"promoted": 0.99}

    def ask(client: Client) -> None:
        while not stop.wait(1 / SLATES_PER_S):
            begun = time.monotonic()
            who = {"listener_id": f"listener-{begun}", "surface": "radio", "market": "SE"}
            slate = client.build_slate(relevances, 10, deadline_s=SLATE_DEADLINE_S, **who)
            latencies_ms.append(1_000 * (time.monotonic() - begun))
            errors.extend([slate.error] if slate.error else [])
            if slate.placements:
                client.report([last_report(placement, 187_000) for placement in slate.placements.values()])

    with Client(addresses) as client:
        settings = {"owner": "payer", "track_ids": ["promoted"], "price": PRICE, "budget": 10**6}
        client.create_campaign(name="paid", end=timedelta(days=1), **settings)
        thread = threading.Thread(target=ask, args=[client])
        thread.start()
        try:
            yield
            is_alive = thread.is_alive()
        finally:
            stop.set()
            thread.join()
    times = f"99 % within {np.percentile(latencies_ms, 99):.0f} ms, longest {max(latencies_ms):.0f} ms"
    show("  slates meanwhile", f"{len(errors)} of {len(latencies_ms)} failed, {times}", is_alive and not errors)


def load(program: Path, part: str, count: int) -> dict[str, float]:
    """Loads a catalogue into a new node."""
    with tempfile.TemporaryDirectory() as folder, node(program, Path(folder, "data"), 16, {}) as (pid, address):
        file = Path(folder, "tracks.csv")
        if part == "register":
            write_tracks(file, [f"label-{number * 10 // count}" for number in range(count)], random.Random(1))
            command = ["track", "import", str(file)]
        else:
            rows = (f"track-{number:016},Artist {number // TRACKS_PER_ARTIST}\n" for number in range(count))
            file.write_text("track_id,artist\n" + "".join(rows))
            set_limit(program, address, 0.01)
            command = ["opt-in", "set", str(file), "--owner=label"]
        empty = memory(pid, "VmRSS")
        print(f"{part} with {count:,} tracks")
        with slates([address]):
            begun = time.monotonic()
            run(program, address, *command)
            figures = {"seconds": time.monotonic() - begun, "CPU seconds of the node": cpu_s(pid)}
            figures |= {"peak MB of the node": (memory(pid, "VmHWM") - empty) / 1e6}
            if part == "opt-in":
                begun = time.monotonic()
                listed = run(program, address, "opt-in", "show", "--owner=label", "--by=track")
                figures["seconds to list them"] = time.monotonic() - begun
        # Parsing would have held up the thread that asks for slates.
        assert part != "opt-in" or len(json.loads(listed)["tracks"]) == count
    print("  " + ", ".join(f"{name} {figure:.1f}" for name, figure in figures.items()))
    return figures


def grow(program: Path, part: str, count: int) -> None:
    small, large = load(program, part, count // 10), load(program, part, count)
    for name in small:
        show(f"growth of the {name}", f"{large[name] / small[name]:.1f}", large[name] <= GROWTH_MAX * small[name])


def artists(program: Path, port: int) -> None:
    # Huge pages would hide the growth.
    os.environ["MIMALLOC_ALLOW_THP"] = "0"
    ids = [f"track-{number:016}" for number in range(10 * ARTISTS)]
    with cluster(program, port, 2, shards=16, serve_only=1) as (holder, outsider), Client(outsider) as client:
        set_limit(program, holder, 0.01)
        empty = read_metrics(outsider, METRICS)["memory"]
        with Client(holder) as seller:
            seller.change_selection("add", {track: f"Artist {at // 10}" for at, track in enumerate(ids)}, owner="label")
        draw = random.Random(1)
        for number in range(ARTISTS // 20):
            relevances = {track: draw.lognormvariate(0, 0.15) for track in draw.sample(ids, 200)}
            who = {"listener_id": f"listener-{number}", "surface": "radio", "market": "SE"}
            assert not client.build_slate(relevances, 10, deadline_s=60, **who).error
        time.sleep(5)
        used = read_metrics(outsider, METRICS)["memory"] - empty
    del os.environ["MIMALLOC_ALLOW_THP"]
    show("memory for an artist with ten tracks, without its replica", f"{used / ARTISTS / 1e3:.1f} KB")


def move(program: Path, port: int) -> None:
    draw = random.Random(1)

    def text() -> str:
        return base64.b64encode(draw.randbytes(LONG_TEXT_BYTES * 3 // 4), b"ab").decode()

    def fill(address: str) -> None:
        with tempfile.NamedTemporaryFile("w", suffix=".csv") as rows:
            rows.write("track_id,title,artist\n")
            rows.writelines(f"track-{number:016},{text()},{text()}\n" for number in range(LONG_TRACKS))
            rows.flush()
            run(program, address, "track", "import", rows.name)

    # So quick an import takes many times its size in memory, for which the machine has room only on one node.
    with cluster(program, port, 4, shards=1, fill=fill) as addresses, slates(addresses):
        (shard,) = json.loads(run(program, addresses[0], "cluster", "shards"))
        (outsider,) = {1, 2, 3, 4} - set(shard["target"])
        words = ["cluster", "move", "0", f"--from={shard['leader']}", f"--to={outsider}", "--wait"]
        readings, begun = [], time.monotonic()
        with ThreadPoolExecutor() as threads:
            moving = threads.submit(run, program, addresses[0], *words)
            while not readings or not wait([moving], timeout=1).done:
                readings.append([read_metrics(address, METRICS) for address in addresses])
        moving.result()
        took_s = time.monotonic() - begun
        # The new replica gets a snapshot, and then the log entries that came after it. Its counter lags by a second.
        time.sleep(2)
        after = [read_metrics(address, METRICS) for address in addresses]
        received = [last["received"] - first["received"] for first, last in zip(readings[0], after, strict=True)]
        show(f"moving the leader's replica of {max(received) / 1e9:.2f} GB", f"{took_s:.0f} s", max(received) >= 1e9)
        for node_bytes, of_node in zip(received, zip(*readings, strict=True), strict=True):
            first_gb, peak_gb = of_node[0]["memory"] / 1e9, max(one["memory"] for one in of_node) / 1e9
            print(f"  a node received {node_bytes / 1e9:.2f} GB. It used {first_gb:.1f} GB, and at most {peak_gb:.1f}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=lambda path: Path(path).resolve(), help="the path of the program `andante`")
    parts = ["register", "opt-in", "artists", "move"]
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts, help="default: all")
    parser.add_argument("--registered", type=int, default=22_000_000, help="the larger register (default: 22000000)")
    parser.add_argument("--port", type=int, default=27_400, help="the first of twelve free ports (default: 27400)")
    args = parser.parse_args()
    for part in args.parts:
        if part == "move":
            move(args.program, args.port)
        elif part == "artists":
            artists(args.program, args.port)
        else:
            grow(args.program, part, args.registered if part == "register" else 1_000_000)
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
