"""The calls for a finished slate. Both clients run this code."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import lru_cache

import grpc

from andante.candidates import CANDIDATES_MAX, Candidates
from andante.errors import AndanteError, TransientError, UnsupportedError
from andante.history import History
from andante.hold_out import is_held_out
from andante.names import ADDRESSES_MAX
from andante.nodes import Nodes
from andante.own_slate import own_slate_lists
from andante.ranking import Slate
from andante.requests import check_texts, listed, listeners_past, packed_request
from andante.retry import Deadline, Effect, repeat
from andante.score_calls import CLAIM_DEADLINE_S, SCORE_DEADLINE_S, ScoreCalls
from andante.v1.score_pb2 import BuildSlateRequest, BuildSlateResponse, ClaimResult
from andante.v1.score_pb2_grpc import SlateServiceStub


class SlateCalls(ScoreCalls):
    """Lets a node build the slate."""

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self._build = lru_cache(maxsize=2 * ADDRESSES_MAX)(lambda node: SlateServiceStub(node).BuildSlate)

    async def build_slate(
        self,
        relevances: Mapping[str, float],
        length: int,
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
        request_id: str = "",
        deadline_s: float = CLAIM_DEADLINE_S,
    ) -> Slate:
        """Returns the slate of this length, which a node builds in one call.

        A failed or refused call raises nothing. The result is then the slate without promotion, and its `error` says
        why. While the cluster is down, calls return at once.

        Of more than 500 candidates, only the most relevant 500 can be promoted. A candidate with an invalid id or
        relevance is ranked but never promoted. A relevance above 1,000,000 keeps its track at the top of the slate.

        Pass the listener's `history`, so that any node can apply the frequency caps. `skipped_track_ids` adds to its
        skips. Without a history, pass `promoted_recently` for the cluster's `listener_cap`.

        With a `hold_out_share` above 0, `is_held_out` decides whether the listener is held out, and both groups count
        for `lift`. A held-out listener gets the slate without promotion. Another `hold_out_salt` holds out other
        listeners. The other arguments mean the same as in `offers`.

        Raises:
            ValueError: An option is out of range or contradicts another one, or the client is closed.
        """
        if length < 0:
            raise ValueError(f"length must be at least 0, but is {length}")
        past = listeners_past(history, promoted_recently, skipped_track_ids)
        candidates = Candidates(relevances)
        # A node gets only the best 500 candidates, and a longer slate has all of them without promotion.
        if not candidates.tracks or not 0 < length <= CANDIDATES_MAX:
            return Slate(candidates.best(length))
        try:
            check_texts(listener_id=listener_id, surface=surface, market=market, model=model, request_id=request_id)
            self._outage.check()
            sent = candidates.sendable()
            request = packed_request(
                BuildSlateRequest,
                sent.relevances,
                slate_length=min(length, len(sent.relevances)),
                listener_id=listener_id,
                surface=surface,
                market=market,
                model=model,
                arm=arm,
                organic_depth=organic_depth,
                history=past.promotions,
                promoted_recently=past.promoted_recently,
                skipped_track_ids=[track for track in past.skipped if track in sent.relevances],
                hold_out_share=hold_out_share,
                hold_out=bool(hold_out_share) and is_held_out(listener_id, hold_out_share, hold_out_salt),
                request_id=request_id,
            )
            slate = _slate(await self._build_or_begin_outage(request, deadline_s))
        except AndanteError as error:
            self._log_first_refusal(error)
            return Slate(candidates.best(length), error=error)
        if not sent.replaced:
            return slate
        tracks = [sent.replaced.get(track, track) for track in slate.tracks]
        displaced = [sent.replaced.get(track, track) for track in slate.displaced]
        return replace(slate, tracks=tracks, displaced=displaced)

    async def build_own_slate(
        self,
        relevances: Mapping[str, float],
        tracks: Iterable[str],
        *,
        listener_id: str,
        surface: str,
        market: str,
        pinned: Iterable[str] = (),
        model: str = "",
        arm: int = 0,
        organic_depth: int = 0,
        history: History | None = None,
        promoted_recently: int = 0,
        skipped_track_ids: Iterable[str] = (),
        hold_out_share: float = 0.0,
        hold_out_salt: str = "",
        request_id: str = "",
        deadline_s: float = CLAIM_DEADLINE_S,
    ) -> Slate:
        """Adds promotion to a finished slate. A promoted track replaces the least relevant one, and no other moves.

        If the call fails, the result has your tracks unchanged, and its `error` says why. The other arguments mean the
        same as in `build_slate`.

        Args:
            relevances: The relevances of the slate's tracks and of the further candidates, in any order.
            tracks: Your slate, in the order of play. A track without a valid id or relevance is never displaced.
            pinned: The tracks of the slate that must stay. They count in no listener cost. Other ids are ignored.

        Raises:
            ValueError: An option is out of range or contradicts another one, or the client is closed.
        """
        own = listed("tracks", tracks)
        pins = listed("pinned", pinned)
        past = listeners_past(history, promoted_recently, skipped_track_ids)
        deadline = Deadline(self._nodes, deadline_s)
        if not own:
            return Slate([])
        try:
            check_texts(listener_id=listener_id, surface=surface, market=market, model=model, request_id=request_id)
            self._outage.check()
            sent, sent_pins = own_slate_lists(own, pins, Candidates(relevances))
            request = packed_request(
                BuildSlateRequest,
                sent,
                own_slate=True,
                pinned_track_ids=sent_pins,
                slate_length=len(own),
                listener_id=listener_id,
                surface=surface,
                market=market,
                model=model,
                arm=arm,
                organic_depth=organic_depth,
                history=past.promotions,
                promoted_recently=past.promoted_recently,
                skipped_track_ids=past.skipped.intersection(sent.tracks) if past.skipped else (),
                hold_out_share=hold_out_share,
                hold_out=bool(hold_out_share) and is_held_out(listener_id, hold_out_share, hold_out_salt),
                request_id=request_id,
            )
            reply = await self._build_or_begin_outage(request, deadline_s)
            slate = _slate(reply)
            if not reply.kept_own_slate:
                issued = [*slate.placements.values(), *slate.held_out.values()]
                await self._release(issued, min(deadline.left_s(), SCORE_DEADLINE_S))
                problem = "the node has not kept the order of the slate. Upgrade every node to 0.8.0 or later"
                raise UnsupportedError(grpc.StatusCode.FAILED_PRECONDITION, problem)
        except AndanteError as error:
            self._log_first_refusal(error)
            return Slate(own, error=error)
        # The reply has placeholders for faulty tracks, so only the promoted ones are taken from it.
        for position, track in enumerate(slate.tracks):
            if track in slate.placements:
                own[position] = track
        return replace(slate, tracks=own)

    async def _request_slate(self, request: BuildSlateRequest, deadline_s: float) -> BuildSlateResponse:
        # Only the reply that is played can bill, so a lost one may be requested again.
        reply: BuildSlateResponse = await repeat(
            self._nodes, self._build, request, Effect.IDEMPOTENT, deadline_s, is_urgent=True
        )
        return reply

    async def _build_or_begin_outage(self, request: BuildSlateRequest, deadline_s: float) -> BuildSlateResponse:
        try:
            reply = await self._request_slate(request, deadline_s)
        except TransientError as error:
            self._outage.record_failure(error, request, deadline_s, CLAIM_DEADLINE_S, self._request_slate)
            raise
        self._outage.record_answer()
        self._log_invalid_candidates(reply.invalid_candidates)
        return reply


def _slate(reply: BuildSlateResponse) -> Slate:
    tracks = list(reply.tracks)
    return Slate(
        tracks=[track.track_id for track in tracks],
        placements={track.track_id: track.placement for track in tracks if track.HasField("placement")},
        held_out={placement.track_id: placement for placement in reply.held_out},
        refused={offer.track_id: ClaimResult(status=offer.status) for offer in reply.refused},
        displaced=[track.track_id for track in reply.displaced],
        listener_cost=reply.listener_cost,
    )
