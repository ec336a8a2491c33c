"""Converts between Python's types and the API's micros and milliseconds. `field` names the value in errors."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from decimal import Decimal, InvalidOperation

# An amount in units of the cluster's currency, such as `Decimal("0.02")`, `"0.02"` or `500`.
Money = Decimal | int | str

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
MILLISECOND = timedelta(milliseconds=1)
MICROS_MAX = 2**53 - 1


def from_micros(micros: int) -> Decimal:
    """Returns an amount in units of the currency, with two to six decimals. 20,000 micros are `Decimal("0.02")`."""
    # Decimal arithmetic would round to the precision that the application has set.
    units, fraction = divmod(abs(micros), 1_000_000)
    decimals = f"{fraction:06}".rstrip("0").ljust(2, "0")
    return Decimal(f"{'-' if micros < 0 else ''}{units}.{decimals}")


def money_to_micros(field: str, amount: Money) -> int:
    """Converts an amount exactly. It never rounds."""
    if isinstance(amount, bool) or not isinstance(amount, Decimal | int | str):
        raise TypeError(f'{field} must be a Decimal, an int or a string such as "0.02", but is {amount!r}')
    try:
        exact = Decimal(amount)
    except InvalidOperation:
        exact = Decimal("NaN")
    if not exact.is_finite() or not 0 <= exact <= from_micros(MICROS_MAX):
        raise ValueError(f"{field} must be an amount from 0 to {from_micros(MICROS_MAX)}, but is {amount!r}")
    _, digits, exponent = exact.as_tuple()
    micros = Decimal((0, digits, int(exponent) + 6))
    if micros != int(micros):
        raise ValueError(f"{field} must have at most six decimals, but is {amount!r}")
    return int(micros)


def duration_to_ms(field: str, duration: timedelta) -> int:
    """Rounds up, because 0 would select the default."""
    if not isinstance(duration, timedelta):
        raise TypeError(f"{field} must be a timedelta, but is {duration!r}")
    if duration < timedelta(0):
        raise ValueError(f"{field} must not be negative, but is {duration!r}")
    return -(-duration // MILLISECOND)


def time_to_ms(field: str, moment: datetime | timedelta) -> int:
    """Converts a time, or a distance from now."""
    if isinstance(moment, timedelta):
        return time_to_ms(field, datetime.now(timezone.utc)) + duration_to_ms(field, moment)
    if not isinstance(moment, datetime):
        raise TypeError(f"{field} must be a datetime, or a timedelta from now, but is {moment!r}")
    if moment.utcoffset() is None:
        raise ValueError(f"{field} must have a time zone, for example tzinfo=timezone.utc, but is {moment!r}")
    if moment < EPOCH + MILLISECOND:
        raise ValueError(f"{field} must be after the start of 1970, but is {moment!r}")
    return (moment - EPOCH) // MILLISECOND


def time_from_ms(time_ms: int) -> datetime:
    """Returns the time in UTC."""
    return EPOCH + time_ms * MILLISECOND
