"""Mock nodes with prepared answers, and a way to run one test with the blocking and with the asyncio client."""

import asyncio
import inspect
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple
from unittest import mock

import grpc

from andante import AsyncClient, AsyncOutcomeBatcher, Client, OutcomeBatcher
from andante.nodes import READ_STATES_EVERY_S
from andante.v1 import (
    campaign_pb2_grpc,
    feed_pb2_grpc,
    opt_in_pb2_grpc,
    outcome_pb2,
    outcome_pb2_grpc,
    owner_pb2_grpc,
    score_pb2,
    score_pb2_grpc,
    track_pb2_grpc,
)
from andante.waiting import finish

# Only a bug takes longer.
DEADLINE_S = 30
# The encoded answer to a health check.
SERVING = bytes([8, 1])
LOST = grpc.StatusCode.UNAVAILABLE


class Refusal(NamedTuple):
    """An error with the details that a real node sends."""

    code: grpc.StatusCode
    reason: str

    def status(self):
        def field(number, value):
            return bytes([number << 3 | 2, len(value)]) + value

        info = field(1, self.reason.encode()) + field(2, b"andante")
        return field(3, field(1, b"type.googleapis.com/google.rpc.ErrorInfo") + field(2, info))


DRAINING = Refusal(grpc.StatusCode.UNAVAILABLE, "DRAINING")


class Prepared(
    score_pb2_grpc.SlateServiceServicer,
    outcome_pb2_grpc.OutcomeServiceServicer,
    campaign_pb2_grpc.CampaignServiceServicer,
    feed_pb2_grpc.FeedServiceServicer,
    owner_pb2_grpc.OwnerServiceServicer,
    track_pb2_grpc.TrackServiceServicer,
    opt_in_pb2_grpc.OptInServiceServicer,
):
    """Gives one answer after the other, and then repeats the last one.

    An answer is a message, an error, or a function of the request and its context. A stream's answer is a list of them.
    """

    def __init__(self, answers, cluster=None):
        self.answers = answers
        self.cluster = cluster
        self.requests = []
        self.server = None
        self.lock = threading.Lock()

    def answer(self, request, context):
        if self.cluster:
            name = [("andante-cluster", self.cluster)]
            if dict(context.invocation_metadata()).get("andante-cluster", self.cluster) != self.cluster:
                context.set_trailing_metadata(name)
                context.abort(grpc.StatusCode.UNAVAILABLE, "this node belongs to another cluster")
            context.send_initial_metadata(name)
        with self.lock:
            self.requests.append(request)
            answer = self.answers[min(len(self.requests), len(self.answers)) - 1]
        return give(answer, request, context)

    def check_health(self, request, context):
        if self.cluster:
            context.send_initial_metadata([("andante-cluster", self.cluster)])
        return SERVING

    def stream(self, request, context):
        for answer in self.answer(request, context):
            yield give(answer, request, context)

    def collect(self, requests, context):
        return self.answer(list(requests), context)

    BuildSlate = GetScores = FinishSlate = answer
    Report = CreateCampaign = GetCampaign = ListCampaigns = UpdateCampaign = answer
    Reverse = AcknowledgeFeed = BookAdjustment = answer
    GetOwner = ListOwners = ListJournal = SetTerms = RecordPayment = SetSuspension = answer
    PutTracks = RemoveTracks = GetTracks = ListTracks = answer
    ListSelectedTracks = ExportOptIns = answer
    WatchPacing = ReadFeed = stream
    ImportCampaigns = ChangeSelection = collect


def give(answer, request, context):
    if isinstance(answer, grpc.StatusCode):
        context.abort(answer, "as prepared")
    if isinstance(answer, Refusal):
        context.set_trailing_metadata([("grpc-status-details-bin", answer.status())])
        context.abort(answer.code, "as prepared")
    return answer(request, context) if callable(answer) else answer


def until_cancelled(request, context):
    """An answer that never comes."""
    ended = threading.Event()
    if context.add_callback(ended.set):
        ended.wait(DEADLINE_S)
    context.abort(grpc.StatusCode.CANCELLED, "the caller has gone")


def slate_reply(request, context):
    """An answer without tracks to any call for a slate."""
    if isinstance(request, score_pb2.GetScoresRequest):
        return score_pb2.GetScoresResponse()
    built = score_pb2.BuildSlateResponse(kept_own_slate=True)
    return score_pb2.FinishSlateResponse(slate=built) if isinstance(request, score_pb2.FinishSlateRequest) else built


def results(*names):
    statuses = [outcome_pb2.OutcomeStatus.Value(f"OUTCOME_STATUS_{name}") for name in names]
    return outcome_pb2.ReportResponse(results=[outcome_pb2.OutcomeResult(status=status) for status in statuses])


async def all_ready(nodes):
    until = time.monotonic() + DEADLINE_S
    while time.monotonic() < until:
        with nodes._monitor.lock:
            nodes._read_states()
            if all(map(nodes._is_ready, nodes.channels)):
                return True
        await nodes.sleep(READ_STATES_EVERY_S)
    return False


class Blocking(unittest.TestCase):
    """Runs tests with the blocking client."""

    def client(self, addresses, **options):
        client = Client(addresses, **options)
        self.addCleanup(client.close)
        return client

    def batcher(self, client, config=None):
        batcher = OutcomeBatcher(client, config)
        self.addCleanup(batcher.close)
        return batcher

    def until_connected(self, client):
        """Waits until all channels of a client are ready. Only then does it use its nodes strictly in turn."""
        self.assertTrue(finish(all_ready(client._nodes)), "a channel is not ready")

    def set_constant(self, name, value):
        """Replaces a constant of the client until the test is over."""
        patch = mock.patch(name, value)
        patch.start()
        self.addCleanup(patch.stop)

    def serve(self, *answers):
        """Returns a client of one mock node, and the list in which that node collects its requests."""
        address, prepared = self.node(Prepared(answers))
        return self.client([address]), prepared.requests

    def node(self, prepared):
        server = grpc.server(ThreadPoolExecutor(4))
        prepared.server = server
        score_pb2_grpc.add_SlateServiceServicer_to_server(prepared, server)
        outcome_pb2_grpc.add_OutcomeServiceServicer_to_server(prepared, server)
        campaign_pb2_grpc.add_CampaignServiceServicer_to_server(prepared, server)
        feed_pb2_grpc.add_FeedServiceServicer_to_server(prepared, server)
        owner_pb2_grpc.add_OwnerServiceServicer_to_server(prepared, server)
        track_pb2_grpc.add_TrackServiceServicer_to_server(prepared, server)
        opt_in_pb2_grpc.add_OptInServiceServicer_to_server(prepared, server)
        check = {"Check": grpc.unary_unary_rpc_method_handler(prepared.check_health)}
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("grpc.health.v1.Health", check)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        self.addCleanup(server.stop, None)
        return f"127.0.0.1:{port}", prepared


class Asyncio(Blocking):
    """Runs the same tests with the asyncio client, whose event loop is in another thread."""

    def client(self, addresses, **options):
        client = InLoop.run(lambda: AsyncClient(addresses, **options))
        self.addCleanup(client.close)
        return client

    def batcher(self, client, config=None):
        batcher = InLoop.run(lambda: AsyncOutcomeBatcher(client.inner, config))
        self.addCleanup(batcher.close)
        return batcher

    def until_connected(self, client):
        self.assertTrue(InLoop.run(lambda: all_ready(client._nodes)), "a channel is not ready")


class InLoop:
    """Gives an object of the asyncio API the methods of its blocking counterpart."""

    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def __init__(self, inner):
        self.inner = inner

    @classmethod
    def run(cls, function):
        async def call():
            result = function()
            return await result if inspect.iscoroutine(result) else result

        result = asyncio.run_coroutine_threadsafe(call(), cls.loop).result()
        if inspect.isasyncgen(result):
            return cls.iterate(result)
        return cls(result) if isinstance(result, AsyncClient | AsyncOutcomeBatcher | asyncio.Future) else result

    @classmethod
    def iterate(cls, items):
        async def following():
            return await anext(items, None)

        async def close():
            await items.aclose()

        try:
            while (item := cls.run(following)) is not None:
                yield item
        finally:
            cls.run(close)

    def result(self, timeout):
        return self.run(lambda: asyncio.wait_for(self.inner, timeout))

    def __getattr__(self, name):
        value = getattr(self.inner, name)
        return (lambda *args, **kwargs: self.run(lambda: value(*args, **kwargs))) if callable(value) else value
