"""The failover scenario: two databases and a three-node store, under continuous writes."""

from __future__ import annotations

import time
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from tests.cluster.processes import eventually
from tests.etcd.patroni.databases import Database
from tests.etcd.patroni.rows import TABLE, Writer, find_violations

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.benchmarks.harness.stores import Store
    from tests.etcd.patroni.programs import Programs

TIMEOUT_SECONDS = 120.0
POLL_SECONDS = 0.5  # polling loads Patroni and its database


class Round(NamedTuple):
    """The write downtime of each kind of failover, in seconds."""

    primary_killed: float
    leader_killed: float
    leader_restarted: float
    switched_over: float


def _await(what: str, condition: Callable[[], object]) -> None:
    eventually(what, condition, TIMEOUT_SECONDS, POLL_SECONDS)


class Databases:
    """Two databases and their writers."""

    def __init__(self, directory: Path, programs: Programs, store: Store, ttl: int) -> None:
        self._programs = programs
        self._store = store
        self._directory = directory
        self.databases = [Database(name, directory, programs, ttl) for name in ("db1", "db2")]
        self.writers: list[Writer] = []

    def start(self) -> None:
        """Start both databases and their writers."""
        addresses = [url.removeprefix("http://") for url in self._store.urls()]
        first, second = self.databases
        for database in self.databases:
            database.configure(addresses)
        first.start()
        _await("there is a primary", lambda: first.is_primary)
        self._programs.query(first.port, TABLE)
        second.start()
        self.wait_until_healthy()
        self.writers = [Writer(each, self._directory, self._programs) for each in self.databases]
        _await("rows are written", self.writers[0].read)

    def stop(self) -> None:
        """Stop the writers and kill the databases."""
        for writer in self.writers:
            writer.stop()
        for database in self.databases:
            database.kill()

    def wait_until_healthy(self) -> None:
        """Wait for a primary and a synchronous standby."""
        _await(
            "one leads and the other follows",
            lambda: (
                any(each.is_primary for each in self.databases)
                and any(each.is_synchronous for each in self.databases)
            ),
        )

    def primary(self) -> Database:
        """Return the current primary."""
        return next(each for each in self.databases if each.is_primary)

    def _gap_since(self, started_at: float) -> float:
        """Wait for a new row, and return the longest gap between rows since ``started_at``."""

        def ended() -> list[float]:
            rows = [row for writer in self.writers for row in writer.read()[-5000:]]
            return sorted(row.ended for row in rows if row.ended > started_at)

        now = time.monotonic()
        _await("rows are written", lambda: [at for at in ended() if at > now])
        return max(after - before for before, after in pairwise([started_at, *ended()]))

    # --- Failovers ---

    def kill_primary(self) -> float:
        """Kill the primary, wait for the failover, and restart it. Return the downtime."""
        primary, started_at = self.primary(), time.monotonic()
        primary.kill()
        gap = self._gap_since(started_at)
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
        return self._gap_since(started_at)

    def _wait_for_store_contact(self) -> None:
        """Wait until both Patronis have reached the store again."""
        now = time.time()
        _await(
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
        gap = self._gap_since(started_at)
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
        for writer in self.writers:
            writer.stop()
        rows = [row for writer in self.writers for row in writer.read()]
        found = self._programs.query(self.primary().port, "SELECT writer, number FROM rows")
        present = {
            (name, int(number)) for name, _, number in (each.partition("|") for each in found)
        }
        faults = find_violations(rows, present)
        timelines = {row.timeline for row in rows}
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
        databases = Databases(directory, programs, store, ttl)
        stack.callback(databases.stop)
        try:
            databases.start()
            yield databases
        except BaseException:
            for database in databases.databases:
                print(f"--- {database.name}\n{database.log()}")
            raise
