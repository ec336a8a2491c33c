"""Headers that the caller adds to its calls."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from andante.home import CLUSTER

Metadata = tuple[tuple[str, str], ...]

# The client or gRPC sets these headers, and all that begin with `grpc-`.
RESERVED = ("authorization", CLUSTER, "content-type", "te", "user-agent")
ADDED: ContextVar[Metadata] = ContextVar("andante_headers", default=())


@contextmanager
def header(name: str, value: str) -> Iterator[None]:
    """Adds a header to the calls that this thread or task makes inside the block.

    Example: `with header("traceparent", incoming): slate = client.promote(...)`

    Raises:
        ValueError: The name is malformed or reserved, or the value is not printable ASCII.
    """
    key = name.lower()
    if not re.fullmatch(r"[0-9a-z_.-]+", key) or key.endswith("-bin"):
        raise ValueError(f"the header {name!r} is invalid: this is not the name of a text header")
    if key in RESERVED or key.startswith("grpc-"):
        raise ValueError(f"the header {name!r} is invalid: the client sets it itself")
    if not isinstance(value, str) or not re.fullmatch(r"[ -~]*", value):
        raise ValueError(f"the header {name!r} is invalid: its value must be printable ASCII")
    headers = dict(ADDED.get())
    headers[key] = value
    before = ADDED.set(tuple(headers.items()))
    try:
        yield
    finally:
        ADDED.reset(before)
