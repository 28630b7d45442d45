"""Input handling for the cluster screen and the node screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.views.node_detail import draw_node
from anchor.tui.views.overview import draw_cluster, first_member_row

if TYPE_CHECKING:
    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.widgets.canvas import Canvas


class ClusterView:
    """Shows all members, one of which is selected."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._first_row = 0

    def draw(self, canvas: Canvas) -> None:
        self._first_row = first_member_row(canvas.height)
        draw_cluster(canvas, self._context.model, self._context.selected)

    def press(self, key: str) -> bool:
        """Select a member, or open it."""
        ids = [member.id for member in self._context.model.cluster.members]
        if key == "enter" and ids:
            self._context.show("node")
            return True
        steps = {"j": 1, "down": 1, "k": -1, "up": -1, "g": -99, "home": -99, "G": 99, "end": 99}
        if key not in steps or not ids:
            return False
        index = ids.index(self._context.selected) + steps[key]
        self._context.select(ids[max(0, min(len(ids) - 1, index))])
        return True

    def click(self, _x: int, y: int) -> None:
        """Select the clicked member, or open it if it is already selected."""
        members = self._context.model.cluster.members
        index = y - self._first_row
        if 0 <= index < len(members):
            if members[index].id == self._context.selected:
                self._context.show("node")
            self._context.select(members[index].id)

    def hints(self) -> list[Hint]:
        return [("↵", "open"), ("1-9", "node")]


class NodeView:
    """Shows the selected member."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context

    def draw(self, canvas: Canvas) -> None:
        draw_node(canvas, self._context.model, self._context.selected)

    def press(self, key: str) -> bool:
        if key != "esc":
            return False
        self._context.show("cluster")
        return True

    def click(self, x: int, y: int) -> None:
        """Ignore clicks."""

    def hints(self) -> list[Hint]:
        return [("1-9", "node"), ("Tab", "next"), ("Esc", "back")]
