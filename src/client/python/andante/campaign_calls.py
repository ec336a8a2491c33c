"""The calls that create, change and read campaigns. Both clients run this code."""

from __future__ import annotations

import uuid
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from datetime import timedelta
from typing import TYPE_CHECKING, Any, cast

from google.protobuf.field_mask_pb2 import FieldMask

from andante.campaign import (
    Campaign,
    CampaignSettings,
    Pacing,
    State,
    from_message,
    pacing_from_message,
    state_to_message,
    to_spec,
)
from andante.errors import AccessDeniedError, NotFoundError, TransientError
from andante.nodes import Nodes
from andante.retry import FIRST_PAUSE_S, Effect, repeat
from andante.units import duration_to_ms
from andante.v1 import campaign_pb2 as messages
from andante.v1 import lift_pb2, report_pb2
from andante.v1.campaign_pb2_grpc import CampaignServiceStub

if TYPE_CHECKING:
    from typing_extensions import Unpack

DEADLINE_S = 10.0
IMPORT_DEADLINE_S = 600.0
REPORT_DEADLINE_S = 120.0


class CampaignCalls:
    """Manages campaigns.

    All attempts of a change have the same request id, so the change is applied at most once. Pass your own `request_id`
    if you want to repeat the change yourself after an `UnknownFateError`.
    """

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def create_campaign(
        self, name: str, *, request_id: str = "", deadline_s: float = DEADLINE_S, **settings: Unpack[CampaignSettings]
    ) -> Campaign:
        """Creates a campaign. It needs the settings `owner`, `track_ids`, `end`, `budget` and `price`.

        Raises:
            AlreadyExistsError: The name is taken.
            InvalidRequestError: A setting is missing or out of range.
        """
        request = messages.CreateCampaignRequest(request_id=request_id, spec=to_spec(name, settings)[0])
        reply = await self._write("CreateCampaign", request, deadline_s)
        return from_message(reply.campaign, reply.warnings)

    async def get_campaign(self, name: str, *, deleted: bool = False, deadline_s: float = DEADLINE_S) -> Campaign:
        """Returns a campaign with its ledger. With `deleted`, returns the last deleted campaign of this name.

        Raises:
            NotFoundError: There is no such campaign.
        """
        request = messages.GetCampaignRequest(name=name, deleted=deleted)
        return from_message((await self._call("GetCampaign", request, Effect.NONE, deadline_s)).campaign)

    async def list_campaigns(
        self,
        *,
        owner: str = "",
        label: str = "",
        state: State | None = None,
        needs_attention: bool = False,
        deadline_s: float = DEADLINE_S,
    ) -> AsyncGenerator[Campaign, None]:
        """Yields the campaigns in the order of their names. Each page is fetched when needed and has its own deadline.

        Write `label` as `key` or `key=value`.
        """
        request = messages.ListCampaignsRequest(owner=owner, label=label, needs_attention=needs_attention)
        if state is not None:
            request.state = state_to_message(state)
        while True:
            page = await self._call("ListCampaigns", request, Effect.NONE, deadline_s)
            for campaign in page.campaigns:
                yield from_message(campaign)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def update_campaign(
        self,
        name: str,
        *,
        etag: str = "",
        request_id: str = "",
        deadline_s: float = DEADLINE_S,
        **settings: Unpack[CampaignSettings],
    ) -> Campaign:
        """Changes the given settings and keeps the others.

        Raises:
            StaleEtagError: You gave an `etag`, and the campaign has changed since.
        """
        spec, paths = to_spec(name, settings)
        if not paths:
            raise ValueError("no setting is given: name at least one to change, such as budget")
        mask = FieldMask(paths=paths)
        request = messages.UpdateCampaignRequest(request_id=request_id, spec=spec, update_mask=mask, etag=etag)
        reply = await self._write("UpdateCampaign", request, deadline_s)
        return from_message(reply.campaign, reply.warnings)

    async def pause_campaign(
        self, name: str, *, etag: str = "", request_id: str = "", deadline_s: float = DEADLINE_S
    ) -> Campaign:
        """Stops new placements until the campaign is resumed. Tokens that were already issued can still bill."""
        request = messages.PauseCampaignRequest(name=name, etag=etag, request_id=request_id)
        return from_message((await self._write("PauseCampaign", request, deadline_s)).campaign)

    async def resume_campaign(
        self, name: str, *, etag: str = "", request_id: str = "", deadline_s: float = DEADLINE_S
    ) -> Campaign:
        """Resumes a paused campaign."""
        request = messages.ResumeCampaignRequest(name=name, etag=etag, request_id=request_id)
        return from_message((await self._write("ResumeCampaign", request, deadline_s)).campaign)

    async def end_campaign(
        self, name: str, *, etag: str = "", request_id: str = "", deadline_s: float = DEADLINE_S
    ) -> Campaign:
        """Ends a campaign permanently. Tokens that were already issued can still bill."""
        request = messages.EndCampaignRequest(name=name, etag=etag, request_id=request_id)
        return from_message((await self._write("EndCampaign", request, deadline_s)).campaign)

    async def delete_campaign(
        self, name: str, *, etag: str = "", request_id: str = "", deadline_s: float = DEADLINE_S
    ) -> Campaign | None:
        """Stops a campaign and removes it. Returns the campaign if it remains to wait for outcomes."""
        request = messages.DeleteCampaignRequest(name=name, etag=etag, request_id=request_id)
        reply = await self._write("DeleteCampaign", request, deadline_s)
        return from_message(reply.campaign) if reply.HasField("campaign") else None

    async def import_campaigns(
        self, campaigns: Mapping[str, CampaignSettings], *, update: bool = False, deadline_s: float = IMPORT_DEADLINE_S
    ) -> messages.ImportCampaignsResponse:
        """Creates many campaigns from their names and settings. Check `failed` and `failures` in the result.

        If a campaign exists and differs in one of the given settings, it is updated with `update` and fails without.
        """
        records = []
        for name, settings in campaigns.items():
            try:
                spec, paths = to_spec(name, settings)
            except (TypeError, ValueError) as error:
                raise type(error)(f"campaign {name!r}: {error}") from None
            # An empty mask would mean all fields.
            given = FieldMask(paths=["name", *paths])
            records.append(messages.ImportCampaignsRequest(spec=spec, given=given, update=update))
        reply = await self._call("ImportCampaigns", records, Effect.IDEMPOTENT, deadline_s)
        return cast("messages.ImportCampaignsResponse", reply)

    async def explain_campaign(self, name: str, *, deadline_s: float = DEADLINE_S) -> messages.ExplainCampaignResponse:
        """Checks every condition for a campaign's delivery. `blocked_by` in the result names the first one that blocks.

        `projected_micros` is a projection only if `projection.known` is true. `shortfall` says why a finished campaign
        did not deliver its budget.

        Raises:
            NotFoundError: There is no such campaign.
        """
        reply = await self._call("ExplainCampaign", messages.ExplainCampaignRequest(name=name), Effect.NONE, deadline_s)
        return cast("messages.ExplainCampaignResponse", reply)

    async def list_campaign_changes(
        self, name: str, *, deadline_s: float = DEADLINE_S
    ) -> messages.ListCampaignChangesResponse:
        """Returns who changed a campaign, when and how, oldest first. `omitted` counts the changes that are not listed.

        Raises:
            NotFoundError: There is no such campaign.
        """
        request = messages.ListCampaignChangesRequest(name=name)
        reply = await self._call("ListCampaignChanges", request, Effect.NONE, deadline_s)
        return cast("messages.ListCampaignChangesResponse", reply)

    async def block_track(
        self, track_id: str, reason: str, *, force: bool = False, deadline_s: float = DEADLINE_S
    ) -> messages.BlockedTrack:
        """Stops the promotion of a track in all present and future campaigns. Their owners cannot read the reason.

        Raises:
            NotFoundError: The track register and the campaigns lack the track, and no operator has set `force`.
        """
        request = messages.BlockTrackRequest(track_id=track_id, reason=reason, force=force)
        reply = await self._call("BlockTrack", request, Effect.IDEMPOTENT, deadline_s)
        return cast("messages.BlockedTrack", reply.track)

    async def unblock_track(self, track_id: str, *, deadline_s: float = DEADLINE_S) -> messages.BlockedTrack:
        """Lets campaigns promote a blocked track again, and returns the block that was removed.

        Raises:
            NotFoundError: The track is not blocked. An attempt whose reply was lost may have removed the block.
        """
        request = messages.UnblockTrackRequest(track_id=track_id)
        reply = await self._call("UnblockTrack", request, Effect.IDEMPOTENT, deadline_s)
        return cast("messages.BlockedTrack", reply.track)

    async def list_blocked_tracks(self, *, deadline_s: float = DEADLINE_S) -> list[messages.BlockedTrack]:
        """Returns the tracks that no campaign may promote."""
        reply = await self._call("ListBlockedTracks", messages.ListBlockedTracksRequest(), Effect.NONE, deadline_s)
        return list(reply.tracks)

    async def get_report(
        self,
        period: str = "",
        *,
        by: Sequence[str] = ("owner",),
        owner: str = "",
        campaign: str = "",
        label: str = "",
        audience: bool = False,
        time_zone: str = "",
        deadline_s: float = REPORT_DEADLINE_S,
    ) -> report_pb2.GetReportResponse:
        """Returns spend, plan and outcomes with all rows, for a period such as `yesterday` or `2027-03`.

        `by` has `owner`, `campaign` or both, and at most one of `day`, `hour`, `track`, `artist`, `surface`, `market`
        and `arm`. Write `label` as `key` or `key=value`. With `audience`, the summary has the estimated listeners, and
        so has each row for which they are known. Check a row's `HasField("audience")`.
        """
        names = [by] if isinstance(by, str) else by
        group_by = [report_pb2.ReportDimension.Value(f"REPORT_DIMENSION_{name.upper()}") for name in names]
        request = report_pb2.GetReportRequest(
            group_by=group_by,
            period=period,
            time_zone=time_zone,
            owner=owner,
            campaign=campaign,
            label=label,
            audience=audience,
        )
        report = report_pb2.GetReportResponse()
        async with aclosing(await self._call("GetReport", request, Effect.NONE, deadline_s)) as parts:
            async for part in parts:
                report.MergeFrom(part)
        return report

    async def lift(
        self, campaign: str = "", *, owner: str = "", deadline_s: float = REPORT_DEADLINE_S
    ) -> lift_pb2.GetLiftResponse:
        """Estimates the streams that promotion has added, for one campaign, one owner or all campaigns.

        Check `HasField("estimate")` first. Without an estimate, `promoted_needed` and `held_out_needed` say how many
        more placements are needed.
        """
        request = lift_pb2.GetLiftRequest(campaign=campaign, owner=owner)
        return cast("lift_pb2.GetLiftResponse", await self._call("GetLift", request, Effect.NONE, deadline_s))

    async def watch_pacing(
        self, name: str, *, interval: timedelta = timedelta(seconds=1), deadline_s: float = DEADLINE_S
    ) -> AsyncGenerator[Pacing, None]:
        """Yields a campaign's actual and planned spend until the campaign is over or you close the iterator.

        If the node stops, the stream continues on another node. The deadline limits each search for a node.
        """
        request = messages.WatchPacingRequest(name=name, interval_ms=duration_to_ms("interval", interval))
        replies = await self._call("WatchPacing", request, Effect.NONE, deadline_s)
        while True:
            try:
                async with aclosing(replies):
                    async for reply in replies:
                        yield pacing_from_message(reply)
            except (TransientError, AccessDeniedError):
                # The access token may have been replaced. If not, the next attempt to open the stream is refused.
                await self._nodes.sleep(FIRST_PAUSE_S)
            else:
                return
            try:
                replies = await self._call("WatchPacing", request, Effect.NONE, deadline_s)
            except NotFoundError:
                # The campaign was deleted in the meantime, which also ends an unbroken stream.
                return

    async def _write(self, method: str, request: Any, deadline_s: float) -> Any:
        request.request_id = request.request_id or uuid.uuid4().hex
        return await self._call(method, request, Effect.IDEMPOTENT, deadline_s)

    async def _call(self, method: str, request: Any, effect: Effect, deadline_s: float) -> Any:
        return await repeat(self._nodes, lambda n: getattr(CampaignServiceStub(n), method), request, effect, deadline_s)
