"""Forecasts in ordinary Python types. A figure is None if there is too little traffic to tell."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal

from andante.campaign import enum_word
from andante.units import MILLISECOND, from_micros
from andante.v1 import forecast_pb2 as messages


@dataclass(frozen=True)
class Plays:
    """An expected number of plays with its 80 % interval."""

    expected: int
    low: int
    high: int


@dataclass(frozen=True)
class Forecast:
    """What one campaign is expected to deliver in its whole flight.

    Attributes:
        limit: What limits the plays, such as `budget`, `traffic`, `markets`, `rivals` or `too_little_traffic`.
        explanation: The same as a sentence.
        goal_plays: The plays that the budget or the goal asks for, or 0 if the campaign has neither.
        deliverable_plays: The largest goal that is likely to be delivered even if others book their suggestions later.
        deliverable_budget: The budget for that goal. It is 0 without a price.
        delivered_plays: The plays that an existing campaign has already delivered.
        lost_plays: What booked campaigns would lose to all the campaigns that were forecast together.
        lost_by_campaign: The booked campaigns that would lose the most, as far as the access token may see them.
        warnings: Probable mistakes, such as a track that no request has had, and what makes the forecast less certain.
        missing_nodes: The nodes that did not answer. Their traffic is missing from the figures.
    """

    name: str
    plays: Plays | None
    limit: str
    explanation: str
    goal_plays: int
    deliverable_plays: int | None
    deliverable_budget: Decimal | None
    delivered_plays: int
    lost_plays: int
    lost_by_campaign: dict[str, int]
    tracks: list[messages.TrackForecast]
    warnings: list[str]
    missing_nodes: list[int]


@dataclass(frozen=True)
class OptInForecast:
    """The plays that an opt-in is expected to add in a period.

    `lift` is their share of the plays that the tracks get anyway. The other attributes are as in `Forecast`.
    """

    plays: Plays | None
    lift: float | None
    period: timedelta
    limit: str
    explanation: str
    track_count: int
    tracks: list[messages.TrackForecast]
    warnings: list[str]
    missing_nodes: list[int]


def _plays(forecast: messages.Forecast | messages.ForecastOptInResponse) -> Plays | None:
    if forecast.limit == messages.FORECAST_LIMIT_TOO_LITTLE_TRAFFIC:
        return None
    return Plays(forecast.expected_plays, forecast.low_plays, forecast.high_plays)


def forecasts_from_message(reply: messages.ForecastCampaignsResponse) -> list[Forecast]:
    """Converts the forecasts that a node has sent."""
    return [
        Forecast(
            name=one.name,
            plays=(plays := _plays(one)),
            limit=enum_word(messages.ForecastLimit, one.limit),
            explanation=one.explanation,
            goal_plays=one.goal_plays,
            deliverable_plays=one.deliverable_plays if plays else None,
            deliverable_budget=from_micros(one.deliverable_micros) if plays else None,
            delivered_plays=one.delivered_plays,
            lost_plays=reply.loss.plays,
            lost_by_campaign={loss.name: loss.plays for loss in reply.loss.campaigns},
            tracks=list(one.tracks),
            warnings=[*one.gaps.warnings, *reply.basis.warnings],
            missing_nodes=list(reply.basis.missing_nodes),
        )
        for one in reply.forecasts
    ]


def opt_in_from_message(reply: messages.ForecastOptInResponse) -> OptInForecast:
    """Converts the forecast of an opt-in."""
    return OptInForecast(
        plays=_plays(reply),
        lift=reply.lift if reply.HasField("lift") else None,
        period=reply.period_ms * MILLISECOND,
        limit=enum_word(messages.ForecastLimit, reply.limit),
        explanation=reply.explanation,
        track_count=reply.track_count,
        tracks=list(reply.tracks),
        warnings=[*reply.gaps.warnings, *reply.basis.warnings],
        missing_nodes=list(reply.basis.missing_nodes),
    )
