"""Saves, describes and restores backups, and reads archives through :mod:`anchor.backup.replay`.

``source.py`` serves ``--archive``, and ``snapshot info`` and ``snapshot restore`` for a location.
``backup_file.py`` has the ``snapshot`` subcommands for one backup. Import them only when they are
needed, because they load RocksDB.
"""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING

from anchor.cli.remote.history import ClusterSource, archive_in

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.remote.history import Source
    from anchor.client import Client


def open_source(client: Client, plan: RunSubcommand) -> AbstractContextManager[Source]:
    """Open the cluster or the archive that the command line of ``log`` or ``export`` names."""
    if (archive := archive_in(plan.options)) is None:
        return nullcontext(ClusterSource(client, plan.consistency))
    from anchor.cli.archive.source import open_archive_source  # noqa: PLC0415 - loads RocksDB

    return open_archive_source(archive, plan.subcommand)
