"""A dashboard without a terminal or a cluster, driven by key presses."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.tui.dashboard import Dashboard
from anchor.tui.model.watcher import Changed
from tests.tui import clusters
from tests.tui.store import AtOnce, Store

if TYPE_CHECKING:
    from anchor.tui.model.view_model import Report

WELL = {"node1": 0, "node2": 0, "node3": 312}


class Drawn(Dashboard):
    """Shows a healthy cluster of three nodes unless it is given another view model."""

    def __init__(
        self,
        report: Report | None = None,
        store: Store | None = None,
        *,
        is_read_only: bool = False,
    ) -> None:
        self.store = store or Store()
        self.saved: list[str] = []
        self.hurried = 0
        super().__init__(
            AtOnce(self.store),
            report or clusters.report("node2", WELL),
            save_backup=self._save,
            hurry=self._hurry,
            is_read_only=is_read_only,
        )

    def _save(self, file: str, _: object) -> str:
        self.saved.append(file)
        return f"{file}: all data"

    def _hurry(self) -> None:
        self.hurried += 1

    def type(self, text: str, *keys: str) -> Drawn:
        """Press the characters of a text, then further keys by name."""
        for key in (*text, *keys):
            self.press(key)
            self.draw(100, 30)  # as the main loop does
        return self

    def hear(self, *keys: str, seconds: float = 1.0) -> Drawn:
        """Report that these keys (or, without any, unknown keys) changed, and advance time."""
        if self.followed is not None:
            told = tuple(key.encode() for key in keys) or None
            self.note(Changed(self.followed, told, self.store.revision))
        self.update(replace(self.report, now=self.report.now + seconds))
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
