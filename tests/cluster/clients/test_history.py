"""``log``, ``diff`` and ``at`` in both clients, against real nodes."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from anchor.client import Client, Compacted, Key
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.programs import endpoints, restarted
from tests.support.waiting import READY_SECONDS

pytestmark = pytest.mark.system

__all__ = ["client_kind", "pytest_generate_tests"]


@pytest.fixture
def client(cluster):
    with Client(endpoints(cluster)) as connected:
        connected.delete_prefix("h/")
        yield connected


def test_log_has_times_authors_messages_and_values(client):
    start, began = client.revision_at("now"), datetime.now(UTC)
    first = client.put("h/a", "1", message="Begin").revision
    client.txn(then=[Key(b"h/a\xff").put(b"\xfe", ttl=600), Key("h/a").put("2")])
    client.delete("h/a")
    log = client.log("h/", since=start)
    changes = list(log)
    assert (log.from_revision, log.to_revision, log.restricted) == (start, first + 2, False)
    assert [(each.revision - first, each.type, each.key, each.message) for each in changes] == [
        (0, "put", b"h/a", "Begin"), (1, "put", b"h/a", ""), (1, "put", b"h/a\xff", ""),
        (2, "delete", b"h/a", ""),
    ]  # fmt: skip
    assert {(each.author, each.entry) for each in changes} == {("127.0.0.1", None)}
    assert began <= changes[0].time <= datetime.now(UTC)
    exact = client.log(key="h/a", since=first, values=True)
    assert [(each.previous.value, each.value) for each in exact] == [(b"1", b"2"), (b"2", None)]
    assert list(client.log("h/", since=start, until=first)) == changes[:1]
    with_values = list(client.log("h/", since=start, values=True))
    for limit in range(1, 6):  # 2 starts within a revision
        assert list(client.log("h/", since=start, limit=limit)) == changes[-limit:]
        assert list(client.log("h/", since=start, limit=limit, values=True)) == with_values[-limit:]
    removed, added = client.diff("h/", from_=first)
    assert (removed.type, removed.old.value, removed.old.expires) == ("removed", b"1", False)
    assert (added.type, added.new.value, added.new.expires) == ("added", b"\xfe", True)
    assert [each.type for each in client.diff(key="h/a", from_=first, to=first + 1)] == ["changed"]


def test_reads_at_a_revision_an_age_and_a_time(client):
    written = client.put("h/a", "old")
    noted = datetime.now(UTC)
    client.txn(then=[Key("h/a").put("new"), Key("h/b").put("new")])
    naive = noted.astimezone().replace(tzinfo=None)
    for point in (written, written.revision, noted, naive, noted.isoformat(" ")):
        assert client.revision_at(point) == written.revision
        assert client.get("h/a", at=point) == client.entry("h/a", at=point).value == b"old"
        assert [each.key for each in client.keys("h/", at=point).entries] == [b"h/a"]
        assert [each.value for each in client.items("h/", at=point)] == [b"old"]
    assert client.get("h/a", at=timedelta()) == b"new"
    with pytest.raises(Compacted):
        client.get("h/a", at=timedelta(days=1))


def test_pages_continue_on_another_node_at_the_same_revisions(cluster):
    keys = [b"paged/%04d" % number for number in range(2100)]
    leader = cluster.leader()
    others = [node for node in cluster.nodes if node is not leader]
    addresses = [f"127.0.0.1:{node.http_port}" for node in (leader, *others)]
    with Client(addresses, timeout=READY_SECONDS) as client:  # a page has to outlast an election
        start = client.put("paged", "")
        value = str(start)
        client.load("".join(json.dumps({"key": k.decode(), "value": value}) + "\n" for k in keys))
        log, diff = client.log("paged/", since=start), client.diff("paged/", from_=start)
        newest = client.log("paged/", limit=1500)
        client.put("paged/later", value)
        with restarted(leader):
            assert [each.key for each in log] == [each.key for each in diff] == keys
            assert [each.key for each in newest] == keys[-1500:]
    cluster.wait_until_healthy()
