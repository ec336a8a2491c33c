"""A ranker's own slate keeps its order, whatever the node answers."""

import grpc
from mocks import DEADLINE_S, Asyncio, Blocking, results

from andante import InvalidRequestError, Slate, UnsupportedError, not_used
from andante.v1.score_pb2 import BuildSlateRequest, BuildSlateResponse, Placement

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}
RELEVANCES = {"a": 0.9, "b": 0.5, "c": 0.4}
PLACEMENT = Placement(track_id="c", token=b"c")
PROMOTED = {"track_id": "c", "placement": PLACEMENT}


class OwnSlates(Blocking):
    def test_the_slate_is_sent_first_and_complete_among_too_many_and_faulty_candidates(self):
        ids = ["seed", "(faulty candidate 1)", "b", "a", "(faulty candidate 4)"]
        tracks = [PROMOTED if track == "b" else {"track_id": track} for track in ids]
        client, requests = self.serve(BuildSlateResponse(tracks=tracks, kept_own_slate=True))
        relevances = {f"t{number}": number for number in range(600)} | RELEVANCES | {"": 900, "huge": 2e6}
        slate = client.build_own_slate(relevances, ["seed", 7, "b", "a", "a"], pinned=["seed"], **WHO)
        self.assertEqual(slate, Slate(["seed", 7, "c", "a", "a"], {"c": PLACEMENT}))
        [sent] = requests
        self.assertEqual((sent.own_slate, sent.slate_length, len(sent.track_ids)), (True, 5, 500))
        self.assertEqual(sent.track_ids[:6], [*ids, "t599"])
        self.assertCountEqual(sent.pinned_track_ids, set(ids) - {"b"})

    def test_further_candidates_keep_their_order_and_only_valid_ones_are_sent(self):
        client, requests = self.serve(BuildSlateResponse(kept_own_slate=True))
        for faulty in [{}, {"x": -0.1}, {"x": float("nan")}, {"x": 2e6}, {"x" * 65: 1.0}]:
            relevances = RELEVANCES | faulty | {"d": 0.6}
            client.build_own_slate(relevances, ["b"], skipped_track_ids=["c", "x"], **WHO)
            sent = requests[-1]
            self.assertEqual((sent.track_ids, sent.relevances), (["b", "a", "c", "d"], [0.5, 0.9, 0.4, 0.6]))
            self.assertEqual(sent.skipped_track_ids, ["c"])

    def test_a_reply_that_has_not_kept_the_order_is_released(self):
        self.set_constant("andante.slate_calls.RELEASE_DEADLINE_S", DEADLINE_S)
        held_out = Placement(track_id="d", token=b"d")
        by_relevance = BuildSlateResponse(tracks=[{"track_id": "a"}, PROMOTED], held_out=[held_out], listener_cost=0.1)
        client, requests = self.serve(by_relevance, results("RELEASED", "RELEASED"))
        with self.assertLogs("andante", "WARNING"):
            slate = client.build_own_slate(RELEVANCES, ["b", "a"], **WHO)
        self.assertIsInstance(slate.error, UnsupportedError)
        self.assertEqual((slate, slate.listener_cost), (Slate(["b", "a"], error=slate.error), 0))
        self.assertEqual(requests[1].events, [not_used(PLACEMENT), not_used(held_out)])

    def test_an_error_leaves_the_slate_unchanged(self):
        codes = [grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.PERMISSION_DENIED]
        client, requests = self.serve(*codes)
        too_long = [f"t{number}" for number in range(501)]
        with self.assertLogs("andante", "WARNING"):
            for code in codes:
                slate = client.build_own_slate(RELEVANCES, ["b", "a"], **WHO)
                self.assertEqual((slate.tracks, slate.error.code()), (["b", "a"], code))
            slate = client.build_own_slate(RELEVANCES, too_long, **WHO)
        self.assertEqual((slate.tracks, type(slate.error)), (too_long, InvalidRequestError))
        self.assertEqual(client.build_own_slate(RELEVANCES, [], **WHO), Slate([]))
        self.assertEqual(list(map(type, requests)), [BuildSlateRequest] * 2)

    def test_a_single_string_is_no_list_of_pins(self):
        client, _ = self.serve(BuildSlateResponse())
        self.assertRaisesRegex(TypeError, "pinned", client.build_own_slate, RELEVANCES, ["a"], pinned="a", **WHO)


class AsyncOwnSlates(Asyncio, OwnSlates):
    pass
