"""The whole dashboard without a terminal: it takes key presses and draws canvases."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.tui.commands import Commands
from anchor.tui.views.events import EventsView
from anchor.tui.views.health_banner import in_one_line, ink_of
from anchor.tui.views.help import HelpView
from anchor.tui.views.key_list import parent_of
from anchor.tui.views.keys import KeysView
from anchor.tui.views.locks import LocksView
from anchor.tui.views.nodes import ClusterView, NodeView
from anchor.tui.views.prompt import Prompt
from anchor.tui.widgets.canvas import Ink, Picture
from anchor.tui.widgets.confirm import Question
from anchor.tui.widgets.text import clip, width_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.tui.model.tasks import Errands
    from anchor.tui.model.view_model import Report
    from anchor.tui.model.watcher import Changed
    from anchor.tui.views.context import View
    from anchor.tui.widgets.table import Text

WIDTH_MIN, HEIGHT_MIN = 40, 12
"""Below this size, only a one-line summary is shown."""

ROOMY, AIRY = 60, 18
"""The width and height from which there are margins."""

SCREENS = {
    "cluster": "Cluster", "node": "Node", "events": "Events", "keys": "Keys", "help": "Help",
    "locks": "Locks",
}  # fmt: skip
"""Screen titles in function key order. Add new screens at the end, so that keys never move."""


FUNCTION_KEYS = {f"f{number}": name for number, name in enumerate(SCREENS, 1)}


class Dashboard:
    """Holds the views, the command prompt, the confirmation dialog and the status line."""

    def __init__(
        self,
        errands: Errands,
        report: Report,
        *,
        save_backup: Callable[[str, Sequence[str]], str],
        hurry: Callable[[], None],
        is_read_only: bool = False,
    ) -> None:
        self.errands = errands
        self.report = report
        self.is_read_only = is_read_only
        self.has_ended = False
        self.stops = ""
        """The id of the node that runs in this process and stops with the dashboard, or ""."""
        self._hurry = hurry
        self._keys_view = KeysView(self)
        self._locks_view = LocksView(self, lambda key: self._show_key(parent_of(key), key))
        self._views: dict[str, View] = {
            "cluster": ClusterView(self),
            "node": NodeView(self),
            "events": EventsView(self),
            "keys": self._keys_view,
            "help": HelpView(self),
            "locks": self._locks_view,
        }
        self._screen = "cluster"
        self._selected = ""
        self._notice = ("", Ink.PLAIN)
        self._question: Question | None = None
        self._has_paused = False
        commands = Commands(self, save_backup, self._show_key, self._leave)
        self._prompt = Prompt(self, commands.run)
        self._margin = self._gap = 0  # blank columns on each side; blank rows above and below
        self._tabs: list[tuple[int, int, str]] = []

    # ----------------------------------------------------------------- for the views

    @property
    def selected(self) -> str:
        """The id of the selected member, which is the leader until the user picks another."""
        cluster = self.report.cluster
        if cluster.member(self._selected) is not None:
            return self._selected
        return cluster.leader_id or next((each.id for each in cluster.members), "")

    def select(self, member_id: str) -> None:
        """Select a member."""
        self._selected = member_id

    def show(self, name: str) -> View:
        """Switch to a view and return it."""
        self._screen = name
        return self._views[name]

    def say(self, text: str, ink: Ink = Ink.PLAIN) -> None:
        """Show a message in the status line until the next key press."""
        self._notice = (text, ink)

    def ask(self, question: Question) -> None:
        """Open a confirmation dialog."""
        self._question = question

    def may_write(self) -> bool:
        """Return whether changes are allowed; if not, show a message."""
        if self.is_read_only:
            self.say("Changes are disabled: the dashboard was started with --read-only", Ink.WARN)
        return not self.is_read_only

    def _show_key(self, prefix: bytes, key: bytes | None) -> None:
        self.show("keys")
        self._keys_view.open(prefix, key)

    def _leave(self) -> None:
        def leave() -> None:
            self.has_ended = True

        if self.stops:
            cost = [(f"{self.stops} runs behind this dashboard, and stops with it", Ink.WARN)]
            self.ask(Question(f"Stop {self.stops}?", cost, "stop", leave))
        else:
            leave()

    # ----------------------------------------------------------------- input

    @property
    def followed(self) -> bytes | None:
        """The key prefix that should be watched now, or None."""
        is_shown = self._screen == "keys" and not self._has_paused
        return self._keys_view.prefix if is_shown else None

    @property
    def is_behind(self) -> bool:
        """Whether something on the screen is known to be stale and will be reloaded soon."""
        return self.followed is not None and self._keys_view.is_behind

    def note(self, changed: Changed) -> None:
        """Record that keys have changed."""
        self._keys_view.note(changed)

    def update(self, report: Report) -> None:
        """Show a newer view model, unless the dashboard is paused."""
        if not self._has_paused:
            self.report = report

    def press(self, key: str) -> None:
        """Handle a key press. An open dialog or prompt takes priority over the view."""
        if self._question is not None:
            question = self._question
            if question.press(key) and self._question is question:
                self._question = None
            return
        if self._prompt.is_open:
            self._prompt.press(key)
            return
        self._notice = ("", Ink.PLAIN)
        if not self._views[self._screen].press(key):
            self._press_anywhere(key)

    def _press_anywhere(self, key: str) -> None:
        members = self.report.cluster.members
        match key:
            case "q":
                self._leave()
            case ":":
                self._prompt.open()
            case "?":
                self.show("help")
            case "esc":
                self.show("cluster")
            case "p":
                self._has_paused = not self._has_paused
                self.report = replace(self.report, has_paused=self._has_paused)
            case "r":
                self._hurry()
                self._keys_view.refresh()
                self._locks_view.refresh()
            case "tab" | "backtab" if members:
                ids = [member.id for member in members]
                step = 1 if key == "tab" else -1
                self.select(ids[(ids.index(self.selected) + step) % len(ids)])
            case _ if key in FUNCTION_KEYS:
                self.show(FUNCTION_KEYS[key])
            case _ if key in "123456789" and 0 < int(key or 0) <= len(members):
                self.select(members[int(key) - 1].id)

    def click(self, x: int, y: int) -> None:
        """Handle a mouse click."""
        if self._question is not None or self._prompt.is_open:
            return
        if y == 0:
            for left, end, name in self._tabs:
                if left <= x < end:
                    self.show(name)
            return
        self._views[self._screen].click(x - self._margin, y - 1 - self._gap)

    # ----------------------------------------------------------------- output

    def draw(self, width: int, height: int) -> Picture:
        """Draw a frame for a terminal of this size."""
        picture = Picture(width, height)
        if width < WIDTH_MIN or height < HEIGHT_MIN:
            line = in_one_line(self.report)
            picture.put(0, 0, clip(line, width), ink_of(self.report.cluster.verdict))
            return picture
        self._margin = 1 if width >= ROOMY else 0
        inner = width - 2 * self._margin
        self._draw_top(picture.part(self._margin, 0, inner, 1))
        self._gap = int(height >= AIRY)
        body = picture.part(self._margin, 1 + self._gap, inner, height - 2 - 2 * self._gap)
        self._views[self._screen].draw(body)
        if self._question is not None:
            self._question.draw(body)
        bottom = picture.part(self._margin, 0, inner, height)
        if self._prompt.is_open:
            self._prompt.draw(bottom)
        else:
            self._draw_bottom(bottom)
        return picture

    def _draw_top(self, picture: Picture) -> None:
        """Draw the tabs and, on the right, the time of the data."""
        self._tabs = []
        has_room = picture.width >= sum(len(title) + 6 for title in SCREENS.values())
        x = 0
        for number, (name, title) in enumerate(SCREENS.items(), 1):
            is_open = name == self._screen
            left = x
            x = picture.put(x, 0, f" F{number} ", Ink.FAINT)
            if has_room or is_open:
                x = picture.put(x, 0, f"{title} ", Ink.STRONG if is_open else Ink.PLAIN)
            if is_open:
                picture.mark(left, 0, x - left)
            self._tabs.append((left + self._margin, x + self._margin, name))
        for text, ink in self._freshness():
            if x + width_of(text) + 1 <= picture.width:
                picture.put_right(picture.width, 0, text, ink)
                break

    def _freshness(self) -> list[Text]:
        """Return the text for the top right corner, then a shorter alternative."""
        report = self.report
        clock = f"{report.clock:%H:%M:%S}"
        if report.has_paused:
            return [(f"paused at {clock}", Ink.WARN), ("paused", Ink.WARN)]
        versions = {each.status.version for each in report.cluster.members if each.status}
        version = f"anchor {versions.pop()}  " if len(versions) == 1 else ""
        return [(f"{version}{clock}", Ink.FAINT), (clock, Ink.FAINT)]

    def _draw_bottom(self, picture: Picture) -> None:
        row = picture.height - 1
        text, ink = self._notice
        if text:
            picture.put(0, row, clip(text, picture.width), ink)
            return
        hints = [*self._views[self._screen].hints(), (":", "command"), ("?", "help"), ("q", "quit")]
        if self._question is not None:
            hints = [("↵", "confirm"), ("Esc", "cancel")]
        x = 0
        for key, meaning in hints:
            if x + width_of(key) + 1 + width_of(meaning) > picture.width:
                break
            x = picture.put(x, row, key, Ink.STRONG) + 1
            x = picture.put(x, row, meaning, Ink.FAINT) + 2
