"""The witness and the archive on Linux's NFS server, when a host loses power."""

import json
import os
import shutil
import subprocess

import pytest

from tests.node.witness import nfs_hosts
from tests.support import waiting
from tests.support.packaging.built_file import PYTHON, pyz
from tests.support.programs import guest

__all__ = ["pyz"]

pytestmark = [pytest.mark.extended, pytest.mark.long, pytest.mark.timeout(2400)]


@pytest.fixture(scope="module")
def server(tmp_path_factory, pyz):
    files = tmp_path_factory.mktemp("files")
    for module in nfs_hosts, waiting:
        package = files / module.__package__.replace(".", "/")
        package.mkdir(parents=True)
        shutil.copy(module.__file__, package)
    unpack = [PYTHON, shutil.copy(pyz, files / "anchor.pyz"), "--version"]  # slow in the guest
    subprocess.run(unpack, env=os.environ | {"SHIV_ROOT": f"{files}/unpacked"}, check=True)
    with guest.booted(tmp_path_factory.mktemp("guest"), files) as machine:
        machine.run(nfs_hosts.START_SERVER)
        yield machine


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_neither_a_failover_nor_the_archive_waits_for_a_dead_host(server, role):
    try:
        output = server.run(f"cd /opt; python3 -m {nfs_hosts.__name__} {role}")
    except AssertionError as error:
        error.add_note(server.run("journalctl --lines=100"))
        raise
    print(output)
    result = json.loads(output)
    assert result["failover_seconds"] < 5
    assert result["archive_lag_seconds"] < 10
    assert result["delegations"] == []
    assert result["witness"] == "ok"
    assert result["shutdown_seconds"] < 15
    assert result["versions"] > 1, "the removal of the old record was not blocked to the end"
