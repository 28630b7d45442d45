"""The interfaces between the dashboard and its views."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.tui.canvas import Style

if TYPE_CHECKING:
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.cluster import ViewModel
    from anchor.tui.model.tasks import TaskRunner
    from anchor.tui.widgets import ConfirmDialog

Hint = tuple[str, str]
"""A key and its action, shown in the status line."""


class ViewContext(Protocol):
    """The state and services that the dashboard offers to its views."""

    model: ViewModel
    tasks: TaskRunner
    is_read_only: bool

    @property
    def selected(self) -> str:
        """The id of the selected member."""

    def select(self, member_id: str) -> None:
        """Select a member."""

    def show(self, name: str) -> View:
        """Switch to a view and return it."""

    def notify(self, text: str, style: Style = Style.PLAIN) -> None:
        """Show a message in the status line until the next key press."""

    def confirm(self, dialog: ConfirmDialog) -> None:
        """Open a confirmation dialog."""

    def may_write(self) -> bool:
        """Return whether changes are allowed; if not, show a message."""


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
