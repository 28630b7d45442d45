"""Three-member clusters of anchor or etcd, with each member in its own network namespace.

Both stores run with their default settings, except that etcd's storage quota is raised. Both are
queried through etcd's JSON API, so the same code decides when they are ready.
"""

from __future__ import annotations

import ctypes
import http.client
import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from anchor.backup.continuous.archiver import CHECK_SECONDS
from anchor.backup.continuous.turns import CHANGE_SECONDS
from tests.benchmarks.comparison.client import Login
from tests.benchmarks.comparison.delay import Delay
from tests.benchmarks.comparison.disks import Disk, emulated_disk
from tests.benchmarks.comparison.results import ETCD, OURS
from tests.benchmarks.harness.stores import ETCD_FLAGS
from tests.support.cluster import processes
from tests.support.cluster.processes import ServerProcess, children_of, wait_until_gone
from tests.support.etcd.servers import EtcdCluster
from tests.support.kubernetes.network import NAMESPACES, Network
from tests.support.programs.debian import unpack_packages
from tests.support.waiting import eventually

MEMBERS = 3
PEER_PORT, CLIENT_PORT = 2380, 2379
_PORTS = [PEER_PORT] * MEMBERS + [CLIENT_PORT] * MEMBERS
_CLONE_NEWNS, _CLONE_NEWNET = 0x20000, 0x40000000
_IDLE_CORES, _IDLE_SECONDS, _MAX_SETTLE_SECONDS = 0.2, 0.15, 20
_numbers = itertools.count()


class Anchor(NamedTuple):
    """A version of anchor. ``sources`` is the directory of another commit."""

    name: str = OURS
    sources: Path | None = None
    flags: Sequence[str] = ()
    has_archive: bool = False  # continuous backup to a directory that the members share
    command_prefix: Sequence[str] = ()  # a program that executes each member

    def servers(self, directory: Path, hosts: Sequence[str]) -> Sequence[ServerProcess]:
        """Return a member for each host, without starting it."""
        flags = self.flags
        if self.has_archive:
            (directory / "archive").mkdir()
            flags = (f"--backup-to={directory / 'archive'}", "--backup-continuous", *flags)
        nodes = processes.Cluster(
            directory, MEMBERS, *flags, sources=self.sources, hosts=hosts, ports=_PORTS
        ).nodes
        for node in nodes:
            node.command_prefix = self.command_prefix
        return nodes

    def create_user(self, _members: Sequence[Member]) -> Login | None:
        """Return the clients' credentials for the running members. This store needs none."""
        return None


class Etcd(NamedTuple):
    """An etcd program."""

    program: Path
    name: str = ETCD

    @classmethod
    def newest(cls) -> Etcd:
        """Fetch the etcd of Debian unstable, which is newer than that of conda-forge."""
        return cls(unpack_packages("sid", "etcd-server") / "usr/bin/etcd")

    def version(self) -> str:
        """Return the version number."""
        return subprocess.check_output([self.program, "--version"], text=True).split()[2]

    def servers(self, directory: Path, hosts: Sequence[str]) -> Sequence[ServerProcess]:
        """Return a member for each host, without starting it."""
        return EtcdCluster(
            directory, MEMBERS, *ETCD_FLAGS, etcd=self.program, hosts=hosts, ports=_PORTS
        ).nodes

    def create_user(self, _members: Sequence[Member]) -> Login | None:
        """Return the clients' credentials for the running members. This store needs none."""
        return None


Store = Anchor | Etcd


@cache
def _network() -> Network:
    """Move this process into a private network, which disappears when its last process exits."""
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS | _CLONE_NEWNET):
        reason = os.strerror(ctypes.get_errno())
        raise SystemExit(f"cannot create network namespaces ({reason}); run this command as root")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    return Network()


@cache
def _delay() -> Delay:
    """Return the delaying link of the private network."""
    _network()
    return Delay()


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of all threads of a process, more precisely than ``/proc`` does."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock ID of clock_getcpuclockid(3)


def _cpu_seconds_of_exited_children(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    user_ticks, system_ticks = map(int, fields[13:15])  # cutime and cstime in proc_pid_stat(5)
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


class Member:
    """A server in its network namespace."""

    def __init__(self, namespace: str, server: ServerProcess) -> None:
        self.namespace, self.host, self._server = namespace, server.host, server
        self.endpoint = f"{server.host}:{CLIENT_PORT}"
        self.headers: dict[str, str] = {}  # for the JSON API
        server.command_prefix = (
            "nsenter",
            f"--net={NAMESPACES / namespace}",
            *server.command_prefix,
        )

    def start(self) -> None:
        """Start the process without waiting for it."""
        _network().reconnect(self.namespace)
        self._server.start()

    def pids(self) -> list[int]:
        """Return the process IDs. anchor has a supervisor and a main process."""
        process = self._server.process
        return [process.pid, *children_of(process.pid)] if process else []

    def main_pid(self) -> int:
        """Return the ID of the process that runs Raft."""
        return self.pids()[:2][-1]

    def memory_mebibytes(self, kind: str) -> float:
        """Return the ``Rss`` or ``Pss`` of all processes. The latter divides shared pages."""
        texts = (Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in self.pids())
        return sum(int(text.partition(f"\n{kind}:")[2].split()[0]) for text in texts) / 1024

    def written_bytes(self) -> int:
        """Return the bytes that all processes have sent to the disk or its page cache."""
        texts = (Path(f"/proc/{pid}/io").read_text() for pid in self.pids())
        return sum(int(text.partition("\nwrite_bytes:")[2].split()[0]) for text in texts)

    def freeze(self) -> None:
        """Send SIGSTOP and wait until it has taken effect."""
        stats = [Path(f"/proc/{pid}/stat") for pid in self.pids()]
        self._signal(signal.SIGSTOP)
        eventually("it has stopped", lambda: all(") T " in s.read_text() for s in stats), 60, 0.001)

    def disconnect(self) -> None:
        """Take the host's link down until the next start, as if it had lost power."""
        _network().disconnect(self.namespace)

    def crash(self) -> None:
        """Send SIGKILL without waiting, because releasing a large memory takes time."""
        self._signal(signal.SIGKILL)

    def _signal(self, number: signal.Signals) -> None:
        for pid in self.pids():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self) -> None:
        """Send SIGKILL and wait until all processes have exited."""
        if pids := self.pids():
            self.crash()
            self._server.kill()
            wait_until_gone(pids)

    def call(self, path: str, body: str = "{}") -> dict[str, Any] | None:
        """Send a request to etcd's JSON API. Return None if it fails."""
        if self._server.has_exited:
            raise SystemExit(f"a member has exited:\n{self._server.log_path.read_text()[-2000:]}")
        try:
            code, _, content = self._server.request(
                "POST", f"/v3/{path}", body.encode(), self.headers, timeout=2
            )
        except OSError, http.client.HTTPException:
            return None
        return json.loads(content) if code == http.client.OK else None

    def serves(self) -> bool:
        """Return whether a linearizable read succeeds."""
        return self.call("kv/range", '{"key": "AA=="}') is not None

    def leads(self) -> bool:
        """Return whether this member is the leader."""
        status = self.call("maintenance/status")
        return status is not None and status.get("leader") == status["header"]["member_id"]


class Cluster:
    """The three members of a store. They keep their data on ``disks``, or else in ``directory``."""

    def __init__(self, store: Store, directory: Path, disks: Sequence[Disk] = ()) -> None:
        self.store, self.name, self.disks = store, store.name, disks
        self.login: Login | None = None
        namespaces = [f"member{next(_numbers)}" for _ in range(MEMBERS)]
        servers = store.servers(directory, list(map(_network().attach, namespaces)))
        for server, disk in zip(servers, disks, strict=False):
            server.directory = disk.path / server.node_id
            # A member that outlived this process would keep the disks mounted.
            server.command_prefix = ("setpriv", "--pdeathsig=KILL", *server.command_prefix)
        self.members = list(map(Member, namespaces, servers))
        self.learners: list[Member] = []
        self._directory, self._peers = directory, [server.address for server in servers]

    @contextmanager
    def with_learners(self, count: int) -> Iterator[None]:
        """Add learners to a cluster of anchor. The other methods cover only the voters."""
        with ExitStack() as stack:
            for name in (f"learner{next(_numbers)}" for _ in range(count)):
                arguments = name, (PEER_PORT, CLIENT_PORT), self._directory / name, self._peers
                node = processes.NodeProcess(*arguments, "--learner", host=_network().attach(name))
                node.sources = self.store.sources
                learner = Member(name, node)
                stack.callback(_network().detach, name)
                stack.callback(learner.kill)
                learner.start()
                eventually(f"{name} serves", learner.serves)
                self.learners.append(learner)
            yield

    def wait_until_ready(self) -> None:
        """Wait until all members vote and serve."""

        def is_ready() -> bool:
            listed = (self.members[0].call("cluster/member/list") or {}).get("members", [])
            voters = sum(not member.get("isLearner") for member in listed)
            return voters == len(self.members) and all(m.serves() for m in self.members)

        eventually(f"{self.name} is ready", is_ready)

    def leader_first(self) -> list[Member]:
        """Return the members, starting with the leader."""
        leader = eventually(
            "there is a leader", lambda: next(filter(Member.leads, self.members), 0)
        )
        return sorted(self.members, key=lambda member: member is not leader)

    def endpoints(self) -> list[str]:
        """Return the client addresses, starting with the leader's."""
        return [member.endpoint for member in self.leader_first()]

    def term(self) -> int:
        """Return the current Raft term."""
        return int(self.leader_first()[0].call("maintenance/status")["raftTerm"])

    def cpu_seconds(self) -> float:
        """Return the CPU time that all members have used."""
        pids = [pid for member in self.members for pid in member.pids()]
        total = sum(map(cpu_seconds, pids))
        for member in self.members if getattr(self.store, "has_archive", False) else ():
            for pid in children_of(member.main_pid()):
                with suppress(OSError):  # the process of a full backup exits
                    total += cpu_seconds(pid)
            total += _cpu_seconds_of_exited_children(member.main_pid())
        return total

    def written_bytes(self) -> int:
        """Return the bytes that all members have written to disk."""
        return sum(member.written_bytes() for member in self.members)

    def wait_for_backup(self) -> None:
        """Wait until a continuous backup, if there is one, has begun to save the latest writes."""
        if getattr(self.store, "has_archive", False):
            time.sleep(CHANGE_SECONDS + CHECK_SECONDS)

    def settle(self) -> None:
        """Wait for background work, such as compactions, so that it cannot slow the next run."""

        def is_idle() -> bool:
            before = self.cpu_seconds()
            time.sleep(_IDLE_SECONDS)
            return self.cpu_seconds() - before < _IDLE_CORES * _IDLE_SECONDS

        with suppress(AssertionError):  # a store that stays busy is measured as it is
            eventually(f"{self.name} is idle", is_idle, _MAX_SETTLE_SECONDS, poll_seconds=0)


@contextmanager
def running(
    stores: Sequence[Store], round_trip_ms: int = 0, file_system: str | None = None
) -> Iterator[list[Cluster]]:
    """Yield a new, empty cluster of each store, with this round trip between its members.

    With a ``file_system``, each member gets an emulated disk of its own.
    From the first call on, this process can reach no other network. Fetch all programs before.
    """
    with ExitStack() as stack:
        directory = Path(tempfile.mkdtemp())
        stack.callback(shutil.rmtree, directory)
        _network()  # first, or its mount namespace would copy the disks' mounts
        clusters = []
        for store in stores:
            file_systems = [file_system] * MEMBERS if file_system else []
            disks = [stack.enter_context(emulated_disk(each)) for each in file_systems]
            clusters.append(Cluster(store, Path(tempfile.mkdtemp(dir=directory)), disks))
        for cluster in clusters:
            if round_trip_ms:
                _delay().round_trip_ms = round_trip_ms
                _delay().add({member.namespace: member.host for member in cluster.members})
            for member in cluster.members:
                stack.callback(_network().detach, member.namespace)
                stack.callback(member.kill)
                member.start()
        for cluster in clusters:
            cluster.wait_until_ready()
            cluster.login = cluster.store.create_user(cluster.members)
        if round_trip_ms:
            first, second, _ = clusters[0].members
            _delay().calibrate(first.host, second.namespace)
        yield clusters
