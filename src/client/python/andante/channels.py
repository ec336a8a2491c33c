"""Connects to the nodes, with gRPC's blocking API or with its asyncio API."""

from __future__ import annotations

import asyncio
import importlib
import json
import sys
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator, Sequence
from contextvars import Context
from functools import partial
from typing import Any

import grpc

from andante.errors import UnknownFateError, classify
from andante.headers import Metadata
from andante.names import LOOK_UP_EVERY_S, is_loopback, look_up
from andante.nodes import Authority, Headers, Nodes, Token
from andante.waiting import LoopMonitor, ThreadMonitor, finish

# How long the calls to an address that has left its name may still run, with asyncio.
DROP_GRACE_S = 600.0
# The states of a channel, by their numbers in gRPC's core.
STATES = {state.value[0]: state for state in grpc.ChannelConnectivity}

OPTIONS: list[tuple[str, str | int]] = [
    (
        "grpc.service_config",
        # One name may resolve to several nodes. The health check avoids those that are starting, stopping or
        # cut off. Nodes report the last of these only to callers with the user agent below.
        json.dumps({"loadBalancingConfig": [{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}),
    ),
    ("grpc.primary_user_agent", "andante-client"),
    # Reconnect to a restarted node within about a second. gRPC also uses the minimum backoff as its connect timeout.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2_000),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # Keepalive pings detect a machine that is frozen, or has disappeared without closing its connections.
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    # Current versions of gRPC wait this long for the answer to a ping, whatever the option above says.
    ("grpc.http2.ping_timeout_ms", 3_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Never let a channel go idle, because it would stop tracking whether its node is ready.
    ("grpc.client_idle_timeout_ms", 2**31 - 1),
]


class BlockingNodes(Nodes):
    """Nodes whose coroutines block the calling thread and never suspend."""

    def __init__(self, addresses: Sequence[str], ca_pem: Authority, token: Token, tls_name: str | None) -> None:
        _cooperate_with_gevent()
        super().__init__(ThreadMonitor(), addresses, ca_pem, token, tls_name)
        # It keeps the lookups from adding a channel while the client closes.
        self._changing = threading.Lock()
        self._has_closed = threading.Event()
        for name in self._names:
            threading.Thread(target=self._follow, args=(name,), name="andante-names", daemon=True).start()

    def close(self) -> None:
        with self._changing:
            self._stop_calls()
            self._has_closed.set()
            for channel in self._all_channels():
                channel.close()

    def _state(self, channel: Any) -> grpc.ChannelConnectivity:
        # The blocking API has no public `get_state`. Its `subscribe`, and health checks too, make a thread wait inside
        # gRPC, which crashes forked children and occupies gevent's pool. Interceptors wrap a channel in further layers.
        while channel is not None:
            if hasattr(channel, "check_connectivity_state"):
                return STATES[channel.check_connectivity_state(True)]
            channel = getattr(channel, "_channel", None)
        # If gRPC ever hides the state, an attempt on a failed node is simply retried on the next one.
        return grpc.ChannelConnectivity.READY

    def _drop(self, channel: Any) -> None:
        channel.close()

    def _follow(self, name: str) -> None:
        while True:
            found = look_up(name)
            with self._changing:
                self._found(name, found)
            if self._has_closed.wait(LOOK_UP_EVERY_S):
                return

    async def sleep(self, pause_s: float) -> None:
        time.sleep(pause_s)

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> bool:
        try:
            threading.Thread(target=lambda: Context().run(finish, work()), name="andante-probe", daemon=True).start()
        except RuntimeError:
            return False
        return True

    def _open(self, address: str, ca_pem: bytes | None, tls_name: str | None, *, is_direct: bool = False) -> Any:
        return _open(grpc, address, ca_pem, tls_name, is_direct)

    def _begin(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> Any:
        return rpc.future(request, timeout=timeout_s, metadata=metadata)

    async def _reply(self, call: Any) -> tuple[Any, Headers]:
        return call.result(), call.initial_metadata()

    async def _send(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> tuple[Any, Headers]:
        if not isinstance(rpc, grpc.UnaryStreamMultiCallable):
            sent = iter(request) if isinstance(rpc, grpc.StreamUnaryMultiCallable) else request
            answer, call = rpc.with_call(sent, timeout=timeout_s, metadata=metadata)
            return answer, call.initial_metadata()

        stream = rpc(request, metadata=metadata)

        async def read() -> Any:
            return next(stream, None)

        # OpenTelemetry's instrumentation wraps the call in a generator, which no other thread can cancel. Only the
        # keepalive pings then limit the wait for the first reply.
        if isinstance(stream, Generator):
            return _replies(await read(), read, stream.close), None

        # A gRPC deadline would end the whole stream, so a timer limits the wait for the first reply.
        timer = threading.Timer(timeout_s, stream.cancel)
        timer.start()
        try:
            first = await read()
        except grpc.RpcError as failure:
            if failure.code() is grpc.StatusCode.CANCELLED:
                raise _no_first_reply() from None
            raise
        finally:
            timer.cancel()
        return _replies(first, read, stream.cancel), stream.initial_metadata()


class AsyncNodes(Nodes):
    """Nodes that belong to the running event loop."""

    def __init__(self, addresses: Sequence[str], ca_pem: Authority, token: Token, tls_name: str | None) -> None:
        super().__init__(LoopMonitor(), addresses, ca_pem, token, tls_name)
        self._tasks = [asyncio.create_task(self._follow(name)) for name in self._names]

    async def close(self) -> None:
        self._stop_calls()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
        for channel in self._all_channels():
            await channel.close()

    def _state(self, channel: grpc.aio.Channel) -> grpc.ChannelConnectivity:
        return channel.get_state(try_to_connect=True)

    def _drop(self, channel: Any) -> None:
        # Closing at once would cancel the tasks of its running calls.
        self.spawn(partial(channel.close, DROP_GRACE_S))

    async def _follow(self, name: str) -> None:
        while True:
            self._found(name, await asyncio.to_thread(look_up, name))
            await asyncio.sleep(LOOK_UP_EVERY_S)

    async def sleep(self, pause_s: float) -> None:
        await asyncio.sleep(pause_s)

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> bool:
        if not self._closed:
            self._tasks = [task for task in self._tasks if not task.done()]
            self._tasks.append(Context().run(asyncio.create_task, work()))
        return not self._closed

    def _open(self, address: str, ca_pem: bytes | None, tls_name: str | None, *, is_direct: bool = False) -> Any:
        return _open(grpc.aio, address, ca_pem, tls_name, is_direct)

    def _begin(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> Any:
        return rpc(request, timeout=timeout_s, metadata=metadata)

    async def _reply(self, call: Any) -> tuple[Any, Headers]:
        return await self._unless_closed(call), await call.initial_metadata()

    async def _send(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> tuple[Any, Headers]:
        if not isinstance(rpc, grpc.aio.UnaryStreamMultiCallable):
            return await self._reply(self._begin(rpc, request, timeout_s, metadata))

        stream: Any = rpc(request, metadata=metadata)

        async def read() -> Any:
            # The end of a stream is the only reply that is false.
            return await self._unless_closed(stream.read()) or None

        try:
            first = await asyncio.wait_for(read(), timeout_s)
        except asyncio.TimeoutError:
            stream.cancel()
            raise _no_first_reply() from None
        return _replies(first, read, stream.cancel), await stream.initial_metadata()

    async def _unless_closed(self, reply: Awaitable[Any]) -> Any:
        """Awaits a reply. If the client is closed meanwhile, the call fails, but the caller's task is not cancelled."""
        try:
            return await reply
        except asyncio.CancelledError:
            if self._closed:
                raise UnknownFateError(grpc.StatusCode.CANCELLED, "the client was closed") from None
            raise


def _open(api: Any, address: str, ca_pem: bytes | None, tls_name: str | None, is_direct: bool) -> Any:
    options = list(OPTIONS)
    # A proxy from the environment would see the access token, which a local node may get without TLS.
    if is_direct or (not ca_pem and is_loopback(address)):
        options.append(("grpc.enable_http_proxy", 0))
    if not ca_pem:
        return api.insecure_channel(address, options)
    if tls_name:
        options.append(("grpc.ssl_target_name_override", tls_name))
    return api.secure_channel(address, grpc.ssl_channel_credentials(ca_pem), options)


def _cooperate_with_gevent() -> None:
    """Makes gRPC yield to other greenlets if gevent has replaced threads. The process would hang otherwise."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey and monkey.is_module_patched("threading"):
        importlib.import_module("grpc.experimental.gevent").init_gevent()


async def _replies(
    reply: Any, read: Callable[[], Awaitable[Any]], cancel: Callable[[], object]
) -> AsyncGenerator[Any, None]:
    """Yields the first reply of a stream and all that follow. Closing the generator cancels the call."""
    try:
        while reply is not None:
            yield reply
            reply = await read()
    except grpc.RpcError as failure:
        raise classify(failure) from None
    finally:
        cancel()


def _no_first_reply() -> UnknownFateError:
    return UnknownFateError(grpc.StatusCode.DEADLINE_EXCEEDED, "the stream's first reply did not arrive in time")
