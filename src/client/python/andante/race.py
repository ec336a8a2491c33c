"""Sends a slate to another node as well if its own node may be frozen. The first reply wins."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

import grpc

from andante.throttle import Throttle
from andante.waiting import Monitor

# Another attempt may begin after this share of the remaining time, but not sooner than after SHORTEST_TRY_S.
SHARE_OF_A_TRY = 0.5
SHORTEST_TRY_S = 0.1


class Running(NamedTuple):
    """A call of gRPC that has begun. It ends by itself at the deadline."""

    call: Any
    throttle: Throttle
    begun_s: float


async def race(
    first: Running,
    begin_another: Callable[[], Running | None],
    read: Callable[[Any], Awaitable[Any]],
    until_s: float,
    monitor: Monitor,
) -> tuple[Running, Any]:
    """Returns the attempt that is answered first, with its reply. If all fail, it raises the first one's error."""
    running: list[Running] = []
    errors: list[grpc.RpcError] = []

    def wake(_: object) -> None:
        with monitor.lock:
            monitor.notify()

    def add(attempt: Running | None) -> None:
        if attempt:
            running.append(attempt)
            attempt.call.add_done_callback(wake)

    try:
        add(first)
        while running:
            patience_s = max(SHORTEST_TRY_S, SHARE_OF_A_TRY * (until_s - time.monotonic()))
            with monitor.lock:
                await monitor.wait_for(lambda: any(attempt.call.done() for attempt in running), patience_s)
            for attempt in [attempt for attempt in running if attempt.call.done()]:
                try:
                    reply = await read(attempt.call)
                except grpc.RpcError as error:
                    errors.insert(0 if attempt is first else len(errors), error)
                    running.remove(attempt)
                    attempt.throttle.end(attempt.begun_s, error)
                else:
                    running.remove(attempt)
                    attempt.throttle.end(attempt.begun_s, None)
                    return attempt, reply
            is_silent = all(attempt.throttle.may_be_frozen(attempt.begun_s) for attempt in running)
            if running and is_silent and time.monotonic() < until_s:
                add(begin_another())
        raise errors[0]
    finally:
        for attempt in running:
            attempt.call.cancel()
            attempt.throttle.end(attempt.begun_s, grpc.FutureCancelledError())
