"""The requests that a store accepts, and their results. Any request may fail with a NodeError.

After ``CommitUnknown`` a write may or may not have been applied. Every other error guarantees that
it was not, except for ``PartialBatchError``, which says how far a batch got.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.node.consistency import Consistency

NOT_READ = False
"""Stands for a record that did not fit into the result of a ``ReadGroup``."""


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


class ReadGroup(NamedTuple):
    """The reads of many clients, batched by a frontend process.

    The result is a list with an encoded record, None or ``NOT_READ`` per key, and the revision.
    """

    keys: list[bytes]
    consistency: Consistency
    timeout_seconds: float


class WriteGroup(NamedTuple):
    """The writes of many clients to distinct keys, batched by a frontend process.

    The result is a ``BatchOutcome``. It is None if the writes cannot share an entry or an error (a
    full disk still accepts deletions): nothing was written then, and each must be submitted alone.
    A group that ``follows`` the one submitted just before is split if that one is, so that it
    cannot overtake it.
    """

    commands: list[bytes]
    timeout_seconds: float
    follows: bool = False
    authors: Sequence[bytes] = ()  # one for each command, one for all of them, or none


WriteRequest: TypeAlias = Write | Txn | WriteAll | WriteGroup
Request: TypeAlias = Read | ReadGroup | WriteRequest
OnDone: TypeAlias = "Callable[[Any], None]"
SubmitAs: TypeAlias = "Callable[[bytes | None, str, str, Request, OnDone, str], bool]"
"""Submits a request for a token, certificate user and host; False if the user is not yet known.

A write is attributed to that user, with the message in the last argument.
"""


class Submitter(Protocol):
    """Accepts requests: see :mod:`anchor.node.requests`."""

    def submit(self, request: Request, on_done: OnDone) -> None:
        """Start a request. ``on_done`` is called later with its result or an exception."""
