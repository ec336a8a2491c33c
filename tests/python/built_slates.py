"""What `build_slate` sends and repeats, and what it returns after a failure."""

import math
import random
import threading
import time
import unittest
from datetime import timedelta
from decimal import Decimal
from pathlib import Path

import grpc
from histories import STORED_WITHOUT_CAMPAIGNS
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, give

import andante
from andante import History, Slate, TransientError, is_held_out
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
# The Rust and Java tests read the same file. A listener is held out by every share above their point.
POINTS = Path(__file__).resolve().parents[2] / "src/client/tests/hold_outs.tsv"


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

    def test_the_length_of_a_play_may_be_a_timedelta(self):
        self.assertEqual(andante.last_report(b"token", timedelta(seconds=29.9999)).stream_ms, 29_999)

    def test_a_listener_has_the_same_point_in_every_language(self):
        lines = POINTS.read_text(encoding="utf-8").splitlines()[1:]
        self.assertEqual(len(lines), 9)
        for listener, salt, point in (line.split("\t") for line in lines):
            shares = [float(point), math.nextafter(float(point), 1)]
            self.assertEqual([is_held_out(listener, share, salt) for share in shares], [False, True], listener)

    def test_equal_relevances_keep_their_order_and_nan_comes_last(self):
        for relevances, expected in [
            ({"b": 0.5, "a": 0.5, "c": 0.5}, "bac"),
            ({"a": -0.0, "b": 0, "c": -0.0}, "abc"),
            ({"n": math.nan, "i": -math.inf, "m": -0.1, "o": math.nan, "a": 0.5}, "amino"),
        ]:
            self.assertEqual(Candidates(relevances).best(9), list(expected))

    def test_wrong_arguments_are_named(self):
        for call, problem in [
            (lambda: andante.last_report(b"token", -1), "stream_ms must be at least 0"),
            (lambda: andante.not_used(BUILT), "a placement or its token"),
            (lambda: is_held_out("anna", 10), "at least 0 and below 1, .* but is 10"),
            (lambda: is_held_out("anna", math.nan), "at least 0 and below 1"),
        ]:
            with self.subTest(problem=problem), self.assertRaisesRegex((TypeError, ValueError), problem):
                call()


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

    def test_a_single_faulty_candidate_is_found_among_valid_ones(self):
        client, requests = self.serve(BUILT)
        faulty = [("", 1.0), (7, 1.0), (b"b", 1.0), ("x" * 65, 1.0), ("é" * 33, 1.0), ("\ud800", 1.0)]
        for track, relevance in [*faulty, ("x", 2e6), ("x" * 64, 1e6), ("é" * 32, 1.0)]:
            client.build_slate({"a": 1.0, "n": math.nan, track: relevance}, 1, **WHO)
        expected = ["(faulty candidate 2)"] * len(faulty) + ["x", "x" * 64, "é" * 32]
        self.assertEqual([sent.track_ids[2] for sent in requests], expected)

    def test_the_limits_of_a_slate_are_sent(self):
        history = History.from_json(STORED_WITHOUT_CAMPAIGNS)
        for listener in [{"history": history}, {"promoted_recently": 2, "skipped_track_ids": {"b", "d", 7}}]:
            client, requests = self.serve(BUILT)
            client.build_slate(RELEVANCES | {"d": 0.7}, 2, organic_depth=3, arm=4, **listener, **WHO)
            [sent] = requests
            self.assertEqual((sent.slate_length, sent.organic_depth, sent.promoted_recently, sent.arm), (2, 3, 2, 4))
            self.assertCountEqual(sent.skipped_track_ids, ["b", "d"])

    def test_the_salt_decides_who_is_held_out(self):
        client, requests = self.serve(BUILT)
        # Anna's point is 0.59 without a salt, and 0.72 with the salt "spring".
        for salt in ["spring", ""]:
            client.build_slate(RELEVANCES, 2, hold_out_share=0.6, hold_out_salt=salt, **WHO)
        self.assertEqual([(sent.hold_out_share, sent.hold_out) for sent in requests], [(0.6, False), (0.6, True)])

    def test_a_refused_promotion_has_its_status(self):
        client, _ = self.serve(BuildSlateResponse(refused=[{"track_id": "c", "status": "CLAIM_STATUS_NO_BUDGET"}]))
        self.assertEqual(andante.status_name(client.build_slate(RELEVANCES, 2, **WHO).refused["c"]), "NO_BUDGET")

    def test_too_many_and_faulty_candidates_are_ranked_and_the_node_gets_a_valid_list(self):
        faulty = {"huge": math.inf, "": 900, 7: 800, "é" * 33: 700, "\ud800": 650}
        relevances = {f"t{number}": number for number in range(600)} | faulty | {"n": math.nan, "none": None}
        ids = ["huge", *(f"(faulty candidate {number})" for number in range(1, 5)), "t599"]
        client, requests = self.serve(BuildSlateResponse(tracks=[{"track_id": track} for track in ids[:4]]))
        self.assertEqual(client.build_slate(relevances, 4, **WHO), Slate(list(faulty)[:4]))
        self.assertEqual(client.build_slate(relevances, 700, **WHO).tracks[-3:], ["t0", "n", "none"])
        [sent] = requests
        self.assertEqual((sent.track_ids[:6], sent.relevances[:6]), (ids, [math.inf, 900, 800, 700, 650, 599]))
        self.assertEqual((len(sent.track_ids), sent.slate_length), (500, 4))

    def test_an_invalid_text_gives_the_plain_slate_and_is_logged_once(self):
        client, requests = self.serve(grpc.StatusCode.INVALID_ARGUMENT)
        with self.assertLogs("andante") as logs:
            for wrong in [{"market": ""}, {"market": None}, {"listener_id": 7}, {"listener_id": "\ud800"}]:
                slate = client.build_slate(RELEVANCES, 2, hold_out_share=0.5, **WHO | wrong)
                self.assertEqual(slate.tracks, ["a", "b"])
                self.assertIsInstance(slate.error, andante.InvalidRequestError)
        self.assertEqual((len(requests), len(logs.output), list(slate.error.violations)), (2, 1, ["listener_id"]))

    def test_during_an_outage_no_call_waits_and_a_probe_ends_it(self):
        is_back = threading.Event()
        client, requests = self.serve(lambda *call: BUILT if is_back.is_set() else give(LOST, *call))
        self.assertIsNotNone(client.build_slate(RELEVANCES, 2, **WHO | {"deadline_s": 0.25}).error)
        slate = client.build_slate(RELEVANCES, 2, request_id="second", **WHO)
        self.assertEqual((slate.tracks, type(slate.error)), (["a", "b"], andante.UnavailableError))
        self.assertNotIn("second", [sent.request_id for sent in requests])
        is_back.set()
        until = time.monotonic() + DEADLINE_S
        while slate.error and time.monotonic() < until:
            slate = client.build_slate(RELEVANCES, 2, **WHO)
        self.assertIsNone(slate.error)
        self.assertIn(("probe", 1), [(sent.listener_id, sent.slate_length) for sent in requests])

    def test_closing_the_client_ends_the_probes(self):
        client, _ = self.serve(LOST)
        self.assertIsNotNone(client.build_slate(RELEVANCES, 2, **WHO | {"deadline_s": 0.05}).error)
        client.close()
        for probe in [thread for thread in threading.enumerate() if thread.name == "andante-probe"]:
            probe.join(DEADLINE_S)
        with self.assertRaisesRegex(ValueError, "the client is closed"):
            client.build_slate(RELEVANCES, 2, **WHO)

    def test_wrong_arguments_are_named(self):
        client, requests = self.serve(BUILT)
        for wrong, problem in [
            ({"skipped_track_ids": "abc"}, "a single string"),
            ({"organic_depth": -1}, "organic_depth must be"),
            ({"arm": None}, "arm must be an integer"),
            ({"history": History(), "promoted_recently": 1}, "either"),
            ({"depth": 1}, "unexpected keyword argument 'depth'"),
        ]:
            with self.subTest(problem=problem), self.assertRaisesRegex((TypeError, ValueError), problem):
                client.build_slate(RELEVANCES, 2, **wrong, **WHO)
        self.assertEqual(requests, [])


class AsyncBuiltSlates(Asyncio, BuiltSlates):
    pass
