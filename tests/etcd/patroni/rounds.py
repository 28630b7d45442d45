"""What happens to two databases and the three nodes that they agree by, while rows are written."""

from __future__ import annotations

import time
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from tests.cluster.processes import eventually
from tests.etcd.patroni.databases import Database
from tests.etcd.patroni.rows import TABLE, Writer, faults_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.benchmarks.stores import Store
    from tests.etcd.patroni.programs import Programs

PATIENCE_SECONDS = 120.0
POLL_SECONDS = 0.5  # each look costs a Patroni and its database something


class Round(NamedTuple):
    """For how long no row was acknowledged, in seconds."""

    primary_killed: float
    leader_killed: float
    leader_restarted: float
    switched_over: float


def _await(what: str, look: Callable[[], object]) -> None:
    eventually(what, look, PATIENCE_SECONDS, POLL_SECONDS)


class Databases:
    """Two of them, and whoever writes to them."""

    def __init__(self, directory: Path, programs: Programs, store: Store, ttl: int) -> None:
        self._programs = programs
        self._store = store
        self._directory = directory
        self.both = [Database(name, directory, programs, ttl) for name in ("db1", "db2")]
        self.writers: list[Writer] = []

    def start(self) -> None:
        """Start both, and write from now on."""
        addresses = [url.removeprefix("http://") for url in self._store.urls()]
        first, second = self.both
        for database in self.both:
            database.configure(addresses)
        first.start()
        _await("there is a primary", lambda: first.leads)
        self._programs.query(first.port, TABLE)
        second.start()
        self.wait_until_whole()
        self.writers = [Writer(each, self._directory, self._programs) for each in self.both]
        _await("rows are written", self.writers[0].read)

    def stop(self) -> None:
        """End all of it."""
        for writer in self.writers:
            writer.stop()
        for database in self.both:
            database.kill()

    def wait_until_whole(self) -> None:
        """One leads, and the other has all that is acknowledged."""
        _await(
            "one leads and the other follows",
            lambda: (
                any(each.leads for each in self.both)
                and any(each.is_synchronous for each in self.both)
            ),
        )

    def primary(self) -> Database:
        """Say who leads."""
        return next(each for each in self.both if each.leads)

    def _gap_since(self, began: float) -> float:
        """Wait for a row; give the longest time without any since then."""

        def ended() -> list[float]:
            rows = [row for writer in self.writers for row in writer.read()[-5000:]]
            return sorted(row.ended for row in rows if row.ended > began)

        now = time.monotonic()
        _await("rows are written", lambda: [at for at in ended() if at > now])
        return max(after - before for before, after in pairwise([began, *ended()]))

    # ----------------------------------------------------------------- what happens

    def kill_primary(self) -> float:
        """Have the other take its place; then it comes back."""
        primary, began = self.primary(), time.monotonic()
        primary.kill()
        gap = self._gap_since(began)
        primary.start()
        self.wait_until_whole()
        return gap

    def disturb_store(self, *, kills: bool) -> float:
        """End the leader of the store, which comes back; the primary stays what it is."""
        primary, began = self.primary(), time.monotonic()
        if kills:
            self._store.kill_leader()
        else:
            self._store.stop_leader()
        self._wait_for_news()
        self._store.restart_stopped()
        self._wait_for_news()
        assert primary.leads, "another one leads, without need"
        return self._gap_since(began)

    def _wait_for_news(self) -> None:
        """Wait until each Patroni has heard of the store since."""
        now = time.time()
        _await(
            "both hear of the store",
            lambda: all(each.status().get("dcs_last_seen", 0) > now for each in self.both),
        )

    def switch_over(self) -> float:
        """Have the other lead, as before maintenance."""
        self.wait_until_whole()
        primary, began = self.primary(), time.monotonic()
        (other,) = (each for each in self.both if each is not primary)
        wish = {"leader": primary.name, "candidate": other.name}
        status, answer = primary.ask("POST", "/switchover", wish)
        assert status == 200, answer
        gap = self._gap_since(began)
        self.wait_until_whole()
        assert other.leads
        return gap

    def go_round(self) -> Round:
        """Do all of it once."""
        return Round(
            self.kill_primary(),
            self.disturb_store(kills=True),
            self.disturb_store(kills=False),
            self.switch_over(),
        )

    def faults(self, rounds: int) -> list[str]:
        """Say what is wrong in the end, after so many rounds."""
        for writer in self.writers:
            writer.stop()
        rows = [row for writer in self.writers for row in writer.read()]
        found = self._programs.query(self.primary().port, "SELECT writer, number FROM rows")
        there = {(name, int(number)) for name, _, number in (each.partition("|") for each in found)}
        faults = faults_of(rows, there)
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
            for database in databases.both:
                print(f"--- {database.name}\n{database.log()}")
            raise
