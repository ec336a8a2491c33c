"""Lets slates fail at once while the cluster is down."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress

import grpc

from andante.affinity import Affinity
from andante.errors import RefusedError, TransientError, UnavailableError
from andante.headers import Metadata, added_headers, header
from andante.nodes import Nodes
from andante.throttle import OVERLOADED
from andante.v1.score_pb2 import BuildSlateRequest

# The pause between two rounds of probes. It bounds the load on a cluster that is recovering.
PROBE_PAUSE_S = 0.25
# A call with a shorter deadline or a larger request may fail on a healthy cluster.
ORDINARY_DEADLINE_S = 0.25
ORDINARY_BYTES_MAX = 128 << 10

BuildSlate = Callable[[BuildSlateRequest, Affinity, float], Awaitable[object]]


class Outage:
    """A circuit breaker. Its probes run in the background, so that no listener waits for one.

    An ordinary call that gets no answer begins an outage. A call with added headers, a short deadline or a huge request
    may have caused its own failure, so the outage then begins only if a probe fails too. Any answer ends the outage.
    """

    def __init__(self, nodes: Nodes, build: BuildSlate) -> None:
        self._nodes = nodes
        self._build = build
        self._lock = threading.Lock()
        # The error of the first call that has failed since the latest answer.
        self._cause: TransientError | None = None
        self._is_down = False
        self._is_probing = False
        # The headers of the latest call that the outage has turned away. A proxy may need them to route a probe.
        self._route: Metadata = ()

    def check(self) -> None:
        """Raises `UnavailableError` during an outage, with the message of the call that began it."""
        cause = self._cause
        if cause and self._is_down:
            self._route = added_headers() or self._route
            raise UnavailableError(*cause.args)

    def record_answer(self) -> None:
        """Ends the outage, or the suspicion of one."""
        if self._cause:
            with self._lock:
                self._cause = None
                self._is_down = False

    def record_failure(
        self, cause: TransientError, request: BuildSlateRequest, deadline_s: float, default_s: float
    ) -> None:
        """Notes a call without an answer, and starts the probes. They get at least the call's default deadline."""
        if cause.reason == OVERLOADED:
            self.record_answer()
            return
        is_small = request.ByteSize() <= ORDINARY_BYTES_MAX
        is_ordinary = not added_headers() and deadline_s >= ORDINARY_DEADLINE_S and is_small
        # The surface or the market may be what makes a request huge.
        probe = _probe(request.surface, request.market) if is_small else _probe("probe", "ZZ")
        probe_s = max(deadline_s, default_s)
        with self._lock:
            self._cause = self._cause or cause
            if not self._is_probing:
                self._is_probing = self._nodes.spawn(lambda: self._probe_until_answered(probe, probe_s))
            if is_ordinary and self._is_probing:
                self._is_down = True

    async def _probe_until_answered(self, probe: BuildSlateRequest, deadline_s: float) -> None:
        try:
            # ValueError means that the client was closed.
            with suppress(ValueError):
                while self._cause and not await self._is_answered(probe, deadline_s, ()):
                    with self._lock:
                        self._is_down = self._cause is not None
                    route = self._route
                    self._route = ()
                    if route and await self._is_answered(probe, deadline_s, route):
                        return
                    await self._nodes.sleep(PROBE_PAUSE_S)
        finally:
            with self._lock:
                self._cause = None
                self._is_down = False
                self._is_probing = False
                self._route = ()

    async def _is_answered(self, probe: BuildSlateRequest, deadline_s: float, headers: Metadata) -> bool:
        """A refusal is an answer too. Every node has BuildSlate, so UNIMPLEMENTED comes from a proxy."""
        with ExitStack() as blocks:
            for name, value in headers:
                blocks.enter_context(header(name, value))
            try:
                await self._build(probe, Affinity(probe.listener_id), deadline_s)
            except TransientError as error:
                return error.reason == OVERLOADED
            except RefusedError as refusal:
                return refusal.code() is not grpc.StatusCode.UNIMPLEMENTED
        return True


def _probe(surface: str, market: str) -> BuildSlateRequest:
    """Returns the smallest slate of a surface and market. It has no room for a promoted track."""
    return BuildSlateRequest(
        listener_id="probe", surface=surface, market=market, track_ids=["a"], relevances=[1], slate_length=1
    )
