"""The requests that a store accepts, and their results. Any request may fail with a NodeError.

After ``CommitUnknown`` a write may or may not have been applied. Every other error guarantees that
it was not, except for ``PartialBatchError``, which says how far a batch got.

A request with a ``requester`` may fail early once that client has gone: see ``cancellation.py``.
"""

from __future__ import annotations

from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

from gevent import get_hub, getcurrent
from gevent.exceptions import BlockingSwitchOutError
from gevent.hub import Waiter

from anchor.event_loop.request_trace import (
    current_requester,
    current_trace,
)
from anchor.node.requests.authors import current_author_tag

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.event_loop.request_trace import Requester
    from anchor.fsm import KeyValue, Result, SessionResult
    from anchor.node.consistency import Consistency
    from anchor.security.identities import CertificateUser


class Read(NamedTuple):
    """Reads a key. The result is its ``KeyValue`` or None, and the revision of that state.

    A read of the empty key is a barrier: it only waits for the requested consistency.
    """

    key: bytes
    consistency: Consistency
    timeout_seconds: float
    requester: Requester | None = None


class WriteKey(NamedTuple):
    """Applies a serialized command that writes one key, or none.

    The result is a ``Result``, or a ``SessionResult`` for a session command.
    """

    command: bytes
    key: bytes | None
    timeout_seconds: float
    author: bytes = b""  # from ``anchor.fsm.encode_author``
    requester: Requester | None = None


class Txn(NamedTuple):
    """Like ``WriteKey``, for a transaction that writes these keys; None means any key."""

    command: bytes
    keys: frozenset[bytes] | None
    timeout_seconds: float
    author: bytes = b""
    requester: Requester | None = None


class WriteAll(NamedTuple):
    """Applies serialized commands in order, as one log entry. The result is a ``BatchOutcome``."""

    commands: list[bytes]
    timeout_seconds: float
    author: bytes = b""


type WriteRequest = WriteKey | Txn | WriteAll
type Request = Read | WriteRequest
type OnDone = Callable[[Any], None]
type Submit = Callable[[Request, OnDone], None]
"""Starts a request. The callback later gets its result or an exception."""

type SubmitAs = Callable[[bytes | None, CertificateUser | None, str, Request, OnDone, str], bool]
"""Submits a request for a token, certificate user and host; False if the user is not yet known.

A write is attributed to that user, with the message in the last argument.
"""


def wait_for(store: BlockingCalls, request: Request) -> Any:  # noqa: ANN401 - depends on the request
    """Submit a request, block the greenlet, and return the result or the exception.

    On the event loop, which cannot block, this raises without submitting anything.
    """
    hub = get_hub()
    if getcurrent() is hub:
        raise BlockingSwitchOutError("cannot wait for a request on the event loop")
    waiter: Waiter[Any] = Waiter(hub)
    trace = current_trace.get()
    offset = 0.0 if trace is None else trace.waited - monotonic()
    store.submit(request, waiter.switch)
    try:
        outcome = waiter.get()
        if trace is not None:  # as in ``Queueing``; the callback is still running
            now = monotonic()
            trace.waited = max(trace.waited, offset + now)
            trace.add_delivery(now)
        return outcome
    finally:
        waiter.clear()  # the store may hold the callback for longer than the result is needed


def execute(store: BlockingCalls, request: Request) -> Any:  # noqa: ANN401 - as above
    """Like ``wait_for``, but raise an exception instead of returning it."""
    outcome = wait_for(store, request)
    if not isinstance(outcome, Exception):
        return outcome
    try:
        raise outcome
    finally:
        del outcome  # avoids a reference cycle through this frame, which holds the request


@dataclass(eq=False)
class BlockingCalls:
    """A ``submit`` function with its blocking forms, which raise NodeError.

    Writes are attributed to the client whose request the greenlet serves.
    """

    submit: Submit

    def read(
        self,
        key: bytes,
        consistency: Consistency,
        timeout_seconds: float,
        requester: Requester | None = None,
    ) -> KeyValue | None:
        """Read a key; return None if it does not exist. Even a stale read yields."""
        request = Read(key, consistency, timeout_seconds, requester)
        found: KeyValue | None = execute(self, request)[0]
        return found

    def write(
        self, command: bytes, key: bytes | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Apply a serialized command that writes one key, or none."""
        request = WriteKey(
            command, key, timeout_seconds, current_author_tag(), current_requester.get()
        )
        result: Result | SessionResult = execute(self, request)
        return result

    def transact(
        self, command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Apply a serialized command that writes these keys; None means any key."""
        request = Txn(command, keys, timeout_seconds, current_author_tag(), current_requester.get())
        result: Result | SessionResult = execute(self, request)
        return result

    def write_all(self, commands: list[bytes], timeout_seconds: float) -> int:
        """Apply serialized commands in order as one log entry; return the last one's revision."""
        request = WriteAll(commands, timeout_seconds, current_author_tag())
        revision: int = execute(self, request).revision
        return revision
