"""What the views share: the report, the member that is looked at, and how to say and ask things."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.tui.widgets.canvas import Ink

if TYPE_CHECKING:
    from anchor.tui.model.tasks import Errands
    from anchor.tui.model.view_model import Report
    from anchor.tui.widgets.canvas import Picture
    from anchor.tui.widgets.confirm import Question

Hint = tuple[str, str]
"""A key and what it does."""


class Desk(Protocol):
    """The dashboard, as its views see it."""

    report: Report
    errands: Errands
    is_read_only: bool

    @property
    def selected(self) -> str:
        """The id of the member that is looked at."""

    def select(self, member_id: str) -> None:
        """Look at another one."""

    def show(self, name: str) -> View:
        """Turn to a view."""

    def say(self, text: str, ink: Ink = Ink.PLAIN) -> None:
        """Put a line at the bottom, until a key is pressed."""

    def ask(self, question: Question) -> None:
        """Ask before something is done."""

    def may_write(self) -> bool:
        """Tell whether changes are allowed, and say so if not."""


class View(Protocol):
    """One of the screens."""

    def draw(self, picture: Picture) -> None:
        """Draw it."""

    def press(self, key: str) -> bool:
        """Do what a key is for; returns whether it was for this view."""

    def click(self, x: int, y: int) -> None:
        """Do what a click there is for."""

    def hints(self) -> list[Hint]:
        """Say which keys there are, the most useful first."""
