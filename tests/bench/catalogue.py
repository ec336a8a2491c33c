"""Measures the console's catalogue and track search for an owner whose large catalogue is opted in.

The exit code is 1 if a page takes longer than 3 seconds.

Install the client with `pip install ./src/client/python`, then run `python tests/bench/catalogue.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import hashlib
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from soak import node

TARGET_S = 3
# Each page with a text that it must show.
PAGES = {
    "/catalogue?owner=label": "Withdraw the artist",
    "/catalogue?owner=label&artist=Artist+7": "Withdraw: Song 7",
    "/catalogue?owner=label&search=song+17": "Withdraw the artist",
    "/catalogue/change?owner=label&do=withdraw&by=Artist+7": "Confirm the withdrawal",
    "/campaigns/new?owner=label&find=song+17": "Found",
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--tracks", type=int, default=100_000)
    options = parser.parse_args()
    artists = max(20, options.tracks // 20)

    with tempfile.TemporaryDirectory() as folder, node(options.program, Path(folder, "data")) as (_, address):
        # The ids say nothing about the artists, which is the worst case for a list by artist.
        ids = (hashlib.sha256(str(n).encode()).hexdigest()[:22] for n in range(options.tracks))
        register = Path(folder, "register.csv")
        rows = (f"{track},Song {n},Artist {n % artists},label\n" for n, track in enumerate(ids))
        register.write_text("track_id,title,artist,owner\n" + "".join(rows))
        for words in (
            ["cluster", "settings", "--set=listener_cost_limit=0.01"],
            ["track", "import", str(register)],
            ["opt-in", "add", str(register), "--owner=label"],
        ):
            subprocess.run([options.program, *words, f"--addr={address}"], stdout=subprocess.DEVNULL, check=True)

        browser, slowest_s = build_opener(ProxyHandler({})), 0.0
        for target, expected in PAGES.items():
            seconds = []
            for _ in range(3):
                started = time.monotonic()
                with browser.open(f"http://{address}{target}") as response:
                    page = response.read().decode()
                seconds.append(time.monotonic() - started)
                assert expected in page, f"{target} lacks {expected}"
            print(f"{statistics.median(seconds):6.2f} s  {len(page) // 1000:4} kB  {target}")
            slowest_s = max(slowest_s, statistics.median(seconds))
    return int(slowest_s > TARGET_S)


if __name__ == "__main__":
    sys.exit(main())
