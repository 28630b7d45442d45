"""Nodes as processes, started as a user starts them.

They run from the file named by ``FILE_UNDER_TEST`` (a built ``anchor.pyz``), else from the sources;
or from those of another version, which lie in a directory of their own (``tests.released``).
"""

from __future__ import annotations

import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import time
import uuid
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from anchor.raft import Configuration, Member
from anchor.settings import NEWEST_PROTOCOL
from tests import detours
from tests.ports import free_ports

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Iterator, Sequence

T = TypeVar("T")

# Nothing takes that long unless it hangs, however busy the machine is.
READY_SECONDS = 240.0
RESPONSE_SECONDS = 60.0
PAUSED_SECONDS = 2.0  # of which nobody expects an answer
POLL_SECONDS = 0.05  # each look at three nodes takes some ms of a processor


def command(sources: Path | None = None) -> list[str]:
    """How a node is started here; one of other ``sources`` has to be in their directory too."""
    file = None if sources else os.environ.get("FILE_UNDER_TEST")
    if file:
        return [sys.executable, file]
    has_detours = detours.VARIABLE in os.environ and not sources
    return [sys.executable, "-m", detours.__name__ if has_detours else "anchor"]


def eventually(
    description: str,
    poll: Callable[[], T | None],
    seconds: float = READY_SECONDS,
    poll_seconds: float = POLL_SECONDS,
) -> T:
    """Poll another process until it has what we wait for; it cannot tell us by itself."""
    deadline = time.monotonic() + seconds
    while True:
        result = poll()
        if result:
            return result
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {seconds} s: {description}")
        time.sleep(poll_seconds)


def children_of(process_id: int) -> list[int]:
    """The processes that a process has started (Linux)."""
    text = Path(f"/proc/{process_id}/task/{process_id}/children").read_text()
    return [int(child) for child in text.split()]


def is_running(process_id: int) -> bool:
    """Return whether any thread of the process is still alive (Linux).

    The main thread of a killed process is a zombie while another thread finishes a sync. The
    process holds its ports and files until that thread has exited too.
    """
    try:
        status = Path(f"/proc/{process_id}/status").read_text()
    except OSError:
        return False
    return "\nState:\tZ" not in status or "\nThreads:\t1\n" not in status


class NodeProcess:
    """One node: its command line, its process while it runs, and how to talk to it."""

    receives_ctrl_c = True  # that is typed where the tests run

    def __init__(
        self,
        node_id: str,
        ports: tuple[int, int],
        directory: Path,
        peers: list[str],
        *flags: str,
        host: str = "127.0.0.1",
    ) -> None:
        self.node_id = node_id
        self.host = host
        self.port, self.http_port = ports
        self.directory = directory
        self.log_path = directory.parent / f"{node_id}.log"
        self._peers = peers
        self._flags = flags
        self.sources: Path | None = None  # of another version; it is started from these then
        self.process: subprocess.Popen[bytes] | None = None
        self._is_paused = False
        self.tls_context: ssl.SSLContext | None = None  # where it is asked by HTTPS
        self.token = ""  # that who asks brings

    @property
    def address(self) -> str:
        """What peers dial."""
        return f"{self.host}:{self.port}"

    def start(self, **environment: str) -> None:
        """Start it, with these variables beside those there are; does not wait."""
        arguments = ["--id", self.node_id, "--host", self.host, "--port", str(self.port)]
        arguments += ["--http-port", str(self.http_port), "--dir", str(self.directory)]
        if self._peers:
            arguments += ["--peers", ",".join(self._peers)]
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                [*command(self.sources), *arguments, *self._flags],
                cwd=self.sources,
                env=os.environ | environment,
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                start_new_session=not self.receives_ctrl_c,
            )

    @property
    def has_exited(self) -> bool:
        """Whether it ended by itself."""
        return self.process is not None and self.process.poll() is not None

    def kill(self) -> None:
        """Kill -9, as the power would."""
        self._terminate(signal.SIGKILL)

    def lose_disk(self) -> None:
        """Kill it and take all that it has. Who starts there then is somebody else."""
        children = self._children()
        self.kill()
        # The node itself follows at once, but not before a sync that is under way has ended.
        eventually("the node has ended", lambda: not any(map(is_running, children)))
        shutil.rmtree(self.directory)

    def pause(self) -> None:
        """Stop it where it is (SIGSTOP), connections open; ``resume`` lets it go on."""
        self._is_paused = True
        for pid in self._pids():
            os.kill(pid, signal.SIGSTOP)

    def resume(self) -> None:
        """Let it go on after ``pause``."""
        for pid in self._pids():
            os.kill(pid, signal.SIGCONT)
        self._is_paused = False

    def has_come_up(self) -> bool:
        """Whether there is a process that is the node yet (Linux)."""
        return bool(self._children())

    def _pids(self) -> list[int]:
        """The process that was started, the node, and its front processes, if any (Linux)."""
        assert self.process is not None
        children = self._children()
        assert children, f"{self.node_id} has not come up yet"
        return [self.process.pid, *children]

    def _children(self) -> list[int]:
        assert self.process is not None
        return children_of(self.process.pid)

    def stop(self) -> int:
        """SIGTERM; returns the exit code."""
        return self._terminate(signal.SIGTERM)

    def _terminate(self, signal_number: signal.Signals) -> int:
        assert self.process is not None
        self.process.send_signal(signal_number)
        code = self.process.wait(RESPONSE_SECONDS)
        self.process, self._is_paused = None, False
        return code

    def memory_bytes(self) -> int:
        """What the node holds in memory (Linux)."""
        status = Path(f"/proc/{self._pids()[1]}/status").read_text()
        return 1024 * int(status.partition("VmRSS:")[2].split()[0])

    def open_files(self) -> int:
        """How many files and connections the node has open (Linux)."""
        return len(list(Path(f"/proc/{self._pids()[1]}/fd").iterdir()))

    def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
        timeout: float = RESPONSE_SECONDS,
    ) -> tuple[int, dict[str, str], bytes]:
        """One HTTP request; raises OSError or HTTPException where there is no answer."""
        connection = self.connection(timeout)
        try:
            token = {"Authorization": f"Bearer {self.token}"} if self.token else {}
            connection.request(method, path, body, {**token, **(headers or {})})
            response = connection.getresponse()
            return response.status, dict(response.getheaders()), response.read()
        finally:
            connection.close()

    def connection(self, timeout: float) -> http.client.HTTPConnection:
        """A way to ask it."""
        address = self.host, self.http_port
        if self.tls_context is None:
            return http.client.HTTPConnection(*address, timeout=timeout)
        return http.client.HTTPSConnection(*address, timeout=timeout, context=self.tls_context)

    def status(self) -> dict[str, Any] | None:
        """GET /status, or None where nobody answers."""
        try:
            timeout = PAUSED_SECONDS if self._is_paused else RESPONSE_SECONDS
            code, _, body = self.request("GET", "/status", timeout=timeout)
        except (OSError, http.client.HTTPException):
            return None
        document: dict[str, Any] = json.loads(body)
        return document if code == 200 else None


def bootstrap_single_node(node: NodeProcess, protocol_version: int = NEWEST_PROTOCOL) -> None:
    """Make it the only member of a new cluster: left to itself it would listen first, for long."""
    from anchor.storage import DataDirectory  # noqa: PLC0415 - it brings RocksDB

    with closing(DataDirectory.open(node.directory, node.node_id)) as directory:
        http_address = f"{node.host}:{node.http_port}"
        member = Member(node.node_id, node.address, http_address, directory.identity.incarnation)
        configuration = Configuration(
            {member.id: member}, frozenset({member.id}), protocol_version=protocol_version
        )
        directory.bootstrap(uuid.uuid4().hex, configuration)


class Cluster:
    """Nodes that know each other, and are started alike: they found one cluster together."""

    def __init__(
        self,
        directory: Path,
        count: int,
        *flags: str,
        sources: Path | None = None,
        ports: Sequence[int] = (),
    ) -> None:
        """``ports`` are those that a cluster had that is there already; else it finds some."""
        ports = ports or free_ports(2 * count)
        addresses = [f"127.0.0.1:{port}" for port in ports[:count]]
        if count > 1:
            flags = ("--bootstrap-expect", str(count), *flags)
        self.nodes: list[NodeProcess] = []
        for number in range(count):
            pair, node_id = (ports[number], ports[count + number]), f"node{number + 1}"
            peers = [address for address in addresses if address != addresses[number]]
            node = NodeProcess(node_id, pair, directory / node_id, peers, *flags)
            node.sources = sources
            self.nodes.append(node)

    def start(self, seconds: float = READY_SECONDS) -> None:
        """Start all and wait until all are voters."""
        if len(self.nodes) == 1:
            bootstrap_single_node(self.nodes[0])
        for node in self.nodes:
            node.start()
        self.wait_until_healthy(seconds)

    def wait_until_healthy(self, seconds: float = READY_SECONDS) -> None:
        """One leader, known to all, and everybody a member in everybody's eyes."""
        eventually("the cluster is whole", self.is_healthy, seconds)

    def is_healthy(self) -> bool:
        """Whether it is so now."""
        statuses = [node.status() for node in self.nodes]
        if any(status is None for status in statuses):
            return False
        leaders = {status["leader_id"] for status in statuses if status}
        return (
            len(leaders) == 1
            and None not in leaders
            and all(
                status["role"] in {"leader", "follower"}
                and len(status["peers"]) == len(self.nodes) - 1
                and all(peer["role"] != "learner" for peer in status["peers"])
                for status in statuses
                if status
            )
        )

    def leader(self) -> NodeProcess:
        """Who leads, as soon as somebody does."""
        return eventually("somebody leads", self._find_leader)

    def _find_leader(self) -> NodeProcess | None:
        leaders = [
            (status["term"], node)
            for node in self.nodes
            if node.process is not None
            and (status := node.status()) is not None
            and status["role"] == "leader"
        ]
        return max(leaders, key=lambda pair: pair[0])[1] if leaders else None

    def wait_until_caught_up(self, seconds: float = READY_SECONDS) -> None:
        """All nodes have applied the same, and have the same digest."""
        eventually("all have applied the same", self._is_caught_up, seconds)

    def _is_caught_up(self) -> bool:
        statuses = [node.status() for node in self.nodes]
        if any(status is None for status in statuses):
            return False
        return len({(s["applied_index"], s["digest"]) for s in statuses if s}) == 1

    def logs(self) -> str:
        """The end of what each node printed, for a failed test to show."""
        return "\n".join(
            f"--- {node.node_id}\n{node.log_path.read_text(errors='replace')[-4000:]}"
            for node in self.nodes
            if node.log_path.exists()
        )

    def kill_all(self) -> None:
        """Kill -9 whatever runs."""
        for node in self.nodes:
            if node.process is not None:
                node.kill()


@contextmanager
def running_cluster(
    directory: Path, count: int, *flags: str, sources: Path | None = None
) -> Iterator[Cluster]:
    """A whole cluster, gone at the end; its logs are printed if something goes wrong."""
    cluster = Cluster(directory, count, *flags, sources=sources)
    try:
        cluster.start()
        yield cluster
    except BaseException:
        print(cluster.logs())
        raise
    finally:
        cluster.kill_all()
