"""Measures how long a track register takes to import, and how much memory it needs.

It imports a CSV file in random order into one node with 16 shards. It then looks tracks up, searches, and measures how
soon a change of rights bars a promoted track. The memory is the growth of the node's anonymous memory, both soon after
the import and after a restart. The exit code is 1 if a target is missed.

It needs Linux. Run `python tests/bench/register.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import json
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

IMPORT_MAX_S_PER_MILLION = 60
BYTES_MAX = 300
PATIENCE_S = 120
SETTLING_S = 5
CAMPAIGN_TRACKS = 500
WORDS = ["midnight", "sun", "river", "älskar", "blue", "electric", "corazón", "home", "winter", "dancing", "light"]


def until(what: str, condition: Callable[[], bool]) -> float:
    """Waits for a condition, and returns the seconds that it took."""
    begun = time.monotonic()
    while not condition():
        if time.monotonic() > begun + PATIENCE_S:
            sys.exit(f"waited too long until {what}")
        time.sleep(0.05)
    return time.monotonic() - begun


class Node:
    """A node that can be started again on the same data."""

    def __init__(self, program: Path, data: Path, first_port: int) -> None:
        with ExitStack() as stack:
            ports = [first_port and first_port + offset for offset in range(3)]
            sockets = [stack.enter_context(socket.create_server(("127.0.0.1", port))) for port in ports]
            self.addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in sockets]
        self.program, self.data, self.pid = program, data, 0

    @contextmanager
    def running(self) -> Iterator[None]:
        command = [str(self.program), "node", f"--data-dir={self.data}", "--shards=16", "--log-filter=error"]
        command += [f"--{kind}={at}" for kind, at in zip(["grpc", "http", "peer"], self.addresses, strict=True)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                self.pid = process.pid
                until("the node answers", lambda: self.attempt("campaign", "list").returncode == 0)
                yield
            finally:
                process.terminate()

    def attempt(self, *arguments: str, text: str = "") -> subprocess.CompletedProcess[str]:
        command = [str(self.program), *arguments, "--addr", self.addresses[0]]
        return subprocess.run(command, input=text, capture_output=True, text=True)

    def timed(self, *arguments: str, text: str = "") -> float:
        begun, done = time.monotonic(), self.attempt(*arguments, text=text)
        if done.returncode:
            sys.exit(done.stdout + done.stderr)
        return time.monotonic() - begun

    def memory(self) -> int:
        time.sleep(SETTLING_S)
        status = dict(line.split(":", 1) for line in Path(f"/proc/{self.pid}/status").read_text().splitlines())
        return int(status["RssAnon"].split()[0]) << 10


def write_tracks(path: Path, count: int) -> list[str]:
    """Writes tracks with ids of 22 characters, and returns the ids. The first owner has the first tenth."""
    draw = random.Random(1)
    ids = [f"{draw.getrandbits(88):022x}" for _ in range(count)]
    with path.open("w", encoding="utf-8") as file:
        file.write("track_id,title,artist,isrc,owner,eligible\n")
        for number, track in enumerate(ids):
            title, artist = " ".join(draw.choices(WORDS, k=3)), f"The Artist {number // 20}"
            isrc, owner = f"SEA{number // 10**7:02}{number % 10**7:07}", f"label-{number * 10 // count}"
            file.write(f"{track},{title},{artist},{isrc},{owner},yes\n")
    return ids


def seconds_until_barred(node: Node, ids: list[str]) -> float:
    """Promotes these tracks under the term, and moves the rights of the first one."""
    node.timed("owner", "set-terms", "label-0", "--set", "own-tracks-only=true")
    parts = [";".join(ids[at : at + CAMPAIGN_TRACKS]) for at in range(0, len(ids), CAMPAIGN_TRACKS)]
    rows = "".join(f"c{number},label-0,{tracks},+9d,5.00,0.02\n" for number, tracks in enumerate(parts))
    took_s = node.timed("campaign", "import", "-", text="name,owner,tracks,end,budget,price\n" + rows)
    print(f"campaigns with {len(ids)} tracks admitted in {took_s:.1f} s")
    time.sleep(2)
    node.timed("track", "import", "-", text=f"track_id,owner\n{ids[0]},label-1\n")

    def is_barred() -> bool:
        return "barred_tracks" in json.loads(node.attempt("campaign", "get", "c0", "--json").stdout)["campaign"]

    return until("the track is barred", is_barred)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("--tracks", type=int, default=1_000_000)
    parser.add_argument("--first-port", type=int, default=0, help="the first of three ports; default: any free ones")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        file, node = Path(folder, "tracks.csv"), Node(options.program, Path(folder, "data"), options.first_port)
        ids = write_tracks(file, options.tracks)
        with node.running():
            empty = node.memory()
            import_s = node.timed("track", "import", str(file))
            imported = (node.memory() - empty) / len(ids)
        with node.running():
            restarted = (node.memory() - empty) / len(ids)
            print(f"{len(ids)} tracks imported in {import_s:.1f} s")
            print(f"bytes of memory for each: {imported:.0f} after the import, {restarted:.0f} after a restart")
            print(f"2,000 ids looked up in {node.timed('track', 'get', '--json', *ids[:2_000]):.2f} s")
            print(f"a search without a result took {node.timed('track', 'list', '--search', 'nothing'):.2f} s")
            print(f"a track was barred after {seconds_until_barred(node, ids[: len(ids) // 10]):.2f} s")
    return int(import_s > IMPORT_MAX_S_PER_MILLION * len(ids) / 1e6 or max(imported, restarted) > BYTES_MAX)


if __name__ == "__main__":
    sys.exit(main())
