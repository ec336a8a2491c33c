"""What the clients repeat, and what they make of the answers of mock nodes."""

import pickle
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import grpc
from mocks import DEADLINE_S, DRAINING, LOST, Asyncio, Blocking, Prepared, Refusal, results, until_cancelled

import andante
from andante import channels, status_name
from andante.v1 import campaign_pb2, feed_pb2, outcome_pb2, score_pb2
from andante.v1.score_pb2_grpc import SlateServiceStub

WHO = {"listener_id": "anna", "surface": "radio", "market": "SE"}
REQUEST = score_pb2.BuildSlateRequest(slate_length=1, **WHO)
BUILT = score_pb2.BuildSlateResponse(tracks=[{"track_id": "a"}])


def call(client):
    """Makes a call for which the client uses its nodes in turn, and which raises its error."""
    return client.call(lambda node: SlateServiceStub(node).BuildSlate, REQUEST, DEADLINE_S)


def build(client, listener):
    slate = client.build_slate({"a": 1}, 1, deadline_s=DEADLINE_S, **WHO | {"listener_id": f"listener-{listener}"})
    if slate.error:
        raise slate.error


class Retries(Blocking):
    def closed_port(self):
        """Returns an address that refuses connections until the test is over."""
        reserved = socket.socket()
        self.addCleanup(reserved.close)
        reserved.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reserved.getsockname()[1]}"

    def allow_no_retry(self):
        self.set_constant("andante.retry.LAST_SHARE", 1)

    def wait_briefly_for_a_node(self):
        """The client waits for a node until the last share of the deadline. Its one attempt must not time out then."""
        for module in ("nodes", "retry"):
            self.set_constant(f"andante.{module}.LAST_SHARE", 0.99)

    def test_a_call_is_repeated_unchanged(self):
        client, requests = self.serve(DRAINING, Refusal(grpc.StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED"), LOST, BUILT)
        self.assertEqual(call(client), BUILT)
        self.assertEqual(requests, [REQUEST] * 4)

    def test_a_call_without_an_answer_ends_at_its_deadline(self):
        client, _ = self.serve(BUILT, until_cancelled)
        call(client)
        error = client.build_slate({"a": 1}, 1, deadline_s=0.05, **WHO).error
        self.assertIsInstance(error, andante.UnknownFateError)
        self.assertIn(error.code(), (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED))

    def test_what_is_refused_is_not_repeated(self):
        client, requests = self.serve(grpc.StatusCode.INVALID_ARGUMENT)
        calls = [lambda: call(client), lambda: client.report([outcome_pb2.OutcomeEvent()], DEADLINE_S)]
        for number, refused_call in enumerate(calls, start=1):
            with self.assertRaises(grpc.RpcError) as refused:
                refused_call()
            self.assertEqual((refused.exception.code(), len(requests)), (grpc.StatusCode.INVALID_ARGUMENT, number))

    def test_errors_have_types_and_still_work_like_those_of_grpc(self):
        self.allow_no_retry()
        table = [
            ("INVALID_ARGUMENT", "INVALID_REQUEST", andante.InvalidRequestError),
            ("RESOURCE_EXHAUSTED", "MESSAGE_TOO_LARGE", andante.InvalidRequestError),
            ("NOT_FOUND", "GONE", andante.NotFoundError),
            ("ALREADY_EXISTS", "ALREADY_EXISTS", andante.AlreadyExistsError),
            ("ABORTED", "STALE_ETAG", andante.StaleEtagError),
            ("UNAUTHENTICATED", "UNAUTHENTICATED", andante.AccessDeniedError),
            ("PERMISSION_DENIED", "ROLE_NEEDED", andante.AccessDeniedError),
            ("FAILED_PRECONDITION", "UNSUPPORTED", andante.UnsupportedError),
            ("UNIMPLEMENTED", "NO_SUCH_METHOD", andante.UnsupportedError),
            ("FAILED_PRECONDITION", "A_FUTURE_REASON", andante.RefusedError),
            ("UNKNOWN", "UNKNOWN_FATE", andante.UnknownFateError),
        ]
        client, _ = self.serve(*(Refusal(grpc.StatusCode[code], reason) for code, reason, _ in table))
        for code, reason, kind in table:
            with self.subTest(reason=reason):
                with self.assertRaises(grpc.RpcError) as raised:
                    call(client)
                # Errors are pickled on their way out of a worker process.
                error = pickle.loads(pickle.dumps(raised.exception))
                self.assertIsInstance(error, grpc.Call)
                self.assertEqual((type(error), error.code().name, error.reason), (kind, code, reason))
                self.assertEqual((error.details(), str(error)), ("as prepared", f"{reason}: as prepared"))
                self.assertIn("grpc-status-details-bin", [entry.key for entry in error.trailing_metadata()])

    def test_damaged_details_leave_the_code_and_the_message(self):
        for damaged in (b"\xff", b"\x18\x01", b"\x1a\x03\x0a\x01\xff"):
            error = andante.AndanteError(LOST, "text", trailers=[("grpc-status-details-bin", damaged)])
            self.assertEqual((str(error), error.reason), ("UNAVAILABLE: text", ""))

    def test_events_are_reported_until_their_fate_is_known(self):
        # Answers, results after them, and whether an earlier try may have counted the event.
        table = [
            ([results("BILLED", "RECORDED")], ["BILLED", "RECORDED"], [False, False]),
            ([results("BILLED", "UNAVAILABLE"), results("BILLED")], ["BILLED", "BILLED"], [False, False]),
            ([results("UNKNOWN", "BILLED"), results("DUPLICATE")], ["DUPLICATE", "BILLED"], [True, False]),
            ([LOST, results("DUPLICATE", "BILLED")], ["DUPLICATE", "BILLED"], [True, True]),
            ([DRAINING, results("DUPLICATE", "BILLED")], ["DUPLICATE", "BILLED"], [False, False]),
        ]
        for answers, names, retried in table:
            with self.subTest(names=names):
                client, requests = self.serve(*answers)
                told = client.report([outcome_pb2.OutcomeEvent(), outcome_pb2.OutcomeEvent()], DEADLINE_S)
                self.assertEqual([status_name(result) for result in told], names)
                self.assertEqual([result.retried for result in told], retried)
                self.assertEqual(len(requests), len(answers))

    def test_once_unknown_an_event_stays_unknown_until_its_result_is_final(self):
        client, _ = self.serve(results("UNKNOWN"), results("UNAVAILABLE"))
        told = client.report([outcome_pb2.OutcomeEvent()], 1)
        self.assertEqual(told[0].status, outcome_pb2.OUTCOME_STATUS_UNKNOWN)

    def test_a_node_that_comes_back_in_another_cluster_gets_no_calls(self):
        ours, other = "a" * 32, "b" * 32
        # In turns: the wrong node is met first, as by a client that was started after it had lost its volume.
        nodes = [self.node(Prepared([BUILT], cluster)) for cluster in (other, ours, ours)]
        client = self.client([address for address, _ in nodes])
        self.until_connected(client)
        for _ in range(12):
            call(client)
        done = [len(prepared.requests) for _, prepared in nodes]
        self.assertLessEqual(done[0], 2, "until the third node was met")
        self.assertEqual(sum(done), 12, "nothing was done twice, and no placement was given up")
        # It has found its data; the client learns that when it connects again.
        nodes[0][1].cluster = ours
        client._nodes.home.forget(next(iter(client._nodes.channels)))
        before = done[0]
        for _ in range(12):
            call(client)
        self.assertGreaterEqual(len(nodes[0][1].requests), before + 3)

    def test_a_node_that_never_answers_gets_no_attempt_even_through_an_interceptor(self) -> None:
        silent = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(silent.close)
        address, _ = self.node(Prepared([BUILT]))
        open_channel = grpc.insecure_channel
        interceptor = mock.Mock(grpc.StreamStreamClientInterceptor)
        with mock.patch(
            "grpc.insecure_channel", lambda *args: grpc.intercept_channel(open_channel(*args), interceptor)
        ):
            client = self.client([f"127.0.0.1:{silent.getsockname()[1]}", address])
        with mock.patch.object(client._nodes, "_begin", wraps=client._nodes._begin) as begin:
            for listener in range(4):
                build(client, listener)
        self.assertEqual(begin.call_count, 4)

    def test_a_node_that_has_found_its_data_unnoticed_gets_calls_again(self) -> None:
        self.set_constant("andante.nodes.FORGET_CLUSTERS_EVERY_S", 0)
        nodes = [self.node(Prepared([BUILT], cluster * 32)) for cluster in "baa"]
        client = self.client([address for address, _ in nodes])
        self.until_connected(client)
        call(client)
        _, returned = nodes[0]
        returned.cluster = "a" * 32
        until = time.monotonic() + DEADLINE_S
        while not returned.requests:
            self.assertLess(time.monotonic(), until, "the node gets no calls")
            call(client)

    def test_a_new_client_writes_only_to_the_cluster_of_most_addresses(self):
        # A node that answers later than this has no say in the choice.
        self.set_constant("andante.nodes.CHOOSE_WITHIN_S", DEADLINE_S)
        nodes = [self.node(Prepared([results("BILLED")], cluster * 32)) for cluster in "baa"]
        addresses, event = [address for address, _ in nodes], outcome_pb2.OutcomeEvent(token=b"token")
        for _ in range(3):
            self.client(addresses).report([event], DEADLINE_S)
        with self.assertRaisesRegex(andante.RefusedError, "different clusters"):
            self.client(addresses[:2]).report([event], DEADLINE_S)
        counts = [len(prepared.requests) for _, prepared in nodes]
        self.assertEqual((counts[0], sum(counts)), (0, 3))

    def test_the_calls_follow_the_addresses_of_a_name(self):
        nodes = [self.node(Prepared([BUILT])) for _ in range(3)]
        named = [address for address, _ in nodes[:2]]

        def until_calls_reach(expected):
            until = time.monotonic() + DEADLINE_S
            while time.monotonic() < until:
                before = [len(prepared.requests) for _, prepared in nodes]
                for _ in range(6):
                    call(client)
                if [len(prepared.requests) > before[at] for at, (_, prepared) in enumerate(nodes)] == expected:
                    return
            self.fail(f"the calls do not reach the nodes {expected}")

        # The name is an address of this machine, so that no real lookup is needed.
        with mock.patch.multiple(channels, look_up=lambda name: list(named), LOOK_UP_EVERY_S=0.05):
            with mock.patch("andante.nodes.is_name", lambda address: True):
                client = self.client([self.closed_port()])
            until_calls_reach([True, True, False])
            named[0] = nodes[2][0]
            until_calls_reach([False, True, True])
            client.close()

    def test_the_channel_of_a_name_with_several_addresses_is_closed_after_its_running_call(self):
        self.allow_no_retry()
        named = []
        addresses = [self.node(Prepared([BUILT]))[0] for _ in range(2)]

        def until_open(count):
            until = time.monotonic() + DEADLINE_S
            while len(client._nodes._by_address[name]) != count:
                self.assertLess(time.monotonic(), until, f"the client does not have {count} channels")
                time.sleep(0.01)

        def grow(request, context):
            named.extend(addresses)
            until_open(3)
            return BUILT

        name, _ = self.node(Prepared([grow]))
        with mock.patch.multiple(channels, look_up=lambda name: list(named), LOOK_UP_EVERY_S=0.05):
            with mock.patch("andante.nodes.is_name", lambda address: True):
                client = self.client([name])
            # The call is not repeated, so it would fail if its channel were closed too early.
            self.assertEqual(call(client), BUILT)
            until_open(2)
            client.close()

    def test_the_proxy_is_chosen_as_grpc_chooses_it(self):
        for address, variables, expected in [
            ("nodes.andante.svc:7400", {}, True),
            ("nodes.andante.svc:7400", {"no_proxy": "localhost, .SVC"}, False),
            ("nodes.andante.svc:7400", {"no_proxy": ".svc", "no_grpc_proxy": ""}, True),
            ("nodes.andante.svc:7400", {"no_proxy": "10.0.0.0/8,"}, True),
            ("nodes.andante.svc:7400", {"grpc_proxy": ""}, False),
            ("10.1.2.3:7400", {"no_proxy": "10.0.0.0/8"}, False),
        ]:
            with mock.patch("os.environ", {"https_proxy": "http://127.0.0.1:1", **variables}):
                self.assertEqual(andante.names.is_proxied(address), expected, variables)

    def test_a_header_goes_with_the_calls_inside_its_block(self):
        seen = []

        def note(request, context):
            seen.append([value for name, value in context.invocation_metadata() if name == "traceparent"])
            return BUILT

        client, _ = self.serve(LOST, note)
        with andante.header("traceparent", "outer"), andante.header("Traceparent", "inner"):
            call(client)
        call(client)
        self.assertEqual(seen, [["inner"], []])
        for name, value in [("Authorization", "x"), ("grpc-timeout", "1S"), ("a b", "x"), ("a", "x\n"), ("a", None)]:
            with self.assertRaisesRegex(ValueError, f"the header '{name}' is invalid"), andante.header(name, value):
                pass

    def test_without_a_node_the_error_says_why_and_that_nothing_was_done(self):
        self.wait_briefly_for_a_node()
        with self.assertRaisesRegex(andante.UnavailableError, "refused"):
            call(self.client([self.closed_port()]))

    def test_without_a_node_the_slate_has_no_promotion(self):
        self.wait_briefly_for_a_node()
        slate = self.client([self.closed_port()]).build_slate({"a": 1, "b": 2}, 1, deadline_s=DEADLINE_S, **WHO)
        self.assertEqual((slate.tracks, slate.placements), (["b"], {}))
        self.assertIsInstance(slate.error, andante.UnavailableError)

    def test_closing_the_client_fails_the_running_calls_and_later_ones(self):
        self.allow_no_retry()
        arrived = threading.Event()
        client, _ = self.serve(lambda request, context: arrived.set() or until_cancelled(request, context))
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(call, client)
            self.assertTrue(arrived.wait(DEADLINE_S))
            client.close()
            self.assertIsInstance(running.exception(), andante.UnknownFateError)
        with self.assertRaisesRegex(ValueError, "the client is closed"):
            call(client)

    def test_wrong_addresses_and_tokens_in_clear_are_told(self):
        for arguments, problem in [
            ({"addresses": []}, "no address"),
            ({"addresses": ["node-1.example"]}, "write host:port"),
            ({"addresses": ["https://node-1.example:7400"]}, "write host:port"),
            ({"addresses": ["a:1,b:2"]}, "write host:port"),
            ({"addresses": ["::1:7400"]}, "write host:port"),
            ({"addresses": "a:1, b"}, "invalid address 'b'"),
            ({"addresses": ["a:1"], "token": "secret"}, "needs TLS"),
            ({"addresses": ["127.0.0.1:1", "localhost.example:1"], "token": "secret"}, "needs TLS"),
            ({"addresses": ["a:1"], "token": "two words", "ca_pem": b"x"}, "without spaces"),
        ]:
            with self.subTest(arguments=arguments), self.assertRaisesRegex(ValueError, problem):
                self.client(**arguments)

    def test_addresses_may_be_one_text_and_a_token_may_end_with_its_line(self):
        first = self.closed_port()
        second = f"[::ffff:127.0.0.1]:{self.closed_port().partition(':')[2]}"
        for addresses in (f"{first}, {second}", [first, second]):
            nodes = self.client(addresses, token="secret\n", ca_pem=b"x")._nodes
            self.assertEqual(nodes.metadata, (("authorization", "Bearer secret"),))
            self.assertEqual(len(nodes.channels), 2)

    def client_with_tokens(self, tokens, *answers):
        """Returns a client that reads these tokens in turn, and the requests of its node. The mock has no TLS."""
        address, prepared = self.node(Prepared(answers))
        return self.client([address], token=iter(tokens).__next__), prepared.requests

    def test_a_refused_call_is_repeated_only_if_the_token_has_a_successor(self):
        def only_new(request, context):
            if dict(context.invocation_metadata())["authorization"] != "Bearer new":
                context.abort(grpc.StatusCode.UNAUTHENTICATED, "revoked")
            return BUILT

        client, requests = self.client_with_tokens(["old", "old", "", "two words", "new\n"], only_new)
        for _ in range(3):
            with self.assertRaises(andante.AccessDeniedError):
                call(client)
        self.assertEqual(call(client), BUILT)
        self.assertEqual(requests, [REQUEST] * 5)

    def test_a_stream_goes_on_with_the_successor_of_its_token(self):
        revoked = grpc.StatusCode.UNAUTHENTICATED
        for message, read in [
            (campaign_pb2.WatchPacingResponse(), lambda client: client.watch_pacing("a", deadline_s=DEADLINE_S)),
            (feed_pb2.ReadFeedResponse(rows=[{}]), lambda client: client.read_feed("a", deadline_s=DEADLINE_S)),
        ]:
            with self.subTest(message=type(message).__name__):
                client, _ = self.client_with_tokens(["old", "new"], [message, revoked], revoked, [message])
                self.assertEqual(len(list(read(client))), 2)
                client, _ = self.client_with_tokens(["old", "old"], [message, revoked], revoked)
                with self.assertRaises(andante.AccessDeniedError):
                    list(read(client))


class AsyncRetries(Asyncio, Retries):
    pass
