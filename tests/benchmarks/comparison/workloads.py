"""The rows of the comparison."""

from __future__ import annotations

import random
from typing import NamedTuple

KIB = 1024
MAX_LOADED_BYTES = 64 << 20


class Workload(NamedTuple):
    """A load. Each field is a flag of the Go program."""

    kind: str
    clients: int
    value_bytes: int = 256  # of the values that are written
    stored_bytes: int = 2 * KIB  # of the values that are loaded first
    keys: int = 20_000
    page_keys: int = 500
    watchers: int = 100
    listers: int = 2
    changes: int = 0  # puts per second to the keys of a page or list
    connections: int = 6
    first_key: int = 0  # where loading starts
    waves: int = 0  # replaces the duration; in a wave, each client sends one request
    pause_ms: int = 0  # the mean of a random pause before each request

    @property
    def needs_keys(self) -> bool:
        """Whether the workload reads or updates keys of ``stored_bytes``."""
        return self.kind not in {"put", "watch", "remote-watch", "lock", "lease"}

    @property
    def puts_keys(self) -> bool:
        """Whether the workload puts keys of its own."""
        return self.kind in {"put", "watch", "mixed", "txn"}

    @property
    def is_read_only(self) -> bool:
        """Whether the workload leaves the keys and values unchanged."""
        return self.kind in {"get", "page", "list", "count", "prefix", "gateway"}

    def bounded(self) -> Workload:
        """Return the workload with so few keys that writing all of them takes only seconds."""
        size = max(self.stored_bytes * self.needs_keys, self.value_bytes * (not self.is_read_only))
        return self._replace(keys=max(self.clients, min(self.keys, MAX_LOADED_BYTES // size)))

    @property
    def title(self) -> str:
        """The description in tables."""
        written, stored = _size(self.value_bytes), _size(self.stored_bytes)
        changing = f", {self.changes} puts/s" if self.changes else ""
        listed = "keys" if self.stored_bytes == 2 * KIB else f"values of {stored}"
        return {
            "put": f"Put, {written}",
            "update": f"Kubernetes update, {written}",
            "get": f"Linearizable get, {stored}",
            "page": f"Page of {self.page_keys:,} keys{changing}",
            "list": f"List {self.keys:,} {listed}{changing}",
            "count": f"Count {self.keys:,} keys",
            "watch": f"Events to {self.watchers:,} watchers",
            "lock": "Lock and unlock",
            "txn": "Transaction of 2 puts and a get",
            "prefix": "Prefix of 10 keys",
            "gateway": "Prefix of 10 keys as JSON",
            "lease": "Grant, put and revoke",
            "mixed": "Put during listings",
        }[self.kind]


def _size(count: int) -> str:
    for unit, name in (KIB * KIB, "MiB"), (KIB, "KiB"), (1000, "KB"):
        if count % unit == 0:
            return f"{count // unit} {name}"
    return f"{count:,} B"


ROWS = {
    "put-1": Workload("put", 1),
    "put": Workload("put", 64),
    "put-4k": Workload("put", 64, 4 * KIB),
    "put-20k": Workload("put", 32, 20_000),
    "put-64k": Workload("put", 16, 64 * KIB),
    "put-1m": Workload("put", 16, KIB * KIB),
    "update-1": Workload("update", 1, 2 * KIB),
    "update": Workload("update", 64, 2 * KIB),
    "update-26k": Workload("update", 22, 26_000, 26_000),
    "get-1": Workload("get", 1),
    "get": Workload("get", 64),
    "page": Workload("page", 4),
    "list": Workload("list", 1),
    "page-changing": Workload("page", 4, changes=100),
    "list-changing": Workload("list", 1, changes=100),
    "count": Workload("count", 1),
    "get-20k": Workload("get", 64, stored_bytes=20_000, keys=2000),
    # With puts, because the range cache would otherwise hide how large values are stored.
    "list-20k": Workload("list", 1, stored_bytes=20_000, keys=2000, changes=100),
    "watch": Workload("watch", 8, KIB),
    "lock": Workload("lock", 32),
    "txn": Workload("txn", 32, stored_bytes=256),
    "prefix": Workload("prefix", 32, stored_bytes=256),
    "prefix-json": Workload("gateway", 32, stored_bytes=256),
    "lease": Workload("lease", 32),
    "mixed": Workload("mixed", 4),
}
GROUPS = {  # Each has a mean. Counting is left out: its ratio alone would raise that of the reads.
    "writes": [name for name, each in ROWS.items() if not each.is_read_only and name != "watch"],
    "reads": [name for name, each in ROWS.items() if each.is_read_only and name != "count"],
    "watches": ["watch"],  # Its rate counts the events, and not the puts that cause them.
}
DRAWN_KINDS = "put", "put", "put", "update", "update", "watch"


def draw(seed: int) -> dict[str, Workload]:
    """Return workloads of 100 B to 1 MiB and 1 to 256 clients, uniformly on a logarithmic scale."""
    rng, rows = random.Random(seed), {}
    for number, kind in enumerate(DRAWN_KINDS, 1):
        max_bytes = 16 * KIB if kind == "watch" else KIB * KIB  # each event goes to 100 watchers
        size = round(100 * (max_bytes / 100) ** rng.random())
        clients = round(256 ** rng.random())
        rows[f"seed-{seed}/{number}"] = Workload(kind, clients, size, size).bounded()
    return rows
