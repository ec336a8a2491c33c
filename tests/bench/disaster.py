"""Measures what the archive of the logs costs, and how long a restore takes.

- `cost` runs `andante bench` in alternating rounds with and without `andante backup run`. It compares the CPU time of
  the node and the backup service together.
- `restore` archives a node with 100,000 campaigns that bills about 1,000 plays a second. It kills the node, and
  restores the archive into a new one.

The exit code is 1 if a figure misses its target. It needs Linux. Install `./src/client/python`, numpy and scipy with
pip, then run `python tests/bench/disaster.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from allocation import missed, show
from large import run
from nodes import START_PATIENCE_S, cpu_s, node

SHARDS = 16
CAMPAIGNS = 100_000
COST_MAX = 1.05
LOST_MAX_S = 10
RESTORE_MAX_S = 120
# Each of these slates bills about two plays.
LOAD = ["bench", "--rate=500", "--reported=1", "--warm-up=0", "--timeout=10s"]


@contextmanager
def running(program: Path, address: str, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([program, *words, "--json", f"--addr={address}"], stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def archiving(program: Path, address: str, target: Path) -> Iterator[int]:
    """Yields the process id of the backup service, once it has made its only backup."""
    with running(program, address, "backup", "run", str(target), "--every=1d") as service:
        if not service.stdout or not service.stdout.readline():
            sys.exit("the backup service has stopped")
        yield service.pid


def flow_cpu_s(program: Path, has_archive: bool) -> float:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="andante-bench-")))
        pid, address = stack.enter_context(node(program, folder / "node", SHARDS, {}))
        pids = [pid, stack.enter_context(archiving(program, address, folder / "backups"))] if has_archive else [pid]
        before_s = sum(map(cpu_s, pids))
        run(program, address, *LOAD, "--seconds=15")
        return sum(map(cpu_s, pids)) - before_s


def cost(program: Path, rounds: int) -> None:
    ratios = [flow_cpu_s(program, True) / flow_cpu_s(program, False) for _ in range(rounds)]
    ratio = statistics.median(ratios)
    show(
        "CPU time with the archive, against without",
        f"{ratio:.3f} ({min(ratios):.3f} to {max(ratios):.3f})",
        ratio <= COST_MAX,
    )


def billed_plays(program: Path, address: str) -> int:
    return sum(
        int(funnel["billed_plays"]) for funnel in json.loads(run(program, address, "cluster", "status"))["funnels"]
    )


def restore(program: Path, minutes: int) -> None:
    with tempfile.TemporaryDirectory(prefix="andante-bench-") as name:
        folder = Path(name)
        target = folder / "backups"
        with ExitStack() as stack:
            _, address = stack.enter_context(node(program, folder / "old", SHARDS, {}))
            stack.enter_context(archiving(program, address, target))
            seconds = 60 * minutes + START_PATIENCE_S
            options = [f"--campaigns={CAMPAIGNS}", f"--seconds={seconds}"]
            load = stack.enter_context(running(program, address, *LOAD, *options))
            with suppress(subprocess.TimeoutExpired):
                sys.exit(f"the load has ended early with the exit code {load.wait(60 * minutes)}")
            plays = billed_plays(program, address)
            lost_at_s = time.time()
        size = sum(file.stat().st_size for file in target.rglob("*.log"))
        show(f"plays in {minutes} minutes, and the size of their archive", f"{plays}, {size >> 20} MiB")
        with node(program, folder / "new", SHARDS, {}) as (_, address):
            begun_s = time.monotonic()
            restored = json.loads(run(program, address, "backup", "restore", str(target)))
            took_s = time.monotonic() - begun_s
        show(f"restore of {restored['backup']['campaigns']} campaigns", f"{took_s:.1f} s", took_s <= RESTORE_MAX_S)
        lost_s = lost_at_s - restored["complete_ms"] / 1_000
        show("writes that the restore may lack", f"{lost_s:.1f} s", lost_s <= LOST_MAX_S)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=lambda path: Path(path).resolve(), help="the path of the program `andante`")
    parser.add_argument("--rounds", type=int, default=5, help="the rounds of `cost`, or 0 to skip it (default: 5)")
    # `andante bench` runs for an hour at most, including the time in which it creates the campaigns.
    parser.add_argument(
        "--minutes", type=int, default=55, help="the traffic of `restore`, or 0 to skip it (default: 55)"
    )
    args = parser.parse_args()
    if args.rounds:
        cost(args.program, args.rounds)
    if args.minutes:
        restore(args.program, args.minutes)
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
