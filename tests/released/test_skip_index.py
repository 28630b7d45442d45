"""Releases up to 0.6.0 carry the skip index without maintaining it, which must hide no change."""

from contextlib import closing

import pytest

from anchor.client import Client
from anchor.fsm.mvcc.skip_index import MIN_SPAN_REVISIONS, SPAN_PREFIX
from anchor.storage import DataDirectory
from tests.support.released.running import require_sources, restart, run_subcommand, single_node
from tests.support.released.versions import VERSION_0_6, VERSION_0_7
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.mark.parametrize("released", [VERSION_0_6], ids=str)
def test_an_index_that_a_downgrade_has_left_outdated_hides_no_change(tmp_path, released, sources):
    """0.7.0 begins the index, 0.6.0 leaves its open span outdated, and this version continues."""
    written = []

    def change_setting_and_take_locks():
        eventually(
            "it is ready", lambda: node.status() and node.request("GET", "/readyz")[0] == 200
        )
        with Client(node.url) as client:
            client.put("app/setting", str(len(written)))
            written.append(client.revision_at("now"))
            for number in range(2 * MIN_SPAN_REVISIONS):
                client.put(f"app/lock{number}", "", ttl=600)
                client.delete(f"app/lock{number}")
            changes = client.log(expiring=False)  # of all keys, so that it relies on the index
            assert [each.revision for each in changes if each.key.startswith(b"app/")] == written

    with single_node(tmp_path / "node", sources, released.protocol) as node:
        change_setting_and_take_locks()
        for version in (require_sources(VERSION_0_7), sources):
            restart(node, version)
            change_setting_and_take_locks()
        node.stop()
        with closing(DataDirectory.open(node.directory, node.node_id)) as directory:
            assert list(directory.state.iterate(SPAN_PREFIX))
        node.sources = None
        node.start()
        change_setting_and_take_locks()
        listed = run_subcommand(None, "ls", "--at", written[0], "--endpoints", node.url)
        assert listed.stdout == b"app/setting\n"
