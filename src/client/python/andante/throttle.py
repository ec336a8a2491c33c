"""Limits the slates that a client sends to an overloaded node. `throttle.rs` in the Rust client explains the rules."""

from __future__ import annotations

import math
import threading
import time

import grpc

from andante.errors import UnavailableError, classify

OVERLOADED = "OVERLOADED"
# The limit on the calls in flight doubles in this time. Below one, it is the share of the calls that are sent.
DOUBLING_S = 0.5
SHARE_MIN = 1 / 64
# After this many doublings there is no limit.
DOUBLINGS_MAX = 32


class SkippedError(UnavailableError):
    """The client did not send a slate, because its node is overloaded."""

    def __init__(self, *_: object) -> None:
        problem = "the listener's node is overloaded, so the client did not send this call"
        super().__init__(grpc.StatusCode.RESOURCE_EXHAUSTED, problem)
        self.reason = OVERLOADED


class Throttle:
    """The slate calls of one client to one node."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._in_flight = 0
        self._cut_at_s = -math.inf
        self._cut_limit = math.inf
        self._credit = 0.0
        self._answered_at_s = -math.inf
        self._latency_s = 0.0

    def begin(self, is_forced: bool) -> float:
        """Counts a call, and returns its time. Raises `SkippedError` if there is no room and it is not forced."""
        with self._lock:
            now_s = time.monotonic()
            if not (is_forced or self._has_room(now_s)):
                raise SkippedError
            self._in_flight += 1
            return now_s

    def end(self, begun_s: float, failure: BaseException | None) -> None:
        """Ends a call that was answered or has failed."""
        error = classify(failure) if isinstance(failure, grpc.RpcError) else None
        with self._lock:
            now_s = time.monotonic()
            if failure is None:
                self._answered_at_s = now_s
                self._latency_s = now_s - begun_s
            elif error and error.reason == OVERLOADED:
                self._answered_at_s = now_s
                self._cut(begun_s, now_s, SHARE_MIN)
            elif error and error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                self._latency_s = 0.0
                # The listeners of a silent node should move to another one instead of losing their promotion.
                if self._answered_at_s > begun_s:
                    self._cut(begun_s, now_s, 1.0)
            self._in_flight -= 1

    def may_be_frozen(self, begun_s: float) -> bool:
        """Returns whether the node has been silent since a call began, although its latest slate took less time."""
        return self._answered_at_s <= begun_s and self._latency_s < time.monotonic() - begun_s

    def _limit(self, now_s: float) -> float:
        doublings = (now_s - self._cut_at_s) / DOUBLING_S
        return math.inf if doublings > DOUBLINGS_MAX else self._cut_limit * math.pow(2, doublings)

    def _has_room(self, now_s: float) -> bool:
        limit = self._limit(now_s)
        if limit >= 1 or self._in_flight > 0:
            return self._in_flight + 1 <= limit
        whole, self._credit = divmod(self._credit + limit, 1)
        return whole > 0

    def _cut(self, begun_s: float, now_s: float, lowest: float) -> None:
        # A call that was sent before the latest cut says nothing about the new limit.
        if self._cut_at_s <= begun_s:
            used = min(self._limit(now_s), self._in_flight)
            self._cut_limit = max(lowest, used / (4 if used < 2 else 2))
            self._cut_at_s = now_s
