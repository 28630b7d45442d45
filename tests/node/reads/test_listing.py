"""Listing keys from a consistent view, in pages and chunks."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent
import pytest

from anchor.fsm import ListedKey, ListQuery
from anchor.node.reads.downloads import MAX_BACKUPS, Downloads
from anchor.node.reads.listing import PAGE_BYTES, KeysView, ReadPosition, page_of, read_page
from anchor.replica.errors import Overloaded, Stopping
from anchor.storage import StorageError
from anchor.system import yielding
from tests.storage.builders import opened

if TYPE_CHECKING:
    from pathlib import Path

VALUE = b"\x01" + bytes(24) + b"value"


def test_page_does_not_see_concurrent_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0.0)
    with opened(tmp_path / "d") as directory:
        state = directory.state
        state.write({b"k%d" % i: VALUE for i in range(1, 9)})
        reading = gevent.spawn(
            read_page, KeysView(state, None), ListQuery(), 5, ReadPosition(7), lambda: None
        )
        gevent.sleep(0)
        state.write({b"k2": None, b"k21": VALUE})
        page = reading.get()
        assert [key.name for key in page.keys] == [b"1", b"2", b"3", b"4", b"5"]
        assert (page.next_after, page.position) == (b"5", ReadPosition(7))
        assert (
            read_page(
                KeysView(directory.state, None),
                ListQuery(after=b"5"),
                5,
                ReadPosition(7),
                lambda: None,
            ).next_after
            is None
        )


def test_listing_fails_at_its_next_yield_when_the_node_stops(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0.0)

    def stopping() -> None:
        raise Stopping("the node is stopping")

    with opened(tmp_path / "d") as directory:
        directory.state.write({b"k1": VALUE, b"k2": VALUE})
        with pytest.raises(Stopping):
            read_page(KeysView(directory.state, None), ListQuery(), 5, ReadPosition(7), stopping)


def test_export_does_not_see_later_writes_and_fails_on_shutdown(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        backups = Downloads(directory, "0")
        directory.state.write({b"k%d" % i: VALUE for i in range(1, 4)})
        streams = [backups.begin_entries(b"", ReadPosition(7)) for _ in range(MAX_BACKUPS)]
        with pytest.raises(Overloaded):
            backups.begin_entries(b"", ReadPosition(7))
        directory.state.write({b"k2": None, b"k21": VALUE})
        assert [entry for chunk in streams[0] for entry in chunk] == [
            (b"1", b"value"), (b"2", b"value"), (b"3", b"value"),
        ]  # fmt: skip
        streams[0].close()
        backups.begin_entries(b"", ReadPosition(8))
        backups.abort_all(timeout_seconds=1.0)
        with pytest.raises(StorageError, match="the node is stopping"):
            next(streams[1])
        streams[1].close()


def test_large_values_end_a_page_early() -> None:
    keys = [ListedKey(b"%d" % i, 1, 1, PAGE_BYTES // 2, 1, 1) for i in range(9)]
    page = page_of(iter(keys), 9, ReadPosition(1))
    assert (len(page.keys), page.next_after) == (3, b"2")
