"""The acknowledged rows, and the invariants that they must satisfy."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.compatibility.patroni.databases import Database
    from tests.compatibility.patroni.programs import Programs

TABLE = "CREATE TABLE rows (writer text, number int, PRIMARY KEY (writer, number))"


class Row(NamedTuple):
    """An acknowledged insert, with its start and end time and its PostgreSQL timeline."""

    began: float
    ended: float
    timeline: int
    writer: str
    number: int


class Writer:
    """A process that inserts rows into one database whenever that is the primary.

    With ``commit="local"`` it does not wait for the standby. Its rows may then be lost, but they
    reveal a primary that has no standby and so could not acknowledge any other row.
    """

    def __init__(
        self, database: Database, directory: Path, programs: Programs, commit: str = "on"
    ) -> None:
        self.database = database
        self.rows: list[Row] = []
        self._name = f"{database.name}-{commit}"
        path = directory / f"{self._name}.rows"
        arguments = [self._name, database.host, str(database.port), commit]
        with path.open("wb") as output:
            self._process = programs.start(
                [str(Path(__file__).with_name("writer.py")), *arguments],
                stdout=output,
            )
        self._path, self._offset = path, 0

    def read(self) -> list[Row]:
        """Return all rows acknowledged so far."""
        with self._path.open("rb") as file:
            file.seek(self._offset)
            for line in file:
                if line.endswith(b"\n"):
                    self._offset += len(line)
                    began, ended, timeline, number = line.split()
                    times = float(began), float(ended)
                    self.rows.append(Row(*times, int(timeline), self._name, int(number)))
        return self.rows

    def stop(self) -> None:
        """Kill the process."""
        self._process.kill()
        self._process.wait()


def find_violations(rows: Iterable[Row], found: set[tuple[str, int]]) -> list[str]:
    """Return the violations, given the acknowledged rows and those ``found`` at the end."""
    rows = list(rows)
    lost = [row for row in rows if (row.writer, row.number) not in found]
    return [f"lost, though it was acknowledged: {row}" for row in lost] + find_two_primaries(rows)


def find_two_primaries(rows: Iterable[Row]) -> list[str]:
    """Return the overlaps of primaries, given the rows of one writer for each database.

    Each primary has its own timeline. No write may start on a timeline after a write on a later one
    was acknowledged.
    """
    faults = []
    timelines: dict[int, list[Row]] = {}
    for row in sorted(rows, key=lambda row: row.began):
        timelines.setdefault(row.timeline, []).append(row)
    for earlier, later in pairwise(sorted(timelines)):
        last, first = timelines[earlier][-1], min(timelines[later], key=lambda row: row.ended)
        if last.began > first.ended:
            faults.append(f"two primaries took rows at the same time: {last} and {first}")
    for timeline, written in timelines.items():
        if len({row.writer for row in written}) > 1:
            faults.append(f"two databases took rows on timeline {timeline}")
    return faults
