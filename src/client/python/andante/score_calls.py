"""The calls about placements: score, claim, report and reverse. Both clients run this code."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

from andante.errors import RefusedError, TransientError, UnknownFateError
from andante.hold_out import is_held_out
from andante.itemized import REPORT, REVERSE
from andante.nodes import Nodes
from andante.outcomes import not_used, token_of
from andante.ranking import Choose, Ranking, Slate
from andante.retry import Deadline, Effect, final, repeat
from andante.units import duration_to_ms
from andante.v1.outcome_pb2 import OutcomeEvent, OutcomeResult, ReportRequest, ReversalResult, ReverseRequest
from andante.v1.score_pb2 import ClaimRequest, ClaimResult, Offer, Placement, ScoreRequest, ScoreResponse
from andante.v1.score_pb2_grpc import ScoreServiceStub

SCORE_DEADLINE_S = 0.25
# A claim may have to wait for a campaign's first allowance.
CLAIM_DEADLINE_S = 1.0
OUTCOME_DEADLINE_S = 5.0
ARM_MAX = 65_535


class ScoreCalls:
    """Scores candidates, claims offers, reports outcomes and reverses plays."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def promote(
        self,
        relevances: Mapping[str, float],
        choose: Choose,
        *,
        listener_id: str,
        surface: str,
        market: str,
        model: str = "",
        arm: int = 0,
        hold_out_share: float = 0.0,
        hold_out_salt: str = "",
        hold_out: bool = False,
        measures_lift: bool = False,
        only_moved: bool = True,
        request_id: str = "",
        score_deadline_s: float = SCORE_DEADLINE_S,
        claim_deadline_s: float = CLAIM_DEADLINE_S,
    ) -> Slate:
        """Requests offers, builds the slate and claims the offers that it uses.

        At most the cluster's promoted share of the slate is promoted.

        With a `hold_out_share` above 0, `is_held_out` decides whether the listener is held out, and the claims of both
        groups count for `lift`. A held-out listener gets the slate without promotion, and the offers that it would have
        used are claimed as hold-outs. If you assign the groups yourself, pass `hold_out` and `measures_lift` instead.

        If no node answers in time, the result is the slate without promotion, and its `error` says why. The other
        arguments mean the same as in `offers`, `claim` and `Ranking`.

        Raises:
            RefusedError: The request is invalid, or the access token lacks a role.
        """
        if hold_out_share:
            if hold_out:
                raise ValueError("give either hold_out_share or hold_out, because the share decides who is held out")
            hold_out, measures_lift = is_held_out(listener_id, hold_out_share, hold_out_salt), True
        ranking = Ranking(relevances, [], choose)
        if not relevances:
            return ranking.slate()
        try:
            reply = await self.offers(
                relevances,
                listener_id=listener_id,
                surface=surface,
                market=market,
                model=model,
                arm=arm,
                request_id=request_id,
                deadline_s=score_deadline_s,
            )
            ranking = Ranking(relevances, reply.offers, choose, only_moved=only_moved)
            wanted = ranking.to_claim()
            slate_size = len(ranking.slate().tracks) if wanted else 0
            results = await self.claim(
                wanted,
                slate_size=slate_size,
                hold_out=hold_out,
                measures_lift=measures_lift,
                request_id=request_id,
                deadline_s=claim_deadline_s,
            )
        except TransientError as error:
            return replace(ranking.slate(), error=error)
        ranking.record(wanted, results)
        slate = ranking.slate()
        # The access token may lack the role for reports. The money of these placements then returns when they expire.
        with suppress(RefusedError):
            await self.report([not_used(placement) for placement in slate.unused], score_deadline_s)
        return slate

    async def offers(
        self,
        relevances: Mapping[str, float],
        *,
        listener_id: str,
        surface: str,
        market: str,
        model: str = "",
        arm: int = 0,
        explain: bool = False,
        request_id: str = "",
        deadline_s: float = SCORE_DEADLINE_S,
    ) -> ScoreResponse:
        """Returns a reply whose `offers` say which candidates the campaigns want to lift. It reserves nothing.

        Args:
            relevances: The relevance of 1 to 500 candidates, by track id.
            listener_id: A stable, pseudonymous id of the listener.
            surface: Where the tracks will appear, such as `radio`.
            market: The listener's country, such as `SE`.
            model: The name of the model that computed the relevances.
            arm: The listener's group in your experiment, from 0 to 65,535.
            explain: Fills the reply's `decisions`, which say why each campaign made an offer or did not.
            request_id: An id for tracing.
            deadline_s: The time for all attempts together.

        Raises:
            UnavailableError: No node replied within the deadline.
            RefusedError: The request was refused.
        """
        if not 0 <= arm <= ARM_MAX:
            raise ValueError(f"arm must be from 0 to {ARM_MAX}, but is {arm}")
        request = ScoreRequest(
            request_id=request_id,
            listener_id=listener_id,
            surface=surface,
            market=market,
            model=model,
            arm=arm,
            explain=explain,
            offers=True,
            track_ids=list(relevances),
            relevances=list(relevances.values()),
        )
        return await self.score(request, deadline_s)

    async def claim(
        self,
        offers: Iterable[Offer | bytes],
        *,
        slate_size: int = 0,
        hold_out: bool = False,
        measures_lift: bool = False,
        hold: timedelta = timedelta(0),
        request_id: str = "",
        deadline_s: float = CLAIM_DEADLINE_S,
    ) -> list[ClaimResult]:
        """Exchanges up to 500 offers, or their quotes, for placements. Returns one result for each, in order.

        Every claim issues new tokens, so the client retries only if it is certain that no node has worked on the call.

        Args:
            offers: The offers to claim. If there are none, no call is made.
            slate_size: The number of tracks in the slate. The call then places at most the cluster's promoted share of
                them, and earlier offers go first. Zero sets no limit.
            hold_out: Claims for a hold-out group. The placements never bill, and you must not lift their tracks.
            measures_lift: Says that this listener could have been held out, so that the placements count for `lift`.
            hold: An earlier expiry for the tokens. Zero means each campaign's own hold time.
            request_id: An id for tracing.
            deadline_s: The time for all attempts together, including the wait for a campaign's first allowance.

        Raises:
            TransientError: No node replied within the deadline. Rank without the lifts.
            RefusedError: The request was refused.
        """
        quotes = [offer.quote if isinstance(offer, Offer) else offer for offer in offers]
        hold_ms = duration_to_ms("hold", hold)
        if not quotes:
            return []
        request = ClaimRequest(
            quotes=quotes,
            slate_size=slate_size,
            hold_out=hold_out,
            measures_lift=measures_lift,
            hold_ms=hold_ms,
            request_id=request_id,
        )
        reply = await repeat(self._nodes, lambda n: ScoreServiceStub(n).Claim, request, Effect.EACH_TIME, deadline_s)
        return list(reply.results)

    async def score(self, request: ScoreRequest, deadline_s: float = SCORE_DEADLINE_S) -> ScoreResponse:
        """Sends a request that you have built yourself: with offers, with slots, or as a preview.

        If the reply to a request with slots is lost, the node may already have handed out tokens. The client then
        retries without slots. The result has no placements and all its scores are 0, because nobody pays for a lift.

        Raises:
            TransientError: No node replied within the deadline.
            RefusedError: The request was refused.
        """
        deadline = Deadline(self._nodes, deadline_s)
        placements_lost = False
        while True:
            timeout_s = deadline.share_s() if request.offers else deadline.left_s()
            try:
                reply: ScoreResponse = await self._nodes.attempt(
                    lambda node: ScoreServiceStub(node).Score, request, timeout_s
                )
            except TransientError as error:
                if request.slots and not request.offers and isinstance(error, UnknownFateError):
                    placements_lost, request = True, _without_slots(request)
                if not await deadline.pause(error.retry_after_s):
                    raise final(error, placements_lost) from None
            else:
                return _without_lifts(request, reply) if placements_lost else reply

    async def report(
        self, events: Sequence[OutcomeEvent], deadline_s: float = OUTCOME_DEADLINE_S
    ) -> list[OutcomeResult]:
        """Reports events and returns one result for each, in order.

        The client retries until every event has a final status or the deadline has passed. Each batch of 1,000 events
        has its own deadline. Report an event again later if its status is UNAVAILABLE (it was not counted) or UNKNOWN
        (it may have been counted). That is safe, because an event counts only once for each token and kind.

        A result has `retried` set if an earlier attempt of this call may have counted the event. It has `late` set if
        the event came in its campaign's late window.

        Raises:
            RefusedError: The report was refused, for example because the access token lacks a role.
        """
        return await REPORT.call(self._nodes, events, lambda batch: ReportRequest(events=batch), deadline_s)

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


def _without_slots(request: ScoreRequest) -> ScoreRequest:
    preview = ScoreRequest()
    preview.CopyFrom(request)
    preview.slots = 0
    return preview


def _without_lifts(request: ScoreRequest, preview: ScoreResponse) -> ScoreResponse:
    """Returns the reply that a node gives if no campaign promotes any candidate."""
    reply = ScoreResponse(coverage=preview.coverage)
    for candidate in request.candidates:
        reply.scores.add(track_id=candidate.track_id)
    return reply
