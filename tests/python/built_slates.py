"""What `build_slate` sends, repeats and falls back to."""

import threading

import grpc
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, give

from andante import Slate, TransientError
from andante.v1.score_pb2 import BuildSlateRequest, BuildSlateResponse, Placement, ScoreRequest, ScoreResponse

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}
RELEVANCES = {"c": 0.8, "a": 1.0, "b": 0.9}
PLACEMENT = Placement(track_id="c", token=b"token")
BUILT = BuildSlateResponse(
    tracks=[{"track_id": "a"}, {"track_id": "c", "placement": PLACEMENT}],
    displaced=[{"track_id": "b"}],
    listener_cost=0.05,
)


class BuiltSlates(Blocking):
    def test_a_lost_reply_is_requested_again(self):
        client, requests = self.serve(LOST, BUILT)
        slate = client.build_slate(RELEVANCES, 2, skipped_track_ids=["b", "other"], hold_out_share=0.6, **WHO)
        self.assertEqual(slate, Slate(["a", "c"], {"c": PLACEMENT}))
        self.assertEqual((slate.displaced, slate.listener_cost), (["b"], 0.05))
        sent = [(r.slate_length, r.skipped_track_ids, r.hold_out_share, r.hold_out) for r in requests]
        self.assertEqual(sent, [(2, ["b"], 0.6, True)] * 2)

    def test_only_the_most_relevant_candidates_are_sent(self):
        client, requests = self.serve(BUILT)
        client.build_slate({f"t{number}": number for number in range(600)}, 2, **WHO)
        self.assertEqual(sorted(requests[0].relevances), list(range(100, 600)))

    def test_an_older_node_and_a_faulty_candidate_get_a_request_for_offers(self):
        client, requests = self.serve(grpc.StatusCode.UNIMPLEMENTED, ScoreResponse())
        self.assertEqual(client.build_slate(RELEVANCES, 2, **WHO), Slate(["a", "b"]))
        self.assertEqual(client.build_slate(RELEVANCES | {7: 2.0}, 2, **WHO), Slate([7, "a"]))
        self.assertEqual(client.build_slate({}, 2, **WHO), Slate([]))
        self.assertEqual(list(map(type, requests)), [BuildSlateRequest, ScoreRequest, ScoreRequest])

    def test_pins_are_sent_with_a_valid_relevance_and_come_back_in_their_true_order(self):
        placeholders = [{"track_id": f"(faulty candidate {position})"} for position in (3, 4)]
        client, requests = self.serve(
            BuildSlateResponse(tracks=[*placeholders, *BUILT.tracks], displaced=BUILT.displaced)
        )
        slate = client.build_slate(RELEVANCES | {"q": 2e6, "p": float("inf")}, 4, **WHO)
        self.assertEqual(requests[0].relevances, [0.8, 1.0, 0.9, 1e6, 1e6])
        self.assertEqual(slate, Slate(["p", "q", "a", "c"], {"c": PLACEMENT}))
        self.assertAlmostEqual(slate.listener_cost, 0.1 / 1.9)

    def test_pins_that_a_node_could_misplace_get_a_request_for_offers(self):
        client, requests = self.serve(ScoreResponse())
        for high in [{"q": 2e6, "r": 2e6}, {"q": 6e5}]:
            self.assertEqual(client.build_slate(RELEVANCES | high | {"p": 3e6}, 2, **WHO), Slate(["p", "q"]))
        self.assertEqual(list(map(type, requests)), [ScoreRequest] * 2)

    def test_a_refusal_is_logged_and_gives_the_slate_without_promotion(self):
        client, _ = self.serve(grpc.StatusCode.INVALID_ARGUMENT)
        with self.assertLogs("andante", "WARNING"):
            slate = client.build_slate(RELEVANCES, 2, **WHO)
        self.assertEqual((slate.tracks, slate.error.code()), (["a", "b"], grpc.StatusCode.INVALID_ARGUMENT))

    def test_during_an_outage_only_probes_that_promote_nothing_are_sent(self):
        probed = threading.Event()

        def answer(request, context):
            if request.listener_id == "probe":
                probed.set()
            return give(LOST, request, context)

        client, requests = self.serve(answer)
        for changed in [{"deadline_s": 0.25}, {"listener_id": "ben"}]:
            self.assertIsInstance(client.build_slate(RELEVANCES, 2, **WHO | changed).error, TransientError)
        self.assertTrue(probed.wait(DEADLINE_S))
        self.assertEqual(
            {(type(request), request.listener_id) for request in requests},
            {(BuildSlateRequest, "anna"), (BuildSlateRequest, "probe")},
        )
        probe = requests[-1]
        self.assertEqual((probe.surface, probe.slate_length, len(probe.track_ids)), (WHO["surface"], 1, 1))


class AsyncBuiltSlates(Asyncio, BuiltSlates):
    pass
