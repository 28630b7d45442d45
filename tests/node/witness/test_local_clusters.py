"""A witness for ``--cluster`` and for ``anchor.testing.Cluster``, with real nodes."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from anchor.client import Client
from anchor.testing import Cluster, ServerError
from tests.support.cli.processes import COMMAND, environment
from tests.support.ports import consecutive_ports
from tests.support.waiting import READY_SECONDS

pytestmark = pytest.mark.system

SHORT_TIMEOUTS = ("--election-timeout=400ms", "--heartbeat=40ms")


def test_local_cluster_of_two_survives_a_node(tmp_path):
    port = consecutive_ports(4)
    flags = ["--cluster", "2", "--witness", "new/witness", *SHORT_TIMEOUTS]
    with subprocess.Popen(
        [*COMMAND, *flags, f"--port={port}", f"--http-port={port + 2}"],
        cwd=tmp_path,
        env=environment(),
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            assert any("witness status --endpoints" in line for line in process.stdout)
            os.kill(int((tmp_path / "data/node1/lock").read_text().split()[0]), signal.SIGKILL)
            assert "others keep running" in next(x for x in process.stdout if "anchor: node1" in x)
            with Client(f"127.0.0.1:{port + 3}", timeout=READY_SECONDS) as client:
                client.put("key", "value")
                witness = client.status()["witness"]
        finally:
            process.terminate()
    assert (witness["location"], witness["holders"]) == (str(tmp_path / "new/witness"), ["node2"])


def test_testing_cluster_of_two_survives_its_leader():
    with Cluster(2, witness=True, flags=SHORT_TIMEOUTS) as cluster:
        killed = cluster.kill_leader()
        survivor = cluster.leader()
        assert survivor is not killed
        location = Path(survivor.client().status()["witness"]["location"])
        survivor.kill()
        with pytest.raises(ServerError, match="no leader"):
            cluster.leader()
    assert not location.exists()
