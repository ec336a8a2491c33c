"""Which node gets the calls for a listener's slates."""

import hashlib
import time
from collections import Counter
from typing import Any

from mocks import DEADLINE_S, LOST, Asyncio, Blocking, Prepared, slate_reply

WHERE = {"surface": "radio", "market": "SE", "deadline_s": DEADLINE_S}
LISTENERS = [f"listener-{number}" for number in range(90)]


def preferred(addresses: Any, listener: str) -> list[str]:
    """Orders the nodes by the rule that all languages share."""
    return sorted(addresses, key=lambda node: hashlib.sha256(f"{node}\0{listener}".encode()).digest(), reverse=True)


class Affinities(Blocking):
    def setUp(self) -> None:
        self.nodes = dict(self.node(Prepared([slate_reply])) for _ in range(3))
        self.andante = self.client(list(self.nodes))
        self.until_connected(self.andante)

    def calls(self) -> Counter[str]:
        """Returns the calls that each node has got since the last time."""
        counts = Counter({address: len(node.requests) for address, node in self.nodes.items() if node.requests})
        for node in self.nodes.values():
            node.requests.clear()
        return counts

    def test_every_call_of_a_listener_reaches_their_node_and_the_listeners_spread(self) -> None:
        used = set()
        for listener in LISTENERS:
            self.andante.build_slate({"a": 1}, 1, listener_id=listener, **WHERE)
            self.andante.build_own_slate({"a": 1}, ["a"], listener_id=listener, **WHERE)
            self.andante.build_scored_slate({"a": 1}, lambda scores: ["a"], listener_id=listener, **WHERE)
            best = preferred(self.nodes, listener)[0]
            self.assertEqual(self.calls(), {best: 4})
            used.add(best)
        self.assertEqual(used, set(self.nodes))

    def test_a_retry_goes_to_the_next_best_node_and_the_second_call_follows_it(self) -> None:
        first, second, third = preferred(self.nodes, "anna")
        self.nodes[first].answers = [LOST]
        self.andante.build_scored_slate({"a": 1}, lambda scores: ["a"], listener_id="anna", **WHERE)
        self.assertEqual(self.calls(), {first: 1, second: 2})
        self.nodes[first].answers = [LOST, slate_reply]
        self.nodes[second].answers = self.nodes[third].answers = [LOST]
        self.assertIsNone(self.andante.build_slate({"a": 1}, 1, listener_id="anna", **WHERE).error)
        self.assertEqual(self.calls(), {first: 2, second: 1, third: 1})

    def test_only_the_listeners_of_a_dead_node_move(self) -> None:
        dead, *living = self.nodes
        self.nodes[dead].server.stop(None).wait()
        until = time.monotonic() + DEADLINE_S
        while len(self.andante._nodes._usable()) > len(living):
            self.assertLess(time.monotonic(), until, "the client still uses the dead node")
            self.andante.build_slate({"a": 1}, 1, listener_id="anna", **WHERE)
        self.calls()
        for listener in LISTENERS:
            self.andante.build_slate({"a": 1}, 1, listener_id=listener, **WHERE)
            self.assertEqual(self.calls(), {preferred(living, listener)[0]: 1})


class AsyncAffinities(Asyncio, Affinities):
    pass
