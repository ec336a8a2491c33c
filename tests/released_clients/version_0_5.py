"""A program that was written against the Python client 0.5.0. It must pass with every later version, so never edit it.

Its argument is the address of a node with a campaign `spring` that pays 0.02 for a stream of `promoted`.
"""

import asyncio
import sys
import time
import unittest
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import grpc

import andante

ADDRESS = sys.argv[1]
RELEVANCES = {"hit": 3.0, "other": 1.0, "promoted": 0.9}
LISTENER = {"listener_id": "anna", "surface": "radio", "market": "SE"}
PATIENT = {"score_deadline_s": 60, "claim_deadline_s": 60}
raises = unittest.TestCase().assertRaises


def until(attempt, is_wanted):
    """Pacing may pass over a request, so a ranker cannot count on any single one."""
    for _ in range(1_200):
        result = attempt()
        if is_wanted(result):
            return result
        time.sleep(0.1)
    raise AssertionError("the campaign promotes nothing")


def promote(client):
    history = andante.ListenerHistory()
    slate = until(
        lambda: client.promote(RELEVANCES, choose=2, history=history, **LISTENER, **PATIENT),
        lambda slate: slate.placements,
    )
    assert slate == andante.Slate(["hit", "promoted"], slate.placements, {}, {}, [], None)
    assert slate.displaced == ["other"] and slate.listener_cost > 0
    now = datetime.now(timezone.utc)
    history.record(slate, now)
    history.record_skip("promoted", now)
    history.forget(promotions_before=now - timedelta(days=1), skips_before=now - timedelta(days=1))
    stored = andante.ListenerHistory.from_json(history.to_json())
    skipped = client.promote(RELEVANCES, choose=lambda values: list(values)[:2], history=stored, **LISTENER, **PATIENT)
    assert (skipped.tracks, skipped.error) == (["hit", "other"], None)
    return slate.placements["promoted"]


def bill_and_reverse(client, placement):
    with andante.OutcomeBatcher(client, andante.BatcherConfig(10, 0.01, 1, 100)) as outcomes:
        outcomes.send(andante.impression(placement), timeout_s=60)
        receipt = outcomes.send(andante.last_report(placement, timedelta(minutes=1), new_listener=True))
        outcomes.flush()
    billed = receipt.result()
    assert (andante.status_name(billed), andante.from_micros(billed.billed_micros)) == ("BILLED", Decimal("0.02"))
    assert billed.placement_id == andante.placement_id(placement.token)
    again = client.report([andante.saved(placement), andante.not_used(placement.token)], deadline_s=60)
    assert [result.billed_micros for result in again] == [0, 0]
    assert client.get_campaign("spring").ledger.settled == Decimal("0.02")
    assert client.reverse_by_id([billed.placement_id], "fraud", deadline_s=60)[0].credited_micros == 20_000
    assert andante.status_name(client.reverse([placement], "fraud", deadline_s=60)[0]) == "DUPLICATE"


def hold_out_step_by_step(client):
    def attempt():
        offers = client.offers(RELEVANCES, slate_length=2, deadline_s=60, **LISTENER).offers
        ranking = andante.Ranking(RELEVANCES, offers, choose=2)
        wanted = ranking.to_claim()
        ranking.record(wanted, client.claim(wanted, hold_out=True, hold_out_share=0.5, deadline_s=60))
        return ranking.slate()

    assert until(attempt, lambda slate: slate.held_out).tracks == ["hit", "other"]
    assert andante.apply_offers(RELEVANCES, []) == RELEVANCES
    assert not andante.is_held_out("anna", 0)


def manage(client):
    client.put_tracks([andante.TrackFields(track_id="n-1", title="Drift", owner="north")])
    assert client.get_tracks(["n-1"])["n-1"].title == "Drift"
    client.set_terms("north", andante.Terms(min_price=Decimal("0.02")))
    client.set_credit_limit("north", "100")
    owner = client.record_payment("north", 20, "invoice-1", deadline_s=60)
    assert isinstance(owner, andante.Owner) and owner.credit_limit == 120 and not owner.suspended
    settings = andante.CampaignSettings(owner="north", track_ids=["n-1"], budget=5, price="0.02", end=timedelta(days=1))
    campaign = client.create_campaign("autumn", deadline_s=60, **settings)
    assert isinstance(campaign, andante.Campaign) and isinstance(campaign.ledger, andante.Ledger)
    assert client.update_campaign("autumn", budget=campaign.budget + 1, etag=campaign.etag, deadline_s=60).budget == 6
    assert [listed.name for listed in client.list_campaigns(owner="north")] == ["autumn"]
    assert isinstance(next(iter(client.watch_pacing("autumn"))), andante.Pacing)
    assert isinstance(client.forecast(**settings), andante.Forecast)
    with raises(andante.StaleEtagError):
        client.update_campaign("autumn", budget=7, etag=campaign.etag)
    with raises(andante.AlreadyExistsError):
        client.create_campaign("autumn", deadline_s=60, **settings)
    with raises(andante.RefusedError) as refused:
        client.update_campaign("autumn", budget=1_000, deadline_s=60)
    assert refused.exception.reason == "OWNER_LIMIT"
    with raises(TypeError):
        client.update_campaign("autumn", budget=0.5)
    with raises(andante.NotFoundError):
        client.pause_campaign("winter")


def read_the_feed(client):
    rows = 0
    for batch in client.read_feed("audit"):
        rows += len(batch.rows)
        client.acknowledge_feed("audit", [batch.cursor])
    assert rows >= 2
    client.delete_feed_reader("audit")


async def fail():
    invalid = {**LISTENER, "market": "no market"}
    async with andante.AsyncClient(ADDRESS) as client, andante.AsyncOutcomeBatcher(client) as outcomes:
        slate = await client.promote(RELEVANCES, choose=1, **invalid, **PATIENT)
        assert slate.tracks == ["hit"] and isinstance(slate.error, andante.InvalidRequestError)
        with raises(andante.InvalidRequestError) as refused:
            await client.offers(RELEVANCES, deadline_s=60, **invalid)
        assert refused.exception.violations and refused.exception.code() == grpc.StatusCode.INVALID_ARGUMENT
        receipt = await outcomes.send(andante.last_report(b"forged", stream_ms=1, skipped=True))
        assert andante.status_name(await receipt) == "INVALID_TOKEN"
    for base, errors in {
        grpc.RpcError: [andante.AndanteError],
        andante.AndanteError: [andante.TransientError, andante.RefusedError],
        andante.TransientError: [andante.UnavailableError, andante.UnknownFateError],
        andante.RefusedError: [andante.AccessDeniedError, andante.UnsupportedError, andante.NotFoundError],
        Exception: [andante.BatcherFullError],
    }.items():
        assert all(issubclass(error, base) for error in errors)


with andante.Client(ADDRESS) as blocking:
    blocking.create_feed_reader("audit")
    bill_and_reverse(blocking, promote(blocking))
    hold_out_step_by_step(blocking)
    manage(blocking)
    read_the_feed(blocking)
asyncio.run(fail())
print("passed")
