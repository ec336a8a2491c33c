"""The calls that forecast plays. They change nothing. Both clients run this code."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, cast

from google.protobuf.field_mask_pb2 import FieldMask

from andante.campaign import CampaignSettings, strings, to_spec
from andante.campaign_calls import REPORT_DEADLINE_S
from andante.forecast import Forecast, OptInForecast, forecasts_from_message, opt_in_from_message
from andante.nodes import Nodes
from andante.retry import Effect, repeat
from andante.units import duration_to_ms
from andante.v1 import forecast_pb2 as messages
from andante.v1.campaign_pb2 import GetCampaignRequest
from andante.v1.campaign_pb2_grpc import CampaignServiceStub
from andante.v1.forecast_pb2_grpc import ForecastServiceStub

if TYPE_CHECKING:
    from typing_extensions import Unpack

# The tracks of one message. The longest valid ones then fit into it.
MESSAGE_TRACKS = 10_000
PERIOD = timedelta(days=30)


def _request(name: str, settings: CampaignSettings, like: str) -> messages.ForecastCampaignsRequest:
    spec, paths = to_spec(name, settings)
    # An empty mask would mean all fields.
    given = FieldMask(paths=["name", *paths])
    return messages.ForecastCampaignsRequest(spec=spec, given=given, update=bool(name), like_track_id=like)


class ForecastCalls:
    """Forecasts campaigns and opt-ins. Tracks with too little traffic are forecast like the older track `like`."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def forecast(
        self, *, like: str = "", deadline_s: float = REPORT_DEADLINE_S, **settings: Unpack[CampaignSettings]
    ) -> Forecast:
        """Forecasts a new campaign. It needs only `track_ids` and `end`. Without a budget it takes all it can."""
        reply = await self._call_forecasts("ForecastCampaigns", [_request("", settings, like)], deadline_s)
        return forecasts_from_message(reply)[0]

    async def forecast_edit(
        self, name: str, *, like: str = "", deadline_s: float = REPORT_DEADLINE_S, **settings: Unpack[CampaignSettings]
    ) -> Forecast:
        """Forecasts an existing campaign with these settings changed, or as it is.

        Raises:
            NotFoundError: There is no such campaign.
        """
        request, get = _request(name, settings, like), GetCampaignRequest(name=name)
        await repeat(self._nodes, lambda node: CampaignServiceStub(node).GetCampaign, get, Effect.NONE, deadline_s)
        return forecasts_from_message(await self._call_forecasts("ForecastCampaigns", [request], deadline_s))[0]

    async def forecast_campaigns(
        self, campaigns: Mapping[str, CampaignSettings], *, like: str = "", deadline_s: float = REPORT_DEADLINE_S
    ) -> dict[str, Forecast]:
        """Forecasts up to 1,000 competing campaigns. One whose name exists is forecast as an edit."""
        requests = []
        for name, settings in campaigns.items():
            try:
                requests.append(_request(name, settings, like))
            except (TypeError, ValueError) as error:
                raise type(error)(f"campaign {name!r}: {error}") from None
        if not requests:
            return {}
        reply = await self._call_forecasts("ForecastCampaigns", requests, deadline_s)
        return dict(zip(campaigns, forecasts_from_message(reply), strict=True))

    async def forecast_opt_in(
        self,
        tracks: Iterable[str] = (),
        *,
        owner: str = "",
        artists: Sequence[str] = (),
        all_tracks: bool = False,
        markets: Sequence[str] = (),
        surfaces: Sequence[str] = (),
        period: timedelta = PERIOD,
        like: str = "",
        deadline_s: float = REPORT_DEADLINE_S,
    ) -> OptInForecast:
        """Forecasts the plays that an opt-in would add. The tracks are named as in `change_selection`."""
        planned = messages.PlannedOptIn(
            owner=owner,
            markets=strings("markets", markets),
            surfaces=strings("surfaces", surfaces),
            period_ms=duration_to_ms("period", period),
            artists=strings("artists", artists),
            all_tracks=all_tracks,
            like_track_id=like,
        )
        ids = strings("tracks", tracks)
        starts = range(0, len(ids), MESSAGE_TRACKS)
        requests = [messages.ForecastOptInRequest(opt_in=planned)]
        requests += [messages.ForecastOptInRequest(track_ids=ids[at : at + MESSAGE_TRACKS]) for at in starts]
        return opt_in_from_message(await self._call_forecasts("ForecastOptIn", requests, deadline_s))

    async def suggest_tracks(
        self,
        tracks: Iterable[str] = (),
        *,
        owner: str = "",
        markets: Sequence[str] = (),
        surfaces: Sequence[str] = (),
        period: timedelta = PERIOD,
        max_tracks: int = 20,
        skip_promoted: bool = False,
        deadline_s: float = REPORT_DEADLINE_S,
    ) -> messages.SuggestTracksResponse:
        """Returns the tracks that would gain the most plays from promotion, of these or of all the owner's tracks."""
        request = messages.SuggestTracksRequest(
            owner=owner,
            track_ids=strings("tracks", tracks),
            markets=strings("markets", markets),
            surfaces=strings("surfaces", surfaces),
            period_ms=duration_to_ms("period", period),
            max_tracks=max_tracks,
            skip_promoted=skip_promoted,
        )
        return cast("messages.SuggestTracksResponse", await self._call_forecasts("SuggestTracks", request, deadline_s))

    async def _call_forecasts(self, method: str, request: Any, deadline_s: float) -> Any:
        return await repeat(
            self._nodes, lambda node: getattr(ForecastServiceStub(node), method), request, Effect.NONE, deadline_s
        )
