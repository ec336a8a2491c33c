"""A program that uses what the guides of the Python client 0.8.0 teach. Edit it only for a break in the changelog.

Its argument is the address of a node with a campaign `spring` that pays 0.02 for a stream of `promoted`.
"""

import asyncio
import sys
import time
import unittest
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import grpc

import andante
from andante.v1.score_pb2 import Placement
from andante.v1.server_pb2 import GetServerInfoRequest
from andante.v1.server_pb2_grpc import ServerServiceStub

ADDRESS = sys.argv[1]
RELEVANCES = {"hit": 3.0, "other": 1.0, "promoted": 0.99}
WHERE = {"surface": "radio", "market": "SE"}
PATIENT = {"deadline_s": 60, **WHERE}
raises = unittest.TestCase().assertRaises


def until_placed(build: Callable[[], andante.Slate]) -> andante.Slate:
    """Pacing may pass over a request, so a ranker cannot count on any single one."""
    for _ in range(1_200):
        slate = build()
        assert slate.error is None, slate.error
        if slate.placements or slate.held_out:
            return slate
        time.sleep(0.1)
    raise AssertionError("the campaign promotes nothing")


def build_slate(client: andante.Client) -> Placement:
    with andante.header("x-team", "radio"):
        slate = until_placed(lambda: client.build_slate(RELEVANCES, length=2, listener_id="anna", **PATIENT))
    assert (slate.tracks, slate.displaced) == (["hit", "promoted"], ["other"]) and slate.listener_cost > 0
    for limit in [{"skipped_track_ids": ["promoted"]}, {"organic_depth": 3, "model": "next"}]:
        plain = client.build_slate(RELEVANCES, length=2, listener_id="anna", **limit, **PATIENT)
        assert (plain.tracks, plain.error) == (["hit", "other"], None)
    with raises(ValueError), andante.header("authorization", "mine"):
        pass
    return slate.placements["promoted"]


def keep_an_own_slate_and_a_history(client: andante.Client) -> None:
    history = andante.History()
    now = datetime.now(timezone.utc)
    history.forget(promotions_before=now - timedelta(days=1), skips_before=now - timedelta(days=30))

    def build() -> andante.Slate:
        own = ["seed", "other", "hit"]
        return client.build_own_slate(RELEVANCES, own, pinned=["seed"], history=history, listener_id="ben", **PATIENT)

    slate = until_placed(build)
    assert slate.tracks == ["seed", "promoted", "hit"]
    history.record(slate, now)
    stored = history.to_json()
    assert stored != andante.History().to_json()
    assert andante.History.from_json(stored).to_json() == stored
    client.report([andante.not_used(slate.placements["promoted"])], deadline_s=60)
    history.record_not_used(slate.placements["promoted"])
    history.record_skip("promoted", now)
    assert build().tracks == ["seed", "other", "hit"]


def hold_out(client: andante.Client) -> None:
    # This share holds out Anna.
    slate = until_placed(lambda: client.build_slate(RELEVANCES, 2, listener_id="anna", hold_out_share=0.6, **PATIENT))
    assert (slate.tracks, list(slate.held_out)) == (["hit", "other"], ["promoted"])


def bill_and_reverse(client: andante.Client, placement: Placement) -> None:
    played = andante.last_report(placement, stream_ms=187_000, new_listener=True)
    with andante.OutcomeBatcher(client) as outcomes:
        outcomes.send(andante.impression(placement))
        receipt = outcomes.send(played)
        outcomes.flush()
    billed = receipt.result()
    assert (andante.status_name(billed), andante.from_micros(billed.billed_micros)) == ("BILLED", Decimal("0.02"))
    assert billed.placement_id == andante.placement_id(placement.token)
    again = client.report([played, andante.saved(placement)], deadline_s=60, patient=True)
    assert list(map(andante.status_name, again)) == ["DUPLICATE", "RECORDED"]
    assert client.get_campaign("spring").ledger.settled == Decimal("0.02")
    assert client.reverse_by_id([billed.placement_id], "fraud", deadline_s=60)[0].credited_micros == 20_000
    assert andante.status_name(client.reverse([placement], "fraud", deadline_s=60)[0]) == "DUPLICATE"


def keep_an_account(client: andante.Client) -> None:
    client.set_terms("north", andante.Terms(min_price=Decimal("0.02"), credit_limit=Decimal("100.00")), deadline_s=60)
    client.record_payment("north", Decimal("50.00"), "first", deadline_s=60)
    client.record_payment("north", Decimal("5.00"), "first", corrects=True, deadline_s=60)
    owner = client.get_owner("north", with_usage=True, deadline_s=60)
    assert (owner.terms["credit_limit"], owner.free_credit) == (Decimal("100.00"), Decimal("105.00"))
    balances = [(entry.event, entry.balance_micros) for entry in client.list_journal("north", deadline_s=60)]
    assert balances == [("terms", 0), ("payment", -50_000_000), ("correction", -5_000_000)]


def manage(client: andante.Client) -> None:
    client.put_tracks([andante.TrackFields(track_id="n-1", title="Drift", owner="north")])
    assert client.get_tracks(["n-1"])["n-1"].title == "Drift"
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
    client.delete_campaign("autumn", deadline_s=60)
    assert client.call(lambda node: ServerServiceStub(node).GetServerInfo, GetServerInfoRequest()).version


def read_the_feed(client: andante.Client) -> None:
    rows = 0
    for batch in client.read_feed("audit"):
        rows += len(batch.rows)
        client.acknowledge_feed("audit", [batch.cursor])
    assert rows >= 2
    client.delete_feed_reader("audit")


async def fail() -> None:
    invalid = PATIENT | {"market": "no market"}
    async with andante.AsyncClient(ADDRESS) as client, andante.AsyncOutcomeBatcher(client) as outcomes:
        slate = await client.build_slate(RELEVANCES, length=1, listener_id="anna", **invalid)
        assert slate.tracks == ["hit"] and isinstance(slate.error, andante.InvalidRequestError)
        assert slate.error.violations and slate.error.code() == grpc.StatusCode.INVALID_ARGUMENT
        receipt = await outcomes.send(andante.last_report(b"forged", stream_ms=1, skipped=True))
        assert andante.status_name(await receipt) == "INVALID_TOKEN"
    for base, errors in {
        grpc.RpcError: [andante.AndanteError],
        andante.AndanteError: [andante.TransientError, andante.RefusedError],
        andante.TransientError: [andante.UnavailableError, andante.UnknownFateError],
        andante.RefusedError: [andante.AccessDeniedError, andante.UnsupportedError, andante.NotFoundError],
    }.items():
        assert all(issubclass(error, base) for error in errors)


# A node on loopback needs no certificate, even if the client has an access token.
with andante.Client(ADDRESS, token=lambda: "unused") as blocking:
    blocking.create_feed_reader("audit")
    bill_and_reverse(blocking, build_slate(blocking))
    keep_an_own_slate_and_a_history(blocking)
    hold_out(blocking)
    keep_an_account(blocking)
    manage(blocking)
    read_the_feed(blocking)
asyncio.run(fail())
print("passed")
