"""The calls that manage the tracks that owners have opted in. Both clients run this code."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence
from typing import Any, Literal, cast

from andante.campaign_calls import IMPORT_DEADLINE_S, REPORT_DEADLINE_S
from andante.nodes import Nodes
from andante.retry import Effect, repeat
from andante.v1 import opt_in_pb2 as messages
from andante.v1.opt_in_pb2_grpc import OptInServiceStub

# The tracks of one message. The longest valid ones then fit into it.
MESSAGE_TRACKS = 1_000
PAGE_SIZE = 5_000

Action = Literal["replace", "add", "remove"]
_ACTIONS = {
    "replace": messages.SELECTION_ACTION_REPLACE,
    "add": messages.SELECTION_ACTION_ADD,
    "remove": messages.SELECTION_ACTION_REMOVE,
}


def _listed(name: str, entries: Iterable[str]) -> list[str]:
    """Refuses a single string, which would be read as a list of its letters."""
    if isinstance(entries, str):
        raise TypeError(f"{name} must be a list of strings, but is the string {entries!r}")
    return list(entries)


class OptInCalls:
    """Changes and reads selections. `owner` can be left out if the access token is bound to only one."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def change_selection(
        self,
        action: Action,
        tracks: Iterable[str] | Mapping[str, str] = (),
        *,
        owner: str = "",
        artists: Sequence[str] = (),
        all_tracks: bool = False,
        from_next_month: bool = False,
        markets: Sequence[str] | None = None,
        surfaces: Sequence[str] | None = None,
        dry_run: bool = False,
        etag: str = "",
        may_withdraw_most: bool = False,
        deadline_s: float = IMPORT_DEADLINE_S,
    ) -> messages.SelectionDifference:
        """Replaces the selection with these tracks, adds them or removes them. Check `refused` in the result.

        Args:
            tracks: Ids or ISRCs, or a mapping from each of them to its artist. The register's artists take precedence.
            artists: Also names all tracks of these artists. `all_tracks` names those of all artists.
            markets: The new markets of the whole selection. An empty list means all, and None keeps the present ones.
            surfaces: The same for surfaces.
            etag: The `before.etag` of a dry run, to apply the change only if the selection is still the same.
            may_withdraw_most: Allows the change to withdraw more than half of the tracks. An etag allows that too.

        Raises:
            StaleEtagError: The selection has changed since the dry run.
        """
        if action not in _ACTIONS:
            raise ValueError(f"action must be one of {', '.join(_ACTIONS)}, but is {action!r}")
        pairs = tracks.items() if isinstance(tracks, Mapping) else ((one, "") for one in _listed("tracks", tracks))
        entries = [messages.OptInTrack(track=track, artist=artist) for track, artist in pairs]
        change = messages.SelectionChange(
            owner=owner,
            action=_ACTIONS[action],
            from_next_month=from_next_month,
            markets=None if markets is None else messages.OptInList(entries=_listed("markets", markets)),
            surfaces=None if surfaces is None else messages.OptInList(entries=_listed("surfaces", surfaces)),
            artists=_listed("artists", artists),
            all_tracks=all_tracks,
            dry_run=dry_run,
            etag=etag,
            may_withdraw_most=may_withdraw_most,
            track_count=len(entries),
        )
        starts = range(0, len(entries), MESSAGE_TRACKS)
        requests = [messages.ChangeSelectionRequest(change=change)]
        requests += [messages.ChangeSelectionRequest(tracks=entries[at : at + MESSAGE_TRACKS]) for at in starts]
        effect = Effect.NONE if dry_run else Effect.IDEMPOTENT
        reply = await self._call_opt_ins("ChangeSelection", requests, effect, deadline_s)
        return cast("messages.SelectionDifference", reply.difference)

    async def withdraw_tracks(
        self, tracks: Iterable[str], *, owner: str = "", deadline_s: float = REPORT_DEADLINE_S
    ) -> messages.SelectionDifference:
        """Withdraws up to 10,000 tracks at once, also from the next month."""
        request = messages.WithdrawTracksRequest(owner=owner, tracks=_listed("tracks", tracks))
        reply = await self._call_opt_ins("WithdrawTracks", request, Effect.IDEMPOTENT, deadline_s)
        return cast("messages.SelectionDifference", reply.difference)

    async def get_selection(self, *, owner: str = "", deadline_s: float = REPORT_DEADLINE_S) -> messages.Selection:
        """Summarizes an owner's selection for this month and the next."""
        request = messages.GetSelectionRequest(owner=owner)
        reply = await self._call_opt_ins("GetSelection", request, Effect.NONE, deadline_s)
        return cast("messages.Selection", reply.selection)

    async def list_selected_artists(
        self, *, owner: str = "", deadline_s: float = REPORT_DEADLINE_S
    ) -> AsyncGenerator[messages.SelectedArtist, None]:
        """Yields the artists of a selection in the order of their names. Each page has its own deadline."""
        request = messages.ListSelectedArtistsRequest(owner=owner, page_size=PAGE_SIZE)
        async for page in self._opt_in_pages("ListSelectedArtists", request, deadline_s):
            for artist in page.artists:
                yield artist

    async def list_selected_tracks(
        self, *, owner: str = "", artist: str = "", deadline_s: float = REPORT_DEADLINE_S
    ) -> AsyncGenerator[messages.SelectedTrack, None]:
        """Yields the tracks of a selection in the order of their ids. Each page has its own deadline."""
        request = messages.ListSelectedTracksRequest(owner=owner, artist=artist, page_size=PAGE_SIZE)
        async for page in self._opt_in_pages("ListSelectedTracks", request, deadline_s):
            for track in page.tracks:
                yield track

    async def export_opt_ins(
        self, period: str, *, owner: str = "", deadline_s: float = REPORT_DEADLINE_S
    ) -> messages.ExportOptInsResponse:
        """Returns all records of which track was opted in during a period, such as `last-month` or `2027-03`.

        Without `owner`, they cover all owners that the access token may see. Check `is_final` and `may_be_incomplete`.
        """
        export, request = messages.ExportOptInsResponse(), messages.ExportOptInsRequest(period=period, owner=owner)
        async for page in self._opt_in_pages("ExportOptIns", request, deadline_s):
            export.MergeFrom(page)
        export.next_page_token = ""
        return export

    async def _opt_in_pages(self, method: str, request: Any, deadline_s: float) -> AsyncGenerator[Any, None]:
        while True:
            page = await self._call_opt_ins(method, request, Effect.NONE, deadline_s)
            yield page
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def _call_opt_ins(self, method: str, request: Any, effect: Effect, deadline_s: float) -> Any:
        return await repeat(self._nodes, lambda n: getattr(OptInServiceStub(n), method), request, effect, deadline_s)
