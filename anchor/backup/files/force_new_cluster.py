"""The first log entries of a cluster that was restored from a backup or recovered."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.fsm import BumpRevision, encode_batch, encode_command, revision_by_clock
from anchor.fsm.mvcc.revision_bump import unused_revision
from anchor.raft import Entry, EntryKind
from anchor.settings import HISTORY_PROTOCOL

if TYPE_CHECKING:
    from anchor.raft import Configuration

_ORIGIN = 1  # of their batch; nodes choose random 64-bit origins


def new_cluster_entries(
    last_index: int, term: int, configuration: Configuration, used_revision: int = 0
) -> list[Entry]:
    """Return the new configuration, and a command that bumps the revision past any seen before.

    ``used_revision`` is one that the state does not show, such as the last one in an archive.

    If the protocol has no revisions yet, the batch is empty. It still has an origin, so that the
    state is not mistaken for a new one when revisions are enabled
    (:mod:`anchor.fsm.mvcc.revision_bump` explains why that matters).
    """
    commands = []
    if configuration.protocol_version >= HISTORY_PROTOCOL:
        revision = revision_by_clock(time.time())
        if used_revision:
            revision = unused_revision(used_revision, revision)
        commands = [encode_command(BumpRevision(revision))]
    batch = encode_batch(_ORIGIN, last_index + 2, commands)
    return [
        Entry(last_index + 1, term, EntryKind.CONFIGURATION, configuration.encode()),
        Entry(last_index + 2, term, EntryKind.COMMAND, batch),
    ]
