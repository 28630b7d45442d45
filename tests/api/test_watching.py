"""``GET /watch`` on real connections."""

from __future__ import annotations

import json
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPResponse
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock

import gevent
import pytest
from falcon.testing import TestClient
from gevent import socket as green

from anchor.api.app import create_app
from anchor.api.kv import watch as watching
from anchor.api.kv.watch import HttpWatcher, WatchResource
from anchor.api.kv.watch_format import ChangeFormat
from anchor.api.limits import Limits
from anchor.api.net.connections import Connection, Connections
from anchor.api.net.watch_limit import WatchLimit
from anchor.fsm import KEY_PREFIX, encode_put
from anchor.node.watch import unsynced
from anchor.node.watch.fan_out import WatchScope
from anchor.replica.errors import Compacted, NoLeader
from tests.api.fakes import FakeStore
from tests.api.serving import eventually, serving
from tests.api.test_two_paths import plain

if TYPE_CHECKING:
    from collections.abc import Iterator
    from io import BufferedReader

    from tests.api.serving import Client, Server


_open: list[tuple[HTTPConnection, HTTPResponse]] = []


@pytest.fixture(autouse=True)
def _close_all() -> Iterator[None]:
    """Close all connections after each test."""
    yield
    while _open:
        hang_up()


def hang_up() -> None:
    """Close the connection that was opened last."""
    connection, answer = _open.pop()
    answer.close()
    connection.close()


def watch(server: Server, query: str = "", **headers: str) -> HTTPResponse:
    """Start a watch and return once its response head has arrived."""
    connection = HTTPConnection("127.0.0.1", server.port, timeout=60)
    connection.request("GET", f"/watch?{query}", headers=headers)
    _open.append((connection, connection.getresponse()))
    return _open[-1][1]


def changes(answer: HTTPResponse, count: int) -> list[dict[str, Any]]:
    """Read this many change events."""
    found: list[dict[str, Any]] = []
    while len(found) < count:
        line = json.loads(answer.readline())
        if "type" in line:
            found.append(line)
    return found


def put(client: Client, key: str, value: bytes = b"v") -> int:
    """Write a key and return the revision."""
    return int(client.ask(plain("PUT", key, value)).headers["x-revision"])


def test_changes_are_told_as_they_happen_and_from_an_earlier_one_on(server: Server) -> None:
    with server.client() as client:
        first = put(client, "app/a", b"1")
        following = [
            watch(server, "prefix=app/&previous=true"),
            watch(server, f"prefix=app/&previous=true&since={first}"),
        ]
        assert {answer.headers["X-Revision"] for answer in following} == {str(first)}
        assert following[0].headers["Content-Type"] == "application/x-ndjson"
        put(client, "other")
        put(client, "app/a", b"2")
        client.ask(plain("DELETE", "app/a"))
        put(client, "app/a", b"3")
        for answer in following:
            found = changes(answer, 3)
            assert [(each["revision"] - first, each["type"]) for each in found] == [
                (2, "put"), (3, "delete"), (4, "put"),
            ]  # fmt: skip
            assert [each.get("previous", {}).get("value") for each in found] == ["1", "2", None]
            assert [each.get("version") for each in found] == [2, None, 1]
        late = watch(server, f"key=app/a&since={first}")
        assert changes(late, 3)[2]["value"] == "3"


def test_changes_are_told_to_browsers(server: Server) -> None:
    with server.client() as client:
        first = put(client, "a")
        second = put(client, "a")
        headers = {"Accept": "text/event-stream", "Last-Event-ID": str(first)}
        answer = watch(server, "since=1", **headers)
        assert answer.headers["Content-Type"] == "text/event-stream"
        assert [answer.readline() for _ in range(4)] == [
            b"event: progress\n", b"id: %d\n" % first, b'data: {"revision":%d}\n' % first, b"\n",
        ]  # fmt: skip
        assert answer.readline() == b"id: %d\n" % second
        assert json.loads(answer.readline().removeprefix(b"data: "))["revision"] == second


def test_a_revision_that_is_not_there_yet_is_waited_for(server: Server) -> None:
    with server.client() as client:
        first = put(client, "a")
        answer = watch(server, f"since={first + 2}")
        for _ in range(3):
            put(client, "a")
        assert changes(answer, 1)[0]["revision"] == first + 3


@contextmanager
def followed(
    store: FakeStore, since: int, form: ChangeFormat, owner: WatchResource | None = None
) -> Iterator[BufferedReader]:
    """Watch the key ``a`` in this process, and yield a reader for the stream."""
    ours, theirs = green.socketpair()
    limits = Limits()
    owner = owner or WatchResource(store, limits, WatchLimit(9))
    watcher = HttpWatcher(owner, store, WatchScope(KEY_PREFIX + b"a"), form, since)

    def serve() -> None:
        with ours, suppress(OSError):  # as the server does
            watcher.serve(Connection(ours, None, Connections(limits)))

    serving = gevent.spawn(serve)
    try:
        with theirs.makefile("rb") as told:
            yield told
    finally:
        theirs.close()
        serving.get(timeout=60)
        watcher.close()


def write(store: FakeStore, key: bytes, value: bytes = b"v") -> int:
    """Write a key and return the revision."""
    store.write(encode_put(key, value), key, 1)
    return store.revision


def test_who_waits_for_a_revision_hears_that_the_node_is_there(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watching, "PROGRESS_SECONDS", 0.01)
    store = FakeStore()
    since = write(store, b"a") + 1
    with followed(store, since, ChangeFormat(chunked=False)) as told:
        assert told.read(3) == b"   "
        write(store, b"a")
        write(store, b"a")
        assert json.loads(told.readline())["revision"] == since + 1
    since += 2
    with followed(store, since, ChangeFormat(as_events=True, chunked=False)) as told:
        sign = [b":\n", b"id: %d\n" % since]  # not an event, since no empty line follows
        assert [told.readline() for _ in range(6)] == sign * 3
        write(store, b"a")
        while (line := told.readline()) in sign:
            pass
        assert line == b"event: progress\n"


def test_who_is_told_nothing_of_a_long_past_hears_how_far_that_goes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watching, "PROGRESS_SECONDS", 0.0)
    store = FakeStore()
    last = write(store, b"b")
    with followed(store, 1, ChangeFormat(chunked=False)) as told:
        assert json.loads(told.readline()) == {"revision": last}


def test_who_reads_slowly_gets_all_and_holds_nobody_up(server: Server) -> None:
    """The changes exceed all socket buffers."""
    with server.client() as client:
        answer = watch(server)
        first = put(client, "a")
        value = b"x" * (512 << 10)
        revisions = [first, *(put(client, "large", value) for _ in range(40))]
        assert [each["revision"] for each in changes(answer, 41)] == revisions
        put(client, "a")
        assert changes(answer, 1)[0]["key"] == "a"


def test_what_many_slow_readers_lack_is_made_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """The cache holds the batch of only one of the slow watchers."""
    monkeypatch.setattr(unsynced, "MAX_CACHE_BYTES", 1)
    store = FakeStore()
    since = write(store, b"a")
    owner = WatchResource(store, Limits(), WatchLimit(9))
    with ExitStack() as following:
        forms = [ChangeFormat(previous, chunked=False) for previous in (False, True)]
        readers = [
            following.enter_context(followed(store, each, form, owner))
            for form in forms
            for each in (since, 1)
        ]
        assert [json.loads(each.readline())["revision"] for each in readers[1::2]] == [since] * 2
        values = [letter * 500_000 for letter in "bcdef"]
        for value in values:
            write(store, b"a", value.encode())
        told = [bytearray() for _ in readers]
        for value in values:
            behind = list(zip(readers, told, strict=True))
            while behind:  # each reads a little in turn
                for reader, lines in behind:
                    lines.extend(reader.readline(100_000))
                behind = [each for each in behind if not each[1].endswith(b"\n")]
            assert [json.loads(lines)["value"] for lines in told] == [value] * len(readers)
            told = [bytearray() for _ in readers]


def test_who_is_cut_off_from_the_past_in_a_line_is_told_no_more(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The client learns of the compaction when it reconnects."""
    monkeypatch.setattr(unsynced, "MAX_CACHE_BYTES", 1)
    store = FakeStore()
    write(store, b"a", b"x" * 2_000_000)
    slow, other = ChangeFormat(chunked=False), ChangeFormat(previous=True, chunked=False)
    owner = WatchResource(store, Limits(), WatchLimit(9))
    with followed(store, 1, slow, owner) as told, followed(store, 1, other, owner) as more:
        assert told.read(1) == more.read(1) == b"{"  # the second has evicted the first's batch
        monkeypatch.setattr(store.watches, "changes_after", Mock(side_effect=Compacted(9)))
        assert b"\n" not in told.read()


def test_what_is_forgotten_cannot_be_followed(server: Server) -> None:
    """Both a new and a slow watcher get an error, with the oldest revision."""
    with server.client() as client:
        slow, last = watch(server), 0
        for _ in range(40):
            last = put(client, "large", b"x" * (512 << 10))
        body = json.dumps({"revision": last}).encode()
        answer = client.ask(
            b"POST /compact HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
        )
        assert answer.status == 200
        assert watch(server, f"since={last - 2}").status == 410
        oldest = json.loads(watch(server, f"since={last - 1}").readline())
        assert (oldest["revision"], oldest["key"]) == (last, "large")
        lines = [json.loads(line) for line in slow]
        assert lines[-1]["error"] == "compacted"
        assert lines[-1]["oldest_revision"] == last


def test_a_stopping_node_says_so() -> None:
    with serving() as server:
        answer = watch(server)
        with server.client() as client:
            put(client, "a")
        assert changes(answer, 1)
        assert server.stop() == 0
        last = json.loads(answer.readline())
        assert (last["error"], last["retryable"]) == ("stopping", True)
        assert not answer.readline()


def test_a_browser_is_told_to_come_back_where_nobody_leads() -> None:
    """It would not reconnect after any other status."""
    store = FakeStore()
    store.watches.cancel_all(NoLeader("no leader is known here"))
    client = TestClient(create_app(store))
    answer = client.simulate_get("/watch", headers={"Accept": "text/event-stream"})
    assert answer.status_code == 200
    assert answer.text.startswith("retry: 1000\nevent: end\ndata: {")
    names = ("content-type", "cache-control", "x-revision")
    assert [answer.headers[each] for each in names] == ["text/event-stream", "no-store", "1"]


def test_only_so_many_may_follow_and_who_hangs_up_makes_room() -> None:
    """Other requests are still served at the limit."""
    with serving(max_connections=8) as server, server.client() as client:
        put(client, "a")
        following = [watch(server) for _ in range(6)]
        refused = watch(server)
        assert (refused.status, json.loads(refused.read())["code"]) == (503, "overloaded")
        assert client.ask(plain("GET", "a?wait=9")).status == 503
        put(client, "a")
        for _ in (*following, refused):
            hang_up()

        def is_told() -> bool:
            status = watch(server).status
            hang_up()
            return status == 200

        assert eventually(is_told)


@pytest.mark.parametrize(
    "query", ["since=-1", "since=x", "key=a&prefix=b", "key=", "previous=1", "what=a"]
)
def test_what_makes_no_sense_is_refused(server: Server, query: str) -> None:
    answer = watch(server, query)
    assert (answer.status, json.loads(answer.read())["code"]) == (400, "bad_request")


def test_old_clients_follow_until_the_connection_ends(server: Server) -> None:
    with server.client() as client, server.client() as old:
        put(client, "a")
        old.send(b"GET /watch HTTP/1.0\r\n\r\n")
        head = b""
        while b"\r\n\r\n" not in head:
            head += old.sock.recv(1)
        assert b"chunked" not in head
        put(client, "a")
        assert old.sock.recv(1) == b"{"
