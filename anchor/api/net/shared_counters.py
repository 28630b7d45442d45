"""Counters that all processes of a node see: so they add up whenever anybody looks.

They are in memory that is shared by whoever was forked after it was made. Each process writes in a
row of its own, and the next one in its place goes on with it.
"""

from __future__ import annotations

import mmap
from typing import TYPE_CHECKING

from anchor.api.net.connections import Connections

if TYPE_CHECKING:
    from anchor.api.limits import Limits
    from anchor.api.net.connections import Connection

_STATUSES = 600  # of HTTP: answers are counted by them
_CELLS = _STATUSES + 7
_CELL_BYTES = 8


class _Cell:
    """One number of a row."""

    def __init__(self, place: int) -> None:
        self._place = _STATUSES + place

    def __get__(self, row: Row, _: type[Row]) -> int:
        return row.cells[self._place]

    def __set__(self, row: Row, number: int) -> None:
        row.cells[self._place] = number


class Row:
    """What one process counts.

    ``asking``: connections on which something was asked since the last look. ``encrypted``: those
    of the owner that it cannot give back. ``serves``: whether clients may wait for the process; up
    to date only while it stops.
    """

    connections = _Cell(0)
    asking = _Cell(1)
    encrypted = _Cell(2)
    failed_handshakes = _Cell(3)
    serves = _Cell(4)
    _cpu_us = _Cell(5)
    _spent_us = _Cell(6)  # by those that were in this place before

    def __init__(self, cells: memoryview) -> None:
        self.cells = cells
        self.by_status = cells[:_STATUSES]  # answers about single keys

    @property
    def cpu_seconds(self) -> float:
        """Give the processor time of all that were in this place."""
        return (self._spent_us + self._cpu_us) / 1e6

    def spend(self, cpu_seconds: float) -> None:
        """Say how much processor time this process has taken."""
        self._cpu_us = int(cpu_seconds * 1e6)

    def vacate(self) -> None:
        """Note that the process is gone, and with it its connections."""
        self.connections = self.asking = self.serves = 0
        self._spent_us += self._cpu_us
        self._cpu_us = 0


class Board:
    """A row for each front process, and one for the owner."""

    def __init__(self, fronts: int) -> None:
        size = (fronts + 1) * _CELLS
        cells = memoryview(mmap.mmap(-1, size * _CELL_BYTES)).cast("Q")
        rows = [Row(cells[at : at + _CELLS]) for at in range(0, size, _CELLS)]
        self.owner, self.fronts = rows[0], rows[1:]
        self._rows = rows

    def count_connections(self) -> int:
        """Give how many connections the node has."""
        return sum([row.connections for row in self._rows])

    def count_asking(self) -> int:
        """Give on how many of them something was asked lately."""
        return sum([row.asking for row in self._rows])

    def any_serves(self) -> bool:
        """Tell whether clients may wait for any of the processes."""
        return any(row.serves for row in self._rows)


class SharedConnections(Connections):
    """The connections of one process, whose number is that of all processes."""

    def __init__(self, limits: Limits, board: Board, row: Row) -> None:
        super().__init__(limits)
        self.board = board
        self.row = row
        self.offered = 0  # to the owner, since the last sweep
        row.serves = True

    def __len__(self) -> int:
        return self.board.count_connections()

    def add(self, connection: Connection) -> None:
        super().add(connection)
        self.row.connections = len(self._open)

    def discard(self, connection: Connection) -> None:
        super().discard(connection)
        self.row.connections = len(self._open)

    def sweep(self, elapsed_seconds: float) -> None:
        """Do so, and count those on which something was asked since the last time."""
        super().sweep(elapsed_seconds)
        asking = 0
        for each in self._open:
            if each.served != each.served_before:
                each.served_before = each.served
                asking += 1
        self.row.asking = asking
        self.offered = 0

    def any_serving(self) -> bool:
        """Tell whether a request is under way in any process: none stops before the others may."""
        self.row.serves = super().any_serving()
        return self.board.any_serves()
