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


class Requests:
    """A blocking iterator over the requests of a call. It ends when the client half-closes.

    ``on_drained`` is called when the handler has taken every queued request, so that the receive
    window can be reopened.
    """

    def __init__(self, parse: Callable[[bytes], Message], on_taken: Callable[[], None]) -> None:
        self._parse = parse
        self._on_taken = on_taken
        self._heard: deque[bytes] = deque()
        self._heard_all = False
        self._news = Event()

    @property
    def has_unread(self) -> bool:
        """Whether a complete message waits for the handler."""
        return bool(self._heard)

    def add(self, message: bytes) -> None:
        self._heard.append(message)
        self._news.set()

    def end(self) -> None:
        """Mark the end of the requests."""
        self._heard_all = True
        self._news.set()

    def __iter__(self) -> Requests:
        return self

    def __next__(self) -> Message:
        """Wait for the next request."""
        while not self._heard:
            if self._heard_all:
                raise StopIteration
            self._news.clear()
            self._news.wait()
        message = self._heard.popleft()
        if not self._heard:
            self._on_taken()
        return parsed(self._parse, message)


def parsed(parse: Callable[[bytes], Message], message: bytes) -> Message:
    """Parse a request. Raises an EtcdError if it is invalid."""
    try:
        return parse(message)
    except DecodeError as error:
        raise EtcdError(Code.INTERNAL, f"grpc: error unmarshalling request: {error}") from None
