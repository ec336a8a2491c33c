"""Campaigns in ordinary Python types. The API reference describes each field's limits and default."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Literal, TypedDict

from andante.units import MILLISECOND, Money, duration_to_ms, from_micros, money_to_micros, time_from_ms, time_to_ms
from andante.v1 import campaign_pb2
from andante.v1.campaign_pb2 import BillableKind, CampaignPhase, CampaignSpec, CampaignState, WatchPacingResponse

State = Literal["active", "paused", "ended", "deleting"]


class CampaignSettings(TypedDict, total=False):
    """The settings of a campaign. A new campaign needs `owner`, `track_ids`, `end`, `budget` and `price`.

    `goal_plays` can take the place of `budget` and `price`. `start` and `end` are times with a time zone, or distances
    from now.
    """

    owner: str
    labels: Mapping[str, str]
    track_ids: Iterable[str]
    surfaces: Iterable[str]
    markets: Iterable[str]
    start: datetime | timedelta
    end: datetime | timedelta
    budget: Money
    price: Money
    billable: Literal["stream", "impression"]
    min_stream: timedelta
    hold: timedelta
    relevance_floor: float
    relative_floor: float
    boost_cap: float
    frequency_cap: int
    frequency_window: timedelta
    expected_billable_share: float
    display_name: str
    daily_cap: Money
    time_zone: str
    goal_plays: int
    daily_cap_plays: int
    late_window: timedelta


@dataclass(frozen=True)
class Ledger:
    """A campaign's money and outcome counts.

    `settled` is the money that was billed, and `open` is reserved. The owner owes `settled` minus `credited`.
    """

    settled: Decimal
    open: Decimal
    billed: int
    impressions: int
    streams: int
    short_streams: int
    skips: int
    saves: int
    released: int
    expired: int
    refused_closed: int
    open_allowances: int
    held_out: int
    held_out_streams: int
    billed_late: int
    unfunded: int
    reversed: int
    credited: Decimal
    late_reserve: Decimal


@dataclass(frozen=True)
class Campaign:
    """A campaign's settings, state and ledger. Times are in UTC.

    Attributes:
        state: `active`, `paused`, `ended` or `deleting`.
        phase: `scheduled`, `running`, `paused`, `exhausted`, `finished`, `ended` or `deleting`.
        explanation: Why the campaign is not delivering as planned. It is empty if the campaign is on plan.
        etag: Pass it to a change, which then fails if somebody else has changed the campaign in the meantime.
        warnings: After a creation or update, the settings that are valid but probably a mistake.
        pause_locked: Whether the operator has paused it, so that an owner under terms can neither resume nor delete it.
        barred_tracks: The tracks that its owner's terms forbid, each with the reason.
        attention: Why somebody should look at the campaign. It is empty if nobody needs to.
    """

    name: str
    owner: str
    labels: dict[str, str]
    track_ids: list[str]
    surfaces: list[str]
    markets: list[str]
    start: datetime
    end: datetime
    budget: Decimal
    price: Decimal
    billable: str
    min_stream: timedelta
    hold: timedelta
    relevance_floor: float
    relative_floor: float
    boost_cap: float
    frequency_cap: int
    frequency_window: timedelta
    expected_billable_share: float
    state: str
    phase: str
    explanation: str
    ledger: Ledger
    etag: str
    incarnation: int
    created: datetime
    updated: datetime
    deleted: datetime | None
    warnings: list[str]
    display_name: str = ""
    daily_cap: Decimal = Decimal(0)
    time_zone: str = ""
    goal_plays: int = 0
    daily_cap_plays: int = 0
    late_window: timedelta = timedelta(0)
    pause_locked: bool = False
    barred_tracks: dict[str, str] = field(default_factory=dict)
    # It is not None if the campaign carries an opt-in. `end` then means nothing.
    opt_in_artist: str | None = None
    attention: str = ""


@dataclass(frozen=True)
class Pacing:
    """A campaign's actual and planned spend at one moment. `mu` is the pacing threshold.

    With `counts_plays`, the campaign has a goal in plays, and the amounts are numbers of plays.
    """

    now: datetime
    settled: Decimal
    open: Decimal
    planned: Decimal
    budget: Decimal
    stranded: Decimal
    mu: float
    billable_share: float
    claimed_share: float
    state: str
    phase: str
    explanation: str
    counts_plays: bool = False


def _unchanged(field: str, value: object) -> object:
    return value


def strings(field: str, values: Iterable[str]) -> list[str]:
    """Refuses a single string, which would be read as a list of its letters."""
    if isinstance(values, str):
        raise TypeError(f"{field} must be a list of strings, such as [{values!r}], but is one string")
    return list(values)


def _billable(field: str, kind: str) -> int:
    if kind not in ("stream", "impression"):
        raise ValueError(f'{field} must be "stream" or "impression", but is {kind!r}')
    return BillableKind.Value(f"BILLABLE_KIND_{kind.upper()}")


# The field of CampaignSpec for each setting, and the function that converts its value.
FIELDS: dict[str, tuple[str, Callable[[str, Any], object]]] = {
    "owner": ("owner", _unchanged),
    "labels": ("labels", _unchanged),
    "track_ids": ("track_ids", strings),
    "surfaces": ("surfaces", strings),
    "markets": ("markets", strings),
    "start": ("start_ms", time_to_ms),
    "end": ("end_ms", time_to_ms),
    "budget": ("budget_micros", money_to_micros),
    "price": ("price_micros", money_to_micros),
    "billable": ("billable", _billable),
    "min_stream": ("min_stream_ms", duration_to_ms),
    "hold": ("hold_ms", duration_to_ms),
    "relevance_floor": ("relevance_floor", _unchanged),
    "relative_floor": ("relative_floor", _unchanged),
    "boost_cap": ("boost_cap", _unchanged),
    "frequency_cap": ("frequency_cap", _unchanged),
    "frequency_window": ("frequency_window_ms", duration_to_ms),
    "expected_billable_share": ("expected_billable_share", _unchanged),
    "display_name": ("display_name", _unchanged),
    "daily_cap": ("daily_cap_micros", money_to_micros),
    "time_zone": ("time_zone", _unchanged),
    "goal_plays": ("goal_plays", _unchanged),
    "daily_cap_plays": ("daily_cap_plays", _unchanged),
    "late_window": ("late_window_ms", duration_to_ms),
}


def to_spec(name: str, settings: CampaignSettings) -> tuple[CampaignSpec, list[str]]:
    """Returns the message for these settings, and the names of the fields that they set."""
    spec, paths = CampaignSpec(name=name), []
    for setting, value in settings.items():
        if setting not in FIELDS:
            raise TypeError(f"{setting!r} is not a setting of a campaign. The settings are {', '.join(FIELDS)}")
        # Protobuf treats None as an empty value, which would silently clear the setting in an update.
        if value is None:
            raise TypeError(f"{setting} must not be None. Leave it out instead")
        field, convert = FIELDS[setting]
        converted: dict[str, Any] = {field: convert(setting, value)}
        try:
            spec.MergeFrom(CampaignSpec(**converted))
        except (AttributeError, TypeError, ValueError) as error:
            raise ValueError(f"{setting} cannot be {value!r}: {error}") from None
        paths.append(field)
    return spec, paths


def from_message(campaign: campaign_pb2.Campaign, warnings: Sequence[str] = ()) -> Campaign:
    """Converts a campaign that a node has sent."""
    spec, ledger = campaign.spec, campaign.ledger
    return Campaign(
        name=spec.name,
        owner=spec.owner,
        labels=dict(spec.labels),
        track_ids=list(spec.track_ids),
        surfaces=list(spec.surfaces),
        markets=list(spec.markets),
        start=time_from_ms(spec.start_ms),
        end=time_from_ms(spec.end_ms),
        budget=from_micros(spec.budget_micros),
        price=from_micros(spec.price_micros),
        billable=enum_word(BillableKind, spec.billable),
        min_stream=spec.min_stream_ms * MILLISECOND,
        hold=spec.hold_ms * MILLISECOND,
        relevance_floor=spec.relevance_floor,
        relative_floor=spec.relative_floor,
        boost_cap=spec.boost_cap,
        frequency_cap=spec.frequency_cap,
        frequency_window=spec.frequency_window_ms * MILLISECOND,
        expected_billable_share=spec.expected_billable_share,
        state=enum_word(CampaignState, campaign.state),
        phase=enum_word(CampaignPhase, campaign.phase),
        explanation=campaign.explanation,
        ledger=Ledger(
            settled=from_micros(ledger.settled_micros),
            open=from_micros(ledger.open_micros),
            billed=ledger.billed,
            impressions=ledger.impressions,
            streams=ledger.streams,
            short_streams=ledger.short_streams,
            skips=ledger.skips,
            saves=ledger.saves,
            released=ledger.released,
            expired=ledger.expired,
            refused_closed=ledger.refused_closed,
            open_allowances=ledger.open_allowances,
            held_out=ledger.held_out,
            held_out_streams=ledger.held_out_streams,
            billed_late=ledger.billed_late,
            unfunded=ledger.unfunded,
            reversed=ledger.reversed,
            credited=from_micros(ledger.credited_micros),
            late_reserve=from_micros(ledger.late_reserve_micros),
        ),
        etag=campaign.etag,
        incarnation=campaign.incarnation,
        created=time_from_ms(campaign.created_ms),
        updated=time_from_ms(campaign.updated_ms),
        deleted=time_from_ms(campaign.deleted_ms) if campaign.deleted_ms else None,
        warnings=list(warnings),
        display_name=spec.display_name,
        daily_cap=from_micros(spec.daily_cap_micros),
        time_zone=spec.time_zone,
        goal_plays=spec.goal_plays,
        daily_cap_plays=spec.daily_cap_plays,
        late_window=spec.late_window_ms * MILLISECOND,
        pause_locked=campaign.pause_locked,
        barred_tracks={track.track_id: track.reason for track in campaign.barred_tracks},
        opt_in_artist=campaign.opt_in_artist if campaign.HasField("opt_in_artist") else None,
        attention=campaign.attention.reason,
    )


def pacing_from_message(pacing: WatchPacingResponse) -> Pacing:
    """Converts one message of WatchPacing."""
    amount: Callable[[int], Decimal] = Decimal if pacing.counts_plays else from_micros
    return Pacing(
        now=time_from_ms(pacing.now_ms),
        settled=amount(pacing.settled_micros),
        open=amount(pacing.open_micros),
        planned=amount(pacing.planned_micros),
        budget=amount(pacing.budget_micros),
        stranded=amount(pacing.stranded_micros),
        mu=pacing.mu,
        billable_share=pacing.billable_share,
        claimed_share=pacing.claimed_share,
        state=enum_word(CampaignState, pacing.state),
        phase=enum_word(CampaignPhase, pacing.phase),
        explanation=pacing.explanation,
        counts_plays=pacing.counts_plays,
    )


def state_to_message(state: State) -> CampaignState.ValueType:
    """Converts a state for the filter of a list."""
    if state not in ("active", "paused", "ended", "deleting"):
        raise ValueError(f'state must be "active", "paused", "ended" or "deleting", but is {state!r}')
    return CampaignState.Value(f"CAMPAIGN_STATE_{state.upper()}")


def enum_word(enum: Any, number: int) -> str:
    """Returns `running` for CAMPAIGN_PHASE_RUNNING. A value that only a newer node knows stays a number."""
    value = enum.DESCRIPTOR.values_by_number.get(number)
    return str(value.name.split("_", 2)[2].lower() if value else number)
