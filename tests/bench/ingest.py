"""Measures `andante ingest` and the Kafka consumer against their targets. The exit code is 1 if one is missed.

It needs Linux, and 2 GB of temporary space for `memory`. `rate` also needs the benchmarks' program `batches`.

    cargo build --release -p andante -p andante-bench --bins
    pip install './src/client/python[kafka]' pyarrow
    python tests/bench/ingest.py target/release/andante kills kafka rate memory latency
"""

from __future__ import annotations

import argparse
import base64
import gzip
import json
import os
import random
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.append(str(Path(__file__).parents[1] / "python"))

from play_logs import MAPPING, Cluster, Kafka, Log, Processes, kill, row, until

CAMPAIGNS = 400
RATE_MIN = 0.7
BASELINE_RATE_MIN = 0.9
MEMORY_MAX_MB = 200
# The memory for a file that is ten times as large counts as the same within this many megabytes.
MEMORY_GROWTH_MAX_MB = 20
LATENCY_MAX_S = 1.0


@dataclass
class Bench:
    program: Path
    baseline: Path
    batches: Path
    scale: float
    first_port: int
    folder: Path
    processes: Processes

    def cluster(self, nodes: int, campaigns: int = CAMPAIGNS) -> Cluster:
        return Cluster(self.processes, self.program, self.folder, nodes, campaigns, self.first_port)

    def ingest(self, cluster: Cluster, *words: object, **options: object) -> subprocess.Popen[bytes]:
        mapping = self.folder / "mapping.json"
        mapping.write_text(json.dumps(MAPPING))
        command = [self.program, "ingest", *words, "--mapping", mapping, "--addr", cluster.addresses, "--json"]
        return self.processes.start(command, cwd=self.folder, **{"stdout": subprocess.DEVNULL, **options})


def kills(bench: Bench) -> bool:
    """A million rows in ten files, with kills of the reader and of nodes."""
    cluster, chance = bench.cluster(3), random.Random(1)
    tokens = cluster.place(int(1_000_000 * bench.scale / Log.ROWS_PER_TOKEN) + 1)
    log, logs = Log.of(tokens, seed=1), bench.folder / "logs"
    logs.mkdir()
    size, expected = len(log.rows) // 10 + 1, set()
    for number in range(10):
        text = "".join(f"{one}\n" for one in log.rows[number * size : (number + 1) * size]).encode()
        path = logs / f"{number}.jsonl{'.gz' * (number % 2)}"
        path.write_bytes(gzip.compress(text, 1) if number % 2 else text)
        expected |= {(str(path), index % size + 1) for index in log.bad if index // size == number}
    began, killed, nodes_killed = time.monotonic(), 0, 0
    while True:
        reader = bench.ingest(cluster, logs, "--state", "state", "--once")
        with suppress(subprocess.TimeoutExpired):
            # The lives grow, so that the run also ends on a slow machine.
            assert reader.wait(chance.uniform(0.3, 0.6) * 1.12**killed) in (0, 8)
            break
        if killed % 3 == 1 and nodes_killed < 4:
            node, nodes_killed = nodes_killed % 3, nodes_killed + 1
            kill(cluster.nodes[node])
            time.sleep(0.2)
            kill(reader)
            cluster.start(node)
        kill(reader)
        killed += 1
    rejects = []
    for line in (bench.folder / "state/rejects.jsonl").read_text().splitlines():
        # A kill can cut a line off. Its reject is then written again.
        with suppress(ValueError):
            rejects.append(json.loads(line))
    found, billed = {(reject["file"], reject["line"]) for reject in rejects}, cluster.billed()
    print(f"{len(log.rows)} rows in {time.monotonic() - began:.1f} s, {killed} readers and {nodes_killed} nodes killed")
    print(f"billed {billed} of {len(tokens)} plays")
    print(f"rejected {len(found & expected)} of {len(expected)} bad rows and {len(found - expected)} others")
    return billed == len(tokens) and found == expected


def kafka(bench: Bench) -> bool:
    """100,000 rows through a group of consumers, with kills of consumers and of nodes."""
    cluster, broker = bench.cluster(3, 100), Kafka(bench.processes, bench.folder, topics=3)
    tokens = cluster.place(int(100_000 * bench.scale / Log.ROWS_PER_TOKEN) + 1)
    log, places, began = Log.of(tokens, seed=2), [], time.monotonic()
    consumers = [broker.consume(cluster.addresses, stderr=subprocess.DEVNULL) for _ in range(2)]
    size = len(log.rows) // 3 + 1
    for number in range(3):
        places += broker.produce(log.rows[number * size : (number + 1) * size])
        lag = broker.lag()
        until("some progress", lambda lag=lag: broker.lag() < max(lag, 1), 0.02)
        kill(cluster.nodes[number])
        kill(consumers[number % 2])
        consumers[number % 2] = broker.consume(cluster.addresses, stderr=subprocess.DEVNULL)
        cluster.start(number)
    until("the last offsets", lambda: broker.lag() == 0)
    found, expected, billed = broker.rejected().keys(), {places[index] for index in log.bad}, cluster.billed()
    print(f"{len(log.rows)} rows in {time.monotonic() - began:.1f} s, 3 kills of consumers, 3 of nodes")
    print(f"billed {billed} of {len(tokens)} plays")
    print(f"rejected {len(found & expected)} of {len(expected)} bad rows and {len(found - expected)} others")
    return billed == len(tokens) and found == expected


def rate(bench: Bench) -> bool:
    """Plays a second from a file of JSON lines, against the Rust client's batches from memory. They take turns."""
    cluster, count, file = bench.cluster(1), int(300_000 * bench.scale), bench.folder / "plays"
    seconds: dict[str, list[float]] = {"ingest": [], "client": []}
    for side in ["ingest", "client", "client", "ingest"] * 2 + ["ingest", "client"]:
        tokens = cluster.place(count)
        file.write_bytes(b"".join(tokens) if side == "client" else "".join(f"{row(t)}\n" for t in tokens).encode())
        # Writing the file to the disk would otherwise delay the syncs of the side that reads it.
        os.sync()
        if side == "client":
            command = [bench.batches, cluster.addresses, file]
            seconds[side].append(float(subprocess.check_output(command)))
        else:
            began = time.monotonic()
            assert bench.ingest(cluster, file, "--state", f"state-{len(seconds[side])}").wait() == 0
            seconds[side].append(time.monotonic() - began)
    ingest, client = (count / statistics.median(times) for times in seconds.values())
    for side, times in seconds.items():
        print(f"seconds of {side}: {', '.join(f'{one:.2f}' for one in times)}")
    print(f"ingest {ingest:.0f} plays a second, the client {client:.0f}, ratio {ingest / client:.2f}")
    return cluster.billed() == 10 * count and ingest / client >= RATE_MIN


def formats(bench: Bench) -> bool:
    """Plays a second from JSON lines and from CSV, against the baseline on its own node and on the same node."""

    def csv_row(token: bytes) -> str:
        return f"u-4821337,t-90210,ended,187.5,{base64.b64encode(token).decode()}"

    count = int(200_000 * bench.scale)
    rounds = 9
    old = replace(bench, program=bench.baseline, first_port=0, folder=bench.folder / "baseline")
    old.folder.mkdir()
    node = bench.cluster(1)
    sides = {"program": (bench, node), "its own node": (old, old.cluster(1)), "the same node": (old, node)}
    names = list(sides)
    is_met = True
    for ending, header, write in [("jsonl", "", row), ("csv", "user,track,event,played_s,promo.token\n", csv_row)]:
        rates: dict[str, list[float]] = {name: [] for name in names}
        for number in range(rounds):
            # A node's background work can slow the next run, so the order changes.
            for name in random.Random(number).sample(names, len(names)):
                reader, cluster = sides[name]
                file = bench.folder / f"plays.{ending}"
                file.write_text(header + "".join(f"{write(token)}\n" for token in cluster.place(count)))
                os.sync()
                billed = cluster.billed()
                began = time.monotonic()
                assert reader.ingest(cluster, file, "--state", f"{name}-{ending}-{number}").wait() == 0
                rates[name].append(count / (time.monotonic() - began))
                assert cluster.billed() == billed + count
        print(f"{ending}: {statistics.median(rates['program']):.0f} plays a second")
        for name in names[1:]:
            ratios = [new / earlier for new, earlier in zip(rates["program"], rates[name], strict=True)]
            ratio = statistics.median(ratios)
            print(f"  against the baseline on {name}: {ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f})", flush=True)
            is_met &= ratio >= BASELINE_RATE_MIN
    return is_met


def memory(bench: Bench) -> bool:
    """The peak memory for 200 MB and for 2 GB, as JSON lines and as Parquet with one row group."""
    import pyarrow as pa
    from pyarrow import parquet

    cluster, chance, file = bench.cluster(1, 100), random.Random(3), bench.folder / "plays"
    # Every tenth play is promoted. The tokens repeat, because the node's work is not what is measured.
    tokens = [token if not skip else None for token in cluster.place(5_000) for skip in range(10)]

    def write_json(size: int) -> None:
        block = "".join(f"{row(token)}\n" for token in tokens).encode()
        with file.open("wb") as out:
            out.writelines([block] * (size // len(block) + 1))

    def write_parquet(size: int) -> None:
        # The token is inside a column of JSON text, so that the reader has to decode nearly every byte.
        def promo(token: bytes | None) -> str:
            return json.dumps(
                {"token": token and base64.b64encode(token).decode(), "trace": chance.randbytes(200).hex()}
            )

        columns = {
            "event": ["ended"] * len(tokens),
            "played_s": [187.5] * len(tokens),
            "promo": list(map(promo, tokens)),
        }
        block = pa.table(columns)
        table = pa.concat_tables([block] * (size // block["promo"].nbytes + 1))
        parquet.write_table(table, file, row_group_size=len(table), use_dictionary=["event"])

    is_met = True
    for name, write in [("JSON lines", write_json), ("Parquet", write_parquet)]:
        peaks_mb = []
        for size in (200e6, 2e9):
            write(int(size * bench.scale))
            reader, peak_kib = bench.ingest(cluster, file), 0
            # The figure that the system keeps for a child would include this process's memory from before the start.
            while reader.poll() is None:
                with suppress(OSError, IndexError):
                    peak_kib = int(Path(f"/proc/{reader.pid}/status").read_text().split("VmHWM:")[1].split()[0])
                time.sleep(0.02)
            assert reader.returncode == 0
            peaks_mb.append(peak_kib * 1_024 / 1e6)
            print(f"{name}, {file.stat().st_size / 1e6:.0f} MB: {peaks_mb[-1]:.0f} MB of memory")
        is_met &= max(peaks_mb) < MEMORY_MAX_MB and peaks_mb[1] < peaks_mb[0] + MEMORY_GROWTH_MAX_MB
    return is_met


def latency(bench: Bench) -> bool:
    """The time from a line in an open pipe until the ledger shows its billing."""
    cluster = bench.cluster(3, 1)
    tokens, reader = cluster.place(max(int(200 * bench.scale), 10)), bench.ingest(cluster, "-", stdin=subprocess.PIPE)
    assert reader.stdin is not None
    seconds = []
    for number, token in enumerate(tokens, 1):
        began = time.monotonic()
        os.write(reader.stdin.fileno(), f"{row(token)}\n".encode())
        until("the billing", lambda number=number: cluster.billed() == number, 0.002)
        seconds.append(time.monotonic() - began)
        time.sleep(0.05)
    print(
        f"{len(seconds)} lines: median {statistics.median(seconds) * 1e3:.0f} ms, longest {max(seconds) * 1e3:.0f} ms"
    )
    return max(seconds) <= LATENCY_MAX_S


MEASUREMENTS: dict[str, Callable[[Bench], bool]] = {
    one.__name__: one for one in (kills, kafka, rate, formats, memory, latency)
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("measurements", nargs="+", choices=MEASUREMENTS)
    parser.add_argument("--baseline", type=Path, help="An earlier program for `formats`. The default is PROGRAM.")
    parser.add_argument("--batches", type=Path, help="The program `batches`. By default it is beside PROGRAM.")
    parser.add_argument("--scale", type=float, default=1.0, help="A factor for all sizes, such as 0.01.")
    parser.add_argument("--first-port", type=int, default=0, help="The first of the nodes' nine ports.")
    args, missed = parser.parse_args(), []
    baseline = (args.baseline or args.program).resolve()
    batches = (args.batches or args.program.with_name("batches")).resolve()
    for name in args.measurements:
        print(f"== {name}: {MEASUREMENTS[name].__doc__}", flush=True)
        with TemporaryDirectory() as folder, Processes() as processes:
            if not MEASUREMENTS[name](
                Bench(args.program.resolve(), baseline, batches, args.scale, args.first_port, Path(folder), processes)
            ):
                missed.append(name)
    print(f"Missed: {', '.join(missed)}" if missed else "All targets were met.")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
