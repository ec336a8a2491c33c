"""Reports rows of a play log until each has a final status. The results have the names that `andante ingest` uses."""

from __future__ import annotations

import base64
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from andante.client import Client
from andante.outcomes import EVENTS_MAX, can_be_patient, status_name
from andante.play_log import BadRowError, LogMapping, Reversal, Skipped, is_play
from andante.v1 import outcome_pb2
from andante.v1.outcome_pb2 import OutcomeEvent, OutcomeResult, ReversalResult

# A reject keeps this much of a bad row.
TEXT_CHARS_MAX = 64 << 10
ACCEPTED = {
    "BILLED": "billed",
    "RECORDED": "recorded",
    "DUPLICATE": "duplicate",
    "RELEASED": "released",
    "REVERSED": "reversed",
    "NOT_BILLED": "released",
}

Item = TypeVar("Item")
Result = TypeVar("Result", OutcomeResult, ReversalResult)


@dataclass
class Settled:
    """What became of some rows."""

    counts: Counter[str] = field(default_factory=Counter)
    # The fields of each reject, by the index of its row.
    rejects: dict[int, dict[str, Any]] = field(default_factory=dict)
    # Whether any row had the token's field.
    has_matched: bool = False


def settle(
    client: Client,
    mapping: LogMapping,
    rows: Sequence[bytes | None],
    wait: Callable[[str], None],
    *,
    patient: bool = False,
) -> Settled:
    """Reports the rows. It calls `wait` with the cause before each retry, and gives up only if that raises an error.

    With `patient`, the last report is patient. The reports follow each other, so further waits would add up.
    """
    settled = Settled()
    events: list[tuple[int, OutcomeEvent]] = []
    reversals: list[tuple[int, bytes | str]] = []
    for index, row in enumerate(rows):
        text = (row or b"").decode(errors="replace").strip()
        try:
            entry = mapping.read(text) if text else Skipped.NO_FIELD
        except BadRowError as error:
            settled.has_matched |= error.has_token
            settled.counts["bad"] += 1
            # A schema registry puts a zero and the schema's number before each message.
            reason = "the message is binary, such as Avro or Protobuf, and not JSON" if text[0] == "\0" else str(error)
            settled.rejects[index] = {"status": "BAD_ROW", "reason": reason[:1_000], "text": text[:TEXT_CHARS_MAX]}
            continue
        settled.has_matched |= entry is not Skipped.NO_FIELD
        if isinstance(entry, Skipped):
            settled.counts["ignored" if entry is Skipped.IGNORED else "no_token"] += 1
        elif isinstance(entry, Reversal):
            reversals.append((index, entry.play))
        else:
            events.append((index, entry))

    # A report that ends its token must not overtake a play, so it is sent after the plays have their results.
    def stage(event: OutcomeEvent) -> int:
        return 2 if event.kind == outcome_pb2.OUTCOME_KIND_NOT_USED else int(event.last)

    patient = patient and can_be_patient(client.report)
    stages = sorted({stage(event) for _, event in events})
    for number in stages:
        staged = [(index, event) for index, event in events if stage(event) == number]
        last_call = partial(client.report, patient=True) if patient and number == stages[-1] else None
        for index, event, result in _until_final(staged, client.report, wait, last_call):
            name = _result_name(event, result)
            settled.counts[name] += 1
            if name in ("refused", "too_late", "unfunded", "lost", "unknown"):
                settled.rejects[index] = _refused(result) | _fields(event)
    _reverse(client, mapping.reason, reversals, wait, settled)
    return settled


def _reverse(
    client: Client, reason: str, plays: list[tuple[int, bytes | str]], wait: Callable[[str], None], settled: Settled
) -> None:
    def count(index: int, result: ReversalResult, play: dict[str, str]) -> None:
        name = ACCEPTED.get(status_name(result), "refused")
        settled.counts[name] += 1
        if name == "refused":
            settled.rejects[index] = _refused(result) | play | {"kind": "REVERSAL"}

    tokens = [(index, play) for index, play in plays if isinstance(play, bytes)]
    for index, token, result in _until_final(tokens, lambda batch: client.reverse(batch, reason), wait):
        count(index, result, {"token": _token_text(token)})
    ids = [(index, play) for index, play in plays if isinstance(play, str)]
    for index, placement_id, result in _until_final(ids, lambda batch: client.reverse_by_id(batch, reason), wait):
        count(index, result, {"placement_id": placement_id})


def _until_final(
    items: list[tuple[int, Item]],
    call: Callable[[list[Item]], list[Result]],
    wait: Callable[[str], None],
    last_call: Callable[[list[Item]], list[Result]] | None = None,
) -> Iterator[tuple[int, Item, Result]]:
    """Sends the items in batches. `last_call` replaces `call` for the last batch, but not for its retries."""
    for start in range(0, len(items), EVENTS_MAX):
        pending = items[start : start + EVENTS_MAX]
        send = last_call if last_call and start + EVENTS_MAX >= len(items) else call
        while pending:
            answered, pending, cause = zip(pending, send([item for _, item in pending]), strict=True), [], ""
            send = call
            for (index, item), result in answered:
                if status_name(result) in ("UNAVAILABLE", "UNKNOWN"):
                    pending.append((index, item))
                    cause = result.detail
                else:
                    yield index, item, result
            if pending:
                wait(f"the cluster does not answer: {cause}")


def _result_name(event: OutcomeEvent, result: OutcomeResult) -> str:
    status = status_name(result)
    if status not in ("REFUSED_CLOSED", "CLOSED_UNKNOWN"):
        return ACCEPTED.get(status, "refused")
    if result.late:
        return "unfunded"
    if status == "CLOSED_UNKNOWN":
        # In a late window, every impression of a campaign that pays for streams gets this status.
        return "unknown" if is_play(event) else "expired"
    if not is_play(event) and event.kind != outcome_pb2.OUTCOME_KIND_IMPRESSION:
        return "expired"
    return "lost" if result.lost else "too_late"


def _refused(result: OutcomeResult | ReversalResult) -> dict[str, Any]:
    return {"status": status_name(result), "reason": result.detail or f"the cluster answered {status_name(result)}"}


def _fields(event: OutcomeEvent) -> dict[str, Any]:
    return {
        "token": _token_text(event.token),
        "kind": outcome_pb2.OutcomeKind.Name(event.kind).removeprefix("OUTCOME_KIND_"),
        "stream_ms": event.stream_ms,
        "last": event.last,
        "new_listener": event.new_listener,
    }


def _token_text(token: bytes) -> str:
    return base64.urlsafe_b64encode(token).decode().rstrip("=")
