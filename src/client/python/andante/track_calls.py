"""The calls that keep the track register. Both clients run this code."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Iterator
from itertools import islice
from typing import Any, TypedDict

from andante.campaign_calls import DEADLINE_S, REPORT_DEADLINE_S
from andante.nodes import Nodes
from andante.retry import Effect, repeat
from andante.v1 import track_pb2 as messages
from andante.v1.track_pb2_grpc import TrackServiceStub

# The most entries of one call, and the most bytes. Both are within the server's limits.
_ENTRIES_MAX = 2_000
_BYTES_MAX = 900_000


class TrackFields(TypedDict, total=False):
    """New values for a track. Only `track_id` is required, and a key that is left out keeps its value."""

    track_id: str
    title: str
    artist: str
    isrc: str
    owner: str
    eligible: bool
    ineligible_reason: str


def _batches(tracks: Iterable[TrackFields]) -> Iterator[list[messages.TrackUpdate]]:
    batch: list[messages.TrackUpdate] = []
    size = 0
    for track in tracks:
        update = messages.TrackUpdate(**track)
        if batch and (len(batch) == _ENTRIES_MAX or size + update.ByteSize() > _BYTES_MAX):
            yield batch
            batch, size = [], 0
        batch.append(update)
        size += update.ByteSize()
    if batch:
        yield batch


def _chunks(parameter: str, names: Iterable[str]) -> Iterator[list[str]]:
    if isinstance(names, str):
        raise TypeError(f"{parameter} must be a list of strings, not a string")
    rest = iter(names)
    while chunk := list(islice(rest, _ENTRIES_MAX)):
        yield chunk


class TrackCalls:
    """Keeps the track register. Long lists take several calls, and the deadline applies to each of them."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def put_tracks(
        self, tracks: Iterable[TrackFields], *, dry_run: bool = False, deadline_s: float = REPORT_DEADLINE_S
    ) -> messages.PutTracksResponse:
        """Adds tracks or changes them. Check `failures` in the result, whose indexes are positions in `tracks`.

        `stopped` lists the campaigns and opt-ins that may no longer promote some of the tracks. Many tracks take
        several calls, and each call can add an entry for the same campaign.

        It is safe to repeat. Many tracks are stored fastest if they are sorted by id.
        """
        total, sent = messages.PutTracksResponse(), 0
        for batch in _batches(tracks):
            request = messages.PutTracksRequest(tracks=batch, dry_run=dry_run)
            effect = Effect.NONE if dry_run else Effect.IDEMPOTENT
            reply = await self._call_tracks("PutTracks", request, effect, deadline_s)
            total.created += reply.created
            total.updated += reply.updated
            total.unchanged += reply.unchanged
            total.stopped.extend(reply.stopped)
            total.stopped_is_incomplete |= reply.stopped_is_incomplete
            for failure in reply.failures:
                total.failures.add(index=sent + failure.index, field=failure.field, description=failure.description)
            sent += len(batch)
        return total

    async def remove_tracks(
        self, track_ids: Iterable[str], *, deadline_s: float = REPORT_DEADLINE_S
    ) -> messages.RemoveTracksResponse:
        """Removes tracks from the register. `unknown` in the result has the ids that it did not have."""
        total = messages.RemoveTracksResponse()
        for chunk in _chunks("track_ids", track_ids):
            request = messages.RemoveTracksRequest(track_ids=chunk)
            reply = await self._call_tracks("RemoveTracks", request, Effect.IDEMPOTENT, deadline_s)
            total.removed += reply.removed
            total.unknown.extend(reply.unknown)
        return total

    async def get_tracks(self, names: Iterable[str], *, deadline_s: float = DEADLINE_S) -> dict[str, messages.Track]:
        """Returns the tracks with these ids or ISRCs, by id. Names without a track are left out."""
        found: dict[str, messages.Track] = {}
        for chunk in _chunks("names", names):
            request = messages.GetTracksRequest(names=chunk)
            reply = await self._call_tracks("GetTracks", request, Effect.NONE, deadline_s)
            found.update((track.track_id, track) for track in reply.tracks)
        return found

    async def list_tracks(
        self,
        *,
        owner: str = "",
        artist: str = "",
        eligible: bool | None = None,
        search: str = "",
        deadline_s: float = REPORT_DEADLINE_S,
    ) -> AsyncGenerator[messages.Track, None]:
        """Yields the tracks that match all filters, sorted by id. `artist` and `search` ignore case and accents."""
        token = ""
        while True:
            request = messages.ListTracksRequest(
                page_size=_ENTRIES_MAX, page_token=token, owner=owner, artist=artist, eligible=eligible, search=search
            )
            page = await self._call_tracks("ListTracks", request, Effect.NONE, deadline_s)
            for track in page.tracks:
                yield track
            if not (token := page.next_page_token):
                return

    async def _call_tracks(self, method: str, request: Any, effect: Effect, deadline_s: float) -> Any:
        return await repeat(self._nodes, lambda n: getattr(TrackServiceStub(n), method), request, effect, deadline_s)
