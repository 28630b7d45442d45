"""The result of ``du``, in which the user descends from a prefix to its sub-prefixes."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import quote

from anchor.system.units import format_short_size
from anchor.tui.views.diagnostics.panel import Panel, bytes_of, text_of
from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.charts import bar
from anchor.tui.widgets.cursor import Cursor
from anchor.tui.widgets.table import Column
from anchor.tui.widgets.text import format_count

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.views.diagnostics.panel import Document
    from anchor.tui.widgets.page import Page

_TIMEOUT_SECONDS = 60.0
_BAR_CELLS = 12


class UsagePanel(Panel):
    """The panel of ``/du``. It reloads only on request, because that reads every key."""

    name = "du"

    def __init__(self, context: ViewContext, show_key: Callable[[bytes], None]) -> None:
        super().__init__(context)
        self._show_key = show_key
        self._prefix = b""
        self._cursor = Cursor()
        self._parents: list[tuple[bytes, Document | None, int]] = []  # with their cursor rows
        self._links: dict[int, bytes] = {}
        self._prefix_rows: set[int] = set()

    def open(self, prefix: bytes) -> None:
        """Show a prefix, from which Esc leaves the screen."""
        self._parents = []
        self._go_to(prefix)

    def _go_to(self, prefix: bytes) -> None:
        self._prefix, self._cursor.row, self._links = prefix, 0, {}
        self.reset()

    def request(self) -> Callable[[DashboardClient], Document]:
        path = f"/du?prefix={quote(self._prefix, safe='')}"
        return lambda client: client.administer("GET", path, timeout=_TIMEOUT_SECONDS)

    def press(self, key: str) -> bool:
        if key == "enter":
            self._open_selected()
        elif key in {"esc", "backspace"} and self._parents:
            prefix, document, row = self._parents.pop()
            self._go_to(prefix)
            self.restore(document)
            self._cursor.row = row
        else:
            return self._cursor.press(key, len(self._links))
        return True

    def _open_selected(self) -> None:
        if not 0 <= self._cursor.row < len(self._links):
            return
        row, name = list(self._links.items())[self._cursor.row]
        if row in self._prefix_rows:
            self._parents.append((self._prefix, self.document, self._cursor.row))
            self._go_to(name)
        else:
            self._show_key(name)

    def click(self, y: int) -> None:
        """Move the cursor to the clicked row, or open it if the cursor is already there."""
        if self.top + y in self._links:
            position = list(self._links).index(self.top + y)
            if position == self._cursor.row:
                self._open_selected()
            else:
                self._cursor.row = position

    def hints(self) -> list[Hint]:
        return [("↵", "open"), *[("Esc", "up")] * bool(self._parents), ("r", "count again")]

    def place_cursor(self, page: Page, height: int) -> None:
        self._links = page.links
        if page.links:
            self._cursor.row = min(self._cursor.row, len(page.links) - 1)
            row = list(page.links)[self._cursor.row]
            page.mark(row)
            self.top = max(row - height + 1, min(self.top, row) if self._cursor.row else 0)

    def render(self, page: Page, document: Document) -> None:
        if storage := document["storage"]:
            _describe_storage(page, storage)
            page.gap()
        keys = f"{format_count(document['keys'])} {'key' if document['keys'] == 1 else 'keys'}"
        name = text_of(document, "prefix") or "All keys"
        readable = " that you may read" if document["restricted"] else ""
        page.text(
            f"{name}: {format_short_size(document['bytes'])} in {keys}{readable}", Style.STRONG
        )
        if not document["children"]:
            return
        self._add_children(page, document)
        page.gap()
        largest = document["largest_keys"]
        sizes = [(format_short_size(key["bytes"]), Style.PLAIN) for key in largest]
        names = [(text_of(key, "key"), Style.PLAIN) for key in largest]
        first = page.table(
            [Column("SIZE", sizes, 1, min_width=8), Column("LARGEST KEYS", names, 2)]
        )
        page.links |= {row: bytes_of(key, "key") for row, key in enumerate(largest, first)}

    def _add_children(self, page: Page, document: Document) -> None:
        children, other = document["children"], document["other"]
        fields = ["prefix" if "prefix" in child else "key" for child in children]
        names = [
            (text_of(child, field), Style.STRONG if field == "prefix" else Style.PLAIN)
            for child, field in zip(children, fields, strict=True)
        ]
        rows = list(children)
        if other["children"]:
            rows.append(other)
            names.append((f"({format_count(other['children'])} more)", Style.FAINT))
        shares = [row["bytes"] / max(1, document["bytes"]) for row in rows]
        bars = [(bar(share, _BAR_CELLS)[0], Style.ACCENT) for share in shares]
        first = page.table(
            [
                Column(
                    "SIZE",
                    [(format_short_size(row["bytes"]), Style.PLAIN) for row in rows],
                    4,
                    min_width=8,
                ),
                Column("SHARE", [(f"{share:.0%}", Style.PLAIN) for share in shares], 2, gap=1),
                Column("", bars, 1, align_right=False, min_width=_BAR_CELLS),
                Column("KEYS", [(format_count(row["keys"]), Style.PLAIN) for row in rows], 3),
                Column("PREFIX OR KEY", names, 5),
            ]
        )
        self._prefix_rows = {row for row, field in enumerate(fields, first) if field == "prefix"}
        page.links |= dict(enumerate(map(bytes_of, children, fields), first))


def _describe_storage(page: Page, storage: Document) -> None:
    def size(name: str) -> str:
        return format_short_size(storage[f"{name}_bytes"])

    page.text(
        f"{storage['node_id']} uses {size('disk')} of disk: state {size('state')}, log "
        f"{size('log')}, snapshots {size('snapshot')}, other {size('other')}. The history has "
        f"{size('history')} before compression.",
        Style.FAINT,
    )
