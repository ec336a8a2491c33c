"""Bills the plays in Kafka topics. It needs the extra `andante-client[kafka]`, and `andante-kafka` runs it.

The consumer works on one batch of messages at a time. A second thread reports the batch and produces its rejects, and
only then are the batch's offsets committed. While that takes long, the first thread keeps polling with all partitions
paused, so that the group does not exclude the consumer. A kill or a rebalance only repeats messages.
"""

from __future__ import annotations

import json
import logging
import math
import re
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from threading import Event
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from andante.client import Client
from andante.errors import TransientError
from andante.play_log import LogMapping
from andante.settling import Settled, settle
from andante.v1.server_pb2 import GetServerInfoRequest
from andante.v1.server_pb2_grpc import ServerServiceStub

BATCH_MESSAGES_MAX = 2_000
BATCH_BYTES_MAX = 16 << 20
POLL_S = 0.2
# A batch that takes longer than this pauses the partitions.
PAUSE_AFTER_S = 0.5
RETRY_S = 1.0
COMPARE_WITHIN_S = 5.0
# The time for the last batch after a stop. Kubernetes kills a process after 30 seconds by default.
GRACE_S = 15.0
# Warnings of one kind, and the progress, are logged at most this often.
LOG_EVERY_S = 60.0
# This many rows in a row without a report cause a warning, before and after the first report.
DRY_ROWS_MAX = (1_000, 100_000)
# The guarantees depend on these settings, so a configuration cannot change them.
FIXED_SETTINGS = {"enable.auto.commit": "false", "enable.partition.eof": "false", "acks": "all"}
READ_AGAIN = (
    "To read earlier messages again, stop the consumers and reset the group's offsets, for example with "
    "`kafka-consumer-groups --reset-offsets --to-datetime`. Plays that have billed do not bill twice"
)

log = logging.getLogger("andante.kafka")

Partition = tuple[str, int]


class AbandonedError(Exception):
    """The consumer was stopped during an outage. Its last batch is not committed, and will be read again."""


@dataclass(frozen=True)
class _Row:
    partition: Partition
    offset: int
    value: bytes | None
    # How often the partition had been taken from this consumer when the row arrived.
    revocations: int


class PlayConsumer:
    """A member of a consumer group that reports each message as one row of a play log.

    Attributes:
        counts: The rows so far, by their results.
        has_matched: Whether any row has had the token's field. Until then no offset is committed, so that a wrong
            mapping skips nothing.
    """

    def __init__(
        self, client: Client, mapping: LogMapping, settings: Mapping[str, str], topics: Sequence[str], rejects: str
    ) -> None:
        """`settings` are librdkafka's, with at least `bootstrap.servers` and `group.id`. `rejects` is a topic.

        Raises:
            ValueError: The rejects would be consumed again, or a setting would break the guarantees.
            KafkaException: A setting is invalid.
        """
        if any(topic == rejects or (topic.startswith("^") and _matches(topic, rejects)) for topic in topics):
            raise ValueError(f"the topic {rejects} cannot be both a source and the topic of rejects")
        for key, value in FIXED_SETTINGS.items():
            if settings.get(key, value) != value:
                raise ValueError(f"the setting {key} must be {value}")
        self.counts: Counter[str] = Counter()
        self.has_matched = False
        self._client, self._mapping, self._topics, self._rejects = client, mapping, list(topics), rejects
        # The library logs each setting that is meant for the other side, so those lines are left out.
        library = logging.getLogger("andante.kafka.librdkafka")
        library.addFilter(_is_news)
        defaults = {"auto.offset.reset": "earliest", "message.timeout.ms": "30000", "error_cb": self._on_error}
        complete: dict[str, Any] = {**defaults, **settings, **FIXED_SETTINGS, "logger": library}
        self._consumer, self._producer = Consumer(complete), Producer(complete)
        self._stop, self._abandon = Event(), Event()
        self._stopped_at = math.inf
        self._revocations: Counter[Partition] = Counter()
        self._uncommitted: dict[Partition, _Row] = {}
        self._logged_at: dict[str, float] = {}
        self._dry_rows = 0
        # Each offset is committed with the cluster's epoch and the mapping, so that a later consumer notices a change.
        self._epoch, self._epoch_at = "", -math.inf
        self._compared: set[Partition] = set()

    def stop(self) -> None:
        """Lets `run` finish its batch and return. A signal handler may call it."""
        self._stopped_at = min(self._stopped_at, time.monotonic())
        self._stop.set()

    def run(self) -> None:
        """Consumes until `stop` is called, and then leaves the group.

        Raises:
            AbandonedError: The last batch could not be finished.
            RefusedError: Andante refuses the reports, for example because the access token lacks a role.
            KafkaException: The consumer has a fatal error.
        """
        self._consumer.subscribe(self._topics, on_revoke=self._on_revoke, on_lost=self._on_revoke)
        with ThreadPoolExecutor(1) as worker:
            try:
                rows: list[_Row] = []
                while not self._stop.is_set():
                    if batch := self._fill(rows):
                        settling = worker.submit(self._settle, batch)
                        rows = self._stay_in_group(settling)
                        self._count(batch, settling.result())
                    self._commit()
            finally:
                self._abandon.set()
                self._consumer.close()

    def _poll(self, timeout_s: float) -> _Row | None:
        message = self._consumer.poll(timeout_s)
        if message is None:
            return None
        if (error := message.error()) is not None:
            self._on_error(error)
            return None
        topic, number, offset = message.topic(), message.partition(), message.offset()
        assert topic is not None and number is not None and offset is not None, "a message has a place"
        return _Row((topic, number), offset, message.value(), self._revocations[topic, number])

    def _fill(self, rows: list[_Row]) -> list[_Row]:
        """Adds the messages that are at hand, and waits only for the first one."""
        size = 0
        while len(rows) < BATCH_MESSAGES_MAX and size < BATCH_BYTES_MAX and (row := self._poll(0 if rows else POLL_S)):
            rows.append(row)
            size += len(row.value or b"")
        return rows

    def _stay_in_group(self, settling: Future[Settled]) -> list[_Row]:
        """Waits for a batch. Returns the rows that came from new partitions before these could be paused."""
        early: list[_Row] = []
        paused: set[Partition] = set()
        wait([settling], PAUSE_AFTER_S)
        while not settling.done():
            assigned = self._consumer.assignment()
            self._consumer.pause(assigned)
            paused.update((one.topic, one.partition) for one in assigned)
            if row := self._poll(POLL_S):
                early.append(row)
            if time.monotonic() > self._stopped_at + GRACE_S:
                self._abandon.set()
        # A partition stays paused if it is revoked and later comes back, so all are resumed.
        if paused:
            self._consumer.resume([TopicPartition(*partition) for partition in paused])
        return early

    def _settle(self, batch: list[_Row]) -> Settled:
        """Runs on the second thread."""
        self._follow_epoch()
        values = [row.value for row in batch]
        # A full batch means a backlog. It does not wait, so patience does not limit the throughput.
        is_full = len(batch) >= BATCH_MESSAGES_MAX or sum(len(value or b"") for value in values) >= BATCH_BYTES_MAX
        settled = settle(self._client, self._mapping, values, self._wait, patient=not (is_full or self._stop.is_set()))
        rejects = []
        for index, fields in sorted(settled.rejects.items()):
            (topic, partition), offset = batch[index].partition, batch[index].offset
            place = {"rejected_ms": time.time_ns() // 10**6, "topic": topic, "partition": partition, "offset": offset}
            rejects.append((f"{topic}/{partition}/{offset}", json.dumps(place | fields)))
            self._log("rejected", f"rows go to the topic {self._rejects}, such as {rejects[-1][0]}: {fields['reason']}")
        while rejects:
            rejects = self._produce(rejects)
        return settled

    def _follow_epoch(self) -> None:
        """Learns now and then whether the cluster was recovered or restored."""
        if time.monotonic() - self._epoch_at >= LOG_EVERY_S:
            with suppress(TransientError):
                info = self._client.call(lambda node: ServerServiceStub(node).GetServerInfo, GetServerInfoRequest())
                epoch = f"{info.cluster_id}/{info.incarnation}/{info.recovery}"
                self._warn_of_change(self._epoch, epoch, self._mapping.digest)
                self._epoch, self._epoch_at = epoch, time.monotonic()

    def _warn_of_change(self, earlier_epoch: str, epoch: str, earlier_digest: str) -> None:
        if earlier_epoch and epoch and earlier_epoch != epoch:
            self._log("recovered", f"the cluster was recovered or restored, and may have lost plays. {READ_AGAIN}")
        if earlier_digest != self._mapping.digest:
            self._log("remapped", f"the mapping has changed, and applies only to new messages. {READ_AGAIN}")

    def _produce(self, rejects: list[tuple[str, str]]) -> list[tuple[str, str]]:
        """Returns the rejects that have not reached their topic."""
        failed: dict[tuple[str, str], object] = {}

        def on_delivery(reject: tuple[str, str], error: KafkaError | None, _: Message) -> None:
            if error is not None:
                failed[reject] = error.str()

        for reject in rejects:
            key, value = reject
            try:
                self._producer.produce(
                    self._rejects, value.encode(), key.encode(), on_delivery=partial(on_delivery, reject)
                )
            except (BufferError, KafkaException) as error:
                failed[reject] = error
        while self._producer.flush(5 * RETRY_S):
            self._wait(f"the topic {self._rejects} does not confirm the rejects")
        if failed:
            self._wait(f"the topic {self._rejects} does not take the rejects: {next(iter(failed.values()))}")
        return list(failed)

    def _wait(self, cause: str) -> None:
        self._log("waiting", f"{cause} (will be retried)")
        if self._abandon.wait(RETRY_S):
            raise AbandonedError(f"stopped before the last rows had their results, because {cause}")

    def _count(self, batch: list[_Row], settled: Settled) -> None:
        self.counts += settled.counts
        self.has_matched |= settled.has_matched
        self._uncommitted |= {row.partition: row for row in batch}
        is_dry = settled.counts.keys() <= {"no_token", "ignored", "bad"}
        self._dry_rows = self._dry_rows + len(batch) if is_dry else 0
        if not self.has_matched:
            field = self._mapping.fields["token_field"]
            self._log("no_reports", f"no row so far has the field `{field}`, so no offset is committed yet")
        elif self._dry_rows >= DRY_ROWS_MAX[self._dry_rows < self.counts.total()]:
            self._log("no_reports", f"rows bring nothing to report ({self._dry_rows} in a row). Check the mapping")
        if settled.counts["too_late"]:
            advice = "Consume sooner, or give the campaigns a longer late window"
            self._log("too_late", f"plays arrive too late to bill ({self.counts['too_late']} so far). {advice}")
        if settled.counts["unknown"]:
            what = "plays are so old that the cluster no longer knows whether they have billed"
            self._log("unknown", f"{what} ({self.counts['unknown']} so far). Unless they have, consume sooner")
        if self._mapping.other_words:
            self._log("other_words", f"the kind * has stood for {json.dumps(self._mapping.other_words)}", logging.INFO)
        self._log("progress", f"rows so far: {json.dumps(self.counts, sort_keys=True)}", logging.INFO)

    def _commit(self) -> None:
        """A commit that fails is repeated later, unless the partition has meanwhile been taken away."""
        rows = [row for row in self._uncommitted.values() if row.revocations == self._revocations[row.partition]]
        if not rows or not self.has_matched:
            return
        try:
            if new := [TopicPartition(*row.partition) for row in rows if row.partition not in self._compared]:
                for earlier in self._consumer.committed(new, COMPARE_WITHIN_S):
                    self._compared.add((earlier.topic, earlier.partition))
                    if len(words := (earlier.metadata or "").split()) == 3 and words[0] == "andante":
                        self._warn_of_change(words[2], self._epoch, words[1])
            note = f"andante {self._mapping.digest} {self._epoch}"
            offsets = [TopicPartition(*row.partition, row.offset + 1, note) for row in rows]
            for result in self._consumer.commit(offsets=offsets, asynchronous=False) or []:
                if result.error is None:
                    del self._uncommitted[result.topic, result.partition]
        except KafkaException as error:
            self._on_error(error.args[0])

    def _on_revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self._revocations.update((one.topic, one.partition) for one in partitions)

    def _on_error(self, error: KafkaError) -> None:
        if error.fatal():
            raise KafkaException(error)
        self._log(error.name(), f"Kafka: {error.str()}")

    def _log(self, event: str, message: str, level: int = logging.WARNING) -> None:
        if time.monotonic() - self._logged_at.get(event, -math.inf) >= LOG_EVERY_S:
            self._logged_at[event] = time.monotonic()
            log.log(level, "%s", message)


def _matches(pattern: str, topic: str) -> bool:
    try:
        return re.match(pattern, topic) is not None
    except re.error as error:
        raise ValueError(f"the pattern {pattern} is invalid: {error}") from None


def _is_news(record: logging.LogRecord) -> bool:
    return "will be ignored by this" not in record.getMessage()
