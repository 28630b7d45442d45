"""``GET /watch`` on real connections."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPResponse
from io import BufferedReader
from typing import Any
from unittest.mock import Mock

import gevent
import pytest
from falcon.testing import TestClient
from gevent import socket as green

from anchor.api.app import create_app
from anchor.api.kv import watch as watching
from anchor.api.kv.watch import HttpWatcher, WatchHandler
from anchor.api.kv.watch_format import ChangeFormat
from anchor.api.limits import Limits
from anchor.api.net.connection import Connection
from anchor.api.net.connections import Connections
from anchor.api.net.subscribers import WatchLimit
from anchor.fsm import KEY_PREFIX, encode_put
from anchor.node.watch import unsynced
from anchor.node.watch.fan_out import WatchScope
from anchor.replica.errors import Compacted, NoLeader
from tests.support.api.both_parsers import fast_request
from tests.support.api.serving import Client, Server, serving
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


_open: list[tuple[HTTPConnection, HTTPResponse]] = []


@pytest.fixture(autouse=True)
def _close_all() -> Iterator[None]:
    """Close all connections after each test."""
    yield
    while _open:
        hang_up()


def hang_up() -> None:
    """Close the connection that was opened last."""
    connection, response = _open.pop()
    response.close()
    connection.close()


def watch(server: Server, query: str = "", **headers: str) -> HTTPResponse:
    """Start a watch and return once its response head has arrived."""
    connection = HTTPConnection("127.0.0.1", server.port, timeout=60)
    connection.request("GET", f"/watch?{query}", headers=headers)
    _open.append((connection, connection.getresponse()))
    return _open[-1][1]


def changes(response: HTTPResponse, count: int) -> list[dict[str, Any]]:
    """Read this many change events."""
    events: list[dict[str, Any]] = []
    while len(events) < count:
        line = json.loads(response.readline())
        if "type" in line:
            events.append(line)
    return events


def put(client: Client, key: str, value: bytes = b"v") -> int:
    """Write a key and return the revision."""
    return int(client.exchange(fast_request("PUT", key, value)).headers["x-revision"])


def test_changes_are_streamed_live_and_from_an_earlier_revision(server: Server) -> None:
    with server.client() as client:
        first = put(client, "app/a", b"1")
        watches = [
            watch(server, "prefix=app/&previous=true"),
            watch(server, f"prefix=app/&previous=true&since={first}"),
        ]
        assert {response.headers["X-Revision"] for response in watches} == {str(first)}
        assert watches[0].headers["Content-Type"] == "application/x-ndjson"
        put(client, "other")
        put(client, "app/a", b"2")
        client.exchange(fast_request("DELETE", "app/a"))
        put(client, "app/a", b"3")
        for response in watches:
            events = changes(response, 3)
            assert [(each["revision"] - first, each["type"]) for each in events] == [
                (2, "put"), (3, "delete"), (4, "put"),
            ]  # fmt: skip
            assert [each.get("previous", {}).get("value") for each in events] == ["1", "2", None]
            assert [each.get("version") for each in events] == [2, None, 1]
        late = watch(server, f"key=app/a&since={first}")
        assert changes(late, 3)[2]["value"] == "3"


def test_server_sent_events_resume_from_last_event_id(server: Server) -> None:
    with server.client() as client:
        first = put(client, "a")
        second = put(client, "a")
        headers = {"Accept": "text/event-stream", "Last-Event-ID": str(first)}
        response = watch(server, "since=1", **headers)
        assert response.headers["Content-Type"] == "text/event-stream"
        assert [response.readline() for _ in range(4)] == [
            b"event: progress\n", b"id: %d\n" % first, b'data: {"revision":%d}\n' % first, b"\n",
        ]  # fmt: skip
        assert response.readline() == b"id: %d\n" % second
        assert json.loads(response.readline().removeprefix(b"data: "))["revision"] == second


def test_a_watch_from_a_future_revision_skips_earlier_changes(server: Server) -> None:
    with server.client() as client:
        first = put(client, "a")
        response = watch(server, f"since={first + 2}")
        for _ in range(3):
            put(client, "a")
        assert changes(response, 1)[0]["revision"] == first + 3


@contextmanager
def local_watch(
    store: NodeStore, since: int, watch_format: ChangeFormat, handler: WatchHandler | None = None
) -> Iterator[BufferedReader]:
    """Watch the key ``a`` in this process, and yield a reader for the stream."""
    ours, theirs = green.socketpair()
    limits = Limits()
    handler = handler or WatchHandler(store, limits, WatchLimit(9))
    watcher = HttpWatcher(handler, store, WatchScope(KEY_PREFIX + b"a"), watch_format, since)

    def serve() -> None:
        with ours, suppress(OSError):  # as the server does
            watcher.serve(Connection(ours, None, Connections(limits)))

    serving = gevent.spawn(serve)
    try:
        with theirs.makefile("rb") as stream:
            yield stream
    finally:
        theirs.close()
        serving.get(timeout=60)
        watcher.close()


def write(store: NodeStore, key: bytes, value: bytes = b"v") -> int:
    """Write a key without yielding, and return the revision."""
    return store.commit(encode_put(key, value))


def test_a_watch_from_a_future_revision_gets_keepalives_but_no_progress(
    store: NodeStore,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watching, "PROGRESS_SECONDS", 0.01)
    since = write(store, b"a") + 1
    with local_watch(store, since, ChangeFormat(chunked=False)) as stream:
        assert stream.read(3) == b"   "
        write(store, b"a")
        write(store, b"a")
        assert json.loads(stream.readline())["revision"] == since + 1
    since += 2
    with local_watch(store, since, ChangeFormat(as_events=True, chunked=False)) as stream:
        keepalive = [b":\n", b"id: %d\n" % since]  # not an event, since no empty line follows
        assert [stream.readline() for _ in range(6)] == keepalive * 3
        write(store, b"a")
        while (line := stream.readline()) in keepalive:
            pass
        assert line == b"event: progress\n"


def test_a_long_replay_without_matching_changes_sends_progress(
    store: NodeStore,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watching, "PROGRESS_SECONDS", 0.0)
    last = write(store, b"b")
    with local_watch(store, 1, ChangeFormat(chunked=False)) as stream:
        assert json.loads(stream.readline()) == {"revision": last}


def test_a_slow_watcher_gets_all_changes_and_does_not_block_writes(server: Server) -> None:
    """The changes exceed all socket buffers."""
    with server.client() as client:
        response = watch(server)
        first = put(client, "a")
        value = b"x" * (512 << 10)
        revisions = [first, *(put(client, "large", value) for _ in range(40))]
        assert [each["revision"] for each in changes(response, 41)] == revisions
        put(client, "a")
        assert changes(response, 1)[0]["key"] == "a"


def test_batches_evicted_from_the_cache_are_rebuilt_identically(
    store: NodeStore,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The cache holds the batch of only one of the slow watchers."""
    monkeypatch.setattr(unsynced, "MAX_CACHE_BYTES", 1)
    since = write(store, b"a")
    handler = WatchHandler(store, Limits(), WatchLimit(9))
    with ExitStack() as watches:
        formats = [ChangeFormat(previous, chunked=False) for previous in (False, True)]
        readers = [
            watches.enter_context(local_watch(store, each, watch_format, handler))
            for watch_format in formats
            for each in (since, 1)
        ]
        assert [json.loads(each.readline())["revision"] for each in readers[1::2]] == [since] * 2
        values = [letter * 500_000 for letter in "bcdef"]
        for value in values:
            write(store, b"a", value.encode())
        stream = [bytearray() for _ in readers]
        for value in values:
            pending = list(zip(readers, stream, strict=True))
            while pending:  # each reads a little in turn
                for reader, lines in pending:
                    lines.extend(reader.readline(100_000))
                pending = [each for each in pending if not each[1].endswith(b"\n")]
            assert [json.loads(lines)["value"] for lines in stream] == [value] * len(readers)
            stream = [bytearray() for _ in readers]


def test_compaction_in_the_middle_of_a_line_aborts_the_stream(
    store: NodeStore,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The client learns of the compaction when it reconnects."""
    monkeypatch.setattr(unsynced, "MAX_CACHE_BYTES", 1)
    write(store, b"a", b"x" * 2_000_000)
    slow, other = ChangeFormat(chunked=False), ChangeFormat(previous=True, chunked=False)
    handler = WatchHandler(store, Limits(), WatchLimit(9))
    with (
        local_watch(store, 1, slow, handler) as stream,
        local_watch(store, 1, other, handler) as more,
    ):
        assert stream.read(1) == more.read(1) == b"{"  # the second has evicted the first's batch
        monkeypatch.setattr(store.watches, "changes_after", Mock(side_effect=Compacted(9)))
        assert b"\n" not in stream.read()


def test_compacted_revisions_cannot_be_watched(server: Server) -> None:
    """Both a new and a slow watcher get an error, with the oldest revision."""
    with server.client() as client:
        slow, last = watch(server), 0
        for _ in range(40):
            last = put(client, "large", b"x" * (512 << 10))
        body = json.dumps({"revision": last}).encode()
        response = client.exchange(
            b"POST /compact HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
        )
        assert response.status == 200
        assert watch(server, f"since={last - 2}").status == 410
        oldest = json.loads(watch(server, f"since={last - 1}").readline())
        assert (oldest["revision"], oldest["key"]) == (last, "large")
        lines = [json.loads(line) for line in slow]
        assert lines[-1]["error"] == "compacted"
        assert lines[-1]["oldest_revision"] == last


def test_a_stopping_node_ends_watches_with_a_retryable_error() -> None:
    with serving() as server:
        response = watch(server)
        with server.client() as client:
            put(client, "a")
        assert changes(response, 1)
        assert server.stop() == 0
        last = json.loads(response.readline())
        assert (last["error"], last["retryable"]) == ("stopping", True)
        assert not response.readline()


def test_a_browser_gets_200_with_a_retry_delay_if_there_is_no_leader(store: NodeStore) -> None:
    """It would not reconnect after any other status."""
    store.watches.cancel_all(NoLeader("no leader is known here"))
    client = TestClient(create_app(as_plain_node(store)))
    response = client.simulate_get("/watch", headers={"Accept": "text/event-stream"})
    assert response.status_code == 200
    assert response.text.startswith("retry: 1000\nevent: end\ndata: {")
    names = ("content-type", "cache-control", "x-revision")
    assert [response.headers[each] for each in names] == ["text/event-stream", "no-store", "1"]


def test_watches_are_limited_and_a_disconnect_frees_a_slot() -> None:
    """Other requests are still served at the limit."""
    with serving(max_connections=8) as server, server.client() as client:
        put(client, "a")
        watches = [watch(server) for _ in range(6)]
        rejected = watch(server)
        assert (rejected.status, json.loads(rejected.read())["code"]) == (503, "overloaded")
        assert client.exchange(fast_request("GET", "a?wait=9")).status == 503
        put(client, "a")
        for _ in (*watches, rejected):
            hang_up()

        def is_accepted() -> bool:
            status = watch(server).status
            hang_up()
            return status == 200

        eventually("a watch is accepted", is_accepted)


@pytest.mark.parametrize(
    "query", ["since=-1", "since=x", "key=a&prefix=b", "key=", "previous=1", "what=a"]
)
def test_invalid_parameters_are_rejected(server: Server, query: str) -> None:
    response = watch(server, query)
    assert (response.status, json.loads(response.read())["code"]) == (400, "bad_request")


def test_an_http_1_0_watch_is_not_chunked(server: Server) -> None:
    with server.client() as client, server.client() as old:
        put(client, "a")
        old.send(b"GET /watch HTTP/1.0\r\n\r\n")
        head = b""
        while b"\r\n\r\n" not in head:
            head += old.sock.recv(1)
        assert b"chunked" not in head
        put(client, "a")
        assert old.sock.recv(1) == b"{"
