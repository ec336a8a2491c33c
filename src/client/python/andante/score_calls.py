"""The calls about placements: score, claim, report and reverse. Both clients run this code."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import lru_cache

import grpc

from andante.candidates import CANDIDATES_MAX, Candidates, clamped
from andante.errors import AndanteError, RefusedError, TransientError
from andante.history import History
from andante.hold_out import is_held_out
from andante.itemized import REPORT, REVERSE
from andante.names import ADDRESSES_MAX
from andante.nodes import Nodes
from andante.outage import Outage
from andante.outcomes import not_used, token_of
from andante.ranking import Choose, Ranking, Slate
from andante.requests import check_texts, listeners_past, packed_request
from andante.retry import Effect, repeat
from andante.units import duration_to_ms
from andante.usage import Usages
from andante.v1.outcome_pb2 import OutcomeEvent, OutcomeResult, ReportRequest, ReversalResult, ReverseRequest
from andante.v1.score_pb2 import ClaimRequest, ClaimResult, Offer, Placement, ScoreRequest, ScoreResponse
from andante.v1.score_pb2_grpc import ScoreServiceStub

SCORE_DEADLINE_S = 0.25
# A claim may have to wait for a campaign's first allowance.
CLAIM_DEADLINE_S = 1.0
OUTCOME_DEADLINE_S = 5.0


class ScoreCalls:
    """Scores candidates, claims offers, reports outcomes and reverses plays."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        # Creating a stub for each call would take a twentieth of the time of `promote`.
        self._stub = lru_cache(maxsize=2 * ADDRESSES_MAX)(ScoreServiceStub)
        self._outage = Outage(nodes, self.score)
        self._usages = Usages()
        self._logged_refusals: set[grpc.StatusCode] = set()
        self._has_logged_invalid_candidates = False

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
        organic_depth: int = 0,
        history: History | None = None,
        promoted_recently: int = 0,
        skipped_track_ids: Iterable[str] = (),
        hold_out_share: float = 0.0,
        hold_out_salt: str = "",
        hold_out: bool = False,
        measures_lift: bool = False,
        request_id: str = "",
        score_deadline_s: float = SCORE_DEADLINE_S,
        claim_deadline_s: float = CLAIM_DEADLINE_S,
    ) -> Slate:
        """Requests offers, builds the slate with a rule of your own, and claims the offers that it uses.

        A failed or refused call raises nothing. The result is then the slate without promotion, and its `error` says
        why. While the cluster is down, calls return at once.

        `choose` gets a dict from track to boosted relevance, ordered from best to worst, and returns the tracks to
        play. It runs several times for one slate, so it must be deterministic. A track can be promoted only if it is
        less relevant than every track that the function selects without promotion.

        If you assign the hold-out groups yourself, pass `hold_out` and `measures_lift` instead of `hold_out_share`. The
        other arguments mean the same as in `build_slate`.

        Raises:
            ValueError: An option is out of range or contradicts another one, or the client is closed.
            TypeError: `choose` is not a function.
        """
        if hold_out_share and hold_out:
            raise ValueError("give either hold_out_share or hold_out, because the share decides who is held out")
        past = listeners_past(history, promoted_recently, skipped_track_ids)
        skipped = past.skipped
        candidates = Candidates(relevances)
        relevances = candidates.relevances
        plain = Ranking(relevances, [], choose).slate()
        try:
            check_texts(listener_id=listener_id, surface=surface, market=market, model=model, request_id=request_id)
            if hold_out_share:
                hold_out, measures_lift = is_held_out(listener_id, hold_out_share, hold_out_salt), True
            if not relevances or not plain.tracks:
                return plain
            self._outage.check()
            sent = candidates.sendable().relevances
            request = packed_request(
                ScoreRequest,
                sent,
                offers=True,
                listener_id=listener_id,
                surface=surface,
                market=market,
                model=model,
                arm=arm,
                slate_length=min(len(plain.tracks), len(sent)),
                cutoff=_cutoff(relevances, plain.tracks),
                organic_depth=min(organic_depth, CANDIDATES_MAX),
                promoted_recently=past.promoted_recently,
                history=past.promotions,
                skipped_track_ids=[track for track in sent if track in skipped] if skipped else [],
                request_id=request_id,
            )
            if (usage := self._usages.take(surface, model)).offers:
                request.earlier_usage.CopyFrom(usage)
            reply = await self._score_or_begin_outage(request, score_deadline_s)
            # A placeholder is no candidate of the ranker.
            offers = [offer for offer in reply.offers if offer.track_id in relevances]
            if not offers:
                return plain
            ranking = Ranking(relevances, offers, choose)
            wanted = ranking.to_claim()
            results = await self.claim(
                wanted,
                slate_size=len(plain.tracks),
                history=history,
                promoted_recently=promoted_recently,
                hold_out=hold_out,
                measures_lift=measures_lift,
                hold_out_share=hold_out_share,
                request_id=request_id,
                deadline_s=claim_deadline_s,
            )
        except AndanteError as error:
            self._log_first_refusal(error)
            return replace(plain, error=error)
        ranking.record(wanted, results)
        slate = ranking.slate()
        # The limit on listener cost is meant for the listeners who get promotion.
        if not hold_out:
            self._usages.add(surface, model, reply, slate)
        await self._release(slate.unused, score_deadline_s)
        return slate

    async def _release(self, placements: Sequence[Placement], deadline_s: float) -> None:
        # The access token may lack the role for reports. The money of these placements then returns when they expire.
        if placements:
            with suppress(RefusedError):
                await self.report([not_used(placement) for placement in placements], deadline_s)

    async def _score_or_begin_outage(self, request: ScoreRequest, deadline_s: float) -> ScoreResponse:
        try:
            reply = await self.score(request, deadline_s)
        except TransientError as error:
            self._outage.record_failure(error, request, deadline_s, SCORE_DEADLINE_S)
            raise
        self._outage.record_answer()
        return reply

    def _log_first_refusal(self, error: AndanteError) -> None:
        """Keeps a wrong setting from going unnoticed in a ranker that ignores `Slate.error`."""
        if isinstance(error, RefusedError) and error.code() not in self._logged_refusals:
            self._logged_refusals.add(error.code())
            logging.getLogger("andante").warning("a slate has no promotion, because its request was refused: %s", error)

    def _log_invalid_candidates(self, count: int) -> None:
        """Logs the first reply that has invalid candidates, because the call itself succeeds."""
        if count and not self._has_logged_invalid_candidates:
            self._has_logged_invalid_candidates = True
            logging.getLogger("andante").warning(
                "%d candidates cannot be promoted, because their relevances are negative or not a number. "
                "This is logged only once",
                count,
            )

    async def offers(
        self,
        relevances: Mapping[str, float],
        *,
        listener_id: str,
        surface: str,
        market: str,
        slate_length: int,
        cutoff: float = 0.0,
        organic_depth: int = 0,
        history: History | None = None,
        promoted_recently: int = 0,
        skipped_track_ids: Iterable[str] = (),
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
            slate_length: The number of tracks that you will play or show. Paid offers are then made only for tracks
                that they move into the slate, and the slate's tracks of running campaigns get protecting offers.
            cutoff: If you have rules of your own, the lowest relevance in the slate that they build without promotion.
            organic_depth: This number of the most relevant candidates gets no paid offer.
            history: The listener's promotions and skips, as in `build_slate`. Pass it to `claim` too.
            promoted_recently: The listener's recent promoted tracks and hold-outs, for the cluster's `listener_cap`.
            skipped_track_ids: Up to 500 tracks that the listener has skipped. They are not promoted.
            model: The name of the model that computed the relevances.
            arm: The listener's group in your experiment, from 0 to 65,535.
            explain: Fills the reply's `decisions`, which say why each campaign made an offer or did not.
            request_id: An id for tracing.
            deadline_s: The time for all attempts together.

        Raises:
            UnavailableError: No node replied within the deadline.
            RefusedError: The request was refused.
        """
        promotions = None
        if history is not None:
            promoted_recently, skipped, promotions = listeners_past(history, promoted_recently, skipped_track_ids)
            skipped_track_ids = [track for track in relevances if track in skipped]
        request = packed_request(
            ScoreRequest,
            relevances,
            history=promotions,
            offers=True,
            listener_id=listener_id,
            surface=surface,
            market=market,
            slate_length=slate_length,
            cutoff=cutoff,
            organic_depth=organic_depth,
            promoted_recently=promoted_recently,
            skipped_track_ids=skipped_track_ids,
            model=model,
            arm=arm,
            explain=explain,
            request_id=request_id,
        )
        return await self.score(request, deadline_s)

    async def claim(
        self,
        offers: Iterable[Offer | bytes],
        *,
        slate_size: int = 0,
        history: History | None = None,
        promoted_recently: int = 0,
        hold_out: bool = False,
        measures_lift: bool = False,
        hold_out_share: float = 0.0,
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
            history: The history that `offers` got. It replaces `promoted_recently`.
            promoted_recently: The listener's recent promoted tracks and hold-outs, for the cluster's `listener_cap`.
            hold_out: Claims for a hold-out group. The placements never bill, and you must not lift their tracks.
            measures_lift: Says that this listener could have been held out, so that the placements count for `lift`.
            hold_out_share: The share of listeners that you hold out. Give it for both groups. Zero states no share.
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
        past = listeners_past(history, promoted_recently, ())
        request = ClaimRequest(
            quotes=quotes,
            slate_size=slate_size,
            history=past.promotions,
            promoted_recently=past.promoted_recently,
            hold_out=hold_out,
            measures_lift=measures_lift,
            hold_out_share=hold_out_share,
            hold_ms=hold_ms,
            request_id=request_id,
        )
        reply = await repeat(self._nodes, lambda n: self._stub(n).Claim, request, Effect.EACH_TIME, deadline_s)
        return list(reply.results)

    async def score(self, request: ScoreRequest, deadline_s: float = SCORE_DEADLINE_S) -> ScoreResponse:
        """Sends a request for offers that you have built yourself. It needs `offers` and a `slate_length`.

        Raises:
            UnavailableError: No node replied within the deadline.
            RefusedError: The request was refused.
        """
        reply: ScoreResponse = await repeat(
            self._nodes, lambda node: self._stub(node).Score, request, Effect.NONE, deadline_s, is_urgent=True
        )
        self._log_invalid_candidates(reply.invalid_candidates)
        return reply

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


def _cutoff(relevances: Mapping[str, float], tracks: Iterable[str]) -> float:
    """Returns the lowest relevance of these tracks that is above 0, or else 0. A rule may add tracks of its own."""
    return min(filter(None, (clamped(relevances.get(track, 0.0)) for track in tracks)), default=0.0)
