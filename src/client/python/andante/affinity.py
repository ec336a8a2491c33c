"""Sends the slate calls of one listener to one node, whose memory of its own placements then keeps the frequency caps.

The Rust and Java clients use the same rule, so that all processes of a ranker choose the same node.
"""

from __future__ import annotations

from collections.abc import Collection

from andante.hold_out import listener_hash


class Affinity:
    """Chooses the nodes for one slate by rendezvous hashing. If a node fails, only its own listeners move."""

    def __init__(self, listener_id: str) -> None:
        self._listener_id = listener_id
        self._chosen = ""
        self._failed: set[str] = set()
        # Whether a call for this slate has been answered. Skipping the next one would waste it.
        self.is_begun = False

    def choose(self, addresses: Collection[str]) -> str:
        """Returns the address with the highest hash among those that have not failed. If all have, it starts over."""
        if self._failed.issuperset(addresses):
            self._failed.clear()
        untried = [address for address in addresses if address not in self._failed]
        self._chosen = max(untried, key=lambda address: listener_hash(self._listener_id, address))
        return self._chosen

    def has_another(self, addresses: Collection[str]) -> bool:
        """Returns whether one of these addresses is neither the latest choice nor has failed."""
        return any(address != self._chosen and address not in self._failed for address in addresses)

    def record_failure(self) -> None:
        """Notes that the attempt on the latest choice has failed."""
        self._failed.add(self._chosen)
