"""Measures how long one node takes to opt in a large catalogue, to change it, to export it and to withdraw it.

Every step is a command of the program. The exit code is 1 if the first step takes longer than 15 seconds.

Install the client with `pip install ./src/client/python`, then run `python tests/bench/opt_in.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from soak import node

TARGET_S = 15


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--tracks", type=int, default=100_000)
    parser.add_argument("--tracks-per-artist", type=int, default=20)
    options = parser.parse_args()
    count, moved = options.tracks, options.tracks // 10

    with tempfile.TemporaryDirectory() as folder, node(options.program, Path(folder, "data")) as (_, address):
        seconds: list[float] = []

        def step(title: str, *words: str) -> Any:
            started = time.monotonic()
            command = [options.program, "opt-in", *words, "--owner=label", "--json", f"--addr={address}"]
            output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
            seconds.append(time.monotonic() - started)
            print(f"{seconds[-1]:6.2f} s  {title}")
            return json.loads(output)

        def catalogue(first: int) -> str:
            rows = (f"track-{n:016},Artist {n // options.tracks_per_artist}\n" for n in range(first, first + count))
            path = Path(folder, f"{first}.csv")
            path.write_text("track_id,artist\n" + "".join(rows))
            return str(path)

        limit = ["cluster", "settings", "--set=listener_cost_limit=0.01", f"--addr={address}"]
        subprocess.run([options.program, *limit], stdout=subprocess.DEVNULL, check=True)
        assert step(f"opt in {count} tracks", "set", catalogue(0))["this_month"]["added"] == count
        assert step("repeat that", "set", catalogue(0))["is_unchanged"]
        changed = step("replace a tenth from the next month", "set", catalogue(moved), "--from=next-month")
        assert changed["next_month"]["removed"] == moved
        assert len(step("export this month", "export", "this-month")["records"]) == count
        assert step("withdraw all", "withdraw", "--all")["this_month"]["removed"] == count
    return int(seconds[0] > TARGET_S)


if __name__ == "__main__":
    sys.exit(main())
