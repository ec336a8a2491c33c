"""Times commands, console pages and client calls on one node, at a usual size and at ten times that size.

The node has the default settings. The usual size is 3,000 campaigns of 50 tracks, 100 owners with credit limits, 50,000
registered tracks, 10,000 opted-in tracks and the plays of 1,000 slates. One big label has a fifth of the campaigns and
tracks, and all opt-ins. The node also works in the background, so a call that only reads counts with its best of three
runs. Its memory is what it adds to the node at the peak. `replay.py` times replays at two sizes.

The exit code is 1 if a call takes more than twelve times the CPU time or the memory at the large size, or if it takes
more than 0.5 s of the node's CPU time there. The second limit does not apply to imports, exports and bulk changes.

It needs Linux. Install the client with `pip install ./src/client/python`, then run
`python tests/bench/width.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import base64
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.request import urlopen

from nodes import cpu_s, memory, node, write_tracks

from andante import Client

CPU_MAX_S = 0.5
GROWTH_MAX = 12
# Smaller figures are mostly noise, so growth is measured from these at least.
CPU_FLOOR_S, MEMORY_FLOOR_MB = 0.04, 10
CAMPAIGNS, OWNERS, TRACKS, SLATES = 3_000, 100, 50_000, 1_000
CAMPAIGN_TRACKS = 50
BIG = "label-0"
DIMENSIONS = ["owner", "day", "hour", "surface", "market", "arm", "campaign", "track", "artist"]


class Figures(NamedTuple):
    cpu_s: float
    wall_s: float
    caller_cpu_s: float
    memory_mb: float

    def __str__(self) -> str:
        return f"{self.wall_s:7.2f} {self.cpu_s:6.2f} {self.caller_cpu_s:6.2f} {self.memory_mb:5.0f}"


class Bench:
    """One node of one size, with the figures of its calls."""

    def __init__(self, args: argparse.Namespace, folder: Path, scale: int, pid: int) -> None:
        self.args, self.folder, self.scale, self.pid = args, folder, scale, pid
        self.address = f"127.0.0.1:{args.port}"
        self.chance = random.Random(args.seed)
        self.figures: dict[str, Figures] = {}
        self.bulk: set[str] = set()
        owners = [f"label-{number}" for number in range(1, OWNERS * scale)]
        self.owners = [BIG if number % 5 == 0 else self.chance.choice(owners) for number in range(CAMPAIGNS * scale)]
        # Every campaign brings the same number of tracks into its owner's catalogue.
        holders = [self.owners[number * CAMPAIGNS // TRACKS] for number in range(TRACKS * scale)]
        self.tracks = write_tracks(folder / "tracks.csv", holders, self.chance)
        self.catalogues: dict[str, list[str]] = {}
        for track, owner in zip(self.tracks, holders, strict=True):
            self.catalogues.setdefault(owner, []).append(track)

    def command(self, line: str, codes: tuple[int, ...] = (0,)) -> None:
        variables = os.environ | {"ANDANTE_ADDR": self.address}
        words = [self.args.program, *line.split()]
        done = subprocess.run(words, cwd=self.folder, env=variables, stdin=subprocess.DEVNULL, capture_output=True)
        if done.returncode not in codes:
            sys.exit(f"`{line}` ended with {done.returncode}: {(done.stdout + done.stderr)[-2_000:].decode()}")

    def page(self, path: str) -> None:
        port = self.args.port + 1 if path == "/metrics" else self.args.port
        with urlopen(f"http://127.0.0.1:{port}{path}") as response:
            response.read()

    def measure(self, name: str, call: Callable[[], object], runs: int = 1, *, is_bulk: bool = False) -> None:
        results: list[Figures] = []
        while len(results) < runs and not any(result.cpu_s < CPU_FLOOR_S for result in results):
            # This resets the peak of the node's memory.
            Path(f"/proc/{self.pid}/clear_refs").write_text("5")
            before = Figures(cpu_s(self.pid), time.monotonic(), sum(os.times()[:4]), memory(self.pid, "VmRSS") / 1e6)
            call()
            after = Figures(cpu_s(self.pid), time.monotonic(), sum(os.times()[:4]), memory(self.pid, "VmHWM") / 1e6)
            results.append(Figures(*(last - first for first, last in zip(before, after, strict=True))))
        self.figures[name] = min(results)._replace(memory_mb=max(result.memory_mb for result in results))
        if is_bulk:
            self.bulk.add(name)
        print(f"{name:44}{self.figures[name]}", file=sys.stderr)

    def fill(self) -> None:
        with (self.folder / "campaigns.csv").open("w") as sheet:
            sheet.write("name,owner,tracks,end,budget,price,tags\n")
            for number, owner in enumerate(self.owners):
                catalogue = self.catalogues[owner]
                tracks = ";".join(self.chance.sample(catalogue, min(CAMPAIGN_TRACKS, len(catalogue))))
                sheet.write(f"c{number},{owner},{tracks},+20d,100.00,0.02,tenth={number % 10}\n")
        self.command("cluster setup --currency EUR --yes")
        self.command("feed run feed --once")
        terms = "--set credit-limit=10000000 --set max-campaigns=100000"
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(self.command, [f"owner set-terms {owner} {terms}" for owner in self.catalogues]))
        for line in ["track import tracks.csv", "campaign import campaigns.csv", f"opt-in set --all --owner {BIG} -y"]:
            self.measure(" ".join(line.split()[:2]), partial(self.command, line), is_bulk=True)

    def play(self, client: Client) -> None:
        """Asks for slates, which forecasts need, and writes a play log in which one row in twenty is promoted."""

        def ask(seed: float) -> str:
            chance = random.Random(seed)
            relevances = {track: chance.uniform(0.95, 1) for track in chance.sample(self.tracks, 50)}
            relevances |= {f"organic-{number}": 1.0 for number in range(50)}
            who = {"listener_id": f"listener-{seed}", "surface": "radio", "market": "SE"}
            placements = client.build_slate(relevances, 50, deadline_s=5, **who).placements.values()
            tokens = [base64.b64encode(placement.token).decode() for placement in placements]
            return "".join(f"{token},STREAM,187000,true\n" for token in tokens + 19 * len(tokens) * [""])

        with (self.folder / "plays.csv").open("w") as log, ThreadPoolExecutor(8) as threads:
            log.write("token,kind,stream_ms,last\n")
            log.writelines(threads.map(ask, [self.chance.random() for _ in range(SLATES * self.scale)]))

    def run(self, client: Client) -> None:
        def timed(name: str, call: Callable[[], object], runs: int = 1, *, is_bulk: bool = False) -> None:
            if re.search(self.args.calls, name):
                self.measure(name, call, runs, is_bulk=is_bulk)

        self.measure("slates", partial(self.play, client), is_bulk=True)
        self.measure("ingest", partial(self.command, f"ingest plays.csv --state {time.time_ns()}"), is_bulk=True)
        values = {
            "BIG": BIG,
            "ONE": f"c{5 * self.chance.randrange(CAMPAIGNS // 5)}",
            "NEW": f"new-{time.time_ns()}",
            "TRACKS": ",".join(self.chance.sample(self.catalogues[BIG], CAMPAIGN_TRACKS)),
            "TRACK": self.chance.choice(self.catalogues[BIG]),
            "HUNDRED": " ".join(f"c{5 * number}" for number in range(100)),
        }

        def call_of(line: str, codes: tuple[int, ...] = (0,)) -> Callable[[], None]:
            line = re.sub("[A-Z]{3,}", lambda word: values[word[0]], line)
            return partial(self.page, line) if line.startswith("/") else partial(self.command, line, codes)

        for line in READS:
            # `cluster status` may find a busy node degraded.
            timed(line, call_of(line, (0, 10)), 3)
        for line in CHANGES:
            timed(line, call_of(line))
        for line in BULK:
            timed(line, call_of(line), is_bulk=True)
        timed("Python: list all campaigns", lambda: list(client.list_campaigns(deadline_s=60)), is_bulk=True)
        timed("Python: list the first campaigns", lambda: next(iter(client.list_campaigns())), 3)
        self.command(f"owner set-terms {BIG} --set credit-limit=1")
        timed("raise 100 budgets without credit", call_of("campaign update HUNDRED --budget 200", (4, 8)), is_bulk=True)
        self.command(f"owner set-terms {BIG} --set credit-limit=10000000")


READS = [
    "--version",
    "campaign get ONE",
    "campaign changes ONE",
    "campaign list --sort behind --limit 50",
    "campaign list --search nothing",
    "campaign explain ONE",
    "forecast --track TRACKS --end +20d",
    "forecast suggest --owner BIG",
    "cluster setup",
    "cluster status",
    *(f"report --by {dimension}" for dimension in DIMENSIONS),
    "report this-month --statement",
    "owner list",
    "owner get BIG",
    "lift --owner BIG",
    "track list --search nothing",
    "opt-in show --owner BIG",
    "/metrics",
    *(f"/{path}" for path in ["overview", "owners", "campaigns", "cluster", "terms", "register"]),
    *(f"/{path}?name=ONE" for path in ["campaign", "campaign/edit"]),
    *(f"/owner{path}?name=BIG" for path in ["", "/results", "/statements", "/account", "/terms"]),
    "/catalogue?owner=BIG",
    "/catalogue?owner=BIG&suggestions=more",
]
# Each change is undone by a later one, so that the data can be used again.
CHANGES = [
    "campaign create NEW --owner BIG --track TRACKS --end +20d --budget 100 --price 0.02",
    "campaign update NEW --budget 101",
    "campaign pause NEW",
    "opt-in withdraw --track TRACK --owner BIG -y",
    "opt-in add --track TRACK --owner BIG -y",
]
BULK = [
    "campaign export",
    "/campaigns/export",
    "opt-in export this-month",
    "feed run feed --once",
    "campaign pause --for-tag tenth=1",
    "campaign resume --for-tag tenth=1",
    "campaign update --for-owner BIG --budget 101",
    "campaign update --for-owner BIG --budget 100 -y",
]


def measure(args: argparse.Namespace, folder: Path, scale: int) -> Bench:
    is_new = not folder.exists()
    folder.mkdir(parents=True, exist_ok=True)
    with node(args.program, folder / "data", 16, {}, args.port) as (pid, address), Client(address) as client:
        bench = Bench(args, folder, scale, pid)
        if is_new:
            bench.fill()
        bench.run(client)
    begun = time.monotonic()
    with node(args.program, folder / "data", 16, {}, args.port) as (pid, _):
        bench.figures["node start"] = Figures(cpu_s(pid), time.monotonic() - begun, 0, memory(pid, "VmHWM") / 1e6)
        bench.bulk.add("node start")
    return bench


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=lambda path: Path(path).resolve(), help="the path of the program `andante`")
    parser.add_argument("--calls", default="", help="a regular expression for the calls to time (default: all)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: a random one")
    parser.add_argument("--keep", type=Path, help="a folder that keeps the data for later runs with the same seed")
    parser.add_argument("--port", type=int, default=27_400, help="the first of three free ports (default: 27400)")
    args = parser.parse_args()
    print(f"The seed is {args.seed}.", flush=True)
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(args.keep or temporary).resolve()
        usual, large = (measure(args, folder / f"{args.seed}-{scale}", scale) for scale in (1, 10))
    print(f"{'usual size, and ten times that':44}" + 2 * "   wall   node caller    MB")
    has_missed = False
    for name, last in large.figures.items():
        first = usual.figures.get(name, last)
        limits = {
            "node's CPU time": name in large.bulk or last.cpu_s <= CPU_MAX_S,
            "growth of the node's CPU time": last.cpu_s <= GROWTH_MAX * max(first.cpu_s, CPU_FLOOR_S),
            "growth of the caller's CPU time": last.caller_cpu_s <= GROWTH_MAX * max(first.caller_cpu_s, CPU_FLOOR_S),
            "growth of the memory": last.memory_mb <= GROWTH_MAX * max(first.memory_mb, MEMORY_FLOOR_MB),
        }
        missed = [f"  MISSED: {limit}" for limit, holds in limits.items() if not holds]
        print(f"{name[:43]:44}{first}{last}{''.join(missed)}")
        has_missed |= bool(missed)
    return int(has_missed)


if __name__ == "__main__":
    sys.exit(main())
