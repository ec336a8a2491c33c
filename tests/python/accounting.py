"""Reversals and the feed, against mock nodes."""

import threading

import grpc
from mocks import DEADLINE_S, DRAINING, LOST, Asyncio, Blocking, Prepared

import andante
from andante import status_name
from andante.errors import classify
from andante.v1.feed_pb2 import AcknowledgeFeedResponse, FeedCursor, ReadFeedRequest, ReadFeedResponse
from andante.v1.feed_pb2_grpc import FeedServiceStub
from andante.v1.outcome_pb2 import ReverseRequest, ReverseResponse
from andante.v1.score_pb2 import Placement


def reversals(*names):
    return ReverseResponse(results=[{"status": f"REVERSAL_STATUS_{name}"} for name in names])


def cursor(shard, position):
    return FeedCursor(shard=shard, position=position, reader_id="r1")


def batch(shard, first, until):
    rows = [{"shard": shard, "position": position} for position in range(first, until)]
    return ReadFeedResponse(rows=rows, cursor=cursor(shard, until))


class Reversals(Blocking):
    def test_only_tokens_without_a_final_status_are_sent_again(self):
        first = reversals("REVERSED", "UNAVAILABLE", "UNKNOWN", "NOT_BILLED")
        client, requests = self.serve(LOST, first, reversals("REVERSED", "DUPLICATE"))
        results = client.reverse([b"a", Placement(token=b"b"), b"c", b"d"], "stream farm", deadline_s=DEADLINE_S)
        self.assertEqual(list(map(status_name, results)), ["REVERSED", "REVERSED", "DUPLICATE", "NOT_BILLED"])
        self.assertEqual(requests[2], ReverseRequest(tokens=[b"b", b"c"], reason="stream farm"))

    def test_the_id_of_a_token_is_derived_and_reverses_its_play(self):
        tokens = [bytes([version, *range(1, length)]) for version, length in [(1, 58), (2, 64), (3, 64)]]
        ids = [
            "p060708090a0b0c0d0e0f1011121314151819",
            "p060708090a0b0c0d0e0f1011121314151617202122232425262728292a2b2c2d2e",
            "p060708090a0b0c0d0e0f1011121314151617202122232425262728292a2b2c2d2e2f30313233343501",
        ]
        self.assertEqual([andante.placement_id(token) for token in tokens], ids)
        self.assertRaises(ValueError, andante.placement_id, tokens[2][:-1])
        client, requests = self.serve(reversals("REVERSED", "UNKNOWN", "REVERSED"), reversals("DUPLICATE"))
        results = client.reverse_by_id(ids, "stream farm", deadline_s=DEADLINE_S)
        self.assertEqual(list(map(status_name, results)), ["REVERSED", "DUPLICATE", "REVERSED"])
        self.assertEqual(requests[1], ReverseRequest(placement_ids=ids[1:2], reason="stream farm"))

    def test_a_long_list_is_split_and_an_empty_one_makes_no_call(self):
        client, requests = self.serve(lambda request, _: reversals(*["REVERSED"] * len(request.tokens)))
        self.assertEqual(client.reverse([], "stream farm"), [])
        self.assertEqual(len(client.reverse([b"a"] * 1_001, "stream farm", deadline_s=DEADLINE_S)), 1_001)
        self.assertEqual([len(request.tokens) for request in requests], [1_000, 1])

    def test_a_node_without_the_new_methods_is_too_old(self):
        client, _ = self.serve(grpc.StatusCode.UNIMPLEMENTED)
        with self.assertRaises(andante.UnsupportedError):
            client.reverse([b"a"], "stream farm", deadline_s=DEADLINE_S)
        with self.assertRaises(andante.UnsupportedError):
            next(client.read_feed("warehouse"))


class AsyncReversals(Asyncio, Reversals):
    pass


class Feed(Blocking):
    def test_a_broken_stream_continues_after_the_last_batch_of_each_shard(self):
        client, requests = self.serve(
            [batch(0, 5, 7), batch(1, 0, 1), LOST],
            DRAINING,
            [batch(0, 7, 7), LOST],
            [batch(0, 7, 7), batch(1, 1, 3)],
        )
        read = []
        for received in client.read_feed("warehouse", cursors=[cursor(0, 5)], deadline_s=DEADLINE_S):
            read.append([(row.shard, row.position) for row in received.rows])
            # A caller that lowers the cursor must not make the client read rows again.
            received.cursor.position = 0
        self.assertEqual(read, [[(0, 5), (0, 6)], [(1, 0)], [(1, 1), (1, 2)]])
        after_the_break = [cursor(0, 7), cursor(1, 1)]
        self.assertEqual([list(request.cursors) for request in requests], [[cursor(0, 5)], *[after_the_break] * 3])

    def test_a_stream_that_keeps_breaking_without_progress_ends_at_its_deadline(self):
        client, _ = self.serve([batch(0, 0, 0), LOST])
        with self.assertRaises(andante.UnavailableError):
            list(client.read_feed("warehouse", deadline_s=0.2))

    def test_the_furthest_cursor_of_each_shard_is_acknowledged(self):
        client, requests = self.serve(LOST, AcknowledgeFeedResponse())
        client.acknowledge_feed("warehouse", [])
        client.acknowledge_feed("warehouse", [cursor(0, 9), cursor(1, 2), cursor(0, 4)], deadline_s=DEADLINE_S)
        sent = [{(each.shard, each.position) for each in request.cursors} for request in requests]
        self.assertEqual(sent, [{(0, 9), (1, 2)}] * 2)


class CancelledStream(Blocking):
    def test_a_stream_that_the_client_has_cancelled_gives_a_transient_error(self):
        finished = threading.Event()
        address, _ = self.node(Prepared([lambda *_: finished.wait() and []]))
        self.addCleanup(finished.set)
        with grpc.insecure_channel(address) as channel:
            stream = FeedServiceStub(channel).ReadFeed(ReadFeedRequest())
            stream.cancel()
            self.assertIsInstance(classify(stream), andante.TransientError)


class AsyncFeed(Asyncio, Feed):
    pass
