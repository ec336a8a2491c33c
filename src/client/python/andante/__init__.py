"""The Python client for Andante. The generated messages and stubs are in `andante.v1`."""

from andante.client import Client

__all__ = ["Client"]
