"""The request queue of a streaming call."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from gevent.event import Event
from google.protobuf.message import DecodeError

from anchor.etcd.errors import Code, EtcdError

if TYPE_CHECKING:
    from collections.abc import Callable

    from google.protobuf.message import Message


class RequestQueue:
    """A blocking iterator over the requests of a call. It ends when the client half-closes.

    ``on_drained`` is called when the handler has taken every queued request, so that the receive
    window can be reopened.
    """

    def __init__(self, parse: Callable[[bytes], Message], on_drained: Callable[[], None]) -> None:
        self._parse = parse
        self._on_drained = on_drained
        self._messages: deque[bytes] = deque()
        self._is_ended = False
        self._changed = Event()

    @property
    def has_unread(self) -> bool:
        """Whether a complete message waits for the handler."""
        return bool(self._messages)

    def add(self, message: bytes) -> None:
        self._messages.append(message)
        self._changed.set()

    def end(self) -> None:
        """Mark the end of the requests."""
        self._is_ended = True
        self._changed.set()

    def close(self) -> None:
        """Discard the unread requests, and drop the callback, which refers back to the call."""
        self._messages.clear()
        self._on_drained = lambda: None

    def __iter__(self) -> RequestQueue:
        return self

    def __next__(self) -> Message:
        """Wait for the next request."""
        while not self._messages:
            if self._is_ended:
                raise StopIteration
            self._changed.clear()
            self._changed.wait()
        message = self._messages.popleft()
        if not self._messages:
            self._on_drained()
        return parse_request(self._parse, message)


def parse_request(parse: Callable[[bytes], Message], message: bytes) -> Message:
    """Parse a request. Raises an EtcdError if it is invalid."""
    try:
        return parse(message)
    except DecodeError as error:
        raise EtcdError(Code.INTERNAL, f"grpc: error unmarshalling request: {error}") from None
