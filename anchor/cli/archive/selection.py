"""Chooses between the cluster and an archive as the source of ``log`` and ``export``."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING

from anchor.cli.history import ClusterSource, archive_in

if TYPE_CHECKING:
    from anchor.cli.history import Source
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


def open_source(client: Client, plan: RunSubcommand) -> AbstractContextManager[Source]:
    """Open the source that the command line names."""
    if (archive := archive_in(plan.options)) is None:
        return nullcontext(ClusterSource(client, plan.consistency))
    from anchor.cli.archive.source import open_archive_source  # noqa: PLC0415 - loads RocksDB

    return open_archive_source(archive, plan.subcommand)
