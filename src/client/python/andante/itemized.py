"""Calls with one result for each item, which are Report and Reverse. Items without a final result are sent again."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from andante.errors import TransientError, UnknownFateError
from andante.nodes import Method, Nodes
from andante.outcomes import EVENTS_MAX
from andante.retry import Deadline
from andante.v1 import outcome_pb2
from andante.v1.outcome_pb2 import OutcomeResult, ReportRequest, ReversalResult
from andante.v1.outcome_pb2_grpc import OutcomeServiceStub

Item = TypeVar("Item")
Result = TypeVar("Result", OutcomeResult, ReversalResult)
# Builds the request for some of the items.
Request = Callable[[list[Item]], Any]

# The timeout of a flush. Any later, the patient reports have ended their wait by themselves.
FLUSH_TIMEOUT_S = 0.5


@dataclass(frozen=True)
class Itemized(Generic[Result]):
    """A method, the type of its results, and the two statuses that are not final."""

    method: Method
    result: type[Result]
    unavailable: Any
    unknown: Any

    async def call(
        self, nodes: Nodes, items: Sequence[Item], request: Request[Item], deadline_s: float, *, patient: bool = False
    ) -> list[Result]:
        """Returns one result for each item. Each batch of 1,000 items has its own deadline.

        With `patient`, the first attempt of each batch is patient. Only a report can be.
        """
        results: list[Result] = []
        for start in range(0, len(items), EVENTS_MAX):
            results += await self._call_batch(nodes, items[start : start + EVENTS_MAX], request, deadline_s, patient)
        return results

    async def _call_batch(
        self, nodes: Nodes, items: Sequence[Item], request: Request[Item], deadline_s: float, patient: bool
    ) -> list[Result]:
        results = [self.result(status=self.unavailable) for _ in items]
        pending = list(range(len(items)))
        # The positions of the items that an earlier attempt may have applied.
        maybe: set[int] = set()
        deadline = Deadline(nodes, deadline_s)
        while True:
            asked_s = 0.0
            message = request([items[i] for i in pending])
            if patient:
                message.patient = True
            try:
                # A node holds a report only if the attempt has a second left, so the wait never uses up the timeout.
                reply = await nodes.attempt(self.method, message, deadline.share_s(), may_be_held=patient)
                answers = reply.results
            except TransientError as error:
                status = self.unknown if isinstance(error, UnknownFateError) else self.unavailable
                answers = [self.result(status=status, detail=error.details()) for _ in pending]
                asked_s = error.retry_after_s
            for i, result in zip(pending, answers, strict=True):
                if self.result is OutcomeResult:
                    result.retried |= i in maybe
                if result.status == self.unknown:
                    maybe.add(i)
                elif result.status == self.unavailable and i in maybe:
                    result.status = self.unknown
                results[i] = result
            pending = [i for i in pending if results[i].status in (self.unavailable, self.unknown)]
            if not pending or not await deadline.pause(asked_s):
                return results
            patient = False


REPORT = Itemized(
    lambda node: OutcomeServiceStub(node).Report,
    OutcomeResult,
    outcome_pb2.OUTCOME_STATUS_UNAVAILABLE,
    outcome_pb2.OUTCOME_STATUS_UNKNOWN,
)
REVERSE = Itemized(
    lambda node: OutcomeServiceStub(node).Reverse,
    ReversalResult,
    outcome_pb2.REVERSAL_STATUS_UNAVAILABLE,
    outcome_pb2.REVERSAL_STATUS_UNKNOWN,
)


def end_waits(nodes: Nodes) -> None:
    """Asks the nodes that hold patient reports of this client to apply them now."""
    nodes.tell_holders(REPORT.method, ReportRequest(flush=True), FLUSH_TIMEOUT_S)
