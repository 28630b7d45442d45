"""Builds the screen of locks, and advances a dashboard's clock."""

from __future__ import annotations

from dataclasses import replace

from anchor.tui.model.client import LockEntry
from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import FakeDashboard


def advance(dashboard: FakeDashboard, seconds: int = 1) -> str:
    """Advance time without any watch event, drawing each second; return the screen."""
    for _ in range(seconds):
        dashboard.update(replace(dashboard.model, now=dashboard.model.now + 1.0))
        dashboard.text()
    return dashboard.text()


def lock_entry(lock: str, label: str | None, token: int, *, holds: bool = False) -> LockEntry:
    """Return an entry of a lock's queue."""
    key = f"{lock}/{token:016x}".encode()
    raw = None if label is None else label.encode()
    return LockEntry(lock.encode(), holds, raw, token, 12.0, key)


NIGHTLY = [
    lock_entry("nightly", "ann", 12, holds=True),
    lock_entry("nightly", "bob", 15),
    lock_entry("nightly", None, 16),
]


def locks_screen(*entries: LockEntry) -> FakeDashboard:
    """Open the locks screen with these entries."""
    store = FakeClient()
    store.lock_entries = list(entries)
    for each in entries:
        store.put(each.key, each.label or b"a long story")
    return FakeDashboard(store=store).type("", "f6")
