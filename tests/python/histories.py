"""What a history keeps, and which requests carry it."""

import json
import unittest
from datetime import datetime, timedelta, timezone

from mocks import DEADLINE_S, Asyncio, Blocking, slate_reply

from andante import History, Slate
from andante.v1.score_pb2 import BuildSlateResponse, Placement

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}
RELEVANCES = {"a": 1.0, "b": 0.9, "c": 0.8, "d": 0.7, "e": 0.1}
NOW = datetime.fromtimestamp(1_800_000_000, timezone.utc)
MILLISECOND = timedelta(milliseconds=1)
# The Rust tests have the same text.
STORED = (
    '{"campaigns":["spring","summer"],"times_ms":[1800000000000,1800000000000],'
    '"token_hashes":[3398926610,1042540566],"recent_from_ms":0,"skipped_ms":{"d":1800000000000}}'
)
# What the class ListenerHistory of version 0.8.0 has stored.
STORED_WITHOUT_CAMPAIGNS = (
    '{"promoted_ms":[1799999999999,1800000000000],'
    '"skipped_ms":{"b":1799999999999,"d":1800000000000,"elsewhere":1800000000000}}'
)


def slate(promoted, held_out):
    return Slate(
        ["t"], {"t": Placement(campaign=promoted, token=b"a")}, {"u": Placement(campaign=held_out, token=b"b")}
    )


class Histories(unittest.TestCase):
    def test_a_history_keeps_what_the_caps_need_and_drops_what_was_not_used(self):
        history = History()
        history.record(slate("spring", "summer"), NOW)
        history.record_skip("d", NOW)
        self.assertEqual((history.to_json(), history.promoted_recently), (STORED, 2))

        history.forget(NOW + MILLISECOND, NOW + MILLISECOND)
        self.assertEqual((history.promoted_recently, history.skipped_track_ids), (0, []))
        self.assertEqual(history.to_message().campaigns, ["spring", "summer"])
        self.assertEqual(History.from_json(history.to_json()), history)

        history.record_not_used(b"a")
        history.record_not_used(Placement(token=b"a"))
        history.record(slate("x", "y"), NOW + timedelta(days=7))
        self.assertEqual(history.to_message().campaigns, ["summer", "x", "y"])
        history.record(slate("x", "y"), NOW + timedelta(days=7) + MILLISECOND)
        self.assertEqual(history.to_message().campaigns, ["x", "y", "x", "y"])

    def test_promotions_without_a_campaign_count_for_the_listener_until_they_expire(self):
        history = History.from_json(History.from_json(STORED_WITHOUT_CAMPAIGNS).to_json())
        self.assertEqual((history.promoted_recently, history.skipped_track_ids), (2, ["b", "d", "elsewhere"]))
        self.assertEqual((history.to_message().campaigns, history.to_message().times_ms), ([], []))

        history.record(slate("spring", "summer"), NOW)
        history.forget(NOW, NOW)
        self.assertEqual((history.promoted_recently, history.skipped_track_ids), (3, ["d", "elsewhere"]))
        self.assertEqual(History.from_json(history.to_json()), history)
        history.record(Slate([]), NOW + timedelta(days=7) + MILLISECOND)
        self.assertEqual(history.promoted_recently, 0)
        self.assertEqual(History.from_json('{"promoted_ms":[],"skipped_ms":{}}'), History())

    def test_a_history_keeps_the_latest_skip_of_its_latest_tracks(self):
        history = History()
        for track, later_ms in [("a", 30), ("b", 29), ("a", 5), ("", 40), (7, 40)]:
            history.record_skip(track, NOW + later_ms * MILLISECOND)
        self.assertEqual(history.skipped_track_ids, ["a", "b"])
        history.forget(NOW, NOW + 30 * MILLISECOND)
        self.assertEqual(history.skipped_track_ids, ["a"])
        for later_ms in range(100, 700):
            history.record_skip(f"t{later_ms}", NOW + later_ms * MILLISECOND)
        skipped_ms = json.loads(history.to_json())["skipped_ms"]
        self.assertEqual((len(skipped_ms), min(skipped_ms.values())), (500, 1_800_000_000_200))

    def test_an_unused_placement_stays_if_it_counts_for_lift(self):
        for flags, kept in [(0, []), (4, ["spring"])]:
            placement = Placement(campaign="spring", token=bytes([3] * 47 + [flags] + [3] * 16))
            history = History()
            history.record(Slate(["t"], {"t": placement}), NOW)
            history.record_not_used(placement)
            self.assertEqual((history.to_message().campaigns, history.to_message().keeps_measured), (kept, True))

    def test_a_full_history_drops_its_oldest_promotions(self):
        history = History()
        for later_ms in reversed(range(1_010)):
            history.record(slate("x", "y"), NOW + later_ms * MILLISECOND)
        times_ms = history.to_message().times_ms
        self.assertEqual((len(times_ms), times_ms[0]), (2_000, 1_800_000_000_010))

    def test_bad_entries_are_refused_when_they_are_added_or_loaded(self):
        history = History()
        too_early = datetime.fromtimestamp(1_800_000, timezone.utc)
        self.assertRaises(ValueError, history.record, slate("x", "y"), too_early)
        self.assertRaises(ValueError, history.record, slate("x", ""), NOW)
        self.assertRaises(ValueError, history.record_skip, "t", too_early)
        self.assertEqual(history, History())
        for text, cause in [
            ("", "line 1"),
            ("{}", "must have the lists"),
            ('{"promoted_ms":["1"],"skipped_ms":{}}', "'1' is not a plausible time"),
            ('{"promoted_ms":7,"skipped_ms":{}}', "must be a list"),
            ('{"promoted_ms":[],"skipped_ms":[]}', "must have the lists"),
            ('{"promoted_ms":[],"skipped_ms":{},"campaigns":7}', "must have the lists"),
            ("[]", "must have the lists"),
            (STORED[:40], "line 1"),
            (STORED.replace("[1800000000000,", "[1800000000,"), "1800000000 is not a plausible time"),
            (STORED.replace("[1800000000000,", "[null,"), "None is not a plausible time"),
            (STORED.replace("[1800000000000,", "[1800000000001,"), "ascending"),
            (STORED.replace("[1800000000000,", "["), "the same length"),
            (STORED.replace('"spring"', "7"), "7 is not the name"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(ValueError, cause):
                History.from_json(text)


class Requests(Blocking):
    def test_an_empty_history_is_sent(self):
        client, requests = self.serve(BuildSlateResponse())
        for history in [History(), None]:
            client.build_slate(RELEVANCES, 2, history=history, **WHO)
        self.assertEqual([request.HasField("history") for request in requests], [True, False])

    def test_every_request_carries_the_history(self):
        client, requests = self.serve(slate_reply)
        history = History.from_json(STORED)
        past = {"history": history, "skipped_track_ids": ["a"]}
        client.build_own_slate(RELEVANCES, ["b", "a"], **past, **WHO)
        client.build_slate(RELEVANCES, 2, **past, **WHO)
        client.build_scored_slate(RELEVANCES, lambda scores: ["b", "a"], **past, **WHO)
        slates = [getattr(request, "slate", request) for request in requests]
        self.assertEqual([(sent.history, sent.promoted_recently) for sent in slates], [(history.to_message(), 2)] * 4)
        self.assertEqual([sorted(sent.skipped_track_ids) for sent in slates], [["a", "d"]] * 4)


class AsyncRequests(Asyncio, Requests):
    pass
