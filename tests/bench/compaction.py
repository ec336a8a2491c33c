"""Measures `andante feed compact` on one day of the feed: its time, its memory, and the files that it leaves.

The day has the 4,608 files that 16 shards give at the exporter's default interval. They hold synthetic billings with
random listeners, tracks and placements. The exit code is 1 if more than 16 files remain, or if the guide's view of the
feed has changed.

It needs Linux. Run `pip install duckdb pyarrow`, and then `python tests/bench/compaction.py PROGRAM`.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import duckdb
import pyarrow.parquet as pq

SQL = Path(__file__).parents[2] / "src/docs/sql"
READER_ID = "5f3a90c1d2e4b687"
SHARDS = 16
FILES_MAX = 16
# The columns that a billing fills. The row's position is `i`, and `r` is random.
VALUES = {
    "shard": "$shard",
    "position": "i",
    "kind": "'billing'",
    "recorded_at": "make_timestamp_ms(1773446400000 + i * 86400000 // $rows)",
    "campaign": "'campaign-' || $shard || '-' || r % 300",
    "incarnation": "r % 300",
    "owner": "'label-' || r % 30",
    "counts_plays": "false",
    "amount": "0.004",
    "amount_micros": "4000",
    "plays": "1",
    "settled_micros": "(i // 300 + r % 300 * 977) * 4000",
    "credited_micros": "0",
    "price_micros": "4000",
    "allowance": "i // 3000 + r % 7",
    "sequence": "r // 7 % 500",
    "listener": "printf('%016x', hash(r))",
    "track_id": "'track-' || r % 3000",
    "surface": "['radio', 'autoplay', 'mix'][1 + r % 3]",
    "market": "['SE', 'DE', 'US', 'BR', 'JP'][1 + r // 3 % 5]",
    "arm": "0",
    "issued_at": "make_timestamp_ms(1773446400000 + (i * 86400 // $rows - r % 600) * 1000)",
    "day": "'2026-03-14'",
    "event": "'stream'",
    "stream_ms": "30000 + r % 200000",
    "late": "false",
    "hold_out": "false",
    "placement_id": "'p' || md5((r % 300)::VARCHAR) || md5((r % 3000)::VARCHAR)[:18] || md5(r::VARCHAR)",
}


def write_day(folder: Path, rows: int, files: int) -> None:
    """Writes the files of all shards, with the columns that the guide lists."""
    table = (SQL / "schema.sql").read_text().split("CREATE TABLE feed (")[1].split("\n);")[0]
    columns = re.findall(r"^    (\w+) (\w+(?:\(.+?\))?)", table, re.MULTILINE)
    selected = ", ".join(f'({VALUES.get(name, "NULL")})::{kind} AS "{name}"' for name, kind in columns)
    query = f"SELECT {selected} FROM (SELECT i, (hash(i, $shard) >> 1)::BIGINT AS r FROM range($rows) t(i))"
    for shard in range(SHARDS):
        billings = duckdb.sql(query, params={"shard": shard, "rows": rows}).to_arrow_table()
        for number in range(files):
            start, end = rows * number // files, rows * (number + 1) // files
            path = folder / f"{READER_ID}_{shard:03}_{start:016}_{end:016}.parquet"
            pq.write_table(billings[start:end], path, store_decimal_as_integer=True, store_schema=False)


def query_the_view(target: Path) -> tuple[object, float]:
    """The number of rows in the guide's view with a checksum, and the seconds that the query took."""
    views = (SQL / "feed.sql").read_text().replace("'export/", f"'{target}/")
    begun = time.monotonic()
    query = "SELECT count(*), sum(amount_micros), sum(hash(shard, position, listener, track_id, stream_ms)) FROM feed"
    return duckdb.connect().execute(views + query).fetchone(), time.monotonic() - begun


def compact(program: str, target: Path) -> tuple[float, int]:
    """Runs the command. Returns its seconds, and the peak of its memory in KiB."""
    begun, peak_kib = time.monotonic(), 0
    with subprocess.Popen([program, "feed", "compact", target]) as process:
        # The peak that `wait` reports would include the memory of this script.
        while process.poll() is None:
            found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
            peak_kib = int(found[1]) if found else peak_kib
            time.sleep(0.05)
    if process.returncode != 0:
        sys.exit(f"the command exited with {process.returncode}")
    return time.monotonic() - begun, peak_kib


def describe(folder: Path) -> str:
    files = list(folder.iterdir())
    return f"{len(files):,} files with {sum(file.stat().st_size for file in files) / 2**20:.0f} MiB"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--files", type=int, default=4_608)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        target = Path(name)
        folder = target / "feed/v1/date=2026-03-14"
        folder.mkdir(parents=True)
        (target / "_reader").mkdir()
        (target / "_reader/id").write_text(READER_ID)
        write_day(folder, args.rows // SHARDS, args.files // SHARDS)
        before, query_s = query_the_view(target)
        print(f"before: {describe(folder)}, query {query_s:.1f} s", flush=True)
        seconds, peak_kib = compact(args.program, target)
        after, query_s = query_the_view(target)
        groups = sum(pq.read_metadata(file).num_row_groups for file in folder.iterdir())
        print(f"after: {describe(folder)} in {groups} row groups, query {query_s:.1f} s")
        print(f"compaction: {seconds:.1f} s, at most {peak_kib / 1024:.0f} MiB of memory")
        print(f"the view is {'the same' if before == after else 'DIFFERENT'}: {after}")
        return int(before != after or len(list(folder.iterdir())) > FILES_MAX)


if __name__ == "__main__":
    sys.exit(main())
