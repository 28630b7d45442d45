"""The process that finds out whether a restore without options would choose a node's history."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.backup.locations import open_location
from anchor.backup.locations.backups import short_id
from anchor.backup.replay.archive import Archive
from anchor.backup.replay.catalog import LATEST, ArchiveError, list_catalogs
from anchor.storage.errors import StorageError
from anchor.system import child_server

if TYPE_CHECKING:
    from anchor.backup.locations import Location


def choice_problem(location: Location, timeline: str) -> str:
    """Return why the latest point is not this timeline's, or "". Raises LocationError."""
    try:
        archive = Archive(location, catalogs=list_catalogs(location, only_recent=True))
        chosen = archive.choose(LATEST).cluster
    except ArchiveError as error:
        return str(error)
    if chosen == short_id(timeline):
        return ""
    return f"{location}: the latest point is in cluster {chosen}, not in {short_id(timeline)}"


class Service:
    """The request of :mod:`anchor.backup.scheduled.choice_check`."""

    def __init__(self, address: str) -> None:
        self._location = open_location(address)

    def check(self, timeline: str) -> str:
        """Return the result of :func:`choice_problem`."""
        return choice_problem(self._location, timeline)


if __name__ == "__main__":
    child_server.volunteer_for_oom_killer()
    child_server.serve(Service, (OSError, StorageError))
