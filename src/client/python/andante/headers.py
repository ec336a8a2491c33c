"""Headers that the caller adds to its calls."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

import grpc

from andante.errors import InvalidRequestError
from andante.home import CLUSTER

Metadata = tuple[tuple[str, str], ...]

# The client or gRPC sets these headers, and all that begin with `grpc-`.
RESERVED = ("authorization", CLUSTER, "content-type", "te", "user-agent")
# No node accepts more. A node answers far larger headers by closing the connection, which other calls share.
HEADER_BYTES_MAX = 16 << 10
# HTTP/2 counts this much for each header, beside its name and value.
OVERHEAD_BYTES = 32


@dataclass
class _Block:
    name: str
    value: str
    is_open: bool = True


_BLOCKS: ContextVar[tuple[_Block, ...]] = ContextVar("andante_headers", default=())
# A batcher's task sets this. It works for all callers, but has inherited the blocks of the one that created it.
IS_SHARED_TASK = ContextVar("andante_is_shared_task", default=False)


@contextmanager
def header(name: str, value: str) -> Iterator[None]:
    """Adds a header to the calls that this thread or task makes inside the block.

    Example: `with header("traceparent", incoming): slate = client.promote(...)`

    A call is refused if these headers have more than 16 KiB together. The batches of an `AsyncOutcomeBatcher` that is
    created inside the block have the header until the block ends.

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
    block = _Block(key, value)
    before = _BLOCKS.set((*_BLOCKS.get(), block))
    try:
        yield
    finally:
        block.is_open = False
        _BLOCKS.reset(before)


def added_headers() -> Metadata:
    """Returns the headers that the caller has added. An inner block replaces an outer one of the same name.

    Raises:
        InvalidRequestError: The headers are too large.
    """
    blocks = _BLOCKS.get()
    if not blocks:
        return ()
    is_shared = IS_SHARED_TASK.get()
    headers = {block.name: block.value for block in blocks if block.is_open or not is_shared}
    size = sum(len(name) + len(value) + OVERHEAD_BYTES for name, value in headers.items())
    if size <= HEADER_BYTES_MAX:
        return tuple(headers.items())
    if is_shared:
        return ()
    problem = f"the added headers must have at most {HEADER_BYTES_MAX} bytes, but have {size}"
    raise InvalidRequestError(grpc.StatusCode.INVALID_ARGUMENT, problem)
