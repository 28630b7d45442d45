"""The fixtures that give each test its own copy of the cluster, in its own network."""

import ctypes
import os
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.manual_commands.cluster import PastCluster, build
from tests.manual_commands.shell import Shell
from tests.support.docs.document import Document
from tests.support.etcd.servers import program

CLONE_NEWNET = 0x40000000


@contextmanager
def private_network():
    """Give this thread, and all that it starts, a network with only loopback and 10.0.0.0/24.

    Nothing can be downloaded there, so fetch programs in a fixture with a wider scope.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open("rb") as original:
        if libc.unshare(CLONE_NEWNET):
            pytest.skip("a network namespace needs root")
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            subprocess.run(["ip", "address", "add", "10.0.0.1/24", "dev", "lo"], check=True)
            yield
        finally:
            assert libc.setns(original.fileno(), CLONE_NEWNET) == 0


@pytest.fixture(scope="session")
def past_directory(tmp_path_factory):
    """Has the stopped cluster in ``saved``. It always runs in ``live``, to keep its paths."""
    directory = Path(os.environ.get("TEST_PAST_DIRECTORY") or tmp_path_factory.mktemp("past"))
    program("etcd")
    if not (directory / "saved").exists():
        shutil.rmtree(directory / "live", ignore_errors=True)
        (directory / "live").mkdir(parents=True)
        with private_network():
            build(directory / "live")
        (directory / "live").rename(directory / "saved")
    return directory


@pytest.fixture
def past(past_directory):
    """A running copy of the cluster with a past, which the test may change or destroy."""
    live = past_directory / "live"
    shutil.rmtree(live, ignore_errors=True)
    shutil.copytree(past_directory / "saved", live, symlinks=True)
    with private_network(), PastCluster(live) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def shell(past):
    """A shell in the cluster's directory, at first with the administrator's token."""
    return Shell(past)


@pytest.fixture
def admin(past):
    """A client that checks the effects of commands."""
    with past.client() as client:
        yield client


@pytest.fixture
def page(request, shell):
    """The document after which the test is named, such as ``keys.md`` for ``test_keys``."""
    document = Document(request.node.name.removeprefix("test_"), shell)
    failures = request.session.testsfailed
    yield document
    if request.session.testsfailed == failures:
        assert document.missed == [], "run these commands in the test, or omit their section"
