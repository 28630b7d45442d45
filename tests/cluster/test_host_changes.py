"""Real nodes on a host that stops reading their log, runs out of inodes, or signals everything."""

from __future__ import annotations

import contextlib
import fcntl
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from pathlib import Path

import pytest

from anchor.system.supervisor import IGNORED_SIGNALS, STOP_SIGNALS
from tests.support.cluster.processes import (
    Cluster,
    NodeProcess,
    children_of,
    command,
    is_running,
    running_cluster,
    wait_until_gone,
)
from tests.support.cluster.small_disk import mounted, status_of
from tests.support.ports import HTTP_PORT_OFFSET, consecutive_ports
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]


def put(node: NodeProcess) -> tuple[int, bytes]:
    status, _, body = node.request("PUT", "/kv/k", b"v")
    return status, body


def await_writes(node: NodeProcess) -> None:
    eventually("a write succeeds", lambda: node.status() and put(node)[0] == 200)


# --------------------------------------------------------------------- the log


@contextlib.contextmanager
def stalled(kind: str) -> Iterator[tuple[int, int]]:
    """Yield both ends of a full pipe, or of a terminal after Ctrl-S."""
    if kind == "terminal":
        reading, writing = os.openpty()
        termios.tcflow(writing, termios.TCOOFF)
    else:
        reading, writing = os.pipe()
        os.write(writing, b"\n" * fcntl.fcntl(writing, fcntl.F_GETPIPE_SZ))
    try:
        yield reading, writing
    finally:
        os.close(reading)
        os.close(writing)


@pytest.mark.parametrize("kind", ["pipe", "terminal"])
@pytest.mark.parametrize("flags", [("--id", "n"), ("--cluster", "2")], ids=["node", "cluster"])
def test_a_node_starts_serves_and_stops_while_its_log_is_not_read(
    tmp_path: Path, kind: str, flags: tuple[str, ...]
) -> None:
    first = consecutive_ports(2)
    cluster = Cluster(tmp_path, 1, ports=[first, first + HTTP_PORT_OFFSET])
    with stalled(kind) as (_, writing), cluster:
        (node,) = cluster.nodes
        ports = "--port", str(node.port), "--http-port", str(node.http_port)
        arguments = [*command(), *flags, *ports, "--dir", str(node.directory)]
        node.process = subprocess.Popen(arguments, stdout=writing, stderr=writing)
        await_writes(node)
        assert os.get_blocking(writing)
        assert node.stop() == 0


def test_dropped_lines_are_counted_and_reported_when_the_reader_resumes(tmp_path: Path) -> None:
    program = "import anchor.system.line_writer as w, runpy; w.BUFFER_BYTES = 1; "
    program += "runpy.run_module('anchor', run_name='__main__')"
    with stalled("pipe") as (reading, writing), Cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        arguments = [sys.executable, "-c", program, *node.command_line()[len(command()) :]]
        node.process = subprocess.Popen(arguments, stderr=writing)
        await_writes(node)
        metrics = node.request("GET", "/metrics")[2]
        assert re.search(rb"^anchor_log_lines_dropped_total\S* [1-9]", metrics, re.MULTILINE)
        with open(reading, closefd=False) as lines:
            notice = json.loads(next(line for line in lines if "dropped" in line))
        assert (notice["level"], notice["node"]) == ("warning", node.node_id)


def test_two_nodes_whose_logs_are_not_read_survive_the_loss_of_a_follower(tmp_path: Path) -> None:
    with stalled("pipe") as (_, writing), Cluster(tmp_path, 3) as cluster:
        for node in cluster.nodes:
            node.process = subprocess.Popen(node.command_line(), stdout=writing, stderr=writing)
        cluster.wait_until_healthy()
        leader = cluster.leader()
        lost, follower = (node for node in cluster.nodes if node is not leader)
        lost.kill()
        for node in (leader, follower):
            await_writes(node)
        assert follower.stop() == 0


# --------------------------------------------------------------------- inodes


def use_all_inodes(directory: Path) -> list[Path]:
    """Create empty files until that fails, as another program might."""
    files = []
    with contextlib.suppress(OSError):
        for number in itertools.count():
            (directory / str(number)).touch()
            files.append(directory / str(number))
    return files


def test_a_disk_without_inodes_counts_as_full_and_the_node_recovers(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    options = "-t", "tmpfs", "-o", "size=300m,nr_inodes=300", "tmpfs"
    with mounted(disk, *options), Cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        node.directory = disk / "node"
        cluster.start()
        files = use_all_inodes(disk)
        eventually("the disk is full", lambda: status_of(node)["disk"]["full"])
        status, body = put(node)
        assert (status, json.loads(body)["code"]) == (507, "disk_full")
        assert b"inodes are free" in body
        assert "inodes are free" in node.log_path.read_text()
        assert node.request("GET", "/kv/k")[0] == 404
        doctor = [*command(), "doctor", "--endpoints", node.url]
        report = subprocess.run(doctor, capture_output=True, text=True, check=False).stdout
        assert "inodes" in report
        for file in files:
            file.unlink()
        await_writes(node)

        assert node.stop() == 0
        files = use_all_inodes(disk)
        node.start()
        eventually("it waits", lambda: "16 free inodes" in node.log_path.read_text())
        assert "no inodes left" in node.log_path.read_text()
        for file in files:
            file.unlink()
        await_writes(node)
        assert node.log_path.read_text().count("space is available") == 1


def test_a_new_node_names_the_lack_of_inodes(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    with mounted(disk, "-t", "tmpfs", "-o", "nr_inodes=10", "tmpfs"):
        use_all_inodes(disk)
        arguments = [*command(), "--id", "n", "--dir", str(disk / "node")]
        result = subprocess.run(arguments, capture_output=True, text=True, check=False, timeout=60)
    assert result.returncode == 1
    assert "no inodes are left" in result.stderr


# --------------------------------------------------------------------- signals


def test_all_processes_survive_the_ignored_signals_and_stop_together(tmp_path: Path) -> None:
    (tmp_path / "backups").mkdir()
    flags = "--backup-to", str(tmp_path / "backups"), "--backup-continuous"
    with running_cluster(tmp_path, 1, *flags) as cluster:
        (node,) = cluster.nodes
        assert node.process is not None
        (main,) = children_of(node.process.pid)
        await_writes(node)

        def archivers() -> list[int]:
            with contextlib.suppress(OSError):
                commands = {p: Path(f"/proc/{p}/cmdline").read_bytes() for p in children_of(main)}
                return [p for p, line in commands.items() if b"continuous/worker" in line]
            return []

        everyone = [node.process.pid, main, *eventually("the archiver runs", archivers)]
        for number, process_id in itertools.product(IGNORED_SIGNALS, everyone):
            os.kill(process_id, number)
        for number in STOP_SIGNALS - {signal.SIGTERM}:  # Only the node decides when a helper ends.
            os.kill(everyone[-1], number)
        assert put(node)[0] == 200
        assert all(map(is_running, everyone))
        for process_id in everyone:
            with contextlib.suppress(ProcessLookupError):  # The first signal ends them all.
                os.kill(process_id, signal.SIGHUP)
        assert node.process.wait(60) == 0
        wait_until_gone(everyone)
        assert "shutdown requested" in node.log_path.read_text()


def test_the_command_after_a_backup_gets_the_default_signal_actions(tmp_path: Path) -> None:
    copy, script = tmp_path / "status", tmp_path / "then.py"
    script.write_text(f"open({str(copy)!r}, 'w').write(open('/proc/self/status').read())")
    (tmp_path / "backups").mkdir()
    flags = ["--backup-to", str(tmp_path / "backups"), "--backup-continuous"]  # at normal priority
    flags += ["--backup-then", f"{sys.executable} {script}"]
    with running_cluster(tmp_path, 1, *flags) as cluster:
        await_writes(cluster.nodes[0])
        status = eventually("the command has run", lambda: copy.exists() and copy.read_text())
    masks = dict(re.findall(r"(SigBlk|SigIgn):\s+(\w+)", str(status)))
    assert int(masks["SigBlk"], 16) == 0
    assert not [each for each in IGNORED_SIGNALS if int(masks["SigIgn"], 16) >> (each - 1) & 1]


def test_the_manual_lists_the_signals() -> None:
    manual = (Path(__file__).parents[2] / "anchor/manual/reference-operations.md").read_text()
    lists = re.findall(r"SIG\w+(?:(?:,|\s+or|\s+and)\s+SIG\w+)+", manual)
    listed = [{signal.Signals[name] for name in re.findall(r"SIG\w+", each)} for each in lists]
    assert STOP_SIGNALS in listed
    assert IGNORED_SIGNALS in listed
