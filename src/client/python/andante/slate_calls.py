"""The calls for a finished slate. Both clients run this code."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Any

import grpc

from andante.affinity import Affinity
from andante.candidates import CANDIDATES_MAX, Candidates
from andante.errors import AndanteError, RefusedError, TransientError, UnsupportedError
from andante.names import ADDRESSES_MAX
from andante.nodes import Nodes
from andante.outage import Outage
from andante.outcome_calls import OutcomeCalls
from andante.outcomes import not_used
from andante.own_slate import own_slate_request, proposal_positions, read_scores
from andante.requests import Lists, Options, SlateOptions, listed
from andante.retry import Deadline, Effect, repeat
from andante.slate import Scores, Slate
from andante.v1.score_pb2 import BuildSlateRequest, BuildSlateResponse, FinishSlateRequest, GetScoresRequest
from andante.v1.score_pb2_grpc import SlateServiceStub

if TYPE_CHECKING:
    from typing_extensions import Unpack

# A node may have to wait for a campaign's first allowance.
SLATE_DEADLINE_S = 1.0
# A listener waits while the client releases the placements of a reply that it cannot play.
RELEASE_DEADLINE_S = 0.25

Request = BuildSlateRequest | GetScoresRequest | FinishSlateRequest
# Only the reply that is played can bill, so every one of these methods may be repeated.
METHODS = {
    BuildSlateRequest: ("BuildSlate", Effect.IDEMPOTENT),
    GetScoresRequest: ("GetScores", Effect.NONE),
    FinishSlateRequest: ("FinishSlate", Effect.IDEMPOTENT),
}


class SlateCalls(OutcomeCalls):
    """Lets a node build the slate."""

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        # Creating a stub for each call would take a noticeable share of its time.
        self._stub = lru_cache(maxsize=2 * ADDRESSES_MAX)(SlateServiceStub)
        self._outage = Outage(nodes, self._repeat)
        self._logged_refusals: set[grpc.StatusCode] = set()
        self._has_logged_invalid_candidates = False

    async def build_slate(
        self,
        relevances: Mapping[str, float],
        length: int,
        *,
        deadline_s: float = SLATE_DEADLINE_S,
        **options: Unpack[SlateOptions],
    ) -> Slate:
        """Returns the slate of this length, which a node builds in one call.

        A failed or refused call raises nothing. The result is then the slate without promotion, and its `error` says
        why. While the cluster is down, calls return at once.

        Of more than 500 candidates, only the most relevant 500 can be promoted. A candidate with an invalid id or
        relevance is ranked but never promoted. A relevance above 1,000,000 keeps its track at the top of the slate.

        Args:
            relevances: The relevance of each candidate, by track id.
            length: The number of tracks that you will play or show.
            deadline_s: The time for all attempts together.

        Keyword Args:
            listener_id: Required. A stable, pseudonymous id of the listener.
            surface: Required. Where the tracks will appear, such as `radio`.
            market: Required. The listener's country, such as `SE`.
            model: The name of the model that computed the relevances.
            arm: The listener's group in your experiment, from 0 to 65,535.
            organic_depth: This number of the most relevant candidates is not promoted.
            history: The listener's promotions and skips, with which any node can apply the frequency caps.
            promoted_recently: Without a history, the listener's recent promotions, for the cluster's `listener_cap`.
            skipped_track_ids: Tracks that the listener has skipped, besides those of the history. None is promoted.
            hold_out_share: The share of listeners who get no promotion, as `is_held_out` selects them. If it is above
                0, both groups count for `lift`.
            hold_out_salt: Another salt holds out other listeners.
            request_id: An id for tracing.

        Raises:
            ValueError: An option is out of range or contradicts another one, or the client is closed.
        """
        if length < 0:
            raise ValueError(f"length must be at least 0, but is {length}")
        checked = Options(**options)
        candidates = Candidates(relevances)
        # A node gets only the best 500 candidates, and a longer slate has all of them without promotion.
        if not candidates.tracks or not 0 < length <= CANDIDATES_MAX:
            return Slate(candidates.best(length))
        sent = candidates.sendable()
        lists = Lists(list(sent.relevances), list(sent.relevances.values()))
        try:
            request = checked.request(lists, min(length, len(lists.tracks)))
            reply = await self._call_unless_down(request, Affinity(request.listener_id), deadline_s)
        except AndanteError as error:
            return self._without_promotion(candidates.best(length), error)
        return self._read(reply, sent.replaced)

    async def build_own_slate(
        self,
        relevances: Mapping[str, float],
        tracks: Iterable[str],
        *,
        pinned: Iterable[str] = (),
        deadline_s: float = SLATE_DEADLINE_S,
        **options: Unpack[SlateOptions],
    ) -> Slate:
        """Adds promotion to a finished slate. A promoted track replaces the least relevant one, and no other moves.

        If the call fails, the result has your tracks unchanged, and its `error` says why. The other arguments and the
        exceptions are those of `build_slate`.

        Args:
            relevances: The relevances of the slate's tracks and of the further candidates, in any order.
            tracks: Your slate, in the order of play. A track without a valid id or relevance is never displaced.
            pinned: The tracks of the slate that must stay. They count in no listener cost. Other ids are ignored.
        """
        own = listed("tracks", tracks)
        pins = listed("pinned", pinned)
        checked = Options(**options)
        deadline = Deadline(self._nodes, deadline_s)
        if not own:
            return Slate([])
        try:
            request = own_slate_request(own, pins, Candidates(relevances), checked)
            reply = await self._call_unless_down(request, Affinity(request.listener_id), deadline_s)
            slate = self._read(reply, {})
            if not reply.kept_own_slate:
                await self._release(slate, min(deadline.left_s(), RELEASE_DEADLINE_S))
                problem = "the node has not kept the order of the slate. Upgrade every node to 0.8.0 or later"
                raise UnsupportedError(grpc.StatusCode.FAILED_PRECONDITION, problem)
        except AndanteError as error:
            return self._without_promotion(own, error)
        # The reply has placeholders for faulty tracks, so only the promoted ones are taken from it.
        for position, track in enumerate(slate.tracks):
            if track in slate.placements:
                own[position] = track
        return replace(slate, tracks=own)

    async def build_scored_slate(
        self,
        relevances: Mapping[str, float],
        rank: Callable[[Scores], Iterable[str]],
        *,
        pinned: Iterable[str] = (),
        deadline_s: float = SLATE_DEADLINE_S,
        **options: Unpack[SlateOptions],
    ) -> Slate:
        """Lets your own model build the slate with promotion scores. Only the tracks that the scores add can bill.

        `rank` first gets empty scores and returns your own slate. If a candidate has a score, it runs again and returns
        the proposal, which must be as long and may add only candidates. If a call fails or the proposal is invalid, the
        result is your own slate, and its `error` says why. The other arguments are those of `build_own_slate`.

        Args:
            relevances: Your model's final relevances, without the scores.
            rank: Returns the tracks to play. Both runs must make the same random choices. Its exceptions propagate.
            deadline_s: The time for both calls together. The time in `rank` does not count.
        """
        pins = listed("pinned", pinned)
        checked = Options(**options)
        own = listed("the result of rank", rank(Scores()))
        if not own:
            return Slate([])
        deadline = Deadline(self._nodes, deadline_s)
        try:
            request = own_slate_request(own, pins, Candidates(relevances), checked)
            affinity = Affinity(request.listener_id)
            scored = await self._call_unless_down(GetScoresRequest(slate=request), affinity, deadline_s)
        except AndanteError as error:
            return self._without_promotion(own, error)
        left_s = deadline.left_s()

        proposal = own
        if any(score > 0 for score in scored.scores):
            proposal = listed("the result of rank", rank(read_scores(own, request, scored)))
        try:
            positions = proposal_positions(own, request, proposal)
            # Even without a score, only this call tells the campaigns about their traffic.
            finish = FinishSlateRequest(slate=request, proposal=positions, seed=scored.seed)
            finished = await self._call_unless_down(finish, affinity, left_s)
        except AndanteError as error:
            return self._without_promotion(own, error)
        return self._read(finished.slate, dict(zip(request.track_ids, own, strict=False)))

    async def _call_unless_down(self, request: Request, affinity: Affinity, deadline_s: float) -> Any:
        """Makes a call unless the cluster is down, and notes whether it was answered."""
        self._outage.check()
        try:
            reply = await self._repeat(request, affinity, deadline_s)
        except TransientError as error:
            slate = request if isinstance(request, BuildSlateRequest) else request.slate
            self._outage.record_failure(error, slate, deadline_s, SLATE_DEADLINE_S)
            raise
        self._outage.record_answer()
        return reply

    async def _repeat(self, request: Request, affinity: Affinity, deadline_s: float) -> Any:
        name, effect = METHODS[type(request)]
        return await repeat(
            self._nodes, lambda node: getattr(self._stub(node), name), request, effect, deadline_s, affinity=affinity
        )

    async def _release(self, slate: Slate, deadline_s: float) -> None:
        placements = [*slate.placements.values(), *slate.held_out.values()]
        # The access token may lack the role for reports. The money of these placements then returns when they expire.
        with suppress(RefusedError):
            await self.report([not_used(placement) for placement in placements], deadline_s)

    def _without_promotion(self, tracks: list[str], error: AndanteError) -> Slate:
        """Logs the first refusal of each kind, so that even a ranker that ignores `Slate.error` notices it."""
        if isinstance(error, RefusedError) and error.code() not in self._logged_refusals:
            self._logged_refusals.add(error.code())
            logging.getLogger("andante").warning("a slate has no promotion, because its request was refused: %s", error)
        return Slate(tracks, error=error)

    def _read(self, reply: BuildSlateResponse, replaced: Mapping[str, str]) -> Slate:
        """Returns the slate of a reply. `replaced` has the ranker's own id for each placeholder."""
        # The call has succeeded, so only the log can tell the ranker about its invalid candidates.
        if reply.invalid_candidates and not self._has_logged_invalid_candidates:
            self._has_logged_invalid_candidates = True
            logging.getLogger("andante").warning(
                "%d candidates cannot be promoted, because their relevances are negative or not a number. "
                "This is logged only once",
                reply.invalid_candidates,
            )
        tracks = list(reply.tracks)
        promoted = [track for track in tracks if track.HasField("placement")]
        return Slate(
            tracks=[replaced.get(track.track_id, track.track_id) for track in tracks],
            placements={track.track_id: track.placement for track in promoted},
            held_out={placement.track_id: placement for placement in reply.held_out},
            refused={refusal.track_id: refusal for refusal in reply.refused},
            displaced=[replaced.get(track.track_id, track.track_id) for track in reply.displaced],
            listener_cost=reply.listener_cost,
            owners={track.track_id: track.owner for track in promoted},
            opt_ins={track.track_id for track in promoted if track.opt_in},
        )
