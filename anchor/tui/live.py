"""A dashboard connected to a real cluster. It needs no terminal, so scripts can draw it too."""

from __future__ import annotations

import datetime as dt
import time
from typing import TYPE_CHECKING, Self

from anchor.frozen import frozen
from anchor.tui.dashboard import Dashboard
from anchor.tui.model.collector import Observatory
from anchor.tui.model.poller import Finding, Fleet, Happened
from anchor.tui.model.tasks import Done, ThreadedErrands
from anchor.tui.model.ui_queue import Inbox
from anchor.tui.model.watcher import Changed, Following

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import TracebackType


@frozen
class Left:
    """A message that tells the UI thread to exit."""


class LiveDashboard:
    """Owned by the thread that creates it. Other threads send it messages through ``queue``.

    ``save_backup`` takes a file name and endpoints, and writes a backup from one of them.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        save_backup: Callable[[str, Sequence[str]], str],
        *,
        is_read_only: bool = False,
    ) -> None:
        self.inbox: Inbox[Finding | Changed | Done | Left] = Inbox()
        self._observatory = Observatory(endpoints)
        self._fleet = Fleet(self.inbox.put)
        self._following = Following(self.inbox.put)
        self._errands = ThreadedErrands(self.inbox.put, self._observatory.addresses)
        self.dashboard = Dashboard(
            self._errands,
            self._observatory.report(time.monotonic(), _clock()),
            save_backup=save_backup,
            hurry=self._fleet.hurry,
            is_read_only=is_read_only,
        )

    def __enter__(self) -> Self:
        self._watch()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._fleet.stop()
        self._following.stop()
        self.inbox.close()

    def leave(self) -> None:
        """Make the dashboard exit. May be called from any thread."""
        self.inbox.put(Left())

    def take_news(self) -> None:
        """Process all queued messages and update the dashboard."""
        for news in self.inbox.take():
            if isinstance(news, Done):
                self._errands.finish(news)
                continue
            if isinstance(news, Left):
                self.dashboard.has_ended = True
                continue
            if isinstance(news, Changed):
                self.dashboard.note(news)
                continue
            self._observatory.take(news)
            if isinstance(news, Happened):
                self._fleet.hurry()  # an event usually means that the status has changed
        self._watch()
        self.dashboard.update(self._observatory.report(time.monotonic(), _clock()))
        self._follow()

    def _follow(self) -> None:
        """Watch the displayed key prefix on the selected node."""
        prefix = self.dashboard.followed
        if prefix is None:
            self._following.stop()
        else:
            endpoint = self._observatory.endpoint_of(self.dashboard.selected)
            self._following.follow(endpoint, prefix)

    def _watch(self) -> None:
        hastily = not self._observatory.has_leader
        self._fleet.watch(self._observatory.endpoints(), hastily=hastily)


def _clock() -> dt.datetime:
    return dt.datetime.now().astimezone()
