"""The client against the released servers, which can list neither values nor changes."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import pytest

from anchor.client import Client, Refused
from anchor.tui.model.client import DashboardClient
from anchor.tui.model.history import read_latest_versions
from tests.cluster.processes import Cluster
from tests.support.waiting import eventually


@pytest.mark.system
def test_items_work_with_every_release_that_has_revisions(tmp_path, released, sources):
    (node,) = Cluster(tmp_path, 1, sources=sources).nodes
    with ExitStack() as running:
        node.start()
        running.callback(node.kill)
        eventually(
            "the release's protocol is enabled",
            lambda: (node.status() or {}).get("protocol_version") == released.protocol,
        )
        with Client(f"127.0.0.1:{node.http_port}") as client:
            client.put("app/a", "1", ttl=600 if released.protocol > 3 else None)
            index = client.put(b"app/\xff", b"\xfe")
            newer = client.log, partial(client.diff, from_=1), partial(client.get, "a", at="1s")
            for read in newer if released.protocol < 5 else ():
                with pytest.raises(Refused, match="older version without this feature; upgrade"):
                    read()
            if released.protocol == 3:
                with pytest.raises(Refused, match="too old"):
                    client.items("app/")
                with pytest.raises(Refused, match="too old"):
                    client.config("app/")
                with pytest.raises(ValueError, match="revision is unknown"):
                    client.get("app/a", revision=index)
                return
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
