"""One caller's headers, deadline or request never affect the calls of another."""

import threading
import time
from collections.abc import Callable
from typing import Any

import grpc
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, give, results, slate_reply, until_cancelled

from andante import BatcherConfig, InvalidRequestError, Slate, TransientError, header, not_used

# The shortest deadline whose expiry begins an outage by itself.
BRIEF_S = 0.25


def built(client: Any, deadline_s: float = DEADLINE_S, listener: str = "anna") -> Slate:
    return client.build_slate({"a": 1}, 1, listener_id=listener, surface="radio", market="SE", deadline_s=deadline_s)


def scored(client: Any, deadline_s: float = DEADLINE_S, listener: str = "anna") -> Slate:
    who = {"listener_id": listener, "surface": "radio", "market": "SE"}
    return client.build_scored_slate({"a": 1}, lambda scores: ["a"], deadline_s=deadline_s, **who)


def value_of(name: str, context: grpc.ServicerContext) -> Any:
    return dict(context.invocation_metadata()).get(name)


class Callers(Blocking):
    def until(self, condition: Callable[[], object]) -> None:
        until = time.monotonic() + DEADLINE_S
        while not condition():
            self.assertLess(time.monotonic(), until, "the condition never held")

    def test_a_call_that_causes_its_own_failure_begins_no_outage(self) -> None:
        self.set_constant("andante.slate_calls.SLATE_DEADLINE_S", DEADLINE_S)

        def answer(request: Any, context: grpc.ServicerContext) -> Any:
            listener = getattr(request, "slate", request).listener_id
            if value_of("traceparent", context) or listener not in ("anna", "probe"):
                give(grpc.StatusCode.INTERNAL, request, context)
            # The probe stays unanswered, so it cannot end an outage before the next call has met it.
            return until_cancelled(request, context) if listener == "probe" else slate_reply(request, context)

        def with_a_header(slate: Any, client: Any) -> Slate:
            with header("traceparent", "odd"):
                return slate(client, BRIEF_S)

        odd_calls = {
            "header": with_a_header,
            "deadline": lambda slate, client: slate(client, 0.01, "ben"),
            "request": lambda slate, client: slate(client, BRIEF_S, "x" * 200_000),
        }
        for slate in (built, scored):
            for name, odd_call in odd_calls.items():
                with self.subTest(slate=slate.__name__, odd=name):
                    client, _ = self.serve(answer)
                    self.assertIsInstance(odd_call(slate, client).error, TransientError)
                    self.assertIsNone(slate(client).error)

    def test_an_outage_begins_and_ends_behind_a_proxy_that_routes_by_a_header(self) -> None:
        self.set_constant("andante.slate_calls.SLATE_DEADLINE_S", BRIEF_S)
        for without_route in (LOST, grpc.StatusCode.UNIMPLEMENTED):
            with self.subTest(without_route=without_route):
                self.check_outage_behind_a_proxy(without_route)

    def check_outage_behind_a_proxy(self, without_route: grpc.StatusCode) -> None:
        is_back = threading.Event()

        def proxy(request: Any, context: grpc.ServicerContext) -> Any:
            if value_of("route", context) != "andante":
                give(without_route, request, context)
            return slate_reply(request, context) if is_back.is_set() else give(LOST, request, context)

        def is_turned_away() -> bool:
            listener = f"listener-{len(requests)}"
            built(client, BRIEF_S, listener)
            return listener not in [request.listener_id for request in requests]

        client, requests = self.serve(proxy)
        self.until_connected(client)
        with header("route", "andante"):
            self.until(is_turned_away)
            is_back.set()
            self.until(lambda: built(client).error is None)

    def test_headers_that_would_break_the_shared_connection_are_not_sent(self) -> None:
        client, requests = self.serve(slate_reply)
        with header("a", "x" * 9_000), header("b", "x" * 9_000), self.assertLogs("andante", "WARNING"):
            self.assertIsInstance(built(client, BRIEF_S).error, InvalidRequestError)
        self.assertIsNone(built(client).error)
        self.assertEqual(len(requests), 1)

    def test_a_batch_lacks_the_headers_of_its_senders_and_of_a_block_that_has_ended(self) -> None:
        seen = []
        client, _ = self.serve(lambda request, context: seen.append(value_of("a", context)) or results("RELEASED"))
        with header("a", "creator"):
            batcher = self.batcher(client)
        with header("a", "sender"):
            batcher.send(not_used(b"token"))
            batcher.flush()
        self.assertEqual(set(seen), {None})


class AsyncCallers(Asyncio, Callers):
    def test_a_batch_and_its_flush_have_the_header_of_an_open_block_around_the_batcher(self) -> None:
        seen = []
        is_held = threading.Event()
        is_flushed = threading.Event()

        def hold(request: Any, context: grpc.ServicerContext) -> Any:
            seen.append(value_of("route", context))
            (is_flushed if request.flush else is_held).set()
            is_flushed.wait(DEADLINE_S)
            return results("RELEASED")

        client, _ = self.serve(hold)
        with header("route", "andante"):
            batcher = self.batcher(client, BatcherConfig(max_age_s=0))
            batcher.send(not_used(b"token"))
            self.assertTrue(is_held.wait(DEADLINE_S))
            with header("route", "elsewhere"):
                batcher.flush()
        self.assertEqual(seen, ["andante", "andante"])
