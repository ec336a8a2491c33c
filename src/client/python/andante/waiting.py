"""Lets one piece of code serve both threads and asyncio.

The client's logic is written once, as coroutines. In the asyncio client they suspend as usual. In the blocking client
everything that they await blocks the thread instead, so they never suspend and `finish` runs them without a loop.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Protocol, TypeVar, cast

T = TypeVar("T")


def finish(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends, and returns its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast("T", end.value)
    coroutine.close()
    raise RuntimeError("a coroutine of the blocking client tried to suspend")


def iterate(items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    """Iterates over an asynchronous generator that never suspends."""
    try:
        while True:
            yield finish(items.asend(None))
    except StopAsyncIteration:
        return
    finally:
        finish(items.aclose())


class Monitor(Protocol):
    """Guards shared state and waits for it to change. Hold `lock` to call `notify` and `wait_for`."""

    @property
    def lock(self) -> AbstractContextManager[Any]:
        """The lock, which `wait_for` releases while it waits."""

    def notify(self) -> None:
        """Makes all waiters check their conditions again."""

    async def wait_for(self, condition: Callable[[], object], timeout_s: float | None = None) -> bool:
        """Waits until the condition holds. Returns False if the timeout passes first."""


class ThreadMonitor:
    """A monitor that blocks the calling thread."""

    def __init__(self) -> None:
        self.lock = threading.Condition()

    def notify(self) -> None:
        self.lock.notify_all()

    async def wait_for(self, condition: Callable[[], object], timeout_s: float | None = None) -> bool:
        return bool(self.lock.wait_for(condition, timeout_s))


class LoopMonitor:
    """A monitor for the tasks of one event loop. They need no lock, because only one of them runs at a time."""

    def __init__(self) -> None:
        try:
            self.loop = asyncio.get_running_loop()
        except RuntimeError:
            raise RuntimeError("no event loop is running: create the asyncio client inside a coroutine") from None
        self.lock = nullcontext()
        self._changed = asyncio.Event()

    def notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    async def wait_for(self, condition: Callable[[], object], timeout_s: float | None = None) -> bool:
        until = None if timeout_s is None else time.monotonic() + timeout_s
        while not condition():
            if until is not None and time.monotonic() >= until:
                return False
            timer = None if until is None else self.loop.call_later(until - time.monotonic(), self.notify)
            try:
                await self._changed.wait()
            finally:
                if timer:
                    timer.cancel()
        return True
