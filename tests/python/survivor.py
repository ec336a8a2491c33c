"""Gets a placement, and reports its play after a line on standard input. The credentials are in the current folder."""

import os
import sys
from pathlib import Path

from andante import Client, OutcomeBatcher, last_report, status_name

client = Client(os.environ["ANDANTE_ADDR"], ca_pem=Path("ca.pem").read_bytes, token=Path("token").read_text)
with client, OutcomeBatcher(client) as outcomes:
    relevances = {"other-7": 1.4, "other-8": 0.95, "nl-01": 0.949}
    placements = {}
    while not placements:
        slate = client.build_slate(
            relevances, length=2, listener_id="anna", surface="radio", market="SE", deadline_s=60
        )
        placements = slate.placements
    print("placed", flush=True)
    sys.stdin.readline()
    receipt = outcomes.send(last_report(placements["nl-01"], stream_ms=187_000))
    print("queued", flush=True)
    print(status_name(receipt.result(120)).upper(), flush=True)
