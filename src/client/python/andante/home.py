"""Keeps a client with one cluster.

A node that restarts without its data volume may form a new cluster at its old address. That cluster knows none of the
campaigns and tokens. Every reply therefore names its cluster, and every call names the cluster that it is meant for.
A node refuses a call that is meant for another cluster.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Hashable, Iterable

CLUSTER = "andante-cluster"


class Home:
    """Decides which cluster the client belongs to.

    The client adopts the cluster of the first reply. That reply may come from the faulty node, so the client switches
    if more addresses name another cluster in their own first reply.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._first: dict[Hashable, str] = {}
        self._latest: dict[Hashable, str] = {}
        # The cluster that calls are meant for. It is None until a node has replied.
        self.cluster: str | None = None

    def has_majority(self, nodes: int) -> bool:
        """Returns whether more than half of this many nodes have named the same cluster."""
        with self._lock:
            return any(2 * count > nodes for count in Counter(self._latest.values()).values())

    def choose(self) -> bool:
        """Adopts the cluster that most nodes name now. Returns False if two clusters have equally many nodes."""
        with self._lock:
            tally = Counter(self._latest.values()).most_common(2)
            if len(tally) == 2 and tally[0][1] == tally[1][1]:
                return False
            if tally:
                self.cluster, self._first = tally[0][0], dict(self._latest)
            return True

    def lacks(self, node: Hashable) -> bool:
        """Returns whether the node's latest reply named another cluster."""
        return self._latest.get(node, self.cluster) != self.cluster

    def forget(self, node: Hashable) -> None:
        """Forgets the node's latest reply. A node that reconnects may have its data again."""
        with self._lock:
            self._latest.pop(node, None)

    def remove(self, node: Hashable) -> None:
        """Forgets a node that the client no longer uses."""
        with self._lock:
            self._first.pop(node, None)
            self._latest.pop(node, None)

    def replace(self, old: Hashable, new: Hashable) -> None:
        """Lets a node's new channel count for the cluster that its old one named first."""
        with self._lock:
            self._latest.pop(old, None)
            if old in self._first:
                self._first[new] = self._first.pop(old)

    def learn(self, node: Hashable, head: Iterable[tuple[str, str | bytes]] | None) -> str | None:
        """Records and returns the cluster that a reply names. A broken connection names none."""
        cluster = next((str(value) for key, value in head or () if key == CLUSTER), None)
        if cluster and cluster != self._latest.get(node):
            with self._lock:
                self._first.setdefault(node, cluster)
                self._latest[node] = cluster
                began_in = Counter(self._first.values())
                if not self.cluster or began_in[cluster] > began_in[self.cluster]:
                    self.cluster = cluster
        return cluster
