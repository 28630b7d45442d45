"""The watch checks detect each kind of wrong event, using a fake server."""

from __future__ import annotations

import json
import threading
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any, NamedTuple, cast
from urllib.parse import parse_qsl, urlsplit

import pytest

from tests.soak.checks.watch_log import RevisionEvents, Scope, WatchLog, check_events
from tests.soak.checks.watcher_group import WatcherGroup
from tests.soak.workloads.watchers import Behavior, Watcher
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.support.cluster.processes import NodeProcess

    Revisions = list[list[dict[str, Any]]]  # the events of each revision

pytestmark = pytest.mark.system

START, LAST = 5, 30
IN_DOUBT = 9  # the writer of this revision got no response
DELETING = 11
MULTI_KEY = (12, LAST)  # revisions that change several keys


class Node(NamedTuple):
    """The attributes of a node that a watcher uses."""

    host: str
    http_port: int
    node_id: str = "fake"


def keys_at(revision: int) -> list[str]:
    """Return the keys that a revision changes."""
    if revision == LAST:
        return ["k/0", "k/1last", "k/last"]
    return ["k/0", "k/1", "k/2"] if revision in MULTI_KEY else [f"k/{revision % 3}"]


def correct_events() -> Revisions:
    """Return the correct watch events."""
    now: dict[str, dict[str, Any]] = {}
    revisions = []
    for revision in range(START + 1, LAST + 1):
        documents = []
        for key in keys_at(revision):
            before = now.pop(key, None)
            document: dict[str, Any] = {"revision": revision, "type": "delete", "key": key}
            if revision != DELETING:
                now[key] = {
                    "value": f"{revision} {key}",
                    "mod_index": 2 * revision,
                    "version": before["version"] + 1 if before else 1,
                    "create_revision": before["create_revision"] if before else revision,
                    "mod_revision": revision,
                }
                document |= {"type": "put", **now[key]}
            documents.append(document | ({"previous": before} if before else {}))
        revisions.append(documents)
    return revisions


def history() -> list[Operation]:
    """Return the sequential writes that produced the events."""
    operations = []
    for revision in range(START + 1, LAST + 1):
        for key in keys_at(revision):
            value = None if revision == DELETING else f"{revision} {key}"
            kind = Kind.PUT if value else Kind.DELETE
            name, began, etag = f"c{revision}", float(revision), 2 * revision if value else None
            pending = Operation(name, kind, key, began, value=value, transaction=f"t{revision}")
            done = pending._replace(
                ended=began + 0.5, outcome=Outcome.DONE, etag=etag, revision=revision
            )
            operations.append(pending if revision == IN_DOUBT else done)
    return operations


class WatchHandler(BaseHTTPRequestHandler):
    """Responds to ``/watch`` with all matching events and ends the stream."""

    protocol_version = "HTTP/1.1"

    def __init__(self, revisions: Revisions, *connection: Any) -> None:
        self._revisions = revisions
        super().__init__(*connection)

    def do_GET(self) -> None:
        """Send the requested events."""
        query = dict(parse_qsl(urlsplit(self.path).query))
        scope = Scope(query.get("prefix") or query["key"], is_prefix="prefix" in query)
        lines = []
        for documents in self._revisions:
            wanted = [each for each in documents if scope.contains(each["key"])]
            for number, document in enumerate(wanted, 1):
                if document["revision"] > int(query["since"]):
                    more = {"more": True} if number < len(wanted) else {}
                    lines.append(json.dumps(more | document).encode() + b"\n")
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for line in lines:
            self.wfile.write(b"%x\r\n%b\r\n" % (len(line), line))
        self.wfile.write(b"0\r\n\r\n")

    def log_message(self, *_: object) -> None:
        """Print nothing."""


class Server(ThreadingHTTPServer):
    """A server that ignores disconnecting clients."""

    daemon_threads = True

    def handle_error(self, *_: object) -> None:
        """Ignore the error."""


@pytest.fixture
def revisions() -> Revisions:
    """Return the events that the server sends. A test may modify them."""
    return correct_events()


@pytest.fixture
def node(revisions: Revisions) -> Iterator[NodeProcess]:
    """Run the fake server."""
    with Server(("127.0.0.1", 0), partial(WatchHandler, revisions)) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield cast("NodeProcess", Node("127.0.0.1", server.server_port))
        server.shutdown()
        thread.join()


def failures_with(node: NodeProcess) -> list[str]:
    """Run a watcher group against the node and return all failures."""
    group = WatcherGroup([node], "k/", START)
    group.start()
    group.stop_at(LAST)
    group.join()
    failures = group.failures(history(), may_compact=False)
    violation = group.violation(history())
    return [*failures, *([] if violation is None else [str(violation)])]


def test_correct_events_are_accepted(node: NodeProcess) -> None:
    """This includes a revision whose writer got no response."""
    assert failures_with(node) == []


def test_revisions_after_an_abort_are_not_checked(node: NodeProcess) -> None:
    """Any write of unknown outcome could explain them, which gives too many orders."""
    lost = [
        Operation(f"l{number}", Kind.PUT, f"k/l{number}", LAST, value=f"lost {number}")
        for number in range(30)
    ]
    read = Operation("r", Kind.GET, "k/l", LAST + 1, LAST + 2, Outcome.DONE, "never", 99, None, 50)
    group = WatcherGroup([node], "k/", START)
    group.start()
    eventually("all events arrive", lambda: all(each.revision == LAST for each in group.logs))
    group.stop_at(0)
    group.join()
    assert group.violation([*history(), *lost, read]) is None


def at(revisions: Revisions, revision: int) -> list[dict[str, Any]]:
    """Return the events of a revision."""
    return revisions[revision - START - 1]


def lose(revisions: Revisions) -> None:
    """Drop a revision."""
    at(revisions, 10).clear()


def lose_unacknowledged(revisions: Revisions) -> None:
    """Drop the revision whose writer got no response."""
    at(revisions, IN_DOUBT).clear()


def repeat(revisions: Revisions) -> None:
    """Send a revision twice."""
    revisions.insert(5, revisions[4])


def swap(revisions: Revisions) -> None:
    """Send two revisions in the wrong order."""
    revisions[4], revisions[5] = revisions[5], revisions[4]


def truncate_revision(revisions: Revisions) -> None:
    """Announce more events of a revision but do not send them."""
    at(revisions, 10)[0]["more"] = True


def truncate_transaction(revisions: Revisions) -> None:
    """Drop one event of a transaction."""
    at(revisions, 12).pop()


def invent(revisions: Revisions) -> None:
    """Add an event that no client caused."""
    invented = at(revisions, 10)[0] | {"key": "k/new", "version": 1, "create_revision": 10}
    del invented["previous"]
    at(revisions, 10).append({**invented, "value": "new"})


def invent_previous_value(revisions: Revisions) -> None:
    """Change an event's previous value."""
    at(revisions, 13)[0]["previous"]["value"] = "new"


def skip_version_reset(revisions: Revisions) -> None:
    """Continue a key's version count after its deletion."""
    at(revisions, 12)[2]["version"] += 1


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (lose, "received nothing for k/1 at revision 10"),
        (lose_unacknowledged, "nothing explains revision 9"),
        (repeat, "received an old event after revision 10"),
        (swap, "received an old event after revision 11"),
        (truncate_revision, "received an incomplete revision 10"),
        (truncate_transaction, "received nothing for k/2 at revision 12"),
        (invent, "nothing explains revision 10"),
        (invent_previous_value, "nothing explains revision 12"),
        (skip_version_reset, "received a version other than"),
    ],
)
def test_wrong_event_is_detected(
    node: NodeProcess, revisions: Revisions, fault: Callable[[Revisions], None], message: str
) -> None:
    fault(revisions)
    assert any(message in each for each in failures_with(node)), failures_with(node)


class ReconnectingWatcher(Watcher):
    """A watcher that disconnects after each new revision."""

    def _on_line(self, document: dict[str, Any]) -> None:
        known = self.log.revision
        super()._on_line(document)
        if self.log.revision > known:
            self._switch_at = 0.0


def test_watcher_that_disconnects_mid_line_misses_nothing(node: NodeProcess) -> None:
    """It resumes from the last complete revision."""
    log = WatchLog("cut", Scope("k/"), START, previous=True)
    watcher = ReconnectingWatcher([node], log, Behavior(60.0, chunk_bytes=400))
    watcher.start()
    eventually("all events arrive", lambda: log.revision == LAST)
    watcher.stop_at(LAST)
    watcher.join()
    assert watcher.connections > 5
    assert (watcher.failures, log.failures) == ([], [])
    assert sorted(log.revisions) == list(range(START + 1, LAST + 1))


@pytest.mark.parametrize("value", ["v", "another"])
def test_put_with_an_unknown_etag_is_compared_by_value(value: str) -> None:
    """An etcd client sees only revisions, and after data loss the ETag may be unknown."""
    log = WatchLog("watcher", Scope("k"), START)
    log.revisions[START + 1] = RevisionEvents(1.0, {"k": (value, 12)}, {})
    log.revision = START + 1
    put = Operation("c", Kind.PUT, "k", 0.0, 1.0, Outcome.DONE, "v", revision=START + 1)
    assert bool(check_events([put], [log])) is (value != "v")
