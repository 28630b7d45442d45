"""Real mounts of one directory, each with its own kernel caches, that hang or disappear."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from anchor.node.witness.stores.interface import WitnessError
from tests.node.witness.stores.support import backend
from tests.support.cluster.processes import ROOT
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.programs import debian
from tests.support.scale import scaled
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

CACHES = "-oentry_timeout=60,attr_timeout=60,kernel_cache"


def unmount(path):
    subprocess.run(
        ["umount", "--lazy", "--no-canonicalize", path], check=False, capture_output=True
    )


@pytest.fixture
def mount(tmp_path):
    """Yield a function that mounts the share under a name, and returns the path and the server."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    if not Path("/dev/fuse").exists():
        pytest.skip(f"{UNSUPPORTED}the kernel has no FUSE")
    root = debian.require_packages("bookworm", "bindfs", "libfuse2")
    environment = {"LD_LIBRARY_PATH": str(next(root.rglob("libfuse.so.2")).parent)}
    (tmp_path / "share").mkdir()
    with ExitStack() as stack:

        def mounted(name):
            path = tmp_path / name
            path.mkdir(exist_ok=True)
            command = [root / "usr/bin/bindfs", "-f", CACHES, tmp_path / "share", path]
            stack.callback(unmount, path)
            server = stack.enter_context(subprocess.Popen(command, env=environment))
            stack.callback(server.kill)
            eventually("the share is mounted", path.is_mount)
            return path / "witness", server

        yield mounted


def test_hosts_with_their_own_caches_agree(mount):
    hosts = [backend(mount(name)[0]) for name in "ab"]
    assert hosts[1].read() is None
    hosts[0].prepare()
    for _ in range(2):
        hosts[0].delete()
        assert hosts[1].read() is None
        assert hosts[0].create(b"0")
        for writer, reader in (hosts, hosts[::-1]) * 2:
            old = reader.read()
            assert writer.swap(old.tag, old.data + b"1")
            assert reader.read().data == old.data + b"1"

    def append(record):
        written = 0
        while written < scaled(20):
            stored = record.read()
            written += record.swap(stored.tag, stored.data + b"x")
        return written

    with ThreadPoolExecutor(2) as pool:
        assert sum(pool.map(append, hosts)) == hosts[0].read().data.count(b"x")


def test_an_unmounted_share_gets_no_record_and_works_again_once_mounted(mount, store):
    location, server = mount("nas")
    opened = store(location)
    opened.probe()
    assert opened.create(b"0")
    stored = opened.read()
    subprocess.run(["umount", location.parent], check=True)  # fails if a descriptor is open
    server.wait()
    assert opened.read() is None
    assert not opened.swap(stored.tag, b"1")
    for call in (opened.probe, lambda: opened.create(b"1")):
        with pytest.raises(WitnessError, match="is empty; mount the shared storage"):
            call()
    assert not any(location.parent.iterdir())
    mount("nas")
    assert opened.swap(stored.tag, b"1")


def test_a_hung_mount_times_out_and_does_not_prevent_an_exit(mount, store):
    location, server = mount("nas")
    assert store(location).create(b"0")
    server.send_signal(signal.SIGSTOP)
    program = f"""
from anchor.node.witness.stores.interface import WitnessError
from anchor.node.witness.stores.store import open_store
from anchor.node.witness.stores import store
store._GRACE_SECONDS = 0.1
try:
    open_store({str(location)!r}, timeout=0.1).read()
except WitnessError as error:
    print(error)
"""
    output = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True)
    assert output == "the storage did not respond within 0.2 s\n"
    server.send_signal(signal.SIGCONT)
    assert backend(location).read().data == b"0"
