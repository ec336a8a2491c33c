"""Chooses the node for each attempt of a call."""

from __future__ import annotations

import logging
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

import grpc

from andante.affinity import Affinity
from andante.errors import AccessDeniedError, RefusedError, classify
from andante.headers import Metadata, added_headers
from andante.home import CLUSTER, Home
from andante.names import host_of, is_loopback, is_name, is_proxied
from andante.race import Running, race
from andante.throttle import SkippedError, Throttle
from andante.waiting import Monitor

# Picks a method from a channel, for example `lambda node: SlateServiceStub(node).BuildSlate`.
Method = Callable[[Any], Any]
# An access token, or a function that returns the current one.
Token = str | Callable[[], str] | None
# The certificate of the cluster's authority, or a function that returns the current one.
Authority = bytes | Callable[[], bytes] | None
Headers = Iterable[tuple[str, str | bytes]] | None

# No retry starts in this last share of the deadline. If no node is ready by then, the client calls one anyway, so
# that the error says why the connection fails.
LAST_SHARE = 0.1
# How often the client reads the states of its channels while calls are running. An idle client does not read them.
READ_STATES_EVERY_S = 0.01
# How often a node of another cluster gets a new chance. It may have restarted with its data while the client was idle.
FORGET_CLUSTERS_EVERY_S = 10.0
# How often a client without a ready node asks for the current authority.
READ_AUTHORITY_EVERY_S = 1.0
# How long a new client waits for its nodes to name their cluster.
CHOOSE_WITHIN_S = 2.0
HEALTH_CHECK = "/grpc.health.v1.Health/Check"
FORKED = (
    "this Client was created before a fork, so its calls may fail and it cannot avoid failed nodes. "
    "Create it in each worker process, for example in gunicorn's post_worker_init"
)


class Nodes(ABC):
    """The nodes of one cluster. A subclass connects to them with gRPC's blocking or asyncio API.

    Any node answers any call, so the client uses the nodes in turn, except for the calls that have an `Affinity`. Each
    address has its own gRPC channel. Once a name has several IP addresses, each of them gets a channel instead, unless
    a proxy resolves the name.

    gRPC keeps the channels connected and checks the nodes' health. Nothing here waits for their states in the
    background, because a process cannot fork safely while one of its threads is inside gRPC.
    """

    def __init__(
        self, monitor: Monitor, addresses: Sequence[str], ca_pem: Authority, token: Token, tls_name: str | None
    ) -> None:
        addresses = _checked_addresses(addresses)
        self._read_ca = ca_pem if callable(ca_pem) else None
        self._read_ca_at_s = 0.0
        ca_pem = ca_pem() if callable(ca_pem) else ca_pem
        self._is_private = bool(ca_pem) or all(is_loopback(address) for address in addresses)
        self.metadata = _authorization(token() if callable(token) else token, self._is_private)
        self._ca_pem = ca_pem
        self._read_token = token if callable(token) else None
        self.home = Home()
        self._tls_name = tls_name
        self._names = [address for address in dict.fromkeys(addresses) if is_name(address)]
        # The channels of each address. Their keys are the address itself or its IP addresses.
        self._by_address = {address: {address: self._open(address, ca_pem, tls_name)} for address in addresses}
        # The channels that get calls, with their addresses. The dict is replaced, and never changed.
        self.channels = self._channels_for_calls()
        self._unresolved = set(self._names)
        self._is_chosen = len(self.channels) == 1 and not self._names
        self._monitor = monitor
        self._states = {channel: self._state(channel) for channel in self.channels}
        self._read_states_at_s = 0.0
        self._forget_clusters_at_s = time.monotonic() + FORGET_CLUSTERS_EVERY_S
        # The node and the added headers of each running attempt that the node may hold on purpose.
        self._holders: list[tuple[Any, Metadata]] = []
        # The node of each running attempt, and of each stream that the caller still has.
        self._busy: list[Any] = []
        self._streams: WeakKeyDictionary[Any, Any] = WeakKeyDictionary()
        self._throttles: WeakKeyDictionary[Any, Throttle] = WeakKeyDictionary()
        self._created_in = os.getpid()
        self._warned_in = self._created_in
        self._turn = 0
        self._closed = False
        # Each open batcher has a function here that reports its pending events within a time limit.
        self.before_close: list[Callable[[], Coroutine[Any, Any, None]]] = []

    def is_inherited(self) -> bool:
        """Returns whether this is the copy in a forked process."""
        return self._created_in != os.getpid()

    async def close_batchers(self) -> None:
        """Lets the open batchers report their events while the connections are still there."""
        if not self.is_inherited():
            for close in list(self.before_close):
                await close()

    async def attempt(
        self,
        method: Method,
        request: Any,
        timeout_s: float,
        *,
        may_be_held: bool = False,
        affinity: Affinity | None = None,
    ) -> Any:
        """Makes one attempt on the next node that is ready. Skips nodes that belong to another cluster.

        If the method streams its replies, the result is an asynchronous generator, and the timeout applies only to the
        first reply. If the method takes a stream, the request is a list. With `may_be_held`, `tell_holders` reaches the
        node for as long as the attempt runs. Unless a listener waits, as for every call with an `affinity`, a new
        client first finds out which cluster most of its nodes belong to.

        Raises:
            AndanteError: The attempt failed.
        """
        until = time.monotonic() + timeout_s
        added = added_headers()
        if self._warned_in != os.getpid():
            self._warned_in = os.getpid()
            logging.getLogger("andante").error(FORKED)
        if not (self._is_chosen or affinity):
            await self._choose_cluster(min(timeout_s / 2, CHOOSE_WITHIN_S))
        while True:
            node = await self._next((1 - LAST_SHARE) * (until - time.monotonic()), affinity)
            meant = self.home.cluster
            sent = self.metadata
            if may_be_held:
                with self._monitor.lock:
                    self._holders.append((node, added))
            try:
                metadata = _to(meant, sent + added)
                if affinity:
                    answer, headers = await self._send_slate(node, method, request, until, metadata, affinity)
                else:
                    answer, headers = await self._send(method(node), request, until - time.monotonic(), metadata)
            except SkippedError:
                raise
            except ValueError:
                # The node's address has just left its name, and its channel is closed.
                if self._closed or node in self._all_channels():
                    raise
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
                    if isinstance(answer, AsyncGenerator):
                        with self._monitor.lock:
                            self._streams[answer] = node
                    return answer
            finally:
                with self._monitor.lock:
                    self._busy.remove(node)
                    if may_be_held:
                        self._holders.remove((node, added))

    async def _send_slate(
        self, node: Any, method: Method, request: Any, until: float, metadata: Metadata, affinity: Affinity
    ) -> tuple[Any, Headers]:
        """Sends a slate unless its node is overloaded. The headers are those of this node, or None."""

        def begin(channel: Any) -> Running:
            with self._monitor.lock:
                throttle = self._throttles.get(channel) or self._throttles.setdefault(channel, Throttle())
            begun_s = throttle.begin(affinity.is_begun)
            try:
                return Running(self._begin(method(channel), request, until - begun_s, metadata), throttle, begun_s)
            except BaseException as error:
                throttle.end(begun_s, error)
                raise

        def begin_another() -> Running | None:
            with self._monitor.lock:
                usable = self._usable()
                if not affinity.has_another([self.channels[channel] for channel in usable]):
                    return None
                affinity.record_failure()
                other = self._choose(usable, affinity)
            # ValueError means that its channel was closed.
            with suppress(SkippedError, ValueError):
                return begin(other)
            return None

        first = begin(node)
        answered, (answer, headers) = await race(first, begin_another, self._reply, until, type(self._monitor)())
        affinity.is_begun = True
        return answer, headers if answered is first else None

    def tell_holders(self, method: Method, request: Any, timeout_s: float) -> None:
        """Sends a request to each node that may hold an attempt. It does not wait or retry, and ignores all errors.

        The request has the headers of that attempt, so that a proxy routes both in the same way.
        """

        async def tell(node: Any, added: Metadata) -> None:
            # ValueError means that the client was closed.
            with suppress(grpc.RpcError, ValueError):
                await self._send(method(node), request, timeout_s, _to(self.home.cluster, self.metadata + added))

        with self._monitor.lock:
            holders = set(self._holders)
        for node, added in holders:
            self.spawn(partial(tell, node, added))

    @abstractmethod
    async def sleep(self, pause_s: float) -> None:
        """Waits between two attempts."""

    @abstractmethod
    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> bool:
        """Starts work in the background, without the caller's headers. Returns False if that is not possible."""

    @abstractmethod
    def _open(self, address: str, ca_pem: bytes | None, tls_name: str | None, *, is_direct: bool = False) -> Any:
        """Creates the channel to one address. A direct channel ignores the environment's proxy."""

    @abstractmethod
    async def _send(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> tuple[Any, Headers]:
        """Sends a request and returns the answer with its headers."""

    @abstractmethod
    def _begin(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> Any:
        """Sends a request with a single reply, and returns the call without waiting for it."""

    @abstractmethod
    async def _reply(self, call: Any) -> tuple[Any, Headers]:
        """Returns the answer of such a call, with its headers."""

    @abstractmethod
    def _state(self, channel: Any) -> grpc.ChannelConnectivity:
        """Returns the state of a channel without waiting. A new channel begins to connect."""

    @abstractmethod
    def _drop(self, channel: Any) -> None:
        """Closes a channel."""

    def _found(self, name: str, found: list[str]) -> None:
        """Gives each of these IP addresses of a name a channel, and closes the channels that these replace."""
        if is_proxied(name):
            found = [address for address in found if not is_proxied(address)]
        gone: list[Any] = []
        with self._monitor.lock:
            channels = self._by_address[name]
            fewest = 2 if list(channels) == [name] else 1
            if not self._closed and len(found) >= fewest:
                for address in found:
                    if address not in channels:
                        self._connect(name, address)
                # The name's own channel stays open until a lookup finds it without running calls.
                is_in_use = channels.get(name) in [*self._busy, *self._streams.values()]
                kept = [*found, name] if is_in_use else found
                gone = [channels.pop(address) for address in list(channels) if address not in kept]
                self.channels = self._channels_for_calls()
            self._unresolved.discard(name)
        for channel in gone:
            self._drop(channel)
            self.home.remove(channel)

    def _connect(self, given: str, address: str) -> None:
        """Opens the channel to a given address, or to one of its IP addresses. The caller holds the lock."""
        if address == given:
            channel = self._open(address, self._ca_pem, self._tls_name)
        else:
            channel = self._open(address, self._ca_pem, self._tls_name or host_of(given), is_direct=True)
        self._by_address[given][address] = channel
        self._states[channel] = self._state(channel)

    def _reread_authority(self) -> None:
        """Replaces all channels if no node is ready and the authority has changed, as it does in a restore."""
        with self._monitor.lock:
            is_due = time.monotonic() >= self._read_ca_at_s
            if not self._read_ca or not is_due or any(map(self._is_ready, self.channels)):
                return
            self._read_ca_at_s = time.monotonic() + READ_AUTHORITY_EVERY_S
        try:
            ca_pem = self._read_ca()
        except (OSError, ValueError):
            return
        with self._monitor.lock:
            # An empty file is just being written, and must not turn TLS off.
            if self._closed or not ca_pem or ca_pem == self._ca_pem:
                return
            self._ca_pem = ca_pem
            gone = self._all_channels()
            for given, channels in self._by_address.items():
                for address, old in channels.items():
                    self._connect(given, address)
                    self.home.replace(old, channels[address])
            self.channels = self._channels_for_calls()
        for channel in gone:
            self._drop(channel)

    def _channels_for_calls(self) -> dict[Any, str]:
        chosen: dict[Any, str] = {}
        for given, channels in self._by_address.items():
            resolved = {channel: address for address, channel in channels.items() if address != given}
            chosen.update(resolved or {channels[given]: given})
        return chosen

    def _all_channels(self) -> list[Any]:
        return [channel for channels in self._by_address.values() for channel in channels.values()]

    async def _choose_cluster(self, timeout_s: float) -> None:
        """Asks the nodes for their cluster as they become ready, until most agree or all have answered or failed."""
        until = time.monotonic() + timeout_s
        asked: set[Any] = set()
        while not self._is_chosen and time.monotonic() < until:
            with self._monitor.lock:
                self._read_states()
                awaited = [node for node in self.channels if node not in asked and not self._has_failed(node)]
                is_known = len(self.channels) == 1 or not awaited or self.home.has_majority(len(self.channels))
                is_resolved = not self._unresolved
                ready = [node for node in awaited if self._is_ready(node)]
            if is_resolved and is_known:
                break
            if is_resolved and ready:
                asked.add(ready[0])
                # A node that has just frozen must leave time for the others.
                await self._ask_for_cluster(ready[0], (until - time.monotonic()) / 2)
            else:
                await self.sleep(READ_STATES_EVERY_S)
        with self._monitor.lock:
            self._is_chosen = self._is_chosen or self.home.choose()
        if not self._is_chosen:
            why = "the addresses belong to different clusters, and neither has most of them"
            raise RefusedError(
                grpc.StatusCode.FAILED_PRECONDITION, f"{why}. `andante cluster status` shows which is which"
            )

    async def _ask_for_cluster(self, node: Any, timeout_s: float) -> None:
        try:
            _, headers = await self._send(node.unary_unary(HEALTH_CHECK), b"", timeout_s, ())
            self.home.learn(node, headers)
        except grpc.RpcError as failure:
            self.home.learn(node, classify(failure).trailing_metadata())
        except ValueError:
            # The channel was closed.
            pass

    def _reread_token(self) -> Metadata:
        """Returns the header for the current access token. The client keeps its token while it cannot read another."""
        if self._read_token:
            with suppress(OSError, ValueError):
                self.metadata = _authorization(self._read_token(), self._is_private) or self.metadata
        return self.metadata

    def _read_states(self) -> None:
        """Refreshes the states of the channels. The caller holds the lock.

        Raises:
            ValueError: The client is closed.
        """
        if self._closed:
            raise ValueError("the client is closed")
        now_s = time.monotonic()
        if now_s < self._read_states_at_s:
            return
        self._read_states_at_s = now_s + READ_STATES_EVERY_S
        is_forgetting = now_s >= self._forget_clusters_at_s
        if is_forgetting:
            self._forget_clusters_at_s = now_s + FORGET_CLUSTERS_EVERY_S
        states = {channel: self._state(channel) for channel in self.channels}
        for channel, state in states.items():
            has_reconnected = state is grpc.ChannelConnectivity.READY and not self._is_ready(channel)
            if self._is_chosen and (has_reconnected or is_forgetting):
                self.home.forget(channel)
        self._states = states

    def _is_ready(self, channel: Any) -> bool:
        return self._states.get(channel) is grpc.ChannelConnectivity.READY

    def _has_failed(self, channel: Any) -> bool:
        return self._states.get(channel) is grpc.ChannelConnectivity.TRANSIENT_FAILURE

    def _stop_calls(self) -> None:
        with self._monitor.lock:
            self._closed = True

    async def _next(self, timeout_s: float, affinity: Affinity | None) -> Any:
        """Returns the node for an attempt. The caller removes it from `_busy` afterwards."""
        until = time.monotonic() + timeout_s
        while True:
            if self._read_ca:
                self._reread_authority()
            with self._monitor.lock:
                self._read_states()
                usable = self._usable()
                left_s = until - time.monotonic()
                if usable or left_s <= 0:
                    choices = usable or list(filter(self._is_ready, self.channels)) or list(self.channels)
                    node = self._choose(choices, affinity)
                    self._busy.append(node)
                    return node
            await self.sleep(min(left_s, READ_STATES_EVERY_S))

    def _choose(self, channels: list[Any], affinity: Affinity | None) -> Any:
        if affinity:
            by_address = {self.channels[channel]: channel for channel in channels}
            return by_address[affinity.choose(by_address)]
        channel = channels[self._turn % len(channels)]
        self._turn += 1
        return channel

    def _usable(self) -> list[Any]:
        return [channel for channel in self.channels if self._is_ready(channel) and not self.home.lacks(channel)]


def _to(cluster: str | None, metadata: Metadata) -> Metadata:
    """Adds the cluster that a call is meant for, if that is known."""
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


def _authorization(token: str | None, is_private: bool) -> Metadata:
    if token and not is_private:
        raise ValueError("an access token needs TLS: give ca_pem, the certificate of the cluster's authority")
    # A token that was read from a file usually ends with a newline.
    token = token.strip() if token else None
    if token and not re.fullmatch(r"[!-~]+", token):
        raise ValueError("the access token is invalid: it must be printable ASCII without spaces")
    return (("authorization", f"Bearer {token}"),) if token else ()
