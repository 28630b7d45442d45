"""The writes that return keys to an earlier state, kept in a temporary file.

A copy is needed because the plan's own writes can cause the history that it came from to be
compacted. In memory, a plan has nine bytes for each key, and at most ``MEMORY_BYTES`` of the file.
"""

from __future__ import annotations

import json
import struct
import tempfile
from array import array
from bisect import bisect_left
from contextlib import suppress
from enum import IntEnum
from os import SEEK_CUR
from os.path import commonprefix
from typing import TYPE_CHECKING, NamedTuple, Self

from anchor.cli.planned_writes.coordination import SkippedKeys, is_record
from anchor.client.entries import Difference
from anchor.conventions.text import is_encrypted

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from anchor.client import Entry

MEMORY_BYTES = 8 << 20

# The sizes of the key, the details, the value and the replaced value (-1: none); the mod_index.
_HEADER = struct.Struct(">IIiiQ")


class PlanFileError(Exception):
    """The temporary file cannot be written."""

    def __init__(self, cause: OSError) -> None:
        super().__init__(
            f"cannot keep the old values in a temporary file: {cause.strerror or cause}; "
            "set TMPDIR to a directory with enough free space"
        )


class State(IntEnum):
    """What is known about a key of the plan."""

    PENDING = 0
    DONE = 1  # a later change gave it the earlier state
    CONFLICT = 2
    WRITTEN = 3  # by this run or an interrupted one
    SUPERSEDED = 4  # written, and changed again since


class Step(NamedTuple):
    """Sets a key to ``value``, or deletes it, if it has this ``mod_index`` (0: does not exist)."""

    number: int
    key: bytes
    value: bytes | None
    mod_index: int
    ends_expiry: bool
    expiry: Mapping[str, object] = {}  # the ``ttl``, ``session`` or ``keep_ttl`` of the put

    @property
    def action(self) -> str:
        """``create``, ``update`` or ``delete``."""
        if self.value is None:
            return "delete"
        return "update" if self.mod_index else "create"

    @property
    def size_bytes(self) -> int:
        """The size of the key and the value."""
        return len(self.key) + len(self.value or b"")

    def results_in(self, entry: Entry | None) -> bool:
        """Return whether a key in this state is what the step would make it."""
        if entry is None:
            return self.value is None
        return entry.value == self.value and not entry.expires


def is_skipped(difference: Difference) -> bool:
    """Return whether a key is left alone because of a TTL or lease.

    Nothing would renew a revived key. A key that was created with a TTL or lease may be a lock that
    is held. Only a permanent key that was overwritten with an expiring value is restored.
    """
    old, new = difference.old, difference.new
    if old is not None and old.expires:
        return True
    if new is None or not new.expires:
        return False
    return old is None or old.create_revision != new.create_revision


class Plan:
    """Steps in key order, with a ``State`` for each.

    ``skipped`` counts the expiring keys that are left alone, which include those of locks.
    With ``shows_values``, the plan also keeps the values that it replaces, for the preview.
    """

    def __init__(self, *, includes_records: bool = False, shows_values: bool = False) -> None:
        self.includes_records = includes_records
        self.shows_values = shows_values
        self.skipped_records = SkippedKeys()
        self.states = bytearray()
        self.skipped = 0
        self.exposed_key = b""
        """A key whose encrypted value a step replaces with plain text, if there is one."""
        self.restored_secrets = 0
        """The number of steps that bring back an earlier encrypted value."""
        self._file = tempfile.SpooledTemporaryFile(MEMORY_BYTES)  # noqa: SIM115 - see __exit__
        self._offsets = array("Q")
        self._last_found = -1

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):  # a failed write was already reported
            self._file.close()

    def __len__(self) -> int:
        return len(self._offsets)

    def take_back(self, difference: Difference) -> None:
        """Add the step back to the old state, unless the key is skipped. Raises PlanFileError."""
        if is_skipped(difference):
            self.skipped += 1
        elif self.spares(difference.key, difference.old, difference.new):
            self.skipped_records.add(difference.key)
        else:
            old = difference.old
            self.add(difference.key, None if old is None else old.value, difference.new)
            if old is not None and is_encrypted(old.value):
                self.restored_secrets += 1

    def add(
        self,
        key: bytes,
        value: bytes | None,
        entry: Entry | None,
        expiry: Mapping[str, object] | None = None,
    ) -> None:
        """Add the step that replaces ``entry``. The key must follow all earlier ones."""
        was_encrypted = entry is not None and is_encrypted(entry.value)
        if was_encrypted and value is not None and not is_encrypted(value):
            self.exposed_key = key
        ends_expiry = entry is not None and entry.expires and not expiry
        details = json.dumps([ends_expiry, expiry or {}]).encode()
        replaced = entry.value if entry is not None and self.shows_values else None
        sizes = (-1 if each is None else len(each) for each in (key, details, value, replaced))
        header = _HEADER.pack(*sizes, 0 if entry is None else entry.mod_index)
        self._append(b"".join((header, key, details, value or b"", replaced or b"")))

    def spares(self, key: bytes, *states: Entry | None) -> bool:
        """Return whether a key with these states is left alone as a coordination record."""
        return not self.includes_records and is_record(key, *states)

    def _append(self, record: bytes) -> None:
        try:
            self._offsets.append(self._file.tell())
            self._file.write(record)
            self._file.flush()
        except OSError as error:
            raise PlanFileError(error) from None
        self.states.append(State.PENDING)

    def count(self, *states: State) -> int:
        """Return how many keys are in one of these states."""
        return sum(map(self.states.count, states))

    def steps(self, *states: State, start: int = 0) -> Iterator[Step]:
        """Yield the steps from number ``start`` on that are in one of these states."""
        return (self[number] for number in range(start, len(self)) if self.states[number] in states)

    def _header(self, number: int) -> tuple[int, ...]:
        """Read the header of a step, which leaves the file at its key."""
        self._file.seek(self._offsets[number])
        return _HEADER.unpack(self._file.read(_HEADER.size))

    def __getitem__(self, number: int) -> Step:
        key_size, text_size, value_size, _, mod_index = self._header(number)
        key, details = self._file.read(key_size), json.loads(self._file.read(text_size))
        value = None if value_size < 0 else self._file.read(value_size)
        return Step(number, key, value, mod_index, *details)

    def key(self, number: int) -> bytes:
        """Return the key of a step, without reading its value."""
        return self._file.read(self._header(number)[0])

    def replaced_value(self, number: int) -> bytes | None:
        """Return the value before a step, or None for a new key. It needs ``shows_values``."""
        key_size, text_size, value_size, size, _ = self._header(number)
        self._file.seek(key_size + text_size + max(0, value_size), SEEK_CUR)
        return None if size < 0 else self._file.read(size)

    def find(self, key: bytes) -> Step | None:
        """Return the step for a key, if there is one."""
        number = self._last_found + 1  # bulk changes come in key order
        if number == len(self) or self.key(number) != key:
            number = bisect_left(range(len(self)), key, key=self.key)
            if number == len(self) or self.key(number) != key:
                return None
        self._last_found = number
        return self[number]

    def common_prefix(self) -> bytes:
        """Return the longest prefix of all keys. The plan must not be empty."""
        return commonprefix((self.key(0), self.key(len(self) - 1))) or b""  # noqa: RUF071 - not paths


def differences(old: Iterable[Entry], new: Iterable[Entry]) -> Iterator[Difference]:
    """Merge two listings in key order, and yield the keys whose value or expiry differs.

    ``revert`` compares an archive with the cluster in this way. The listings include the keys that
    expire, and are read once.
    """
    olds, news = iter(old), iter(new)
    before, after = next(olds, None), next(news, None)
    while before is not None or after is not None:
        if before is not None and (after is None or before.key < after.key):
            yield Difference(before.key, before, None)
            before = next(olds, None)
        elif after is not None and (before is None or after.key < before.key):
            yield Difference(after.key, None, after)
            after = next(news, None)
        elif before is not None and after is not None:
            if (before.value, before.expires) != (after.value, after.expires):
                yield Difference(after.key, before, after)
            before, after = next(olds, None), next(news, None)
