"""The Kafka consumer, against librdkafka's mock cluster and a real node. `PROGRAM` names the program `andante`."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
import time
import unittest
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import quote

from batches import echo
from mocks import Blocking, results
from play_logs import GROUP_SETTINGS, PATIENCE_S, Cluster, Kafka, Log, Processes, kill, row, until

from andante import placement_id
from andante.play_log import BadRowError, LogMapping, Reversal, Skipped
from andante.settling import settle
from andante.v1.outcome_pb2 import OutcomeKind

CASES = json.loads((Path(__file__).parents[2] / "src/data/ingest/read/cases.json").read_text())
TOKEN = bytes([3] + [0xFB] * 63)
# Unlike a real broker, the mock refuses a member whose SyncGroup request arrives after that of the group's leader, and
# then repeats the rebalance. The leader first asks for metadata, so this delay lets the other members arrive before it.
ROUND_TRIP_MS = 100


def meaning(mapping: LogMapping, text: str) -> str:
    standard = base64.b64encode(TOKEN).decode()
    encodings = {"T": base64.urlsafe_b64encode(TOKEN).decode().rstrip("="), "STANDARD": standard}
    for name, value in (encodings | {"URL": quote(standard, ""), "HEX": TOKEN.hex(), "ID": "p" + "0a" * 41}).items():
        text = text.replace(f"<{name}>", value)
    try:
        entry = mapping.read(text)
    except BadRowError as error:
        return f"bad {error}"
    if isinstance(entry, Skipped):
        return "ignored" if entry is Skipped.IGNORED else "no token"
    if isinstance(entry, Reversal):
        return {TOKEN: "reversal", "p" + "0a" * 41: "reversal by id"}[entry.play]
    assert entry.token == TOKEN
    kind = OutcomeKind.Name(entry.kind).removeprefix("OUTCOME_KIND_")
    return f"{kind} {entry.stream_ms}{' last' * entry.last}{' new' * entry.new_listener}"


class Patience(Blocking):
    def test_only_the_last_report_of_a_batch_of_rows_is_patient(self) -> None:
        client, requests = self.serve(echo, echo, results("UNKNOWN"), echo)
        token = base64.urlsafe_b64encode(TOKEN).decode()
        rows = [json.dumps({"token": token, "kind": kind}).encode() for kind in ["impression"] + ["not_used"] * 1_001]
        settle(client, LogMapping({}), rows, self.fail, patient=True)
        sent = [(len(request.events), request.patient) for request in requests]
        self.assertEqual(sent, [(1, False), (1_000, False), (1, True), (1, False)])


class Mappings(unittest.TestCase):
    def test_rows_mean_the_same_as_for_ingest(self) -> None:
        for case in CASES["mappings"]:
            for text, expected in case["rows"]:
                read = meaning(LogMapping(case["mapping"]), text)
                is_bad = expected.startswith("bad ") and read.startswith("bad ") and expected[4:] in read
                self.assertTrue(is_bad or read == expected, f"{text} is {read}, not {expected}")
        for options, cause in [*CASES["refused"], ({"token": "a"}, "unknown key"), ({"as": 1}, "must be a string")]:
            self.assertRaisesRegex(ValueError, cause, LogMapping, options)


class Group(unittest.TestCase):
    def test_each_play_bills_once_through_rebalances_kills_and_an_outage(self) -> None:
        with TemporaryDirectory() as name, Processes() as processes:
            folder = Path(name)
            cluster = Cluster(processes, Path(os.environ["PROGRAM"]), folder, 1, 20, int(os.environ.get("PORT", 0)))
            kafka, tokens = Kafka(processes, folder, round_trip_ms=ROUND_TRIP_MS), cluster.place(2_000)
            log, places = Log.of(tokens, seed=1), []
            parts = iter([log.rows[start : start + 1_100] for start in range(0, len(log.rows), 1_100)])

            def consume(name: str, *options: str) -> subprocess.Popen[bytes]:
                said = processes.enter_context((folder / name).open("w"))
                processes.callback(lambda: print(f"{name} said:", (folder / name).read_text(), file=sys.stderr))
                return kafka.consume(cluster.addresses, *options, stdout=said, stderr=said)

            def until_it_says(name: str, text: str) -> None:
                until(f"{name} to say {text}", lambda: text in (folder / name).read_text())

            def stop(consumer: subprocess.Popen[bytes]) -> None:
                consumer.terminate()
                self.assertEqual(consumer.wait(PATIENCE_S), 0)

            # A wrong mapping commits nothing.
            places += kafka.produce(next(parts))
            wrong = consume("wrong", "--token-field", "tokn")
            until_it_says("wrong", "no row so far has the field `tokn`")
            stop(wrong)
            self.assertEqual((kafka.lag(), cluster.billed()), (len(places), 0))

            first = consume("first")
            until("the first part", lambda: kafka.lag() == 0)

            # The outage lasts longer than a consumer may go without polling, and a second one joins during it.
            kill(cluster.nodes[0])
            outage = next(parts)
            places += kafka.produce(outage)
            until_it_says("first", "the cluster does not answer")
            second = consume("second")
            until_it_says("second", "the cluster does not answer")
            time.sleep(GROUP_SETTINGS["max.poll.interval.ms"] / 1_000)
            self.assertLessEqual(len(outage) - kafka.lag(), 20, "only rows without a report may be committed")
            self.assertNotIn("maximum poll interval", (folder / "first").read_text())

            # The second one dies with its batch, and the first one gets its paused partitions back.
            kill(second)
            cluster.start(0)
            places += kafka.produce(next(parts))
            until("the third part", lambda: kafka.lag() == 0)
            places += kafka.produce(next(parts))
            kill(first)
            third = consume("third", "--kind", "fraud=reversal", "--reason", "fraud")
            until("the last part", lambda: kafka.lag() == 0)
            self.assertEqual((len(places), cluster.billed()), (len(log.rows), len(tokens)))
            until_it_says("third", "the mapping has changed")
            self.assertNotIn("the mapping has changed", (folder / "first").read_text())
            rejected = kafka.rejected()
            self.assertEqual(rejected.keys(), {places[index] for index in log.bad})
            self.assertEqual({reject["status"] for reject in rejected.values()}, {"BAD_ROW", "INVALID_TOKEN"})

            by_id = json.dumps({"event": "fraud", "placement_id": placement_id(tokens[1])})
            kafka.produce([row(tokens[0], "fraud"), by_id])
            until("the reversals", lambda: kafka.lag() == 0)
            stop(third)
            self.assertEqual(json.loads((folder / "third").read_text().splitlines()[-1])["results"]["reversed"], 2)

            # A reject that cannot reach its topic keeps its offset from being committed.
            kafka.produce([row(tokens[0], "x" * 2_000)])
            consume("limited", "-Xmessage.max.bytes=1000")
            until_it_says("limited", "does not take the rejects")
            self.assertEqual(kafka.lag(), 1)
