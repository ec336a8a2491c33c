"""Both clients, the example and the README against the real nodes in ANDANTE_ADDR, ANDANTE_CA and ANDANTE_TOKEN."""

import math
import os
import re
import subprocess
import sys
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path

from mocks import DEADLINE_S, Asyncio, Blocking

import andante
from andante import Client, History, impression, last_report, not_used, saved, status_name
from andante.v1.campaign_pb2 import DELIVERY_CONDITION_IN_FLIGHT, WatchPacingRequest
from andante.v1.campaign_pb2_grpc import CampaignServiceStub
from andante.v1.cluster_pb2 import UpdateClusterSettingsRequest
from andante.v1.cluster_pb2_grpc import ClusterServiceStub
from andante.v1.feed_pb2 import FEED_ROW_KIND_BILLING, FEED_ROW_KIND_REVERSAL
from andante.v1.score_pb2 import DECISION_REASON_SKIPPED, BuildSlateRequest, GetScoresRequest
from andante.v1.score_pb2_grpc import SlateServiceStub

PACKAGE = Path(__file__).resolve().parents[2] / "src/client/python"
ADDRESSES = os.environ["ANDANTE_ADDR"]
ACCESS = {"ca_pem": Path(os.environ["ANDANTE_CA"]).read_bytes(), "token": os.environ["ANDANTE_TOKEN"]}
WHO = {"listener_id": "anna", "surface": "radio", "market": "SE"}
PATIENT = {"deadline_s": DEADLINE_S}
ORGANIC = dict.fromkeys("abcde", 1.0)
# Anna's point is 0.59.
HELD_OUT = {"listener_id": "anna", "hold_out_share": 0.6}
# The budget is so large that pacing never holds a promotion back.
MONEY = {"budget": Decimal(1_000_000), "price": Decimal("0.02")}


def run(*arguments):
    ran = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=False)
    if ran.returncode:
        raise AssertionError(ran.stderr)
    return ran.stdout


def until(call, is_done):
    """Repeats a call until its result is done. A node may learn about a new campaign a moment after its creation."""
    deadline = time.monotonic() + DEADLINE_S
    while not is_done(result := call()):
        if time.monotonic() > deadline:
            raise AssertionError(f"the last result was {result}")
    return result


class Live(Blocking):
    def setUp(self):
        self.andante = self.client(ADDRESSES, **ACCESS)
        self.name = f"live-{uuid.uuid4().hex[:8]}"
        self.settings = {"owner": self.name, "track_ids": [self.name], "end": timedelta(hours=2), **MONEY}

    def promote(self, **options):
        """Returns the first slate with a token. By default it is for a new listener, who has reached no cap."""
        options = WHO | {"listener_id": uuid.uuid4().hex} | PATIENT | options
        relevances = ORGANIC | {self.name: 0.999}
        return until(
            lambda: self.andante.build_slate(relevances, len(ORGANIC), **options), lambda s: s.placements or s.held_out
        )

    def test_last_reports_bill_or_free_their_money_and_hold_outs_never_bill(self):
        self.andante.create_campaign(self.name, **self.settings, **PATIENT)
        streamed, skipped, unused = (self.promote().placements[self.name] for _ in range(3))
        control = self.promote(arm=2, **HELD_OUT)
        self.assertEqual((control.tracks, control.placements), (list(ORGANIC), {}))
        table = [
            (impression(streamed), "RECORDED"),
            (last_report(streamed, 187_000), "BILLED"),
            (saved(streamed.token), "RECORDED"),
            (last_report(skipped, 4_000, skipped=True), "RELEASED"),
            (not_used(unused), "RELEASED"),
            (last_report(control.held_out[self.name], 187_000), "RECORDED"),
        ]
        batcher = self.batcher(self.andante)
        for event, status in table:
            result = batcher.send(event).result(2 * DEADLINE_S)
            # The first attempt may have been counted if the shard's leader changed during it.
            self.assertIn(status_name(result), [status, "DUPLICATE"] if result.retried else [status])
        ledger = self.andante.get_campaign(self.name, **PATIENT).ledger
        counts = (ledger.settled, ledger.billed, ledger.skips, ledger.saves, ledger.held_out_streams)
        self.assertEqual(counts, (Decimal("0.02"), 1, 1, 1, 1))

    def test_a_promoted_track_displaces_no_track_of_a_running_campaign(self):
        rival, near = f"{self.name}-rival", f"{self.name}-near"
        self.andante.create_campaign(self.name, **self.settings | {"track_ids": [self.name, rival, near]}, **PATIENT)
        relevances = {"first": 1.0, "second": 0.99, rival: 0.98, near: 0.97, self.name: 0.96}

        def rank(scores):
            boosted = {track: relevance * (1 + scores.of(track)) for track, relevance in relevances.items()}
            given.append(scores)
            chosen = sorted(boosted, key=lambda track: (scores.protects(track), boosted[track]), reverse=True)[:3]
            return sorted(chosen, key=relevances.get, reverse=True)

        given = []
        options = {"organic_depth": 4, **WHO, **PATIENT}
        slate = until(lambda: self.andante.build_scored_slate(relevances, rank, **options), lambda s: s.placements)
        self.assertEqual((slate.tracks, slate.displaced), (["first", rival, self.name], ["second"]))
        self.assertEqual([track for track in relevances if given[-1].of(track)], [self.name])
        self.assertEqual([track for track in relevances if given[-1].protects(track)], [rival])
        self.assertEqual((slate.owners, slate.opt_ins), ({self.name: self.name}, set()))
        self.assertAlmostEqual(slate.listener_cost, 0.03 / 2.97)

        limits = {"skipped_track_ids": [near], **WHO, **PATIENT}
        slate = until(lambda: self.andante.build_slate(relevances, 3, **limits), lambda s: s.placements)
        self.assertEqual((slate.tracks, list(slate.placements)), (["first", self.name, rival], [self.name]))

    def test_a_history_counts_both_groups_and_keeps_a_skipped_track_from_promotion(self):
        self.andante.create_campaign(self.name, **self.settings, **PATIENT)
        history, now = History(), datetime.now(timezone.utc)
        for group in [{}, HELD_OUT]:
            history.record(self.promote(history=history, **group), now)
        self.assertEqual(history.promoted_recently, 2)
        history.record_skip(self.name, now)
        slate = BuildSlateRequest(track_ids=["organic", self.name], relevances=[1.0, 0.99], slate_length=1, **WHO)
        slate.skipped_track_ids.extend(history.skipped_track_ids)
        request = GetScoresRequest(slate=slate, explain=True)
        reply = until(
            lambda: self.andante.call(lambda node: SlateServiceStub(node).GetScores, request, DEADLINE_S),
            lambda r: r.decisions,
        )
        self.assertEqual((list(reply.scores), reply.decisions[0].reason), ([0, 0], DECISION_REASON_SKIPPED))

    def test_parallel_requests_with_one_history_keep_a_cap(self):
        self.andante.create_campaign(self.name, **self.settings, frequency_cap=1, **PATIENT)
        self.until_connected(self.andante)
        relevances = ORGANIC | {self.name: 0.999}

        def shelf(listener):
            options = WHO | PATIENT | {"listener_id": listener, "history": History()}
            return len(self.andante.build_slate(relevances, len(ORGANIC), **options).placements)

        with ThreadPoolExecutor(6) as pool:
            for _ in range(5):
                self.assertEqual(until(lambda: sum(pool.map(shelf, [uuid.uuid4().hex] * 6)), bool), 1)

    def test_an_own_slate_keeps_its_order_and_its_history_reaches_the_cap(self):
        self.andante.create_campaign(self.name, **self.settings, frequency_cap=1, **PATIENT)
        relevances = {"a": 1.4, "b": 1.0, "x": 0.99, "y": 0.99, self.name: 0.98}
        own = ["seed", "b", 7, "a"]

        def build(history):
            # A node also counts its own latest placements, so only a new listener shows what the history does.
            options = WHO | PATIENT | {"listener_id": uuid.uuid4().hex}
            return self.andante.build_own_slate(relevances, own, pinned=["seed"], history=history, **options)

        history = History()
        slate = until(lambda: build(history), lambda s: s.placements or s.error)
        self.assertEqual((slate.tracks, slate.displaced, slate.error), (["seed", self.name, 7, "a"], ["b"], None))
        history.record(slate, datetime.now(timezone.utc))
        self.assertEqual(build(History.from_json(history.to_json())), andante.Slate(own))
        history.record_not_used(slate.placements[self.name])
        until(lambda: build(history), lambda s: s.placements)

    def test_faulty_input_never_breaks_a_slate(self):
        self.andante.create_campaign(self.name, **self.settings, **PATIENT)
        relevances = {f"t{number}": 0.5 for number in range(600)} | {7: 1.0, "x" * 65: 1.0, "": None, self.name: 0.99}
        relevances |= {"huge": 2e6, "infinite": math.inf}
        options = WHO | PATIENT
        slate = until(lambda: self.andante.build_slate(relevances, 4, **options), lambda s: s.placements or s.error)
        self.assertEqual(slate.tracks, ["infinite", "huge", 7, self.name])
        self.assertEqual((slate.displaced, slate.error), (["x" * 65], None))
        for field in ["market", "listener_id"]:
            slate = self.andante.build_slate(relevances, 4, **options | {field: ""})
            self.assertEqual((slate.tracks, list(slate.error.violations)), (["infinite", "huge", 7, "x" * 65], [field]))

    def test_a_reversal_is_a_credit_in_the_ledger_the_report_and_the_feed(self):
        self.andante.create_feed_reader(self.name, **PATIENT)
        self.assertIn(self.name, [reader.name for reader in self.andante.get_feed_status(**PATIENT).readers])
        self.andante.create_campaign(self.name, **self.settings, late_window=timedelta(days=1), **PATIENT)
        genuine, fraudulent, unplayed = (self.promote().placements[self.name] for _ in range(3))
        events = [last_report(genuine, 187_000, new_listener=True), last_report(fraudulent, 187_000)]
        self.andante.report(events, DEADLINE_S)
        self.andante.reverse([fraudulent], "stream farm", **PATIENT)
        results = self.andante.reverse([fraudulent, unplayed, b"damaged"], "stream farm", **PATIENT)
        self.assertEqual(list(map(status_name, results)), ["DUPLICATE", "NOT_BILLED", "INVALID_TOKEN"])
        ledger = self.andante.get_campaign(self.name, **PATIENT).ledger
        self.assertEqual((ledger.settled, ledger.credited, ledger.reversed), (Decimal("0.04"), Decimal("0.02"), 1))
        self.assertEqual(self.andante.get_report(campaign=self.name).summary.total.credited_micros, 20_000)
        reached = self.andante.get_report("last-week..this-week", by="track", campaign=self.name, audience=True)
        self.assertEqual([row.key for row in reached.rows], [self.name])
        self.assertEqual(reached.summary.audience.estimated_new_listeners, 1)
        self.assertEqual(len(self.andante.get_report(campaign=self.name, label="album=none").rows), 0)

        def plays(batches):
            rows = [row for batch in batches for row in batch.rows if row.campaign == self.name and row.plays]
            return [(row.kind, row.amount_micros, row.reason) for row in rows]

        batches = list(self.andante.read_feed(self.name))
        billing, reversal = (FEED_ROW_KIND_BILLING, 20_000, ""), (FEED_ROW_KIND_REVERSAL, -20_000, "stream farm")
        self.assertEqual(plays(batches), [billing, billing, reversal])
        self.andante.acknowledge_feed(self.name, [batch.cursor for batch in batches], **PATIENT)
        self.assertEqual(plays(self.andante.read_feed(self.name)), [])
        self.andante.delete_feed_reader(self.name, **PATIENT)
        with self.assertRaises(andante.NotFoundError):
            next(self.andante.read_feed(self.name))

    def test_lift_counts_the_placements_and_streams_of_both_groups(self):
        self.andante.create_campaign(self.name, **self.settings, **PATIENT)
        slates = [self.promote(listener_id=f"listener-{number}", hold_out_share=0.5) for number in range(20)]
        promoted = [slate.placements[self.name] for slate in slates if slate.placements]
        held_out = [slate.held_out[self.name] for slate in slates if slate.held_out]
        self.andante.report([last_report(played, 187_000) for played in [*promoted[:3], held_out[0]]], DEADLINE_S)
        expected, deadline = [(len(promoted), 3), (len(held_out), 1)], time.monotonic() + DEADLINE_S
        # Nodes pass on their counts of placements in the background.
        while True:
            lift = self.andante.lift(self.name)
            counts = [(group.placements, group.streams) for group in (lift.promoted, lift.held_out)]
            if counts == expected or time.monotonic() > deadline:
                break
        self.assertEqual((counts, lift.HasField("estimate")), (expected, False))
        self.assertGreater(lift.held_out_needed, 0)

    def test_a_track_is_listed_while_it_is_blocked(self):
        blocked = self.andante.block_track(self.name, "rights dispute", **PATIENT)
        self.assertEqual((blocked.track_id, blocked.reason), (self.name, "rights dispute"))
        self.assertIn(blocked, self.andante.list_blocked_tracks(**PATIENT))
        self.assertEqual(self.andante.unblock_track(self.name, **PATIENT), blocked)
        self.assertNotIn(blocked, self.andante.list_blocked_tracks(**PATIENT))

    def test_a_campaign_keeps_its_settings_from_creation_to_deletion(self):
        start = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(days=1)
        settings = self.settings | {
            "labels": {"genre": "folk"},
            "surfaces": ["radio"],
            "markets": ["SE"],
            "start": start,
            "end": start + timedelta(days=7),
            "billable": "impression",
            "min_stream": timedelta(seconds=20),
            "hold": timedelta(minutes=10),
            "relevance_floor": 0.25,
            "relative_floor": 0.5,
            "boost_cap": 2.0,
            "frequency_cap": 3,
            "frequency_window": timedelta(hours=6),
            "expected_billable_share": 0.75,
            "display_name": "Vår EP",
            "daily_cap": Decimal("2.00"),
            "time_zone": "Europe/Stockholm",
            "late_window": timedelta(days=7),
        }
        created = self.andante.create_campaign(self.name, **settings, **PATIENT)
        self.assertEqual({name: getattr(created, name) for name in settings}, settings)
        self.assertEqual((created.state, created.phase, created.deleted), ("active", "scheduled", None))
        self.assertEqual(self.andante.explain_campaign(self.name, **PATIENT).blocked_by, DELIVERY_CONDITION_IN_FLIGHT)
        updated = self.andante.update_campaign(self.name, budget="7.5", etag=created.etag, **PATIENT)
        self.assertEqual((updated.budget, updated.markets), (Decimal("7.5"), ["SE"]))
        creation, change = self.andante.list_campaign_changes(self.name, **PATIENT).changes
        self.assertEqual((creation.created, change.author, change.changes[0].field), (True, "music", "budget_micros"))
        with self.assertRaises(andante.StaleEtagError) as stale:
            self.andante.pause_campaign(self.name, etag=created.etag, **PATIENT)
        self.assertEqual(stale.exception.metadata["etag"], updated.etag)

        request = WatchPacingRequest(name=self.name)
        replies = self.andante.call(lambda node: CampaignServiceStub(node).WatchPacing, request, DEADLINE_S)
        self.assertEqual(next(replies).budget_micros, 7_500_000)
        replies.close()
        watch = self.andante.watch_pacing(self.name, interval=timedelta(milliseconds=100), **PATIENT)
        self.assertEqual(next(watch).budget, Decimal("7.5"))
        changes = [self.andante.pause_campaign, self.andante.resume_campaign, self.andante.end_campaign]
        self.assertEqual([change(self.name, **PATIENT).state for change in changes], ["paused", "active", "ended"])
        self.assertEqual(list(watch)[-1].phase, "ended")
        self.assertIsNone(self.andante.delete_campaign(self.name, **PATIENT))
        self.assertIsNotNone(self.andante.get_campaign(self.name, deleted=True, **PATIENT).deleted)

    def test_a_forecast_is_unknown_without_traffic_and_follows_the_counted_requests(self):
        unseen = self.andante.forecast(**self.settings, **PATIENT)
        self.assertEqual((unseen.plays, unseen.deliverable_budget, unseen.limit), (None, None, "too_little_traffic"))
        with self.assertRaises(andante.NotFoundError):
            self.andante.forecast_edit(self.name, **PATIENT)
        self.andante.create_campaign(self.name, **self.settings, **PATIENT)

        def after_requests():
            for _ in range(20):
                self.andante.report([last_report(self.promote().placements[self.name], 187_000)], **PATIENT)
            return self.andante.forecast_edit(self.name, budget=2_000_000, **PATIENT)

        edit = until(after_requests, lambda forecast: forecast.plays)
        self.assertTrue(0 < edit.delivered_plays <= edit.plays.low <= edit.plays.expected <= edit.plays.high, edit)
        self.assertEqual(edit.goal_plays, 100_000_000)
        release = {**self.settings, "track_ids": ["new-release"]}
        sheet = self.andante.forecast_campaigns({f"{self.name}-new": release}, like=self.name, **PATIENT)
        self.assertGreater(sheet[f"{self.name}-new"].plays.expected, 0)
        suggested = self.andante.suggest_tracks([self.name, "unseen"], owner=self.name, **PATIENT)
        self.assertEqual([track.track_id for track in suggested.tracks], [self.name])
        opt_in = self.andante.forecast_opt_in([self.name], owner=self.name, period=timedelta(days=7), **PATIENT)
        self.assertEqual((opt_in.track_count, opt_in.period), (1, timedelta(days=7)))
        self.assertTrue(self.andante.explain_campaign(self.name, **PATIENT).projection.known)

    def test_a_campaign_needs_attention_while_its_tracks_are_blocked(self):
        self.andante.create_campaign(self.name, **self.settings, **PATIENT)
        self.andante.block_track(self.name, "disputed", **PATIENT)
        self.addCleanup(self.andante.unblock_track, self.name, **PATIENT)
        until(
            lambda: [one.attention for one in self.andante.list_campaigns(owner=self.name, needs_attention=True)],
            lambda reasons: reasons == ["It cannot deliver, because all its tracks are blocked."],
        )

    def test_an_import_creates_and_updates_campaigns(self):
        names = [f"{self.name}-{number}" for number in range(2)]
        imported = self.andante.import_campaigns(dict.fromkeys(names, self.settings))
        self.assertEqual((imported.created + imported.unchanged, imported.failed), (2, 0))
        self.assertEqual(self.andante.import_campaigns({names[1]: {"budget": 9}}).failed, 1)
        self.assertEqual(self.andante.import_campaigns({names[1]: {"budget": 9}}, update=True).failed, 0)
        listed = [(c.name, c.budget) for c in self.andante.list_campaigns(owner=self.name, **PATIENT)]
        self.assertEqual(listed, [(names[0], MONEY["budget"]), (names[1], 9)])

    def test_the_errors_of_a_node_have_types_and_details(self):
        with self.assertRaises(andante.InvalidRequestError) as invalid:
            self.andante.create_campaign(self.name, end=timedelta(hours=1), **MONEY, **PATIENT)
        self.assertEqual(set(invalid.exception.violations), {"spec.owner", "spec.track_ids"})
        self.assertRegex(str(invalid.exception), r"(?s)^INVALID_REQUEST: .*spec\.owner.*spec\.track_ids")
        with self.assertRaises(andante.NotFoundError):
            next(self.andante.watch_pacing(self.name, **PATIENT))
        with self.assertRaises(andante.AccessDeniedError) as denied:
            request = UpdateClusterSettingsRequest()
            self.andante.call(lambda node: ClusterServiceStub(node).UpdateClusterSettings, request, DEADLINE_S)
        self.assertEqual((denied.exception.reason, denied.exception.metadata["role"]), ("ROLE_NEEDED", "operator"))


class AsyncLive(Asyncio, Live):
    pass


class Documents(unittest.TestCase):
    def test_the_ledger_equals_what_the_example_ranker_billed(self):
        printed = run(PACKAGE / "examples/ranker.py", f"--deadline-s={DEADLINE_S}")
        billed = {name: Decimal(amount) for name, amount in re.findall(r"(\S+): the ranker billed ([\d.]+),", printed)}
        self.assertEqual(len(billed), 2, printed)
        self.assertGreater(sum(billed.values()), 0)
        with Client(ADDRESSES, **ACCESS) as client:
            self.assertEqual({name: client.get_campaign(name, **PATIENT).ledger.settled for name in billed}, billed)
            spent = {row.campaign: row.figures.spent_micros for row in client.get_report(by=["campaign"]).rows}
            self.assertEqual({name: andante.from_micros(spent[name]) for name in billed}, billed)

    def test_the_programs_in_the_readme_run(self):
        programs = re.findall(r"```python\n(.*?)```", (PACKAGE / "README.md").read_text(encoding="utf-8"), re.DOTALL)
        text = "\n".join(programs).replace('"127.0.0.1:7400"', f"{ADDRESSES!r}, **{ACCESS!r}")
        self.assertRegex(run("-c", text), r"autumn-ep running \d")
