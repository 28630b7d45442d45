"""The whole dashboard without a terminal: it takes key presses and draws canvases."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.tui.canvas import Canvas, Style
from anchor.tui.commands import CommandRunner
from anchor.tui.paste import Paste
from anchor.tui.prompt import Prompt
from anchor.tui.text import clip, width_of
from anchor.tui.views.context import ViewContext
from anchor.tui.views.diagnostics import DiagnosticsView
from anchor.tui.views.events import EventsView
from anchor.tui.views.health_banner import HEALTH_STYLES, summary_line
from anchor.tui.views.help import HelpView
from anchor.tui.views.key_list import parent_of
from anchor.tui.views.keys import KeysView
from anchor.tui.views.locks import LocksView
from anchor.tui.views.nodes import ClusterView, NodeView
from anchor.tui.views.services import ServicesView
from anchor.tui.widgets import ConfirmDialog

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.tui.model.tasks import TaskRunner
    from anchor.tui.model.view_model import ViewModel
    from anchor.tui.model.watcher import KeysChanged
    from anchor.tui.views.context import View
    from anchor.tui.widgets import Text

MIN_WIDTH, MIN_HEIGHT = 40, 12
"""Below this size, only a one-line summary is shown."""

MARGIN_MIN_WIDTH, MARGIN_MIN_HEIGHT = 60, 18
"""The width and height from which there are margins."""

PADDED_TABS_MIN_WIDTH = 96

MAX_HASTY_KEYS = 3
"""So few characters that arrive at once, and not as a bracketed paste, still work as shortcuts."""

TABS = (
    ("F1", "cluster", "Cluster"), ("F2", "node", "Node"), ("F3", "events", "Events"),
    ("F4", "keys", "Keys"), ("F6", "locks", "Locks"), ("F7", "diagnostics", "Diagnose"),
    ("F8", "services", "Services"), ("?", "help", "Help"),
)  # fmt: skip
"""The key, the name and the title of each screen. A released key never changes its screen."""

FUNCTION_KEYS = {key.lower(): name for key, name, _ in TABS if key != "?"} | {"f5": "help"}


class Dashboard(ViewContext):
    """Holds the views, the command prompt, the confirmation dialog and the status line."""

    def __init__(
        self,
        tasks: TaskRunner,
        model: ViewModel,
        *,
        save_backup: Callable[[str, Sequence[str]], str],
        poll_now: Callable[[], None],
        is_read_only: bool = False,
    ) -> None:
        super().__init__(tasks, model, is_read_only=is_read_only)
        self.has_ended = False
        self.hosted_node_id = ""
        """The id of the node that runs in this process and stops with the dashboard, or ""."""
        self._poll_now = poll_now
        self._cluster_view = ClusterView(self)
        self._keys_view = KeysView(self)
        self._locks_view = LocksView(self, self._open_key)
        self._diagnostics_view = DiagnosticsView(self, self._open_key)
        self._services_view = ServicesView(self)
        self._views: dict[str, View] = {
            "cluster": self._cluster_view,
            "node": NodeView(self),
            "events": EventsView(self),
            "keys": self._keys_view,
            "help": HelpView(),
            "locks": self._locks_view,
            "diagnostics": self._diagnostics_view,
            "services": self._services_view,
        }
        self._is_paused = False
        commands = CommandRunner(
            self, save_backup, self._show_key, self._show_diagnostic, self._quit
        )
        self._prompt = Prompt(self, commands.run)
        self._margin = self._gap = 0  # blank columns on each side; blank rows above and below
        self._tabs: list[tuple[int, int, str]] = []

    def _show_key(self, prefix: bytes, key: bytes | None) -> None:
        self.show("keys")
        self._keys_view.open(prefix, key)

    def _open_key(self, key: bytes) -> None:
        self._show_key(parent_of(key), key)

    def _show_diagnostic(self, name: str, prefix: bytes | None) -> None:
        self.show("diagnostics")
        self._diagnostics_view.open(name, prefix)

    def _quit(self) -> None:
        def stop() -> None:
            self.has_ended = True

        if self.hosted_node_id:
            consequences = [
                (f"{self.hosted_node_id} runs behind this dashboard, and stops with it", Style.WARN)
            ]
            self.confirm(ConfirmDialog(f"Stop {self.hosted_node_id}?", consequences, "stop", stop))
        else:
            stop()

    @property
    def watched_prefix(self) -> bytes | None:
        """The key prefix that should be watched now, or None."""
        is_shown = self._screen == "keys" and not self._is_paused
        return self._keys_view.prefix if is_shown else None

    @property
    def is_stale(self) -> bool:
        """Whether something on the screen is known to be stale and will be reloaded soon."""
        if self._screen == "diagnostics":
            return self._diagnostics_view.is_stale
        return self.watched_prefix is not None and self._keys_view.is_stale

    def on_keys_changed(self, changed: KeysChanged) -> None:
        """Record that keys have changed."""
        self._keys_view.on_keys_changed(changed)

    def update(self, model: ViewModel) -> None:
        """Show a newer view model, unless the dashboard is paused."""
        if not self._is_paused:
            self.model = model

    def press(self, key: str) -> None:
        """Handle a key press. An open dialog or prompt takes priority over the view."""
        if self._dialog is not None:
            dialog = self._dialog
            if dialog.press(key) and self._dialog is dialog:
                self._dialog = None
            return
        if self._prompt.is_open:
            self._prompt.press(key)
            return
        self._notice = ("", Style.PLAIN)
        if self._views[self._screen].press(key):
            return
        if isinstance(key, Paste):
            self._paste(key)
        else:
            self._press_global(key)

    def _press_global(self, key: str) -> None:
        members = self.model.cluster.members
        match key:
            case "q":
                self._quit()
            case ":":
                self._prompt.open()
            case "?":
                self.show("help")
            case "esc":
                self.show(self._previous_screen if self._screen == "help" else "cluster")
            case "p":
                self._is_paused = not self._is_paused
                self.model = replace(self.model, is_paused=self._is_paused)
            case "r":
                self._refresh()
            case "tab" | "backtab" if members:
                ids = [member.id for member in members]
                step = 1 if key == "tab" else -1
                self.select(ids[(ids.index(self.selected) + step) % len(ids)])
            case _ if key in FUNCTION_KEYS:
                self.show(FUNCTION_KEYS[key])
            case _ if key in "123456789" and 0 < int(key or 0) <= len(members):
                self.select(members[int(key) - 1].id)

    def _paste(self, pasted: Paste) -> None:
        """Handle text that arrives while nothing takes text."""
        if pasted.text.startswith(":"):
            self._prompt.open(pasted.text[1:])
        elif pasted.may_be_typed and pasted.text.startswith("/"):
            self.press("/")
            self._views[self._screen].press(Paste(pasted.text[1:]))
        elif pasted.may_be_typed and len(pasted.text) <= MAX_HASTY_KEYS:
            for key in pasted.text:
                self.press(key)
        else:
            self.notify("Pasted text is ignored here; press : for a command", Style.WARN)

    def interrupt(self, stop: Callable[[], None]) -> None:
        """Handle Ctrl-C: call ``stop``, but ask first if text would be lost, and ask only once."""
        has_text = self._prompt.has_text or self._keys_view.has_unsaved_text
        if has_text and self._dialog is None:
            self.confirm(ConfirmDialog("Discard your text and quit?", [], "yes", stop))
        else:
            stop()

    def _refresh(self) -> None:
        self._poll_now()
        self._cluster_view.applications.refresh()
        self._keys_view.refresh()
        self._locks_view.refresh()
        self._services_view.refresh()
        if self._screen == "diagnostics":  # elsewhere, this must not cause a scan of all keys
            self._diagnostics_view.refresh()

    def click(self, x: int, y: int) -> None:
        """Handle a mouse click."""
        if self._dialog is not None or self._prompt.is_open or self._keys_view.is_editing:
            return
        if y == 0:
            for left, end, name in self._tabs:
                if left <= x < end:
                    self.show(name)
            return
        self._views[self._screen].click(x - self._margin, y - 1 - self._gap)

    def draw(self, width: int, height: int) -> Canvas:
        """Draw a frame for a terminal of this size."""
        canvas = Canvas(width, height)
        if width < MIN_WIDTH or height < MIN_HEIGHT:
            line = summary_line(self.model)
            canvas.put(0, 0, clip(line, width), HEALTH_STYLES[self.model.cluster.health])
            return canvas
        self._margin = 1 if width >= MARGIN_MIN_WIDTH else 0
        inner = width - 2 * self._margin
        self._draw_top(canvas.part(self._margin, 0, inner, 1))
        self._gap = int(height >= MARGIN_MIN_HEIGHT)
        body = canvas.part(self._margin, 1 + self._gap, inner, height - 2 - 2 * self._gap)
        self._views[self._screen].draw(body)
        if self._dialog is not None:
            self._dialog.draw(body)
        bottom = canvas.part(self._margin, 0, inner, height)
        if self._prompt.is_open:
            self._prompt.draw(bottom)
        else:
            self._draw_bottom(bottom)
        return canvas

    def _draw_top(self, canvas: Canvas) -> None:
        """Draw the tabs and, on the right, the time of the data."""
        self._tabs = []
        titles_width = sum(len(f" {key} {title}") for key, _, title in TABS)
        is_wide = canvas.width >= titles_width + (len(" paused") if self._is_paused else 0)
        padding = " " * (canvas.width >= PADDED_TABS_MIN_WIDTH)
        x = 0
        for key, name, title in TABS:
            is_open = name == self._screen
            left = x
            x = canvas.put(x, 0, f" {key} ", Style.FAINT)
            if is_wide or is_open:
                x = canvas.put(x, 0, title + padding, Style.STRONG if is_open else Style.PLAIN)
            if is_open:
                canvas.mark(left, 0, x - left + 1 - len(padding))
            self._tabs.append((left + self._margin, x + self._margin, name))
        for text, style in self._freshness():
            if x + width_of(text) + 1 <= canvas.width:
                canvas.put_right(canvas.width, 0, text, style)
                break

    def _freshness(self) -> list[Text]:
        """Return the text for the top right corner, then a shorter alternative."""
        report = self.model
        clock = f"{report.clock:%H:%M:%S}"
        if report.is_paused:
            return [(f"paused at {clock}", Style.WARN), ("paused", Style.WARN)]
        versions = {member.status["version"] for member in report.cluster.members if member.status}
        version = f"anchor {versions.pop()}  " if len(versions) == 1 else ""
        return [(f"{version}{clock}", Style.FAINT), (clock, Style.FAINT)]

    def _draw_bottom(self, canvas: Canvas) -> None:
        row = canvas.height - 1
        text, style = self._notice
        if text:
            canvas.put(0, row, clip(text, canvas.width), style)
            return
        hints = [*self._views[self._screen].hints(), (":", "command"), ("?", "help"), ("q", "quit")]
        if self._dialog is not None:
            hints = [("↵", "confirm"), ("Esc", "cancel")]
        x = 0
        for key, label in hints:
            if x + width_of(key) + 1 + width_of(label) > canvas.width:
                break
            x = canvas.put(x, row, key, Style.STRONG) + 1
            x = canvas.put(x, row, label, Style.FAINT) + 2
