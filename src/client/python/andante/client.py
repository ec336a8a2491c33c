"""The client, which spreads calls over the nodes of a cluster and retries them where that is safe."""

from __future__ import annotations

import json
import random
import re
import threading
import time
from collections.abc import Callable, Sequence
from itertools import cycle, islice
from typing import TYPE_CHECKING, TypeVar, cast

import grpc

from andante.home import CLUSTER, Home
from andante.v1.outcome_pb2 import (
    OUTCOME_STATUS_UNAVAILABLE,
    OUTCOME_STATUS_UNKNOWN,
    OutcomeEvent,
    OutcomeResult,
    ReportRequest,
)
from andante.v1.outcome_pb2_grpc import OutcomeServiceStub
from andante.v1.score_pb2 import ScoreRequest, ScoreResponse
from andante.v1.score_pb2_grpc import ScoreServiceStub

if TYPE_CHECKING:
    from types import TracebackType

    from typing_extensions import Self

Request = TypeVar("Request")
Answer = TypeVar("Answer")

# The largest number of events that a node accepts in one report.
EVENTS_MAX = 1_000
# The pause between attempts starts at the first value and doubles up to the second. Jitter adds up to 100 %.
FIRST_PAUSE_S = 0.01
LONGEST_PAUSE_S = 0.5
# One attempt of a repeatable call gets this share of the remaining time, which leaves time to try another node.
# It gets at least SHORTEST_TRY_S, so that a reply that is merely slow can still arrive.
SHARE_OF_A_TRY = 0.5
SHORTEST_TRY_S = 0.1
# No retry starts in this last share of the deadline. If no node is ready by then, the client calls one anyway, so
# that the error says why the connection fails.
LAST_SHARE = 0.1
# How long `close` waits for gRPC to stop watching the channels.
LAST_LOOK_S = 0.02

# These codes mean that the reply was lost or that nothing was done, so another attempt may succeed.
REPEATED = {
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.INTERNAL,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.UNKNOWN,
}

OPTIONS: list[tuple[str, str | int]] = [
    (
        "grpc.service_config",
        # One name may resolve to several nodes. The health check avoids those that are starting or stopping.
        json.dumps({"loadBalancingConfig": [{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}),
    ),
    # Reconnect to a restarted node within about a second. gRPC also uses the minimum backoff as its connect timeout.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2_000),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # Keepalive pings detect a machine that has disappeared without closing its connections.
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Never let a channel go idle, because it would stop tracking whether its node is ready.
    ("grpc.client_idle_timeout_ms", 2**31 - 1),
]


class Client:
    """A thread-safe client for one cluster. Create it after any fork, and close it when you are done.

    Any node answers any call, so the client uses the nodes in turn. Each address has its own gRPC channel, which
    resolves the address again when a connection fails. A single channel could only take one name or fixed IP addresses.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        ca_pem: bytes | None = None,
        token: str | None = None,
        tls_name: str | None = "andante",
    ) -> None:
        """Starts connecting to the nodes.

        Args:
            addresses: The nodes as `host:port`, either in a list or in one string separated by commas.
            ca_pem: The certificate of the cluster's authority. Passing it turns on TLS.
            token: The access token. It requires TLS.
            tls_name: The name that every node's certificate must contain. Pass None to check each node's own host name
                instead, for example if another authority issued the certificates.

        Raises:
            ValueError: An address or the access token is invalid, or there is a token but no `ca_pem`.
        """
        if isinstance(addresses, str):
            addresses = [address.strip() for address in addresses.split(",") if address.strip()]
        if not addresses:
            raise ValueError("no address is given")
        for address in addresses:
            port = re.fullmatch(r"(?:\[[\w:.%]+\]|[^:/\s,]+):(\d{1,5})", address)
            if not port or int(port[1]) > 65_535:
                raise ValueError(f"invalid address {address!r}: write host:port, for example node-1.example:7400")
        if token and not ca_pem:
            raise ValueError("an access token needs TLS: give ca_pem, the certificate of the cluster's authority")
        # A token that was read from a file usually ends with a newline.
        token = token.strip() if token else None
        if token and not re.fullmatch(r"[!-~]+", token):
            raise ValueError("the access token is invalid: it must be printable ASCII without spaces")
        self._metadata: tuple[tuple[str, str], ...] = (("authorization", f"Bearer {token}"),) if token else ()
        self._home = Home()
        self._changed = threading.Condition()
        self._ready: set[grpc.Channel] = set()
        self._channels = [_open(address, ca_pem, tls_name) for address in addresses]
        self._turns = cycle(self._channels)
        self._watches = [(channel, self._watch(channel)) for channel in self._channels]

    def score(self, request: ScoreRequest, deadline_s: float = 0.25) -> ScoreResponse:
        """Returns a score for each candidate and at most `request.slots` placements.

        If a reply is lost, the node may already have handed out tokens. The client therefore retries without slots, and
        the result then has scores but no placements.

        Raises:
            grpc.RpcError: No node replied within the deadline, or the request was refused.
        """
        left = _Time(deadline_s)
        while True:
            try:
                return self._try(lambda node: ScoreServiceStub(node).Score, request, left.s())
            except grpc.RpcError as error:
                if error.code() not in REPEATED or not left.pause():
                    raise
            unplaced = ScoreRequest()
            unplaced.CopyFrom(request)
            unplaced.slots = 0
            request = unplaced

    def report(self, events: Sequence[OutcomeEvent], deadline_s: float = 5.0) -> list[OutcomeResult]:
        """Reports events and returns one result for each, in order.

        The client retries until every event has a final status or the deadline has passed. Each batch of 1,000 events
        has its own deadline. Report an event again later if its status is UNAVAILABLE (it was not counted) or UNKNOWN
        (it may have been counted). That is safe, because an event counts only once for each token and kind.

        A result has `retried` set if an earlier attempt of this call may have counted the event.

        Raises:
            grpc.RpcError: The report was refused, for example because the access token lacks a role.
        """
        results: list[OutcomeResult] = []
        for start in range(0, len(events), EVENTS_MAX):
            results += self._report(events[start : start + EVENTS_MAX], deadline_s)
        return results

    def call(
        self,
        method: Callable[[grpc.Channel], grpc.UnaryUnaryMultiCallable[Request, Answer]],
        request: Request,
        deadline_s: float = 10.0,
    ) -> Answer:
        """Calls a unary method with retries. Use it only for reads and for changes that have a `request_id`.

        Example: `client.call(lambda node: CampaignServiceStub(node).GetCampaign, GetCampaignRequest(name="spring"))`
        """
        left = _Time(deadline_s)
        while True:
            try:
                return self._try(method, request, left.share_s())
            except grpc.RpcError as error:
                if error.code() not in REPEATED or not left.pause():
                    raise

    def close(self) -> None:
        """Closes all connections and cancels the calls that are still running."""
        for channel, changed in self._watches:
            channel.unsubscribe(changed)
        # gRPC's watcher thread prints a traceback if its channel is closed just before it polls the state again.
        time.sleep(LAST_LOOK_S)
        for channel in self._channels:
            channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _report(self, events: Sequence[OutcomeEvent], deadline_s: float) -> list[OutcomeResult]:
        results = [OutcomeResult(status=OUTCOME_STATUS_UNAVAILABLE) for _ in events]
        pending = list(range(len(events)))
        # The positions of the events that an earlier attempt may have counted.
        maybe: set[int] = set()
        left = _Time(deadline_s)
        while True:
            request = ReportRequest(events=[events[i] for i in pending])
            try:
                answer = self._try(lambda node: OutcomeServiceStub(node).Report, request, left.share_s())
            except grpc.RpcError as error:
                if error.code() not in REPEATED:
                    raise
                maybe.update(pending)
                for i in pending:
                    results[i] = OutcomeResult(status=OUTCOME_STATUS_UNKNOWN, detail=error.details() or "")
            else:
                for i, result in zip(pending, answer.results, strict=True):
                    result.retried |= i in maybe
                    if result.status == OUTCOME_STATUS_UNKNOWN:
                        maybe.add(i)
                    elif result.status == OUTCOME_STATUS_UNAVAILABLE and i in maybe:
                        result.status = OUTCOME_STATUS_UNKNOWN
                    results[i] = result
                open_statuses = (OUTCOME_STATUS_UNAVAILABLE, OUTCOME_STATUS_UNKNOWN)
                pending = [i for i in pending if results[i].status in open_statuses]
            if not pending or not left.pause():
                return results

    def _try(
        self,
        method: Callable[[grpc.Channel], grpc.UnaryUnaryMultiCallable[Request, Answer]],
        request: Request,
        timeout_s: float,
    ) -> Answer:
        """Makes one attempt on the next node that is ready. Skips nodes that belong to another cluster."""
        until = time.monotonic() + timeout_s
        while True:
            node = self._next((1 - LAST_SHARE) * (until - time.monotonic()))
            meant = self._home.cluster
            metadata = (*self._metadata, (CLUSTER, meant)) if meant else self._metadata
            try:
                answer, call = method(node).with_call(request, timeout=until - time.monotonic(), metadata=metadata)
            except grpc.RpcError as error:
                # An error reply has no separate headers, so the cluster's id is in the trailers.
                named = self._home.learn(node, cast("grpc.Call", error).trailing_metadata())
                # A node of another cluster refuses the call without doing anything, so try the next node at once.
                if not meant or named in (None, meant) or not self._usable():
                    raise
            else:
                if self._home.learn(node, call.initial_metadata()) in (None, self._home.cluster):
                    return answer

    def _next(self, timeout_s: float) -> grpc.Channel:
        with self._changed:
            self._changed.wait_for(self._usable, timeout_s)
            ready = self._usable() or self._ready
            round_of_all = islice(self._turns, len(self._channels))
            return next((channel for channel in round_of_all if channel in ready), self._channels[0])

    def _usable(self) -> set[grpc.Channel]:
        return {channel for channel in self._ready if not self._home.lacks(channel)}

    def _watch(self, channel: grpc.Channel) -> Callable[[grpc.ChannelConnectivity], None]:
        def changed(state: grpc.ChannelConnectivity) -> None:
            with self._changed:
                if state is grpc.ChannelConnectivity.READY:
                    self._home.forget(channel)
                    self._ready.add(channel)
                else:
                    self._ready.discard(channel)
                self._changed.notify_all()

        channel.subscribe(changed, try_to_connect=True)
        return changed


def _open(address: str, ca_pem: bytes | None, tls_name: str | None) -> grpc.Channel:
    if not ca_pem:
        return grpc.insecure_channel(address, OPTIONS)
    name = [("grpc.ssl_target_name_override", tls_name)] if tls_name else []
    return grpc.secure_channel(address, grpc.ssl_channel_credentials(ca_pem), [*OPTIONS, *name])


class _Time:
    """Tracks the deadline of a call and the pauses between its attempts."""

    def __init__(self, deadline_s: float) -> None:
        self._until = time.monotonic() + deadline_s
        self._last_s = LAST_SHARE * deadline_s
        self._pause_s = FIRST_PAUSE_S

    def s(self) -> float:
        """Returns the seconds that remain until the deadline."""
        return max(0.0, self._until - time.monotonic())

    def share_s(self) -> float:
        """Returns the timeout for one attempt, in seconds."""
        return min(self.s(), max(SHORTEST_TRY_S, SHARE_OF_A_TRY * self.s()))

    def pause(self) -> bool:
        """Waits before the next attempt. Returns False without waiting if there is no time for another one."""
        pause_s = self._pause_s * (1 + random.random())
        if self.s() <= max(pause_s, self._last_s):
            return False
        time.sleep(pause_s)
        self._pause_s = min(2 * self._pause_s, LONGEST_PAUSE_S)
        return True
