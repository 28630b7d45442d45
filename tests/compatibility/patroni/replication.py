"""A primary and its synchronous standby, under continuous writes."""

from __future__ import annotations

import time
from contextlib import contextmanager
from itertools import pairwise
from typing import TYPE_CHECKING, Self

from tests.compatibility.patroni.rows import TABLE, Writer, find_violations
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.compatibility.patroni.databases import Database
    from tests.compatibility.patroni.programs import Programs

TIMEOUT_SECONDS = 180.0
POLL_SECONDS = 0.5  # polling loads Patroni and its database


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Poll until the condition holds."""
    eventually(what, condition, TIMEOUT_SECONDS, POLL_SECONDS)


class Replication:
    """Two configured databases and their writers."""

    def __init__(self, directory: Path, programs: Programs, databases: list[Database]) -> None:
        self._programs = programs
        self._directory = directory
        self.databases = databases
        self.writers: list[Writer] = []

    @contextmanager
    def running(self) -> Iterator[Self]:
        """Run the databases and the writers. Print the logs on failure."""
        try:
            self.start()
            yield self
        except BaseException:
            for database in self.databases:
                print(f"--- {database.name}\n{database.log()}")
            raise
        finally:
            self.stop()

    def start(self) -> None:
        """Start both databases and their writers."""
        first, second = self.databases
        first.start()
        wait_until("there is a primary", lambda: first.is_primary)
        first.query(TABLE)
        second.start()
        self.wait_until_healthy()
        self.writers = [Writer(each, self._directory, self._programs) for each in self.databases]
        wait_until("rows are written", self.writers[0].read)

    def stop(self) -> None:
        """Stop the writers and kill the databases."""
        for writer in self.writers:
            writer.stop()
        for database in self.databases:
            database.kill()

    def wait_until_healthy(self) -> None:
        """Wait for a primary and a synchronous standby."""
        wait_until(
            "one leads and the other follows",
            lambda: (
                any(each.is_primary and each.has_synchronous_standby for each in self.databases)
                and any(each.is_synchronous for each in self.databases)
            ),
        )

    def primary(self) -> Database:
        """Return the current primary."""
        return next(each for each in self.databases if each.is_primary)

    def gap_since(self, started_at: float) -> float:
        """Wait for a new row, and return the longest gap between rows since ``started_at``."""

        def ended() -> list[float]:
            rows = [row for writer in self.writers for row in writer.read()[-5000:]]
            return sorted(row.ended for row in rows if row.ended > started_at)

        now = time.monotonic()
        wait_until("rows are written", lambda: [at for at in ended() if at > now])
        return max(after - before for before, after in pairwise([started_at, *ended()]))

    def violations(self) -> list[str]:
        """Stop the writers, and return the lost rows and the overlaps of primaries."""
        for writer in self.writers:
            writer.stop()
        rows = [row for writer in self.writers for row in writer.read()]
        found = self.primary().query("SELECT writer, number FROM rows")
        present = {
            (name, int(number)) for name, _, number in (each.partition("|") for each in found)
        }
        return find_violations(rows, present)
