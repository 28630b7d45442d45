"""Opens the archive that the command line names."""

from __future__ import annotations

import signal
import sys
import time
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from anchor.cli.errors import print_error, print_note
from anchor.cli.output import table
from anchor.storage.locations import age, open_location
from anchor.storage.replay import Archive, Target
from anchor.storage.replay.choice import AmbiguousError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.cli.history.options import ArchiveOptions
    from anchor.client.history.points import Point


@contextmanager
def open_archive(
    options: ArchiveOptions, on_read: Callable[[int], object] = int, own_cluster: str = ""
) -> Iterator[Archive]:
    """Yield the archive, and print its warnings afterwards. Raises StorageError.

    Meanwhile a termination signal raises SystemExit, so that temporary data is deleted.
    """
    identities = () if options.identity is None else age.load_identities(options.identity)
    location = open_location(options.location)
    archive = Archive(
        location,
        identities,
        cluster_id=options.cluster_id,
        own_cluster=own_cluster,
        on_read=on_read,
        on_wait=print_error,
    )
    with ExitStack() as resources:
        resources.callback(print_warnings, archive)
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) == signal.SIG_DFL:
                signal.signal(number, lambda received, _: sys.exit(128 + received))
                resources.callback(signal.signal, number, signal.SIG_DFL)
        try:
            yield archive
        except AmbiguousError as error:
            print_note(table(error.HEADINGS, error.rows))
            raise


def print_warnings(archive: Archive) -> None:
    """Print the warnings that were not printed yet."""
    while archive.warnings:
        print_error(f"warning: {archive.warnings.pop(0)}")


def target_of(point: Point | None) -> Target:
    """Return a point as a target, with an age counted back from now."""
    if point is None:
        return Target()
    if point.age_ms is None:
        return Target(point.revision, point.time_us)
    return Target(time_us=time.time_ns() // 1000 - point.age_ms * 1000)
