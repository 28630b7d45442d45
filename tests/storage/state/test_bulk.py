"""Tests of the state that a restore fills."""

from __future__ import annotations

from contextlib import closing

from anchor.storage import rocks
from anchor.storage.state import database


def test_a_write_returns_only_when_little_is_unflushed(tmp_path, monkeypatch):
    limit = 256 << 10
    monkeypatch.setattr(database, "MAX_UNFLUSHED_BYTES", limit)
    with closing(database.BulkState(tmp_path / "state")) as state:
        for number in range(8):
            state.write({b"%d" % number: bytes(limit // 2)})
            assert rocks.measure(state.family(), "cur-size-all-mem-tables") <= limit
        assert len(list(state.iterate(b""))) == 8
