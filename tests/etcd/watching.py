"""A client of the Watch service that reads only when the test does."""

from __future__ import annotations

from collections import deque
from contextlib import contextmanager
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event
from gevent.queue import Queue

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.etcd.responses.chunked import ChunkedMessage

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.etcd.watch.service import WatchService

PATIENCE_SECONDS = 60  # long enough that only a hang reaches it, even on a busy machine


class Requests:
    """Builds and sends watch requests."""

    def request_vote(self, request: pb.WatchRequest) -> None:
        raise NotImplementedError

    def create(self, key: bytes, range_end: bytes = b"", **asked: object) -> None:
        request = pb.WatchCreateRequest(key=key, range_end=range_end, **asked)  # type: ignore[arg-type]
        self.request_vote(pb.WatchRequest(create_request=request))

    def cancel(self, number: int) -> None:
        self.request_vote(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=number)))

    def ask_progress(self) -> None:
        self.request_vote(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def ask_nothing(self) -> None:
        self.request_vote(pb.WatchRequest())


class WatchClient(Requests):
    """One watch stream, which buffers up to ``capacity`` unread responses."""

    def __init__(self, call: WatchService, holds: int = 1000) -> None:
        self._asked: Queue[pb.WatchRequest | None] = Queue()
        self._told: deque[pb.WatchResponse] = deque()
        self._holds = holds
        self._has_read, self._is_told = Event(), Event()
        self.greenlet = gevent.spawn(call.watch, iter(self._asked.get, None), self._take)
        self.greenlet.link(lambda _: self._is_told.set())

    def _take(self, answer: pb.WatchResponse | bytes | ChunkedMessage) -> None:
        while len(self._told) >= self._holds:
            self._has_read.clear()
            self._has_read.wait()
        if isinstance(answer, ChunkedMessage):
            length, answer = answer.length, b"".join(answer.chunks)
            assert len(answer) == length
        if isinstance(answer, bytes):
            answer = pb.WatchResponse.FromString(answer)
        self._told.append(answer)
        self._is_told.set()

    def request_vote(self, request: pb.WatchRequest) -> None:
        self._asked.put(request)

    def say_no_more(self) -> None:
        self._asked.put(None)

    @property
    def has_news(self) -> bool:
        """Whether a response is buffered."""
        return bool(self._told)

    def read(self) -> pb.WatchResponse:
        """Wait for the next response. Raises the error that ended the stream."""
        with gevent.Timeout(PATIENCE_SECONDS):
            while not self._told:
                if self.greenlet.ready():
                    self.greenlet.get()
                    raise AssertionError("it returned")
                self._is_told.clear()
                self._is_told.wait()
        self._has_read.set()
        return self._told.popleft()

    def created(self) -> int:
        """Read a ``created`` response and return its watch ID."""
        answer = self.read()
        assert answer.created, answer
        assert not answer.canceled, answer
        return answer.watch_id

    def read_events(self, count: int) -> list[tuple[int, bytes, bytes | None]]:
        """Read this many events, as (revision, key, value or None)."""
        found: list[tuple[int, bytes, bytes | None]] = []
        while len(found) < count:
            answer = self.read()
            assert answer.events, answer
            found += events_of(answer)
        return found


def events_of(answer: pb.WatchResponse) -> list[tuple[int, bytes, bytes | None]]:
    """Return a response's events as (revision, key, value or None)."""
    return [
        (each.kv.mod_revision, each.kv.key, None if each.type else each.kv.value)
        for each in answer.events
    ]


@contextmanager
def watching(call: WatchService, holds: int = 1000) -> Iterator[WatchClient]:
    """Open a stream, and kill it on exit."""
    client = WatchClient(call, holds)
    try:
        yield client
    finally:
        client.greenlet.kill(timeout=PATIENCE_SECONDS)


def ended_by(client: WatchClient, what: Callable[[], object]) -> EtcdError:
    """Run an action that ends the stream, and return the stream's error."""
    what()
    try:
        while True:
            client.read()
    except EtcdError as error:
        return error
