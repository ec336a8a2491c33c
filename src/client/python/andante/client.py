"""The blocking client and the asyncio client. Both spread calls over the nodes and retry them where that is safe."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, overload

import grpc

from andante.campaign_calls import DEADLINE_S, CampaignCalls
from andante.channels import AsyncNodes, BlockingNodes
from andante.feed_calls import FeedCalls
from andante.forecast_calls import ForecastCalls
from andante.nodes import Method, Nodes
from andante.opt_in_calls import OptInCalls
from andante.outcome_calls import OutcomeCalls
from andante.owner_calls import OwnerCalls
from andante.retry import Effect, repeat
from andante.slate_calls import SlateCalls
from andante.track_calls import TrackCalls
from andante.waiting import finish, iterate

if TYPE_CHECKING:
    from typing_extensions import Self

Request = TypeVar("Request")
Answer = TypeVar("Answer")
Arguments = ParamSpec("Arguments")


class _Calls(SlateCalls, CampaignCalls, OwnerCalls, TrackCalls, OptInCalls, ForecastCalls, FeedCalls):
    """All calls as coroutines."""


def _blocking(
    method: Callable[Concatenate[_Calls, Arguments], Coroutine[Any, Any, Answer]],
) -> Callable[Concatenate[Client, Arguments], Answer]:
    """Makes a method of `Client` from a coroutine, with the same arguments and documentation."""

    @wraps(method)
    def run(client: Client, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Answer:
        return finish(method(client._calls, *args, **kwargs))

    return run


def _iterating(
    method: Callable[Concatenate[_Calls, Arguments], AsyncGenerator[Answer, None]],
) -> Callable[Concatenate[Client, Arguments], Generator[Answer, None, None]]:
    """Makes a method of `Client` from an asynchronous generator."""

    @wraps(method)
    def run(client: Client, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Generator[Answer, None, None]:
        return iterate(method(client._calls, *args, **kwargs))

    return run


class Client:
    """A blocking, thread-safe client for one cluster. Create it after any fork, and close it when you are done."""

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        ca_pem: bytes | Callable[[], bytes] | None = None,
        token: str | Callable[[], str] | None = None,
        tls_name: str | None = "andante",
    ) -> None:
        """Starts connecting to the nodes.

        Args:
            addresses: The nodes as `host:port`, either in a list or in one string separated by commas.
            ca_pem: The certificate of the cluster's authority. Passing it turns on TLS. To replace it while the client
                runs, pass a function such as `Path("ca.pem").read_bytes`. The client calls it if no node is ready.
            token: The access token, which requires TLS. To replace it while the client runs, pass a function such as
                `Path("token").read_text`. The client calls it again when a node refuses the token.
            tls_name: The name that every node's certificate must contain. Pass None to check each node's own host name
                instead, for example if another authority issued the certificates.

        Raises:
            ValueError: An address or the access token is invalid, or a token for another machine has no `ca_pem`.
        """
        self._nodes = BlockingNodes(addresses, ca_pem, token, tls_name)
        self._calls = _Calls(self._nodes)

    build_slate = _blocking(SlateCalls.build_slate)
    build_own_slate = _blocking(SlateCalls.build_own_slate)
    build_scored_slate = _blocking(SlateCalls.build_scored_slate)
    report = _blocking(OutcomeCalls.report)
    reverse = _blocking(OutcomeCalls.reverse)
    reverse_by_id = _blocking(OutcomeCalls.reverse_by_id)

    create_campaign = _blocking(CampaignCalls.create_campaign)
    get_campaign = _blocking(CampaignCalls.get_campaign)
    list_campaigns = _iterating(CampaignCalls.list_campaigns)
    update_campaign = _blocking(CampaignCalls.update_campaign)
    pause_campaign = _blocking(CampaignCalls.pause_campaign)
    resume_campaign = _blocking(CampaignCalls.resume_campaign)
    end_campaign = _blocking(CampaignCalls.end_campaign)
    delete_campaign = _blocking(CampaignCalls.delete_campaign)
    import_campaigns = _blocking(CampaignCalls.import_campaigns)
    explain_campaign = _blocking(CampaignCalls.explain_campaign)
    list_campaign_changes = _blocking(CampaignCalls.list_campaign_changes)
    block_track = _blocking(CampaignCalls.block_track)
    unblock_track = _blocking(CampaignCalls.unblock_track)
    list_blocked_tracks = _blocking(CampaignCalls.list_blocked_tracks)
    get_report = _blocking(CampaignCalls.get_report)
    lift = _blocking(CampaignCalls.lift)
    watch_pacing = _iterating(CampaignCalls.watch_pacing)

    get_owner = _blocking(OwnerCalls.get_owner)
    list_owners = _blocking(OwnerCalls.list_owners)
    set_terms = _blocking(OwnerCalls.set_terms)
    list_journal = _blocking(OwnerCalls.list_journal)
    record_payment = _blocking(OwnerCalls.record_payment)
    suspend_owner = _blocking(OwnerCalls.suspend_owner)
    reinstate_owner = _blocking(OwnerCalls.reinstate_owner)
    book_adjustment = _blocking(OwnerCalls.book_adjustment)

    put_tracks = _blocking(TrackCalls.put_tracks)
    remove_tracks = _blocking(TrackCalls.remove_tracks)
    get_tracks = _blocking(TrackCalls.get_tracks)
    list_tracks = _iterating(TrackCalls.list_tracks)

    forecast = _blocking(ForecastCalls.forecast)
    forecast_edit = _blocking(ForecastCalls.forecast_edit)
    forecast_campaigns = _blocking(ForecastCalls.forecast_campaigns)
    forecast_opt_in = _blocking(ForecastCalls.forecast_opt_in)
    suggest_tracks = _blocking(ForecastCalls.suggest_tracks)

    change_selection = _blocking(OptInCalls.change_selection)
    withdraw_tracks = _blocking(OptInCalls.withdraw_tracks)
    get_selection = _blocking(OptInCalls.get_selection)
    list_selected_artists = _iterating(OptInCalls.list_selected_artists)
    list_selected_tracks = _iterating(OptInCalls.list_selected_tracks)
    export_opt_ins = _blocking(OptInCalls.export_opt_ins)

    create_feed_reader = _blocking(FeedCalls.create_feed_reader)
    delete_feed_reader = _blocking(FeedCalls.delete_feed_reader)
    get_feed_status = _blocking(FeedCalls.get_feed_status)
    read_feed = _iterating(FeedCalls.read_feed)
    acknowledge_feed = _blocking(FeedCalls.acknowledge_feed)
    look_up_listener = _blocking(FeedCalls.look_up_listener)

    @overload
    def call(
        self,
        method: Callable[[grpc.Channel], grpc.UnaryUnaryMultiCallable[Request, Answer]],
        request: Request,
        deadline_s: float = ...,
    ) -> Answer: ...

    @overload
    def call(
        self,
        method: Callable[[grpc.Channel], grpc.UnaryStreamMultiCallable[Request, Answer]],
        request: Request,
        deadline_s: float = ...,
    ) -> Generator[Answer, None, None]: ...

    @overload
    def call(
        self,
        method: Callable[[grpc.Channel], grpc.StreamUnaryMultiCallable[Request, Answer]],
        request: Iterable[Request],
        deadline_s: float = ...,
    ) -> Answer: ...

    def call(self, method: Method, request: Any, deadline_s: float = DEADLINE_S) -> Any:
        """Calls any method with retries. Use it only for reads and for changes that have a `request_id`.

        Example: `client.call(lambda node: ServerServiceStub(node).GetServerInfo, GetServerInfoRequest())`

        If the method streams its replies, the result is an iterator. The deadline and the retries then end with the
        first reply. If the method takes a stream, pass an iterable, which the client keeps in memory for retries.
        """
        answer = finish(_call(self._nodes, method, request, deadline_s))
        return iterate(answer) if isinstance(answer, AsyncGenerator) else answer

    def close(self) -> None:
        """Closes all connections and cancels the calls that are still running.

        It first closes a batcher that is still open, and waits up to ten seconds for its pending events.
        """
        finish(self._nodes.close_batchers())
        self._nodes.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class AsyncClient(_Calls):
    """A client for asyncio, with the same methods as `Client`. Create and use it in one event loop."""

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        ca_pem: bytes | Callable[[], bytes] | None = None,
        token: str | Callable[[], str] | None = None,
        tls_name: str | None = "andante",
    ) -> None:
        """Starts connecting to the nodes. The arguments are those of `Client`."""
        self._connections = AsyncNodes(addresses, ca_pem, token, tls_name)
        super().__init__(self._connections)

    @overload
    async def call(
        self,
        method: Callable[[grpc.aio.Channel], grpc.aio.UnaryUnaryMultiCallable[Request, Answer]],
        request: Request,
        deadline_s: float = ...,
    ) -> Answer: ...

    @overload
    async def call(
        self,
        method: Callable[[grpc.aio.Channel], grpc.aio.UnaryStreamMultiCallable[Request, Answer]],
        request: Request,
        deadline_s: float = ...,
    ) -> AsyncGenerator[Answer, None]: ...

    @overload
    async def call(
        self,
        method: Callable[[grpc.aio.Channel], grpc.aio.StreamUnaryMultiCallable[Request, Answer]],
        request: Iterable[Request],
        deadline_s: float = ...,
    ) -> Answer: ...

    async def call(self, method: Method, request: Any, deadline_s: float = DEADLINE_S) -> Any:
        """Calls any method with retries, like `Client.call`. A stream of replies is an asynchronous iterator."""
        return await _call(self._nodes, method, request, deadline_s)

    async def close(self) -> None:
        """Closes all connections like `Client.close`."""
        try:
            await self._connections.close_batchers()
        finally:
            await self._connections.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()


async def _call(nodes: Nodes, method: Method, request: Any, deadline_s: float) -> Any:
    sent = list(request) if isinstance(request, Iterable) else request
    return await repeat(nodes, method, sent, Effect.IDEMPOTENT, deadline_s)
