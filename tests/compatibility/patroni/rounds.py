"""The failover scenario: two databases and a three-node store, under continuous writes."""

from __future__ import annotations

import time
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, NamedTuple, cast

from tests.benchmarks.harness.stores import Anchor
from tests.compatibility.patroni.databases import Database
from tests.compatibility.patroni.replication import Replication, wait_until
from tests.support.docs.recipes import Recipes

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.benchmarks.harness.stores import Store
    from tests.compatibility.patroni.programs import Programs
    from tests.support.cluster.processes import Cluster


class Round(NamedTuple):
    """The write downtime of each kind of failover, in seconds."""

    primary_killed: float
    leader_killed: float
    leader_restarted: float
    switched_over: float


class SecureAnchor(Anchor):
    """A cluster with TLS, as the manual's configuration of Patroni expects."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.enable_tls(directory / "secure")
        self.recipes = Recipes(cast("Cluster", self._cluster).nodes, directory / "secure")


def _store_configuration(store: Store) -> str:
    if isinstance(store, SecureAnchor):
        return store.recipes.configuration("etcd", "patroni.yml", "patroni")
    return f"etcd3:\n  hosts: {','.join(url.removeprefix('http://') for url in store.urls())}\n"


class Databases(Replication):
    """Two databases that use all nodes of a running store."""

    def __init__(self, directory: Path, programs: Programs, store: Store, ttl: int) -> None:
        databases = [Database(name, directory, programs, ttl) for name in ("db1", "db2")]
        configuration = _store_configuration(store)
        for database in databases:
            database.configure(configuration)
        super().__init__(directory, programs, databases)
        self._store = store

    def kill_primary(self) -> float:
        """Kill the primary, wait for the failover, and restart it. Return the downtime."""
        primary, started_at = self.primary(), time.monotonic()
        primary.kill()
        gap = self.gap_since(started_at)
        primary.start()
        self.wait_until_healthy()
        return gap

    def restart_store_leader(self, *, kills: bool) -> float:
        """Stop and restart the store's leader, which must not cause a PostgreSQL failover."""
        primary, started_at = self.primary(), time.monotonic()
        if kills:
            self._store.kill_leader()
        else:
            self._store.stop_leader()
        self._wait_for_store_contact()
        self._store.restart_stopped()
        self._wait_for_store_contact()
        assert primary.is_primary, "PostgreSQL failed over unnecessarily"
        return self.gap_since(started_at)

    def _wait_for_store_contact(self) -> None:
        """Wait until both Patronis have reached the store again."""
        now = time.time()
        wait_until(
            "both reach the store",
            lambda: all(each.status().get("dcs_last_seen", 0) > now for each in self.databases),
        )

    def switch_over(self) -> float:
        """Perform a planned switchover. Return the downtime."""
        self.wait_until_healthy()
        primary, started_at = self.primary(), time.monotonic()
        (other,) = (each for each in self.databases if each is not primary)
        switchover = {"leader": primary.name, "candidate": other.name}
        status, response = primary.request("POST", "/switchover", switchover)
        assert status == 200, response
        gap = self.gap_since(started_at)
        self.wait_until_healthy()
        assert other.is_primary
        return gap

    def run_round(self) -> Round:
        """Run each kind of failover once."""
        return Round(
            self.kill_primary(),
            self.restart_store_leader(kills=True),
            self.restart_store_leader(kills=False),
            self.switch_over(),
        )

    def faults(self, rounds: int) -> list[str]:
        """Return the violations found after this many rounds."""
        faults = self.violations()
        timelines = {row.timeline for writer in self.writers for row in writer.rows}
        if len(timelines) != 1 + 2 * rounds:
            faults.append(f"timelines {sorted(timelines)} after {rounds} rounds")
        return faults


@contextmanager
def running_databases(
    directory: Path, programs: Programs, store: Store, ttl: int
) -> Iterator[Databases]:
    """Run all of it, and end it."""
    with ExitStack() as stack:
        stack.callback(store.stop)
        store.start()
        yield stack.enter_context(Databases(directory, programs, store, ttl).running())
