"""Nodes, play logs and a mock Kafka cluster, for `kafka_consumer.py` and `tests/bench/ingest.py`."""

from __future__ import annotations

import base64
import json
import os
import random
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from itertools import cycle, islice
from pathlib import Path
from typing import TypeVar

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from andante import Client, RefusedError, TransientError

PATIENCE_S = 180
# By default, promotion may displace a quarter of a slate. These numbers keep a request within 500 candidates.
PROMOTED_MAX = 80
ORGANIC_PER_PROMOTED = 5
MAPPING = {
    "token_field": "promo.token",
    "kind_field": "event",
    "length_field": "played_s",
    "length_unit": "s",
    "kinds": {"playing": "stream", "ended": "last-stream"},
}
# The shortest times that the mock brokers handle reliably. They make rebalances quick.
SESSION_S = 4
GROUP_SETTINGS = {"session.timeout.ms": SESSION_S * 1_000, "max.poll.interval.ms": 6_000, "heartbeat.interval.ms": 300}

Value = TypeVar("Value")


def until(what: str, check: Callable[[], Value | None], pause_s: float = 0.1) -> Value:
    deadline = time.monotonic() + PATIENCE_S
    while not (value := check()):
        assert time.monotonic() < deadline, f"waited {PATIENCE_S} s for {what}"
        time.sleep(pause_s)
    return value


class Processes(ExitStack):
    """Kills its processes when it ends."""

    def start(self, command: Sequence[object], **options: object) -> subprocess.Popen[bytes]:
        process = self.enter_context(subprocess.Popen(list(map(str, command)), **options))
        self.callback(process.kill)
        return process


def kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


class Cluster:
    """Nodes on loopback, with campaigns whose pacing never binds."""

    def __init__(
        self, processes: Processes, program: Path, folder: Path, nodes: int, campaigns: int, first_port: int = 0
    ) -> None:
        self._processes, self._program, self._folder = processes, program, folder
        with ExitStack() as held:
            wanted = [first_port and first_port + number for number in range(3 * nodes)]
            ports = [held.enter_context(socket.create_server(("127.0.0.1", port))).getsockname()[1] for port in wanted]
        self._ports = [[f"127.0.0.1:{port}" for port in ports[3 * node : 3 * node + 3]] for node in range(nodes)]
        self.addresses = ",".join(grpc for grpc, _, _ in self._ports)
        self._join_token = ""
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.start(0)
        if nodes > 1:
            self._join_token = json.loads(until("a join token", lambda: self._ask(0, "access join-token")))[
                "join_token"
            ]
        for node in range(1, nodes):
            self.start(node)
        until("a healthy cluster", lambda: self._ask(0, "cluster status"), 0.3)
        self.client = processes.enter_context(Client(self.addresses))
        self._tracks = [f"track-{number}" for number in range(campaigns)]
        for track in self._tracks:
            money = {"budget": Decimal(10**9), "price": Decimal("0.000001")}
            times = {"end": timedelta(days=1), "hold": timedelta(minutes=10), "late_window": timedelta(hours=1)}
            # The frequency cap is the default one. An earlier release gets it only if it is named.
            self.client.create_campaign(track, owner="label", track_ids=[track], frequency_cap=3, **money, **times)

    def _ask(self, node: int, words: str) -> bytes | None:
        command = [self._program, *words.split(), "--json", "--addr", self._ports[node][0]]
        asked = subprocess.run(command, capture_output=True)
        return asked.stdout if asked.returncode == 0 else None

    def start(self, node: int) -> None:
        grpc, http, peer = self._ports[node]
        command = [self._program, "node", f"--data-dir={self._folder}/node-{node}", "--shards=4", "--log-filter=off"]
        command += [f"--grpc={grpc}", f"--http={http}", f"--peer={peer}"]
        command += [f"--join={self._ports[0][2]}"] if node else []
        variables = {name: value for name, value in os.environ.items() if not name.startswith("ANDANTE_")}
        variables |= {"ANDANTE_JOIN_TOKEN": self._join_token} if node else {}
        self.nodes[node] = self._processes.start(command, env=variables, stdout=subprocess.DEVNULL)
        until(f"node {node}", lambda: self._ask(node, "campaign list"), 0.2)

    def place(self, count: int) -> list[bytes]:
        tokens: list[bytes] = []
        promoted_count = min(PROMOTED_MAX, len(self._tracks))
        organic = {f"organic-{number}": 1.0 for number in range(ORGANIC_PER_PROMOTED * promoted_count)}
        promoted = cycle(self._tracks)

        def more() -> bool:
            relevances = organic | dict.fromkeys(islice(promoted, promoted_count), 0.999)
            # A returning listener would soon reach the frequency cap.
            who = {"listener_id": uuid.uuid4().hex, "surface": "radio", "market": "SE"}
            slate = self.client.build_slate(relevances, len(organic), deadline_s=10, **who)
            if isinstance(slate.error, RefusedError):
                raise slate.error
            tokens.extend(placement.token for placement in slate.placements.values())
            return len(tokens) >= count

        until("placements", more, 0)
        return tokens[:count]

    def billed(self) -> int:
        """The plays that the ledgers have billed."""

        def ledgers() -> list[int] | None:
            with suppress(TransientError):
                return [campaign.ledger.billed for campaign in self.client.list_campaigns()]
            return None

        return sum(until("the ledgers", ledgers))


def row(token: bytes | None, event: str = "ended", played_s: float = 187.5) -> str:
    promo = f'{{"token":"{base64.b64encode(token).decode()}"}}' if token else "null"
    return f'{{"user":"u-4821337","track":"t-90210","event":"{event}","played_s":{played_s},"promo":{promo}}}'


@dataclass
class Log:
    """Rows that bill each token, among duplicates, progress reports, rows without a token and 1 % bad rows."""

    rows: list[str]
    # The indexes of the rows that must be rejected.
    bad: set[int]

    # A log has about this many rows for each token.
    ROWS_PER_TOKEN = 2.02

    @staticmethod
    def of(tokens: Sequence[bytes], seed: int) -> Log:
        chance = random.Random(seed)
        rows: list[tuple[float, str, bool]] = []
        for number, token in enumerate(tokens):
            other = chance.choice([row(token), row(token, "playing", 12), row(token, "playing", 45), row(None)])
            good = [(row(token), False), (other, False)]
            if number % 50 == 0:
                forged = row(token[:-1] + bytes([token[-1] ^ 1]))
                cut = row(token)[: chance.randrange(1, 60)]
                good.append((chance.choice([forged, cut, row(token, "bought"), row(token, "ended", -1), "oops"]), True))
            # A row can be thousands of places away from the others of its token.
            rows += [(number + chance.uniform(0, 3_000), text, is_bad) for text, is_bad in good]
        rows.sort()
        return Log([text for _, text, _ in rows], {index for index, (_, _, is_bad) in enumerate(rows) if is_bad})


class Kafka:
    """librdkafka's mock cluster of three brokers. It speaks the protocol over TCP, and lives in this process."""

    GROUP, REJECTS = "andante", "rejects"

    def __init__(self, processes: Processes, folder: Path, topics: int = 1, round_trip_ms: int = 0) -> None:
        # A mock partition keeps only its last 5 MB, so a large log needs several topics.
        self.topics = [f"plays-{number}" for number in range(topics)]
        self._processes, self._mapping = processes, folder / "mapping.json"
        self._mapping.write_text(json.dumps(MAPPING))
        self._producer = Producer({"test.mock.num.brokers": 3, "test.mock.broker.rtt": round_trip_ms, "log_level": 3})
        about = [self._producer.list_topics(topic, PATIENCE_S) for topic in [*self.topics, self.REJECTS]]
        self.brokers = ",".join(f"{broker.host}:{broker.port}" for broker in about[0].brokers.values())
        self._partitions = len(about[0].topics[self.topics[0]].partitions)
        self._reader = Consumer(
            {"bootstrap.servers": self.brokers, "group.id": self.GROUP, "enable.auto.commit": False, "log_level": 2}
        )
        processes.callback(self._reader.close)
        self._ends = {(topic, number): 0 for topic in self.topics for number in range(self._partitions)}

    def produce(self, rows: Iterable[str]) -> list[tuple[str, int, int]]:
        """Returns the topic, the partition and the offset of each row."""
        places, partitions = [], list(self._ends)
        for index, text in enumerate(rows):
            topic, number = partitions[index % len(partitions)]
            self._producer.produce(topic, text.encode(), partition=number)
            places.append((topic, number, self._ends[topic, number]))
            self._ends[topic, number] += 1
            if index % 10_000 == 0:
                self._producer.flush(PATIENCE_S)
        assert self._producer.flush(PATIENCE_S) == 0
        return places

    def consume(self, addresses: str, *options: str, **output: object) -> subprocess.Popen[bytes]:
        command = [Path(sys.executable).with_name("andante-kafka"), *self.topics, "--brokers", self.brokers]
        command += ["--rejects", self.REJECTS, "--addr", addresses, "--mapping", self._mapping, *options]
        return self._processes.start(command + [f"-X{key}={value}" for key, value in GROUP_SETTINGS.items()], **output)

    def lag(self) -> int:
        """The messages whose offsets the group has not committed."""

        def committed() -> list[TopicPartition] | None:
            with suppress(KafkaException):
                return self._reader.committed([TopicPartition(*partition) for partition in self._ends], 10)
            return None

        return sum(self._ends.values()) - sum(max(one.offset, 0) for one in until("the offsets", committed))

    def rejected(self) -> dict[tuple[str, int, int], dict[str, object]]:
        """The rejects that their topic has now, by the places of their rows."""
        partitions = [TopicPartition(self.REJECTS, number, OFFSET_BEGINNING) for number in range(self._partitions)]
        left = sum(self._reader.get_watermark_offsets(partition, PATIENCE_S)[1] for partition in partitions)
        self._reader.assign(partitions)
        rejects = [json.loads(until("a reject", lambda: self._reader.poll(1), 0).value()) for _ in range(left)]
        return {(reject["topic"], reject["partition"], reject["offset"]): reject for reject in rejects}
