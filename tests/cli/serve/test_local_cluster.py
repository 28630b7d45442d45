"""The supervisor of ``--cluster``, with fake nodes as its children."""

from __future__ import annotations

import os
import pty
import re
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Self

import pytest

from anchor.cli.options.options import SETTING_OPTIONS
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunCluster, RunNode
from anchor.cli.serve.local_cluster import node_arguments, not_ready_reason
from tests.support.cli.processes import ROOT, environment, read_until
from tests.support.cluster.processes import wait_until_gone
from tests.support.ports import consecutive_ports

pytestmark = pytest.mark.system

SUPERVISE = [sys.executable, "-m", "tests.cli.supervise"]
SECONDS = 30.0


class SupervisorProcess:
    """A running supervisor process and its output."""

    def __init__(
        self,
        directory: Path,
        *flags: str,
        size: int = 3,
        first: int | None = None,
        **environ: str,
    ) -> None:
        self.directory = directory
        self.first = first or consecutive_ports(2 * size)
        self.http_port = self.first + size
        self.lines: list[str] = []
        ids = " ".join(f"node{number + 1}" for number in range(size))
        self._changed = threading.Condition()
        self._ended = False
        self.process = subprocess.Popen(
            [
                *SUPERVISE, f"--cluster={size}", f"--port={self.first}",
                f"--http-port={self.http_port}", f"--dir={directory}", *flags,
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=ROOT,
            env=environment(FAKE_IDS=ids, **environ),
        )  # fmt: skip
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        for pid in self.pids():
            if is_alive(pid):
                os.kill(pid, signal.SIGKILL)
        self._reader.join()
        assert self.process.stdout is not None
        self.process.stdout.close()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            with self._changed:
                self.lines.append(line.rstrip("\n"))
                self._changed.notify_all()
        with self._changed:
            self._ended = True
            self._changed.notify_all()

    def wait_for(self, text: str) -> str:
        """Wait for the first output line that contains the text, and return it."""

        def matches() -> list[str]:
            return [line for line in self.lines if text in line]

        with self._changed:
            self._changed.wait_for(lambda: matches() or self._ended, SECONDS)
            assert matches(), f"no {text!r} in {self.lines}"
            return matches()[0]

    def wait_for_exit(self) -> int:
        """Wait for the supervisor to exit, and return its exit code."""
        code = self.process.wait(SECONDS)
        self._reader.join()
        return code

    def pids(self) -> list[int]:
        """Return the PIDs of all children."""
        return [int(path.read_text()) for path in self.directory.glob("node*/pid")]


def is_alive(pid: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return False
    return state != "Z"


# --------------------------------------------------------------------- normal operation


def test_nodes_start_become_ready_and_stop_on_sigint(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path) as cluster:
        cluster.wait_for("3 nodes are ready")
        cluster.wait_for(f"curl -X POST http://127.0.0.1:{cluster.http_port}/kv/mykey -d 'myvalue'")
        cluster.wait_for("status --endpoints 127.0.0.1:")
        cluster.wait_for(f"The console is at http://127.0.0.1:{cluster.http_port}/ui/")
        pids = cluster.pids()
        assert len(pids) == 3
        cluster.process.send_signal(signal.SIGINT)
        assert cluster.wait_for_exit() == 0
        assert not any(is_alive(pid) for pid in pids)
        for node in ("node1", "node2", "node3"):
            assert f"{node} | {node} stops" in cluster.lines
    first, second, third = (f"127.0.0.1:{cluster.first + number}" for number in range(3))
    assert f"node1 | node1 starts with peers {second},{third}" in cluster.lines
    assert f"node3 | node3 starts with peers {first},{second}" in cluster.lines


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_sigterm_and_sighup_stop_the_cluster(tmp_path: Path, number: signal.Signals) -> None:
    with SupervisorProcess(tmp_path, size=2) as cluster:
        cluster.wait_for("ready")
        cluster.process.send_signal(number)
        assert cluster.wait_for_exit() == 0


def test_terminal_ctrl_c_reaches_children_only_as_one_sigterm(tmp_path: Path) -> None:
    terminal, end = pty.openpty()
    first = consecutive_ports(4)
    process = subprocess.Popen(
        [
            *SUPERVISE,
            "--cluster=2",
            f"--port={first}",
            f"--http-port={first + 2}",
            f"--dir={tmp_path}",
        ],
        stdin=end,
        stdout=end,
        stderr=end,
        cwd=ROOT,
        env=environment(FAKE_IDS="node1 node2", TERM="xterm"),
        preexec_fn=lambda: _take_terminal(end),  # noqa: PLW1509 - takes no lock
    )
    os.close(end)
    try:
        output = b""
        while b"ready" not in output:
            output += os.read(terminal, 4096)
        os.write(terminal, b"\x03")
        try:
            while chunk := os.read(terminal, 4096):
                output += chunk
        except OSError:  # the last process has closed its end
            pass
        assert process.wait(SECONDS) == 0
    finally:
        process.kill()
        process.wait()
        os.close(terminal)
    assert b"received SIGINT" not in output
    assert output.count(b" stops\r\n") == 2
    assert b"\x1b[36mnode1 |\x1b[0m " in output


def _take_terminal(end: int) -> None:
    import fcntl  # noqa: PLC0415
    import termios  # noqa: PLC0415

    os.setsid()
    fcntl.ioctl(end, termios.TIOCSCTTY, 0)


def test_same_command_restarts_the_nodes_with_the_same_peers(tmp_path: Path) -> None:
    first = None
    for _ in range(2):
        with SupervisorProcess(tmp_path, size=2, first=first) as cluster:
            first = cluster.first
            cluster.wait_for("2 nodes are ready")
            cluster.process.send_signal(signal.SIGTERM)
            assert cluster.wait_for_exit() == 0
            assert f"node1 | node1 starts with peers 127.0.0.1:{first + 1}" in cluster.lines


# --------------------------------------------------------------------- failures


def test_child_failure_before_readiness_stops_the_cluster(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path, FAKE_node2="crash") as cluster:
        assert cluster.wait_for_exit() == 1
        cluster.wait_for("node2 | node2 crashes")
        cluster.wait_for("anchor: node2 exited with 1 before the cluster was ready; stopping")
        assert not any(is_alive(pid) for pid in cluster.pids())


def test_child_exit_after_readiness_leaves_the_others_running(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path) as cluster:
        cluster.wait_for("ready")
        crash(cluster.http_port + 1)
        cluster.wait_for("anchor: node2 exited with 7; the others keep running")
        crash(cluster.http_port + 2)
        cluster.wait_for("anchor: node3 exited with 7; quorum is lost")
        cluster.process.send_signal(signal.SIGTERM)
        assert cluster.wait_for_exit() == 0


def test_supervisor_exits_with_1_when_no_child_is_left(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path, size=2) as cluster:
        cluster.wait_for("ready")
        for pid in cluster.pids():
            os.kill(pid, signal.SIGKILL)
        assert cluster.wait_for_exit() == 1
        cluster.wait_for("was killed by SIGKILL; no nodes are left")


def crash(http_port: int) -> None:
    """Make a fake child exit with 7."""
    with pytest.raises(OSError, match=r"."):
        urllib.request.urlopen(f"http://127.0.0.1:{http_port}/crash", timeout=SECONDS)


def test_child_that_ignores_sigterm_is_killed_with_its_descendants(tmp_path: Path) -> None:
    with SupervisorProcess(
        tmp_path, size=2, FAKE_node1="stubborn grandchild", FAKE_STOP_SECONDS="0.3"
    ) as cluster:
        cluster.wait_for("ready")
        grandchild = int((tmp_path / "node1/grandchild").read_text())
        cluster.process.send_signal(signal.SIGTERM)
        assert cluster.wait_for_exit() == 1
        cluster.wait_for("killed the nodes that did not stop")
        wait_until_gone([*cluster.pids(), grandchild])


def test_second_ctrl_c_kills_immediately(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path, size=2, FAKE_node1="stubborn") as cluster:
        cluster.wait_for("ready")
        cluster.process.send_signal(signal.SIGINT)
        cluster.wait_for("node2 stops")
        cluster.process.send_signal(signal.SIGINT)  # ignored if it comes too soon
        while cluster.process.poll() is None:
            cluster.process.send_signal(signal.SIGINT)
            time.sleep(0.05)
        assert cluster.wait_for_exit() == 1
        cluster.wait_for("anchor: killed")


def test_duplicate_signal_from_a_wrapper_counts_as_one_stop(tmp_path: Path) -> None:
    """timeout(1) and process managers signal the process and then its group."""
    with SupervisorProcess(tmp_path, size=2) as cluster:
        cluster.wait_for("ready")
        for number in (signal.SIGTERM, signal.SIGTERM, signal.SIGINT):
            cluster.process.send_signal(number)
        assert cluster.wait_for_exit() == 0


def test_child_failure_during_shutdown_exits_with_1(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path, size=2, FAKE_node2="sulky") as cluster:
        cluster.wait_for("ready")
        cluster.process.send_signal(signal.SIGTERM)
        assert cluster.wait_for_exit() == 1
        cluster.wait_for("anchor: node2 exited with 3 while stopping")


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="PR_SET_PDEATHSIG requires Linux")
def test_children_exit_when_the_supervisor_is_killed(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path) as cluster:
        cluster.wait_for("ready")
        pids = cluster.pids()
        cluster.process.kill()
        wait_until_gone(pids)


def test_long_and_unterminated_lines_are_forwarded(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path, size=2, FAKE_node1="chatty") as cluster:
        cluster.wait_for("ready")
        cluster.process.send_signal(signal.SIGTERM)
        assert cluster.wait_for_exit() == 0
        assert sum(line.count("x") for line in cluster.lines if "xxxx" in line) == 200_000
        cluster.wait_for("node1 | no end of line")


def test_closed_output_pipe_stops_the_cluster(tmp_path: Path) -> None:
    """As in ``--cluster 3 | head``."""
    with SupervisorProcess(tmp_path, size=2) as cluster:
        cluster.wait_for("ready")
        pids = cluster.pids()
        writer = subprocess.Popen(
            [*SUPERVISE, "--cluster=2", f"--port={(port := consecutive_ports(4))}",
             f"--http-port={port + 2}", f"--dir={tmp_path / 'other'}"],
            stdout=subprocess.PIPE, cwd=ROOT, env=environment(FAKE_IDS="node1 node2"),
        )  # fmt: skip
        assert writer.stdout is not None
        read_until(writer.stdout.fileno(), "Ctrl-C stops them")
        writer.stdout.close()
        # Only a write reveals that the pipe is closed, so a node must log another line.
        with suppress(ProcessLookupError):
            os.kill(int((tmp_path / "other/node1/pid").read_text()), signal.SIGINT)
        assert writer.wait(SECONDS) == 0
        cluster.process.send_signal(signal.SIGTERM)
        assert cluster.wait_for_exit() == 0
        wait_until_gone(pids)


def test_a_full_disk_stops_the_cluster_with_an_error(tmp_path: Path) -> None:
    with Path("/dev/full").open("wb") as full:
        result = subprocess.run(
            [*SUPERVISE, "--cluster=2", f"--port={(port := consecutive_ports(4))}",
             f"--http-port={port + 2}", f"--dir={tmp_path}"],
            stdout=full, stderr=subprocess.PIPE, cwd=ROOT, env=environment(FAKE_IDS="node1 node2"),
            timeout=SECONDS, check=False,
        )  # fmt: skip
    assert result.returncode == 1
    assert result.stderr == b"anchor: cannot write to standard output: No space left on device\n"


# --------------------------------------------------------------------- preflight


@pytest.fixture
def taken() -> Iterator[int]:
    """The first of six consecutive ports, of which the second is in use."""
    first = consecutive_ports(6)
    with socket.create_server(("127.0.0.1", first + 1)):
        yield first


def test_all_preflight_errors_are_reported_before_any_node_starts(
    tmp_path: Path, taken: int
) -> None:
    (tmp_path / "node3").mkdir()
    result = subprocess.run(
        [*SUPERVISE, "--cluster=2", f"--port={taken}", f"--http-port={taken + 4}",
         f"--dir={tmp_path}"],
        capture_output=True, text=True, cwd=ROOT, env=environment(), check=False, timeout=SECONDS,
    )  # fmt: skip
    assert result.returncode == 1
    assert result.stderr.splitlines() == [
        (
            f"anchor: 127.0.0.1:{taken + 1}: the port is in use. "
            "Stop the process using it, or change --port."
        ),
        (
            f"anchor: --cluster 2: {tmp_path} also holds the data of node3. "
            "Use --cluster 3, or another --dir."
        ),
    ]
    assert sorted(path.name for path in tmp_path.iterdir()) == ["node3"]


def test_nodes_can_use_other_ports_after_a_restart(tmp_path: Path) -> None:
    for _ in range(2):
        with SupervisorProcess(tmp_path, size=2) as cluster:
            cluster.wait_for("ready")
            cluster.process.send_signal(signal.SIGTERM)
            assert cluster.wait_for_exit() == 0
            second = f"127.0.0.1:{cluster.first + 1}"
            assert f"node1 | node1 starts with peers {second}" in cluster.lines


# --------------------------------------------------------------------- the children's flags


def planned(*arguments: str) -> RunCluster:
    """Parse a ``--cluster 3`` command line."""
    parsed = parse_command_line(["--cluster", "3", *arguments], {}, "anchor")
    assert isinstance(parsed, RunCluster)
    return parsed


def test_child_flags_reproduce_the_planned_settings() -> None:
    parsed = planned(
        "--heartbeat=50", "--max-value-bytes=2MiB", "--max-sessions=7", "--host=::",
        "--workers=2", "--allow-origin=https://a.example,http://b.example:8080",
        "--remove-dead-after=2h", "--stay-at-protocol=7", "--log-format=text", "--secure=s",
        "--backup-to=b", "--backup-every=1h", "--backup-keep=2", "--backup-then=cp -t 'a b'",
        "--backup-continuous", "--no-ui", "--audit-reads=a/,b/",
        "--snapshot-rate=1500kB", "--quota-bytes=5GiB", "--slow-threshold=0", "--history=2d",
        "--witness=https://a.example/w", "--witness-ca=ca", "--witness-token-file=t",
        "--witness-cert=c", "--witness-key=k", "--witness-hosts=b.example:1",
        "--backup-recipient=age1qfqrfdpdcvafd5au00xn2xt46kwn6n7vgkyfh33umnt22cut83vq8rqp4e",
    )  # fmt: skip
    node = parsed.nodes[1]
    reparsed = parse_command_line(node_arguments(node, []), {}, "anchor")
    assert isinstance(reparsed, RunNode)
    assert reparsed.settings == node


@pytest.mark.parametrize(
    "option", [each for each in SETTING_OPTIONS if each.default], ids=lambda each: each.name
)
def test_a_formatted_default_parses_to_the_same_value(option) -> None:
    stated_in_help = re.findall(r"\(default ([\w.]+)", option.help)
    for text in (option.format(option.default), *stated_in_help):
        assert option.parse(text) == option.default


def test_children_log_text_unless_json_is_requested() -> None:
    assert "--log-format=json" in node_arguments(planned("--log-format=json").nodes[0], [])
    assert "--log-format=text" in node_arguments(planned().nodes[0], [])


def test_all_nodes_bootstrap_together() -> None:
    """Otherwise a node that lost its data would bootstrap a second cluster."""
    node, *others = planned().nodes
    reparsed = parse_command_line(
        node_arguments(node, [other.address for other in others]), {}, "anchor"
    )
    assert isinstance(reparsed, RunNode)
    assert reparsed.settings.bootstrap_expect == 1 + len(others)
    assert reparsed.settings.peers == tuple(other.address for other in others)


def test_readiness_requires_one_leader_and_all_nodes_as_voters() -> None:

    def status(leader: str | None, *ids: str, role: str = "follower") -> dict[str, object]:
        return {"leader_id": leader, "role": role, "peers": [{"id": each} for each in ids]}

    assert not_ready_reason({"a": status("a", "b"), "b": status("a", "a")}) == ""
    assert not_ready_reason({"a": status("a", "b"), "b": None}) == "no response from b"
    assert (
        not_ready_reason({"a": status("a", "b"), "b": status(None, "a")}) == "no leader known to b"
    )
    assert "agree" in not_ready_reason({"a": status("a", "b"), "b": status("b", "a")})
    output = not_ready_reason({"a": status("a"), "b": status("a", "a")})
    assert output == "a does not count b as a voting member"
    learner = status("a", "a", role="learner")
    assert "b does not count b" in not_ready_reason({"a": status("a", "b"), "b": learner})


def test_json_log_lines_get_no_prefix(tmp_path: Path) -> None:
    with SupervisorProcess(tmp_path, "--log-format=json", size=2) as cluster:
        cluster.wait_for("ready")
        cluster.process.send_signal(signal.SIGTERM)
        assert cluster.wait_for_exit() == 0
        assert "node1 stops" in cluster.lines
