"""The in-memory structures that let repeated range requests avoid a scan."""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.mvcc.weighted_keys import WeightedKeys
from anchor.fsm.queries import WindowCache
from anchor.node.reads.creation_order import CreationOrder

if TYPE_CHECKING:
    from anchor.event_loop.budget import ReclaimingBudget
    from anchor.fsm import StateMachine
    from anchor.fsm.mvcc.records import Change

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
    """A cache of encoded key ranges, shared by all long reads.

    Reading and encoding a record takes microseconds, whereas sending its bytes again takes almost
    no time. Programs list the same prefixes repeatedly, and most keys do not change in between.

    A *block* has the encoding of all keys between two bounds at one revision, and blocks do not
    overlap. While the cache is in use, it records the revision of the last change to each key, so a
    write costs one insertion. A key is the same at two revisions if it last changed at or before
    both. A reader at another revision than the block's therefore reads only the other, *stale*
    keys.

    A full cache admits nothing until ``discard_unused`` has freed space, so a scan that is larger
    than the cache keeps hitting its first part instead of evicting everything.

    A cache has the blocks of one encoding. Their memory is charged to ``budget``.
    """

    def __init__(self, machine: StateMachine, budget: ReclaimingBudget) -> None:
        self._machine = machine
        self._budget = budget
        self._starts: list[bytes] = []
        self._blocks: list[tuple[Block, int]] = []  # each with its revision, from ``_since`` on
        self._used: set[bytes] = set()  # the starts of blocks
        self._since = 0  # the revision after which changes are recorded
        self._changed = WeightedKeys()  # A key's weight is the revision of its last change.
        self._changed_bytes = 0

    def get(self, key: bytes, revision: int) -> tuple[Block, list[bytes]] | None:
        """Return the block whose bounds include a key, and its stale keys at a revision."""
        position = bisect_right(self._starts, key) - 1
        if position < 0 or revision < self._since or self not in self._machine.listeners:
            return None
        block, read_at = self._blocks[position]
        if key >= block.end:
            return None
        stale_keys = self._stale_keys(position, revision)
        if revision > read_at and not stale_keys:
            # A long response gets each block twice, and later writes must not make it stale.
            self._blocks[position] = block, revision
        self._used.add(block.start)
        return block, stale_keys

    def _stale_keys(self, position: int, revision: int) -> list[bytes]:
        block, read_at = self._blocks[position]
        if revision == read_at:
            return []
        return self._changed.heavier(block.start, block.end, min(revision, read_at))

    def discard(self, block: Block, revision: int) -> None:
        """Free a block if it is still cached, and older than the revision that is to replace it."""
        position = bisect_right(self._starts, block.start) - 1
        if position < 0:
            return
        cached, read_at = self._blocks[position]
        if cached is block and read_at < revision:
            del self._starts[position], self._blocks[position]
            self._used.discard(block.start)
            self._budget.shrink(self, block.size_bytes)

    def next_start(self, key: bytes, end: bytes) -> bytes:
        """Return the start of the first block after a key, or ``end`` if that is earlier."""
        position = bisect_right(self._starts, key)
        return min(self._starts[position], end) if position < len(self._starts) else end

    def add(self, block: Block, revision: int) -> bool:
        """Keep a block that was read at a revision, if it fits. Return whether it is kept."""
        if self not in self._machine.listeners:
            self.clear()
            self._since = self._machine.revision
            self._machine.listeners.add(self)
        position = bisect_right(self._starts, block.start)
        if (
            len(self._blocks) >= MAX_BLOCKS
            or (position and self._blocks[position - 1][0].end > block.start)
            or self.next_start(block.start, block.end) < block.end
            or revision < self._since
            or not self._budget.try_grow(self, block.size_bytes)
        ):
            return False
        self._starts.insert(position, block.start)
        self._blocks.insert(position, (block, revision))
        self._used.add(block.start)
        if position + 1 < len(self._blocks):
            self._join(position, revision)
        if position:
            self._join(position - 1, revision)
        return True

    def _join(self, position: int, revision: int) -> None:
        """Join a block and the next one if they are adjacent, small and valid at a revision."""
        (first, _), (second, _) = self._blocks[position : position + 2]
        keys = first.keys + second.keys
        if (
            first.end != second.start
            or keys > MAX_JOINED_KEYS
            or len(first.data) + len(second.data) > MAX_JOINED_BYTES
            or self._stale_keys(position, revision)
            or self._stale_keys(position + 1, revision)
        ):
            return
        last_key = second.last_key or first.last_key
        joined = Block(first.start, second.end, keys, last_key, first.data + second.data)
        self._blocks[position : position + 2] = [(joined, revision)]
        del self._starts[position + 1]
        self._used.discard(second.start)
        self._used.add(first.start)
        self._budget.shrink(self, first.size_bytes + second.size_bytes - joined.size_bytes)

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
