"""Rankers for `servers.py`. Each request plays a slate, and is answered with the number of its placements."""

import os
import uuid

from andante import AsyncClient, AsyncOutcomeBatcher, BatcherConfig, Client, OutcomeBatcher, last_report

# No event leaves the batcher before its process ends.
CONFIG = BatcherConfig(max_age_s=3_600)


def build_slate(client):
    who = {"listener_id": str(uuid.uuid4()), "surface": "radio", "market": "SE"}
    return client.build_slate({"a": 1.4, "b": 1.0, "track-0": 0.95}, 2, deadline_s=60, **who)


def connect():
    global client, outcomes
    client = Client(os.environ["NODES"])
    outcomes = OutcomeBatcher(client, CONFIG)


def wsgi(environment, start_response):
    slate = build_slate(client)
    assert slate.error is None, slate.error
    for placement in slate.placements.values():
        outcomes.send(last_report(placement, 187_000))
    start_response("200 OK", [])
    return [b"%d" % len(slate.placements)]


def connected_wsgi():
    """Connects when the application is loaded."""
    connect()
    return wsgi


def connected_reporter():
    """Connects when the application is loaded, and answers with the error of a report."""

    def report(environment, start_response):
        start_response("200 OK", [])
        try:
            outcomes.send(last_report(b"token", 187_000))
        except RuntimeError as error:
            return [str(error).encode()]
        return [b"accepted"]

    connect()
    return report


async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        async with AsyncClient(os.environ["NODES"]) as client, AsyncOutcomeBatcher(client, CONFIG) as outcomes:
            scope["state"].update(client=client, outcomes=outcomes)
            await send({"type": "lifespan.startup.complete"})
            await receive()
        await send({"type": "lifespan.shutdown.complete"})
        return
    slate = await build_slate(scope["state"]["client"])
    assert slate.error is None, slate.error
    for placement in slate.placements.values():
        await scope["state"]["outcomes"].send(last_report(placement, 187_000))
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"%d" % len(slate.placements)})
