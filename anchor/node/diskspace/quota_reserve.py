"""Decides which writes a member still accepts while its data exceeds the quota.

An overwrite that does not grow its record is free. Small coordination writes, and overwrites that
are tiny or only compress worse, are charged to a *reserve*. One top-level folder may take only a
share of it, so a client that keeps adding leased keys leaves room for the locks of the others.

The reserve is a ledger of keys, not a second threshold for the measured size: that size lags, and
its overshoot may be larger than the whole reserve. A key is charged on admission, so concurrent
writes cannot overdraw the reserve. It is charged for its largest size, so repeating a write costs
nothing. The charge ends with the key. Deletions in the same transaction earn no credit, because
many concurrent transactions could claim the same one.

The ledger is local and in memory, so the state machine does not depend on it. A *hard limit* on the
measured size bounds what it misses: restarts, and values that compressed only with their neighbors.
"""

from __future__ import annotations

import re
import time
from collections import Counter, OrderedDict
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions import instance_states
from anchor.fsm import Put, Transaction, Write, decode_command
from anchor.fsm.encoding.records import KEY_PREFIX
from anchor.storage.state.size_sample import Compressor

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm import KeyValue, StateMachine
    from anchor.storage import DataDirectory

MIN_RESERVE_BYTES, MAX_RESERVE_BYTES = 1 << 20, 16 << 20
MAX_COORDINATION_BYTES = 16 << 10  # of a value
MAX_FLAG_BYTES = 64  # Such a value may replace a shorter one, as "false" does "true".
IN_FLIGHT_SECONDS = 5.0  # how long a key stays charged although it does not exist
_MAX_READ_BYTES = 8 << 20  # of replaced values per command; each MiB blocks the event loop for 3 ms
_FOLDER_DIVISOR = 4
_RECORD_OVERHEAD_BYTES = 48
_MIN_COMPRESSED_BYTES = 256
_CHECKS_PER_PUT = 4  # more than one, so that charges can end faster than they begin
_CHECKS_PER_POLL = 64
# The permanent records of schedules and rollouts.
_RECORD_KEY = re.compile(rb"(\.ticks|/(attempts|proven)/[^/]+)\Z")


def hard_limit_bytes(quota_bytes: int) -> int:
    """Return the data size from which no value is accepted. It is beyond the usual overshoot."""
    return quota_bytes + max(quota_bytes // 4, 16 << 20)


class _Charge(NamedTuple):
    base_bytes: int  # the size of the record before it first used the reserve
    size_bytes: int
    written_at: float


class QuotaReserve:
    """The reserve of one member. It is consulted only while the data exceeds the quota."""

    def __init__(
        self,
        directory: DataDirectory,
        machine: StateMachine,
        quota_bytes: int,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directory = directory
        self._machine = machine
        self._clock = clock
        self._max_bytes = min(max(quota_bytes // 8, MIN_RESERVE_BYTES), MAX_RESERVE_BYTES)
        self._charges = OrderedDict[bytes, _Charge]()
        self._folder_bytes = Counter[bytes]()
        self._used_bytes = 0
        self._compressor = Compressor()

    def admit(self, command: bytes) -> str | None:
        """Charge all puts of an encoded command, or charge none and return why it is rejected."""
        charges: dict[bytes, _Charge] = {}
        read_bytes = 0
        for put in _puts_of(decode_command(command)):
            if read_bytes > _MAX_READ_BYTES:
                return "a transaction that replaces so many large values must be split"
            current = self._machine.get(put.key)
            read_bytes += len(current.value) if current else 0
            if not _is_eligible(put, current):
                return "this write would add data"
            self.release(_CHECKS_PER_PUT)
            charges[put.key] = self._charge_for(put, current, charges.get(put.key))
        growth = Counter[bytes]()
        for key, charge in charges.items():
            earlier = self._charges.get(key)
            growth[_folder_of(key)] += charge.size_bytes - (earlier.size_bytes if earlier else 0)
        if self._used_bytes + growth.total() > self._max_bytes:
            return "the reserve for small writes is used up"
        share_bytes = self._max_bytes // _FOLDER_DIVISOR
        if any(self._folder_bytes[each] + growth[each] > share_bytes for each in growth):
            return "the key's top-level folder has used up its share of the reserve"
        self._charges.update({key: each for key, each in charges.items() if each.size_bytes})
        for folder, size_bytes in growth.items():
            self._count(folder, size_bytes)
        return None

    def release(self, max_keys: int = _CHECKS_PER_POLL) -> None:
        """Check the next few charged keys, and end the charges of those that no longer exist."""
        settled_at, state = self._clock() - IN_FLIGHT_SECONDS, self._directory.state
        for _ in range(min(max_keys, len(self._charges))):
            key, charge = next(iter(self._charges.items()))
            if charge.written_at <= settled_at and state.peek(KEY_PREFIX + key) is None:
                del self._charges[key]
                self._count(_folder_of(key), -charge.size_bytes)
            else:
                self._charges.move_to_end(key)

    def clear(self) -> None:
        """End all charges, because the data fits the quota again."""
        self._charges.clear()
        self._folder_bytes.clear()
        self._used_bytes = 0

    def _count(self, folder: bytes, size_bytes: int) -> None:
        self._used_bytes += size_bytes
        self._folder_bytes[folder] += size_bytes
        if not self._folder_bytes[folder]:
            del self._folder_bytes[folder]

    def _charge_for(self, put: Put, current: KeyValue | None, pending: _Charge | None) -> _Charge:
        """Return the key's charge after a put. ``pending`` is from another branch."""
        base_bytes = charged_bytes = 0
        if earlier := pending or self._charges.get(put.key):
            base_bytes, charged_bytes, _ = earlier
        elif current:
            base_bytes = self._size_of(put.key, current.value, expires=bool(current.expiry))
        value = current.value if current and put.value is None else put.value or b""
        growth_bytes = self._size_of(put.key, value, expires=_expires(put, current)) - base_bytes
        if growth_bytes > 0:  # The minimum bounds the memory of the ledger.
            charged_bytes = max(charged_bytes, growth_bytes, len(put.key) + _RECORD_OVERHEAD_BYTES)
        return _Charge(base_bytes, charged_bytes, self._clock())

    def _size_of(self, key: bytes, value: bytes, *, expires: bool) -> int:
        ratio = self._compressor.ratio(value) if len(value) >= _MIN_COMPRESSED_BYTES else 1
        records = 2 if expires else 1  # An expiring key is also in an index.
        return records * (len(key) + _RECORD_OVERHEAD_BYTES) + round(ratio * len(value))


def _puts_of(command: object) -> Iterator[Put]:
    """Yield the puts of all branches, because it is not known yet which ones will run."""
    if isinstance(command, Transaction):
        for operation in (*command.success, *command.failure):
            yield from _puts_of(operation)
    elif isinstance(command, Put):
        yield command
    elif isinstance(command, Write):
        yield Put(command.key, command.value, command.lifetime)


def _is_eligible(put: Put, current: KeyValue | None) -> bool:
    value_bytes = len(put.value or b"")
    if current and value_bytes <= max(len(current.value), MAX_FLAG_BYTES):
        return True
    is_record = put.key.startswith(instance_states.PREFIX) or bool(_RECORD_KEY.search(put.key))
    return value_bytes <= MAX_COORDINATION_BYTES and (is_record or _expires(put, current))


def _expires(put: Put, current: KeyValue | None) -> bool:
    return bool(current and current.expiry) if put.keeps_lifetime else put.lifetime is not None


def _folder_of(key: bytes) -> bytes:
    """Return the top-level folder. Other keys share one, except for the records of schedules."""
    folder, slash, _ = key.lstrip(b"/").partition(b"/")
    if slash:
        return folder
    return b"/" if _RECORD_KEY.search(key) else b""
