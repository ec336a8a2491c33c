"""Looks up the IP addresses of a name. gRPC does so again only when a connection fails, so it misses new nodes."""

from __future__ import annotations

import ipaddress
import os
import socket
from contextlib import suppress

# The time between two lookups of a name.
LOOK_UP_EVERY_S = 10.0
# The most addresses of one name that the client uses. A cluster has no more nodes.
ADDRESSES_MAX = 64


def host_of(address: str) -> str:
    """Returns the host of `host:port`."""
    return address.rsplit(":", 1)[0].strip("[]")


def is_name(address: str) -> bool:
    """Returns whether the host of `host:port` is a name that may stand for several nodes."""
    with suppress(ValueError):
        ipaddress.ip_address(host_of(address))
        return False
    return host_of(address) != "localhost"


def is_loopback(address: str) -> bool:
    """Returns whether a connection to `host:port` never leaves this machine."""
    with suppress(ValueError):
        return ipaddress.ip_address(host_of(address)).is_loopback
    return host_of(address) == "localhost"


def is_proxied(address: str) -> bool:
    """Returns whether gRPC reaches `host:port` through an HTTP proxy. It reads the environment as gRPC does."""
    if not _first_variable("grpc_proxy", "https_proxy", "http_proxy").startswith("http://"):
        return False
    host = host_of(address).lower()
    for entry in _first_variable("no_grpc_proxy", "no_proxy").lower().split(","):
        if entry and host.endswith(entry.strip()):
            return False
        with suppress(ValueError):
            if ipaddress.ip_address(host) in ipaddress.ip_network(entry.strip(), strict=False):
                return False
    return True


def _first_variable(*names: str) -> str:
    return next((os.environ[name] for name in names if name in os.environ), "")


def look_up(address: str) -> list[str]:
    """Returns each IP address of `host:port` in the same form. The list is empty if the lookup fails. It blocks."""
    port = address.rsplit(":", 1)[1]
    try:
        found = {str(info[4][0]) for info in socket.getaddrinfo(host_of(address), port, type=socket.SOCK_STREAM)}
    except (OSError, UnicodeError):
        return []
    return [f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}" for ip in sorted(found)[:ADDRESSES_MAX]]
