"""An in-memory store with convenient writes and a record of its changes."""

from __future__ import annotations

from anchor.fsm import (
    Compact,
    Put,
    Transaction,
    encode_command,
    encode_delete,
    encode_put,
)
from tests.api.fakes import FakeStore


class MemoryNode(FakeStore):
    """Starts with one key. Each write returns the resulting revision."""

    def __init__(self) -> None:
        super().__init__()
        self.changes: list[tuple[int, bytes, bytes | None]] = []
        self.put(b"first")

    def put(self, key: bytes, value: bytes = b"v") -> int:
        self.write(encode_put(key, value), key, 1)
        self.changes.append((self.revision, key, value))
        return self.revision

    def delete(self, key: bytes) -> int:
        before = self.revision
        self.write(encode_delete(key), key, 1)
        if self.revision > before:
            self.changes.append((self.revision, key, None))
        return self.revision

    def put_in_txn(self, *entries: tuple[bytes, bytes]) -> int:
        stores = tuple(Put(key, value) for key, value in entries)
        self.write(encode_command(Transaction(success=stores)), None, 1)
        self.changes += [(self.revision, key, value) for key, value in entries]
        return self.revision

    def compact(self, revision: int) -> None:
        self.write(encode_command(Compact(revision)), None, 1)
