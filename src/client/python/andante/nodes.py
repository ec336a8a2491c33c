"""Chooses the node for each attempt of a call."""

from __future__ import annotations

import re
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
from typing import Any

import grpc

from andante.errors import AccessDeniedError, classify
from andante.home import CLUSTER, Home
from andante.waiting import Monitor

# Picks a method from a channel, for example `lambda node: ScoreServiceStub(node).Score`.
Method = Callable[[Any], Any]
Metadata = tuple[tuple[str, str], ...]
# An access token, or a function that returns the current one.
Token = str | Callable[[], str] | None
Headers = Iterable[tuple[str, str | bytes]] | None

# No retry starts in this last share of the deadline. If no node is ready by then, the client calls one anyway, so
# that the error says why the connection fails.
LAST_SHARE = 0.1


class Nodes(ABC):
    """The nodes of one cluster. A subclass connects to them with gRPC's blocking or asyncio API.

    Any node answers any call, so the client uses the nodes in turn. Each address has its own gRPC channel, which
    resolves the address again when a connection fails. A single channel could only take one name or fixed IP addresses.
    """

    def __init__(
        self, monitor: Monitor, addresses: Sequence[str], ca_pem: bytes | None, token: Token, tls_name: str | None
    ) -> None:
        addresses = _checked_addresses(addresses)
        self.metadata = _authorization(token() if callable(token) else token, ca_pem)
        self._ca_pem = ca_pem
        self._read_token = token if callable(token) else None
        self.home = Home()
        self.channels = [self._open(address, ca_pem, tls_name) for address in addresses]
        self._monitor = monitor
        self._ready: set[Any] = set()
        # The node of each running attempt that the node may hold on purpose.
        self._holders: list[Any] = []
        self._turns = cycle(self.channels)
        self._closed = False

    async def attempt(self, method: Method, request: Any, timeout_s: float, *, may_be_held: bool = False) -> Any:
        """Makes one attempt on the next node that is ready. Skips nodes that belong to another cluster.

        If the method streams its replies, the result is an asynchronous generator, and the timeout applies only to the
        first reply. If the method takes a stream, the request is a list. With `may_be_held`, `tell_holders` reaches the
        node for as long as the attempt runs.

        Raises:
            AndanteError: The attempt failed.
        """
        until = time.monotonic() + timeout_s
        while True:
            node = await self._next((1 - LAST_SHARE) * (until - time.monotonic()))
            meant = self.home.cluster
            sent = self.metadata
            if may_be_held:
                with self._monitor.lock:
                    self._holders.append(node)
            try:
                answer, headers = await self._send(method(node), request, until - time.monotonic(), _to(meant, sent))
            except grpc.RpcError as failure:
                error = classify(failure)
                # An error reply has no separate headers, so the cluster's id is in the trailers.
                named = self.home.learn(node, error.trailing_metadata())
                if isinstance(error, AccessDeniedError) and self._reread_token() != sent and time.monotonic() < until:
                    continue
                # A node of another cluster refuses the call without doing anything, so try the next node at once.
                with self._monitor.lock:
                    if not meant or named in (None, meant) or not self._usable():
                        raise error from None
            else:
                if self.home.learn(node, headers) in (None, self.home.cluster):
                    return answer
            finally:
                if may_be_held:
                    with self._monitor.lock:
                        self._holders.remove(node)

    def tell_holders(self, method: Method, request: Any, timeout_s: float) -> None:
        """Sends a request to each node that may hold an attempt. It does not wait or retry, and ignores all errors."""

        async def tell(node: Any) -> None:
            # ValueError means that the client was closed.
            with suppress(grpc.RpcError, ValueError):
                await self._send(method(node), request, timeout_s, _to(self.home.cluster, self.metadata))

        with self._monitor.lock:
            holders = set(self._holders)
        for node in holders:
            self.spawn(partial(tell, node))

    @abstractmethod
    async def sleep(self, pause_s: float) -> None:
        """Waits between two attempts."""

    @abstractmethod
    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> bool:
        """Starts work in the background. Returns False if that is not possible."""

    @abstractmethod
    def _open(self, address: str, ca_pem: bytes | None, tls_name: str | None) -> Any:
        """Creates the channel to one address."""

    @abstractmethod
    async def _send(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> tuple[Any, Headers]:
        """Sends a request and returns the answer with its headers."""

    def _reread_token(self) -> Metadata:
        """Returns the header for the current access token. The client keeps its token while it cannot read another."""
        if self._read_token:
            with suppress(OSError, ValueError):
                self.metadata = _authorization(self._read_token(), self._ca_pem) or self.metadata
        return self.metadata

    def _set_state(self, channel: Any, state: grpc.ChannelConnectivity) -> None:
        with self._monitor.lock:
            if state is grpc.ChannelConnectivity.READY:
                self.home.forget(channel)
                self._ready.add(channel)
            else:
                self._ready.discard(channel)
            self._monitor.notify()

    def _stop_calls(self) -> None:
        with self._monitor.lock:
            self._closed = True
            self._monitor.notify()

    async def _next(self, timeout_s: float) -> Any:
        with self._monitor.lock:
            usable = self._usable()
            if not usable:
                await self._monitor.wait_for(lambda: self._closed or self._usable(), timeout_s)
                usable = self._usable() or self._ready
            if self._closed:
                raise ValueError("the client is closed")
            for channel in islice(self._turns, len(self.channels)):
                if channel in usable:
                    return channel
            return self.channels[0]

    def _usable(self) -> set[Any]:
        return {channel for channel in self._ready if not self.home.lacks(channel)}


def _to(cluster: str | None, metadata: Metadata) -> Metadata:
    """Adds the cluster that a call is meant for, if it is known."""
    return (*metadata, (CLUSTER, cluster)) if cluster else metadata


def _checked_addresses(addresses: Sequence[str]) -> Sequence[str]:
    if isinstance(addresses, str):
        addresses = [address.strip() for address in addresses.split(",") if address.strip()]
    if not addresses:
        raise ValueError("no address is given")
    for address in addresses:
        port = re.fullmatch(r"(?:\[[\w:.%]+\]|[^:/\s,]+):(\d{1,5})", address)
        if not port or int(port[1]) > 65_535:
            raise ValueError(f"invalid address {address!r}: write host:port, for example node-1.example:7400")
    return addresses


def _authorization(token: str | None, ca_pem: bytes | None) -> Metadata:
    if token and not ca_pem:
        raise ValueError("an access token needs TLS: give ca_pem, the certificate of the cluster's authority")
    # A token that was read from a file usually ends with a newline.
    token = token.strip() if token else None
    if token and not re.fullmatch(r"[!-~]+", token):
        raise ValueError("the access token is invalid: it must be printable ASCII without spaces")
    return (("authorization", f"Bearer {token}"),) if token else ()
