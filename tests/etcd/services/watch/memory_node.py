"""The store of a node, with writes that do not yield and a record of its changes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from anchor.fsm import (
    Compact,
    Put,
    Transaction,
    encode_command,
    encode_delete,
    encode_put,
)
from anchor.node.node import Node
from tests.support.api.stores import NodeStore, running_leader


class MemoryNode(NodeStore):
    """Starts with one key. Each write returns the resulting revision."""

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.changes: list[tuple[int, bytes, bytes | None]] = []
        self.put(b"first")

    def put(self, key: bytes, value: bytes = b"v") -> int:
        self.commit(encode_put(key, value))
        self.changes.append((self.state.revision, key, value))
        return self.state.revision

    def delete(self, key: bytes) -> int:
        before = self.state.revision
        self.commit(encode_delete(key))
        if self.state.revision > before:
            self.changes.append((self.state.revision, key, None))
        return self.state.revision

    def put_in_txn(self, *entries: tuple[bytes, bytes]) -> int:
        stores = tuple(Put(key, value) for key, value in entries)
        self.commit(encode_command(Transaction(success=stores)))
        self.changes += [(self.state.revision, key, value) for key, value in entries]
        return self.state.revision

    def compact(self, revision: int) -> None:
        self.commit(encode_command(Compact(revision)))


@contextmanager
def running_memory_node() -> Iterator[MemoryNode]:
    """Run a new node, and yield its store."""
    with running_leader() as node:
        yield MemoryNode(node)
