"""A member that a recovery with several survivors has omitted."""

import json
import shutil

import pytest

from tests.support.cli.processes import run
from tests.support.cluster.diverging import export_copy, recover, write
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

REJECTION = "the cluster was recovered without node3"


def test_rejoin_keeps_the_writes_that_only_an_omitted_member_has(tmp_path):
    with running_cluster(tmp_path, 3, "--rejoin") as cluster:
        one, two, omitted = cluster.nodes
        cluster.wait_until_caught_up()
        cluster.kill_all()
        # The second node plays a member that is lost, and with this copy a survivor that lags.
        old_copy = shutil.copytree(two.directory, tmp_path / "old")
        two.start()
        omitted.start()
        for number in range(10):
            write(omitted, f"later{number}")
        cluster.kill_all()
        shutil.rmtree(two.directory)
        old_copy.rename(two.directory)

        assert recover(one, two).returncode == 0
        one.start()
        two.start()
        write(one, "recovered")
        omitted.start()
        eventually("it says why", lambda: REJECTION in omitted.log_path.read_text())
        added = run("member", "add", omitted.node_id, omitted.address, f"--endpoints={one.url}")
        assert REJECTION in added.stderr.decode()
        members = [{"id": each.node_id, "addr": each.address} for each in cluster.nodes]
        status, *rest = one.request("POST", "/members", json.dumps({"members": members}).encode())
        assert (status, REJECTION in str(rest)) == (409, True)
        omitted.kill_and_wait()
        assert export_copy(omitted).count(b"later") == 10

        omitted.directory.rename(tmp_path / "aside")
        omitted.start()
        cluster.wait_until_healthy()
