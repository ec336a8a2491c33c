"""The outcome batchers, against mock nodes."""

import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import grpc
from mocks import DEADLINE_S, LOST, Asyncio, Blocking, Prepared, results, until_cancelled

from andante import BatcherConfig, BatcherFullError, InvalidRequestError, last_report, status_name
from andante.v1.outcome_pb2 import ReportRequest, ReportResponse

# With this age, only a full batch or a flush is sent during a test.
NEVER_S = 3_600


def event(number):
    return last_report(b"token", number)


def echo(request, context):
    """Bills each event with its length, so that a test can tell whose result it got."""
    billed = [{"status": "OUTCOME_STATUS_BILLED", "billed_micros": sent.stream_ms} for sent in request.events]
    return ReportResponse(results=billed)


class Holding(Prepared):
    """A node that holds each patient report until it gets a flush. It refuses the flush, as an older node does."""

    def __init__(self):
        super().__init__([self.report])
        self.held = queue.Queue()
        self.flushed = threading.Event()

    def report(self, request, context):
        if request.flush:
            self.flushed.set()
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "events must not be empty")
        if request.patient:
            self.held.put(request)
            self.flushed.wait(DEADLINE_S)
        return echo(request, context)


class Batches(Blocking):
    def test_full_batches_are_sent_at_once_and_the_rest_on_close(self):
        client, requests = self.serve(echo)
        batcher = self.batcher(client, BatcherConfig(batch_events=3, max_age_s=NEVER_S))
        receipts = [batcher.send(event(number)) for number in range(7)]
        self.assertEqual([receipt.result(DEADLINE_S).billed_micros for receipt in receipts[:6]], list(range(6)))
        self.assertFalse(receipts[6].done())
        batcher.close()
        self.assertTrue(receipts[6].done())
        self.assertEqual([len(request.events) for request in requests], [3, 3, 1])
        with self.assertRaisesRegex(ValueError, "the batcher is closed"):
            batcher.send(event(7))

    def test_a_single_event_is_sent_when_it_is_old_enough(self):
        batcher = self.batcher(self.serve(echo)[0])
        for number in range(3):
            self.assertEqual(batcher.send(event(number)).result(DEADLINE_S).billed_micros, number)

    def test_flush_returns_when_the_retries_have_a_final_status(self):
        client, requests = self.serve(LOST, results("UNKNOWN", "UNAVAILABLE"), results("DUPLICATE", "BILLED"))
        batcher = self.batcher(client, BatcherConfig(max_age_s=NEVER_S))
        receipts = [batcher.send(event(number)) for number in range(2)]
        batcher.flush()
        self.assertEqual((len(requests), batcher.pending_events), (3, 0))
        self.assertEqual([status_name(receipt.result(0)) for receipt in receipts], ["DUPLICATE", "BILLED"])

    def test_a_full_batcher_accepts_events_again_when_a_batch_is_done(self):
        may_answer = threading.Event()
        client, _ = self.serve(lambda request, context: may_answer.wait(DEADLINE_S) and echo(request, context))
        batcher = self.batcher(client, BatcherConfig(pending_events=2, max_age_s=NEVER_S))
        for number in range(2):
            batcher.send(event(number))
        with self.assertRaisesRegex(BatcherFullError, "2 events are pending"):
            batcher.send(event(2))
        self.assertEqual(batcher.pending_events, 2)
        may_answer.set()
        receipt = batcher.send(event(3), timeout_s=None)
        batcher.flush()
        self.assertEqual(receipt.result(0).billed_micros, 3)

    def test_every_event_of_many_senders_is_reported_once(self):
        client, requests = self.serve(echo)
        batcher = self.batcher(client, BatcherConfig(batch_events=7, pending_events=20))
        with ThreadPoolExecutor(4) as senders:
            receipts = list(senders.map(lambda number: batcher.send(event(number), timeout_s=None), range(200)))
        batcher.close()
        self.assertEqual([receipt.result(0).billed_micros for receipt in receipts], list(range(200)))
        self.assertEqual(sorted(sent.stream_ms for request in requests for sent in request.events), list(range(200)))
        self.assertLessEqual(max(len(request.events) for request in requests), 7)

    def test_an_event_is_reported_even_if_its_receipt_is_cancelled_or_its_message_reused(self):
        client, requests = self.serve(echo)
        batcher = self.batcher(client, BatcherConfig(max_age_s=NEVER_S))
        reused = event(1)
        batcher.send(reused).cancel()
        reused.stream_ms = 2
        receipt = batcher.send(reused)
        batcher.flush()
        self.assertEqual([sent.stream_ms for sent in requests[0].events], [1, 2])
        self.assertEqual(receipt.result(0).billed_micros, 2)

    def test_an_invalid_batch_is_logged_and_raised_and_the_next_one_is_sent(self):
        client, _ = self.serve(grpc.StatusCode.INVALID_ARGUMENT, echo)
        batcher = self.batcher(client, BatcherConfig(batches_in_flight=1))
        with self.assertLogs("andante") as logs, self.assertRaises(InvalidRequestError):
            batcher.send(event(1)).result(DEADLINE_S)
        self.assertIn("1 outcomes could not be reported: INVALID_ARGUMENT", logs.output[0])
        self.assertEqual(batcher.send(event(2)).result(DEADLINE_S).billed_micros, 2)

    def test_only_the_first_invalid_event_is_logged(self):
        batcher = self.batcher(self.serve(results("INVALID_TOKEN"))[0])
        with self.assertLogs("andante") as logs:
            for number in 1, 2:
                batcher.send(event(number)).result(DEADLINE_S)
        self.assertEqual(["INVALID_TOKEN" in line for line in logs.output], [True])

    def test_a_client_that_is_closed_first_reports_the_pending_events(self):
        client, _ = self.serve(echo)
        receipt = self.batcher(client, BatcherConfig(max_age_s=NEVER_S)).send(event(7))
        client.close()
        self.assertEqual(receipt.result(DEADLINE_S).billed_micros, 7)

    def test_values_out_of_range_are_named(self):
        with self.assertRaisesRegex(ValueError, "batch_events must be from 1 to 1000, but is 1001"):
            BatcherConfig(batch_events=1_001)
        with self.assertRaisesRegex(ValueError, "token must have at most 64 bytes, but has 65"):
            self.batcher(self.serve(echo)[0]).send(last_report(bytes(65), 1))


class Outages(Blocking):
    """The clock of the client's deadlines jumps ahead by ten seconds in each call that `fail_slowly` answers."""

    def setUp(self):
        self.skipped_s = 0
        clock = SimpleNamespace(monotonic=lambda: time.monotonic() + self.skipped_s)
        self.set_constant("andante.retry.time", clock)
        self.set_constant("andante.batcher.time", clock)
        self.set_constant("andante.batcher.RETRY_PAUSE_S", 0)

    def fail_slowly(self, context):
        self.skipped_s += 10
        context.abort(LOST, "no leader")

    def test_every_play_is_billed_once_after_an_outage(self):
        for outage_s in 70, 1_800:
            billed, until_s = [], self.skipped_s + outage_s

            def report(request, context, billed=billed, until_s=until_s):
                if self.skipped_s < until_s:
                    self.fail_slowly(context)
                billed.extend(sent.stream_ms for sent in request.events)
                return echo(request, context)

            batcher = self.batcher(self.serve(report)[0], BatcherConfig(batches_in_flight=1))
            with self.subTest(outage_s=outage_s), self.assertLogs("andante") as logs:
                receipts = [batcher.send(event(number)) for number in range(20)]
                answers = [receipt.result(DEADLINE_S) for receipt in receipts]
                self.assertEqual([answer.billed_micros for answer in answers], list(range(20)))
                self.assertEqual((sorted(billed), answers[0].retried), (list(range(20)), True))
                self.assertIn("will be retried: no leader", logs.output[0])
                self.assertLessEqual(len(logs.output), 1 + outage_s // 60)

    def test_events_wait_until_the_access_token_is_accepted_again(self):
        client, _ = self.serve(grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED, echo)
        with self.assertLogs("andante") as logs:
            self.assertEqual(self.batcher(client).send(event(7)).result(DEADLINE_S).billed_micros, 7)
        self.assertIn("1 outcomes are pending and will be retried: UNAUTHENTICATED", logs.output[0])

    def test_an_event_that_stays_open_does_not_hold_up_later_ones(self):
        def report(request, context):
            return self.fail_slowly(context) if request.events[0].stream_ms == 1 else echo(request, context)

        batcher = self.batcher(self.serve(report)[0], BatcherConfig(batch_events=1, batches_in_flight=1))
        with self.assertLogs("andante"):
            batcher.send(event(1))
            self.assertEqual(batcher.send(event(2)).result(DEADLINE_S).billed_micros, 2)
            self.assertEqual(batcher.close(timeout_s=0), [event(1)])

    def test_close_returns_and_logs_the_events_without_a_final_status(self):
        batcher = self.batcher(self.serve(until_cancelled)[0], BatcherConfig(batch_events=1, batches_in_flight=1))
        receipts = [batcher.send(event(number)) for number in range(2)]
        with self.assertLogs("andante") as logs:
            self.assertEqual(batcher.close(timeout_s=0.05), [event(0), event(1)])
        self.assertIn("2 outcomes were not confirmed before the batcher was closed", logs.output[0])
        self.assertEqual([status_name(receipt.result(0)) for receipt in receipts], ["UNKNOWN"] * 2)


class Patience(Blocking):
    def setUp(self):
        # A flush is sent only once, and the mock holds its report until that flush arrives.
        self.set_constant("andante.itemized.FLUSH_TIMEOUT_S", DEADLINE_S)

    def holding(self, **limits):
        """Returns a node that holds one patient report, and the batcher that has sent it."""
        address, node = self.node(Holding())
        batcher = self.batcher(self.client([address]), BatcherConfig(max_age_s=0, **limits))
        batcher.send(event(0))
        node.held.get(timeout=DEADLINE_S)
        return node, batcher

    def test_a_report_is_patient_only_on_request_and_only_in_its_first_attempt(self):
        client, requests = self.serve(echo, LOST, results("UNKNOWN"), echo)
        client.report([event(1)], DEADLINE_S)
        client.report([event(1)], DEADLINE_S, patient=True)
        self.assertEqual([request.patient for request in requests], [False, True, False, False])

    def test_a_batch_that_is_full_or_flushed_or_reaches_the_limit_is_not_patient(self):
        client, requests = self.serve(echo)
        for limit in ["batch_events", "pending_events"]:
            batcher = self.batcher(client, BatcherConfig(max_age_s=NEVER_S, **{limit: 2}))
            batcher.send(event(1))
            batcher.send(event(2)).result(DEADLINE_S)
            batcher.send(event(3))
            batcher.flush()
        self.assertEqual([(request.patient, request.flush) for request in requests], [(False, False)] * 4)

    def test_a_client_whose_report_has_no_such_parameter_is_not_patient(self):
        client, requests = self.serve(echo)
        inner = getattr(client, "inner", client)
        original = inner.report
        inner.report = lambda events, deadline_s: original(events, deadline_s)
        self.batcher(client).send(event(1)).result(DEADLINE_S)
        self.assertEqual([request.patient for request in requests], [False])

    def test_flush_and_close_end_the_wait_once_and_ignore_a_refusal(self):
        for end in ["flush", "close"]:
            node, batcher = self.holding()
            with self.subTest(end=end), self.assertNoLogs("andante"), self.assertNoLogs("asyncio"):
                getattr(batcher, end)()
                batcher.close()
                self.assertEqual((node.requests[1:], batcher.pending_events), ([ReportRequest(flush=True)], 0))

    def test_only_the_node_that_holds_a_report_gets_the_flush(self):
        addresses, nodes = zip(self.node(Holding()), self.node(Holding()), strict=True)
        nodes[1].held = nodes[0].held
        batcher = self.batcher(self.client(addresses))
        batcher.send(event(0))
        nodes[0].held.get(timeout=DEADLINE_S)
        batcher.close()
        self.assertCountEqual([len(node.requests) for node in nodes], [0, 2])

    def test_a_full_batch_ends_the_wait_of_the_calls_that_are_in_its_way(self):
        node, batcher = self.holding(batch_events=2, batches_in_flight=1)
        batcher.send(event(1))
        batcher.send(event(2)).result(DEADLINE_S)
        sent = [(len(request.events), request.patient, request.flush) for request in node.requests]
        self.assertEqual(sent, [(1, True, False), (0, False, True), (2, False, False)])

    def test_a_blocked_sender_ends_the_wait(self):
        node, batcher = self.holding(pending_events=2, batches_in_flight=1)
        batcher.send(event(1))
        batcher.send(event(2), timeout_s=DEADLINE_S / 2)
        self.assertTrue(node.flushed.is_set())


class AsyncBatches(Asyncio, Batches):
    pass


class AsyncOutages(Asyncio, Outages):
    pass


class AsyncPatience(Asyncio, Patience):
    pass
