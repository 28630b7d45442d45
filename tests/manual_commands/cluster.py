"""A cluster with a past, made by real etcd and the last release on a clock that is set back.

===========  ======================================================================================
90 days ago  etcd's snapshot is restored, with its keys, a lease and users. Three nodes run with TLS
             and an archive. The users of ``GRANTS`` get their tokens.
7 days ago   ``app/flag`` changes from ``etcd`` to ``archived``. Only the archive still has that.
2 hours ago  ``app/flag`` becomes ``recent``, and ``LOCKS`` locks come and go. A rollout and a
             schedule leave their records, and an instance of ``mail`` enters maintenance. The
             restored member, ``node0``, dies and is replaced by ``node1``.
now          The nodes are upgraded to this version, one at a time.
===========  ======================================================================================

The nodes have the default ports, so they need a network namespace.
"""

from __future__ import annotations

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from anchor.client import Client
from tests.support.agent.discovery_programs import running
from tests.support.cli.processes import environment
from tests.support.cluster.clocks import HostClock
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster, NodeProcess, command
from tests.support.cluster.secure import make_secure
from tests.support.cluster.shims import compile_shim
from tests.support.etcd.servers import LOGIN_TIMEOUT, program, running_etcd
from tests.support.released.running import require_sources, restart
from tests.support.released.versions import RELEASED
from tests.support.waiting import eventually

LOCKS, LOCK_CLIENTS = 20_000, 40
HOUR, DAY = 3600, 86_400
PASSWORD = "from-etcd"  # noqa: S105 - of the users root and app


def read_write(*prefixes: str) -> list[str]:
    """Return the flags that grant both permissions."""
    return [f"--{kind}={prefix}" for prefix in prefixes for kind in ("read", "write")]


GRANTS = {
    "app": [],  # its role from etcd reads and writes app/
    "deployer": read_write("shop/", "files/", "rollouts/shop/"),
    "shop": ["--read=shop/", "--read=common/", "--read=files/", *read_write("rollouts/shop/")],
    "jobs": read_write("nightly/", "scheduler/", "jobs/cleanup.ticks", "jobs/report", "report"),
    "mail": read_write("services/mail/", "instance-states/services/mail/"),
    "prometheus": [
        "--state",
        "--read=services/",
        "--read=instance-states/services/",
        "--read=jobs/",
        "--read=rollouts/",
    ],
}


class PastCluster(Cluster):
    """The members ``node1`` to ``node3``, with all their files in one directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.secure = directory / "secure"
        self.archive = directory / "mnt/nas/backups"
        self.nodes = [self.new_node(f"node{number}", 7000 + number) for number in (1, 2, 3)]

    def new_node(self, node_id: str, port: int, *flags: str) -> NodeProcess:
        """Prepare a node with the cluster's flags. Its certificate must exist."""
        peers = [f"127.0.0.1:{each}" for each in (7001, 7002, 7003) if each != port]
        node = NodeProcess(node_id, (port, port + 1000), self.directory / "data" / node_id, peers)
        node.command_prefix = ["env"]  # a forked node would be outside the network namespace
        make_secure(node, self.secure, f"--backup-to={self.archive}", "--backup-continuous", *flags)
        return node

    def token_file(self, user: str) -> Path:
        """Return the file with the token of ``admin`` or of a user of ``GRANTS``."""
        return self.secure / f"{user}.token"

    def credentials(self, user: str) -> dict[str, str]:
        """Return the environment variables of a user's clients."""
        return {
            "ANCHOR_CA": str(self.secure / "ca.crt"),
            "ANCHOR_TOKEN_FILE": str(self.token_file(user)),
        }

    def client(self, user: str = "admin") -> Client:
        """Return a new client of a user."""
        return Client(
            [node.url for node in self.nodes],
            ca=self.secure / "ca.crt",
            token_file=self.token_file(user),
            timeout=RESPONSE_SECONDS,
        )

    def wait_until_archived(self) -> None:
        """Wait until the archive has every change so far."""
        revision = self.leader().status()["revision"]

        def is_archived() -> bool:
            archives = ((node.status() or {}).get("archive") or {} for node in self.nodes)
            return any((each.get("revision") or 0) >= revision for each in archives)

        eventually("the archive is current", is_archived)


class _Release:
    """Runs the last release on a clock that is set back."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._sources = require_sources(RELEASED[-1])
        self.clock = HostClock(directory / "clock", -90 * DAY)
        self._variables = {
            "LD_PRELOAD": str(compile_shim("clock_jumps", directory)),
            "CLOCK_OFF_BY": str(self.clock.path),
            "PYTHONPATH": str(self._sources),
            "XDG_CONFIG_HOME": str(directory / "release-config"),  # links to the admin token
        }

    def start(self, node: NodeProcess) -> None:
        node.sources = self._sources
        node.start(**self._variables, ANCHOR_SNAPSHOT_ENTRIES="500")

    def run(self, *words: str, **variables: str) -> str:
        return subprocess.check_output(
            [*command(self._sources), *words],
            cwd=self._directory,
            env=environment(**self._variables, **variables),
            text=True,
        )

    def running(self, *words: str, **variables: str):
        arguments = [*command(self._sources), *words]
        return running(arguments, self._directory, **self._variables, **variables)


def build(directory: Path) -> None:
    """Leave the files of a stopped ``PastCluster`` in an empty directory."""
    release = _Release(directory)
    _save_etcd_snapshot(directory)
    release.run("secure", "new", "secure", *(f"--node=node{n}=localhost" for n in range(4)))
    release.run("snapshot", "restore", "etcd.db", "--id=node0", "--port=7001", "--dir=data/node0")
    with PastCluster(directory) as cluster:
        cluster.archive.mkdir(parents=True)
        replacement, cluster.nodes[0] = cluster.nodes[0], cluster.new_node("node0", 7001)
        for node in cluster.nodes:
            release.start(node)
        cluster.wait_until_healthy()
        for user, grants in GRANTS.items():
            cluster.token_file(user).write_text(release.run("token", "new", user, *grants))
        for age, value in (7 * DAY, "archived"), (2 * HOUR, "recent"):
            cluster.wait_until_archived()
            release.clock.set(-age)
            release.run("put", "app/flag", value, **cluster.credentials("app"))
        # Automatic compaction counts the time for which the cluster has really run.
        release.run("compact", "--to=now", "--yes")
        _take_locks(cluster)
        _leave_records(cluster, release)

        cluster.nodes[0].lose_disk()
        release.run("member", "remove", "node0", "--endpoints=localhost:8002", "--timeout=1m")
        cluster.nodes[0] = replacement
        release.start(replacement)
        cluster.wait_until_healthy()

        release.clock.set(0)
        for node in cluster.nodes:
            restart(node, None)
            cluster.wait_until_healthy()
        cluster.wait_until_archived()
        for node in cluster.nodes:
            node.stop()


def _save_etcd_snapshot(directory: Path) -> None:
    with running_etcd(directory / "etcd") as etcd:

        def etcdctl(line: str) -> str:
            words = [program("etcdctl"), f"--endpoints={etcd.address}", *line.split()]
            return subprocess.check_output(words, cwd=directory, text=True)

        lease = etcdctl(f"lease grant {DAY}").split()[1]
        for line in (
            "put app/flag etcd",
            "put app/x from-etcd",
            "put shop/pool 10",
            "put common/region eu",
            "put /legacy/config kept",
            f"put /legacy/leader db1 --lease={lease}",
            "role add app",
            "role grant-permission app --prefix readwrite app/",
            f"user add app:{PASSWORD}",
            "user grant-role app app",
            f"user add root:{PASSWORD}",
            "user grant-role root root",
            "auth enable",
            f"{LOGIN_TIMEOUT} --user=root:{PASSWORD} snapshot save etcd.db",
        ):
            etcdctl(line)


def _take_locks(cluster: PastCluster) -> None:
    """Write and delete the key of each lock. They share sessions, which halves the requests."""
    leader = cluster.leader()
    headers = {"Authorization": f"Bearer {cluster.token_file('jobs').read_text().strip()}"}

    def take(first: int) -> None:
        with closing(leader.connection(RESPONSE_SECONDS)) as connection:

            def request(method: str, path: str, body: str = "") -> bytes:
                connection.request(method, path, body, headers)
                response = connection.getresponse()
                assert response.status < 300, response.read()
                return response.read()

            session = json.loads(request("POST", "/sessions", '{"ttl_seconds": 3600}'))["session"]
            for number in range(first, LOCKS, LOCK_CLIENTS):
                request("PUT", f"/kv/nightly/{number:016x}?session={session}", "host1")
                request("DELETE", f"/kv/nightly/{number:016x}")
            request("DELETE", f"/sessions/{session}")

    with ThreadPoolExecutor(LOCK_CLIENTS) as pool:
        list(pool.map(take, range(LOCK_CLIENTS)))


def _leave_records(cluster: PastCluster, release: _Release) -> None:
    sync = "sync", "shop/", "--to=released.yaml", "--rollout=rollouts/shop", "--", "true"
    # With the default grace period, the stopped job would become overdue during the later tests.
    cron = "cron", "jobs/cleanup", "@every 1s", "--grace=24h", "--", "touch", "cleaned"
    with (
        release.running(*sync, **cluster.credentials("shop")) as host,
        release.running(*cron, **cluster.credentials("jobs")) as job,
        release.running("register", "mail", "10.0.0.25:25", **cluster.credentials("mail")) as mail,
    ):
        for pool in "11", "12":
            release.run("put", "shop/pool", pool, **cluster.credentials("deployer"))
            release.run("rollout", "rollouts/shop", "--wait=2m", "--min-hosts=1")
        eventually("the job has run", (cluster.directory / "cleaned").exists)
        eventually("the instance is listed", lambda: release.run("services"))
        release.run("services", "mail", "10.0.0.25:25", "--maintenance=new rack")
        for process in host, job, mail:
            process.terminate()
            process.wait(RESPONSE_SECONDS)
