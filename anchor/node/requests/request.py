"""The requests that a store accepts, and their results. Any request may fail with a NodeError.

After ``CommitUnknown`` a write may or may not have been applied. Every other error guarantees that
it was not, except for ``PartialBatchError``, which says how far a batch got.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.consistency import Consistency


class Read(NamedTuple):
    """Reads a key. The result is its ``KeyValue`` or None, and the revision of that state.

    A read of the empty key is a barrier: it only waits for the requested consistency.
    """

    key: bytes
    consistency: Consistency
    timeout_seconds: float


class Write(NamedTuple):
    """Applies a serialized command that writes one key, or none.

    The result is a ``Result``, or a ``SessionResult`` for a session command.
    """

    command: bytes
    key: bytes | None
    timeout_seconds: float
    author: bytes = b""  # from ``anchor.fsm.encode_author``


class Txn(NamedTuple):
    """Like ``Write``, for a transaction that writes these keys; None means any key."""

    command: bytes
    keys: frozenset[bytes] | None
    timeout_seconds: float
    author: bytes = b""


class WriteAll(NamedTuple):
    """Applies serialized commands in order, as one log entry. The result is a ``BatchOutcome``."""

    commands: list[bytes]
    timeout_seconds: float
    author: bytes = b""


WriteRequest: TypeAlias = Write | Txn | WriteAll
Request: TypeAlias = Read | WriteRequest
OnDone: TypeAlias = "Callable[[Any], None]"
Submit: TypeAlias = "Callable[[Request, OnDone], None]"
"""Starts a request. The callback later gets its result or an exception."""

SubmitAs: TypeAlias = "Callable[[bytes | None, str, str, Request, OnDone, str], bool]"
"""Submits a request for a token, certificate user and host; False if the user is not yet known.

A write is attributed to that user, with the message in the last argument.
"""
