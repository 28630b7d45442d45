"""The interfaces between the dashboard and its views."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.tui.canvas import Style

if TYPE_CHECKING:
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.tasks import TaskRunner
    from anchor.tui.model.view_model import ViewModel
    from anchor.tui.widgets import ConfirmDialog

Hint = tuple[str, str]
"""A key and its action, shown in the status line."""


class EditRequest(NamedTuple):
    """Asks the main loop to open ``shown`` in the user's editor, to replace ``original``."""

    key: bytes
    original: bytes | None
    shown: bytes


class ViewContext:
    """The state that the dashboard shares with its views."""

    def __init__(self, tasks: TaskRunner, model: ViewModel, *, is_read_only: bool) -> None:
        self.tasks = tasks
        self.model = model
        self.is_read_only = is_read_only
        self.edit_request: EditRequest | None = None
        self._screen = self._previous_screen = "cluster"
        self._selected = ""
        self._notice = ("", Style.PLAIN)
        self._dialog: ConfirmDialog | None = None

    @property
    def selected(self) -> str:
        """The id of the selected member, which is the leader until the user picks another."""
        cluster = self.model.cluster
        if cluster.member(self._selected) is not None:
            return self._selected
        return cluster.leader_id or next((member.id for member in cluster.members), "")

    def select(self, member_id: str) -> None:
        """Select a member."""
        self._selected = member_id

    def show(self, name: str) -> None:
        """Switch to a view."""
        if name != self._screen:
            self._previous_screen, self._screen = self._screen, name

    def notify(self, text: str, style: Style = Style.PLAIN) -> None:
        """Show a message in the status line until the next key press."""
        self._notice = (text, style)

    def confirm(self, dialog: ConfirmDialog) -> None:
        """Open a confirmation dialog."""
        self._dialog = dialog

    def may_write(self) -> bool:
        """Return whether changes are allowed; if not, show a message."""
        if self.is_read_only:
            self.notify(
                "Changes are disabled: the dashboard was started with --read-only", Style.WARN
            )
        return not self.is_read_only


class View(Protocol):
    """One screen of the dashboard."""

    def draw(self, canvas: Canvas) -> None:
        """Draw the view."""

    def press(self, key: str) -> bool:
        """Handle a key press; return False if the view does not use this key."""

    def click(self, x: int, y: int) -> None:
        """Handle a click at these canvas coordinates."""

    def hints(self) -> list[Hint]:
        """Return the key hints, most useful first."""
