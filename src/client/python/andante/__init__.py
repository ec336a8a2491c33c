"""The Python client for Andante. The generated messages and stubs are in `andante.v1`.

A ranking service calls `Client.build_slate` for each slate. When a promoted track has played, the service sends
`last_report` through an `OutcomeBatcher`. `AsyncClient` and `AsyncOutcomeBatcher` do the same with asyncio.
"""

from andante.batcher import AsyncOutcomeBatcher, BatcherConfig, BatcherFullError, OutcomeBatcher
from andante.campaign import Campaign, CampaignSettings, Ledger, Pacing
from andante.client import AsyncClient, Client
from andante.errors import (
    AccessDeniedError,
    AlreadyExistsError,
    AndanteError,
    InvalidRequestError,
    NotFoundError,
    RefusedError,
    StaleEtagError,
    TransientError,
    UnavailableError,
    UnknownFateError,
    UnsupportedError,
)
from andante.forecast import Forecast, OptInForecast, Plays
from andante.headers import header
from andante.history import History
from andante.hold_out import is_held_out
from andante.outcomes import impression, last_report, not_used, placement_id, saved, status_name
from andante.owner import Owner, Terms
from andante.slate import Scores, Slate
from andante.track_calls import TrackFields
from andante.units import from_micros

__all__ = [
    "AccessDeniedError",
    "AlreadyExistsError",
    "AndanteError",
    "AsyncClient",
    "AsyncOutcomeBatcher",
    "BatcherConfig",
    "BatcherFullError",
    "Campaign",
    "CampaignSettings",
    "Client",
    "Forecast",
    "History",
    "InvalidRequestError",
    "Ledger",
    "NotFoundError",
    "OptInForecast",
    "OutcomeBatcher",
    "Owner",
    "Pacing",
    "Plays",
    "RefusedError",
    "Scores",
    "Slate",
    "StaleEtagError",
    "Terms",
    "TrackFields",
    "TransientError",
    "UnavailableError",
    "UnknownFateError",
    "UnsupportedError",
    "from_micros",
    "header",
    "impression",
    "is_held_out",
    "last_report",
    "not_used",
    "placement_id",
    "saved",
    "status_name",
]
