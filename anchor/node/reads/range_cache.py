"""A cache of encoded key ranges, shared by all long reads.

Reading and encoding a record takes microseconds, whereas sending its bytes again takes almost no
time. Programs list the same prefixes repeatedly, and most keys do not change in between.

A *block* has the encoding of all keys between two bounds, and blocks do not overlap. While the
cache is in use, it records the revision of the last change to each key. A block is valid from the
last change within its bounds on, until there is another. A write therefore costs one insertion, and
invalidates one block. A full cache admits nothing until ``discard_unused`` has freed space, so a
scan that is larger than the cache keeps hitting its first part instead of evicting everything.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.mvcc.weighted_keys import WeightedKeys

if TYPE_CHECKING:
    from anchor.fsm import StateMachine
    from anchor.fsm.mvcc.records import Change
    from anchor.system.budget import ReclaimingBudget

MAX_BLOCKS = 8192
MAX_CHANGED_BYTES = 2 << 20
"""The cache starts over when the changed keys take this much memory."""

MAX_JOINED_KEYS, MAX_JOINED_BYTES = 128, 64 << 10
"""Adjacent blocks are joined up to these sizes. Otherwise each appended key would get its own."""

_BLOCK_OVERHEAD_BYTES, _KEY_OVERHEAD_BYTES = 400, 80  # of the Python objects


class Block(NamedTuple):
    """The encoding of all ``keys`` keys from ``start`` until ``end``."""

    start: bytes
    end: bytes
    keys: int
    last_key: bytes
    data: bytes

    @property
    def size_bytes(self) -> int:
        """The memory that the block takes."""
        bounds = len(self.start) + len(self.end) + len(self.last_key)
        return len(self.data) + bounds + _BLOCK_OVERHEAD_BYTES


class RangeCache:
    """The blocks of one encoding. Their memory is charged to ``budget``."""

    def __init__(self, machine: StateMachine, budget: ReclaimingBudget) -> None:
        self._machine = machine
        self._budget = budget
        self._starts: list[bytes] = []
        self._blocks: list[tuple[Block, int]] = []  # each with the last change within its bounds
        self._used: set[bytes] = set()  # the starts of blocks
        self._since = 0  # the revision after which changes are recorded
        self._changed = WeightedKeys()  # A key's weight is the revision of its last change.
        self._changed_bytes = 0

    def get(self, key: bytes, revision: int) -> Block | None:
        """Return the block whose bounds include a key, if it is valid at a revision."""
        position = bisect_right(self._starts, key) - 1
        if position < 0 or self not in self._machine.listeners:
            return None
        block, valid_from = self._blocks[position]
        if key >= block.end or revision < valid_from:
            return None
        if self._last_change(block) > valid_from:
            del self._starts[position], self._blocks[position]
            self._used.discard(block.start)
            self._budget.shrink(self, block.size_bytes)
            return None
        self._used.add(block.start)
        return block

    def next_start(self, key: bytes, end: bytes) -> bytes:
        """Return the start of the first block after a key, or ``end`` if that is earlier."""
        position = bisect_right(self._starts, key)
        return min(self._starts[position], end) if position < len(self._starts) else end

    def add(self, block: Block, revision: int) -> bool:
        """Keep a block that was read at a revision, if it is current. Return whether it is kept."""
        if self not in self._machine.listeners:
            self.clear()
            self._since = self._machine.revision
            self._machine.listeners.add(self)
        position = bisect_right(self._starts, block.start)
        if (
            len(self._blocks) >= MAX_BLOCKS
            or (position and self._blocks[position - 1][0].end > block.start)
            or self.next_start(block.start, block.end) < block.end
            or (valid_from := self._last_change(block)) > revision
            or not self._budget.try_grow(self, block.size_bytes)
        ):
            return False
        self._starts.insert(position, block.start)
        self._blocks.insert(position, (block, valid_from))
        self._used.add(block.start)
        if position + 1 < len(self._blocks):
            self._join(position)
        if position:
            self._join(position - 1)
        return True

    def _join(self, position: int) -> None:
        """Join a block and the next one if they are adjacent, small and current."""
        (first, first_from), (second, second_from) = self._blocks[position : position + 2]
        keys = first.keys + second.keys
        if (
            first.end != second.start
            or keys > MAX_JOINED_KEYS
            or len(first.data) + len(second.data) > MAX_JOINED_BYTES
            or self._last_change(first) > first_from
            or self._last_change(second) > second_from
        ):
            return
        last_key = second.last_key or first.last_key
        joined = Block(first.start, second.end, keys, last_key, first.data + second.data)
        self._blocks[position : position + 2] = [(joined, max(first_from, second_from))]
        del self._starts[position + 1]
        self._used.discard(second.start)
        self._used.add(first.start)
        self._budget.shrink(self, first.size_bytes + second.size_bytes - joined.size_bytes)

    def _last_change(self, block: Block) -> int:
        return max(self._since, self._changed.heaviest(block.start, block.end))

    def on_changes(self, changes: list[Change]) -> None:
        """Record the changes of an applied entry."""
        changed = self._changed
        for revision, stored_key, _, _ in changes:
            known = len(changed)
            changed.put(stored_key[1:], revision)
            if len(changed) > known:
                self._changed_bytes += len(stored_key) + _KEY_OVERHEAD_BYTES
        if self._changed_bytes > MAX_CHANGED_BYTES:
            self.clear()

    def discard_unused(self) -> None:
        """Free the blocks that were not used since the last call."""
        used, self._used = self._used, set()
        if not used:
            self.clear()
            return
        unused = [block for block, _ in self._blocks if block.start not in used]
        self._budget.shrink(self, sum(block.size_bytes for block in unused))
        self._blocks = [each for each in self._blocks if each[0].start in used]
        self._starts = [block.start for block, _ in self._blocks]

    def clear(self) -> None:
        """Free all blocks, and stop recording changes."""
        self._machine.listeners.discard(self)
        self._budget.release_share(self)
        self._starts, self._blocks, self._used = [], [], set()
        self._changed, self._changed_bytes = WeightedKeys(), 0

    def reclaim(self) -> None:
        """Do nothing, because no request waits for this budget."""

    def check_cancelled(self) -> None:
        """Do nothing, because the cache has no client."""
