"""What `promote` sends, how it protects a listener, and how it copes with faulty input and outages."""

import math
import random
import threading
import time
import unittest
from datetime import datetime, timedelta, timezone

import grpc
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, Prepared, give, results
from slates import OPTIONS, REFUSED, RELEVANCES, offers, one_of_each_artist, placed, protecting

import andante
from andante import ListenerHistory, Ranking, Slate
from andante.v1.score_pb2 import ClaimResponse, Offer, Placement, ScoreResponse

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}


def at(ms):
    return datetime.fromtimestamp(0, timezone.utc) + timedelta(milliseconds=ms)


class Histories(unittest.TestCase):
    def test_a_history_counts_hold_outs_alike_forgets_and_is_bounded(self):
        history, two = ListenerHistory(), {"c": Placement(), "d": Placement()}
        history.record(Slate([], held_out=two), at(20))
        history.record(Slate([], placements=two), at(10))
        for track, ms in [("a", 30), ("b", 29), ("a", 5), ("", 40), (7, 40)]:
            history.record_skip(track, at(ms))
        self.assertEqual((history.promoted_recently, history.skipped_track_ids), (4, ["a", "b"]))
        history.forget(at(20), at(30))
        self.assertEqual(history.to_json(), '{"promoted_ms":[20,20],"skipped_ms":{"a":30}}')
        self.assertEqual(ListenerHistory.from_json(history.to_json()), history)
        for ms in range(100, 700):
            history.record(Slate([], placements=two), at(ms))
            history.record_skip(f"t{ms}", at(ms))
        self.assertEqual((history.promoted_recently, history.promoted_ms[0]), (500, 450))
        self.assertEqual((len(history.skipped_ms), min(history.skipped_ms.values())), (500, 200))

    def test_a_damaged_history_is_refused(self):
        for text in ["", "[]", "{}", '{"promoted_ms":["1"],"skipped_ms":{}}', '{"promoted_ms":[],"skipped_ms":[]}']:
            with self.subTest(text=text), self.assertRaises(ValueError):
                ListenerHistory.from_json(text)


class Shortlists(Blocking):
    def test_promote_gives_the_slate_that_a_ranking_of_all_candidates_gives(self):
        chance, node = random.Random(1), Prepared([])
        node.Score = lambda *_: ScoreResponse(offers=made)
        node.Claim = lambda claim, _: ClaimResponse(results=[answers[quote.decode()] for quote in claim.quotes])
        node.Report = lambda report, _: results(*["RELEASED"] * len(report.events))
        client, placements = self.client([self.node(node)[0]]), 0
        for case in range(1_000):
            relevances = random_relevances(chance)
            made = [random_offer(chance, track) for track in relevances if chance.random() < 0.3]
            held_out = chance.random() < 0.2
            answers = {track: placed(track, held_out) if chance.random() < 0.8 else REFUSED for track in relevances}
            skipped = [track for track in relevances if chance.random() < 0.1]
            length = chance.choice([1, 2, 3, 5, 10, 50])
            limits = {"only_moved": chance.random() < 0.7, "organic_depth": chance.choice([0, 0, 2, 15])}
            artists = {track: chance.randrange(12) for track in relevances}
            choose = one_of_each_artist(artists, length) if chance.random() < 0.1 else length

            allowed = [offer for offer in made if offer.protects or offer.track_id not in skipped]
            ranking = Ranking(relevances, allowed, choose, **limits)
            wanted = ranking.to_claim()
            ranking.record(wanted, [answers[offer.track_id] for offer in wanted])
            slate = client.promote(relevances, choose, skipped_track_ids=skipped, **limits, **OPTIONS)
            self.assertEqual(vars(slate), vars(ranking.slate()), f"case {case}")
            placements += len(slate.placements)
        self.assertGreater(placements, 500)

    def test_a_single_faulty_candidate_is_found_among_valid_ones(self):
        client, requests = self.serve(ScoreResponse())
        faulty = [("", 1.0), (7, 1.0), (b"b", 1.0), ("x" * 65, 1.0), ("é" * 33, 1.0), ("\ud800", 1.0), ("x", 2e6)]
        for track, relevance in [*faulty, ("x" * 64, 1e6), ("é" * 32, 1.0)]:
            client.promote({"a": 1.0, "n": math.nan, track: relevance}, 1, **OPTIONS)
        expected = ["(faulty candidate 2)"] * len(faulty) + ["x" * 64, "é" * 32]
        self.assertEqual([sent.track_ids[2] for sent in requests], expected)


def random_relevances(chance):
    """Returns relevances with many ties, also after a lift. Some are negative, infinite or NaN."""
    usual = [0.5, 1.0, 1.5, 2.0, 3.0]
    values = chance.choice([usual, usual, [-1.0, -1.5, -2.0], [*usual, 0.0, -0.0, -1.0, math.inf, -math.inf, math.nan]])
    count = 600 if chance.random() < 0.02 else chance.randint(1, 60)
    return {f"t{number}": chance.choice([*values, values[0] + chance.random()]) for number in range(count)}


def random_offer(chance, track):
    kind = {"protects": chance.random() < 0.3, "opt_in": chance.random() < 0.3}
    return Offer(track_id=track, score=chance.choice([0, 0.5, 1, 2, chance.random()]), quote=track.encode(), **kind)


class Promotion(Blocking):
    def test_the_limits_of_a_slate_are_sent_and_hold_even_if_the_node_ignores_them(self):
        history = ListenerHistory([1, 2], {"b": 1, "d": 1, "elsewhere": 1})
        for listener in [{"history": history}, {"promoted_recently": 2, "skipped_track_ids": {"b", "d", 7}}]:
            made = ScoreResponse(offers=protecting(b=0) + offers(c=1, d=1, e=10))
            client, requests = self.serve(made, ClaimResponse(results=[placed("e")]))
            slate = client.promote(RELEVANCES, 2, organic_depth=3, **listener, **OPTIONS)
            sent, claim = requests
            self.assertEqual((sent.slate_length, sent.cutoff, sent.organic_depth, sent.promoted_recently), (2, 0, 3, 2))
            self.assertEqual((sent.skipped_track_ids, claim.quotes, claim.promoted_recently), (["b", "d"], [b"e"], 2))
            self.assertEqual((slate.tracks, slate.displaced), (["e", "b"], ["a"]))
            self.assertAlmostEqual(slate.listener_cost, 0.9 / 1.9)

    def test_a_rule_sends_the_length_and_the_lowest_relevance_of_its_own_slate(self):
        client, requests = self.serve(ScoreResponse())
        artists = {"a": 1, "b": 1, "c": 2, "d": 3, "e": 4}
        client.promote(RELEVANCES, one_of_each_artist(artists, 3), **OPTIONS)
        client.promote(RELEVANCES, lambda ranked: ["jingle", "a"], **OPTIONS)
        client.promote(RELEVANCES, one_of_each_artist(artists, 3), only_moved=False, **OPTIONS)
        self.assertEqual([(sent.slate_length, sent.cutoff) for sent in requests], [(3, 0.7), (2, 1.0), (0, 0)])

    def test_too_many_and_faulty_candidates_are_ranked_and_the_node_gets_a_valid_list(self):
        faulty = {"huge": math.inf, "": 900, 7: 800, "é" * 33: 700, "\ud800": 650}
        relevances = {f"t{number}": number for number in range(600)} | faulty | {"n": math.nan, "none": None}
        client, requests = self.serve(ScoreResponse(offers=offers(**{"(faulty candidate 4)": 1})))
        self.assertEqual(client.promote(relevances, 4, **OPTIONS), Slate(list(faulty)[:4]))
        self.assertEqual(client.promote(relevances, 700, **OPTIONS).tracks[-3:], ["t0", "n", "none"])
        self.assertEqual(requests[0].track_ids[:6], [*(f"(faulty candidate {n})" for n in range(5)), "t599"])
        self.assertEqual(requests[0].relevances[:6], [1e6, 900, 800, 700, 650, 599])
        self.assertEqual([(len(sent.track_ids), sent.slate_length) for sent in requests], [(500, 4), (500, 500)])

    def test_a_refused_request_gives_the_plain_slate_and_is_logged_once(self):
        client, requests = self.serve(grpc.StatusCode.INVALID_ARGUMENT)
        with self.assertLogs("andante") as logs:
            for wrong in [{"market": ""}, {"market": None}, {"listener_id": 7}, {"listener_id": "\ud800"}]:
                slate = client.promote(RELEVANCES, 2, hold_out_share=0.5, **OPTIONS | wrong)
                self.assertEqual(slate.tracks, ["a", "b"])
                self.assertIsInstance(slate.error, andante.InvalidRequestError)
        self.assertEqual((len(requests), len(logs.output), list(slate.error.violations)), (2, 1, ["listener_id"]))

    def test_during_an_outage_no_call_waits_and_a_probe_ends_it(self):
        is_back = threading.Event()
        client, requests = self.serve(lambda *call: ScoreResponse() if is_back.is_set() else give(LOST, *call))
        self.assertIsNotNone(client.promote(RELEVANCES, 2, **OPTIONS | {"score_deadline_s": 0.25}).error)
        slate = client.promote(RELEVANCES, 2, request_id="second", **OPTIONS)
        self.assertEqual((slate.tracks, type(slate.error)), (["a", "b"], andante.UnavailableError))
        self.assertNotIn("second", [sent.request_id for sent in requests])
        is_back.set()
        until = time.monotonic() + DEADLINE_S
        while slate.error and time.monotonic() < until:
            slate = client.promote(RELEVANCES, 2, **OPTIONS)
        self.assertIsNone(slate.error)
        self.assertIn((True, False), [(sent.dry_run, sent.offers) for sent in requests])

    def test_closing_the_client_ends_the_probes(self):
        client, _ = self.serve(LOST)
        self.assertIsNotNone(client.promote(RELEVANCES, 2, **OPTIONS | {"score_deadline_s": 0.05}).error)
        client.close()
        for probe in [thread for thread in threading.enumerate() if thread.name == "andante-probe"]:
            probe.join(DEADLINE_S)
        with self.assertRaisesRegex(ValueError, "the client is closed"):
            client.promote(RELEVANCES, 2, **OPTIONS)

    def test_the_slate_of_slots_is_always_finished(self):
        placements = [Placement(track_id="d", score=0.1)]
        finished, old = ScoreResponse(placements=placements, slate="acd"), ScoreResponse(placements=placements)
        client, requests = self.serve(finished, old, LOST, ScoreResponse())
        slates = ["".join(client.slots(RELEVANCES, 1, slate_length=3, **WHO).slate) for _ in range(3)]
        self.assertEqual(slates, ["acd", "abd", "abc"])
        self.assertEqual((requests[0].slots, requests[0].slate_length, requests[0].offers), (1, 3, False))

    def test_wrong_arguments_are_named(self):
        client, requests = self.serve(ScoreResponse())
        for call, problem in [
            (lambda: client.offers({7: 1.0}, **WHO), "a track id must be a string, but one is 7"),
            (lambda: client.offers(RELEVANCES, slate_length=501, **WHO), "slate_length must be from 0 to 500"),
            (lambda: client.offers(RELEVANCES, skipped_track_ids="abc", **WHO), "a single string"),
            (lambda: client.promote(RELEVANCES, 2, skipped_track_ids="abc", **OPTIONS), "a single string"),
            (lambda: client.slots(RELEVANCES, 0, slate_length=3, **WHO), "slots must be at least 1"),
            (lambda: client.promote(RELEVANCES, 2, organic_depth=-1, **OPTIONS), "organic_depth must be"),
            (lambda: client.promote({}, 2, history=ListenerHistory(), promoted_recently=1, **OPTIONS), "either"),
        ]:
            with self.subTest(problem=problem), self.assertRaisesRegex((TypeError, ValueError), problem):
                call()
        self.assertEqual(requests, [])


class AsyncPromotion(Asyncio, Promotion):
    pass
