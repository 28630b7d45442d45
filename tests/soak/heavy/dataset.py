"""The bulk data of a cluster, and the values that a listing of it must contain."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import random
    from collections.abc import Iterable, Sequence

    from tests.soak.heavy.client import Record

PREFIX = "data/"
MAX_VALUE_BYTES = 3 << 19  # the default of --max-value-bytes
MAX_ETCD_VALUE_BYTES = MAX_VALUE_BYTES - 1024  # etcd's limit includes the rest of the request


class Group(NamedTuple):
    """Keys with values of similar size."""

    prefix: str
    keys: int
    min_bytes: int
    max_bytes: int


LARGE = Group(f"{PREFIX}large/", 100, 1_000_000, MAX_ETCD_VALUE_BYTES)  # 130 MB
MEDIUM = Group(f"{PREFIX}medium/", 2500, 39_000, 41_000)  # 100 MB
SMALL = Group(f"{PREFIX}small/", 10_000, 100, 4000)  # 20 MB


class Dataset:
    """A model of the keys under PREFIX. ``scale`` multiplies the number of keys.

    Two writes of the same key must not overlap, and no write may overlap a listing.
    """

    def __init__(self, scale: float) -> None:
        self._scale = scale
        self._acknowledged: dict[str, tuple[int, int]] = {}  # size and checksum
        self._in_doubt: dict[str, set[tuple[int, int]]] = defaultdict(set)

    def keys(self, group: Group) -> list[str]:
        return [f"{group.prefix}{number:05}" for number in range(round(group.keys * self._scale))]

    def sample(self, group: Group, count: int, rng: random.Random) -> dict[str, int]:
        """Choose up to ``count`` keys of a group, and a new value size for each."""
        keys = self.keys(group)
        chosen = rng.sample(keys, min(count, len(keys)))
        return {key: rng.randint(group.min_bytes, group.max_bytes) for key in chosen}

    def record(self, puts: Iterable[Record]) -> None:
        """Note the results of puts. A put that failed may still take effect, even much later."""
        for put in puts:
            if put.error:
                self._in_doubt[put.key].add((put.size, put.checksum))
            else:
                self._acknowledged[put.key] = put.size, put.checksum

    def check_listing(self, name: str, prefix: str, listed: Sequence[Record]) -> list[str]:
        """The listing has every acknowledged key once, in order, and with the right value."""
        violations = self.check_values(name, listed)
        keys = [record.key for record in listed]
        if keys != sorted(set(keys)):
            violations.append(f"data: {name} returned keys twice or out of order")
        expected = {key for key in self._acknowledged if key.startswith(prefix)}
        if missing := expected.difference(keys):
            violations.append(f"data: {name} lacks {len(missing)} keys, such as {min(missing)}")
        return violations

    def check_values(self, name: str, records: Iterable[Record]) -> list[str]:
        """Each value is the last acknowledged one, or that of a put whose outcome is unknown."""
        wrong = [
            record.key
            for record in records
            if (value := (record.size, record.checksum)) != self._acknowledged.get(record.key)
            and value not in self._in_doubt.get(record.key, ())
        ]
        return [f"data: {name} has {len(wrong)} wrong values, such as {wrong[0]}"] if wrong else []
