"""Which node gets the calls for a listener's slates."""

import hashlib
import threading
import time
from collections import Counter
from typing import Any

import grpc
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, Prepared, Refusal, slate_reply, until_cancelled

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

    def test_an_overloaded_node_gets_no_retry_and_ever_fewer_calls(self) -> None:
        self.set_constant("andante.throttle.DOUBLING_S", 1e9)
        first = preferred(self.nodes, "anna")[0]
        self.nodes[first].answers = [Refusal(grpc.StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED")]
        slates = [self.andante.build_slate({"a": 1}, 1, listener_id="anna", **WHERE) for _ in range(100)]
        self.assertEqual({(slate.error.reason, *slate.tracks) for slate in slates}, {("OVERLOADED", "a")})
        self.assertEqual(self.calls(), {first: 4})

    def test_a_silent_node_is_not_cancelled_when_another_one_is_asked(self) -> None:
        self.set_constant("andante.race.SHARE_OF_A_TRY", 0)
        first, *others = preferred(self.nodes, "anna")
        other_is_asked = threading.Event()

        def answer_late(request: Any, context: Any) -> Any:
            other_is_asked.wait(DEADLINE_S)
            return slate_reply(request, context)

        def stay_silent(request: Any, context: Any) -> Any:
            other_is_asked.set()
            return until_cancelled(request, context)

        self.nodes[first].answers = [answer_late]
        for other in others:
            self.nodes[other].answers = [stay_silent]
        self.assertIsNone(self.andante.build_slate({"a": 1}, 1, listener_id="anna", **WHERE).error)
        self.assertEqual(self.calls()[first], 1)

    def test_another_node_answers_for_a_frozen_one(self) -> None:
        self.set_constant("andante.race.SHARE_OF_A_TRY", 0)
        first, second, _ = preferred(self.nodes, "anna")
        self.nodes[first].answers = [until_cancelled]
        self.assertIsNone(self.andante.build_slate({"a": 1}, 1, listener_id="anna", **WHERE).error)
        self.assertEqual(self.calls()[second], 1)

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
