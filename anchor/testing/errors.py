"""The exception of this package."""

from __future__ import annotations


class ServerError(RuntimeError):
    """The server was not found, did not start, or is not in the state that a call requires."""
