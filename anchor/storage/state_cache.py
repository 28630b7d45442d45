"""How much of a state is held in memory, unpacked."""

from __future__ import annotations

from rocksdict import Cache

from anchor.system.cgroup_limits import memory_bytes

_MEBIBYTE = 1 << 20
_LEAST_BYTES = 64 * _MEBIBYTE
_MOST_BYTES = 1024 * _MEBIBYTE
_RECORD_BYTES = 128
"""Room for a small record: some 60 bytes, and a third of a cache that cannot always be filled."""


class StateCache:
    """RocksDB's cache for the tables of a state, with room for as many records as there are.

    It is for small records: to look for one outside it means to check and unpack the whole block
    that it lies in. A large record is its own block and is nearly as fast from the system's page
    cache, which gives its memory back when it is needed; a few hundred of them would fill this one.
    So it is the number of records that counts, not their size.
    """

    def __init__(self) -> None:
        self._limit_bytes = _limit_bytes()
        # The kind that notes a use in the entry itself; one with a list looks at three for it. Its
        # table is made at once, for blocks of the size that is expected: 16 MiB for the largest
        # cache. They are smaller than that, so two thirds to nine tenths of the cache can be
        # filled. The rest would take another 16 MiB of every node, whatever it holds.
        self.cache = Cache.new_hyper_clock_cache(self._limit_bytes, 8 << 10)
        self.fit(0)

    def fit(self, records: int) -> None:
        """Have room for about so many from now on. Hub-safe; what is too much goes bit by bit."""
        wanted = max(records * _RECORD_BYTES, _LEAST_BYTES)
        self.cache.set_capacity(min(wanted, self._limit_bytes))


def _limit_bytes() -> int:
    """Give a sixteenth of the memory there is, within reason."""
    return min(max(memory_bytes() // 16, 16 * _MEBIBYTE), _MOST_BYTES)
