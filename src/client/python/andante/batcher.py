"""Reports outcomes in the background, with few calls and bounded memory."""

from __future__ import annotations

import asyncio
import atexit
import logging
import math
import multiprocessing.util
import os
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from andante.client import AsyncClient, Client
from andante.errors import AndanteError, InvalidRequestError
from andante.headers import IS_SHARED_TASK
from andante.itemized import end_waits
from andante.nodes import Nodes
from andante.outcomes import EVENTS_MAX, INVALID_STATUSES, OPEN_STATUSES, can_be_patient, status_name
from andante.v1.outcome_pb2 import OUTCOME_STATUS_UNKNOWN, OutcomeEvent, OutcomeResult
from andante.waiting import LoopMonitor, Monitor, ThreadMonitor, finish

if TYPE_CHECKING:
    from typing_extensions import Self

LOG = logging.getLogger("andante")
# No token is longer. The limit bounds the memory of an event, and keeps one event from making its batch too large.
TOKEN_BYTES_MAX = 64
# The deadline of one report. Events that it leaves open go to the end of the queue, so that a shard without a leader
# does not hold up the events of the other shards.
REPORT_S = 10.0
# The pause after such a report. A refusal comes at once, and must not be repeated at full speed.
RETRY_PAUSE_S = 1.0
LOG_RETRIES_EVERY_S = 60.0
# How long `close` waits by default. Kubernetes kills a process 30 seconds after it has asked it to stop.
CLOSE_WITHIN_S = 25.0
# How long a program that ends with an open batcher waits for its pending events.
EXIT_WITHIN_S = 10.0
LEFT_AT_EXIT = "%d outcomes were not confirmed before the program ended"
FORKED = (
    "this %s was created before a fork, so the batcher cannot report. Create the OutcomeBatcher and its Client in each "
    "worker process, for example in gunicorn's post_worker_init, or run gunicorn without --preload"
)


class BatcherFullError(Exception):
    """Too many events are pending, and the event was not accepted. Keep it and send it again later."""


@dataclass(frozen=True)
class BatcherConfig:
    """The limits of a batcher.

    Attributes:
        batch_events: The most events in one call, up to 1,000.
        max_age_s: How long an event waits for its batch to fill. A node may then hold the batch for half a second more.
        batches_in_flight: The most calls at the same time, up to 64. The blocking batcher has a thread for each.
        pending_events: The most events without a result. At this limit `send` raises `BatcherFullError`.
    """

    batch_events: int = 500
    max_age_s: float = 0.01
    batches_in_flight: int = 4
    pending_events: int = 10_000

    def __post_init__(self) -> None:
        limits = {
            "batch_events": (1, EVENTS_MAX),
            "max_age_s": (0, 3_600),
            "batches_in_flight": (1, 64),
            "pending_events": (1, 10_000_000),
        }
        for name, (lowest, highest) in limits.items():
            if not lowest <= getattr(self, name) <= highest:
                raise ValueError(f"{name} must be from {lowest} to {highest}, but is {getattr(self, name)}")


@dataclass(slots=True)
class _Item:
    number: int
    accepted_s: float
    event: OutcomeEvent
    receipt: Future[OutcomeResult] | asyncio.Future[OutcomeResult]
    # Whether an earlier report may have counted the event.
    maybe_applied: bool = False

    def resolve(self, result: OutcomeResult | Exception) -> None:
        # The caller may have cancelled the receipt, or `close` may have resolved it.
        with suppress(InvalidStateError, asyncio.InvalidStateError):
            if isinstance(result, Exception):
                self.receipt.set_exception(result)
                # This marks the error as seen. Otherwise asyncio would log it again for each ignored receipt.
                self.receipt.exception()
            else:
                self.receipt.set_result(result)


class _Batches:
    """The queue and the work of both batchers.

    `report` takes the events, the deadline and whether the call is patient. `hurry` ends the wait of the patient calls
    in flight, and must not block. Without it, no call is patient.
    """

    def __init__(
        self,
        report: Callable[[Sequence[OutcomeEvent], float, bool], Awaitable[list[OutcomeResult]]],
        hurry: Callable[[], None] | None,
        monitor: Monitor,
        config: BatcherConfig,
    ) -> None:
        self._report, self._monitor, self._config = report, monitor, config
        self._hurry = hurry
        self._waiting: deque[_Item] = deque()
        # Events are numbered as they are accepted. A batch in flight is known by the number of its first event.
        self._accepted = 0
        # The events that are waiting or in flight, oldest first.
        self.pending: OrderedDict[int, _Item] = OrderedDict()
        # The batches in flight that a node may still hold.
        self._patient: set[int] = set()
        self._blocked_senders = 0
        self._flush_below = 0
        self._closed = False
        self._has_logged_invalid = False
        self._log_retries_at_s = -math.inf
        self._undelivered: list[OutcomeEvent] = []

    async def add(
        self,
        event: OutcomeEvent,
        receipt: Future[OutcomeResult] | asyncio.Future[OutcomeResult],
        timeout_s: float | None,
    ) -> None:
        if len(event.token) > TOKEN_BYTES_MAX:
            raise ValueError(f"token must have at most {TOKEN_BYTES_MAX} bytes, but has {len(event.token)}")
        # The caller may reuse its message.
        copy = OutcomeEvent()
        copy.CopyFrom(event)
        with self._monitor.lock:
            if len(self.pending) >= self._config.pending_events:
                await self._wait_for_room(timeout_s)
            if self._closed:
                raise ValueError("the batcher is closed")
            item = _Item(self._accepted, time.monotonic(), copy, receipt)
            self._waiting.append(item)
            self.pending[item.number] = item
            self._accepted += 1
            if len(self._waiting) == 1 or self._is_urgent():
                self._monitor.notify()
            if len(self._waiting) >= self._config.batch_events and len(self._patient) == self._config.batches_in_flight:
                self._end_waits()

    async def flush(self, timeout_s: float | None = None) -> bool:
        with self._monitor.lock:
            below = self._flush_below = self._accepted
            self._monitor.notify()
            self._end_waits()
            return await self._monitor.wait_for(lambda: self._oldest_pending() >= below, timeout_s)

    async def close(self, timeout_s: float | None) -> list[OutcomeEvent]:
        with self._monitor.lock:
            self._closed = True
        await self.flush(timeout_s)
        self._give_up()
        return list(self._undelivered)

    async def close_briefly(self) -> None:
        """Closes the batcher because the client or the program is ending."""
        await self.close(EXIT_WITHIN_S)

    async def work(self) -> None:
        """Reports one batch after the other until the batcher is closed."""
        while batch := await self._take():
            try:
                if await self._resolve(batch):
                    with self._monitor.lock:
                        await self._monitor.wait_for(lambda: not self.pending, RETRY_PAUSE_S)
            finally:
                with self._monitor.lock:
                    self._patient.discard(batch[0].number)
                    self._waiting.extend(item for item in batch if item.number in self.pending)
                    self._monitor.notify()

    async def work_in_loop(self) -> None:
        """Does the `work`. When `asyncio.run` cancels it at the loop's end, it first reports the pending events."""
        IS_SHARED_TASK.set(True)
        try:
            await self.work()
        except asyncio.CancelledError:
            self._closed = True
            self._flush_below = self._accepted
            try:
                await asyncio.wait_for(self.work(), EXIT_WITHIN_S)
            except asyncio.TimeoutError:
                self._give_up()
            raise

    async def _wait_for_room(self, timeout_s: float | None) -> None:
        limit = self._config.pending_events
        self._end_waits()
        self._blocked_senders += 1
        try:
            if not await self._monitor.wait_for(lambda: self._closed or len(self.pending) < limit, timeout_s):
                raise BatcherFullError(f"{limit} events are pending, which is the limit pending_events")
        finally:
            self._blocked_senders -= 1

    def _end_waits(self) -> None:
        if self._patient and self._hurry:
            self._patient.clear()
            self._hurry()

    async def _take(self) -> list[_Item]:
        with self._monitor.lock:
            while True:
                await self._monitor.wait_for(lambda: self._waiting or self._closed)
                if not self._waiting:
                    return []
                due_in_s = self._waiting[0].accepted_s + self._config.max_age_s - time.monotonic()
                if due_in_s <= 0 or self._is_urgent():
                    break
                await self._monitor.wait_for(lambda: not self._waiting or self._is_urgent(), due_in_s)
            if self._hurry and not self._is_urgent() and not self._blocked_senders:
                self._patient.add(self._waiting[0].number)
            return [self._waiting.popleft() for _ in range(min(len(self._waiting), self._config.batch_events))]

    async def _resolve(self, batch: list[_Item]) -> bool:
        """Reports a batch once. Returns whether some of its events still lack a final status."""
        with self._monitor.lock:
            patient = batch[0].number in self._patient
        try:
            results = await self._report([item.event for item in batch], REPORT_S, patient)
            answers = list(zip(batch, results, strict=True))
        except Exception as error:
            # Other refusals can end, for example when an expired access token is renewed.
            if isinstance(error, AndanteError) and not isinstance(error, InvalidRequestError):
                for item in batch:
                    item.maybe_applied = True
                self._log_retry(str(error))
                return True
            # Callers may ignore their receipts, so the log must show that events were not counted.
            if self.pending:
                LOG.error("%d outcomes could not be reported: %s", len(batch), error)
            self._finish([(item, error) for item in batch])
            return False
        final = []
        for item, result in answers:
            if result.status in OPEN_STATUSES:
                item.maybe_applied |= result.status == OUTCOME_STATUS_UNKNOWN
                self._log_retry(result.detail)
                continue
            if result.status in INVALID_STATUSES and not self._has_logged_invalid:
                self._has_logged_invalid = True
                LOG.error("an outcome got %s, and only the first is logged: %s", status_name(result), result.detail)
            result.retried |= item.maybe_applied
            final.append((item, result))
        self._finish(final)
        return len(final) < len(batch)

    def _finish(self, answers: Sequence[tuple[_Item, OutcomeResult | Exception]]) -> None:
        # The receipts come first, because `flush` returns as soon as their events are no longer pending.
        for item, result in answers:
            item.resolve(result)
        with self._monitor.lock:
            for item, _ in answers:
                self.pending.pop(item.number, None)
            self._monitor.notify()

    def _give_up(self) -> None:
        with self._monitor.lock:
            left = list(self.pending.values())
            self.pending.clear()
            self._waiting.clear()
            self._undelivered += [item.event for item in left]
            self._monitor.notify()
        if left:
            LOG.error("%d outcomes were not confirmed before the batcher was closed", len(left))
        for item in left:
            item.resolve(OutcomeResult(status=OUTCOME_STATUS_UNKNOWN, detail="the batcher was closed"))

    def _log_retry(self, cause: str) -> None:
        if self.pending and time.monotonic() >= self._log_retries_at_s:
            self._log_retries_at_s = time.monotonic() + LOG_RETRIES_EVERY_S
            LOG.warning("%d outcomes are pending and will be retried: %s", len(self.pending), cause)

    def _is_urgent(self) -> bool:
        """Returns whether the waiting events should be sent without waiting for more."""
        is_full = len(self._waiting) >= self._config.batch_events or len(self.pending) >= self._config.pending_events
        return is_full or self._oldest_pending() < self._flush_below

    def _oldest_pending(self) -> float:
        return next(iter(self.pending), math.inf)


def _hurry_of(client: Client | AsyncClient) -> Callable[[], None] | None:
    return (lambda: end_waits(client._nodes)) if can_be_patient(client.report) else None


def _nodes_of(client: Client | AsyncClient) -> Nodes | None:
    """Returns a client's nodes. A user's test double may have none."""
    nodes = getattr(client, "_nodes", None)
    return nodes if isinstance(nodes, Nodes) else None


def _detach(nodes: Nodes | None, batches: _Batches) -> None:
    if nodes:
        # A batcher may be closed twice.
        with suppress(ValueError):
            nodes.before_close.remove(batches.close_briefly)


class OutcomeBatcher:
    """Collects events and reports them in batches. Share one batcher between threads, and close it before the client.

    An accepted event is retried until it has a final status or the batcher is closed. Events may arrive in any order.
    They are kept only in memory. A program that ends normally without `close` waits up to ten seconds for them.

    Batches are patient, so a result usually takes up to half a second. They are not patient while there is a backlog,
    and `flush` and `close` end their wait.
    """

    def __init__(self, client: Client, config: BatcherConfig | None = None) -> None:
        async def report(events: Sequence[OutcomeEvent], deadline_s: float, patient: bool) -> list[OutcomeResult]:
            return client.report(events, deadline_s, patient=True) if patient else client.report(events, deadline_s)

        if isinstance(client, AsyncClient):
            raise TypeError("OutcomeBatcher needs a Client. Use AsyncOutcomeBatcher with an AsyncClient")
        self._nodes = _nodes_of(client)
        if self._nodes and self._nodes.is_inherited():
            raise RuntimeError(FORKED % "Client")
        config = config or BatcherConfig()
        self._batches = _Batches(report, _hurry_of(client), ThreadMonitor(), config)
        self._workers = [
            threading.Thread(target=finish, args=[self._batches.work()], name="andante-outcomes", daemon=True)
            for _ in range(config.batches_in_flight)
        ]
        for worker in self._workers:
            worker.start()
        self._process = os.getpid()
        # Once the program is ending, this is the time until which it waits for events.
        self._exit_until_s: float | None = None
        atexit.register(self._flush_at_exit)
        # A child of `multiprocessing` runs its finalizers at the end, but no hooks of `atexit`.
        self._finalizer = multiprocessing.util.Finalize(None, self._flush_at_exit, exitpriority=0)
        if self._nodes:
            self._nodes.before_close.append(self._batches.close_briefly)

    def send(self, event: OutcomeEvent, timeout_s: float | None = 0) -> Future[OutcomeResult]:
        """Accepts an event and returns a receipt for its result. The event is reported even if you drop the receipt.

        A callback on the receipt runs in the batcher's thread, so it must not wait for the batcher.

        Args:
            event: The event to report.
            timeout_s: How long to wait while too many events are pending. None waits until there is room, which suits
                a caller that reads from a durable queue.

        Raises:
            BatcherFullError: Too many events are pending.
            RuntimeError: The batcher was created in another process.
        """
        if self._is_inherited():
            raise RuntimeError(FORKED % "OutcomeBatcher")
        receipt: Future[OutcomeResult] = Future()
        # A running future cannot be cancelled.
        receipt.set_running_or_notify_cancel()
        finish(self._batches.add(event, receipt, timeout_s))
        # A later exit hook is sending this event, so nothing else would wait for it.
        if self._exit_until_s is not None and threading.current_thread() is threading.main_thread():
            self._flush_until(self._exit_until_s)
        return receipt

    @property
    def pending_events(self) -> int:
        """The number of accepted events that have no result yet."""
        return len(self._batches.pending)

    def flush(self) -> None:
        """Sends the waiting events at once, and waits for their results, even through an outage."""
        if not self._is_inherited():
            finish(self._batches.flush())

    def close(self, timeout_s: float | None = CLOSE_WITHIN_S) -> list[OutcomeEvent]:
        """Accepts no more events, and waits for the pending ones.

        Returns the events that have no final status after the timeout. Store them and send them again later. Their
        number is logged, and their receipts get the status UNKNOWN.
        """
        if self._is_inherited():
            return []
        undelivered = finish(self._batches.close(timeout_s))
        atexit.unregister(self._flush_at_exit)
        self._finalizer.cancel()
        _detach(self._nodes, self._batches)
        # A thread whose report is still under way ends by itself.
        if not undelivered:
            for worker in self._workers:
                worker.join()
        return undelivered

    def _is_inherited(self) -> bool:
        """Returns whether this is the copy in a forked process. The threads and the events stay with the parent."""
        return self._process != os.getpid()

    def _flush_at_exit(self) -> None:
        if self._exit_until_s is None and not self._is_inherited():
            self._exit_until_s = time.monotonic() + EXIT_WITHIN_S
            self._flush_until(self._exit_until_s)

    def _flush_until(self, until_s: float) -> None:
        if not finish(self._batches.flush(timeout_s=until_s - time.monotonic())):
            LOG.error(LEFT_AT_EXIT, self.pending_events)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class AsyncOutcomeBatcher:
    """The `OutcomeBatcher` for asyncio. Create and use it in the event loop of its client."""

    def __init__(self, client: AsyncClient, config: BatcherConfig | None = None) -> None:
        async def report(events: Sequence[OutcomeEvent], deadline_s: float, patient: bool) -> list[OutcomeResult]:
            if patient:
                return await client.report(events, deadline_s, patient=True)
            return await client.report(events, deadline_s)

        if isinstance(client, Client):
            raise TypeError("AsyncOutcomeBatcher needs an AsyncClient. Use OutcomeBatcher with a Client")
        config = config or BatcherConfig()
        self._batches = _Batches(report, _hurry_of(client), LoopMonitor(), config)
        self._workers = [asyncio.create_task(self._batches.work_in_loop()) for _ in range(config.batches_in_flight)]
        self._process = os.getpid()
        self._nodes = _nodes_of(client)
        if self._nodes:
            self._nodes.before_close.append(self._batches.close_briefly)
        atexit.register(self._flush_at_exit)
        self._workers[0].add_done_callback(lambda _: atexit.unregister(self._flush_at_exit))

    async def send(self, event: OutcomeEvent, timeout_s: float | None = 0) -> asyncio.Future[OutcomeResult]:
        """Accepts an event like `OutcomeBatcher.send`. Await the returned receipt if you need the result."""
        receipt: asyncio.Future[OutcomeResult] = asyncio.get_running_loop().create_future()
        await self._batches.add(event, receipt, timeout_s)
        return receipt

    @property
    def pending_events(self) -> int:
        """The number of accepted events that have no result yet."""
        return len(self._batches.pending)

    async def flush(self) -> None:
        """Sends the waiting events at once, and waits for their results, even through an outage."""
        await self._batches.flush()

    async def close(self, timeout_s: float | None = CLOSE_WITHIN_S) -> list[OutcomeEvent]:
        """Accepts no more events, and returns the undelivered ones like `OutcomeBatcher.close`."""
        undelivered = await self._batches.close(timeout_s)
        for worker in self._workers:
            worker.cancel()
        await asyncio.wait(self._workers)
        _detach(self._nodes, self._batches)
        return undelivered

    def _flush_at_exit(self) -> None:
        """Runs a loop again that was stopped without cancelling its tasks, as `run_until_complete` leaves it."""
        if not self.pending_events or self._process != os.getpid():
            return
        loop = self._workers[0].get_loop()
        if loop.is_running():
            wait([asyncio.run_coroutine_threadsafe(self._batches.flush(), loop)], EXIT_WITHIN_S)
        elif not loop.is_closed():
            loop.run_until_complete(self._batches.close_briefly())
        if self.pending_events:
            LOG.error(LEFT_AT_EXIT, self.pending_events)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()
