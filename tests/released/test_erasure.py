"""``compact --erase`` in a cluster that still has a member of a release."""

import pytest

from tests.cluster.processes import running_cluster
from tests.cluster.storage.erasing import SECRET, compact, places, write
from tests.released.versions import PROTOCOL_6


@pytest.mark.parametrize("released", [PROTOCOL_6], ids=str)
def test_a_member_that_cannot_erase_is_named(tmp_path, sources):
    with running_cluster(tmp_path, 2, sources=sources) as cluster:
        old, new = cluster.nodes
        new.stop()
        new.sources = None
        new.start()
        cluster.wait_until_healthy()
        write(new, "PUT", "key", SECRET)
        write(new, "DELETE", "key")
        done = compact(old, "--erase", "--yes")
        assert (done.returncode, "older version" in done.stderr) == (1, True)
        done = compact(new, "--erase", "--yes")
        assert done.returncode == 1
        assert "node1: it runs an older version of anchor, which cannot erase" in done.stderr
        assert (bool(places(old)), places(new)) == (True, set())
