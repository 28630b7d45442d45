"""The in-memory structures that let repeated range requests avoid a scan."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.queries import WindowCache
from anchor.node.reads.creation_order import CreationOrder
from anchor.node.reads.range_cache import RangeCache

if TYPE_CHECKING:
    from anchor.fsm import StateMachine
    from anchor.system.budget import ReclaimingBudget

KEEP_SECONDS = 10.0
"""The interval of ``discard_unused``."""


class ReadCaches:
    """The caches of one state machine. ``budget`` limits the encoded ranges."""

    def __init__(self, machine: StateMachine, budget: ReclaimingBudget) -> None:
        self.with_values = RangeCache(machine, budget)
        self.keys_only = RangeCache(machine, budget)
        self.creation_order = CreationOrder(machine)
        self.history_windows = WindowCache()

    def discard_unused(self) -> None:
        """Free what was not used since the last call."""
        self.with_values.discard_unused()
        self.keys_only.discard_unused()
        self.creation_order.discard_unused()
        self.history_windows.discard_unused()

    def close(self) -> None:
        """Return all memory to the budget."""
        self.with_values.clear()
        self.keys_only.clear()
