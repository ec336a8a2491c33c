"""Lets slates fail at once while the cluster is down."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress

from andante.errors import RefusedError, TransientError, UnavailableError
from andante.nodes import Nodes

# The pause between two probes. It bounds the load on a cluster that is recovering.
PROBE_PAUSE_S = 0.25


class Outage:
    """A circuit breaker. Its probes run in the background, so that no listener waits for one."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._lock = threading.Lock()
        self._cause: TransientError | None = None

    def check(self) -> None:
        """Raises `UnavailableError` during an outage, with the message of the call that began it."""
        if cause := self._cause:
            raise UnavailableError(*cause.args)

    def begin(self, cause: TransientError, probe: Callable[[], Awaitable[object]]) -> None:
        """Begins an outage unless there is one. It ends when a node answers the probe."""
        with self._lock:
            if self._cause is None and self._nodes.spawn(lambda: self._probe_until_answered(probe)):
                self._cause = cause

    async def _probe_until_answered(self, probe: Callable[[], Awaitable[object]]) -> None:
        try:
            # A refusal is an answer too. ValueError means that the client was closed.
            with suppress(RefusedError, ValueError):
                while True:
                    try:
                        await probe()
                        return
                    except TransientError:
                        await self._nodes.sleep(PROBE_PAUSE_S)
        finally:
            with self._lock:
                self._cause = None
