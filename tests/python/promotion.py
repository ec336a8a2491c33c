"""What `promote` sends, how it protects a listener, and how it copes with faulty input and outages."""

import math
import threading
import time

import grpc
from histories import STORED_WITHOUT_CAMPAIGNS
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, give
from slates import OPTIONS, RELEVANCES, best, offers, one_of_each_artist, placed, protecting

import andante
from andante import History, Slate
from andante.v1.score_pb2 import ClaimResponse, ScoreResponse

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}


class Promotion(Blocking):
    def test_a_single_faulty_candidate_is_found_among_valid_ones(self):
        client, requests = self.serve(ScoreResponse())
        faulty = [("", 1.0), (7, 1.0), (b"b", 1.0), ("x" * 65, 1.0), ("é" * 33, 1.0), ("\ud800", 1.0)]
        for track, relevance in [*faulty, ("x", 2e6), ("x" * 64, 1e6), ("é" * 32, 1.0)]:
            client.promote({"a": 1.0, "n": math.nan, track: relevance}, best(1), **OPTIONS)
        expected = ["(faulty candidate 2)"] * len(faulty) + ["x", "x" * 64, "é" * 32]
        self.assertEqual([sent.track_ids[2] for sent in requests], expected)

    def test_the_limits_of_a_slate_are_sent(self):
        history = History.from_json(STORED_WITHOUT_CAMPAIGNS)
        for listener in [{"history": history}, {"promoted_recently": 2, "skipped_track_ids": {"b", "d", 7}}]:
            made = ScoreResponse(offers=protecting(b=0) + offers(e=10))
            client, requests = self.serve(made, ClaimResponse(results=[placed("e")]))
            slate = client.promote(RELEVANCES, best(2), organic_depth=3, **listener, **OPTIONS)
            sent, claim = requests
            limits = (sent.slate_length, sent.cutoff, sent.organic_depth, sent.promoted_recently)
            self.assertEqual(limits, (2, 0.9, 3, 2))
            self.assertEqual((sent.skipped_track_ids, claim.quotes, claim.promoted_recently), (["b", "d"], [b"e"], 2))
            self.assertEqual((slate.tracks, slate.displaced), (["e", "b"], ["a"]))
            self.assertAlmostEqual(slate.listener_cost, 0.9 / 1.9)

    def test_a_rule_sends_the_length_and_the_lowest_relevance_of_its_own_slate(self):
        client, requests = self.serve(ScoreResponse())
        artists = {"a": 1, "b": 1, "c": 2, "d": 3, "e": 4}
        client.promote(RELEVANCES, one_of_each_artist(artists, 3), **OPTIONS)
        client.promote(RELEVANCES, lambda ranked: ["jingle", "a"], **OPTIONS)
        self.assertEqual([(sent.slate_length, sent.cutoff) for sent in requests], [(3, 0.7), (2, 1.0)])

    def test_too_many_and_faulty_candidates_are_ranked_and_the_node_gets_a_valid_list(self):
        faulty = {"huge": math.inf, "": 900, 7: 800, "é" * 33: 700, "\ud800": 650}
        relevances = {f"t{number}": number for number in range(600)} | faulty | {"n": math.nan, "none": None}
        client, requests = self.serve(ScoreResponse(offers=offers(**{"(faulty candidate 4)": 1})))
        self.assertEqual(client.promote(relevances, best(4), **OPTIONS), Slate(list(faulty)[:4]))
        self.assertEqual(client.promote(relevances, best(700), **OPTIONS).tracks[-3:], ["t0", "n", "none"])
        self.assertEqual(requests[0].track_ids[:6], ["huge", *(f"(faulty candidate {n})" for n in range(1, 5)), "t599"])
        self.assertEqual(requests[0].relevances[:6], [math.inf, 900, 800, 700, 650, 599])
        self.assertEqual([(len(sent.track_ids), sent.slate_length) for sent in requests], [(500, 4), (500, 500)])

    def test_a_refused_request_gives_the_plain_slate_and_is_logged_once(self):
        client, requests = self.serve(grpc.StatusCode.INVALID_ARGUMENT)
        with self.assertLogs("andante") as logs:
            for wrong in [{"market": ""}, {"market": None}, {"listener_id": 7}, {"listener_id": "\ud800"}]:
                slate = client.promote(RELEVANCES, best(2), hold_out_share=0.5, **OPTIONS | wrong)
                self.assertEqual(slate.tracks, ["a", "b"])
                self.assertIsInstance(slate.error, andante.InvalidRequestError)
        self.assertEqual((len(requests), len(logs.output), list(slate.error.violations)), (2, 1, ["listener_id"]))

    def test_during_an_outage_no_call_waits_and_a_probe_ends_it(self):
        is_back = threading.Event()
        client, requests = self.serve(lambda *call: ScoreResponse() if is_back.is_set() else give(LOST, *call))
        self.assertIsNotNone(client.promote(RELEVANCES, best(2), **OPTIONS | {"score_deadline_s": 0.25}).error)
        slate = client.promote(RELEVANCES, best(2), request_id="second", **OPTIONS)
        self.assertEqual((slate.tracks, type(slate.error)), (["a", "b"], andante.UnavailableError))
        self.assertNotIn("second", [sent.request_id for sent in requests])
        is_back.set()
        until = time.monotonic() + DEADLINE_S
        while slate.error and time.monotonic() < until:
            slate = client.promote(RELEVANCES, best(2), **OPTIONS)
        self.assertIsNone(slate.error)
        self.assertIn((True, True, 1), [(sent.dry_run, sent.offers, sent.slate_length) for sent in requests])

    def test_closing_the_client_ends_the_probes(self):
        client, _ = self.serve(LOST)
        self.assertIsNotNone(client.promote(RELEVANCES, best(2), **OPTIONS | {"score_deadline_s": 0.05}).error)
        client.close()
        for probe in [thread for thread in threading.enumerate() if thread.name == "andante-probe"]:
            probe.join(DEADLINE_S)
        with self.assertRaisesRegex(ValueError, "the client is closed"):
            client.promote(RELEVANCES, best(2), **OPTIONS)

    def test_wrong_arguments_are_named(self):
        client, requests = self.serve(ScoreResponse())
        for call, problem in [
            (lambda: client.offers({7: 1.0}, slate_length=1, **WHO), "a track id must be a string, but one is 7"),
            (lambda: client.offers(RELEVANCES, slate_length=501, **WHO), "slate_length must be from 0 to 500"),
            (lambda: client.offers(RELEVANCES, slate_length=1, skipped_track_ids="abc", **WHO), "a single string"),
            (lambda: client.promote(RELEVANCES, best(2), skipped_track_ids="abc", **OPTIONS), "a single string"),
            (lambda: client.promote(RELEVANCES, 2, **OPTIONS), "call build_slate"),
            (lambda: client.promote(RELEVANCES, best(2), organic_depth=-1, **OPTIONS), "organic_depth must be"),
            (lambda: client.promote({}, best(2), history=History(), promoted_recently=1, **OPTIONS), "either"),
        ]:
            with self.subTest(problem=problem), self.assertRaisesRegex((TypeError, ValueError), problem):
                call()
        self.assertEqual(requests, [])


class AsyncPromotion(Asyncio, Promotion):
    pass
