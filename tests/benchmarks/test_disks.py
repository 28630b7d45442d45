"""The emulated disk delays writes, counts flushes, and leaves nothing behind."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.benchmarks.comparison import disk_server
from tests.benchmarks.comparison.disk_server import REQUEST, RESPONSE, TRANSFER, Image
from tests.benchmarks.comparison.disks import FILE_SYSTEMS, WRITE_SECONDS, fetch_mkfs
from tests.support.cluster.loop_disk import unavailable_reason
from tests.support.cluster.processes import ROOT, children_of, wait_until_gone
from tests.support.programs.debian import NotFoundError

pytestmark = pytest.mark.extended

SYNCS = 50
# A process of its own, because a disk moves its process to another mount namespace.
APPENDER = f"""
import os, sys, time
from tests.benchmarks.comparison.disks import emulated_disk

with emulated_disk(sys.argv[1]) as disk, (disk.path / "log").open("wb", buffering=0) as log:
    before, began = disk.flushes(), time.monotonic()
    for _ in range({SYNCS}):
        log.write(b"entry")
        os.fdatasync(log.fileno())
    print(disk.device, disk.flushes() - before, time.monotonic() - began, flush=True)
    sys.stdin.read()
"""


def request(opcode, request_id, offset=0, size=0, data=b""):
    return memoryview(REQUEST.pack(opcode, request_id) + TRANSFER.pack(offset, size) + data)


def test_a_read_returns_what_was_written_and_zeros_elsewhere():
    image = Image(write_seconds=1, size_bytes=4096)
    image.handle(request(disk_server.WRITE, 1, offset=10, size=3, data=b"abc"), now=0)
    response = image.handle(request(disk_server.READ, 2, offset=9, size=5), now=0)
    assert response == RESPONSE.pack(RESPONSE.size + 5, 0, 2) + b"\0abc\0"


def test_writes_wait_concurrently():
    image = Image(write_seconds=4, size_bytes=4096)
    for now in 1, 2:
        assert image.handle(request(disk_server.WRITE, now, size=1, data=b"x"), now) is None
    assert image.seconds_until_due(now=2) == 3
    due = [[RESPONSE.unpack_from(each)[2] for each in image.take_due(now)] for now in (4, 5, 6)]
    assert due == [[], [1], [2]]
    assert image.seconds_until_due(now=6) is None


def test_an_unknown_request_is_rejected():
    response = Image(write_seconds=1, size_bytes=4096).handle(request(999, 7), now=0)
    assert response == RESPONSE.pack(RESPONSE.size, -errno.ENOSYS, 7)


@pytest.mark.parametrize("file_system", FILE_SYSTEMS)
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGKILL], ids=["error", "kill"])
def test_an_append_costs_two_flushes_and_nothing_outlives_the_run(tmp_path, file_system, ending):
    if reason := unavailable_reason():
        pytest.skip(reason)
    if not os.access("/dev/fuse", os.W_OK):
        pytest.skip("needs /dev/fuse")
    try:
        fetch_mkfs()
    except NotFoundError as error:
        pytest.skip(str(error))
    with subprocess.Popen(
        [sys.executable, "-c", APPENDER, file_system],
        cwd=ROOT,
        env=os.environ | {"TMPDIR": str(tmp_path)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        device, flushes, seconds = process.stdout.readline().split()
        servers = children_of(process.pid)
        assert str(tmp_path) in backing_file(device)
        process.send_signal(ending)
        process.wait()
    wait_until_gone(servers)
    assert str(tmp_path) not in backing_file(device)
    assert str(tmp_path) not in Path("/proc/self/mounts").read_text()
    assert int(flushes) / SYNCS == pytest.approx(2, abs=0.2)
    assert float(seconds) / SYNCS >= 2 * WRITE_SECONDS


def backing_file(device):
    """Return the path of a loop device's image, or an empty string if the device is detached."""
    try:
        return Path(device, "loop/backing_file").read_text()
    except FileNotFoundError:
        return ""
