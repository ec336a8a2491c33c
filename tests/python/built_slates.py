"""What `build_slate` sends and repeats, and what it returns after a failure."""

import math
import random
import threading
import unittest
from decimal import Decimal

import grpc
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, give

from andante import Slate, TransientError
from andante.candidates import Candidates, are_track_ids, is_track_id
from andante.v1.score_pb2 import BuildSlateRequest, BuildSlateResponse, Placement

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}
RELEVANCES = {"c": 0.8, "a": 1.0, "b": 0.9}
PLACEMENT = Placement(track_id="c", token=b"token")
BUILT = BuildSlateResponse(
    tracks=[{"track_id": "a"}, {"track_id": "c", "placement": PLACEMENT}],
    displaced=[{"track_id": "b"}],
    listener_cost=0.05,
)


class Checks(unittest.TestCase):
    def test_ids_are_judged_together_as_they_are_one_by_one(self):
        chance = random.Random(1)
        for _ in range(5_000):
            # Even cuts give ids of one length. A moved cut keeps their average length.
            length, count = chance.choice([0, 1, 2, 63, 64, 65]), chance.randrange(5)
            text = "".join(chance.choices(chance.choice(["a", "a", "a\n", "\n", "aé"]), k=length * count))
            inner = sorted(max(0, length * place + chance.choice([0, 0, -1, 1])) for place in range(1, count))
            cuts = [0, *inner, len(text)]
            ids = [text[cuts[place] : cuts[place + 1]] for place in range(count)]
            self.assertEqual(are_track_ids(ids), all(map(is_track_id, ids)), ids)

    def test_every_relevance_becomes_a_float(self):
        for value, number in [(2, 2.0), (Decimal("0.5"), 0.5), ("1.5", 1.5), (None, math.nan), (10**400, math.nan)]:
            for given, expected in [([value, 1.0], [number, 1.0]), ([1.0, value], [1.0, number])]:
                candidates = Candidates(dict(zip("ab", given, strict=True)))
                self.assertEqual(repr(candidates.values), repr(expected))
                self.assertEqual(repr(candidates.relevances), repr(dict(zip("ab", expected, strict=True))))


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

    def test_an_invalid_id_is_sent_as_a_placeholder_and_comes_back(self):
        first, second = "(faulty candidate 3)", "(faulty candidate 4)"
        tracks = [{"track_id": first}, *BUILT.tracks]
        client, requests = self.serve(BuildSlateResponse(tracks=tracks, displaced=[{"track_id": second}]))
        slate = client.build_slate(RELEVANCES | {7: 2.0, "": 0.95}, 3, **WHO)
        [sent] = requests
        self.assertEqual((sent.track_ids[3:], sent.relevances[3:]), ([first, second], [2.0, 0.95]))
        self.assertEqual((slate, slate.displaced), (Slate([7, "a", "c"], {"c": PLACEMENT}), [""]))

    def test_huge_relevances_are_sent_unchanged(self):
        client, requests = self.serve(BUILT)
        client.build_slate(RELEVANCES | {"q": 2e6, "p": math.inf}, 4, **WHO)
        self.assertEqual((requests[0].track_ids[3:], requests[0].relevances[3:]), (["q", "p"], [2e6, math.inf]))

    def test_a_slate_that_leaves_no_room_for_promotion_needs_no_call(self):
        client, requests = self.serve(BUILT)
        self.assertEqual(client.build_slate({}, 2, **WHO), Slate([]))
        self.assertEqual(client.build_slate(RELEVANCES, 0, **WHO), Slate([]))
        many = {f"t{number}": number for number in range(600)}
        self.assertEqual(client.build_slate(many, 501, **WHO), Slate(list(reversed(many))[:501]))
        self.assertEqual(requests, [])

    def test_a_refusal_is_logged_and_gives_the_slate_without_promotion(self):
        for code in [grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.UNIMPLEMENTED]:
            client, requests = self.serve(code)
            with self.assertLogs("andante", "WARNING"):
                slate = client.build_slate(RELEVANCES, 2, **WHO)
            self.assertEqual((slate.tracks, slate.error.code(), len(requests)), (["a", "b"], code, 1))

    def test_only_the_first_reply_with_invalid_candidates_is_logged(self):
        replies = [BuildSlateResponse(tracks=BUILT.tracks, invalid_candidates=count) for count in (0, 2, 3)]
        client, _ = self.serve(*replies)
        with self.assertLogs("andante", "WARNING") as logs:
            self.assertEqual([client.build_slate(RELEVANCES, 2, **WHO).error for _ in replies], [None] * 3)
        self.assertEqual([line.getMessage()[:12] for line in logs.records], ["2 candidates"])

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
