"""A program that uses what the Python client 0.6.0 added. It must pass with every later version, so never edit it.

Its argument is the address of a node with a campaign that pays 0.02 for a stream of `promoted`.
"""

import asyncio
import sys
import time
from decimal import Decimal

import andante

ADDRESS = sys.argv[1]
RELEVANCES = {"hit": 3.0, "other": 1.0, "promoted": 0.9}
LISTENER = {"listener_id": "anna", "surface": "radio", "market": "SE"}


def promote(client):
    """Pacing may pass over a request, so a ranker cannot count on any single one."""
    for _ in range(1_200):
        slate = client.promote(RELEVANCES, choose=2, score_deadline_s=60, claim_deadline_s=60, **LISTENER)
        if slate.placements:
            return slate.placements["promoted"]
        time.sleep(0.1)
    raise AssertionError("the campaign promotes nothing")


def keep_an_account(client):
    client.set_terms("west", andante.Terms(credit_limit=Decimal("100.00")), deadline_s=60)
    client.record_payment("west", Decimal("50.00"), "first", deadline_s=60)
    client.record_payment("west", Decimal("5.00"), "first", corrects=True, deadline_s=60)
    owner = client.get_owner("west", with_usage=True, deadline_s=60)
    assert owner.terms["credit_limit"] == Decimal("100.00")
    assert owner.free_credit == Decimal("105.00")
    balances = [(entry.event, entry.balance_micros) for entry in client.list_journal("west", deadline_s=60)]
    assert balances == [("terms", 0), ("payment", -50_000_000), ("correction", -5_000_000)]
    client.set_terms("west", {"credit_limit": None}, deadline_s=60)
    assert client.get_owner("west", with_usage=True, deadline_s=60).free_credit is None


async def repeat(event):
    async with andante.AsyncClient(ADDRESS) as client:
        results = await client.report([event], deadline_s=60, patient=True)
        assert andante.status_name(results[0]) == "DUPLICATE"
        assert await client.list_journal("nobody", deadline_s=60) == []


# A node on loopback needs no certificate, even if the client has an access token.
with andante.Client(ADDRESS, token="unused") as blocking:
    played = andante.last_report(promote(blocking), stream_ms=60_000)
    assert blocking.report([played], deadline_s=60, patient=True)[0].billed_micros == 20_000
    keep_an_account(blocking)
asyncio.run(repeat(played))
print("passed")
