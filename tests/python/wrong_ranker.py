"""A ranker that makes the mistake which its argument names. `own_ranker.rs` runs it under faults."""

import os
import sys
from contextlib import suppress

import grpc

from andante import Client, History, OutcomeBatcher, last_report, not_used
from andante.v1.outcome_pb2 import ReportRequest, ReportResponse

RELEVANCES = {"other-7": 1.4, "other-8": 1.0, "nl-01": 0.9}
MISTAKE = sys.argv[1]
ADDRESSES = os.environ["ANDANTE_ADDR"].split(",")


def place(client, listener):
    market = "se" if MISTAKE == "refused_requests" and listener.endswith("1") else "SE"
    history = History() if MISTAKE == "history_never_grows" else None
    slate = client.build_slate(
        RELEVANCES, 2, listener_id=listener, surface="radio", market=market, history=history, deadline_s=30
    )
    return slate.placements.values()


def report_once(event):
    """Ignores the result of the first node that answers."""
    for address in ADDRESSES:
        with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel, suppress(grpc.RpcError):
            path = "/andante.v1.OutcomeService/Report"
            report = channel.unary_unary(path, ReportRequest.SerializeToString, ReportResponse.FromString)
            report(ReportRequest(events=[event]), timeout=30)
            return


with Client(ADDRESSES[:1] if MISTAKE == "one_address" else ADDRESSES) as client, OutcomeBatcher(client) as outcomes:
    for number in range(20):
        for placement in place(client, f"listener-{number % 5}"):
            event = last_report(placement, stream_ms=187 if MISTAKE == "nothing_billed" else 187_000)
            event.last = MISTAKE != "no_last_report"
            if MISTAKE == "not_used_before_play":
                client.report([not_used(placement)], 30)
            if MISTAKE == "plays_not_billed":
                outcomes.send(last_report(placement, stream_ms=10_000)).result()
            if MISTAKE == "no_retry":
                report_once(event)
            else:
                outcomes.send(event)
            if MISTAKE == "history_never_grows":
                outcomes.flush()
    if MISTAKE == "no_flush":
        os._exit(0)
