"""A sorted map from keys to integers, with sums over key ranges.

The keys are kept in groups of a few hundred, each with its total. An update or a sum therefore
takes a few µs, even with a million keys.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right

MAX_GROUP_KEYS = 256


class WeightedKeys:
    """Keys in order, each with a weight. The empty key is always present."""

    def __init__(self) -> None:
        self._first_keys = [b""]  # of each group
        self._keys = [[b""]]
        self._weights = [[0]]
        self._totals = [0]
        self._count = 1

    def __len__(self) -> int:
        return self._count

    def floor(self, key: bytes) -> tuple[bytes, int]:
        """Return the last key at or before ``key``, and its weight."""
        group = bisect_right(self._first_keys, key) - 1
        position = bisect_right(self._keys[group], key) - 1
        return self._keys[group][position], self._weights[group][position]

    def add_to_floor(self, key: bytes, weight: int) -> int:
        """Add to the weight of the last key at or before ``key``, and return the new weight."""
        group = bisect_right(self._first_keys, key) - 1
        position, weights = bisect_right(self._keys[group], key) - 1, self._weights[group]
        self._totals[group] += weight
        weights[position] += weight
        return weights[position]

    def put(self, key: bytes, weight: int) -> None:
        """Set the weight of a key, inserting the key if necessary."""
        group, position = self._locate(key)
        keys, weights = self._keys[group], self._weights[group]
        if position < len(keys) and keys[position] == key:
            self._totals[group] += weight - weights[position]
            weights[position] = weight
            return
        keys.insert(position, key)
        weights.insert(position, weight)
        self._totals[group] += weight
        self._count += 1
        if len(keys) > MAX_GROUP_KEYS:
            half = len(keys) // 2
            self._first_keys.insert(group + 1, keys[half])
            self._keys[group : group + 1] = keys[:half], keys[half:]
            self._weights[group : group + 1] = weights[:half], weights[half:]
            self._totals[group : group + 1] = sum(weights[:half]), sum(weights[half:])

    def remove(self, key: bytes) -> None:
        """Remove a key that is present and not empty."""
        group, position = self._locate(key)
        keys = self._keys[group]
        del keys[position]
        self._totals[group] -= self._weights[group].pop(position)
        self._count -= 1
        if keys:
            self._first_keys[group] = keys[0]
        else:
            del self._first_keys[group], self._keys[group]
            del self._weights[group], self._totals[group]

    def fill(self, start: bytes, end: bytes, weight: int) -> None:
        """Set the weight of all keys from ``start`` until ``end``, which is not before it."""
        (first, skipped), (last, taken) = self._locate(start), self._locate(end)
        for group in range(first, last + 1):
            weights = self._weights[group]
            stop = taken if group == last else len(weights)
            weights[skipped:stop] = [weight] * (stop - skipped)
            self._totals[group], skipped = sum(weights), 0

    def total(self, start: bytes, end: bytes) -> int:
        """Return the sum of the weights from ``start`` until ``end``, which is not before it."""
        (first, skipped), (last, taken) = self._locate(start), self._locate(end)
        if first == last:
            return sum(self._weights[first][skipped:taken])
        edges = sum(self._weights[first][skipped:]) + sum(self._weights[last][:taken])
        return edges + sum(self._totals[first + 1 : last])

    def heavier(self, start: bytes, end: bytes, weight: int) -> list[bytes]:
        """Return the keys from ``start`` until ``end`` that have more than ``weight``."""
        (first, skipped), (last, taken) = self._locate(start), self._locate(end)
        found: list[bytes] = []
        for group in range(first, last + 1):
            keys = self._keys[group]
            weights = self._weights[group][skipped : taken if group == last else None]
            if weights and max(weights) > weight:
                found += [keys[at] for at, each in enumerate(weights, skipped) if each > weight]
            skipped = 0
        return found

    def following(self, start: bytes, limit: int = MAX_GROUP_KEYS) -> list[tuple[bytes, int]]:
        """Return the next keys from ``start`` on with their weights, at most ``limit``."""
        group, position = self._locate(start)
        found: list[tuple[bytes, int]] = []
        while group < len(self._keys) and len(found) < limit:
            part = slice(position, position + limit - len(found))
            found += zip(self._keys[group][part], self._weights[group][part], strict=True)
            group, position = group + 1, 0
        return found

    def preceding(self, end: bytes, distance: int) -> bytes:
        """Return the key that is ``distance`` keys before ``end``, or else the empty key."""
        group, position = self._locate(end)
        position -= distance
        while position < 0 < group:
            group -= 1
            position += len(self._keys[group])
        return self._keys[group][max(0, position)]

    def first_heavier(self, start: bytes, weight: int) -> bytes | None:
        """Return the first key from ``start`` on with more than ``weight``, or None.

        No weight may be negative.
        """
        first, skipped = self._locate(start)
        for group in range(first, len(self._keys)):
            weights = self._weights[group]
            if self._totals[group] > weight and max(weights[skipped:], default=0) > weight:
                position = next(at for at in range(skipped, len(weights)) if weights[at] > weight)
                return self._keys[group][position]
            skipped = 0
        return None

    def _locate(self, key: bytes) -> tuple[int, int]:
        """Return the group of a key, and the position that it has or would have there."""
        group = bisect_right(self._first_keys, key) - 1
        return group, bisect_left(self._keys[group], key)
