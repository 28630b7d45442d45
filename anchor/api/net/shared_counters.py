"""Counters in shared memory, so that any process of a node can read the totals.

The memory is inherited by processes forked after it is created. Each process writes only its own
row, and a replacement process continues with the row of its slot.
"""

from __future__ import annotations

import mmap
from typing import TYPE_CHECKING

from anchor.api.net.connections import Connections

if TYPE_CHECKING:
    from anchor.api.limits import Limits
    from anchor.api.net.connections import Connection

_STATUSES = 600  # one counter per HTTP status code
_CELLS = _STATUSES + 7
_CELL_BYTES = 8


class _Cell:
    """A descriptor for one counter in a row."""

    def __init__(self, place: int) -> None:
        self._place = _STATUSES + place

    def __get__(self, row: Row, _: type[Row]) -> int:
        return row.cells[self._place]

    def __set__(self, row: Row, number: int) -> None:
        row.cells[self._place] = number


class Row:
    """The counters of one process.

    ``active``: connections with a request since the last sweep. ``relayed_tls``: TLS connections of
    the main process that it cannot hand back. ``busy``: whether clients may be waiting for the
    process; this is current only during shutdown.
    """

    connections = _Cell(0)
    asking = _Cell(1)
    encrypted = _Cell(2)
    failed_handshakes = _Cell(3)
    serves = _Cell(4)
    _cpu_us = _Cell(5)
    _spent_us = _Cell(6)  # used by earlier processes in this slot

    def __init__(self, cells: memoryview) -> None:
        self.cells = cells
        self.by_status = cells[:_STATUSES]  # single-key responses

    @property
    def cpu_seconds(self) -> float:
        """The CPU time of all processes that have had this slot."""
        return (self._spent_us + self._cpu_us) / 1e6

    def spend(self, cpu_seconds: float) -> None:
        """Record the total CPU time of the current process."""
        self._cpu_us = int(cpu_seconds * 1e6)

    def vacate(self) -> None:
        """Reset the row after its process has exited, keeping the accumulated CPU time."""
        self.connections = self.asking = self.serves = 0
        self._spent_us += self._cpu_us
        self._cpu_us = 0


class Board:
    """One row for each frontend and one for the main process."""

    def __init__(self, fronts: int) -> None:
        size = (fronts + 1) * _CELLS
        cells = memoryview(mmap.mmap(-1, size * _CELL_BYTES)).cast("Q")
        rows = [Row(cells[at : at + _CELLS]) for at in range(0, size, _CELLS)]
        self.owner, self.fronts = rows[0], rows[1:]
        self._rows = rows

    def count_connections(self) -> int:
        """Return the number of connections in all processes."""
        return sum([row.connections for row in self._rows])

    def count_asking(self) -> int:
        """Return the number of connections with a request since the last sweep."""
        return sum([row.asking for row in self._rows])

    def any_serves(self) -> bool:
        """Return whether clients may be waiting for any process."""
        return any(row.serves for row in self._rows)


class SharedConnections(Connections):
    """The connections of one process. ``len`` counts those of all processes."""

    def __init__(self, limits: Limits, board: Board, row: Row) -> None:
        super().__init__(limits)
        self.board = board
        self.row = row
        self.offered = 0  # connections offered to the main process since the last sweep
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
        """Sweep, and count the connections with a request since the previous sweep."""
        super().sweep(elapsed_seconds)
        asking = 0
        for each in self._open:
            if each.served != each.served_before:
                each.served_before = each.served
                asking += 1
        self.row.asking = asking
        self.offered = 0

    def any_serving(self) -> bool:
        """Return whether any process has a request in progress, so that all stop together."""
        self.row.serves = super().any_serving()
        return self.board.any_serves()
