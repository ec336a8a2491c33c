"""The calls that read the feed of billings and changes. Both clients run this code."""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from copy import copy
from typing import Any, cast

from andante.campaign_calls import DEADLINE_S
from andante.errors import AccessDeniedError, TransientError
from andante.nodes import Nodes
from andante.retry import Deadline, Effect, final, repeat
from andante.v1 import feed_pb2 as messages
from andante.v1.feed_pb2 import FeedCursor, FeedReader, ReadFeedResponse
from andante.v1.feed_pb2_grpc import FeedServiceStub

# A reader outlasts the restart of a node.
READ_DEADLINE_S = 60.0
# A stream that waits for new rows makes no progress while nothing bills. It counts as working if it lasts this long.
WORKING_AFTER_S = 1.0


class FeedCalls:
    """Manages the feed's readers and reads their rows. The access token needs the role `feed`."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def create_feed_reader(
        self, name: str, *, all_outcomes: bool = False, omits_listeners: bool = False, deadline_s: float = DEADLINE_S
    ) -> FeedReader:
        """Creates a reader. An existing reader keeps its position and its options.

        With `all_outcomes`, the reader also gets a row for every outcome that does not bill. With
        `omits_listeners`, its rows have no listeners from now on, even if the reader exists.
        """
        request = messages.CreateFeedReaderRequest(
            name=name, all_outcomes=all_outcomes, omits_listeners=omits_listeners
        )
        reply = await self._call_feed("CreateFeedReader", request, Effect.IDEMPOTENT, deadline_s)
        return cast("FeedReader", reply.reader)

    async def delete_feed_reader(self, name: str, *, deadline_s: float = DEADLINE_S) -> None:
        """Deletes a reader, so that the cluster no longer keeps rows for it.

        Raises:
            NotFoundError: There is no such reader. An attempt whose reply was lost may have deleted it.
        """
        request = messages.DeleteFeedReaderRequest(name=name)
        await self._call_feed("DeleteFeedReader", request, Effect.IDEMPOTENT, deadline_s)

    async def get_feed_status(self, *, deadline_s: float = DEADLINE_S) -> messages.GetFeedStatusResponse:
        """Returns the readers with their lag, and the size of the backlog."""
        reply = await self._call_feed("GetFeedStatus", messages.GetFeedStatusRequest(), Effect.NONE, deadline_s)
        return cast("messages.GetFeedStatusResponse", reply)

    async def read_feed(
        self,
        reader: str,
        *,
        follow: bool = False,
        cursors: Iterable[FeedCursor] = (),
        deadline_s: float = READ_DEADLINE_S,
    ) -> AsyncGenerator[ReadFeedResponse, None]:
        """Yields batches, each with the next `rows` of one shard and the `cursor` after them. A batch may be empty.

        If the stream breaks, it continues on another node after the last batch, so no row is yielded twice. Pass a
        batch's cursor to `acknowledge_feed` once you have stored its rows.

        Args:
            reader: The name of the reader.
            follow: Waits for new rows until you close the iterator. Otherwise it ends after the existing rows.
            cursors: Where to begin. A shard without a cursor begins at its acknowledged position.
            deadline_s: How long the client tries to open the stream, or to continue it after it breaks.

        Raises:
            NotFoundError: There is no such reader.
            UnavailableError: The stream could not be continued within the deadline.
        """
        latest = _latest(cursors)
        deadline = Deadline(self._nodes, deadline_s)
        while True:
            request = messages.ReadFeedRequest(reader=reader, cursors=latest.values(), follow=follow)
            batches = await self._call_feed("ReadFeed", request, Effect.NONE, deadline.left_s())
            opened_s, has_moved = time.monotonic(), False
            try:
                async with aclosing(batches):
                    async for batch in batches:
                        if batch.rows or batch.cursor != latest.get(batch.cursor.shard):
                            # The caller may lower the batch's cursor to acknowledge only some of the rows.
                            latest[batch.cursor.shard], has_moved = copy(batch.cursor), True
                            yield batch
            except TransientError as error:
                if has_moved or (follow and time.monotonic() - opened_s > WORKING_AFTER_S):
                    deadline = Deadline(self._nodes, deadline_s)
                if not await deadline.pause(error.retry_after_s):
                    raise final(error, maybe_applied=False) from None
            except AccessDeniedError:
                # The access token may have been replaced. If not, the next attempt to open the stream is refused.
                deadline = Deadline(self._nodes, deadline_s)
                await deadline.pause()
            else:
                return

    async def acknowledge_feed(
        self, reader: str, cursors: Iterable[FeedCursor], *, deadline_s: float = DEADLINE_S
    ) -> None:
        """Records that all rows before these cursors are stored. They cannot be read again.

        You may pass the cursors of many batches. The furthest one of each shard counts.
        """
        if latest := _latest(cursors):
            request = messages.AcknowledgeFeedRequest(reader=reader, cursors=latest.values())
            await self._call_feed("AcknowledgeFeed", request, Effect.IDEMPOTENT, deadline_s)

    async def look_up_listener(self, listener_id: str, *, deadline_s: float = DEADLINE_S) -> list[str]:
        """Returns the hashes of a listener in the feed and the decision log. The call needs the role `privacy`."""
        request = messages.LookUpListenersRequest(listener_ids=[listener_id])
        reply = await self._call_feed("LookUpListeners", request, Effect.NONE, deadline_s)
        return list(reply.listeners[0].hashes)

    async def _call_feed(self, method: str, request: Any, effect: Effect, deadline_s: float) -> Any:
        return await repeat(self._nodes, lambda n: getattr(FeedServiceStub(n), method), request, effect, deadline_s)


def _latest(cursors: Iterable[FeedCursor]) -> dict[int, FeedCursor]:
    """Returns the furthest cursor of each shard."""
    return {cursor.shard: cursor for cursor in sorted(cursors, key=lambda cursor: cursor.position)}
