"""Input handling for the cluster screen and the node screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.views.node_detail import draw_node
from anchor.tui.views.overview import draw_cluster, first_member_row

if TYPE_CHECKING:
    from anchor.tui.views.context import Desk, Hint
    from anchor.tui.widgets.canvas import Picture


class ClusterView:
    """Shows all members, one of which is selected."""

    def __init__(self, desk: Desk) -> None:
        self._desk = desk
        self._first_row = 0

    def draw(self, picture: Picture) -> None:
        self._first_row = first_member_row(picture.height)
        draw_cluster(picture, self._desk.report, self._desk.selected)

    def press(self, key: str) -> bool:
        """Select a member, or open it."""
        ids = [member.id for member in self._desk.report.cluster.members]
        if key == "enter" and ids:
            self._desk.show("node")
            return True
        steps = {"j": 1, "down": 1, "k": -1, "up": -1, "g": -99, "home": -99, "G": 99, "end": 99}
        if key not in steps or not ids:
            return False
        at = ids.index(self._desk.selected) + steps[key]
        self._desk.select(ids[max(0, min(len(ids) - 1, at))])
        return True

    def click(self, _x: int, y: int) -> None:
        """Select the clicked member, or open it if it is already selected."""
        members = self._desk.report.cluster.members
        at = y - self._first_row
        if 0 <= at < len(members):
            if members[at].id == self._desk.selected:
                self._desk.show("node")
            self._desk.select(members[at].id)

    def hints(self) -> list[Hint]:
        return [("↵", "open"), ("1-9", "node")]


class NodeView:
    """Shows the selected member."""

    def __init__(self, desk: Desk) -> None:
        self._desk = desk

    def draw(self, picture: Picture) -> None:
        draw_node(picture, self._desk.report, self._desk.selected)

    def press(self, key: str) -> bool:
        if key != "esc":
            return False
        self._desk.show("cluster")
        return True

    def click(self, x: int, y: int) -> None:
        """Ignore clicks."""

    def hints(self) -> list[Hint]:
        return [("1-9", "node"), ("Tab", "next"), ("Esc", "back")]
