"""A program that uses what the Python client 0.7.0 added. It must pass with every later version, so never edit it.

Its argument is the address of a node with a campaign that pays 0.02 for a stream of `promoted`.
"""

import asyncio
import sys
import time

import andante

ADDRESS = sys.argv[1]
RELEVANCES = {"hit": 3.0, "other": 1.0, "promoted": 0.9}
LISTENER = {"listener_id": "anna", "surface": "radio", "market": "SE"}


def promote(client, history):
    """Pacing may pass over a request, so a ranker cannot count on any single one."""
    for _ in range(1_200):
        slate = client.build_slate(RELEVANCES, 2, history=history, deadline_s=60, **LISTENER)
        if slate.placements:
            return slate
        time.sleep(0.1)
    raise AssertionError("the campaign promotes nothing")


async def rank_without_campaigns():
    async with andante.AsyncClient(ADDRESS) as client:
        with andante.header("x-team", "radio"):
            slate = await client.build_slate({"a": 1.0, "b": 3.0, "c": 2.0}, 2, deadline_s=60, **LISTENER)
        assert (list(slate.tracks), slate.error) == (["b", "c"], None)


with andante.Client(ADDRESS) as blocking, andante.header("x-team", "radio"):
    built = promote(blocking, andante.ListenerHistory())
    assert list(built.tracks) == ["hit", "promoted"]
    played = andante.last_report(built.placements["promoted"], stream_ms=60_000)
    assert blocking.report([played], deadline_s=60)[0].billed_micros == 20_000
    refused = blocking.build_slate(RELEVANCES, 2, listener_id="anna", surface="radio", market="Sweden", deadline_s=60)
    assert list(refused.tracks) == ["hit", "other"]
    assert refused.error is not None

try:
    with andante.header("authorization", "mine"):
        raise AssertionError("a reserved header was accepted")
except ValueError:
    pass
asyncio.run(rank_without_campaigns())
print("passed")
