"""Lets slates fail at once while the cluster is down."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial

import grpc

from andante.errors import RefusedError, TransientError, UnavailableError
from andante.headers import Metadata, added_headers, header
from andante.nodes import Nodes
from andante.v1.score_pb2 import BuildSlateRequest, ScoreRequest

# The pause between two rounds of probes. It bounds the load on a cluster that is recovering.
PROBE_PAUSE_S = 0.25
# A dry run takes the same path through a node as a real request, but does not count as traffic.
PROBE = ScoreRequest(
    listener_id="probe",
    surface="probe",
    market="ZZ",
    track_ids=["a"],
    relevances=[1],
    offers=True,
    slate_length=1,
    dry_run=True,
)
# A call with a shorter deadline or a larger request may fail on a healthy cluster.
ORDINARY_DEADLINE_S = 0.25
ORDINARY_BYTES_MAX = 128 << 10

BuildSlate = Callable[[BuildSlateRequest, float], Awaitable[object]]


class Outage:
    """A circuit breaker. Its probes run in the background, so that no listener waits for one.

    An ordinary call that gets no answer begins an outage. A call with added headers, a short deadline or a huge request
    may have caused its own failure, so the outage then begins only if a probe fails too. Any answer ends the outage.
    """

    def __init__(self, nodes: Nodes, score: Callable[[ScoreRequest, float], Awaitable[object]]) -> None:
        self._nodes = nodes
        self._score = score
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
        self,
        cause: TransientError,
        request: ScoreRequest | BuildSlateRequest,
        deadline_s: float,
        default_s: float,
        build: BuildSlate | None = None,
    ) -> None:
        """Notes a call without an answer, and starts the probes. They get at least the call's default deadline.

        A call for a slate passes its method as `build`.
        """
        is_small = request.ByteSize() <= ORDINARY_BYTES_MAX
        is_ordinary = not added_headers() and deadline_s >= ORDINARY_DEADLINE_S and is_small
        probe = partial(self._probe, request, build if is_small else None, max(deadline_s, default_s))
        with self._lock:
            self._cause = self._cause or cause
            if not self._is_probing:
                self._is_probing = self._nodes.spawn(lambda: self._probe_until_answered(probe))
            if is_ordinary and self._is_probing:
                self._is_down = True

    async def _probe_until_answered(self, probe: Callable[[Metadata], Awaitable[bool]]) -> None:
        try:
            # ValueError means that the client was closed.
            with suppress(ValueError):
                while self._cause and not await probe(()):
                    with self._lock:
                        self._is_down = self._cause is not None
                    route = self._route
                    self._route = ()
                    if route and await probe(route):
                        return
                    await self._nodes.sleep(PROBE_PAUSE_S)
        finally:
            with self._lock:
                self._cause = None
                self._is_down = False
                self._is_probing = False
                self._route = ()

    async def _probe(
        self, failed: ScoreRequest | BuildSlateRequest, build: BuildSlate | None, deadline_s: float, headers: Metadata
    ) -> bool:
        """Returns whether a node answers.

        The probe uses the method that has failed, because a node that reaches no shard refuses only slates, and a proxy
        may pass only one of the methods.
        """
        with ExitStack() as blocks:
            for name, value in headers:
                blocks.enter_context(header(name, value))
            call = build(_slate_probe(failed), deadline_s) if build else self._score(PROBE, deadline_s)
            return await _is_answered(call)


def _slate_probe(failed: ScoreRequest | BuildSlateRequest) -> BuildSlateRequest:
    """Returns the smallest slate of a request's surface and market. It has no room for a promoted track."""
    return BuildSlateRequest(
        listener_id="probe",
        surface=failed.surface,
        market=failed.market,
        track_ids=["a"],
        relevances=[1],
        slate_length=1,
    )


async def _is_answered(call: Awaitable[object]) -> bool:
    """A refusal is an answer too. Every node has both methods, so UNIMPLEMENTED comes from a proxy."""
    try:
        await call
    except TransientError:
        return False
    except RefusedError as refusal:
        return refusal.code() is not grpc.StatusCode.UNIMPLEMENTED
    return True
