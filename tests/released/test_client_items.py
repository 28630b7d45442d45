"""The client against the released servers, of which the oldest lack listings and the history."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import pytest

from anchor.client import Client, Refused
from anchor.tui.model.client import DashboardClient
from anchor.tui.model.history import read_latest_versions
from tests.cluster.processes import Cluster
from tests.released.running import only_oldest
from tests.released.versions import RELEASED
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def client(tmp_path, released, sources):
    (node,) = Cluster(tmp_path, 1, sources=sources).nodes
    with ExitStack() as running:
        node.start()
        running.callback(node.kill)
        eventually(
            "the release's protocol is enabled",
            lambda: (node.status() or {}).get("protocol_version") == released.protocol,
        )
        with Client(f"127.0.0.1:{node.http_port}") as client:
            yield client


@only_oldest
def test_a_release_without_revisions_rejects_the_reads_that_need_them(client):
    index = client.put("app/a", "1")
    for read in client.items, client.config:
        with pytest.raises(Refused, match="too old"):
            read("app/")
    with pytest.raises(ValueError, match="revision is unknown"):
        client.get("app/a", revision=index)


@pytest.mark.parametrize("released", [each for each in RELEASED if each.protocol < 5], ids=str)
def test_a_release_without_a_change_log_advises_an_upgrade(client):
    client.put("a", "1")
    for read in client.log, partial(client.diff, from_=1), partial(client.get, "a", at="1s"):
        with pytest.raises(Refused, match="older version without this feature; upgrade"):
            read()


@pytest.mark.parametrize("released", RELEASED[1:], ids=str)
def test_items_work_with_every_release_that_has_revisions(client, released):
    client.put("app/a", "1", ttl=600)
    index = client.put(b"app/\xff", b"\xfe")
    expected = [client.entry("app/a"), client.entry(b"app/\xff")]
    items = client.items("app/")
    client.delete_prefix("app/")
    assert (items.revision, list(items)) == (index.revision, expected)
    assert client.get(b"app/\xff", at=index) == b"\xfe"
    with DashboardClient(client.endpoints) as dashboard:
        page = read_latest_versions(dashboard, b"app/\xff", None, None)
    assert [each.size_bytes for each in page.versions] == [0, 1]
    assert {each.change is None for each in page.versions} == {released.protocol < 5}
    client.put("app/b", "1")
    with client.config("app/") as config:
        config.wait_for(client.put("app/c", "2"))
        assert config.wait_for(client.put("other", "")) == {"b": b"1", "c": b"2"}
