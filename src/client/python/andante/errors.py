"""The exceptions of the client. The type of an exception says what the caller can do about it."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

import grpc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet  # type: ignore[import-not-found]

# With these codes the reply was lost or nothing was done, so another attempt may succeed.
TRANSIENT_CODES = {
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.INTERNAL,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.UNKNOWN,
}
# A node gives these reasons only if it has not started to work on the call.
NOT_APPLIED = {"DRAINING", "OVERLOADED", "UNAVAILABLE"}
# gRPC reports only through these messages that a call never got a connection. Any other message counts as a lost reply,
# which is the safe assumption.
NEVER_SENT = re.compile("failed to connect to all addresses|connections to all backends failing|errors resolving ")


class Header(NamedTuple):
    """One entry of a reply's metadata."""

    key: str
    value: str | bytes


class AndanteError(grpc.RpcError, grpc.Call):
    """A call failed. Like gRPC's own errors, it has the methods `code`, `details` and `trailing_metadata`.

    Attributes:
        reason: The node's stable name for the error, such as `BUDGET_TOO_LOW`. It is empty if no node replied.
        metadata: The values that come with the reason, such as `lowest_budget_micros`.
        violations: What is wrong with each invalid field of the request, by the field's name in the API.
        retry_after_s: How long the node asks the caller to wait before a retry, or 0.
    """

    def __init__(
        self,
        code: grpc.StatusCode,
        details: str,
        headers: Iterable[tuple[str, str | bytes]] = (),
        trailers: Iterable[tuple[str, str | bytes]] = (),
        debug: str = "",
    ) -> None:
        self._code, self._details, self._debug = code, details, debug
        self._headers = tuple(Header(*header) for header in headers)
        self._trailers = tuple(Header(*trailer) for trailer in trailers)
        super().__init__(code, details, self._headers, self._trailers, debug)
        self.reason = ""
        self.metadata: dict[str, str] = {}
        self.violations: dict[str, str] = {}
        self.retry_after_s = 0.0
        try:
            self._read_details(dict(self._trailers).get("grpc-status-details-bin", b""))
        except (DecodeError, UnicodeDecodeError, TypeError):
            # The code and the message are still valid if the details are damaged.
            self.reason = ""

    def __str__(self) -> str:
        summary = f"{self.reason or self._code.name}: {self._details}"
        # The node's message names only the first invalid field.
        others = [f"{field}: {problem}" for field, problem in self.violations.items() if problem not in summary]
        return "\n  ".join([summary, *others])

    def code(self) -> grpc.StatusCode:
        """Returns the gRPC status code of the last attempt."""
        return self._code

    def details(self) -> str:
        """Returns the message of the last attempt."""
        return self._details

    def initial_metadata(self) -> tuple[Any, ...]:
        return self._headers

    def trailing_metadata(self) -> tuple[Any, ...]:
        return self._trailers

    def debug_error_string(self) -> str:
        return self._debug

    def is_active(self) -> bool:
        return False

    def time_remaining(self) -> float:
        return 0.0

    def cancel(self) -> bool:
        return False

    def add_callback(self, callback: Callable[[], None]) -> bool:
        return False

    def _read_details(self, status: str | bytes) -> None:
        """Reads a `google.rpc.Status` by its field numbers, so that the package needs no generated code for it."""
        for detail in map(_fields, _fields(status)[3]):
            kind, fields = _text(detail[1]).rpartition("/")[2], _fields(b"".join(detail[2]))
            if kind == "google.rpc.ErrorInfo" and _text(fields[2]) == "andante":
                self.reason = _text(fields[1])
                self.metadata = {_text(entry[1]): _text(entry[2]) for entry in map(_fields, fields[3])}
            elif kind == "google.rpc.BadRequest":
                for violation in map(_fields, fields[1]):
                    self.violations.setdefault(_text(violation[1]), _text(violation[2]))
            elif kind == "google.rpc.RetryInfo":
                delay = _fields(b"".join(fields[1]))
                self.retry_after_s = sum(delay[1]) + sum(delay[2]) / 1e9


class TransientError(AndanteError):
    """No node gave an answer in time. The same call may succeed later."""


class UnavailableError(TransientError):
    """The call changed nothing. Try again later."""


class UnknownFateError(TransientError):
    """The call may or may not have been applied.

    Repeat a change of a campaign with the same `request_id`.
    """


class RefusedError(AndanteError):
    """A node refused the call and changed nothing. The same call would be refused again."""


class InvalidRequestError(RefusedError):
    """The request is invalid or too large. Correct the fields in `violations`."""


class NotFoundError(RefusedError):
    """The campaign or other object does not exist."""


class AlreadyExistsError(RefusedError):
    """The campaign's name is taken."""


class StaleEtagError(RefusedError):
    """The campaign changed after you read it. Read it again and retry."""


class AccessDeniedError(RefusedError):
    """The access token is missing or invalid, or it lacks the role that the call needs."""


class UnsupportedError(RefusedError):
    """The cluster is too old for this call. Upgrade all its nodes."""


REFUSALS: dict[grpc.StatusCode | str, type[RefusedError]] = {
    "MESSAGE_TOO_LARGE": InvalidRequestError,
    "STALE_ETAG": StaleEtagError,
    "UNSUPPORTED": UnsupportedError,
    grpc.StatusCode.ALREADY_EXISTS: AlreadyExistsError,
    grpc.StatusCode.INVALID_ARGUMENT: InvalidRequestError,
    grpc.StatusCode.NOT_FOUND: NotFoundError,
    grpc.StatusCode.PERMISSION_DENIED: AccessDeniedError,
    grpc.StatusCode.UNAUTHENTICATED: AccessDeniedError,
    grpc.StatusCode.UNIMPLEMENTED: UnsupportedError,
}


def classify(failure: Any) -> AndanteError:
    """Converts the error of one attempt, from gRPC's blocking or asyncio API, to the exception that fits it."""
    code, details = failure.code(), failure.details() or ""
    metadata = (failure.initial_metadata() or (), failure.trailing_metadata() or ())
    # A blocking stream that gRPC has ended on this side never gets a debug string, and would wait for one for ever.
    ended_here = isinstance(failure, Iterator) and code in (grpc.StatusCode.CANCELLED, grpc.StatusCode.INTERNAL)
    error = AndanteError(code, details, *metadata, "" if ended_here else failure.debug_error_string() or "")
    kind: type[AndanteError]
    if error.reason in REFUSALS or code not in TRANSIENT_CODES:
        kind = REFUSALS.get(error.reason) or REFUSALS.get(code, RefusedError)
    elif error.reason in NOT_APPLIED or (code is grpc.StatusCode.UNAVAILABLE and NEVER_SENT.match(details)):
        kind = UnavailableError
    else:
        kind = UnknownFateError
    return kind(*error.args)


def _fields(message: Any) -> defaultdict[int, list[Any]]:
    """Returns the values of an encoded protobuf message by field number."""
    fields = defaultdict(list)
    for field in UnknownFieldSet(Empty.FromString(message)):
        fields[field.field_number].append(field.data)
    return fields


def _text(values: list[bytes]) -> str:
    return b"".join(values).decode()
