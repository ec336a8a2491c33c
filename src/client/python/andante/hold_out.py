"""Assigns a stable share of listeners to the hold-out group.

The Rust and Java clients use the same rule. It must never change, because listeners would then change groups in the
middle of a flight.
"""

from __future__ import annotations

import hashlib

# The bits of a hash that a float holds exactly.
POINT_BITS = 53


def is_held_out(listener_id: str, share: float, salt: str = "") -> bool:
    """Returns whether a listener belongs to the share of listeners who get no promotion.

    Another salt, such as the name of a new experiment, selects other listeners. With the same salt, a larger share
    contains every listener of a smaller one.
    """
    if not 0 <= share < 1:
        raise ValueError(f"the hold-out share must be at least 0 and below 1, such as 0.1 for 10 %, but is {share}")
    point = (listener_hash(listener_id, salt) >> (64 - POINT_BITS)) / (1 << POINT_BITS)
    return point < share


def listener_hash(listener_id: str, salt: str) -> int:
    """Returns the first eight bytes of the SHA-256 of the salt, a zero byte and the id, as a big-endian number."""
    digest = hashlib.sha256(f"{salt}\0{listener_id}".encode()).digest()
    return int.from_bytes(digest[:8], "big")
