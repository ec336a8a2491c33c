"""Repeats a call within its deadline."""

from __future__ import annotations

import math
import random
import time
from enum import Enum, auto
from typing import Any

from andante.affinity import Affinity
from andante.errors import TransientError, UnavailableError, UnknownFateError
from andante.nodes import LAST_SHARE, Method, Nodes
from andante.race import SHARE_OF_A_TRY, SHORTEST_TRY_S
from andante.throttle import OVERLOADED

# The pause between attempts starts at the first value and doubles up to the second. Jitter adds up to 100 %.
FIRST_PAUSE_S = 0.01
LONGEST_PAUSE_S = 0.5


class Effect(Enum):
    """What a call changes, which decides what a lost reply means for the caller."""

    NONE = auto()
    IDEMPOTENT = auto()


class Deadline:
    """Tracks the deadline of a call and the pauses between its attempts."""

    def __init__(self, nodes: Nodes, deadline_s: float) -> None:
        if not math.isfinite(deadline_s):
            raise ValueError(f"deadline_s must be a finite number of seconds, but is {deadline_s}")
        self._nodes = nodes
        self._until = time.monotonic() + deadline_s
        self._last_s = LAST_SHARE * deadline_s
        self._pause_s = FIRST_PAUSE_S

    def left_s(self) -> float:
        """Returns the seconds that remain until the deadline."""
        return max(0.0, self._until - time.monotonic())

    def share_s(self) -> float:
        """Returns a timeout for one attempt, in seconds, which leaves time to try another node."""
        return min(self.left_s(), max(SHORTEST_TRY_S, SHARE_OF_A_TRY * self.left_s()))

    async def pause(self, asked_s: float = 0.0) -> bool:
        """Waits before the next attempt. Returns False without waiting if there is no time for another one.

        The pause that a node has asked for may not use up the deadline, because another node may answer sooner.
        """
        pause_s = max(self._pause_s * (1 + random.random()), min(asked_s, SHARE_OF_A_TRY * self.left_s()))
        if self.left_s() <= max(pause_s, self._last_s):
            return False
        await self._nodes.sleep(pause_s)
        self._pause_s = min(2 * self._pause_s, LONGEST_PAUSE_S)
        return True


async def repeat(
    nodes: Nodes, method: Method, request: Any, effect: Effect, deadline_s: float, *, affinity: Affinity | None = None
) -> Any:
    """Makes attempts until one is answered or the deadline has passed.

    An attempt for a slate may take all of the time, and is not repeated if its node is overloaded.
    """
    deadline = Deadline(nodes, deadline_s)
    maybe_applied = False
    while True:
        try:
            timeout_s = deadline.left_s() if affinity else deadline.share_s()
            return await nodes.attempt(method, request, timeout_s, affinity=affinity)
        except TransientError as error:
            if affinity and error.reason == OVERLOADED:
                raise
            maybe_applied |= isinstance(error, UnknownFateError) and effect is not Effect.NONE
            if affinity:
                affinity.record_failure()
            if not await deadline.pause(error.retry_after_s):
                raise final(error, maybe_applied) from None


def final(last: TransientError, maybe_applied: bool) -> TransientError:
    """Returns the error of a whole call. Its type covers all attempts, and its message is that of the last one."""
    return (UnknownFateError if maybe_applied else UnavailableError)(*last.args)
