"""Owners and their terms in Python's types."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal
from typing import Any, Literal, TypedDict, cast

from andante.units import MILLISECOND, Money, duration_to_ms, from_micros, money_to_micros
from andante.v1 import owner_pb2
from andante.v1.campaign_pb2 import BillableKind

_KIND = "BILLABLE_KIND_"
_NO_LIMIT = -1


class Terms(TypedDict, total=False):
    """What a token that is bound to an owner may choose. A term that is left out is inherited.

    Only `credit_limit` keeps its value if it is left out. None means no limit.
    """

    min_price: Money
    max_price: Money
    billable: Literal["stream", "impression"]
    min_stream: timedelta
    hold: timedelta
    late_window: timedelta
    max_boost_cap: float
    min_relevance_floor: float
    min_relative_floor: float
    max_frequency_cap: int
    min_frequency_window: timedelta
    allows_goals: bool
    max_campaigns: int
    own_tracks_only: bool
    max_opt_in_tracks: int
    credit_limit: Money | None


@dataclasses.dataclass(frozen=True)
class Owner:
    """An owner's terms and credit.

    Attributes:
        terms: The terms in force. It is None if there are neither default terms nor own ones.
        own_terms: The terms that were set for this owner alone, if any.
        credit_limit: The most that it may have booked, including its payments. None means no limit.
        booked: What it has booked. This and `campaigns` are None unless you ask for the usage.
        free_credit: What it can still book. It is also None without a limit.
        warnings: What you should know after a payment, such as that campaigns are no longer covered.
    """

    name: str
    terms: Terms | None
    own_terms: Terms | None
    credit_limit: Decimal | None
    suspended: bool
    suspension_reason: str
    booked: Decimal | None = None
    campaigns: int | None = None
    free_credit: Decimal | None = None
    warnings: list[str] = dataclasses.field(default_factory=list, compare=False)


def _term(field: str) -> str:
    """Returns the term of a field of the API, which is its name without the unit."""
    return field.removesuffix("_micros").removesuffix("_ms")


_FIELDS = {_term(field.name): field.name for field in owner_pb2.OwnerTerms.DESCRIPTOR.fields}


def terms_to_message(terms: Terms) -> owner_pb2.OwnerTerms:
    """Converts terms exactly. An unknown term is a `TypeError`."""
    values: dict[str, Any] = {}
    for term, value in cast("dict[str, Any]", terms).items():
        if (field := _FIELDS.get(term)) is None:
            raise TypeError(f"{term!r} is not a term. The terms are {', '.join(_FIELDS)}")
        if term == "credit_limit" and value is None:
            values[field] = _NO_LIMIT
        elif field.endswith("_micros"):
            values[field] = money_to_micros(term, value)
        elif field.endswith("_ms"):
            values[field] = duration_to_ms(term, value)
        else:
            values[field] = BillableKind.Value(_KIND + value.upper()) if term == "billable" else value
    return owner_pb2.OwnerTerms(**values)


def _terms_from_message(message: owner_pb2.OwnerTerms) -> Terms:
    terms: dict[str, Any] = {}
    for field, value in message.ListFields():
        term = _term(field.name)
        if field.name.endswith("_micros"):
            terms[term] = None if value == _NO_LIMIT else from_micros(value)
        elif field.name.endswith("_ms"):
            terms[term] = value * MILLISECOND
        else:
            terms[term] = BillableKind.Name(value).removeprefix(_KIND).lower() if term == "billable" else value
    return cast("Terms", terms)


def owner_from_message(
    owner: owner_pb2.Owner, usage: owner_pb2.OwnerUsage | None = None, warnings: Sequence[str] = ()
) -> Owner:
    """Converts an owner, with its usage if that was counted."""
    free_micros = usage.free_credit_micros if usage is not None and usage.HasField("free_credit_micros") else None
    return Owner(
        name=owner.name,
        terms=_terms_from_message(owner.terms) if owner.HasField("terms") else None,
        own_terms=_terms_from_message(owner.own_terms) if owner.HasField("own_terms") else None,
        credit_limit=from_micros(owner.credit_limit_micros) if owner.HasField("credit_limit_micros") else None,
        suspended=owner.suspended,
        suspension_reason=owner.suspension_reason,
        booked=None if usage is None else from_micros(usage.booked_micros),
        campaigns=None if usage is None else usage.campaigns,
        free_credit=None if free_micros is None else from_micros(free_micros),
        warnings=list(warnings),
    )
