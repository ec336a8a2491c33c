"""A program that uses what the Python client 0.8.0 added. It must pass with every later version, so never edit it.

Its argument is the address of a node with a campaign that pays 0.02 for a stream of `promoted`.
"""

import sys
import time
from datetime import datetime, timezone

import andante

RELEVANCES = {"hit": 3.0, "other": 1.0, "promoted": 0.9}
LISTENER = {"listener_id": "anna", "surface": "radio", "market": "SE"}


def promote(client, history):
    """Pacing may pass over a request, so a ranker cannot count on any single one."""
    for _ in range(1_200):
        tracks = ["seed", "other", "hit"]
        slate = client.build_own_slate(RELEVANCES, tracks, pinned=["seed"], history=history, deadline_s=60, **LISTENER)
        if slate.placements:
            return slate
        time.sleep(0.1)
    raise AssertionError("the campaign promotes nothing")


with andante.Client(sys.argv[1]) as blocking:
    remembered = andante.History()
    built = promote(blocking, remembered)
    assert list(built.tracks) == ["seed", "promoted", "hit"]
    remembered.record(built, datetime.now(timezone.utc))
    stored = remembered.to_json()
    assert stored != andante.History().to_json()
    assert andante.History.from_json(stored).to_json() == stored
print("passed")
