"""Starts nodes as processes, the way a user does.

Nodes run from the built ``anchor.pyz`` named by ``FILE_UNDER_TEST``, or else from the sources. A
node can also run from the source directory of another version (``tests.released``).

``ServerProcess`` and ``ServerCluster`` hold what anchor shares with etcd
(``tests.support.etcd.servers``).
"""

from __future__ import annotations

import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import uuid
from abc import ABC, abstractmethod
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Self

from anchor.client.sync_io import close_abandoned_socket
from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.raft import Configuration, Member
from anchor.system.listening import is_loopback
from anchor.testing.options import uses_tls
from tests.support.cluster import forking
from tests.support.ports import free_ports
from tests.support.waiting import READY_SECONDS, eventually

ROOT = Path(__file__).resolve().parents[3]

RESPONSE_SECONDS = 60.0  # only a hang exceeds this, however busy the machine is
PAUSED_SECONDS = 2.0  # for a paused node, which is not expected to respond


def command(sources: Path | None = None) -> list[str]:
    """Return the command that starts anchor. With ``sources``, run it in that directory."""
    file = None if sources else os.environ.get("FILE_UNDER_TEST")
    return [sys.executable, file] if file else [sys.executable, "-m", "anchor"]


def children_of(process_id: int) -> list[int]:
    """Return the IDs of a process's children (Linux)."""
    text = Path(f"/proc/{process_id}/task/{process_id}/children").read_text()
    return [int(child) for child in text.split()]


def descendants_of(process_id: int) -> list[int]:
    """Return the IDs of a process's children, their children and so on (Linux)."""
    with suppress(OSError):  # it has exited
        return [
            each for child in children_of(process_id) for each in (child, *descendants_of(child))
        ]
    return []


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


def wait_until_gone(process_ids: Sequence[int]) -> None:
    """Wait until the processes have exited (Linux)."""
    eventually(f"{process_ids} have exited", lambda: not any(map(is_running, process_ids)))


class HttpsConnection(http.client.HTTPSConnection):
    """Leaks no socket if a stopping server resets the connection before the handshake."""

    def connect(self) -> None:
        try:
            super().connect()
        except OSError as error:
            close_abandoned_socket(error, ssl.SSLSocket)
            raise


class ServerProcess(ABC):
    """One member of a cluster: its command line, its process, and an HTTP client for it."""

    receives_ctrl_c = True  # from the terminal that runs the tests

    def __init__(
        self,
        node_id: str,
        ports: tuple[int, int],
        directory: Path,
        *flags: str,
        host: str = "127.0.0.1",
    ) -> None:
        self.node_id = node_id
        self.host = host
        self.port, self.http_port = ports
        self.directory = directory
        self.log_path = directory.parent / f"{node_id}.log"
        self._flags = flags
        self.command_prefix: Sequence[str] = ()  # a program that executes the server, like nsenter
        self.sources: Path | None = None  # the source directory, to run another version
        self.process: subprocess.Popen[bytes] | None = None
        self._is_paused = False
        self.tls_context: ssl.SSLContext | None = None  # if set, requests use HTTPS
        self.token = ""  # bearer token for requests

    @property
    def address(self) -> str:
        """The address that peers dial."""
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        """The URL for clients."""
        return f"{'https' if self.tls_context else 'http'}://{self.host}:{self.http_port}"

    @abstractmethod
    def command_line(self) -> list[str]:
        """Return the command that ``start`` runs."""

    def start(self, **environment: str) -> None:
        """Start the server with additional environment variables, without waiting for it."""
        if self.sources is not None:  # a release starts more processes from four cores on
            environment.setdefault("ANCHOR_WORKERS", "0")
        self.start_command(self.command_line(), environment, self.sources)

    def start_command(
        self,
        command_line: Sequence[str],
        environment: Mapping[str, str] | None = None,
        cwd: Path | None = None,
    ) -> None:
        """Start the server with this command and additional variables, without waiting for it."""
        arguments = [*self.command_prefix, *command_line]
        variables = {**os.environ, **(environment or {})}
        is_detached = not self.receives_ctrl_c
        self.log_path.parent.mkdir(parents=True, exist_ok=True)
        with self.log_path.open("ab") as log:
            self.process = forking.Popen(
                arguments,
                name=self.node_id,
                cwd=cwd,
                env=variables,
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                start_new_session=is_detached,
            )

    @property
    def has_exited(self) -> bool:
        """Whether the process has exited without being stopped by the test."""
        return self.process is not None and self.process.poll() is not None

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self._terminate(signal.SIGKILL)

    def stop(self) -> int:
        """Send SIGTERM and return the exit code."""
        return self._terminate(signal.SIGTERM)

    def _terminate(self, signal_number: signal.Signals) -> int:
        assert self.process is not None
        self.process.send_signal(signal_number)
        code = self.process.wait(RESPONSE_SECONDS)
        self.process, self._is_paused = None, False
        return code

    def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
        timeout: float = RESPONSE_SECONDS,
    ) -> tuple[int, dict[str, str], bytes]:
        """Send one HTTP request. Raise OSError or HTTPException if there is no response."""
        connection = self.connection(timeout)
        try:
            token = {"Authorization": f"Bearer {self.token}"} if self.token else {}
            connection.request(method, path, body, {**token, **(headers or {})})
            response = connection.getresponse()
            return response.status, dict(response.getheaders()), response.read()
        finally:
            connection.close()

    def connection(self, timeout: float) -> http.client.HTTPConnection:
        """Return a new HTTP or HTTPS connection to the node."""
        address = self.host, self.http_port
        if self.tls_context is None:
            return http.client.HTTPConnection(*address, timeout=timeout)
        return HttpsConnection(*address, timeout=timeout, context=self.tls_context)


class NodeProcess(ServerProcess):
    """An anchor node, which consists of a supervisor and its child, the main process."""

    def __init__(
        self,
        node_id: str,
        ports: tuple[int, int],
        directory: Path,
        peers: list[str],
        *flags: str,
        host: str = "127.0.0.1",
    ) -> None:
        super().__init__(node_id, ports, directory, *flags, host=host)
        self._peers = peers

    def command_line(self) -> list[str]:
        """Return the command that ``start`` runs."""
        arguments = ["--id", self.node_id, "--host", self.host, "--port", str(self.port)]
        arguments += ["--http-port", str(self.http_port), "--dir", str(self.directory)]
        if self._peers:
            arguments += ["--peers", ",".join(self._peers)]
        return [*command(self.sources), *arguments, *self._flags]

    def start(self, **environment: str) -> None:
        """Start the node. In a test's own network, it may run without TLS."""
        if not (is_loopback(self.host) or uses_tls(self._flags)):
            environment.setdefault("ANCHOR_INSECURE", "1")
        super().start(**environment)

    def kill_and_wait(self) -> None:
        """Kill the node, and wait until none of its processes can change a file any more.

        After ``kill``, the main process still finishes its system calls, and its helpers clean up.
        """
        assert self.process is not None
        descendants = descendants_of(self.process.pid)
        self.kill()
        wait_until_gone(descendants)

    def lose_disk(self) -> None:
        """Kill the node and delete its data directory. A restart creates a new incarnation."""
        self.kill_and_wait()
        shutil.rmtree(self.directory)

    def pause(self) -> None:
        """Suspend the node with SIGSTOP. Its connections stay open."""
        self._is_paused = True
        for pid in self._pids():
            os.kill(pid, signal.SIGSTOP)

    def resume(self) -> None:
        """Resume the node after ``pause``."""
        for pid in self._pids():
            os.kill(pid, signal.SIGCONT)
        self._is_paused = False

    def has_come_up(self) -> bool:
        """Return whether the supervisor has started the main process yet (Linux)."""
        return bool(self._children())

    def _pids(self) -> list[int]:
        """Return the IDs of the supervisor and its children (Linux)."""
        assert self.process is not None
        children = self._children()
        assert children, f"{self.node_id} has not come up yet"
        return [self.process.pid, *children]

    def _children(self) -> list[int]:
        assert self.process is not None
        return children_of(self.process.pid)

    def memory_bytes(self) -> int:
        """Return the main process's resident memory (Linux)."""
        status = Path(f"/proc/{self._pids()[1]}/status").read_text()
        return 1024 * int(status.partition("VmRSS:")[2].split()[0])

    def open_files(self) -> int:
        """Return the main process's number of open file descriptors (Linux)."""
        return len(list(Path(f"/proc/{self._pids()[1]}/fd").iterdir()))

    def status(self, timeout: float = RESPONSE_SECONDS) -> dict[str, Any] | None:
        """Return the result of ``GET /status``, or None if the request fails."""
        try:
            timeout = min(timeout, PAUSED_SECONDS) if self._is_paused else timeout
            code, _, body = self.request("GET", "/status", timeout=timeout)
        except OSError, http.client.HTTPException:
            return None
        document: dict[str, Any] = json.loads(body)
        return document if code == 200 else None


def bootstrap_single_node(node: NodeProcess, protocol_version: int = NEWEST_PROTOCOL) -> None:
    """Bootstrap a single-node cluster on disk, skipping the node's wait for an existing one."""
    from anchor.storage import DataDirectory  # noqa: PLC0415 - imports RocksDB

    with closing(DataDirectory.open(node.directory, node.node_id)) as directory:
        http_address = f"{node.host}:{node.http_port}"
        member = Member(node.node_id, node.address, http_address, directory.identity.incarnation)
        configuration = Configuration(
            {member.id: member}, frozenset({member.id}), protocol_version=protocol_version
        )
        directory.bootstrap(uuid.uuid4().hex, configuration)


class ServerCluster[Server: ServerProcess](ABC):
    """The servers of one cluster.

    As a context manager, it kills the servers at the end and prints their logs on failure.
    """

    nodes: list[Server]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        try:
            if error_type is not None:
                print(self.logs())
        finally:
            self.kill_all()

    @abstractmethod
    def is_healthy(self) -> bool:
        """Return whether all nodes are members of a cluster that has a leader."""

    @abstractmethod
    def find_leader(self) -> Server | None:
        """Return the leader, or None if no node reports that it leads."""

    def start(self, seconds: float = READY_SECONDS) -> None:
        """Start all nodes and wait until the cluster is healthy."""
        for node in self.nodes:
            node.start()
        self.wait_until_healthy(seconds)

    def wait_until_healthy(self, seconds: float = READY_SECONDS) -> None:
        """Wait until ``is_healthy`` holds."""
        eventually("the cluster is healthy", self.is_healthy, seconds)

    def leader(self) -> Server:
        """Wait for a leader and return it."""
        return eventually("a leader is elected", self.find_leader)

    def logs(self) -> str:
        """Return the end of each node's log, for a failure report."""
        return "\n".join(
            f"--- {node.node_id}\n{node.log_path.read_text(errors='replace')[-4000:]}"
            for node in self.nodes
            if node.log_path.exists()
        )

    def kill_all(self) -> None:
        """Kill all running nodes, and then wait until none of their processes is left."""
        descendants = []
        for node in self.nodes:
            if node.process is not None:
                if not node.has_exited:  # or another process may have its ID
                    descendants += descendants_of(node.process.pid)
                node.kill()
        wait_until_gone(descendants)


def placements(
    count: int, hosts: Sequence[str] = (), ports: Sequence[int] = ()
) -> list[tuple[str, tuple[int, int]]]:
    """Return each node's host with its peer port and client port.

    ``ports`` lists the peer ports and then the client ports. The default is free ports on
    127.0.0.1.
    """
    hosts, ports = hosts or ["127.0.0.1"] * count, ports or free_ports(2 * count)
    return [(hosts[number], (ports[number], ports[count + number])) for number in range(count)]


class Cluster(ServerCluster[NodeProcess]):
    """Nodes with the same flags that bootstrap one cluster together."""

    def __init__(
        self,
        directory: Path,
        count: int,
        *flags: str,
        sources: Path | None = None,
        hosts: Sequence[str] = (),
        ports: Sequence[int] = (),
    ) -> None:
        """Prepare the nodes without starting them. See ``placements`` for the addresses."""
        places = placements(count, hosts, ports)
        addresses = [f"{host}:{port}" for host, (port, _) in places]
        if count > 1:
            flags = ("--bootstrap-expect", str(count), *flags)
        self.nodes = []
        for number, (host, pair) in enumerate(places):
            node_id = f"node{number + 1}"
            peers = [address for address in addresses if address != addresses[number]]
            node = NodeProcess(node_id, pair, directory / node_id, peers, *flags, host=host)
            node.sources = sources
            self.nodes.append(node)

    def start(self, seconds: float = READY_SECONDS) -> None:
        """Start all nodes and wait until all are voters."""
        if len(self.nodes) == 1:
            bootstrap_single_node(self.nodes[0])
        super().start(seconds)

    def is_healthy(self) -> bool:
        """Return whether all nodes know the same leader and see each other as voters."""
        leaders = set()
        for node in self.nodes:  # the first unhealthy node saves the requests to the others
            status = node.status()
            if (
                status is None
                or status["leader_id"] is None
                or status["role"] not in {"leader", "follower"}
                or len(status["peers"]) != len(self.nodes) - 1
                or any(peer["role"] == "learner" for peer in status["peers"])
            ):
                return False
            leaders.add(status["leader_id"])
        return len(leaders) == 1

    def find_leader(
        self, excluded: Container[NodeProcess] = (), timeout: float = RESPONSE_SECONDS
    ) -> NodeProcess | None:
        """Return the leader with the highest term among the nodes that respond in time."""
        leaders = [
            (status["term"], node)
            for node in self.nodes
            if node.process is not None
            and node not in excluded
            and (status := node.status(timeout)) is not None
            and status["role"] == "leader"
        ]
        return max(leaders, key=lambda pair: pair[0])[1] if leaders else None

    def wait_until_caught_up(self, seconds: float = READY_SECONDS) -> None:
        """Wait until all nodes have applied entries, and have the same applied index and digest."""
        eventually("all nodes have caught up", self._is_caught_up, seconds)

    def _is_caught_up(self) -> bool:
        statuses = [node.status() for node in self.nodes]
        if not all(status and status["applied_index"] for status in statuses):
            return False
        return len({(s["applied_index"], s["digest"]) for s in statuses if s}) == 1


@contextmanager
def running_cluster(
    directory: Path, count: int, *flags: str, sources: Path | None = None
) -> Iterator[Cluster]:
    """Yield a healthy cluster and kill it afterwards. Print its logs on failure."""
    with Cluster(directory, count, *flags, sources=sources) as cluster:
        cluster.start()
        yield cluster
