"""This version lists keys and locks on the nodes of each release."""

from anchor.tui.model.client import DashboardClient
from tests.cli.processes import run
from tests.released.running import single_node


def test_keys_and_locks_are_listed_or_an_upgrade_is_advised(tmp_path, sources, released):
    with (
        single_node(tmp_path / "cluster", sources, released.protocol) as node,
        DashboardClient(node.url, timeout=60) as client,
    ):
        client.put("app/a", "1")
        assert run("ls", ANCHOR_ENDPOINTS=node.url).stdout == b"app/a\n"
        assert [each.key for each in client.browse(b"", limit=10).entries] == [b"app/"]
        assert client.browse(b"none", limit=10).entries == ()
        if released.protocol >= 6:
            client.put("services/web/1", '{"Addr": "h:80"}')
            assert b"h:80" in run("services", ANCHOR_ENDPOINTS=node.url).stdout
        if client.locks() is None:
            assert b"upgrade the nodes" in run("locks", ANCHOR_ENDPOINTS=node.url).stderr
        else:
            with client.lock("job", value="ann"):
                assert run("locks", ANCHOR_ENDPOINTS=node.url).stdout.endswith(b"  ann\n")
