"""The calls that report outcomes and reverse plays. Both clients run this code."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from andante.itemized import REPORT, REVERSE
from andante.nodes import Nodes
from andante.outcomes import token_of
from andante.v1.outcome_pb2 import OutcomeEvent, OutcomeResult, ReportRequest, ReversalResult, ReverseRequest
from andante.v1.score_pb2 import Placement

OUTCOME_DEADLINE_S = 5.0


class OutcomeCalls:
    """Reports outcomes and reverses plays."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def report(
        self, events: Sequence[OutcomeEvent], deadline_s: float = OUTCOME_DEADLINE_S, *, patient: bool = False
    ) -> list[OutcomeResult]:
        """Reports events and returns one result for each, in order.

        The client retries until every event has a final status or the deadline has passed. Each batch of 1,000 events
        has its own deadline. Report an event again later if its status is UNAVAILABLE (it was not counted) or UNKNOWN
        (it may have been counted). That is safe, because an event counts only once for each token and kind.

        A result has `retried` set if an earlier attempt of this call may have counted the event. It has `late` set if
        the event came in its campaign's late window.

        With `patient`, a node may hold the events for up to half a second, so that they share log entries with those of
        other callers. This saves most of the cluster's cost of a small report. Retries are not patient.

        Raises:
            RefusedError: The report was refused, for example because the access token lacks a role.
        """
        return await REPORT.call(
            self._nodes, events, lambda batch: ReportRequest(events=batch), deadline_s, patient=patient
        )

    async def reverse(
        self, placements: Iterable[Placement | bytes], reason: str, *, deadline_s: float = OUTCOME_DEADLINE_S
    ) -> list[ReversalResult]:
        """Reverses billed plays and credits their price to their owners. Returns one result for each, in order.

        The client retries as in `report`. That is safe, because a play is credited at most once. After a lost reply,
        the status DUPLICATE may stand for this call's own credit.

        Args:
            placements: The placements of the plays, or their tokens.
            reason: Why the plays are reversed, in 1 to 200 bytes. The feed shows it.
            deadline_s: The time for all attempts of each batch of 1,000 plays.

        Raises:
            RefusedError: The call was refused, for example because the access token lacks the role `reversal`.
        """
        tokens = [token_of(placement) for placement in placements]
        return await REVERSE.call(
            self._nodes, tokens, lambda batch: ReverseRequest(tokens=batch, reason=reason), deadline_s
        )

    async def reverse_by_id(
        self, placement_ids: Iterable[str], reason: str, *, deadline_s: float = OUTCOME_DEADLINE_S
    ) -> list[ReversalResult]:
        """Like `reverse`, for plays that are named by their placement ids.

        The id of a placement from before feature level 5 gets INVALID_TOKEN, because it cannot be verified.
        """
        if isinstance(placement_ids, str):
            raise TypeError("placement_ids must be a collection of ids, but is a single string")
        ids = list(placement_ids)
        return await REVERSE.call(
            self._nodes, ids, lambda batch: ReverseRequest(placement_ids=batch, reason=reason), deadline_s
        )
