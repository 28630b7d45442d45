"""Two hosts, each with PostgreSQL, Patroni and one anchor node, and a directory as the witness.

All programs of a host share its address, so the packet filter cuts them off together. The writers
run elsewhere and always reach both hosts.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import yaml

from anchor.security import pki_directory
from tests.compatibility.patroni.databases import Database
from tests.compatibility.patroni.programs import Programs
from tests.compatibility.patroni.replication import TIMEOUT_SECONDS, Replication, wait_until
from tests.compatibility.patroni.rows import Writer, find_two_primaries
from tests.soak.faults.host import admin_request
from tests.soak.witness.pair import Pair, PairHost
from tests.soak.witness.scenarios import accepts_write
from tests.support.cluster.secure import make_secure
from tests.support.docs.recipes import Recipes
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

# A lost host is silent and its programs are killed. An isolated one reaches neither the other host
# nor the witness. After a link failure, both still reach the witness.
FAILURES = ("loss", "isolation", "link")


class SecurePair(Pair):
    """Two hosts with TLS, whose certificates are in ``secure``."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, "directory", flags=())
        self.secure = create_pki(directory / "secure")

    def _new_host(
        self, number: int, ports: tuple[int, int], peers: list[str], address: str
    ) -> PairHost:
        host = super()._new_host(number, ports, peers, address)
        pki_directory.add(self.secure, {host.node_id: [address]})
        make_secure(host, self.secure)
        return host


class Roles(NamedTuple):
    """The roles of the host that fails."""

    is_primary: bool
    is_raft_leader: bool

    def __str__(self) -> str:
        database = "primary" if self.is_primary else "standby"
        return f"{database} and Raft {'leader' if self.is_raft_leader else 'follower':8}"


class Outcome(NamedTuple):
    """The host that failed, the primary afterwards, and the downtimes."""

    victim: str
    primary: str
    store_seconds: float
    database_seconds: float
    was_restarted: bool  # the primary stayed, but Patroni demoted it in between

    def __str__(self) -> str:
        return (
            f"on {self.victim}: {self.store_seconds:4.1f} {self.database_seconds:5.1f}, "
            f"then {self.primary} is the primary{' again' if self.was_restarted else ''}"
        )


def roles_of_round(number: int) -> list[Roles]:
    """Return all four combinations, in an order in which each host fails twice."""
    leads = (True, False) if number % 2 == 0 else (False, True)
    return [Roles(is_primary, each) for each in leads for is_primary in (True, False)]


class TwoHosts(Replication):
    """Each Patroni uses only the node on its own host."""

    def __init__(self, directory: Path, programs: Programs, pair: SecurePair, ttl: int) -> None:
        self._pair = pair
        self._nodes: dict[Database, PairHost] = {}
        self._monitors: list[Writer] = []
        recipe = Recipes(pair.all, pair.secure).configuration("etcd", "patroni.yml", "patroni")
        for number, node in enumerate(pair.all, 1):
            database = Database(f"db{number}", directory, programs, ttl, node.host)
            own_node = {"hosts": f"{node.host}:{node.http_port}", "use_proxies": True}
            database.configure(json.dumps({"etcd3": yaml.safe_load(recipe)["etcd3"] | own_node}))
            shim = str(pair.directory / "own_address.so")
            database.environment = {"LD_PRELOAD": shim, "OWN_ADDRESS": node.host}
            self._nodes[database] = node
        super().__init__(directory, programs, list(self._nodes))

    def start(self) -> None:
        """Also start the writers that any primary acknowledges, with or without a standby."""
        super().start()
        for database in self.databases:
            self._monitors.append(Writer(database, self._directory, self._programs, "local"))
        wait_until("the monitor writes rows", self._monitors[0].read)

    def stop(self) -> None:
        """Stop all writers and kill the databases."""
        for monitor in self._monitors:
            monitor.stop()
        super().stop()

    def wait_until_healthy(self) -> None:
        """Also wait until the store names the standby. Only then may Patroni promote it."""

        def names_standby(database: Database) -> bool:
            status, response = database.request("GET", "/cluster")
            members = json.loads(response)["members"] if status == 200 else ()
            return any(member["role"] == "sync_standby" for member in members)

        super().wait_until_healthy()
        wait_until("the store names the standby", lambda: names_standby(self.primary()))

    def fail(self, failure: str, roles: Roles, *, returns: bool = True) -> Outcome:
        """Fail the host with these roles until rows are written again. Then it may return."""
        self.wait_until_healthy()
        primary = self.primary()
        victim = primary if roles.is_primary else self._other(primary)
        node, timeline = self._nodes[victim], self._timeline()
        self._move_leadership(node if roles.is_raft_leader else self._pair.other(node))
        with ExitStack() as stack:
            if failure != "link":
                stack.enter_context(node.witness_fault("hang"))
            stack.enter_context(self._pair.link_cut())
            began = time.monotonic()
            if failure == "loss":
                node.kill()
                victim.kill()
            survivor = eventually("one node serves alone", self._serving_alone, TIMEOUT_SECONDS)
            store_seconds = time.monotonic() - began
            assert failure == "link" or survivor is not victim
            wait_until("the survivor is the primary", lambda: survivor.is_primary)
            database_seconds = self.gap_since(began)
            was_restarted = survivor is primary and self._timeline() != timeline
            if survivor is not primary:  # until then, the monitors could still see two primaries
                wait_until("the old primary has stepped down", lambda: not _is_writable(primary))
        if failure == "loss" and returns:
            node.start()
            victim.start()
        return Outcome(victim.name, survivor.name, store_seconds, database_seconds, was_restarted)

    def _other(self, database: Database) -> Database:
        return next(each for each in self.databases if each is not database)

    def _timeline(self) -> int:
        return max(writer.rows[-1].timeline for writer in self.writers if writer.read())

    def _move_leadership(self, node: PairHost) -> None:
        """Wait until this node leads a cluster with full redundancy."""

        def leads() -> bool:
            if self._pair.cluster.leader() is not node:
                admin_request(node, "/leader", node)
            return self._pair.cluster.is_healthy() and self._pair.cluster.leader() is node

        wait_until(f"{node.node_id} leads with full redundancy", leads)

    def _serving_alone(self) -> Database | None:
        for database, node in self._nodes.items():
            if node.witness().get("holders") == [node.node_id] and accepts_write(node):
                return database
        return None

    def violations(self) -> list[str]:
        """Also check that the two databases never accepted the monitors' rows at the same time."""
        rows = [row for monitor in self._monitors for row in monitor.read()]
        faults = super().violations() + find_two_primaries(rows)
        timelines = {row.timeline for writer in self.writers for row in writer.rows}
        if unseen := timelines - {row.timeline for row in rows}:
            faults.append(f"the monitors wrote no row on the timelines {sorted(unseen)}")
        return faults


def _is_writable(database: Database) -> bool:
    status = database.status()
    return status.get("state") == "running" and status.get("role") == "primary"


@contextmanager
def running_hosts(directory: Path, programs: Programs, ttl: int) -> Iterator[TwoHosts]:
    """Run both hosts with anchor's default settings, and end them."""
    (directory / "store").mkdir()
    with (
        SecurePair(directory / "store") as pair,
        TwoHosts(directory, programs, pair, ttl).running() as hosts,
    ):
        yield hosts
