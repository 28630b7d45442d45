"""A client of the Watch service that reads only when the test does."""

from __future__ import annotations

from collections import deque
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event
from gevent.queue import Queue

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.etcd.responses.chunked import ChunkedMessage

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.etcd.services.watch import WatchService

TIMEOUT_SECONDS = 60  # long enough that only a hang reaches it, even on a busy machine


class WatchRequests:
    """Builds and sends watch requests."""

    def send_request(self, request: pb.WatchRequest) -> None:
        raise NotImplementedError

    def create(self, key: bytes, range_end: bytes = b"", **fields: object) -> None:
        request = pb.WatchCreateRequest(key=key, range_end=range_end, **fields)
        self.send_request(pb.WatchRequest(create_request=request))

    def cancel(self, watch_id: int) -> None:
        self.send_request(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id)))

    def request_progress(self) -> None:
        self.send_request(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def send_empty_request(self) -> None:
        self.send_request(pb.WatchRequest())


class WatchClient(WatchRequests):
    """One watch stream, which buffers up to ``capacity`` unread responses.

    With ``sends_directly`` the service may bypass its queue, as it does over gRPC.
    """

    def __init__(
        self, service: WatchService, capacity: int = 1000, *, sends_directly=False
    ) -> None:
        self._requests: Queue[pb.WatchRequest | None] = Queue()
        self._responses: deque[pb.WatchResponse] = deque()
        self._capacity = capacity
        self._has_read, self._has_response = Event(), Event()
        send = partial(self._on_response)
        if sends_directly:
            send.try_send = self._try_send
        self.greenlet = gevent.spawn(service.watch, iter(self._requests.get, None), send)
        self.greenlet.link(lambda _: self._has_response.set())

    def _try_send(self, messages) -> bool:
        if len(self._responses) + len(messages) > self._capacity:
            return False
        for head, body in messages:
            self._on_response(head + body)
        return True

    def _on_response(self, response: pb.WatchResponse | bytes | ChunkedMessage) -> None:
        while len(self._responses) >= self._capacity:
            self._has_read.clear()
            self._has_read.wait()
        if isinstance(response, ChunkedMessage):
            length, response = response.length, b"".join(response.chunks)
            assert len(response) == length
        if isinstance(response, bytes):
            response = pb.WatchResponse.FromString(response)
        self._responses.append(response)
        self._has_response.set()

    def send_request(self, request: pb.WatchRequest) -> None:
        self._requests.put(request)

    def half_close(self) -> None:
        self._requests.put(None)

    @property
    def has_response(self) -> bool:
        """Whether a response is buffered."""
        return bool(self._responses)

    def read(self) -> pb.WatchResponse:
        """Wait for the next response. Raises the error that ended the stream."""
        with gevent.Timeout(TIMEOUT_SECONDS):
            while not self._responses:
                if self.greenlet.ready():
                    self.greenlet.get()
                    raise AssertionError("it returned")
                self._has_response.clear()
                self._has_response.wait()
        self._has_read.set()
        return self._responses.popleft()

    def created(self) -> int:
        """Read a ``created`` response and return its watch ID."""
        response = self.read()
        assert response.created, response
        assert not response.canceled, response
        return response.watch_id

    def read_events(self, count: int) -> list[tuple[int, bytes, bytes | None]]:
        """Read this many events, as (revision, key, value or None)."""
        found: list[tuple[int, bytes, bytes | None]] = []
        while len(found) < count:
            response = self.read()
            assert response.events, response
            found += events_of(response)
        return found


def events_of(response: pb.WatchResponse) -> list[tuple[int, bytes, bytes | None]]:
    """Return a response's events as (revision, key, value or None)."""
    return [
        (each.kv.mod_revision, each.kv.key, None if each.type else each.kv.value)
        for each in response.events
    ]


@contextmanager
def open_watch_stream(
    service: WatchService, capacity: int = 1000, *, sends_directly=False
) -> Iterator[WatchClient]:
    """Open a stream, and kill it on exit."""
    client = WatchClient(service, capacity, sends_directly=sends_directly)
    try:
        yield client
    finally:
        client.greenlet.kill(timeout=TIMEOUT_SECONDS)


def ended_by(client: WatchClient, action: Callable[[], object]) -> EtcdError:
    """Run an action that ends the stream, and return the stream's error."""
    action()
    try:
        while True:
            client.read()
    except EtcdError as error:
        return error
