"""A periodic check of the disk that cannot run is repeated, unless the disk has failed."""

import errno
import os
import resource
from contextlib import contextmanager
from unittest.mock import Mock

import pytest

from anchor.node.diskspace.periodic import PeriodicChecks
from anchor.storage.errors import DiskFaultError
from anchor.storage.file_usage import measure_files
from tests.support.cluster.processes import children_of, running_cluster
from tests.support.waiting import eventually


def failing(code):
    return Mock(side_effect=OSError(code, os.strerror(code), "raft.db"))


def test_a_check_that_cannot_run_warns_once(tmp_path):
    checks = PeriodicChecks(tmp_path, events := Mock())
    for _ in range(3):
        checks.run(failing(errno.EMFILE))
    (warning,) = events.emit.call_args_list
    assert warning.args[1] == "a check of the disk is postponed: raft.db: Too many open files"


def test_a_failed_disk_is_not_tried_again(tmp_path):
    with pytest.raises(DiskFaultError, match=r"raft\.db: Input/output error; check the disk"):
        PeriodicChecks(tmp_path, Mock()).run(failing(errno.EIO))


def test_a_directory_that_cannot_be_listed_is_not_measured_as_empty(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "scandir", failing(errno.EMFILE))
    with pytest.raises(OSError, match="Too many open files"):
        measure_files(tmp_path)


@contextmanager
def no_free_file_descriptor(node):
    (process,) = children_of(node.process.pid)
    limits = resource.prlimit(process, resource.RLIMIT_NOFILE)
    resource.prlimit(process, resource.RLIMIT_NOFILE, (0, limits[1]))
    yield
    resource.prlimit(process, resource.RLIMIT_NOFILE, limits)


@pytest.mark.system
def test_a_node_survives_a_lack_of_file_descriptors_and_then_checks_again(tmp_path):
    with running_cluster(tmp_path, 1, "--snapshot-entries=10") as cluster:
        node = cluster.leader()

        def logs(text):
            eventually(f"it logs {text}", lambda: text in node.log_path.read_text(), 60)

        while not node.status()["snapshot_index"]:
            assert node.request("PUT", "/kv/k", b"before")[0] == 200
        node.stop()  # No snapshot may be in progress: a node that cannot write one stops.
        node._flags = tuple(flag for flag in node._flags if "snapshot" not in flag)
        node.start()
        cluster.wait_until_healthy()
        with no_free_file_descriptor(node):
            for directory in ("raft.db", "snapshots"):
                logs(f"{directory}: Too many open files")
        assert node.request("PUT", "/kv/k", b"after")[0] == 200
        assert "was deleted" not in node.log_path.read_text()
        for file in (node.directory / "raft.db").glob("*.log"):
            file.unlink()
        logs("was deleted")
