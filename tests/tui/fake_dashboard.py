"""A dashboard without a terminal or a cluster, driven by key presses."""

from __future__ import annotations

from dataclasses import replace

from anchor.tui.dashboard import Dashboard
from anchor.tui.model.view_model import ViewModel
from anchor.tui.model.watcher import KeysChanged
from tests.tui import clusters
from tests.tui.fake_client import FakeClient, ImmediateTaskRunner

HEALTHY = {"node1": 0, "node2": 0, "node3": 312}


class FakeDashboard(Dashboard):
    """Shows a healthy cluster of three nodes unless it is given another view model."""

    def __init__(
        self,
        model: ViewModel | None = None,
        store: FakeClient | None = None,
        *,
        is_read_only: bool = False,
    ) -> None:
        self.store = store or FakeClient()
        self.saved: list[str] = []
        self.poll_count = 0
        super().__init__(
            ImmediateTaskRunner(self.store),
            model or clusters.view_model("node2", HEALTHY),
            save_backup=self._save,
            poll_now=self._poll_now,
            is_read_only=is_read_only,
        )

    def _save(self, file: str, _: object) -> str:
        self.saved.append(file)
        return f"{file}: all data"

    def _poll_now(self) -> None:
        self.poll_count += 1

    def type(self, text: str, *keys: str) -> FakeDashboard:
        """Press the characters of a text, then further keys by name."""
        for key in (*text, *keys):
            self.press(key)
            self.draw(100, 30)  # as the main loop does
        return self

    def keys_changed(self, *keys: str, seconds: float = 1.0) -> FakeDashboard:
        """Report that these keys (or, without any, unknown keys) changed, and advance time."""
        if self.watched_prefix is not None:
            changed = tuple(key.encode() for key in keys) or None
            self.on_keys_changed(KeysChanged(self.watched_prefix, changed))
        self.update(replace(self.model, now=self.model.now + seconds))
        self.draw(100, 30)
        return self

    def text(self, width: int = 100, height: int = 30) -> str:
        """Return the text of the screen."""
        return "\n".join(self.draw(width, height).lines())

    def marked(self) -> list[str]:
        """Return the highlighted text of each row that has any."""
        rows = (
            "".join(character for character, _, marked in row if marked).strip()
            for row in self.draw(100, 30).rows
        )
        return [row for row in rows if row]
