"""The methods for campaigns and the streams, against mock nodes."""

import decimal
import threading
import unittest
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import grpc
from mocks import DEADLINE_S, DRAINING, LOST, Asyncio, Blocking, until_cancelled

import andante
from andante.campaign import FIELDS, to_spec
from andante.v1 import campaign_pb2 as messages
from andante.v1.campaign_pb2_grpc import CampaignServiceStub


def pacing(settled_micros):
    return messages.WatchPacingResponse(settled_micros=settled_micros)


class Conversions(unittest.TestCase):
    def test_every_field_of_the_api_has_a_setting_and_an_attribute(self):
        self.assertEqual(
            {"name", *(field for field, _ in FIELDS.values())}, set(messages.CampaignSpec.DESCRIPTOR.fields_by_name)
        )
        self.assertEqual(set(FIELDS), set(andante.CampaignSettings.__annotations__))
        self.assertLessEqual(set(FIELDS), set(andante.Campaign.__annotations__))
        for message, kind in [(messages.Ledger, andante.Ledger), (messages.WatchPacingResponse, andante.Pacing)]:
            names = {name.removesuffix("_micros").removesuffix("_ms") for name in message.DESCRIPTOR.fields_by_name}
            self.assertEqual(names, set(kind.__annotations__))

    def test_money_is_exact_whatever_the_precision_of_the_application(self):
        table = [("0.02", 20_000), ("500.00", 500_000_000), ("0.000001", 1), ("9007199254.740991", 2**53 - 1)]
        with decimal.localcontext(decimal.Context(prec=3)):
            for text, micros in table:
                self.assertEqual(to_spec("a", {"budget": Decimal(text)})[0].budget_micros, micros)
                self.assertEqual(str(andante.from_micros(micros)), text)

    def test_times_are_sent_in_utc(self):
        end = datetime(2030, 1, 1, 1, 0, 0, 1_000, timezone(timedelta(hours=1)))
        spec, _ = to_spec("a", {"end": end, "hold": timedelta(minutes=1)})
        self.assertEqual((spec.end_ms, spec.hold_ms), (1_893_456_000_001, 60_000))

    def test_a_late_window_of_zero_differs_from_the_default_of_the_cluster(self):
        self.assertTrue(to_spec("a", {"late_window": timedelta(0)})[0].HasField("late_window_ms"))
        self.assertFalse(to_spec("a", {})[0].HasField("late_window_ms"))

    def test_a_wrong_setting_is_named(self):
        for settings, problem in [
            ({"price": 0.02}, "price must be a Decimal"),
            ({"price": "0.0000001"}, "price must have at most six decimals"),
            ({"price": "1e-999999"}, "price must have at most six decimals"),
            ({"budget": "1,000"}, "budget must be an amount from 0 to 9007199254.740991"),
            ({"budget": -1}, "budget must be an amount"),
            ({"budget": Decimal("NaN")}, "budget must be an amount"),
            ({"budget": "1e999999"}, "budget must be an amount"),
            ({"end": datetime(2030, 1, 1)}, "end must have a time zone"),
            ({"end": 1_893_456_000}, "end must be a datetime"),
            ({"start": datetime(1970, 1, 1, tzinfo=timezone.utc)}, "start must be after"),
            ({"hold": 20}, "hold must be a timedelta"),
            ({"hold": timedelta(seconds=-1)}, "hold must not be negative"),
            ({"track_ids": "nl-01"}, "track_ids must be a list"),
            ({"markets": None}, "markets must not be None"),
            ({"billable": "click"}, "billable must be"),
            ({"frequency_cap": -1}, "frequency_cap cannot be -1"),
            ({"budget_micros": 1}, "'budget_micros' is not a setting"),
        ]:
            with self.subTest(settings=settings), self.assertRaisesRegex((TypeError, ValueError), problem):
                to_spec("a", settings)


class Campaigns(Blocking):
    def test_all_attempts_of_a_change_have_one_request_id(self):
        client, requests = self.serve(LOST, messages.UpdateCampaignResponse(warnings=["short hold"]))
        for _ in range(2):
            campaign = client.update_campaign("a", budget=5, markets=[], deadline_s=DEADLINE_S)
        self.assertEqual(campaign.warnings, ["short hold"])
        self.assertEqual(requests[0], requests[1])
        self.assertNotEqual(requests[1].request_id, requests[2].request_id)
        self.assertEqual(requests[0].update_mask.paths, ["budget_micros", "markets"])

    def test_a_change_stays_unknown_after_a_lost_answer_but_a_read_does_not(self):
        client, _ = self.serve(messages.GetCampaignResponse(), LOST, DRAINING)
        client.get_campaign("a", deadline_s=DEADLINE_S)
        with self.assertRaises(andante.UnknownFateError):
            client.update_campaign("a", budget=5, deadline_s=0.2)
        with self.assertRaises(andante.UnavailableError):
            self.serve(LOST)[0].get_campaign("a", deadline_s=0.05)

    def test_a_list_has_all_pages(self):
        first = messages.ListCampaignsResponse(campaigns=[{"spec": {"name": "a"}}], next_page_token="next")
        second = messages.ListCampaignsResponse(campaigns=[{"spec": {"name": "b"}, "phase": 99}])
        client, requests = self.serve(first, second)
        listed = client.list_campaigns(state="paused", deadline_s=DEADLINE_S)
        self.assertEqual([(campaign.name, campaign.phase) for campaign in listed], [("a", "unspecified"), ("b", "99")])
        self.assertEqual(requests[1], messages.ListCampaignsRequest(page_token="next", state="CAMPAIGN_STATE_PAUSED"))

    def test_a_stream_of_requests_is_repeated_as_a_whole(self):
        client, requests = self.serve(LOST, messages.ImportCampaignsResponse(created=2))
        records = [messages.ImportCampaignsRequest(spec={"name": name}) for name in "ab"]
        reply = client.call(lambda node: CampaignServiceStub(node).ImportCampaigns, iter(records), DEADLINE_S)
        self.assertEqual((reply.created, requests), (2, [records, records]))

    def test_a_watch_continues_after_its_node_stops(self):
        for end in ([], grpc.StatusCode.NOT_FOUND):
            client, _ = self.serve(DRAINING, [pacing(1), pacing(2), DRAINING], [pacing(3), LOST], end)
            watched = [update.settled for update in client.watch_pacing("a", deadline_s=DEADLINE_S)]
            self.assertEqual(watched, [Decimal(micros) / 1_000_000 for micros in (1, 2, 3)])

    def test_call_returns_the_replies_of_a_stream_and_does_not_repeat_them(self):
        client, requests = self.serve(LOST, [pacing(1), LOST])
        request = messages.WatchPacingRequest(name="a")
        replies = client.call(lambda node: CampaignServiceStub(node).WatchPacing, request, DEADLINE_S)
        self.assertEqual(next(replies), pacing(1))
        with self.assertRaises(andante.TransientError):
            next(replies)
        self.assertEqual(len(requests), 2)

    def test_a_watch_has_no_deadline_and_closing_it_cancels_the_call(self):
        cancelled, left_s = threading.Event(), []

        def first(request, context):
            context.add_callback(cancelled.set)
            left_s.append(context.time_remaining())
            return pacing(1)

        client, _ = self.serve([first, until_cancelled])
        watch = client.watch_pacing("a", deadline_s=DEADLINE_S)
        next(watch)
        watch.close()
        self.assertTrue(cancelled.wait(DEADLINE_S / 2))
        self.assertGreater(left_s[0], 86_400)

    def test_a_watch_without_a_first_reply_ends_at_its_deadline(self):
        client, _ = self.serve([until_cancelled])
        with self.assertRaisesRegex(andante.UnavailableError, "first reply did not arrive"):
            next(client.watch_pacing("a", deadline_s=0.1))


class AsyncCampaigns(Asyncio, Campaigns):
    pass
