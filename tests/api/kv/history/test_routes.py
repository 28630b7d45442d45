"""``GET /history``, ``/diff``, ``/revision`` and ``at=``."""

import time
from datetime import UTC, datetime

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.api.kv.history import ASCENDING, DESCENDING, DIFFERENCES, encode_cursor
from anchor.fsm import (
    BumpRevision,
    Compact,
    DeleteRange,
    Lifetime,
    Transaction,
    Write,
    encode_command,
    wall_suffix,
)
from anchor.fsm.attribution import encode_author, encode_authors
from anchor.node.reads.history import Cursor
from tests.support.api.users import as_plain_node
from tests.support.fsm.histories import START_SECONDS


def problem(response):
    return response.status_code, response.json.get("code")


class Served:
    """An application on a history in which each change comes one minute after the last."""

    def __init__(self, store):
        self.store, self.has_times = store, True
        self._seconds = START_SECONDS
        store.node.replica.wall_clock.suffix = self._wall_suffix
        self._client = TestClient(create_app(as_plain_node(store)))

    def _wall_suffix(self):
        return wall_suffix(self._seconds) if self.has_times else b""

    def apply(self, command):
        authors = encode_authors([encode_author("ann")]) if self.has_times else b""
        revision = self.store.commit(encode_command(command), authors=authors)
        self.store.clock_ms += 60_000
        self._seconds += 60
        return revision

    def get(self, target, **headers):
        return self._client.simulate_get(target, headers=headers, extras={"RAW_URI": target})

    def revisions(self, query):
        response = self.get(f"/history?{query}")
        assert response.status_code == 200, response.text
        return [each["revision"] for each in response.json["changes"]]


@pytest.fixture
def served(store):
    """Revisions 2 to 5 are from 09:30 to 09:33."""
    served = Served(store)
    served.apply(Write(b"app/flag", b"off"))
    served.apply(Write(b"app/\xff", b"\xfe", lifetime=Lifetime(3_600_000)))
    served.apply(Write(b"app/flag", b"on"))
    served.apply(Transaction(success=(DeleteRange(b"app/", b"app0"),)))
    return served


def test_a_change_has_its_time_author_and_optionally_both_values(served):
    change = {
        "revision": 4,
        "time": "2026-03-01T09:32:00.000Z",
        "author": "ann",
        "message": None,
        "type": "put",
        "key": "app/flag",
    }
    page = {"since": 3, "until": 4, "restricted": False, "next": None, "changes": [change]}
    assert served.get("/history?since=3&until=4").json == page
    (full,) = served.get("/history?since=3&until=4&values=true").json["changes"]
    assert full.items() >= {**change, "value": "on", "version": 2}.items()
    assert full["previous"].items() >= {"value": "off", "mod_revision": 2}.items()
    _, binary = served.get("/history?since=4&values=true").json["changes"]
    assert (binary["type"], binary["key"], binary["key_encoding"]) == (
        "delete",
        "YXBwL/8=",
        "base64",
    )
    assert binary["previous"]["ends"] == {"ttl_seconds": 3600}
    assert "value" not in binary


@pytest.mark.costly
@pytest.mark.parametrize(
    ("query", "revisions"),
    [
        ("", [2, 3, 4, 5, 5]),
        ("key=app/flag", [2, 4, 5]),
        ("key=app/", []),
        ("prefix=app/%FF&order=desc", [5, 3]),
        ("since=2026-03-01T09:31Z&until=2026-03-01+10:32:59%2B01:00", [4]),
        ("since=2020-01-01T00:00Z&until=2999-01-01T00:00Z", [2, 3, 4, 5, 5]),
        ("since=now", []),
    ],
)
def test_keys_and_points_select_changes(served, query, revisions):
    assert served.revisions(query) == revisions


def test_a_diff_has_both_sides(served):
    changed, added = served.get("/diff?prefix=app/&from=2&to=4").json["differences"]
    assert (changed["type"], changed["old"]["value"], changed["new"]["value"]) == (
        "changed",
        "off",
        "on",
    )
    assert (added["type"], added["old"], added["new"]["ends"]) == (
        "added",
        None,
        {"ttl_seconds": 3600},
    )
    (removed,) = served.get("/diff?from=2").json["differences"]
    assert (removed["type"], removed["key"], removed["new"]) == ("removed", "app/flag", None)
    page = served.get("/diff?from=2020-01-01T00:00Z").json
    assert (page["from"], page["to"], page["differences"]) == (1, 5, [])


@pytest.mark.parametrize(
    ("target", "name"),
    [
        ("/history?since=1", "changes"),
        ("/history?order=desc", "changes"),
        ("/diff?from=4", "differences"),
    ],
)
def test_pages_keep_the_revisions_of_the_first(served, target, name):
    expected, items, after = served.get(target).json[name], [], ""
    while after is not None:
        page = served.get(f"{target}&limit=1&after={after}").json
        items += page[name]
        after = page["next"]
        served.apply(Write(b"app/\xff", b"later"))
    assert items == expected


def test_a_compaction_fails_only_the_pages_that_would_miss_changes(served):
    targets = [
        "/history?limit=3",
        "/history?limit=2&order=desc",
        "/history?limit=1",
        "/history?limit=2&order=desc&since=1",
        "/diff?limit=1&from=3",
    ]
    targets = [f"{each}&after={served.get(each).json['next']}" for each in targets]
    served.apply(Compact(4))
    ahead, newest_first, *behind = map(served.get, targets)
    assert [each["revision"] for each in ahead.json["changes"]] == [5, 5]
    assert [each["revision"] for each in newest_first.json["changes"]] == [4]
    assert {problem(each) for each in behind} == {(410, "compacted")}
    assert served.revisions("") == served.revisions("since=3") == [4, 5, 5]


def test_at_works_wherever_revision_does(served):
    at = "at=2026-03-01T09:31:30Z"
    value, missing, listing = map(served.get, (f"/kv/app/flag?{at}", f"/kv/no?{at}", f"/kv?{at}"))
    export = served.get(f"/kv?{at}", Accept="application/x-ndjson")
    resolved = served.get(f"/revision?{at}")
    assert (value.text, missing.status_code, len(listing.json["entries"])) == ("off", 404, 2)
    assert '"off"' in export.text
    assert resolved.json.items() >= {"revision": 3, "time": "2026-03-01T09:31:00.000Z"}.items()
    for response in (value, missing, listing, export, resolved):
        assert response.headers["X-Revision"] == "3"
        assert response.headers["X-Read-As"] == "at=2026-03-01T09:31:30.000Z"
    assert served.get("/kv/app/flag?at=4").text == "on"
    assert served.get("/revision").json["revision"] == 5


def test_an_age_counts_back_from_the_nodes_clock(served, monkeypatch):
    now = datetime(2026, 3, 1, 9, 41, 30, tzinfo=UTC).timestamp()
    monkeypatch.setattr(time, "time_ns", lambda: int(now) * 10**9)
    response = served.get("/history?since=10m&until=9m")
    assert (response.json["since"], response.json["until"]) == (3, 4)
    assert response.headers["X-Read-As"] == (
        "since=2026-03-01T09:31:30.000Z, until=2026-03-01T09:32:30.000Z"
    )


@pytest.mark.parametrize("target", ["/history?since=", "/diff?from=", "/revision?at=", "/kv/a?at="])
def test_a_point_outside_the_history_gets_the_range(served, target):
    served.apply(Compact(4))
    for point, expected in (
        ("2", (410, "compacted")),
        ("2026-03-01T09:31Z", (410, "compacted")),
        ("6", (400, "future_revision")),
        ("2999-01-01T00:00Z", (400, "future_revision")),
    ):
        response = served.get(target + point)
        assert problem(response) == expected
        error = response.json
        assert (error["oldest_revision"], error["newest_revision"]) == (4, 5)
        assert error["oldest_time"] == "2026-03-01T09:32:00.000Z" < error["newest_time"]
        assert "revisions from 4 to 5 and the times from 2026-03-01T09:32" in error["detail"]


def test_a_restored_cluster_lists_everything_since_before_its_start(served):
    start = served.apply(BumpRevision(1000))
    served.apply(Write(b"a", b"1"))
    assert served.revisions("since=2020-01-01T00:00Z") == served.revisions("") == [start + 1]
    assert problem(served.get("/kv/a?at=2020-01-01T00:00Z")) == (410, "compacted")
    assert problem(served.get("/diff?from=2020-01-01T00:00Z")) == (410, "compacted")


def test_revisions_from_before_the_upgrade_have_no_time(store):
    served = Served(store)
    served.has_times = False
    served.apply(Write(b"a", b"1"))
    (change,) = served.get("/history").json["changes"]
    assert (change["time"], change["author"]) == (None, None)
    response = served.get("/history?since=1h")
    assert problem(response) == (503, "upgrade_in_progress")
    assert "use a revision" in response.json["detail"]
    served.has_times = True
    served.apply(Write(b"a", b"2"))
    assert served.revisions("since=2020-01-01T00:00Z") == [2, 3]
    assert problem(served.get("/diff?from=2020-01-01T00:00Z")) == (410, "compacted")


@pytest.mark.costly
@pytest.mark.parametrize(
    ("target", "detail"),
    [
        ("/history?key=a&prefix=a", "either key or prefix"),
        ("/history?key=", "the key is empty"),
        ("/history?prefix=" + "a" * 5000, "at most 4096 bytes"),
        ("/history?since=03/01/2026", "since='03/01/2026': this date is ambiguous"),
        ("/history?since=%FF", "not a point in history"),
        ("/history?since=4&until=3", "give the earlier point first"),
        ("/history?order=up", "order is not desc or asc"),
        ("/history?limit=0", "limit"),
        ("/history?after=app/flag", "after is not the next"),
        ("/history?after=" + encode_cursor(DESCENDING, Cursor(1, 5, (3, b""))), "after is not"),
        ("/history?after=" + encode_cursor(ASCENDING, Cursor(1, 5, (9, b""))), "after is not"),
        ("/history?after=" + encode_cursor(ASCENDING, Cursor(1, 2**64 - 1, (3, b""))), "not exist"),
        ("/diff?after=" + encode_cursor(DIFFERENCES, Cursor(4, 2, (0, b""))), "after is not"),
        ("/diff", "from is missing"),
        ("/kv?at=2&revision=2", "either revision or at"),
        ("/kv/a?at=2&wait=1s", "one of revision, at and wait"),
    ],
    ids=lambda text: text[:40],
)
def test_a_bad_request_is_explained(served, target, detail):
    response = served.get(target)
    assert response.status_code == 400
    assert detail in response.json["detail"]
