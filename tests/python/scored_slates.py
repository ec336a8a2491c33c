"""What `build_scored_slate` gives the ranking function, what it sends, and what it returns after a failure."""

import time
from collections.abc import Callable
from typing import Any
from unittest import mock

import grpc
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, Refusal

from andante import InvalidRequestError, Scores, Slate, TransientError, UnavailableError, UnsupportedError
from andante.v1.score_pb2 import (
    BuildSlateResponse,
    FinishSlateRequest,
    FinishSlateResponse,
    GetScoresRequest,
    GetScoresResponse,
    Placement,
    SlateTrack,
)

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}
RELEVANCES = {"d": 0.6, "c": 0.8, "b": 0.9, "a": 1.0}
PLACEMENT = Placement(track_id="c", token=b"c")
# With the own slate a and b, the request has the candidates a, b, d and c.
SCORED = GetScoresResponse(scores=[0, 0, 0, 0.5], seed=7)


def best_two(scores: Scores) -> list[str]:
    return sorted(RELEVANCES, key=lambda track: -RELEVANCES[track] * (1 + scores.of(track)))[:2]


def in_turn(*slates: list[Any]) -> Callable[[Scores], list[Any]]:
    return mock.Mock(side_effect=slates)


def accept(request: FinishSlateRequest, context: grpc.ServicerContext) -> FinishSlateResponse:
    reply = FinishSlateResponse()
    for position in request.proposal:
        track = reply.slate.tracks.add(track_id=request.slate.track_ids[position], candidate=position)
        if track.track_id == "c":
            track.MergeFrom(SlateTrack(placement=PLACEMENT, owner="north", opt_in=True))
    return reply


class ScoredSlates(Blocking):
    def test_both_calls_have_the_request_of_an_own_slate_and_are_repeated(self) -> None:
        client, requests = self.serve(BuildSlateResponse(kept_own_slate=True), LOST, SCORED, LOST, accept)
        options = {"pinned": ["a"], "skipped_track_ids": ["d"], "hold_out_share": 0.6, **WHO}
        client.build_own_slate(RELEVANCES, ["a", "b"], **options)
        slate = client.build_scored_slate(RELEVANCES, best_two, **options)
        self.assertEqual(slate, Slate(["c", "a"], {"c": PLACEMENT}))
        self.assertEqual((slate.owners, slate.opt_ins), ({"c": "north"}, {"c"}))
        finish = FinishSlateRequest(slate=requests[0], proposal=[3, 0], seed=7)
        self.assertEqual(requests[1:], [GetScoresRequest(slate=requests[0])] * 2 + [finish] * 2)

    def test_only_pinned_and_marked_tracks_of_the_own_slate_are_protected(self) -> None:
        client, _ = self.serve(GetScoresResponse(scores=[0, 0, 0, 0.5], protected_candidates=[1, 3]), accept)
        rank = mock.Mock(return_value=["a", "b", "d"])
        client.build_scored_slate(RELEVANCES, rank, pinned=["a", "c"], **WHO)
        empty, scores = (call.args[0] for call in rank.call_args_list)
        self.assertEqual([(empty.of(track), empty.protects(track)) for track in "ac"], [(0, False)] * 2)
        self.assertEqual([scores.of(track) for track in "abcdx"], [0, 0, 0.5, 0, 0])
        self.assertEqual([track for track in "abcdx" if scores.protects(track)], ["a", "b"])

    def test_without_a_score_the_function_runs_once_and_the_slate_is_still_finished(self) -> None:
        client, requests = self.serve(GetScoresResponse(scores=[0] * 4), accept)
        self.assertEqual(client.build_scored_slate(RELEVANCES, in_turn(["b", "a"]), **WHO), Slate(["b", "a"]))
        self.assertEqual(requests[1].proposal, [0, 1])
        self.assertEqual(client.build_scored_slate(RELEVANCES, in_turn([]), **WHO), Slate([]))
        self.assertEqual(len(requests), 2)

    def test_faulty_tracks_of_the_own_slate_may_move_and_come_back(self) -> None:
        client, requests = self.serve(GetScoresResponse(scores=[0] * 6 + [0.5]), accept)
        proposal = ["a", "c", "a", "jingle", 7]
        slate = client.build_scored_slate(RELEVANCES, in_turn(["jingle", 7, "a", "a", "b"], proposal), **WHO)
        self.assertEqual((slate, requests[1].proposal), (Slate(proposal, {"c": PLACEMENT}), [2, 6, 3, 0, 1]))

    def test_an_invalid_proposal_gives_the_own_slate(self) -> None:
        many = RELEVANCES | {f"t{number}": number for number in range(600)}
        for proposal, problem in [
            (["a"], "has 1 tracks, but the own slate has 2"),
            (["t599", "t599"], "repeats the track 't599'"),
            (["a", "x"], "'x', which is not among the candidates"),
            (["a", "t0"], "'t0', which is not among the candidates"),
        ]:
            client, requests = self.serve(SCORED)
            rank = in_turn(["a", "b"], proposal)
            with self.subTest(problem=problem), self.assertLogs("andante", "WARNING"):
                slate = client.build_scored_slate(many, rank, **WHO)
                self.assertEqual((slate.tracks, type(slate.error), len(requests)), (["a", "b"], InvalidRequestError, 1))
                self.assertIn(problem, str(slate.error))

    def test_an_older_node_or_cluster_gives_the_own_slate(self) -> None:
        too_low = Refusal(grpc.StatusCode.FAILED_PRECONDITION, "UNSUPPORTED")
        for answers in [[grpc.StatusCode.UNIMPLEMENTED], [too_low], [SCORED, too_low]]:
            client, requests = self.serve(*answers)
            with self.assertLogs("andante", "WARNING"):
                slate = client.build_scored_slate(RELEVANCES, best_two, **WHO)
            self.assertEqual((slate.tracks, type(slate.error)), (["a", "b"], UnsupportedError))
            self.assertEqual(len(requests), len(answers))

    def test_an_exception_of_the_function_propagates(self) -> None:
        client, _ = self.serve(SCORED)
        own_error = UnavailableError(LOST, "the function's own call has failed")
        for runs in [[own_error], [["a", "b"], own_error]]:
            with self.assertRaises(UnavailableError):
                client.build_scored_slate(RELEVANCES, mock.Mock(side_effect=runs), **WHO)

    def test_the_deadline_covers_both_calls_but_not_the_function(self) -> None:
        skipped_s = []
        timeouts_s = []

        def rank(scores: Scores) -> list[str]:
            skipped_s.append(5_000)
            return best_two(scores)

        def score(request: Any, context: grpc.ServicerContext) -> Any:
            skipped_s.append(600)
            return SCORED

        def finish(request: Any, context: grpc.ServicerContext) -> Any:
            timeouts_s.append(context.time_remaining())
            return accept(request, context)

        self.set_constant("andante.retry.time", mock.Mock(monotonic=lambda: time.monotonic() + sum(skipped_s)))
        client, _ = self.serve(score, finish)
        self.assertIsNone(client.build_scored_slate(RELEVANCES, rank, **WHO | {"deadline_s": 1_000}).error)
        self.assertAlmostEqual(timeouts_s[0], 1_000 - 600, delta=DEADLINE_S)

    def test_a_failure_of_either_call_begins_an_outage(self) -> None:
        self.set_constant("andante.retry.LAST_SHARE", 1)
        for answers in [[LOST], [SCORED, LOST]]:
            client, requests = self.serve(*answers)
            for request_id in ["first", "second"]:
                slate = client.build_scored_slate(RELEVANCES, best_two, request_id=request_id, **WHO)
                self.assertEqual(slate.tracks, ["a", "b"])
                self.assertIsInstance(slate.error, TransientError)
            sent = [request.slate.request_id for request in requests if hasattr(request, "slate")]
            self.assertEqual(sent, ["first"] * len(answers))


class AsyncScoredSlates(Asyncio, ScoredSlates):
    pass
